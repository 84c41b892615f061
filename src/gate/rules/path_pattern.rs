//! Parses and matches the patterns in gateway rules, of paths: `/orders/{order}/items/*`, `/static/**`,
//! `/files/{*path}`; and of hosts: `{tenant}.example.com`.

use std::collections::{BTreeMap, BTreeSet};

use super::request_path::part_name;

/// The paths to which a rule applies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Pattern {
    parts: Vec<Part>,
    /// What may follow, with any number of parts.
    rest: Rest,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Part {
    Literal(String),
    /// Any text that is not empty, with an optional name.
    Any(Option<String>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Rest {
    Nothing,
    /// Anything, including nothing.
    Anything,
    /// At least one part, with this name.
    Named(String),
}

/// The values of a pattern's names.
pub(super) type PathValues = BTreeMap<String, String>;

impl Pattern {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let path = text.strip_prefix('/').ok_or("a path begins with /")?;
        let mut pattern = Self { parts: Vec::new(), rest: Rest::Nothing };
        for part in path.split('/') {
            if pattern.rest != Rest::Nothing {
                return Err("nothing can follow ** or {*name}".to_owned());
            }
            let name = part.strip_prefix('{').and_then(|part| part.strip_suffix('}'));
            match (part, name) {
                ("*", _) => pattern.parts.push(Part::Any(None)),
                ("**", _) => pattern.rest = Rest::Anything,
                (_, Some(name)) => {
                    let (rest, name) = name.strip_prefix('*').map_or((false, name), |name| (true, name));
                    let is_name = !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_');
                    if !is_name {
                        return Err(format!("{{{name}}} is not a valid name: use letters, digits and _"));
                    }
                    if pattern.names().any(|known| known == name) {
                        return Err(format!("{{{name}}} is used twice"));
                    }
                    if rest {
                        pattern.rest = Rest::Named(name.to_owned());
                    } else {
                        pattern.parts.push(Part::Any(Some(name.to_owned())));
                    }
                }
                (literal, None) if literal.contains(['{', '}', '*', '%', '?', '#']) => {
                    return Err(format!(
                        "{literal:?} mixes text and a variable; a variable must be a whole part of the path"
                    ));
                }
                (literal, None) => pattern.parts.push(Part::Literal(literal.to_owned())),
            }
        }
        Ok(pattern)
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        let parts = self.parts.iter().filter_map(|part| match part {
            Part::Any(name) => name.as_deref(),
            Part::Literal(_) => None,
        });
        parts.chain(match &self.rest {
            Rest::Named(name) => Some(name.as_str()),
            Rest::Nothing | Rest::Anything => None,
        })
    }

    /// The values of its names, if the pattern matches a path of these parts.
    pub(super) fn find(&self, path: &[String]) -> Option<PathValues> {
        let (path, rest) = path.split_at_checked(self.parts.len())?;
        let mut named = PathValues::new();
        for (part, text) in self.parts.iter().zip(path) {
            match part {
                Part::Literal(literal) if literal == text => {}
                Part::Any(name) if !text.is_empty() => named.extend(name.clone().map(|name| (name, text.clone()))),
                Part::Literal(_) | Part::Any(_) => return None,
            }
        }
        let rest_is_there = !rest.is_empty() && rest != [""];
        match &self.rest {
            Rest::Nothing if rest.is_empty() => {}
            Rest::Anything => {}
            Rest::Named(name) if rest_is_there => _ = named.insert(name.clone(), rest.join("/")),
            Rest::Nothing | Rest::Named(_) => return None,
        }
        Some(named)
    }

    /// `path` with the fixed parts and the final slash of this pattern, if an application could take the two for one path.
    pub(super) fn respell(&self, path: &[String]) -> Option<Vec<String>> {
        let text = |at: usize| path.get(at).map_or("", String::as_str);
        let mut rest = path.get(self.parts.len()..).unwrap_or_default();
        let fits = |(at, part): (usize, &Part)| match part {
            Part::Literal(literal) => resembles(text(at), literal),
            Part::Any(_) => !text(at).is_empty(),
        };
        if !self.parts.iter().enumerate().all(fits) {
            return None;
        }
        if self.rest == Rest::Nothing {
            if !rest.iter().all(|part| resembles(part, "")) {
                return None;
            }
            rest = &[];
        }
        let parts = self.parts.iter().enumerate().map(|(at, part)| match part {
            Part::Literal(literal) => literal.clone(),
            Part::Any(_) => text(at).to_owned(),
        });
        Some(parts.chain(rest.iter().cloned()).collect())
    }

    /// Whether this pattern fixes a part of the path, or its end, that `other` leaves open. A final slash is no such part.
    pub(super) fn is_narrower_than(&self, other: &Self) -> bool {
        let is_narrower = |(at, part): (usize, &Part)| match (part, other.parts.get(at)) {
            (Part::Literal(literal), None | Some(Part::Any(_))) => !literal.is_empty(),
            (Part::Any(_), None) => true,
            (Part::Literal(_), Some(Part::Literal(_))) | (Part::Any(_), Some(_)) => false,
        };
        (self.rest == Rest::Nothing && other.rest != Rest::Nothing) || self.parts.iter().enumerate().any(is_narrower)
    }
}

/// Whether an application could take the part `text` of a path for `literal`. Routers ignore the case, Java's servers drop
/// parameters, and Windows drops final dots and spaces.
fn resembles(text: &str, literal: &str) -> bool {
    // Through both cases, so that ſ is s, and the Kelvin sign is k. İ in lower case is i with a combining dot.
    fn folded(text: &str) -> impl Iterator<Item = char> {
        text.chars().flat_map(char::to_lowercase).flat_map(char::to_uppercase).filter(|c| *c != '\u{307}')
    }
    [text, part_name(text).trim_end_matches(['.', ' '])].into_iter().any(|text| folded(text).eq(folded(literal)))
}

/// The hosts to which a rule applies: `shop.example.com`, `*.example.com`, `{tenant}.example.com`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct HostPattern {
    labels: Vec<Part>,
}

impl HostPattern {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let label = |label: &str| {
            let name = label.strip_prefix('{').and_then(|label| label.strip_suffix('}'));
            let is_name = |name: &str| !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_');
            let is_literal = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b"-_:[]".contains(&b);
            match (label, name) {
                ("*", _) => Ok(Part::Any(None)),
                (_, Some(name)) if is_name(name) => Ok(Part::Any(Some(name.to_owned()))),
                (literal, None) if !literal.is_empty() && literal.bytes().all(is_literal) => {
                    Ok(Part::Literal(literal.to_owned()))
                }
                _ => Err(format!(
                    "{text:?} is no host: write it in lower case as browsers send it, without a scheme and a port, such as \
                     shop.example.com or {{tenant}}.example.com"
                )),
            }
        };
        let pattern = Self { labels: text.split('.').map(label).collect::<Result<_, _>>()? };
        let has_port = text.rsplit_once(':').is_some_and(|(_, port)| !port.ends_with(']'));
        let mut known = BTreeSet::new();
        if let Some(name) = pattern.names().find(|name| !known.insert(*name)) {
            return Err(format!("{{{name}}} stands here twice"));
        }
        if has_port {
            return Err("a host has no port here: the rule is for all ports".to_owned());
        }
        Ok(pattern)
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.labels.iter().filter_map(|label| match label {
            Part::Any(name) => name.as_deref(),
            Part::Literal(_) => None,
        })
    }

    /// The values of its names, if the pattern matches this name of a host.
    pub(super) fn find(&self, host: &str) -> Option<PathValues> {
        let host = host.to_ascii_lowercase();
        let labels: Vec<&str> = host.split('.').collect();
        if labels.len() != self.labels.len() {
            return None;
        }
        let mut named = PathValues::new();
        for (label, text) in self.labels.iter().zip(labels) {
            match label {
                Part::Literal(literal) if literal == text => {}
                Part::Any(name) if !text.is_empty() => {
                    named.extend(name.clone().map(|name| (name, text.to_owned())));
                }
                Part::Literal(_) | Part::Any(_) => return None,
            }
        }
        Some(named)
    }
}

#[cfg(test)]
mod tests {
    use super::super::request_host::host_name;
    use super::super::request_path::parts;
    use super::*;

    #[test]
    fn a_host_is_compared_as_a_name() {
        for (pattern, host, expected) in [
            ("shop.example.com", "shop.example.com", Some("")),
            ("shop.example.com", "Shop.Example.COM.:8443", Some("")),
            ("shop.example.com", "shop.example.com.evil.test", None),
            ("shop.example.com", "xshop.example.com", None),
            ("*.example.com", "a.example.com:80", Some("")),
            ("*.example.com", "a.b.example.com", None),
            ("*.example.com", ".example.com", None),
            ("{tenant}.example.com", "ACME.example.com", Some("tenant=acme ")),
            ("[::1]", "[::1]:8080", Some("")),
            ("127.0.0.1", "127.0.0.1:8080", Some("")),
            ("localhost", "", None),
        ] {
            let named = HostPattern::parse(pattern).expect(pattern).find(host_name(host));
            let shown =
                named.map(|named| named.iter().map(|(name, text)| format!("{name}={text} ")).collect::<String>());
            assert_eq!(shown.as_deref(), expected, "{pattern} {host}");
        }
        for bad in ["", "a..b", "https://a.b", "a.b/c", "a.b:80", "A.b", "x{a}.b", "{a}.{a}", "{}.b", "é.example"] {
            assert!(HostPattern::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn path_patterns_match_paths_and_capture_variables() {
        let cases: [(&str, &str, Option<&str>); 17] = [
            ("/", "/", Some("")),
            ("/", "/a", None),
            ("/orders/{id}", "/orders/7", Some("id=7 ")),
            ("/orders/{id}", "/orders/", None),
            ("/orders/{id}", "/orders/7/", None),
            ("/orders/{id}", "/Orders/7", None),
            ("/orders/{id}/*", "/orders/7/items", Some("id=7 ")),
            ("/a/**", "/a", Some("")),
            ("/a/**", "/a/", Some("")),
            ("/a/**", "/a/b/c", Some("")),
            ("/a/**", "/ab", None),
            ("/**", "/", Some("")),
            ("/files/{*path}", "/files/a/b.txt", Some("path=a/b.txt ")),
            ("/files/{*path}", "/files/", None),
            ("/files/{*path}", "/files", None),
            ("/{a}/{b}", "/x/y", Some("a=x b=y ")),
            ("/a", "/a/", None),
        ];
        for (pattern, path, expected) in cases {
            let named = Pattern::parse(pattern).expect(pattern).find(&parts(path, false).expect("plain"));
            let shown =
                named.map(|named| named.iter().map(|(name, text)| format!("{name}={text} ")).collect::<String>());
            assert_eq!(shown.as_deref(), expected, "{pattern} {path}");
        }
        for bad in ["", "a", "/{}", "/{a b}", "/x{a}", "/{a}/{a}", "/**/a", "/{*a}/b", "/a*", "/a%20b", "/a?b", "/{*}"]
        {
            assert!(Pattern::parse(bad).is_err(), "{bad}");
        }
    }
}
