//! Checks the type annotations of permissions in a SpiceDB schema: finds subject types that a permission can have and
//! that its annotation does not list.
//!
//! The possible types are found without looking at data: every type whose objects or wildcard can be subjects through
//! relations, permissions and arrows. As in SpiceDB, `self` adds nothing, and operators do not matter: excluded
//! subjects count like included ones.

use std::collections::{BTreeMap, BTreeSet};

use crate::model::{RelationName, TypeName, limits};
use crate::schema::validate::SchemaViolation;
use crate::schema::{AllowedSubject, Member, Relation, Rewrite, Schema};

/// The types that permissions are annotated with, as written: they need not exist.
pub(super) type Annotations = BTreeMap<(TypeName, RelationName), Vec<String>>;

/// Reports each annotation that omits a type, with the first omitted type.
pub(super) fn incomplete_annotations(
    schema: &Schema,
    annotations: &Annotations,
    report: &mut dyn FnMut(SchemaViolation),
) {
    let mut steps = limits::TYPE_CHECK_STEPS;
    for ((definition, member), types) in annotations {
        let fault = |message: String| SchemaViolation {
            definition: definition.clone(),
            member: member.clone(),
            part: None,
            message,
            source_code: member.to_string(),
            details: Vec::new(),
        };
        match left_out(schema, (definition, member), types, &mut steps) {
            Ok(None) => {}
            Ok(Some(found)) => {
                let listed = types.iter().take(8).map(|name| format!("`{name}`")).collect::<Vec<_>>().join(" | ");
                report(fault(format!(
                    "permission `{member}` of definition `{definition}` can have subjects of type `{found}`, which its \
                     annotation {listed} does not list"
                )));
            }
            Err(TooManySteps) => {
                let message = "the annotations of this schema take too long to check; annotate fewer permissions";
                report(fault(message.to_owned()));
                return;
            }
        }
    }
}

struct TooManySteps;

type Node<'a> = (&'a TypeName, &'a RelationName);

/// The first type, by name, that subjects of `start` can have and that `types` does not list.
fn left_out<'a>(
    schema: &'a Schema,
    start: Node<'a>,
    types: &[String],
    steps: &mut usize,
) -> Result<Option<&'a TypeName>, TooManySteps> {
    let known: BTreeSet<&str> = types.iter().map(String::as_str).collect();
    let mut first: Option<&TypeName> = None;
    let mut seen = BTreeSet::from([start]);
    let mut open = vec![start];
    while let Some((definition, name)) = open.pop() {
        // An unknown name contributes nothing, or is reported by the rules for all schemas.
        let Some(found) = schema.definitions.get(definition) else { continue };
        let mut next: Vec<Node<'_>> = Vec::new();
        let Some(member) = found.members.get(name) else { continue };
        if let Some(relation) = member.written() {
            for allowed in &relation.allowed {
                match &allowed.subject {
                    AllowedSubject::Direct(end) | AllowedSubject::Wildcard(end) => {
                        if !known.contains(end.as_str()) && first.is_none_or(|earlier| end < earlier) {
                            first = Some(end);
                        }
                    }
                    AllowedSubject::Userset(t, r) => next.push((t, r)),
                }
            }
            *steps = steps.checked_sub(relation.allowed.len()).ok_or(TooManySteps)?;
        }
        if let Member::Permission(permission) = member {
            for leaf in permission.rewrite.leaves() {
                match leaf {
                    Rewrite::Computed(name) => next.push((&found.name, name)),
                    Rewrite::Arrow { tupleset, target, .. } => {
                        if let Some(Member::Relation(Relation { allowed, .. })) = found.members.get(tupleset) {
                            next.extend(allowed.iter().map(|allowed| (allowed.subject.subject_type(), target)));
                        }
                    }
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
        *steps = steps.checked_sub(1 + next.len()).ok_or(TooManySteps)?;
        open.extend(next.into_iter().filter(|node| seen.insert(*node)));
    }
    Ok(first)
}
