//! Finds the sets (usersets such as `group:eng#member`) that have a permission on an object, for the permission tables
//! that an output keeps in PostgreSQL. Handles permissions that consist of unions, or of exclusions between unions.
//! Results are cached for the next objects: most objects share their folders and groups.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::ControlFlow;
use std::rc::Rc;

use quorate_core::caveat::{CaveatContext, CaveatOutcome};
use quorate_core::model::{CaveatUse, ObjectRef, Qualifiers, RelationName, TimestampMs, TupleKey, TypeName};
use quorate_core::schema::{AllowedSubject, Member, Rewrite, Schema, TypeRestriction};
use quorate_core::store::{StoreError, SubjectRow, TupleReader};

use super::rows::{Grant, GrantKind};
use super::table_plan::{Node, written};
use super::terms::{Operand, Term};

/// The most cached nodes; beyond that, the cache is cleared.
const MAX_CACHED_NODES: usize = 500_000;
/// The most evaluation steps for one caveat.
const MAX_CAVEAT_STEPS: u64 = 100_000;
const NO_EXPIRATION: TimestampMs = TimestampMs(u64::MAX);

/// Evaluates the relationships of one state.
pub(super) struct Sets<'s> {
    schema: &'s Schema,
    view: &'s dyn TupleReader,
    now: TimestampMs,
    known: HashMap<Node, Rc<Links>>,
}

/// The links from a relation or permission of an object.
#[derive(Debug, Default)]
struct Links {
    /// Whether it names subjects directly.
    is_set: bool,
    to: Vec<(Node, Limits)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Limits {
    until: TimestampMs,
    is_conditional: bool,
}

impl Limits {
    pub(super) const NONE: Self = Self { until: NO_EXPIRATION, is_conditional: false };

    pub(super) fn row_values(self) -> (GrantKind, Option<TimestampMs>) {
        let grant_kind = if self.is_conditional { GrantKind::Conditional } else { GrantKind::Allowed };
        (grant_kind, (self.until != NO_EXPIRATION).then_some(self.until))
    }
}

impl<'s> Sets<'s> {
    pub(super) fn new(schema: &'s Schema, view: &'s dyn TupleReader, now: TimestampMs) -> Self {
        Self { schema, view, now, known: HashMap::new() }
    }

    /// The limits of a relationship; `None` if it has no effect.
    pub(super) fn relationship_limits(&self, key: &TupleKey, qualifiers: &Qualifiers) -> Option<Limits> {
        let TupleKey { resource, relation, subject } = key;
        let written = written(self.schema, &(resource.object_type.clone(), relation.clone()))?;
        self.counts(&written.allowed, &SubjectRow::of(subject, qualifiers))
    }

    /// Values from a request are missing here, so a caveat that depends on them is conditional.
    fn limits(&self, qualifiers: &Qualifiers) -> Option<Limits> {
        if qualifiers.expired(self.now) {
            return None;
        }
        let until = qualifiers.expires_at.unwrap_or(NO_EXPIRATION);
        let Some(CaveatUse { name, context_json }) = &qualifiers.caveat else {
            return Some(Limits { until, is_conditional: false });
        };
        let stored = if context_json.is_empty() {
            Ok(CaveatContext::new())
        } else {
            CaveatContext::from_json_text(context_json)
        };
        let outcome = self.schema.caveats.get(name.as_str()).zip(stored.ok()).and_then(|(caveat, stored)| {
            let mut steps = MAX_CAVEAT_STEPS;
            caveat.evaluate_within(&stored, &CaveatContext::new(), &mut steps).ok()
        });
        match outcome {
            Some(CaveatOutcome::False) => None,
            Some(CaveatOutcome::True) => Some(Limits { until, is_conditional: false }),
            // A caveat that cannot be evaluated may hold.
            Some(CaveatOutcome::Missing(_)) | None => Some(Limits { until, is_conditional: true }),
        }
    }

    pub(super) fn grants(&mut self, object: &ObjectRef, member: &RelationName) -> Result<Vec<Grant>, StoreError> {
        let found = self.union(object, [&Operand::Member(member.clone())])?;
        let grant = |(who, limits): (String, Limits)| {
            let (grant_kind, until) = limits.row_values();
            Grant { object: object.object_id.to_string(), who, grant_kind, until }
        };
        Ok(found.into_iter().map(grant).collect())
    }

    /// The sets on both sides of each term, on `object`.
    pub(super) fn terms(&mut self, object: &ObjectRef, terms: &[Term]) -> Result<Vec<Grant>, StoreError> {
        let mut rows = Vec::new();
        for (term, Term { grants, bans }) in terms.iter().enumerate() {
            for (is_ban, operands) in [(false, grants), (true, bans)] {
                for (who, limits) in self.union(object, operands)? {
                    let grant_kind = GrantKind::InTerm { term, is_ban, is_conditional: limits.is_conditional };
                    rows.push(Grant {
                        object: object.object_id.to_string(),
                        who,
                        grant_kind,
                        until: limits.row_values().1,
                    });
                }
            }
        }
        Ok(rows)
    }

    /// The sets whose members have one of `operands` on `object`.
    fn union<'o>(
        &mut self,
        object: &ObjectRef,
        operands: impl IntoIterator<Item = &'o Operand>,
    ) -> Result<Vec<(String, Limits)>, StoreError> {
        let mut start = Links::default();
        let mut own = BTreeMap::new();
        for operand in operands {
            match operand {
                Operand::Member(name) => start.to.push(((object.clone(), name.clone()), Limits::NONE)),
                Operand::Arrow { tupleset, target } => self.arrow(object, tupleset, target, &mut start)?,
                Operand::Written(name) => {
                    let Some(relation) = written(self.schema, &(object.object_type.clone(), name.clone())) else {
                        continue;
                    };
                    self.subjects(&(object.clone(), name.clone()), &relation.allowed, &mut start)?;
                    if std::mem::take(&mut start.is_set) {
                        own.insert(format!("{object}#{name}"), NO_EXPIRATION);
                    }
                }
            }
        }
        let (mut certain, has_open) = self.reach(&start.to, false)?;
        certain.append(&mut own);
        let mut found = Vec::new();
        if has_open {
            // Adds conditional grants that last longer than the unconditional ones.
            for (set, until) in self.reach(&start.to, true)?.0 {
                if certain.get(&set).is_none_or(|certain| *certain < until) {
                    found.push((set, Limits { until, is_conditional: true }));
                }
            }
        }
        found.extend(certain.into_iter().map(|(set, until)| (set, Limits { until, is_conditional: false })));
        Ok(found)
    }

    /// The sets reachable from `starts`, each with its expiration; and whether there were conditional links. Follows
    /// these only if `open`.
    fn reach(
        &mut self,
        starts: &[(Node, Limits)],
        open: bool,
    ) -> Result<(BTreeMap<String, TimestampMs>, bool), StoreError> {
        let mut best: HashMap<Node, TimestampMs> = HashMap::new();
        for (node, limits) in starts.iter().filter(|(_, limits)| open || !limits.is_conditional) {
            let known = best.entry(node.clone()).or_default();
            *known = limits.until.max(*known);
        }
        let mut queue: Vec<Node> = best.keys().cloned().collect();
        let mut sets = BTreeMap::new();
        let mut has_open = starts.iter().any(|(_, limits)| limits.is_conditional);
        while let Some(node) = queue.pop() {
            let until = best[&node];
            let links = self.links(&node)?;
            if links.is_set {
                let set = sets.entry(format!("{}#{}", node.0, node.1)).or_insert(until);
                *set = until.max(*set);
            }
            for (next, limits) in &links.to {
                has_open |= limits.is_conditional;
                if limits.is_conditional && !open {
                    continue;
                }
                let until = until.min(limits.until);
                let known = best.entry(next.clone()).or_default();
                if *known < until {
                    *known = until;
                    queue.push(next.clone());
                }
            }
        }
        Ok((sets, has_open))
    }

    fn links(&mut self, node: &Node) -> Result<Rc<Links>, StoreError> {
        if let Some(known) = self.known.get(node) {
            return Ok(Rc::clone(known));
        }
        let mut links = Links::default();
        let (object, name) = node;
        let member = (object.object_type.clone(), name.clone());
        if let Some(relation) = written(self.schema, &member) {
            self.subjects(node, &relation.allowed, &mut links)?;
        }
        if let Some(Member::Permission(permission)) = self.schema.member(object.object_type.as_str(), name.as_str()) {
            for leaf in permission.rewrite.leaves() {
                match leaf {
                    Rewrite::Computed(name) => links.to.push(((object.clone(), name.clone()), Limits::NONE)),
                    Rewrite::Arrow { tupleset, target, .. } => self.arrow(object, tupleset, target, &mut links)?,
                    Rewrite::Nil
                    | Rewrite::Itself
                    | Rewrite::Written
                    | Rewrite::Call(_)
                    | Rewrite::Union(_)
                    | Rewrite::Intersection(_)
                    | Rewrite::Exclusion(..) => {}
                }
            }
        }
        if self.known.len() >= MAX_CACHED_NODES {
            self.known.clear();
        }
        let links = Rc::new(links);
        self.known.insert(node.clone(), Rc::clone(&links));
        Ok(links)
    }

    /// The subjects of a relation: direct ones and usersets.
    fn subjects(
        &self,
        (object, relation): &Node,
        allowed: &[TypeRestriction],
        links: &mut Links,
    ) -> Result<(), StoreError> {
        let types: HashSet<&TypeName> = allowed.iter().map(|allowed| allowed.subject.subject_type()).collect();
        for subject_type in types {
            let is_userset = |allowed: &TypeRestriction| matches!(&allowed.subject, AllowedSubject::Userset(of, _) if of == subject_type);
            let has_usersets = allowed.iter().any(is_userset);
            self.view.subjects_of_type(object, relation, subject_type, &mut |row| {
                let Some(limits) = self.counts(allowed, &row) else { return ControlFlow::Continue(()) };
                match row.subject_relation.map(RelationName::kept) {
                    // One direct subject is enough, unless usersets may follow.
                    None => {
                        links.is_set = true;
                        if has_usersets { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
                    }
                    Some(name) => {
                        let subject = ObjectRef::kept(row.subject_type, row.subject_id);
                        links.to.extend(subject.ok().zip(name.ok()).map(|node| (node, limits)));
                        ControlFlow::Continue(())
                    }
                }
            })?;
        }
        Ok(())
    }

    fn arrow(
        &self,
        object: &ObjectRef,
        tupleset: &RelationName,
        target: &RelationName,
        links: &mut Links,
    ) -> Result<(), StoreError> {
        let Some(relation) = written(self.schema, &(object.object_type.clone(), tupleset.clone())) else {
            return Ok(());
        };
        self.view.subjects(object, tupleset, &mut |row| {
            let limits = self.counts(&relation.allowed, &row);
            let has_target = self.schema.member(row.subject_type, target.as_str()).is_some();
            if let (Some(limits), true) = (limits, has_target) {
                let subject = ObjectRef::kept(row.subject_type, row.subject_id).ok();
                links.to.extend(subject.map(|subject| ((subject, target.clone()), limits)));
            }
            ControlFlow::Continue(())
        })
    }

    /// The limits of the relationship with this subject; `None` if it has no effect or is not allowed.
    fn counts(&self, allowed: &[TypeRestriction], row: &SubjectRow<'_>) -> Option<Limits> {
        let SubjectRow { subject_type, subject_id, subject_relation, qualifiers, .. } = *row;
        let is_allowed = allowed.iter().any(|it| it.covers(subject_type, subject_id, subject_relation, qualifiers));
        if is_allowed { self.limits(qualifiers) } else { None }
    }
}
