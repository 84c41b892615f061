//! Finds the missing caveat parameters that a conditional check depends on. Walks from the query over every *node* (a
//! relation or permission of one object) whose value is *open* (conditional), and collects the parameters of the
//! caveats on the way.
//!
//! Parts that are true or false contribute nothing, as in SpiceDB: for `a + b` with `a` false, only what `b` depends
//! on. If a caveat on the way failed, there is no answer at all. The set of seen nodes cuts cycles. The walk reuses the
//! parameter names that an earlier walk collected for a node: in a lookup, many answers rest on one folder.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::mem;
use std::ops::ControlFlow;

use super::batch::Part;
use super::evaluation::Evaluation;
use super::node::{Node, TruthBound};
use super::reader::TupleEdge;
use crate::engine::CheckError;
use crate::engine::explanation::Verdict;
use crate::engine::plan::{Arrow, Body, Edge, Expr, RelationPlan};
use crate::model::{CaveatUse, Qualifiers};
use crate::schema::ExclusionCycle;

/// With more names than this, only those of the query itself are kept, since each node has a copy.
const MAX_SHARED_PARAMETERS: usize = 16;

/// The tuples of one step whose verdict is not false: where each leads, and its caveat if that keeps it open. Contexts
/// can be long and there can be many tuples, so each caveat is kept once; the budget was charged for the contexts when
/// they were evaluated.
#[derive(Default)]
struct ConditionalTuples {
    edges_taken: Vec<(Node, Option<usize>)>,
    open: Vec<Qualifiers>,
    indexes: HashMap<CaveatUse, usize>,
}

impl ConditionalTuples {
    fn add(&mut self, tuple_edge: &TupleEdge<'_>) {
        let Some(to) = tuple_edge.to.filter(|_| tuple_edge.verdict != Verdict::False) else { return };
        let caveat = tuple_edge.qualifiers.caveat.as_ref().filter(|_| tuple_edge.verdict == Verdict::Open);
        let index = caveat.map(|caveat| match self.indexes.get(caveat) {
            Some(index) => *index,
            None => {
                self.indexes.insert(caveat.clone(), self.open.len());
                self.open.push(tuple_edge.qualifiers.clone());
                self.open.len() - 1
            }
        });
        self.edges_taken.push((to, index));
    }
}

#[derive(Default)]
struct Walk {
    seen: HashSet<Node>,
    /// Nodes whose value is open.
    queue: Vec<Node>,
    /// Nodes through which all of the walk went on, each with the names that were found from there to the next.
    parts: Vec<(Node, BTreeSet<String>)>,
    /// Whether a node was reached twice. Then such a node may also depend on what was found before it.
    crossed: bool,
}

impl Walk {
    fn enqueue(&mut self, node: Node) {
        if self.seen.insert(node) {
            self.queue.push(node);
        } else {
            self.crossed = true;
        }
    }

    /// The next node to look at.
    fn take(&mut self) -> Option<Node> {
        let node = self.queue.pop()?;
        if self.queue.is_empty() {
            self.parts.push((node, BTreeSet::new()));
        }
        Some(node)
    }

    fn add(&mut self, names: impl IntoIterator<Item = String>) {
        if let Some((_, found)) = self.parts.last_mut() {
            found.extend(names);
        }
    }
}

impl<'a> Evaluation<'a> {
    /// The missing parameters that the value of `root` depends on; that value must be open. Empty if the value depends only on
    /// itself and the schema does not treat such a cycle as an error, or on tuples that may have expired.
    pub(super) fn missing(&mut self, root: Node) -> Result<Vec<String>, CheckError> {
        let mut walk = Walk::default();
        walk.enqueue(root.in_mode(TruthBound::Certain));
        while let Some(node) = walk.take() {
            if let Some(names) = self.conditional.get(&node) {
                walk.add(names.iter().cloned());
                continue;
            }
            match &self.reader.plan.member(node.member).body {
                Body::Relation(relation) => self.missing_in_relation(relation, node, &mut walk)?,
                Body::Union(edges) => {
                    for edge in edges {
                        self.missing_in_edge(edge, node, &mut walk)?;
                    }
                }
                Body::Rewrite(expr) => self.missing_in_expr(expr, node, &mut walk)?,
            }
        }
        let mut names = BTreeSet::new();
        // The root's part is first in the list, so it is popped last, when `names` is complete.
        while let Some((node, found)) = walk.parts.pop() {
            names.extend(found);
            let is_shared = !walk.crossed && names.len() <= MAX_SHARED_PARAMETERS;
            if is_shared || walk.parts.is_empty() {
                self.conditional.insert(node, names.iter().cloned().collect());
            }
        }
        let may_be_none =
            self.reader.plan.schema().paradox == ExclusionCycle::Denied || !self.reader.conditions.now().is_exact();
        assert!(may_be_none || !names.is_empty(), "what is open hangs on a caveat that lacks parameters or failed");
        Ok(names.into_iter().collect())
    }

    /// The same for a part of the member of `at`, whose value must be open. A name may come more than once.
    pub(super) fn missing_in_part(&mut self, part: Part<'a>, at: Node) -> Result<Vec<String>, CheckError> {
        let mut walk = Walk { parts: vec![(at, BTreeSet::new())], ..Walk::default() };
        match part {
            Part::Member(member) => walk.enqueue(at.beside(member)),
            Part::Edge(edge) => self.missing_in_edge(edge, at, &mut walk)?,
            Part::Expr(expr) => self.missing_in_expr(expr, at, &mut walk)?,
        }
        let mut names: Vec<String> = walk.parts.into_iter().flat_map(|(_, names)| names).collect();
        for node in walk.queue {
            names.extend(self.missing(node)?);
        }
        Ok(names)
    }

    fn missing_in_relation(
        &mut self,
        relation: &'a RelationPlan,
        node: Node,
        walk: &mut Walk,
    ) -> Result<(), CheckError> {
        for own in self.reader.direct_subjects(relation, &self.knowledge.subject).into_iter().flatten() {
            if let Some((Verdict::Open, qualifiers)) = self.reader.look_up(node, relation, own)? {
                walk.add(self.reader.missing(&qualifiers)?);
            }
        }
        let mut leads = ConditionalTuples::default();
        let reach = self.knowledge.reach;
        self.reader.usersets(node, relation, reach, &mut |tuple_edge| {
            leads.add(&tuple_edge);
            ControlFlow::Continue(())
        })?;
        self.missing_in_leads(leads, walk)
    }

    fn missing_in_leads(&mut self, leads: ConditionalTuples, walk: &mut Walk) -> Result<(), CheckError> {
        let mut asked = vec![false; leads.open.len()];
        for (to, open) in leads.edges_taken {
            let value = self.value(to)?;
            if value == Verdict::False {
                continue;
            }
            if let Some(index) = open.filter(|index| !mem::replace(&mut asked[*index], true)) {
                walk.add(self.reader.missing(&leads.open[index])?);
            }
            if value == Verdict::Open {
                walk.enqueue(to);
            }
        }
        Ok(())
    }

    fn missing_in_edge(&mut self, edge: &'a Edge, at: Node, walk: &mut Walk) -> Result<(), CheckError> {
        match edge {
            Edge::Member(member) => {
                let node = at.beside(*member);
                if self.value(node)? == Verdict::Open {
                    walk.enqueue(node);
                }
                Ok(())
            }
            Edge::Arrow(arrow) => self.missing_in_arrow(arrow, at, walk),
        }
    }

    /// Handles both kinds of arrow: if all targets must agree and the whole is open, none of them is false.
    fn missing_in_arrow(&mut self, arrow: &'a Arrow, at: Node, walk: &mut Walk) -> Result<(), CheckError> {
        let mut leads = ConditionalTuples::default();
        self.reader.visit_arrow(arrow, at, &mut |tuple_edge| {
            leads.add(&tuple_edge);
            ControlFlow::Continue(())
        })?;
        self.missing_in_leads(leads, walk)
    }

    /// Collects the missing parameters of `expr`, which must be open.
    fn missing_in_expr(&mut self, expr: &'a Expr, at: Node, walk: &mut Walk) -> Result<(), CheckError> {
        match expr {
            Expr::Nil | Expr::Itself => Ok(()),
            Expr::Call(call) => self.missing_in_call(call, at).map(|names| walk.add(names)),
            Expr::Edge(edge) => self.missing_in_edge(edge, at, walk),
            Expr::All(arrow) => self.missing_in_arrow(arrow, at, walk),
            Expr::Union(operands) | Expr::Intersection(operands) => {
                operands.iter().try_for_each(|operand| self.missing_in_operand(operand, at, walk))
            }
            Expr::Exclusion(sides) => {
                self.missing_in_operand(&sides.0, at, walk)?;
                self.missing_in_operand(&sides.1, at, walk)
            }
        }
    }

    fn missing_in_operand(&mut self, operand: &'a Expr, at: Node, walk: &mut Walk) -> Result<(), CheckError> {
        if self.value_of_expr(operand, at)? == Verdict::Open {
            self.missing_in_expr(operand, at, walk)?;
        }
        Ok(())
    }
}
