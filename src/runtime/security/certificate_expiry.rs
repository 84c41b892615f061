//! Checks a node's TLS certificates: when they expire, and whether clients or other nodes will refuse them. Pure
//! functions; the caller passes the time.

use std::sync::Arc;
use std::time::Duration;

use rustls::crypto::ring;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::{CertificateError, RootCertStore};

/// The earliest warning before a certificate's expiry: whoever renews certificates has a working day in between.
const MAX_EXPIRY_WARNING: Duration = Duration::from_secs(7 * 24 * 3600);

/// A time after the expiry of any certificate: its year has four digits (RFC 5280, section 4.1.2.5).
const DISTANT_FUTURE: Duration = Duration::from_secs(9_000 * 366 * 24 * 3600);

/// The reason why others may refuse a certificate in force. It stays in force regardless, because a clock may be wrong.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CertificateProblem {
    #[error("has expired, so nobody accepts it any more")]
    Expired,
    #[error("is not valid yet: check the clocks of this machine and of the one that issued it")]
    NotYetValid,
    #[error("expires soon: renew it")]
    ExpiresSoon,
    /// Others that trust the same CAs as this node refuse it.
    #[error("will not be accepted by other nodes that trust the same CAs as this one: {0}")]
    Unaccepted(String),
}

/// The validity period of a certificate, as times since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    pub not_before: Duration,
    pub not_after: Duration,
}

impl Validity {
    /// Whether less than a fifth of the lifetime is left at `now`, and less than a week. Automatic renewal usually begins when
    /// a half or a third is left.
    pub fn is_ending(self, now: Duration) -> bool {
        let lifetime = self.not_after.saturating_sub(self.not_before);
        self.not_after.saturating_sub(now) <= (lifetime / 5).min(MAX_EXPIRY_WARNING)
    }

    /// `None` for a certificate that is unusable for TLS.
    fn of(certificate: &CertificateDer<'static>) -> Option<Self> {
        let alone = std::slice::from_ref(certificate);
        // Outside of the period, the verifier reports that before any other problem.
        let at = |time| refusal(alone, alone, UnixTime::since_unix_epoch(time));
        let CertificateError::ExpiredContext { not_after, .. } = at(DISTANT_FUTURE)? else { return None };
        let not_before = match at(Duration::ZERO) {
            Some(CertificateError::NotValidYetContext { not_before, .. }) => not_before.as_secs(),
            _ => 0,
        };
        Some(Self { not_before: Duration::from_secs(not_before), not_after: Duration::from_secs(not_after.as_secs()) })
    }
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

/// The reason to refuse `chain` at `now` for others that trust `trusted`. Without `trusted`, only the validity period
/// is checked.
pub(super) fn problem(
    chain: &[CertificateDer<'static>],
    trusted: Option<&[CertificateDer<'static>]>,
    now: UnixTime,
) -> Option<CertificateProblem> {
    // The verifier checks the time before anything else.
    let roots = trusted.or(chain.get(..1))?;
    match refusal(chain, roots, now) {
        Some(CertificateError::Expired | CertificateError::ExpiredContext { .. }) => Some(CertificateProblem::Expired),
        Some(CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. }) => {
            Some(CertificateProblem::NotYetValid)
        }
        Some(other) if trusted.is_some() => Some(CertificateProblem::Unaccepted(other.to_string())),
        _ => {
            let now = Duration::from_secs(now.as_secs());
            let is_ending = chain.iter().filter_map(Validity::of).any(|validity| validity.is_ending(now));
            is_ending.then_some(CertificateProblem::ExpiresSoon)
        }
    }
}

/// The validity of the certificate that expires first. Certificates that are unusable for TLS are ignored.
pub(super) fn first_expiry(certificates: &[CertificateDer<'static>]) -> Option<Validity> {
    certificates.iter().filter_map(Validity::of).min_by_key(|validity| validity.not_after)
}

/// The reason why a server that trusts `trusted` refuses `chain` from a client at that time, if it does.
fn refusal(
    chain: &[CertificateDer<'static>],
    trusted: &[CertificateDer<'static>],
    time: UnixTime,
) -> Option<CertificateError> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(trusted.iter().cloned());
    let provider = Arc::new(ring::default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build().ok()?;
    let (own, others) = chain.split_first()?;
    match verifier.verify_client_cert(own, others, time) {
        Err(rustls::Error::InvalidCertificate(why)) => Some(why),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::time::{SystemTime, UNIX_EPOCH};

    use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};

    use super::*;

    fn params(until: Duration, authority: bool) -> CertificateParams {
        let mut params = CertificateParams::new(vec!["localhost".to_owned()]).expect("a name");
        params.not_before = UNIX_EPOCH.into();
        params.not_after = (UNIX_EPOCH + until).into();
        if authority {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        }
        params
    }

    fn key() -> KeyPair {
        KeyPair::generate().expect("a key")
    }

    #[test]
    fn a_certificate_is_near_expiry_within_both_its_last_fifth_and_its_last_week() {
        let hours = |count: u32| Duration::from_secs(3600) * count;
        for (lifetime, left, is_ending) in [
            (5, 5, false),
            (5, 2, false),
            (5, 1, true),
            (72, 15, false),
            (72, 14, true),
            (8760, 169, false),
            (8760, 167, true),
        ] {
            let (not_before, not_after) = (hours(100), hours(100 + lifetime));
            let mut params = params(not_after, false);
            params.not_before = (UNIX_EPOCH + not_before).into();
            let validity = Validity::of(params.self_signed(&key()).expect("a certificate").der()).expect("usable");
            assert_eq!(validity, Validity { not_before, not_after });
            assert_eq!(validity.is_ending(not_after - hours(left)), is_ending, "{left} of {lifetime} hours");
        }
    }

    #[test]
    fn a_chain_expires_with_its_earliest_certificate() {
        let day = Duration::from_secs(24 * 3600);
        let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970");
        let at = |days: u32| Duration::from_secs(now.as_secs()) + day * days;
        let root_key = key();
        let root = params(at(900), true).self_signed(&root_key).expect("a CA");
        let issuer = Issuer::new(params(at(900), true), root_key);
        let between_key = key();
        let until = at(20);
        let between = params(until, true).signed_by(&between_key, &issuer).expect("a CA below it");
        let leaf = |until| {
            let own = key();
            let issuer =
                Issuer::new(params(at(20), true), KeyPair::from_pem(&between_key.serialize_pem()).expect("a key"));
            params(until, false).signed_by(&own, &issuer).expect("a certificate").der().clone()
        };
        let expiry = |chain: &[CertificateDer<'static>]| first_expiry(chain).map(|validity| validity.not_after);
        assert_eq!(expiry(&[leaf(at(3)), between.der().clone()]), Some(at(3)));
        assert_eq!(expiry(&[leaf(at(30)), between.der().clone()]), Some(at(20)), "what it hangs on ends before it");
        assert_eq!(expiry(&[root.der().clone(), between.der().clone()]), Some(at(20)));
        assert_eq!(expiry(&[leaf(day)]), Some(day), "one that is over has ended when it did");
        // 9999-12-31T23:59:59Z means no known expiry (RFC 5280, section 4.1.2.5).
        let never = Duration::from_secs(253_402_300_799);
        assert_eq!(expiry(&[leaf(never)]), Some(never));
        assert_eq!(expiry(&[]), None);
        assert_eq!(expiry(&[CertificateDer::from(b"none".to_vec())]), None);
    }
}
