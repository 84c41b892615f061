//! Keeps verifying the certificate of an open connection, which TLS verifies only in the handshake. Once its CA is withdrawn or
//! it has expired, the server asks the client to reconnect, and the connection is closed after a grace period.

use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use quorate_core::mutant::Mutant;
use rustls::pki_types::CertificateDer;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use webpki::KeyUsage;

use crate::certificate::Certificate;
use crate::certificate_check::{Role, Validity, first_expiry, handshake_time, verify};

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The time for calls in progress.
const GRACE_PERIOD: Duration = Duration::from_secs(15);
/// Certificates whose expiries are this close count as issued together.
const SAME_BATCH: Duration = Duration::from_secs(3600);

/// What the other side of an accepted connection has presented.
pub(crate) struct PeerCertificate {
    pub(crate) chain: Vec<CertificateDer<'static>>,
    /// The time of the handshake, since 1970.
    pub(crate) verified_at: Duration,
}

impl PeerCertificate {
    /// Cancels `distrusted` when the chain no longer verifies at `listener`, and returns when the connection must be closed.
    pub(crate) async fn watch(self, listener: Arc<Certificate>, from: SocketAddr, distrusted: CancellationToken) {
        let expiry = first_expiry(&self.chain).map_or(Duration::MAX, |validity| validity.not_after);
        let mut checked = Weak::new();
        let reason = loop {
            sleep(CHECK_INTERVAL).await;
            let (current, now) = (Arc::downgrade(&listener.current()), handshake_time());
            if (!current.ptr_eq(&checked) || now > expiry)
                && let Err(reason) = self.check(&listener, now)
            {
                break reason;
            }
            checked = current;
        };
        distrusted.cancel();
        sleep(GRACE_PERIOD).await;
        tracing::info!(target: "quorate::node::secrets", %from, reason, "closing a connection whose certificate no longer verifies");
    }

    pub(crate) fn check(&self, listener: &Certificate, now: Duration) -> Result<(), &'static str> {
        let current = listener.current();
        let is_valid_at = |time| verify(&self.chain, current.presented().1, KeyUsage::client_auth(), time).is_ok();
        // A clock that is set back ends no connection.
        if is_valid_at(now.max(self.verified_at)) {
            return Ok(());
        }
        if !is_valid_at(self.verified_at) {
            if Mutant::KeepsWithdrawnConnection.is_on() {
                return Ok(());
            }
            return Err("its CA was withdrawn");
        }
        // If the listener's own certificate is not renewed either, or the clock has jumped, nobody could connect again. Open
        // connections are then all that keeps the cluster running.
        let expired = first_expiry(&self.chain).map_or(now, |validity| validity.not_after);
        let is_peer = matches!(listener.role, Role::Peer(_));
        let expires_too =
            |own: Validity| own.not_after < now.max(expired + SAME_BATCH) || (is_peer && own.is_ending(now));
        // A certificate that had expired before the handshake is a needless part of the chain.
        let mut own = current.chain.iter().filter_map(Validity::of).filter(|own| own.not_after >= self.verified_at);
        if own.any(expires_too) { Ok(()) } else { Err("it has expired") }
    }
}
