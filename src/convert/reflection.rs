//! Converts the parts of a schema, and changes to them, to the protobuf messages of schema reflection and schema diffs.

use quorate_core::model::Language;
use quorate_core::schema::{
    AllowedSubject, CaveatShape, DefinitionShape, ParameterShape, PermissionShape, RelationShape, SchemaChange,
    TypeRestriction,
};
use quorate_wire::authzed::v1 as wire;
use quorate_wire::authzed::v1::reflection_schema_diff::Diff;
use quorate_wire::authzed::v1::reflection_type_reference::Typeref;
use quorate_wire::quorate::v1::PlannedChange;

/// The message for a change to a schema in this language.
pub fn from_planned(change: SchemaChange, language: Language) -> PlannedChange {
    let mut previous_expression = String::new();
    let mut expression = String::new();
    if let SchemaChange::PermissionExpressionChanged { previous, current, .. } = &change {
        (previous_expression, expression) = (previous.to_text(language), current.to_text(language));
    }
    if let SchemaChange::CaveatExpressionChanged { caveat, previous } = &change {
        (previous_expression, expression) = (previous.clone(), caveat.expression.clone());
    }
    let subject_type = match &change {
        SchemaChange::SubjectTypeAdded(of, allowed) | SchemaChange::SubjectTypeRemoved(of, allowed) => {
            match (of.attribute, &of.default) {
                (Some(attribute), Some(default)) => format!("{attribute} = {default}"),
                (Some(attribute), None) => attribute.to_string(),
                (None, _) => allowed.to_string(),
            }
        }
        SchemaChange::DefinitionAdded(_)
        | SchemaChange::DefinitionRemoved(_)
        | SchemaChange::DefinitionCommentChanged(_)
        | SchemaChange::RelationAdded(_)
        | SchemaChange::RelationRemoved(_)
        | SchemaChange::RelationCommentChanged(_)
        | SchemaChange::PermissionAdded(_)
        | SchemaChange::PermissionRemoved(_)
        | SchemaChange::PermissionCommentChanged(_)
        | SchemaChange::PermissionExpressionChanged { .. }
        | SchemaChange::CaveatAdded(_)
        | SchemaChange::CaveatRemoved(_)
        | SchemaChange::CaveatCommentChanged(_)
        | SchemaChange::CaveatExpressionChanged { .. }
        | SchemaChange::ParameterAdded(_)
        | SchemaChange::ParameterRemoved(_)
        | SchemaChange::ParameterTypeChanged { .. } => String::new(),
    };
    PlannedChange { change: Some(from_schema_change(change)), subject_type, previous_expression, expression }
}

pub fn from_schema_change(change: SchemaChange) -> wire::ReflectionSchemaDiff {
    let diff = match change {
        SchemaChange::DefinitionAdded(it) => Diff::DefinitionAdded(from_definition(it)),
        SchemaChange::DefinitionRemoved(it) => Diff::DefinitionRemoved(from_definition(it)),
        SchemaChange::DefinitionCommentChanged(it) => Diff::DefinitionDocCommentChanged(from_definition(it)),
        SchemaChange::RelationAdded(it) => Diff::RelationAdded(relation(it)),
        SchemaChange::RelationRemoved(it) => Diff::RelationRemoved(relation(it)),
        SchemaChange::RelationCommentChanged(it) => Diff::RelationDocCommentChanged(relation(it)),
        SchemaChange::SubjectTypeAdded(it, allowed) => Diff::RelationSubjectTypeAdded(subject_type_change(it, allowed)),
        SchemaChange::SubjectTypeRemoved(it, allowed) => {
            Diff::RelationSubjectTypeRemoved(subject_type_change(it, allowed))
        }
        SchemaChange::PermissionAdded(it) => Diff::PermissionAdded(permission(it)),
        SchemaChange::PermissionRemoved(it) => Diff::PermissionRemoved(permission(it)),
        SchemaChange::PermissionCommentChanged(it) => Diff::PermissionDocCommentChanged(permission(it)),
        SchemaChange::PermissionExpressionChanged { permission: it, .. } => Diff::PermissionExprChanged(permission(it)),
        SchemaChange::CaveatAdded(it) => Diff::CaveatAdded(from_caveat(it)),
        SchemaChange::CaveatRemoved(it) => Diff::CaveatRemoved(from_caveat(it)),
        SchemaChange::CaveatCommentChanged(it) => Diff::CaveatDocCommentChanged(from_caveat(it)),
        SchemaChange::CaveatExpressionChanged { caveat: it, .. } => Diff::CaveatExprChanged(from_caveat(it)),
        SchemaChange::ParameterAdded(it) => Diff::CaveatParameterAdded(parameter(it)),
        SchemaChange::ParameterRemoved(it) => Diff::CaveatParameterRemoved(parameter(it)),
        SchemaChange::ParameterTypeChanged { parameter: it, previous_type } => {
            let parameter = Some(parameter(it));
            Diff::CaveatParameterTypeChanged(wire::ReflectionCaveatParameterTypeChange { parameter, previous_type })
        }
    };
    wire::ReflectionSchemaDiff { diff: Some(diff) }
}

fn subject_type_change(it: RelationShape, allowed: TypeRestriction) -> wire::ReflectionRelationSubjectTypeChange {
    wire::ReflectionRelationSubjectTypeChange {
        relation: Some(relation(it)),
        changed_subject_type: Some(type_reference(allowed)),
    }
}

/// A definition, with its relations and permissions.
pub fn from_definition(it: DefinitionShape) -> wire::ReflectionDefinition {
    wire::ReflectionDefinition {
        name: it.name,
        comment: it.comment,
        relations: it.relations.into_iter().map(relation).collect(),
        permissions: it.permissions.into_iter().map(permission).collect(),
    }
}

fn relation(it: RelationShape) -> wire::ReflectionRelation {
    wire::ReflectionRelation {
        name: it.name,
        comment: it.comment,
        parent_definition_name: it.definition,
        subject_types: it.subject_types.into_iter().map(type_reference).collect(),
    }
}

fn permission(it: PermissionShape) -> wire::ReflectionPermission {
    wire::ReflectionPermission { name: it.name, comment: it.comment, parent_definition_name: it.definition }
}

pub fn from_caveat(it: CaveatShape) -> wire::ReflectionCaveat {
    wire::ReflectionCaveat {
        name: it.name,
        comment: it.comment,
        parameters: it.parameters.into_iter().map(parameter).collect(),
        expression: it.expression,
    }
}

fn parameter(it: ParameterShape) -> wire::ReflectionCaveatParameter {
    wire::ReflectionCaveatParameter { name: it.name, r#type: it.type_text, parent_caveat_name: it.caveat }
}

/// Converts a type reference. The message has no field for expiration.
fn type_reference(allowed: TypeRestriction) -> wire::ReflectionTypeReference {
    let (subject_type, typeref) = match allowed.subject {
        // SpiceDB returns `false` here, and clients recognize the case by the field that is set.
        AllowedSubject::Direct(t) => (t, Typeref::IsTerminalSubject(false)),
        AllowedSubject::Userset(t, r) => (t, Typeref::OptionalRelationName(r.into())),
        AllowedSubject::Wildcard(t) => (t, Typeref::IsPublicWildcard(true)),
    };
    wire::ReflectionTypeReference {
        subject_definition_name: subject_type.into(),
        optional_caveat_name: allowed.caveat.map(String::from).unwrap_or_default(),
        typeref: Some(typeref),
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::schema::{diff, reflect, spicedb};

    use super::*;

    #[test]
    fn each_kind_of_subject_type_sets_its_own_field() {
        let text = "use expiration\ncaveat odd(num int) { num == 1 }\ndefinition user {\n relation own: user | user:* with odd | \
                    user#own with odd and expiration | user with expiration\n}";
        let schema = spicedb::parse(text).expect("valid");
        let reflection = reflect(&schema, &[]).expect("no filter");
        let definition = from_definition(reflection.definitions.into_iter().next().expect("one"));
        let types: Vec<_> = definition.relations[0]
            .subject_types
            .iter()
            .map(|it| (it.optional_caveat_name.as_str(), it.typeref.clone().expect("set")))
            .collect();
        let expected = [
            ("", Typeref::IsTerminalSubject(false)),
            ("odd", Typeref::IsPublicWildcard(true)),
            ("odd", Typeref::OptionalRelationName("own".to_owned())),
            ("", Typeref::IsTerminalSubject(false)),
        ];
        assert_eq!(types, expected);
    }

    #[test]
    fn a_changed_subject_type_is_reported_with_its_traits() {
        let schema = |types: &str| {
            let text = format!("use expiration definition user {{}} definition vault {{ relation keeper: {types} }}");
            spicedb::parse(&text).expect("valid")
        };
        let old = schema("user | user with expiration");
        let new = schema("user | user:*");
        let changes = diff(&old, &new).expect("few").into_iter().map(|change| from_planned(change, Language::Spicedb));
        let mut told: Vec<_> = changes.map(|planned| (planned.change.is_some(), planned.subject_type)).collect();
        told.sort();
        assert_eq!(told, [(true, "user with expiration".to_owned()), (true, "user:*".to_owned())]);
    }
}
