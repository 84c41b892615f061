//! The outcome of authentication: the holder of a key or a token with its rights, or the reason for a refusal.

use std::num::NonZeroU32;
use std::sync::Arc;

use ecow::EcoString;
use quorate_audit::TokenHolder;
use quorate_core::model::{Error, KeyBinding, Revision, SourceName, StoreRef, TypeName};

use super::{Expiry, RateLimits, Scope, Usage};

/// The holder of a presented key, with its rights in one scope, and the key's use so far.
#[derive(Debug, Clone)]
pub struct KeyHolder {
    /// The name of the key; for a token `token SUBJECT of ISSUER`, which no key can have.
    pub name: EcoString,
    /// Who holds the token; `None` for a key.
    pub token: Option<Arc<TokenIdentity>>,
    /// The id of the key, if it is a cluster key.
    pub cluster_key: Option<Revision>,
    /// The current use of the key's limits.
    pub usage: Arc<Usage>,
    /// The stores that the key may access; `None` for all of them, and the cluster.
    pub stores: Option<Arc<[StoreRef]>>,
    /// The names of those stores, if the key is bound to their ids. They decide no access, only whose share a call uses.
    pub store_names: Option<Arc<[StoreRef]>>,
    /// The sources that the key may connect; `None` for all of them.
    pub sources: Option<Arc<[SourceName]>>,
    /// The limits on the key's enforcement points.
    pub points: Arc<PointQuota>,
    /// The types and calls that the key is limited to.
    pub binding: KeyBinding,
}

impl KeyHolder {
    /// The holder of a key that is bound to nothing, and not used yet.
    pub fn unbound(name: &str, rate_limits: RateLimits) -> Self {
        Self {
            name: name.into(),
            token: None,
            usage: Arc::new(Usage::new(rate_limits)),
            cluster_key: None,
            stores: None,
            store_names: None,
            sources: None,
            points: Arc::default(),
            binding: KeyBinding::unlimited(),
        }
    }

    /// Whether the holder may do all that `scope` allows, the scope in which it was admitted.
    pub fn is_unlimited(&self, scope: Scope) -> bool {
        let has_all_points = scope != Scope::Edge || *self.points == PointQuota::default();
        let has_all_sources =
            self.sources.is_none() || ![Scope::Connect, Scope::Schema, Scope::Suspend].contains(&scope);
        self.stores.is_none() && !self.binding.is_bound() && has_all_points && has_all_sources
    }

    /// What the limits that apply before a store is looked up call the holder's stores; `None` for all stores.
    pub fn presumed_stores(&self) -> Option<&[StoreRef]> {
        self.store_names.as_deref().or(self.stores.as_deref())
    }

    /// The holder in a message: `the key billing`.
    pub fn who(&self) -> String {
        format!("the {}{}", if self.token.is_some() { "" } else { "key " }, self.name)
    }
}

/// Who holds a token, and for how long.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenIdentity {
    pub holder: TokenHolder,
    /// From when on the token is refused, in seconds since 1970.
    pub ends_at_s: u64,
}

/// The limits on the enforcement points (such as edges) of a key with [`Scope::Edge`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PointQuota {
    /// The resource types that its enforcement points decide about; `None` for all.
    pub types: Option<Arc<[TypeName]>>,
    /// The maximum number registered with the key at the same time; `None` for the limit of the cluster.
    pub max_points: Option<NonZeroU32>,
}

/// The reason to refuse a caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Denied {
    /// No key was presented.
    Missing,
    /// The presented key is unknown.
    Wrong,
    /// The key is known, but lacks a scope.
    Scope { name: EcoString, needs: Scope },
    /// The key is known, but has expired.
    Expired { name: EcoString, expiry: Expiry },
    /// The node cannot decide about a cluster key now.
    Undecided(Error),
    /// The token is invalid, or cannot be verified now.
    Token(Error),
    /// The token is valid, but no grant gives it a scope.
    TokenScope { name: EcoString, token: Arc<TokenIdentity>, needs: Scope },
}
