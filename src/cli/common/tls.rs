//! Which servers the command line trusts, and how it identifies itself: the flags for TLS, and their files.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use quorate_client::internal::TlsSource;
pub use quorate_client::internal::{HTTP, HTTPS};
use quorate_io::ClientTls;
pub use quorate_io::GrpcEndpoint;

use crate::failure::Failure;

/// How nodes, and this command, prove their identity.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct TlsArgs {
    /// CA certificates to trust for nodes, in PEM; uses TLS unless the endpoint begins with http:// [default: the
    /// system's, for https://]
    #[arg(long, global = true, env = "QUORATE_CA", value_name = "FILE", help_heading = "Connection")]
    ca: Option<PathBuf>,
    /// Client certificate, for nodes that require one (mTLS), in PEM
    #[arg(
        long,
        global = true,
        env = "QUORATE_CERTIFICATE",
        value_name = "FILE",
        requires = "certificate_key",
        help_heading = "Connection"
    )]
    certificate: Option<PathBuf>,
    /// Private key of that certificate, in PEM
    #[arg(
        long,
        global = true,
        env = "QUORATE_CERTIFICATE_KEY",
        value_name = "FILE",
        requires = "certificate",
        help_heading = "Connection"
    )]
    certificate_key: Option<PathBuf>,
    /// Shared by all connections of a command, so that later ones fall back on the same last good files.
    #[arg(skip)]
    loaded: Arc<OnceLock<ClientTls>>,
}

impl TlsArgs {
    /// Creates the same from flags with other names.
    pub fn new(ca: Option<PathBuf>, certificate: Option<PathBuf>, certificate_key: Option<PathBuf>) -> Self {
        Self { ca, certificate, certificate_key, loaded: Arc::default() }
    }

    /// Prepares a connection to `endpoint`, which is `HOST:PORT`, `https://HOST:PORT` or `http://HOST:PORT`. `has_key`
    /// says whether a key is sent there.
    pub fn endpoint(&self, endpoint: &str, has_key: bool) -> Result<GrpcEndpoint, Failure> {
        quorate_client::internal::endpoint(endpoint, has_key, self.ca.is_some(), || self.load().map(TlsSource::Files))
    }

    fn load(&self) -> Result<ClientTls, Failure> {
        if let Some(loaded) = self.loaded.get() {
            return Ok(loaded.clone());
        }
        let identity = self.certificate.as_deref().zip(self.certificate_key.as_deref());
        let tls =
            ClientTls::from_files(self.ca.as_deref(), identity).map_err(|error| Failure::usage(error.to_string()))?;
        Ok(self.loaded.get_or_init(|| tls).clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unusable_tls_files_are_reported_before_connecting() {
        const CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        let directory = tempfile::tempdir().expect("a directory");
        let file = |name: &str, text: &str| {
            let path = directory.path().join(name);
            std::fs::write(&path, text).expect("writable");
            path
        };
        for text in ["", "definition user {}", &CERTIFICATE.replace("CERTIFICATE", "PRIVATE KEY")] {
            let trust = TlsArgs::new(Some(file("ca.pem", text)), None, None);
            let failure = trust.endpoint("https://a:1", true).expect_err("no CA");
            assert!(failure.message().ends_with("ca.pem contains no certificate in PEM"), "{failure:?}");
        }
        let damaged =
            TlsArgs::new(Some(file("ca.pem", CERTIFICATE)), None, None).load().expect_err("the block has no CA");
        assert!(damaged.message().contains("ca.pem is damaged"), "{damaged:?}");
    }

    #[tokio::test]
    async fn a_key_goes_to_another_machine_in_the_clear_only_where_that_is_written_out() {
        for (endpoint, has_key, is_sent) in [
            ("127.0.0.1:1", true, true),
            ("127.8.9.1:1", true, true),
            ("[::1]:1", true, true),
            ("localhost:1", true, true),
            ("10.0.0.1:1", true, false),
            ("node-1.internal:1", true, false),
            ("127.0.0.1.example.com:1", true, false),
            ("localhost.example.com:1", true, false),
            ("[::]:1", true, false),
            ("10.0.0.1:1", false, true),
            ("http://10.0.0.1:1", true, true),
            ("https://10.0.0.1:1", true, true),
        ] {
            let made = TlsArgs::default().endpoint(endpoint, has_key);
            assert_eq!(made.is_ok(), is_sent, "{endpoint} {has_key}: {made:?}");
            if let Err(failure) = made {
                assert!(failure.message().contains(&format!("http://{endpoint}")), "{failure:?}");
            }
        }
    }
}
