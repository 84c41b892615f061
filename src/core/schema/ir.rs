//! The intermediate representation of a schema: Zanzibar's namespace configuration (Zanzibar paper, section 2.3) with
//! the operators of the schema languages.
//!
//! A [`Schema`] that a front end (the parser and compiler of one language) returns is valid: every name that a rewrite
//! refers to exists on its definition, the left side of an arrow is a relation without wildcards, no permission is only
//! an alias of itself, and no rewrite is nested more than [`REWRITE_DEPTH`](crate::model::limits::REWRITE_DEPTH) deep.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use super::{AttributeDefault, AttributeType, Call};
use crate::caveat::Caveat;
use crate::model::{CaveatName, Language, ObjectId, Qualifiers, RelationName, SubjectRef, TypeName};

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Schema {
    pub definitions: BTreeMap<TypeName, Definition>,
    pub caveats: BTreeMap<CaveatName, Arc<Caveat>>,
    /// The subjects that `type:*` stands for.
    pub everyone: WildcardSubjects,
    /// Whether relationships can exist that the schema does not allow.
    pub invalid_tuples: InvalidTuples,
    /// The answer where relationships form a cycle through an exclusion.
    pub paradox: ExclusionCycle,
    /// Comments and the order of the text.
    pub outline: SchemaLayout,
}

/// The subjects that a wildcard stands for. This depends on the language.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum WildcardSubjects {
    /// The objects of its type, and each of their usersets, as in SpiceDB.
    #[default]
    WithUsersets,
    /// The objects of its type, as in OpenFGA.
    Objects,
}

/// Whether relationships can exist that the schema does not allow. This depends on what the language requires of a new
/// schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum InvalidTuples {
    /// No: a schema that would leave such relationships is refused, as in SpiceDB.
    #[default]
    Never,
    /// Yes, and they are ignored, as in OpenFGA.
    Ignored,
}

/// The answer for a subject that has a permission only if it does not have it, since relationships form a cycle through
/// an exclusion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ExclusionCycle {
    /// An error, as in SpiceDB.
    #[default]
    Refused,
    /// The subject does not have the permission, as in OpenFGA.
    Denied,
}

/// What the text of a schema has beside its rules: comments, the order in which members are written, and features.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SchemaLayout {
    pub definitions: BTreeMap<TypeName, DefinitionLayout>,
    /// The comment before each caveat; empty for none.
    pub caveats: BTreeMap<CaveatName, String>,
    /// Whether it is a model of OpenFGA, whose messages say *type*, *condition* and *tuple*.
    pub is_model: bool,
    /// Whether the text says `use attributes`, without which it has no attributes and no calls.
    pub uses_attributes: bool,
    /// Whether the text has a default, also in an unused partial, or a permission asks `has`.
    pub uses_defaults: bool,
}

/// The outline of one definition.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DefinitionLayout {
    /// The comment before it; empty for none. With its slashes or stars, as reflection shows it.
    pub comment: String,
    /// Its members with their comments, in the order of the text. Members of a partial stand where the partial is
    /// named.
    pub members: Vec<(RelationName, String)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Definition {
    pub name: TypeName,
    /// Relations and permissions share one name space.
    pub members: BTreeMap<RelationName, Member>,
}

/// A relation or permission of a definition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Member {
    /// Tuples are written to it.
    Relation(Relation),
    /// Computed from other members and, in some languages, also from its own tuples.
    Permission(Permission),
}

/// A relation and the subjects that it allows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Relation {
    /// Allowed subjects, in the order of the text.
    pub allowed: Vec<TypeRestriction>,
    /// Its type, if it is an attribute. It then allows the values of that type and nothing else.
    pub attribute: Option<AttributeType>,
    /// The default that an attribute declares.
    pub default: Option<AttributeDefault>,
}

/// A kind of subject that a relation allows, and the traits (caveat, expiration) that its tuples must have: no more and
/// no fewer.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TypeRestriction {
    pub subject: AllowedSubject,
    /// The caveat that a tuple must name.
    pub caveat: Option<CaveatName>,
    /// Whether a tuple must have an expiration.
    pub expires: bool,
}

/// One kind of subject that a relation allows.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum AllowedSubject {
    /// `type`: an object itself.
    Direct(TypeName),
    /// `type:*`: every object of the type.
    Wildcard(TypeName),
    /// `type#relation`: the members of a relation or permission.
    Userset(TypeName, RelationName),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Permission {
    pub rewrite: Rewrite,
    /// The subjects that its own tuples may name; `None` if it cannot have tuples. [`Rewrite::Written`] refers to them.
    pub written: Option<Relation>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rewrite {
    /// `nil`: nobody.
    Nil,
    /// `self`: the object itself, as a subject without a relation.
    Itself,
    /// The subjects of tuples that are written to the permission itself. Only if [`Permission::written`] is set.
    Written,
    /// A relation or permission of the same object.
    Computed(RelationName),
    /// `tupleset->target`: `target` on the objects that `tupleset` names.
    Arrow {
        /// The relation to follow; never a permission.
        tupleset: RelationName,
        /// The relation or permission of the objects that `tupleset` names. Types that lack it contribute nothing.
        target: RelationName,
        /// Whether one object suffices or all must agree.
        kind: ArrowKind,
    },
    /// Every subject for which attributes say so.
    Call(Box<Call>),
    /// `a + b`. Never fewer than two operands.
    Union(Vec<Rewrite>),
    /// `a & b`. Never fewer than two operands.
    Intersection(Vec<Rewrite>),
    /// `a - b`.
    Exclusion(Box<Rewrite>, Box<Rewrite>),
}

/// How many of the objects on an arrow's left side must agree.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ArrowKind {
    /// `->` and `.any(…)`: one.
    Any,
    /// `.all(…)`: all, and there is at least one.
    All,
}

impl Rewrite {
    /// The rule as `language` writes it. Types that can be written to a relation are omitted: `[…]`.
    pub fn to_text(&self, language: Language) -> String {
        let is_spicedb = match language {
            Language::Spicedb => true,
            Language::Openfga => false,
        };
        let inner = |part: &Self| match part {
            Self::Union(_) | Self::Intersection(_) | Self::Exclusion(..) => format!("({})", part.to_text(language)),
            Self::Nil | Self::Itself | Self::Written | Self::Computed(_) | Self::Arrow { .. } | Self::Call(_) => {
                part.to_text(language)
            }
        };
        let joined = |parts: &[Self], operator: &str| parts.iter().map(inner).collect::<Vec<_>>().join(operator);
        match self {
            Self::Nil => "nil".to_owned(),
            Self::Itself => "self".to_owned(),
            Self::Written => "[…]".to_owned(),
            Self::Computed(name) => name.to_string(),
            Self::Call(call) => call.to_string(),
            Self::Arrow { tupleset, target, .. } if !is_spicedb => format!("{target} from {tupleset}"),
            Self::Arrow { tupleset, target, kind: ArrowKind::Any } => format!("{tupleset}->{target}"),
            Self::Arrow { tupleset, target, kind: ArrowKind::All } => format!("{tupleset}.all({target})"),
            Self::Union(parts) => joined(parts, if is_spicedb { " + " } else { " or " }),
            Self::Intersection(parts) => joined(parts, if is_spicedb { " & " } else { " and " }),
            Self::Exclusion(base, removed) => {
                format!("{}{}{}", inner(base), if is_spicedb { " - " } else { " but not " }, inner(removed))
            }
        }
    }
}

impl Relation {
    /// A relation that is not an attribute.
    pub fn of(allowed: Vec<TypeRestriction>) -> Self {
        Self { allowed, attribute: None, default: None }
    }

    /// Whether the relation allows this kind of subject, with any traits.
    pub fn allows(&self, kind: &AllowedSubject) -> bool {
        self.allowed.iter().any(|allowed| allowed.subject == *kind)
    }

    /// Whether the relation allows this kind of subject with exactly these traits.
    pub fn allows_exactly(&self, allowed: &TypeRestriction) -> bool {
        self.allowed.contains(allowed)
    }
}

impl Member {
    /// The subjects that its tuples may name; `None` if it cannot have tuples.
    pub fn written(&self) -> Option<&Relation> {
        match self {
            Self::Relation(relation) => Some(relation),
            Self::Permission(permission) => permission.written.as_ref(),
        }
    }
}

impl Permission {
    /// A permission that is computed only from other members.
    pub fn computed(rewrite: Rewrite) -> Self {
        Self { rewrite, written: None }
    }
}

impl Schema {
    pub fn member(&self, object_type: &str, name: &str) -> Option<&Member> {
        self.definitions.get(object_type)?.members.get(name)
    }

    /// The permissions that can be written to, each with what it accepts.
    pub(crate) fn written_permissions(&self) -> impl Iterator<Item = (&Definition, &RelationName, &Relation)> {
        self.definitions.values().flat_map(|definition| {
            definition.members.iter().filter_map(move |(name, member)| match member {
                Member::Relation(_) => None,
                Member::Permission(permission) => Some((definition, name, permission.written.as_ref()?)),
            })
        })
    }
}

impl TypeRestriction {
    /// Whether a tuple with this subject and these qualifiers is of this kind. Compares text, so that a row costs no
    /// allocation.
    pub fn covers(
        &self,
        subject_type: &str,
        subject_id: &str,
        subject_relation: Option<&str>,
        qualifiers: &Qualifiers,
    ) -> bool {
        let is_wildcard = subject_id == ObjectId::WILDCARD;
        let kind_fits = self.subject.subject_type().as_str() == subject_type
            && match &self.subject {
                AllowedSubject::Direct(_) => subject_relation.is_none() && !is_wildcard,
                AllowedSubject::Wildcard(_) => subject_relation.is_none() && is_wildcard,
                AllowedSubject::Userset(_, relation) => subject_relation == Some(relation.as_str()) && !is_wildcard,
            };
        let caveat = qualifiers.caveat.as_ref().map(|caveat| caveat.name.as_str());
        kind_fits
            && caveat == self.caveat.as_ref().map(CaveatName::as_str)
            && self.expires == qualifiers.expires_at.is_some()
    }

    /// `subject` without traits.
    pub fn plain(subject: AllowedSubject) -> Self {
        Self { subject, caveat: None, expires: false }
    }
}

/// As in the text of a schema: `type#relation with caveat and expiration`.
impl fmt::Display for TypeRestriction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.subject.fmt(f)?;
        match (&self.caveat, self.expires) {
            (None, false) => Ok(()),
            (None, true) => f.write_str(" with expiration"),
            (Some(caveat), false) => write!(f, " with {caveat}"),
            (Some(caveat), true) => write!(f, " with {caveat} and expiration"),
        }
    }
}

impl AllowedSubject {
    /// The kind of `subject`; `None` for a wildcard with a relation, which is not valid.
    pub fn of(subject: &SubjectRef) -> Option<Self> {
        let subject_type = subject.object.object_type.clone();
        match (&subject.relation, subject.is_wildcard()) {
            (None, false) => Some(Self::Direct(subject_type)),
            (None, true) => Some(Self::Wildcard(subject_type)),
            (Some(relation), false) => Some(Self::Userset(subject_type, relation.clone())),
            (Some(_), true) => None,
        }
    }

    pub fn subject_type(&self) -> &TypeName {
        match self {
            Self::Direct(name) | Self::Wildcard(name) | Self::Userset(name, _) => name,
        }
    }
}

/// As in the text of a schema: `type`, `type:*` or `type#relation`.
impl fmt::Display for AllowedSubject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Direct(name) => name.fmt(f),
            Self::Wildcard(name) => write!(f, "{name}:*"),
            Self::Userset(name, relation) => write!(f, "{name}#{relation}"),
        }
    }
}

impl Rewrite {
    /// The parts that refer to something or are `nil`, from left to right.
    pub fn leaves(&self) -> Vec<&Self> {
        let mut leaves = Vec::new();
        let mut open = vec![self];
        while let Some(next) = open.pop() {
            match next {
                Self::Nil | Self::Itself | Self::Written | Self::Computed(_) | Self::Arrow { .. } | Self::Call(_) => {
                    leaves.push(next)
                }
                Self::Union(operands) | Self::Intersection(operands) => open.extend(operands.iter().rev()),
                Self::Exclusion(base, removed) => open.extend([removed.as_ref(), base.as_ref()]),
            }
        }
        leaves
    }
}
