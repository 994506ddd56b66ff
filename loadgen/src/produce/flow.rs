//! The Produce requests of one connection: building, queueing, sending, responses and retries.
//!
//! Invariants:
//! * Each request occupies a slot. A slot is free, queued for writing, awaiting its response, or
//!   waiting for a retry. Responses arrive in request order.
//! * After a retriable error, no new request is built until all responses in flight have arrived.
//!   The failed requests are then resent in their original order. An idempotent producer keeps
//!   their sequences, so nothing is lost, repeated or reordered.
//! * A partition's sequence counts its messages from 0, across reconnections. The sequence sent to
//!   the broker is relative to its value at the start of the producer's epoch.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::IoSlice;
use std::rc::Rc;
use std::time::Instant;

use ringlog_client::Identity;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::produce::{API, PartitionResultView, ResponseView};
use ringlog_wire::header;

use super::frames::{BatchStamp, Frame, Framing, HEAD_BYTES_MAX, Part, Pattern};
use super::records::{Maker, Order};
use crate::ack_log::Acknowledged;
use crate::client::SLICES_MAX;
use crate::error::Error;
use crate::meter::{Intended, WallClock};
use crate::options::Making;
use crate::payload::Stamp;

/// The settings that all connections of a run share.
#[derive(Debug)]
pub struct Setup {
    /// How requests are framed.
    pub framing: Framing,
    /// The batches that the templates are made of.
    pub patterns: Vec<Pattern>,
    /// Messages in each full batch.
    pub batch_messages: u64,
    /// Makes the batches of requests that are not prebuilt.
    pub maker: RefCell<Maker>,
    /// How requests differ from the prebuilt ones.
    pub making: Making,
    /// Whether messages carry stamps.
    pub verify: bool,
    /// Whether the broker sends responses, which it does unless `acks` is 0.
    pub answered: bool,
    /// Whether retries are told apart from new batches by their sequences.
    pub idempotent: bool,
    /// Whether requests belong to transactions.
    pub transactional: bool,
    /// The clock of the stamps.
    pub clock: WallClock,
}

/// What the engine does with the end of a request.
pub trait Outcome {
    /// The broker acknowledged a partition's batch.
    fn acknowledged(&mut self, batch: &Acknowledged, intended: &Intended);
    /// The broker returned an error for a partition's batch, which may be retried.
    fn refused(&mut self, code: ErrorCode);
    /// A request is complete, with `messages` messages accepted.
    fn answered(&mut self, intended: &Intended, messages: u64, bytes: u64);
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Free,
    UnderWay,
    Waiting,
}

#[derive(Debug)]
struct SlotPart {
    partition: i32,
    first: u64,
    messages: u64,
    intended: Intended,
    done: bool,
}

/// The storage for one request in flight.
#[derive(Debug)]
struct Slot {
    state: State,
    head: [u8; HEAD_BYTES_MAX],
    correlation_id: i32,
    template: usize,
    /// The slot's own frame, if it differs from the template: stamped, newly built, or reduced for
    /// a retry.
    own: Option<Frame>,
    parts: Vec<SlotPart>,
    /// Bytes of its batches.
    bytes: u64,
    order: u64,
    intended: Intended,
    filled: Instant,
}

/// The requests of one connection.
#[derive(Debug)]
pub struct Flow {
    setup: Rc<Setup>,
    templates: Rc<Vec<Frame>>,
    next_template: usize,
    slots: Vec<Slot>,
    free: Vec<usize>,
    queue: VecDeque<usize>,
    /// Bytes of the first queued request that are written already.
    written: usize,
    answers: VecDeque<usize>,
    order: u64,
    correlation_id: i32,
    sequences: Vec<u64>,
    /// The sequences when the producer's epoch began.
    bases: Vec<u64>,
    producer: u64,
    /// Id and epoch of the idempotent producer.
    pub identity: Option<Identity>,
    /// This connection's transactional id. It has the same length as the id in the templates.
    pub transactional_id: Option<String>,
    failing: bool,
    /// Requests sent again.
    pub retries: u64,
}

impl Flow {
    /// Creates a flow that sends `templates` round-robin, starting with `first_template`.
    /// `producer` is the id that goes into the stamps.
    pub fn new(
        setup: Rc<Setup>,
        templates: Rc<Vec<Frame>>,
        first_template: usize,
        inflight: usize,
        producer: u64,
    ) -> Flow {
        assert!(!templates.is_empty(), "a connection has partitions");
        let now = Instant::now();
        let slot = |_| Slot {
            state: State::Free,
            head: [0; HEAD_BYTES_MAX],
            correlation_id: 0,
            template: 0,
            own: None,
            parts: Vec::new(),
            bytes: 0,
            order: 0,
            intended: Intended::at(now),
            filled: now,
        };
        let partitions = templates.iter().flat_map(|template| &template.parts);
        let count = partitions.map(|part| part.partition as usize + 1).max().unwrap_or(0);
        Flow {
            next_template: first_template % templates.len(),
            slots: (0..inflight).map(slot).collect(),
            free: (0..inflight).rev().collect(),
            queue: VecDeque::with_capacity(inflight),
            written: 0,
            answers: VecDeque::with_capacity(inflight),
            order: 0,
            correlation_id: 0,
            sequences: vec![0; count],
            bases: vec![0; count],
            producer,
            identity: None,
            transactional_id: None,
            failing: false,
            retries: 0,
            setup,
            templates,
        }
    }

    /// Whether a new request may be filled.
    pub fn can_fill(&self) -> bool {
        !self.failing && !self.free.is_empty()
    }

    /// Whether every request has been answered.
    pub fn is_idle(&self) -> bool {
        self.free.len() == self.slots.len()
    }

    /// Whether requests are waiting for a retry, after an error or a lost connection.
    pub fn is_failing(&self) -> bool {
        self.failing
    }

    /// Whether nothing is queued and no answer is awaited.
    pub fn is_quiet(&self) -> bool {
        self.queue.is_empty() && self.answers.is_empty()
    }

    /// Whether there is something to write.
    pub fn has_queued(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Requests filled so far.
    pub fn begun(&self) -> u64 {
        self.order
    }

    /// When the oldest unanswered request was filled.
    pub fn oldest(&self) -> Option<Instant> {
        let busy = self.slots.iter().filter(|slot| slot.state != State::Free);
        busy.map(|slot| slot.filled).min()
    }

    /// Messages that are not acknowledged yet.
    pub fn unanswered(&self) -> u64 {
        let busy = self.slots.iter().filter(|slot| slot.state != State::Free);
        let parts = busy.flat_map(|slot| &slot.parts).filter(|part| !part.done);
        parts.map(|part| part.messages).sum()
    }

    /// When each unanswered request was meant to be sent.
    pub fn under_way(&self) -> impl Iterator<Item = &Intended> {
        let busy = self.slots.iter().filter(|slot| slot.state != State::Free);
        busy.map(|slot| &slot.intended)
    }

    /// How many messages a request holds at most, on average.
    pub fn mean_messages(&self) -> f64 {
        let parts: usize = self.templates.iter().map(|template| template.parts.len()).sum();
        parts as f64 / self.templates.len() as f64 * self.setup.batch_messages as f64
    }

    /// How many messages the next request holds at most.
    pub fn next_messages(&self) -> u64 {
        self.templates[self.next_template].parts.len() as u64 * self.setup.batch_messages
    }

    /// The partitions of the next request.
    pub fn next_partitions(&self) -> impl Iterator<Item = i32> {
        self.templates[self.next_template].parts.iter().map(|part| part.partition)
    }

    /// Switches to a new producer epoch, in which the sequences sent to the broker restart at 0.
    pub fn begin_epoch(&mut self, id: i64, epoch: i16) {
        assert!(self.is_idle(), "what is under way belongs to the epoch before");
        if self.identity != Some(Identity { id, epoch }) {
            self.identity = Some(Identity { id, epoch });
            self.bases.copy_from_slice(&self.sequences);
        }
    }

    /// Fills the next request and queues it; returns how many messages it holds. Only fresh
    /// requests can hold fewer `messages` than there is room for.
    pub fn fill(&mut self, intended: Intended, messages: u64, now: Instant) -> u64 {
        assert!(!self.failing, "nothing new while something waits to be sent again");
        let fresh = self.setup.making == Making::Fresh;
        assert!(fresh || messages == self.next_messages(), "prebuilt requests are full");
        assert!((1..=self.next_messages()).contains(&messages), "they fit and there are some");
        let at = self.free.pop().expect("the caller has asked whether a slot is free");
        let template = self.next_template;
        self.next_template = (template + 1) % self.templates.len();
        let slot = &mut self.slots[at];
        slot.parts.clear();
        let parts = &self.templates[template].parts;
        let mut begun = 0;
        // Rotate the partitions, because a fresh request may have too few messages for all of them.
        let shift = if fresh { self.order as usize } else { 0 };
        for place in 0..parts.len() {
            let part = &parts[(place + shift) % parts.len()];
            let end = messages * (place as u64 + 1) / parts.len() as u64;
            let share = end - begun;
            if share == 0 {
                continue;
            }
            let first = &mut self.sequences[part.partition as usize];
            let intended = intended.part(begun as u32, share as u32);
            let partition = part.partition;
            slot.parts.push(SlotPart {
                partition,
                first: *first,
                messages: share,
                intended,
                done: false,
            });
            *first += share;
            begun = end;
        }
        (slot.intended, slot.filled) = (intended, now);
        slot.order = self.order;
        self.order += 1;
        self.build(at, template);
        self.submit(at);
        messages
    }

    /// Builds the produce request for the batches in a slot.
    fn build(&mut self, at: usize, template: usize) {
        match self.setup.making {
            Making::Prebuilt => self.slots[at].own = None,
            Making::Stamped => {
                self.copy(at, template);
                self.stamp(at);
            }
            Making::Fresh => self.make(at),
        }
        let slot = &mut self.slots[at];
        slot.template = template;
        let frame = slot.own.as_ref().unwrap_or(&self.templates[template]);
        slot.bytes = frame.parts.iter().map(|part| part.range.len() as u64).sum();
        self.sign(at);
    }

    /// Copies the template, unless the slot has a copy of it already.
    fn copy(&mut self, at: usize, template: usize) {
        let slot = &mut self.slots[at];
        let source = &self.templates[template];
        match &mut slot.own {
            Some(own) if slot.template == template && own.parts.len() == source.parts.len() => {}
            Some(own) => {
                own.bytes.clone_from(&source.bytes);
                own.parts.clone_from(&source.parts);
                own.transactional_id.clone_from(&source.transactional_id);
            }
            None => slot.own = Some(source.clone()),
        }
    }

    fn stamp(&mut self, at: usize) {
        let Slot { own, parts, .. } = &mut self.slots[at];
        let own = own.as_mut().expect("a stamped request has its own frame");
        for (part, place) in parts.iter().zip(&own.parts) {
            let timestamp_ns = self.setup.clock.nanos(part.intended.first);
            let base = self.bases[part.partition as usize];
            let stamp = BatchStamp {
                timestamp_ms: (timestamp_ns / 1_000_000) as i64,
                producer: self.identity,
                base_sequence: wrap(part.first - base),
                messages: self.setup.verify.then_some(Stamp {
                    producer: self.producer,
                    sequence: part.first,
                    timestamp_ns,
                    partition: part.partition as u32,
                }),
            };
            let pattern = &self.setup.patterns[place.pattern];
            pattern.stamp(&mut own.bytes[place.range.clone()], &stamp);
        }
    }

    fn make(&mut self, at: usize) {
        let slot = &mut self.slots[at];
        let mut maker = self.setup.maker.borrow_mut();
        let batch = |part: &SlotPart| {
            let base = self.bases[part.partition as usize];
            let batch = maker.batch(&Order {
                messages: part.messages,
                intended: part.intended,
                producer: self.identity,
                base_sequence: wrap(part.first - base),
                transactional: self.setup.transactional,
                stamp: self.setup.verify.then_some(Stamp {
                    producer: self.producer,
                    sequence: part.first,
                    timestamp_ns: 0,
                    partition: part.partition as u32,
                }),
            });
            (part.partition, batch)
        };
        let batches = slot.parts.iter().map(batch).collect();
        slot.own = Some(self.setup.framing.frame(batches));
    }

    /// Writes this connection's transactional id into the slot's own frame.
    fn sign(&mut self, at: usize) {
        if let Some(id) = &self.transactional_id
            && let Some(own) = &mut self.slots[at].own
            && let Some(range) = own.transactional_id.clone()
        {
            own.bytes[range].copy_from_slice(id.as_bytes());
        }
    }

    /// Queues a filled slot under a new correlation id.
    fn submit(&mut self, at: usize) {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let head_bytes = self.setup.framing.head_bytes();
        let slot = &mut self.slots[at];
        let frame = slot.own.as_ref().unwrap_or(&self.templates[slot.template]);
        slot.head[..head_bytes].copy_from_slice(&frame.bytes[..head_bytes]);
        slot.head[head_bytes - size_of::<i32>()..head_bytes]
            .copy_from_slice(&self.correlation_id.to_be_bytes());
        slot.correlation_id = self.correlation_id;
        slot.state = State::UnderWay;
        self.queue.push_back(at);
    }

    /// Fills `out` with the bytes for the next vectored write, and returns the number of slices.
    pub fn slices<'a>(&'a self, out: &mut [IoSlice<'a>; SLICES_MAX]) -> usize {
        let head_bytes = self.setup.framing.head_bytes();
        let mut count = 0;
        let mut skip = self.written;
        for &at in self.queue.iter().take(SLICES_MAX / 2) {
            let slot = &self.slots[at];
            let frame = slot.own.as_ref().unwrap_or(&self.templates[slot.template]);
            if skip < head_bytes {
                out[count] = IoSlice::new(&slot.head[skip..head_bytes]);
                out[count + 1] = IoSlice::new(&frame.bytes[head_bytes..]);
                count += 2;
            } else {
                out[count] = IoSlice::new(&frame.bytes[skip..]);
                count += 1;
            }
            skip = 0;
        }
        count
    }

    /// Records that `bytes` more bytes were written to the socket.
    pub fn sent(&mut self, bytes: usize, outcome: &mut impl Outcome) {
        self.written += bytes;
        while let Some(&at) = self.queue.front() {
            let slot = &self.slots[at];
            let size = slot.own.as_ref().unwrap_or(&self.templates[slot.template]).bytes.len();
            if self.written < size {
                break;
            }
            self.written -= size;
            self.queue.pop_front();
            if self.setup.answered {
                self.answers.push_back(at);
            } else {
                self.complete(at, outcome);
            }
        }
    }

    /// Handles one response frame, given without its size prefix.
    pub fn answer(&mut self, content: &[u8], outcome: &mut impl Outcome) -> Result<(), Error> {
        let Some(at) = self.answers.pop_front() else {
            return Err(Error::protocol("a response arrived with no request in flight"));
        };
        let setup = Rc::clone(&self.setup);
        let expected = self.slots[at].correlation_id;
        match setup.framing {
            Framing::Bare => {
                if content != expected.to_be_bytes() {
                    let found = &content[..content.len().min(size_of::<i32>())];
                    return Err(Error::protocol(format!(
                        "expected the correlation id {expected}, found {found:?}"
                    )));
                }
                self.slots[at].parts.iter_mut().for_each(|part| part.done = true);
                self.complete(at, outcome);
                Ok(())
            }
            Framing::Kafka { version, .. } => {
                let (found, body) = header::parse_response(&API, version, content)
                    .map_err(|error| Error::protocol(format!("Produce v{version}: {error}")))?;
                if found != expected {
                    return Err(Error::protocol(format!(
                        "Produce v{version}: expected the answer to request {expected}, \
                         found {found}"
                    )));
                }
                self.results(at, version, body, outcome)
            }
        }
    }

    fn results(
        &mut self,
        at: usize,
        version: i16,
        body: &[u8],
        outcome: &mut impl Outcome,
    ) -> Result<(), Error> {
        let unreadable = |error| Error::protocol(format!("Produce v{version}: {error}"));
        let view = ResponseView::parse(version, body).map_err(unreadable)?;
        let retry_sequences = self.setup.idempotent && self.failing;
        let producer = self.producer;
        let parts = &mut self.slots[at].parts;
        let mut next = 0;
        for result in view.topics().flat_map(|topic| topic.partitions()) {
            let part = answered_part(parts, &mut next, result.index, version)?;
            match judge(result.error_code, retry_sequences, self.setup.transactional) {
                Judgement::Taken => {
                    part.done = true;
                    let batch = Acknowledged {
                        producer,
                        partition: part.partition,
                        first: part.first,
                        last: part.first + part.messages - 1,
                        base_offset: result.base_offset,
                    };
                    outcome.acknowledged(&batch, &part.intended);
                }
                Judgement::Again => outcome.refused(result.error_code),
                Judgement::Never => {
                    outcome.refused(result.error_code);
                    return Err(refusal(part, &result));
                }
            }
        }
        if self.slots[at].parts.iter().all(|part| part.done) {
            self.complete(at, outcome);
        } else {
            self.slots[at].state = State::Waiting;
            self.failing = true;
        }
        Ok(())
    }

    fn complete(&mut self, at: usize, outcome: &mut impl Outcome) {
        let slot = &mut self.slots[at];
        slot.state = State::Free;
        let messages = slot.parts.iter().map(|part| part.messages).sum();
        outcome.answered(&slot.intended, messages, slot.bytes);
        self.free.push(at);
    }

    /// Handles a lost connection: all requests in flight now wait for a retry.
    pub fn lost(&mut self) {
        self.queue.clear();
        self.answers.clear();
        self.written = 0;
        for slot in &mut self.slots {
            if slot.state == State::UnderWay {
                slot.state = State::Waiting;
            }
        }
        self.failing = true;
    }

    /// Queues all requests that wait for a retry, in their original order.
    pub fn resubmit(&mut self) {
        assert!(self.is_quiet(), "what is under way comes first");
        self.failing = false;
        let waiting = |at: &usize| self.slots[*at].state == State::Waiting;
        let mut waiting: Vec<usize> = (0..self.slots.len()).filter(waiting).collect();
        waiting.sort_by_key(|&at| self.slots[at].order);
        self.retries += waiting.len() as u64;
        for at in waiting {
            self.reduce(at);
            self.submit(at);
        }
    }

    /// Rebuilds a partly acknowledged request's frame with only the unacknowledged batches.
    fn reduce(&mut self, at: usize) {
        let slot = &mut self.slots[at];
        let frame = slot.own.as_ref().unwrap_or(&self.templates[slot.template]);
        let left = |part: &&SlotPart| !part.done;
        if frame.parts.len() == slot.parts.iter().filter(left).count() {
            return;
        }
        let batch = |part: &SlotPart| {
            let same = |place: &&Part| place.partition == part.partition;
            let place = frame.parts.iter().find(same).expect("what is left was in the request");
            (part.partition, frame.bytes[place.range.clone()].to_vec())
        };
        let batches = slot.parts.iter().filter(left).map(batch).collect();
        slot.own = Some(self.setup.framing.frame(batches));
        self.sign(at);
    }
}

/// The part of a request that an answer is about. Answers usually come in the request's order.
fn answered_part<'a>(
    parts: &'a mut [SlotPart],
    next: &mut usize,
    partition: i32,
    version: i16,
) -> Result<&'a mut SlotPart, Error> {
    while parts.get(*next).is_some_and(|part| part.done) {
        *next += 1;
    }
    let found = if parts.get(*next).is_some_and(|part| part.partition == partition) {
        Some(*next)
    } else {
        parts.iter().position(|part| part.partition == partition && !part.done)
    };
    match found {
        Some(place) => Ok(&mut parts[place]),
        None => Err(Error::protocol(format!(
            "Produce v{version}: an answer for partition {partition}, which was not asked for"
        ))),
    }
}

enum Judgement {
    Taken,
    Again,
    Never,
}

/// Classifies a partition's error code as success, retriable or fatal.
fn judge(code: ErrorCode, retry_sequences: bool, transactional: bool) -> Judgement {
    match code {
        ErrorCode::None | ErrorCode::DuplicateSequenceNumber => Judgement::Taken,
        // An earlier batch of this partition is to be sent again first.
        ErrorCode::OutOfOrderSequenceNumber if retry_sequences => Judgement::Again,
        // The markers of the transaction before are still being written.
        ErrorCode::ConcurrentTransactions if transactional => Judgement::Again,
        code if crate::is_retriable(code) => Judgement::Again,
        _ => Judgement::Never,
    }
}

fn refusal(part: &SlotPart, result: &PartitionResultView<'_>) -> Error {
    let detail = result.error_message.map(|text| format!(" ({text})")).unwrap_or_default();
    Error::Broker(format!(
        "partition {} sequence {}: the broker refused the batch with {}{detail}",
        part.partition, part.first, result.error_code
    ))
}

/// Kafka's sequence numbers count from 0 again after 2^31 - 1.
fn wrap(sequence: u64) -> i32 {
    (sequence & i32::MAX as u64) as i32
}

#[cfg(test)]
#[path = "flow_test.rs"]
mod flow_test;
