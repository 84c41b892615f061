//! Finds the end of a caveat's expression: the brace that closes the caveat. The expression is in another language,
//! CEL. Only the parts of CEL that can contain other braces matter here: quoted strings and comments.

use std::ops::Range;

use crate::caveat::Dialect;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct UnclosedExpression {
    /// The byte at which the unclosed part begins.
    pub(super) offset: usize,
    part: Part,
}

#[derive(Debug, PartialEq, Eq)]
enum Part {
    Quote,
    Comment,
    Brace,
}

impl UnclosedExpression {
    pub(super) fn message(&self, dialect: Dialect) -> String {
        match self.part {
            Part::Quote => "this quote is never closed".to_owned(),
            Part::Comment => "this comment is never closed: expected `*/`".to_owned(),
            Part::Brace => format!("expected `}}` at the end of the {}, found the end of the text", dialect.noun()),
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Extent {
    /// From its first character to its last, without the space and the comments around it.
    pub(super) expression: Range<usize>,
    /// The brace that closes the caveat.
    pub(super) close: usize,
}

/// Finds the expression at the beginning of `text`.
pub(super) fn extent(text: &str) -> Result<Extent, UnclosedExpression> {
    let mut expression: Option<Range<usize>> = None;
    let mut depth = 0_usize;
    let mut at = 0;
    // The word directly before a quote decides whether a backslash in the string is an escape.
    let mut word = 0..0;
    while let Some(next) = text[at..].chars().next() {
        let rest = &text[at..];
        match next {
            '{' => depth += 1,
            '}' if depth == 0 => return Ok(Extent { expression: expression.unwrap_or(at..at), close: at }),
            '}' => depth -= 1,
            '"' | '\'' => {
                let prefix = if word.end == at { &text[word.clone()] } else { "" };
                let start = expression.map_or(at, |known| known.start);
                at += quoted(rest, next, is_raw(prefix)).ok_or(UnclosedExpression { offset: at, part: Part::Quote })?;
                expression = Some(start..at);
                continue;
            }
            '/' if rest.starts_with("//") => {
                at += rest.find(['\n', '\r']).unwrap_or(rest.len());
                continue;
            }
            '/' if rest.starts_with("/*") => {
                at += 4 + rest[2..].find("*/").ok_or(UnclosedExpression { offset: at, part: Part::Comment })?;
                continue;
            }
            _ => {}
        }
        let end = at + next.len_utf8();
        if next == '_' || next.is_alphanumeric() {
            word = if word.end == at { word.start..end } else { at..end };
        }
        if !next.is_whitespace() {
            expression = Some(expression.map_or(at, |known| known.start)..end);
        }
        at = end;
    }
    Err(UnclosedExpression { offset: text.len(), part: Part::Brace })
}

/// Removes comments and trailing blanks from the lines of `expression`.
pub(super) fn without_comments(expression: &str) -> String {
    let mut text = String::with_capacity(expression.len());
    let mut word = 0..0;
    let mut at = 0;
    while let Some(next) = expression[at..].chars().next() {
        let rest = &expression[at..];
        let end = match next {
            '"' | '\'' => {
                let prefix = if word.end == at { &expression[word.clone()] } else { "" };
                at + quoted(rest, next, is_raw(prefix)).unwrap_or(next.len_utf8())
            }
            '/' if rest.starts_with("//") => {
                at += rest.find(['\n', '\r']).unwrap_or(rest.len());
                continue;
            }
            _ => at + next.len_utf8(),
        };
        if next == '_' || next.is_alphanumeric() {
            word = if word.end == at { word.start..end } else { at..end };
        }
        if next == '\n' {
            text.truncate(text.trim_end_matches([' ', '\t', '\r']).len());
        }
        text.push_str(&expression[at..end]);
        at = end;
    }
    text.truncate(text.trim_end().len());
    text
}

/// `r"…"`, `br"…"`: a backslash is an ordinary character.
fn is_raw(prefix: &str) -> bool {
    matches!(prefix, "r" | "R" | "br" | "bR" | "Br" | "BR" | "rb" | "rB" | "Rb" | "RB")
}

/// The length of the quoted string at the beginning of `text`. Three quotes open a string of several lines.
fn quoted(text: &str, quote: char, raw: bool) -> Option<usize> {
    let inside = text.trim_start_matches(quote);
    let (opening, long) = match text.len() - inside.len() {
        // Two quotes are an empty string, and six are an empty string in triple quotes.
        2 => return Some(2),
        6.. => return Some(6),
        1 => (1, false),
        _ => (3, true),
    };
    let mut at = opening;
    while let Some(next) = text[at..].chars().next() {
        if next == '\\' && !raw {
            at += 1 + text[at + 1..].chars().next()?.len_utf8();
        } else if next == quote && !long {
            return Some(at + 1);
        } else if next == quote && text[at..].chars().take(3).filter(|c| *c == quote).count() == 3 {
            return Some(at + 3);
        } else if !long && (next == '\n' || next == '\r') {
            return None;
        } else {
            at += next.len_utf8();
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expression_ends_at_the_brace_that_closes_the_caveat() {
        let cases = [
            ("a == 1 } rest", "a == 1 "),
            ("}", ""),
            ("{'a': {}} == m }", "{'a': {}} == m "),
            ("a == '}' }", "a == '}' "),
            (r#"a == "}\"}" }"#, r#"a == "}\"}" "#),
            (r#"a == r"}\" }"#, r#"a == r"}\" "#),
            (r#"ar == "}\" }" }"#, r#"ar == "}\" }" "#),
            ("a == \"\"\"}\n\"}\"\"\" }", "a == \"\"\"}\n\"}\"\"\" "),
            ("a == '''}''' }", "a == '''}''' "),
            ("a == '' || b == '''''' }", "a == '' || b == '''''' "),
            ("a // }\n }", "a"),
            ("a /* } */ }", "a"),
            ("/* } */ // }\n a /* } */ + // }\n b // }\n}", "a /* } */ + // }\n b"),
            ("é == 'é}' }", "é == 'é}' "),
        ];
        for (text, expected) in cases {
            let Extent { expression, close } = extent(text).unwrap_or_else(|fault| panic!("{text}: {fault:?}"));
            assert_eq!(&text[expression], expected.trim(), "{text}");
            assert!(text[close..].starts_with('}'), "{text}");
        }
    }

    #[test]
    fn comments_are_removed_and_strings_are_kept() {
        for (expression, expected) in [
            ("a == 1", "a == 1"),
            ("a // b\n  || c  \n // d", "a\n  || c"),
            ("a == '//' // b", "a == '//'"),
            (r#"a == r"\" // b"#, r#"a == r"\""#),
            ("a == ''' // \n '''", "a == ''' // \n '''"),
        ] {
            assert_eq!(without_comments(expression), expected);
        }
    }

    #[test]
    fn an_unclosed_expression_string_or_comment_is_reported_with_its_offset() {
        let cases = [("a", 1), ("{ }", 3), ("a '", 2), ("a '\n' }", 2), ("a '\\", 2), ("a ''' }", 2), ("a /* }", 2)];
        for (text, offset) in cases {
            assert_eq!(extent(text).map_err(|fault| fault.offset), Err(offset), "{text}");
        }
    }
}
