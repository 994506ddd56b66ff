//! Asks the clients of the HTTPS port for certificates, which the schema registry takes as logins.
//!
//! Invariant: the handshake proves only that a client has the key of its [`Chain`]. Whoever uses a
//! chain must check it against a trust store.

use std::sync::Arc;

use ringlog_config::tls::ListenerTls;
use tokio_rustls::rustls::client::danger::HandshakeSignatureValid;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

/// A client's certificate, followed by its issuers. It is empty if the client has shown none.
pub(crate) type Chain = Arc<[CertificateDer<'static>]>;

/// Lets a client in with any certificate whose key it has, or with none.
#[derive(Debug)]
pub(crate) struct AnyCertificate {
    signatures: Arc<dyn ClientCertVerifier>,
    issuers: Vec<DistinguishedName>,
}

impl AnyCertificate {
    /// Asks for the certificates that `listeners` ask for now. Returns `None` if they ask for none.
    pub fn of<'a>(listeners: impl Iterator<Item = &'a ListenerTls>) -> Option<AnyCertificate> {
        let all = Vec::from_iter(listeners.filter_map(|it| it.state().material.client_verifier()));
        let hints = Vec::from_iter(all.iter().map(|it| it.root_hint_subjects()));
        // An empty list stands for all issuers.
        let issuers = if hints.iter().any(|it| it.is_empty()) { vec![] } else { hints.concat() };
        Some(AnyCertificate { signatures: all.first()?.clone(), issuers })
    }
}

impl ClientCertVerifier for AnyCertificate {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.issuers
    }

    fn verify_client_cert(
        &self,
        _own: &CertificateDer<'_>,
        _issuers: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signatures.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signatures.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.signatures.supported_verify_schemes()
    }
}
