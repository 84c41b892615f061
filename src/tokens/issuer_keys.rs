//! The current public keys of an issuer: fetched regularly, and when a token names a new one; kept on disk for restarts
//! while the issuer is away.
//!
//! Invariants: keys count for at most a day after the issuer last published them. Tokens, which anybody can send, cause at
//! most one fetch in 30 seconds.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use quorate_io::atomic_file::{self, Access, Durability};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::Level;

use crate::discovery::IssuerAddress;
use crate::keys::Keys;
use crate::verify::{LEEWAY_S, UnverifiedToken};
use crate::{LOG_TARGET, now_s};

/// How long keys count without contact.
const MAX_KEY_AGE_S: u64 = 24 * 3600;
/// The age at which keys are fetched again, and so the time in which a withdrawn key stops to count.
const REFRESH_AFTER_S: u64 = 5 * 60;
/// The shortest time between two fetches that tokens cause.
const UNKNOWN_KEY_PAUSE: Duration = Duration::from_secs(30);
/// The time limit of a fetch, with discovery.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// The most requests that wait for a fetch. The tokens of further requests are verified with the previous keys.
const MAX_WAITING_REQUESTS: usize = 10_000;
/// The directory for the keys of all issuers, in that of a node or an edge.
pub const ISSUER_KEYS_DIRECTORY: &str = "issuer-keys";

#[derive(Debug)]
pub struct IssuerKeys {
    address: IssuerAddress,
    fetched: ArcSwapOption<Fetched>,
    is_fetching: watch::Sender<bool>,
    /// When a token last caused a fetch.
    asked_by_token: Mutex<Option<Instant>>,
    file: OnceLock<PathBuf>,
}

#[derive(Debug)]
struct Fetched {
    keys: Arc<Keys>,
    at_s: u64,
}

#[derive(Serialize, Deserialize)]
struct Saved {
    issuer: String,
    fetched_at: u64,
    jwks: String,
}

/// Two are equal if they fetch from the same place.
impl PartialEq for IssuerKeys {
    fn eq(&self, other: &Self) -> bool {
        self.address == other.address
    }
}

impl Eq for IssuerKeys {}

impl IssuerKeys {
    /// The keys at `address`, none of which is known yet.
    pub fn new(address: IssuerAddress) -> Arc<Self> {
        let fetched = ArcSwapOption::empty();
        let is_fetching = watch::Sender::new(false);
        Arc::new(Self { address, fetched, is_fetching, asked_by_token: Mutex::new(None), file: OnceLock::new() })
    }

    /// Continues with the keys that are saved in `directory`, and saves further ones there. Only the first call counts.
    pub fn keep_in(&self, directory: &Path) {
        let digest = ring::digest::digest(&ring::digest::SHA256, self.address.issuer.as_bytes());
        let file = directory
            .join(ISSUER_KEYS_DIRECTORY)
            .join(format!("{}.json", URL_SAFE_NO_PAD.encode(&digest.as_ref()[..12])));
        if self.file.set(file.clone()).is_err() || self.fetched.load().is_some() {
            return;
        }
        // A missing or damaged file only means that the issuer must answer first.
        let saved = std::fs::read(file).ok().and_then(|bytes| serde_json::from_slice::<Saved>(&bytes).ok());
        if let Some(Saved { issuer, fetched_at, jwks }) = saved
            && issuer == self.address.issuer
            && fetched_at <= now_s() + LEEWAY_S
            && let Ok(keys) = Keys::read_published(jwks.as_bytes())
        {
            self.fetched.store(Some(Arc::new(Fetched { keys: Arc::new(keys), at_s: fetched_at })));
        }
    }

    /// The keys that count at this time. The pointer stays the same for as long as the keys do.
    pub fn current(&self, now_s: u64) -> Option<Arc<Keys>> {
        let fetched = self.fetched.load();
        fetched.as_ref().filter(|it| now_s < it.at_s + MAX_KEY_AGE_S).map(|fetched| Arc::clone(&fetched.keys))
    }

    /// When the issuer last answered, in seconds since 1970.
    pub fn fetched_at_s(&self) -> Option<u64> {
        self.fetched.load().as_ref().map(|fetched| fetched.at_s)
    }

    /// Starts a fetch if the keys are old or missing. For a regular tick.
    pub fn refresh(self: &Arc<Self>) {
        if self.fetched_at_s().is_none_or(|at_s| now_s().abs_diff(at_s) >= REFRESH_AFTER_S) {
            self.start_fetch();
        }
    }

    /// Like [`Self::fetch_for_new_key`], if `token` names a key that is not known.
    pub fn fetch_for(self: &Arc<Self>, token: &UnverifiedToken) -> Option<impl Future<Output = ()> + Send + use<>> {
        if self.current(now_s()).is_some_and(|keys| keys.may_have(token.key_id.as_deref())) {
            return None;
        }
        self.fetch_for_new_key()
    }

    /// For a token that no known key has signed, which may have the id of an old one: starts a fetch unless one was started
    /// like this a moment ago, and returns the end of the running one.
    pub fn fetch_for_new_key(self: &Arc<Self>) -> Option<impl Future<Output = ()> + Send + use<>> {
        {
            let mut asked = self.asked_by_token.lock().unwrap_or_else(PoisonError::into_inner);
            if asked.is_none_or(|at| at.elapsed() >= UNKNOWN_KEY_PAUSE) && self.start_fetch() {
                *asked = Some(Instant::now());
            }
        }
        let mut is_fetching = self.is_fetching.subscribe();
        let may_wait = *is_fetching.borrow_and_update() && self.is_fetching.receiver_count() <= MAX_WAITING_REQUESTS;
        // An error means that nobody needs these keys any more.
        may_wait.then_some(async move { _ = is_fetching.changed().await })
    }

    /// Returns whether it started one; not if one is running, or outside of a runtime.
    fn start_fetch(self: &Arc<Self>) -> bool {
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return false };
        let is_started = self.is_fetching.send_if_modified(|is_fetching| !std::mem::replace(is_fetching, true));
        if is_started {
            let own = Arc::clone(self);
            runtime.spawn(async move {
                if let Err(error) = own.fetch().await {
                    let issuer = &own.address.issuer;
                    let usable = own.current(now_s()).is_some();
                    tracing::event!(target: LOG_TARGET, Level::WARN, %issuer, %error, has_earlier_keys = usable, "cannot \
                        fetch the keys of an issuer");
                }
                own.is_fetching.send_replace(false);
            });
        }
        is_started
    }

    async fn fetch(&self) -> Result<(), String> {
        let fetched = tokio::time::timeout(FETCH_TIMEOUT, self.address.fetch_keys()).await;
        let jwks = fetched.map_err(|_| format!("no answer within {FETCH_TIMEOUT:?}"))??;
        let keys = Keys::read_published(&jwks).map_err(|error| error.to_string())?;
        let at_s = now_s();
        let same = self.fetched.load_full().map(|before| Arc::clone(&before.keys)).filter(|before| **before == keys);
        if same.is_none() {
            tracing::event!(target: LOG_TARGET, Level::INFO, issuer = %self.address.issuer, count = keys.keys.len(), "new \
                keys of an issuer");
            keys.warn_if_empty(&self.address.issuer);
        }
        self.fetched.store(Some(Arc::new(Fetched { keys: same.unwrap_or_else(|| Arc::new(keys)), at_s })));
        let Some(file) = self.file.get().cloned() else { return Ok(()) };
        let jwks = String::from_utf8_lossy(&jwks).into_owned();
        let saved = Saved { issuer: self.address.issuer.clone(), fetched_at: at_s, jwks };
        let saving = tokio::task::spawn_blocking(move || {
            if let Err(error) = save(&file, &saved) {
                // The file may have keys that were withdrawn just now. It may also be missing.
                let _ = std::fs::remove_file(&file);
                tracing::event!(target: LOG_TARGET, Level::WARN, %error, file = %file.display(), "cannot save the keys of an \
                    issuer for a restart");
            }
        });
        // A disk that hangs must not keep requests waiting.
        let _ = tokio::time::timeout(FETCH_TIMEOUT, saving).await;
        Ok(())
    }
}

fn save(file: &Path, saved: &Saved) -> std::io::Result<()> {
    // The key file and the rules of an edge can name the same issuer.
    static SAVING: Mutex<()> = Mutex::new(());
    let _guard = SAVING.lock().unwrap_or_else(PoisonError::into_inner);
    file.parent().map_or(Ok(()), std::fs::create_dir_all)?;
    let bytes = serde_json::to_vec(saved)?;
    atomic_file::replace(file, &file.with_extension("tmp"), &bytes, Access::Umask, Durability::Content)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    use axum::routing::get;
    use serde_json::json;

    use super::*;

    /// Serves an issuer whose one key has the id `k` and the number of the fetch. It describes itself with `suffix` after
    /// its address.
    async fn issuer(suffix: &'static str) -> (IssuerAddress, Arc<AtomicUsize>) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("bound"));
        let description = json!({ "issuer": format!("{url}{suffix}"), "jwks_uri": format!("{url}/keys") }).to_string();
        let fetches = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&fetches);
        let keys = move || {
            let id = format!("k{}", counted.fetch_add(1, Relaxed) + 1);
            let key = json!({ "kty": "OKP", "crv": "Ed25519", "kid": id, "x": URL_SAFE_NO_PAD.encode([7; 32]) });
            std::future::ready(json!({ "keys": [key] }).to_string())
        };
        let describe = move || std::future::ready(description.clone());
        let router =
            axum::Router::new().route("/.well-known/openid-configuration", get(describe)).route("/keys", get(keys));
        tokio::spawn(async move { axum::serve(listener, router).await });
        (IssuerAddress::new(&url, None).expect("valid"), fetches)
    }

    /// Whether the key is known after the wait that a token with it causes.
    async fn finds(keys: &Arc<IssuerKeys>, id: &str) -> bool {
        if let Some(fetch) = keys.fetch_for(&UnverifiedToken { issuer: None, key_id: Some(id.to_owned()) }) {
            fetch.await;
        }
        keys.current(now_s()).is_some_and(|keys| keys.may_have(Some(id)))
    }

    #[tokio::test]
    async fn unknown_keys_cause_one_fetch_in_thirty_seconds() {
        let (address, fetches) = issuer("").await;
        let keys = IssuerKeys::new(address);
        keys.refresh();
        assert!(finds(&keys, "k1").await, "it waits for the regular fetch");
        keys.refresh();
        assert_eq!(tokio::join!(finds(&keys, "k2"), finds(&keys, "k2"), finds(&keys, "made up")), (true, true, false));
        assert!(!finds(&keys, "k3").await && !finds(&keys, "k1").await, "too soon, and withdrawn");
        assert_eq!(fetches.load(Relaxed), 2);
        tokio::time::pause();
        tokio::time::advance(UNKNOWN_KEY_PAUSE).await;
        tokio::time::resume();
        assert!(finds(&keys, "k3").await);
    }

    #[tokio::test]
    async fn saved_keys_count_for_a_day_and_only_for_their_issuer() {
        let directory = tempfile::tempdir().expect("a directory");
        let (address, _) = issuer("").await;
        let start = |address: &IssuerAddress| {
            let keys = IssuerKeys::new(address.clone());
            keys.keep_in(directory.path());
            keys
        };
        assert!(finds(&start(&address), "k1").await);
        let again = start(&address);
        let at_s = again.fetched_at_s().expect("they were saved");
        assert!(again.current(at_s + MAX_KEY_AGE_S - 1).is_some() && again.current(at_s + MAX_KEY_AGE_S).is_none());
        let (other, fetches) = issuer("/other").await;
        assert!(!finds(&start(&other), "k1").await && fetches.load(Relaxed) == 0, "it describes another issuer");
    }
}
