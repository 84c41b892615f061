//! The errors of OpenFGA models, each with the file that it is in.

use super::model::{File, TextRange};
use crate::schema::SchemaError;

/// The OpenFGA rule that a model breaks. The details of an error contain its name, for programs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ModelRule {
    SchemaVersion,
    ReservedType,
    ReservedRelation,
    Name,
    Duplicate,
    /// A type or relation that is not defined.
    Missing,
    Userset,
    /// No type that `from` leads to has the relation.
    Target,
    TuplesetNotDirect,
    Type,
    Entrypoint,
    WithoutTypes,
    Condition,
    ConditionName,
    TooLarge,
}

impl ModelRule {
    /// The name in the official tools, if they have the rule.
    fn name(self) -> &'static str {
        match self {
            Self::SchemaVersion => "schema-version-unsupported",
            Self::ReservedType => "reserved-type-keywords",
            Self::ReservedRelation => "reserved-relation-keywords",
            Self::Name => "invalid-name",
            Self::Duplicate => "duplicated-error",
            Self::Missing => "missing-definition",
            Self::Userset => "invalid-userset-rewrite",
            Self::Target => "invalid-relation-on-tupleset",
            Self::TuplesetNotDirect => "tupleuserset-not-direct",
            Self::Type => "invalid-relation-type",
            Self::Entrypoint => "relation-no-entry-point",
            Self::WithoutTypes => "assignable-relation-must-have-type",
            Self::Condition => "condition-not-defined",
            Self::ConditionName => "different-nested-condition-name",
            Self::TooLarge => "too-large",
        }
    }
}

/// A broken rule and its position.
#[derive(Debug)]
pub(super) struct RuleViolation {
    pub(super) rule: ModelRule,
    pub(super) span: TextRange,
    pub(super) message: String,
}

impl RuleViolation {
    pub(super) fn new(rule: ModelRule, span: TextRange, message: impl Into<String>) -> Self {
        Self { rule, span, message: message.into() }
    }

    pub(super) fn locate(self, files: &[File]) -> ModelError {
        let Self { rule, span, message } = self;
        let error = |text: &str| {
            let source = text.get(span.start..span.end).unwrap_or_default();
            SchemaError::type_check(text, span.start, message.clone())
                .with_source(text, span.end, source)
                .with_details(vec![("rule", rule.name().to_owned())])
        };
        ModelError::of(files, span.file, error)
    }
}

/// The first error in a model.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}{error}", file.as_ref().map(|file| format!("{file}: ")).unwrap_or_default())]
pub struct ModelError {
    /// The file of the module with the error; `None` if the model is one text.
    pub file: Option<String>,
    /// The error, with its line in that file.
    pub error: Box<SchemaError>,
}

impl ModelError {
    /// An error in the text of one of `files`.
    pub(super) fn of(files: &[File], file: usize, error: impl FnOnce(&str) -> SchemaError) -> Self {
        let found = files.get(file);
        let text = found.map_or("", |file| file.text.as_str());
        Self { file: found.and_then(|file| file.name.clone()), error: Box::new(error(text)) }
    }
}

/// A part of a model that is possible in JSON, but not in the text form.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Unwritable(pub(super) String);
