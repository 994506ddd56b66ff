//! The consumer engine, which keeps fetches in flight on connections to the leaders.
//!
//! A connection's partitions are divided among its slots. Each slot has at most one fetch in
//! flight, because a partition's next fetch begins where the last response ended. Fetch sessions
//! are not used: every request names its partitions, so a lost connection is simply reopened.

use std::io::IoSlice;
use std::time::{Duration, Instant};

use mio::{Poll, Registry, Token};
use ringlog_wire::api::fetch::{API, AbortedTransaction, FetchResponse, ResponseView};
use ringlog_wire::api::list_offsets;
use ringlog_wire::message::Message;
use ringlog_wire::{ErrorCode, client, header};

mod fetches;
pub mod reader;

use crate::ack_log::AckCheck;
use crate::checker::{Checker, Verdict};
use crate::client::Readiness;
use crate::cluster::Cluster;
use crate::control::CLIENT_ID;
use crate::drive::{self, Engine, TICK};
use crate::error::Error;
use crate::interrupt;
use crate::lane::{self, Backoff};
use crate::meter::Intended;
use crate::options::{Common, ConsumeOptions, Consuming, From};
use crate::produce::flow::Outcome;
use crate::report::Report;
use crate::tally::Tally;
use crate::workers::{self, Worker};
use fetches::{Lane, Slot, assign_partitions, request};
use reader::{Checks, Reader, Taken, Watch};

/// Runs `ringlog-loadgen consume`. Returns `Err` if the run could not start. A later failure is
/// recorded in the report.
pub fn run(options: &ConsumeOptions) -> Result<Report<ConsumeOptions>, Error> {
    options.check()?;
    let cluster = Cluster::open_existing(&options.common)?;
    workers::run(&options.common, |worker| read(options, &cluster, worker))
}

/// Reads the worker's share of the partitions.
fn read(
    options: &ConsumeOptions,
    cluster: &Cluster,
    worker: &Worker<'_>,
) -> Result<Report<ConsumeOptions>, Error> {
    let mut poll = Poll::new().map_err(|error| Error::io("poll", error))?;
    let registry = poll.registry().try_clone().map_err(|error| Error::io("poll", error))?;
    let cluster = cluster.share(worker.index, worker.count)?;
    let mut acks = options.check_acks.as_deref().map(AckCheck::read).transpose()?;
    let checks = |_| Checks { checker: Checker::new(true), acks: acks.take() };
    let checked = if options.common.verify { options.consumers } else { 0 };
    let watch = Watch::new((0..checked).map(checks).collect(), None);
    let plan = Plan {
        name: "fetch",
        consumers: options.consumers,
        connections: worker.part_of(options.common.connections),
        from: options.from,
        to_end: options.common.duration.is_none() && options.common.messages.is_none(),
        repeat: options.repeat,
        exclusive: !options.repeat,
        fresh: false,
        first_token: 0,
    };
    let mut consumer =
        Consumer::open(&options.common, &options.consuming, plan, cluster, registry, watch)?;
    let mut result = drive::drive(&mut poll, &mut consumer, worker);
    consumer.leave();
    if result.is_ok() && options.common.verify && !interrupt::was_asked() {
        result = consumer.check_count();
    }
    let mut report = consumer.tally.report("consume", 0, consumer.retries, options.clone());
    report.failure = result.err().map(|error| error.to_string());
    consumer.conclude(&mut report);
    Ok(report)
}

/// How the topic is read.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// The name of this work in the live view and in the histogram log.
    pub name: &'static str,
    /// How many consumers there are, each of which reads everything.
    pub consumers: usize,
    /// The number of connections per consumer.
    pub connections: usize,
    /// Where the consumers begin to read.
    pub from: From,
    /// Whether the consumers stop at the topic's current end offsets.
    pub to_end: bool,
    /// Whether the consumers start over when they reach those end offsets.
    pub repeat: bool,
    /// Whether no two connections of a consumer may read the same partition.
    pub exclusive: bool,
    /// Whether nothing was produced yet, so that every producer is seen from its first message.
    pub fresh: bool,
    /// The poll token of the first connection.
    pub first_token: usize,
}

/// The engine.
#[derive(Debug)]
pub struct Consumer {
    common: Common,
    options: Consuming,
    plan: Plan,
    version: i16,
    registry: Registry,
    cluster: Cluster,
    lanes: Vec<Lane>,
    /// The counters and latencies.
    pub tally: Tally,
    /// The checkers and the end-to-end latency tracker.
    pub watch: Watch,
    /// The number of fetches retried after an error.
    pub retries: u64,
    begin_at: Instant,
    stop_at: Option<Instant>,
    /// When messages last arrived.
    arrived_at: Instant,
    look_at: Instant,
    stopping: bool,
    started: bool,
}

impl Consumer {
    /// Looks up the start and end offsets, and opens all connections.
    pub fn open(
        common: &Common,
        options: &Consuming,
        plan: Plan,
        cluster: Cluster,
        registry: Registry,
        watch: Watch,
    ) -> Result<Consumer, Error> {
        let now = Instant::now();
        let mut consumer = Consumer {
            common: common.clone(),
            options: options.clone(),
            plan,
            version: options.fetch_version.unwrap_or(i16::MAX),
            registry,
            cluster,
            lanes: Vec::new(),
            tally: Tally::default(),
            watch,
            retries: 0,
            begin_at: now,
            stop_at: None,
            arrived_at: now,
            look_at: now,
            stopping: false,
            started: false,
        };
        consumer.open_lanes()?;
        for index in 0..consumer.lanes.len() {
            consumer.connect(index)?;
        }
        consumer.tally.versions.insert(API.name, consumer.version);
        Ok(consumer)
    }

    fn open_lanes(&mut self) -> Result<(), Error> {
        let by_leader = self.cluster.by_leader();
        lane::check_connections(self.plan.connections, by_leader.len())?;
        let leaders = by_leader.len();
        let mut from_the_start = true;
        for (place, (leader, partitions)) in by_leader.into_iter().enumerate() {
            let readers = self.positions(leader, &partitions)?;
            from_the_start &= readers.iter().all(|reader| reader.start == 0);
            let share = self.plan.connections / leaders
                + usize::from(place < self.plan.connections % leaders);
            let exclusive = if self.plan.exclusive { share.min(readers.len()) } else { share };
            for consumer in 0..self.plan.consumers {
                let own = |reader: &Reader| Reader { consumer, ..reader.clone() };
                let readers: Vec<Reader> = readers.iter().map(own).collect();
                for index in 0..exclusive {
                    self.lanes.push(assign_partitions(
                        leader,
                        &readers,
                        index,
                        exclusive,
                        self.common.inflight,
                    ));
                }
            }
        }
        if self.plan.repeat && self.is_at_end() {
            let topic = self.cluster.topic();
            return Err(Error::Usage(format!("{topic} is empty: nothing to read repeatedly")));
        }
        if !from_the_start && !self.plan.fresh {
            for checks in &mut self.watch.checks {
                checks.checker = Checker::new(false);
            }
        }
        Ok(())
    }

    /// Where the reading of a leader's partitions begins and ends.
    fn positions(&self, leader: i32, partitions: &[i32]) -> Result<Vec<Reader>, Error> {
        let topic = self.cluster.topic().to_owned();
        let mut control = self.cluster.connect(leader)?;
        control.negotiate(&API, Some(self.version))?;
        let isolation = self.options.isolation;
        let mut offsets = |at| control.offsets(&topic, partitions, at, isolation);
        let (earliest, latest) = (offsets(list_offsets::EARLIEST)?, offsets(list_offsets::LATEST)?);
        let reader = |&partition: &i32| {
            let (first, last) = (earliest[&partition], latest[&partition]);
            let start = match self.plan.from {
                From::Earliest => first,
                From::Latest => last,
                From::Offset(offset) if (first..=last).contains(&offset) => offset,
                From::Offset(offset) => {
                    return Err(Error::Usage(format!(
                        "--from {offset}: partition {partition} has offsets {first} to {last}"
                    )));
                }
            };
            let end = (self.plan.to_end || self.plan.repeat).then_some(last);
            Ok(Reader { consumer: 0, partition, start, position: start, end })
        };
        partitions.iter().map(reader).collect()
    }

    fn connect(&mut self, index: usize) -> Result<(), Error> {
        let control = self.cluster.connect(self.lanes[index].leader)?;
        self.version = control.negotiate(&API, Some(self.version))?;
        let token = Token(self.plan.first_token + index);
        self.lanes[index].connection = Some(control.attach(&self.registry, token)?);
        self.lanes[index].down_since = None;
        Ok(())
    }

    /// How many connections there are.
    pub fn connections(&self) -> usize {
        self.lanes.len()
    }

    /// Sets the offsets at which reading ends. `ends` is indexed by partition.
    pub fn end_at(&mut self, ends: &[i64]) {
        for slot in self.lanes.iter_mut().flat_map(|lane| &mut lane.slots) {
            for reader in &mut slot.readers {
                let end = ends.get(reader.partition as usize).copied().unwrap_or(0);
                reader.end = Some(end.max(reader.start));
            }
        }
    }

    /// Whether every partition was read to its end.
    pub fn is_at_end(&self) -> bool {
        let mut slots = self.lanes.iter().flat_map(|lane| &lane.slots);
        slots.all(|slot| slot.readers.iter().all(Reader::is_done))
    }

    /// The number of offsets left to read before the end offsets.
    pub fn unread(&self) -> i64 {
        let readers = self.lanes.iter().flat_map(|lane| &lane.slots).flat_map(|slot| &slot.readers);
        readers.map(|reader| reader.end.map_or(0, |end| (end - reader.position).max(0))).sum()
    }

    /// Moves what checking found into the report.
    pub fn conclude<O>(&mut self, report: &mut Report<O>) {
        let mut sum: Option<Verdict> = None;
        for checks in std::mem::take(&mut self.watch.checks) {
            let mut acknowledged = Verdict::default();
            // An interrupted run has not read everything, so it cannot report messages as missing.
            if let Some(acks) = checks.acks.filter(|_| !report.stopped) {
                acks.finish(&checks.checker, &mut acknowledged);
            }
            let sum = sum.get_or_insert_default();
            sum.add(checks.checker.finish());
            sum.add(acknowledged);
        }
        report.verification = sum;
    }

    /// Queues a fetch for every idle slot of a connection, and writes the queued bytes.
    fn pump(&mut self, index: usize) -> Result<(), Error> {
        let now = self.tally.now;
        let (topic, topic_id) = (self.cluster.topic(), self.cluster.topic_id());
        let lane = &mut self.lanes[index];
        let Some(connection) = &mut lane.connection else { return Ok(()) };
        if lane.backoff.is_waiting() {
            return Ok(());
        }
        for (place, slot) in lane.slots.iter_mut().enumerate() {
            if slot.busy || self.stopping || slot.readers.iter().all(Reader::is_done) {
                continue;
            }
            lane.correlation_id = lane.correlation_id.wrapping_add(1);
            slot.correlation_id = lane.correlation_id;
            slot.busy = true;
            slot.asked.get_or_insert(now);
            let request = request(&self.options, topic, topic_id, &slot.readers);
            let (version, id) = (self.version, slot.correlation_id);
            client::encode_request_into(
                &API,
                version,
                id,
                Some(CLIENT_ID),
                &mut lane.output,
                |out| {
                    request.write(version, out);
                },
            );
            lane.answers.push_back(place);
        }
        while lane.written < lane.output.len() && connection.is_writable() {
            match connection.send(&[IoSlice::new(&lane.output[lane.written..])]) {
                Ok(bytes) => lane.written += bytes,
                Err(error) => return self.lost(index, error),
            }
        }
        if lane.written == lane.output.len() {
            lane.output.clear();
            lane.written = 0;
        }
        Ok(())
    }

    fn receive(&mut self, index: usize) -> Result<(), Error> {
        let mut lane = std::mem::replace(&mut self.lanes[index], Lane::empty());
        let mut connection = lane.connection.take();
        let mut received = Ok(());
        if let Some(connection) = &mut connection {
            received = connection.receive(|content| self.answer(&mut lane, content));
        }
        lane.connection = connection;
        self.lanes[index] = lane;
        received.or_else(|error| self.lost(index, error))
    }

    fn answer(&mut self, lane: &mut Lane, content: &[u8]) -> Result<(), Error> {
        self.tally.now = Instant::now();
        let version = self.version;
        let unreadable = |error| Error::protocol(format!("Fetch v{version}: {error}"));
        let (found, body) = header::parse_response(&API, version, content).map_err(unreadable)?;
        let slot = lane.answers.pop_front().and_then(|place| lane.slots.get_mut(place));
        let Some(slot) = slot.filter(|slot| slot.correlation_id == found) else {
            return Err(Error::protocol(format!("Fetch v{version}: an answer to request {found}")));
        };
        slot.busy = false;
        let view = ResponseView::parse(version, body).map_err(unreadable)?;
        let mut failed = view.error_code();
        let mut sum = Taken::default();
        for data in view.topics().flat_map(|topic| topic.partitions()) {
            let reader = slot.readers.iter_mut().find(|reader| reader.partition == data.index);
            let Some(reader) = reader else {
                return Err(Error::protocol(format!(
                    "Fetch v{version}: an answer for partition {}, which was not asked for",
                    data.index
                )));
            };
            if !data.error_code.is_none() {
                failed = data.error_code;
                continue;
            }
            let aborted = match data.aborted_count {
                0 => Vec::new(),
                _ => aborted(version, body, data.index)?,
            };
            let (watch, now) = (&mut self.watch, self.tally.now);
            sum.add(reader.take(data.records, &aborted, now, watch).map_err(|error| {
                let Reader { partition, position, .. } = reader;
                Error::protocol(format!("partition {partition} offset {position}: {error}"))
            })?);
            if self.plan.repeat && reader.is_done() {
                reader.position = reader.start;
            }
        }
        // An empty response ends the wait. A refused fetch keeps its start time for the retry.
        let asked = slot.asked.take_if(|_| failed.is_none() || sum.messages > 0);
        if let Some(asked) = asked.filter(|_| sum.messages > 0) {
            self.tally.answered(&Intended::at(asked), sum.messages, sum.bytes);
            self.arrived_at = self.tally.now;
            lane.backoff = Backoff::default();
        } else if sum.left > 0 {
            return Err(Error::Broker(format!(
                "an answer of {} bytes holds no whole batch that was not read before: \
                 raise --partition-max-bytes and --fetch-max-bytes",
                sum.left
            )));
        }
        if failed.is_none() { Ok(()) } else { self.refused(lane, failed) }
    }

    fn refused(&mut self, lane: &mut Lane, code: ErrorCode) -> Result<(), Error> {
        self.tally.refused(code);
        if !crate::is_retriable(code) {
            return Err(Error::Broker(format!(
                "partitions {:?}: the broker refused the fetch with {code}",
                lane.partitions
            )));
        }
        self.retries += 1;
        lane.backoff.wait(self.tally.now);
        Ok(())
    }

    fn lost(&mut self, index: usize, error: Error) -> Result<(), Error> {
        if !error.is_connection_loss() {
            return Err(error);
        }
        self.tally.error("connection lost", || error.to_string());
        let lane = &mut self.lanes[index];
        lane.disconnect();
        lane.down_since = Some(self.tally.now);
        lane.backoff.wait(self.tally.now);
        Ok(())
    }

    fn mend(&mut self, index: usize) -> Result<(), Error> {
        let leader = self.cluster.leader_of(&self.lanes[index].partitions);
        let connected = leader.and_then(|leader| {
            let lane = &mut self.lanes[index];
            if lane.leader == leader && lane.connection.is_some() {
                return Ok(());
            }
            lane.disconnect();
            lane.leader = leader;
            self.connect(index)?;
            self.tally.reconnections += 1;
            Ok(())
        });
        match connected {
            Ok(()) => {
                self.lanes[index].backoff.stop();
                self.pump(index)
            }
            Err(error) if error.is_connection_loss() => {
                self.tally.error("reconnection failed", || error.to_string());
                self.lanes[index].backoff.wait(Instant::now());
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    fn look(&mut self, now: Instant) -> Result<(), Error> {
        self.look_at = now + TICK;
        let max_wait =
            self.common.timeout() + Duration::from_millis(self.options.max_wait_ms as u64);
        for index in 0..self.lanes.len() {
            let lane = &self.lanes[index];
            let late = |since: Instant| now.saturating_duration_since(since) > max_wait;
            let down = lane.down_since.is_some_and(late);
            if down || lane.slots.iter().any(|slot| slot.waits_since().is_some_and(late)) {
                return Err(self.tally.timed_out("a fetch was not answered", self.common.timeout));
            }
            if lane.backoff.is_over(now) {
                self.mend(index)?;
            }
        }
        self.look_for_missing(now)
    }

    /// Fails the run if `--messages` cannot be reached: the broker answers fetches, but no message
    /// has arrived within the timeout.
    fn look_for_missing(&self, now: Instant) -> Result<(), Error> {
        let (timeout, is_bounded) = (self.common.timeout(), self.common.duration.is_some());
        let has_time = now.saturating_duration_since(self.arrived_at) <= timeout;
        if is_bounded || has_time || self.late(now).next().is_some() {
            return Ok(());
        }
        self.check_count()
    }

    /// The send times of the fetches that have been waiting for longer than `--max-wait-ms`.
    fn late(&self, now: Instant) -> impl Iterator<Item = Instant> {
        let wait = Duration::from_millis(self.options.max_wait_ms as u64);
        let slots = self.lanes.iter().flat_map(|lane| &lane.slots);
        slots.filter_map(Slot::waits_since).filter(move |asked| now - *asked > wait)
    }

    /// At the end of the run, counts overdue fetches as unanswered.
    pub fn leave(&mut self) {
        let late: Vec<Instant> = self.late(Instant::now()).collect();
        late.into_iter().for_each(|asked| self.tally.unanswered(&Intended::at(asked)));
    }

    /// Fails if fewer messages were read than `--messages` expects.
    fn check_count(&self) -> Result<(), Error> {
        let read = self.tally.meter.measured.messages;
        match self.common.messages {
            Some(expected) if read < expected => {
                Err(Error::Broker(format!("expected {expected} messages, found {read}")))
            }
            _ => Ok(()),
        }
    }

    fn has_enough(&self) -> bool {
        let enough = self.common.messages.is_some_and(|messages| {
            self.tally.meter.is_measuring() && self.tally.meter.measured.messages >= messages
        });
        enough || !self.plan.repeat && self.is_at_end()
    }
}

/// Decodes a partition's aborted transactions from a response. Few responses have any.
#[cold]
fn aborted(version: i16, body: &[u8], partition: i32) -> Result<Vec<AbortedTransaction>, Error> {
    let answer = FetchResponse::decode(version, body)
        .map_err(|error| Error::protocol(format!("Fetch v{version}: {error}")))?;
    let partitions = answer.responses.into_iter().flat_map(|topic| topic.partitions);
    let mut of_it = partitions.filter(|data| data.partition_index == partition);
    Ok(of_it.next().and_then(|data| data.aborted_transactions).unwrap_or_default())
}

impl Engine for Consumer {
    fn start(&mut self, now: Instant, worker: &Worker<'_>) {
        self.tally.meter.track = worker.track(self.plan.name);
        self.arrived_at = now;
        self.begin_at = now + Duration::from_secs_f64(self.common.warmup);
        let duration = self.common.duration.map(Duration::from_secs_f64);
        self.stop_at = duration.map(|duration| self.begin_at + duration);
    }

    fn ready(&mut self, index: usize, ready: Readiness) -> Result<(), Error> {
        self.tally.now = Instant::now();
        if let Some(connection) = &mut self.lanes[index].connection {
            connection.note(ready);
        }
        if ready.readable {
            self.receive(index)?;
            self.stopping |= self.common.messages.is_some() && self.has_enough();
            self.tally.now = Instant::now();
        }
        self.pump(index)
    }

    fn tick(&mut self, now: Instant) -> Result<Option<Instant>, Error> {
        self.tally.tick(now);
        if !self.tally.meter.is_measuring() && now >= self.begin_at {
            self.tally.meter.begin(now);
        }
        self.stopping |= self.stop_at.is_some_and(|at| now >= at) || self.has_enough();
        if now >= self.look_at && !self.stopping {
            self.look(now)?;
        }
        if !self.started {
            self.started = true;
            for index in 0..self.lanes.len() {
                self.pump(index)?;
            }
        }
        Ok(None)
    }

    fn is_finished(&self) -> bool {
        self.stopping
    }

    fn stop(&mut self) {
        self.stopping = true;
    }
}
