//! Finds the permissions on other types that an API key can grant by writing its own types, for `quorate key list`. For
//! example, a key that may change groups also decides who may approve payments, if groups approve them. Only the schema
//! is analysed, not the data.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::model::{RelationName, TypeName, TypeRelation};
use quorate_core::schema::{Question, Schema, stored_for};

/// Permissions of one type that depend on relationships of others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct IndirectGrant {
    /// The type that the key cannot write.
    pub(super) resource_type: TypeName,
    /// Its permissions and relations that the key's writes can give or take.
    pub(super) permissions: Vec<RelationName>,
    /// The relations by which they can, like `group#member`.
    pub(super) through: BTreeSet<String>,
}

/// For each permission and relation of a schema, the relations that it is computed from.
pub(super) struct Dependencies(BTreeMap<TypeName, Vec<(RelationName, BTreeSet<StoredRelation>)>>);

type StoredRelation = (TypeName, RelationName);

impl Dependencies {
    pub(super) fn from_schema(schema: &Schema) -> Self {
        let of_member = |definition: &TypeName, member: &RelationName| {
            let question = Question { definition: definition.clone(), member: Some(member.clone()) };
            (member.clone(), stored_for(schema, &[question]).expect("the schema has what it lists"))
        };
        let all = schema.definitions.iter();
        Self(
            all.map(|(name, it)| (name.clone(), it.members.keys().map(|one| of_member(name, one)).collect())).collect(),
        )
    }

    /// Whether the schema has this type.
    pub(super) fn has(&self, name: &TypeName) -> bool {
        self.0.contains_key(name)
    }

    /// Whether the schema has this relation or permission.
    pub(super) fn has_member(&self, TypeRelation { object_type, relation }: &TypeRelation) -> bool {
        self.0.get(object_type).is_some_and(|members| members.iter().any(|(member, _)| member == relation))
    }

    /// What writes to the types `written` can grant on others: to all of their relations, or `only` to some.
    /// The right side of an exclusion counts: deleting there grants.
    pub(super) fn indirect_grants(&self, written: &[TypeName], only: Option<&[TypeRelation]>) -> Vec<IndirectGrant> {
        let is_written = |(of, relation): &&StoredRelation| match only {
            Some(only) => only.iter().any(|it| it.object_type == *of && it.relation == *relation),
            None => written.contains(of),
        };
        let mut grants = Vec::new();
        for (name, members) in self.0.iter().filter(|(name, _)| !written.contains(name)) {
            let mut permissions = Vec::new();
            let mut through = BTreeSet::new();
            for (member, stored) in members {
                let mut own = stored.iter().filter(is_written).peekable();
                if own.peek().is_some() {
                    permissions.push(member.clone());
                    through.extend(own.map(|(of, relation)| format!("{of}#{relation}")));
                }
            }
            if !permissions.is_empty() {
                permissions.sort_unstable();
                grants.push(IndirectGrant { resource_type: name.clone(), permissions, through });
            }
        }
        grants
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::schema::spicedb;

    use super::*;

    #[test]
    fn groups_arrows_and_exclusions_grant_and_a_subject_type_does_not() {
        let schema = "
            definition user {}
            definition group { relation member: user | group#member
                relation mascot: user }
            definition blocklist { relation entry: user }
            definition account { relation owner: group#member }
            definition payment { relation account: account
                relation blocked: blocklist#entry
                relation payee: user
                permission approve = account->owner - blocked }";
        let dependencies = Dependencies::from_schema(&spicedb::parse(schema).expect("valid"));
        let shown = |written: &[&str]| -> Vec<String> {
            let written: Vec<_> = written.iter().map(|name| TypeName::new(name).expect("valid")).collect();
            let grants = dependencies.indirect_grants(&written, None);
            grants.iter().map(|it| format!("{} {:?} {:?}", it.resource_type, it.permissions, it.through)).collect()
        };
        assert_eq!(shown(&["group"]), [r#"account [owner] {"group#member"}"#, r#"payment [approve] {"group#member"}"#]);
        assert_eq!(shown(&["blocklist"]), [r#"payment [approve, blocked] {"blocklist#entry"}"#]);
        assert_eq!(shown(&["user", "payment"]), [""; 0]);
    }
}
