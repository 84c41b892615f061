//! Parses a list of single subjects, such as the users to suspend: one subject per line, a column of a table, or one
//! JSON object with a `subject` per line.
//!
//! Besides the subject, only `store` and `origin` (the operator or system that made a suspension) are read, which
//! identify one of the subject's suspensions. Other columns and fields are ignored.

use quorate_core::model::ObjectRef;
use serde_json::Value;

use super::fields::{FieldRules, RelationshipField, plain};
use super::line_reader::{LineError, is_comment};
use super::table::{Cells, DIVIDERS, is_rule, is_shortened, whole_row};

/// The store of a suspension that holds in all stores, as tables show it. JSON has `null`.
pub const ALL_STORES: &str = "(all)";
/// The origin of an operator's suspension, as tables show it. JSON has `null`.
pub const NO_ORIGIN: &str = "-";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedSubject {
    /// The line on which the entry begins.
    pub line: u64,
    pub subject: ObjectRef,
    /// The text of the column or field `store`, if there is one.
    pub store: Option<String>,
    /// The text of the column or field `origin`, if there is one.
    pub origin: Option<String>,
    /// Whether the entry is a row of a table.
    pub is_row: bool,
}

/// Where the rows of a table have their subject.
struct Columns {
    cells: Cells,
    divider: u8,
    /// The column with the type, unless the other one has `type:id`.
    of: Option<usize>,
    id: usize,
    /// The column that would make the subject a set.
    relation: Option<usize>,
    store: Option<usize>,
    origin: Option<usize>,
    width: usize,
    /// Whether other columns could mean the subject as well.
    is_ambiguous: bool,
}

impl Columns {
    fn from_header(line: &str, divider: u8) -> Option<Self> {
        // `subject:ann` and `user:id` are subjects, though their letters are those of a column.
        let part = |name: &str| RelationshipField::named(&plain(name)).filter(|_| !name.contains(':'));
        let mut cells = Cells::new(divider);
        let parts: Vec<Option<RelationshipField>> = cells.cut(line.as_bytes()).map(part).collect();
        let index = |wanted| parts.iter().position(|part| *part == Some(wanted));
        let (of, id) = match index(RelationshipField::Subject) {
            Some(whole) => (None, whole),
            None => (Some(index(RelationshipField::SubjectType)?), index(RelationshipField::SubjectId)?),
        };
        let is_repeated = |index: usize| parts[index + 1..].contains(&parts[index]);
        let is_ambiguous = is_repeated(id) || of.is_some_and(is_repeated);
        let relation = index(RelationshipField::SubjectRelation);
        let [store, origin] =
            ["store", "origin"].map(|wanted| cells.cut(line.as_bytes()).position(|it| plain(it) == wanted));
        Some(Self { cells, divider, of, id, relation, store, origin, width: parts.len(), is_ambiguous })
    }

    /// Reads the row that begins with `line`, and may take some of the `later` ones. `None` for an empty row, and for a comment.
    fn read<'a>(
        &mut self,
        (number, line): (u64, &str),
        later: impl Iterator<Item = &'a str>,
        rules: FieldRules,
    ) -> Option<Result<ListedSubject, String>> {
        let may_be_comment = is_comment(line.trim());
        if may_be_comment && (self.id == 0 || self.of == Some(0)) {
            // The lines after an open quote could be the rest of a note, or rows.
            let open = |_| Err("a comment must close its quotes; remove the row instead".to_owned());
            return whole_row(line, std::iter::empty(), self.divider).err().map(open);
        }
        let row = match whole_row(line, later, self.divider) {
            Ok(row) => row,
            Err(problem) => return Some(Err(problem)),
        };
        let cells: Vec<&str> = self.cells.cut(row.as_bytes()).map(str::trim).collect();
        let cell = |index: usize| cells.get(index).copied().unwrap_or_default();
        // A first column with notes may look like a comment, as the ticket `#123` does.
        if may_be_comment && row == line && cell(self.id).is_empty() {
            return None;
        }
        let last = cells.iter().rposition(|cell| !cell.is_empty())?;
        let subject = match (self.of, cell(self.id)) {
            _ if self.is_ambiguous => Err("several columns could mean the subject; rename all but one".to_owned()),
            _ if last >= self.width => {
                Err("it has more cells than the header; quote those with a separator".to_owned())
            }
            _ if self.relation.is_some_and(|index| !matches!(cell(index), "" | "...")) => Err(NOT_SINGLE.to_owned()),
            (_, "") => Err("the subject is missing".to_owned()),
            (_, id) if is_shortened(id) => Err(format!("{id:?} is a long number that a spreadsheet has shortened")),
            (None, whole) => single(whole, rules),
            (Some(of), id) => rules.object_of(cell(of), id),
        };
        let [store, origin] = [self.store, self.origin].map(|index| index.map(|index| cell(index).to_owned()));
        Some(subject.map(|subject| ListedSubject { line: number, subject, store, origin, is_row: true }))
    }
}

const NOT_SINGLE: &str = "it must be a single object, such as user:tom";

fn single(text: &str, rules: FieldRules) -> Result<ObjectRef, String> {
    if text.contains('#') || text.ends_with(":*") { Err(format!("{text:?}: {NOT_SINGLE}")) } else { rules.object(text) }
}

/// Reads a line of a list without a header.
fn line_of_list((line, text): (u64, &str), rules: FieldRules) -> Result<ListedSubject, String> {
    let text = text.trim();
    if text.starts_with('{') {
        let object: Value = serde_json::from_str(text).map_err(|_| "this is not a JSON object on one line")?;
        let subject = single(object["subject"].as_str().ok_or("the object has no `subject`")?, rules)?;
        let [store, origin] = [("store", ALL_STORES), ("origin", NO_ORIGIN)].map(|(name, null)| {
            object.get(name).map(|value| match value {
                Value::Null => null.to_owned(),
                Value::String(text) => text.clone(),
                other => other.to_string(),
            })
        });
        return Ok(ListedSubject { line, subject, store, origin, is_row: false });
    }
    let text = text.strip_prefix("- ").unwrap_or(text);
    let text = text.strip_prefix('"').and_then(|text| text.strip_suffix('"')).unwrap_or(text);
    // Whatever followed the id would become a part of it, and the subject would be somebody else.
    if text.contains([',', ';', '\t']) {
        return Err(format!("{text:?} has several cells; name the column `subject` in a first line"));
    }
    if text.contains(' ') {
        return Err(format!(
            "{text:?} has a space; if that is a part of the id, begin the file with the line `subject`"
        ));
    }
    Ok(ListedSubject { line, subject: single(text, rules)?, store: None, origin: None, is_row: false })
}

/// The divider of the table, if `line` is its header.
fn divider_of_header(line: &str) -> Option<u8> {
    DIVIDERS.into_iter().find(|divider| Columns::from_header(line, *divider).is_some())
}

/// Whether a line that looks like a comment is a header whose first column begins with `#`, as in `#,subject,name`. It is a
/// comment if the `first` line that is no comment fits without it, and not with it.
fn is_numbered_header(comment: &str, first: Option<(u64, &str)>, rules: FieldRules) -> bool {
    let columns = divider_of_header(comment).and_then(|divider| Columns::from_header(comment, divider));
    let Some(mut columns) = columns.filter(|it| it.width > 1 && comment.trim().starts_with('#')) else { return false };
    first.is_none_or(|first| {
        let fits_alone = divider_of_header(first.1).is_some() || line_of_list(first, rules).is_ok();
        !fits_alone || matches!(columns.read(first, std::iter::empty(), rules), Some(Ok(_)))
    })
}

/// All subjects in `text`.
pub fn read(text: &str, rules: FieldRules) -> Result<Vec<ListedSubject>, LineError> {
    let lines = (1..).zip(text.lines()).filter(|(_, text)| !is_rule(text));
    let first = lines.clone().find(|(_, text)| !is_comment(text.trim()));
    let mut lines =
        lines.skip_while(|(_, text)| is_comment(text.trim()) && !is_numbered_header(text, first, rules)).peekable();
    let mut columns = None;
    if let Some(&(line, first)) = lines.peek()
        && let Some(divider) = divider_of_header(first)
    {
        lines.next();
        let header = whole_row(first, lines.by_ref().map(|(_, text)| text), divider);
        columns = Columns::from_header(&header.map_err(|problem| LineError::Record { line, problem })?, divider);
    }
    let mut subjects = Vec::new();
    while let Some((line, text)) = lines.next() {
        let listed = match &mut columns {
            Some(columns) => columns.read((line, text), lines.by_ref().map(|(_, text)| text), rules),
            None if is_comment(text.trim()) => None,
            None => Some(line_of_list((line, text), rules)),
        };
        let refusal = |problem| LineError::Record { line, problem };
        match listed.transpose().map_err(refusal)? {
            Some(listed) if listed.subject.object_id.is_wildcard() => return Err(refusal(NOT_SINGLE.to_owned())),
            listed => subjects.extend(listed),
        }
    }
    Ok(subjects)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subjects(text: &str) -> Result<Vec<String>, String> {
        let found = read(text, FieldRules::default()).map_err(|error| error.to_string())?;
        Ok(found.into_iter().map(|listed| listed.subject.to_string()).collect())
    }

    #[test]
    fn lines_tables_and_json_say_the_same() {
        for text in [
            "user:id\nuser:bo@example.org",
            "# leavers\n\n\"user:id\"\r\n- user:bo@example.org\r\n",
            "Subject\nuser:id\nuser:bo@example.org\n",
            "name;user;left\n\"Day; Ida\";user:id;May\n;;\nBo;user:bo@example.org\n",
            "ticket,subject\n#123,user:id\n# in May\n\n124,user:bo@example.org,\n",
            "subject,ticket\nuser:id,1\n#user:stays,2\nuser:bo@example.org,3\n",
            "subject,\"a\nnote\"\nuser:id,\"not\r\nuser:boss, who stays\"\n# a,\"b\"\nuser:bo@example.org,5\" disk\n",
            "subject_type,subject_id,subject_relation\nuser,id,\nuser,bo@example.org,...\n",
            "#,subject,name\r\n1,user:id,Ida\r\n2,user:bo@example.org,Bo\r\n",
            "# leavers\n# no.;subject\n#1;user:id\n#2;user:bo@example.org\n",
            "#,subject_type,subject_id\n#1,user,id\n2,user,bo@example.org\n",
            "#\tsubject_type\tsubject_id\n1\tuser\tid\n2\tuser\tbo@example.org\n",
            "# name, user\n# Al, user:stays\nuser:id\nuser:bo@example.org\n",
            "# subject, reason\nreason,subject\nleft,user:id\nleft,user:bo@example.org\n",
            "# user\n- user:id\n- user:bo@example.org\n",
            "subject_id\tsubject_type\nid\tuser\nbo@example.org\tuser\n",
            "{\"subject\":\"user:id\",\"reason\":\"left\"}\n{\"subject\":\"user:bo@example.org\"}\n",
        ] {
            assert_eq!(subjects(text).expect(text), ["user:id", "user:bo@example.org"], "{text}");
        }
    }

    #[test]
    fn an_ambiguous_subject_is_refused_with_its_line() {
        for (text, expected) in [
            ("user:a\nuser:b,left", "line 2: \"user:b,left\" has several cells"),
            ("user:a // left", "line 1: \"user:a // left\" has a space"),
            ("user:a\n\ntom", "line 3: \"tom\" is not an object"),
            ("group:eng#member", "a single object"),
            ("user:*", "a single object"),
            ("user_type,user_id\nuser,*", "line 2: it must be a single object"),
            ("user_type,user_id\nuser,1.23457E+11", "has shortened"),
            ("user,subject\nuser:boss,user:leaver", "several columns"),
            ("subject\nuser:a,user:b", "line 2: it has more cells"),
            ("subject,note\nuser:a,\"left\nuser:b,", "line 2: the quote that begins here is never closed"),
            ("subject_type,subject_id,subject_relation\ngroup,eng,member", "line 2: it must be a single object"),
            ("subject,note\n#user:stays,\"ask\nuser:boss,first\"", "line 2: a comment must close its quotes"),
            ("#,subject\n1,tom", "line 2: \"tom\" is not an object"),
            ("name,subject\nBo,", "line 2: the subject is missing"),
            ("{\"user\":1}", "no `subject`"),
        ] {
            let error = subjects(text).expect_err(text);
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
