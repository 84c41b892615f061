//! Typed access to the values of a YAML document, with the line numbers that validation errors need.

use std::collections::HashSet;

use serde_json::Value;

use crate::ValidationProblem;
use crate::yaml_tree::{self, Data};

/// A text, and the line on which it begins.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Text {
    pub(crate) line: usize,
    pub(crate) text: String,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Node<'a> {
    yaml: &'a yaml_tree::Value,
}

/// The name of a member that stands for those of other mappings (https://yaml.org/type/merge.html).
const MERGE: &str = "<<";

/// Calls `read` with the single document in `text`.
pub(crate) fn read<T>(
    text: &str,
    read: impl FnOnce(Node<'_>) -> Result<T, ValidationProblem>,
) -> Result<T, ValidationProblem> {
    read(Node { yaml: &yaml_tree::build(text)? })
}

impl<'a> Node<'a> {
    pub(crate) fn line(self) -> usize {
        self.yaml.line as usize
    }

    /// The line after the last one.
    pub(crate) fn end_line(self) -> usize {
        self.yaml.last_line as usize + 1
    }

    pub(crate) fn is_null(self) -> bool {
        matches!(self.yaml.data, Data::Null)
    }

    pub(crate) fn is_list(self) -> bool {
        matches!(self.yaml.data, Data::List(_))
    }

    /// Returns a string. Refuses numbers and other types, which usually lack quotation marks.
    pub(crate) fn text(self, what: &str) -> Result<Text, ValidationProblem> {
        match &self.yaml.data {
            Data::Text(text) => Ok(Text { line: self.line(), text: text.to_string() }),
            _ => Err(self.problem(format!("{what} must be a string"))),
        }
    }

    pub(crate) fn boolean(self, what: &str) -> Result<bool, ValidationProblem> {
        match &self.yaml.data {
            Data::Boolean(value) => Ok(*value),
            _ => Err(self.problem(format!("{what} must be true or false"))),
        }
    }

    /// Converts the value to JSON. The depth of the recursion is limited: see [`yaml_tree`].
    pub(crate) fn json(self) -> Result<Value, ValidationProblem> {
        Ok(match &self.yaml.data {
            Data::Null => Value::Null,
            Data::Boolean(value) => Value::Bool(*value),
            Data::Integer(value) => Value::from(*value),
            Data::Float(value) => Value::from(*value),
            Data::Text(text) => Value::String(text.to_string()),
            Data::List(items) => Value::Array(items.iter().map(|yaml| Node { yaml }.json()).collect::<Result<_, _>>()?),
            Data::Mapping(_) => {
                let members = self.members("an object")?.into_iter();
                Value::Object(
                    members
                        .map(|(name, node)| Ok((name.text, node.json()?)))
                        .collect::<Result<_, ValidationProblem>>()?,
                )
            }
            Data::Other => return Err(self.problem("this is no value that JSON has")),
        })
    }

    /// The items of a list; null counts as an empty list.
    pub(crate) fn list(self, what: &str) -> Result<Vec<Node<'a>>, ValidationProblem> {
        match &self.yaml.data {
            _ if self.is_null() => Ok(Vec::new()),
            Data::List(items) => Ok(items.iter().map(|yaml| Node { yaml }).collect()),
            _ => Err(self.problem(format!("{what} must be a list"))),
        }
    }

    /// The members of a mapping, with those that `<<` takes over from others; null counts as an empty mapping.
    pub(crate) fn members(self, what: &str) -> Result<Vec<(Text, Node<'a>)>, ValidationProblem> {
        let members = match &self.yaml.data {
            _ if self.is_null() => return Ok(Vec::new()),
            Data::Mapping(members) => members.as_chunks::<2>().0.iter(),
            _ => return Err(self.problem(format!("{what} must be a mapping of names to values"))),
        };
        let members = members.map(|[key, yaml]| Ok((Node { yaml: key }.text("a name")?, Node { yaml })));
        let members = members.collect::<Result<Vec<_>, ValidationProblem>>()?;
        let (others, mut own): (Vec<_>, Vec<_>) = members.into_iter().partition(|(name, _)| name.text == MERGE);
        if others.is_empty() {
            return Ok(own);
        }
        // The mapping's own members count more, and then those of the first of the others.
        let mut known: HashSet<String> = own.iter().map(|(name, _)| name.text.clone()).collect();
        for (_, node) in others {
            let others = if node.is_list() { node.list(MERGE)? } else { vec![node] };
            for other in others {
                let more = other.members("what `<<` takes over")?;
                own.extend(more.into_iter().filter(|(name, _)| known.insert(name.text.clone())));
            }
        }
        Ok(own)
    }

    pub(crate) fn problem(self, message: impl Into<String>) -> ValidationProblem {
        ValidationProblem::at_line(self.line(), message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::yaml_tree::MAX_DEPTH;

    #[test]
    fn a_character_that_looks_like_another_is_named() {
        for (text, line, expected) in [
            ("schema:\u{a0}'1.2'\ncontents:\n  - a.fga\n", 2, "line 1, column 8: a special space (U+00A0)"),
            ("a: b\n\nb: \u{201c}c: d\u{201d}\n", 3, "line 3, column 4: a typographic quotation mark"),
            ("a: b: c\n", 1, "not YAML, column 5: "),
            ("[1, @]", 1, "not YAML, column 5: "),
        ] {
            let problem = read(text, |_| Ok(())).expect_err(text);
            assert!(problem.line == Some(line) && problem.message.contains(expected), "{text}: {problem:?}");
        }
    }

    #[test]
    fn a_mapping_can_take_over_the_members_of_others() {
        let text =
            "- &one {a: 1, b: 1}\n- &two {b: 2, c: 2}\n- {<<: *one, a: 3}\n- {<<: [*two, *one], d: 3}\n- {<<: 1}\n";
        let shown = |index: usize| read(text, |root| root.list("all")?[index].json());
        assert_eq!(shown(2).expect("valid"), serde_json::json!({ "a": 3, "b": 1 }));
        assert_eq!(shown(3).expect("valid"), serde_json::json!({ "a": 1, "b": 2, "c": 2, "d": 3 }));
        let problem = shown(4).expect_err("no mapping");
        assert!(
            problem.line == Some(5) && problem.message.contains("`<<` takes over must be a mapping"),
            "{problem:?}"
        );
    }

    #[test]
    fn nesting_is_bounded_before_anything_recurses() {
        let whole = |text: &str| read(text, |node| Ok(node.line()));
        assert_eq!(whole("[\n{\n\"a\": 1\n}\n]\n"), Ok(1), "JSON need not be indented");
        let block = |depth: usize| format!("{}x\n", "- ".repeat(depth));
        let flow = |depth: usize| format!("{}x{}\n", "[".repeat(depth), "]".repeat(depth));
        let mappings = |depth: usize| (0..depth).map(|n| format!("{}a:\n", " ".repeat(n))).collect::<String>();
        for text in [block(MAX_DEPTH), flow(MAX_DEPTH), mappings(MAX_DEPTH)] {
            whole(&text).expect("not too deep");
        }
        for text in [block(MAX_DEPTH + 1), flow(MAX_DEPTH + 1), mappings(MAX_DEPTH + 1), block(200_000)] {
            assert!(whole(&text).expect_err("too deep").message.contains("nested more than"));
        }
    }

    #[test]
    fn expanded_aliases_count_towards_the_size_and_depth_limits() {
        let refusal = |text: &str| read(text, |_| Ok(())).expect_err("too much").message;
        let wide = format!("- &long {}\n{}", "x".repeat(100_000), "- *long\n".repeat(200));
        assert!(refusal(&wide).contains("stand for more than 16 MiB"));
        let doubled: String = (0..40).map(|n| format!("- &a{} [*a{n}, *a{n}]\n", n + 1)).collect();
        assert!(refusal(&format!("- &a0 x\n{doubled}")).contains("stand for more than 16 MiB"));
        let deep: String = (0..MAX_DEPTH).map(|n| format!("- &a{} [*a{n}]\n", n + 1)).collect();
        assert!(refusal(&format!("- &a0 x\n{deep}")).contains("nested more than"));
    }

    #[test]
    fn no_part_of_a_yaml_file_is_skipped() {
        for (text, line, expected) in [
            ("a: 1\nb: 2\na: 3\n", 3, "\"a\" is given twice"),
            ("a: 1\n---\nb: 2\n", 3, "a second document"),
            ("a: !secret b\n", 1, "no value that JSON has"),
            ("a: &own [*own]\n", 1, "no value that JSON has"),
        ] {
            let problem = read(text, |root| root.json()).expect_err(text);
            assert!(problem.line == Some(line) && problem.message.contains(expected), "{text}: {problem:?}");
        }
        assert_eq!(size_of::<yaml_tree::Value>(), 32);
    }
}
