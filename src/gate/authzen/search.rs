//! AuthZEN's search endpoints, for subjects, resources and actions. Every result would also be allowed in an
//! evaluation.

use quorate_core::engine::{CheckItem, ResourceQuery, SubjectQuery};
use quorate_core::model::{Decision, ObjectId, RelationName, SubjectRef};
use serde::Serialize;
use serde_json::{Value, json};

use super::query::{Values, check_context, object, object_type, permission};
use super::reply::{Refusal, Reply};
use super::request::{Actions, Fields, Paging};
use crate::check_messages::limit_contexts;
use crate::decide::{Cause, Decide, DecisionError, FoundObjects, Page, QueryContext};
use crate::id_encoding::IdEncoding;

/// The results. The page comes first, as the protocol recommends.
#[derive(Serialize)]
struct Results<T> {
    #[serde(skip_serializing_if = "Option::is_none")]
    page: Option<PageInfo>,
    #[serde(skip_serializing_if = "Option::is_none")]
    context: Option<Value>,
    results: Vec<T>,
}

#[derive(Serialize)]
struct PageInfo {
    next_token: String,
    count: usize,
}

#[derive(Serialize)]
struct FoundEntity<'a> {
    r#type: &'a str,
    id: String,
}

#[derive(Serialize)]
struct FoundAction {
    name: String,
}

/// `/access/v1/search/subject`.
pub(super) async fn subjects<D: Decide>(
    decide: &D,
    actions: &Actions,
    fields: Fields<'_>,
    asking: &QueryContext<'_>,
) -> Result<Reply, Refusal> {
    let subject = fields.kind("subject")?;
    let action = fields.action()?;
    let resource = fields.entity("resource")?;
    let language = decide.language();
    let context = fields.context()?;
    let page = page(fields.paging()?);
    let query = || {
        let query = SubjectQuery {
            resource: object(actions.ids(language), &resource)?,
            permission: permission(language, actions, &action)?,
            subject_type: object_type(language, subject.kind)?,
            subject_relation: None,
        };
        let of = [subject.properties, resource.properties, action.properties];
        Ok::<_, DecisionError>((query, check_context(language, of, context)?.context))
    };
    let found = match query() {
        Ok((query, context)) => decide.subjects(query, context, page, asking).await,
        Err(unanswered) => Err(unanswered),
    };
    entities(actions.ids(language), subject.kind, found)
}

/// `/access/v1/search/resource`.
pub(super) async fn resources<D: Decide>(
    decide: &D,
    actions: &Actions,
    fields: Fields<'_>,
    asking: &QueryContext<'_>,
) -> Result<Reply, Refusal> {
    let subject = fields.entity("subject")?;
    let action = fields.action()?;
    let resource = fields.kind("resource")?;
    let language = decide.language();
    let context = fields.context()?;
    let page = page(fields.paging()?);
    let query = || {
        let query = ResourceQuery {
            resource_type: object_type(language, resource.kind)?,
            permission: permission(language, actions, &action)?,
            subject: SubjectRef::direct(object(actions.ids(language), &subject)?),
        };
        let of = [subject.properties, resource.properties, action.properties];
        Ok::<_, DecisionError>((query, check_context(language, of, context)?.context))
    };
    let found = match query() {
        Ok((query, context)) => decide.resources(query, context, page, asking).await,
        Err(unanswered) => Err(unanswered),
    };
    entities(actions.ids(language), resource.kind, found)
}

/// `/access/v1/search/action`: checks each permission of the resource's type, all in one state.
pub(super) async fn actions<D: Decide>(
    decide: &D,
    actions: &Actions,
    fields: Fields<'_>,
    asking: &QueryContext<'_>,
) -> Result<Reply, Refusal> {
    let subject = fields.entity("subject")?;
    let resource = fields.entity("resource")?;
    let context = fields.context()?;
    let _ = fields.paging()?;
    let language = decide.language();
    let found = async {
        let subject_ref = SubjectRef::direct(object(actions.ids(language), &subject)?);
        let resource_ref = object(actions.ids(language), &resource)?;
        let of = [subject.properties, resource.properties, Fields::default()];
        let Values { context, bytes } = check_context(language, of, context)?;
        let mut permissions = decide.permissions(&resource_ref.object_type, asking).await?;
        // Nodes and edges know them in different orders.
        permissions.sort_unstable();
        permissions.dedup();
        limit_contexts(bytes.saturating_mul(permissions.len()))?;
        let query = |permission: &RelationName| CheckItem {
            resource: resource_ref.clone(),
            permission: permission.clone(),
            subject: subject_ref.clone(),
            context: context.clone(),
        };
        if permissions.is_empty() {
            return Ok((Vec::new(), String::new()));
        }
        let answers = decide.check_all(permissions.iter().map(query).collect(), asking).await?;
        let mut allowed = Vec::new();
        for (permission, decision) in permissions.iter().zip(answers.decisions) {
            match decision {
                Ok(Decision::Allowed) => allowed.push(FoundAction { name: permission.to_string() }),
                Ok(Decision::Denied | Decision::Conditional { .. }) => {}
                // Not allowed if these values are invalid for it. If nobody can decide now, the search fails.
                Err(DecisionError { cause: Cause::Unknown | Cause::Unfit | Cause::Malformed, .. }) => {}
                Err(unanswered) => return Err(unanswered),
            }
        }
        Ok::<_, DecisionError>((allowed, answers.zookie))
    };
    let (results, zookie) = nothing_if_unknown(found.await)?;
    Ok(Reply::new(&Results { page: None, context: None, results }, zookie))
}

fn page(Paging { limit, token }: Paging) -> Page {
    Page { limit, token }
}

/// The reply for the entities found.
fn entities(encoding: IdEncoding, kind: &str, found: Result<FoundObjects, DecisionError>) -> Result<Reply, Refusal> {
    let FoundObjects { ids, everybody_but, next, zookie } = nothing_if_unknown(found)?;
    // A ban under the other spelling would be missed. An exception to everybody holds under either.
    let checked = ids.iter().try_for_each(|id| encoding.require_one_spelling(id));
    checked.map_err(|error| Refusal::malformed(error.to_string()))?;
    let name = |id: &ObjectId| encoding.to_text(id);
    let names = |ids: &[ObjectId]| ids.iter().map(name).collect::<Vec<_>>();
    let context = everybody_but.map(|but| json!({ "everybody": true, "except": names(&but) }));
    let results: Vec<_> = ids.iter().map(|id| FoundEntity { r#type: kind, id: name(id) }).collect();
    let page = PageInfo { next_token: next.unwrap_or_default(), count: results.len() };
    Ok(Reply::new(&Results { page: Some(page), context, results }, zookie))
}

/// A search for something that does not exist finds nothing.
fn nothing_if_unknown<T: Default>(found: Result<T, DecisionError>) -> Result<T, Refusal> {
    match found {
        Err(unanswered) if unanswered.cause == Cause::Unknown => Ok(T::default()),
        found => found.map_err(Refusal::from),
    }
}
