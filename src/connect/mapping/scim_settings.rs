//! Parses the section `[scim]` of a connector's mapping file: the endpoint that an identity provider calls, and the
//! subject to suspend for a *leaver* (a user whom the provider deactivates or deletes).

use std::net::SocketAddr;
use std::path::PathBuf;

use super::parser::{Node, Reader};
use super::problem::Quoted;
use super::template::{Part, TupleTemplate};
use super::{Entry, TableMapping, TableName};

const KEYS: [&str; 9] = [
    "listen",
    "url",
    "certificate",
    "key",
    "plaintext",
    "token_file",
    "suspend",
    "await_enforced",
    "allow_external_id_change",
];

/// The settings. Paths are as written: relative ones are below the directory of the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScimSettings {
    pub listen: SocketAddr,
    /// The address that the provider calls, if it is another one.
    pub url: Option<String>,
    /// The files of the certificate and of its key; `None` to serve without TLS.
    pub tls: Option<(PathBuf, PathBuf)>,
    /// Whether it may serve other machines without TLS.
    pub plaintext: bool,
    /// The file with the provider's token.
    pub token_file: PathBuf,
    /// A mapping of users whose one relationship has the subject to suspend for a leaver.
    pub(crate) suspend: TableMapping,
    /// Whether a change that can revoke is answered only when the edges have it.
    pub(crate) await_enforced: bool,
    /// Whether the provider may change an `externalId` that is set.
    pub(crate) allow_external_id_change: bool,
}

impl<'t> Reader<'t> {
    pub(super) fn scim(&mut self, node: &Node<'t>) -> Option<ScimSettings> {
        let start = node.span().start;
        let Some(table) = node.get_ref().as_table() else {
            self.note(start, "the settings of SCIM are a section: [scim]");
            return None;
        };
        self.only(table, &KEYS);
        let [listen, url, certificate, key, token_file, suspend] =
            ["listen", "url", "certificate", "key", "token_file", "suspend"]
                .map(|key| self.string(key, table.get(key)?));
        let [plaintext, await_enforced, allow_external_id_change] =
            ["plaintext", "await_enforced", "allow_external_id_change"].map(|key| self.boolean(key, table.get(key)?));
        let path = |quoted: Quoted| PathBuf::from(quoted.value);
        if certificate.is_some() != key.is_some() {
            self.note(start, "TLS needs both `certificate` and `key`");
        }
        if let Some(url) =
            url.as_ref().filter(|url| !url.value.starts_with("https://") && !url.value.starts_with("http://"))
        {
            self.kept::<()>(Err(url.fault(0, "write the address as https://scim.example.com")));
        }
        if table.get("suspend").is_none() {
            const NEEDED: &str = "[scim] needs suspend = \"user:{externalId}\", or however your relationships name a user, and the \
                                  connector's key the scope suspend. A deactivation hides all groups of a user, also those that ban";
            self.note(start, NEEDED);
        }
        let suspend = suspend.and_then(|subject| self.suspended(&subject, start));
        let (Some(listen), Some(token_file)) = (listen, token_file) else {
            self.note(start, "[scim] needs listen = \"0.0.0.0:8443\" and token_file = \"scim.token\"");
            return None;
        };
        let listen = listen.value.parse().map_err(|_| listen.fault(0, "write an address and a port: 0.0.0.0:8443"));
        Some(ScimSettings {
            listen: self.kept(listen)?,
            url: url.map(|url| url.value),
            tls: certificate.map(path).zip(key.map(path)),
            plaintext: plaintext.unwrap_or(false),
            token_file: path(token_file),
            suspend: suspend?,
            await_enforced: await_enforced.unwrap_or(true),
            allow_external_id_change: allow_external_id_change.unwrap_or(false),
        })
    }

    fn boolean(&mut self, key: &str, node: &Node<'t>) -> Option<bool> {
        let value = node.get_ref().as_bool();
        if value.is_none() {
            self.note(node.span().start, format!("{key} is true or false"));
        }
        value
    }

    /// Reads `user:{externalId}` as the subject of a relationship, so that it is derived as all others are.
    fn suspended(&mut self, subject: &Quoted, offset: usize) -> Option<TableMapping> {
        let written = subject.with_value(format!("leaver:all#suspended@{}", subject.value));
        let is_one_user = |template: &TupleTemplate| {
            let has_column = template.subject_id.parts.iter().any(|part| matches!(part, Part::Column { .. }));
            has_column && template.subject_relation.is_none() && template.lookups().next().is_none()
        };
        let relationship = TupleTemplate::parse(&written).ok().filter(is_one_user);
        let relationship =
            self.kept(relationship.ok_or_else(|| subject.fault(0, "write the subject as user:{externalId}")))?;
        let entries = vec![Entry { relationship, written, when: None, expires: None, caveat: None }];
        Some(TableMapping { name: TableName::parse("users")?, offset, when: None, entries, looked_up: Vec::new() })
    }
}
