//! Warns of parts of a valid schema that are probably mistakes, such as an arrow whose target does not exist, or `+`
//! beside `-` without parentheses.

use std::collections::BTreeSet;

use super::validate::SchemaViolation;
use super::{AllowedSubject, Definition, Member, Position, Relation, Rewrite, Schema};
use crate::model::{Language, RelationName, TypeName};
use crate::text_encoding::ellipsize;

/// The maximum number of warnings about one schema.
pub const MAX_WARNINGS: usize = 100;
/// The maximum number of types that a warning names.
const SHOWN_TYPES: usize = 5;
/// The maximum number of characters of an expression in a warning.
const SHOWN_CHARS: usize = 400;

/// A part of a valid schema that is probably a mistake.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SchemaWarning {
    pub start: Position,
    /// What is odd, and what to do about it.
    pub message: String,
}

/// A relation or permission, or a part of its expression. Each language finds it in its text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SchemaPart<'a> {
    pub definition: &'a TypeName,
    pub member: &'a RelationName,
    /// An index into [`Rewrite::leaves`]; `None` for the member as a whole.
    pub leaf: Option<usize>,
}

/// The warning about a permission whose text has `-` or `&` beside `+` without parentheses.
pub(super) fn mixed_operators(definition: &TypeName, name: &RelationName, rewrite: &Rewrite) -> String {
    let read = ellipsize(&rewrite.to_text(Language::Spicedb), SHOWN_CHARS);
    format!(
        "`{definition}#{name}` is read as `{read}`, since `+` binds more tightly than `&` and `-`; add parentheses to say \
         what is meant"
    )
}

/// Finds the parts of permissions that are probably mistakes.
pub(super) fn doubtful_parts(schema: &Schema) -> Vec<SchemaViolation> {
    let mut found = Vec::new();
    for definition in schema.definitions.values() {
        for (name, member) in &definition.members {
            let Member::Permission(permission) = member else { continue };
            let leaves = permission.rewrite.leaves();
            let named =
                |leaf: &&Rewrite| if let Rewrite::Computed(it) = leaf { relation(definition, it) } else { None };
            let subjects: BTreeSet<&str> = leaves.iter().filter_map(named).flat_map(subject_types).collect();
            for (part, leaf) in leaves.into_iter().enumerate() {
                let message = if let Rewrite::Arrow { tupleset, target, .. } = leaf {
                    arrow_without_target(schema, definition, name, tupleset, target)
                } else if let Rewrite::Computed(operand) = leaf {
                    forgotten_arrow(schema, definition, name, operand, &subjects)
                } else {
                    None
                };
                found.extend(message.map(|message| SchemaViolation {
                    definition: definition.name.clone(),
                    member: name.clone(),
                    part: Some(part),
                    message,
                    source_code: String::new(),
                    details: Vec::new(),
                }));
                if found.len() == MAX_WARNINGS {
                    return found;
                }
            }
        }
    }
    found
}

fn relation<'a>(definition: &'a Definition, name: &RelationName) -> Option<&'a Relation> {
    if let Member::Relation(relation) = definition.members.get(name)? { Some(relation) } else { None }
}

fn subject_types(relation: &Relation) -> impl Iterator<Item = &str> {
    relation.allowed.iter().map(|it| it.subject.subject_type().as_str())
}

/// An arrow whose target exists on none of the types on its left. Some types may lack it: they contribute nothing.
fn arrow_without_target(
    schema: &Schema,
    definition: &Definition,
    name: &RelationName,
    tupleset: &RelationName,
    target: &RelationName,
) -> Option<String> {
    let types: BTreeSet<&str> = subject_types(relation(definition, tupleset)?).collect();
    if types.iter().any(|of| schema.member(of, target.as_str()).is_some()) {
        return None;
    }
    let shown: Vec<String> = types.iter().take(SHOWN_TYPES).map(|of| format!("`{of}`")).collect();
    let more = if types.len() > SHOWN_TYPES { ", …" } else { "" };
    Some(format!(
        "the arrow from `{tupleset}` to `{target}` in `{}#{name}` finds nobody: `{target}` is no relation or permission of \
         {}{more}; correct the name, or define it there",
        definition.name,
        shown.join(" or "),
    ))
}

/// `view = viewer + folder` for `folder->view`: an operand that has only objects of one type, with a permission of the same
/// name, beside operands whose `subjects` have no relations at all, as users mostly have none.
fn forgotten_arrow(
    schema: &Schema,
    definition: &Definition,
    name: &RelationName,
    operand: &RelationName,
    subjects: &BTreeSet<&str>,
) -> Option<String> {
    let [only] = relation(definition, operand)?.allowed.as_slice() else { return None };
    let AllowedSubject::Direct(of) = &only.subject else { return None };
    let is_bare = |of: &&str| schema.definitions.get(*of).is_some_and(|it| it.members.is_empty());
    let is_permission = matches!(schema.member(of.as_str(), name.as_str())?, Member::Permission(_));
    (is_permission && subjects.iter().any(is_bare)).then(|| {
        format!(
            "`{operand}` in `{}#{name}` gives the permission to the `{of}` itself, and to nobody who has `{name}` on it; did \
             you mean `{operand}->{name}`?",
            definition.name
        )
    })
}

#[cfg(test)]
mod tests {
    use crate::schema::spicedb;

    fn warnings(permissions: &str) -> Vec<(usize, usize, String)> {
        let text = format!(
            "definition user {{}}\ndefinition folder {{ relation view: user }}\ndefinition doc {{\n\
             relation parent: folder | user | folder#view\n{permissions}\n}}"
        );
        let found = spicedb::warnings(&text, &spicedb::parse(&text).expect("valid"));
        found.into_iter().map(|warning| (warning.start.line, warning.start.column, warning.message)).collect()
    }

    #[test]
    fn an_arrow_needs_its_target_on_one_type() {
        assert_eq!(warnings("permission view = parent->view + parent.all(view)"), []);
        let found = warnings("permission view = parent->view - parent->veiw\npermission edit = parent.all(edit)");
        let expected = "the arrow from `parent` to `veiw` in `doc#view` finds nobody: `veiw` is no relation or permission \
                        of `folder` or `user`; correct the name, or define it there";
        assert_eq!(found[0], (5, 34, expected.to_owned()));
        assert_eq!((found.len(), found[1].0, found[1].1), (2, 6, 19), "in the order of the text");
    }

    #[test]
    fn an_arrow_that_was_forgotten_is_proposed() {
        let found = |view: &str| {
            let text = format!(
                "definition user {{}}\ndefinition ward {{ relation nurse: user\npermission view = nurse }}\n\
                 definition record {{ relation ward: ward\nrelation doctor: user\nrelation team: ward#view\n\
                 permission view = {view} }}"
            );
            spicedb::warnings(&text, &spicedb::parse(&text).expect("valid"))
        };
        let forgotten = found("doctor + ward");
        assert!(
            matches!(&forgotten[..], [one] if one.message.ends_with("did you mean `ward->view`?")),
            "{forgotten:?}"
        );
        for meant in ["doctor + ward->view", "doctor + team", "ward"] {
            assert_eq!(found(meant), [], "{meant}");
        }
    }

    #[test]
    fn a_plus_beside_another_operator_needs_parentheses() {
        let found = |expression: &str| {
            warnings(&format!(
                "permission view = {expression}\nrelation aaa: user\nrelation bbb: user\nrelation ccc: user"
            ))
        };
        for (expression, column, read) in [
            ("aaa + bbb & ccc", 29, "(aaa + bbb) & ccc"),
            ("aaa & bbb + ccc", 23, "aaa & (bbb + ccc)"),
            ("aaa - bbb + ccc", 23, "aaa - (bbb + ccc)"),
            ("aaa + bbb - ccc", 29, "(aaa + bbb) - ccc"),
            ("(aaa + bbb) - ccc - aaa + bbb", 37, "((aaa + bbb) - ccc) - (aaa + bbb)"),
            ("aaa + (bbb & (ccc) + aaa & bbb)", 30, "aaa + (bbb & (ccc + aaa) & bbb)"),
        ] {
            let found = found(expression);
            let begins = format!("`doc#view` is read as `{read}`,");
            assert!(
                matches!(&found[..], [(5, at, message)] if *at == column && message.starts_with(&begins)),
                "{found:?}"
            );
        }
        for clear in
            ["(aaa + bbb) & ccc", "aaa + (bbb - ccc)", "aaa - (bbb + ccc)", "aaa & bbb - ccc", "aaa + bbb + ccc"]
        {
            assert_eq!(found(clear), [], "{clear}");
        }
    }

    #[test]
    fn the_number_of_warnings_is_limited() {
        let many: String = (0..300).map(|number| format!("permission view{number} = parent->veiw\n")).collect();
        assert_eq!(warnings(&many).len(), super::MAX_WARNINGS);
    }
}
