//! Tests that a relationship filter has the same meaning in all calls.

use quorate_wire::authzed::v1::precondition::Operation as Condition;
use quorate_wire::authzed::v1::subject_filter::RelationFilter;
use quorate_wire::authzed::v1::watch_service_client::WatchServiceClient;

use super::*;

const GROUPS: &str = "
    definition user {}
    definition group { relation member: user }
    definition document { relation viewer: group | group:* | group#member }";

/// Documents whose viewers are groups with this relation; `None` matches any relation, an empty text only subjects
/// without one.
fn viewed_by_groups(relation: Option<&str>) -> wire::RelationshipFilter {
    let relation = relation.map(|relation| RelationFilter { relation: relation.to_owned() });
    let subject =
        wire::SubjectFilter { subject_type: "group".to_owned(), optional_relation: relation, ..Default::default() };
    wire::RelationshipFilter {
        resource_type: "document".to_owned(),
        optional_subject_filter: Some(subject),
        ..Default::default()
    }
}

fn resource(relationship: Option<&wire::Relationship>) -> String {
    relationship.and_then(|it| it.resource.as_ref()).expect("it has a resource").object_id.clone()
}

#[tokio::test]
async fn an_empty_relation_means_subjects_without_one_in_every_filter() {
    let (_, server) = Server::member().await;
    server.schema().write_schema(wire::WriteSchemaRequest { schema: GROUPS.to_owned() }).await.expect("valid");
    let mut client = server.permissions(Some(KEY));
    let mut watches = WatchServiceClient::with_interceptor(server.channel.clone(), WithKey(Some(KEY)));
    let filters = vec![viewed_by_groups(Some(""))];
    let watch = wire::WatchRequest { optional_relationship_filters: filters, ..Default::default() };
    let mut watched = watches.watch(watch).await.expect("valid").into_inner();

    let mut userset = write(Operation::Touch, "document:userset", "viewer", "group:g");
    let relationship = userset.updates[0].relationship.as_mut().expect("written above");
    relationship.subject.as_mut().expect("written above").optional_relation = "member".to_owned();
    client.write_relationships(userset).await.expect("valid");
    for (id, group) in [("all", "group:*"), ("direct", "group:g")] {
        client
            .write_relationships(write(Operation::Touch, &format!("document:{id}"), "viewer", group))
            .await
            .expect("valid");
        let told = watched.message().await.expect("goes on").expect("has no end");
        assert_eq!(resource(told.updates[0].relationship.as_ref()), id, "the userset was left out");
    }

    for (relation, expected) in
        [(Some(""), &["all", "direct"][..]), (Some("member"), &["userset"]), (None, &["all", "direct", "userset"])]
    {
        let consistency = consistency(Requirement::FullyConsistent(true));
        let filter = Some(viewed_by_groups(relation));
        let request = wire::ReadRelationshipsRequest {
            consistency: consistency.clone(),
            relationship_filter: filter.clone(),
            ..Default::default()
        };
        let rows = read(&mut client, request).await.expect("valid");
        assert_eq!(rows.iter().map(|row| resource(row.relationship.as_ref())).collect::<Vec<_>>(), expected);
        let request = wire::ExportBulkRelationshipsRequest {
            consistency,
            optional_relationship_filter: filter,
            ..Default::default()
        };
        let page = client.export_bulk_relationships(request).await.expect("valid").into_inner().message().await;
        let rows = page.expect("readable").expect("one page").relationships;
        assert_eq!(rows.iter().map(|row| resource(Some(row))).collect::<Vec<_>>(), expected);
    }

    let delete = |relation| wire::DeleteRelationshipsRequest {
        relationship_filter: Some(viewed_by_groups(relation)),
        ..Default::default()
    };
    let deleted = client.delete_relationships(delete(Some(""))).await.expect("valid").into_inner();
    assert_eq!(deleted.relationships_deleted_count, 2);
    let none_without =
        wire::Precondition { operation: Condition::MustNotMatch.into(), filter: Some(viewed_by_groups(Some(""))) };
    let guarded = wire::DeleteRelationshipsRequest { optional_preconditions: vec![none_without], ..delete(None) };
    let deleted = client.delete_relationships(guarded).await.expect("the userset is no obstacle").into_inner();
    assert_eq!(deleted.relationships_deleted_count, 1);
    drop((watched, watches, client));
    server.stop().await;
}
