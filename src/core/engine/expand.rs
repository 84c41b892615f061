//! Expands a permission on an object into a tree: operators over the subjects that tuples name.
//!
//! Permissions and arrows are expanded down to relations; a userset in a relation is not expanded. Caveats are not
//! evaluated, so relationships with a caveat are shown, and calls (operands that attributes decide) are left out;
//! expired relationships are not shown. A tree cannot show a cycle, so a permission that leads back to itself is an
//! error, as is a tree that is too deep or too large to be sent.

use std::collections::HashSet;
use std::ops::ControlFlow;

use super::check::resource_member;
use super::expanded_tree::{ExpandedBody, ExpandedTree};
use super::{CancelToken, CheckError, Plan, suspension};
use crate::model::limits::EXPAND_LEVELS;
use crate::model::{Error, ErrorCode, ObjectRef, Qualifiers, RelationName, SubjectRef, SuspendedSubjects, TimestampMs};
use crate::schema::{AllowedSubject, ArrowKind, Member, Relation, Rewrite, TypeRestriction};
use crate::store::{StoreError, SubjectRow, TupleReader};

/// Nodes and subjects before the next check whether anyone still waits for the tree.
const PARTS_PER_CANCEL_CHECK: usize = 1024;
/// The most nodes and subjects of one tree.
const MAX_PARTS: usize = 100_000;

#[derive(Debug, thiserror::Error)]
pub enum ExpandError {
    /// A name is not in the schema, the resource is a wildcard, or nobody waits for the tree any more.
    #[error(transparent)]
    Query(#[from] CheckError),
    #[error(
        "`{object}#{relation}` leads back to itself, which a tree cannot show; remove the relationship that closes the \
         cycle, or check single subjects instead"
    )]
    Cycle {
        /// The object that repeats.
        object: ObjectRef,
        /// The relation or permission that repeats.
        relation: RelationName,
    },
    #[error(
        "the tree has more than {max_levels} levels, which is more than clients can decode; expand the lower parts \
         in separate requests"
    )]
    TooDeep { max_levels: usize },
    #[error(
        "the tree has more than {max_parts} nodes and subjects; expand a smaller part, or use a lookup of subjects"
    )]
    TooLarge { max_parts: usize },
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl From<ExpandError> for Error {
    fn from(error: ExpandError) -> Self {
        let message = error.to_string();
        match error {
            ExpandError::Query(error) => error.into(),
            ExpandError::Cycle { object, relation } => {
                Self::new(ErrorCode::DepthExceeded, message).with("resource", object).with("permission", relation)
            }
            ExpandError::TooDeep { max_levels } => {
                Self::new(ErrorCode::DepthExceeded, message).with("maximum_depth_allowed", max_levels)
            }
            ExpandError::TooLarge { max_parts } => {
                Self::new(ErrorCode::DepthExceeded, message).with("maximum_parts_allowed", max_parts)
            }
            ExpandError::Store(error) => error.into(),
        }
    }
}

/// The tree of `permission` on `resource`. What expires at `now` or before is left out, and the `suspended` are
/// excluded.
pub fn expand(
    plan: &Plan,
    view: &dyn TupleReader,
    resource: &ObjectRef,
    permission: &RelationName,
    now: TimestampMs,
    suspended: &SuspendedSubjects,
    cancel_token: &CancelToken,
) -> Result<ExpandedTree, ExpandError> {
    resource_member(plan, resource, permission)?;
    let tree = Expansion { plan, view, now, cancel_token, takes_away: false, path: Vec::new(), levels: 0, parts: 0 }
        .below(|this| this.member(resource, permission))?;
    Ok(suspension::exclude_from_tree(suspended, tree)?)
}

struct Expansion<'a> {
    plan: &'a Plan,
    view: &'a dyn TupleReader,
    now: TimestampMs,
    cancel_token: &'a CancelToken,
    /// Whether the next node excludes: it is on the right side of an odd number of exclusions.
    takes_away: bool,
    /// The members that are being expanded, from the root down.
    path: Vec<(ObjectRef, RelationName)>,
    /// The level of the next node: the nodes above it, and itself.
    levels: usize,
    parts: usize,
}

impl<'a> Expansion<'a> {
    /// Expands a relation or permission of an object.
    fn member(&mut self, object: &ObjectRef, name: &RelationName) -> Result<ExpandedTree, ExpandError> {
        if self.path.iter().any(|(open, open_name)| open == object && open_name == name) {
            return Err(ExpandError::Cycle { object: object.clone(), relation: name.clone() });
        }
        self.path.push((object.clone(), name.clone()));
        let plan = self.plan;
        let tree = match plan.schema().member(object.object_type.as_str(), name.as_str()) {
            Some(Member::Relation(relation)) => {
                let subjects = self.subjects(object, name, relation)?;
                self.leaf(subjects)?
            }
            Some(Member::Permission(permission)) => match &permission.rewrite {
                // A permission always shows an operator, even if it has one operand.
                single @ (Rewrite::Nil
                | Rewrite::Itself
                | Rewrite::Written
                | Rewrite::Call(_)
                | Rewrite::Computed(_)
                | Rewrite::Arrow { .. }) => {
                    let operand = self.below(|this| this.rewrite(single))?;
                    self.node(ExpandedBody::Union(vec![operand]))?
                }
                operator @ (Rewrite::Union(_) | Rewrite::Intersection(_) | Rewrite::Exclusion(..)) => {
                    self.rewrite(operator)?
                }
            },
            None => self.leaf(Vec::new())?,
        };
        self.path.pop();
        Ok(tree)
    }

    /// Expands a part of the rewrite of the current member.
    fn rewrite(&mut self, rewrite: &Rewrite) -> Result<ExpandedTree, ExpandError> {
        match rewrite {
            Rewrite::Nil | Rewrite::Call(_) => self.leaf(Vec::new()),
            Rewrite::Itself => {
                let object = self.here().0.clone();
                self.leaf(vec![SubjectRef::direct(object)])
            }
            Rewrite::Written => {
                let (object, name) = self.here().clone();
                let plan = self.plan;
                let member = plan.schema().member(object.object_type.as_str(), name.as_str());
                let subjects = match member.and_then(Member::written) {
                    Some(relation) => self.subjects(&object, &name, relation)?,
                    None => Vec::new(),
                };
                self.leaf(subjects)
            }
            Rewrite::Computed(name) => {
                let object = self.here().0.clone();
                self.member(&object, name)
            }
            Rewrite::Arrow { tupleset, target, kind } => self.arrow(tupleset, target, *kind),
            Rewrite::Union(operands) => {
                let operands = self.operands(operands)?;
                self.node(ExpandedBody::Union(operands))
            }
            Rewrite::Intersection(operands) => {
                let operands = self.operands(operands)?;
                self.node(ExpandedBody::Intersection(operands))
            }
            Rewrite::Exclusion(left, right) => {
                let sides = self.below(|this| {
                    let left = this.rewrite(left)?;
                    this.takes_away = !this.takes_away;
                    let right = if this.is_left_out(right) { None } else { Some(this.rewrite(right)?) };
                    this.takes_away = !this.takes_away;
                    Ok([left].into_iter().chain(right).collect())
                })?;
                self.node(ExpandedBody::Exclusion(sides))
            }
        }
    }

    /// Builds something one level below. An error ends the whole expansion, so only success restores the level.
    fn below<T>(&mut self, make: impl FnOnce(&mut Self) -> Result<T, ExpandError>) -> Result<T, ExpandError> {
        if self.levels == EXPAND_LEVELS {
            return Err(ExpandError::TooDeep { max_levels: EXPAND_LEVELS });
        }
        self.levels += 1;
        let made = make(self)?;
        self.levels -= 1;
        Ok(made)
    }

    fn operands(&mut self, operands: &[Rewrite]) -> Result<Vec<ExpandedTree>, ExpandError> {
        let shown: Vec<&Rewrite> = operands.iter().filter(|operand| !self.is_left_out(operand)).collect();
        self.below(|this| shown.into_iter().map(|operand| this.rewrite(operand)).collect())
    }

    /// Whether an operand consists of calls alone, also by way of other permissions of the same object.
    fn is_left_out(&self, operand: &Rewrite) -> bool {
        if !self.plan.has_calls() {
            return false;
        }
        let object_type = self.here().0.object_type.as_str();
        let mut open = operand.leaves();
        let mut seen = HashSet::new();
        let mut has_call = false;
        while let Some(leaf) = open.pop() {
            if let Rewrite::Computed(name) = leaf
                && let Some(Member::Permission(permission)) = self.plan.schema().member(object_type, name.as_str())
            {
                if seen.insert(name) {
                    open.extend(permission.rewrite.leaves());
                }
            } else if matches!(leaf, Rewrite::Call(_)) {
                has_call = true;
            } else {
                return false;
            }
        }
        has_call
    }

    fn arrow(
        &mut self,
        tupleset: &RelationName,
        target: &RelationName,
        kind: ArrowKind,
    ) -> Result<ExpandedTree, ExpandError> {
        let object = self.here().0.clone();
        let plan = self.plan;
        let objects = match plan.schema().member(object.object_type.as_str(), tupleset.as_str()) {
            Some(Member::Relation(relation)) => self.subjects(&object, tupleset, relation)?,
            Some(Member::Permission(_)) | None => Vec::new(),
        };
        let mut operands = Vec::new();
        for subject in objects.into_iter().filter(|subject| !subject.is_wildcard()) {
            let subject_type = subject.object.object_type.as_str();
            operands.push(match plan.schema().member(subject_type, target.as_str()) {
                Some(_) => self.below(|this| this.member(&subject.object, target))?,
                None => self.below(|this| this.leaf(Vec::new()))?,
            });
        }
        self.node(match kind {
            ArrowKind::Any => ExpandedBody::Union(operands),
            ArrowKind::All => ExpandedBody::Intersection(operands),
        })
    }

    fn subjects(
        &mut self,
        object: &ObjectRef,
        name: &RelationName,
        relation: &Relation,
    ) -> Result<Vec<SubjectRef>, ExpandError> {
        let plan = self.plan;
        let now = self.now;
        let takes_away = self.takes_away && !plan.ignores_invalid_tuples();
        let is_exact = plan.is_beside() || plan.ignores_invalid_tuples();
        // Under a schema version that is not active, a relationship that the version does not accept grants nothing, but still
        // excludes.
        let counts = |kind: &AllowedSubject, row: SubjectRow<'_>| {
            if is_exact {
                let covers = |allowed: &TypeRestriction| {
                    allowed.covers(row.subject_type, row.subject_id, row.subject_relation, row.qualifiers)
                };
                takes_away || relation.allowed.iter().any(covers) && !plan.schema().is_void(row.qualifiers)
            } else {
                relation.allows(kind)
            }
        };
        let mut subjects = Vec::new();
        let mut end = Ok(());
        self.view.subjects(object, name, &mut |row| {
            end = self.part().and_then(|()| {
                if !has_expired(row.qualifiers, now) {
                    let subject = subject(row)?;
                    subjects.extend(AllowedSubject::of(&subject).filter(|kind| counts(kind, row)).map(|_| subject));
                }
                Ok(())
            });
            if end.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        end.map(|()| subjects)
    }

    fn leaf(&mut self, subjects: Vec<SubjectRef>) -> Result<ExpandedTree, ExpandError> {
        self.node(ExpandedBody::Subjects(subjects))
    }

    /// Builds a node for the current member.
    fn node(&mut self, body: ExpandedBody) -> Result<ExpandedTree, ExpandError> {
        self.part()?;
        let (object, relation) = self.here().clone();
        Ok(ExpandedTree { object, relation, body })
    }

    fn here(&self) -> &(ObjectRef, RelationName) {
        self.path.last().expect("parts of a tree are made while their member is open")
    }

    fn part(&mut self) -> Result<(), ExpandError> {
        if self.parts.is_multiple_of(PARTS_PER_CANCEL_CHECK) && !self.cancel_token.waits() {
            return Err(CheckError::Abandoned.into());
        }
        self.parts += 1;
        if self.parts > MAX_PARTS { Err(ExpandError::TooLarge { max_parts: MAX_PARTS }) } else { Ok(()) }
    }
}

fn has_expired(qualifiers: &Qualifiers, now: TimestampMs) -> bool {
    qualifiers.expires_at.is_some_and(|expires_at| expires_at <= now)
}

fn subject(row: SubjectRow<'_>) -> Result<SubjectRef, ExpandError> {
    SubjectRef::kept(row.subject_type, row.subject_id, row.subject_relation.unwrap_or_default())
        .map_err(|error| ExpandError::Store(StoreError::Corrupt { location: "tuples", what: error.to_string() }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::testbed::{Fixture, SchemaText, all, and, any, computed, minus, object, or, relation_name};
    use crate::schema::Rewrite;

    fn show(tree: &ExpandedTree) -> String {
        let each = |trees: &[ExpandedTree]| trees.iter().map(show).collect::<Vec<_>>().join(" ");
        let body = match &tree.body {
            ExpandedBody::Union(trees) => format!("+({})", each(trees)),
            ExpandedBody::Intersection(trees) => format!("&({})", each(trees)),
            ExpandedBody::Exclusion(trees) => format!("-({})", each(trees)),
            ExpandedBody::Subjects(subjects) => {
                format!("[{}]", subjects.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "))
            }
        };
        format!("{}#{}{body}", tree.object, tree.relation)
    }

    fn expanded(bench: &Fixture, query: &str) -> Result<String, ExpandError> {
        let (resource, name) = query.split_once('#').unwrap();
        let now = bench.check_context.now.earliest;
        expand(
            &bench.plan,
            &*bench.view,
            &object(resource),
            &relation_name(name),
            now,
            &SuspendedSubjects::NONE,
            &CancelToken::default(),
        )
        .map(|tree| show(&tree))
    }

    fn bench() -> Fixture {
        let schema = SchemaText::with_users()
            .definition("group")
            .relation("member", "user group#member")
            .definition("folder")
            .relation("parent", "folder")
            .relation("viewer", "user")
            .permission("view", or([computed("viewer"), any("parent", "view")]))
            .definition("doc")
            .relation("aaa", "user user:* group#member")
            .relation("bbb", "user")
            .relation("parent", "folder group")
            .permission("single", computed("aaa"))
            .permission("less", minus(minus(computed("aaa"), computed("bbb")), computed("bbb")))
            .permission("both", and([computed("bbb"), or([Rewrite::Nil, Rewrite::Itself])]))
            .permission("arrow", any("parent", "view"))
            .permission("every", all("parent", "member"))
            .written_permission("open", "user", or([Rewrite::Written, computed("bbb")]));
        let tuples = [
            "doc:one#aaa@user:*",
            "doc:one#aaa@user:tom",
            "doc:one#aaa@group:eng#member",
            "doc:one#bbb@user:amy",
            "doc:one#open@user:kim",
            "doc:one#parent@folder:sub",
            "doc:one#parent@group:eng",
            "folder:sub#parent@folder:top",
            "folder:top#viewer@user:bob",
            "group:eng#member@user:eve",
            "doc:two#parent@folder:loop",
            "folder:loop#parent@folder:loop",
        ];
        Fixture::new(schema, &tuples)
    }

    #[test]
    fn an_expansion_includes_tuples_written_to_the_permission() {
        let expected = "doc:one#open+(doc:one#open[user:kim] doc:one#bbb[user:amy])";
        assert_eq!(expanded(&bench(), "doc:one#open").unwrap(), expected);
    }

    /// The expected trees are what SpiceDB 1.54 gives for the same schema and relationships.
    #[test]
    fn trees_have_the_shape_that_clients_of_spicedb_know() {
        let bench = bench();
        let aaa = "doc:one#aaa[group:eng#member user:* user:tom]";
        let bbb = "doc:one#bbb[user:amy]";
        let top = "folder:top#view+(folder:top#viewer[user:bob] folder:top#view+())";
        let sub = format!("folder:sub#view+(folder:sub#viewer[] folder:sub#view+({top}))");
        for (query, expected) in [
            ("doc:one#aaa", aaa.to_owned()),
            ("doc:none#aaa", "doc:none#aaa[]".to_owned()),
            ("doc:one#single", format!("doc:one#single+({aaa})")),
            ("doc:one#less", format!("doc:one#less-(doc:one#less-({aaa} {bbb}) {bbb})")),
            ("doc:one#both", format!("doc:one#both&({bbb} doc:one#both+(doc:one#both[] doc:one#both[doc:one]))")),
            ("doc:one#arrow", format!("doc:one#arrow+(doc:one#arrow+({sub} doc:one#arrow[]))")),
            ("doc:one#every", "doc:one#every+(doc:one#every&(doc:one#every[] group:eng#member[user:eve]))".to_owned()),
            ("doc:none#every", "doc:none#every+(doc:none#every&())".to_owned()),
        ] {
            assert_eq!(expanded(&bench, query).unwrap(), expected);
        }
    }

    #[test]
    fn an_expansion_omits_expired_tuples_and_shows_conditional_ones() {
        let schema = SchemaText::with_users().caveat("big", "n", "n > 5").definition("doc").relation("viewer", "user");
        let mut bench = Fixture::new(schema, &[]);
        let key = |user: &str| crate::engine::testbed::tuple(&format!("doc:one#viewer@user:{user}"));
        let qualified = |user: &str, caveat: Option<&str>, expires_at: Option<u64>| crate::model::Tuple {
            key: key(user),
            qualifiers: Qualifiers {
                caveat: caveat.map(|name| crate::model::CaveatUse { name: name.into(), context_json: String::new() }),
                expires_at: expires_at.map(TimestampMs),
            },
        };
        bench.view = crate::engine::testbed::stored([
            qualified("gone", None, Some(100)),
            qualified("here", None, Some(101)),
            qualified("maybe", Some("big"), None),
        ]);
        let bench = bench.under(100, "{}");
        assert_eq!(expanded(&bench, "doc:one#viewer").unwrap(), "doc:one#viewer[user:here user:maybe]");
    }

    #[test]
    fn an_expansion_that_cannot_be_represented_is_an_error() {
        let bench = bench();
        assert!(matches!(expanded(&bench, "doc:two#arrow"), Err(ExpandError::Cycle { .. })));
        assert!(matches!(expanded(&bench, "doc:one#nothing"), Err(ExpandError::Query(_))));
        let chain = |length: usize| {
            let schema = SchemaText::with_users()
                .definition("folder")
                .relation("parent", "folder")
                .permission("view", any("parent", "view"));
            let tuples: Vec<String> = (1..length).map(|n| format!("folder:f{n}#parent@folder:f{}", n + 1)).collect();
            Fixture::large(schema, tuples)
        };
        // A permission and its arrow are two nodes.
        let longest = EXPAND_LEVELS / 2;
        expanded(&chain(longest), "folder:f1#view").unwrap();
        assert!(matches!(expanded(&chain(longest + 1), "folder:f1#view"), Err(ExpandError::TooDeep { .. })));
        let nested = |operators: usize| {
            let schema = SchemaText::with_users().definition("doc").relation("aaa", "user");
            let deep = (0..operators).fold(computed("aaa"), |inner, _| minus(inner, computed("aaa")));
            expanded(&Fixture::new(schema.permission("deep", deep), &[]), "doc:one#deep")
        };
        nested(EXPAND_LEVELS - 1).unwrap();
        assert!(matches!(nested(EXPAND_LEVELS), Err(ExpandError::TooDeep { .. })));
        let tuples = (0..=MAX_PARTS).map(|n| format!("group:big#member@user:u{n}"));
        let wide = Fixture::large(crate::engine::testbed::groups(), tuples);
        assert!(matches!(expanded(&wide, "group:big#member"), Err(ExpandError::TooLarge { .. })));
    }
}
