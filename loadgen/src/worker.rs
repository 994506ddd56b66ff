//! One thread of a run: an event loop over its share of the producers and consumers.
//!
//! A message must not be sent late. So if the next step is less than `--spin-micros` away, the loop
//! polls without sleeping. While it spins, the loop yields its core to other work, such as the
//! kernel's completion of the broker's writes. Otherwise it would measure delays that it causes.
//!
//! Producers at full load always have work. If each had its turn before the loop polled again, a
//! consumer would read one socket's worth for every 50 producers, and fall behind on any broker. So
//! those producers share a [`SLICE`] of each round, and the other clients get all that they need.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::Sender;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, SystemTime};

use mio::{Events, Poll, Registry, Token, Waker};
use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::time::{ClockId, clock_gettime};

use crate::cluster::Cluster;
use crate::consume::reader::MessageChecks;
use crate::error::Error;
use crate::measure::arrivals::EndToEndTracker;
use crate::measure::collector::ClosedInterval;
use crate::measure::meter::{IntervalStats, MILLISECOND, NEVER, Nanos, SECOND, nanos};
use crate::net::SocketReadiness;
use crate::net::dialer::Dialer;
use crate::net::link::BrokerLink;
use crate::options::RunOptions;
use crate::produce::batches::BatchGenerator;
use crate::report::RunCounts;
use crate::verify::ack_log::AckLog;

/// How often a worker looks for new leaders, for Ctrl-C and for the end of the run.
const TICK: Nanos = 10 * MILLISECOND;
/// For how long after a poll the clients that [may wait](LoadClient::may_wait) begin steps. That is
/// about the time of one full request, whose records fit into a consumer's socket.
const SLICE: Nanos = MILLISECOND / 2;
/// How long a run that is stopped early waits for its requests in flight.
const STOP_TIMEOUT: Nanos = 5 * SECOND;
/// After this long without a response, a client asks whether its partitions have a new leader.
pub const SILENCE_MAX: Nanos = SECOND;
/// How often a client looks for silent brokers and for timeouts.
pub const CHECK_INTERVAL: Nanos = 200 * MILLISECOND;

const WAKER: Token = Token(usize::MAX);
const LINK_BITS: u32 = 16;
/// The position of a client's link to its coordinator. The links to leaders count from 0.
pub const COORDINATOR: usize = (1 << LINK_BITS) - 1;

/// The token of the link at position `link` of the worker's client at position `client`.
pub fn token(client: usize, link: usize) -> Token {
    Token(client << LINK_BITS | link)
}

/// A producer or a consumer.
pub trait LoadClient {
    /// Does what is due, and asks for the next call with [`WorkerContext::wake_at`]. A step also
    /// follows each event of a link, and each change of the leaders or of
    /// [`WorkerContext::stop_at`].
    fn step(&mut self, cx: &mut WorkerContext<'_>) -> Result<(), Error>;
    /// The link at this position.
    fn link(&mut self, link: usize) -> &mut BrokerLink;
    /// Handles an event of the link at this position.
    fn receive(
        &mut self,
        cx: &mut WorkerContext<'_>,
        link: usize,
        ready: SocketReadiness,
    ) -> Result<(), Error>;
    /// Whether none of the client's work is due at a certain time, so that others can go first.
    fn may_wait(&self, _options: &RunOptions) -> bool {
        false
    }
    /// Whether the client has nothing left to do. That never changes back.
    fn is_finished(&self) -> bool;
    /// Ends the run, also after a failure. What is still open counts with its waiting time.
    fn finish(&mut self, cx: &mut WorkerContext<'_>);
}

/// What the workers of a run share.
pub struct SharedRunState<'a> {
    pub options: &'a RunOptions,
    pub cluster: Arc<Cluster>,
    /// The number that distinguishes this run from others. It has 40 bits.
    pub id: u64,
    /// The start of the warm-up. It is set when all workers have connected.
    pub start: OnceLock<(Instant, SystemTime)>,
    /// It exists if the run has both producers and consumers.
    pub arrivals: Option<EndToEndTracker>,
    pub producers_running: AtomicUsize,
    pub workers_running: AtomicUsize,
    /// How many messages the consumers have read.
    pub messages_read: AtomicU64,
    /// Whether a worker has failed, or the run can no longer meet its latency goal.
    pub has_failed: AtomicBool,
}

impl SharedRunState<'_> {
    /// Whether the run has to end early.
    pub fn must_stop(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed) || crate::interrupt::was_asked()
    }

    /// When the run has started, also as the time since the Unix epoch. The first call starts it.
    pub fn start(&self) -> (Instant, Duration) {
        let (instant, wall) = self.start.get_or_init(|| (Instant::now(), SystemTime::now()));
        (*instant, wall.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default())
    }
}

/// What the clients of one worker share.
pub struct WorkerContext<'a> {
    pub shared: &'a SharedRunState<'a>,
    pub options: &'a RunOptions,
    pub cluster: &'a Cluster,
    pub registry: Registry,
    pub dialer: Dialer,
    start: Instant,
    /// The start in nanoseconds since the Unix epoch.
    pub unix_start: u64,
    pub now: Nanos,
    /// The same moment as `now`.
    pub instant: Instant,
    /// When the warm-up ends.
    pub begin_at: Nanos,
    /// No message is due from this time on.
    pub stop_at: Nanos,
    /// How long the clients may catch up after they should have ended.
    pub drain: Nanos,
    wake: Nanos,
    /// The leader of each partition, as of the count `changes` of [`Cluster::changes`].
    pub leaders: Vec<i32>,
    pub changes: u64,
    pub second: IntervalStats,
    pub counts: RunCounts,
    last_error: Option<String>,
    pub batches: BatchGenerator,
    pub ack_log: Option<AckLog>,
    /// What checks the messages of each group. It is empty without `--verify`.
    pub checks: Vec<MessageChecks>,
}

impl WorkerContext<'_> {
    /// Updates `now`.
    pub fn read_clock(&mut self) {
        self.instant = Instant::now();
        self.now = self.nanos_at(self.instant);
    }

    /// The time of the run at `instant`.
    pub fn nanos_at(&self, instant: Instant) -> Nanos {
        (instant - self.start).as_nanos() as Nanos
    }

    /// Asks for a step of the current client at this time or earlier.
    pub fn wake_at(&mut self, at: Nanos) {
        self.wake = self.wake.min(at);
    }

    /// Counts an error that will be retried, and has the leaders looked up again.
    pub fn note_error(&mut self, name: &str, detail: &dyn std::fmt::Display) {
        *self.counts.errors.entry(name.into()).or_default() += 1;
        self.second.errors += 1;
        self.last_error = Some(detail.to_string());
        self.cluster.want_refresh();
    }

    /// Fails if something has been waiting `since` that time for longer than `--timeout`.
    pub fn check_timeout(&self, since: Nanos, what: &str) -> Result<(), Error> {
        let seconds = self.options.timeout;
        if self.now <= since + nanos(seconds) {
            return Ok(());
        }
        let last = self.last_error.as_ref().map(|error| format!(". The last error was: {error}"));
        Err(Error::Broker(format!("{what} within {seconds} s{}", last.unwrap_or_default())))
    }
}

/// What the loop has to do for a client.
#[derive(Clone, Copy)]
enum Work {
    Step { client: usize },
    Event { client: usize, link: usize, ready: SocketReadiness },
}

/// The event loop.
pub struct Worker<'a> {
    index: usize,
    poll: Poll,
    pub cx: WorkerContext<'a>,
    pub clients: Vec<Box<dyn LoadClient>>,
    /// The next step of each client. Other entries of `timers` are outdated.
    wakes: Vec<Nanos>,
    timers: BinaryHeap<Reverse<(Nanos, usize)>>,
    /// The work of the clients that may wait, the oldest first.
    postponed: VecDeque<Work>,
    /// The number of the second that is being measured.
    number: i64,
    collector: Sender<ClosedInterval>,
    give_up_at: Nanos,
    /// The busy time of the warm-up and the preparation, and later that of spinning.
    uncounted_time: Nanos,
}

impl<'a> Worker<'a> {
    /// Creates the worker with this index. The caller adds its clients.
    pub fn new(
        shared: &'a SharedRunState<'a>,
        index: usize,
        collector: Sender<ClosedInterval>,
    ) -> Result<Worker<'a>, Error> {
        let options = shared.options;
        let cluster = &*shared.cluster;
        let failed = |error| Error::io("create a poll", error);
        let poll = Poll::new().map_err(failed)?;
        let waker = Waker::new(poll.registry(), WAKER).map_err(failed)?;
        let begin_at = nanos(options.warmup);
        let changes = cluster.changes();
        let leaders = cluster.view().leaders.clone();
        let cx = WorkerContext {
            shared,
            options,
            cluster,
            registry: poll.registry().try_clone().map_err(failed)?,
            dialer: Dialer::new(Arc::clone(&shared.cluster), waker),
            start: Instant::now(),
            unix_start: 0,
            now: 0,
            instant: Instant::now(),
            begin_at,
            stop_at: options.seconds().map_or(NEVER, |seconds| begin_at + nanos(seconds)),
            drain: nanos(options.drain),
            wake: NEVER,
            leaders,
            changes,
            second: IntervalStats::default(),
            counts: RunCounts::default(),
            last_error: None,
            batches: BatchGenerator::new(options, cluster.partitions())?,
            ack_log: options.producing.ack_log.as_deref().map(AckLog::open).transpose()?,
            checks: Vec::new(),
        };
        let number = -(begin_at.div_ceil(SECOND) as i64);
        Ok(Worker {
            index,
            poll,
            cx,
            clients: Vec::new(),
            wakes: Vec::new(),
            timers: BinaryHeap::new(),
            postponed: VecDeque::new(),
            number,
            collector,
            give_up_at: NEVER,
            uncounted_time: 0,
        })
    }

    /// Runs the clients to their end. A failure is noted in the result, and stops all workers.
    pub fn run(mut self) -> RunCounts {
        let shared = self.cx.shared;
        let (start, unix) = shared.start();
        self.cx.start = start;
        self.cx.unix_start = unix.as_nanos() as u64;
        self.uncounted_time = thread_busy_time();
        if let Err(error) = self.drive() {
            shared.has_failed.store(true, Ordering::Relaxed);
            self.cx.counts.failure = Some(error.to_string());
        }
        let worked = thread_busy_time().saturating_sub(self.uncounted_time);
        self.cx.counts.busiest_worker_seconds = worked as f64 / SECOND as f64;
        let Worker { mut cx, mut clients, index: worker, number, .. } = self;
        for client in &mut clients {
            client.finish(&mut cx);
        }
        let is_last = shared.workers_running.fetch_sub(1, Ordering::AcqRel) == 1;
        if let Some(arrivals) = shared.arrivals.as_ref().filter(|_| is_last) {
            cx.counts.unread = arrivals.finish(cx.now, &mut cx.second.end_to_end);
        }
        for checks in cx.checks {
            cx.counts.verification.get_or_insert_default().add(checks.finish());
        }
        cx.counts.seconds = cx.now.saturating_sub(cx.begin_at) as f64 / SECOND as f64;
        let _ = self.collector.send(ClosedInterval {
            worker,
            number,
            second: cx.second,
            is_last: true,
        });
        cx.counts
    }

    fn drive(&mut self) -> Result<(), Error> {
        let options = self.cx.options;
        let spin_micros = options.spin_micros.or(options.cpus.as_ref().map(|_| 1500));
        let spin = Nanos::from(spin_micros.unwrap_or(0)) * 1000;
        let mut events = Events::with_capacity(1024);
        let mut tick_at = 0;
        let mut finished = 0;
        self.wakes = vec![NEVER; self.clients.len()];
        self.step_all()?;
        loop {
            self.cx.read_clock();
            self.close_seconds();
            if self.cx.now >= tick_at {
                tick_at = self.cx.now + TICK;
                self.tick()?;
            }
            self.step_due()?;
            self.run_postponed()?;
            let next = self.next_work_at();
            finished += self.clients[finished..].iter().take_while(|it| it.is_finished()).count();
            if finished == self.clients.len() || self.cx.now >= self.give_up_at {
                return Ok(());
            }
            self.cx.read_clock();
            let wait = next.saturating_sub(self.cx.now + spin).min(TICK);
            match wait_for_events(&mut self.poll, &mut events, Duration::from_nanos(wait)) {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) => return Err(Error::io("poll", error)),
            }
            if wait == 0 && events.is_empty() && next > self.cx.now {
                std::thread::yield_now();
                let since = self.cx.now;
                self.cx.read_clock();
                self.uncounted_time += self.cx.now - since;
            }
            events.iter().try_for_each(|event| self.handle(event.token(), event.into()))?;
        }
    }

    fn handle(&mut self, token: Token, ready: SocketReadiness) -> Result<(), Error> {
        let split = |token: Token| (token.0 >> LINK_BITS, token.0 & COORDINATOR);
        if token != WAKER {
            let (client, link) = split(token);
            return self.run_or_postpone(Work::Event { client, link, ready });
        }
        while let Ok((token, result)) = self.cx.dialer.results.try_recv() {
            let (client, link) = split(token);
            self.clients[client].link(link).dialed(&mut self.cx, result)?;
            self.step(client)?;
        }
        Ok(())
    }

    fn run_or_postpone(&mut self, work: Work) -> Result<(), Error> {
        let (Work::Step { client } | Work::Event { client, .. }) = work;
        if self.clients[client].may_wait(self.cx.options) {
            self.postponed.push_back(work);
            return Ok(());
        }
        self.run_work(work)
    }

    fn run_postponed(&mut self) -> Result<(), Error> {
        let until = self.cx.now + SLICE;
        while self.cx.now < until
            && let Some(work) = self.postponed.pop_front()
        {
            self.run_work(work)?;
            self.cx.read_clock();
        }
        Ok(())
    }

    fn run_work(&mut self, work: Work) -> Result<(), Error> {
        match work {
            Work::Step { client } => {
                self.wakes[client] = NEVER;
                self.step(client)
            }
            Work::Event { client, link, ready } => {
                self.clients[client].receive(&mut self.cx, link, ready)?;
                self.step(client)
            }
        }
    }

    fn step(&mut self, client: usize) -> Result<(), Error> {
        self.cx.read_clock();
        self.clients[client].step(&mut self.cx)?;
        // A client that wants to go on at once waits until the sockets have been polled.
        let wake = std::mem::replace(&mut self.cx.wake, NEVER).max(self.cx.now + 1);
        if wake < self.wakes[client] {
            self.wakes[client] = wake;
            self.timers.push(Reverse((wake, client)));
        }
        Ok(())
    }

    fn step_all(&mut self) -> Result<(), Error> {
        (0..self.clients.len()).try_for_each(|client| self.step(client))
    }

    /// Steps the clients whose time has come.
    fn step_due(&mut self) -> Result<(), Error> {
        let now = self.cx.now;
        while let Some(&Reverse((at, client))) = self.timers.peek()
            && at <= now
        {
            self.timers.pop();
            if self.wakes[client] == at {
                self.run_or_postpone(Work::Step { client })?;
            }
        }
        Ok(())
    }

    fn next_work_at(&self) -> Nanos {
        if !self.postponed.is_empty() {
            return self.cx.now;
        }
        self.timers.peek().map_or(NEVER, |Reverse((at, _))| *at)
    }

    fn close_seconds(&mut self) {
        while self.cx.now as i64 - self.cx.begin_at as i64 >= (self.number + 1) * SECOND as i64 {
            let worker = self.index;
            let second = std::mem::take(&mut self.cx.second);
            let closed = ClosedInterval { worker, number: self.number, second, is_last: false };
            self.collector.send(closed).expect("the collector outlives the workers");
            self.number += 1;
            if self.number == 0 {
                self.uncounted_time = thread_busy_time();
            }
        }
    }

    fn tick(&mut self) -> Result<(), Error> {
        let cx = &mut self.cx;
        let view = cx.cluster.view();
        let changes = cx.cluster.changes();
        let mut has_news = changes != cx.changes;
        if has_news {
            cx.changes = changes;
            cx.leaders.clone_from(&view.leaders);
        }
        let must_stop = view.failure.is_some() || cx.shared.must_stop();
        drop(view);
        if self.give_up_at == NEVER && must_stop {
            self.give_up_at = cx.now + STOP_TIMEOUT;
            cx.stop_at = cx.stop_at.min(cx.now);
            cx.drain = cx.drain.min(SECOND / 2);
            has_news = true;
        }
        if has_news { self.step_all() } else { Ok(()) }
    }
}

/// The time in which this thread has had a CPU, or has waited for one. A worker that shares its
/// core, or whose container is throttled, is busy all the time with much less CPU time.
fn thread_busy_time() -> Nanos {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    let statistics = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    let waited = statistics.split(' ').nth(1).and_then(|it| it.parse().ok()).unwrap_or(0);
    time.tv_sec as Nanos * SECOND + time.tv_nsec as Nanos + waited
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
        let mut poll = Poll::new().unwrap();
        let mut events = Events::with_capacity(1);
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
