//! The section `[client]` of a node's configuration: the listener of the public API, and the authentication of its
//! clients.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use super::listener_rules::{TlsPaths, check_addresses, check_exposure, parse_listen};
use super::section::section;
use super::{ConfigError, ValueError, invalid};
use crate::security::TlsFiles;

section! {
    /// Where the public API listens, how others reach it, and the keys that it accepts.
    ClientSection, ClientOverrides, "client" {
        /// Address that the public API listens on (port 0: any free port) [default: 127.0.0.1:50051]
        #[arg(value_name = "HOST:PORT", value_parser = parse_listen)]
        listen: SocketAddr = SocketAddr::from((Ipv4Addr::LOCALHOST, 50051)), "client-listen", "QUORATE_CLIENT_LISTEN";
        /// Address at which clients reach this node [default: the address that it listens on]
        #[arg(value_name = "HOST:PORT")]
        advertise: String = listen.to_string(), "client-advertise", "QUORATE_CLIENT_ADVERTISE";
        /// API key that clients must present; repeat the flag for several; at least one is needed
        #[serde(skip_serializing)]
        #[arg(value_name = "KEY", value_delimiter = ',')]
        keys: Vec<String> = Vec::new(), "key", "QUORATE_KEYS";
        /// File with the hashes of further keys, and their scopes; reloaded when it changes
        #[arg(value_name = "FILE")]
        key_file: PathBuf = PathBuf::new(), "key-file", "QUORATE_KEY_FILE";
        /// Certificate of the public API, the JSON gateway and the console, in PEM; without it, no TLS
        #[arg(value_name = "FILE")]
        tls_certificate: PathBuf = PathBuf::new(), "client-tls-certificate", "QUORATE_CLIENT_TLS_CERTIFICATE";
        /// Private key of that certificate, in PEM
        #[arg(value_name = "FILE")]
        tls_key: PathBuf = PathBuf::new(), "client-tls-key", "QUORATE_CLIENT_TLS_KEY";
        /// CA certificates for mTLS, in PEM; if set, every client needs a certificate from one of these CAs
        #[arg(value_name = "FILE")]
        tls_ca: PathBuf = PathBuf::new(), "client-tls-ca", "QUORATE_CLIENT_TLS_CA";
        /// Allow unencrypted connections from clients on other machines; others on the network can then read keys and answers
        /// [default: false]
        #[arg(value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
        plaintext: bool = false, "client-plaintext", "QUORATE_CLIENT_PLAINTEXT";
        /// Time, in milliseconds, for which a stopping node reports "not ready" and still serves, so that load balancers can
        /// react [default: 0]
        #[arg(value_name = "MS")]
        shutdown_delay_ms: u64 = 0, "client-shutdown-delay-ms", "QUORATE_CLIENT_SHUTDOWN_DELAY_MS";
    }
}

impl ClientSection {
    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        check_addresses("client", self.listen, &self.advertise)?;
        self.files().validate()?;
        if self.keys.is_empty() && self.key_file().is_none() {
            return Err(invalid(
                "client.keys",
                "is empty; give the node at least one key, by --key, QUORATE_KEYS, the file or client.key_file",
            ));
        }
        match self.keys.iter().find_map(|key| parse_key(key).err()) {
            Some(problem) => Err(invalid("client.keys", format!("contains an invalid key; {problem}"))),
            None => Ok(()),
        }
    }
}

/// Checks a key that clients will present. The error does not contain it.
pub fn parse_key(key: &str) -> Result<String, ValueError> {
    // A key travels in an HTTP header, which loses spaces at its ends, and a comma divides keys in QUORATE_KEYS.
    let is_fitting = |byte: u8| (b' '..=b'~').contains(&byte) && byte != b',';
    if key.is_empty() || key.trim() != key || !key.bytes().all(is_fitting) {
        const FORM: &str = "a key consists of ASCII characters, without commas and without spaces at its ends";
        return Err(ValueError(FORM.to_owned()));
    }
    Ok(key.to_owned())
}

impl ClientSection {
    /// The file with further keys.
    pub fn key_file(&self) -> Option<PathBuf> {
        (!self.key_file.as_os_str().is_empty()).then(|| self.key_file.clone())
    }

    /// The TLS files for connections of clients; `None` for no TLS.
    pub fn tls(&self) -> Option<TlsFiles> {
        self.files().chosen()
    }

    /// Refuses a listener that clients on other machines could use without TLS, unless that is allowed.
    pub(super) fn check_exposure(&self, key: &str, listen: SocketAddr) -> Result<(), ConfigError> {
        check_exposure("client", key, listen, self.tls().is_some(), self.plaintext)
    }

    fn files(&self) -> TlsPaths<'_> {
        TlsPaths { table: "client", certificate: &self.tls_certificate, key: &self.tls_key, ca: &self.tls_ca }
    }
}

/// Keys never reach a log.
impl fmt::Debug for ClientSection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientSection")
            .field("listen", &self.listen)
            .field("advertise", &self.advertise)
            .field("keys", &format_args!("{} redacted", self.keys.len()))
            .field("key_file", &self.key_file)
            .field("tls_certificate", &self.tls_certificate)
            .field("tls_key", &self.tls_key)
            .field("tls_ca", &self.tls_ca)
            .field("plaintext", &self.plaintext)
            .field("shutdown_delay_ms", &self.shutdown_delay_ms)
            .finish()
    }
}
