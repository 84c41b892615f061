//! The outcome of authentication: the holder of a key or a token with its rights, or the reason for a refusal.

use std::num::NonZeroU32;
use std::sync::Arc;

use ecow::EcoString;
use quorate_audit::TokenHolder;
use quorate_core::model::{Error, KeyBinding, SourceName, StoreRef, TypeName};

use super::{RateLimits, Scope, Usage};

/// The holder of a presented key, with its rights in one scope, and the key's use so far.
#[derive(Debug, Clone)]
pub struct KeyHolder {
    /// The name of the key; for a token `token SUBJECT of ISSUER`, which no key can have.
    pub name: EcoString,
    /// Who holds the token; `None` for a key.
    pub token: Option<Arc<TokenIdentity>>,
    /// The current use of the key's limits.
    pub usage: Arc<Usage>,
    /// The stores that the key may access; `None` for all of them, and the cluster.
    pub stores: Option<Arc<[StoreRef]>>,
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
            stores: None,
            sources: None,
            points: Arc::default(),
            binding: KeyBinding::unlimited(),
        }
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
    /// The token is invalid, or cannot be verified now.
    Token(Error),
    /// The token is valid, but no grant gives it a scope.
    TokenScope { name: EcoString, token: Arc<TokenIdentity>, needs: Scope },
}
