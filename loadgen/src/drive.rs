//! The event loop of one worker. It polls the sockets, steps the engine and handles Ctrl-C.
//!
//! If the engine's next step is less than `SPIN` away, the loop polls without sleeping. The poll's
//! timeout has a resolution of 1 ms, and an open-loop run must not send that late. While it spins,
//! the loop yields its core to other work, such as the kernel's completion of the broker's writes.
//! Otherwise it would measure delays that it causes itself.

use std::io::ErrorKind;
use std::thread;
use std::time::{Duration, Instant};

use mio::{Events, Poll};

use crate::client::Readiness;
use crate::error::Error;
use crate::interrupt;
use crate::workers::Worker;

/// The longest sleep of the loop, and the interval at which deadlines and backoffs are checked.
pub const TICK: Duration = Duration::from_millis(10);

const SPIN: Duration = Duration::from_micros(1_500);
const EVENTS_MAX: usize = 1024;
/// How long an interrupted run waits for its requests in flight.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// A workload that is stepped by the loop.
pub trait Engine {
    /// Begins the warm-up at `now`. The loop calls this once, before anything else.
    fn start(&mut self, now: Instant, worker: &Worker<'_>);
    /// Handles the poll's events for connection `index`.
    fn ready(&mut self, index: usize, ready: Readiness) -> Result<(), Error>;
    /// Handles the passing of time, and returns when the engine wants its next step. The loop calls
    /// this at least once per `TICK`.
    fn tick(&mut self, now: Instant) -> Result<Option<Instant>, Error>;
    /// Whether there is nothing left to do.
    fn is_finished(&self) -> bool;
    /// Stops issuing new requests. The run ends when the requests in flight are answered.
    fn stop(&mut self);
}

/// Waits for the other workers, and runs the engine to its end or until the worker must stop.
pub fn drive(poll: &mut Poll, engine: &mut impl Engine, worker: &Worker<'_>) -> Result<(), Error> {
    interrupt::watch()?;
    engine.start(worker.wait_for_all(), worker);
    let mut events = Events::with_capacity(EVENTS_MAX);
    let mut give_up_at = None;
    loop {
        let now = Instant::now();
        if give_up_at.is_none() && worker.must_stop() {
            give_up_at = Some(now + STOP_TIMEOUT);
            engine.stop();
        }
        let next = engine.tick(now)?;
        if engine.is_finished() || give_up_at.is_some_and(|at| now >= at) {
            return Ok(());
        }
        let wait = next.map_or(TICK, |at| at.saturating_duration_since(now)).min(TICK);
        let wait = wait.checked_sub(SPIN).unwrap_or_default();
        match poll.poll(&mut events, Some(wait)) {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Err(error) => return Err(Error::io("poll", error)),
        }
        if wait.is_zero() && events.is_empty() {
            thread::yield_now();
        }
        for event in &events {
            engine.ready(event.token().0, event.into())?;
        }
    }
}
