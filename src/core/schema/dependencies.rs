//! Dependencies inside a schema: which relations and permissions a kind of subject can reach, and which ones a
//! permission is computed from. Found without looking at data.

use std::collections::{BTreeMap, BTreeSet};

use super::attributes::AttributeIndex;
use super::{AllowedSubject, AttributeHolder, Definition, Member, Relation, Rewrite, Schema};
use crate::model::{Error, ErrorCode, RelationName, TypeName};

/// A relation or permission of a definition.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct MemberRef {
    pub definition: TypeName,
    pub name: RelationName,
    pub is_permission: bool,
}

/// A kind of subject: a type, such as `user`, or a type with a relation or permission, such as `group#member`.
type Subject<'a> = (&'a str, Option<&'a str>);
pub(super) type TypeMember<'a> = (&'a TypeName, &'a RelationName);

/// The relations and permissions that subjects of `definition` can have, over any number of steps, sorted by name. An
/// empty `member` means the objects themselves, otherwise the subjects that have `member` on them. Only includes
/// definitions whose name begins with `definition_prefix`.
pub fn computable(
    schema: &Schema,
    definition: &str,
    member: &str,
    definition_prefix: &str,
) -> Result<Vec<MemberRef>, Error> {
    let known = known_definition(schema, definition)?;
    let start: Subject<'_> = if member.is_empty() {
        (definition, None)
    } else {
        known_member(known, member)?;
        (definition, Some(member))
    };
    let edges = Edges::of(schema);
    let mut found: BTreeSet<TypeMember<'_>> = BTreeSet::new();
    let mut open = vec![start];
    while let Some(subject) = open.pop() {
        // Every kind of subject of a type reaches a relation that allows the wildcard of this type, as in SpiceDB.
        let everybody = edges.from_type.get(subject.0).into_iter().flatten();
        // An attribute leads to the permissions that read it as `subject.name`, and so does an object that has the attribute.
        let own = schema.definitions.get(subject.0).filter(|_| !edges.from_attribute.is_empty());
        let own = own.into_iter().flat_map(|definition| &definition.members).filter(|(name, member)| {
            member.attribute().is_some() && subject.1.is_none_or(|asked| asked == name.as_str())
        });
        let readers = own.filter_map(|(name, _)| edges.from_attribute.get(name)).flatten();
        for type_member in edges.from_subject.get(&subject).into_iter().flatten().chain(everybody).chain(readers) {
            if found.insert(*type_member) {
                open.push((type_member.0.as_str(), Some(type_member.1.as_str())));
            }
        }
    }
    let is_start = |type_member: &TypeMember<'_>| (type_member.0.as_str(), Some(type_member.1.as_str())) == start;
    let wanted = found
        .into_iter()
        .filter(|type_member| !is_start(type_member) && type_member.0.as_str().starts_with(definition_prefix));
    Ok(wanted.filter_map(|type_member| member_ref(schema, type_member)).collect())
}

/// The types whose objects can have `member` (a relation or permission) of `definition`. If there are none and the
/// schema calls caveats, returns all types: a condition alone, such as a `bool` attribute, may grant the permission to
/// anybody. The types of attribute values, such as `string`, are never included.
pub fn subject_types<'a>(schema: &'a Schema, definition: &TypeName, member: &RelationName) -> Vec<&'a TypeName> {
    let all = || schema.definitions.keys().filter(|name| !schema.is_value_type(name.as_str()));
    let has_it = |subject: &&TypeName| {
        let found = computable(schema, subject.as_str(), "", definition.as_str()).unwrap_or_default();
        found.iter().any(|found| found.definition == *definition && found.name == *member)
    };
    let types: Vec<&TypeName> = all().filter(has_it).collect();
    if types.is_empty() && schema.has_calls() { all().collect() } else { types }
}

/// The relations and permissions that a subject reaches in one step.
struct Edges<'a> {
    from_subject: BTreeMap<Subject<'a>, Vec<TypeMember<'a>>>,
    from_type: BTreeMap<&'a str, Vec<TypeMember<'a>>>,
    /// By the name of an attribute of the subject.
    from_attribute: BTreeMap<&'a RelationName, Vec<TypeMember<'a>>>,
}

impl<'a> Edges<'a> {
    fn of(schema: &'a Schema) -> Self {
        let mut edges =
            Self { from_subject: BTreeMap::new(), from_type: BTreeMap::new(), from_attribute: BTreeMap::new() };
        for definition in schema.definitions.values() {
            for (name, member) in &definition.members {
                edges.add(schema, definition, name, member);
            }
        }
        edges
    }

    fn add(&mut self, schema: &'a Schema, definition: &'a Definition, name: &'a RelationName, member: &'a Member) {
        let type_member: TypeMember<'a> = (&definition.name, name);
        let mut from = |subject: Subject<'a>| self.from_subject.entry(subject).or_default().push(type_member);
        for allowed in member.written().into_iter().flat_map(|relation| &relation.allowed) {
            match &allowed.subject {
                AllowedSubject::Direct(t) => from((t.as_str(), None)),
                AllowedSubject::Userset(t, r) => from((t.as_str(), Some(r.as_str()))),
                AllowedSubject::Wildcard(t) => self.from_type.entry(t.as_str()).or_default().push(type_member),
            }
        }
        if let Member::Permission(permission) = member {
            for leaf in permission.rewrite.leaves() {
                match leaf {
                    Rewrite::Call(call) => {
                        for read in call.attributes() {
                            match read.holder {
                                AttributeHolder::Object => from((definition.name.as_str(), Some(read.name.as_str()))),
                                AttributeHolder::Subject => {
                                    self.from_attribute.entry(&read.name).or_default().push(type_member)
                                }
                            }
                        }
                    }
                    Rewrite::Itself => from((definition.name.as_str(), None)),
                    Rewrite::Computed(r) => from((definition.name.as_str(), Some(r.as_str()))),
                    Rewrite::Arrow { tupleset, target, .. } => {
                        for t in followed(schema, definition, tupleset, target) {
                            from((t.as_str(), Some(target.as_str())));
                        }
                    }
                    Rewrite::Nil
                    | Rewrite::Written
                    | Rewrite::Union(_)
                    | Rewrite::Intersection(_)
                    | Rewrite::Exclusion(..) => {}
                }
            }
        }
    }
}

/// The types on which `tupleset->target` finds `target`, each once. The limit on arrow targets in a schema bounds their
/// number.
fn followed<'a>(
    schema: &'a Schema,
    definition: &'a Definition,
    tupleset: &RelationName,
    target: &'a RelationName,
) -> BTreeSet<&'a TypeName> {
    let Some(Member::Relation(Relation { allowed, .. })) = definition.members.get(tupleset) else {
        return BTreeSet::new();
    };
    let types = allowed.iter().map(|allowed| allowed.subject.subject_type());
    types.filter(|t| schema.member(t.as_str(), target.as_str()).is_some()).collect()
}

/// The relations and permissions that the permission `name` of `definition` is computed from, over any number of steps,
/// sorted by name.
pub fn dependencies(schema: &Schema, definition: &str, name: &str) -> Result<Vec<MemberRef>, Error> {
    let known = known_definition(schema, definition)?;
    let (start, member) = known_member(known, name)?;
    if let Member::Relation(_) = member {
        let message = format!("`{name}` of definition `{definition}` is a relation; name a permission");
        return Err(Error::new(ErrorCode::NotAPermission, message).with("relationName", name));
    }
    let start: TypeMember<'_> = (&known.name, start);
    let found = met_from(schema, [start]).found;
    Ok(found
        .into_iter()
        .filter(|type_member| *type_member != start)
        .filter_map(|type_member| member_ref(schema, type_member))
        .collect())
}

/// The relations and permissions that some starts are computed from.
pub(super) struct DependencySet<'a> {
    /// The dependencies, over any number of steps. Contains a start only if it is the left side of an arrow.
    pub(super) found: BTreeSet<TypeMember<'a>>,
    /// The left sides of all arrows, even of arrows that find nothing.
    pub(super) followed: BTreeSet<TypeMember<'a>>,
}

pub(super) fn met_from<'a>(schema: &'a Schema, starts: impl IntoIterator<Item = TypeMember<'a>>) -> DependencySet<'a> {
    let mut walked: BTreeSet<TypeMember<'a>> = starts.into_iter().collect();
    let mut open: Vec<TypeMember<'a>> = walked.iter().copied().collect();
    let mut attributes = None;
    // The left sides of arrows are found, but not followed.
    let mut met = DependencySet { found: BTreeSet::new(), followed: BTreeSet::new() };
    while let Some((definition, name)) = open.pop() {
        let Some(definition) = schema.definitions.get(definition) else { continue };
        let mut next: Vec<TypeMember<'_>> = Vec::new();
        let member = definition.members.get(name);
        for allowed in member.and_then(Member::written).into_iter().flat_map(|relation| &relation.allowed) {
            match &allowed.subject {
                AllowedSubject::Direct(_) | AllowedSubject::Wildcard(_) => {}
                AllowedSubject::Userset(t, r) => next.push((t, r)),
            }
        }
        if let Some(Member::Permission(permission)) = member {
            for leaf in permission.rewrite.leaves() {
                match leaf {
                    Rewrite::Computed(name) => next.push((&definition.name, name)),
                    Rewrite::Call(call) => {
                        for read in call.attributes() {
                            match read.holder {
                                AttributeHolder::Object => next.push((&definition.name, &read.name)),
                                // A query can name a subject of any type.
                                AttributeHolder::Subject => {
                                    let attributes = attributes.get_or_insert_with(|| AttributeIndex::of(schema));
                                    next.extend(attributes.take_holders(&read.name).map(|of| (of, &read.name)));
                                }
                            }
                        }
                    }
                    Rewrite::Arrow { tupleset, target, .. } => {
                        let types = followed(schema, definition, tupleset, target);
                        met.followed.insert((&definition.name, tupleset));
                        // An arrow needs the objects that its left relation names, not the dependencies of that
                        // relation.
                        if !types.is_empty() {
                            met.found.insert((&definition.name, tupleset));
                        }
                        next.extend(types.into_iter().map(|t| (t, target)));
                    }
                    Rewrite::Nil
                    | Rewrite::Itself
                    | Rewrite::Written
                    | Rewrite::Union(_)
                    | Rewrite::Intersection(_)
                    | Rewrite::Exclusion(..) => {}
                }
            }
        }
        for type_member in next {
            if walked.insert(type_member) {
                met.found.insert(type_member);
                open.push(type_member);
            }
        }
    }
    met
}

fn member_ref(schema: &Schema, (definition, name): TypeMember<'_>) -> Option<MemberRef> {
    let is_permission = matches!(schema.member(definition.as_str(), name.as_str())?, Member::Permission(_));
    Some(MemberRef { definition: definition.clone(), name: name.clone(), is_permission })
}

/// An unknown definition is a type error here, and only here, as in SpiceDB.
pub(super) fn known_definition<'a>(schema: &'a Schema, name: &str) -> Result<&'a Definition, Error> {
    schema.definitions.get(name).ok_or_else(|| {
        Error::new(ErrorCode::SchemaType, format!("object definition `{name}` not found")).with("definition_name", name)
    })
}

pub(super) fn known_member<'a>(
    definition: &'a Definition,
    name: &str,
) -> Result<(&'a RelationName, &'a Member), Error> {
    definition.members.get_key_value(name).ok_or_else(|| {
        let message = format!("relation/permission `{name}` not found under definition `{}`", definition.name);
        Error::new(ErrorCode::UnknownRelation, message)
            .with("definition_name", &definition.name)
            .with("relation_or_permission_name", name)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::spicedb;

    const SCHEMA: &str = "use self
        definition user {}
        definition team {
            relation member: user | team#member
            permission p1p = member
        }
        definition org {
            relation admin: user | team#member
            relation parent: org
            permission view = admin + parent->view
            permission mee = self + view
            permission empty = nil
        }
        definition doc {
            relation org: org
            relation banned: user:*
            relation viewer: user | team#member | org#view
            permission see = viewer + org->view - banned
            permission arr = org.all(admin) & see
        }
        definition abc {
            relation xxx: doc#see
            permission foo = xxx
        }";

    fn shown(found: Result<Vec<MemberRef>, Error>) -> String {
        match found {
            Ok(found) => {
                let texts = found.iter().map(|it| {
                    let mark = if it.is_permission { "!" } else { "" };
                    format!("{}#{}{mark}", it.definition, it.name)
                });
                texts.collect::<Vec<_>>().join(" ")
            }
            Err(error) => format!("{:?}", error.code),
        }
    }

    /// What SpiceDB 1.54 answered for the same queries.
    #[test]
    fn computable_permissions_match_those_of_spicedb() {
        let schema = spicedb::parse(SCHEMA).expect("valid");
        let cases = [
            (
                ("user", "", ""),
                "abc#foo! abc#xxx doc#arr! doc#banned doc#see! doc#viewer org#admin org#mee! org#view! team#member team#p1p!",
            ),
            (
                ("team", "member", ""),
                "abc#foo! abc#xxx doc#arr! doc#see! doc#viewer org#admin org#mee! org#view! team#p1p!",
            ),
            (("team", "p1p", ""), ""),
            (("team", "", ""), ""),
            (("org", "admin", ""), "abc#foo! abc#xxx doc#arr! doc#see! doc#viewer org#mee! org#view!"),
            (("org", "view", ""), "abc#foo! abc#xxx doc#arr! doc#see! doc#viewer org#mee!"),
            (("org", "parent", ""), ""),
            (("org", "", ""), "doc#org org#mee! org#parent"),
            (("doc", "banned", ""), "abc#foo! abc#xxx doc#arr! doc#see!"),
            (("doc", "see", ""), "abc#foo! abc#xxx doc#arr!"),
            (("doc", "org", ""), ""),
            (("user", "", "d"), "doc#arr! doc#banned doc#see! doc#viewer"),
            (("user", "", "X"), ""),
            (("nope", "", ""), "SchemaType"),
            (("", "", ""), "SchemaType"),
            (("doc", "nope", ""), "UnknownRelation"),
            (("doc", "...", ""), "UnknownRelation"),
        ];
        for ((definition, member, prefix), expected) in cases {
            assert_eq!(
                shown(computable(&schema, definition, member, prefix)),
                expected,
                "{definition}#{member} {prefix}"
            );
        }
    }

    /// The same.
    #[test]
    fn dependencies_of_a_permission_match_those_of_spicedb() {
        let schema = spicedb::parse(SCHEMA).expect("valid");
        let cases = [
            (("team", "p1p"), "team#member"),
            (("team", "member"), "NotAPermission"),
            (("org", "view"), "org#admin org#parent team#member"),
            (("org", "mee"), "org#admin org#parent org#view! team#member"),
            (("org", "empty"), ""),
            (("doc", "see"), "doc#banned doc#org doc#viewer org#admin org#parent org#view! team#member"),
            (("doc", "arr"), "doc#banned doc#org doc#see! doc#viewer org#admin org#parent org#view! team#member"),
            (
                ("abc", "foo"),
                "abc#xxx doc#banned doc#org doc#see! doc#viewer org#admin org#parent org#view! team#member",
            ),
            (("nope", "x"), "SchemaType"),
            (("doc", "nope"), "UnknownRelation"),
            (("doc", ""), "UnknownRelation"),
        ];
        for ((definition, name), expected) in cases {
            assert_eq!(shown(dependencies(&schema, definition, name)), expected, "{definition}#{name}");
        }
    }
}
