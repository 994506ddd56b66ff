//! Finds the messages that the page of a topic shows.
//!
//! Invariant: one request reads for at most [`SCAN_TIME_MAX`] and about [`SCAN_BYTES_MAX`], and
//! keeps the beginnings of at most [`PAGE`] messages, whatever their size.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use regex::bytes::{Regex, RegexBuilder};
use ringlog_client::{
    Admin, Consumer, Error, ErrorKind, Message, Payload, ReadOptions, StartPosition,
};
use ringlog_metrics::clocks::Clocks;
use ringlog_schemas::{MessageDecoder, names_schema};
use serde::{Deserialize, Serialize};

use super::problem::ConsoleError;

/// The most messages in one answer.
const PAGE: usize = 100;
/// How many bytes of a key and of a value a list shows.
const PREVIEW_BYTES: usize = 512;
/// How many bytes of a key, of a value and of the headers a filter searches, and a list decodes.
const SEARCHED_BYTES: usize = 64 << 10;
/// How many bytes of a key, of a value and of the headers the view of one message shows.
const SHOWN_BYTES: usize = 256 << 10;
/// How many offsets at the end of each partition are read first. One of them may be the marker of a
/// transaction.
const FIRST_PIECE: i64 = 2;
/// How many times larger each further piece is.
const PIECE_GROWTH: i64 = 8;
/// The longest text of a filter, in bytes.
const FILTER_BYTES_MAX: usize = 256;
const SCAN_TIME_MAX: Duration = Duration::from_secs(2);
const SCAN_BYTES_MAX: usize = 32 << 20;
/// The live view asks every second, so these two limits are divided by this number for it.
const LIVE_SHARE: u32 = 8;

/// An offset for each partition.
type Offsets = BTreeMap<i32, i64>;

/// What the page asks for.
#[derive(Deserialize)]
pub(super) struct MessageSearch {
    topic: String,
    /// Empty for all partitions.
    #[serde(default)]
    partitions: Vec<i32>,
    /// Where to begin. Without this, the newest messages are wanted.
    start: Option<StartPosition>,
    /// For the newest messages: the `next` of the last answer, to get only what is newer.
    after: Option<Offsets>,
    /// Only messages with this text in their key, value or headers are wanted, in any case.
    #[serde(default)]
    text: String,
}

#[derive(Default, Serialize)]
pub(super) struct FoundMessages {
    /// The oldest first. Keys and values are cut, and headers are left out.
    messages: Vec<Message>,
    /// How many messages were read.
    searched: u64,
    /// Where the next request goes on.
    next: Offsets,
    /// Whether no further message matches the search.
    is_complete: bool,
}

/// One search in progress.
struct MessageScan<'a> {
    decoder: &'a MessageDecoder<'a>,
    topic: String,
    filter: Option<Regex>,
    wants_newest: bool,
    /// Whether several partitions are read. A single partition is ordered by its offsets alone.
    is_merged: bool,
    /// The best [`PAGE`] messages so far, by time, partition and offset.
    kept: BTreeMap<(i64, i32, i64), Message>,
    /// The latest timestamp so far in each partition.
    latest_times: BTreeMap<i32, i64>,
    /// For each partition that need not be read further, the lowest offset that had no room.
    left_over: Offsets,
    searched: u64,
    bytes_left: usize,
    until: Instant,
    clocks: Clocks,
}

impl<'a> MessageScan<'a> {
    fn new(
        search: &MessageSearch,
        clocks: Clocks,
        decoder: &'a MessageDecoder<'a>,
    ) -> Result<Self, ConsoleError> {
        let too_long = || ConsoleError::invalid("The text of the filter is too long.");
        let filter = match search.text.len() {
            0 => None,
            1..=FILTER_BYTES_MAX => {
                let mut filter = RegexBuilder::new(&regex::escape(&search.text));
                Some(filter.case_insensitive(true).build().map_err(|_| too_long())?)
            }
            _ => return Err(too_long()),
        };
        let share = if search.after.is_some() { LIVE_SHARE } else { 1 };
        Ok(MessageScan {
            decoder,
            topic: search.topic.clone(),
            filter,
            wants_newest: search.start.is_none(),
            is_merged: true,
            kept: BTreeMap::new(),
            latest_times: BTreeMap::new(),
            left_over: Offsets::new(),
            searched: 0,
            bytes_left: SCAN_BYTES_MAX / share as usize,
            until: (clocks.now)() + SCAN_TIME_MAX / share,
            clocks,
        })
    }

    fn is_exhausted(&self) -> bool {
        self.bytes_left == 0 || (self.clocks.now)() >= self.until
    }

    /// Decodes a message, unless the time of the search is up. One fetch can bring thousands of
    /// messages, and each may need its own schema.
    fn decode(&mut self, message: &mut Message) {
        if (self.clocks.now)() < self.until + SCAN_TIME_MAX {
            self.decoder.decode(&self.topic, message);
        }
    }

    fn offer(&mut self, mut message: Message) {
        self.searched += 1;
        self.bytes_left =
            self.bytes_left.saturating_sub(payloads(&message).map(|it| it.size).sum());
        if self.filter.is_some() {
            self.decode(&mut message);
        }
        if self.filter.as_ref().is_some_and(|filter| !matches(filter, &message)) {
            return;
        }
        // Producers choose the timestamps. Pages that go forwards must follow the offsets anyway.
        let latest = self.latest_times.entry(message.partition).or_insert(i64::MIN);
        *latest = message.timestamp.max(*latest);
        let time = if self.wants_newest { message.timestamp } else { *latest };
        let time = if self.is_merged { time } else { 0 };
        self.kept.insert((time, message.partition, message.offset), self.kept_form(message));
        if self.kept.len() <= PAGE {
            return;
        }
        let worst = if self.wants_newest { self.kept.pop_first() } else { self.kept.pop_last() };
        if let Some(((_, partition, offset), _)) = worst {
            let lowest = self.left_over.entry(partition).or_insert(offset);
            *lowest = offset.min(*lowest);
        }
    }

    /// Without a filter, only the messages of the final page are decoded, so they keep their bytes.
    fn kept_form(&self, message: Message) -> Message {
        if self.filter.is_none() && names_schema(&message) { message } else { preview(message) }
    }

    fn into_page(mut self) -> Vec<Message> {
        let kept = std::mem::take(&mut self.kept).into_values();
        let finish = |mut message| {
            if self.filter.is_none() {
                self.decode(&mut message);
            }
            preview(message)
        };
        kept.map(finish).collect()
    }

    /// Reads each partition from its offset in `next` towards its offset in `ends`, and moves
    /// `next` along. Returns false if the limits have ended that.
    fn forwards(
        &mut self,
        admin: &mut Admin,
        next: &mut Offsets,
        ends: &Offsets,
    ) -> Result<bool, Error> {
        let end_of = |partition: &i32| ends.get(partition).copied().unwrap_or_default();
        let mut is_first = true;
        loop {
            let mut open = next.clone();
            let is_wanted = |it: &i32| self.wants_newest || !self.left_over.contains_key(it);
            open.retain(|it, offset| *offset < end_of(it) && is_wanted(it));
            // One fetch always happens, so that a slow cluster shows something.
            if open.is_empty() || (!std::mem::take(&mut is_first) && self.is_exhausted()) {
                return Ok(open.is_empty());
            }
            let partitions = open.keys().copied().collect();
            let start = StartPosition::Offsets(open);
            let options = ReadOptions {
                partitions,
                start,
                bytes_max: SEARCHED_BYTES,
                ..ReadOptions::new(&self.topic)
            };
            let mut consumer = Consumer::open(admin, &options)?;
            consumer.poll(admin, Duration::ZERO, &mut |message| {
                if message.offset < end_of(&message.partition) {
                    self.offer(message);
                }
                ControlFlow::Continue(())
            })?;
            next.extend(consumer.positions().iter().map(|(it, at)| (*it, end_of(it).min(*at))));
        }
    }

    /// Reads ever larger pieces from `ends` back towards `floors`, until the page has the newest
    /// messages. Returns whether the page has all that lies between the two.
    fn backwards(
        &mut self,
        admin: &mut Admin,
        floors: &Offsets,
        ends: &Offsets,
    ) -> Result<bool, Error> {
        let floor_of = |partition: &i32| floors.get(partition).map_or(0, |floor| (*floor).max(0));
        let mut ends = ends.clone();
        let mut piece = FIRST_PIECE;
        loop {
            ends.retain(|it, end| *end > floor_of(it) && !self.left_over.contains_key(it));
            if ends.is_empty() || (piece > FIRST_PIECE && self.is_exhausted()) {
                return Ok(ends.is_empty() && self.left_over.is_empty());
            }
            let starts: Offsets =
                ends.iter().map(|(it, end)| (*it, floor_of(it).max(end - piece))).collect();
            if !self.forwards(admin, &mut starts.clone(), &ends)? {
                return Ok(false);
            }
            ends = starts;
            piece = piece.saturating_mul(PIECE_GROWTH);
        }
    }
}

fn payloads(message: &Message) -> impl Iterator<Item = &Payload> {
    let of_headers = message.headers.iter().flat_map(|header| &header.value);
    message.key.iter().chain(&message.value).chain(of_headers)
}

fn matches(filter: &Regex, message: &Message) -> bool {
    let searched = |payload: &Payload| match &payload.decoded {
        Some(Ok(decoded)) => filter.is_match(decoded.json.as_bytes()),
        _ => filter.is_match(&payload.bytes),
    };
    payloads(message).any(searched)
        || message.headers.iter().any(|header| filter.is_match(header.name.as_bytes()))
}

fn preview(mut message: Message) -> Message {
    for payload in [&mut message.key, &mut message.value].into_iter().flatten() {
        payload.bytes.truncate(PREVIEW_BYTES);
        payload.bytes.shrink_to_fit();
        if let Some(Ok(decoded)) = &mut payload.decoded {
            decoded.json = decoded.json.chars().take(PREVIEW_BYTES).collect();
        }
    }
    message.headers_omitted += std::mem::take(&mut message.headers).len();
    message
}

/// Partitions that have no leader are left out.
pub(super) fn search(
    admin: &mut Admin,
    search: MessageSearch,
    clocks: Clocks,
    decoder: &MessageDecoder<'_>,
) -> Result<FoundMessages, ConsoleError> {
    let mut scan = MessageScan::new(&search, clocks, decoder)?;
    let MessageSearch { topic, partitions, start, after, .. } = search;
    let options = ReadOptions { partitions, ..ReadOptions::new(&topic) };
    let mut offsets_at = |start| {
        Consumer::open(admin, &ReadOptions { start, ..options.clone() }).map(|it| it.positions())
    };
    let ends = offsets_at(StartPosition::End)?;
    scan.is_merged = ends.len() > 1;
    let (next, is_complete) = if let Some(start) = start {
        let mut next = offsets_at(start)?;
        let is_complete = scan.forwards(admin, &mut next, &ends)? && scan.left_over.is_empty();
        next.append(&mut scan.left_over);
        (next, is_complete)
    } else {
        let mut floors = after.map_or_else(|| offsets_at(StartPosition::Beginning), Ok)?;
        let is_complete = scan.backwards(admin, &floors, &ends)?;
        floors.extend(ends);
        (floors, is_complete)
    };
    let searched = scan.searched;
    Ok(FoundMessages { messages: scan.into_page(), searched, next, is_complete })
}

/// One message, with much more of its key and value than a list shows.
pub(super) fn one(
    admin: &mut Admin,
    topic: &str,
    partition: i32,
    offset: i64,
) -> Result<Message, Error> {
    let partitions = vec![partition];
    let start = StartPosition::Offset(offset);
    let options =
        ReadOptions { partitions, start, bytes_max: SHOWN_BYTES, ..ReadOptions::new(topic) };
    let mut first = None;
    Consumer::open(admin, &options)?.poll(admin, Duration::ZERO, &mut |message| {
        first = Some(message);
        ControlFlow::Break(())
    })?;
    let gone = || Error::new(ErrorKind::NotFound, "The topic no longer has this message.");
    first.filter(|message| message.offset == offset).ok_or_else(gone)
}
