//! Rewrites a schema's text for SpiceDB's own parser, which accepts less than Quorate's: ends each statement before a
//! `}` on the same line. Refuses features that SpiceDB lacks, such as attributes.

use super::features::Feature;
use super::parse;
use super::parser::parse_text;
use crate::schema::{Member, Rewrite, Schema, SchemaError};

/// Why SpiceDB cannot have a schema.
#[derive(Debug, thiserror::Error)]
pub enum PortabilityError {
    /// The text is not in its language.
    #[error(transparent)]
    Invalid(#[from] SchemaError),
    /// The annotation of a permission names this type, which has a prefix.
    #[error("SpiceDB cannot read the annotation of a permission that names `{0}`, a type with a prefix; remove it")]
    PrefixedAnnotation(String),
    /// The text says `use attributes`, and has these attributes and calls.
    #[error("SpiceDB has no attributes; replace these by relations and caveats:\n  {}", .0.join("\n  "))]
    Attributes(Vec<String>),
}

/// The same schema as `text`, with an end to each statement that stands before a `}` on its line.
pub fn portable(text: &str) -> Result<String, PortabilityError> {
    let file = parse_text(text)?;
    if let Some(name) = file.prefixed_annotation {
        return Err(PortabilityError::PrefixedAnnotation(name));
    }
    if file.features.has(Feature::Attributes) {
        return Err(PortabilityError::Attributes(uses_of_attributes(&parse(text)?)));
    }
    let mut portable = String::with_capacity(text.len());
    let mut copied = 0;
    for end in file.unterminated {
        portable.push_str(&text[copied..end]);
        // A new line after `...` ends nothing.
        portable.push_str(if portable.ends_with("...") { ";\n" } else { "\n" });
        copied = end;
    }
    Ok(portable + &text[copied..])
}

fn uses_of_attributes(schema: &Schema) -> Vec<String> {
    let mut uses = vec!["use attributes".to_owned()];
    for (of, definition) in &schema.definitions {
        for (name, member) in &definition.members {
            uses.extend(member.attribute().map(|attribute| format!("attribute {of}#{name}: {attribute}")));
            let Member::Permission(permission) = member else { continue };
            for leaf in permission.rewrite.leaves() {
                if let Rewrite::Call(call) = leaf {
                    uses.push(format!("in {of}#{name}: {call}"));
                }
            }
        }
    }
    uses
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_statement_ends_before_its_brace() {
        for (text, expected) in [
            ("definition doc { relation owner: user }", "definition doc { relation owner: user\n }"),
            ("definition doc { permission all = (nil)}", "definition doc { permission all = (nil)\n}"),
            ("definition doc { relation owner: user /* } */ }", "definition doc { relation owner: user\n /* } */ }"),
            ("definition doc { relation owner: user#...\n}", "definition doc { relation owner: user#...;\n\n}"),
        ] {
            let whole = |text: &str| format!("definition user {{}}\n{text}\n{}", text.replace("doc", "page"));
            let found = portable(&whole(text)).expect(text);
            assert_eq!(found, whole(expected));
            assert_eq!(parse(&found).expect(text).definitions, parse(&whole(text)).expect(text).definitions);
            assert_eq!(portable(&found).expect(text), found);
        }
    }

    #[test]
    fn other_braces_stay() {
        let text =
            "caveat odd(a int) { {'a': a}['a'] == 1 }\ndefinition user {}\ndefinition doc { relation owner: user; }";
        assert_eq!(portable(text).expect("a schema"), text);
    }

    #[test]
    fn schema_features_that_spicedb_lacks_are_named() {
        let text = "use typechecking\ndefinition acme/user {}\ndefinition doc {\npermission all: acme/user = nil\n}";
        assert!(portable(text).expect_err("a prefix").to_string().contains("`acme/user`"));
    }
}
