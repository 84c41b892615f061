//! Defines and validates an *implication*, `type: A => B`: every subject that has A on an object of the type also has B
//! on it. The invariants and assumptions for the schema prover have this form.
//!
//! Each language reads the two sides in its own syntax; the rules for their names are here.

use super::error::quoted;
use super::validate::ExpressionRules;
use super::{Definition, Member, Rewrite, Schema, SchemaError};
use crate::model::TypeName;

/// A claim about each object of a type and each subject. Its sides follow the rules for permissions of that type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Implication {
    pub object_type: TypeName,
    /// The left side.
    pub premise: Rewrite,
    /// The right side.
    pub conclusion: Rewrite,
}

/// How an implication is written, for errors.
pub(super) const FORM: &str = "write it as `type: A => B`, for example `document: edit => view`";

/// The definition that the implication in `text` names.
pub(super) fn definition<'a>(schema: &'a Schema, text: &str, name: &str) -> Result<&'a Definition, SchemaError> {
    let missing = || SchemaError::type_check(text, 0, format!("there is no type {}; {FORM}", quoted(name)));
    schema.definitions.get(name).ok_or_else(missing)
}

/// Refuses the first leaf that names what the schema lacks. `offsets` are those of the leaves of both sides in `text`.
pub(super) fn check(
    schema: &Schema,
    rules: &ExpressionRules<'_>,
    text: &str,
    implication: &Implication,
    offsets: &[usize],
) -> Result<(), SchemaError> {
    let definition = definition(schema, text, implication.object_type.as_str())?;
    let leaves = implication.premise.leaves().into_iter().chain(implication.conclusion.leaves());
    for (leaf, offset) in leaves.zip(offsets) {
        let checked = rules.check(definition, leaf).and_then(|()| check_target(schema, definition, leaf));
        checked.map_err(|message| SchemaError::type_check(text, *offset, message))?;
    }
    Ok(())
}

/// A permission may have an arrow that finds nobody. In a premise, such a slip would make any claim true.
fn check_target(schema: &Schema, definition: &Definition, leaf: &Rewrite) -> Result<(), String> {
    let Rewrite::Arrow { tupleset, target, .. } = leaf else { return Ok(()) };
    let mut allowed = definition.members.get(tupleset).and_then(Member::written).into_iter().flat_map(|it| &it.allowed);
    if allowed.any(|it| schema.member(it.subject.subject_type().as_str(), target.as_str()).is_some()) {
        return Ok(());
    }
    Err(format!("no type that `{tupleset}` leads to has `{target}`: correct the name"))
}

#[cfg(test)]
mod tests {
    use crate::model::Language;
    use crate::schema::{Implication, SchemaError, openfga, spicedb};

    fn shown(read: Result<Implication, SchemaError>, language: Language) -> String {
        match read {
            Ok(it) => {
                format!("{}: {} => {}", it.object_type, it.premise.to_text(language), it.conclusion.to_text(language))
            }
            Err(error) => format!("{}: {}", error.start.column, error.message),
        }
    }

    #[test]
    fn the_sides_are_expressions_of_a_schema() {
        let text = "use attributes\nuse self\ncaveat named(word string, other string) { word == other }\n\
                    definition org/user {}\ndefinition doc {\nrelation parent: doc\nrelation owner: org/user\n\
                    attribute open: bool\nattribute title: string\npermission view = owner\n}";
        let schema = spicedb::parse(text).expect("valid");
        for (claim, expected) in [
            ("doc: owner & open=>parent.all(view) + nil", "doc: owner & open => parent.all(view) + nil"),
            ("doc: named(title, \"=>\") => view\n", "doc: named(title, \"=>\") => view"),
            ("org/user: self => nil", "org/user: self => nil"),
            ("docs: view => nil", "1: there is no type `docs`"),
            ("doc: view => edit", "14: relation/permission `edit` not found"),
            ("doc: parent->veiw => view", "6: no type that `parent` leads to has `veiw`"),
            ("doc: view->view => view", "6: permission `view` is on the left of an arrow"),
            ("doc: named(title) => view", "6: "),
            ("doc: owner - view + owner => nil", "12: `+` binds more tightly"),
            ("doc: view", "10: expected `=>`"),
            ("view => owner", "6: expected `:`"),
            ("doc: view => owner => view", "20: expected the end"),
        ] {
            let found = shown(spicedb::implications(text, &schema, &[claim]).remove(0), Language::Spicedb);
            assert!(found.starts_with(expected), "{claim}: {found}");
        }
    }

    #[test]
    fn the_arrows_of_all_claims_together_are_limited() {
        let names: Vec<String> = (0..500).map(|number| format!("type{number}")).collect();
        let types: String = names.iter().map(|name| format!("definition {name} {{ relation owner: doc }}\n")).collect();
        let text = format!("{types}definition doc {{ relation parent: {} }}", names.join(" | "));
        let claim = format!("doc: {} => nil", ["parent->owner"; 150].join(" + "));
        let read = spicedb::implications(&text, &spicedb::parse(&text).expect("valid"), &[&claim, &claim]);
        assert!(matches!(&read[..], [Ok(_), Err(error)] if error.message.contains("possible targets")));
    }

    #[test]
    fn the_sides_are_expressions_of_a_model() {
        let text =
            "model\n schema 1.1\ntype user\ntype doc\n relations\n  define parent: [doc]\n  define can-see: [user]";
        let schema = openfga::parse(text).expect("valid");
        for (claim, expected) in [
            ("doc: can-see but not can-see from parent => nil", "doc: can-see but not can-see from parent => nil"),
            ("doc: can-see=>parent or nil ", "doc: can-see => parent or nil"),
            ("doc: can-see => edit", "17: relation/permission `edit` not found"),
            ("doc: [user] => nil", "6: expected the name of a relation"),
            ("doc: can-see & parent => nil", "14: expected `or`, `and`, `but not` or `=>`"),
            ("can-see => nil", "1: write it as"),
        ] {
            let found = shown(openfga::implications(&schema, &[claim]).remove(0), Language::Openfga);
            assert!(found.starts_with(expected), "{claim}: {found}");
        }
    }
}
