//! Decides which certificates a trust store accepts.
//!
//! Every entry of the store is *pinned*: it is accepted as a peer's own certificate.
//!
//! Invariant: only a certificate authority vouches for other certificates. Otherwise a pinned
//! client could issue itself a certificate with any name.

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};

use super::certificate::Certificate;
use super::stores::StoreError;
use super::version_1::with_version;

/// The contents of a trust store.
#[derive(Debug)]
pub(super) struct TrustedCertificates {
    authorities: Arc<RootCertStore>,
    pinned: Vec<Certificate>,
}

impl TrustedCertificates {
    /// Sorts the certificates of a store. The error says that none of them is usable.
    pub(super) fn new(certificates: &[Certificate]) -> Result<TrustedCertificates, StoreError> {
        if certificates.is_empty() {
            return Err(StoreError::NoCertificate);
        }
        let signers = certificates.iter().filter(|it| it.is_authority);
        let mut authorities = RootCertStore::empty();
        authorities.add_parsable_certificates(signers.map(|it| it.der[..].into()));
        Ok(TrustedCertificates {
            authorities: Arc::new(authorities),
            pinned: certificates.to_vec(),
        })
    }

    /// The verdict on a certificate that is pinned, or `None` if it is not.
    fn judge_pinned(&self, own: &CertificateDer<'_>) -> Option<Result<(), Error>> {
        let pinned = self.pinned.iter().find(|it| it.der == **own)?;
        Some(if pinned.has_expired() { Err(CertificateError::Expired.into()) } else { Ok(()) })
    }

    /// Checks a server's chain, but not its host name.
    pub(super) fn check_server(
        &self,
        own: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<(), Error> {
        self.judge_pinned(own).unwrap_or_else(|| {
            let own = with_version(own);
            let own = ParsedCertificate::try_from(&own)?;
            let roots = &self.authorities;
            verify_server_cert_signed_by_trust_anchor(&own, roots, issuers, now, algorithms.all)
        })
    }
}

/// Checks the certificates of clients.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    trust: Arc<TrustedCertificates>,
    /// This is `None` if the store has no authority.
    by_authorities: Option<Arc<dyn ClientCertVerifier>>,
    algorithms: WebPkiSupportedAlgorithms,
    is_mandatory: bool,
}

impl ClientVerifier {
    pub(super) fn new(
        trust: Arc<TrustedCertificates>,
        provider: Arc<CryptoProvider>,
        is_mandatory: bool,
    ) -> Self {
        let roots = Arc::clone(&trust.authorities);
        let algorithms = provider.signature_verification_algorithms;
        let by_authorities = WebPkiClientVerifier::builder_with_provider(roots, provider).build();
        ClientVerifier { trust, by_authorities: by_authorities.ok(), algorithms, is_mandatory }
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    /// A Java client shows only a certificate of one of these issuers, unless the list is empty.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        let has_only_authorities = self.trust.pinned.iter().all(|it| it.is_authority);
        match &self.by_authorities {
            Some(verifier) if has_only_authorities => verifier.root_hint_subjects(),
            _ => &[],
        }
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        match (self.trust.judge_pinned(own), &self.by_authorities) {
            (Some(verdict), _) => verdict.map(|()| ClientCertVerified::assertion()),
            (None, Some(verifier)) => verifier.verify_client_cert(&with_version(own), issuers, now),
            (None, None) => Err(CertificateError::UnknownIssuer.into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, &with_version(certificate), signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, &with_version(certificate), signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, CertifiedIssuer, KeyPair};
    use rustls::crypto::aws_lc_rs;

    use super::*;
    use crate::tls::material::now;

    #[test]
    fn a_pinned_certificate_is_accepted_but_vouches_for_no_other() {
        let params = |host: &str| CertificateParams::new([host.into()]).unwrap();
        let key = || KeyPair::generate().unwrap();
        let eve = CertifiedIssuer::self_signed(params("eve"), key()).unwrap();
        let forged = params("admin").signed_by(&key(), &eve).unwrap();
        let trust =
            Arc::new(TrustedCertificates::new(&[Certificate::parse(eve.der()).unwrap()]).unwrap());
        let clients =
            ClientVerifier::new(trust.clone(), aws_lc_rs::default_provider().into(), true);
        for (own, is_accepted) in [(eve.der(), true), (forged.der(), false)] {
            let issuers = &[eve.der().clone()];
            assert_eq!(clients.verify_client_cert(own, issuers, now()).is_ok(), is_accepted);
            let as_server = trust.check_server(own, issuers, now(), &clients.algorithms);
            assert_eq!(as_server.is_ok(), is_accepted);
        }
    }
}
