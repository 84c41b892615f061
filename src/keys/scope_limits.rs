//! Limits one scope of an API key (a kind of call, such as `write`) to some object types, relations, stores and calls. Validates
//! the `only` table of an entry in the key file, and derives the key's rights from that table.
//!
//! ```toml
//! [key.only.write]
//! types = ["document"]           # of resources; each list may be left out
//! relations = ["document#owner"] # only for the scope write
//! stores = ["acme"]
//! calls = ["WriteRelationships"]
//! ```
//!
//! Builds that do not know `only` refuse the whole file, so they never give such a key more than it should have.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use quorate_core::model::{KeyBinding, RelationName, StoreRef, TypeName, TypeRelation};
use serde::{Deserialize, Serialize};

use super::{KeyHolder, PointQuota, Scope};

/// The maximum length of each list. Each call searches them.
const MAX_LIST_LENGTH: usize = 100;
const MAX_CALL_NAME_BYTES: usize = 128;

/// The limits of one scope of a key. A list that is not set admits all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ScopeLimits {
    /// The types of resources.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub types: Option<Vec<TypeName>>,
    /// The relations that the scope `write` may change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relations: Option<Vec<RelationLimit>>,
    /// The stores, among those of the whole key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stores: Option<Vec<StoreRef>>,
    /// The calls, by name: `CheckPermission`, or `openfga.v1.OpenFGAService/Check`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub calls: Option<Vec<String>>,
}

/// A relation as a limit names it: `org#member`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct RelationLimit(pub TypeRelation);

impl FromStr for RelationLimit {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let read = |(object_type, relation): (&str, &str)| {
            Some(TypeRelation {
                object_type: TypeName::new(object_type).ok()?,
                relation: RelationName::new(relation).ok()?,
            })
        };
        text.split_once('#').and_then(read).map(Self).ok_or("no relation, expected one like org#member")
    }
}

impl TryFrom<String> for RelationLimit {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<RelationLimit> for String {
    fn from(limit: RelationLimit) -> Self {
        limit.to_string()
    }
}

impl fmt::Display for RelationLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// Checks the limits in the entry `name`, which has these scopes and stores.
pub(super) fn check(
    name: &str,
    only: &BTreeMap<Scope, ScopeLimits>,
    scopes: &[Scope],
    of_key: Option<&[StoreRef]>,
) -> Result<(), String> {
    for (scope, ScopeLimits { types, relations, stores, calls }) in only {
        if !scopes.contains(scope) {
            return Err(format!("limits the scope {scope} of {name}, which lacks that scope"));
        }
        if relations.is_some() && *scope != Scope::Write {
            return Err(format!("limits the scope {scope} of {name} to relations, but only the scope write can be"));
        }
        let is_outside = |limit: &&RelationLimit| types.as_ref().is_some_and(|all| !all.contains(&limit.0.object_type));
        if let Some(other) = relations.iter().flatten().find(is_outside) {
            return Err(format!(
                "gives the scope {scope} of {name} the relation {other}, whose type is not among its `types`"
            ));
        }
        let lengths = [
            ("relations", relations.as_ref().map(Vec::len)),
            ("types", types.as_ref().map(Vec::len)),
            ("stores", stores.as_ref().map(Vec::len)),
            ("calls", calls.as_ref().map(Vec::len)),
        ];
        if lengths.iter().all(|(_, length)| length.is_none()) {
            return Err(format!(
                "limits the scope {scope} of {name} to nothing in particular; name types, stores or calls"
            ));
        }
        for (list, length) in lengths {
            if let Some(length) = length.filter(|length| !(1..=MAX_LIST_LENGTH).contains(length)) {
                return Err(format!(
                    "limits the scope {scope} of {name} to {length} {list}; name 1 to {MAX_LIST_LENGTH}, or leave `{list}` \
                     out for all of them"
                ));
            }
        }
        if let Some(other) = stores.iter().flatten().find(|store| of_key.is_some_and(|all| !all.contains(store))) {
            return Err(format!(
                "gives the scope {scope} of {name} the store {other}, which is not among its `stores`"
            ));
        }
        let is_name = |call: &String| {
            let is_fitting = |byte: u8| byte.is_ascii_alphanumeric() || b"./".contains(&byte);
            (1..=MAX_CALL_NAME_BYTES).contains(&call.len()) && call.bytes().all(is_fitting)
        };
        if !calls.iter().flatten().all(is_name) {
            return Err(format!("gives the scope {scope} of {name} a call that is no name like CheckPermission"));
        }
    }
    Ok(())
}

/// The holder in a scope that has these limits.
pub(super) fn limited(holder: &KeyHolder, scope: Scope, limits: ScopeLimits) -> KeyHolder {
    let ScopeLimits { types, relations, stores, calls } = limits;
    let mut points = Arc::clone(&holder.points);
    if let (Scope::Edge, Some(types)) = (scope, &types) {
        let is_in_both = |one: &&TypeName| points.types.as_ref().is_none_or(|earlier| earlier.contains(one));
        let types = Some(types.iter().filter(is_in_both).cloned().collect());
        points = Arc::new(PointQuota { types, max_points: points.max_points });
    }
    let (who, scope) = (holder.who(), scope.to_string());
    let binding = match relations {
        Some(all) => KeyBinding::with_relations(&who, &scope, types, all.into_iter().map(|it| it.0).collect(), calls),
        None => KeyBinding::new(&who, &scope, types, calls),
    };
    KeyHolder { stores: stores.map(Arc::from).or_else(|| holder.stores.clone()), binding, points, ..holder.clone() }
}
