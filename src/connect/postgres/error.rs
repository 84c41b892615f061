//! Errors of a PostgreSQL server, and which of them a retry may resolve.

use std::io;

/// The SQLSTATE after `lock_timeout`.
pub(super) const LOCK_NOT_AVAILABLE: &str = "55P03";
/// The SQLSTATE when the user lacks a right.
pub(super) const INSUFFICIENT_PRIVILEGE: &str = "42501";
/// The SQLSTATE when the server, the database or the role has no free connection.
pub(super) const TOO_MANY_CONNECTIONS: &str = "53300";
/// The SQLSTATE of a server that starts or stops.
pub(super) const CANNOT_CONNECT_NOW: &str = "57P03";
/// The SQLSTATE of all errors of PgBouncer.
pub(super) const PROTOCOL_VIOLATION: &str = "08P01";
/// Only the message tells a full PgBouncer from a refused login. These are parts of its messages about its own limits, about a
/// client that has waited too long, and about the server's limits.
const POOLER_CONGESTION: [&str; 7] = [
    "no more connections allowed",
    "client connections exceeded",
    "query_wait_timeout",
    "query_timeout",
    "too many clients",
    "too many connections",
    "remaining connection slots",
];

/// Why a request to a server failed.
#[derive(Debug, thiserror::Error)]
pub enum PostgresError {
    #[error("{message}{} (SQLSTATE {code})", if hint.is_empty() { String::new() } else { format!("; {hint}") })]
    Refused {
        /// The SQLSTATE: five characters that identify the reason.
        code: String,
        message: String,
        hint: String,
    },
    /// There is no connection, or it was lost.
    #[error("no connection to {address}: {error}")]
    Connection { address: String, error: io::Error },
    #[error("{0} leads to another server now, or the server has ended the session; connecting again")]
    Moved(String),
    /// Another process of an output has written to the target.
    #[error("another process writes there")]
    Superseded,
    #[error(
        "synchronous_standby_names matches this connector, so the server would acknowledge commits that no standby has: list the \
         names of the real standbys there"
    )]
    CountsAsStandby,
    /// The server's configuration does not allow this. The message says what to do.
    #[error("{0}")]
    Setup(String),
    /// A mapped table was altered, so its changes cannot be interpreted any more.
    #[error("{0}")]
    Altered(String),
    /// The server did not respond as PostgreSQL does.
    #[error("the server does not answer like PostgreSQL: {0}")]
    Protocol(&'static str),
}

impl PostgresError {
    /// Whether the server refused with this SQLSTATE.
    pub fn is(&self, sqlstate: &str) -> bool {
        matches!(self, Self::Refused { code, .. } if code == sqlstate)
    }

    /// Whether the server or a pooler may only lack a free connection. Poolers let such a client wait.
    pub(super) fn may_be_congestion(&self) -> bool {
        let is_late = matches!(self, Self::Connection { error, .. } if error.kind() == io::ErrorKind::TimedOut);
        let is_pool_full = matches!(self, Self::Refused { code, message, .. }
            if code == PROTOCOL_VIOLATION && POOLER_CONGESTION.iter().any(|part| message.contains(part)));
        is_late || is_pool_full || self.is(TOO_MANY_CONNECTIONS)
    }

    /// Whether a retry may succeed.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Connection { .. } | Self::Moved(_) | Self::Superseded | Self::Protocol(_) => true,
            Self::CountsAsStandby | Self::Setup(_) | Self::Altered(_) => false,
            // Connection errors, conflicts with other transactions, lack of resources, operator intervention, system
            // errors; and objects in use.
            Self::Refused { code, .. } => {
                ["08", "40", "53", "57", "58", "55006", LOCK_NOT_AVAILABLE].iter().any(|class| code.starts_with(class))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_limits_of_a_pooler_are_congestion() {
        for (message, expected) in [
            ("no more connections allowed (max_client_conn)", true),
            ("client connections exceeded (max_user_client_connections)", true),
            ("query_wait_timeout", true),
            ("server login has been failing, cached error: sorry, too many clients already (server_login_retry)", true),
            ("server login has been failing, cached error: connect failed (server_login_retry)", false),
            ("SASL authentication failed", false),
            ("no such database: app", false),
        ] {
            let (code, hint) = (PROTOCOL_VIOLATION.to_owned(), String::new());
            let error = PostgresError::Refused { code, message: message.to_owned(), hint };
            assert_eq!(error.may_be_congestion(), expected, "{message}");
        }
    }
}
