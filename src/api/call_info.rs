//! `CallInfo`, the request extension that holds the authenticated caller and the restrictions of the caller's API key.
//!
//! Invariant: only *admission* (the check of the key, in `auth.rs`) attaches a `CallInfo` to a request, and it has no
//! default. A handler that gets a request without one refuses the call.

use std::sync::Arc;

use ecow::EcoString;
use http::Extensions;
use quorate_core::model::{Error, ErrorCode, KeyBinding, Revision, SourceName, StoreRef};
use quorate_runtime::security::{PointQuota, TokenIdentity};

use crate::methods::Method;
use crate::quotas::StoreRates;

#[derive(Debug, Clone)]
pub(crate) struct CallInfo {
    /// The called method; `None` if it is not served.
    pub(crate) method: Option<&'static Method>,
    /// The name of the request's key.
    pub(crate) key: Option<EcoString>,
    /// The id of that key, if it is a cluster key.
    pub(crate) cluster_key: Option<Revision>,
    /// Who holds the token, if the key is one.
    pub(crate) token: Option<Arc<TokenIdentity>>,
    /// The stores that this key may access; `None` for all of them.
    pub(crate) bound: Option<Arc<[StoreRef]>>,
    /// For a write that names no store: the one that such a read with this key would reach, if that may be another.
    pub(crate) read_store: Option<StoreRef>,
    /// The sources that this key may access with calls for connectors; `None` for all of them.
    pub(crate) sources: Option<Arc<[SourceName]>>,
    /// The limits on enforcement points with this key.
    pub(crate) points: Arc<PointQuota>,
    /// The request rates of stores, if they are limited.
    pub(crate) rates: Option<Arc<StoreRates>>,
    /// The types and calls that this key is limited to.
    pub(crate) binding: KeyBinding,
    /// Whether the call can carry suspensions between a primary and its copy, and the key has the scope for them.
    pub(crate) may_copy_suspensions: bool,
}

impl CallInfo {
    /// The call of the request that has these extensions.
    pub(crate) fn from_extensions(extensions: &Extensions) -> Result<&Self, Error> {
        extensions.get().ok_or_else(not_admitted)
    }

    /// A call with a key that has no limits.
    #[cfg(test)]
    pub(crate) fn unlimited() -> Self {
        Self {
            method: None,
            key: None,
            cluster_key: None,
            token: None,
            bound: None,
            read_store: None,
            sources: None,
            points: Arc::default(),
            rates: None,
            binding: KeyBinding::unlimited(),
            may_copy_suspensions: false,
        }
    }
}

/// The error for a request that has reached a handler without admission.
pub(crate) fn not_admitted() -> Error {
    Error::new(ErrorCode::Internal, "the limits of the request's key are unknown, so the call is refused")
}
