//! Errors of caveats: when one is compiled, when a context is checked against its parameters, and when it is evaluated.

use crate::model::{Error, ErrorCode};

/// The error for an invalid expression.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct CompileError {
    /// What is wrong, and how to correct it.
    pub message: String,
    /// The byte of the expression at which the error is, if it has one place.
    pub offset: Option<usize>,
}

impl CompileError {
    pub(super) fn at(offset: u32, message: impl Into<String>) -> Self {
        Self { message: message.into(), offset: Some(offset as usize) }
    }

    pub(super) fn whole(message: impl Into<String>) -> Self {
        Self { message: message.into(), offset: None }
    }
}

/// Why a context does not fit the parameters of a caveat.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ContextError {
    /// The context names an unknown parameter.
    #[error("{kind} {caveat} has no parameter {parameter:?}: remove it from the context")]
    UnknownParameter {
        /// What its language calls a caveat.
        kind: &'static str,
        caveat: String,
        /// The unknown name, shortened if it is long.
        parameter: String,
    },
    /// A value is not of the parameter's type.
    #[error("type error for parameters for {kind} `{caveat}`: parameter {parameter}: {reason}")]
    WrongType {
        /// What its language calls a caveat.
        kind: &'static str,
        caveat: String,
        parameter: String,
        /// What was expected and what was found.
        reason: String,
    },
}

impl From<ContextError> for Error {
    fn from(error: ContextError) -> Self {
        let (caveat, parameter) = match &error {
            ContextError::UnknownParameter { caveat, parameter, .. }
            | ContextError::WrongType { caveat, parameter, .. } => (caveat.clone(), parameter.clone()),
        };
        Self::new(ErrorCode::CaveatParameterType, error.to_string())
            .with("caveat_name", caveat)
            .with("parameter_name", parameter)
    }
}

/// Why a caveat has no answer for a context.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EvaluationError {
    /// A value of the context is not of its parameter's type.
    #[error(transparent)]
    Context(#[from] ContextError),
    /// The expression itself failed: a division by zero, a missing key, an overflow.
    #[error("evaluation error for {kind} {caveat}: the expression could not be evaluated: {reason}")]
    Failed {
        /// What its language calls a caveat.
        kind: &'static str,
        caveat: String,
        reason: String,
    },
    /// The evaluation took more work than one caveat may.
    #[error(
        "{kind} {caveat} could not be evaluated within its budget of {steps} steps: simplify it or shorten the lists"
    )]
    TooExpensive {
        /// What its language calls a caveat.
        kind: &'static str,
        caveat: String,
        steps: u64,
    },
}

impl From<EvaluationError> for Error {
    fn from(error: EvaluationError) -> Self {
        let caveat = match error {
            EvaluationError::Context(inner) => return inner.into(),
            EvaluationError::Failed { ref caveat, .. } | EvaluationError::TooExpensive { ref caveat, .. } => {
                caveat.clone()
            }
        };
        Self::new(ErrorCode::CaveatEvaluation, error.to_string()).with("caveat_name", caveat)
    }
}
