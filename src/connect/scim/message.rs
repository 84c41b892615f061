//! Requests and responses of SCIM, without their transport. The text of an error ends up in the provider's own log, so
//! it says what to do.

use axum::body::Bytes;
use http::{Method, StatusCode};
use serde_json::{Value, json};

/// The most resources in a page.
pub(super) const MAX_PAGE_RESOURCES: usize = 1_000;

#[derive(Debug, Clone, Default)]
pub(super) struct ScimRequest {
    pub(super) method: Method,
    /// The path below the base: `/Users/17`.
    pub(super) path: String,
    /// The decoded parameters of the query.
    pub(super) query: Vec<(String, String)>,
    pub(super) if_match: Option<String>,
    pub(super) if_none_match: Option<String>,
    pub(super) body: Bytes,
    /// The id of what it creates. The first connector that gets the request chooses it, so that a repetition after an
    /// unknown outcome finds what the first attempt made.
    pub(super) new_id: String,
    /// Whether a connector has tried it before, with an unknown outcome.
    pub(super) is_repeated: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct ScimResponse {
    pub(super) status: StatusCode,
    pub(super) body: Option<Value>,
    pub(super) etag: Option<String>,
    pub(super) location: Option<String>,
}

impl ScimResponse {
    pub(super) fn empty(status: StatusCode) -> Self {
        Self { status, body: None, etag: None, location: None }
    }

    pub(super) fn ok(body: Value) -> Self {
        Self { body: Some(body), ..Self::empty(StatusCode::OK) }
    }

    /// A page of `total` results that begins at `start`, counted from 1.
    pub(super) fn list(resources: Vec<Value>, start: usize, total: usize) -> Self {
        Self::ok(json!({
            "schemas": ["urn:ietf:params:scim:api:messages:2.0:ListResponse"],
            "totalResults": total,
            "startIndex": start,
            "itemsPerPage": resources.len(),
            "Resources": resources,
        }))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ScimError {
    pub(super) status: StatusCode,
    /// The keyword of RFC 7644, section 3.12.
    keyword: Option<&'static str>,
    pub(super) detail: String,
}

impl ScimError {
    pub(super) fn new(status: StatusCode, detail: impl Into<String>) -> Self {
        Self { status, keyword: None, detail: detail.into() }
    }

    /// An error with the status 400.
    pub(super) fn invalid(keyword: &'static str, detail: impl Into<String>) -> Self {
        Self { keyword: Some(keyword), ..Self::new(StatusCode::BAD_REQUEST, detail) }
    }

    pub(super) fn taken(detail: String) -> Self {
        Self { keyword: Some("uniqueness"), ..Self::new(StatusCode::CONFLICT, detail) }
    }

    pub(super) fn wrong_method() -> Self {
        Self::new(StatusCode::METHOD_NOT_ALLOWED, "this address does not take this method")
    }
}

impl From<ScimError> for ScimResponse {
    fn from(ScimError { status, keyword, detail }: ScimError) -> Self {
        let mut body = json!({
            "schemas": ["urn:ietf:params:scim:api:messages:2.0:Error"],
            "status": status.as_str(),
            "detail": detail,
        });
        if let Some(keyword) = keyword {
            body["scimType"] = keyword.into();
        }
        Self { body: Some(body), ..Self::empty(status) }
    }
}

/// The member of a JSON object with this name in any case; `None` also if it is null.
pub(super) fn field<'v>(object: &'v Value, name: &str) -> Option<&'v Value> {
    let (_, value) = object.as_object()?.iter().find(|(key, _)| key.eq_ignore_ascii_case(name))?;
    Some(value).filter(|value| !value.is_null())
}

/// The elements of a list. A single value may stand for a list, and null for an empty one.
pub(super) fn elements(value: &Value) -> &[Value] {
    match value {
        Value::Null => &[],
        Value::Array(elements) => elements,
        Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Object(_) => std::slice::from_ref(value),
    }
}

/// The beginning of a text from a request, on one line, for messages.
pub(super) fn shown(text: &str) -> String {
    text.chars().take(120).map(|c| if c.is_control() { ' ' } else { c }).collect()
}
