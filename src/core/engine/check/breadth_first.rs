//! Checks *pure members* by one breadth-first search. A member is a relation or permission; it is pure if it leads only
//! to unions, as nested groups do. A *node* is a member of one object, such as `group:eng#member`.
//!
//! Invariant: every member that a pure member reaches is pure, so a walk meets no unfinished node and ends with final
//! answers only. If it finds nothing, every visited node is denied, since each is a union of nodes that were visited
//! too. If it finds the subject, the nodes on the way there are allowed, and nothing is known of the others. Breadth
//! first, because subjects are mostly found near the top, and because depth then costs nothing: a chain of groups may
//! have any length.
//!
//! On each level, look-ups come before the reads that lead further down: to find a viewer of a document with viewers,
//! editors and a parent, the parent is not read.

use std::ops::ControlFlow;

use smallvec::SmallVec;

use super::memo::SubjectMemo;
use super::node::Node;
use super::reader::{Reader, first_granted};
use super::reverse_scan::REVERSE_SCAN_THRESHOLD;
use super::upward_walk::TupleStep;
use crate::engine::CheckError;
use crate::engine::plan::{Body, Edge};

/// A node of a walk, and the step that led to it; the root has none.
#[derive(Debug, Clone, Copy)]
struct Visited {
    node: Node,
    from: Option<usize>,
}

/// A way on from the node of step `at` that costs reads.
#[derive(Debug, Clone, Copy)]
struct FrontierEdge<'a> {
    at: usize,
    by: TupleStep<'a>,
}

type Steps = SmallVec<Visited, 4>;

/// The steps of a walk and the ways on from them, kept to reuse their memory.
#[derive(Debug, Default)]
pub(super) struct SearchState<'a> {
    steps: Steps,
    leads: SmallVec<FrontierEdge<'a>, 4>,
}

/// A walk over everything that a pure member reaches.
pub(super) struct BreadthFirstSearch<'w, 'a> {
    pub(super) reader: &'w mut Reader<'a>,
    pub(super) knowledge: &'w mut SubjectMemo<'a>,
    pub(super) search: &'w mut SearchState<'a>,
    /// Whether to take no shortcuts, so that the rank of an allowed node shows what the node depends on.
    pub(super) ranked: bool,
}

impl<'a> BreadthFirstSearch<'_, 'a> {
    /// Whether the subject has `root`, a pure node of which nothing is known.
    #[inline(never)]
    pub(super) fn has(mut self, root: Node) -> Result<bool, CheckError> {
        let found = self.walk(root)?;
        if let Some(at) = found {
            self.allow_path(at);
        }
        Ok(found.is_some())
    }

    /// The step at which the subject is found.
    fn walk(&mut self, root: Node) -> Result<Option<usize>, CheckError> {
        self.search.steps.clear();
        self.search.leads.clear();
        self.knowledge.memo.deny(root);
        self.search.steps.push(Visited { node: root, from: None });
        let mut next = 0;
        let mut followed = 0;
        let mut looked = 1;
        while next < self.search.steps.len() {
            while let Some(step) = self.search.steps.get(next).copied() {
                if self.step(next, step.node)? {
                    return Ok(Some(next));
                }
                next += 1;
                if let Some(at) = self.one_of_many(&mut looked)? {
                    return Ok(Some(at));
                }
            }
            while let Some(lead) = self.search.leads.get(followed).copied() {
                if self.follow(lead)? {
                    return Ok(Some(lead.at));
                }
                followed += 1;
                if let Some(at) = self.one_of_many(&mut looked)? {
                    return Ok(Some(at));
                }
            }
        }
        Ok(None)
    }

    /// If many steps wait from `looked` on, finds the first whose object is among those that name the subject.
    fn one_of_many(&mut self, looked: &mut usize) -> Result<Option<usize>, CheckError> {
        if self.ranked || self.search.steps.len() - *looked < REVERSE_SCAN_THRESHOLD {
            return Ok(None);
        }
        let waiting = self.search.steps[*looked..].iter().map(|step| step.node);
        let index = first_granted(self.reader, self.knowledge, waiting)?;
        let found = index.map(|index| *looked + index);
        *looked = self.search.steps.len();
        Ok(found)
    }

    /// Whether the subject is found at `node`; if not, records what `node` leads to.
    fn step(&mut self, at: usize, node: Node) -> Result<bool, CheckError> {
        if self.reader.rules_out(node) {
            return Ok(false);
        }
        self.reader.meter.evaluated += 1;
        let plan = self.reader.plan;
        match &plan.member(node.member).body {
            Body::Relation(relation) => {
                if self.reader.grants_directly(node, relation, &self.knowledge.subject)? {
                    return Ok(true);
                }
                self.search.leads.push(FrontierEdge { at, by: TupleStep::Usersets(relation) });
                Ok(false)
            }
            Body::Union(edges) => {
                for edge in edges {
                    match edge {
                        Edge::Member(member) => {
                            let knowledge = &mut *self.knowledge;
                            let steps = &mut self.search.steps;
                            if queue(knowledge, steps, at, Some(node.beside(*member))).is_break() {
                                return Ok(true);
                            }
                        }
                        Edge::Arrow(arrow) => self.search.leads.push(FrontierEdge { at, by: TupleStep::Arrow(arrow) }),
                    }
                }
                Ok(false)
            }
            Body::Rewrite(_) => unreachable!("a pure member is a relation or a union"),
        }
    }

    /// Queues the nodes that `lead` leads to. Returns whether the subject is known to have one of them.
    fn follow(&mut self, lead: FrontierEdge<'a>) -> Result<bool, CheckError> {
        let steps = &mut self.search.steps;
        let node = steps[lead.at].node;
        let mut found = ControlFlow::Continue(());
        self.reader.follow((node, lead.by), self.knowledge, self.ranked, |knowledge, tuple_edge| {
            found = queue(knowledge, steps, lead.at, tuple_edge.followable_target());
            found
        })?;
        Ok(found.is_break())
    }

    /// Marks the path to step `found`, where the subject was found, as allowed, and removes the other results of the
    /// walk.
    fn allow_path(&mut self, found: usize) {
        let memo = &mut self.knowledge.memo;
        for step in &self.search.steps {
            memo.forget(step.node);
        }
        let mut at = Some(found);
        while let Some(index) = at {
            memo.allow(self.search.steps[index].node);
            at = self.search.steps[index].from;
        }
    }
}

/// Queues the node that step `at` leads to, if any; breaks if the subject is known to have that node.
fn queue(knowledge: &mut SubjectMemo<'_>, steps: &mut Steps, at: usize, next: Option<Node>) -> ControlFlow<()> {
    let Some(next) = next else { return ControlFlow::Continue(()) };
    match knowledge.settled(next) {
        Some(true) => ControlFlow::Break(()),
        Some(false) => ControlFlow::Continue(()),
        None => {
            knowledge.memo.deny(next);
            steps.push(Visited { node: next, from: Some(at) });
            ControlFlow::Continue(())
        }
    }
}
