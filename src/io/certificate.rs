//! The certificate of a listener: read from files, validated as a whole, and replaced while the process runs.
//!
//! The set in force was always read and found valid. Incomplete or invalid files change nothing: an expired certificate
//! can be replaced, but a server must not stop at night because of a typing error.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

use arc_swap::ArcSwap;
use quorate_core::text_encoding;
use rustls::crypto::ring;
use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    /// The certificate and the intermediate ones up to its CA, in PEM.
    pub certificate: PathBuf,
    /// Its private key, in PEM.
    pub key: PathBuf,
    /// CAs, in PEM: if given, the other side must present a certificate from one of them.
    pub ca: Option<PathBuf>,
}

#[derive(Debug, thiserror::Error)]
#[error("{} cannot be used: {fault}", path.display())]
pub struct TlsError {
    path: PathBuf,
    fault: TlsFault,
}

impl TlsError {
    fn new(path: &Path, fault: TlsFault) -> Self {
        Self { path: path.to_owned(), fault }
    }

    /// The file, and what is wrong with it.
    pub fn into_parts(self) -> (PathBuf, TlsFault) {
        (self.path, self.fault)
    }
}

/// What is wrong with one of the [`TlsFiles`]. No variant has content of the key's file, which must not reach a log.
#[derive(Debug, thiserror::Error)]
pub enum TlsFault {
    /// The file cannot be read.
    #[error("{0}")]
    Unreadable(io::Error),
    /// A file of certificates has none.
    #[error("it has no certificate in PEM")]
    NoCertificate,
    /// A file of certificates is not PEM.
    #[error("{0}")]
    MalformedCertificate(String),
    /// The file of the key has no key.
    #[error("it has no private key in PEM that can be read")]
    NoKey,
    /// The file of the key is not PEM.
    #[error("it has no private key in PEM that can be read")]
    MalformedKey,
    /// The key is that of another certificate.
    #[error("it does not belong to the certificate")]
    KeyMismatch,
    /// The TLS library refuses a CA.
    #[error("{0}")]
    UnusableAuthority(String),
    /// The TLS library refuses the certificate or its key.
    #[error("{0}")]
    UnusableCertificate(String),
}

/// The contents of the files, for a library that parses them itself.
#[derive(Clone, PartialEq, Eq)]
pub struct Pem {
    /// The certificate and its chain to the CA.
    pub certificate: Vec<u8>,
    /// The private key of the certificate.
    pub key: Vec<u8>,
    /// The CAs.
    pub ca: Option<Vec<u8>>,
}

/// Hides the key, so that it never reaches a log.
impl fmt::Debug for Pem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Pem({} bytes of certificates, the key redacted)", self.certificate.len())
    }
}

/// The result of one valid reading of the files.
pub struct LoadedCertificate {
    pub pem: Arc<Pem>,
    /// The certificates that are presented; never empty.
    pub chain: Vec<CertificateDer<'static>>,
    /// The CAs that are trusted for the other side.
    pub authorities: Option<Vec<CertificateDer<'static>>>,
    /// The configuration for incoming connections.
    pub server_config: Arc<ServerConfig>,
}

/// The current certificate and trusted CAs.
pub struct Certificate {
    files: TlsFiles,
    protocols: &'static [&'static str],
    current: ArcSwap<LoadedCertificate>,
}

/// Hides the key, so that it never reaches a log.
impl fmt::Debug for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Certificate").field(&self.files).finish()
    }
}

impl Certificate {
    /// Reads and validates the files, for a port with HTTP/2 and HTTP/1.1.
    pub fn load(files: TlsFiles) -> Result<Self, TlsError> {
        Self::load_for(files, &["h2", "http/1.1"])
    }

    /// Reads and validates the files, for a port that offers these `protocols` by ALPN (RFC 7301).
    pub fn load_for(files: TlsFiles, protocols: &'static [&'static str]) -> Result<Self, TlsError> {
        let current = ArcSwap::from_pointee(read(&files, protocols)?);
        Ok(Self { files, protocols, current })
    }

    /// Reads the files again; returns whether they changed. After an error, the previous ones stay in force.
    pub fn reload(&self) -> Result<bool, TlsError> {
        let loaded = read(&self.files, self.protocols)?;
        if self.current.load().pem == loaded.pem {
            return Ok(false);
        }
        self.current.store(Arc::new(loaded));
        Ok(true)
    }

    pub fn current(&self) -> Arc<LoadedCertificate> {
        self.current.load_full()
    }

    /// The certificate itself, without those of its CAs.
    pub fn own(&self) -> CertificateDer<'static> {
        self.current.load().chain[0].clone()
    }

    pub fn files(&self) -> &TlsFiles {
        &self.files
    }
}

fn read(files: &TlsFiles, protocols: &[&str]) -> Result<LoadedCertificate, TlsError> {
    let read_file = |path: &Path| {
        text_encoding::bytes_from_file(path).map_err(|error| TlsError::new(path, TlsFault::Unreadable(error)))
    };
    let pem = Pem {
        certificate: read_file(&files.certificate)?,
        key: read_file(&files.key)?,
        ca: files.ca.as_deref().map(read_file).transpose()?,
    };
    let chain = parse_certificates(&files.certificate, &pem.certificate)?;
    let key = PrivateKeyDer::from_pem_slice(&pem.key).map_err(|error| match error {
        pem::Error::NoItemsFound => TlsError::new(&files.key, TlsFault::NoKey),
        _ => TlsError::new(&files.key, TlsFault::MalformedKey),
    })?;
    let provider = Arc::new(ring::default_provider());
    let builder = ServerConfig::builder_with_provider(Arc::clone(&provider)).with_safe_default_protocol_versions();
    let builder = builder.expect("ring has the default versions of TLS");
    let (builder, authorities) = match (&files.ca, &pem.ca) {
        (Some(path), Some(text)) => {
            let unusable = |problem: String| TlsError::new(path, TlsFault::UnusableAuthority(problem));
            let authorities = parse_certificates(path, text)?;
            let mut roots = RootCertStore::empty();
            for authority in &authorities {
                roots.add(authority.clone()).map_err(|error| unusable(error.to_string()))?;
            }
            let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build();
            let verifier = verifier.map_err(|error| unusable(error.to_string()))?;
            (builder.with_client_cert_verifier(verifier), Some(authorities))
        }
        _ => (builder.with_no_client_auth(), None),
    };
    let mut config = builder.with_single_cert(chain.clone(), key).map_err(|error| match error {
        rustls::Error::InconsistentKeys(_) => TlsError::new(&files.key, TlsFault::KeyMismatch),
        error => TlsError::new(&files.certificate, TlsFault::UnusableCertificate(error.to_string())),
    })?;
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.as_bytes().to_vec()).collect();
    Ok(LoadedCertificate { pem: Arc::new(pem), chain, authorities, server_config: Arc::new(config) })
}

fn parse_certificates(path: &Path, text: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    match CertificateDer::pem_slice_iter(text).collect::<Result<Vec<_>, _>>() {
        Ok(certificates) if certificates.is_empty() => Err(TlsError::new(path, TlsFault::NoCertificate)),
        Ok(certificates) => Ok(certificates),
        Err(error) => Err(TlsError::new(path, TlsFault::MalformedCertificate(error.to_string()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_may_be_saved_in_any_encoding_of_text() {
        let directory = tempfile::tempdir().expect("a directory");
        let save = |name: &str, label: &str| {
            let text = format!("\u{feff}-----BEGIN {label}-----\nMAA=\n-----END {label}-----\n");
            let file = directory.path().join(name);
            let wide = text.encode_utf16().flat_map(u16::to_le_bytes);
            std::fs::write(&file, wide.collect::<Vec<u8>>()).expect("writable");
            file
        };
        let files = TlsFiles { certificate: save("chain", "CERTIFICATE"), key: save("key", "PRIVATE KEY"), ca: None };
        let problem = Certificate::load(files).expect_err("there is nothing in them").to_string();
        assert!(!problem.contains("in PEM"), "both were found: {problem}");
    }
}
