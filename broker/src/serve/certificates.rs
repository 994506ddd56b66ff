//! Watches a node's TLS stores, and warns of listeners and certificates that need attention.

use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, anyhow};
use ringlog_config::Config;
use ringlog_config::tls::{ListenerTls, TlsListeners};
use ringlog_metrics::clocks::Clocks;
use ringlog_metrics::status::{CertificateStatus, SharedStatus, TlsStatus};
use ringlog_shard::tls::Certificate;
use ringlog_wire::security::SecurityProtocol;

/// How often the stores are read to see whether they have changed.
const INTERVAL: Duration = Duration::from_secs(1);
const DAY_SECONDS: i64 = 86_400;
/// A certificate that expires within this many days gets a warning.
const WARNING_DAYS: i64 = 30;

/// The thread that watches the stores. It ends when this is dropped.
pub(super) struct CertificateWatcher {
    tls: TlsListeners,
    /// Held during a refresh.
    refreshing: Arc<Mutex<()>>,
    _stop: Sender<()>,
}

impl CertificateWatcher {
    /// Starts the thread, if the node uses TLS.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub fn start(
        tls: &TlsListeners,
        clocks: Clocks,
        status: &Arc<SharedStatus>,
    ) -> anyhow::Result<Option<CertificateWatcher>> {
        if tls.listeners().is_empty() {
            return Ok(None);
        }
        let (stop, stopped) = channel();
        let refreshing = Arc::default();
        let watcher = CertificateWatcher {
            tls: tls.clone(),
            refreshing: Arc::clone(&refreshing),
            _stop: stop,
        };
        let tls = tls.clone();
        let status = Arc::clone(status);
        let mut warns_at = i64::MIN;
        let watch = move || {
            loop {
                refresh(&tls, &refreshing);
                let now = (clocks.wall_ms)() / 1000;
                status.lock().tls = tls.listeners().iter().map(|it| status_of(it)).collect();
                if now >= warns_at {
                    warns_at = now + DAY_SECONDS;
                    for it in &certificate_warnings(&tls, now) {
                        tracing::warn!("{it}");
                    }
                }
                if stopped.recv_timeout(INTERVAL) != Err(RecvTimeoutError::Timeout) {
                    return;
                }
            }
        };
        let thread = std::thread::Builder::new().name("ringlog-stores".into()).spawn(watch);
        thread.context("a thread cannot start")?;
        Ok(Some(watcher))
    }

    /// Takes changed settings and files in now, and waits for that.
    ///
    /// # Errors
    /// A listener's dynamic settings cannot be used. The broker must then not start, because the
    /// static settings may protect less.
    pub fn refresh(&self) -> anyhow::Result<()> {
        refresh(&self.tls, &self.refreshing);
        self.tls.listeners().iter().try_for_each(|listener| match listener.state().refusal {
            None => Ok(()),
            Some(why) => Err(anyhow!(
                "the listener {} cannot use the TLS settings that were given to this broker while \
                 it ran: {why}. Put valid stores into these files",
                listener.name
            )),
        })
    }
}

fn refresh(tls: &TlsListeners, refreshing: &Mutex<()>) {
    let _alone = refreshing.lock();
    for listener in tls.listeners() {
        listener.refresh();
    }
}

fn status_of(listener: &ListenerTls) -> TlsStatus {
    let name = &listener.name;
    let state = listener.state();
    let chain = &state.material.chain;
    let trusted = &state.material.trusted;
    let describe = |store, it: &Certificate| CertificateStatus {
        store,
        subject: it.subject.clone(),
        serial: it.serial.clone(),
        expires_seconds: it.expires_seconds,
    };
    let own = chain.iter().map(|it| describe("keystore", it));
    let refusal = state.refusal.iter().map(|refusal| {
        let why = refusal.without_path();
        format!(
            "The listener {name} keeps its old TLS stores, because the new ones are refused: \
             {why}. Repair them before the next restart."
        )
    });
    let expired = chain.first().filter(|own| own.has_expired()).map(|_| {
        format!("The certificate of the listener {name} has expired. Replace its key store.")
    });
    TlsStatus {
        listener: name.clone(),
        handshakes_completed: listener.server.as_ref().map_or(0, |it| it.handshakes_completed()),
        handshakes_failed: listener.server.as_ref().map_or(0, |it| it.handshakes_failed()),
        certificates: own.chain(trusted.iter().map(|it| describe("truststore", it))).collect(),
        problems: refusal.chain(expired).collect(),
    }
}

/// What `ringlog check` says about listeners and certificates at `now`, in seconds since 1970.
pub fn security_warnings(config: &Config, now: i64) -> Vec<String> {
    let own = config.listeners.iter().map(|it| (&it.name, it.protocol, it.address));
    let controller = config
        .controller
        .as_ref()
        .and_then(|it| Some((&it.listener, config.cluster.controller_protocol, it.address?)));
    let reachable = own.chain(controller).filter(|(.., at)| !at.ip().to_canonical().is_loopback());
    let exposed = reachable.filter_map(|(name, protocol, address)| {
        let missing = match protocol {
            SecurityProtocol::Plaintext => {
                "neither encrypts nor authenticates. Use SSL or SASL_SSL"
            }
            SecurityProtocol::SaslPlaintext => "does not encrypt logins or records. Use SASL_SSL",
            _ if protocol.has_sasl() => return None,
            _ if config.tls.of(name)?.state().material.requires_certificates() => return None,
            _ => "lets clients in without a certificate. Set ssl.client.auth=required",
        };
        Some(format!("other machines can reach the listener {name} at {address}, and it {missing}"))
    });
    exposed.chain(certificate_warnings(&config.tls, now)).collect()
}

fn certificate_warnings(tls: &TlsListeners, now: i64) -> Vec<String> {
    let mut warnings = Vec::new();
    for listener in tls.listeners() {
        let name = &listener.name;
        let material = listener.state().material;
        // An old authority may stay in a trust store beside its successor.
        let last_trusted = material.trusted.iter().max_by_key(|it| it.expires_seconds);
        let own = material.chain.iter().map(|it| ("key", it));
        for (store, it) in own.chain(last_trusted.map(|it| ("trust", it))) {
            let when = match (it.expires_seconds - now).div_euclid(DAY_SECONDS) {
                ..0 => "has expired".to_string(),
                days @ 0..WARNING_DAYS => format!("expires within {} days", days + 1),
                _ => continue,
            };
            warnings.push(format!(
                "the certificate {:?} in the {store} store of the listener {name} {when}",
                it.subject
            ));
        }
        if let Some(error) = material.unsupported_certificate() {
            warnings.push(format!("for the listener {name}, {}", error.why));
        }
    }
    warnings
}
