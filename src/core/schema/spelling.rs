//! Suggests the name that a misspelled type, relation or permission was meant to be.
//!
//! Only for callers who may see the whole schema: a node's answer to a check or a write suggests nothing.

use std::cmp::Reverse;

use super::Schema;
use crate::model::Error;

/// The maximum number of names that one misspelling is compared with, which bounds the work for a huge schema.
const MAX_COMPARISONS: usize = 1000;

impl Schema {
    /// The name that is closest to `member` in the type `definition`; without a member, the type that is closest to
    /// `definition`. `None` if the name exists, or if no name is close.
    pub fn similar_name(&self, definition: &str, member: Option<&str>) -> Option<&str> {
        match member {
            None => closest(definition, self.definitions.keys().map(|name| name.as_str())),
            Some(member) => closest(member, self.definitions.get(definition)?.members.keys().map(|name| name.as_str())),
        }
    }

    /// Adds a suggestion to the message of `error`, if the error is about a misspelled name.
    pub fn with_suggestion(&self, mut error: Error) -> Error {
        error.message += &self.suggestion(&error.details);
        error
    }

    /// The end of the message of an error with these details; empty if there is no suggestion.
    pub(super) fn suggestion(&self, details: &[(&str, String)]) -> String {
        let detail = |wanted: &str| details.iter().find(|(name, _)| *name == wanted).map(|(_, value)| value.as_str());
        let member = detail("relation_or_permission_name");
        did_you_mean(detail("definition_name").and_then(|definition| self.similar_name(definition, member)))
    }
}

/// The end of a message that suggests `name`; empty without a name.
pub(super) fn did_you_mean(name: Option<&str>) -> String {
    name.map(|name| format!("; did you mean `{name}`?")).unwrap_or_default()
}

/// The one of `names` that is one or two typing mistakes away from `typed`. Of two equally close names, the longer one
/// wins, since omitting a letter is the more common mistake.
pub(super) fn closest<'a>(typed: &str, names: impl Iterator<Item = &'a str> + Clone) -> Option<&'a str> {
    if names.clone().any(|name| name == typed) {
        return None;
    }
    let max_edits = if typed.len() <= 3 { 1 } else { 2 };
    let similar = names.filter(|name| name.len().abs_diff(typed.len()) <= max_edits).take(MAX_COMPARISONS);
    let (edits, _, name) = similar.map(|name| (strsim::osa_distance(typed, name), Reverse(name.len()), name)).min()?;
    (edits <= max_edits).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Language;
    use crate::schema::read;

    #[test]
    fn only_a_close_name_is_suggested() {
        for (typed, expected) in [
            ("veiw", Some("view")),
            ("viewr", Some("viewer")),
            ("Viewer", Some("viewer")),
            ("editor", Some("edit")),
            ("view", None),
            ("new", None),
            ("delete", None),
            ("", None),
        ] {
            assert_eq!(closest(typed, ["edit", "view", "viewer"].into_iter()), expected, "{typed}");
        }
    }

    #[test]
    fn errors_in_a_schema_suggest_a_name() {
        let zed =
            |members: &str| (Language::Spicedb, format!("definition user {{}}\ndefinition page {{\n{members}\n}}"));
        let fga = |relations: &str| {
            (Language::Openfga, format!("model\n  schema 1.1\ntype user\ntype page\n  relations\n    {relations}\n"))
        };
        for ((language, text), end) in [
            (zed("relation owner: usr"), "; did you mean `user`?"),
            (zed("relation owner: user\npermission edit = onwer"), "; did you mean `owner`?"),
            (zed("relation owner: user | page#owners"), "; did you mean `owner`?"),
            (zed("relation owner: robot"), "allows it as a subject"),
            (fga("define owner: [usr]"), "; did you mean `user`?"),
            (fga("define owner: [user]\n    define edit: onwer"), "; did you mean `owner`?"),
            (fga("define owner: [user, page#owners]"), "; did you mean `owner`?"),
        ] {
            let error = read(language, &text).map(drop).unwrap_err();
            assert!(error.message.ends_with(end), "{text}: {error}");
        }
    }
}
