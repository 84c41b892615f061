//! The rules of admission that nodes and edges share: the errors for a refused key and for one that exceeds its limits, and when
//! the streams of an admitted call end.

use std::sync::Arc;

use ecow::EcoString;
use quorate_core::model::{Error, ErrorCode, KeyBinding, Revision, StoreRef};
use quorate_tokens::{AdmissionCheck, Admitted};

use super::{Denied, KeyHolder, Keyring, LimitExceeded, PointQuota, Scope, TokenIdentity};

impl From<Denied> for Error {
    fn from(denied: Denied) -> Self {
        const MISSING: &str = "no preshared key: send it as the metadata `authorization: Bearer KEY`";
        match denied {
            Denied::Missing => Self::new(ErrorCode::Unauthenticated, MISSING),
            // As in SpiceDB.
            Denied::Wrong => Self::new(ErrorCode::PermissionDenied, "invalid preshared key: invalid token"),
            Denied::Token(error) | Denied::Undecided(error) => error,
            Denied::Expired { name, expiry } => {
                Self::new(ErrorCode::Unauthenticated, format!("the key {name} expired at {expiry}; use a new key"))
            }
            Denied::TokenScope { name, needs, .. } => {
                let message =
                    format!("no grant in the key file gives the {name} the scope {needs}, which this call needs");
                Self::new(ErrorCode::ScopeMissing, message).with("scope", needs)
            }
            Denied::Scope { name, needs } => {
                let message = format!("the key {name} lacks the scope {needs}, which this call needs");
                Self::new(ErrorCode::ScopeMissing, message).with("scope", needs)
            }
        }
    }
}

impl LimitExceeded {
    /// The error for a request of `who`. `limit_of` is the kind of the limit's owner, and `remark` is added to the reason.
    pub fn to_error(self, who: &str, limit_of: &'static str, remark: &str) -> Error {
        match self {
            Self::Rate(wait) => {
                let message =
                    format!("{who} exceeded the limit of requests per second{remark}; try again in {wait:.1?}");
                Error::new(ErrorCode::RateLimited, message).with("limit_of", limit_of).retry_after(wait)
            }
            Self::Concurrency => {
                let message =
                    format!("{who} exceeded the limit of requests at the same time{remark}; wait for answers first");
                Error::new(ErrorCode::ResourceExhausted, message).with("limit_of", limit_of)
            }
        }
    }
}

impl KeyHolder {
    /// The error for a request that exceeds a limit of this holder.
    pub fn refusal(&self, exceeded: LimitExceeded) -> Error {
        exceeded.to_error(&self.who(), if self.token.is_some() { "token" } else { "key" }, "")
    }

    /// Refuses a call that is not about one store, if this holder is bound to stores.
    pub fn require_all_stores(&self) -> Result<(), Error> {
        if self.stores.is_none() {
            return Ok(());
        }
        let message = format!("{} is bound to stores, but this call concerns the whole cluster", self.who());
        Err(Error::new(ErrorCode::ScopeMissing, message))
    }
}

/// The rights with which a call was admitted; see [`KeyHolder`].
#[derive(Debug)]
pub struct CallRights {
    pub cluster_key: Option<Revision>,
    pub token: Option<Arc<TokenIdentity>>,
    pub stores: Option<Arc<[StoreRef]>>,
    pub points: Arc<PointQuota>,
    pub binding: KeyBinding,
}

impl From<KeyHolder> for CallRights {
    fn from(KeyHolder { cluster_key, token, stores, points, binding, .. }: KeyHolder) -> Self {
        Self { cluster_key, token, stores, points, binding }
    }
}

/// When the streams of a call end.
pub struct StreamEnd {
    /// When its token expires, in seconds since 1970.
    pub at_s: u64,
    pub is_admitted: AdmissionCheck,
}

impl Keyring {
    /// The name of the holder of `key`, whatever its scopes, and who that is if the key is a token; `None` for an unknown key.
    pub fn identify(&self, key: Option<&str>) -> Option<(EcoString, Option<Arc<TokenIdentity>>)> {
        match self.admit(key, Scope::Read) {
            Ok(KeyHolder { name, token, .. }) => Some((name, token)),
            Err(Denied::Scope { name, .. } | Denied::Expired { name, .. }) => Some((name, None)),
            Err(Denied::TokenScope { name, token, .. }) => Some((name, Some(token))),
            Err(Denied::Missing | Denied::Wrong | Denied::Token(_) | Denied::Undecided(_)) => None,
        }
    }

    /// The end of the streams of a call that `key` began in `scope`: when its token expires, or it loses any of these rights.
    pub fn stream_end(self: &Arc<Self>, key: Option<&str>, scope: Scope, rights: CallRights) -> StreamEnd {
        let at_s = rights.token.as_ref().map_or(u64::MAX, |token| token.ends_at_s);
        let key = key.map(str::to_owned);
        let keyring = Arc::clone(self);
        let has_rights = move |KeyHolder { cluster_key, binding, stores, points, .. }: KeyHolder| {
            // A cluster key loses only stores that were deleted, whose streams end by themselves.
            (cluster_key.is_some() && cluster_key == rights.cluster_key)
                || ((!binding.is_bound() || binding == rights.binding)
                    && (stores.is_none() || stores == rights.stores)
                    && (points.types.is_none() || points.types == rights.points.types))
        };
        let is_admitted = move || match keyring.admit(key.as_deref(), scope).map(&has_rights) {
            Ok(true) => Admitted::Yes,
            Err(Denied::Undecided(_)) => Admitted::Unknown,
            Err(Denied::Expired { .. }) => Admitted::Expired,
            Ok(false) | Err(_) => Admitted::No,
        };
        StreamEnd { at_s, is_admitted: Arc::new(is_admitted) }
    }
}
