//! Numbers the building blocks of the prover's formulas: *labels* (kinds of relationships) and *atoms* (facts about an
//! object or the subject, such as "the attribute is stored").
//!
//! Example: `relation viewer: user | user with on_site` gives three labels: without a caveat, with `on_site` true for
//! the request, and with `on_site` false.
//!
//! Both schemas use one vocabulary. Soundness rests on one rule: two things get the same number only if they have the same
//! value in every state of the data. Things with different numbers are taken to be independent, which can only lose proofs.

use quorate_core::caveat::ValueType;
use quorate_core::model::{CaveatName, ObjectId, RelationName, TypeName};
use quorate_core::schema::{AttributeHolder, TypeRestriction};

use crate::interner::Interner;

/// Which of two schemas is meant: 0 or 1.
pub(crate) type Side = usize;

/// Groups of subjects, in the order in which people would like to see them in an example.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Tier {
    Objects,
    /// Usersets that a relation of either schema accepts.
    AcceptedUsersets,
    OtherUsersets,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct LabelId(u32);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct AtomId(u32);

/// A kind of relationship, as one request sees it. Each stored relationship has one label, or has expired and is absent.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Label {
    pub(crate) object_type: TypeName,
    pub(crate) relation: RelationName,
    pub(crate) kind: TypeRestriction,
    /// Whether each schema accepts it.
    pub(crate) is_accepted: [bool; 2],
    /// Whether its caveat holds in each schema; true without a caveat. They differ only if the caveat has changed.
    pub(crate) holds: [bool; 2],
}

/// What is stored for an attribute, which depends on nothing but the rows and these fields. A default is no part of it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Attribute {
    pub(crate) is_of_subject: bool,
    /// The type of the object or of the subject.
    pub(crate) holder_type: TypeName,
    pub(crate) name: RelationName,
    pub(crate) value_type: ValueType,
    pub(crate) is_set: bool,
}

/// The value of an attribute where nothing is stored.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct DefaultValue {
    /// What tells it from every other value of its type.
    pub(crate) ids: Vec<ObjectId>,
    pub(crate) json: String,
}

impl Attribute {
    pub(crate) fn is_bool(&self) -> bool {
        self.value_type == ValueType::Bool && !self.is_set
    }

    pub(crate) fn holder(&self) -> AttributeHolder {
        if self.is_of_subject { AttributeHolder::Subject } else { AttributeHolder::Object }
    }
}

/// What a parameter gets in a call.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Operand {
    /// The stored value; where nothing is stored, the default, if one is given here.
    Attribute(Attribute, Option<DefaultValue>),
    Context(String),
    /// As JSON text, since `0.0` and `-0.0` are equal as values, and a caveat can tell them apart.
    Constant(String),
}

/// A caveat with an operand for each of its parameters, by name.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Invocation {
    pub(crate) caveat: CaveatName,
    pub(crate) operands: Vec<(String, Operand)>,
}

impl Invocation {
    pub(crate) fn attributes(&self) -> impl Iterator<Item = (&Attribute, Option<&DefaultValue>)> {
        self.operands.iter().filter_map(|(_, operand)| match operand {
            Operand::Attribute(attribute, default) => Some((attribute, default.as_ref())),
            Operand::Context(_) | Operand::Constant(_) => None,
        })
    }

    pub(crate) fn reads(&self, holder: AttributeHolder) -> bool {
        self.attributes().any(|(attribute, _)| attribute.holder() == holder)
    }
}

/// A fact that is true or false of an object, once the subject and the request are fixed.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Atom {
    /// The subject is this object, or this userset of it.
    IsSubject { object_type: TypeName, relation: Option<RelationName>, tier: Tier },
    /// The subject is an object of this type, or perhaps a userset of one.
    SubjectHasType { object_type: TypeName, with_usersets: bool },
    /// The object has the relationship with this label, whose subject is a wildcard.
    Wildcard(LabelId),
    /// The stored value of the attribute, a `bool`, is true. Means nothing without a usable one.
    Flag(Attribute),
    /// Something is stored for the attribute, usable or not.
    Stored(Attribute),
    /// What is stored for the attribute is not usable. Means nothing where nothing is stored.
    Unusable(Attribute),
    /// The caveat holds. Means nothing where an operand has no value. `version` is the schema, if the caveat has changed.
    Holds { invocation: Invocation, version: Option<Side> },
}

impl Atom {
    /// Whether it has the same value for all objects.
    pub(crate) fn is_global(&self) -> bool {
        match self {
            Self::IsSubject { .. } | Self::Wildcard(_) => false,
            Self::SubjectHasType { .. } => true,
            Self::Flag(attribute) | Self::Stored(attribute) | Self::Unusable(attribute) => attribute.is_of_subject,
            Self::Holds { invocation, .. } => !invocation.reads(AttributeHolder::Object),
        }
    }
}

/// All labels and atoms of a pair of schemas.
#[derive(Debug, Default)]
pub(crate) struct Vocabulary {
    labels: Interner<Label>,
    atoms: Interner<Atom>,
}

impl Vocabulary {
    pub(crate) fn add_label(&mut self, label: Label) -> LabelId {
        LabelId(self.labels.intern(label))
    }

    pub(crate) fn add_atom(&mut self, atom: Atom) -> AtomId {
        AtomId(self.atoms.intern(atom))
    }

    pub(crate) fn label(&self, id: LabelId) -> &Label {
        self.labels.get(id.0)
    }

    pub(crate) fn atom(&self, id: AtomId) -> &Atom {
        self.atoms.get(id.0)
    }
}
