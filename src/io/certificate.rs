//! The certificate of a listener: read from files, validated as a whole, and replaced while the process runs.
//!
//! Files that cannot work never replace those in force. The certificate and the CAs are replaced separately if need be, so
//! that a failed renewal does not keep a withdrawn CA trusted.

#[cfg(test)]
mod tests;

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use rustls::ServerConfig;
use rustls::pki_types::CertificateDer;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::SingleCertAndKey;

use crate::certificate_check::{CertificateProblem, Presented, Role, handshake_time};
use crate::crypto_provider;
use crate::pem_files::{Authorities, Identity, TlsError, TlsFault};
use crate::reloading::{ReloadStatus, is_pipe, warn};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    /// The certificate and the intermediate ones up to its CA, in PEM.
    pub certificate: PathBuf,
    /// Its private key, in PEM.
    pub key: PathBuf,
    /// CAs, in PEM: if given, the other side must present a certificate from one of them.
    pub ca: Option<PathBuf>,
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
    identity: Identity,
    trusted: Option<Authorities>,
}

/// The current certificate and trusted CAs.
pub struct Certificate {
    files: TlsFiles,
    protocols: &'static [&'static str],
    pub(crate) role: Role,
    current: ArcSwap<LoadedCertificate>,
    status: ReloadStatus,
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
        let loaded = Self::load_as(Role::Server(None), files, protocols)?;
        for problem in loaded.problems() {
            warn(format_args!("{} {problem}", loaded.files.certificate.display()));
        }
        Ok(loaded)
    }

    /// Like [`Self::load_for`], but the caller reports the [`Self::problems`]. They prevent no start: a clock may be wrong.
    pub fn load_as(role: Role, files: TlsFiles, protocols: &'static [&'static str]) -> Result<Self, TlsError> {
        let identity = Identity::read(&files.certificate, &files.key, None)?;
        let trusted = files.ca.as_deref().map(|path| Authorities::read(path, None)).transpose()?;
        let current = ArcSwap::from_pointee(LoadedCertificate::new(identity, trusted, protocols));
        Ok(Self { files, protocols, role, current, status: ReloadStatus::default() })
    }

    /// Reads the files again; returns whether they changed. An error names a file whose previous content stays in force.
    pub fn reload(&self) -> Result<bool, TlsError> {
        self.status.record(self.reload_at(handshake_time(), None))
    }

    /// Like [`Self::reload`], after that of `other`. If both present the same file, this listener adopts no certificate that
    /// `other` has refused: a node's port for other nodes knows the CAs, so it finds more problems.
    pub fn reload_after(&self, other: &Self) -> Result<bool, TlsError> {
        let shared = (self.files.certificate == other.files.certificate).then(|| other.current().identity.clone());
        self.status.record(self.reload_at(handshake_time(), shared))
    }

    fn reload_at(&self, now: Duration, shared: Option<Identity>) -> Result<bool, TlsError> {
        let (old, files) = (self.current(), &self.files);
        let identity = if let Some(shared) = shared {
            Ok(shared)
        } else if is_pipe(&files.certificate) || is_pipe(&files.key) {
            Ok(old.identity.clone())
        } else {
            Identity::read(&files.certificate, &files.key, Some(&old.identity))
        };
        let trusted = match &files.ca {
            Some(path) if !is_pipe(path) => Authorities::read(path, old.trusted.as_ref()).map(Some),
            _ => Ok(old.trusted.clone()),
        };
        let adopt = |identity: &Identity, trusted: &Option<Authorities>| {
            let new = LoadedCertificate::new(identity.clone(), trusted.clone(), self.protocols);
            if new.pem == old.pem {
                return Ok(false);
            }
            self.role.objection(old.presented(), new.presented(), now).map_or(Ok(()), Err)?;
            self.current.store(Arc::new(new));
            Ok::<_, CertificateProblem>(true)
        };
        let new_identity = identity.as_ref().unwrap_or(&old.identity);
        let new_trusted = trusted.as_ref().unwrap_or(&old.trusted);
        let outcome =
            adopt(new_identity, new_trusted).map_err(|problem| match (adopt(&old.identity, new_trusted), &files.ca) {
                (Err(_), Some(ca)) if adopt(new_identity, &old.trusted).is_ok() => {
                    TlsError::new(ca, TlsFault::LacksOwnAuthority)
                }
                _ => TlsError::new(&files.certificate, TlsFault::Worse(problem)),
            });
        identity.and(trusted).and(outcome)
    }

    /// The reasons why others may refuse the certificate in force.
    pub fn problems(&self) -> Vec<CertificateProblem> {
        self.role.problems(self.current().presented(), handshake_time())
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

impl LoadedCertificate {
    fn new(identity: Identity, trusted: Option<Authorities>, protocols: &[&str]) -> Self {
        let provider = Arc::new(crypto_provider());
        let builder = ServerConfig::builder_with_provider(Arc::clone(&provider)).with_safe_default_protocol_versions();
        let verifier = trusted.as_ref().map_or_else(WebPkiClientVerifier::no_client_auth, |trusted| {
            let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(&trusted.roots), provider);
            verifier.build().expect("a bundle has a CA")
        });
        let builder = builder.expect("ring has the default versions of TLS").with_client_cert_verifier(verifier);
        let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(&identity.certified))));
        config.alpn_protocols = protocols.iter().map(|protocol| protocol.as_bytes().to_vec()).collect();
        if trusted.is_some() {
            // A resumed session is not verified, so it would outlive the client's certificate.
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
        }
        let pem = Arc::new(Pem {
            certificate: identity.certificate_pem.clone(),
            key: identity.key_pem.clone(),
            ca: trusted.as_ref().map(|trusted| trusted.pem.clone()),
        });
        let authorities = trusted.as_ref().map(|trusted| trusted.certificates.clone());
        Self { pem, chain: identity.chain().to_vec(), authorities, server_config: Arc::new(config), identity, trusted }
    }

    pub(crate) fn presented(&self) -> Presented<'_> {
        (&self.chain, self.trusted.as_ref().map(|trusted| &*trusted.roots))
    }
}
