//! Converts a cluster key between its three forms: the record in the state, the message of the API, and a [`KeyEntry`]. As an
//! entry, it is validated, admitted and shown by the code for the keys of a file.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::num::NonZeroU32;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use quorate_core::model::{
    ClusterKey, ClusterKeyScope, Error, ErrorCode, SourceName, StoreRef, StoreUlid, TimestampMs, TypeName, UtcTime,
};
use quorate_wire::quorate::v1 as wire;

use super::{Expiry, KeyEntry, RelationLimit, Scope, ScopeLimits, key_file};

/// How the secret of a cluster key begins. For such a secret, a node catches up before it refuses.
pub(super) const CLUSTER_KEY_PREFIX: &str = "quorate-cluster-";

fn invalid(message: impl Into<String>) -> Error {
    Error::new(ErrorCode::InvalidArgument, message)
}

/// A new secret with 256 random bits.
pub fn generate_cluster_secret() -> String {
    format!("{CLUSTER_KEY_PREFIX}{}", URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>()))
}

/// Refuses a text that cannot be the name of a cluster key. Does not repeat a secret that was given by mistake.
pub fn check_cluster_key_name(name: &str) -> Result<(), Error> {
    if name.contains(CLUSTER_KEY_PREFIX) {
        return Err(invalid(format!("the name of a key must not contain `{CLUSTER_KEY_PREFIX}`, as its secret does")));
    }
    KeyEntry::check_name(name).map_err(|error| invalid(error.to_string()))
}

/// The hash of the secret in a request, in hexadecimal. No error repeats the secret.
fn hash_of(secret: &str, secret_hash: &str) -> Result<String, Error> {
    const ONE: &str = "give either `secret`, or `secret_hash` with 64 hexadecimal digits";
    if secret.is_empty() == secret_hash.is_empty() {
        return Err(invalid(ONE));
    }
    if secret.is_empty() {
        return Ok(blake3::Hash::from_hex(secret_hash).map_err(|_| invalid(ONE))?.to_hex().to_string());
    }
    let is_fitting = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    match secret.strip_prefix(CLUSTER_KEY_PREFIX) {
        Some(random) if (32..=128).contains(&random.len()) && random.bytes().all(is_fitting) => {
            Ok(blake3::hash(secret.as_bytes()).to_hex().to_string())
        }
        Some(_) | None => Err(invalid(format!(
            "`secret` must be `{CLUSTER_KEY_PREFIX}` and then 32 to 128 random characters of A-Z, a-z, 0-9, `-` and `_`"
        ))),
    }
}

fn texts<T: ToString>(values: Option<&Vec<T>>) -> Vec<String> {
    values.into_iter().flatten().map(T::to_string).collect()
}

/// The values of the list `field`; `None` for an empty one.
fn parsed<T, E: Display>(
    field: &str,
    texts: &[String],
    parse: impl Fn(&str) -> Result<T, E>,
) -> Result<Option<Vec<T>>, Error> {
    let values = texts.iter().map(|text| parse(text).map_err(|error| invalid(format!("`{field}`: {error}"))));
    Ok(Some(values.collect::<Result<Vec<T>, Error>>()?).filter(|values| !values.is_empty()))
}

impl KeyEntry {
    /// The valid entry that a request asks for.
    pub fn from_request(request: &wire::CreateKeyRequest) -> Result<Self, Error> {
        let key = request.key.as_ref().ok_or_else(|| invalid("`key` must be set"))?;
        let entry = Self::from_message(key, hash_of(&request.secret, &request.secret_hash)?)?;
        key_file::check_rights(&entry).map_err(|problem| invalid(format!("the request {problem}")))?;
        Ok(entry)
    }

    /// The entry of a key in the API, whose secret has `hash`.
    pub fn from_message(key: &wire::ClusterKey, hash: String) -> Result<Self, Error> {
        check_cluster_key_name(&key.name)?;
        if key.all_stores != key.stores.is_empty() {
            return Err(invalid("either name the key's `stores`, or set `all_stores`"));
        }
        let mut scopes = parsed("scopes", &key.scopes, str::parse::<Scope>)?.unwrap_or_default();
        scopes.sort_unstable();
        scopes.dedup();
        let mut only = BTreeMap::new();
        for wire::KeyScopeLimits { scope, types, relations, stores, calls } in &key.only {
            let scope = scope.parse::<Scope>().map_err(|error| invalid(format!("`only.scope`: {error}")))?;
            let limits = ScopeLimits {
                types: parsed("only.types", types, TypeName::new)?,
                relations: parsed("only.relations", relations, str::parse::<RelationLimit>)?,
                stores: parsed("only.stores", stores, str::parse::<StoreRef>)?,
                calls: parsed("only.calls", calls, str::parse::<String>)?,
            };
            if only.insert(scope, limits).is_some() {
                return Err(invalid(format!("`only` has the scope {scope} twice")));
            }
        }
        let expiry = |time: prost_types::Timestamp| {
            let millis = u64::try_from(time.seconds).ok().and_then(|seconds| seconds.checked_mul(1000));
            let time = millis.map(TimestampMs).filter(|time| UtcTime::from_millis(*time).is_some());
            time.map(Expiry::at).ok_or_else(|| invalid("`expires_at` must be between the years 1970 and 9999"))
        };
        Ok(Self {
            name: key.name.clone(),
            hash,
            scopes,
            stores: parsed("stores", &key.stores, str::parse::<StoreRef>)?,
            sources: parsed("sources", &key.sources, SourceName::new)?,
            types: None,
            points: NonZeroU32::new(key.points),
            rate: NonZeroU32::new(key.rate),
            burst: NonZeroU32::new(key.burst),
            concurrent: NonZeroU32::new(key.concurrent),
            expires: key.expires_at.map(expiry).transpose()?,
            only,
        })
    }

    /// The entry as a key in the API, without its hash. Only files have `types`.
    pub fn to_message(&self) -> wire::ClusterKey {
        let Self { name, hash: _, scopes, stores, sources, types: _, points, rate, burst, concurrent, expires, only } =
            self;
        let limits =
            |(scope, ScopeLimits { types, relations, stores, calls }): (&Scope, &ScopeLimits)| wire::KeyScopeLimits {
                scope: scope.to_string(),
                types: texts(types.as_ref()),
                relations: texts(relations.as_ref()),
                stores: texts(stores.as_ref()),
                calls: texts(calls.as_ref()),
            };
        let [points, rate, burst, concurrent] =
            [points, rate, burst, concurrent].map(|it| it.map_or(0, NonZeroU32::get));
        let time = |expiry: Expiry| prost_types::Timestamp { seconds: expiry.seconds().cast_signed(), nanos: 0 };
        wire::ClusterKey {
            name: name.clone(),
            scopes: texts(Some(scopes)),
            stores: texts(stores.as_ref()),
            all_stores: stores.is_none(),
            sources: texts(sources.as_ref()),
            only: only.iter().map(limits).collect(),
            points,
            rate,
            burst,
            concurrent,
            expires_at: expires.map(time),
        }
    }

    /// The stores in all lists of the entry.
    pub fn named_stores(&self) -> impl Iterator<Item = &StoreRef> {
        self.only.values().map(|limits| &limits.stores).chain([&self.stores]).flatten().flatten()
    }

    /// The entry as the state keeps it. `id_of` finds a store.
    pub fn to_cluster_key(&self, id_of: impl Fn(&StoreRef) -> Result<StoreUlid, Error>) -> Result<ClusterKey, Error> {
        let ids = |stores: &Option<Vec<StoreRef>>| -> Result<Option<Vec<StoreUlid>>, Error> {
            let Some(stores) = stores else { return Ok(None) };
            let mut ids = stores.iter().map(&id_of).collect::<Result<Vec<_>, _>>()?;
            ids.sort_unstable();
            ids.dedup();
            Ok(Some(ids))
        };
        let mut scopes = BTreeMap::new();
        for scope in &self.scopes {
            let ScopeLimits { types, relations, stores, calls } = self.only.get(scope).cloned().unwrap_or_default();
            let relations = relations.map(|all| all.into_iter().map(|limit| limit.0).collect());
            scopes.insert(scope.to_string(), ClusterKeyScope { types, relations, stores: ids(&stores)?, calls });
        }
        let hash = blake3::Hash::from_hex(&self.hash).map_err(|_| invalid("the key has no hash"))?;
        Ok(ClusterKey {
            name: self.name.clone(),
            hash: *hash.as_bytes(),
            scopes,
            stores: ids(&self.stores)?,
            sources: self.sources.clone(),
            points: self.points,
            rate: self.rate,
            burst: self.burst,
            concurrent: self.concurrent,
            expires_at: self.expires.map(Expiry::time),
        })
    }
}

impl From<&ClusterKey> for KeyEntry {
    fn from(key: &ClusterKey) -> Self {
        let ClusterKey { name, hash, scopes, stores, sources, points, rate, burst, concurrent, expires_at } =
            key.clone();
        let by_id =
            |stores: Option<Vec<StoreUlid>>| stores.map(|ids| ids.into_iter().map(StoreRef::Ulid).collect::<Vec<_>>());
        let limits = |(scope, ClusterKeyScope { types, relations, stores, calls }): (String, ClusterKeyScope)| {
            let relations = relations.map(|all| all.into_iter().map(RelationLimit).collect());
            Some((scope.parse::<Scope>().ok()?, ScopeLimits { types, relations, stores: by_id(stores), calls }))
        };
        let mut only: BTreeMap<Scope, ScopeLimits> = scopes.into_iter().filter_map(limits).collect();
        let scopes: Vec<Scope> = only.keys().copied().collect();
        only.retain(|_, limits| *limits != ScopeLimits::default());
        Self {
            name,
            hash: blake3::Hash::from_bytes(hash).to_hex().to_string(),
            stores: by_id(stores),
            sources,
            types: None,
            // The scope may have gone with its last store.
            points: points.filter(|_| scopes.contains(&Scope::Edge)),
            scopes,
            rate,
            burst,
            concurrent,
            expires: expires_at.map(Expiry::at),
            only,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENTRY: &str = r#"
        name = "tenant"
        hash = ""
        scopes = ["read", "write", "connect", "edge"]
        stores = ["01ARYZ6S410000000000000007", "01ARYZ6S410000000000000008"]
        sources = ["crm"]
        points = 3
        rate = 4
        burst = 5
        concurrent = 6
        expires = "2030-01-01T00:00:00Z"
        only.read = { types = ["doc"], calls = ["Check"] }
        only.write = { relations = ["org#member"], stores = ["01ARYZ6S410000000000000008"] }"#;

    #[test]
    fn no_limit_is_lost_between_the_request_and_the_keyring() {
        let secret = generate_cluster_secret();
        let hash = blake3::hash(secret.as_bytes()).to_hex().to_string();
        let entry = KeyEntry { hash, ..toml::from_str(ENTRY).expect("valid") };
        let request = wire::CreateKeyRequest { key: Some(entry.to_message()), secret, secret_hash: String::new() };
        let asked = KeyEntry::from_request(&request).expect("valid");
        let stored = asked.to_cluster_key(|store| Ok(StoreUlid::parse(&store.to_string()).expect("an id")));
        assert_eq!(KeyEntry::from(&stored.expect("valid")), entry);
    }

    #[test]
    fn an_invalid_request_is_refused_without_its_secret() {
        type Change = fn(&mut wire::ClusterKey, &mut String);
        let cases: [(Change, &str); 8] = [
            (|_, secret| secret.truncate(30), "32 to 128 random characters"),
            (|_, secret| *secret = secret.replace('-', "_"), "must be `quorate-cluster-`"),
            (|_, secret| secret.clear(), "give either"),
            (|key, secret| key.name.clone_from(secret), "as its secret does"),
            (|key, _| key.stores.clear(), "or set `all_stores`"),
            (|key, _| key.scopes.push("root".to_owned()), "not a scope"),
            (|key, _| key.only[0].relations.push("doc#viewer".to_owned()), "only the scope write"),
            (|key, _| key.expires_at = Some(prost_types::Timestamp { seconds: i64::MAX, nanos: 0 }), "and 9999"),
        ];
        for (change, words) in cases {
            let mut key = toml::from_str::<KeyEntry>(ENTRY).expect("valid").to_message();
            let mut secret = format!("{CLUSTER_KEY_PREFIX}{}", "hunter22".repeat(4));
            change(&mut key, &mut secret);
            let request = wire::CreateKeyRequest { key: Some(key), secret, secret_hash: String::new() };
            let message = KeyEntry::from_request(&request).expect_err(words).message;
            assert!(message.contains(words) && !message.contains("hunter"), "{message}");
        }
    }
}
