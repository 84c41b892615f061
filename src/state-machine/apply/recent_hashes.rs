//! Keeps the hash chain (a running hash of all applied entries) after each of the last entries, so that nodes can
//! compare their data: nodes under load are rarely at the same index.

use std::collections::VecDeque;

use parking_lot::Mutex;

use crate::entry::LogPosition;

/// A second or two of the highest load. A node that is further behind is compared once it has caught up.
const MAX_HASHES: usize = 1 << 15;

/// The hash chain after one entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChainLink {
    pub position: LogPosition,
    /// The hash after it.
    pub hash: [u8; 32],
}

/// The links of consecutive entries, the newest last.
#[derive(Debug, Default)]
pub struct RecentHashes(Mutex<VecDeque<ChainLink>>);

impl RecentHashes {
    /// Records that the state includes `last`, and has `hash` there.
    pub fn record(&self, last: Option<LogPosition>, hash: [u8; 32]) {
        let Some(last) = last else { return };
        let mut links = self.0.lock();
        // A snapshot skips entries.
        if links.back().is_some_and(|before| before.position.index + 1 != last.index) {
            links.clear();
        }
        if links.len() == MAX_HASHES {
            links.pop_front();
        }
        links.push_back(ChainLink { position: last, hash });
    }

    /// The link of the last entry.
    pub fn newest(&self) -> Option<ChainLink> {
        self.0.lock().back().copied()
    }

    /// The hash after the entry at `index`, if that is recent.
    pub fn hash_at(&self, index: u64) -> Option<[u8; 32]> {
        let links = self.0.lock();
        let offset = index.checked_sub(links.front()?.position.index)?;
        links.get(usize::try_from(offset).ok()?).map(|link| link.hash)
    }
}
