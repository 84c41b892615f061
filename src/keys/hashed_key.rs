//! One API key as a keyring holds it: its hash, its rights in each scope, and its use so far. Keys of the configuration, of
//! the key file and of the cluster all admit calls by this code.

use std::sync::Arc;

use ecow::EcoString;

use super::key_use::{LastUse, now_s};
use super::{Denied, KeyEntry, KeyHolder, PointQuota, RateLimits, Scope, Usage, scope_limits};

#[derive(Clone)]
pub(super) struct HashedKey {
    pub(super) name: EcoString,
    pub(super) hash: blake3::Hash,
    /// Its rights; `None` for a key of the configuration, which has all.
    pub(super) entry: Option<KeyEntry>,
    rate_limits: RateLimits,
    usage: Arc<Usage>,
    pub(super) last_use: Arc<LastUse>,
    /// Its scopes, and its rights in each.
    pub(super) holders: Vec<(Scope, KeyHolder)>,
}

impl HashedKey {
    pub(super) fn fixed(name: &str, hash: blake3::Hash, rate_limits: RateLimits) -> Self {
        let holder = KeyHolder::unbound(name, rate_limits);
        let holders = Scope::ALL.map(|scope| (scope, holder.clone())).to_vec();
        Self {
            name: holder.name,
            hash,
            entry: None,
            rate_limits,
            usage: holder.usage,
            last_use: Arc::default(),
            holders,
        }
    }

    /// A key with the rights of `entry`. Reading an entry again does not reset the use that the key had `before`.
    pub(super) fn from_entry(entry: KeyEntry, hash: blake3::Hash, default: RateLimits, before: Option<&Self>) -> Self {
        let rate_limits = entry.rate_limits(default);
        let mut holder = KeyHolder {
            stores: entry.stores.clone().map(Arc::from),
            sources: entry.sources.clone().map(Arc::from),
            points: Arc::new(PointQuota { types: entry.types.clone().map(Arc::from), max_points: entry.points }),
            ..KeyHolder::unbound(&entry.name, rate_limits)
        };
        if let Some(before) = before.filter(|before| before.rate_limits == rate_limits) {
            holder.usage = Arc::clone(&before.usage);
        }
        let limits = |scope: &Scope| entry.only.get(scope).cloned().unwrap_or_default();
        let holders = entry.scopes.iter().map(|it| (*it, scope_limits::limited(&holder, *it, limits(it)))).collect();
        let last_use = before.map(|before| Arc::clone(&before.last_use)).unwrap_or_default();
        Self { name: holder.name, hash, entry: Some(entry), rate_limits, usage: holder.usage, last_use, holders }
    }

    /// Notes a use, and returns the holder if the key has the scope `needs` and has not expired.
    pub(super) fn admit(&self, needs: Scope) -> Result<KeyHolder, Denied> {
        self.last_use.note(now_s());
        if let Some(expiry) = self.entry.as_ref().and_then(|entry| entry.expires).filter(|it| it.has_passed()) {
            return Err(Denied::Expired { name: self.name.clone(), expiry });
        }
        let holder = self.holders.iter().find(|(scope, _)| *scope == needs).map(|(_, holder)| holder.clone());
        holder.ok_or_else(|| Denied::Scope { name: self.name.clone(), needs })
    }

    /// The key's name and its limit of enforcement points, if it has one.
    pub(super) fn point_limit(&self) -> Option<(String, usize)> {
        Some((self.name.to_string(), self.entry.as_ref()?.points?.get() as usize))
    }
}

/// Compares only the hash and the rights, not the current use.
impl PartialEq for HashedKey {
    fn eq(&self, other: &Self) -> bool {
        self.hash == other.hash && self.entry == other.entry
    }
}
