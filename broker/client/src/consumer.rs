//! Reads the messages of a topic. The reader joins no group and commits nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use ringlog_wire::ErrorCode;
use ringlog_wire::api::fetch::FetchRequest;
use ringlog_wire::batch::Codecs;
use serde::Deserialize;

use crate::error::{Error, ErrorKind, Result};
use crate::fetched::{FETCH, MessageDelivery, PartitionCursor};
use crate::handle::{Admin, BACKOFF, PartitionKey, now};
use crate::message::Message;
use crate::requests;

/// The bytes that one Fetch asks for. A broker exceeds this only to send a whole batch.
const FETCH_BYTES: i32 = 1 << 20;
/// The default of [`ReadOptions::bytes_max`].
const BYTES_MAX: usize = 64 << 10;
/// How often a reader looks for new partitions and leaders while nothing fails.
const REFRESH_EVERY: Duration = Duration::from_secs(5);
/// How long a broker may hold a fetch of [`Admin::last_messages`] that finds nothing.
const LAST_WAIT: Duration = Duration::from_millis(200);

/// Where a reader begins in each partition. An offset outside a partition becomes its start or its
/// end.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StartPosition {
    /// At the oldest message.
    Beginning,
    /// Behind the newest message.
    End,
    /// At this offset.
    Offset(i64),
    /// At the first message at or after this time, in milliseconds since 1970.
    Time(i64),
    /// At these offsets by partition, as [`Consumer::positions`] gives them. Other partitions are
    /// read from the beginning.
    Offsets(BTreeMap<i32, i64>),
}

/// What to read.
#[derive(Clone, Debug)]
pub struct ReadOptions {
    /// The topic's name.
    pub topic: String,
    /// The indexes of the partitions. If there are none, all partitions are read.
    pub partitions: Vec<i32>,
    /// Where to begin.
    pub start: StartPosition,
    /// Whether to wait for new messages. Otherwise reading stops at the ends that the partitions
    /// had when it began.
    pub follow: bool,
    /// Whether to leave out the messages of aborted and open transactions.
    pub read_committed: bool,
    /// The key, the value, and all headers together, are each cut to this many bytes.
    pub bytes_max: usize,
}

impl ReadOptions {
    /// Reads all partitions from the beginning to their present ends, and cuts at 64 KiB.
    pub fn new(topic: &str) -> ReadOptions {
        ReadOptions {
            topic: topic.into(),
            partitions: Vec::new(),
            start: StartPosition::Beginning,
            follow: false,
            read_committed: false,
            bytes_max: BYTES_MAX,
        }
    }
}

/// A reader of one topic. It follows the leaders when they move.
///
/// Its memory is bounded by one batch of 16 MiB or [`ReadOptions::bytes_max`], and by what
/// [`Codecs`] needs to decompress that batch.
pub struct Consumer {
    options: ReadOptions,
    cursors: BTreeMap<i32, PartitionCursor>,
    /// The partitions that have no cursor yet, because their leader has not answered.
    unplaced: BTreeSet<i32>,
    codecs: Codecs,
    /// Counts the polls. Each begins with another partition, so that none starves the others.
    round: usize,
    refresh_at: Instant,
    /// Whether the last poll found nothing, so that the next one should wait.
    is_idle: bool,
    /// When the first of the polls began that have all failed since.
    failing_since: Option<Instant>,
}

impl Consumer {
    /// Finds out where to begin in each partition.
    ///
    /// # Errors
    /// The topic or a partition does not exist, or the user lacks Describe on the topic.
    pub fn open(admin: &mut Admin, options: &ReadOptions) -> Result<Consumer> {
        let keys = admin.partitions(&options.topic, &options.partitions)?;
        let mut consumer = Consumer::with_cursors(options, BTreeMap::new());
        consumer.unplaced = keys.iter().map(|key| key.1).collect();
        consumer
            .place(admin)
            .or_else(|error| if error.is_transient() { Ok(()) } else { Err(error) })?;
        Ok(consumer)
    }

    fn with_cursors(options: &ReadOptions, cursors: BTreeMap<i32, PartitionCursor>) -> Consumer {
        Consumer {
            options: options.clone(),
            cursors,
            unplaced: BTreeSet::new(),
            codecs: Codecs::new(),
            round: 0,
            refresh_at: now() + REFRESH_EVERY,
            is_idle: false,
            failing_since: None,
        }
    }

    /// Whether all messages have been read. A reader that follows is never done.
    pub fn is_done(&self) -> bool {
        self.unplaced.is_empty() && self.cursors.values().all(PartitionCursor::is_done)
    }

    /// The offset of the next message in each partition.
    pub fn positions(&self) -> BTreeMap<i32, i64> {
        self.cursors.iter().map(|(index, cursor)| (*index, cursor.position)).collect()
    }

    /// Fetches once from each leader, and passes the messages to `each`. If there are none, it
    /// waits for about `wait`. If `each` breaks, the next poll goes on behind that message.
    ///
    /// # Errors
    /// The topic is gone, or the user lacks Read on it. Or no partition that has messages left
    /// could be read for as long as the timeout.
    pub fn poll(
        &mut self,
        admin: &mut Admin,
        wait: Duration,
        each: &mut dyn FnMut(Message) -> ControlFlow<()>,
    ) -> Result<()> {
        let began = now();
        let mut failures = Vec::from_iter(self.refresh(admin).err());
        let has_response = self.fetch_all(admin, wait, each, &mut failures);
        if let Some(error) = failures.iter().find(|error| !error.is_transient()) {
            return Err(error.clone());
        }
        if !failures.is_empty() {
            self.refresh_at = self.refresh_at.min(now() + BACKOFF.first);
        }
        if !self.is_idle || self.is_done() || (self.options.follow && has_response) {
            self.failing_since = None;
            return Ok(());
        }
        if now() >= *self.failing_since.get_or_insert(began) + admin.timeout() {
            return Err(failures.pop().unwrap_or_else(|| self.stalled()));
        }
        crate::sleep(BACKOFF.first);
        Ok(())
    }

    /// The error for leaders that send neither the remaining messages nor an error code.
    fn stalled(&self) -> Error {
        let topic = &self.options.topic;
        let place = match self.cursors.iter().find(|(_, cursor)| !cursor.is_done()) {
            Some((index, cursor)) => format!("{topic}-{index} at offset {}", cursor.position),
            None => format!("topic {topic}"),
        };
        let why = "the leader does not send the remaining messages. Its /health shows whether its \
                   disk or its bucket has failed";
        Error::new(ErrorKind::Unavailable, why).about(place)
    }

    fn keys(&self, indexes: impl IntoIterator<Item = i32>) -> Vec<PartitionKey> {
        indexes.into_iter().map(|index| (self.options.topic.clone(), index)).collect()
    }

    /// Reads the leaders again if that is due, and places the partitions that lack a cursor.
    fn refresh(&mut self, admin: &mut Admin) -> Result<()> {
        if now() >= self.refresh_at {
            let keys = admin.partitions(&self.options.topic, &self.options.partitions)?;
            self.refresh_at = now() + REFRESH_EVERY;
            for (_, index) in &keys {
                if self.options.follow && !self.unplaced.contains(index) {
                    // Everything in a partition that was added meanwhile is new.
                    self.cursors
                        .entry(*index)
                        .or_insert(PartitionCursor { position: 0, end: i64::MAX });
                }
            }
        }
        self.place(admin)
    }

    /// Gives a cursor to each partition without one whose leader answers.
    fn place(&mut self, admin: &mut Admin) -> Result<()> {
        let keys = self.keys(self.unplaced.iter().copied());
        let ReadOptions { start, follow, read_committed, .. } = &self.options;
        let bounds = admin.bounds(&keys, *read_committed);
        let at_time = match start {
            StartPosition::Time(time) => admin.offsets(&keys, (*time).max(0), *read_committed),
            _ => BTreeMap::new(),
        };
        let placed = bounds.into_iter().map(|(key, bounds)| {
            let bounds = bounds?;
            let position = bounds.nearest(match start {
                StartPosition::Beginning => bounds.start,
                StartPosition::End => bounds.end,
                StartPosition::Offset(offset) => *offset,
                StartPosition::Time(_) => bounds.found_or_end(at_time[&key].clone()?),
                StartPosition::Offsets(offsets) => {
                    offsets.get(&key.1).copied().unwrap_or(bounds.start)
                }
            });
            let end = if *follow { i64::MAX } else { bounds.end };
            self.cursors.insert(key.1, PartitionCursor { position, end });
            self.unplaced.remove(&key.1);
            Ok(())
        });
        placed.collect::<Vec<Result<()>>>().into_iter().collect()
    }

    /// Fetches from each leader in turn. Returns whether any partition was served without an error.
    fn fetch_all(
        &mut self,
        admin: &mut Admin,
        wait: Duration,
        each: &mut dyn FnMut(Message) -> ControlFlow<()>,
        failures: &mut Vec<Error>,
    ) -> bool {
        let mut by_leader = BTreeMap::<i32, Vec<i32>>::new();
        for (index, _) in self.cursors.iter().filter(|(_, cursor)| !cursor.is_done()) {
            match admin.leader(&self.options.topic, *index) {
                Ok(leader) => by_leader.entry(leader).or_default().push(*index),
                Err(error) => failures.push(error),
            }
        }
        let wait = wait.min(admin.timeout() / 2) / by_leader.len().max(1) as u32;
        self.round = self.round.wrapping_add(1);
        let mut codecs = std::mem::take(&mut self.codecs);
        let bytes_max = self.options.bytes_max;
        let mut delivery = MessageDelivery {
            codecs: &mut codecs,
            bytes_max,
            each,
            is_stopped: false,
            has_moved: false,
            read_committed: self.options.read_committed,
            is_unstable: false,
            held_back: Vec::new(),
        };
        let mut codes = BTreeMap::new();
        for (leader, mut indexes) in by_leader {
            let first = self.round % indexes.len();
            indexes.rotate_left(first);
            let may_wait = self.is_idle && !delivery.has_moved;
            let wait = if may_wait { wait } else { Duration::ZERO };
            let response = self.fetch(admin, leader, &indexes, wait, &mut delivery);
            match response {
                Ok(response) => codes.extend(response),
                Err(error) => failures.push(error),
            }
            if delivery.is_stopped {
                break;
            }
        }
        self.is_idle = !delivery.has_moved;
        codecs.trim();
        self.codecs = codecs;
        self.settle(admin, &codes, failures);
        codes.values().any(|code| code.is_none())
    }

    /// Fetches from one leader. Only a request for committed messages learns which transactions
    /// were aborted, so the messages behind an open transaction need a second request.
    fn fetch(
        &mut self,
        admin: &mut Admin,
        leader: i32,
        indexes: &[i32],
        wait: Duration,
        delivery: &mut MessageDelivery<'_>,
    ) -> Result<BTreeMap<i32, ErrorCode>> {
        let mut ask = |consumer: &mut Consumer, delivery: &mut MessageDelivery<'_>, request| {
            delivery.held_back.clear();
            admin.with_broker(leader, |client| {
                client.stream(&FETCH, &request, |it| delivery.response(it, &mut consumer.cursors))
            })
        };
        delivery.is_unstable = false;
        let stable = FetchRequest { isolation_level: 1, ..self.request(indexes, wait) };
        let mut codes = ask(self, delivery, stable)?;
        if !delivery.read_committed && !delivery.is_stopped && !delivery.held_back.is_empty() {
            delivery.is_unstable = true;
            let unstable = self.request(&delivery.held_back, Duration::ZERO);
            codes.extend(ask(self, delivery, unstable)?);
        }
        Ok(codes)
    }

    fn request(&self, indexes: &[i32], wait: Duration) -> FetchRequest {
        let from = indexes.iter().map(|index| (*index, self.cursors[index].position));
        FetchRequest {
            max_wait_ms: i32::try_from(wait.as_millis()).unwrap_or(i32::MAX),
            min_bytes: 1,
            max_bytes: FETCH_BYTES,
            ..requests::fetch(&self.options.topic, from, FETCH_BYTES)
        }
    }

    /// Handles the partitions' error codes. A cursor that retention or a truncation has left
    /// outside its log moves to the nearest offset.
    fn settle(
        &mut self,
        admin: &mut Admin,
        codes: &BTreeMap<i32, ErrorCode>,
        failures: &mut Vec<Error>,
    ) {
        let mut outside = Vec::new();
        for (index, code) in codes {
            match code {
                ErrorCode::None => {}
                ErrorCode::OffsetOutOfRange => outside.push(*index),
                ErrorCode::CorruptMessage => failures.push(Error::from(format!(
                    "{}-{index}: the messages at offset {} are damaged (CORRUPT_MESSAGE). `ringlog \
                     log verify` finds the damage, and `ringlog consume --offset` can begin behind \
                     it",
                    self.options.topic, self.cursors[index].position
                ))),
                _ => failures.push(
                    Error::of_leader(*code, None)
                        .about(format_args!("{}-{index}", self.options.topic)),
                ),
            }
        }
        for ((_, index), bounds) in admin.bounds(&self.keys(outside), self.options.read_committed) {
            match (bounds, self.cursors.get_mut(&index)) {
                (Ok(bounds), Some(cursor)) => {
                    cursor.position = bounds.nearest(cursor.position);
                    if !self.options.follow {
                        cursor.end = cursor.end.min(bounds.end);
                    }
                }
                (bounds, _) => failures.extend(bounds.err()),
            }
        }
    }
}

impl Admin {
    /// The newest `count` messages of the chosen partitions together, oldest first. Timestamps
    /// order the messages of different partitions. A partition without a leader appears at the
    /// front, as a message with a `problem`. The options `start` and `follow` have no effect.
    ///
    /// # Errors
    /// As for [`Consumer::open`] and [`Consumer::poll`].
    pub fn last_messages(&mut self, options: &ReadOptions, count: usize) -> Result<Vec<Message>> {
        self.tail(options, count).map(|(messages, _)| messages)
    }

    /// Like [`Admin::last_messages`], and also says where a reader goes on behind these messages.
    ///
    /// # Errors
    /// As for [`Admin::last_messages`].
    pub fn tail(
        &mut self,
        options: &ReadOptions,
        count: usize,
    ) -> Result<(Vec<Message>, StartPosition)> {
        let options = ReadOptions { follow: false, ..options.clone() };
        let keys = self.partitions(&options.topic, &options.partitions)?;
        let mut unread = BTreeMap::new();
        let mut messages = Vec::new();
        for ((_, partition), bounds) in self.bounds(&keys, options.read_committed) {
            match bounds {
                Ok(bounds) => drop(unread.insert(partition, bounds)),
                Err(why) if why.is_transient() => {
                    let problem = Some(why.to_string());
                    messages.push(Message { partition, offset: -1, problem, ..Message::default() });
                }
                Err(error) => return Err(error),
            }
        }
        let behind =
            StartPosition::Offsets(unread.iter().map(|(index, it)| (*index, it.end)).collect());
        let mut newest = BTreeMap::new();
        let mut found = BTreeMap::<i32, usize>::new();
        // Compaction and transactions leave offsets without a message, so the window may have to
        // grow backwards.
        let mut window = i64::try_from(count).unwrap_or(i64::MAX);
        loop {
            unread.retain(|index, it| it.start < it.end && found.get(index).unwrap_or(&0) < &count);
            if unread.is_empty() {
                messages.extend(newest.into_values());
                return Ok((messages, behind));
            }
            let cursors = unread.iter_mut().map(|(index, it)| {
                let position = it.nearest(it.end.saturating_sub(window));
                (
                    *index,
                    PartitionCursor { position, end: std::mem::replace(&mut it.end, position) },
                )
            });
            let mut consumer = Consumer::with_cursors(&options, cursors.collect());
            while !consumer.is_done() {
                consumer.poll(self, LAST_WAIT, &mut |it| {
                    *found.entry(it.partition).or_default() += 1;
                    let time = if keys.len() > 1 { it.timestamp } else { 0 };
                    newest.insert((time, it.partition, it.offset), it);
                    if newest.len() > count {
                        newest.pop_first();
                    }
                    ControlFlow::Continue(())
                })?;
            }
            window = window.saturating_mul(4);
        }
    }
}
