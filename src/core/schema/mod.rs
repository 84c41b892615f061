//! Schemas: one intermediate representation of userset rewrites, the front ends that compile SpiceDB's and OpenFGA's
//! languages to it, and the validation of requests and schema changes against it.
//!
//! This module does not depend on storage or wire formats.

mod attribute_default;
mod attributes;
mod call;
mod caveat_text;
pub mod compatibility;
mod dependencies;
mod dependency_graph;
mod diff;
mod enforcement_point;
mod error;
#[cfg(test)]
mod fuzz;
mod implication;
mod ir;
mod job_order;
pub mod openfga;
mod reflect;
mod relation_move;
mod silent_sources;
mod spelling;
pub mod spicedb;
mod tuple_validation;
mod validate;
mod warnings;

pub use attribute_default::AttributeDefault;
pub use call::{Argument, AttributeHolder, AttributeRef, AttributeType, Call};
pub use compatibility::matters;
pub use dependencies::{MemberRef, computable, dependencies, subject_types};
pub use dependency_graph::{AccessEffect, DependencyGraph, Dependent, ReferrerQuery, TypeMember};
pub use diff::{SchemaChange, diff};
pub use enforcement_point::{PointLimits, Question, stored_for, stored_for_known};
pub use error::{Position, SchemaError, SchemaErrorKind};
pub use implication::Implication;
pub use ir::{
    AllowedSubject, ArrowKind, Definition, DefinitionLayout, ExclusionCycle, InvalidTuples, Member, Permission,
    Relation, Rewrite, Schema, SchemaLayout, TypeRestriction, WildcardSubjects,
};
pub use job_order::{JobOrder, NetChange, Pass};
pub use reflect::{
    CaveatShape, DefinitionShape, ParameterShape, PermissionShape, Reflection, ReflectionFilter, RelationShape, reflect,
};
pub use relation_move::RelationMove;
pub use silent_sources::SilentSources;
pub use warnings::{MAX_WARNINGS, SchemaPart, SchemaWarning};

use crate::model::Language;

/// Reads the schema in `text`, which is in this language.
pub fn read(language: Language, text: &str) -> Result<Schema, SchemaError> {
    match language {
        Language::Spicedb => spicedb::parse(text),
        Language::Openfga => openfga::parse(text),
    }
}
