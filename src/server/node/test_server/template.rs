//! Builds the initial data of the test server's stores. The data is written once, as a client would, and then copied
//! for each API key.

use std::sync::Arc;
use std::time::Instant;

use quorate_core::model::{Error, ErrorCode, Language, StoreId, StoreUlid, TupleUpdate, UpdateKind, limits};
use quorate_service::{Call, Past, Services, StalenessBound, WriteTuples};
use quorate_storage::store::MemoryStore;
use quorate_validation::StoreData;

use super::key_store::TestStore;

/// A write takes this many relationships, which fit into one entry even with the largest contexts.
const PER_WRITE: usize = limits::UPDATES_PER_WRITE / 10;

/// Writes `data` on the threads of `shared`. Returns the state, and the ids of the stores for OpenFGA models in it.
pub(super) async fn write(
    shared: &Services,
    data: Vec<StoreData>,
) -> Result<(Arc<MemoryStore>, Vec<StoreUlid>), Error> {
    let state = Arc::<MemoryStore>::default();
    let mut created = Vec::new();
    if data.is_empty() {
        return Ok((state, created));
    }
    let services = shared.beside();
    TestStore::begin(&services, Arc::clone(&state))?;
    let call = |(store, language): (StoreId, Language)| Call {
        store,
        language,
        deadline: Instant::now() + services.request_timeout(),
        stream_deadline: None,
        staleness: StalenessBound::None,
        is_full: false,
        at_least: Default::default(),
        has_other_cluster: false,
        zookie_version: None,
        version: None,
        past: Past::default(),
        store_use: Default::default(),
    };
    for StoreData { openfga_store, spicedb_store, schema, tuples } in data {
        let mut store = (StoreId::DEFAULT, Language::Spicedb);
        if let Some(name) = openfga_store {
            let new = services.openfga.create_store(call(store), name, None).await;
            let new = new.map_err(|error| Error::new(ErrorCode::Internal, error.to_string()))?;
            created.push(new.ulid);
            store = (new.id, Language::Openfga);
        }
        if let Some(name) = spicedb_store {
            store.0 = services.stores.create_store(call(store), name, Language::Spicedb).await?.store.id;
        }
        services.schemas.write_schema(call(store), schema).await?;
        for part in tuples.chunks(PER_WRITE) {
            let updates =
                part.iter().map(|tuple| TupleUpdate { kind: UpdateKind::Touch, tuple: tuple.clone() }).collect();
            services.tuples.write_tuples(call(store), WriteTuples { updates, ..WriteTuples::default() }).await?;
        }
    }
    services.stop();
    Ok((state, created))
}
