//! Validates the settings that every listener of a node has: its listening and advertised addresses, its certificate,
//! and when it may serve without TLS.

use std::net::SocketAddr;
use std::path::Path;

use super::{ConfigError, invalid};
use crate::security::TlsFiles;

/// The syntax of a listening address, for messages.
pub(super) const LISTEN_FORM: &str = "write it as HOST:PORT with the host as an IP address, for example 127.0.0.1:50051, \
                                      or 0.0.0.0:50051 for all addresses of this machine";

/// Parses a listening address from a flag or a variable.
pub(super) fn parse_listen(text: &str) -> Result<SocketAddr, String> {
    text.parse().map_err(|_| LISTEN_FORM.to_owned())
}

/// Checks that others can use `advertise` to reach the listener on `listen`.
pub(super) fn check_addresses(table: &str, listen: SocketAddr, advertise: &str) -> Result<(), ConfigError> {
    let key = format!("{table}.advertise");
    let Some((host, port)) = split_host_port(advertise) else {
        return Err(invalid(
            &key,
            format!("is {advertise:?}; write it as HOST:PORT, for example node-1.internal:50051"),
        ));
    };
    if matches!(host, "0.0.0.0" | "[::]") {
        let problem = format!(
            "would be {advertise}, which is not an address to connect to; set it to the address at which others reach \
             this node"
        );
        return Err(invalid(&key, problem));
    }
    // Port 0 asks the system for a free port, and the advertised address then uses that port.
    if port == 0 && listen.port() != 0 {
        return Err(invalid(&key, "has port 0; use the port at which others reach this node"));
    }
    Ok(())
}

pub(super) fn split_host_port(text: &str) -> Option<(&str, u16)> {
    let (host, port) = text.rsplit_once(':')?;
    let bare_v6 = host.contains(':') && !(host.starts_with('[') && host.ends_with(']'));
    let spaced = host.chars().any(|c| c.is_whitespace() || c.is_control() || c == '/');
    if host.is_empty() || bare_v6 || spaced {
        return None;
    }
    Some((host, port.parse().ok()?))
}

// Rules for every listener: its certificate must be complete, and no unencrypted data leaves the machine unless the
// operator allows it.

/// The TLS files of one listener; an empty path means no file.
pub(super) struct TlsPaths<'a> {
    pub(super) table: &'static str,
    pub(super) certificate: &'a Path,
    pub(super) key: &'a Path,
    pub(super) ca: &'a Path,
}

impl TlsPaths<'_> {
    /// Checks that the certificate and its key are both set or both missing, and that CAs come only with them.
    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        let given = |path: &Path| !path.as_os_str().is_empty();
        let missing = match (given(self.certificate), given(self.key), given(self.ca)) {
            (true, true, _) | (false, false, false) => return Ok(()),
            (true, false, _) => ("tls_key", "is missing; a certificate needs its private key"),
            (false, true, _) | (false, false, true) => {
                ("tls_certificate", "is missing; set it to the file of the certificate")
            }
        };
        Err(invalid(&format!("{}.{}", self.table, missing.0), missing.1))
    }

    /// The files, if there are any.
    pub(super) fn chosen(&self) -> Option<TlsFiles> {
        let some = |path: &Path| (!path.as_os_str().is_empty()).then(|| path.to_owned());
        Some(TlsFiles { certificate: some(self.certificate)?, key: some(self.key)?, ca: some(self.ca) })
    }
}

/// Refuses a listener that other machines can reach without TLS, unless that is allowed.
pub(super) fn check_exposure(
    table: &str,
    key: &str,
    listen: SocketAddr,
    has_tls: bool,
    plaintext: bool,
) -> Result<(), ConfigError> {
    if has_tls || plaintext || listen.ip().is_loopback() {
        return Ok(());
    }
    let problem = format!(
        "is {listen}, which other machines can reach without TLS: set {table}.tls_certificate and {table}.tls_key, or \
         {table}.plaintext = true to let others on the network read everything"
    );
    Err(invalid(key, problem))
}
