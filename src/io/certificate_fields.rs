//! Reads the two fields of a certificate that rustls does not expose: its validity period and the hash function of its
//! signature (RFC 5280, section 4.1).
//!
//! `x509-cert` is not used, since it decodes every field, and refuses certificates that a handshake accepts, such as one with a
//! long serial number. Such a certificate would expire without a warning.

use std::time::Duration;

use ring::digest;
use spki::AlgorithmIdentifierRef;
use spki::der::asn1::{AnyRef, GeneralizedTime, UtcTime};
use spki::der::{self, Decode as _, Reader as _, SliceReader, TagMode, TagNumber};

use crate::certificate_check::Validity;

const RSA_PSS: &str = "1.2.840.113549.1.1.10";

pub(crate) struct CertificateFields<'a> {
    signature_algorithm: AlgorithmIdentifierRef<'a>,
    pub(crate) validity: Validity,
}

impl<'a> CertificateFields<'a> {
    pub(crate) fn parse(certificate: &'a [u8]) -> der::Result<Self> {
        let mut signed_part = fields(fields(AnyRef::from_der(certificate)?)?.decode()?)?;
        let _version: Option<u8> = signed_part.context_specific(TagNumber(0), TagMode::Explicit)?;
        let _serial_number: AnyRef<'_> = signed_part.decode()?;
        let signature_algorithm = signed_part.decode()?;
        let _issuer: AnyRef<'_> = signed_part.decode()?;
        let mut period = fields(signed_part.decode()?)?;
        let validity = Validity { not_before: time(period.decode()?)?, not_after: time(period.decode()?)? };
        Ok(Self { signature_algorithm, validity })
    }
}

/// The hash function of a certificate's signature, if it is SHA-256, SHA-384 or SHA-512.
pub fn signature_digest(certificate: &[u8]) -> Option<&'static digest::Algorithm> {
    let mut algorithm = CertificateFields::parse(certificate).ok()?.signature_algorithm;
    if algorithm.oid.to_string() == RSA_PSS {
        // The hash function is the first parameter (RFC 4055, section 3.1).
        algorithm = fields(algorithm.parameters?).ok()?.context_specific(TagNumber(0), TagMode::Explicit).ok()??;
    }
    // Each function with RSA, with ECDSA, and by itself.
    match algorithm.oid.to_string().as_str() {
        "1.2.840.113549.1.1.11" | "1.2.840.10045.4.3.2" | "2.16.840.1.101.3.4.2.1" => Some(&digest::SHA256),
        "1.2.840.113549.1.1.12" | "1.2.840.10045.4.3.3" | "2.16.840.1.101.3.4.2.2" => Some(&digest::SHA384),
        "1.2.840.113549.1.1.13" | "1.2.840.10045.4.3.4" | "2.16.840.1.101.3.4.2.3" => Some(&digest::SHA512),
        _ => None,
    }
}

fn fields(sequence: AnyRef<'_>) -> der::Result<SliceReader<'_>> {
    SliceReader::new(sequence.value())
}

/// Dates from 2050 on have the type `GeneralizedTime`.
fn time(field: AnyRef<'_>) -> der::Result<Duration> {
    match field.decode_as::<UtcTime>() {
        Ok(time) => Ok(time.to_unix_duration()),
        Err(_) => Ok(field.decode_as::<GeneralizedTime>()?.to_unix_duration()),
    }
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::CertificateDer;
    use rustls::pki_types::pem::PemObject as _;

    use super::*;

    #[test]
    fn the_fields_are_those_that_openssl_wrote() {
        let pem = include_bytes!("certificate_fields.pem");
        let certificates: Vec<_> = CertificateDer::pem_slice_iter(pem).map(|block| block.expect("PEM")).collect();
        let digests: Vec<_> = certificates.iter().map(|certificate| signature_digest(certificate)).collect();
        assert_eq!(digests, [Some(&digest::SHA256), Some(&digest::SHA384), Some(&digest::SHA512), None]);
        // 2020-01-01, and 36,500 days later.
        let not_before = Duration::from_secs(1_577_836_800);
        let validity = Validity { not_before, not_after: not_before + Duration::from_hours(36_500 * 24) };
        for certificate in &certificates {
            assert_eq!(Validity::of(certificate), Some(validity));
            assert!((0..certificate.len()).all(|length| CertificateFields::parse(&certificate[..length]).is_err()));
        }
    }
}
