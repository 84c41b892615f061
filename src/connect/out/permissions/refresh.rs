//! Computes the rows of the permission tables that an output keeps in PostgreSQL, from one snapshot of the
//! relationships: all rows, or those that given changes can affect. Uses a separate thread, since a deeply nested
//! permission needs a large stack. Returns the rows in batches, since there may be more than fit into memory.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::thread;

use quorate_core::engine::STACK_BYTES;
use quorate_core::model::{
    Error, ErrorCode, ObjectId, ObjectRef, Qualifiers, SubjectRef, TimestampMs, TupleKey, TypeName,
};
use quorate_core::store::{StoreError, TupleReader as _};
use quorate_edge::PartialReplicaState;
use tokio::sync::mpsc;

use super::rows::{GrantKind, Membership, RowBatch, SUSPENDED};
use super::sets::Sets;
use super::subject_evaluation::SubjectEvaluator;
use super::table_plan::{Node, TableKind, TablePlan, TablePlans};

/// The most parts that wait to be written.
const MAX_QUEUED_BATCHES: usize = 4;
/// The number of objects, or of rows, that completes a part.
const PART_OBJECTS: usize = 1_000;
const PART_ROWS: usize = 20_000;

#[derive(Debug)]
pub(super) enum RefreshScope {
    All,
    /// The rows that these written or deleted relationships can affect, and those of these suspended or resumed subjects.
    Touched(BTreeSet<TupleKey>, BTreeSet<ObjectRef>),
}

type RowBatches = mpsc::Sender<Result<RowBatch, Error>>;
/// Objects by the number of their table.
type Objects = BTreeMap<usize, HashSet<ObjectId>>;
type Pairs = BTreeSet<(ObjectId, SubjectRef)>;

/// Starts to compute the `wanted` rows. If the parts end without [`RowBatch::Done`], the computation failed.
///
/// `versions` belong to the state's plans. `now` is the time up to which the state is current: what has expired later may have been
/// renewed, so it keeps its rows.
pub(super) fn work(
    state: Arc<PartialReplicaState>,
    versions: Arc<[TablePlans]>,
    now: TimestampMs,
    wanted: RefreshScope,
) -> std::io::Result<mpsc::Receiver<Result<RowBatch, Error>>> {
    let (parts, receiver) = mpsc::channel(MAX_QUEUED_BATCHES);
    let thread = thread::Builder::new().name("quorate-out".to_owned()).stack_size(STACK_BYTES);
    thread.spawn(move || {
        let nobody = format!("nobody-{:032x}", rand::random::<u128>());
        let nobody = ObjectId::new(&nobody).expect("letters, digits and a hyphen are an id");
        let done =
            state.plans().into_iter().zip(versions.iter()).enumerate().try_for_each(|(at, (plan, table_plans))| {
                let evaluator = SubjectEvaluator { plan, view: state.view(), now, nobody: nobody.clone() };
                Worker { state: &state, table_plans, is_new_version: at > 0, parts: &parts, evaluator }.run(&wanted)
            });
        // The receiver may have stopped.
        let _ = parts.blocking_send(done.map(|()| RowBatch::Done));
    })?;
    Ok(receiver)
}

/// Computes the rows of one schema version.
struct Worker<'w> {
    state: &'w PartialReplicaState,
    table_plans: &'w TablePlans,
    /// Whether these rows stand beside those of the active version.
    is_new_version: bool,
    parts: &'w RowBatches,
    evaluator: SubjectEvaluator<'w>,
}

impl<'w> Worker<'w> {
    fn run(&self, wanted: &RefreshScope) -> Result<(), Error> {
        match wanted {
            RefreshScope::All => self.suspensions(self.state.suspended().subjects()).and_then(|()| self.all()),
            RefreshScope::Touched(touched, subjects) => self.suspensions(subjects).and_then(|()| self.touched(touched)),
        }
    }

    fn sets(&self) -> Sets<'w> {
        Sets::new(self.evaluator.plan.schema(), self.state.view(), self.evaluator.now)
    }

    fn send(&self, part: RowBatch) -> Result<(), Error> {
        const GONE: &str = "the rows are no longer needed";
        let part = if self.is_new_version { part.of_new_version() } else { part };
        self.parts.blocking_send(Ok(part)).map_err(|_| Error::new(ErrorCode::Unavailable, GONE))
    }

    /// Sends whether each of `subjects` is suspended.
    fn suspensions<'s>(&self, subjects: impl IntoIterator<Item = &'s ObjectRef>) -> Result<(), Error> {
        if self.is_new_version {
            return Ok(());
        }
        let subjects: Vec<&ObjectRef> = subjects.into_iter().collect();
        for part in subjects.chunks(PART_ROWS) {
            let mut there = Vec::new();
            let mut gone = Vec::new();
            for object in part {
                let set = SUSPENDED.to_owned();
                let subject = object.to_string();
                match self.state.suspended().status(object) {
                    Some(_) => there.push(Membership { set, subject, is_conditional: false, until: None }),
                    None => gone.push((set, subject)),
                }
            }
            self.send(RowBatch::Members { there, gone })?;
        }
        Ok(())
    }

    fn all(&self) -> Result<(), Error> {
        let types: HashSet<&TypeName> = self.table_plans.all.iter().map(|table_plan| &table_plan.definition).collect();
        let mut objects: BTreeMap<TypeName, BTreeSet<ObjectId>> = BTreeMap::new();
        let sets = self.sets();
        let mut there = Vec::new();
        let mut sent = Ok(());
        self.state.view().all(&mut |row| {
            let key = &row.tuple.key;
            if types.contains(&key.resource.object_type) {
                let of_type = objects.entry(key.resource.object_type.clone()).or_default();
                of_type.insert(key.resource.object_id.clone());
            }
            there.extend(self.membership(&sets, key, &row.tuple.qualifiers));
            if there.len() >= PART_ROWS {
                sent = self.send(RowBatch::Members { there: std::mem::take(&mut there), gone: Vec::new() });
            }
            if sent.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        sent?;
        self.send(RowBatch::Members { there, gone: Vec::new() })?;
        let none = BTreeSet::new();
        for (of, table_plan) in self.table_plans.all.iter().enumerate() {
            self.objects(of, table_plan, objects.get(&table_plan.definition).unwrap_or(&none))?;
        }
        Ok(())
    }

    /// The row for a relationship that makes its subject a member of a set.
    fn membership(&self, sets: &Sets<'_>, key: &TupleKey, qualifiers: &Qualifiers) -> Option<Membership> {
        if !self.is_membership(key) {
            return None;
        }
        let (grant_kind, until) = sets.relationship_limits(key, qualifiers)?.row_values();
        let set = format!("{}#{}", key.resource, key.relation);
        let is_conditional = grant_kind == GrantKind::Conditional;
        Some(Membership { set, subject: key.subject.to_string(), is_conditional, until })
    }

    fn is_membership(&self, key: &TupleKey) -> bool {
        let member = (key.resource.object_type.clone(), key.relation.clone());
        key.subject.relation.is_none() && self.table_plans.sets.contains(&member)
    }

    /// Sends all rows of some objects.
    fn objects<'o>(
        &self,
        of: usize,
        table_plan: &TablePlan,
        wanted: impl IntoIterator<Item = &'o ObjectId>,
    ) -> Result<(), Error> {
        let mut sets = self.sets();
        let mut objects = Vec::new();
        let mut grants = Vec::new();
        for id in wanted {
            let object = ObjectRef { object_type: table_plan.definition.clone(), object_id: id.clone() };
            let found = match &table_plan.kind {
                TableKind::Sets => sets.grants(&object, &table_plan.member).map_err(Error::from),
                TableKind::Exclusions(terms) => sets.terms(&object, terms).map_err(Error::from),
                TableKind::Each { .. } => self.evaluator.grants(table_plan, &object),
            };
            grants.extend(found.map_err(|error| about(&object, table_plan, error))?);
            objects.push(id.to_string());
            if objects.len() >= PART_OBJECTS || grants.len() >= PART_ROWS {
                let objects = std::mem::take(&mut objects);
                let grants = std::mem::take(&mut grants);
                self.send(RowBatch::Objects { of, objects, grants })?;
            }
        }
        self.send(RowBatch::Objects { of, objects, grants })
    }

    fn touched(&self, touched: &BTreeSet<TupleKey>) -> Result<(), Error> {
        let filled = self.members(touched)?;
        let node = |key: &TupleKey| (key.resource.clone(), key.relation.clone());
        let (leading, others): (Vec<&TupleKey>, Vec<&TupleKey>) =
            touched.iter().partition(|key| self.table_plans.affects_other_subjects(key));
        let leading: Vec<Node> = leading.into_iter().map(node).collect();
        let by_sets = self.above(leading.iter().cloned().chain(filled))?;
        let mut by_each = BTreeMap::new();
        let mut pairs = BTreeMap::new();
        if self.table_plans.all.iter().any(|table_plan| !table_plan.kind.has_sets()) {
            let (everyone, others): (Vec<&TupleKey>, Vec<&TupleKey>) =
                others.into_iter().partition(|key| key.subject.is_wildcard());
            by_each = self.above(leading.into_iter().chain(everyone.into_iter().map(node)))?;
            pairs = self.pairs(&others, &by_each)?;
        }
        for (of, table_plan) in self.table_plans.all.iter().enumerate() {
            let is_by_sets = table_plan.kind.has_sets();
            let objects = if is_by_sets { by_sets.get(&of) } else { by_each.get(&of) };
            if let Some(objects) = objects {
                self.objects(of, table_plan, objects)?;
            }
            if let Some(pairs) = pairs.get(&of).filter(|pairs| !is_by_sets && !pairs.is_empty()) {
                let grants = self
                    .evaluator
                    .pairs(table_plan, pairs)
                    .map_err(|error| about(&table_plan.definition, table_plan, error))?;
                let pairs = pairs.iter().map(|(id, subject)| (id.to_string(), subject.to_string())).collect();
                self.send(RowBatch::Pairs { of, pairs, grants })?;
            }
        }
        Ok(())
    }

    /// The pairs that relationships can affect if they affect only their own subjects. Omits the objects in `known`.
    fn pairs(&self, touched: &[&TupleKey], known: &Objects) -> Result<BTreeMap<usize, Pairs>, StoreError> {
        let mut by_subject: BTreeMap<&SubjectRef, Vec<Node>> = BTreeMap::new();
        for key in touched {
            by_subject.entry(&key.subject).or_default().push((key.resource.clone(), key.relation.clone()));
        }
        let mut pairs: BTreeMap<usize, Pairs> = BTreeMap::new();
        for (subject, nodes) in by_subject {
            for (of, objects) in self.above(nodes)? {
                let is_new = |id: &ObjectId| known.get(&of).is_none_or(|known| !known.contains(id));
                let mut affected = vec![subject.clone()];
                // This may be the object's first relationship, and the default of an attribute may allow everybody.
                if let TableKind::Each { subjects, everyone: true, .. } = &self.table_plans.all[of].kind {
                    affected.extend(
                        subjects.iter().filter_map(|of| SubjectRef::kept(of.as_str(), ObjectId::WILDCARD, "").ok()),
                    );
                }
                for id in objects.into_iter().filter(is_new) {
                    pairs.entry(of).or_default().extend(affected.iter().map(|subject| (id.clone(), subject.clone())));
                }
            }
        }
        Ok(pairs)
    }

    /// Sends changed members. Returns the sets that may have been empty before: no object has rows for them yet.
    fn members(&self, touched: &BTreeSet<TupleKey>) -> Result<Vec<Node>, Error> {
        let sets = self.sets();
        let mut there = Vec::new();
        let mut gone = Vec::new();
        let mut filled = HashSet::new();
        for key in touched.iter().filter(|key| self.is_membership(key)) {
            let qualifiers = self.state.view().lookup(key)?;
            match qualifiers.and_then(|qualifiers| self.membership(&sets, key, &qualifiers)) {
                None => gone.push((format!("{}#{}", key.resource, key.relation), key.subject.to_string())),
                Some(row) => {
                    there.push(row);
                    let set = (key.resource.clone(), key.relation.clone());
                    if !filled.contains(&set) && self.is_new(&sets, touched, &set)? {
                        filled.insert(set);
                    }
                }
            }
        }
        self.send(RowBatch::Members { there, gone })?;
        Ok(filled.into_iter().collect())
    }

    /// Whether all members of a set are in `touched`.
    fn is_new(
        &self,
        sets: &Sets<'_>,
        touched: &BTreeSet<TupleKey>,
        (object, relation): &Node,
    ) -> Result<bool, StoreError> {
        let mut is_new = true;
        self.state.view().subjects(object, relation, &mut |row| {
            if row.subject_relation.is_none()
                && let Ok(subject) = SubjectRef::kept(row.subject_type, row.subject_id, "")
            {
                let key = TupleKey { resource: object.clone(), relation: relation.clone(), subject };
                is_new = touched.contains(&key) || sets.relationship_limits(&key, row.qualifiers).is_none();
            }
            if is_new { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        Ok(is_new)
    }

    /// The objects of each table that `starts` can affect.
    fn above(&self, starts: impl IntoIterator<Item = Node>) -> Result<Objects, StoreError> {
        let mut found = Objects::new();
        for (object, member) in self.table_plans.above(self.state.view(), starts)? {
            let of_it =
                |table_plan: &TablePlan| table_plan.definition == object.object_type && table_plan.member == member;
            for (of, _) in self.table_plans.all.iter().enumerate().filter(|(_, table_plan)| of_it(table_plan)) {
                found.entry(of).or_default().insert(object.object_id.clone());
            }
        }
        Ok(found)
    }
}

fn about(what: &impl std::fmt::Display, table_plan: &TablePlan, error: Error) -> Error {
    let message = format!("{} on {what} cannot be evaluated: {}", table_plan.member, error.message);
    Error { message, ..error }
}
