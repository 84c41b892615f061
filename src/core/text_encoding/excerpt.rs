//! Helpers for error messages that quote a user's text: the line and column of an offset, and an excerpt of bounded
//! length.

/// The line and the column of the byte at `offset`. Both count from 1, and the column counts characters.
pub fn line_and_column(text: &str, offset: usize) -> (usize, usize) {
    let before = &text[..text.floor_char_boundary(offset)];
    let line_start = before.rfind('\n').map_or(0, |newline| newline + 1);
    (before.matches('\n').count() + 1, before[line_start..].chars().count() + 1)
}

/// The first 80 characters of a name or a value.
pub fn excerpt(text: &str) -> String {
    text.chars().take(80).collect()
}

/// `text` if it has at most `max_chars` characters, and otherwise that many and an ellipsis.
pub fn ellipsize(text: &str, max_chars: usize) -> String {
    text.char_indices().nth(max_chars).map_or_else(|| text.to_owned(), |(end, _)| format!("{}…", &text[..end]))
}

/// Bounds a message that may quote a request. A text that is longer than any with valid names loses its middle, so that what
/// is wrong and what to do both stay.
pub fn abridge(text: String) -> String {
    const MAX_BYTES: usize = 4_000;
    const KEPT_BYTES: usize = 200;
    if text.len() <= MAX_BYTES {
        return text;
    }
    let (end, start) = (text.floor_char_boundary(KEPT_BYTES), text.floor_char_boundary(text.len() - KEPT_BYTES));
    format!("{}…{}", &text[..end], &text[start..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_offset_has_a_position() {
        // The offset 3 is inside of a character, and 99 is after the end.
        let positions = [0, 2, 3, 4, 99].map(|offset| line_and_column("a\n\u{e9}b", offset));
        assert_eq!(positions, [(1, 1), (2, 1), (2, 1), (2, 2), (2, 3)]);
    }

    #[test]
    fn only_a_text_that_is_cut_gets_an_ellipsis() {
        assert_eq!([1, 2].map(|max_chars| ellipsize("\u{e9}b", max_chars)), ["\u{e9}…", "\u{e9}b"]);
    }
}
