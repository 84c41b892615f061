//! Caches the results of one subject's checks, with the bookkeeping that keeps them correct in cycles. Also answers the
//! nodes that the schema and the subject decide without a read. A *node* is a relation or permission of one object,
//! such as `group:eng#member`.
//!
//! # The correct answer
//! Nodes are equations over each other: union, intersection and arrows are monotone, exclusion negates its right side.
//! The answer is the least fixpoint, taken stratum by stratum. A check follows only the nodes that it needs, depth
//! first, so it meets nodes whose evaluation is still under way. Such a node counts as denied for the moment, and what
//! was concluded from that is *provisional*.
//!
//! # Why the answers are right
//! - *Allowed is final.* It is concluded only from tuples, from other Allowed nodes, and, through an exclusion, from a
//!   right side that is finally denied. No provisional denial enters.
//! - *Denied is final when a whole set of nodes agrees on it.* As in Tarjan's algorithm, nodes stand on a stack in the
//!   order in which they were entered, and each frame knows the lowest stack position that anything below it relied on
//!   ([`Memo::low`]). A node that ends as denied and relied on nothing below its own position is the head of a set:
//!   itself and all that stands above it. Every equation of that set is false when the set is false and the rest is as
//!   finally known; a set with this property is false in the least fixpoint. A denied node that relied on something
//!   lower stays on the stack, provisional, and whoever meets it there relies on its position.
//! - *An Allowed node forgets everything above it on the stack*, since those denials may rest on its having been
//!   denied. Nothing below can rest on it: what was finished before it was entered never met it under way.
//! - *The right side of an exclusion must be final.* If a denial there is provisional, the exclusion stands in a cycle
//!   with itself, there are no strata, and the check ends with an error. A right side that is Allowed is final anyhow,
//!   so an exclusion inside the right side of another needs no rule of its own: it is either final or an error.
//!
//! # Why it is fast enough
//! A node is forgotten only when a node below it becomes Allowed, and a node becomes Allowed at most once. Between two
//! such events every node is evaluated at most once, because a provisional denial is kept and met on the stack. With
//! `n` nodes and `e` tuples that is `O(n · e)` at the very worst and `O(e)` where nothing is forgotten: a denial among
//! many groups that contain each other visits each membership once.

use std::cell::OnceCell;

use super::node::{Node, ObjectIx};
use super::small_map::SmallMap;
use crate::engine::plan::{MemberId, Plan, ReachSet, SubjectKind};
use crate::model::{ObjectId, ObjectRef, SubjectRef};

/// Everything known so far. Results of one subject only.
#[derive(Debug)]
pub(super) struct Memo {
    states: SmallMap<Node, State>,
    /// Nodes under way and provisional ones, in the order of entering.
    stack: Vec<Node>,
    /// The lowest stack position that the frame on top, or anything finished inside it, relied on; [`RELIED_ON_NOTHING`] if
    /// there is none.
    low: usize,
    /// How many nodes were found to be allowed.
    allowed: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// Final. The number is how many nodes were found to be allowed before: this one depends on some of these, and on
    /// no others.
    Allowed(u64),
    /// Final.
    Denied,
    /// On the stack at this position: under way, or provisionally denied.
    Open(usize),
}

const RELIED_ON_NOTHING: usize = usize::MAX;

/// A node under way; hand it back to [`Memo::leave`].
#[derive(Debug)]
#[must_use]
pub(super) struct Frame {
    position: usize,
    outer_low: usize,
}

/// A right side of an exclusion under way; hand it back to [`Memo::leave_right_side`].
#[derive(Debug)]
#[must_use]
pub(super) struct RightSide {
    outer_low: usize,
}

impl Memo {
    pub(super) fn new() -> Self {
        Self { states: SmallMap::default(), stack: Vec::new(), low: RELIED_ON_NOTHING, allowed: 0 }
    }

    /// Forgets everything, for another subject. Only to be called at rest.
    pub(super) fn clear(&mut self) {
        self.states.clear();
        self.allowed = 0;
    }

    /// What is known of `node`. If that is a provisional denial, records that the caller relies on it.
    pub(super) fn consult(&mut self, node: Node) -> Option<bool> {
        match self.states.get(&node)? {
            State::Allowed(_) => Some(true),
            State::Denied => Some(false),
            State::Open(position) => {
                self.low = self.low.min(*position);
                Some(false)
            }
        }
    }

    /// What is finally known of `node`, while no walk over pure members is under way.
    pub(super) fn final_answer(&self, node: Node) -> Option<bool> {
        match self.states.get(&node)? {
            State::Allowed(_) => Some(true),
            State::Denied => Some(false),
            State::Open(_) => None,
        }
    }

    /// Begins the evaluation of a node of which nothing is known.
    #[inline(never)]
    pub(super) fn enter(&mut self, node: Node) -> Frame {
        let frame = Frame { position: self.stack.len(), outer_low: self.low };
        self.states.insert(node, State::Open(frame.position));
        self.stack.push(node);
        self.low = RELIED_ON_NOTHING;
        frame
    }

    /// Ends the evaluation of a node.
    #[inline(never)]
    pub(super) fn leave(&mut self, frame: Frame, allowed: bool) {
        let Frame { position, outer_low } = frame;
        if allowed {
            let node = self.stack[position];
            for forgotten in self.stack.drain(position..) {
                self.states.remove(&forgotten);
            }
            self.allow(node);
            self.low = outer_low;
        } else if self.low >= position {
            for denied in self.stack.drain(position..) {
                self.states.insert(denied, State::Denied);
            }
            self.low = outer_low;
        } else {
            self.low = self.low.min(outer_low);
        }
    }

    /// Begins the right side of an exclusion.
    pub(super) fn enter_right_side(&mut self) -> RightSide {
        let side = RightSide { outer_low: self.low };
        self.low = RELIED_ON_NOTHING;
        side
    }

    /// Ends the right side of an exclusion. Returns whether nothing in it relied on a provisional denial.
    pub(super) fn leave_right_side(&mut self, side: RightSide) -> bool {
        let is_final = self.low == RELIED_ON_NOTHING;
        self.low = self.low.min(side.outer_low);
        is_final
    }

    /// Records a denial that the caller makes final, or takes back with [`Memo::forget`].
    pub(super) fn deny(&mut self, node: Node) {
        self.states.insert(node, State::Denied);
    }

    /// Records that a node is allowed, which is final.
    pub(super) fn allow(&mut self, node: Node) {
        self.states.insert(node, State::Allowed(self.allowed));
        self.allowed += 1;
    }

    /// The position of an allowed node in the order in which allowed ones were found.
    pub(super) fn rank(&self, node: Node) -> Option<u64> {
        match self.states.get(&node)? {
            State::Allowed(rank) => Some(*rank),
            State::Denied | State::Open(_) => None,
        }
    }

    /// Removes a denial.
    pub(super) fn forget(&mut self, node: Node) {
        self.states.remove(&node);
    }

    /// The number of nodes with a known state.
    pub(super) fn len(&self) -> usize {
        self.states.len()
    }

    /// Whether no evaluation is under way.
    pub(super) fn is_at_rest(&self) -> bool {
        self.stack.is_empty() && self.low == RELIED_ON_NOTHING
    }
}

// What is known of a node without reading a tuple.

/// The subject of the checks, with the wildcard and the userset that can match it.
#[derive(Debug)]
pub(super) struct Subject {
    /// The subject as given in the query.
    pub(super) reference: SubjectRef,
    pub(super) kind: SubjectKind,
    /// The wildcard that would match the subject. Made on first use, since few relations admit a wildcard.
    wildcard: OnceCell<SubjectRef>,
    pub(super) object: ObjectIx,
    /// The member that the subject names, if the subject is a userset; also the excluding variant, if there is one.
    itself: [Option<MemberId>; 2],
}

impl Subject {
    pub(super) fn new(plan: &Plan, reference: &SubjectRef, kind: SubjectKind, object: ObjectIx) -> Self {
        let itself = match kind {
            SubjectKind::Userset(member) => [Some(member), plan.twin(member)],
            SubjectKind::Object(_) => [None; 2],
        };
        Self { reference: reference.clone(), kind, wildcard: OnceCell::new(), object, itself }
    }

    /// The wildcard that would match the subject.
    pub(super) fn wildcard(&self) -> &SubjectRef {
        self.wildcard.get_or_init(|| {
            let object_type = self.reference.object.object_type.clone();
            SubjectRef::direct(ObjectRef { object_type, object_id: ObjectId::wildcard() })
        })
    }

    pub(super) fn is_object(&self, plan: &Plan, at: Node) -> bool {
        self.object == at.object && self.kind == SubjectKind::Object(plan.member(at.member).type_id)
    }

    /// Whether the subject is `node` itself: a userset is a member of itself, be it of a relation or of a permission.
    pub(super) fn is(&self, node: Node) -> bool {
        self.object == node.object && self.itself.contains(&Some(node.member))
    }
}

/// The subject, what it can reach, and what was found out about it.
#[derive(Debug)]
pub(super) struct SubjectMemo<'a> {
    pub(super) subject: Subject,
    pub(super) reach: &'a ReachSet,
    pub(super) memo: Memo,
}

impl SubjectMemo<'_> {
    /// Whether the subject has `node`, if that is known. If the answer is a provisional denial, records that the caller relies
    /// on it.
    pub(super) fn settled(&mut self, node: Node) -> Option<bool> {
        if self.subject.is(node) {
            Some(true)
        } else if !self.reach.contains(node.member) {
            Some(false)
        } else {
            self.memo.consult(node)
        }
    }
}
