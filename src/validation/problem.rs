//! An error or a warning about a validated file, with its location and its *evidence*: the data behind a failed
//! assertion or invariant. Formats it as text or JSON.

use std::path::{Path, PathBuf};

use quorate_core::model::{TimestampMs, Tuple};
use quorate_core::schema::Position;
use quorate_core::text_encoding::EncodingError;
use serde_json::{Value, json};

use crate::TextFileError;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ValidationProblem {
    /// The line in the file, counted from 1; `None` for the file as a whole.
    pub line: Option<usize>,
    /// The column in the text of a schema or a model, counted from 1. YAML's indentation does not count.
    pub column: Option<usize>,
    pub message: String,
    /// The file with the problem, if it is not the validated one.
    pub file: Option<PathBuf>,
    /// What shows it, for a failed assertion or invariant.
    pub evidence: Option<Box<Evidence>>,
}

/// The data behind a failed assertion or invariant.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Evidence {
    /// The check of an assertion, unless it needs other relationships than those of the whole file.
    pub check: Option<String>,
    /// The relationships that decided an assertion; for a denial, also those that were followed in vain.
    pub relationships: Vec<String>,
    /// Whether there are more of them.
    pub is_incomplete: bool,
    /// The lines of a test that shows how an invariant fails.
    pub test: Vec<String>,
}

impl ValidationProblem {
    /// A problem with the file as a whole.
    pub fn whole(message: impl Into<String>) -> Self {
        Self { line: None, column: None, message: message.into(), file: None, evidence: None }
    }

    pub(crate) fn at_line(line: usize, message: impl Into<String>) -> Self {
        Self { line: Some(line), ..Self::whole(message) }
    }

    /// A problem at `start` in the text of `what`, a schema or a model.
    pub(crate) fn in_text(what: &str, start: Position, message: &str) -> Self {
        let Position { line, column } = start;
        Self { column: Some(column), ..Self::at_line(line, format!("{what}, column {column}: {message}")) }
    }

    /// The problem with the file at `path`, in the line where it is not text. `otherwise` makes it of any other error.
    pub fn unreadable(error: TextFileError, path: &Path, otherwise: impl FnOnce(String) -> Self) -> Self {
        match error {
            TextFileError::Fault(fault) => {
                let line = usize::try_from(fault.line).unwrap_or(usize::MAX);
                Self::at_line(line, format!("column {}: {}", fault.column, EncodingError::MESSAGE))
                    .with_file(path.to_owned())
            }
            TextFileError::TooLong(_) | TextFileError::Other(_) => otherwise(error.to_string()),
        }
    }

    /// Sets the file of the problem.
    pub fn with_file(self, file: PathBuf) -> Self {
        Self { file: Some(file), ..self }
    }

    pub(crate) fn with_evidence(self, evidence: Evidence) -> Self {
        Self { evidence: Some(Box::new(evidence)), ..self }
    }

    /// The lines that show its evidence, to be indented below it.
    pub fn evidence_lines(&self) -> Vec<String> {
        let Some(Evidence { check: _, relationships, is_incomplete, test }) = self.evidence.as_deref() else {
            return Vec::new();
        };
        let mut lines = test.clone();
        lines.extend((!relationships.is_empty()).then(|| "decided by".to_owned()));
        lines.extend(relationships.iter().map(|text| format!("  {text}")));
        lines.extend(is_incomplete.then(|| "  and more".to_owned()));
        lines
    }

    /// Sets the file of the problem, unless it has one.
    pub(crate) fn in_file(self, path: &Path) -> Self {
        if self.file.is_none() { self.with_file(path.to_owned()) } else { self }
    }

    /// The line and the message, for a context in which the file is known.
    pub fn in_words(&self) -> String {
        self.line.map(|line| format!("line {line}: ")).unwrap_or_default() + &self.message
    }

    /// The problem as JSON; `path` is the validated file.
    pub fn json(&self, path: &Path) -> Value {
        let path = self.file.as_deref().unwrap_or(path);
        let mut object = json!({ "file": path.display().to_string(), "line": self.line, "message": self.message });
        match self.evidence.as_deref() {
            Some(evidence) if evidence.test.is_empty() => object["relationships"] = json!(evidence.relationships),
            Some(evidence) => object["test"] = json!(evidence.test.join("\n")),
            None => {}
        }
        object
    }

    /// Formats the problem as compilers do: file, line, message. Always on one line, whatever the file contains.
    pub fn at(&self, path: &Path) -> String {
        let message: String = self.message.chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
        let file = self.file.as_deref().unwrap_or(path);
        let of = if file == path { String::new() } else { format!(" (named by {})", path.display()) };
        match self.line {
            Some(line) => format!("{}:{line}: {message}{of}", file.display()),
            None => format!("{}: {message}{of}", file.display()),
        }
    }
}

/// The warning about a relationship that is written although it has expired at `now`, and about `more` like it.
pub fn expired_already(tuple: &Tuple, now: TimestampMs, more: usize) -> Option<String> {
    let TimestampMs(millis) = tuple.qualifiers.expires_at.filter(|_| tuple.qualifiers.expired(now))?;
    let time = jiff::Timestamp::from_millisecond(i64::try_from(millis).ok()?).ok()?;
    let others = if more == 0 { String::new() } else { format!("; the same is true of {more} more") };
    Some(format!(
        "the expiration of {} is in the past ({time}), so the relationship counts as deleted{others}",
        tuple.key
    ))
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn invalid_text_is_reported_with_its_line() {
        let fault = TextFileError::Fault(EncodingError { line: 2, column: 3 });
        let problem = ValidationProblem::unreadable(fault, Path::new("a.zed"), ValidationProblem::whole);
        assert_eq!(problem.json(Path::new("a.zed"))["line"], 2);
        assert!(problem.at(Path::new("a.zed")).starts_with("a.zed:2: column 3: not UTF-8"), "{problem:?}");
        let absent = TextFileError::Other("it is absent".to_owned());
        assert_eq!(
            ValidationProblem::unreadable(absent, Path::new("a.zed"), ValidationProblem::whole),
            ValidationProblem::whole("it is absent")
        );
    }

    #[test]
    fn a_problem_in_another_file_says_which_file_names_it() {
        let problem = ValidationProblem::at_line(2, "missing\nrelation").with_file("tuples.csv".into());
        assert_eq!(problem.at(Path::new("store.fga.yaml")), "tuples.csv:2: missing relation (named by store.fga.yaml)");
        assert_eq!(problem.at(Path::new("tuples.csv")), "tuples.csv:2: missing relation");
    }
}
