//! The input and output of an authorization for a gateway (a reverse proxy such as nginx): the client's original HTTP
//! request, and the decision whether it may pass.

use http::HeaderMap;
use quorate_core::engine::CheckItem;

/// A client's request, about which a gateway asks.
#[derive(Debug, Clone, Copy)]
pub struct OriginalRequest<'a> {
    /// The method, such as `GET`.
    pub method: &'a str,
    /// The path and the query, as the client sent them.
    pub target: &'a str,
    /// The value of `Host`; `None` if the gateway does not say it.
    pub host: Option<&'a str>,
    pub headers: &'a HeaderMap,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GateDecision {
    /// The request may pass.
    Allowed(Grant),
    /// The request is denied, for everybody or for this subject, for this reason.
    Denied(String),
    /// The request is denied, since an id has two spellings and the rules choose none. The text names the id and the setting.
    AmbiguousId(String),
    /// The subject is unknown, for this reason.
    Anonymous(String),
    /// No decision is possible now, for this reason.
    Unavailable(String),
}

/// Why a request may pass.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Grant {
    /// The rule allows everybody.
    Open,
    /// The decider allowed the query.
    Answered {
        item: Box<CheckItem>,
        /// The state that the answer comes from.
        zookie: String,
    },
    /// Another system decides about such resources. Includes this system's own decision if the two are compared.
    Elsewhere(Option<Box<GateDecision>>),
}
