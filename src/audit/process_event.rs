//! The audit lines of the kind `process`: events of the process that writes the log, such as its start, and changes of
//! its credentials (API keys, token issuers, certificates, rules).

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::Serialize;
use serde_json::Value;

use crate::line::rfc3339;
use crate::summary::LIST_BYTES;

pub(crate) const PROCESS: &str = "process";

/// Something that decides who may call a process, or whom it takes for its peer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Credential {
    /// `key`, `issuer`, `certificate` or `rules`.
    pub r#type: &'static str,
    /// The name that distinguishes it from other credentials of its type.
    pub name: String,
    /// Its rights and fingerprints. Nothing secret.
    pub details: Value,
}

impl Credential {
    /// A credential. Details that are too long for a line are replaced by their fingerprint.
    pub fn new(r#type: &'static str, name: &str, details: Value) -> Self {
        let text = details.to_string();
        let too_long = || serde_json::json!({ "left_out": fingerprint(text.as_bytes()) });
        Self { r#type, name: name.to_owned(), details: if text.len() > LIST_BYTES { too_long() } else { details } }
    }
}

/// A short digest, by which a reader sees that something has changed.
pub fn fingerprint(bytes: &[u8]) -> String {
    blake3::hash(bytes).to_hex()[..16].to_owned()
}

/// The field `event` of a line, and those that come with it.
#[derive(Debug, Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub(crate) enum ProcessEvent<'a> {
    Start {
        version: &'static str,
        pid: u32,
    },
    Stop {
        #[serde(skip_serializing_if = "Option::is_none")]
        fault: Option<&'a str>,
    },
    FileDeleted,
    CredentialLoaded(&'a Credential),
    CredentialAdded(&'a Credential),
    CredentialChanged(&'a Credential),
    CredentialRemoved(&'a Credential),
}

impl ProcessEvent<'_> {
    /// Encodes the line of the process `instance`, with the current time and its line break.
    pub(crate) fn to_bytes(&self, instance: &str) -> Vec<u8> {
        #[derive(Serialize)]
        struct ProcessLine<'a> {
            #[serde(serialize_with = "rfc3339")]
            time: Timestamp,
            kind: &'static str,
            instance: &'a str,
            #[serde(flatten)]
            event: &'a ProcessEvent<'a>,
        }
        let line = ProcessLine { time: Timestamp::now(), kind: PROCESS, instance, event: self };
        let mut bytes = serde_json::to_vec(&line).expect("a line is plain data with string keys");
        bytes.push(b'\n');
        bytes
    }
}

/// The events that lead from the credentials `before` to those of `now`. `before` is `None` when the process starts.
pub(crate) fn credential_events<'a>(before: Option<&'a [Credential]>, now: &'a [Credential]) -> Vec<ProcessEvent<'a>> {
    let Some(before) = before else { return now.iter().map(ProcessEvent::CredentialLoaded).collect() };
    let mut gone: BTreeMap<_, _> = before.iter().map(|old| ((old.r#type, old.name.as_str()), old)).collect();
    let mut events = Vec::new();
    for credential in now {
        match gone.remove(&(credential.r#type, credential.name.as_str())) {
            None => events.push(ProcessEvent::CredentialAdded(credential)),
            Some(old) if old != credential => events.push(ProcessEvent::CredentialChanged(credential)),
            Some(_) => {}
        }
    }
    events.extend(gone.into_values().map(ProcessEvent::CredentialRemoved));
    events
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_difference_between_two_sets_of_credentials_is_one_line() {
        let key = |name: &str, scope: &str| Credential::new("key", name, json!({ "scopes": [scope] }));
        let before = [key("same", "read"), key("raised", "read"), key("gone", "read")];
        let now = [key("new", "admin"), key("raised", "write"), key("same", "read")];
        let summary = |event: &ProcessEvent<'_>| {
            let line: Value = serde_json::from_slice(&event.to_bytes("node")).expect("JSON");
            json!([line["kind"], line["event"], line["type"], line["name"], line["details"]["scopes"][0]])
        };
        let found: Vec<Value> = credential_events(Some(&before[..]), &now).iter().map(summary).collect();
        let expected = json!([
            ["process", "credential_added", "key", "new", "admin"],
            ["process", "credential_changed", "key", "raised", "write"],
            ["process", "credential_removed", "key", "gone", "read"],
        ]);
        assert_eq!(json!(found), expected);
        assert_eq!(credential_events(None, &now).len(), 3);
    }
}
