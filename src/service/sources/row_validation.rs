//! Decides which relationships a row of a source (a database, topic or file that a connector reads) produces (*gives*)
//! under the schemas of its store, also if a part of the row is unusable.
//!
//! Invariant: unusable input never lifts a restriction. An attribute with an unusable value is unknown. Any other
//! relationship that is lost may be a ban, so its row then gives only the relationships that can take access away.

use std::cell::OnceCell;
use std::sync::Arc;

use foldhash::{HashMap, HashSet};
use quorate_core::model::{
    CaveatUse, Error, ObjectRef, Qualifiers, RelationName, Revision, RowName, TimestampMs, Tuple, TupleKey, limits,
};
use quorate_core::mutant::Mutant;
use quorate_core::schema::{AccessEffect, AttributeType, DependencyGraph, Member};

use super::RowUpdate;
use crate::backend::ReadContext;
use crate::schema_cache::ReadySchema;

/// The end of a restriction that must have one, if its own is unusable: late in the year 9999.
const LATEST_EXPIRATION: TimestampMs = TimestampMs(253_402_207_200_000);

/// What is known of a row of which a relationship or a value cannot be made.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RowRemainder {
    /// The relationships that could be made.
    pub made: Vec<Tuple>,
    /// Those that the row may give.
    pub uncertain: Vec<Tuple>,
    /// Whether all values of the row are known. If not, what it gave before is uncertain, too.
    pub was_read: bool,
    /// The marks of the attributes whose values it lacks.
    pub marks: Vec<Tuple>,
    /// Whether it may lack other values, too: its connector does not send marks.
    pub lacks_marks: bool,
    /// The objects to which it gave relationships before, if it may omit values. The service finds them.
    pub earlier_resources: Vec<ObjectRef>,
}

impl RowRemainder {
    pub fn tuples(&self) -> impl Iterator<Item = &Tuple> {
        self.made.iter().chain(&self.uncertain).chain(&self.marks)
    }

    /// Whether the row may have values of attributes that are not named here.
    pub(super) fn may_omit_values(&self) -> bool {
        self.lacks_marks || !self.was_read
    }
}

/// The remainders of the rows in an ingest that lack something. Nothing is known of a failed row that has none.
pub type RowRemainders = HashMap<RowName, RowRemainder>;

/// The schemas that validate a write: the active one, and one that is being rolled out.
pub(super) struct ActiveSchemas {
    schemas: Vec<Arc<ReadySchema>>,
    /// The revision by which apply knows them; `None` if there is no schema.
    pub(super) revision: Option<Revision>,
    /// All schemas that may evaluate a check, and their graphs.
    in_use: Vec<Arc<ReadySchema>>,
    graphs: OnceCell<Vec<DependencyGraph>>,
}

impl ActiveSchemas {
    /// The schemas of a state. Reads storage and may compile.
    pub(super) fn from_read_context(read_context: &ReadContext) -> Result<Self, Error> {
        let active = read_context.active_schema()?;
        let revision = read_context.validation_revision(active.revision);
        let next = read_context.rollout().map(|(_, version)| read_context.ready(version)).transpose()?;
        let schemas = std::iter::once(active).chain(next).collect();
        Ok(Self { schemas, revision, in_use: read_context.versions_in_use()?, graphs: OnceCell::new() })
    }

    /// Why they do not accept these relationships, if they do not.
    pub(super) fn refuse(&self, tuples: &[Tuple]) -> Option<String> {
        if self.revision.is_none() && !tuples.is_empty() {
            return Some("there is no schema yet".to_owned());
        }
        let refuse = |ready: &Arc<ReadySchema>| {
            tuples.iter().find_map(|tuple| Some(ready.schema().check_tuple(tuple).err()?.message))
        };
        self.schemas.iter().find_map(refuse).map(cut)
    }

    /// The state to store for a row that was sent as `state`.
    pub(super) fn validate(&self, state: &RowUpdate, remainder: Option<&RowRemainder>) -> RowUpdate {
        let failed = |given: Vec<Tuple>, reason: &str| {
            let reason = reason.to_owned();
            if given.is_empty() { RowUpdate::Fails { reason } } else { RowUpdate::FailsInPart { given, reason } }
        };
        match state {
            RowUpdate::Gives(tuples)
            | RowUpdate::Unaccepted { tuples, .. }
            | RowUpdate::UnacceptedInPart { tuples, .. } => {
                let Some(reason) = self.refuse(tuples) else { return RowUpdate::Gives(tuples.clone()) };
                let given = self.usable(tuples, &[], false);
                if given.is_empty() {
                    RowUpdate::Unaccepted { tuples: tuples.clone(), reason }
                } else {
                    RowUpdate::UnacceptedInPart { given, tuples: tuples.clone(), reason }
                }
            }
            RowUpdate::FailsInPart { given, reason } => failed(self.usable(given, &[], false), reason),
            RowUpdate::Fails { reason } => failed(
                remainder.map(|known| self.usable(&known.made, &known.uncertain, true)).unwrap_or_default(),
                reason,
            ),
            RowUpdate::Gone | RowUpdate::Waits { .. } => state.clone(),
        }
    }

    /// What a row gives of which only `made` is certain. `lacks_one` says that a relationship could not be made.
    fn usable(&self, made: &[Tuple], uncertain: &[Tuple], lacks_one: bool) -> Vec<Tuple> {
        if Mutant::FailedRowGivesNothing.is_on() {
            return Vec::new();
        }
        let (mut given, mut doubtful): (Vec<Tuple>, Vec<Tuple>) =
            made.iter().cloned().partition(|tuple| self.accepts(tuple));
        // A relationship that is given in two ways is certain in neither.
        let twice = sort_and_find_conflicts(&mut given);
        given.retain(|tuple| !twice.contains(&tuple.key));
        doubtful.extend(twice.into_iter().map(Tuple::unqualified));
        doubtful.extend_from_slice(uncertain);
        if lacks_one || doubtful.iter().any(|tuple| self.attribute(&tuple.key).is_none()) {
            self.keep_restrictions(&mut given);
        }
        for tuple in doubtful {
            let key = &tuple.key;
            if let Some(attribute) = self.attribute(key) {
                attribute.make_unknown(&key.resource, &key.relation, &mut given);
            } else if self.effect(key) == (AccessEffect { grants: false, restricts: true }) {
                given.extend(self.widest(tuple));
            }
        }
        given.retain(|tuple| self.accepts(tuple));
        // The order is stable, so what was made stays.
        given.sort_by(|a, b| a.key.cmp(&b.key));
        given.dedup_by(|a, b| a.key == b.key);
        given
    }

    fn keep_restrictions(&self, given: &mut Vec<Tuple>) {
        let is_false = |key: &TupleKey| {
            self.attribute(key) == Some(AttributeType::BOOL) && key.subject.object.object_id.as_str() == "false"
        };
        let others = given.iter().map(|tuple| &tuple.key).filter(|key| !is_false(key));
        let others: HashSet<_> = others.map(|key| (key.resource.clone(), key.relation.clone())).collect();
        // By itself, `false` says no more than its absence.
        let is_idle = |key: &TupleKey| is_false(key) && !others.contains(&(key.resource.clone(), key.relation.clone()));
        // Without its value, such an attribute is unknown, which never grants.
        let is_single_value =
            |key: &TupleKey| self.attribute(key).is_some_and(|of| !of.is_set && of != AttributeType::BOOL);
        given.retain(|Tuple { key, .. }| self.effect(key).restricts && !is_idle(key) && !is_single_value(key));
        // If an attribute may also grant, neither keeping nor dropping its value is safe.
        let may_grant: Vec<TupleKey> =
            given.iter().map(|it| it.key.clone()).filter(|key| self.effect(key).grants).collect();
        for key in may_grant {
            match self.attribute(&key) {
                Some(of) if !of.is_set => of.make_unknown(&key.resource, &key.relation, given),
                Some(of) => given.push(of.mark(&key.resource, &key.relation)),
                None => {}
            }
        }
    }

    /// The restriction as it is, or else in the form that the schemas accept and that holds most often.
    fn widest(&self, tuple: Tuple) -> Option<Tuple> {
        if self.accepts(&tuple) {
            return Some(tuple);
        }
        let Tuple { key, .. } = tuple;
        let member = self.schemas.first()?.schema().member(key.resource.object_type.as_str(), key.relation.as_str());
        let forms = member.and_then(Member::written)?.allowed.iter().map(|allowed| {
            let caveat =
                allowed.caveat.as_ref().map(|name| CaveatUse { name: name.to_string(), context_json: String::new() });
            let expires_at = allowed.expires.then_some(LATEST_EXPIRATION);
            Tuple { key: key.clone(), qualifiers: Qualifiers { caveat, expires_at } }
        });
        forms.filter(|form| self.accepts(form)).min_by_key(|form| form.qualifiers.caveat.is_some())
    }

    pub(super) fn accepts(&self, tuple: &Tuple) -> bool {
        self.refuse(std::slice::from_ref(tuple)).is_none()
    }

    /// The mark of the attribute `name` of `holder`, if that is a set in which one more element can take access away.
    pub(super) fn mark_of_restricting_set(&self, holder: &ObjectRef, name: &RelationName) -> Option<Tuple> {
        let of = self.schemas.first()?.schema().attribute(holder.object_type.as_str(), name.as_str())?;
        Some(of.mark(holder, name)).filter(|mark| of.is_set && self.effect(&mark.key).restricts)
    }

    fn attribute(&self, key: &TupleKey) -> Option<AttributeType> {
        self.schemas.first()?.schema().attribute(key.resource.object_type.as_str(), key.relation.as_str())
    }

    /// The effect of a relationship under any schema in use.
    fn effect(&self, key: &TupleKey) -> AccessEffect {
        let graphs =
            self.graphs.get_or_init(|| self.in_use.iter().map(|it| DependencyGraph::of(it.schema())).collect());
        AccessEffect {
            grants: graphs.iter().any(|graph| graph.effect(key).grants),
            restricts: graphs.iter().any(|graph| graph.effect(key).restricts),
        }
    }
}

/// Cuts a reason to the size that is stored.
pub(super) fn cut(mut reason: String) -> String {
    let end = reason.floor_char_boundary(limits::SOURCE_REASON_BYTES);
    reason.truncate(end);
    reason
}

/// Sorts and removes duplicates, and returns the relationships that occur in several ways.
pub(super) fn sort_and_find_conflicts(tuples: &mut Vec<Tuple>) -> Vec<TupleKey> {
    tuples.sort_by(|a, b| a.key.cmp(&b.key));
    tuples.dedup();
    tuples.windows(2).filter(|pair| pair[0].key == pair[1].key).map(|pair| pair[0].key.clone()).collect()
}
