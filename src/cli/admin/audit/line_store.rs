//! Determines which store a line of an audit log is about, for `quorate audit search`.
//!
//! Lines from nodes have the store's id and name. Lines from edges and from earlier builds have only one of the two. A
//! call that names no store is about the default store, unless the call is about the whole cluster.

use quorate_audit::{AdminRequest, RequestSummary, StoredCall};
use quorate_core::model::{StoreName, StoreRecord, StoreUlid};

/// The services whose calls are about no single store.
const CLUSTER_SERVICES: [&str; 5] =
    ["ClusterService", "StoreService", "BackupService", "KeyService", "ClusterKeyService"];

/// What a line knows of its store.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct LineStore {
    id: Option<String>,
    name: Option<String>,
    is_all: bool,
}

fn is_id(text: &str) -> bool {
    StoreUlid::parse(text).is_some()
}

impl LineStore {
    pub(super) fn of(call: &StoredCall) -> Self {
        let (named, is_all) = match &call.what {
            Some(RequestSummary::Admin(AdminRequest::CreateStore { name, .. })) => (Some(name), false),
            Some(RequestSummary::Admin(AdminRequest::DeleteStore { store })) => (Some(store), false),
            Some(RequestSummary::Suspension { all_stores, .. }) => (None, *all_stores),
            Some(_) => (None, false),
            None => (None, call.json["details"]["all_stores"] == true),
        };
        let given = || [named, call.store_name.as_ref(), call.store.as_ref()].into_iter().flatten();
        let id = given().find(|text| is_id(text)).cloned();
        let name = given().find(|text| !is_id(text)).cloned();
        let default = StoreRecord::of_default();
        let (default_id, default_name) = (Some(default.ulid.to_string()), Some(default.name.to_string()));
        let is_unnamed = id.is_none() && name.is_none() && reached_a_store(call);
        if is_unnamed || id == default_id || name == default_name {
            return Self { id: default_id, name: default_name, is_all };
        }
        Self { id, name, is_all }
    }

    /// Whether it is the store with this name or id; `None` if the line has only the other of the two.
    pub(super) fn is_called(&self, wanted: &str) -> Option<bool> {
        let (same, other) = if is_id(wanted) { (&self.id, &self.name) } else { (&self.name, &self.id) };
        match same {
            _ if self.is_all => Some(true),
            Some(found) => Some(found.eq_ignore_ascii_case(wanted)),
            // The default store always has both.
            None => (other.is_none() || wanted == StoreName::DEFAULT).then_some(false),
        }
    }

    pub(super) fn into_cell(self) -> String {
        if self.is_all { "(all)".to_owned() } else { self.name.or(self.id).unwrap_or_else(|| "-".to_owned()) }
    }
}

/// Whether a call is about a store, and was not refused before that was looked up.
fn reached_a_store(call: &StoredCall) -> bool {
    let service = call.method.split('/').next().unwrap_or_default();
    matches!(call.kind.as_deref(), Some("change" | "read"))
        && !CLUSTER_SERVICES.iter().any(|name| service.ends_with(name))
        && call.json["reason"] != "UNKNOWN_STORE"
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_store_is_found_by_name_or_id_and_a_line_that_cannot_tell_says_so() {
        const ID: &str = "01JQ8Z6X5V4T3S2R1P0N9M8K7J";
        let (yes, no) = (Some(true), Some(false));
        for (line, expected) in [
            (json!({ "kind": "change", "store": ID, "store_name": "acme" }), [yes, yes, no]),
            (json!({ "kind": "change", "store": ID }), [None, yes, no]),
            (json!({ "kind": "read", "edge": "orders", "store": "acme" }), [yes, None, no]),
            (json!({ "kind": "change" }), [no, no, yes]),
            (json!({ "kind": "trail", "store_name": "default" }), [no, no, yes]),
            (json!({ "kind": "trail", "details": { "all_stores": true } }), [yes, yes, yes]),
            (json!({ "kind": "change", "method": "quorate.v1.ClusterService/Init" }), [no, no, no]),
        ] {
            let store = LineStore::of(&line.clone().into());
            assert_eq!(["acme", ID, "default"].map(|wanted| store.is_called(wanted)), expected, "{line}");
        }
    }
}
