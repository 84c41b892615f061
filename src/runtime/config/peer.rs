//! The section `[peer]` of a node's configuration: how the nodes of a cluster reach each other.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use super::listener_rules::{TlsPaths, check_addresses, check_exposure, parse_listen};
use super::section::section;
use super::{ConfigError, invalid};
use crate::security::TlsFiles;

section! {
    /// Where this node listens for the other nodes, and how they reach it. Without TLS, keep this address inside a
    /// trusted network.
    #[derive(Debug)]
    PeerSection, PeerOverrides, "peer" {
        /// Address that this node listens on for other nodes (port 0: any free port) [default: 127.0.0.1:50151]
        #[arg(value_name = "HOST:PORT", value_parser = parse_listen)]
        listen: SocketAddr = SocketAddr::from((Ipv4Addr::LOCALHOST, 50151)), "peer-listen", "QUORATE_PEER_LISTEN";
        /// Address at which other nodes reach this node [default: the address that it listens on]
        #[arg(value_name = "HOST:PORT")]
        advertise: String = listen.to_string(), "peer-advertise", "QUORATE_PEER_ADVERTISE";
        /// Certificate for connections between nodes, in PEM; without it, no TLS
        #[arg(value_name = "FILE")]
        tls_certificate: PathBuf = PathBuf::new(), "peer-tls-certificate", "QUORATE_PEER_TLS_CERTIFICATE";
        /// Private key of that certificate, in PEM
        #[arg(value_name = "FILE")]
        tls_key: PathBuf = PathBuf::new(), "peer-tls-key", "QUORATE_PEER_TLS_KEY";
        /// CA certificates for mTLS between nodes, in PEM; whoever has a certificate from one of these CAs is accepted as a
        /// node
        #[arg(value_name = "FILE")]
        tls_ca: PathBuf = PathBuf::new(), "peer-tls-ca", "QUORATE_PEER_TLS_CA";
        /// Allow unencrypted connections from nodes on other machines, or of other Unix users; whoever reaches this port then
        /// controls the cluster [default: false]
        #[arg(value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
        plaintext: bool = false, "peer-plaintext", "QUORATE_PEER_PLAINTEXT";
    }
}

impl PeerSection {
    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        check_addresses("peer", self.listen, &self.advertise)?;
        self.files().validate()?;
        if let Some(TlsFiles { ca: None, .. }) = self.tls() {
            let problem = "is missing; without CAs, a node cannot verify other nodes";
            return Err(invalid("peer.tls_ca", problem));
        }
        check_exposure("peer", "peer.listen", self.listen, self.tls().is_some(), self.plaintext)
    }

    /// Whether only processes of the node's own Unix user are accepted as nodes, since nothing else authenticates them.
    pub fn requires_same_user(&self) -> bool {
        self.tls().is_none() && !self.plaintext
    }

    /// The TLS files for connections between nodes; `None` for no TLS.
    pub fn tls(&self) -> Option<TlsFiles> {
        self.files().chosen()
    }

    fn files(&self) -> TlsPaths<'_> {
        TlsPaths { table: "peer", certificate: &self.tls_certificate, key: &self.tls_key, ca: &self.tls_ca }
    }
}
