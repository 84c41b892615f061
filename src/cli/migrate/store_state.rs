//! Reads and sets the state of a store: `quorate store seal` and `unseal`, and the steps of a move.

use quorate_cli_common::await_enforced::require_enforced;
use quorate_cli_common::connection::{Connection, ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{note, print_answer};
use quorate_convert::Zookie;
use quorate_core::model::StoreRef;
use quorate_wire::metadata;
use quorate_wire::quorate::v1::{GetFloorsRequest, GetStoreRequest, SetStoreStateRequest, Store, StoreState};
use serde_json::json;

use crate::destination::marked_as_move;
use crate::retry_budget::retry;
use crate::store_restore::PATIENCE;

const SEAL_EXAMPLES: &str = "\
Examples:
  quorate store seal acme

The key needs the scopes `read` and `admin`. The command returns once no node or edge answers, and names the edges that may \
serve through an outage. The store keeps its data and history.";

/// The arguments of `quorate store seal`.
#[derive(Debug, clap::Args)]
#[command(after_help = SEAL_EXAMPLES)]
pub struct SealArgs {
    /// Name or id of the store
    #[arg(value_name = "STORE")]
    which: StoreRef,
}

impl SealArgs {
    pub async fn run(self, connection: &ConnectionArgs) -> Result<Exit, Failure> {
        let mut side = StoreHandle::open(connection, &self.which.to_string()).await?;
        let peer = if side.store.state() == StoreState::Open { String::new() } else { side.store.move_peer.clone() };
        side.enforce(StoreState::Sealed, &peer).await?;
        side.print("is sealed")
    }
}

/// The arguments of `quorate store unseal`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  quorate store unseal acme")]
pub struct UnsealArgs {
    /// Name or id of the store
    #[arg(value_name = "STORE")]
    which: StoreRef,
    /// Unseal a store that took part in a move, although it lacks the revocations of the other copy
    #[arg(long)]
    force: bool,
}

impl UnsealArgs {
    pub async fn run(self, connection: &ConnectionArgs) -> Result<Exit, Failure> {
        let mut side = StoreHandle::open(connection, &self.which.to_string()).await?;
        if !side.store.move_peer.is_empty() && side.store.state() != StoreState::Open && !self.force {
            return Err(Failure::new("the store took part in a move, so it may allow what its other copy has revoked")
                .hint("use `quorate store move --abandon`; or seal the other copy, and add --force"));
        }
        side.enforce(StoreState::Open, "").await?;
        side.print("is open")
    }
}

pub fn state_name(store: &Store) -> String {
    store.state().as_str_name().trim_start_matches("STORE_STATE_").to_lowercase()
}

/// The zookie of a store's latest revision, whatever state the store is in.
pub(super) async fn latest_zookie(store: &Connection) -> Result<String, Failure> {
    let floors = retry(store, PATIENCE, async |node| node.consistency().get_floors(GetFloorsRequest {}).await).await?;
    Ok(floors.read_at.unwrap_or_default().token)
}

/// A store in its cluster, as last read or set.
pub(super) struct StoreHandle {
    pub(super) flags: ConnectionArgs,
    pub(super) calls: Connection,
    pub(super) store: Store,
    /// Names the store among those of all clusters.
    pub(super) identity: String,
    /// The edges that may have missed the seal.
    unconfirmed: Vec<String>,
}

impl StoreHandle {
    pub(super) async fn open(cluster: &ConnectionArgs, called: &str) -> Result<Self, Failure> {
        let calls = marked_as_move(cluster).with_metadata(metadata::CONSISTENCY, "full").open(DEFAULT_TIMEOUT)?;
        let found = calls.in_store(called).read(async |node| node.stores().get_store(GetStoreRequest {}).await).await?;
        let store = found.store.unwrap_or_default();
        let calls = calls.in_store(&store.id);
        let zookie = Zookie::decode(&latest_zookie(&calls).await?);
        let (Ok(id), Ok(zookie), true) = (store.id.parse(), zookie, store.state() != StoreState::Unspecified) else {
            return Err(Failure::new("the node cannot seal or move stores").hint("upgrade its cluster first"));
        };
        let identity = format!("{}-{}", zookie.lineage, store.id);
        Ok(Self { flags: cluster.clone().in_store(id), calls, store, identity, unconfirmed: Vec::new() })
    }

    /// Sets the state, unless somebody else has changed it. Returns the zookie.
    pub(super) async fn set(&mut self, state: StoreState, peer: &str) -> Result<String, Failure> {
        let (store, expected_version) = (self.store.id.clone(), self.store.state_version);
        let request = SetStoreStateRequest { store, state: state.into(), move_peer: peer.to_owned(), expected_version };
        // Not marked as a move: a store that has moved here refuses such calls.
        let calls = self.flags.open(DEFAULT_TIMEOUT)?;
        let set = retry(&calls, PATIENCE, async |node| node.stores().set_store_state(request.clone()).await).await;
        let set = set.map_err(|error| Failure::from(error).at(self.flags.endpoint_names().join(",")))?;
        self.store = set.store.unwrap_or_default();
        Ok(set.zookie)
    }

    /// Whether nobody has set the state since this handle did, or read it.
    pub(super) async fn is_current(&self) -> Result<bool, Failure> {
        match retry(&self.calls, PATIENCE, async |node| node.stores().get_store(GetStoreRequest {}).await).await {
            Ok(found) => Ok(found.store.is_some_and(|now| now.state_version == self.store.state_version)),
            Err(error) if error.is_not_found() => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Sets the state, and waits until it holds on all nodes and edges.
    pub(super) async fn enforce(&mut self, state: StoreState, peer: &str) -> Result<(), Failure> {
        let zookie = self.set(state, peer).await?;
        let unawaited = require_enforced(&self.flags, &zookie).await?;
        if matches!(state, StoreState::Sealed | StoreState::Receiving) && !unawaited.is_empty() {
            let names = unawaited.join(", ");
            note(format_args!("warning: if these edges are cut off, they answer until their --max-staleness: {names}"));
            self.unconfirmed = unawaited;
        }
        Ok(())
    }

    pub(super) fn print(&self, outcome: &str) -> Result<Exit, Failure> {
        let Store { id, name, .. } = &self.store;
        let document =
            json!({ "id": id, "name": name, "state": state_name(&self.store), "unawaited": self.unconfirmed });
        print_answer(self.flags.json, document, format_args!("store {name} {outcome}"))
    }
}
