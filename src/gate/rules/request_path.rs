//! Splits and decodes the path of an HTTP request, so that gateway rules can match it. A path that two programs could
//! interpret differently is refused: a gateway may take `/a/../secret` for a part of `/a`, while the application behind
//! it serves `/secret`.

use std::fmt;

/// Why the target of a request has no path for rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AmbiguousPath {
    /// `*`, `http://…`, or an empty target.
    NoPath,
    /// `%` without two hexadecimal digits, bytes that are not UTF-8, control characters, `#`.
    Broken,
    /// `//`, or `/;x/`.
    Empty,
    /// `.` or `..`.
    Dots,
    /// `\`, `%2f`, `%5c`.
    Slash,
    /// `%25` before two hexadecimal digits, which would be another escape.
    Twice,
}

impl fmt::Display for AmbiguousPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoPath => "the request has no path that begins with /",
            Self::Broken => "the path has invalid escapes or characters",
            Self::Empty => "the path has a part that is empty (//)",
            Self::Dots => "the path has a part that is . or ..",
            Self::Slash => "the path has an escaped slash, or a backslash",
            Self::Twice => "the path is escaped twice",
        })
    }
}

/// The parts of the path of `target`, without escapes and without the query. With `lenient`, allows paths that only
/// some programs interpret differently.
pub(crate) fn parts(target: &str, lenient: bool) -> Result<Vec<String>, AmbiguousPath> {
    let path = target.split_once('?').map_or(target, |(path, _)| path);
    let parts: Vec<&str> = path.strip_prefix('/').ok_or(AmbiguousPath::NoPath)?.split('/').collect();
    let last = parts.len() - 1;
    let part = |(at, part): (usize, &&str)| {
        let text = unescape(part).filter(|text| !text.chars().any(char::is_control) && !part.contains('#'));
        let text = text.ok_or(AmbiguousPath::Broken)?;
        match ambiguity(&text, at == last) {
            Some(odd) if !lenient => Err(odd),
            Some(_) | None => Ok(text),
        }
    };
    parts.iter().enumerate().map(part).collect()
}

/// The path of `target` without the parameters of its parts, if it has any: Java's servers read `/a;x/b` as `/a/b`.
pub(super) fn without_parameters(target: &str) -> Option<String> {
    let path = target.split_once('?').map_or(target, |(path, _)| path);
    path.contains(';').then(|| path.split('/').map(part_name).collect::<Vec<_>>().join("/"))
}

/// A part of a path up to its parameters.
pub(super) fn part_name(part: &str) -> &str {
    part.split_once(';').map_or(part, |(name, _)| name)
}

fn ambiguity(part: &str, is_last: bool) -> Option<AmbiguousPath> {
    // Some servers treat `..;x` as `..`.
    let name = part_name(part);
    if name.is_empty() && !is_last {
        Some(AmbiguousPath::Empty)
    } else if name == "." || name == ".." {
        Some(AmbiguousPath::Dots)
    } else if part.contains(['/', '\\']) {
        Some(AmbiguousPath::Slash)
    } else if part.match_indices('%').any(|(at, _)| hex(part.as_bytes(), at + 1).is_some()) {
        Some(AmbiguousPath::Twice)
    } else {
        None
    }
}

fn unescape(part: &str) -> Option<String> {
    let bytes = part.as_bytes();
    let mut text = Vec::with_capacity(bytes.len());
    let mut at = 0;
    while at < bytes.len() {
        if bytes[at] == b'%' {
            text.push(hex(bytes, at + 1)?);
            at += 3;
        } else {
            text.push(bytes[at]);
            at += 1;
        }
    }
    String::from_utf8(text).ok()
}

/// The byte for the two hexadecimal digits at `at`.
fn hex(bytes: &[u8], at: usize) -> Option<u8> {
    let digit = |at: usize| char::from(*bytes.get(at)?).to_digit(16).and_then(|digit| u8::try_from(digit).ok());
    Some(digit(at)? << 4 | digit(at + 1)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_decoded_and_ambiguous_ones_are_refused() {
        let fine: [(&str, &[&str]); 6] = [
            ("/", &[""]),
            ("/orders/7?next=/../x//%2f", &["orders", "7"]),
            ("/orders/", &["orders", ""]),
            ("/beth%40example.com/%C3%A9/a+b", &["beth@example.com", "é", "a+b"]),
            ("/...;/100%25/a.b", &["...;", "100%", "a.b"]),
            ("/a;v=1", &["a;v=1"]),
        ];
        for (target, expected) in fine {
            assert_eq!(parts(target, false).expect(target), expected, "{target}");
        }
        for (target, odd) in [
            ("", AmbiguousPath::NoPath),
            ("*", AmbiguousPath::NoPath),
            ("http://host/a", AmbiguousPath::NoPath),
            ("orders", AmbiguousPath::NoPath),
            ("/a%", AmbiguousPath::Broken),
            ("/a%zz", AmbiguousPath::Broken),
            ("/%ff", AmbiguousPath::Broken),
            ("/%00", AmbiguousPath::Broken),
            ("/a%0d%0ab", AmbiguousPath::Broken),
            ("/a#b", AmbiguousPath::Broken),
        ] {
            assert_eq!((parts(target, false), parts(target, true)), (Err(odd), Err(odd)), "{target:?}");
        }
        for (target, odd) in [
            ("//secret", AmbiguousPath::Empty),
            ("/a//secret", AmbiguousPath::Empty),
            ("/a/;x/secret", AmbiguousPath::Empty),
            ("/a/../secret", AmbiguousPath::Dots),
            ("/a/./secret", AmbiguousPath::Dots),
            ("/a/%2e%2E/secret", AmbiguousPath::Dots),
            ("/a/..;/secret", AmbiguousPath::Dots),
            ("/a/..", AmbiguousPath::Dots),
            ("/a%2fsecret", AmbiguousPath::Slash),
            ("/a%5Csecret", AmbiguousPath::Slash),
            ("/a\\secret", AmbiguousPath::Slash),
            ("/a/%252e%252e/secret", AmbiguousPath::Twice),
        ] {
            assert_eq!(parts(target, false), Err(odd), "{target}");
            assert!(parts(target, true).is_ok(), "{target}");
        }
    }
}
