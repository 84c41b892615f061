//! One finding of `quorate audit verify`: a fault or a note, with its location in the files. Findings come from
//! checking a hash chain, or from comparing the change logs of nodes.

use quorate_audit::LineLocation;
use serde_json::{Value, json};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Severity {
    /// No node or edge leaves its files like this.
    Fault,
    /// A limit of what the files prove.
    Note,
}

#[derive(Debug, Clone)]
pub(super) struct Finding {
    pub(super) severity: Severity,
    /// The name in JSON.
    pub(super) kind: &'static str,
    location: Option<LineLocation>,
    /// A sentence that begins with the location.
    pub(super) text: String,
}

impl Finding {
    pub(super) fn new(severity: Severity, kind: &'static str, text: String) -> Self {
        Self { severity, kind, location: None, text }
    }

    /// A finding at a line. Line 0 is in no file.
    pub(super) fn at(severity: Severity, kind: &'static str, location: &LineLocation, text: String) -> Self {
        Self { severity, kind, location: Some(location.clone()).filter(|location| location.line > 0), text }
    }

    pub(super) fn to_json(&self) -> Value {
        let file = self.location.as_ref().map(|location| &*location.file);
        let line = self.location.as_ref().map(|location| location.line);
        json!({ "kind": self.kind, "file": file, "line": line, "message": self.text })
    }
}

impl From<&quorate_audit::Finding> for Finding {
    fn from(finding: &quorate_audit::Finding) -> Self {
        let severity = if finding.kind.is_fault() { Severity::Fault } else { Severity::Note };
        Self::at(severity, finding.kind.name(), &finding.location, finding.to_string())
    }
}
