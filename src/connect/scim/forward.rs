//! Passes a request on to the connector that holds the source. It is known by the certificate that it has named in the
//! cluster, not by an authority: the certificate is for the public name, which both connectors share.

use std::io;
use std::sync::Arc;

use axum::body::{Body, Bytes};
use http::{Request, Response};
use http_body_util::Full;
use hyper_util::rt::TokioIo;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, ring, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, SignatureScheme};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// Where a connector listens.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Peer {
    /// `host:port`.
    pub(super) address: String,
    /// The [`fingerprint`] of its certificate; `None` if it serves without TLS.
    pub(super) certificate: Option<String>,
}

pub(super) fn fingerprint(certificate: &CertificateDer<'_>) -> String {
    blake3::hash(certificate).to_hex().to_string()
}

impl Peer {
    /// Connects; after an error, nothing was sent.
    pub(super) async fn connect(&self) -> io::Result<PeerConnection> {
        let tcp = TcpStream::connect(&self.address).await?;
        tcp.set_nodelay(true)?;
        let Some(fingerprint) = self.certificate.clone() else { return PeerConnection::on(tcp).await };
        let provider = Arc::new(ring::default_provider());
        let pinned =
            Arc::new(PinnedCertificate { fingerprint, algorithms: provider.signature_verification_algorithms });
        let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let config = config.map_err(io::Error::other)?.dangerous().with_custom_certificate_verifier(pinned);
        let name = ServerName::from(tcp.peer_addr()?.ip());
        PeerConnection::on(TlsConnector::from(Arc::new(config.with_no_client_auth())).connect(name, tcp).await?).await
    }
}

/// A connection for one request.
pub(super) struct PeerConnection(hyper::client::conn::http1::SendRequest<Full<Bytes>>);

impl PeerConnection {
    async fn on(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> io::Result<Self> {
        let (sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
        // The sender of the request receives its errors.
        tokio::spawn(async move { connection.await.ok() });
        Ok(Self(sender))
    }

    pub(super) async fn send(mut self, request: Request<Full<Bytes>>) -> hyper::Result<Response<Body>> {
        Ok(self.0.send_request(request).await?.map(Body::new))
    }
}

#[derive(Debug)]
struct PinnedCertificate {
    fingerprint: String,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for PinnedCertificate {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if fingerprint(certificate) == self.fingerprint {
            Ok(ServerCertVerified::assertion())
        } else {
            Err(CertificateError::ApplicationVerificationFailure.into())
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
