//! Reads certificates, private keys and bundles of CAs in PEM, for listeners and clients alike.
//!
//! Invariants: every certificate of a file is used or counted as lost. No error has content of a file.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

use quorate_core::text_encoding;
use rustls::RootCertStore;
use rustls::crypto::ring;
use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use crate::certificate_check::{CertificateProblem, Role, explain, handshake_time};
use crate::reloading::{Reloading, warn};

/// Why a file for TLS cannot be used.
#[derive(Debug, thiserror::Error)]
pub struct TlsError {
    path: PathBuf,
    pub(crate) fault: TlsFault,
}

impl TlsError {
    pub(crate) fn new(path: &Path, fault: TlsFault) -> Self {
        Self { path: crate::without_secrets(&path.to_string_lossy()).into(), fault }
    }

    /// The file, and what is wrong with it.
    pub fn into_parts(self) -> (PathBuf, TlsFault) {
        (self.path, self.fault)
    }
}

impl fmt::Display for TlsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.fault {
            TlsFault::Unreadable(error) => write!(f, "cannot read {}: {error}", self.path.display()),
            fault => write!(f, "{} {fault}", self.path.display()),
        }
    }
}

/// What is wrong with a file. The message follows the file's name.
#[derive(Debug, thiserror::Error)]
pub enum TlsFault {
    #[error("cannot be read: {0}")]
    Unreadable(io::Error),
    #[error("contains no certificate in PEM")]
    NoCertificate,
    #[error("is not PEM: a block is cut off or damaged")]
    Malformed,
    #[error(
        "is damaged: {0} of its certificates cannot be read; each must be whole, saved as UTF-8, and between unindented lines with \
         BEGIN CERTIFICATE and END CERTIFICATE, as `openssl x509 -in FILE` prints it"
    )]
    LostCertificates(usize),
    #[error("contains no private key in PEM; if it is in UTF-16, save it as UTF-8")]
    NoKey,
    #[error("is encrypted with a passphrase; decrypt it with `openssl pkey -in FILE -out NEW_FILE`")]
    EncryptedKey,
    #[error(
        "has an unsupported kind of key: use ECDSA with the named curve P-256 or P-384 (not P-521), Ed25519, or RSA with \
         2048 to 4096 bits; `openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256` makes one"
    )]
    UnsupportedKey,
    #[error("cannot be used: the private key does not belong to it")]
    KeyMismatch,
    #[error("cannot be used: {0}")]
    UnusableCertificate(String),
    /// The certificate has a problem that the one in force has not.
    #[error("{0}")]
    Worse(CertificateProblem),
    #[error("lacks the CA of this node's own certificate; replace the certificate before you withdraw its CA")]
    LacksOwnAuthority,
}

/// Gives each block the beginning of a line, without which the parser would skip the block. A block lacks it after a byte-order
/// mark, and where `cat` has joined files that lack their last line break.
pub fn separate_pem_blocks(bytes: &[u8]) -> Vec<u8> {
    let mut pem = Vec::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        pem.extend(chunk.valid().replace('\u{feff}', "").replace("----------BEGIN ", "-----\n-----BEGIN ").bytes());
        pem.extend(chunk.invalid());
    }
    pem
}

fn read_pem(path: &Path) -> Result<Vec<u8>, TlsError> {
    let bytes =
        text_encoding::read_within_limit(path).map_err(|error| TlsError::new(path, TlsFault::Unreadable(error)))?;
    Ok(separate_pem_blocks(&bytes))
}

fn occurrences(bytes: &[u8], part: &[u8]) -> usize {
    bytes.windows(part.len()).filter(|window| *window == part).count()
}

/// The certificates in `pem` that `is_usable` accepts, and the number of the others. A file that replaces one in force may
/// not lose more of them than that one did.
fn parse_certificates(
    path: &Path,
    pem: &[u8],
    lost_before: Option<usize>,
    is_usable: impl FnMut(&CertificateDer<'static>) -> bool,
) -> Result<(Vec<CertificateDer<'static>>, usize), TlsError> {
    let error = |fault| TlsError::new(path, fault);
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let mut certificates = parsed.map_err(|_| error(TlsFault::Malformed))?;
    certificates.retain(is_usable);
    // The parser skips whatever it does not recognise as a block, such as a certificate in UTF-16, which has zeros in between.
    let without_zeros: Vec<u8> = pem.iter().copied().filter(|byte| *byte != 0).collect();
    let lines = without_zeros.split(|byte| b"\r\n".contains(byte));
    let lines = lines.filter(|line| !line.trim_ascii_start().starts_with(b"#"));
    let boundaries: usize = lines.map(|line| occurrences(line, b" CERTIFICATE--")).sum();
    let lost = boundaries.div_ceil(2).saturating_sub(certificates.len());
    if certificates.is_empty() || lost_before.is_some_and(|before| lost > before) {
        return Err(error(if lost == 0 { TlsFault::NoCertificate } else { TlsFault::LostCertificates(lost) }));
    }
    if lost > 0 && lost_before.is_none() {
        warn(error(TlsFault::LostCertificates(lost)));
    }
    Ok((certificates, lost))
}

/// Whether a certificate has the length that it states. No more is required of a chain, which other libraries may verify.
fn is_whole(certificate: &CertificateDer<'static>) -> bool {
    match &certificate[..] {
        [0x30, 0x82, high, low, content @ ..] => content.len() == usize::from(u16::from_be_bytes([*high, *low])),
        other => other.first() == Some(&0x30),
    }
}

/// A bundle of CAs.
#[derive(Clone)]
pub struct Authorities {
    /// The result of [`separate_pem_blocks`], for a library that parses it itself.
    pub pem: Vec<u8>,
    pub certificates: Vec<CertificateDer<'static>>,
    pub(crate) roots: Arc<RootCertStore>,
    lost: usize,
}

impl Authorities {
    /// The CAs in the file at `path`, as it changes.
    pub fn watch(path: &Path) -> Result<Reloading<Self>, TlsError> {
        let file = path.to_owned();
        Reloading::new(&[path], move |in_force| Self::read(&file, in_force))
    }

    pub(crate) fn read(path: &Path, in_force: Option<&Self>) -> Result<Self, TlsError> {
        let pem = read_pem(path)?;
        if let Some(same) = in_force.filter(|old| old.pem == pem) {
            return Ok(same.clone());
        }
        let mut roots = RootCertStore::empty();
        let lost_before = in_force.map(|old| old.lost);
        let (certificates, lost) = parse_certificates(path, &pem, lost_before, |ca| roots.add(ca.clone()).is_ok())?;
        Ok(Self { pem, certificates, roots: Arc::new(roots), lost })
    }
}

/// A certificate with its chain and its private key.
#[derive(Clone)]
pub struct Identity {
    pub certificate_pem: Vec<u8>,
    pub key_pem: Vec<u8>,
    pub(crate) certified: Arc<CertifiedKey>,
    lost: usize,
}

impl Identity {
    /// The certificate of a client, as its files change.
    pub fn watch(certificate: &Path, key: &Path) -> Result<Reloading<Self>, TlsError> {
        let files = (certificate.to_owned(), key.to_owned());
        Reloading::new(&[certificate, key], move |in_force: Option<&Self>| {
            let (new, now) = (Self::read(&files.0, &files.1, in_force)?, handshake_time());
            match in_force.and_then(|old| Role::Client.objection((old.chain(), None), (new.chain(), None), now)) {
                Some(problem) => Err(TlsError::new(&files.0, TlsFault::Worse(problem))),
                None => Ok(new),
            }
        })
    }

    pub(crate) fn read(certificate: &Path, key: &Path, in_force: Option<&Self>) -> Result<Self, TlsError> {
        let (certificate_pem, key_pem) = (read_pem(certificate)?, read_pem(key)?);
        if let Some(same) = in_force.filter(|old| old.certificate_pem == certificate_pem && old.key_pem == key_pem) {
            return Ok(same.clone());
        }
        let (chain, lost) = parse_certificates(certificate, &certificate_pem, in_force.map(|old| old.lost), is_whole)?;
        let signing_key = match PrivateKeyDer::from_pem_slice(&key_pem) {
            Ok(der) => ring::sign::any_supported_type(&der).or(Err(TlsFault::UnsupportedKey)),
            // In the label of PKCS #8, or in the header of OpenSSL's older format.
            Err(_) if occurrences(&key_pem, b"ENCRYPTED") > 0 => Err(TlsFault::EncryptedKey),
            Err(pem::Error::NoItemsFound) => Err(TlsFault::NoKey),
            Err(_) => Err(TlsFault::Malformed),
        };
        let certified = CertifiedKey::new(chain, signing_key.map_err(|fault| TlsError::new(key, fault))?);
        let fault = match certified.keys_match() {
            Ok(()) => return Ok(Self { certificate_pem, key_pem, certified: Arc::new(certified), lost }),
            Err(rustls::Error::InconsistentKeys(_)) => TlsFault::KeyMismatch,
            Err(error) => {
                TlsFault::UnusableCertificate(explain(&error).map_or_else(|| error.to_string(), str::to_owned))
            }
        };
        Err(TlsError::new(certificate, fault))
    }

    /// Never empty.
    pub(crate) fn chain(&self) -> &[CertificateDer<'static>] {
        &self.certified.cert
    }
}
