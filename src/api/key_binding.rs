//! Enforces the *binding* of an API key: its restriction to certain object types, relations and calls. This file decides which
//! calls such a key can make at all (by `methods/table.rs`), and limits checks, watches, errors and expanded trees to
//! the key's types.

use quorate_core::model::{Error, ErrorCode, KeyBinding, SubjectRef};
use quorate_runtime::security::Scope;
use quorate_service::{CheckItem, ExpandedBody, ExpandedTree, Watch};
use tonic::{Request, Status};

use crate::call_info::CallInfo;
use crate::methods::Method;
use crate::to_status;

/// Refuses a call that a key with this binding cannot make, whatever its message is. `None` is a call that is not served.
pub(crate) fn admit(binding: &KeyBinding, method: Option<&Method>) -> Result<(), Error> {
    let (full_name, name) = method.map_or(("this call", "this call"), |method| (&method.full_name, method.name));
    binding.require_call(full_name)?;
    if !method.is_some_and(Method::admits_relations) {
        binding.require_all_relations(name)?;
    }
    if method.is_some_and(Method::admits_types) { Ok(()) } else { binding.require_all_types(name) }
}

/// The binding of a request's key, in the scope of its call. Refuses a request that was not admitted.
pub(crate) fn binding<T>(request: &Request<T>) -> Result<KeyBinding, Status> {
    CallInfo::from_extensions(request.extensions()).map(|called| called.binding.clone()).map_err(to_status)
}

/// A call that keys can be bound to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServedCall {
    /// Such as `authzed.api.v1.PermissionsService/CheckPermission`.
    pub full_name: &'static str,
    pub scope: Scope,
    /// Whether a key that is bound to types can make it.
    pub admits_types: bool,
    /// Whether a key that is bound to relations can make it.
    pub admits_relations: bool,
    /// Whether it can be about the past, and then needs [`Scope::Audit`] instead.
    pub takes_past: bool,
}

/// All calls that need a key, in order of their names.
pub fn served_calls() -> Vec<ServedCall> {
    let describe = |method: &'static Method| ServedCall {
        full_name: &method.full_name,
        scope: Method::needed(Some(method)),
        admits_types: method.admits_types(),
        admits_relations: method.admits_relations(),
        takes_past: method.takes_past(),
    };
    let mut calls: Vec<ServedCall> = Method::all().map(describe).collect();
    calls.sort_unstable_by_key(|call| call.full_name);
    calls
}

/// Refuses all of the checks if one is about another type.
pub(crate) fn require_checks(binding: &KeyBinding, checks: &[CheckItem]) -> Result<(), Error> {
    binding.require_all(checks.iter().map(|check| &check.resource.object_type))
}

/// Refuses a watch that names other types, or none.
pub(crate) fn require_watch(binding: &KeyBinding, watch: &Watch) -> Result<(), Error> {
    if watch.object_types.is_empty() && watch.filters.is_empty() {
        return binding.require_named(None);
    }
    binding.require_all(&watch.object_types)?;
    watch.filters.iter().try_for_each(|filter| binding.require_named(filter.resource_type.as_ref()))
}

/// Replaces each part of a tree that is about another type by the userset that it stands for, so the tree means the same.
/// The evaluator bounds the depth.
pub(crate) fn redact_tree(binding: &KeyBinding, tree: &mut ExpandedTree) {
    if !binding.covers(tree.object.object_type.as_str()) {
        let userset = SubjectRef { object: tree.object.clone(), relation: Some(tree.relation.clone()) };
        tree.body = ExpandedBody::Subjects(vec![userset]);
    }
    match &mut tree.body {
        ExpandedBody::Union(below) | ExpandedBody::Intersection(below) | ExpandedBody::Exclusion(below) => {
            below.iter_mut().for_each(|tree| redact_tree(binding, tree));
        }
        ExpandedBody::Subjects(_) => {}
    }
}

/// Takes out of the error of a query the object at which relationships form a cycle, if it is of another type.
pub(crate) fn redact_error(binding: &KeyBinding, error: Error) -> Error {
    let resource = error.details.iter().find(|(name, _)| *name == "resource");
    match resource.and_then(|(_, resource)| resource.split_once(':')) {
        Some((object_type, _)) if error.code == ErrorCode::DepthExceeded && !binding.covers(object_type) => {
            let message = format!(
                "relationships form a cycle at an object of the type `{object_type}`; a key for that type is told which one"
            );
            Error::new(error.code, message)
        }
        Some(_) | None => error,
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::model::TypeName;

    use super::*;

    #[test]
    fn a_request_that_was_not_admitted_has_no_rights() {
        let mut request = http::Request::new(());
        *request.uri_mut() = "/authzed.api.v1.WatchService/Watch".parse().expect("a path");
        assert!(Method::from_request(&request).is_some());
        let mut request = Request::from_http(request);
        assert_eq!(binding(&request).map_err(|status| status.code()), Err(tonic::Code::Internal));
        request.extensions_mut().insert(CallInfo::unlimited());
        assert_eq!(binding(&request).ok(), Some(KeyBinding::unlimited()));
    }

    #[test]
    fn a_key_for_some_types_is_refused_calls_about_all_types() {
        let method = |service: &str, name: &str| Method::at(&format!("/{service}/{name}"));
        let binding =
            KeyBinding::new("the key docs", "any", Some(vec![TypeName::new("document").expect("valid")]), None);
        for (service, name) in [
            ("authzed.api.v1.SchemaService", "WriteSchema"),
            ("authzed.api.v1.ExperimentalService", "ExperimentalCountRelationships"),
            ("openfga.v1.OpenFGAService", "ReadAssertions"),
            ("quorate.v1.BackupService", "CreateBackup"),
            ("quorate.v1.SchemaShadowService", "ListShadowDifferences"),
            ("quorate.v1.LaterService", "CheckPermission"),
        ] {
            let refused = admit(&binding, method(service, name)).expect_err(name);
            assert!(refused.message.contains("cannot be limited to types"), "{refused}");
            assert_eq!(admit(&KeyBinding::unlimited(), method(service, name)), Ok(()));
        }
    }
}
