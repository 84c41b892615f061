//! Writes the reports of a chaos run: plots, an HTML page, and the results and history as data files.

use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::path::{Path, PathBuf};

pub use mutants::{ControlRow, MUTANTS, MutantRow, MutantRun, MutantTable};
use serde_json::json;

use crate::check::{Record, RunResult};
use crate::history::{FileError, lines_of, to_edn};

mod mutants;
mod page;
mod plots;
mod statistics;
#[cfg(test)]
mod tests;

/// Writes the history in Jepsen's notation.
fn history(folder: &Path) -> Result<(), ReportError> {
    let path = folder.join("history.edn");
    let failed = |error| ReportError::File(path.clone(), error);
    let mut out = BufWriter::new(File::create(&path).map_err(failed)?);
    for event in lines_of::<serde_json::Value>(&Record::history_in(folder))? {
        writeln!(out, "{}", to_edn(&event?)).map_err(failed)?;
    }
    out.flush().map_err(failed)
}

/// Writes all reports for people, and the history as EDN, beside the record in `folder`.
pub fn write(folder: &Path, record: &Record, run_result: &RunResult) -> Result<(), ReportError> {
    let file = |name: &str, text: &str| {
        let path = folder.join(name);
        std::fs::write(&path, text).map_err(|error| ReportError::File(path, error))
    };
    history(folder)?;
    for (register, text) in statistics::registers(record) {
        file(&format!("register-{register}.edn"), &text)?;
    }
    let results = json!({
        "valid?": match run_result.valid {
            crate::check::Validity::Valid => json!(true),
            crate::check::Validity::Invalid => json!(false),
            crate::check::Validity::Unknown => json!("unknown"),
        },
        "settings": record.settings,
        "judgement": run_result,
        "figures": statistics::summary(record),
    });
    file("results.edn", &(to_edn(&results) + "\n"))?;
    file("results.json", &format!("{results:#}\n"))?;
    let plots = plots::draw(folder, record)?;
    file("report.html", &page::page(record, run_result, &plots, MutantTable::newest_beside(folder).as_ref()))
}

// Why there is no report.

/// Why a report cannot be written.
#[derive(Debug, thiserror::Error)]
pub enum ReportError {
    /// A file cannot be written.
    #[error("{0}: {1}")]
    File(PathBuf, std::io::Error),
    /// The history cannot be read.
    #[error(transparent)]
    History(#[from] FileError),
    /// A plot cannot be drawn.
    #[error("{0}: {1}")]
    Plot(PathBuf, String),
}
