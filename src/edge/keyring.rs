//! The trait through which an edge looks up API keys: which keys may send queries, and which may replicate from the
//! edge.

use std::fmt::Debug;

use futures::future::BoxFuture;
use quorate_audit::TokenHolder;
use quorate_core::model::{Error, KeyBinding};
use quorate_core::schema::PointLimits;
use quorate_wire::quorate::v1::ListKeyUseResponse;

/// Keys that are managed elsewhere, such as in a file.
pub trait Keyring: Debug + Send + Sync {
    /// What the queries of the bearer of a key are limited to, or why it may ask none.
    fn may_ask(&self, key: &str) -> Result<KeyBinding, Error>;

    /// The name of a key, for the audit log.
    fn name(&self, _key: &str) -> Option<String> {
        None
    }

    /// The holder of a key that is a token, for the audit log.
    fn token_holder(&self, _key: &str) -> Option<TokenHolder> {
        None
    }

    /// The limits for edges that follow this one with this key and for their calls, or why there can be none.
    fn edges(&self, key: &str) -> Result<(PointLimits, KeyBinding), Error>;

    /// What to wait for before a key is verified: it may be a token that is signed by a new key of its issuer.
    fn pending(&self, _key: &str) -> Option<BoxFuture<'static, ()>> {
        None
    }

    /// When a key ends, in seconds since 1970, if it is a token. A token that is no longer valid has an end in the past.
    fn ends_at_s(&self, _key: &str) -> Option<u64> {
        None
    }

    /// When each key was last presented; `None` if that is not recorded.
    fn uses(&self) -> Option<ListKeyUseResponse> {
        None
    }
}
