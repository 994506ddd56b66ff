//! A producer. Its [`source`] makes messages, its [`accumulator`] batches them, and this file sends
//! the batches to their leaders and handles the responses.
//!
//! Invariant: each message that was due becomes exactly one sample. That happens when it is
//! acknowledged, or when it is given up at the end of the run. At full load, what is still in the
//! buffer then does not count as due.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::atomic::Ordering;

use ringlog_client::ProducerIdentity;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::produce::{API, ResponseView};
use ringlog_wire::codec::Writer;

use self::accumulator::{BatchingLimits, ProducerBatch, RecordAccumulator};
use self::batches::BatchSpec;
use self::source::MessageSource;
use self::transactions::TransactionManager;
use crate::cluster::NO_LEADER;
use crate::error::{Error, is_retriable};
use crate::measure::meter::{DueTimes, NEVER, Nanos, SECOND, nanos};
use crate::net::SocketReadiness;
use crate::net::control::retry;
use crate::net::dialer::DialTarget;
use crate::net::link::BrokerLink;
use crate::options::{Acks, RunOptions};
use crate::verify::ack_log::AcknowledgedBatch;
use crate::verify::stamp::MessageStamp;
use crate::worker::{CHECK_INTERVAL, COORDINATOR, LoadClient, SILENCE_MAX, WorkerContext, token};

mod accumulator;
pub mod batches;
pub mod keys;
pub mod payload;
mod schedule;
mod source;
mod transactions;

/// Kafka's default `max.request.size`.
const REQUEST_BYTES: f64 = (1 << 20) as f64;
/// Kafka's default `request.timeout.ms`, which limits the broker's wait for replicas.
const REQUEST_TIMEOUT_MS: i32 = 30_000;
/// The first version of Produce that names topics by their ids.
const VERSION_OF_IDS: i16 = 13;
/// Messages that will linger anyway are admitted at most this often.
const ADMISSION_INTERVAL: Nanos = 50_000;

/// The connection to one of the accumulator's destinations.
struct ProduceRoute {
    link: BrokerLink,
    /// The batches of each request in flight.
    in_flight: VecDeque<Vec<ProducerBatch>>,
}

/// The part of a producer that its routes share.
struct ProducerState {
    /// The producer's id in stamps.
    id: u64,
    partitions: Range<usize>,
    identity: Option<ProducerIdentity>,
    transactions: Option<TransactionManager>,
    accumulator: RecordAccumulator,
    /// The requests that were answered after the warm-up.
    served: u64,
    acknowledged_at: Nanos,
}

#[derive(Clone, Copy)]
enum ProducerPhase {
    Running,
    /// The run is over, and the producer sends what was due until then.
    Draining,
    /// The time for that is over too, and the producer only waits for what it has sent.
    Settling,
    /// The producer has ended at this time.
    Finished(Nanos),
}

/// One producer.
pub struct Producer {
    /// The producer's position among the clients of its worker.
    client: usize,
    state: ProducerState,
    source: MessageSource,
    routes: Vec<ProduceRoute>,
    phase: ProducerPhase,
    admission_interval: Nanos,
    /// The value of [`WorkerContext::changes`] at which the batches were last routed.
    changes: u64,
    check_at: Nanos,
}

impl Producer {
    /// Connects producer `number` of `producers`, which writes to `partitions`.
    pub fn open(
        cx: &mut WorkerContext<'_>,
        client: usize,
        number: usize,
        producers: usize,
        partitions: Range<usize>,
    ) -> Result<Producer, Error> {
        let options = &cx.options.producing;
        let id = cx.shared.id << 16 | number as u64;
        let is_fixed = options.batch_messages.is_some();
        let fitting = (REQUEST_BYTES / cx.batches.bytes_per_message()).max(1.0) as u64;
        let limits = BatchingLimits {
            batch_messages: cx.batches.capacity as u64,
            is_oversized: cx.batches.bytes_per_message() >= options.batch_bytes as f64,
            linger: if is_fixed { 0 } else { nanos(options.linger_ms / 1e3) },
            request_batches: if is_fixed { options.partitions_per_request } else { usize::MAX },
            request_messages: if is_fixed { u64::MAX } else { fitting },
        };
        let accumulator = RecordAccumulator::new(limits, &cx.leaders[partitions.clone()]);
        let leaders = accumulator.destinations.len();
        let source = MessageSource::new(
            cx.options,
            &cx.batches,
            number as u64,
            producers as u64,
            partitions.len(),
            leaders.max(1),
        );
        let open = |requests| {
            TransactionManager::open(
                cx,
                token(client, COORDINATOR),
                format!("loadgen-{id:x}"),
                requests,
            )
        };
        let (transactions, mut identity) = options.transactional.map(open).transpose()?.unzip();
        if identity.is_none() && options.is_idempotent() {
            let ask = || cx.cluster.connect_to_any()?.init_producer_id(None);
            identity = Some(retry(cx.options.timeout(), ask)?);
        }
        let mut producer = Producer {
            client,
            state: ProducerState {
                id,
                partitions,
                identity,
                transactions,
                accumulator,
                served: 0,
                acknowledged_at: 0,
            },
            source,
            routes: Vec::new(),
            phase: ProducerPhase::Running,
            admission_interval: ADMISSION_INTERVAL.min(limits.linger),
            changes: cx.changes,
            check_at: fastrand::u64(..CHECK_INTERVAL),
        };
        producer.add_routes();
        producer.routes.iter_mut().try_for_each(|route| route.link.connect_now(cx))?;
        Ok(producer)
    }

    fn add_routes(&mut self) {
        let apis = self.state.transactions.as_ref().map_or(&[API][..], |it| it.apis);
        for destination in &self.state.accumulator.destinations[self.routes.len()..] {
            let token = token(self.client, self.routes.len());
            let link = BrokerLink::new(token, DialTarget::Broker(destination.broker), apis);
            self.routes.push(ProduceRoute { link, in_flight: VecDeque::new() });
        }
    }

    /// Takes back the batches of lost connections, and follows the leaders.
    fn follow_leaders(&mut self, cx: &mut WorkerContext<'_>) {
        let accumulator = &mut self.state.accumulator;
        for ProduceRoute { link, in_flight } in &mut self.routes {
            if link.take_loss() {
                for batch in in_flight.drain(..).flatten() {
                    cx.counts.retries += 1;
                    accumulator.failed(cx.now, batch);
                }
            }
        }
        if self.changes != cx.changes || accumulator.route_at <= cx.now {
            let leaders = &cx.leaders[self.state.partitions.clone()];
            if leaders.contains(&NO_LEADER) {
                cx.cluster.want_refresh();
            }
            accumulator.route(cx.now, leaders);
            self.changes = cx.changes;
            self.add_routes();
        }
    }

    /// Fails after the timeout, and leaves a silent broker that has lost a partition.
    fn check_progress(&mut self, cx: &mut WorkerContext<'_>) -> Result<(), Error> {
        let ProducerState { accumulator, partitions, .. } = &self.state;
        let mut since = accumulator.waits_since().unwrap_or(NEVER);
        for (route, destination) in self.routes.iter_mut().zip(&accumulator.destinations) {
            let batches = || route.in_flight.iter().flatten();
            since = batches().map(|batch| batch.begun_at).fold(since, Nanos::min);
            if route.link.waits_since().is_some_and(|at| cx.nanos_at(at) + SILENCE_MAX < cx.now) {
                cx.cluster.want_refresh();
                let leader = |batch: &ProducerBatch| cx.leaders[partitions.start + batch.partition];
                if batches().map(leader).any(|it| it != destination.broker && it != NO_LEADER) {
                    route.link.close(cx);
                }
            }
        }
        cx.check_timeout(since, "a message was not acknowledged")
    }

    /// Sends the requests that are due on the route at this position.
    fn send(&mut self, cx: &mut WorkerContext<'_>, position: usize) {
        let ProduceRoute { link, in_flight } = &mut self.routes[position];
        let state = &mut self.state;
        loop {
            while in_flight.len() < cx.options.producing.inflight {
                let due_at = state.accumulator.destinations[position].due_at;
                if due_at > cx.now {
                    cx.wake_at(due_at);
                    break;
                }
                let request = link.can_send(cx).then(|| state.next_request(cx.now, position));
                let Some(mut request) = request.filter(|it| !it.is_empty()) else { break };
                link.send(cx.instant, &API, |version, out| {
                    state.encode(cx, &mut request, version, out)
                });
                in_flight.push_back(request);
            }
            if !link.flush(cx) {
                return;
            }
            if cx.options.producing.acks == Acks::None {
                link.expect_no_responses();
                cx.read_clock();
                for request in in_flight.drain(..) {
                    state.count_request(cx);
                    for batch in request {
                        state.acknowledged(cx, batch, -1);
                    }
                }
                return cx.wake_at(cx.now);
            }
        }
    }

    /// Gives up the messages that were never sent, or `all` that wait.
    fn give_up(&mut self, cx: &mut WorkerContext<'_>, all: bool) {
        for due in self.source.give_up(cx.stop_at.min(cx.now)) {
            count_given_up(cx, &due, false);
        }
        let each = |batch: ProducerBatch| count_given_up(cx, &batch.due, batch.sequence.is_some());
        self.state.accumulator.give_up(all, each);
    }
}

fn count_given_up(cx: &mut WorkerContext<'_>, due: &DueTimes, was_sent: bool) {
    *if was_sent { &mut cx.counts.unanswered } else { &mut cx.counts.unsent } += due.count();
    cx.second.produce.waited(cx.now, due);
    for _ in 0..cx.options.consuming.groups {
        cx.second.end_to_end.waited(cx.now, due);
    }
}

impl LoadClient for Producer {
    fn step(&mut self, cx: &mut WorkerContext<'_>) -> Result<(), Error> {
        if self.is_finished() {
            return Ok(());
        }
        if self.check_at <= cx.now {
            self.check_at = cx.now + CHECK_INTERVAL;
            self.check_progress(cx)?;
        }
        self.follow_leaders(cx);
        match self.phase {
            ProducerPhase::Running if cx.now >= cx.stop_at => {
                self.phase = ProducerPhase::Draining;
                let options = &cx.options.producing;
                if options.rate == 0 && options.batch_messages.is_none() {
                    // Nobody has asked for these messages. They only kept the buffer full.
                    self.state.accumulator.give_up(false, drop);
                }
                cx.counts.overdue +=
                    self.source.stop(cx.stop_at) + self.state.accumulator.unacknowledged;
            }
            ProducerPhase::Running => cx.wake_at(cx.stop_at),
            // Waiting for an acknowledgement lets the samples cover the whole of a long pause.
            ProducerPhase::Draining if self.state.acknowledged_at > cx.stop_at + cx.drain => {
                self.phase = ProducerPhase::Settling;
                self.give_up(cx, false);
            }
            ProducerPhase::Draining | ProducerPhase::Settling | ProducerPhase::Finished(_) => {}
        }
        let next = self.source.admit(cx.now, &mut self.state.accumulator, &mut cx.second.own_delay);
        cx.wake_at(next.max(cx.now + self.admission_interval));
        for position in 0..self.routes.len() {
            self.send(cx, position);
        }
        let ProducerState { accumulator, transactions, identity, .. } = &mut self.state;
        cx.wake_at(self.check_at.min(accumulator.route_at));
        let is_done = self.source.is_exhausted() && accumulator.unacknowledged == 0;
        if let (Some(transactions), Some(identity)) = (transactions.as_mut(), identity) {
            transactions.step(cx, *identity, accumulator.unsettled == 0, is_done)?;
        }
        if is_done && !transactions.as_ref().is_some_and(TransactionManager::is_open) {
            self.phase = ProducerPhase::Finished(cx.now);
            cx.shared.producers_running.fetch_sub(1, Ordering::Release);
        }
        Ok(())
    }

    fn may_wait(&self, options: &RunOptions) -> bool {
        options.producing.rate == 0
    }

    fn link(&mut self, link: usize) -> &mut BrokerLink {
        match &mut self.state.transactions {
            Some(transactions) if link == COORDINATOR => &mut transactions.link,
            _ => &mut self.routes[link].link,
        }
    }

    fn receive(
        &mut self,
        cx: &mut WorkerContext<'_>,
        link: usize,
        ready: SocketReadiness,
    ) -> Result<(), Error> {
        let state = &mut self.state;
        if let Some(transactions) = state.transactions.as_mut().filter(|_| link == COORDINATOR) {
            let next = transactions.receive(cx, ready)?;
            if next.is_some() && next != state.identity {
                state.identity = next;
                state.accumulator.begin_epoch();
            }
            return Ok(());
        }
        let ProduceRoute { link, in_flight } = &mut self.routes[link];
        let received = link.receive(cx, ready, |cx, sent, body| {
            let results =
                state.results(cx, &in_flight[0], ResponseView::parse(sent.version, body)?)?;
            state.count_request(cx);
            for (batch, result) in in_flight.pop_front().into_iter().flatten().zip(results) {
                match result {
                    Some(base_offset) => state.acknowledged(cx, batch, base_offset),
                    None => {
                        cx.counts.retries += 1;
                        state.accumulator.failed(cx.now, batch);
                    }
                }
            }
            Ok(())
        });
        received.and(cx.ack_log.as_mut().map_or(Ok(()), |log| log.flush()))
    }

    fn is_finished(&self) -> bool {
        matches!(self.phase, ProducerPhase::Finished(_))
    }

    fn finish(&mut self, cx: &mut WorkerContext<'_>) {
        self.give_up(cx, true);
        let in_flight = self.routes.iter().flat_map(|route| route.in_flight.iter().flatten());
        for batch in in_flight {
            count_given_up(cx, &batch.due, true);
        }
        let counts = &mut cx.counts;
        let served = self.state.served;
        let ended_at = if let ProducerPhase::Finished(at) = self.phase { at } else { cx.now };
        counts.produced_after = counts.produced_after.max(ended_at as f64 / SECOND as f64);
        counts.served_least = counts.served_least.into_iter().chain([served]).min();
        counts.served_most = counts.served_most.max(Some(served));
    }
}

impl ProducerState {
    fn next_request(&mut self, now: Nanos, destination: usize) -> Vec<ProducerBatch> {
        let Some(transactions) = &mut self.transactions else {
            return self.accumulator.drain(now, destination, |_| true);
        };
        let before = self.accumulator.unsettled;
        let allows = |partition| transactions.allows(self.partitions.start + partition);
        let request = self.accumulator.drain(now, destination, allows);
        transactions.requests += u32::from(self.accumulator.unsettled > before);
        request
    }

    /// Writes the body of a Produce request. Going through `ProduceRequest` would cost an
    /// allocation and another copy for each batch.
    fn encode(
        &self,
        cx: &mut WorkerContext<'_>,
        request: &mut [ProducerBatch],
        version: i16,
        out: &mut Vec<u8>,
    ) {
        let cluster = cx.cluster;
        let flexible = API.is_flexible(version);
        let end_structure = |out: &mut Vec<u8>| out.extend(flexible.then_some(0));
        let number = |batch: &ProducerBatch| self.partitions.start + batch.partition;
        out.put_string(flexible, self.transactions.as_ref().map(|it| it.id.as_str()));
        out.put_i16(cx.options.producing.acks as i16);
        out.put_i32(REQUEST_TIMEOUT_MS);
        out.put_count(flexible, Some(cluster.by_topic(request, number).count()));
        let same_topic =
            |one: &_, next: &_| number(next) < cluster.topic_of(number(one)).partitions.end;
        for batches in request.chunk_by_mut(same_topic) {
            let topic = cluster.topic_of(number(&batches[0]));
            match version {
                VERSION_OF_IDS.. => out.put_uuid(topic.id),
                _ => out.put_string(flexible, Some(&topic.name)),
            }
            out.put_count(flexible, Some(batches.len()));
            for batch in batches {
                let made = cx.batches.make(&BatchSpec {
                    messages: batch.due.count() as usize,
                    sequence: self.identity.zip(batch.sequence),
                    stamp: MessageStamp {
                        producer: self.id,
                        sequence: batch.first,
                        timestamp_ns: cx.unix_start + batch.due.first,
                        partition: number(batch) as u32,
                    },
                    partitions: self.partitions.clone(),
                });
                batch.bytes = made.header().size() as u64;
                out.put_i32(topic.index(number(batch)));
                out.put_length(flexible, true, Some(made.header().size()));
                out.put(&made.header().encode());
                out.put(made.body());
                end_structure(out);
            }
            end_structure(out);
        }
        end_structure(out);
    }

    /// The base offset of each batch of `request`, or `None` if the batch has to be sent again.
    fn results(
        &self,
        cx: &mut WorkerContext<'_>,
        request: &[ProducerBatch],
        response: ResponseView<'_>,
    ) -> Result<Vec<Option<i64>>, Error> {
        let mut results = vec![None; request.len()];
        for told in response.topics() {
            let topic = cx.cluster.find(told.name, told.topic_id)?;
            for result in told.partitions() {
                let number = |batch: &ProducerBatch| Some(self.partitions.start + batch.partition);
                let at = request.binary_search_by_key(&topic.number(result.index), number);
                let at = at.map_err(|_| Error::protocol("a result for no batch of the request"))?;
                let code = result.error_code;
                if matches!(code, ErrorCode::None | ErrorCode::DuplicateSequenceNumber) {
                    results[at] = Some(result.base_offset);
                    continue;
                }
                let detail = result.error_message.map_or(String::new(), |it| format!(" ({it})"));
                let what = format!("write to {}-{}{detail}", topic.name, result.index);
                let follows_a_failure = code == ErrorCode::OutOfOrderSequenceNumber
                    && self.accumulator.is_retrying(request[at].partition);
                if !is_retriable(code) && !follows_a_failure {
                    return Err(Error::Refused(what, code));
                }
                cx.note_error(code.name(), &Error::Refused(what, code));
            }
        }
        Ok(results)
    }

    fn count_request(&mut self, cx: &mut WorkerContext<'_>) {
        cx.second.produce.requests += 1;
        self.served += u64::from(cx.now >= cx.begin_at);
    }

    /// Completes a batch. Its `base_offset` is -1 if the broker has not told it.
    fn acknowledged(&mut self, cx: &mut WorkerContext<'_>, batch: ProducerBatch, base_offset: i64) {
        self.accumulator.acknowledged(&batch);
        self.acknowledged_at = cx.now;
        let ProducerBatch { first, due, bytes, .. } = batch;
        let number = self.partitions.start + batch.partition;
        cx.second.produce.arrived(cx.now, &due, bytes);
        if let Some(log) = &mut cx.ack_log {
            let producer = self.id;
            let partition = number as i32;
            let last = first + due.count() - 1;
            log.push(&AcknowledgedBatch { producer, partition, first, last, base_offset });
        }
        if let Some(arrivals) = &cx.shared.arrivals {
            let meter = &mut cx.second.end_to_end;
            arrivals.of(number).acknowledged(cx.now, base_offset, due, bytes, meter);
        }
    }
}
