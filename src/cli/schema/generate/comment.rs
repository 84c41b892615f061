//! Turns the comments of a schema into lines of text that are safe in a comment of any language. Each language escapes
//! its own delimiters in `code`.

use quorate_core::text_encoding::printable;

/// Tools obey a line that begins so, even in the middle of a comment: Go's build constraints, and Python's doctests.
const DIRECTIVES: [&str; 2] = ["+build", ">>>"];

/// The text of the `//` and `/* */` comments that follow each other in `comments`.
pub(super) fn of_schema(comments: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut rest = comments;
    while !rest.is_empty() {
        if let Some((block, after)) = rest.strip_prefix("/*").and_then(|block| block.split_once("*/")) {
            let inside = block.trim_matches('*').trim().split(['\n', '\r']).map(str::trim);
            found.extend(inside.map(|line| line.strip_prefix('*').unwrap_or(line)));
            rest = after.trim_start();
        } else {
            let (line, after) = rest.split_once('\n').unwrap_or((rest, ""));
            found.push(line.trim_start_matches('/'));
            rest = after;
        }
    }
    lines(found)
}

/// Each line has only printable characters and single spaces, and none at its ends. An empty line stands only between
/// two paragraphs.
pub(super) fn lines(raw: Vec<&str>) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for line in raw {
        let spaced = line.split_whitespace().collect::<Vec<_>>().join(" ");
        // Go refuses a byte order mark even in a comment.
        let line = printable(&spaced).replace('\u{feff}', "\\ufeff");
        if DIRECTIVES.iter().any(|directive| line.starts_with(directive)) {
            lines.push(format!("\\{line}"));
        } else if !line.is_empty() || lines.last().is_some_and(|last| !last.is_empty()) {
            lines.push(line);
        }
    }
    lines.pop_if(|last| last.is_empty());
    lines
}
