//! Reads the files of `quorate connect verify --rows`: CSV with a header, or JSON lines.

use std::io::BufRead;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use quorate_cli_common::failure::Failure;
use quorate_cli_common::input_file;
use quorate_connect::kafka::ExportedTable;
use quorate_connect::mapping::TableName;
use quorate_connect::row::ColumnValue;
use quorate_validation::text_format::table::read_cells;

/// How databases export NULL.
const NULLS: [&str; 3] = ["", "\\N", "NULL"];

/// Parses `members=members.csv`.
pub(super) fn parse_argument(text: &str) -> Result<(TableName, PathBuf), String> {
    let parsed = text.split_once('=').and_then(|(table, file)| Some((TableName::parse(table)?, file.into())));
    parsed.ok_or_else(|| "write it as members=members.csv".to_owned())
}

pub(super) fn read(name: &TableName, file: &Path) -> Result<ExportedTable, Failure> {
    let (input, _) = input_file::open(file)?;
    let modified = std::fs::metadata(file).and_then(|file| file.modified()).ok();
    let exported_at = modified.and_then(|time| Timestamp::try_from(time).ok()).unwrap_or_else(Timestamp::now);
    let mut table = ExportedTable {
        name: name.clone(),
        exported_at: exported_at.as_millisecond(),
        columns: Vec::new(),
        rows: Vec::new(),
    };
    read_rows(input, &mut table)
        .map_err(|problem| Failure::usage(format!("cannot use {}: {problem}", file.display())))?;
    Ok(table)
}

fn read_rows(mut input: impl BufRead, table: &mut ExportedTable) -> Result<(), String> {
    if input.fill_buf().map_err(|error| error.to_string())?.trim_ascii_start().starts_with(b"{") {
        for row in serde_json::Deserializer::from_reader(input).into_iter() {
            table.add_object(&row.map_err(|error| error.to_string())?);
        }
        return Ok(());
    }
    let mut lines = read_cells(input, &[], usize::MAX).map_err(|error| error.to_string())?.into_iter();
    table.columns = lines.next().map(|(_, names)| names).unwrap_or_default();
    for (_, cells) in lines {
        let value =
            |cell: String| if NULLS.contains(&cell.as_str()) { ColumnValue::Null } else { ColumnValue::Text(cell) };
        table.rows.push(cells.into_iter().map(value).collect());
    }
    Ok(())
}
