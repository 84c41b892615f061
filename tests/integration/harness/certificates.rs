//! A certificate authority that issues TLS certificates for tests.

use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};

const HOUR: Duration = Duration::from_secs(3600);

/// A CA that signs certificates.
pub(crate) struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    pub(crate) fn new() -> Self {
        let mut params = CertificateParams::new(Vec::<String>::new()).expect("no names");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key");
        Self(CertifiedIssuer::self_signed(params, key).expect("a CA"))
    }

    /// Its own certificate.
    pub(crate) fn pem(&self) -> String {
        self.0.pem()
    }

    /// A certificate for this machine in `name.pem`, its key in `name.key`.
    pub(crate) fn issue(&self, directory: &Path, name: &str) {
        self.issue_until(directory, name, SystemTime::now() + 1000 * HOUR);
    }

    /// Issues a certificate that expires at `until`.
    pub(crate) fn issue_until(&self, directory: &Path, name: &str, until: SystemTime) {
        self.issue_between(directory, name, until - 2000 * HOUR, until);
    }

    pub(crate) fn issue_between(&self, directory: &Path, name: &str, from: SystemTime, until: SystemTime) {
        let names = vec!["localhost".to_owned(), "127.0.0.1".to_owned()];
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::new(names).expect("good names");
        (params.not_before, params.not_after) = (from.into(), until.into());
        let certificate = params.signed_by(&key, &self.0).expect("signed");
        fs::write(directory.join(format!("{name}.pem")), certificate.pem()).expect("writable");
        fs::write(directory.join(format!("{name}.key")), key.serialize_pem()).expect("writable");
    }
}
