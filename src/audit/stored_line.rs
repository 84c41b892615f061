//! Parses a line of an audit file, which any version of Quorate may have written.
//!
//! Invariant: a line with a time and a kind is never dropped. A field of an unknown shape is absent from the typed
//! fields, stays in the JSON, and marks the line.

use jiff::Timestamp;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::answer::AnswerSummary;
use crate::line::{GAP, Gap, Kind, PathStep, TokenHolder};
use crate::process_event::PROCESS;
use crate::request::{ChangedRows, RequestSummary};

/// What every line has. Much cheaper to read than the whole line.
#[derive(Debug, Default, Deserialize)]
pub struct LineHead<'a> {
    time: &'a str,
    pub(crate) kind: &'a str,
}

impl<'a> LineHead<'a> {
    /// `None` if the text is not a line of an audit log.
    pub fn parse(text: &'a str) -> Option<Self> {
        serde_json::from_str(text).ok()
    }

    /// The time of the line; `None` if it is damaged.
    pub fn time(&self) -> Option<Timestamp> {
        self.time.parse().ok()
    }

    /// Whether the line counts missing ones.
    pub fn is_gap(&self) -> bool {
        self.kind == GAP
    }
}

#[derive(Debug)]
pub enum StoredLine {
    Call(Box<StoredCall>),
    /// A count of missing lines.
    Gap(Gap),
}

/// The fields of a [`Line`](crate::Line) that a search needs. Names are texts, since later versions may have further ones.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct StoredCall {
    pub time: String,
    pub kind: Option<String>,
    pub node: Option<u64>,
    pub edge: Option<String>,
    pub request_id: Option<String>,
    pub key: Option<String>,
    pub token: Option<TokenHolder>,
    pub actor: Option<String>,
    pub method: String,
    pub past: bool,
    pub store: Option<String>,
    pub store_name: Option<String>,
    pub what: Option<RequestSummary>,
    pub answer: Option<AnswerSummary>,
    pub path: Vec<PathStep>,
    pub parts: Option<u64>,
    pub write_reason: Option<String>,
    /// What a line of the kind `process` is about.
    pub event: Option<String>,
    pub outcome: Option<String>,
    pub first_index: Option<u64>,
    pub index: Option<u64>,
    pub zookie: Option<String>,
    #[serde(skip)]
    pub json: Value,
}

impl StoredLine {
    /// `None` if the text is not a JSON object.
    pub fn parse(text: &str) -> Option<Self> {
        let json: Value = serde_json::from_str(text).ok().filter(Value::is_object)?;
        if json["kind"] == GAP {
            return Gap::deserialize(&json).ok().map(Self::Gap);
        }
        Some(Self::Call(Box::new(json.into())))
    }
}

impl From<Value> for StoredCall {
    fn from(json: Value) -> Self {
        let call = Self::deserialize(&json).unwrap_or_else(|_| {
            let mut fields = json.as_object().cloned().unwrap_or_default();
            fields.retain(|name, value| Self::deserialize(json!({ name: value })).is_ok());
            Self::deserialize(Value::Object(fields)).unwrap_or_default()
        });
        Self { json, ..call }
    }
}

impl StoredCall {
    /// Whether the kind, the request or the answer has parts that this version does not know.
    pub fn has_unknown_parts(&self) -> bool {
        self.kind.as_deref().is_some_and(|name| name != PROCESS && Kind::ALL.iter().all(|kind| kind.name() != name))
            || json!(self.what) != self.json["what"]
            || json!(self.answer) != self.json["answer"]
    }

    /// Whether the line omits checks, relationships or subjects that it should list.
    pub fn is_cut(&self) -> bool {
        use RequestSummary as Request;
        match (&self.what, &self.answer) {
            // Further lines have the rest, and the last one says if they do not.
            _ if self.parts.is_some() => false,
            // A line about denials omits the allowed checks on purpose.
            (_, Some(AnswerSummary::Checks { decisions, denied: Some(denied), .. })) => {
                *denied > decisions.len() as u64
            }
            (Some(Request::Undo { dry_run, .. }), Some(AnswerSummary::Undo { size, .. })) => {
                !dry_run && size.left_out > 0
            }
            (Some(request), _) => match request {
                Request::Checks { size, .. } | Request::Write { size, .. } | Request::Suspension { size, .. } => {
                    size.left_out > 0
                }
                Request::Source { rows, .. } => matches!(rows, Some(ChangedRows::LeftOut { .. })),
                Request::PartsLeftOut { .. } | Request::LeftOut(_) => true,
                Request::Check { .. }
                | Request::Gateway(_)
                | Request::Lookup { .. }
                | Request::Delete { .. }
                | Request::DeleteObject { .. }
                | Request::MoveRelation { .. }
                | Request::Read { .. }
                | Request::Export { .. }
                | Request::Undo { .. }
                | Request::Admin(_) => false,
            },
            (None, _) => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::line::{Caller, Line};

    /// Each shape of `what` that has been released.
    const REQUESTS: &str = r#"
        {"check":"d:1#v@u:t"}
        {"brought":{"count":1,"relationships":["d:1#r@u:t"]},"check":"d:1#v@u:t","context":{"amount":5.5}}
        {"check":"d:1#v@u:t","mode":"shadow","request":{"host":null,"method":"GET","path":"/"},"why":"late"}
        {"request":{"host":"shop","method":"GET","path":"/"},"why":"no rule"}
        {"brought":{"count":2,"left_out":2,"relationships":[]},"checks":["d:1#v@u:t"],"count":3,"left_out":2}
        {"lookup_resources":"d#v@u:t"}
        {"brought":{"count":1,"relationships":["d:1#r@u:t"]},"lookup_subjects":"d:1#v@u"}
        {"expand":"d:1#v"}
        {"count":0,"relationships":[]}
        {"count":2,"idempotency_key":"k","left_out":1,"preconditions":1,"relationships":["touch d:1#r@u:t"]}
        {"delete":{"resource_type":"d"},"idempotency_key":"k","limit":5,"preconditions":1}
        {"delete":{"resource_id":"1","subject":{"relation":"Any","subject_type":"u"},"traits":{"expires":false}}}
        {"read":{"relation":"r","subject":{"relation":{"Relation":"member"},"subject_id":"e","subject_type":"g"}}}
        {"read":{}}
        {"export":"everything"}
        {"export":{"resource_id_prefix":"a","traits":{"caveat":"c","expires":true}}}
        {"delete_object":"u:t","dry_run":false,"idempotency_key":"k"}
        {"count":1,"relationships":["touch d:1#r@u:t"],"set_relation":{"relation":"r","resource_id":"1","resource_type":"d"}}
        {"dry_run":false,"move_relation":{"relation":"r","resource_type":"d"},"to":["s"]}
        {"dry_run":false,"undo":"zookie"}
        {"all_stores":false,"count":1,"origin":null,"reason":"","subjects":["u:t"],"until":null}
        {"all_stores":true,"count":1,"origin":"scim","subjects":["u:t"]}
        {"source":"crm"}
        {"relations":["d#r"],"source":"crm"}
        {"keep_relationships":true,"source":"crm"}
        {"holder":"h","source":"crm","take_over":false}
        {"holder":"h","source":"crm"}
        {"changed":[{"key":"7","relationships":["touch d:1#r@u:t"],"table":"t"}],"rows":1,"source":"crm"}
        {"changed":[{"key":null,"relationships":["delete d:1#r@u:t"],"table":null}],"source":"crm"}
        {"confirmed":false,"left_out":"too late","share":0,"source":"crm"}
        {"source":"crm","table":""}
        {"left_out":"the call changed more than its lines can hold"}
        "left out: the line had 70000 bytes"
        {"idempotency_key":"k","schema":{"blake3":"00","bytes":2}}
        {"schema_version":"v"}
        {"schema_version":"v","share":"5%"}
        {"share":"5%"}
        {"shadow":"v","share":"5%"}
        {"counter":"c","filter":{"resource_type":"d"},"idempotency_key":"k"}
        {"counter":"c"}
        {"count":1,"floors":["d=full"]}
        {"assertions":2,"model":"m"}
        {"language":"openfga","name":"acme"}
        {"store":"acme"}
        {"mode":"default","type":"d"}
        {"point":"00000000000000ff"}
        {"count":1,"learner":false,"peers":["a:1"]}
        {"node_id":2}
        {"feature_level":9}
        {"to":null}
        {"to":2}
        {"dry_run":true}
        {"local_reads":[]}
        {"local_reads":["ap","eu"]}
        {"home_region":null}
        {"home_region":"eu"}"#;

    /// Each shape of `answer` that has been released.
    const ANSWERS: &str = r#"
        "allowed"
        {"count":2,"decisions":["allowed","error"]}
        {"count":3,"decisions":["denied"],"denied":1,"left_out":2}
        {"count":2,"left_out":1,"updates":["touch d:1#r@u:t"]}
        {"deleted":3,"partial":false}
        {"ended":1}
        {"done":true,"relationships":2,"rows":1}
        {"done":true,"rows":1}
        {"applied":1,"handed_back":0}
        {"lineage":"00","node_id":1}
        {"changed":true,"leader":2,"term":3}
        {"changed":false}
        {"purged":1,"snapshot":2}
        {"stopped":null}
        {"stopped":"v"}"#;

    fn read(text: &str) -> StoredCall {
        match StoredLine::parse(text) {
            Some(StoredLine::Call(call)) => *call,
            other => panic!("{text} is {other:?}"),
        }
    }

    #[test]
    fn every_released_shape_is_known_and_is_written_byte_for_byte() {
        for (field, shapes) in [("what", REQUESTS), ("answer", ANSWERS)] {
            for shape in shapes.trim().lines() {
                let entry = format!(r#""{field}":{}"#, shape.trim());
                let call = read(&format!("{{{entry}}}"));
                assert!(!call.has_unknown_parts(), "{call:?}");
                let line = Line { what: call.what, answer: call.answer, ..Line::new(Kind::Change, Caller::default()) };
                let written = String::from_utf8(line.to_bytes()).expect("text");
                assert!(written.contains(&entry), "{entry} in {written}");
            }
        }
    }

    #[test]
    fn the_line_of_a_call_survives_the_round_trip() {
        let text = |text: &str| Some(text.to_owned());
        let token = Some(TokenHolder { issuer: "issuer".to_owned(), subject: "shop".to_owned() });
        let caller = Caller {
            request_id: "id".to_owned(),
            key: text("key"),
            token: token.clone(),
            actor: text("ann"),
            method: "a/B".to_owned(),
            past: true,
            ..Caller::default()
        };
        let step =
            PathStep { relationship: "r".to_owned(), written_at: Some(1), brought: false, caveat: None, values: None };
        let line = Line {
            node: Some(2),
            edge: text("orders"),
            store: text("acme"),
            path: Some(vec![step.clone()]),
            first_index: Some(6),
            index: Some(7),
            ..Line::new(Kind::Read, caller)
        };
        let call = read(&String::from_utf8(line.to_bytes()).expect("text"));
        assert!(!call.has_unknown_parts() && call.past && call.time.ends_with('Z') && call.method == "a/B");
        assert_eq!([call.node, call.first_index, call.index], [2, 6, 7].map(Some));
        assert_eq!((call.token, call.path), (token, vec![step]));
        let texts = [call.kind, call.edge, call.request_id, call.key, call.actor, call.store, call.outcome];
        assert_eq!(texts, ["read", "orders", "id", "key", "ann", "acme", "done"].map(text));

        let gap =
            String::from_utf8(Gap { instance: "node".to_owned(), lost: 1, suppressed: 2, killed: false }.to_bytes())
                .expect("text");
        assert!(gap.ends_with("Z\",\"kind\":\"gap\",\"instance\":\"node\",\"lost\":1,\"suppressed\":2}\n"), "{gap}");
        assert!(matches!(StoredLine::parse(&gap), Some(StoredLine::Gap(Gap { lost: 1, suppressed: 2, .. }))));
    }

    #[test]
    fn a_line_of_a_later_version_keeps_all_that_is_known() {
        let call = read(r#"{"kind":"change","key":"admin","index":"7/2","what":{"merge":["d:1","d:2"]}}"#);
        assert!(call.has_unknown_parts() && call.what.is_none() && call.index.is_none());
        assert_eq!(call.key.as_deref(), Some("admin"));
        let call = read(r#"{"kind":"read","what":{"check":"d:1#v@u:t","tenant":"a"},"answer":"maybe"}"#);
        assert!(call.has_unknown_parts() && matches!(call.what, Some(RequestSummary::Check { .. })));
        assert!(read(r#"{"kind":"alarm"}"#).has_unknown_parts());
    }
}
