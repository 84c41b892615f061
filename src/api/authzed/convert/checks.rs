//! Converts the decisions of checks to the response messages of SpiceDB's protocol, `authzed.api.v1`.

use quorate_convert::{
    ExplanationRecipient, from_context, from_decision, from_explanation, from_missing, from_object, from_subject,
    to_rpc_status,
};
use quorate_core::model::Error;
use quorate_service::{BulkCheckAnswer, CheckAnswer, CheckItem, Explained, ItemAnswer};
use quorate_wire::authzed::v1 as wire;
use quorate_wire::authzed::v1::check_bulk_permissions_pair::Response as PairResponse;
use quorate_wire::quorate::v1 as own;

use super::relationships::to_zed_token;
use crate::key_binding::redact_error;

/// What `recipient` gets of an explanation.
fn from_explained(explained: &Explained, recipient: ExplanationRecipient<'_>) -> wire::DebugInformation {
    let explanation = from_explanation(&explained.explanation, &explained.subject, explained.took);
    recipient.debug_information(explanation, explained.schema.to_string())
}

pub(in crate::authzed) fn from_check(
    answer: CheckAnswer,
    recipient: ExplanationRecipient<'_>,
) -> wire::CheckPermissionResponse {
    wire::CheckPermissionResponse {
        checked_at: Some(to_zed_token(answer.zookie)),
        permissionship: from_decision(&answer.answer.decision).into(),
        partial_caveat_info: from_missing(&answer.answer.decision),
        debug_trace: answer.answer.explained.map(|explained| from_explained(&explained, recipient)),
        optional_expires_at: None,
    }
}

/// The answer to a check before content changes.
pub(crate) fn from_content_change(answer: &CheckAnswer) -> own::ContentChangeCheckResponse {
    own::ContentChangeCheckResponse {
        permissionship: from_decision(&answer.answer.decision).into(),
        partial_caveat_info: from_missing(&answer.answer.decision),
        zookie: Some(to_zed_token(answer.zookie)),
    }
}

fn from_item_answer(answer: Result<ItemAnswer, Error>, recipient: ExplanationRecipient<'_>) -> PairResponse {
    match answer {
        Ok(answer) => PairResponse::Item(wire::CheckBulkPermissionsResponseItem {
            permissionship: from_decision(&answer.decision).into(),
            partial_caveat_info: from_missing(&answer.decision),
            debug_trace: answer.explained.map(|explained| from_explained(&explained, recipient)),
        }),
        Err(error) => PairResponse::Error(to_rpc_status(redact_error(recipient.binding, error))),
    }
}

pub(crate) fn from_answered(
    item: &CheckItem,
    answer: Result<ItemAnswer, Error>,
    recipient: ExplanationRecipient<'_>,
) -> wire::CheckBulkPermissionsPair {
    let request = wire::CheckBulkPermissionsRequestItem {
        resource: Some(from_object(&item.resource)),
        permission: item.permission.to_string(),
        subject: Some(from_subject(&item.subject)),
        context: (!item.context.is_empty()).then(|| from_context(&item.context)),
    };
    wire::CheckBulkPermissionsPair { request: Some(request), response: Some(from_item_answer(answer, recipient)) }
}

/// The answer to many checks, each beside its query.
pub(in crate::authzed) fn from_bulk_check(
    items: Vec<wire::CheckBulkPermissionsRequestItem>,
    answer: BulkCheckAnswer,
    recipient: ExplanationRecipient<'_>,
) -> wire::CheckBulkPermissionsResponse {
    let to_pair = |(item, answer): (_, Result<ItemAnswer, _>)| wire::CheckBulkPermissionsPair {
        request: Some(item),
        response: Some(from_item_answer(answer, recipient)),
    };
    wire::CheckBulkPermissionsResponse {
        checked_at: Some(to_zed_token(answer.zookie)),
        pairs: items.into_iter().zip(answer.answers).map(to_pair).collect(),
    }
}

#[cfg(test)]
mod tests {
    use quorate_consistency::Zookie;
    use quorate_convert::ExplanationForm;
    use quorate_core::model::{Decision, ErrorCode, KeyBinding, Lineage, Revision, StoreId};
    use quorate_wire::authzed::v1::check_permission_response::Permissionship;

    use super::*;

    const ZOOKIE: Zookie =
        Zookie { lineage: Lineage(3), shard: 0, revision: Revision::new(4), store: StoreId::DEFAULT };

    #[test]
    fn a_conditional_decision_lists_the_missing_context() {
        let recipient = ExplanationRecipient { binding: &KeyBinding::unlimited(), form: ExplanationForm::Trace };
        let missing = vec!["one".to_owned(), "two".to_owned()];
        let answer =
            |decision| CheckAnswer { answer: ItemAnswer { decision, explained: None }, zookie: ZOOKIE, raised: None };
        let response = from_check(answer(Decision::Conditional { missing: missing.clone() }), recipient);
        assert_eq!(response.permissionship(), Permissionship::ConditionalPermission);
        assert_eq!(response.partial_caveat_info.expect("given").missing_required_context, missing);
        let response = from_check(answer(Decision::Allowed), recipient);
        assert_eq!((response.permissionship(), response.partial_caveat_info), (Permissionship::HasPermission, None));
    }

    #[test]
    fn a_failed_item_is_a_status_beside_its_query() {
        let item = |id: &str| wire::CheckBulkPermissionsRequestItem { permission: id.to_owned(), ..Default::default() };
        let answered = |decision| Ok(ItemAnswer { decision, explained: None });
        let no_such = Err(Error::new(ErrorCode::UnknownRelation, "no such"));
        let answers = vec![answered(Decision::Allowed), no_such, answered(Decision::Denied)];
        let answer = BulkCheckAnswer { answers, zookie: ZOOKIE, raised: None };
        let recipient = ExplanationRecipient { binding: &KeyBinding::unlimited(), form: ExplanationForm::Trace };
        let pairs = from_bulk_check(vec![item("first"), item("second"), item("third")], answer, recipient).pairs;
        let shown: Vec<_> = pairs
            .into_iter()
            .map(|pair| {
                let answer = match pair.response.expect("given") {
                    PairResponse::Item(item) => Ok(item.permissionship()),
                    PairResponse::Error(status) => Err(status.code),
                };
                (pair.request.expect("given").permission, answer)
            })
            .collect();
        let expected = [
            ("first".to_owned(), Ok(Permissionship::HasPermission)),
            ("second".to_owned(), Err(tonic::Code::FailedPrecondition as i32)),
            ("third".to_owned(), Ok(Permissionship::NoPermission)),
        ];
        assert_eq!(shown, expected);
    }
}
