//! The side of TLS that opens a connection.

use std::fmt;
use std::io;
use std::sync::{Arc, PoisonError, RwLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, ClientConnection, DigitallySignedStruct, Error, SignatureScheme};

use super::certificate::Certificate;
use super::material::{SettingError, TlsMaterial, WallClock, about, system_certificates};
use super::trust::TrustedCertificates;
use super::version_1::with_version;

/// How to open TLS connections. All clones follow [`ClientTls::replace`].
#[derive(Clone)]
pub struct ClientTls(Arc<RwLock<Arc<ClientConfig>>>);

impl ClientTls {
    /// Reads Kafka's `ssl.*` settings and their files. `setting` returns the value of a name. It
    /// must return an empty value as such, because an empty
    /// `ssl.endpoint.identification.algorithm` turns the check of the host name off.
    ///
    /// # Errors
    /// As [`TlsMaterial::load`].
    pub fn from_settings(
        setting: &dyn Fn(&str) -> Option<String>,
    ) -> Result<ClientTls, SettingError> {
        ClientTls::new(&TlsMaterial::load(setting)?)
    }

    /// A client that trusts the trust store of `material`, or else the system's authorities.
    ///
    /// # Errors
    /// There is neither a trust store nor a bundle of the system.
    pub fn new(material: &TlsMaterial) -> Result<ClientTls, SettingError> {
        let of_system = || {
            TrustedCertificates::new(&system_certificates()?)
                .map(Arc::new)
                .map_err(about("ssl.truststore.location"))
        };
        let trust = material.trust.clone().map_or_else(of_system, Ok)?;
        ClientTls::build(material, trust, material.key.clone())
    }

    /// A client of a listener that has the stores of `material`, which shows no certificate. It
    /// trusts the listener's own chain, and its trust store or else the system's authorities.
    ///
    /// # Errors
    /// None of these certificates is usable.
    pub fn without_certificate(material: &TlsMaterial) -> Result<ClientTls, SettingError> {
        let others = match material.trust {
            Some(_) => material.trusted.clone(),
            None => system_certificates().unwrap_or_default(),
        };
        let trust = TrustedCertificates::new(&[&material.chain[..], &others].concat())
            .map_err(about("ssl.truststore.location"))?;
        ClientTls::build(material, Arc::new(trust), None)
    }

    fn build(
        material: &TlsMaterial,
        trust: Arc<TrustedCertificates>,
        key: Option<Arc<SingleCertAndKey>>,
    ) -> Result<ClientTls, SettingError> {
        let verifier = CertificateVerifier {
            trust,
            algorithms: material.provider.signature_verification_algorithms,
            checks_host: material.checks_host,
        };
        let builder =
            ClientConfig::builder_with_details(material.provider.clone(), Arc::new(WallClock))
                .with_protocol_versions(&material.versions)
                .map_err(about("ssl.enabled.protocols"))?
                .dangerous()
                .with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match key {
            Some(key) => builder.with_client_cert_resolver(key),
            None => builder.with_no_client_auth(),
        };
        config.resumption = Resumption::disabled();
        Ok(ClientTls(Arc::new(RwLock::new(Arc::new(config)))))
    }

    /// Makes new connections use the certificates of `other`. Open connections stay as they are.
    pub fn replace(&self, other: &ClientTls) {
        let config = other.config();
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = config;
    }

    /// The TLS state of a new connection to `host`, which is a name or an IP address.
    ///
    /// # Errors
    /// `host` is neither.
    pub fn connection(&self, host: &str) -> io::Result<ClientConnection> {
        let name = ServerName::try_from(host.to_string()).map_err(|_| {
            io::Error::other(format!("{host:?} is not a host name that a certificate can have"))
        })?;
        ClientConnection::new(self.config(), name).map_err(io::Error::other)
    }

    fn config(&self) -> Arc<ClientConfig> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl fmt::Debug for ClientTls {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("ClientTls")
    }
}

/// Verifies a server as rustls does, except that it treats host names as Java does.
#[derive(Debug)]
struct CertificateVerifier {
    trust: Arc<TrustedCertificates>,
    algorithms: WebPkiSupportedAlgorithms,
    checks_host: bool,
}

impl ServerCertVerifier for CertificateVerifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.trust.check_server(own, issuers, now, &self.algorithms)?;
        let readable = with_version(own);
        let parsed = ParsedCertificate::try_from(&readable)?;
        let is_common_name = || match (host, Certificate::parse(own)) {
            (ServerName::DnsName(host), Ok(own)) => own.has_only_common_name(host.as_ref()),
            _ => false,
        };
        match verify_server_name(&parsed, host) {
            Err(error) if self.checks_host && !is_common_name() => Err(error),
            _ => Ok(ServerCertVerified::assertion()),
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
