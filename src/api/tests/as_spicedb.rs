//! Tests behaviour that clients of SpiceDB rely on, beyond the definition of the protocol.

use quorate_wire::authzed::v1::check_debug_trace::{Permissionship as Step, Resolution};

use super::*;

const CONDITIONAL: &str = "
caveat in_hours(hour int) { hour > 8 }
definition user {}
definition ledger {
    relation clerk: user with in_hours
    permission correct = clerk
    permission inspect = clerk
    permission open = correct + inspect
}";

async fn with_conditions() -> (Server, PermissionsServiceClient<Keyed>) {
    let (_, server) = Server::member().await;
    server.schema().write_schema(wire::WriteSchemaRequest { schema: CONDITIONAL.to_owned() }).await.expect("valid");
    let mut client = server.permissions(Some(KEY));
    let mut request = write(Operation::Touch, "ledger:a", "clerk", "user:nora");
    let relationship = request.updates[0].relationship.as_mut().expect("given");
    relationship.optional_caveat = Some(wire::ContextualizedCaveat { caveat_name: "in_hours".into(), context: None });
    client.write_relationships(request).await.expect("valid");
    (server, client)
}

/// `zed` and others read these fields without checking that they are set.
fn expect_what_clients_read(trace: &wire::CheckDebugTrace, steps: &mut usize) {
    *steps += 1;
    assert!(trace.resource.is_some() && trace.subject.as_ref().is_some_and(|subject| subject.object.is_some()));
    let condition = trace.caveat_evaluation_info.as_ref();
    assert_eq!(condition.is_some(), trace.result() == Step::ConditionalPermission, "{trace:?}");
    if let Some(condition) = condition {
        let open = condition.result() == wire::caveat_eval_info::Result::MissingSomeContext;
        assert_eq!(condition.partial_caveat_info.is_some(), open, "{trace:?}");
    }
    match trace.resolution.as_ref().expect("given") {
        Resolution::WasCachedResult(_) => {}
        Resolution::SubProblems(below) => below.traces.iter().for_each(|trace| expect_what_clients_read(trace, steps)),
    }
}

#[tokio::test]
async fn a_trace_shows_the_condition_of_each_step_and_a_header_asks_for_one() {
    let (server, mut client) = with_conditions().await;
    let mut asked = check("ledger:a", "open", "user:nora");
    let plain = client.check_permission(asked.clone()).await.expect("answers").into_inner();
    assert_eq!((plain.permissionship(), plain.debug_trace), (Permissionship::ConditionalPermission, None));

    let mut by_header = Request::new(asked.clone());
    by_header.metadata_mut().insert("io.spicedb.requestdebuginfo", MetadataValue::from_static("1"));
    asked.with_tracing = true;
    for request in [by_header, Request::new(asked)] {
        let answer = client.check_permission(request).await.expect("answers").into_inner();
        let trace = answer.debug_trace.expect("asked for").check.expect("given");
        let mut steps = 0;
        expect_what_clients_read(&trace, &mut steps);
        assert_eq!(steps, 5, "open, and each of its two ways to clerk: {trace:?}");
    }
    server.stop().await;
}

#[tokio::test]
async fn a_caveat_without_a_context_is_read_with_an_empty_one() {
    let (server, mut client) = with_conditions().await;
    let filter = wire::RelationshipFilter { resource_type: "ledger".to_owned(), ..Default::default() };
    let request = wire::ReadRelationshipsRequest {
        consistency: consistency(Requirement::FullyConsistent(true)),
        relationship_filter: Some(filter),
        ..Default::default()
    };
    let found = read(&mut client, request).await.expect("readable").remove(0).relationship.expect("given");
    assert_eq!(found.optional_caveat.expect("kept").context, Some(prost_types::Struct::default()));
    server.stop().await;
}

#[tokio::test]
async fn a_partial_deletion_goes_on_with_its_cursor() {
    let (server, mut client) = with_conditions().await;
    let filter = |relation: &str| {
        let resource_type = "ledger".to_owned();
        let optional_relation = relation.to_owned();
        Some(wire::RelationshipFilter { resource_type, optional_relation, ..Default::default() })
    };
    for user in ["user:a", "user:b"] {
        let mut request = write(Operation::Touch, "ledger:b", "clerk", user);
        let relationship = request.updates[0].relationship.as_mut().expect("given");
        relationship.optional_caveat =
            Some(wire::ContextualizedCaveat { caveat_name: "in_hours".into(), context: None });
        client.write_relationships(request).await.expect("valid");
    }
    let partial = wire::DeleteRelationshipsRequest {
        relationship_filter: filter("clerk"),
        optional_limit: 2,
        optional_allow_partial_deletions: true,
        ..Default::default()
    };
    let first = client.delete_relationships(partial.clone()).await.expect("valid").into_inner();
    assert_eq!(first.relationships_deleted_count, 2);
    let with_cursor = wire::DeleteRelationshipsRequest { optional_cursor: first.after_result_cursor, ..partial };
    assert!(with_cursor.optional_cursor.is_some());
    for unfit in [
        wire::DeleteRelationshipsRequest { optional_limit: 0, ..with_cursor.clone() },
        wire::DeleteRelationshipsRequest { optional_allow_partial_deletions: false, ..with_cursor.clone() },
    ] {
        assert_eq!(client.delete_relationships(unfit).await.expect_err("unfit").code(), Code::InvalidArgument);
    }
    let rest = client.delete_relationships(with_cursor).await.expect("valid").into_inner();
    assert_eq!((rest.relationships_deleted_count, rest.after_result_cursor), (1, None));

    let by_permission = wire::DeleteRelationshipsRequest { relationship_filter: filter("open"), ..Default::default() };
    let refused = client.delete_relationships(by_permission).await.expect_err("a permission");
    assert_eq!((refused.code(), reason(&refused).2.as_str()), (Code::InvalidArgument, "ERROR_REASON_INVALID_FILTER"));
    server.stop().await;
}
