//! Collects the facts about one call to an edge that the audit log needs, such as the request and its decisions. The
//! record is task-local, and exists only if the edge has an audit log: otherwise the `note_*` functions do nothing.
//! `server/recorder.rs` turns the record into log lines.

use std::cell::RefCell;
use std::sync::Arc;

use futures::FutureExt as _;
use http::{HeaderMap, HeaderValue};
use quorate_audit::{
    ACTOR, AuditLog, CheckAnswer, Decisions, GatewayRequest, HttpRequest, RequestSummary, TruncatedList, is_request_id,
    query_text,
};
use quorate_convert::Zookie;
use quorate_core::enforcement::{CheckGuard, EnforcementPoint};
use quorate_core::engine::{CheckItem, Explanation};
use quorate_core::model::Decision;
use quorate_gate::authzen::REQUEST_ID;
use quorate_gate::{GateDecision, Grant, OriginalRequest};

use crate::freshness::Freshness;
use crate::shared::Shared;

/// The maximum length of a text that a gateway's client chose.
const TEXT_BYTES: usize = 1024;

#[derive(Debug, Default)]
pub(crate) struct CallRecord {
    /// Whether a gateway asks. The headers are then those of its client, who must not name an actor.
    pub(crate) is_gateway: bool,
    pub(crate) request_id: Option<HeaderValue>,
    pub(crate) actor: Option<HeaderValue>,
    /// Whether the call has no valid key, or one that is bound to something else.
    pub(crate) is_refused: bool,
    /// The decisions, if the call has checks.
    pub(crate) decisions: Option<Decisions>,
    /// The query that a gateway's request stands for; the last one, if the request resembles other rules.
    query: Option<CheckItem>,
    /// Whether one of `decisions` is not an allow.
    has_denial: bool,
    /// The request, if the call may get a line. Boxed, since the future of every call contains this record.
    pub(crate) what: Option<Box<RequestSummary>>,
    /// The answer to a gateway whose request stands for no query.
    pub(crate) answer: Option<CheckAnswer>,
    /// Whether a gateway lets the request pass whatever is decided, since another system decides.
    pub(crate) is_in_shadow_mode: bool,
    pub(crate) consistency: Option<&'static str>,
    pub(crate) index: Option<u64>,
    pub(crate) is_forwarded: bool,
    /// The ticket of an answer that waits for its line. Without it, a revocation could be confirmed meanwhile.
    pub(crate) ticket: Option<(Arc<EnforcementPoint>, Option<CheckGuard>)>,
}

tokio::task_local! {
    static RECORD: RefCell<CallRecord>;
}

impl CallRecord {
    /// The record of a request with these headers.
    pub(crate) fn new(headers: &HeaderMap, is_gateway: bool) -> Self {
        let actor = headers.get(ACTOR).filter(|_| !is_gateway).cloned();
        let mut record = Self { is_gateway, actor, ..Self::default() };
        record.adopt_request_id(headers);
        record
    }

    /// Runs `call`, and returns its answer with what was noted meanwhile.
    pub(crate) fn scope<F: Future>(self, call: F) -> impl Future<Output = (F::Output, Self)> {
        RECORD.scope(RefCell::new(self), call.map(|answer| (answer, RECORD.with(RefCell::take))))
    }

    fn adopt_request_id(&mut self, headers: &HeaderMap) {
        if let Some(id) = headers.get(REQUEST_ID).filter(|id| is_request_id(id)) {
            self.request_id = Some(id.clone());
        }
    }

    /// The id of the request. One is made up if the client sent none.
    pub(crate) fn request_id(&mut self) -> &HeaderValue {
        let fresh = || format!("{:032x}", rand::random::<u128>()).parse().expect("digits are a valid header value");
        self.request_id.get_or_insert_with(fresh)
    }
}

fn note<T>(write: impl FnOnce(&mut CallRecord) -> T) -> Option<T> {
    RECORD.try_with(|record| write(&mut record.borrow_mut())).ok()
}

/// Notes that the call has no valid key, or one that is bound to something else.
pub(crate) fn note_refusal() {
    note(|record| record.is_refused = true);
}

/// Notes that a node is asked, and gives that request the id and the actor of the call: their lines belong together.
pub(crate) fn note_forwarding<T>(request: &mut tonic::Request<T>) {
    note(|record| {
        let headers: &mut HeaderMap = request.metadata_mut().as_mut();
        headers.insert(REQUEST_ID, record.request_id().clone());
        headers.extend(record.actor.clone().map(|actor| (ACTOR, actor)));
        record.is_forwarded = true;
    });
}

/// Notes the index of the state that the answer comes from.
pub(crate) fn note_index(zookie: Zookie) {
    note(|record| record.index = Some(zookie.revision.index()));
}

/// Notes decisions of the edge itself, with the explanations of those that have one. `None` stands for an error.
pub(crate) fn note_decisions<'a>(
    decided: impl IntoIterator<Item = (&'a CheckItem, Option<&'a Decision>)>,
    explanations: &[Option<Explanation>],
) {
    note(|record| {
        let Some(decisions) = &mut record.decisions else { return };
        for (at, (item, decision)) in decided.into_iter().enumerate() {
            record.has_denial |= decision != Some(&Decision::Allowed);
            if let (Some(position), Some(Some(explanation))) = (decisions.add(item, decision), explanations.get(at)) {
                decisions.explain(position, explanation);
            }
        }
    });
}

/// Notes the decisions of a node, from the state of the zookie `token`.
pub(crate) fn note_forwarded<'a>(
    decided: impl IntoIterator<Item = (&'a CheckItem, Option<&'a Decision>)>,
    token: &str,
) {
    note_decisions(decided, &[]);
    note(|record| record.index = Zookie::decode(token).ok().map(|zookie| zookie.revision.index()));
}

/// Notes the query that a gateway's request with these headers stands for.
pub(crate) fn note_gateway_query(item: &CheckItem, headers: &HeaderMap) {
    note(|record| {
        if record.is_gateway {
            record.adopt_request_id(headers);
            record.query = Some(item.clone());
        }
    });
}

fn consistency(freshness: &Freshness) -> Option<&'static str> {
    match freshness {
        Freshness::Fast => Some("minimize"),
        Freshness::AtLeast(_) => Some("fresh"),
        Freshness::NodeOnly => None,
    }
}

fn cut(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES)].to_owned()
}

impl Shared {
    /// The audit log, if there is one.
    pub(crate) fn audit_log(&self) -> Option<&AuditLog> {
        self.settings.audit.as_deref()
    }

    /// Whether all checks of this query's type are recorded.
    pub(crate) fn records_all(&self, item: &CheckItem) -> bool {
        self.audit_log().is_some_and(|log| log.policy().types.contains(item.resource.object_type.as_str()))
    }

    /// Notes that the call has these checks. Must come before they are decided.
    pub(crate) fn note_checks(&self, items: &[CheckItem], is_bulk: bool, freshness: &Freshness) {
        let Some(log) = self.audit_log() else { return };
        note(|record| {
            // A gateway's request has a check for each of its rules.
            let earlier = record.decisions.take().filter(|_| record.is_gateway);
            let decisions = earlier.unwrap_or_else(|| log.begin_decisions(is_bulk));
            record.what = decisions.is_sampled().then(|| {
                Box::new(match items {
                    [item] if !is_bulk => RequestSummary::check(query_text(item)),
                    _ => RequestSummary::checks(&TruncatedList::from_items(items, query_text)),
                })
            });
            record.decisions = Some(decisions);
            record.consistency = consistency(freshness);
            if log.policy().checks_required && items.iter().any(|item| self.records_all(item)) {
                let point = self.point.load_full();
                record.ticket = self.begin(&point).ok().map(|ticket| (point, ticket));
            }
        });
    }

    /// Notes a lookup, if it is in the sample.
    pub(crate) fn note_lookup(&self, what: impl FnOnce() -> RequestSummary, freshness: &Freshness) {
        if self.audit_log().is_some_and(AuditLog::takes_this_read) {
            note(|record| {
                record.what = Some(Box::new(what()));
                record.consistency = consistency(freshness);
            });
        }
    }

    /// Notes the decision about a gateway's request.
    pub(crate) fn note_gate_decision(&self, original: &OriginalRequest<'_>, decision: &GateDecision) {
        let Some(log) = self.audit_log() else { return };
        let (own, is_in_shadow_mode) = match decision {
            GateDecision::Allowed(Grant::Elsewhere(Some(own))) => (&**own, true),
            own => (own, false),
        };
        let (answer, why) = match own {
            GateDecision::Allowed(Grant::Answered { .. }) => (CheckAnswer::ALLOWED, None),
            GateDecision::Allowed(Grant::Open) => (CheckAnswer::OPEN, None),
            GateDecision::Allowed(Grant::Elsewhere(_)) => (CheckAnswer::OFF, None),
            GateDecision::Denied(why) | GateDecision::AmbiguousId(why) => (CheckAnswer::DENIED, Some(why)),
            GateDecision::Anonymous(why) => (CheckAnswer::ANONYMOUS, Some(why)),
            GateDecision::Unavailable(why) => (CheckAnswer::UNAVAILABLE, Some(why)),
        };
        note(|record| {
            let is_wanted = match (&mut record.decisions, &record.query) {
                (Some(decisions), Some(query)) => {
                    if decisions.is_empty() || (why.is_some() && !record.has_denial) {
                        decisions.add_refused(query, answer);
                    }
                    decisions.is_wanted()
                }
                (None, _) | (_, None) => {
                    record.decisions = None;
                    record.answer = Some(answer);
                    if why.is_some() { log.admits_denial() } else { log.takes_this_read() }
                }
            };
            if !is_wanted {
                return;
            }
            // A query may have secrets, and the error of a caveat its values.
            let path = original.target.split('?').next().unwrap_or_default();
            let request = HttpRequest { method: cut(original.method), host: original.host.map(cut), path: cut(path) };
            let why = why.filter(|_| record.query.is_none() || matches!(own, GateDecision::Unavailable(_)));
            let mode = is_in_shadow_mode.then(|| GatewayRequest::SHADOW.to_owned());
            let gateway = GatewayRequest { request, why: why.map(|why| cut(why)), mode };
            let what = match &record.query {
                Some(query) => {
                    let check = query_text(query);
                    RequestSummary::Check { check, context: None, brought: None, gateway: Some(Box::new(gateway)) }
                }
                None => RequestSummary::Gateway(gateway),
            };
            record.adopt_request_id(original.headers);
            record.what = Some(Box::new(what));
            record.is_in_shadow_mode = is_in_shadow_mode;
        });
    }
}
