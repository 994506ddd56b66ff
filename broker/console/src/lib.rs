//! The HTTP port, which serves `/metrics`, `/health`, `/ready`, the console and the schema
//! registry.
//!
//! ```text
//! server: hyper, on one thread with tokio
//!   ├─ shards:    /metrics, /health and /ready, on one thread that waits for the shards
//!   ├─ app:       the console's files, and its Kafka requests on a few threads of low priority
//!   └─ registry:  the schema registry, with threads for each kind of its work
//! ```
//!
//! [`health`] decides what the probes answer, and `lag` computes the lag of groups.
//!
//! Invariant: the thread with tokio never blocks, and the three parts share no other thread. So a
//! busy console or registry cannot delay a probe.
#![forbid(unsafe_code)]

mod app;
mod audience;
mod body;
mod certificates;
mod guard;
pub mod health;
mod lag;
mod lock;
mod paths;
mod registry;
mod response;
mod server;
mod shards;

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;

use app::Console;
use health::BrokerSnapshot;
use ringlog_config::{
    Config, ConsoleAccess, HTTPS_LISTENER, HttpListen, REGISTRY_CLOSED, RegistryAccess,
};
use ringlog_metrics::clocks::Clocks;
use ringlog_metrics::status::SharedStatus;
use ringlog_metrics::{MetricsDetail, ShardQuery};
use ringlog_shard::{ShardSender, net, probe, uring};
use server::HttpServices;
pub use server::connections_max;
use shards::{MonitoringEndpoints, ShardQuerier};
use tokio::sync::oneshot;

/// A handle to the HTTP thread. Dropping it ends the thread.
pub struct HttpServer {
    address: SocketAddr,
    remote: Arc<OnceLock<ShardSender<ShardQuery>>>,
    /// The thread ends when the sender is dropped.
    running: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

/// The HTTP port that the operator has chosen cannot be opened.
#[derive(Debug, thiserror::Error)]
#[error("--http-listen: cannot listen on {address}: {error}; choose another address, or none")]
pub struct ListenError {
    address: SocketAddr,
    error: io::Error,
}

/// Starts the HTTP thread as configured. Until [`HttpServer::serve`] is called, the broker is
/// reported as alive but not ready.
///
/// # Errors
/// The operator has set `--http-listen`, and the server cannot listen on that address.
pub fn start(
    config: &Config,
    clocks: Clocks,
    status: &Arc<SharedStatus>,
) -> Result<Option<HttpServer>, ListenError> {
    let Some(listen) = config.http_listen else { return Ok(None) };
    let address = listen.address;
    match HttpServer::start(config, listen, clocks, status) {
        Ok(http) => {
            tracing::info!(address = %http.address, "metrics, health and readiness over HTTP");
            let scheme = if listen.has_tls { "https" } else { "http" };
            let url = format!("{scheme}://{}/", http.address);
            match &config.console.access {
                ConsoleAccess::Open(_) => tracing::info!(url, "the console needs no login"),
                ConsoleAccess::Login(_) => tracing::info!(url, "the console needs a login"),
                ConsoleAccess::Closed(why) => tracing::info!(why, "the console is closed"),
                ConsoleAccess::Off => {}
            }
            match config.console.registry {
                _ if !config.is_broker => {}
                RegistryAccess::Off => tracing::info!("the schema registry is off"),
                _ if config.console.registry_listeners.direct.is_empty() => {
                    tracing::warn!("{REGISTRY_CLOSED} To do without it, give --registry off.");
                }
                RegistryAccess::Open | RegistryAccess::OpenLocally => {
                    tracing::info!(url, "the schema registry takes changes without a login");
                }
                RegistryAccess::Login => tracing::info!(
                    url,
                    "the schema registry takes changes only with a login or a certificate. \
                     --registry open lets everyone make them"
                ),
            }
            Ok(Some(http))
        }
        Err(error) if listen.is_explicit => Err(ListenError { address, error }),
        Err(error) => {
            tracing::warn!(
                %address,
                %error,
                "this address is in use, so the schema registry, the console, /metrics, /health \
                 and /ready are not served. Choose another address with --http-listen"
            );
            Ok(None)
        }
    }
}

/// Asks the shards how they are, without HTTP and without waiting. The function that is returned
/// makes a snapshot from the answers that have arrived when it is called.
pub fn request_snapshots(
    remote: &ShardSender<ShardQuery>,
    status: Arc<SharedStatus>,
) -> impl FnOnce() -> BrokerSnapshot + use<> {
    let detail = MetricsDetail::All { partitions_max: 0 };
    let shards = remote.shards();
    let responses = shards::request_snapshots(remote, detail);
    move || {
        let snapshots = responses.try_iter().collect();
        let status = status.lock().clone();
        BrokerSnapshot { shards, snapshots, status, was_ready: false }
    }
}

impl HttpServer {
    fn start(
        config: &Config,
        listen: HttpListen,
        clocks: Clocks,
        status: &Arc<SharedStatus>,
    ) -> io::Result<HttpServer> {
        let listener = net::listen(listen.address)?;
        let connections_max = connections_max(probe::raise_open_files());
        // The standard library's backlog is too short for many clients that start together.
        rustix::net::listen(&listener, connections_max.max(128) as i32)?;
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .max_blocking_threads(app::THREADS_MAX)
            .thread_name("ringlog-console")
            .on_thread_start(uring::run_in_background)
            .build()?;
        let entered = runtime.enter();
        let listener = tokio::net::TcpListener::from_std(listener)?;
        let remote = Arc::new(OnceLock::new());
        let shards = ShardQuerier::new(remote.clone(), status.clone(), config, clocks);
        let endpoints = MonitoringEndpoints::start(shards)?;
        let registry = registry::RegistryService::new(config, clocks, status, remote.clone())?;
        let console = (config.console.access != ConsoleAccess::Off).then(|| {
            let listen = HttpListen { address, ..listen };
            Console::start(config, listen, clocks, status, &endpoints, &registry, remote.clone())
        });
        let tls = config.tls.of(HTTPS_LISTENER).filter(|_| listen.has_tls).cloned();
        assert_eq!(tls.is_some(), listen.has_tls, "the configuration has loaded the key store");
        let config = config.console.clone();
        let status = Arc::clone(status);
        let site = HttpServices { config, status, clocks, endpoints, console, registry, tls };
        runtime.spawn(server::accept(listener, Arc::new(site), connections_max));
        drop(entered);
        let (stop, stopped) = oneshot::channel();
        let thread = std::thread::Builder::new().name("ringlog-http".into()).spawn(move || {
            let _ = runtime.block_on(stopped);
            // A Kafka request of the console that still waits must not delay the broker's stop.
            runtime.shutdown_background();
        })?;
        Ok(HttpServer { address, remote, running: Some((stop, thread)) })
    }

    /// The address that the server listens on.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Tells the HTTP thread that the shards are running and can be asked for snapshots.
    pub fn serve(&self, remote: ShardSender<ShardQuery>) {
        assert!(self.remote.set(remote).is_ok(), "the shards start once");
    }
}

impl Drop for HttpServer {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            // A panic of the HTTP thread has already been printed, and the broker is stopping
            // anyway.
            let _ = thread.join();
        }
    }
}
