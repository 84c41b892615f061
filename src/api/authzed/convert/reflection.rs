//! Converts the filters and the results of schema reflection between `authzed.api.v1` and the types of the services.

use quorate_convert::{from_caveat, from_definition, from_schema_change};
use quorate_core::schema::{MemberRef, Reflection, ReflectionFilter, SchemaChange};
use quorate_service::ReflectionAnswer;
use quorate_wire::authzed::v1 as wire;

use super::relationships::to_zed_token;

pub(in crate::authzed) fn to_reflection_filters(filters: Vec<wire::ReflectionSchemaFilter>) -> Vec<ReflectionFilter> {
    let filters = filters.into_iter().map(|filter| ReflectionFilter {
        definition: filter.optional_definition_name_filter,
        caveat: filter.optional_caveat_name_filter,
        relation: filter.optional_relation_name_filter,
        permission: filter.optional_permission_name_filter,
    });
    filters.collect()
}

pub(in crate::authzed) fn from_reflection(answer: ReflectionAnswer<Reflection>) -> wire::ReflectSchemaResponse {
    let Reflection { definitions, caveats } = answer.answer;
    wire::ReflectSchemaResponse {
        definitions: definitions.into_iter().map(from_definition).collect(),
        caveats: caveats.into_iter().map(from_caveat).collect(),
        read_at: Some(to_zed_token(answer.zookie)),
    }
}

/// The differences between two schemas.
pub(in crate::authzed) fn from_diff(answer: ReflectionAnswer<Vec<SchemaChange>>) -> wire::DiffSchemaResponse {
    wire::DiffSchemaResponse {
        diffs: answer.answer.into_iter().map(from_schema_change).collect(),
        read_at: Some(to_zed_token(answer.zookie)),
    }
}

/// The permissions that subjects can have.
pub(in crate::authzed) fn from_computable(
    answer: ReflectionAnswer<Vec<MemberRef>>,
) -> wire::ComputablePermissionsResponse {
    wire::ComputablePermissionsResponse {
        permissions: answer.answer.into_iter().map(reference).collect(),
        read_at: Some(to_zed_token(answer.zookie)),
    }
}

/// The relations and permissions that a permission is computed from.
pub(in crate::authzed) fn from_dependent(answer: ReflectionAnswer<Vec<MemberRef>>) -> wire::DependentRelationsResponse {
    wire::DependentRelationsResponse {
        relations: answer.answer.into_iter().map(reference).collect(),
        read_at: Some(to_zed_token(answer.zookie)),
    }
}

fn reference(member: MemberRef) -> wire::ReflectionRelationReference {
    wire::ReflectionRelationReference {
        definition_name: member.definition.into(),
        relation_name: member.name.into(),
        is_permission: member.is_permission,
    }
}
