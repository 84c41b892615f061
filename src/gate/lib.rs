//! Converts requests of other protocols to queries about access, and the answers back: AuthZEN, Envoy's `ext_authz`,
//! and the forward-auth of nginx, Caddy and Traefik. Must not know where decisions come from: a node and an edge both
//! serve this, each by its own [`Decide`].

pub mod authzen;
mod check_messages;
mod claims;
mod decide;
mod envoy;
pub mod forward_auth;
mod gate;
mod gate_decision;
mod id_encoding;
mod paged_lookup;
mod reloadable_rules;
mod response;
mod rules;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

pub use check_messages::{bulk_check_request, bulk_decision, check_request, limit_context};
pub use claims::{Tokens, Trust};
pub use decide::{Answer, Answers, Cause, Decide, DecisionError, FoundObjects, Freshness, Page, QueryContext};
pub use envoy::ExtAuthz;
pub use gate::{DECISION_TIMEOUT, Explained, Gate, explain};
pub use gate_decision::{GateDecision, Grant, OriginalRequest};
pub use id_encoding::{from_id, to_id};
pub use paged_lookup::PagedLookup;
pub use response::GRANTED;
// The public items of `quorate-edge` name these, so its users reach them here.
pub use quorate_audit as audit;
pub use quorate_tokens::{
    ExpiringBody, ISSUER_KEYS_DIRECTORY, IssuerAddress, IssuerAddressError, IssuerKeys, JwtSettings, Keys, KeysError,
    TokenFault, UnverifiedToken, verify_token,
};
pub use reloadable_rules::ReloadableRules;
pub use rules::{MappingError, RuleResult, RuleWarning, RuleWarningKind, Rules, request_line};
