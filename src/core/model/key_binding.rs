//! Enforces the *binding* of an API key: the resource types, relations and API calls that the key is limited to in one of its
//! scopes, such as `read` or `write`.
//!
//! Invariant: a request that exceeds the binding is refused as a whole. It is never narrowed, since a part of an export
//! or of a deletion would look like all of it. Subjects can have any type.
//!
//! Invariant: a binding to relations refuses every request that is checked by its type alone.

use std::sync::Arc;

use super::{Error, ErrorCode, Precondition, RelationName, TupleFilter, TupleKey, TypeName, TypeRelation};

/// The most types or relations that a message lists.
const TYPES_SHOWN: usize = 10;

/// What a key is limited to in one scope. Cheap to clone.
///
/// The default is [`KeyBinding::unlimited`]. It exists for implementations of an edge's keyring that were written with it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyBinding(Option<Arc<Limits>>);

#[derive(Debug, PartialEq, Eq)]
struct Limits {
    holder: String,
    scope: String,
    types: Option<Vec<TypeName>>,
    relations: Option<Vec<TypeRelation>>,
    calls: Option<Vec<String>>,
}

impl KeyBinding {
    /// Admits all types and all calls.
    pub const fn unlimited() -> Self {
        Self(None)
    }

    /// Binds `holder`, such as `the key billing`, in `scope`. `None` stands for all types, or all calls.
    pub fn new(holder: &str, scope: &str, types: Option<Vec<TypeName>>, calls: Option<Vec<String>>) -> Self {
        let limits = Limits { holder: holder.to_owned(), scope: scope.to_owned(), types, relations: None, calls };
        Self(Some(limits).filter(|limits| limits.types.is_some() || limits.calls.is_some()).map(Arc::new))
    }

    /// Binds `holder` to `relations`. Without `types`, preconditions may be about the types of these relations.
    pub fn with_relations(
        holder: &str,
        scope: &str,
        types: Option<Vec<TypeName>>,
        relations: Vec<TypeRelation>,
        calls: Option<Vec<String>>,
    ) -> Self {
        let types = types.or_else(|| {
            let mut own: Vec<TypeName> = relations.iter().map(|it| it.object_type.clone()).collect();
            own.sort();
            own.dedup();
            Some(own)
        });
        let relations = Some(relations);
        Self(Some(Arc::new(Limits { holder: holder.to_owned(), scope: scope.to_owned(), types, relations, calls })))
    }

    pub fn is_bound(&self) -> bool {
        self.0.is_some()
    }

    /// The resource types; `None` for all.
    pub fn types(&self) -> Option<&[TypeName]> {
        self.0.as_ref()?.types.as_deref()
    }

    /// Whether it admits resources of this type.
    pub fn covers(&self, resource_type: &str) -> bool {
        self.types().is_none_or(|types| types.iter().any(|own| own.as_str() == resource_type))
    }

    /// Refuses a request that may concern any relation of `resource_type`.
    pub fn require(&self, resource_type: &TypeName) -> Result<(), Error> {
        self.require_type(resource_type)?;
        self.beyond_relations(|| format!("this request is about all of {resource_type}; name a relation in it"))
    }

    /// Refuses a request that changes `relation` of `resource_type`, and nothing else.
    pub fn require_relation(&self, resource_type: &TypeName, relation: &RelationName) -> Result<(), Error> {
        let is_own = |own: &TypeRelation| own.object_type == *resource_type && own.relation == *relation;
        let relations = self.0.as_ref().and_then(|limits| limits.relations.as_ref());
        if relations.is_none_or(|relations| relations.iter().any(is_own)) {
            return self.require_type(resource_type);
        }
        let refused =
            self.beyond_relations(|| format!("this request is about {resource_type}#{relation}; use another key"));
        refused.map_err(|error| error.with("resource_type", resource_type).with("relation", relation))
    }

    /// Refuses a write unless the binding admits all of its relationships.
    pub fn require_tuples<'t>(&self, keys: impl IntoIterator<Item = &'t TupleKey>) -> Result<(), Error> {
        match self.types() {
            None => Ok(()),
            Some(_) => {
                keys.into_iter().try_for_each(|key| self.require_relation(&key.resource.object_type, &key.relation))
            }
        }
    }

    /// Refuses a deletion unless the binding admits all that its filter can match.
    pub fn require_filter(&self, filter: &TupleFilter) -> Result<(), Error> {
        match (&filter.resource_type, &filter.relation) {
            (Some(resource_type), Some(relation)) => self.require_relation(resource_type, relation),
            (resource_type, _) => self.require_named(resource_type.as_ref()),
        }
    }

    /// Refuses a call that cannot be limited to relations, if there are any.
    pub fn require_all_relations(&self, call: &str) -> Result<(), Error> {
        self.beyond_relations(|| format!("{call} cannot be limited to relations; use another key"))
    }

    fn require_type(&self, resource_type: &TypeName) -> Result<(), Error> {
        if self.covers(resource_type.as_str()) {
            return Ok(());
        }
        let refused = self.beyond_types(&format!("this request is about {resource_type}; use another key"));
        refused.map_err(|error| error.with("resource_type", resource_type))
    }

    pub fn require_all<'t>(&self, resource_types: impl IntoIterator<Item = &'t TypeName>) -> Result<(), Error> {
        match self.types() {
            None => Ok(()),
            Some(_) => resource_types.into_iter().try_for_each(|one| self.require(one)),
        }
    }

    /// Refuses a filter whose resource type is outside the binding, or that names no type, which means all types.
    pub fn require_named(&self, resource_type: Option<&TypeName>) -> Result<(), Error> {
        match resource_type {
            Some(resource_type) => self.require(resource_type),
            None => self.beyond_types("this request is about all types; name a resource type in it"),
        }
    }

    /// Refuses preconditions about other types: they would show which relationships exist there.
    pub fn require_preconditions(&self, preconditions: &[Precondition]) -> Result<(), Error> {
        preconditions.iter().try_for_each(|one| match &one.filter.resource_type {
            Some(resource_type) => self.require_type(resource_type),
            None => self.require_named(None),
        })
    }

    /// Refuses a call that cannot be limited to types, if there are any.
    pub fn require_all_types(&self, call: &str) -> Result<(), Error> {
        match self.types() {
            None => Ok(()),
            Some(_) => self.beyond_types(&format!("{call} cannot be limited to types; use a key for all types")),
        }
    }

    /// Refuses another call. `full_name` is like `openfga.v1.OpenFGAService/Check`.
    pub fn require_call(&self, full_name: &str) -> Result<(), Error> {
        let Some(limits) = &self.0 else { return Ok(()) };
        match &limits.calls {
            Some(calls) if !calls.iter().any(|call| Self::names_call(call, full_name)) => {
                let Limits { holder, scope, .. } = limits.as_ref();
                let calls = calls.join(", ");
                let message = format!("{holder} has the scope {scope} only for the calls {calls}, not for {full_name}");
                Err(Error::new(ErrorCode::ScopeMissing, message).with("scope", scope).with("bound_to", "calls"))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Whether `name` in a binding means this call: it is its full name, or its name in any service.
    pub fn names_call(name: &str, full_name: &str) -> bool {
        name == full_name || full_name.split_once('/').is_some_and(|(_, own)| own == name)
    }

    /// Fails with `problem` if the binding has types.
    fn beyond_types(&self, problem: &str) -> Result<(), Error> {
        let Some(Limits { holder, scope, types: Some(types), .. }) = self.0.as_deref() else { return Ok(()) };
        Err(beyond(holder, scope, types, problem).with("bound_to", "types"))
    }

    /// Fails with `problem` if the binding has relations.
    fn beyond_relations(&self, problem: impl FnOnce() -> String) -> Result<(), Error> {
        let Some(Limits { holder, scope, relations: Some(relations), .. }) = self.0.as_deref() else { return Ok(()) };
        Err(beyond(holder, scope, relations, &problem()).with("bound_to", "relations"))
    }
}

fn beyond<T: ToString>(holder: &str, scope: &str, admitted: &[T], problem: &str) -> Error {
    let shown: Vec<String> = admitted.iter().take(TYPES_SHOWN).map(T::to_string).collect();
    let shown = shown.join(", ");
    let more = if admitted.len() > TYPES_SHOWN { " and more" } else { "" };
    let message = format!("{holder} has the scope {scope} only for {shown}{more}, but {problem}");
    Error::new(ErrorCode::ScopeMissing, message).with("scope", scope)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> TypeName {
        TypeName::new(text).expect("valid")
    }

    #[test]
    fn types_are_whole_names_and_a_filter_must_have_one() {
        let binding = KeyBinding::new("the key docs", "write", Some(vec![name("document"), name("folder")]), None);
        assert_eq!(binding.require_all([&name("folder"), &name("document")]), Ok(()));
        for other in ["payment", "documents", "doc", "acme/document"] {
            let refused = binding.require_all([&name("document"), &name(other)]).expect_err(other);
            let expected = format!(
                "the key docs has the scope write only for document, folder, but this request is about {other}; use \
                 another key"
            );
            assert_eq!((refused.code, refused.message), (ErrorCode::ScopeMissing, expected));
        }
        assert!(binding.require_named(None).is_err() && binding.require_all_types("WriteSchema").is_err());
        assert_eq!(binding.require_call("any.Service/Call"), Ok(()));
    }

    #[test]
    fn a_binding_to_relations_admits_only_what_names_one_of_them() {
        let relation = |text: &str| RelationName::new(text).expect("valid");
        let member = TypeRelation { object_type: name("org"), relation: relation("member") };
        let binding = KeyBinding::with_relations("the key hr", "write", None, vec![member], None);
        assert_eq!(binding.require_relation(&name("org"), &relation("member")), Ok(()));
        let refused = binding.require_relation(&name("org"), &relation("admin")).expect_err("another relation");
        let expected = "the key hr has the scope write only for org#member, but this request is about org#admin";
        assert!(refused.message.starts_with(expected), "{refused}");
        assert!(binding.require_relation(&name("team"), &relation("member")).is_err());
        assert!(binding.require(&name("org")).is_err() && binding.require_all([&name("org")]).is_err());
        let of_type = TupleFilter { resource_type: Some(name("org")), ..TupleFilter::default() };
        let of_relation = TupleFilter { relation: Some(relation("member")), ..TupleFilter::default() };
        assert!(binding.require_filter(&of_type).is_err() && binding.require_filter(&of_relation).is_err());
        assert_eq!(binding.require_filter(&TupleFilter { relation: of_relation.relation, ..of_type }), Ok(()));
    }

    #[test]
    fn a_call_is_named_with_or_without_its_service() {
        let calls = ["Check", "quorate.v1.StoreService/GetStore"].map(str::to_owned).to_vec();
        let binding = KeyBinding::new("the key web", "read", None, Some(calls));
        for (call, expected) in [
            ("openfga.v1.OpenFGAService/Check", true),
            ("openfga.v1.OpenFGAService/BatchCheck", false),
            ("authzed.api.v1.PermissionsService/CheckPermission", false),
            ("quorate.v1.StoreService/GetStore", true),
            ("openfga.v1.OpenFGAService/GetStore", false),
        ] {
            assert_eq!(binding.require_call(call).is_ok(), expected, "{call}");
        }
        assert_eq!((binding.require_named(None), binding.require(&name("payment"))), (Ok(()), Ok(())));
        assert!(binding.is_bound() && !KeyBinding::new("the key free", "read", None, None).is_bound());
    }
}
