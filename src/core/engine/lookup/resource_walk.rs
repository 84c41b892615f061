//! Finds the candidates for a lookup of resources: walks the relationships from a subject to the objects on which it
//! may have the requested *member* (relation or permission).
//!
//! The walk is deterministic: with the same snapshot, [`WalkOrder`] and `walked_at` (the time by which expirations are
//! judged), every node of the cluster finds the same candidates in the same order. Cursors depend on that. So the order must not
//! depend on where the pieces of a scan end, which differs between the graph and the store.
//!
//! Where neither a relation nor an index leads to the objects for which a *call* (an operand that attributes decide)
//! holds, the candidates are all objects of the type that are the resource of a relationship. No other object of the
//! type is known.

use std::collections::VecDeque;
use std::sync::Arc;

use foldhash::{HashMap, HashMapExt as _, HashSet, HashSetExt as _};

use super::budget::LookupMeter;
use super::memory::{queue_bytes, table_bytes};
use super::scan::{CertainUntil, Scan, object_of};
use super::{LookupError, attribute_scans};
use crate::engine::check::SubjectChecks;
use crate::engine::plan::{CallPlan, Lead, Leaders, MemberId, Plan, ReverseEdgeKind, ReversePlan, SubjectKind};
use crate::model::{ObjectId, ObjectRef, SubjectRef, TimestampMs};
use crate::store::TupleReader;

/// The rows that a scan reads first. A short page needs no more.
const FIRST_ROWS: usize = 30;

/// The order in which a lookup of resources finds its results.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WalkOrder {
    /// Reads all tuples of one step before it takes the next step, so the first result can cost as much as the whole list.
    BreadthFirst,
    /// Follows each tuple to its end before the next one, and tuples of the wanted type before others.
    DepthFirst,
}

/// An object on which the subject may have the wanted member.
#[derive(Debug)]
pub(super) struct Candidate {
    pub(super) object: ObjectId,
    /// Until when the subject certainly has it.
    pub(super) certain: CertainUntil,
}

/// A member of an object that the subject may have.
#[derive(Debug)]
struct Node {
    member: MemberId,
    object: ObjectId,
    certain: CertainUntil,
}

/// A scan whose tuples lead to further members.
#[derive(Debug)]
struct PendingScan {
    scan: Scan,
    to: MemberId,
    certain: CertainUntil,
    /// The nodes that the last piece leads to, as far as the walk has not met them yet.
    unmet: VecDeque<Node>,
    /// Whether that piece was the last.
    is_read: bool,
}

impl PendingScan {
    fn new(scan: Scan, to: MemberId, certain: CertainUntil) -> Self {
        Self { scan: scan.for_at_most(FIRST_ROWS), to, certain, unmet: VecDeque::new(), is_read: false }
    }

    fn read_piece(
        &mut self,
        (plan, view): (&Plan, &dyn TupleReader),
        walked_at: TimestampMs,
        spent: &mut LookupMeter,
    ) -> Result<(), LookupError> {
        let relation = self.scan.relation();
        let more = self.scan.piece(view, spent, &mut |row| {
            if !plan.is_there(relation, &row.tuple) {
                return Ok(());
            }
            let Some(certain) = self.certain.beyond(&row.tuple.qualifiers, walked_at) else { return Ok(()) };
            // An inactive schema version may not accept every stored tuple, so a check must decide.
            let certain = if plan.is_beside() { CertainUntil::NEVER } else { certain };
            self.unmet.push_back(Node { member: self.to, object: row.tuple.key.resource.object_id.clone(), certain });
            Ok(())
        })?;
        self.is_read = !more;
        Ok(())
    }
}

/// The scan of all objects of the wanted type.
#[derive(Debug)]
struct TypeScan {
    scan: Scan,
    /// The object of the last tuple that counted. The tuples of one object follow each other.
    last: Option<ObjectId>,
}

#[derive(Debug)]
pub(super) struct ResourceWalk {
    backward: Arc<ReversePlan>,
    wanted: MemberId,
    /// Tuples that had expired by this time are not followed. It stays the same from page to page, so that every page
    /// walks the same way.
    walked_at: TimestampMs,
    order: WalkOrder,
    seen: HashSet<(MemberId, ObjectId)>,
    nodes: VecDeque<Node>,
    /// The first one is read next.
    pending_scans: VecDeque<PendingScan>,
    /// The scans that the current step has begun. Empty between steps.
    new_scans: Vec<PendingScan>,
    /// The number of unmet nodes in all pending scans.
    unmet_nodes: usize,
    candidates: VecDeque<Candidate>,
    /// Whether the scans from calls are still to begin. That takes the view.
    has_calls_left: bool,
    /// Whether nothing leads, so that only known objects are candidates.
    scans_type: bool,
    /// That scan, until it is over.
    type_scan: Option<TypeScan>,
}

impl ResourceWalk {
    /// Begins a walk from `subject` towards `wanted`.
    pub(super) fn new(
        plan: &Plan,
        wanted: MemberId,
        subject: &SubjectRef,
        kind: SubjectKind,
        (walked_at, order): (TimestampMs, WalkOrder),
    ) -> Self {
        let mut walk = Self {
            backward: Arc::new(ReversePlan::towards(plan, wanted)),
            wanted,
            walked_at,
            order,
            seen: HashSet::new(),
            nodes: VecDeque::new(),
            pending_scans: VecDeque::new(),
            new_scans: Vec::new(),
            unmet_nodes: 0,
            candidates: VecDeque::new(),
            has_calls_left: false,
            scans_type: false,
            type_scan: None,
        };
        if plan.reach(kind).contains(wanted) {
            walk.begin(plan, subject, kind);
            walk.has_calls_left = !walk.backward.calls().is_empty();
        }
        walk
    }

    fn begin(&mut self, plan: &Plan, subject: &SubjectRef, kind: SubjectKind) {
        let id = &subject.object.object_id;
        match kind {
            SubjectKind::Object(object_type) => {
                for (member, sure) in self.backward.own(plan, object_type) {
                    let certain = if sure { CertainUntil::ALWAYS } else { CertainUntil::NEVER };
                    self.meet(Node { member, object: id.clone(), certain });
                }
            }
            // A userset is a member of itself.
            SubjectKind::Userset(member) => {
                self.meet(Node { member, object: id.clone(), certain: CertainUntil::ALWAYS });
            }
        }
        let everyone = ObjectRef { object_type: subject.object.object_type.clone(), object_id: ObjectId::wildcard() };
        let everyone = SubjectRef::direct(everyone);
        for (to, itself, wildcard) in self.backward.begins(plan, kind) {
            // The tuples that name a userset are found from the userset itself.
            if itself && subject.relation.is_none() {
                self.new_scans.push(PendingScan::new(Scan::naming(plan, to, subject), to, CertainUntil::ALWAYS));
            }
            if wildcard {
                self.new_scans.push(PendingScan::new(Scan::naming(plan, to, &everyone), to, CertainUntil::ALWAYS));
            }
        }
        self.queue_new_scans(plan);
    }

    fn queue_new_scans(&mut self, plan: &Plan) {
        match self.order {
            _ if self.new_scans.is_empty() => {}
            WalkOrder::BreadthFirst => self.pending_scans.extend(self.new_scans.drain(..)),
            WalkOrder::DepthFirst => {
                let wanted_type = plan.member(self.wanted).type_id;
                self.new_scans.sort_by_key(|scan| plan.member(scan.to).type_id != wanted_type);
                while let Some(scan) = self.new_scans.pop() {
                    self.pending_scans.push_front(scan);
                }
            }
        }
    }

    /// Begins the scans from calls, which takes the view. To be called before the first step; does nothing later.
    pub(super) fn examine_calls(
        &mut self,
        plan: &Plan,
        (subject, kind): (&SubjectRef, SubjectKind),
        checks: &mut SubjectChecks<'_>,
        spent: &mut LookupMeter,
    ) -> Result<(), LookupError> {
        if !std::mem::take(&mut self.has_calls_left) || self.begin_at_calls(plan, checks, spent)? {
            return Ok(());
        }
        // For this query, other operands of the intersections may lead better than the first.
        let mut leads = HashMap::new();
        for (member, call) in ReversePlan::all_calls(plan, self.wanted) {
            let lead = match attribute_scans::of_objects(plan, member, &call, checks, spent)? {
                Some(scans) if scans.is_empty() => Lead::Relation,
                Some(_) => Lead::Index,
                None => Lead::None,
            };
            leads.insert(Arc::as_ptr(&call), lead);
        }
        let of_call = |call: &CallPlan| leads.get(&std::ptr::from_ref(call)).copied().unwrap_or(Lead::None);
        let leaders = Leaders::new(plan, &of_call);
        self.backward = Arc::new(ReversePlan::led_by(plan, self.wanted, &leaders));
        self.seen.clear();
        self.nodes.clear();
        self.pending_scans.clear();
        self.candidates.clear();
        self.begin(plan, subject, kind);
        if leaders.member(self.wanted) == Lead::None || !self.begin_at_calls(plan, checks, spent)? {
            self.pending_scans.clear();
            self.scans_type = true;
            self.type_scan = Some(TypeScan { scan: Scan::of_type(plan, self.wanted), last: None });
        }
        Ok(())
    }

    /// False if one of the calls cannot lead.
    fn begin_at_calls(
        &mut self,
        plan: &Plan,
        checks: &mut SubjectChecks<'_>,
        spent: &mut LookupMeter,
    ) -> Result<bool, LookupError> {
        for (to, call) in self.backward.calls() {
            let Some(scans) = attribute_scans::of_objects(plan, *to, call, checks, spent)? else { return Ok(false) };
            let pending = |scan| PendingScan::new(scan, *to, CertainUntil::NEVER);
            self.pending_scans.extend(scans.into_iter().map(pending));
        }
        Ok(true)
    }

    /// Whether nothing leads, so that objects without relationships are no candidates. Known once the calls were examined.
    pub(super) fn scans_type(&self) -> bool {
        self.scans_type
    }

    /// The next candidate that is known without another step.
    pub(super) fn take(&mut self) -> Option<Candidate> {
        self.candidates.pop_front()
    }

    pub(super) fn put_back(&mut self, candidate: Candidate) {
        self.candidates.push_front(candidate);
    }

    pub(super) fn walked_at(&self) -> TimestampMs {
        self.walked_at
    }

    pub(super) fn order(&self) -> WalkOrder {
        self.order
    }

    pub(super) fn seen_objects(&self) -> usize {
        self.seen.len() + self.unmet_nodes
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let seen = table_bytes::<(MemberId, ObjectId)>(self.seen.capacity(), self.seen.iter().map(|(_, id)| id));
        let queues = queue_bytes(&self.nodes) + queue_bytes(&self.pending_scans) + queue_bytes(&self.candidates);
        seen + queues + self.unmet_nodes * size_of::<Node>()
    }

    pub(super) fn is_over(&self) -> bool {
        let has_scans = self.has_calls_left || self.type_scan.is_some() || !self.pending_scans.is_empty();
        !has_scans && self.candidates.is_empty() && self.nodes.is_empty()
    }

    /// Takes a step: follows the next tuple of a scan, or begins the scans from one member. False if nothing is left.
    pub(super) fn step(
        &mut self,
        plan: &Plan,
        view: &dyn TupleReader,
        spent: &mut LookupMeter,
    ) -> Result<bool, LookupError> {
        let is_depth_first = self.order == WalkOrder::DepthFirst;
        if self.nodes.is_empty() || !(is_depth_first || self.pending_scans.is_empty()) {
            let Some(way) = self.pending_scans.front_mut() else { return self.scan_type(view, spent) };
            if way.unmet.is_empty() {
                way.read_piece((plan, view), self.walked_at, spent)?;
                self.unmet_nodes += way.unmet.len();
            }
            let node = way.unmet.pop_front();
            if way.is_read && way.unmet.is_empty() {
                self.pending_scans.pop_front();
            }
            if let Some(node) = node {
                self.unmet_nodes -= 1;
                self.meet(node);
            }
        } else if let Some(node) = self.nodes.pop_front() {
            self.follow_edges(plan, &node);
        }
        while is_depth_first && let Some(node) = self.nodes.pop_front() {
            self.follow_edges(plan, &node);
        }
        self.queue_new_scans(plan);
        spent.seen(self.seen.len())?;
        Ok(true)
    }

    /// Reads a piece of the scan of the type. False if there is none.
    fn scan_type(&mut self, view: &dyn TupleReader, spent: &mut LookupMeter) -> Result<bool, LookupError> {
        let Some(TypeScan { scan, last }) = &mut self.type_scan else { return Ok(false) };
        let more = scan.piece(view, spent, &mut |row| {
            let object = &row.tuple.key.resource.object_id;
            if !row.tuple.qualifiers.expired(self.walked_at) && last.as_ref() != Some(object) {
                *last = Some(object.clone());
                if !self.seen.contains(&(self.wanted, object.clone())) {
                    self.candidates.push_back(Candidate { object: object.clone(), certain: CertainUntil::NEVER });
                }
            }
            Ok(())
        })?;
        if !more {
            self.type_scan = None;
        }
        Ok(true)
    }

    fn meet(&mut self, node: Node) {
        if !self.seen.insert((node.member, node.object.clone())) {
            return;
        }
        if node.member == self.wanted {
            self.candidates.push_back(Candidate { object: node.object.clone(), certain: node.certain });
        }
        if !self.backward.leads(node.member).is_empty() {
            self.nodes.push_back(node);
        }
    }

    fn follow_edges(&mut self, plan: &Plan, node: &Node) {
        let backward = Arc::clone(&self.backward);
        for lead in backward.leads(node.member) {
            let certain = if lead.suffices { node.certain } else { CertainUntil::NEVER };
            let (scanned, relation) = match &lead.step {
                ReverseEdgeKind::SameObject => {
                    self.meet(Node { member: lead.to, object: node.object.clone(), certain });
                    continue;
                }
                // These lead to resources of relationships, which the scan of the type finds.
                ReverseEdgeKind::Userset | ReverseEdgeKind::Arrow { .. } if self.scans_type => continue,
                ReverseEdgeKind::Userset => (lead.to, Some(plan.member(node.member).name.clone())),
                ReverseEdgeKind::Arrow { tupleset, relation } => (*tupleset, relation.clone()),
            };
            let subject = SubjectRef { object: object_of(plan, node.member, &node.object), relation };
            self.new_scans.push(PendingScan::new(Scan::naming(plan, scanned, &subject), lead.to, certain));
        }
    }
}
