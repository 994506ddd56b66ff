//! Accepts HTTP connections, and routes their requests.
//!
//! Invariants: at most [`connections_max`] connections are open, and a further one replaces a
//! connection of the address that has most. A connection holds at most
//! [`HEAD_BYTES_MAX`] of a request's head, and has a deadline whenever it waits for its client.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::convert::Infallible;
use std::future::poll_fn;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hyper::body::{Body, Incoming};
use hyper::header::{CONNECTION, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use ringlog_client::http::{CLUSTER_ID_PATH, cluster_fingerprint};
use ringlog_config::ConsoleConfig;
use ringlog_config::tls::ListenerTls;
use ringlog_metrics::clocks::Clocks;
use ringlog_metrics::status::SharedStatus;
use ringlog_shard::panics::contain;
use ringlog_shard::tls::ServerTls;
use std::task::Poll;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_rustls::TlsAcceptor;

use crate::app::Console;
use crate::audience::{Audience, Visitor};
use crate::body::{OnBody, SMALL_BYTES};
use crate::certificates::{AnyCertificate, Chain};
use crate::guard::{check_browser, source};
use crate::lock::lock;
use crate::registry::{ConnectionLogin, LoginProgress};
use crate::response::HttpResponse;
use crate::shards::{MonitoringEndpoint, MonitoringEndpoints};
use crate::{registry, response};

/// The range of [`connections_max`]. Each connection may hold about 100 KiB.
const CONNECTIONS: RangeInclusive<u64> = 64..=1024;
/// The most bytes of a request line and its headers together.
const HEAD_BYTES_MAX: usize = 16 << 10;
/// The longest time for a TLS handshake, and for the arrival of a connection's first request.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest time for sending a response and receiving the next request. The metrics page can
/// have several megabytes.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// The same after a small response. Clients drop an idle connection earlier, so they do not send a
/// request just when the server closes it.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// The most bytes that are read and discarded after the last response. Closing a socket with unread
/// input could make the client lose that response.
const DRAIN_BYTES_MAX: usize = 64 << 10;
/// How long the server pauses after `accept` has failed.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// What the port serves.
pub(crate) struct HttpServices {
    pub status: Arc<SharedStatus>,
    pub clocks: Clocks,
    pub config: ConsoleConfig,
    pub endpoints: MonitoringEndpoints,
    pub console: Option<Arc<Console>>,
    pub registry: Arc<registry::RegistryService>,
    pub tls: Option<Arc<ListenerTls>>,
}

/// What a connection is doing.
#[derive(Clone, Copy)]
enum ConnectionActivity {
    /// The connection waits for its client.
    Idle { since: Instant, deadline: Instant },
    /// The server works on a request. That work has timeouts of its own.
    Answering { since: Instant },
}

impl ConnectionActivity {
    fn idle_for(time: Duration) -> ConnectionActivity {
        let since = Instant::now();
        ConnectionActivity::Idle { since, deadline: since + time }
    }
}

/// A connection's [`ConnectionActivity`], which its task shares with the task that accepts
/// connections.
struct SharedConnectionActivity {
    activity: Mutex<ConnectionActivity>,
    login: ConnectionLogin,
}

/// What closing a connection would cost. Many users can share an address, and a stranger among them
/// must not displace those who have logged in.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum ConnectionWorth {
    /// The connection has not logged in. It is idle, or waits for the outcome of a login.
    Stranger { since: Instant },
    /// The connection has logged in, and is idle.
    IdleUser { since: Instant },
    /// The server works on its request.
    Working { since: Instant },
}

impl SharedConnectionActivity {
    fn get(&self) -> ConnectionActivity {
        *lock(&self.activity)
    }

    fn set(&self, activity: ConnectionActivity) {
        *lock(&self.activity) = activity;
    }

    fn worth(&self) -> ConnectionWorth {
        use ConnectionActivity::{Answering, Idle};
        match (self.get(), self.login.progress()) {
            (Idle { since, .. }, LoginProgress::LoggedIn) => ConnectionWorth::IdleUser { since },
            (Idle { since, .. }, LoginProgress::None | LoginProgress::Attempting)
            | (Answering { since }, LoginProgress::Attempting) => {
                ConnectionWorth::Stranger { since }
            }
            (Answering { since }, LoginProgress::None | LoginProgress::LoggedIn) => {
                ConnectionWorth::Working { since }
            }
        }
    }

    fn deadline(&self) -> Instant {
        match self.get() {
            ConnectionActivity::Idle { deadline, .. } => deadline,
            ConnectionActivity::Answering { .. } => Instant::now() + WRITE_TIMEOUT,
        }
    }
}

struct OpenConnection {
    progress: Arc<SharedConnectionActivity>,
    task: JoinHandle<()>,
    source: IpAddr,
}

/// How many connections the HTTP port holds in a process that may open this many `files`.
pub fn connections_max(files: u64) -> usize {
    (files / 8).clamp(*CONNECTIONS.start(), *CONNECTIONS.end()) as usize
}

/// Closes the connection that is worth least, among those of the address that has most.
fn close_one(open: &mut Vec<OpenConnection>) {
    let mut counts = HashMap::<IpAddr, usize>::new();
    for connection in &*open {
        *counts.entry(connection.source).or_default() += 1;
    }
    let rank = |at: &usize| (Reverse(counts[&open[*at].source]), open[*at].progress.worth());
    if let Some(oldest) = (0..open.len()).min_by_key(rank) {
        open.swap_remove(oldest).task.abort();
    }
}

/// Serves the port until the runtime ends.
pub(crate) async fn accept(listener: TcpListener, site: Arc<HttpServices>, connections_max: usize) {
    let mut open = Vec::<OpenConnection>::new();
    loop {
        let Ok((stream, peer)) = listener.accept().await else {
            // The peer has disconnected already, or file descriptors have run out.
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        open.retain(|it| !it.task.is_finished());
        if open.len() >= connections_max {
            close_one(&mut open);
        }
        let progress = Arc::new(SharedConnectionActivity {
            activity: Mutex::new(ConnectionActivity::idle_for(READ_TIMEOUT)),
            login: ConnectionLogin::default(),
        });
        let task = tokio::spawn(connection(stream, peer.ip(), site.clone(), progress.clone()));
        open.push(OpenConnection { progress, task, source: source(peer.ip()) });
        // The new connection reads its request before a flood of others can replace it.
        tokio::task::yield_now().await;
    }
}

async fn connection(
    mut stream: TcpStream,
    peer: IpAddr,
    site: Arc<HttpServices>,
    progress: Arc<SharedConnectionActivity>,
) {
    let Some(tls) = &site.tls else {
        return serve(&mut stream, peer, Chain::default(), &site, &progress).await;
    };
    let server = tls.server.as_ref().expect("the node has this port");
    let config = asking_for_certificates(tls, &site).as_ref().unwrap_or(server).config();
    let secured = timeout(READ_TIMEOUT, TlsAcceptor::from(config).accept(stream)).await;
    server.count_handshake(matches!(secured, Ok(Ok(_))));
    if let Ok(Ok(mut stream)) = secured {
        progress.set(ConnectionActivity::idle_for(READ_TIMEOUT));
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default().into();
        serve(&mut stream, peer, chain, &site, &progress).await;
    }
}

/// The port's TLS with a request for the certificates that the registry takes. Returns `None` if it
/// takes none, or if the port has an `ssl.client.auth` of its own.
fn asking_for_certificates(port: &ListenerTls, site: &HttpServices) -> Option<ServerTls> {
    let material = port.state().material;
    if material.client_verifier().is_some() {
        return None;
    }
    let verifier = AnyCertificate::of(site.registry.tls_listeners())?;
    ServerTls::with_verifier(&material, Arc::new(verifier)).ok()
}

/// A connection with or without TLS.
trait HttpStream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> HttpStream for S {}

/// Answers the requests of one connection until it ends or misses its deadline.
async fn serve(
    stream: &mut dyn HttpStream,
    peer: IpAddr,
    chain: Chain,
    site: &Arc<HttpServices>,
    progress: &Arc<SharedConnectionActivity>,
) {
    let shared = (site.clone(), progress.clone(), chain);
    let login = progress.login.clone();
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(login.clone());
        let (site, progress, chain) = shared.clone();
        async move {
            let own = progress.clone();
            let begin_response =
                move || own.set(ConnectionActivity::Answering { since: Instant::now() });
            if request.body().is_end_stream() {
                begin_response();
            } else {
                progress.set(ConnectionActivity::idle_for(WRITE_TIMEOUT));
                request.extensions_mut().insert(OnBody(Arc::new(begin_response)));
            }
            let response = contained(&site, route(&site, request, peer, chain)).await;
            let is_small = response.body().size_hint().lower() <= SMALL_BYTES as u64;
            progress.set(ConnectionActivity::idle_for(if is_small {
                IDLE_TIMEOUT
            } else {
                WRITE_TIMEOUT
            }));
            Ok::<_, Infallible>(response)
        }
    });
    let mut http = http1::Builder::new();
    http.max_buf_size(HEAD_BYTES_MAX).half_close(true).title_case_headers(true);
    {
        let mut serving = pin!(http.serve_connection(TokioIo::new(&mut *stream), service));
        // The next request may bring the deadline forward.
        let next_check = || progress.deadline().min(Instant::now() + WRITE_TIMEOUT);
        while timeout_at(next_check(), &mut serving).await.is_err() {
            if progress.deadline() <= Instant::now() {
                return;
            }
        }
    }
    // The connection is closed now, whatever the result.
    let _ = timeout(READ_TIMEOUT, drain(stream)).await;
}

async fn drain(mut stream: &mut dyn HttpStream) -> std::io::Result<()> {
    poll_fn(|cx| Pin::new(&mut stream).poll_shutdown(cx)).await?;
    let mut bytes = [0; 1024];
    let mut drained = 0;
    while drained < DRAIN_BYTES_MAX {
        let mut buffer = ReadBuf::new(&mut bytes);
        poll_fn(|cx| Pin::new(&mut stream).poll_read(cx, &mut buffer)).await?;
        match buffer.filled().len() {
            0 => break,
            count => drained += count,
        }
    }
    Ok(())
}

/// Waits for a response, and turns a panic on the way to it into the status 500. This thread keeps
/// no data, but only sessions and limits.
async fn contained(
    site: &HttpServices,
    response: impl Future<Output = HttpResponse>,
) -> HttpResponse {
    let mut response = pin!(response);
    poll_fn(|cx| {
        contain(|| response.as_mut().poll(cx)).unwrap_or_else(|panic| {
            site.status.lock().internal_errors.add_request((site.clocks.now)(), "HTTP", &panic);
            Poll::Ready(response::text(StatusCode::INTERNAL_SERVER_ERROR, response::INTERNAL_ERROR))
        })
    })
    .await
}

/// The audience of a request for a monitoring path, or the response that refuses it.
async fn audience(
    site: &HttpServices,
    request: &Request<Incoming>,
    peer: IpAddr,
    chain: Chain,
) -> Result<Audience, HttpResponse> {
    if request.method() != Method::GET {
        return Err(response::text(StatusCode::METHOD_NOT_ALLOWED, "Only GET is served here."));
    }
    let headers = request.headers();
    check_browser(headers, &site.config.hosts)
        .map_err(|why| response::text(StatusCode::FORBIDDEN, why))?;
    let visitor = Visitor { headers, peer, chain, connection: ConnectionLogin::of(request) };
    Ok(Audience::of(visitor, &site.config, &site.registry).await?)
}

async fn route(
    site: &HttpServices,
    request: Request<Incoming>,
    peer: IpAddr,
    chain: Chain,
) -> HttpResponse {
    let path = request.uri().path();
    let mut response = match (MonitoringEndpoint::at(path), &site.console) {
        (Some(endpoint), _) => match audience(site, &request, peer, chain).await {
            Ok(audience) => site.endpoints.get(endpoint, audience).await.into(),
            Err(refusal) => refusal,
        },
        (None, _) if path == CLUSTER_ID_PATH => {
            match (audience(site, &request, peer, chain).await, site.registry.cluster_id()) {
                (Err(refusal), _) => refusal,
                (_, Err(why)) => response::text(StatusCode::SERVICE_UNAVAILABLE, &why.message),
                // The id is the key of the salts that SCRAM makes up for unknown users.
                (Ok(Audience::Stranger), Ok(id)) => {
                    response::text(StatusCode::OK, &cluster_fingerprint(&id))
                }
                (Ok(Audience::Operator | Audience::Monitor), Ok(id)) => {
                    response::text(StatusCode::OK, &id)
                }
            }
        }
        (None, _) if ringlog_registry::RegistryRequest::is_for_registry(path) => {
            return site.registry.respond(request, peer, chain).await;
        }
        (None, Some(console)) if Console::serves(path) => {
            return console.respond(request, peer).await;
        }
        (None, _) => response::text(
            StatusCode::NOT_FOUND,
            "Not found. Use /metrics, /health, /ready, /caught-up or /subjects.",
        ),
    };
    // A probe that is a shell script reads until the connection ends.
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    response
}
