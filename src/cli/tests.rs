//! The generated pages of the manual: `make reference` writes them, and otherwise these tests compare them.

mod api_page;
mod cli_page;

use std::path::Path;
use std::{env, fs};

#[test]
fn the_reference_of_the_command_line_is_current() {
    write_or_compare("docs/reference/cli.md", &cli_page::page());
}

#[test]
fn the_reference_of_the_api_is_current() {
    write_or_compare("docs/reference/api.md", &api_page::page());
}

fn write_or_compare(name: &str, page: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(name);
    if env::var_os("QUORATE_WRITE_REFERENCE").is_some() {
        fs::write(&path, page).expect("the page is writable");
    }
    let committed = fs::read_to_string(&path).unwrap_or_default();
    let first = page.lines().zip(committed.lines()).find(|(generated, committed)| generated != committed);
    assert!(page == committed, "{name} is stale: run `make reference`. First difference: {first:#?}");
}

/// Plain text as one line of Markdown: what is outside of backquotes is escaped.
fn prose(text: &str) -> String {
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let escaped = |part: &str| part.replace('*', "\\*").replace('<', "\\<").replace('$', "\\$");
    let parts = line.split('`').enumerate().map(|(at, part)| if at % 2 == 0 { escaped(part) } else { part.to_owned() });
    parts.collect::<Vec<_>>().join("`")
}

/// Plain text as Markdown: indented lines become code blocks.
fn paragraphs(text: &str) -> String {
    let lines: Vec<&str> = text.lines().collect();
    let kind = |line: &str| (line.is_empty(), line.starts_with("  "));
    let blocks = lines.chunk_by(|a, b| kind(a) == kind(b)).map(|block| match kind(block[0]) {
        (true, _) => String::new(),
        (_, true) => format!("\n```\n{}\n```\n", block.iter().map(|line| &line[2..]).collect::<Vec<_>>().join("\n")),
        _ => format!("\n{}\n", prose(&block.join(" "))),
    });
    blocks.collect()
}

/// A table whose cells are Markdown; nothing if there are no rows.
fn table<const COLUMNS: usize>(header: [&str; COLUMNS], rows: &[[String; COLUMNS]]) -> String {
    if rows.is_empty() {
        return String::new();
    }
    let line =
        |row: &[String; COLUMNS]| format!("| {} |\n", row.clone().map(|cell| cell.replace('|', "\\|")).join(" | "));
    format!("\n| {} |\n|{}\n{}", header.join(" | "), "---|".repeat(COLUMNS), rows.iter().map(line).collect::<String>())
}

#[test]
fn text_keeps_its_meaning_in_markdown() {
    assert_eq!(paragraphs("Use *.zed\nor `*`:\n  a <b>\n\nEnd."), "\nUse \\*.zed or `*`:\n\n```\na <b>\n```\n\nEnd.\n");
    assert_eq!(table(["a"], &[["`b|c`".to_owned()]]), "\n| a |\n|---|\n| `b\\|c` |\n");
}
