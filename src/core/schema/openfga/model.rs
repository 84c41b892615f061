//! The syntax tree of an OpenFGA model, with source positions. The DSL and the JSON form are both parsed to this tree.

use crate::caveat::ParameterType;
use crate::schema::error::position;
use crate::schema::{Position, SchemaPart};

/// An authorization model. Only its syntax is checked.
#[derive(Debug, Clone)]
pub struct Model {
    /// The files that it was read from; one, unless it was joined from modules.
    pub(super) files: Vec<File>,
    pub(super) schema_version: At<String>,
    pub(super) types: Vec<TypeDefinition>,
    pub(super) conditions: Vec<Condition>,
}

/// A text that a model was read from.
#[derive(Debug, Clone)]
pub(super) struct File {
    /// The name of a module's file.
    pub(super) name: Option<String>,
    pub(super) text: String,
}

/// A range of bytes in one of the files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct TextRange {
    pub(super) file: usize,
    pub(super) start: usize,
    pub(super) end: usize,
}

#[derive(Debug, Clone)]
pub(super) struct At<T> {
    pub(super) value: T,
    pub(super) span: TextRange,
}

#[derive(Debug, Clone)]
pub(super) struct TypeDefinition {
    pub(super) name: At<String>,
    /// In the order of the text.
    pub(super) relations: Vec<Relation>,
    pub(super) origin: Origin,
}

/// The module, and its file, that a definition comes from.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Origin {
    pub(super) module: Option<String>,
    pub(super) file: Option<String>,
}

#[derive(Debug, Clone)]
pub(super) struct Relation {
    pub(super) name: At<String>,
    pub(super) userset: Userset,
    /// The subjects that its tuples may name; for [`Userset::This`].
    pub(super) restrictions: Vec<At<Restriction>>,
    pub(super) origin: Origin,
}

#[derive(Debug, Clone)]
pub(super) enum Userset {
    /// The subjects of its own tuples.
    This(TextRange),
    /// Another relation of the same object.
    Computed(At<String>),
    /// `target from tupleset`.
    From {
        target: At<String>,
        tupleset: At<String>,
    },
    /// With the place of the whole, for errors about missing operands.
    Union(Vec<Userset>, TextRange),
    Intersection(Vec<Userset>, TextRange),
    Difference(Box<Userset>, Box<Userset>),
}

/// A kind of subject that may be written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Restriction {
    pub(super) subject_type: String,
    pub(super) subjects: Subjects,
    pub(super) condition: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Subjects {
    /// `type`.
    Objects,
    /// `type:*`.
    Everyone,
    /// `type#relation`.
    Userset(String),
}

#[derive(Debug, Clone)]
pub(super) struct Condition {
    /// The name by which relations refer to it.
    pub(super) key: At<String>,
    /// Its own name. Can only differ from `key` in JSON.
    pub(super) name: String,
    pub(super) parameters: Vec<(At<String>, ParameterType)>,
    pub(super) expression: At<String>,
    pub(super) origin: Origin,
}

/// Whether `text` is the JSON form, if it is a model at all.
pub(super) fn is_json(text: &str) -> bool {
    text.trim_start().starts_with('{')
}

impl Model {
    /// Where a part of the model's schema begins, with the file of its module if the model has modules.
    pub fn position(
        &self,
        SchemaPart { definition, member, leaf }: SchemaPart<'_>,
    ) -> Option<(Option<&str>, Position)> {
        let of = self.types.iter().find(|it| it.name.value == definition.as_str())?;
        let relation = of.relations.iter().find(|it| it.name.value == member.as_str())?;
        let file = self.files.get(relation.name.span.file)?;
        let start = leaf.and_then(|leaf| Some(relation.userset.leaves().get(leaf)?.start()));
        Some((file.name.as_deref(), position(&file.text, start.unwrap_or(relation.name.span.start))))
    }
}

impl Userset {
    /// The offset at which it begins in its file.
    pub(super) fn start(&self) -> usize {
        match self {
            Self::This(span) | Self::Union(_, span) | Self::Intersection(_, span) => span.start,
            Self::Computed(name) | Self::From { target: name, .. } => name.span.start,
            Self::Difference(base, _) => base.start(),
        }
    }

    /// The parts that name something, from left to right.
    pub(super) fn leaves(&self) -> Vec<&Self> {
        let mut leaves = Vec::new();
        let mut open = vec![self];
        while let Some(next) = open.pop() {
            match next {
                Self::This(_) | Self::Computed(_) | Self::From { .. } => leaves.push(next),
                Self::Union(operands, _) | Self::Intersection(operands, _) => open.extend(operands.iter().rev()),
                Self::Difference(base, removed) => open.extend([removed.as_ref(), base.as_ref()]),
            }
        }
        leaves
    }

    pub(super) fn is_this(&self) -> bool {
        matches!(self, Self::This(_))
    }
}
