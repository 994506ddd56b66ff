//! The side of TLS that accepts a connection.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use rustls::pki_types::CertificateDer;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{ServerConfig, ServerConnection};

use super::certificate::Certificate;
use super::material::{ClientAuth, SettingError, TlsMaterial, WallClock, about, now};
use super::trust::ClientVerifier;

/// How one listener accepts TLS connections. All clones follow [`ServerTls::replace`].
#[derive(Clone)]
pub struct ServerTls(Arc<SharedServerState>);

struct SharedServerState {
    config: RwLock<Arc<ServerConfig>>,
    completed: AtomicU64,
    failed: AtomicU64,
}

impl ServerTls {
    /// A server that shows the key store of `material`.
    ///
    /// # Errors
    /// There is no key store, or clients are asked for certificates without a trust store.
    pub fn new(material: &TlsMaterial) -> Result<ServerTls, SettingError> {
        ServerTls::with_verifier(material, client_verifier(material)?)
    }

    /// The same, but `verifier` decides about the certificates of clients.
    ///
    /// # Errors
    /// There is no key store.
    pub fn with_verifier(
        material: &TlsMaterial,
        verifier: Arc<dyn ClientCertVerifier>,
    ) -> Result<ServerTls, SettingError> {
        let key = material.key.clone().ok_or("a listener with TLS needs a key store");
        let key = key.map_err(about("ssl.keystore.location"))?;
        let mut config =
            ServerConfig::builder_with_details(material.provider.clone(), Arc::new(WallClock))
                .with_protocol_versions(&material.versions)
                .map_err(about("ssl.enabled.protocols"))?
                .with_client_cert_verifier(verifier)
                .with_cert_resolver(key);
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(ServerTls(Arc::new(SharedServerState {
            config: RwLock::new(Arc::new(config)),
            completed: AtomicU64::new(0),
            failed: AtomicU64::new(0),
        })))
    }

    /// Makes new connections use the certificates of `other`. Open connections stay as they are.
    pub fn replace(&self, other: &ServerTls) {
        let config = other.config();
        *self.0.config.write().unwrap_or_else(PoisonError::into_inner) = config;
    }

    /// The number of handshakes that have succeeded, on all shards.
    pub fn handshakes_completed(&self) -> u64 {
        self.0.completed.load(Ordering::Relaxed)
    }

    /// The number of handshakes that have failed or timed out, on all shards.
    pub fn handshakes_failed(&self) -> u64 {
        self.0.failed.load(Ordering::Relaxed)
    }

    /// Counts a handshake that has ended.
    pub fn count_handshake(&self, has_succeeded: bool) {
        let counter = if has_succeeded { &self.0.completed } else { &self.0.failed };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn connection(&self) -> Result<ServerConnection, rustls::Error> {
        ServerConnection::new(self.config())
    }

    /// The settings for the next connection, for a caller that runs rustls itself.
    pub fn config(&self) -> Arc<ServerConfig> {
        self.0.config.read().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl fmt::Debug for ServerTls {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("ServerTls")
    }
}

impl TlsMaterial {
    /// How a server checks the certificates of its clients, if it asks for any.
    pub fn client_verifier(&self) -> Option<Arc<dyn ClientCertVerifier>> {
        client_verifier(self).ok().filter(|it| it.offer_client_auth())
    }

    /// The subject of a client's `chain`, if a server accepts it. The caller must have seen proof
    /// that the client has the key.
    pub fn accepted_subject(&self, chain: &[CertificateDer<'_>]) -> Option<String> {
        let (own, issuers) = chain.split_first()?;
        self.client_verifier()?.verify_client_cert(own, issuers, now()).ok()?;
        Some(Certificate::parse(own).ok()?.subject)
    }
}

fn client_verifier(material: &TlsMaterial) -> Result<Arc<dyn ClientCertVerifier>, SettingError> {
    if material.client_auth == ClientAuth::None {
        return Ok(WebPkiClientVerifier::no_client_auth());
    }
    // Kafka falls back to Java's public authorities, so that anyone can buy a way in.
    let why = "this needs ssl.truststore.location, with the authorities that sign the clients' \
               certificates";
    let trust = material.trust.clone().ok_or(why).map_err(about("ssl.client.auth"))?;
    let is_mandatory = material.requires_certificates();
    Ok(Arc::new(ClientVerifier::new(trust, material.provider.clone(), is_mandatory)))
}
