//! Keys and certificates of a running node: reloaded periodically, and at once on SIGHUP. That signal also reopens the
//! audit log.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

use quorate_audit::{AuditLog, Credential};
use quorate_io::ReloadStatus;
use quorate_keys::ReloadTimer;
use quorate_runtime::config::NodeConfig;
use quorate_runtime::security::{CertificateProblem, Keyring, KeyringError, Protocol, Role, Tls, TlsError};
use quorate_runtime::telemetry::{CertificateLabels, IssuerLabels, METRICS};

/// The problems last logged for the certificate of each listener.
type CertificateWarnings = BTreeMap<&'static str, Vec<CertificateProblem>>;

/// Why a node could not load its keys or certificates.
#[derive(Debug, thiserror::Error)]
pub enum SecretsError {
    #[error(transparent)]
    Keys(#[from] KeyringError),
    #[error("TLS: {0}")]
    Tls(#[from] TlsError),
}

/// The clients' keys, and the certificates of each listener; `None` for one without TLS.
pub(super) struct Secrets {
    pub(super) keyring: Arc<Keyring>,
    keyring_status: ReloadStatus,
    pub(super) grpc: Option<Arc<Tls>>,
    pub(super) json_gateway: Option<Arc<Tls>>,
    pub(super) peer: Option<Arc<Tls>>,
}

impl Secrets {
    /// Reads the files that `config` names, and removes the keys from it: long-lived values only have their hashes.
    pub(super) fn load(config: &mut NodeConfig) -> Result<Self, SecretsError> {
        let host = |address: &str| address.rsplit_once(':').map(|(host, _)| host.to_owned());
        let (server, peer) = (Role::Server(host(&config.client.advertise)), Role::Peer(host(&config.peer.advertise)));
        let load = |files, protocol, role: &Role| Tls::load(files, protocol, role.clone()).map(Arc::new);
        let keys = std::mem::take(&mut config.client.keys);
        let keyring = Keyring::bounded(&keys, config.client.key_file(), config.limits.key_rate_limits())?;
        keyring.keep_in(&config.data_dir);
        Ok(Self {
            keyring: Arc::new(keyring),
            keyring_status: ReloadStatus::default(),
            grpc: config.client.tls().map(|files| load(files, Protocol::Http2, &server)).transpose()?,
            json_gateway: config.client.tls().map(|files| load(files, Protocol::Http1, &server)).transpose()?,
            peer: config.peer.tls().map(|files| load(files, Protocol::Http2, &peer)).transpose()?,
        })
    }

    /// Reloads the files whenever they change, tells `audit` of that, and reopens it on SIGHUP. Never ends.
    pub(super) async fn keep_current(&self, mut timer: ReloadTimer, audit: Option<&AuditLog>) -> Infallible {
        let mut warnings = CertificateWarnings::default();
        loop {
            timer.due(audit).await;
            self.reload();
            if let Some(audit) = audit {
                audit.write_credentials(self.credentials());
            }
            self.keyring.save_uses();
            self.warn_of_certificates(&mut warnings);
            self.update_metrics();
        }
    }

    /// The keys, issuers and certificates in force.
    pub(super) fn credentials(&self) -> Vec<Credential> {
        let mut credentials = self.keyring.credentials();
        // The JSON gateway uses the certificate for clients.
        for (listener, tls) in [("client", &self.grpc), ("peer", &self.peer)] {
            credentials.extend(tls.as_ref().map(|tls| tls.credential(listener)));
        }
        credentials
    }

    /// Logs each problem of a certificate once: others refuse an expired one, but log that on their side.
    fn warn_of_certificates(&self, warnings: &mut CertificateWarnings) {
        // The JSON gateway uses the certificate for clients.
        for (listener, tls) in [("client", &self.grpc), ("peer", &self.peer)] {
            let Some(tls) = tls else { continue };
            let problems = tls.problems();
            let logged = warnings.insert(listener, problems.clone()).unwrap_or_default();
            for problem in problems.iter().filter(|problem| !logged.contains(problem)) {
                tracing::warn!(listener, certificate = %tls.files().certificate.display(), "the certificate {problem}");
            }
        }
    }

    /// Updates the metrics that show when certificates and the keys of issuers expire.
    fn update_metrics(&self) {
        METRICS.issuer_contact.clear();
        for (issuer, at_s) in self.keyring.issuer_contacts() {
            METRICS.issuer_contact.get_or_create(&IssuerLabels { issuer }).set(at_s.unwrap_or_default() as f64);
        }
        for (listener, tls) in [("client", &self.grpc), ("peer", &self.peer)] {
            let Some(tls) = tls else { continue };
            let ends = tls.expiry();
            for (kind, end) in [("own", ends.own), ("intermediate", ends.intermediate), ("authority", ends.authority)] {
                let labels = CertificateLabels { listener, kind };
                for (family, time) in [
                    (&METRICS.certificate_not_before, end.map(|validity| validity.not_before)),
                    (&METRICS.certificate_not_after, end.map(|validity| validity.not_after)),
                ] {
                    match time {
                        Some(time) => _ = family.get_or_create(&labels).set(time.as_secs_f64()),
                        None => _ = family.remove(&labels),
                    }
                }
            }
        }
    }

    fn reload(&self) {
        match self.keyring_status.record(self.keyring.reload()) {
            Ok(true) => tracing::info!("new keys"),
            Ok(false) => {}
            Err(error) => tracing::warn!(%error, "the current keys stay in use"),
        }
        let peer = self.peer.as_deref();
        for (listener, tls, after) in
            [("peer", &self.peer, None), ("client", &self.grpc, peer), ("gateway", &self.json_gateway, peer)]
        {
            let Some(tls) = tls else { continue };
            match after.map_or_else(|| tls.reload(), |peer| tls.reload_after(peer)) {
                Ok(true) => {
                    tracing::info!(listener, certificate = %tls.files().certificate.display(), "new certificate")
                }
                Ok(false) => {}
                Err(error) => tracing::warn!(listener, %error, "the current certificate stays in use"),
            }
        }
    }
}
