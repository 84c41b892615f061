//! Escapes untrusted text before it is printed to a terminal. Control characters can rewrite the screen, and changes of
//! the writing direction can reorder a line, so both become escapes such as `\u009b`.
//!
//! The escapes are those of JSON and CEL. So a JSON document, or a value in quotes, means the same afterwards. Also explains
//! characters that are invisible or look like others, which word processors, web pages and terminals leave in texts.

use std::borrow::Cow;
use std::fmt::Write as _;

/// Whether a terminal would obey `character` instead of showing it.
pub fn is_unprintable(character: char) -> bool {
    character.is_control() || is_layout_mark(character)
}

/// The marks, embeddings, overrides and isolates of Unicode's bidirectional algorithm, and its separators of lines.
fn is_layout_mark(character: char) -> bool {
    matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// `text` for one line: line breaks and tabs are escaped, too.
pub fn printable(text: &str) -> Cow<'_, str> {
    escape(text, |_| false)
}

/// `text` with its line breaks and tabs.
pub fn printable_lines(text: &str) -> Cow<'_, str> {
    escape(text, |rest| rest.starts_with(['\n', '\t']) || rest.starts_with("\r\n"))
}

/// `stays` gets the text from an unprintable character on.
fn escape(text: &str, stays: fn(&str) -> bool) -> Cow<'_, str> {
    let mut escaped = String::new();
    let mut copied = 0;
    for (at, character) in text.char_indices().filter(|(at, it)| is_unprintable(*it) && !stays(&text[*at..])) {
        // Writing to a string cannot fail.
        let _ = write!(escaped, "{}\\u{:04x}", &text[copied..at], u32::from(character));
        copied = at + character.len_utf8();
    }
    if escaped.is_empty() { Cow::Borrowed(text) } else { Cow::Owned(escaped + &text[copied..]) }
}

/// The character whose escape `text` begins with, if names need an escape for it. No name has control characters.
fn escaped_in_name(text: &str) -> Option<char> {
    let digits = text.strip_prefix("\\u")?.get(..4).filter(|digits| !digits.starts_with('+'))?;
    char::from_u32(u32::from_str_radix(digits, 16).ok()?).filter(|it| *it == '\\' || is_layout_mark(*it))
}

/// A name in a form that [`unescape_name`] reads again. A backslash is escaped only where it would begin an escape.
pub fn escape_name(name: &str) -> Cow<'_, str> {
    if !name.contains("\\u") {
        return printable(name);
    }
    let part = |(at, character): (usize, char)| match escaped_in_name(&name[at..]) {
        Some(_) => "\\u005c".to_owned(),
        None => character.to_string(),
    };
    Cow::Owned(printable(&name.char_indices().map(part).collect::<String>()).into_owned())
}

/// A name as it was before it was printed. OpenFGA allows changes of direction in names, which have no quotes.
pub fn unescape_name(text: &str) -> Cow<'_, str> {
    if !text.contains("\\u") {
        return Cow::Borrowed(text);
    }
    let mut name = String::new();
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let (character, bytes) = escaped_in_name(rest).map_or((first, first.len_utf8()), |it| (it, "\\u0000".len()));
        name.push(character);
        rest = &rest[bytes..];
    }
    Cow::Owned(name)
}

/// What a person can do about `character`, if it is invisible or looks like another character.
pub fn look_alike(character: char) -> Option<String> {
    let code = u32::from(character);
    Some(match character {
        '\u{1b}' => "a terminal colour code (U+001B): save the text again without colours".to_owned(),
        '\u{200b}'..='\u{200f}' | '\u{2060}' => format!("an invisible character (U+{code:04X}): delete it"),
        space if space.is_whitespace() && !matches!(space, ' ' | '\t' | '\n' | '\r') => {
            format!("a special space (U+{code:04X}), as in word processors and web pages: type an ordinary one")
        }
        '\u{2018}'..='\u{201f}' => format!("a typographic quotation mark ({character}): type a plain one"),
        '\u{2010}'..='\u{2015}' | '\u{2212}' => format!("a dash instead of a minus (U+{code:04X}): type `-`"),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped_and_json_keeps_its_meaning() {
        let text = "é\u{1b}[2J\u{7f}\u{9b}\u{202e}\u{2066}\r\n\tב\r";
        assert_eq!(printable(text), r"é\u001b[2J\u007f\u009b\u202e\u2066\u000d\u000a\u0009ב\u000d");
        assert_eq!(printable_lines(text), "é\\u001b[2J\\u007f\\u009b\\u202e\\u2066\r\n\tב\\u000d");
        let json = serde_json::Value::from(text).to_string();
        assert_eq!(serde_json::from_str::<String>(&printable(&json)).expect("JSON"), text);
    }

    #[test]
    fn a_name_is_read_as_it_was_printed() {
        for name in
            ["a\u{202e}b", r"a\u202eb", r"a\u005cu202e", "a\\\u{202e}", r"corp\ursula", r"\u00e9", r"\u", "é\\ué"]
        {
            let printed = escape_name(name);
            assert!(!printed.contains(is_unprintable), "{printed}");
            assert_eq!(unescape_name(&printed), name);
        }
        assert_eq!(escape_name(r"corp\ursula"), r"corp\ursula");
    }
}
