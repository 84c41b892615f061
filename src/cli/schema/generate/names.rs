//! Spells the names of a schema as identifiers, and refuses those that have no spelling of their own.
//!
//! Invariant: an accepted name has only ASCII letters, digits and `_-./`, so no string literal needs an escape. An
//! identifier depends on its own name alone, so a new name never renames a constant.

use std::collections::BTreeMap;

use quorate_cli_common::failure::Failure;
use quorate_core::model::{RelationName, TypeName};
use quorate_core::schema::Member;

use super::TargetLanguage;
use super::source::{Source, full_name};

/// The constant that holds the name of the type itself.
const TYPE: &str = "TYPE";
const SEPARATORS: [char; 4] = ['_', '-', '.', '/'];

const PYTHON_RESERVED: &str = "False Final None True";
/// The compiler's own code for CommonJS uses this name.
const TYPESCRIPT_RESERVED: &str = "Object";
/// The keywords, and the name that an attribute of the generated file uses.
const RUST_RESERVED: &str = "abstract as async await become box break const continue crate do dyn else enum extern false \
    final fn for gen if impl in let loop macro match mod move mut override priv pub ref return self static struct super \
    trait true try type typeof unsafe unsized use virtual where while yield rustfmt";
const GO_KEYWORDS: &str = "break case chan const continue default defer else fallthrough for func go goto if import \
    interface map package range return select struct switch type var";

/// A type, with its constants.
pub(super) struct TypeConstants<'a> {
    pub(super) identifier: String,
    /// The first one holds the name of the type, and the others are sorted by name.
    pub(super) constants: Vec<Constant<'a>>,
}

pub(super) struct Constant<'a> {
    pub(super) identifier: String,
    pub(super) value: &'a str,
    /// What the name is, in one sentence.
    pub(super) summary: String,
    pub(super) comment: &'a [String],
}

/// The types of `source`, sorted by name; without those that the compiler adds for the values of attributes.
pub(super) fn of(source: &Source, language: TargetLanguage) -> Result<Vec<TypeConstants<'_>>, Failure> {
    if source.schema.definitions.is_empty() {
        return Err(Failure::usage(format!("{} has no definitions; nothing was generated", source.origin.display())));
    }
    let constant = |identifier: String, value, kind: &str, name: String| Constant {
        identifier,
        value,
        summary: format!("The {kind} `{name}`."),
        comment: source.comment(&name),
    };
    let mut types = Vec::new();
    let mut file = Scope { source, taken: BTreeMap::new() };
    let written = source.schema.definitions.iter().filter(|(name, _)| !source.schema.is_value_type(name.as_str()));
    for (object_type, definition) in written {
        let identifier = file.declare(object_type, None, |words| type_identifier(words, language))?;
        let mut constants = vec![constant(TYPE.to_owned(), object_type.as_str(), "type", object_type.to_string())];
        let mut members = Scope { source, taken: BTreeMap::new() };
        for (name, member) in &definition.members {
            let spell = |words: &[String]| unreserved(words.join("_").to_ascii_uppercase(), TYPE);
            let identifier = members.declare(object_type, Some(name), spell)?;
            let kind = match member {
                Member::Relation(relation) if relation.attribute.is_some() => "attribute",
                Member::Permission(_) if !source.schema.outline.is_model => "permission",
                Member::Relation(_) | Member::Permission(_) => "relation",
            };
            let full_name = full_name(object_type.as_str(), Some(name.as_str()));
            constants.push(constant(identifier, name.as_str(), kind, full_name));
        }
        types.push(TypeConstants { identifier, constants });
    }
    Ok(types)
}

/// Names whose identifiers must differ.
struct Scope<'a> {
    source: &'a Source,
    taken: BTreeMap<String, (&'a TypeName, Option<&'a RelationName>)>,
}

impl<'a> Scope<'a> {
    fn declare(
        &mut self,
        object_type: &'a TypeName,
        member: Option<&'a RelationName>,
        spell: impl FnOnce(&[String]) -> String,
    ) -> Result<String, Failure> {
        let source = self.source;
        let name = member.map_or(object_type.as_str(), RelationName::as_str);
        let refuse = |why: String| Failure::new(format!("`{name}` {why}")).at(source.place(object_type, member));
        let Some(words) = words(name) else {
            let hint = "rename it: begin with an ASCII letter, and use only ASCII letters, digits and _ - . /";
            return Err(refuse("cannot be the name of a constant".to_owned()).hint(hint));
        };
        let identifier = spell(&words);
        let Some((other_type, other_member)) = self.taken.insert(identifier.clone(), (object_type, member)) else {
            return Ok(identifier);
        };
        let other = other_member.map_or(other_type.as_str(), RelationName::as_str);
        let place = source.place(other_type, other_member);
        Err(refuse(format!("and `{other}` ({place}) are both spelled {identifier}")).hint("rename one of the two"))
    }
}

/// The words of a name in lower case: `acme/APIKey` has `acme`, `api` and `key`. `None` if they make no identifier.
fn words(name: &str) -> Option<Vec<String>> {
    let is_valid = name.trim_start_matches('_').starts_with(|c: char| c.is_ascii_alphabetic())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || SEPARATORS.contains(&c));
    let bytes = name.as_bytes();
    let is_lower = |at: usize| bytes.get(at).is_some_and(u8::is_ascii_lowercase);
    let mut divided = String::new();
    for (at, character) in name.char_indices() {
        if at > 0 && character.is_ascii_uppercase() && (is_lower(at - 1) || is_lower(at + 1)) {
            divided.push('_');
        }
        divided.push(character.to_ascii_lowercase());
    }
    is_valid.then(|| divided.split(SEPARATORS).filter(|word| !word.is_empty()).map(str::to_owned).collect())
}

fn type_identifier(words: &[String], language: TargetLanguage) -> String {
    let capitalized = || words.iter().map(|word| word[..1].to_ascii_uppercase() + &word[1..]).collect::<String>();
    match language {
        TargetLanguage::Python => unreserved(capitalized(), PYTHON_RESERVED),
        TargetLanguage::Typescript => unreserved(capitalized(), TYPESCRIPT_RESERVED),
        TargetLanguage::Rust => unreserved(words.join("_"), RUST_RESERVED),
        // This has no `_`, so `Type_MEMBER` differs for any two types.
        TargetLanguage::Go => capitalized(),
    }
}

/// No other identifier ends with `_`.
fn unreserved(identifier: String, reserved: &str) -> String {
    if reserved.split(' ').any(|word| word == identifier) { identifier + "_" } else { identifier }
}

pub(super) fn parse_package(text: &str) -> Result<String, &'static str> {
    let is_valid = text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        && GO_KEYWORDS.split(' ').all(|keyword| keyword != text);
    is_valid.then(|| text.to_owned()).ok_or("expected a letter, then letters, digits and _; and no keyword of Go")
}
