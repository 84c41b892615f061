//! Defines the schema of the chaos tests as rules, in a few versions that differ in one permission. The reference
//! evaluator uses the rules directly, and the schema text for the cluster is generated from them.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::LazyLock;

/// How many versions there are.
pub const VERSIONS: usize = 4;
/// The only type about whose objects they differ.
pub const DIVIDED: &str = "memo";

/// The type of the values of all attributes.
pub(super) const VALUE: &str = "int";

/// The only caveat. On a relationship, `least` is stored with it, and `level` comes with a query; in a permission, both
/// are attributes.
const PREAMBLE: &str = "use expiration
use attributes

caveat enough(level int, least int) {
    level >= least
}

";

/// The expression of a permission.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rule {
    /// A relation or permission of the same object.
    Of(&'static str),
    /// The permission of an object that a relation leads to.
    Through(&'static str, &'static str),
    Any(Vec<Rule>),
    Both(Box<Rule>, Box<Rule>),
    /// The first and not the second.
    Without(Box<Rule>, Box<Rule>),
    /// This attribute of the subject is at least that attribute of the object.
    AtLeast(&'static str, &'static str),
}

/// A type of object.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Definition {
    /// Relations, each with the types that it takes, and attributes.
    pub relations: Vec<(&'static str, &'static str)>,
    pub permissions: Vec<(&'static str, Rule)>,
}

/// All types of one version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rules {
    definitions: BTreeMap<&'static str, Definition>,
}

impl Rules {
    /// This version of the schema. There are [`VERSIONS`]; higher numbers repeat them.
    pub fn version(version: usize) -> &'static Self {
        static ALL: LazyLock<[Rules; VERSIONS]> = LazyLock::new(|| std::array::from_fn(Rules::make));
        &ALL[version % VERSIONS]
    }

    fn make(version: usize) -> Self {
        use Rule::{Any, AtLeast, Both, Of, Through, Without};
        let boxed = |name| Box::new(Of(name));
        let people = "user | group#member";
        let see = match version {
            0 => Of("reader"),
            1 => Both(boxed("reader"), boxed("writer")),
            2 => Without(boxed("reader"), boxed("writer")),
            _ => Any(vec![Of("reader"), Of("writer")]),
        };
        let view = Any(vec![Of("viewer"), Of("editor"), Through("parent", "view")]);
        let define = |relations: &[(&'static str, &'static str)], permissions: Vec<(&'static str, Rule)>| Definition {
            relations: relations.to_vec(),
            permissions,
        };
        let definitions = BTreeMap::from([
            ("user", define(&[("clearance", VALUE)], vec![])),
            (
                "record",
                define(
                    &[("reader", "user"), ("level", VALUE)],
                    vec![("read", Both(boxed("reader"), Box::new(AtLeast("clearance", "level"))))],
                ),
            ),
            ("value", Definition::default()),
            ("item", Definition::default()),
            ("group", define(&[("member", people)], vec![])),
            ("folder", define(&[("viewer", people)], vec![("view", Of("viewer"))])),
            (
                "document",
                define(
                    &[("parent", "folder"), ("viewer", people), ("editor", people), ("banned", "user")],
                    vec![
                        ("edit", Without(boxed("editor"), boxed("banned"))),
                        ("view", Without(Box::new(view), boxed("banned"))),
                    ],
                ),
            ),
            ("register", define(&[("value", "value")], vec![])),
            ("seat", define(&[("holds", "item")], vec![])),
            (DIVIDED, define(&[("reader", "user"), ("writer", "user")], vec![("see", see)])),
            ("marker", define(&[("holder", "user")], vec![])),
            ("chain", define(&[("link", "item")], vec![])),
            ("team", define(&[("member", "user")], vec![])),
            ("desk", define(&[("team", "team")], vec![("use", Through("team", "member"))])),
            ("vault", define(&[("viewer", "user")], vec![("view", Of("viewer"))])),
            ("ledger", define(&[("viewer", "user")], vec![("view", Of("viewer"))])),
            ("till", define(&[("viewer", "user")], vec![("view", Of("viewer"))])),
            // Only the source writes these.
            ("badge", define(&[("holder", "user")], vec![("open", Of("holder"))])),
            ("pass", define(&[("holder", "user with expiration")], vec![("use", Of("holder"))])),
            (
                "door",
                define(
                    &[("guest", "user | user with enough"), ("barred", "user with enough")],
                    vec![("enter", Without(boxed("guest"), boxed("barred")))],
                ),
            ),
        ]);
        Self { definitions }
    }

    /// The rule of a permission; `None` for a relation.
    pub fn rule(&self, kind: &str, name: &str) -> Option<&Rule> {
        let definition = self.definitions.get(kind)?;
        definition.permissions.iter().find(|(permission, _)| *permission == name).map(|(_, rule)| rule)
    }

    /// The text for a cluster.
    pub fn text(&self) -> String {
        let mut out = PREAMBLE.to_owned();
        for (name, definition) in &self.definitions {
            // Writing to a string does not fail.
            let _ = writeln!(out, "definition {name} {{");
            for (relation, types) in &definition.relations {
                let keyword = if *types == VALUE { "attribute" } else { "relation" };
                let _ = writeln!(out, "    {keyword} {relation}: {types}");
            }
            for (permission, rule) in &definition.permissions {
                let _ = writeln!(out, "    permission {permission} = {}", expression(rule));
            }
            out.push_str("}\n\n");
        }
        out
    }
}

fn expression(rule: &Rule) -> String {
    match rule {
        Rule::Of(name) => (*name).to_owned(),
        Rule::Through(relation, permission) => format!("{relation}->{permission}"),
        Rule::Any(rules) => format!("({})", rules.iter().map(expression).collect::<Vec<_>>().join(" + ")),
        Rule::Both(left, right) => format!("({} & {})", expression(left), expression(right)),
        Rule::Without(left, right) => format!("({} - {})", expression(left), expression(right)),
        Rule::AtLeast(of_subject, of_object) => format!("enough(subject.{of_subject}, {of_object})"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schema_text_matches_the_rules() {
        let text = Rules::version(0).text();
        assert!(text.contains("    permission view = ((viewer + editor + parent->view) - banned)\n"), "{text}");
        assert!(text.contains("definition user {\n    attribute clearance: int\n}\n"), "{text}");
        assert!(Rules::version(1).text().contains("permission see = (reader & writer)"));
        assert_eq!(Rules::version(VERSIONS), Rules::version(0));
    }

    #[test]
    fn versions_differ_about_one_type_which_no_other_one_leads_to() {
        let [first, others @ ..] =
            std::array::from_fn::<_, VERSIONS, _>(|version| &Rules::version(version).definitions);
        for other in others {
            let differ = first.iter().filter(|(kind, definition)| other[**kind] != **definition);
            assert_eq!(differ.map(|(kind, _)| *kind).collect::<Vec<_>>(), [DIVIDED]);
        }
        let mut types = first.values().flat_map(|definition| &definition.relations).map(|(_, types)| types);
        assert!(!types.any(|types| types.contains(DIVIDED)));
    }
}
