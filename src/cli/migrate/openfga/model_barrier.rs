//! The models of a source, and their place among its changes. A model is a barrier: older changes go before it, and later ones
//! after it. The changes do not list models, so their place comes from the time in a model's id.

use std::collections::BTreeMap;

use prost::Message as _;
use prost_reflect::DynamicMessage;
use quorate_cli_common::job::MODELS_IN_USE;
use quorate_convert::descriptors;
use quorate_core::model::{ModelUlid, TimestampMs};
use quorate_core::schema::{JobOrder, NetChange, Schema, openfga};
use quorate_wire::openfga::v1::{AuthorizationModel, TupleChange, TupleKey, TupleOperation};

use super::difference::{Change, accepts};
use super::write_order::{may_restrict, only_restricts};

/// How far the clocks that date a model and a change may differ.
const CLOCK_SKEW_MS: u64 = 5_000;

#[derive(Default)]
pub(super) struct SourceModels {
    /// The oldest first.
    pub(super) all: Vec<AuthorizationModel>,
    /// The number of leading models that the copy has.
    pub(super) copied: usize,
    /// By their position in `all`: the models in use at the copy, and those in use at the source.
    schemas: BTreeMap<usize, Schema>,
}

/// `None` for a model that Quorate cannot hold, and whose copy therefore fails.
fn compile(model: &AuthorizationModel) -> Option<Schema> {
    let encoded = AuthorizationModel { id: String::new(), ..model.clone() }.encode_to_vec();
    let descriptor = descriptors().get_message_by_name("openfga.v1.AuthorizationModel")?;
    let message = DynamicMessage::decode(descriptor, encoded.as_slice()).ok()?;
    openfga::parse(&serde_json::to_value(&message).ok()?.to_string()).ok()
}

fn time_of(change: &TupleChange) -> u64 {
    change.timestamp.and_then(|time| quorate_convert::to_timestamp(time).ok()).map_or(0, |TimestampMs(millis)| millis)
}

impl SourceModels {
    /// The id of the newest model; empty if there is none.
    pub(super) fn newest(&self) -> &str {
        self.all.last().map_or("", |model| &model.id)
    }

    pub(super) fn is_complete(&self) -> bool {
        self.copied == self.all.len()
    }

    /// Compiles the models that the order of changes depends on.
    pub(super) fn compile(&mut self) {
        let in_use = |end: usize| end.saturating_sub(MODELS_IN_USE)..end;
        let mut known = std::mem::take(&mut self.schemas);
        for at in in_use(self.copied).chain(in_use(self.all.len())) {
            if !self.schemas.contains_key(&at) {
                self.schemas.extend(known.remove(&at).or_else(|| compile(&self.all[at])).map(|schema| (at, schema)));
            }
        }
    }

    pub(super) fn order(&self) -> JobOrder<'_> {
        JobOrder::of(self.schemas.values())
    }

    /// Whether the tuple counts under the latest model of the copy, or may.
    pub(super) fn counts_at_copy(&self, tuple: &TupleKey) -> bool {
        let latest = self.copied.checked_sub(1).and_then(|at| self.schemas.get(&at));
        latest.is_none_or(|schema| accepts(schema, tuple))
    }

    /// Whether a tuple can be written only once the copy has a further model.
    fn needs_later_model(&self, tuple: &TupleKey) -> bool {
        let accepting = |(_, schema): (&usize, &Schema)| accepts(schema, tuple);
        self.copied == 0
            || !self.schemas.range(..self.copied).any(accepting) && self.schemas.range(self.copied..).any(accepting)
    }

    /// Takes from `changes` those that must be applied before the next model that the copy lacks.
    pub(super) fn take_older(&self, changes: &mut Vec<TupleChange>) -> Vec<TupleChange> {
        let made_at = ModelUlid::parse(&self.all[self.copied].id).map_or(0, |id| id.time().0);
        let is_deletion = |change: &TupleChange| change.operation() == TupleOperation::Delete;
        let is_later = |change: &TupleChange| {
            let written = change.tuple_key.as_ref().filter(|_| !is_deletion(change));
            time_of(change) > made_at || written.is_some_and(|tuple| self.needs_later_model(tuple))
        };
        let count = changes.iter().position(is_later).unwrap_or(changes.len());
        let mut older: Vec<TupleChange> = changes.drain(..count).collect();
        // The deletion of a grant may be older than its time says, and is safe at any time.
        let order = self.order();
        let is_revocation = |change: &&TupleChange| {
            is_deletion(change)
                && change.tuple_key.clone().is_some_and(|key| !may_restrict(&order, &Change::delete(key)))
        };
        let near = changes.iter().take_while(|change| time_of(change) <= made_at + CLOCK_SKEW_MS);
        older.extend(near.filter(is_revocation).cloned());
        older
    }

    /// Divides a difference, whose changes have no times, into what goes before the missing models and what goes after them.
    pub(super) fn divide(&self, difference: Vec<Change>) -> DividedDifference {
        let order = self.order();
        let mut divided = DividedDifference { before: Vec::new(), after: Vec::new(), is_safe: true };
        for change in difference {
            let (restricts, is_ban) = (may_restrict(&order, &change), only_restricts(&order, &change));
            divided.is_safe &= is_ban || !restricts;
            match change.kind {
                NetChange::Delete if is_ban => divided.after.push(change),
                NetChange::Delete => divided.before.push(change),
                NetChange::Add | NetChange::Replace if restricts => {
                    let is_early = !self.needs_later_model(&change.tuple);
                    divided.is_safe &= is_early;
                    if is_early { divided.before.push(change) } else { divided.after.push(change) }
                }
                NetChange::Add => divided.after.push(change),
                NetChange::Replace => {
                    let (deletion, addition) = change.split();
                    divided.before.push(deletion);
                    divided.after.push(addition);
                }
            }
        }
        divided
    }
}

/// What takes access away goes before the models, and what gives access after them.
pub(super) struct DividedDifference {
    pub(super) before: Vec<Change>,
    pub(super) after: Vec<Change>,
    /// False if a change can do both, or is a ban that only a missing model accepts.
    pub(super) is_safe: bool,
}
