//! The conditions of `quorate audit search`, and how a line of an audit log or a trail (a change log) is matched.
//!
//! A line consists of facts. A fact is one check with its answer, one changed relationship, or one filter.
//! Conditions on resource, permission, subject and answer must hold for the same fact.

use std::borrow::Cow;

use jiff::Timestamp;
use quorate_audit::{
    AdminRequest, AnswerSummary, ChangedRow, ChangedRows, CheckAnswer, ExportScope, FilterSummary, Lookup,
    RequestSummary, StoredCall, TRAIL_KIND, TrailEvent, TrailLine,
};
use quorate_cli_common::duration::parse_ago;
use quorate_core::caveat::ValueType;
use quorate_core::model::{ObjectRef, TupleFilter, UtcTime, escape_id, unescape_id};
use quorate_core::text_encoding::unescape_name;
use quorate_validation::text_format::plain_values::value_id;

/// The calls that change which schema decides, and the actions that the trail has for them.
const SCHEMA_METHODS: [&str; 7] = [
    "WriteSchema",
    "ReplaceSchema",
    "WriteAuthorizationModel",
    "StartRollout",
    "StepRollout",
    "FinishRollout",
    "StopRollout",
];
const SCHEMA_ACTIONS: [&str; 5] = ["write", "start_rollout", "step_rollout", "finish_rollout", "stop_rollout"];

/// The conditions of a search. All must hold.
#[derive(Debug, Default, clap::Args)]
pub(super) struct Query {
    /// Only this resource, or all of a type: payment:5, payment
    #[arg(long, value_name = "OBJECT", value_parser = parse_object)]
    resource: Option<String>,
    /// Only this permission or relation
    #[arg(long, value_name = "NAME")]
    permission: Option<String>,
    /// Only this subject, or all of a type: user:tom, group:finance#member, user
    #[arg(long, value_name = "SUBJECT", value_parser = parse_subject)]
    subject: Option<String>,
    /// Only checks with this answer; denied includes all that were not allowed
    #[arg(long, value_name = "ANSWER", value_parser = ["allowed", "denied"])]
    decision: Option<String>,
    /// From this time on: 2026-12-01T10:00:00Z, 2026-12-01 (in UTC), or 30m, 2h, 7d ago
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub(super) since: Option<Timestamp>,
    /// Before this time
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub(super) until: Option<Timestamp>,
    /// Only lines of this kind; change includes trail
    #[arg(long, value_name = "KIND", value_parser = ["change", "read", "refused", "process", "trail"])]
    kind: Option<String>,
    /// Only calls with the API key of this name
    #[arg(long, value_name = "NAME")]
    key_name: Option<String>,
    /// Only calls with a token of this subject
    #[arg(long, value_name = "SUBJECT")]
    token_subject: Option<String>,
    /// Only calls that name this actor
    #[arg(long, value_name = "NAME")]
    actor: Option<String>,
    /// Only calls with this request id
    #[arg(long, value_name = "ID")]
    request_id: Option<String>,
    /// Only calls that took effect at this log index, or were answered from it
    #[arg(long, value_name = "INDEX")]
    index: Option<u64>,
    /// Only lines about this store, by name or id
    #[arg(long, value_name = "STORE")]
    pub(super) store: Option<String>,
}

fn parse_object(text: &str) -> Result<String, &'static str> {
    if text.contains('#') {
        Err("write TYPE:ID or TYPE; the permission has its own flag")
    } else {
        Ok(unescape_name(text).into_owned())
    }
}

fn parse_subject(text: &str) -> Result<String, std::convert::Infallible> {
    // A value in quotes has the escapes of JSON.
    Ok(if text.ends_with('"') { text.to_owned() } else { unescape_name(text).into_owned() })
}

/// The type and the id of `subject`, if it can be the value of an attribute. A log has no schema that would say so.
fn as_value(subject: &str) -> Option<(&str, String)> {
    let (of, text) = subject.split_once(':')?;
    Some((of, value_id(ValueType::of_name(of)?, text, None).ok()?))
}

fn parse_time(text: &str) -> Result<Timestamp, &'static str> {
    let day = || UtcTime::parse_assuming_utc(text).filter(|_| text.len() == "2026-12-01".len());
    let time = UtcTime::parse(text).or_else(day).map(UtcTime::nearest_reading).or_else(|| parse_ago(text));
    time.ok_or("write 2026-12-01T10:00:00Z with its time zone, a day as 2026-12-01, or how long ago: 30m, 2h, 7d")
}

/// One thing that a line says.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Fact {
    /// The fact for people.
    pub(super) text: String,
    /// The answer, if it is a check.
    pub(super) answer: Option<CheckAnswer>,
}

/// The resource, permission and subject of `document:plan#viewer@user:tom[caveat]`. Lookups lack some.
fn parts(text: &str) -> [&str; 3] {
    let (resource, rest) = text.split_once('#').unwrap_or((text, ""));
    let (permission, subject) = rest.split_once('@').unwrap_or((rest, ""));
    [resource, permission, subject]
}

/// Whether `found` is what was asked for, or belongs to it: an object to its type, a userset to its object. Either may have
/// its id escaped.
fn is_within(found: &str, wanted: &str) -> bool {
    let next: &[char] = if wanted.contains(':') { &['#', '['] } else { &[':', '#'] };
    let begins = |found: &str, wanted: &str| {
        found.strip_prefix(wanted).is_some_and(|rest| rest.is_empty() || rest.starts_with(next))
    };
    begins(found, wanted) || begins(&unescaped(found), &unescaped(wanted))
}

/// An object, and whatever follows it, with the text that its id stands for.
fn unescaped(name: &str) -> Cow<'_, str> {
    let unescape = || {
        let (object_type, rest) = name.split_once(':').filter(|(_, rest)| rest.contains('='))?;
        let (id, rest) = rest.split_at(rest.find(['#', '[']).unwrap_or(rest.len()));
        Some(format!("{object_type}:{}{rest}", unescape_id(id)?))
    };
    unescape().map_or(Cow::Borrowed(name), Cow::Owned)
}

/// An id as it was given, escaped, and unescaped.
fn spellings(id: &str) -> [String; 3] {
    let mut escaped = String::new();
    escape_id(id, &mut escaped);
    [id.to_owned(), escaped, unescape_id(id).unwrap_or_else(|| id.to_owned())]
}

/// Whether a subject is the value of an attribute.
fn is_value(subject: &str) -> bool {
    subject.split_once(':').is_some_and(|(of, _)| ValueType::of_name(of).is_some())
}

/// Whether the call or the change of a line has changed which schema decides.
pub(super) fn changes_schema(call: &StoredCall) -> bool {
    let is_in_trail = call.event.as_deref() == Some("schema")
        && SCHEMA_ACTIONS.iter().any(|it| call.json["details"]["action"] == *it);
    let method = call.method.rsplit('/').next().unwrap_or_default();
    is_in_trail || (SCHEMA_METHODS.contains(&method) && call.outcome.as_deref() != Some("refused"))
}

/// What follows the subject of a suspension to say when it ends.
fn end_text(until: Option<&str>) -> String {
    until.map(|until| format!(" until {until}")).unwrap_or_default()
}

impl Query {
    /// Whether a time is within the search.
    pub(super) fn covers(&self, time: Timestamp) -> bool {
        self.since.is_none_or(|since| time >= since) && self.until.is_none_or(|until| time < until)
    }

    /// Whether only some facts of a line are wanted.
    pub(super) fn selects_facts(&self) -> bool {
        self.resource.is_some() || self.permission.is_some() || self.subject.is_some() || self.decision.is_some()
    }

    /// Whether a line with this text is worth being parsed. Most are not.
    pub(super) fn may_match(&self, text: &str) -> bool {
        // JSON writes other characters in several ways.
        let is_plain = |wanted: &str| wanted.bytes().all(|byte| byte.is_ascii_graphic() && !b"\"\\/".contains(&byte));
        let has = |wanted: &Option<String>| wanted.as_deref().is_none_or(|it| !is_plain(it) || text.contains(it));
        // All spellings of an id begin alike; those of a value share only the type.
        let names = |wanted: &Option<String>| {
            let is_other = |c: char| !c.is_ascii_alphanumeric() && !":_|-+".contains(c);
            wanted
                .as_deref()
                .and_then(|name| if is_value(name) { name.split(':').next() } else { name.split(is_other).next() })
                .is_none_or(|beginning| text.contains(beginning))
        };
        let is_about_all = || text.contains(":*") || text.split('@').skip(1).any(is_value);
        let is_named = || match (names(&self.resource), names(&self.subject)) {
            (true, true) => true,
            (true, false) => self.resource.is_some() && is_about_all(),
            (false, true) => self.subject.is_some() && is_about_all(),
            (false, false) => false,
        };
        // Only these kinds of lines are known to name all that they concern. A filter, a suspension, a schema, or a kind of line
        // that is added later, can concern an object without naming it.
        let names_all = || {
            let lists = [
                r#""check":"#,
                r#""checks":"#,
                r#""lookup_resources":"#,
                r#""lookup_subjects":"#,
                r#""relationships":["#,
            ];
            lists.iter().any(|key| text.contains(key)) && !text.contains("left_out") && !text.contains("left out")
        };
        has(&self.request_id) && has(&self.actor) && (is_named() || !names_all())
    }

    /// Whether the call of a line is wanted, whatever its store is.
    pub(super) fn matches_call(&self, call: &StoredCall) -> bool {
        let kind = call.kind.as_deref();
        let is_of_kind = |wanted: &str| kind == Some(wanted) || (wanted, kind) == ("change", Some(TRAIL_KIND));
        let fields = [
            (&self.key_name, call.key.as_ref()),
            (&self.token_subject, call.token.as_ref().map(|token| &token.subject)),
            (&self.actor, call.actor.as_ref()),
            (&self.request_id, call.request_id.as_ref()),
        ];
        let is_at = |wanted| call.index.is_some_and(|last| (call.first_index.unwrap_or(last)..=last).contains(&wanted));
        fields.into_iter().all(|(wanted, found)| wanted.is_none() || wanted.as_ref() == found)
            && self.index.is_none_or(is_at)
            && self.kind.as_deref().is_none_or(is_of_kind)
    }

    fn matches_answer(&self, answer: Option<&CheckAnswer>) -> bool {
        self.decision.as_deref().is_none_or(|wanted| answer.map(CheckAnswer::is_allowed) == Some(wanted == "allowed"))
    }

    fn matches_subject(&self, subject: &str) -> bool {
        self.subject.as_deref().is_none_or(|wanted| {
            is_within(subject, wanted) || as_value(wanted).is_some_and(|(of, id)| subject == format!("{of}:{id}"))
        })
    }

    /// Whether a query or a relationship is wanted.
    fn matches_relationship(&self, text: &str) -> bool {
        let [resource, permission, subject] = parts(text);
        self.resource.as_deref().is_none_or(|wanted| is_within(resource, wanted))
            && self.permission.as_deref().is_none_or(|wanted| permission == wanted)
            && self.matches_subject(subject)
    }

    /// Whether a change of a relationship is wanted. What a subject may do also changes with its attributes, and with the
    /// attributes and wildcards of the resource.
    fn matches_update(&self, update: &str) -> bool {
        let [resource, permission, subject] = parts(relationship_of(update));
        let is_wanted = |wanted: &Option<String>| wanted.as_deref().is_some_and(|wanted| is_within(resource, wanted));
        let concerns = |wanted: &str| match subject.split_once(':') {
            _ if is_value(subject) => is_wanted(&self.subject) || is_wanted(&self.resource),
            Some((of, _)) => {
                is_within(subject, &format!("{of}:*"))
                    && is_within(wanted, of)
                    && is_wanted(&self.resource)
                    && self.permission.as_deref().is_none_or(|wanted| permission == wanted)
            }
            None => false,
        };
        self.matches_relationship(relationship_of(update))
            || self.subject.as_deref().is_some_and(|wanted| !is_value(wanted) && concerns(wanted))
    }

    /// Whether a filter can select a relationship that is wanted.
    fn matches_filter(&self, filter: &FilterSummary) -> bool {
        let fits = |field: Option<&str>, wanted: Option<&str>| field.zip(wanted).is_none_or(|(a, b)| a == b);
        let fits_id = |field: Option<&str>, wanted: Option<&str>| {
            field.zip(wanted).is_none_or(|(field, wanted)| spellings(wanted).iter().any(|id| id == field))
        };
        fn object(wanted: Option<&str>) -> (Option<&str>, Option<&str>) {
            let object = wanted.and_then(|wanted| wanted.split('#').next());
            object.and_then(|object| object.split_once(':')).map_or((object, None), |(of, id)| (Some(of), Some(id)))
        }
        let (resource_type, resource_id) = object(self.resource.as_deref());
        let (subject_type, subject_id) = object(self.subject.as_deref());
        fits(filter.resource_type.as_deref(), resource_type)
            && fits_id(filter.resource_id.as_deref(), resource_id)
            && filter
                .resource_id_prefix
                .as_deref()
                .zip(resource_id)
                .is_none_or(|(prefix, id)| spellings(id).iter().any(|id| id.starts_with(prefix)))
            && fits(filter.relation.as_deref(), self.permission.as_deref())
            && filter.subject.as_ref().is_none_or(|subject| {
                let id = subject.subject_id.as_deref();
                let value = self.subject.as_deref().and_then(as_value);
                fits(Some(&subject.subject_type), subject_type)
                    && (fits_id(id, subject_id) || value.is_some_and(|(_, value)| id == Some(&value)))
            })
    }

    /// Whether a line without checks, relationships and filters is wanted. The deletion of a store and a change of its schema
    /// concern all that it has. A line of a shape that this version does not know is wanted if the names occur anywhere in it.
    fn matches_other(&self, call: &StoredCall) -> bool {
        let mut names = [&self.resource, &self.permission, &self.subject].into_iter().flatten();
        let deletes_store = matches!(call.what, Some(RequestSummary::Admin(AdminRequest::DeleteStore { .. })));
        deletes_store
            || changes_schema(call)
            || names.all(|name| call.has_unknown_parts() && call.json.to_string().contains(name.as_str()))
    }

    /// The facts of a line of the trail that are wanted.
    fn trail_facts(&self, call: &StoredCall, line: &TrailLine) -> Vec<Fact> {
        let reason = line.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
        let updates = line.relationships.iter().filter(|update| self.matches_update(update));
        let end = end_text(line.details.get("until").and_then(|until| until.as_str()));
        let subjects = line.subjects.iter().filter(|subject| self.matches_subject(subject));
        let mut texts: Vec<String> =
            updates.cloned().chain(subjects.map(|subject| format!("{subject}{end}"))).collect();
        let deletes_store = line.event == TrailEvent::Store && call.json["details"]["action"] == "delete";
        let is_wanted = !self.selects_facts() || deletes_store || changes_schema(call);
        if line.relationships.is_empty() && line.subjects.is_empty() && is_wanted {
            texts.push(serde_json::to_string(&line.details).unwrap_or_default());
        }
        let texts = texts.into_iter().filter(|_| self.matches_answer(None));
        texts.map(|text| Fact { text: text + &reason, answer: None }).collect()
    }

    /// Whether a line has written a relationship that is wanted.
    pub(super) fn finds_grant(&self, call: &StoredCall) -> bool {
        self.facts(call).iter().any(|fact| matches!(fact.text.split_once(' '), Some(("touch" | "create", _))))
    }

    /// The facts of a line that are wanted. A line that is about something else has one.
    pub(super) fn facts(&self, call: &StoredCall) -> Vec<Fact> {
        if let Some(line) = trail_line(call) {
            return self.trail_facts(call, &line);
        }
        let method = call.method.rsplit('/').next().unwrap_or_default();
        let what = &call.json["what"];
        let (answer, answers, undone): (_, &[CheckAnswer], &[String]) = match &call.answer {
            Some(AnswerSummary::Check(answer)) => (Some(answer), &[], &[]),
            Some(AnswerSummary::Checks { decisions, .. }) => (None, decisions, &[]),
            Some(AnswerSummary::Undo { updates, .. }) => (None, &[], updates),
            Some(_) | None => (None, &[], &[]),
        };
        let gateway = call.what.as_ref().and_then(RequestSummary::gateway);
        let request = gateway.map(|gateway| format!("{} {}", gateway.request.method, gateway.request.path));
        let fact = |is_wanted: bool, text: String, answer: Option<&CheckAnswer>| {
            (is_wanted && self.matches_answer(answer)).then(|| Fact { text, answer: answer.cloned() })
        };
        let check_fact = |check: &str, answer: Option<&CheckAnswer>| {
            let request = request.as_ref().map(|request| format!(" ({request})")).unwrap_or_default();
            fact(self.matches_relationship(check), format!("{check}{request}"), answer)
        };
        let update_fact =
            |update: &str, cause: &str| fact(self.matches_update(update), format!("{update}{cause}"), None);
        let filter_fact = |name: &str, filter: Option<&FilterSummary>| {
            fact(filter.is_none_or(|filter| self.matches_filter(filter)), format!("{name} {}", what[name]), None)
        };
        // One entry for each fact; `None` for those that are not wanted.
        let mut facts: Vec<Option<Fact>> = match &call.what {
            Some(RequestSummary::Check { check, .. }) => vec![check_fact(check, answer)],
            Some(RequestSummary::Checks { checks, .. }) => {
                checks.iter().enumerate().map(|(at, check)| check_fact(check, answers.get(at))).collect()
            }
            Some(RequestSummary::Lookup { query: asked, .. }) => {
                let (name, asked) = match asked {
                    Lookup::Resources { lookup_resources } => ("lookup_resources", lookup_resources),
                    Lookup::Subjects { lookup_subjects } => ("lookup_subjects", lookup_subjects),
                    Lookup::Expand { expand } => ("expand", expand),
                };
                vec![fact(self.matches_relationship(asked), format!("{name} {asked}"), None)]
            }
            Some(RequestSummary::Write { set_relation, relationships, .. }) => {
                let deletion = set_relation.iter().map(|filter| filter_fact("set_relation", Some(filter)));
                deletion.chain(relationships.iter().map(|update| update_fact(update, ""))).collect()
            }
            Some(RequestSummary::MoveRelation { move_relation, to, dry_run: false }) => {
                let text = format!("move_relation {} to {}", what["move_relation"], to.join(", "));
                vec![fact(self.matches_filter(move_relation), text, None)]
            }
            Some(RequestSummary::Undo { dry_run: false, .. }) => {
                undone.iter().map(|update| update_fact(update, "")).collect()
            }
            Some(RequestSummary::Source { rows: Some(ChangedRows::Listed { changed }), .. }) => {
                let updates = changed.iter().flat_map(|row| row.relationships.iter().map(move |update| (row, update)));
                updates.map(|(row, update)| update_fact(update, &row_name(row))).collect()
            }
            Some(RequestSummary::Delete { delete, .. }) => vec![filter_fact("delete", Some(delete))],
            Some(RequestSummary::DeleteObject { delete_object, dry_run: false, .. }) => {
                let object = delete_object.split_once(':').and_then(|(of, id)| ObjectRef::kept(of, id).ok());
                let mut filters = object.iter().flat_map(TupleFilter::of_object);
                let is_wanted = filters.any(|filter| self.matches_filter(&FilterSummary::from(&filter)));
                vec![fact(is_wanted, format!("delete_object {delete_object}"), None)]
            }
            Some(RequestSummary::Read { read }) => vec![filter_fact("read", Some(read))],
            Some(RequestSummary::Export { export: ExportScope::Filter(filter) }) => {
                vec![filter_fact("export", Some(filter))]
            }
            Some(RequestSummary::Export { export: ExportScope::Everything }) => vec![filter_fact("export", None)],
            // A suspension concerns every resource and permission.
            Some(RequestSummary::Suspension { subjects, terms, .. }) => {
                let reason = terms.as_ref().map(|terms| format!(": {}", terms.reason)).unwrap_or_default();
                let end = end_text(terms.as_ref().and_then(|terms| terms.until.as_deref()));
                subjects
                    .iter()
                    .map(|subject| {
                        fact(self.matches_subject(subject), format!("{method} {subject}{end}{reason}"), None)
                    })
                    .collect()
            }
            Some(
                RequestSummary::Gateway(_)
                | RequestSummary::Undo { dry_run: true, .. }
                | RequestSummary::DeleteObject { dry_run: true, .. }
                | RequestSummary::MoveRelation { dry_run: true, .. }
                | RequestSummary::Source { .. }
                | RequestSummary::Admin(_)
                | RequestSummary::PartsLeftOut { .. }
                | RequestSummary::LeftOut(_),
            )
            | None => Vec::new(),
        };
        if facts.is_empty() {
            let text = match (request, gateway.and_then(|gateway| gateway.why.as_ref())) {
                (Some(request), Some(why)) => format!("{request}: {why}"),
                (Some(request), None) => request,
                (None, _) if call.event.is_some() => process_text(call),
                (None, _) if what.is_null() => method.to_owned(),
                (None, _) => format!("{method} {what}"),
            };
            facts.push(fact(self.matches_other(call), text, answer));
        }
        let reason = call.write_reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
        facts.into_iter().flatten().map(|fact| Fact { text: fact.text + &reason, ..fact }).collect()
    }
}

/// The line as one of the trail of changes, if it is one.
pub(super) fn trail_line(call: &StoredCall) -> Option<TrailLine> {
    call.kind.as_ref().filter(|kind| *kind == TRAIL_KIND).and_then(|_| serde_json::from_value(call.json.clone()).ok())
}

/// What a line about a process has beside its event.
fn process_text(call: &StoredCall) -> String {
    let mut fields = call.json.as_object().cloned().unwrap_or_default();
    fields.retain(|name, _| !["time", "kind", "instance", "event", "chain"].contains(&name.as_str()));
    serde_json::Value::Object(fields).to_string()
}

/// `touch R` or `delete R` without its first word.
fn relationship_of(update: &str) -> &str {
    update.split_once(' ').map_or(update, |(_, relationship)| relationship)
}

/// What follows an update to name the row that caused it; empty if no row did.
fn row_name(row: &ChangedRow) -> String {
    let name = row.table.as_ref().zip(row.key.as_ref()).map(|(table, key)| format!("{table} {key}"));
    name.map(|name| format!(" (row {})", name.trim())).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn found(query: &Query, line: &Value) -> Vec<String> {
        let facts: Vec<String> = query.facts(&line.clone().into()).into_iter().map(|fact| fact.text).collect();
        assert!(facts.is_empty() || query.may_match(&line.to_string()), "it would not have been parsed: {line}");
        facts
    }

    fn about(resource: &str, subject: &str) -> Query {
        let given = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
        Query { resource: given(resource), subject: given(subject), ..Query::default() }
    }

    #[test]
    fn conditions_hold_for_one_fact_and_for_whole_names() {
        let checks = ["payment:5#approve@user:ann", "payment:50#approve@user:tom", "payment:5#view@user:tom@x.org"];
        let line =
            json!({ "what": { "checks": checks }, "answer": { "decisions": ["allowed", "denied", "conditional"] } });
        assert_eq!(found(&about("payment:5", "user:tom"), &line), [""; 0]);
        assert_eq!(found(&about("payment:5", ""), &line), [checks[0], checks[2]]);
        assert_eq!(found(&about("payment", "user:tom"), &line), [checks[1]]);
        assert_eq!(found(&about("pay", ""), &line), [""; 0]);
        let request = json!({ "method": "GET", "path": "/payments/5" });
        let gateway = json!({ "what": { "check": checks[0], "request": request }, "answer": "allowed" });
        assert_eq!(found(&about("payment:5", ""), &gateway), ["payment:5#approve@user:ann (GET /payments/5)"]);
        let denied = Query { decision: Some("denied".to_owned()), ..Query::default() };
        assert_eq!(found(&denied, &line), [checks[1], checks[2]]);
    }

    #[test]
    fn changes_are_found_as_relationships_as_rows_and_as_filters_that_cover_them() {
        let tom = about("payment:5", "user:tom");
        let write =
            json!({ "what": { "relationships": ["touch payment:5#approver@user:tom[small:{\"a\":\"b c\"}]"] } });
        assert_eq!(found(&tom, &write).len(), 1);
        let row = json!({ "table": "approvers", "key": "7", "relationships": ["delete payment:5#approver@user:tom"] });
        let ingest = json!({ "what": { "source": "crm", "rows": 1, "changed": [row] } });
        assert_eq!(found(&tom, &ingest), ["delete payment:5#approver@user:tom (row approvers 7)"]);
        for (filter, expected) in [
            (json!({ "resource_type": "payment" }), 1),
            (json!({ "subject": { "subject_type": "user", "subject_id": "tom" } }), 1),
            (json!({ "resource_type": "payment", "resource_id": "6" }), 0),
            (json!({ "resource_type": "payment", "resource_id_prefix": "4" }), 0),
        ] {
            assert_eq!(found(&tom, &json!({ "what": { "delete": filter } })).len(), expected, "{filter}");
        }
        let suspend =
            json!({ "method": "a/Suspend", "what": { "subjects": ["user:ann", "user:tom"], "reason": "stolen" } });
        assert_eq!(found(&tom, &suspend), ["Suspend user:tom: stolen"]);
        let other = json!({ "method": "a/Promote", "what": { "node_id": 2 } });
        assert_eq!(
            (found(&tom, &other).len(), found(&Query::default(), &other)),
            (0, vec!["Promote {\"node_id\":2}".to_owned()])
        );
    }

    #[test]
    fn an_id_is_found_in_either_spelling() {
        let spellings = ["tom@example.com", "tom=40example=2Ecom"];
        for (wanted, stored) in spellings.into_iter().flat_map(|wanted| spellings.map(|stored| (wanted, stored))) {
            let (name, query) = (format!("user:{stored}"), about("", &format!("user:{wanted}")));
            for what in [
                json!({ "relationships": [format!("touch payment:5#approver@{name}[small]")] }),
                json!({ "check": format!("payment:5#approve@{name}") }),
                json!({ "subjects": [name] }),
                json!({ "delete": { "subject": { "subject_type": "user", "subject_id": stored } } }),
            ] {
                let line = json!({ "what": what });
                assert_eq!(found(&query, &line).len(), 1, "{wanted} in {line}");
                assert_eq!(found(&about("", "user:tom@example.co"), &line), [""; 0], "{line}");
            }
            let line = json!({ "kind": "trail", "relationships": [format!("touch {name}#manager@user:ann")] });
            assert_eq!(found(&about(&format!("user:{wanted}"), ""), &line).len(), 1, "{wanted} in {line}");
        }
    }

    #[test]
    fn a_value_is_found_in_each_spelling() {
        for (of, id, spellings) in [
            ("string", "R=26D=20=231", &["R=26D=20=231", "R&D #1", "\"R&D #1\""][..]),
            ("bool", "true", &["true", "TRUE"]),
            ("double", "1=2E5", &["1.50", "\"1.5\""]),
            ("timestamp", "2030-12-31T00=3A00=3A00Z", &["31.12.2030", "2030-12-31T01:00:00+01:00"]),
        ] {
            for (stored, count) in [(id, 1), ("0", 0)] {
                for what in [
                    json!({ "relationships": [format!("touch user:ann#some@{of}:{stored}")] }),
                    json!({ "delete": { "subject": { "subject_type": of, "subject_id": stored } } }),
                ] {
                    let line = json!({ "what": what });
                    for text in spellings {
                        assert_eq!(found(&about("", &format!("{of}:{text}")), &line).len(), count, "{text} in {line}");
                    }
                }
            }
        }
    }

    #[test]
    fn search_finds_changes_that_end_a_grant_indirectly() {
        for (update, of_person, of_both) in [
            ("touch user:tom#blocked@bool:true", 1, 1),
            ("touch user:ann#blocked@bool:true", 0, 0),
            ("touch payment:5#frozen@bool:true", 0, 1),
            ("delete payment:5#approver@user:*[small]", 0, 1),
            ("delete payment:5#approver@robot:*", 0, 0),
            ("delete payment:6#approver@user:*", 0, 0),
        ] {
            let line = json!({ "kind": "trail", "relationships": [update] });
            let counts = ["", "payment:5"].map(|resource| found(&about(resource, "user:tom"), &line).len());
            assert_eq!(counts, [of_person, of_both], "{update}");
        }
    }

    #[test]
    fn search_finds_lookups_exports_and_the_changes_of_an_undo() {
        let payment = about("payment:5", "");
        let updates = json!({ "count": 1, "updates": ["touch payment:5#approver@user:tom"] });
        let undo = |dry_run: bool| json!({ "what": { "undo": "zookie", "dry_run": dry_run }, "answer": updates });
        assert_eq!(found(&payment, &undo(false)), ["touch payment:5#approver@user:tom"]);
        assert_eq!(found(&payment, &undo(true)), [""; 0]);
        assert_eq!(found(&payment, &json!({ "what": { "expand": "payment:5#view" } })), ["expand payment:5#view"]);
        assert_eq!(found(&payment, &json!({ "what": { "export": "everything" } })), ["export \"everything\""]);
    }

    #[test]
    fn a_line_of_an_unknown_shape_is_found_by_the_names_in_it() {
        let merge = json!({ "method": "a/Merge", "what": { "merge": ["payment:5", "payment:6"] } });
        for query in [Query::default(), about("payment:5", "")] {
            assert_eq!(found(&query, &merge), [r#"Merge {"merge":["payment:5","payment:6"]}"#]);
        }
        assert_eq!(found(&about("payment:5", "user:tom"), &merge), [""; 0]);
        let known = json!({ "what": { "name": "payment", "language": "openfga" } });
        assert_eq!(found(&about("payment", ""), &known), [""; 0]);
    }

    #[test]
    fn a_line_is_skipped_unparsed_only_if_it_is_known_to_name_all_that_it_concerns() {
        for (what, is_parsed) in [
            (json!({ "check": "order:1#view@user:ann" }), false),
            (json!({ "relationships": ["touch order:1#viewer@user:ann"] }), false),
            (json!({ "relationships": ["touch order:1#viewer@user:ann"], "left_out": 1 }), true),
            (json!({ "delete_type": "all" }), true),
        ] {
            assert_eq!(about("payment:5", "").may_match(&json!({ "what": what }).to_string()), is_parsed, "{what}");
        }
    }

    #[test]
    fn a_time_is_exact_or_a_day_or_long_ago_and_never_guessed() {
        assert_eq!(parse_time("2026-12-01"), parse_time("2026-12-01T01:00:00+01:00"));
        assert!(parse_time("7d").expect("a week") < parse_time("2h").expect("hours"));
        for bad in ["2026-12-01T10:00:00", "yesterday", "d", "4294967295d", ""] {
            assert!(parse_time(bad).is_err(), "{bad}");
        }
    }
}
