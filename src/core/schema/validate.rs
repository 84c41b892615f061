//! Validates a schema by the rules that hold whichever language it was written in.
//!
//! The rules are those of SpiceDB when a schema is written:
//! - every type and every relation that is referred to exists; what an arrow leads to is the exception, since types on
//!   the way that lack the target contribute nothing;
//! - a relation allows at least one kind of subject, and none twice with the same caveat and expiration; the caveats
//!   that it names exist;
//! - no wildcard is reached through another type's relation, and none is on the left of an arrow;
//! - the left of an arrow is a relation;
//! - permissions that are only aliases of each other do not form a cycle.
//!
//! Attributes are read only by calls, such as `cleared(level)`: none is a userset, or on either side of an arrow.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use super::attributes::AttributeIndex;
use super::{AllowedSubject, Definition, Member, Relation, Rewrite, Schema};
use crate::model::{Language, RelationName, TypeName, limits};

/// The most memory that the patterns of one schema may take, compiled. A handful of bytes of text can stand for
/// millions.
pub(super) const MAX_PATTERNS_BYTES: usize = 1 << 26;

/// One broken rule, and which part of which member breaks it.
#[derive(Debug)]
pub(super) struct SchemaViolation {
    pub(super) definition: TypeName,
    pub(super) member: RelationName,
    /// The index of the allowed subject, or of the expression's leaf from left to right; `None` for the member as a
    /// whole.
    pub(super) part: Option<usize>,
    pub(super) message: String,
    /// The faulty piece of text, for programs to show.
    pub(super) source_code: String,
    /// The names that the message mentions.
    pub(super) details: Details,
}

/// Names for programs.
type Details = Vec<(&'static str, String)>;

/// A fault in a part, without the position of the part.
struct Finding {
    message: String,
    source_code: String,
    details: Details,
}

impl Finding {
    fn new(message: String, source_code: impl ToString, details: Details) -> Self {
        Self { message, source_code: source_code.to_string(), details }
    }
}

/// Reports every broken rule. Collects nothing, since a hostile text can break a rule with every few bytes.
pub(super) fn find_faults(schema: &Schema, report: &mut dyn FnMut(SchemaViolation)) {
    let wildcards = wildcard_reach(schema);
    let attributes = AttributeIndex::of(schema);
    let mut arrow_targets = 0;
    for definition in schema.definitions.values() {
        for (name, member) in &definition.members {
            let mut report_part = |part: Option<usize>, Finding { message, source_code, details }: Finding| {
                let definition = definition.name.clone();
                let member = name.clone();
                report(SchemaViolation { definition, member, part, message, source_code, details });
            };
            match member {
                Member::Relation(relation) => {
                    check_relation(schema, &wildcards, definition, name, relation, &mut report_part);
                }
                Member::Permission(permission) => {
                    for (index, leaf) in permission.rewrite.leaves().into_iter().enumerate() {
                        let within = arrow_targets <= limits::ARROW_TARGETS;
                        arrow_targets += targets_of(definition, leaf);
                        if within && arrow_targets > limits::ARROW_TARGETS {
                            let limit = limits::ARROW_TARGETS;
                            let message = format!(
                                "the arrows of this schema have more than {limit} possible targets; allow fewer kinds of \
                                 subject on the relations to the left of arrows"
                            );
                            report_part(Some(index), Finding::new(message, "", Vec::new()));
                        }
                        if let Some(finding) = leaf_fault(&wildcards, definition, name, leaf) {
                            report_part(Some(index), finding);
                        }
                        if within && let Err(message) = check_attributes(schema, &attributes, definition, leaf) {
                            let details = vec![
                                ("definition_name", definition.name.to_string()),
                                ("permission_name", name.to_string()),
                            ];
                            report_part(Some(index), Finding::new(message, leaf.to_text(Language::Spicedb), details));
                        }
                    }
                }
            }
        }
        alias_circles(definition, report);
    }
}

/// Checks expressions that are no part of a valid schema by the rules for its permissions.
pub(super) struct ExpressionRules<'a> {
    schema: &'a Schema,
    wildcards: BTreeMap<RelationRef<'a>, RelationRef<'a>>,
    attributes: AttributeIndex<'a>,
    /// Of all leaves so far. Checking an arrow takes a step for each.
    arrow_targets: Cell<usize>,
}

impl<'a> ExpressionRules<'a> {
    pub(super) fn of(schema: &'a Schema) -> Self {
        let attributes = AttributeIndex::of(schema);
        Self { schema, wildcards: wildcard_reach(schema), attributes, arrow_targets: Cell::new(0) }
    }

    /// Says what is wrong with a leaf of an expression about `definition`.
    pub(super) fn check(&self, definition: &Definition, leaf: &Rewrite) -> Result<(), String> {
        let limit = limits::ARROW_TARGETS;
        self.arrow_targets.set(self.arrow_targets.get() + targets_of(definition, leaf));
        if self.arrow_targets.get() > limit {
            return Err(format!("the arrows of this list have more than {limit} possible targets; split the file"));
        }
        // Only the details of a finding name the permission.
        let unnamed = RelationName::new("expression").expect("a constant");
        match leaf_fault(&self.wildcards, definition, &unnamed, leaf) {
            Some(finding) => Err(finding.message),
            None => check_attributes(self.schema, &self.attributes, definition, leaf),
        }
    }
}

/// Says what is wrong with the way in which a leaf reads attributes.
fn check_attributes(
    schema: &Schema,
    attributes: &AttributeIndex<'_>,
    definition: &Definition,
    leaf: &Rewrite,
) -> Result<(), String> {
    if let Rewrite::Call(call) = leaf {
        return attributes.check(schema, definition, call);
    }
    let Rewrite::Arrow { tupleset, target, .. } = leaf else { return Ok(()) };
    let Some(followed) = definition.members.get(tupleset).and_then(Member::written) else { return Ok(()) };
    if followed.attribute.is_some() {
        return Err(format!("attribute `{tupleset}` is on the left of an arrow: only a relation can be followed"));
    }
    let mut types = followed.allowed.iter().map(|allowed| allowed.subject.subject_type());
    match types.find(|of| schema.attribute(of.as_str(), target.as_str()).is_some()) {
        None => Ok(()),
        Some(of) => Err(format!(
            "an arrow leads to `{target}`, an attribute of `{of}`: if it is that of whoever asks, intersect `{tupleset}` with \
             what reads `subject.{target}`; otherwise define a permission there that reads it and names who may have it, \
             and use that"
        )),
    }
}

/// How many kinds of subject an arrow has on its left.
fn targets_of(definition: &Definition, leaf: &Rewrite) -> usize {
    let Rewrite::Arrow { tupleset, .. } = leaf else { return 0 };
    match definition.members.get(tupleset) {
        Some(Member::Relation(relation)) => relation.allowed.len(),
        Some(Member::Permission(_)) | None => 0,
    }
}

type RelationRef<'a> = (&'a TypeName, &'a RelationName);

/// For each relation from which a wildcard can be reached by following allowed subject relations: the relation that
/// allows the wildcard itself. Permissions are not followed.
fn wildcard_reach(schema: &Schema) -> BTreeMap<RelationRef<'_>, RelationRef<'_>> {
    let mut reach = BTreeMap::new();
    let mut referrers: BTreeMap<RelationRef<'_>, Vec<RelationRef<'_>>> = BTreeMap::new();
    let mut open = Vec::new();
    for definition in schema.definitions.values() {
        for (name, member) in &definition.members {
            let Member::Relation(relation) = member else { continue };
            let this = (&definition.name, name);
            for subject in &relation.allowed {
                match &subject.subject {
                    AllowedSubject::Direct(_) => {}
                    AllowedSubject::Wildcard(_) => open.push((this, this)),
                    AllowedSubject::Userset(t, r) => referrers.entry((t, r)).or_default().push(this),
                }
            }
        }
    }
    while let Some((relation, origin)) = open.pop() {
        if reach.contains_key(&relation) {
            continue;
        }
        reach.insert(relation, origin);
        open.extend(referrers.get(&relation).into_iter().flatten().map(|referrer| (*referrer, origin)));
    }
    reach
}

fn check_relation(
    schema: &Schema,
    wildcards: &BTreeMap<RelationRef<'_>, RelationRef<'_>>,
    definition: &Definition,
    name: &RelationName,
    relation: &Relation,
    report: &mut dyn FnMut(Option<usize>, Finding),
) {
    let about = |name: &str| vec![("definition_name", definition.name.to_string()), ("relation_name", name.to_owned())];
    if relation.allowed.is_empty() {
        let message = format!("relation `{name}` must allow at least one type of subject");
        report(None, Finding::new(message, name, about(name.as_str())));
    }
    let mut seen = BTreeSet::new();
    for (index, allowed) in relation.allowed.iter().enumerate() {
        if !seen.insert(allowed) {
            let message = format!(
                "subject type `{allowed}` is allowed twice on relation `{name}` under definition `{}`",
                definition.name
            );
            let mut details = about(name.as_str());
            details.push(("allowed_relation", allowed.to_string()));
            report(Some(index), Finding::new(message, allowed, details));
        }
        let subject_type = allowed.subject.subject_type();
        if relation.attribute.is_none() && schema.is_value_type(subject_type.as_str()) {
            let message = format!("`{subject_type}` is a type of values: write `attribute {name}: {subject_type}`");
            report(Some(index), Finding::new(message, allowed, about(name.as_str())));
        } else if let Some(finding) = subject_fault(schema, wildcards, definition, name, &allowed.subject) {
            report(Some(index), finding);
        }
        if let Some(caveat) = allowed.caveat.as_ref().filter(|caveat| !schema.caveats.contains_key(*caveat)) {
            let message = match caveat.as_str() {
                // Without `use expiration`, the word `expiration` is read as the name of a caveat.
                "expiration" => "`with expiration` needs the line `use expiration` at the top of the schema".to_owned(),
                _ => format!("caveat `{caveat}` not found: relation `{name}` allows `{allowed}`"),
            };
            report(Some(index), Finding::new(message, allowed, vec![("caveat_name", caveat.to_string())]));
        }
    }
}

fn subject_fault(
    schema: &Schema,
    wildcards: &BTreeMap<RelationRef<'_>, RelationRef<'_>>,
    definition: &Definition,
    relation: &RelationName,
    subject: &AllowedSubject,
) -> Option<Finding> {
    let subject_type = subject.subject_type();
    let Some(target) = schema.definitions.get(subject_type) else {
        let message =
            format!("object definition `{subject_type}` not found: relation `{relation}` allows it as a subject");
        return Some(Finding::new(message, subject_type, vec![("definition_name", subject_type.to_string())]));
    };
    match subject {
        AllowedSubject::Direct(_) | AllowedSubject::Wildcard(_) => None,
        AllowedSubject::Userset(t, r) => {
            if !target.members.contains_key(r) {
                return Some(not_found(t, r));
            }
            if schema.attribute(t.as_str(), r.as_str()).is_some() {
                let message = format!("relation `{relation}` allows `{subject}`, but an attribute has no members");
                return Some(Finding::new(message, subject, vec![("definition_name", t.to_string())]));
            }
            // A type may refer to its own relations that allow wildcards, as in SpiceDB:
            // `member: user:* | group#member`.
            if *t == definition.name {
                return None;
            }
            let (via_type, via_relation) = wildcards.get(&(t, r))?;
            let message = format!(
                "relation `{relation}` allows `{subject}`, which includes a wildcard by way of `{via_type}#{via_relation}`: \
                 wildcards cannot be included transitively"
            );
            let details =
                vec![("definition_name", definition.name.to_string()), ("relation_name", relation.to_string())];
            Some(Finding::new(message, subject, details))
        }
    }
}

fn leaf_fault(
    wildcards: &BTreeMap<RelationRef<'_>, RelationRef<'_>>,
    definition: &Definition,
    permission: &RelationName,
    leaf: &Rewrite,
) -> Option<Finding> {
    let about = |name, value: &RelationName| {
        let definition = definition.name.to_string();
        let permission = permission.to_string();
        vec![("definition_name", definition), ("permission_name", permission), (name, value.to_string())]
    };
    match leaf {
        Rewrite::Computed(name) if !definition.members.contains_key(name) => Some(not_found(&definition.name, name)),
        Rewrite::Arrow { tupleset, .. } => match definition.members.get(tupleset) {
            None => Some(not_found(&definition.name, tupleset)),
            Some(Member::Permission(_)) => {
                let message =
                    format!("permission `{tupleset}` is on the left of an arrow: only a relation can be followed");
                Some(Finding::new(message, tupleset, about("used_permission_name", tupleset)))
            }
            Some(Member::Relation(_)) => {
                let (via_type, via_relation) = wildcards.get(&(&definition.name, tupleset))?;
                let message = format!(
                    "relation `{tupleset}` is on the left of an arrow and includes a wildcard by way of \
                     `{via_type}#{via_relation}`: a wildcard cannot be followed"
                );
                Some(Finding::new(message, tupleset, about("accessed_relation_name", tupleset)))
            }
        },
        Rewrite::Nil
        | Rewrite::Itself
        | Rewrite::Written
        | Rewrite::Computed(_)
        | Rewrite::Call(_)
        | Rewrite::Union(_)
        | Rewrite::Intersection(_)
        | Rewrite::Exclusion(..) => None,
    }
}

fn not_found(definition: &TypeName, name: &RelationName) -> Finding {
    Finding::new(
        format!("relation/permission `{name}` not found under definition `{definition}`"),
        name,
        vec![("definition_name", definition.to_string()), ("relation_or_permission_name", name.to_string())],
    )
}

/// The permission that `name` is only an alias of.
fn alias_target<'a>(definition: &'a Definition, name: &RelationName) -> Option<&'a RelationName> {
    match definition.members.get(name)? {
        Member::Relation(_) => None,
        Member::Permission(permission) => match &permission.rewrite {
            Rewrite::Computed(target) => Some(target),
            Rewrite::Nil
            | Rewrite::Itself
            | Rewrite::Written
            | Rewrite::Arrow { .. }
            | Rewrite::Call(_)
            | Rewrite::Union(_)
            | Rewrite::Intersection(_)
            | Rewrite::Exclusion(..) => None,
        },
    }
}

/// Reports aliases that form a cycle. Each permission has at most one alias target, so a walk ends at a relation or an
/// expression, at a permission from an earlier walk, or at one from the same walk: a cycle.
fn alias_circles(definition: &Definition, report: &mut dyn FnMut(SchemaViolation)) {
    const SHOWN: usize = 10;
    let mut walked: BTreeSet<&RelationName> = BTreeSet::new();
    for start in definition.members.keys() {
        let mut path: Vec<&RelationName> = Vec::new();
        let mut on_path: BTreeSet<&RelationName> = BTreeSet::new();
        let mut current = start;
        while walked.insert(current) {
            path.push(current);
            on_path.insert(current);
            match alias_target(definition, current) {
                Some(next) => current = next,
                None => break,
            }
        }
        if !on_path.contains(current) || alias_target(definition, current).is_none() {
            continue;
        }
        let circle = path.iter().skip_while(|name| **name != current);
        let details = vec![
            ("definition_name", definition.name.to_string()),
            ("permission_names", circle.clone().take(SHOWN).map(|name| name.as_str()).collect::<Vec<_>>().join(",")),
        ];
        let mut names = circle.clone().take(SHOWN).map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ");
        if circle.count() > SHOWN {
            names.push_str(", …");
        }
        report(SchemaViolation {
            definition: definition.name.clone(),
            member: current.clone(),
            part: None,
            message: format!(
                "permissions under definition `{}` only refer to each other, in a cycle: {names}",
                definition.name
            ),
            source_code: current.to_string(),
            details,
        });
    }
}
