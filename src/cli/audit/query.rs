//! What a search asks for. A line consists of facts: checks with their answers, changed relationships, filters.
//! Conditions on resource, permission, subject and answer must hold for the same fact.

use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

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
    #[arg(long, value_name = "SUBJECT")]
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
    /// Only lines of this kind
    #[arg(long, value_name = "KIND", value_parser = ["change", "read", "refused"])]
    kind: Option<String>,
    /// Only calls with the key of this name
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
    /// Only calls for this store, as the lines name it
    #[arg(long, value_name = "STORE")]
    store: Option<String>,
}

fn parse_object(text: &str) -> Result<String, &'static str> {
    if text.contains('#') { Err("write TYPE:ID or TYPE; the permission has its own flag") } else { Ok(text.to_owned()) }
}

fn parse_time(text: &str) -> Result<Timestamp, &'static str> {
    let ago = || {
        let units = [('s', 1), ('m', 60), ('h', 3_600), ('d', 86_400)];
        let (count, seconds) =
            units.into_iter().find_map(|(unit, seconds)| Some((text.strip_suffix(unit)?, seconds)))?;
        Timestamp::now().checked_sub(SignedDuration::from_secs(i64::from(count.parse::<u32>().ok()?) * seconds)).ok()
    };
    let day = || {
        let date = text.parse::<jiff::civil::Date>().ok().filter(|_| text.len() == "2026-12-01".len())?;
        Some(date.to_zoned(TimeZone::UTC).ok()?.timestamp())
    };
    let time = text.parse().ok().or_else(day).or_else(ago);
    time.ok_or("write 2026-12-01T10:00:00Z with its time zone, a day as 2026-12-01, or how long ago: 30m, 2h, 7d")
}

/// One thing that a line says.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Fact {
    /// The fact for people.
    pub(super) text: String,
    /// The answer, if it is a check.
    pub(super) answer: Option<String>,
}

/// The resource, permission and subject of `document:plan#viewer@user:tom[caveat]`. Lookups lack some.
fn parts(text: &str) -> [&str; 3] {
    let (resource, rest) = text.split_once('#').unwrap_or((text, ""));
    let (permission, subject) = rest.split_once('@').unwrap_or((rest, ""));
    [resource, permission, subject]
}

/// Whether `found` is what was asked for, or belongs to it: an object to its type, a userset to its object.
fn is_within(found: &str, wanted: &str) -> bool {
    let next: &[char] = if wanted.contains(':') { &['#', '['] } else { &[':', '#'] };
    found.strip_prefix(wanted).is_some_and(|rest| rest.is_empty() || rest.starts_with(next))
}

fn texts(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str)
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
        let is_open = || {
            ["\"delete\"", "\"read\":", "\"export\"", "\"subjects\"", "left_out", "left out"]
                .iter()
                .any(|it| text.contains(it))
        };
        has(&self.request_id) && has(&self.actor) && ((has(&self.resource) && has(&self.subject)) || is_open())
    }

    /// Whether the call of a line is wanted.
    pub(super) fn matches_call(&self, line: &Value) -> bool {
        let fields = [
            ("kind", &self.kind),
            ("key", &self.key_name),
            ("actor", &self.actor),
            ("request_id", &self.request_id),
            ("store", &self.store),
        ];
        let is_at = |wanted: u64| {
            line["index"]
                .as_u64()
                .is_some_and(|last| (line["first_index"].as_u64().unwrap_or(last)..=last).contains(&wanted))
        };
        fields.iter().all(|(name, wanted)| wanted.as_deref().is_none_or(|wanted| line[*name] == wanted))
            && self.token_subject.as_deref().is_none_or(|wanted| line["token"]["subject"] == wanted)
            && self.index.is_none_or(is_at)
    }

    fn matches(&self, [resource, permission, subject]: [&str; 3], answer: Option<&str>) -> bool {
        let is_allowed = answer.map(|answer| ["allowed", "open", "off"].contains(&answer));
        self.resource.as_deref().is_none_or(|wanted| is_within(resource, wanted))
            && self.permission.as_deref().is_none_or(|wanted| permission == wanted)
            && self.subject.as_deref().is_none_or(|wanted| is_within(subject, wanted))
            && self.decision.as_deref().is_none_or(|wanted| is_allowed == Some(wanted == "allowed"))
    }

    /// Whether a filter can select a relationship that is wanted.
    fn matches_filter(&self, filter: &Value) -> bool {
        let fits = |field: &Value, wanted: Option<&str>| field.as_str().zip(wanted).is_none_or(|(a, b)| a == b);
        fn object(wanted: Option<&str>) -> (Option<&str>, Option<&str>) {
            let object = wanted.and_then(|wanted| wanted.split('#').next());
            object.and_then(|object| object.split_once(':')).map_or((object, None), |(of, id)| (Some(of), Some(id)))
        }
        let resource = object(self.resource.as_deref());
        let subject = object(self.subject.as_deref());
        self.decision.is_none()
            && fits(&filter["resource_type"], resource.0)
            && fits(&filter["resource_id"], resource.1)
            && filter["resource_id_prefix"].as_str().zip(resource.1).is_none_or(|(prefix, id)| id.starts_with(prefix))
            && fits(&filter["relation"], self.permission.as_deref())
            && fits(&filter["subject"]["subject_type"], subject.0)
            && fits(&filter["subject"]["subject_id"], subject.1)
    }

    /// The facts of a line that are wanted. A line that is about something else has one.
    pub(super) fn facts(&self, line: &Value) -> Vec<Fact> {
        let what = &line["what"];
        let answer = line["answer"].as_str();
        let mut facts = Vec::new();
        let mut seen = 0;
        let mut add = |is_wanted: bool, text: String, answer: Option<&str>| {
            seen += 1;
            facts.extend(is_wanted.then(|| Fact { text, answer: answer.map(str::to_owned) }));
        };
        let request = what["request"]["method"].as_str().zip(what["request"]["path"].as_str());
        let request = request.map(|(method, path)| format!("{method} {path}"));
        let occasion = request.as_ref().map(|request| format!(" ({request})")).unwrap_or_default();
        let answers = texts(&line["answer"]["decisions"]).map(Some).chain(std::iter::repeat(None));
        for (check, answer) in
            what["check"].as_str().map(|it| (it, answer)).into_iter().chain(texts(&what["checks"]).zip(answers))
        {
            add(self.matches(parts(check), answer), format!("{check}{occasion}"), answer);
        }
        let undone = texts(&line["answer"]["updates"]).filter(|_| what["dry_run"] != true);
        let mut changes: Vec<(&str, String)> = undone.map(|change| (change, String::new())).collect();
        for row in std::iter::once(what).chain(what["changed"].as_array().into_iter().flatten()) {
            let name = row["table"].as_str().zip(row["key"].as_str()).map(|(table, key)| format!("{table} {key}"));
            let cause = name.map(|name| format!(" (row {})", name.trim())).unwrap_or_default();
            changes.extend(texts(&row["relationships"]).map(|change| (change, cause.clone())));
        }
        for (change, cause) in changes {
            let relationship = change.split_once(' ').map_or(change, |(_, relationship)| relationship);
            add(self.matches(parts(relationship), None), format!("{change}{cause}"), None);
        }
        for name in ["lookup_resources", "lookup_subjects", "expand"] {
            if let Some(question) = what[name].as_str() {
                add(self.matches(parts(question), None), format!("{name} {question}"), None);
            }
        }
        for name in ["delete", "read", "export"].into_iter().filter(|name| !what[*name].is_null()) {
            add(self.matches_filter(&what[name]), format!("{name} {}", what[name]), None);
        }
        let call = line["method"].as_str().and_then(|method| method.rsplit('/').next()).unwrap_or_default();
        // A suspension concerns every resource and permission.
        for subject in texts(&what["subjects"]) {
            let is_wanted = self.subject.as_deref().is_none_or(|wanted| is_within(subject, wanted));
            let reason = what["reason"].as_str().map(|reason| format!(": {reason}")).unwrap_or_default();
            add(is_wanted && self.decision.is_none(), format!("{call} {subject}{reason}"), None);
        }
        if seen == 0 && self.matches([""; 3], answer) {
            let text = match (request, what["why"].as_str()) {
                (Some(request), Some(why)) => format!("{request}: {why}"),
                (Some(request), None) => request,
                (None, _) if what.is_null() => call.to_owned(),
                (None, _) => format!("{call} {what}"),
            };
            facts.push(Fact { text, answer: answer.map(str::to_owned) });
        }
        facts
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn found(query: &Query, line: &Value) -> Vec<String> {
        let facts: Vec<String> = query.facts(line).into_iter().map(|fact| fact.text).collect();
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
    fn a_time_is_exact_or_a_day_or_long_ago_and_never_guessed() {
        assert_eq!(parse_time("2026-12-01"), parse_time("2026-12-01T01:00:00+01:00"));
        assert!(parse_time("7d").expect("a week") < parse_time("2h").expect("hours"));
        for bad in ["2026-12-01T10:00:00", "yesterday", "d", "4294967295d", ""] {
            assert!(parse_time(bad).is_err(), "{bad}");
        }
    }
}
