//! Loads and reloads a node's TLS certificates: wraps a [`Certificate`] for one protocol, and adds its expiry.

use std::sync::Arc;

use quorate_audit::Credential;
use quorate_io::{Certificate, CertificateProblem, Pem, Role, TlsError, TlsFiles, Validity, first_expiry};

/// The protocol of a connection, negotiated with ALPN (RFC 7301).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    Http2,
    Http1,
}

/// The certificates of a listener that expire first; `None` if there is no such certificate, or its expiry is unknown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CertificateExpiry {
    /// In the presented chain: the certificate and those between it and its CA.
    pub own: Option<Validity>,
    /// Among those between, which a short-lived certificate would hide until its last hours.
    pub intermediate: Option<Validity>,
    pub authority: Option<Validity>,
}

/// The certificate that a node presents, and the CAs that it trusts, on one kind of connection.
#[derive(Debug)]
pub struct Tls {
    pub(super) certificate: Arc<Certificate>,
}

impl Tls {
    /// Reads and validates `files`.
    pub fn load(files: TlsFiles, protocol: Protocol, role: Role) -> Result<Self, TlsError> {
        let protocols = match protocol {
            Protocol::Http2 => &["h2"],
            Protocol::Http1 => &["http/1.1"],
        };
        Ok(Self { certificate: Arc::new(Certificate::load_as(role, files, protocols)?) })
    }

    /// Reads the files again, and returns whether they changed. An error names a file that was not adopted.
    pub fn reload(&self) -> Result<bool, TlsError> {
        self.certificate.reload()
    }

    /// See [`Certificate::reload_after`].
    pub fn reload_after(&self, other: &Self) -> Result<bool, TlsError> {
        self.certificate.reload_after(&other.certificate)
    }

    /// The files' contents for outgoing connections. After a change of the files, this is another `Arc`.
    pub fn pem(&self) -> Arc<Pem> {
        Arc::clone(&self.certificate.current().pem)
    }

    /// The reasons why others may refuse the certificate in force.
    pub fn problems(&self) -> Vec<CertificateProblem> {
        self.certificate.problems()
    }

    /// The expiry of the certificates in force.
    pub fn expiry(&self) -> CertificateExpiry {
        let current = self.certificate.current();
        let authority = current.authorities.as_deref().and_then(first_expiry);
        let intermediate = current.chain.get(1..).and_then(first_expiry);
        CertificateExpiry { own: first_expiry(&current.chain), intermediate, authority }
    }

    /// The certificates in force, for the audit log.
    pub fn credential(&self, listener: &str) -> Credential {
        super::certificate_credential(listener, &self.certificate)
    }

    pub fn files(&self) -> &TlsFiles {
        self.certificate.files()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::Duration;

    use super::*;

    struct Directory(tempfile::TempDir);

    impl Directory {
        fn new() -> Self {
            Self(tempfile::tempdir().expect("a directory"))
        }

        /// Creates a self-signed certificate and its key, in `name.pem` and `name.key`.
        fn issue(&self, name: &str) -> TlsFiles {
            let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).expect("a certificate");
            let files = TlsFiles {
                certificate: self.0.path().join(format!("{name}.pem")),
                key: self.0.path().join(format!("{name}.key")),
                ca: None,
            };
            fs::write(&files.certificate, made.cert.pem()).expect("writable");
            fs::write(&files.key, made.signing_key.serialize_pem()).expect("writable");
            files
        }
    }

    #[test]
    fn an_unusable_tls_file_is_named() {
        let directory = Directory::new();
        let one = directory.issue("one");
        let other = directory.issue("other");
        let absent = directory.0.path().join("absent.pem");
        let empty = directory.0.path().join("empty.pem");
        fs::write(&empty, "nothing here").expect("writable");
        let cases = [
            (TlsFiles { certificate: absent, ..one.clone() }, "cannot read"),
            (TlsFiles { certificate: empty.clone(), ..one.clone() }, "contains no certificate"),
            (TlsFiles { key: empty.clone(), ..one.clone() }, "contains no private key"),
            (TlsFiles { key: one.certificate.clone(), ..one.clone() }, "contains no private key"),
            (
                TlsFiles { key: other.key.clone(), ..one.clone() },
                "cannot be used: the private key does not belong to it",
            ),
            (TlsFiles { ca: Some(empty), ..one.clone() }, "contains no certificate"),
        ];
        for (files, words) in cases {
            let error = Tls::load(files, Protocol::Http2, Role::Server(None)).expect_err(words).to_string();
            assert!(error.contains(words), "{error}");
        }
        Tls::load(TlsFiles { ca: Some(other.certificate), ..one }, Protocol::Http2, Role::Server(None))
            .expect("all is there");
    }

    #[test]
    fn reload_applies_changed_certificates_and_refuses_invalid_ones() {
        let directory = Directory::new();
        let files = directory.issue("node");
        let tls = Tls::load(files.clone(), Protocol::Http1, Role::Server(None)).expect("good files");
        let first = tls.pem();
        let server_config = || Arc::clone(&tls.certificate.current().server_config);
        let server = server_config();
        assert!(!tls.reload().expect("unchanged") && Arc::ptr_eq(&first, &tls.pem()));
        fs::write(&files.certificate, "half a cert").expect("writable");
        tls.reload().expect_err("the certificate is damaged");
        assert!(Arc::ptr_eq(&first, &tls.pem()) && Arc::ptr_eq(&server, &server_config()), "what was good stays");
        directory.issue("node");
        assert!(tls.reload().expect("good files again"));
        assert_ne!(tls.pem(), first);
        assert!(!Arc::ptr_eq(&server, &server_config()), "it is presented to whoever connects");
    }

    #[test]
    fn a_certificate_that_others_will_refuse_is_noticed() {
        let directory = Directory::new();
        let hour = Duration::from_secs(3600);
        let now = std::time::SystemTime::now();
        let authority = {
            let mut params = rcgen::CertificateParams::default();
            params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
            let key = rcgen::KeyPair::generate().expect("a key");
            let certificate = params.self_signed(&key).expect("a CA");
            fs::write(directory.0.path().join("ca.pem"), certificate.pem()).expect("writable");
            rcgen::Issuer::new(params, key)
        };
        let issue = |from: std::time::SystemTime, until: std::time::SystemTime| {
            let mut params = rcgen::CertificateParams::new(vec!["localhost".to_owned()]).expect("a name");
            params.not_before = from.into();
            params.not_after = until.into();
            let key = rcgen::KeyPair::generate().expect("a key");
            let certificate = params.signed_by(&key, &authority).expect("a certificate");
            let file = |name: &str| directory.0.path().join(name);
            fs::write(file("node.pem"), certificate.pem()).expect("writable");
            fs::write(file("node.key"), key.serialize_pem()).expect("writable");
            TlsFiles { certificate: file("node.pem"), key: file("node.key"), ca: Some(file("ca.pem")) }
        };
        for (from, until, expected) in [
            (now - hour, now + hour * 48, None),
            (now - hour, now + hour, None),
            (now - hour * 9, now + hour, Some(CertificateProblem::ExpiresSoon)),
            (now - hour * 2, now - hour, Some(CertificateProblem::Expired)),
            (now + hour, now + hour * 48, Some(CertificateProblem::NotYetValid)),
        ] {
            let tls = Tls::load(issue(from, until), Protocol::Http2, Role::Peer(None)).expect("good files");
            assert_eq!(tls.problems(), expected.as_slice());
            let public = TlsFiles { ca: None, ..tls.files().clone() };
            let public = Tls::load(public, Protocol::Http2, Role::Server(None)).expect("good files");
            assert_eq!(public.problems(), expected.as_slice(), "to clients");
        }
        let stranger =
            TlsFiles { ca: Some(directory.issue("other").certificate), ..issue(now - hour, now + hour * 48) };
        let problems = |role| Tls::load(stranger.clone(), Protocol::Http2, role).expect("each file is good").problems();
        let among_nodes = problems(Role::Peer(None));
        assert!(matches!(among_nodes[..], [CertificateProblem::Unaccepted(_)]), "{among_nodes:?}");
        assert_eq!(problems(Role::Server(None)), [], "those who speak to it may trust others");
    }

    #[test]
    fn no_key_appears_in_debug_output() {
        let directory = Directory::new();
        let tls = Tls::load(directory.issue("node"), Protocol::Http2, Role::Server(None)).expect("good files");
        let shown = format!("{:?}", tls.pem());
        assert!(shown.contains("redacted") && !shown.contains("PRIVATE"), "{shown}");
    }
}
