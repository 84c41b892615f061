//! Computes the rights of a verified token (JWT) from its claims. A grant is a rule in the key file that gives rights
//! to the tokens that have certain claims.
//!
//! Invariant: a token can do nothing that none of its grants allows by itself. Grants are merged if their union can be
//! written as one list each of stores, connector sources, types, relations and calls; otherwise the first grant counts for that
//! scope.

use std::collections::BTreeMap;

use quorate_core::model::{SourceName, StoreRef};
use quorate_tokens::find_claim;
use serde_json::{Map, Value};

use super::Grant;
use crate::{Scope, ScopeLimits};

/// The most stores that a claim may name.
const MAX_STORES: usize = 100;

/// What a token can do in one scope.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Rights {
    pub(super) limits: ScopeLimits,
    pub(super) sources: Option<Vec<SourceName>>,
}

pub(super) fn values(claims: &Map<String, Value>, name: &str) -> Vec<String> {
    let text = |value: &Value| match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    };
    match find_claim(claims, name) {
        // Only OAuth's scopes are words in one text. In other claims, a holder may be able to choose a value with spaces.
        Some(Value::String(words)) if ["scope", "scp"].contains(&name) => words.split(' ').map(str::to_owned).collect(),
        Some(Value::Array(all)) => all.iter().filter_map(text).collect(),
        one => one.and_then(text).into_iter().collect(),
    }
}

/// The positions of the grants that apply to these claims, and the rights that they give together.
pub(super) fn rights(grants: &[Grant], claims: &Map<String, Value>) -> (Vec<usize>, BTreeMap<Scope, Rights>) {
    let mut applied = Vec::new();
    let mut all = BTreeMap::<Scope, Rights>::new();
    for (at, grant) in grants.iter().enumerate() {
        if !grant.claims.iter().all(|(name, wanted)| values(claims, name).contains(wanted)) {
            continue;
        }
        let stores = match grant.stores_claim.as_ref().map(|name| stores_in(claims, name)) {
            None => grant.stores.clone(),
            // A token that names no store must not get all of them.
            Some(None) => continue,
            Some(named) => named,
        };
        applied.push(at);
        for scope in &grant.scopes {
            let mut limits = grant.only.get(scope).cloned().unwrap_or_default();
            limits.stores = limits.stores.or_else(|| stores.clone());
            let given = Rights { limits, sources: grant.sources.clone() };
            all.entry(*scope).and_modify(|before| before.add(&given)).or_insert(given);
        }
    }
    (applied, all)
}

fn stores_in(claims: &Map<String, Value>, name: &str) -> Option<Vec<StoreRef>> {
    let stores: Vec<StoreRef> = values(claims, name).iter().filter_map(|store| store.parse().ok()).collect();
    (1..=MAX_STORES).contains(&stores.len()).then_some(stores)
}

impl Rights {
    /// For each list, whether it has all that the list of `other` has.
    fn covers(&self, other: &Self) -> [bool; 5] {
        fn covers<T: PartialEq>(own: Option<&Vec<T>>, other: Option<&Vec<T>>) -> bool {
            own.is_none_or(|own| other.is_some_and(|other| other.iter().all(|one| own.contains(one))))
        }
        let ScopeLimits { types, relations, stores, calls } = &self.limits;
        [
            covers(types.as_ref(), other.limits.types.as_ref()),
            covers(relations.as_ref(), other.limits.relations.as_ref()),
            covers(stores.as_ref(), other.limits.stores.as_ref()),
            covers(calls.as_ref(), other.limits.calls.as_ref()),
            covers(self.sources.as_ref(), other.sources.as_ref()),
        ]
    }

    /// Adds `other`, unless that would allow more than both: documents in one store and payments in another one are not
    /// payments in both.
    fn add(&mut self, other: &Self) {
        fn join<T: PartialEq + Clone>(own: &mut Option<Vec<T>>, other: Option<&Vec<T>>) {
            *own = own.take().zip(other).map(|(mut own, other)| {
                let new: Vec<T> = other.iter().filter(|one| !own.contains(one)).cloned().collect();
                own.extend(new);
                own
            });
        }
        let forth = self.covers(other);
        let back = other.covers(self);
        let differing = forth.into_iter().zip(back).filter(|(forth, back)| !(*forth && *back)).count();
        if differing <= 1 || back == [true; 5] {
            join(&mut self.limits.types, other.limits.types.as_ref());
            join(&mut self.limits.relations, other.limits.relations.as_ref());
            join(&mut self.limits.stores, other.limits.stores.as_ref());
            join(&mut self.limits.calls, other.limits.calls.as_ref());
            join(&mut self.sources, other.sources.as_ref());
        }
    }
}
