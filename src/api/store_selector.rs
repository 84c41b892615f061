//! Selects the store of a call: the one named in its metadata, else the one that its API key is *bound* (restricted)
//! to, else the default one. Also reads the schema version that the call names. A call *reaches* the store that is
//! selected.
//!
//! Invariant: a key that is bound to stores can access no others, whatever the call names, and does not learn whether
//! others exist. Calls of one key that name no store never write to one store and read from another.
//!
//! Every query selects its store here, in every protocol, so this is also where a closed cluster refuses queries.

use std::sync::Arc;
use std::time::Instant;

use ecow::{EcoString, eco_format};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{Extensions, HeaderMap, HeaderName};
use quorate_convert::named_store;
use quorate_core::model::{
    Error, ErrorCode, Language, SchemaVersionId, StoreId, StoreName, StoreRecord, StoreRef, StoreUlid,
};
use quorate_core::mutant::Mutant;
use quorate_runtime::request_attributes::note_store;
use quorate_runtime::security::{Keyring, Scope};
use quorate_runtime::telemetry::METRICS;
use quorate_service::{Call, Services};
use quorate_wire::metadata;
use tonic::Status;
use tonic::metadata::MetadataMap;

use crate::call_info::{CallInfo, not_admitted};
use crate::headers::bearer;
use crate::history_metadata::INTERACTIVE;
use crate::methods::{Method, Property};
use crate::quotas::StoreRates;
use crate::to_status;

static STORE_HEADER: HeaderName = HeaderName::from_static(metadata::STORE);
static SCHEMA_VERSION_HEADER: HeaderName = HeaderName::from_static(metadata::SCHEMA_VERSION);

/// Finds the schema language of the store of a request with these headers, and the id of this store.
pub(crate) type LanguageLookup =
    Arc<dyn Fn(&HeaderMap, StoreSelector) -> BoxFuture<'static, Result<(Language, StoreUlid), Error>> + Send + Sync>;

/// The [`LanguageLookup`] of a server where all keys have the same services.
pub(crate) fn languages(services: &Arc<Services>) -> LanguageLookup {
    let services = Arc::clone(services);
    Arc::new(move |_: &HeaderMap, asked: StoreSelector| asked.language(Arc::clone(&services)).boxed())
}

/// For a write that names no store, by a key whose scope is `bound` to stores or not: the store that such a read with the
/// same key reaches, unless both are called the same.
pub(crate) fn read_store(
    keyring: &Keyring,
    headers: &HeaderMap,
    method: Option<&Method>,
    bound: Option<&[StoreRef]>,
) -> Option<StoreRef> {
    if !method.is_some_and(|method| method.is_write() && method.is_of_one_store())
        || headers.contains_key(&STORE_HEADER)
    {
        return None;
    }
    let reader = keyring.admit(bearer(headers), Scope::Read).ok()?;
    match reader.stores.as_deref() {
        stores if stores == bound => None,
        None => Some(StoreRef::Name(StoreName::of_default())),
        Some([only]) => Some(only.clone()),
        // Such reads are refused.
        Some(_) => None,
    }
}

/// What a request's headers call its store, for the limits that apply before the store is looked up. A key that is `bound` to stores
/// cannot claim the share of any other.
pub(crate) fn presumed_store(headers: &HeaderMap, bound: Option<&[StoreRef]>) -> EcoString {
    let named = headers.get(&STORE_HEADER).and_then(|value| value.to_str().ok()?.parse::<StoreRef>().ok());
    let named = named.as_ref().filter(|named| bound.is_none_or(|bound| bound.contains(named)));
    named.or_else(|| bound?.first()).map_or_else(|| StoreName::DEFAULT.into(), |store| eco_format!("{store}"))
}

/// The data of a request that determines its store.
#[derive(Debug)]
pub(crate) struct StoreSelector {
    is_admitted: bool,
    /// Whether an incomplete store must refuse the call.
    needs_complete_store: bool,
    /// Whether a closed cluster must refuse the call.
    needs_open_cluster: bool,
    named: Result<Option<StoreRef>, Error>,
    /// The stores that the request's key is bound to.
    bound: Option<Arc<[StoreRef]>>,
    /// The store that the request must reach, unless it names one.
    read_store: Option<StoreRef>,
    rates: Option<Arc<StoreRates>>,
    /// The schema version that the request names.
    version: Result<Option<SchemaVersionId>, Error>,
}

impl StoreSelector {
    pub(crate) fn from_request(metadata: &MetadataMap, extensions: &Extensions) -> Self {
        Self::from_call_info(metadata, extensions.get::<CallInfo>())
    }

    /// Like [`Self::from_request`], with the admitted call. Without one, no store is found.
    pub(crate) fn from_call_info(metadata: &MetadataMap, called: Option<&CallInfo>) -> Self {
        Self {
            is_admitted: called.is_some(),
            needs_complete_store: called.and_then(|called| called.method).is_none_or(Method::needs_complete_store),
            needs_open_cluster: called
                .and_then(|called| called.method)
                .is_some_and(|method| needs_open_cluster(method, metadata.as_ref())),
            named: called.ok_or_else(not_admitted).and_then(|_| named_store(metadata.as_ref())),
            bound: called.and_then(|called| called.bound.clone()),
            read_store: called
                .and_then(|called| called.read_store.clone())
                .filter(|_| !metadata.contains_key(metadata::STORE)),
            rates: called.and_then(|called| called.rates.clone()),
            version: if called.and_then(|called| called.method).is_none_or(|method| method.has(Property::Version)) {
                version(metadata)
            } else {
                Ok(None)
            },
        }
    }

    /// Sets the store, for a protocol whose messages name it.
    pub(crate) fn about(self, store: StoreRef) -> Self {
        Self { named: if self.is_admitted { Ok(Some(store)) } else { self.named }, read_store: None, ..self }
    }

    /// Whether the request reaches the default store without a lookup.
    pub(crate) fn is_default(&self) -> bool {
        matches!(self, Self { named: Ok(None), bound: None, read_store: None, .. })
    }

    /// Returns `call` with its store. Most calls are about the default one, which needs no lookup.
    pub(crate) async fn reach(self, services: &Services, call: Call) -> Result<Call, Status> {
        let call = Call { version: self.version.clone().map_err(to_status)?, ..call };
        if self.is_default() && (!self.needs_open_cluster || services.is_open()) {
            return Ok(call);
        }
        let found = Box::pin(self.find(services, call)).await.map_err(to_status)?;
        Ok(Call { store: found.id, language: found.language, ..call })
    }

    /// Finds the store of the request.
    pub(crate) async fn find(self, services: &Services, call: Call) -> Result<StoreRecord, Error> {
        if self.needs_open_cluster && !services.is_open() {
            services.require_open(call.deadline).await?;
        }
        if self.is_default() {
            return Ok(StoreRecord::of_default());
        }
        let found = look_up(services, call.deadline, self.named?, self.bound.as_deref()).await?;
        note_store(found.ulid, &found.name);
        if self.needs_complete_store && found.is_incomplete() {
            let message =
                format!("the store {} is still being restored, and answers only when it is complete", found.name);
            return Err(Error::new(ErrorCode::WrongState, message));
        }
        if let Some(read) = self.read_store.filter(|read| !found.is_called(read)) {
            let message = format!(
                "the request names no store, and this key would then write to {} but read from {read}; choose one with the \
                 metadata `quorate-store`",
                found.name
            );
            return Err(Error::new(ErrorCode::InvalidArgument, message));
        }
        METRICS.store_calls.count(found.ulid);
        if let Some(rates) = self.rates.filter(|_| found.id != StoreId::DEFAULT) {
            rates.count(&found)?;
        }
        Ok(found)
    }

    /// Finds the schema language and the id of the request's store. Does not count the request, because a call follows.
    pub(crate) async fn language(self, services: Arc<Services>) -> Result<(Language, StoreUlid), Error> {
        let deadline = Instant::now() + services.request_timeout();
        let StoreRecord { language, ulid, .. } =
            look_up(&services, deadline, self.named?, self.bound.as_deref()).await?;
        Ok((language, ulid))
    }
}

/// By now, only a request with the scope `admin` has the mark of a typed query: see `history_metadata.rs`.
fn needs_open_cluster(method: &Method, headers: &HeaderMap) -> bool {
    if method.feeds_copy() {
        return !Mutant::ClosedClusterFeedsStreams.is_on();
    }
    method.is_query() && headers.get(&INTERACTIVE).is_none_or(|value| value != "true")
}

async fn look_up(
    services: &Services,
    deadline: Instant,
    named: Option<StoreRef>,
    bound: Option<&[StoreRef]>,
) -> Result<StoreRecord, Error> {
    match (named, bound) {
        (None, None) => Ok(StoreRecord::of_default()),
        (Some(named), None) => services.stores.find_store(&named, deadline).await,
        (named, Some(bound)) => look_up_among(services, deadline, named, bound).await,
    }
}

/// The named store, if it is one of `bound`.
async fn look_up_among(
    services: &Services,
    deadline: Instant,
    named: Option<StoreRef>,
    bound: &[StoreRef],
) -> Result<StoreRecord, Error> {
    const SEVERAL: &str = "the key is bound to several stores; choose one with the metadata `quorate-store`";
    const OTHERS: &str = "the key is not bound to the store that the request names";
    let named = match (named, bound) {
        (Some(named), _) => named,
        (None, [only]) => return services.stores.find_store(only, deadline).await,
        (None, _) => return Err(Error::new(ErrorCode::InvalidArgument, SEVERAL)),
    };
    match services.stores.find_store(&named, deadline).await {
        // The key may be bound to the store's name and the request have its id, or the reverse.
        Ok(found) if bound.iter().any(|one| found.is_called(one)) => Ok(found),
        Err(error) if error.code != ErrorCode::UnknownStore || bound.contains(&named) => Err(error),
        Ok(_) | Err(_) => Err(Error::new(ErrorCode::ScopeMissing, OTHERS)),
    }
}

/// The schema version that a request names.
fn version(metadata: &MetadataMap) -> Result<Option<SchemaVersionId>, Error> {
    let headers: &HeaderMap = metadata.as_ref();
    let mut values = headers.get_all(&SCHEMA_VERSION_HEADER).iter();
    let Some(value) = values.next() else { return Ok(None) };
    if values.next().is_some() {
        let message = format!("{SCHEMA_VERSION_HEADER} is given twice; name one version");
        return Err(Error::new(ErrorCode::InvalidArgument, message));
    }
    String::from_utf8_lossy(value.as_bytes()).parse().map(Some)
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{Language, StoreName};
    use quorate_service::testing::{TestNode, call};

    use super::*;

    fn asked(named: &[&str], bound: Option<&[&str]>) -> StoreSelector {
        let mut metadata = MetadataMap::new();
        for name in named {
            metadata.append("quorate-store", name.parse().expect("plain text"));
        }
        let bound = bound.map(|stores| stores.iter().map(|store| store.parse().expect("valid")).collect());
        let mut extensions = Extensions::new();
        extensions.insert(CallInfo { bound, ..CallInfo::unlimited() });
        StoreSelector::from_request(&metadata, &extensions)
    }

    #[tokio::test]
    async fn a_bound_key_reaches_only_its_stores_and_an_unbound_key_all() {
        let (_, services) = TestNode::start();
        let mut ids = Vec::new();
        for name in ["one", "two"] {
            let name = StoreName::new(name).expect("valid");
            let created = services.stores.create_store(call(), name, Language::Spicedb).await.expect("a new name");
            ids.push(created.store.ulid.to_string());
        }
        let one = ids[0].as_str();
        let two = ids[1].as_str();
        use ErrorCode::{InvalidArgument, ScopeMissing, UnknownStore};
        /// The named stores, the stores that the key is bound to, and the expected result.
        type Case<'a> = (&'a [&'a str], Option<&'a [&'a str]>, Result<&'a str, ErrorCode>);
        let cases: &[Case<'_>] = &[
            (&[], None, Ok("default")),
            (&["default"], None, Ok("default")),
            (&["two"], None, Ok("two")),
            (&[two], None, Ok("two")),
            (&["three"], None, Err(UnknownStore)),
            (&["Two!"], None, Err(InvalidArgument)),
            (&["one", "one"], None, Err(InvalidArgument)),
            (&[], Some(&["one"]), Ok("one")),
            (&["one"], Some(&["one"]), Ok("one")),
            (&[one], Some(&["one"]), Ok("one")),
            (&["one"], Some(&["two", one]), Ok("one")),
            (&["default"], Some(&["one"]), Err(ScopeMissing)),
            (&["two"], Some(&["one"]), Err(ScopeMissing)),
            (&["three"], Some(&["one"]), Err(ScopeMissing)),
            (&["three"], Some(&["three"]), Err(UnknownStore)),
            (&[], Some(&["three"]), Err(UnknownStore)),
            (&[], Some(&["one", "two"]), Err(InvalidArgument)),
            (&["two"], Some(&["one", "two"]), Ok("two")),
        ];
        for (named, bound, expected) in cases {
            let found = asked(named, *bound).find(&services, call()).await;
            let found = found.map(|store| store.name.to_string()).map_err(|error| error.code);
            assert_eq!(found, expected.map(str::to_owned), "{named:?} {bound:?}");
        }
    }
}
