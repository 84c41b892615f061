//! Schema reflection: describes a schema's definitions and caveats in the structures (*shapes*) that clients receive.
//!
//! Definitions and caveats are in the order of their names, members in the order of the text, as in SpiceDB.

use super::{AttributeDefault, AttributeType, Definition, Member, Relation, Schema, TypeRestriction};
use crate::caveat::{Caveat, ParameterType};
use crate::model::{Error, ErrorCode};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DefinitionShape {
    pub name: String,
    /// The comment before it, with its slashes or stars; empty for none. The same for other comments.
    pub comment: String,
    pub relations: Vec<RelationShape>,
    pub permissions: Vec<PermissionShape>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RelationShape {
    pub name: String,
    pub comment: String,
    /// The definition that it is part of.
    pub definition: String,
    /// The subject types that it allows, in the order of the text.
    pub subject_types: Vec<TypeRestriction>,
    pub attribute: Option<AttributeType>,
    /// The default that an attribute declares.
    pub default: Option<AttributeDefault>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PermissionShape {
    pub name: String,
    pub comment: String,
    /// The definition that it is part of.
    pub definition: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CaveatShape {
    pub name: String,
    pub comment: String,
    /// Its parameters in the order of their names.
    pub parameters: Vec<ParameterShape>,
    /// Its expression in canonical form.
    pub expression: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ParameterShape {
    pub name: String,
    /// Its type, as in the text of a schema.
    pub type_text: String,
    /// The caveat that it is part of.
    pub caveat: String,
}

/// Selects parts of a schema. Each field is the beginning of a name; an empty field selects nothing.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReflectionFilter {
    /// Selects definitions. Excludes `caveat`.
    pub definition: String,
    /// Selects caveats.
    pub caveat: String,
    /// Selects relations of the definitions that `definition` selects. Excludes `permission`.
    pub relation: String,
    /// Selects permissions of the definitions that `definition` selects.
    pub permission: String,
}

/// A schema, or a part of it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Reflection {
    pub definitions: Vec<DefinitionShape>,
    pub caveats: Vec<CaveatShape>,
}

/// The parts of `schema` that any of the filters selects; everything if there are no filters.
///
/// As in SpiceDB, no definitions are shown if no filter selects definitions, and the same for caveats. Relations of a
/// shown definition are only left out if some filter selects relations, and permissions if some filter selects
/// permissions.
pub fn reflect(schema: &Schema, filters: &[ReflectionFilter]) -> Result<Reflection, Error> {
    filters.iter().try_for_each(ReflectionFilter::check)?;
    let shows = |asks: fn(&ReflectionFilter) -> &str, name: &str| {
        filters.is_empty() || filters.iter().map(asks).any(|asked| !asked.is_empty() && name.starts_with(asked))
    };
    let definitions = schema.definitions.values().filter(|it| shows(|filter| &filter.definition, it.name.as_str()));
    let caveats = schema.caveats.values().filter(|it| shows(|filter| &filter.caveat, it.name().as_str()));
    Ok(Reflection {
        definitions: definitions.map(|definition| narrowed(definition_shape(schema, definition), filters)).collect(),
        caveats: caveats.map(|caveat| caveat_shape(schema, caveat)).collect(),
    })
}

impl ReflectionFilter {
    fn check(&self) -> Result<(), Error> {
        let definition = !self.definition.is_empty();
        let relation = !self.relation.is_empty();
        let problem = if definition && !self.caveat.is_empty() {
            "it names definitions and caveats; use two filters"
        } else if relation && !definition {
            "it names a relation without its definition; add the definition"
        } else if relation && !self.permission.is_empty() {
            "it names relations and permissions; use two filters"
        } else if !self.permission.is_empty() && !definition {
            "it names a permission without its definition; add the definition"
        } else {
            return Ok(());
        };
        let message = format!("the reflection filter is not valid: {problem}");
        Err(Error::new(ErrorCode::InvalidFilter, message).with("filter", self.shown()))
    }

    fn shown(&self) -> String {
        let parts = [
            ("optional_definition_name_filter", &self.definition),
            ("optional_caveat_name_filter", &self.caveat),
            ("optional_relation_name_filter", &self.relation),
            ("optional_permission_name_filter", &self.permission),
        ];
        let given = parts.into_iter().filter(|(_, asked)| !asked.is_empty());
        given.map(|(name, asked)| format!("{name}:{asked:?}")).collect::<Vec<_>>().join(" ")
    }
}

/// Removes relations that no filter selects, if any filter selects relations. The same for permissions.
fn narrowed(mut shape: DefinitionShape, filters: &[ReflectionFilter]) -> DefinitionShape {
    let keeps = |asks: fn(&ReflectionFilter) -> &str, name: &str| {
        let mut asking = filters.iter().filter(|filter| !asks(filter).is_empty()).peekable();
        asking.peek().is_none()
            || asking.any(|filter| name.starts_with(asks(filter)) && shape.name.starts_with(&filter.definition))
    };
    let relations = std::mem::take(&mut shape.relations);
    let permissions = std::mem::take(&mut shape.permissions);
    let relations = relations.into_iter().filter(|it| keeps(|filter| &filter.relation, &it.name)).collect();
    let permissions = permissions.into_iter().filter(|it| keeps(|filter| &filter.permission, &it.name)).collect();
    DefinitionShape { relations, permissions, ..shape }
}

/// The members of a definition in the order of the text, each with its comment. Sorted by name and without comments if
/// the schema was not made from a text.
fn members<'a>(schema: &'a Schema, definition: &'a Definition) -> Vec<(&'a str, &'a str, &'a Member)> {
    match schema.outline.definitions.get(&definition.name) {
        Some(outline) => {
            let known = outline
                .members
                .iter()
                .filter_map(|(name, comment)| Some((name.as_str(), comment.as_str(), definition.members.get(name)?)));
            known.collect()
        }
        None => definition.members.iter().map(|(name, member)| (name.as_str(), "", member)).collect(),
    }
}

pub(super) fn definition_shape(schema: &Schema, definition: &Definition) -> DefinitionShape {
    let mut relations = Vec::new();
    let mut permissions = Vec::new();
    for (name, comment, member) in members(schema, definition) {
        match member_shape(definition.name.as_str(), name, comment, member) {
            MemberShape::Relation(relation) => relations.push(relation),
            MemberShape::Permission(permission) => permissions.push(permission),
        }
    }
    let comment = schema.outline.definitions.get(&definition.name).map_or("", |outline| outline.comment.as_str());
    DefinitionShape { name: definition.name.to_string(), comment: comment.to_owned(), relations, permissions }
}

pub(super) enum MemberShape {
    Relation(RelationShape),
    Permission(PermissionShape),
}

pub(super) fn member_shape(definition: &str, name: &str, comment: &str, member: &Member) -> MemberShape {
    let name = name.to_owned();
    let comment = comment.to_owned();
    let definition = definition.to_owned();
    match member {
        Member::Relation(relation) => {
            let subject_types = relation.allowed.clone();
            MemberShape::Relation(RelationShape {
                name,
                comment,
                definition,
                subject_types,
                attribute: relation.attribute,
                default: relation.default.clone(),
            })
        }
        Member::Permission(_) => MemberShape::Permission(PermissionShape { name, comment, definition }),
    }
}

/// The subject types that can be written to `name`, a relation or a permission.
pub(super) fn written_shape(definition: &str, name: &str, comment: &str, written: &Relation) -> RelationShape {
    let name = name.to_owned();
    let comment = comment.to_owned();
    let definition = definition.to_owned();
    let Relation { allowed: subject_types, attribute, default } = written.clone();
    RelationShape { name, comment, definition, subject_types, attribute, default }
}

pub(super) fn caveat_shape(schema: &Schema, caveat: &Caveat) -> CaveatShape {
    let parameters = caveat.parameters().iter().map(|(name, of)| parameter_shape(caveat, name, of));
    CaveatShape {
        name: caveat.name().to_string(),
        comment: schema.outline.caveats.get(caveat.name()).cloned().unwrap_or_default(),
        parameters: parameters.collect(),
        expression: caveat.canonical_expression(),
    }
}

pub(super) fn parameter_shape(caveat: &Caveat, name: &str, of: &ParameterType) -> ParameterShape {
    ParameterShape { name: name.to_owned(), type_text: of.to_string(), caveat: caveat.name().to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::spicedb;

    const SCHEMA: &str = "use expiration
        // License
        caveat odd(num int, list_ list<string>) {
            num % 2 == 1   && 'a' in list_   // comment
        }
        // user doc
        definition user {}
        definition team { relation member: user | team#member
        }
        definition doc {
            /* zz */
            // second
            relation zed: user with odd | user:* | team#member with odd and expiration
            relation abc: team
            // the view
            permission view = zed + abc->member
            permission all = abc.all(member) - zed
            relation late: user
        }";

    fn shown(filters: &[ReflectionFilter]) -> Result<String, Error> {
        let schema = spicedb::parse(SCHEMA).expect("valid");
        let reflection = reflect(&schema, filters)?;
        let definitions = reflection.definitions.into_iter().map(|it| {
            let relations: Vec<_> = it.relations.into_iter().map(|it| it.name).collect();
            let permissions: Vec<_> = it.permissions.into_iter().map(|it| it.name).collect();
            format!("{}({}/{})", it.name, relations.join(","), permissions.join(","))
        });
        let caveats = reflection.caveats.into_iter().map(|it| it.name);
        Ok(definitions.chain(caveats).collect::<Vec<_>>().join(" "))
    }

    fn filter(definition: &str, caveat: &str, relation: &str, permission: &str) -> ReflectionFilter {
        let [definition, caveat, relation, permission] = [definition, caveat, relation, permission].map(str::to_owned);
        ReflectionFilter { definition, caveat, relation, permission }
    }

    #[test]
    fn reflection_matches_that_of_spicedb() {
        let schema = spicedb::parse(SCHEMA).expect("valid");
        let Reflection { definitions, caveats } = reflect(&schema, &[]).expect("no filter");
        let names: Vec<_> = definitions.iter().map(|it| it.name.as_str()).collect();
        assert_eq!(names, ["doc", "team", "user"]);
        assert_eq!((definitions[2].comment.as_str(), definitions[1].comment.as_str()), ("// user doc", ""));
        let zed = &definitions[0].relations[0];
        assert_eq!((zed.comment.as_str(), zed.definition.as_str()), ("/* zz */\n// second", "doc"));
        let allowed: Vec<_> = zed.subject_types.iter().map(ToString::to_string).collect();
        assert_eq!(allowed, ["user with odd", "user:*", "team#member with odd and expiration"]);
        assert_eq!(definitions[0].permissions[0].comment, "// the view");
        assert_eq!(caveats[0].comment, "// License");
        assert_eq!(caveats[0].expression, "num % 2 == 1 && \"a\" in list_");
        let parameters: Vec<_> =
            caveats[0].parameters.iter().map(|it| format!("{} {}", it.name, it.type_text)).collect();
        assert_eq!(parameters, ["list_ list<string>", "num int"]);
    }

    #[test]
    fn filters_are_beginnings_of_which_one_suffices() {
        let doc = "doc(zed,abc,late/view,all)";
        let cases = [
            (vec![], format!("{doc} team(member/) user(/) odd")),
            (vec![filter("doc", "", "", "")], doc.to_owned()),
            (vec![filter("d", "", "", ""), filter("", "o", "", "")], format!("{doc} odd")),
            (vec![filter("", "o", "", "")], "odd".to_owned()),
            (vec![filter("doc", "", "z", "")], "doc(zed/view,all)".to_owned()),
            (vec![filter("doc", "", "", "v")], "doc(zed,abc,late/view)".to_owned()),
            (
                vec![filter("doc", "", "", "v"), filter("team", "", "", "")],
                "doc(zed,abc,late/view) team(member/)".to_owned(),
            ),
            (vec![filter("", "", "", "")], String::new()),
            (vec![filter("D", "", "", "")], String::new()),
        ];
        for (filters, expected) in cases {
            assert_eq!(shown(&filters).expect("valid"), expected, "{filters:?}");
        }
    }

    #[test]
    fn filters_that_ask_for_two_things_or_for_parts_of_nothing_are_refused() {
        for refused in [
            filter("doc", "odd", "", ""),
            filter("", "", "z", ""),
            filter("", "", "", "v"),
            filter("doc", "", "z", "v"),
            filter("", "odd", "z", ""),
        ] {
            let error = shown(&[filter("doc", "", "", ""), refused.clone()]).expect_err("refused");
            assert_eq!(error.code, ErrorCode::InvalidFilter, "{refused:?}");
        }
        let error = shown(&[filter("doc", "odd", "", "")]).expect_err("refused");
        let expected = r#"optional_definition_name_filter:"doc" optional_caveat_name_filter:"odd""#;
        assert_eq!(error.details, [("filter", expected.to_owned())]);
    }
}
