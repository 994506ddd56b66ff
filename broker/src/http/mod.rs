//! The HTTP thread, which serves `/metrics`, `/health` and `/ready` over HTTP/1.1, with one request
//! per connection.
//!
//! Invariants: results are cached for [`SNAPSHOT_KEPT`], so HTTP requests cannot flood the shards
//! with snapshot requests. A connection holds at most [`request::HEAD_BYTES_MAX`] of input, and
//! concurrent scrapes share one copy of the page. At most [`CONNECTIONS_MAX`] connections are open,
//! each with a deadline. A further connection replaces the oldest.

mod connection;
pub mod health;
pub mod request;
mod shards;

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::Duration;

use connection::{Connection, Next};
use health::Survey;
use mio::{Events, Interest, Poll, Token, Waker};
use request::{Page, Response};
use ringlog_shard::{Remote, net};
use shards::Shards;

use crate::clocks::Clocks;
use crate::config::Config;
use crate::metrics::Detail;
use crate::node::Message;
use crate::status::SharedStatus;

/// The most HTTP connections that may be open at once.
const CONNECTIONS_MAX: usize = 16;
/// How long collected metrics and health data are reused for further requests.
const SNAPSHOT_KEPT: Duration = Duration::from_millis(100);
/// How long the thread pauses after `accept` has failed.
const ACCEPT_REST: Duration = Duration::from_millis(100);
const LISTENER: Token = Token(usize::MAX);
const WAKER: Token = Token(usize::MAX - 1);

/// A handle to the HTTP thread. Dropping it ends the thread.
pub struct Http {
    address: SocketAddr,
    remote: Arc<OnceLock<Remote<Message>>>,
    stop: Arc<AtomicBool>,
    waker: Arc<Waker>,
    thread: Option<JoinHandle<()>>,
}

/// Starts the HTTP thread as configured. Until [`Http::serve`] is called, the broker is reported as
/// alive but not ready.
///
/// # Errors
/// The operator has set `--http-listen`, and the server cannot listen on that address.
pub fn start(
    config: &Config,
    clocks: Clocks,
    status: &Arc<SharedStatus>,
) -> Result<Option<Http>, String> {
    let Some(listen) = config.http_listen else { return Ok(None) };
    let address = listen.address;
    match Http::start(address, config.node_id, clocks, Arc::clone(status)) {
        Ok(http) => {
            tracing::info!(address = %http.address, "metrics, health and readiness over HTTP");
            Ok(Some(http))
        }
        Err(error) if listen.is_explicit => Err(format!(
            "--http-listen: cannot listen on {address}: {error}; choose another address, or none"
        )),
        Err(error) => {
            tracing::warn!(
                %address,
                %error,
                "this address is in use, so /metrics, /health and /ready are not served. Choose \
                 another address with --http-listen"
            );
            Ok(None)
        }
    }
}

/// Asks the shards how they are, without HTTP and without waiting. The function that is returned
/// makes a survey from the answers that have arrived when it is called.
pub fn begin_survey(
    remote: &Remote<Message>,
    status: Arc<SharedStatus>,
) -> impl FnOnce() -> Survey + use<> {
    let detail = Detail::All { partitions_max: 0 };
    let (shards, answers) = (remote.shards(), shards::request_snapshots(remote, detail));
    move || {
        let (snapshots, status) = (answers.try_iter().collect(), status.lock().clone());
        Survey { shards, snapshots, status, was_ready: false }
    }
}

impl Http {
    fn start(
        address: SocketAddr,
        node_id: i32,
        clocks: Clocks,
        status: Arc<SharedStatus>,
    ) -> io::Result<Http> {
        let listener = net::listen(address)?;
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?;
        let mut listener = mio::net::TcpListener::from_std(listener);
        let poll = Poll::new()?;
        poll.registry().register(&mut listener, LISTENER, Interest::READABLE)?;
        let waker = Arc::new(Waker::new(poll.registry(), WAKER)?);
        let (remote, stop) = (Arc::new(OnceLock::new()), Arc::new(AtomicBool::new(false)));
        let http = HttpThread {
            poll,
            listener,
            connections: (0..CONNECTIONS_MAX).map(|_| None).collect(),
            shards: Shards::new(remote.clone(), status, node_id, clocks),
            clocks,
            stop: stop.clone(),
        };
        let thread =
            std::thread::Builder::new().name("ringlog-http".into()).spawn(move || http.run())?;
        Ok(Http { address, remote, stop, waker, thread: Some(thread) })
    }

    /// The address that the server listens on.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Tells the HTTP thread that the shards are running and can be asked for snapshots.
    pub fn serve(&self, remote: Remote<Message>) {
        assert!(self.remote.set(remote).is_ok(), "the shards start once");
    }
}

impl Drop for Http {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Release);
        let woken = self.waker.wake();
        if let (Ok(()), Some(thread)) = (woken, self.thread.take()) {
            // A panic of the HTTP thread has already been printed, and the broker is stopping
            // anyway.
            let _ = thread.join();
        }
    }
}

struct HttpThread {
    poll: Poll,
    listener: mio::net::TcpListener,
    connections: Vec<Option<Connection>>,
    shards: Shards,
    clocks: Clocks,
    stop: Arc<AtomicBool>,
}

impl HttpThread {
    fn run(mut self) {
        let mut events = Events::with_capacity(2 * CONNECTIONS_MAX);
        while !self.stop.load(Ordering::Acquire) {
            let now = (self.clocks.now)();
            let next = self.connections.iter().flatten().map(Connection::deadline).min();
            let wait = next.map(|at| at.saturating_duration_since(now));
            match self.poll.poll(&mut events, wait) {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => {
                    return tracing::error!(
                        %error,
                        "the HTTP server has stopped, because polling failed"
                    );
                }
            }
            for event in &events {
                match event.token() {
                    LISTENER => self.accept(),
                    WAKER => {}
                    Token(at) => self.advance(at),
                }
            }
            let now = (self.clocks.now)();
            for slot in &mut self.connections {
                if slot.as_ref().is_some_and(|connection| connection.deadline() <= now) {
                    *slot = None;
                }
            }
        }
    }

    fn accept(&mut self) {
        loop {
            match self.listener.accept() {
                Ok((stream, _)) => self.admit(stream),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                // The peer has disconnected already, or file descriptors have run out. Waiting
                // connections are accepted when the next connection arrives.
                Err(_) => return std::thread::sleep(ACCEPT_REST),
            }
        }
    }

    fn admit(&mut self, mut stream: mio::net::TcpStream) {
        let free = self.connections.iter().position(Option::is_none);
        let oldest = || {
            let ages = self.connections.iter().enumerate();
            ages.min_by_key(|(_, c)| c.as_ref().map(Connection::begun)).map_or(0, |(at, _)| at)
        };
        let at = free.unwrap_or_else(oldest);
        let both = Interest::READABLE | Interest::WRITABLE;
        if self.poll.registry().register(&mut stream, Token(at), both).is_err() {
            return;
        }
        self.connections[at] = Some(Connection::new(stream, (self.clocks.now)()));
        self.advance(at);
    }

    /// Reads from and writes to a connection until it would block.
    fn advance(&mut self, at: usize) {
        let now = (self.clocks.now)();
        let Some(connection) = self.connections.get_mut(at).and_then(Option::as_mut) else {
            return;
        };
        let next = match connection.read() {
            Next::Answer(asked) => {
                let response = match asked {
                    Ok(Page::Metrics) => self.shards.metrics(),
                    Ok(Page::Health) => self.shards.health(),
                    Ok(Page::Ready) => self.shards.ready(),
                    Err(refusal) => Response::refusal(refusal),
                };
                connection.answer(response, now);
                connection.write()
            }
            Next::Write => connection.write(),
            other => other,
        };
        if matches!(next, Next::Close) {
            self.connections[at] = None;
        }
    }
}
