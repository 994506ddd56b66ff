//! A client's connection to one broker, which is opened again after it was lost.
//!
//! Invariant: each request either gets its response, in order, or [`BrokerLink::take_loss`] reports
//! that all open requests are gone. The link sends nothing between a loss and that call.

use std::time::{Duration, Instant};

use mio::Token;
use ringlog_client_core::{Backoff, ClientConnection, Readiness, Received, Retries};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::Api;

use super::connection::{Connection, SocketReadiness};
use super::control::{ControlConnection, explain_failure, retry};
use super::dialer::DialTarget;
use crate::error::Error;
use crate::measure::meter::{MILLISECOND, Nanos};
use crate::worker::WorkerContext;

/// The pause before a failed request or connection is tried again.
pub const RETRY_PAUSE: Nanos = 20 * MILLISECOND;
/// The pauses between attempts to connect. They are short, because they add to a measured outage.
const BACKOFF: Backoff =
    Backoff { first: Duration::from_nanos(RETRY_PAUSE), longest: Duration::from_millis(100) };
/// No further request is encoded while this many bytes wait for the socket.
const UNSENT_BYTES_MAX: usize = 128 << 10;

enum LinkState {
    Closed { retry_at: Nanos },
    Dialing,
    Open(Box<Connection>, Box<ClientConnection>),
}

/// A request that has got its response.
#[derive(Clone, Copy)]
pub struct SentRequest {
    pub api_key: i16,
    pub version: i16,
    pub at: Nanos,
}

/// A connection with its open requests.
pub struct BrokerLink {
    token: Token,
    target: DialTarget,
    /// The APIs that the client uses here, and the version of each on this connection.
    apis: &'static [Api],
    versions: Vec<i16>,
    state: LinkState,
    retries: Retries,
    was_lost: bool,
    output: Vec<u8>,
    written: usize,
}

impl BrokerLink {
    /// Creates a link that is not connected yet.
    pub fn new(token: Token, target: DialTarget, apis: &'static [Api]) -> BrokerLink {
        BrokerLink {
            token,
            target,
            apis,
            versions: Vec::new(),
            state: LinkState::Closed { retry_at: 0 },
            retries: Retries::new(BACKOFF, token),
            was_lost: false,
            output: Vec::new(),
            written: 0,
        }
    }

    /// Connects before the run, and blocks meanwhile.
    pub fn connect_now(&mut self, cx: &WorkerContext<'_>) -> Result<(), Error> {
        self.attach(cx, retry(cx.options.timeout(), || self.target.connect(cx.cluster))?)
    }

    /// Takes over an open connection to the target.
    ///
    /// # Errors
    /// One of the link's APIs has no common version, or the socket cannot be registered.
    pub fn attach(
        &mut self,
        cx: &WorkerContext<'_>,
        control: ControlConnection,
    ) -> Result<(), Error> {
        let versions = self.apis.iter().map(|api| control.negotiate(api));
        self.versions = versions.collect::<Result<_, _>>()?;
        let (connection, protocol) = control.attach(&cx.registry, self.token)?;
        self.state = LinkState::Open(Box::new(connection), Box::new(protocol));
        self.retries.succeeded();
        Ok(())
    }

    /// Takes the result of the attempt that [`BrokerLink::can_send`] has begun.
    ///
    /// # Errors
    /// The attempt has failed for good. A temporary failure only schedules a retry.
    pub fn dialed(
        &mut self,
        cx: &mut WorkerContext<'_>,
        result: Result<ControlConnection, Error>,
    ) -> Result<(), Error> {
        match result.and_then(|control| self.attach(cx, control)) {
            Ok(()) => cx.counts.reconnections += 1,
            Err(error) if error.is_temporary() => {
                cx.note_error("connection failed", &error);
                let pause = self.retries.failed().as_nanos() as Nanos;
                self.state = LinkState::Closed { retry_at: cx.now + pause };
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Whether the link takes a request now. If not, it begins to connect where that is necessary,
    /// and the client is stepped again when it should ask again. [`BrokerLink::flush`] has to
    /// follow in both cases, because the login may have to be renewed.
    pub fn can_send(&mut self, cx: &mut WorkerContext<'_>) -> bool {
        match self.state {
            LinkState::Open(..) if self.was_lost || self.output.len() >= UNSENT_BYTES_MAX => {}
            LinkState::Open(_, ref mut protocol) => {
                match protocol.poll(cx.instant, &mut self.output) {
                    Readiness::Ready => return true,
                    Readiness::Busy => {}
                    Readiness::Throttled(until) => cx.wake_at(cx.nanos_at(until)),
                }
            }
            LinkState::Closed { retry_at } if cx.now < retry_at => cx.wake_at(retry_at),
            LinkState::Closed { .. } => {
                cx.dialer.dial(self.token, &self.target);
                self.state = LinkState::Dialing;
            }
            LinkState::Dialing => {}
        }
        false
    }

    /// Queues a request, whose `body` gets the version. [`BrokerLink::can_send`] must have allowed
    /// it.
    pub fn send(&mut self, now: Instant, api: &'static Api, body: impl FnOnce(i16, &mut Vec<u8>)) {
        let listed = self.apis.iter().position(|it| it.key == api.key);
        let version = self.versions[listed.expect("the link was created with this API")];
        let LinkState::Open(_, protocol) = &mut self.state else { panic!("the link is not open") };
        protocol.send(now, api, version, &mut self.output, |out| body(version, out));
    }

    /// Writes what the socket accepts. Returns whether that has completed the queued requests.
    pub fn flush(&mut self, cx: &mut WorkerContext<'_>) -> bool {
        while let LinkState::Open(connection, _) = &mut self.state
            && self.written < self.output.len()
            && connection.is_writable()
        {
            match connection.send(&self.output[self.written..]) {
                Ok(bytes) => self.written += bytes,
                Err(error) => self.lose(cx, &error),
            }
        }
        let is_complete = self.written > 0 && self.written == self.output.len();
        if is_complete {
            self.output.clear();
            self.written = 0;
        }
        is_complete
    }

    /// Forgets the open requests, because they have `acks=0` and get no responses.
    pub fn expect_no_responses(&mut self) {
        if let LinkState::Open(_, protocol) = &mut self.state {
            protocol.expect_no_responses();
        }
    }

    /// When the oldest open request was sent.
    pub fn waits_since(&self) -> Option<Instant> {
        let LinkState::Open(_, protocol) = &self.state else { return None };
        protocol.awaited().map(|sent| sent.at)
    }

    /// Handles an event of the socket, and calls `each` with the body of each response.
    ///
    /// # Errors
    /// A response is malformed or unexpected, or `each` fails. A lost connection is no error.
    pub fn receive<'a>(
        &mut self,
        cx: &mut WorkerContext<'a>,
        ready: SocketReadiness,
        mut each: impl FnMut(&mut WorkerContext<'a>, SentRequest, &[u8]) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let LinkState::Open(connection, protocol) = &mut self.state else { return Ok(()) };
        connection.note(ready);
        if !ready.readable {
            return Ok(());
        }
        let received = connection.receive(|content| {
            cx.read_clock();
            match protocol.receive(cx.instant, content, &mut self.output) {
                Ok(Received::Response(sent, body)) => {
                    let at = cx.nanos_at(sent.at);
                    each(cx, SentRequest { api_key: sent.api.key, version: sent.version, at }, body)
                }
                Ok(Received::Handshake) => Ok(()),
                Err(failure) => Err(explain_failure(failure, self.target.to_string())),
            }
        });
        match received {
            Err(error @ Error::Io { .. }) => self.lose(cx, &error),
            other => other?,
        }
        Ok(())
    }

    /// Handles the error `code` in a response about `what`. It fails unless a retry can help.
    pub fn refused(
        &mut self,
        cx: &mut WorkerContext<'_>,
        what: &str,
        code: ErrorCode,
    ) -> Result<(), Error> {
        let error = Error::Refused(what.into(), code);
        if !error.is_temporary() {
            return Err(error);
        }
        cx.note_error(code.name(), &error);
        if matches!(code, ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable) {
            self.close(cx);
        }
        Ok(())
    }

    fn lose(&mut self, cx: &mut WorkerContext<'_>, error: &Error) {
        cx.note_error("connection lost", error);
        self.close(cx);
    }

    /// Closes the connection if it is open. Its open requests are lost.
    pub fn close(&mut self, cx: &mut WorkerContext<'_>) {
        if let LinkState::Open(..) = self.state {
            self.state = LinkState::Closed { retry_at: cx.now + RETRY_PAUSE };
            self.was_lost = true;
            self.written = 0;
            self.output.clear();
            cx.wake_at(cx.now);
        }
    }

    /// Whether the connection was closed since the last call.
    pub fn take_loss(&mut self) -> bool {
        std::mem::take(&mut self.was_lost)
    }
}
