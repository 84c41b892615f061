//! Explains a failed call to a person: its exit code, and a hint about what to do.

pub use quorate_client::internal::{CallError, CallKind};
use quorate_client::internal::{Fault, SetupError};
use quorate_core::text_encoding::ShellCommand;
use tonic::Code;

use crate::failure::{Exit, Failure, UnknownName};
use crate::store_schema::hint_at_schema;

impl From<SetupError> for Failure {
    fn from(error: SetupError) -> Self {
        match error {
            SetupError::NoEndpoint => Self::usage(format!("{error}; give one with --endpoint")),
            _ => Self::usage(error.to_string()),
        }
    }
}

impl From<CallError> for Failure {
    fn from(error: CallError) -> Self {
        let reason = error.reason();
        // Nodes use SpiceDB's words for a wrong or missing key and for an invalid name, because SpiceDB's clients match on them.
        let message = error.to_string().replacen(" (failed validation: value does not match regex pattern)", "", 1);
        let failure = Self::new(message.replacen("validation error: ", "", 1))
            .replace_prefix("invalid preshared key: invalid token", "the API key is not valid")
            .replace_prefix(
                "no preshared key: send it as the metadata `authorization: Bearer KEY`",
                "no API key was given",
            );
        let mut failure = match error.fault() {
            // The write is stored, and the message says how to keep waiting.
            _ if error.is_not_enforced() => failure,
            Fault::Tls => failure.hint(TLS_HINT),
            Fault::TlsWithoutGrpc | Fault::WrongServer => failure.hint(PORT_HINT),
            Fault::NotHttp2 | Fault::ClosedBeforeCall | Fault::HungUp => failure.hint(CLOSED_HINT),
            Fault::Unreachable => {
                failure.hint("is the node running? choose other nodes with --endpoint or QUORATE_ENDPOINT")
            }
            Fault::NoAnswer => failure.hint(
                "try again with a longer --timeout or another --endpoint; for a node with TLS, use https://HOST:PORT",
            ),
            Fault::OutcomeUnknown => failure.exiting(Exit::Unknown).hint(UNKNOWN_HINT),
            Fault::Refusal if error.detail("earliest_time").is_some() => {
                failure.hint("`--backup LOCATION` queries the first backup after that time")
            }
            Fault::Refusal if error.detail("limit_of").as_deref() == Some("disk") => {
                failure.hint("see \"A disk is full\" in the runbook")
            }
            // The message says what to do, and waiting does not help.
            Fault::Refusal if error.detail("limit_of").as_deref() == Some("relationships") => failure,
            // Another node would refuse too: the message names the silent source, or the store's move.
            Fault::Refusal
                if error.code() == Code::Unavailable
                    && error.detail("source").or(error.detail("store_state")).is_some() =>
            {
                failure
            }
            // No zookie or backup has a time that a restore lost.
            Fault::Refusal if error.detail("unknown_after").is_some() => failure,
            Fault::Refusal => match hint(error.code(), reason.as_deref()) {
                Some(hint) => failure.hint(hint),
                None => with_command(failure, error.code(), reason.as_deref()),
            },
        };
        if matches!(reason.as_deref(), Some("UNKNOWN_DEFINITION" | "UNKNOWN_RELATION_OR_PERMISSION")) {
            let (endpoint, member) = (error.endpoint().map(str::to_owned), error.detail("relation_or_permission_name"));
            failure.unknown_name = error
                .detail("definition_name")
                .map(|definition| Box::new(UnknownName { endpoint, definition, member }));
        }
        let fallback = || if error.outcome_unknown() { "OUTCOME_UNKNOWN".to_owned() } else { error.code_name() };
        failure.because(reason.unwrap_or_else(fallback))
    }
}

const TLS_HINT: &str = "--ca names the CAs to trust; --certificate and --certificate-key are for \
                        nodes that require a client certificate; for a node without TLS, use http://HOST:PORT";

const PORT_HINT: &str = "use the client address of a node, not its address for other nodes, the JSON gateway, the console \
                         or metrics";

const CLOSED_HINT: &str = "if the node uses TLS, write https://HOST:PORT; if it requires a client certificate, add \
                           --certificate and --certificate-key; otherwise check that this is its client address, and that \
                           it is not stopping";

pub const UNKNOWN_HINT: &str = "the write may still take effect: read with --consistency full to see; repeating a touch or a \
                            delete is safe";

/// Adds the hint whose command is about the store of the call.
fn with_command(failure: Failure, code: Code, reason: Option<&str>) -> Failure {
    let (before, words, after) = match (code, reason) {
        (_, Some("UNKNOWN_DEFINITION" | "UNKNOWN_RELATION_OR_PERMISSION" | "INVALID_SUBJECT_TYPE")) => {
            return hint_at_schema(failure, "");
        }
        (_, Some("BELOW_FLOOR")) => {
            ("with a key of the scope audit, --at and --past ask about the past; ", "floor list", "shows the floors")
        }
        (_, Some("UNKNOWN_SOURCE")) => ("", "connect sources register MAPPING", "creates a source"),
        (_, Some("UNKNOWN_SCHEMA_VERSION")) => ("", "schema versions", "shows the existing versions"),
        // The message about an unknown node, key or job says what to do.
        (Code::NotFound, _) if !matches!(reason, Some("UNKNOWN_NODE" | "UNKNOWN_KEY" | "UNKNOWN_JOB")) => {
            ("is there a schema? ", "schema write FILE", "writes one")
        }
        _ => return failure.hint_at_look_alike(),
    };
    failure.suggest(ShellCommand::new(words), |command| format!("{before}`{command}` {after}"))
}

fn hint(code: Code, reason: Option<&str>) -> Option<&'static str> {
    match (code, reason) {
        (Code::Unauthenticated, _) => Some("pass the cluster's key with --key or QUORATE_KEY, or a current token"),
        (Code::PermissionDenied, Some("SCOPE_MISSING")) => {
            // The key lacks the scope, or is bound to other stores, types or calls: the message says which.
            Some(
                "use a key with this scope; `quorate key list` shows what keys can do, `quorate key create` creates one",
            )
        }
        (Code::PermissionDenied, _) => Some(
            "the node does not know this key: see `quorate key list --cluster`, and its [client] keys and key_file",
        ),
        (_, Some("ATTEMPT_TO_RECREATE_RELATIONSHIP")) => {
            Some("`quorate relationship touch` writes a relationship whether or not it exists")
        }
        (_, Some("BELOW_FLOOR")) => None,
        (_, Some("UNKNOWN_STORE")) => Some("`quorate store list` shows the existing stores"),
        (Code::Unavailable, _) => {
            Some("`quorate cluster status` shows whether there is a leader; try again, or another --endpoint")
        }
        (Code::ResourceExhausted, _) => Some("the node is busy: try again a little later"),
        (Code::DeadlineExceeded, _) => Some("try again, with a longer --timeout"),
        (_, Some("ZOOKIE_FROM_FUTURE")) => {
            Some("omit the zookie, use `--consistency full`, and keep the zookie of the answer")
        }
        (Code::OutOfRange, _) => Some("use a newer zookie, or `--consistency fresh`"),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
