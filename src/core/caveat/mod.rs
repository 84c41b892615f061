//! Caveats: conditions in the Common Expression Language that decide, at check time, whether a relationship holds. An
//! expression is compiled once against typed parameters and then evaluated to one of three values: true, false, or
//! unknown because the named parameters are missing.
//!
//! A caveat must never be true by mistake: a failed evaluation is an error, and an answer without some parameter holds
//! for every value of that parameter. This module does not depend on schemas, relationships, storage or wire formats.

mod argument;
mod ast;
mod attribute_value;
mod compiled_caveat;
mod comprehension;
mod context;
mod dialect;
mod error;
mod evaluate;
mod formatter;
mod functions;
mod json_values;
mod lexer;
mod literal;
mod long_integers;
mod operators;
mod parameter_type;
mod parser;
mod partial_evaluation;
mod regular_expression;
mod signatures;
mod time;
mod type_checker;
mod typed_ast;
mod types;
mod value;

#[cfg(test)]
mod cases;
#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod tests;

pub use argument::{ArgumentValue, EqualitySide};
pub use attribute_value::{ValueError, ValueType};
pub use compiled_caveat::{Caveat, CaveatOutcome, MAX_EXPRESSION_BYTES};
pub use context::{CaveatContext, ContextParseError};
pub use dialect::Dialect;
pub use error::{CompileError, ContextError, EvaluationError};
pub use long_integers::{long_integer, to_stored_form};
pub use parameter_type::{ParameterType, ParameterTypeError};
pub(crate) use partial_evaluation::{Formula, PartialArgument, ValueTest};
