//! The `Gate` decides whether a gateway (a reverse proxy such as nginx) may pass an HTTP request on. Rules from a file
//! convert the request to a permission check, which a *decider* (a node or an edge) answers within a time limit.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use http::{HeaderMap, HeaderName};
use quorate_core::engine::CheckItem;
use quorate_core::model::{Decision, EnforcementMode};

use crate::claims::{Tokens, Trust};
use crate::decide::{Answer, Cause, Decide, QueryContext};
use crate::gate_decision::{GateDecision, Grant, OriginalRequest};
use crate::id_encoding::IdEncoding;
use crate::reloadable_rules::ReloadableRules;
use crate::rules::{Claims, Explained, MappingError, RuleResult, Rules};

/// The default time limit for an answer. Some gateways have no limit of their own.
pub const DECISION_TIMEOUT: Duration = Duration::from_millis(100);

/// How long a request waits for the keys of an issuer.
const KEY_FETCH_TIMEOUT: Duration = Duration::from_secs(1);

/// The headers by which applications let a request name another host, method or path. Gateways must remove a client's own.
pub(crate) const OVERRIDING_HEADERS: [&str; 19] = [
    "forwarded",
    "x-forwarded-host",
    "x-forwarded-server",
    "x-original-host",
    "x-host",
    "x-http-host-override",
    "x-forwarded-method",
    "x-original-method",
    "x-http-method",
    "x-http-method-override",
    "x-method-override",
    "x-forwarded-path",
    "x-forwarded-prefix",
    "x-forwarded-uri",
    "x-original-uri",
    "x-original-url",
    "x-rewrite-url",
    "x-script-name",
    "x-envoy-original-path",
];

/// Decides about requests by rules and a decider.
#[derive(Debug)]
pub struct Gate<D> {
    decider: D,
    rules: Arc<ReloadableRules>,
    timeout: Duration,
    /// When the log was last told of a fault in the configuration.
    last_warning: Mutex<Option<Instant>>,
}

impl<D: Decide> Gate<D> {
    /// A gate with these `rules`. `trust` says who verifies tokens, and `timeout` is the time limit for an answer.
    pub fn new(decider: D, rules: Arc<Rules>, trust: Trust, timeout: Duration) -> Result<Self, MappingError> {
        Ok(Self::with_reloadable_rules(decider, Arc::new(ReloadableRules::fixed(rules, trust)?), timeout))
    }

    /// The same with rules that can change while it runs.
    pub fn with_reloadable_rules(decider: D, rules: Arc<ReloadableRules>, timeout: Duration) -> Self {
        Self { decider, rules, timeout, last_warning: Mutex::new(None) }
    }

    pub fn decider(&self) -> &D {
        &self.decider
    }

    pub async fn decide(&self, original: &OriginalRequest<'_>) -> GateDecision {
        let original = &OriginalRequest { host: original.host.filter(|host| !host.is_empty()), ..*original };
        let decision = self.apply_rules(original).await;
        self.decider.record_decision(original, &decision);
        decision
    }

    async fn apply_rules(&self, original: &OriginalRequest<'_>) -> GateDecision {
        let fetch = self.rules.current().tokens.pending(original);
        if let Some(fetch) = fetch {
            // After the timeout, the token is verified with the keys from before.
            let _ = Box::pin(tokio::time::timeout(KEY_FETCH_TIMEOUT, fetch)).await;
        }
        let (mut explained, ids) = {
            let current = self.rules.current();
            if let Some(alias) = alias(original.headers, current.rules.deciding_headers()) {
                return GateDecision::Denied(format!("the application could take the header {alias} for another one"));
            }
            (explain(&current.rules, &current.tokens, original), current.rules.actions().ids(self.decider.language()))
        };
        // The exact rule comes last, so that its grant wins among equal ones.
        let resembled = std::mem::take(&mut explained.resembled);
        let mut weakest = Grant::Open;
        for explained in resembled.into_iter().chain([explained]) {
            match self.apply_rule(explained, ids, original).await {
                GateDecision::Allowed(grant) if precedence(&grant) >= precedence(&weakest) => weakest = grant,
                GateDecision::Allowed(_) => {}
                refused => return refused,
            }
        }
        GateDecision::Allowed(weakest)
    }

    async fn apply_rule(&self, explained: Explained, ids: IdEncoding, original: &OriginalRequest<'_>) -> GateDecision {
        match self.mode(&explained) {
            EnforcementMode::Off => GateDecision::Allowed(Grant::Elsewhere(None)),
            EnforcementMode::Shadow => {
                let decision = self.own_decision(explained.mapped, ids, original).await;
                GateDecision::Allowed(Grant::Elsewhere(Some(Box::new(decision))))
            }
            EnforcementMode::Enforce => self.own_decision(explained.mapped, ids, original).await,
        }
    }

    /// Logs what a gateway does not say about a request.
    pub(crate) fn warn_of_unclear_request(&self, why: &str) {
        if self.may_warn() {
            tracing::warn!(why, "a gateway does not say which request it asks about");
        }
    }

    /// One line a second is enough: clients can cause them.
    fn may_warn(&self) -> bool {
        let mut last = self.last_warning.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = last.is_none_or(|last| last.elapsed() >= Duration::from_secs(1));
        if is_due {
            *last = Some(Instant::now());
        }
        is_due
    }

    /// Whose decision counts. A request without a rule is always refused.
    fn mode(&self, explained: &Explained) -> EnforcementMode {
        match (&explained.mapped, &explained.resource_type) {
            (RuleResult::Open | RuleResult::Unclear(_), _) | (_, None) => EnforcementMode::Enforce,
            (RuleResult::Query { item, .. }, Some(of)) => self.decider.mode(of, Some(&item.subject.object)),
            (RuleResult::Anonymous(_) | RuleResult::Refused(_), Some(of)) => self.decider.mode(of, None),
        }
    }

    /// This system's own decision.
    async fn own_decision(&self, mapped: RuleResult, ids: IdEncoding, original: &OriginalRequest<'_>) -> GateDecision {
        let (item, freshness) = match mapped {
            RuleResult::Open => return GateDecision::Allowed(Grant::Open),
            RuleResult::Refused(why) => return GateDecision::Denied(why),
            RuleResult::Anonymous(why) if self.rules.current().tokens.lacks_keys() => {
                return GateDecision::Unavailable(why);
            }
            RuleResult::Anonymous(why) => return GateDecision::Anonymous(why),
            RuleResult::Unclear(why) => {
                self.warn_of_unclear_request(&why);
                return GateDecision::Unavailable(why);
            }
            RuleResult::Query { item, freshness } => (item, freshness),
        };
        if let Err(error) = ids.require_one_spelling_in(&item) {
            if let Err(loading) = self.decider.require_language() {
                return GateDecision::Unavailable(loading.message);
            }
            let why = error.to_string();
            if self.may_warn() {
                tracing::warn!(why, "the rules cannot decide a gateway's request");
            }
            return GateDecision::AmbiguousId(why);
        }
        let item = match ids.encode_query(*item) {
            Ok(item) => Box::new(item),
            Err(error) => return GateDecision::Denied(error.to_string()),
        };
        let asking = QueryContext { freshness, headers: original.headers };
        let answer = self.decider.check(CheckItem::clone(&item), &asking);
        match tokio::time::timeout(self.timeout, answer).await {
            Err(_) => GateDecision::Unavailable(format!("no answer within {:?}", self.timeout)),
            Ok(Ok(Answer { decision, zookie })) => match decision {
                Decision::Allowed => GateDecision::Allowed(Grant::Answered { item, zookie }),
                Decision::Denied => GateDecision::Denied(format!("{} is denied", query_text(&item))),
                Decision::Conditional { missing } => GateDecision::Denied(format!(
                    "{}: a condition needs more values: {}",
                    query_text(&item),
                    missing.join(", ")
                )),
            },
            Ok(Err(unanswered)) => match unanswered.cause {
                Cause::Unknown | Cause::Unfit | Cause::Malformed => GateDecision::Denied(unanswered.message),
                // If this gate itself may not ask, the client is not to blame.
                Cause::NoStore | Cause::Unauthenticated | Cause::Forbidden | Cause::Busy | Cause::Unavailable => {
                    GateDecision::Unavailable(unanswered.message)
                }
            },
        }
    }
}

fn query_text(CheckItem { resource, permission, subject, .. }: &CheckItem) -> String {
    format!("{resource}#{permission}@{subject}")
}

/// Which of a request's grants the application is told: it must learn if it has to decide itself, and if it should deny.
fn precedence(grant: &Grant) -> u8 {
    match grant {
        Grant::Open => 0,
        Grant::Answered { .. } => 1,
        Grant::Elsewhere(Some(own)) if matches!(**own, GateDecision::Allowed(_)) => 2,
        Grant::Elsewhere(None) => 3,
        Grant::Elsewhere(Some(_)) => 4,
    }
}

/// Applies `rules` to a request, without asking a decider.
pub fn explain(rules: &Rules, tokens: &Tokens, original: &OriginalRequest<'_>) -> Explained {
    let find = || tokens.claims(original);
    let OriginalRequest { method, target, host, headers } = *original;
    rules.map(method, target, host, headers, &Claims::new(&find))
}

/// A header that an application could take for one of ours, or for one on which the decision depends. CGI, WSGI and PHP read
/// `X_Quorate_Subject` and `X.Quorate.Subject` as `X-Quorate-Subject`, but gateways replace only the last.
fn alias<'h>(headers: &'h HeaderMap, deciding: &[HeaderName]) -> Option<&'h HeaderName> {
    let is_odd = |c: char| !c.is_ascii_alphanumeric() && c != '-';
    headers.keys().find(|name| {
        name.as_str().contains(is_odd) && {
            let read = name.as_str().replace(is_odd, "-");
            read.starts_with("x-quorate-")
                || OVERRIDING_HEADERS.contains(&read.as_str())
                || deciding.iter().any(|name| *name == read.as_str())
        }
    })
}
