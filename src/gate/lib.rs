//! Converts requests of other protocols to authorization queries, and the answers back: AuthZEN, Envoy's `ext_authz`, and the
//! forward-auth of nginx, Caddy and Traefik.
//!
//! Example: nginx asks whether `GET /orders/7` with Alice's token may pass. The `rules` make that the check
//! `order:7#view@user:alice`, and an allow becomes HTTP 200. This crate does not evaluate checks: a node and an edge each
//! implement [`Decide`].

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
pub use gate::{DECISION_TIMEOUT, Gate, explain};
pub use gate_decision::{GateDecision, Grant, OriginalRequest};
pub use id_encoding::{from_id, to_id};
pub use paged_lookup::{PagedLookup, SearchPage};
pub use response::GRANTED;
// The public items of `quorate-edge` name these, so its users reach them here.
pub use quorate_audit as audit;
pub use quorate_tokens::{
    ExpiringBody, ISSUER_KEYS_DIRECTORY, IssuerAddress, IssuerAddressError, IssuerKeys, JwtSettings, Keys, KeysError,
    TokenFault, UnverifiedToken, verify_token,
};
pub use reloadable_rules::ReloadableRules;
pub use rules::{Explained, MappingError, RuleResult, RuleWarning, Rules, request_line};
