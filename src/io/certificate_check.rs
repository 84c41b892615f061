//! Checks a certificate before others see it: its dates, usages, names and CA, and whether it may replace the one in force.
//! The caller passes the time, since 1970.

use std::mem::discriminant;
use std::time::Duration;

use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, RootCertStore};
use webpki::{EndEntityCert, Error, KeyUsage};

use crate::certificate_fields::CertificateFields;
use crate::crypto_provider;

/// The earliest warning before a certificate's expiry: whoever renews certificates has a working day in between.
const MAX_EXPIRY_WARNING: Duration = Duration::from_secs(7 * 24 * 3600);

const MARKED_AS_CA: &str = "the certificate is marked as a CA, as self-signed ones are by default; create it with \
    `openssl req -x509 -addext basicConstraints=critical,CA:FALSE …`, or with deploy/make-certificates";
const UNSUPPORTED_SIGNATURE: &str = "the certificate's signature algorithm is not supported, such as SHA-1, or ECDSA with \
    P-521 or SHA-512; sign it with `openssl x509 -req -sha256 …` and a CA that has RSA, P-256, P-384 or Ed25519";
const OLD_VERSION: &str =
    "the certificate is not of X.509 version 3; sign it with `openssl x509 -req -extfile FILE …` and a subjectAltName";

/// Who presents a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Role {
    /// A listener for clients, with the host that it advertises. Clients may use other names, and any CA.
    Server(Option<String>),
    /// A node among nodes, with the host that it advertises. It is both server and client, and all trust the same CAs.
    Peer(Option<String>),
    Client,
}

/// Why others may refuse a certificate.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CertificateProblem {
    #[error("has expired, so nobody accepts it any more")]
    Expired,
    #[error("is not valid yet: check the clocks of this machine and of the one that issued it")]
    NotYetValid,
    #[error("expires soon: renew it")]
    ExpiresSoon,
    #[error("lacks {0} in its extendedKeyUsage, so the other side refuses it")]
    LacksUsage(&'static str),
    #[error("lacks the advertised name {0} in its subjectAltName, so whoever connects to that name refuses it")]
    LacksName(String),
    #[error("will not be accepted by other nodes that trust the same CAs as this one: {0}")]
    Unaccepted(String),
    /// Other TLS libraries may accept it.
    #[error("will not be accepted by Quorate's own processes: {0}")]
    Unsupported(&'static str),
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

    /// `None` for a malformed certificate.
    pub(crate) fn of(certificate: &CertificateDer<'static>) -> Option<Self> {
        CertificateFields::parse(certificate).ok().map(|fields| fields.validity)
    }
}

/// The time since 1970, by the clock that handshakes use.
pub(crate) fn handshake_time() -> Duration {
    Duration::from_secs(UnixTime::now().as_secs())
}

/// The validity of the certificate that expires first. Malformed certificates are ignored.
pub fn first_expiry(certificates: &[CertificateDer<'static>]) -> Option<Validity> {
    certificates.iter().filter_map(Validity::of).min_by_key(|validity| validity.not_after)
}

/// Verifies `chain` as a handshake at `time` would, except for the name.
pub(crate) fn verify(
    chain: &[CertificateDer<'static>],
    roots: Option<&RootCertStore>,
    usage: KeyUsage,
    time: Duration,
) -> Result<(), Error> {
    let (own, others) = chain.split_first().ok_or(Error::BadDer)?;
    let algorithms = crypto_provider().signature_verification_algorithms.all;
    let roots = roots.map_or(&[][..], |store| &store.roots);
    let own = EndEntityCert::try_from(own)?;
    own.verify_for_usage(algorithms, roots, others, UnixTime::since_unix_epoch(time), usage, None, None).map(drop)
}

/// The cause and the remedy of an error that the library describes only by a code.
pub(crate) fn explain(error: &rustls::Error) -> Option<&'static str> {
    let rustls::Error::InvalidCertificate(error) = error else { return None };
    match error {
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => Some(UNSUPPORTED_SIGNATURE),
        CertificateError::Other(other) => explain_code(other.0.downcast_ref()?),
        _ => None,
    }
}

fn explain_code(error: &Error) -> Option<&'static str> {
    match error {
        Error::CaUsedAsEndEntity => Some(MARKED_AS_CA),
        Error::UnsupportedCertVersion => Some(OLD_VERSION),
        Error::UnsupportedSignatureAlgorithmContext(_) | Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            Some(UNSUPPORTED_SIGNATURE)
        }
        _ => None,
    }
}

/// A chain that is not empty, and the CAs that its owner trusts.
pub(crate) type Presented<'a> = (&'a [CertificateDer<'static>], Option<&'a RootCertStore>);

impl Role {
    /// All reasons why others may refuse a chain at `now`.
    pub(crate) fn problems(&self, (chain, roots): Presented<'_>, now: Duration) -> Vec<CertificateProblem> {
        use CertificateProblem as Problem;
        let (server, client) = (("serverAuth", KeyUsage::server_auth()), ("clientAuth", KeyUsage::client_auth()));
        let (usages, host, roots) = match self {
            Self::Server(host) => (vec![server], host.as_ref(), None),
            Self::Peer(host) => (vec![server, client], host.as_ref(), roots),
            Self::Client => (vec![client], None, None),
        };
        // Without CAs, nobody knows which intermediate certificates are needed.
        let verified = if roots.is_some() { chain } else { &chain[..1] };
        // Wrong dates would hide all other problems.
        let valid_time = Validity::of(&chain[0]).map_or(now, |own| now.max(own.not_before).min(own.not_after));
        let mut problems =
            Vec::from_iter((roots.is_none() && has_expired_issuer(chain, now)).then_some(Problem::Expired));
        for (time, &(name, usage)) in
            [now, valid_time].into_iter().flat_map(|time| usages.iter().map(move |it| (time, it)))
        {
            let problem = match verify(verified, roots, usage, time) {
                Ok(()) => continue,
                Err(Error::CertExpired { .. } | Error::InvalidCertValidity) => Problem::Expired,
                Err(Error::CertNotValidYet { .. }) => Problem::NotYetValid,
                Err(Error::RequiredEkuNotFoundContext(_)) => Problem::LacksUsage(name),
                Err(error) => match (explain_code(&error), roots) {
                    (None, None) => continue,
                    (Some(why), None) => Problem::Unsupported(why),
                    (Some(why), Some(_)) => Problem::Unaccepted(why.to_owned()),
                    (None, Some(_)) => {
                        Problem::Unaccepted(format!("no valid chain leads to a CA in peer.tls_ca ({error})"))
                    }
                },
            };
            if !problems.contains(&problem) {
                problems.push(problem);
            }
        }
        problems.extend(host.filter(|host| !has_name(&chain[0], host)).cloned().map(Problem::LacksName));
        if chain.iter().filter_map(Validity::of).any(|it| it.is_ending(now)) && !problems.contains(&Problem::Expired) {
            problems.push(Problem::ExpiresSoon);
        }
        problems
    }

    /// Why `new` must not replace `old`. A problem that both have is no reason: the deployment may work in spite of it.
    pub(crate) fn objection(
        &self,
        old: Presented<'_>,
        new: Presented<'_>,
        now: Duration,
    ) -> Option<CertificateProblem> {
        use CertificateProblem as Problem;
        let known = self.problems(old, now);
        let is_peer = matches!(self, Self::Peer(_));
        // Only a node has something to lose by now: with its certificate, it would give up its open connections.
        if !is_peer && known.contains(&Problem::Expired) {
            return None;
        }
        let is_fatal = |problem: &Problem| *problem != Problem::ExpiresSoon;
        let is_new = |problem: &Problem| known.iter().all(|known| discriminant(known) != discriminant(problem));
        self.problems(new, now).into_iter().filter(is_fatal).find(is_new)
    }
}

/// Whether `chain` has the intermediate CA that has issued its first certificate, but only in expired versions.
fn has_expired_issuer(chain: &[CertificateDer<'static>], now: Duration) -> bool {
    let Ok(own) = EndEntityCert::try_from(&chain[0]) else { return false };
    let is_issuer = |ca: EndEntityCert<'_>| ca.subject() == own.issuer() && ca.subject() != ca.issuer();
    let issuers = chain[1..].iter().filter(|ca| EndEntityCert::try_from(*ca).is_ok_and(is_issuer));
    issuers.filter_map(Validity::of).map(|validity| validity.not_after).max().is_some_and(|last| last < now)
}

fn has_name(certificate: &CertificateDer<'static>, host: &str) -> bool {
    let Ok(name) = ServerName::try_from(host.trim_matches(['[', ']'])) else { return false };
    EndEntityCert::try_from(certificate).is_ok_and(|own| own.verify_is_valid_for_subject_name(&name).is_ok())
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
