//! Runs a shard's handshakes on a helper thread. One RSA signature takes as long as 40 small
//! requests, so a flood of handshakes on the shard itself would delay all of its clients.
//!
//! A *step* is the work on the bytes of one receive.
//!
//! Invariant: a connection has at most one step, and receives nothing until that step is done.

use std::collections::VecDeque;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use rustls::Connection;

use super::certificate::Certificate;
use super::channel::open;

/// The time within which a handshake must end.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The most steps that the helper has at once, and so the most that one turn finishes.
const STEPS_RUNNING_MAX: usize = 8;
/// The most bytes that one handshake may receive. A chain of certificates has a few thousand.
const BYTES_MAX: usize = 128 << 10;
/// While a shard's TLS connections hold more than `ALL_BYTES_MAX` bytes of input, a handshake may
/// receive only `BYTES_GRANTED`.
const ALL_BYTES_MAX: usize = 16 << 20;
const BYTES_GRANTED: usize = 8 << 10;

/// A step that is yet to run. `C` identifies its connection.
pub(crate) struct HandshakeJob<C> {
    pub(crate) conn: C,
    pub(crate) session: Box<Connection>,
    pub(crate) bytes: Vec<u8>,
}

/// The end of a handshake.
pub(crate) struct CompletedHandshake {
    /// The subject of the peer's certificate, if it has shown one.
    pub(crate) subject: Option<String>,
    /// What the peer has sent right behind the handshake.
    pub(crate) plaintext: Vec<u8>,
    pub(crate) has_peer_closed: bool,
}

/// A step that has run.
pub(crate) struct HandshakeStepResult<C> {
    pub(crate) conn: C,
    pub(crate) session: Box<Connection>,
    /// `Ok(None)` means that the handshake needs more bytes.
    pub(crate) outcome: Result<Option<CompletedHandshake>, &'static str>,
}

pub(crate) const CLOSED_EARLY: &str = "the peer has closed the connection during the handshake. \
                                       Check that it uses TLS, and look at its log";

impl<C> HandshakeJob<C> {
    fn run(self) -> HandshakeStepResult<C> {
        let HandshakeJob { conn, mut session, bytes } = self;
        let mut plaintext = Vec::new();
        let opened = open(&mut session, &bytes, |more| plaintext.extend_from_slice(more));
        let outcome = opened.and_then(|has_peer_closed| {
            if session.is_handshaking() {
                return if has_peer_closed { Err(CLOSED_EARLY) } else { Ok(None) };
            }
            let own = session.peer_certificates().and_then(<[_]>::first);
            let own = own.map(|der| Certificate::parse(der)).transpose();
            let own = own.map_err(|_| "the peer's certificate is malformed")?;
            Ok(Some(CompletedHandshake {
                subject: own.map(|it| it.subject),
                plaintext,
                has_peer_closed,
            }))
        });
        HandshakeStepResult { conn, session, outcome }
    }
}

/// The handshakes of one shard.
pub(crate) struct Handshakes<C> {
    /// The received bytes that all TLS connections hold, also after their handshakes.
    pub(crate) held_bytes: usize,
    waiting: VecDeque<HandshakeJob<C>>,
    running: usize,
    results: (Sender<HandshakeStepResult<C>>, Receiver<HandshakeStepResult<C>>),
    /// Ascending. An entry stays until its time, even if its handshake has ended.
    deadlines: VecDeque<(Instant, C)>,
}

impl<C: Copy + Send + 'static> Handshakes<C> {
    pub(crate) fn new() -> Handshakes<C> {
        Handshakes {
            held_bytes: 0,
            waiting: VecDeque::new(),
            running: 0,
            results: channel(),
            deadlines: VecDeque::new(),
        }
    }

    /// Starts the clock of a handshake.
    pub(crate) fn begin(&mut self, now: Instant, conn: C) {
        self.deadlines.push_back((now + TIMEOUT, conn));
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.front().map(|(at, _)| *at)
    }

    /// The next connection whose handshake should have ended by `now`.
    pub(crate) fn take_due(&mut self, now: Instant) -> Option<C> {
        if self.next_deadline()? > now {
            return None;
        }
        self.deadlines.pop_front().map(|(_, conn)| conn)
    }

    /// The most bytes that an unfinished handshake may have received.
    pub(crate) fn bytes_max(&self) -> usize {
        if self.held_bytes > ALL_BYTES_MAX { BYTES_GRANTED } else { BYTES_MAX }
    }

    /// Queues a step. The shard's own connections go first, so that clients cannot delay them.
    pub(crate) fn push(&mut self, step: HandshakeJob<C>) {
        match *step.session {
            Connection::Client(_) => self.waiting.push_front(step),
            Connection::Server(_) => self.waiting.push_back(step),
        }
    }

    /// The next job for the helper, if it has room. Steps of closed connections are dropped.
    pub(crate) fn take_job(
        &mut self,
        is_open: impl Fn(C) -> bool,
    ) -> Option<Box<dyn FnOnce() + Send>> {
        if self.running == STEPS_RUNNING_MAX {
            return None;
        }
        let step = std::iter::from_fn(|| self.waiting.pop_front()).find(|it| is_open(it.conn))?;
        let results = self.results.0.clone();
        self.running += 1;
        // The shard may have stopped meanwhile.
        Some(Box::new(move || drop(results.send(step.run()))))
    }

    /// The next step that the helper has finished.
    pub(crate) fn take_done(&mut self) -> Option<HandshakeStepResult<C>> {
        if self.running == 0 {
            return None;
        }
        let done = self.results.1.try_recv().ok()?;
        self.running -= 1;
        Some(done)
    }
}
