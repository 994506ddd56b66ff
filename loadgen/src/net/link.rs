//! A client's connection to one broker, which is opened again after it was lost.
//!
//! Invariant: each request either gets its response, in order, or [`BrokerLink::take_loss`] reports
//! that all open requests are gone. The link sends nothing between a loss and that call.

use std::collections::VecDeque;

use mio::Token;
use ringlog_wire::api::Api;
use ringlog_wire::{ErrorCode, client, header};

use super::connection::{Connection, SocketReadiness};
use super::control::{CLIENT_ID, ControlConnection, retry};
use super::dialer::DialTarget;
use crate::error::Error;
use crate::measure::meter::{MILLISECOND, Nanos};
use crate::worker::WorkerContext;

/// The pause before a failed request or connection is tried again.
pub const RETRY_PAUSE: Nanos = 20 * MILLISECOND;
/// The longest pause between attempts to connect. It can add this much to a measured outage.
const CONNECT_PAUSE_MAX: Nanos = 100 * MILLISECOND;
/// No further request is encoded while this many bytes wait for the socket.
const UNSENT_BYTES_MAX: usize = 128 << 10;

enum LinkState {
    Closed { retry_at: Nanos },
    Dialing,
    Open(Box<Connection>),
}

/// A request that waits for its response.
#[derive(Clone, Copy)]
pub struct SentRequest {
    pub api: &'static Api,
    pub version: i16,
    pub at: Nanos,
    correlation_id: i32,
}

/// A connection with its open requests.
pub struct BrokerLink {
    token: Token,
    target: DialTarget,
    /// The APIs that the client uses here, and the version of each on this connection.
    apis: &'static [Api],
    versions: Vec<i16>,
    state: LinkState,
    connect_pause: Nanos,
    was_lost: bool,
    output: Vec<u8>,
    written: usize,
    sent: VecDeque<SentRequest>,
    correlation_id: i32,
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
            connect_pause: RETRY_PAUSE,
            was_lost: false,
            output: Vec::new(),
            written: 0,
            sent: VecDeque::new(),
            correlation_id: 0,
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
        self.state = LinkState::Open(Box::new(control.attach(&cx.registry, self.token)?));
        self.connect_pause = RETRY_PAUSE;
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
                self.state = LinkState::Closed { retry_at: cx.now + self.connect_pause };
                self.connect_pause = (2 * self.connect_pause).min(CONNECT_PAUSE_MAX);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Whether the link takes a request now. If not, it begins to connect where that is necessary,
    /// and the client is stepped again when it should ask again.
    pub fn can_send(&mut self, cx: &mut WorkerContext<'_>) -> bool {
        match self.state {
            LinkState::Open(_) => return !self.was_lost && self.output.len() < UNSENT_BYTES_MAX,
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
    pub fn send(&mut self, now: Nanos, api: &'static Api, body: impl FnOnce(i16, &mut Vec<u8>)) {
        let listed = self.apis.iter().position(|it| it.key == api.key);
        let version = self.versions[listed.expect("the link was created with this API")];
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let correlation_id = self.correlation_id;
        let out = &mut self.output;
        client::encode_request_into(api, version, correlation_id, Some(CLIENT_ID), out, |out| {
            body(version, out);
        });
        self.sent.push_back(SentRequest { api, version, at: now, correlation_id });
    }

    /// Writes what the socket accepts. Returns whether that has completed the queued requests.
    pub fn flush(&mut self, cx: &mut WorkerContext<'_>) -> bool {
        while let LinkState::Open(connection) = &mut self.state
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
        self.sent.clear();
    }

    /// When the oldest open request was sent.
    pub fn waits_since(&self) -> Option<Nanos> {
        self.sent.front().map(|sent| sent.at)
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
        let LinkState::Open(connection) = &mut self.state else { return Ok(()) };
        connection.note(ready);
        if !ready.readable {
            return Ok(());
        }
        let received = connection.receive(|content| {
            cx.read_clock();
            let unasked = || Error::protocol("a response that matches no request");
            let sent = self.sent.pop_front().ok_or_else(unasked)?;
            let (id, body) = header::parse_response(sent.api, sent.version, content)?;
            if id == sent.correlation_id { each(cx, sent, body) } else { Err(unasked()) }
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
        if let LinkState::Open(_) = self.state {
            self.state = LinkState::Closed { retry_at: cx.now + RETRY_PAUSE };
            self.was_lost = true;
            self.written = 0;
            self.output.clear();
            self.sent.clear();
            cx.wake_at(cx.now);
        }
    }

    /// Whether the connection was closed since the last call.
    pub fn take_loss(&mut self) -> bool {
        std::mem::take(&mut self.was_lost)
    }
}
