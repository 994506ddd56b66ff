//! The event loop of one worker. It polls the sockets, steps the engine and handles Ctrl-C.
//!
//! An open-loop run must not send late. So if the engine's next step is less than `--spin-micros`
//! away, the loop polls without sleeping. While it spins, the loop yields its core to other work,
//! such as the kernel's completion of the broker's writes. Otherwise it would measure delays that
//! it causes itself.

use std::io::{self, ErrorKind};
use std::thread;
use std::time::{Duration, Instant};

use mio::{Events, Poll};
use rustix::event::{PollFd, PollFlags, Timespec};

use crate::client::Readiness;
use crate::error::Error;
use crate::interrupt;
use crate::workers::Worker;

/// The longest sleep of the loop, and the interval at which deadlines and backoffs are checked.
pub const TICK: Duration = Duration::from_millis(10);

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
        let until = |at: Instant| at.saturating_duration_since(now).saturating_sub(worker.spin);
        let wait = next.map_or(TICK, until).min(TICK);
        match wait_for_events(poll, &mut events, wait) {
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

/// Waits for at most `wait`. mio rounds a timeout up to whole milliseconds, which would make a
/// request late, so any other timeout is given to `ppoll`.
fn wait_for_events(poll: &mut Poll, events: &mut Events, wait: Duration) -> io::Result<()> {
    if wait.subsec_nanos().is_multiple_of(1_000_000) {
        return poll.poll(events, Some(wait));
    }
    let timeout = Timespec::try_from(wait).expect("the wait is short");
    rustix::event::poll(&mut [PollFd::new(poll.registry(), PollFlags::IN)], Some(&timeout))?;
    poll.poll(events, Some(Duration::ZERO))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_is_not_rounded_up_and_ends_with_an_event() {
        let (mut poll, mut events) = (Poll::new().unwrap(), Events::with_capacity(1));
        let waker = mio::Waker::new(poll.registry(), mio::Token(0)).unwrap();
        let mut wait = |micros| {
            let began = Instant::now();
            wait_for_events(&mut poll, &mut events, Duration::from_micros(micros)).unwrap();
            (began.elapsed().as_micros(), events.iter().count())
        };
        // A busy machine may be late often, but not every time.
        assert!((0..10_000).any(|_| matches!(wait(100), (100..1000, 0))));
        waker.wake().unwrap();
        assert!(matches!(wait(600_000_001), (..600_000_000, 1)));
    }
}
