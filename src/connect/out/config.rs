//! Parses the TOML file that defines an output (a process that exports relationships or permissions to another system).
//! The file never contains that system's address or credentials.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::schema::{AllowedSubject, Member, Question, Schema};
use quorate_wire::authzed::v1::RelationshipFilter;
use serde::Deserialize;
use toml::Spanned;

use super::statement_template::{Field, StatementTemplate};
use crate::mapping::{Fault, Problem};

/// The most relations, permissions or sources in a list of the file.
const MAX_NAMES: usize = 100;
/// The most rows of a permission's table, unless the file sets another limit.
const MAX_ROWS: u64 = 10_000_000;

/// The kinds of subjects of each relation: types, each with the relation of a userset, or an empty text.
pub type SubjectKinds = BTreeMap<String, BTreeSet<(String, String)>>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutputConfig {
    name: String,
    what: OutputContent,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OutputContent {
    Changes(RelationshipSelection),
    /// Who may do what, as tables.
    Permissions {
        /// The permissions; each gets its own table.
        questions: Vec<Question>,
        /// The most rows of one table.
        max_rows: u64,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RelationshipSelection {
    relations: Vec<Question>,
    pub(super) without: Vec<String>,
    pub(super) statements: BTreeMap<String, Statements>,
}

/// The statements for the relationships of a relation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Statements {
    pub(super) touch: StatementTemplate,
    pub(super) delete: StatementTemplate,
    pub(super) clear: StatementTemplate,
}

/// The file as it is deserialized, before validation.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Written {
    name: Spanned<String>,
    #[serde(default)]
    relations: Vec<Spanned<String>>,
    #[serde(default)]
    without: Vec<Spanned<String>>,
    #[serde(default)]
    permissions: Vec<Spanned<String>>,
    #[serde(rename = "most_rows")]
    max_rows: Option<Spanned<u64>>,
    #[serde(default)]
    statements: BTreeMap<Spanned<String>, WrittenStatements>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WrittenStatements {
    touch: Spanned<String>,
    delete: Spanned<String>,
    clear: Spanned<String>,
}

impl OutputConfig {
    /// Parses a file; returns all its problems if there are any.
    pub fn parse(text: &str) -> Result<Self, Vec<Problem>> {
        let written: Written = toml::from_str(text).map_err(|error| {
            let offset = error.span().map_or(0, |span| span.start);
            vec![Fault::new(offset, error.message().replace('\n', " ")).locate(text)]
        })?;
        let mut faults = Vec::new();
        let outline = read(written, text, &mut faults);
        if faults.is_empty() {
            return Ok(outline);
        }
        Err(faults.into_iter().map(|fault| fault.locate(text)).collect())
    }

    /// The name of the output in the target.
    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn what(&self) -> &OutputContent {
        &self.what
    }
}

impl RelationshipSelection {
    /// Identifies these settings: if they change, everything is written again. Later versions must give the same text.
    pub fn settings(&self) -> String {
        let mut text = String::from("output 1\n");
        let lines = self.relations.iter().map(|relation| format!("relation {relation}\n"));
        lines.chain(self.without.iter().map(|source| format!("without {source}\n"))).for_each(|line| text += &line);
        self.sql().into_iter().for_each(|(relation, sql)| text += &format!("{relation} {sql:?}\n"));
        blake3::hash(text.as_bytes()).to_hex()[..32].to_owned()
    }

    /// The relations as filters of a watch; empty for all.
    pub(super) fn filters(&self) -> Vec<RelationshipFilter> {
        let filter = |relation: &Question| RelationshipFilter {
            resource_type: relation.definition.to_string(),
            optional_relation: relation.member.as_ref().map(ToString::to_string).unwrap_or_default(),
            ..RelationshipFilter::default()
        };
        self.relations.iter().map(filter).collect()
    }

    /// The relations that the file names; empty for all.
    pub fn relations(&self) -> &[Question] {
        &self.relations
    }

    /// The statements of the file, for a server to check: the relation, and the text.
    pub fn sql(&self) -> Vec<(String, String)> {
        let texts = |(relation, statements): (&String, &Statements)| {
            let Statements { touch, delete, clear } = statements;
            [clear, touch, delete].map(|statement| (relation.clone(), statement.sql.clone()))
        };
        self.statements.iter().flat_map(texts).collect()
    }

    /// The kinds of subjects that `schema` allows in each relation with statements. Fails if the statements mix them up.
    pub fn subject_kinds(&self, schema: &Schema) -> Result<SubjectKinds, String> {
        let mut kinds = SubjectKinds::new();
        for question in &self.relations {
            let member =
                question.member.as_ref().and_then(|name| schema.member(question.definition.as_str(), name.as_str()));
            for allowed in member.and_then(Member::written).into_iter().flat_map(|written| &written.allowed) {
                let kind = match &allowed.subject {
                    AllowedSubject::Direct(of) | AllowedSubject::Wildcard(of) => (of.to_string(), String::new()),
                    AllowedSubject::Userset(of, set) => (of.to_string(), set.to_string()),
                };
                self.add_subject_kind(&mut kinds, question.to_string(), kind)?;
            }
        }
        Ok(kinds)
    }

    /// Adds a kind of subject of `relation`. Fails if the statements would take it for another of `kinds`.
    pub(super) fn add_subject_kind(
        &self,
        kinds: &mut SubjectKinds,
        relation: String,
        kind: (String, String),
    ) -> Result<(), String> {
        let subjects = kinds.entry(relation.clone()).or_default();
        if !subjects.insert(kind) || self.distinguishes(&relation, subjects) {
            return Ok(());
        }
        let name = |(of, set): &(String, String)| if set.is_empty() { of.clone() } else { format!("{of}#{set}") };
        Err(format!(
            "{relation} has subjects of several kinds ({}), and its statements would take one for another with the same id: put \
             {{subject_type}} and {{subject_relation}} into `touch` and `delete`",
            subjects.iter().map(name).collect::<Vec<_>>().join(", ")
        ))
    }

    /// Whether the statements of `relation` tell `subjects` apart.
    fn distinguishes(&self, relation: &str, subjects: &BTreeSet<(String, String)>) -> bool {
        let Some(Statements { touch, delete, .. }) = self.statements.get(relation) else { return true };
        [touch, delete].into_iter().all(|statement| {
            let has_type = statement.has(Field::SubjectType);
            let has_set = statement.has(Field::SubjectRelation);
            let seen = subjects.iter().map(|(of, set)| (has_type.then_some(of), has_set.then_some(set)));
            seen.collect::<BTreeSet<_>>().len() == subjects.len()
        })
    }

    /// The field that a statement lacks for relationships of `relation` with a caveat or an expiration.
    pub fn left_out(&self, relation: &str, has_caveats: bool, expires: bool) -> Option<&'static str> {
        let touch = &self.statements.get(relation)?.touch;
        match () {
            () if has_caveats && !touch.has(Field::Caveat) => Some("{caveat}"),
            () if expires && !touch.has(Field::ExpiresAt) => Some("{expires_at}"),
            () => None,
        }
    }
}

fn read(written: Written, text: &str, faults: &mut Vec<Fault>) -> OutputConfig {
    let Written { name, relations, without, permissions, max_rows, statements } = written;
    if !is_name(name.get_ref()) {
        let message = "the name of an output has 1 to 50 characters of a-z, 0-9 and _, and begins with a letter";
        faults.push(Fault::new(name.span().start, message));
    }
    let longest_list = relations.len().max(without.len()).max(permissions.len()).max(statements.len());
    if longest_list > MAX_NAMES {
        faults.push(Fault::new(0, format!("a list has {longest_list} names, at most {MAX_NAMES} are allowed")));
    }
    let name = name.into_inner();
    if !permissions.is_empty() {
        let other = [relations.first(), without.first(), statements.keys().next()].into_iter().flatten().next();
        if let Some(other) = other {
            const APART: &str = "an output has either permissions or relationships; make a file for each";
            faults.push(Fault::new(other.span().start, APART));
        }
        let questions = permissions.iter().filter_map(|written| permission(written, faults)).collect();
        let max_rows = max_rows.map_or(MAX_ROWS, Spanned::into_inner);
        return OutputConfig { name, what: OutputContent::Permissions { questions, max_rows } };
    }
    if let Some(max_rows) = max_rows {
        faults.push(Fault::new(max_rows.span().start, "most_rows belongs to permissions"));
    }
    let mut questions: Vec<Question> = relations.iter().filter_map(|written| relation(written, faults)).collect();
    let mut known = BTreeMap::new();
    for (of, written) in statements {
        if let Some(first) = relations.first() {
            const TWICE: &str = "the relations are those that have statements; remove `relations`";
            faults.push(Fault::new(first.span().start, TWICE));
        }
        let Some(question) = permission(&of, faults) else { continue };
        let made = [written.touch, written.delete, written.clear].map(|written| statement(&written, text, faults));
        let [Some(touch), Some(delete), Some(clear)] = made else { continue };
        known.insert(question.to_string(), Statements { touch, delete, clear });
        questions.push(question);
    }
    let without = without.into_iter().map(Spanned::into_inner).collect();
    OutputConfig {
        name,
        what: OutputContent::Changes(RelationshipSelection { relations: questions, without, statements: known }),
    }
}

fn relation(written: &Spanned<String>, faults: &mut Vec<Fault>) -> Option<Question> {
    let read = written.get_ref().parse::<Question>();
    read.map_err(|error| faults.push(Fault::new(written.span().start, error.message))).ok()
}

/// A relation or permission; the name of a type alone is an error.
fn permission(written: &Spanned<String>, faults: &mut Vec<Fault>) -> Option<Question> {
    let question = relation(written, faults)?;
    if question.member.is_none() {
        let message = format!("name a permission of {question}: \"{question}#view\"");
        faults.push(Fault::new(written.span().start, message));
        return None;
    }
    Some(question)
}

fn statement(written: &Spanned<String>, text: &str, faults: &mut Vec<Fault>) -> Option<StatementTemplate> {
    StatementTemplate::parse(written.get_ref())
        .map_err(|(at, message)| {
            let span = written.span();
            // If the file contains the text unchanged, its offsets can be mapped to the file.
            let inside = text.get(span.clone()).and_then(|quoted| quoted.find(written.get_ref().as_str()));
            faults.push(Fault::new(inside.map_or(span.start, |begin| span.start + begin + at), message));
        })
        .ok()
}

fn is_name(name: &str) -> bool {
    let allowed = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'_';
    name.len() <= 50 && name.as_bytes().first().is_some_and(u8::is_ascii_lowercase) && name.bytes().all(allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_output_file_selects_relationships_or_permissions() {
        let outline = OutputConfig::parse(
            "name = \"search\"\nrelations = [\"document#viewer\", \"folder\"]\nwithout = [\"crm\"]",
        );
        let outline = outline.expect("valid");
        let OutputContent::Changes(changes) = outline.what() else { panic!("{outline:?}") };
        let filters: Vec<_> = changes.filters().into_iter().map(|f| (f.resource_type, f.optional_relation)).collect();
        let expected = [("document", "viewer"), ("folder", "")].map(|(of, name)| (of.to_owned(), name.to_owned()));
        assert_eq!(filters, expected);
        let outline = OutputConfig::parse("name = \"pages\"\npermissions = [\"document#view\"]").expect("valid");
        assert!(matches!(outline.what(), OutputContent::Permissions { max_rows: MAX_ROWS, .. }), "{outline:?}");
        let statements = "name = \"shares\"
[statements.\"document#viewer\"]
touch = \"INSERT INTO s VALUES ({resource_id}, {subject_id}, {expires_at})\"
delete = \"DELETE FROM s WHERE d = {resource_id}\"
clear = \"DELETE FROM s\"";
        let outline = OutputConfig::parse(statements).expect("valid");
        let OutputContent::Changes(changes) = outline.what() else { panic!("{outline:?}") };
        assert_eq!(changes.left_out("document#viewer", true, true), Some("{caveat}"));
        assert_eq!(changes.left_out("document#viewer", false, true), None);
        let subjects = |all: &[(&str, &str)]| -> BTreeSet<(String, String)> {
            all.iter().map(|(of, set)| ((*of).to_owned(), (*set).to_owned())).collect()
        };
        assert!(changes.distinguishes("document#viewer", &subjects(&[("user", "")])));
        let mixed = subjects(&[("user", ""), ("group", "member")]);
        assert!(!changes.distinguishes("document#viewer", &mixed), "the user 7 and the group 7 give the same row");
        assert!(changes.distinguishes("document#owner", &mixed), "it has no statements");
        assert_eq!(changes.sql()[0], ("document#viewer".to_owned(), "DELETE FROM s".to_owned()));
    }

    #[test]
    fn output_file_errors_have_line_and_column() {
        for (text, locate, message) in [
            ("name = \"Search\"", (1, 8), "a-z"),
            ("name = \"s\"\nrelation = []", (2, 1), "unknown field"),
            ("name = \"s\"\npermissions = [\"document\"]", (2, 16), "document#view"),
            ("name = \"s\"\nrelations = [\"document#View er\"]", (2, 14), "View er"),
            ("name = \"s\"\nrelations = [\"a\"]\npermissions = [\"document#view\"]", (2, 14), "either"),
            (
                "name = \"s\"\n[statements.\"document#viewer\"]\ntouch = \"x {id}\"\ndelete = \"x\"\nclear = \"x\"",
                (3, 12),
                "resource_id",
            ),
            ("relations = []", (1, 1), "name"),
        ] {
            let problems = OutputConfig::parse(text).expect_err(text);
            let first = &problems[0];
            assert!((first.line, first.column) == locate && first.message.contains(message), "{text}: {problems:?}");
        }
    }
}
