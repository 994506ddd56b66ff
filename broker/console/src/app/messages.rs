//! Finds the messages that the page of a topic shows.
//!
//! Invariant: one request reads for at most [`SCAN_TIME_MAX`] and about [`SCAN_BYTES_MAX`], and
//! keeps the beginnings of at most [`PAGE`] messages, whatever their size.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use ringlog_client::{
    Admin, Consumer, Error, ErrorKind, GapKind, Message, Payload, ReadOptions, StartPosition,
    counted,
};
use ringlog_metrics::clocks::Clocks;
use ringlog_schemas::{DecodingQueue, MessageDecoder, names_schema};
use ringlog_tools::filter::{FilterArgs, MessageFilter};
use serde::{Deserialize, Serialize};

use super::problem::ConsoleError;

/// The most messages in one answer.
const PAGE: usize = 100;
/// How many bytes of a key and of a value a list shows.
const PREVIEW_BYTES: usize = 512;
/// How many bytes of a key, of a value and of the headers a list without a filter decodes.
const DECODED_BYTES: usize = 64 << 10;
/// How many bytes of a key, of a value and of the headers the view of one message shows.
pub(super) const SHOWN_BYTES: usize = 256 << 10;
/// How many bytes of each a filter searches, and a download has. That is 8 times the default of
/// `message.max.bytes`.
pub(super) const WHOLE_BYTES: usize = 8 << 20;
/// How many offsets at the end of each partition are read first. One of them may be the marker of a
/// transaction.
const FIRST_PIECE: i64 = 2;
/// How many times larger each further piece is.
const PIECE_GROWTH: i64 = 8;
/// The most offsets of a piece. The next search reads an unfinished piece again.
const PIECE_MAX: i64 = 4096;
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
    /// For the newest messages: the `older` of the last answer, to go on with older ones.
    #[serde(default)]
    before: Offsets,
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
    /// Where a search for the newest messages goes on with older ones.
    older: Offsets,
    /// Whether no further message matches the search.
    is_complete: bool,
}

/// One search in progress.
struct MessageScan<'a> {
    decoder: &'a MessageDecoder<'a>,
    topic: String,
    filter: Option<MessageFilter>,
    undecoded: DecodingQueue,
    wants_newest: bool,
    /// Whether several partitions are read. A single partition is ordered by its offsets alone.
    is_merged: bool,
    /// The best [`PAGE`] messages so far, by time, partition and offset.
    kept: BTreeMap<(i64, i32, i64), Message>,
    /// The latest timestamp so far in each partition.
    latest_times: BTreeMap<i32, i64>,
    /// For each partition that need not be read further, the offset next to the page that had no
    /// room in it.
    left_over: Offsets,
    searched: u64,
    /// How many of those did not match, but were too large or could not be read.
    unsearched: u64,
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
        let args = FilterArgs { contains: Some(search.text.clone()), ..FilterArgs::default() };
        let filter = (!search.text.is_empty()).then(|| MessageFilter::new(&args)).transpose()?;
        let share = if search.after.is_some() { LIVE_SHARE } else { 1 };
        Ok(MessageScan {
            decoder,
            topic: search.topic.clone(),
            filter,
            undecoded: DecodingQueue::default(),
            wants_newest: search.start.is_none(),
            is_merged: true,
            kept: BTreeMap::new(),
            latest_times: BTreeMap::new(),
            left_over: Offsets::new(),
            searched: 0,
            unsearched: 0,
            bytes_left: SCAN_BYTES_MAX / share as usize,
            until: (clocks.now)() + SCAN_TIME_MAX / share,
            clocks,
        })
    }

    fn is_exhausted(&self) -> bool {
        self.bytes_left == 0 || (self.clocks.now)() >= self.until
    }

    /// The first messages that wait, decoded unless the time of the search is up. One fetch can
    /// bring thousands of messages, and each may need its own schema.
    fn take_decoded(&mut self) -> Vec<Message> {
        if (self.clocks.now)() < self.until + SCAN_TIME_MAX {
            self.undecoded.take_decoded(self.decoder, &self.topic)
        } else {
            self.undecoded.take_undecoded()
        }
    }

    fn offer(&mut self, message: Message) {
        self.searched += 1;
        let size = message.payloads().map(|it| it.size).sum();
        self.bytes_left = self.bytes_left.saturating_sub(size);
        if self.filter.is_none() {
            return self.keep(message);
        }
        self.undecoded.push(message);
        if self.undecoded.is_full() {
            self.keep_matches();
        }
    }

    fn keep_matches(&mut self) {
        while !self.undecoded.is_empty() {
            for message in self.take_decoded() {
                if self.filter.as_ref().is_some_and(|filter| filter.matches(&message)) {
                    self.keep(message);
                } else if is_cut(&message) || message.problem.is_some() {
                    self.unsearched += 1;
                }
            }
        }
    }

    fn keep(&mut self, message: Message) {
        let left_over = self.left_over.get(&message.partition);
        if self.wants_newest && left_over.is_some_and(|offset| message.offset < *offset) {
            return;
        }
        // Producers choose the timestamps. Pages must follow the offsets anyway.
        let latest = self.latest_times.entry(message.partition).or_insert(i64::MIN);
        *latest = message.timestamp.max(*latest);
        let time = if self.wants_newest { message.timestamp } else { *latest };
        let time = if self.is_merged { time } else { 0 };
        self.kept.insert((time, message.partition, message.offset), self.kept_form(message));
        if self.kept.len() > PAGE
            && let Some(key @ (_, partition, offset)) = self.worst()
        {
            self.kept.remove(&key);
            let next = self.left_over.entry(partition).or_insert(offset);
            *next = if self.wants_newest { offset } else { offset.min(*next) };
        }
    }

    /// The key of the message that belongs on the next page. Among the newest messages, that is the
    /// lowest offset in the partition of the oldest one.
    fn worst(&self) -> Option<(i64, i32, i64)> {
        let mut keys = self.kept.keys().copied();
        if !self.wants_newest {
            return keys.next_back();
        }
        let (_, oldest, _) = keys.clone().next()?;
        keys.filter(|(_, partition, _)| *partition == oldest).min_by_key(|(.., offset)| *offset)
    }

    /// Without a filter, only the messages of the final page are decoded, so they keep their bytes.
    fn kept_form(&self, message: Message) -> Message {
        if self.filter.is_none() && names_schema(&message) { message } else { preview(message) }
    }

    fn into_page(mut self) -> Vec<Message> {
        let kept = std::mem::take(&mut self.kept).into_values();
        if self.filter.is_some() {
            return kept.collect();
        }
        kept.for_each(|message| self.undecoded.push(message));
        let mut page = Vec::new();
        while !self.undecoded.is_empty() {
            page.extend(self.take_decoded().into_iter().map(preview));
        }
        page
    }

    /// Reads each partition from its offset in `next` towards its offset in `ends`, and moves
    /// `next` along. Returns false if the limits have ended that, which they do only after
    /// `fetches_min` fetches.
    fn forwards(
        &mut self,
        admin: &mut Admin,
        next: &mut Offsets,
        ends: &Offsets,
        mut fetches_min: i64,
    ) -> Result<bool, Error> {
        let end_of = |partition: &i32| ends.get(partition).copied().unwrap_or_default();
        loop {
            let mut open = next.clone();
            let is_wanted = |it: &i32| self.wants_newest || !self.left_over.contains_key(it);
            open.retain(|it, offset| *offset < end_of(it) && is_wanted(it));
            if open.is_empty() || (fetches_min <= 0 && self.is_exhausted()) {
                return Ok(open.is_empty());
            }
            fetches_min -= 1;
            let partitions = open.keys().copied().collect();
            let start = StartPosition::Offsets(open);
            let options = ReadOptions {
                partitions,
                start,
                bytes_max: if self.filter.is_some() { WHOLE_BYTES } else { DECODED_BYTES },
                ..ReadOptions::new(&self.topic)
            };
            let mut consumer = Consumer::open(admin, &options)?;
            consumer.poll(admin, Duration::ZERO, &mut |message| {
                if message.offset < end_of(&message.partition) {
                    self.offer(message);
                }
                ControlFlow::Continue(())
            })?;
            self.keep_matches();
            next.extend(consumer.positions().iter().map(|(it, at)| (*it, end_of(it).min(*at))));
        }
    }

    /// Reads ever larger pieces from `ends` back towards `floors`, until the page has the newest
    /// messages. It lowers each end to where the page's part of that partition begins. Returns
    /// whether all ends have reached their floors.
    fn backwards(
        &mut self,
        admin: &mut Admin,
        floors: &Offsets,
        ends: &mut Offsets,
    ) -> Result<bool, Error> {
        let floor_of = |partition: &i32| floors.get(partition).map_or(0, |floor| (*floor).max(0));
        let mut piece = FIRST_PIECE;
        loop {
            let mut open = ends.clone();
            open.retain(|it, end| *end > floor_of(it) && !self.left_over.contains_key(it));
            if open.is_empty() || (piece > FIRST_PIECE && self.is_exhausted()) {
                break;
            }
            let starts: Offsets =
                open.iter().map(|(it, end)| (*it, floor_of(it).max(end - piece))).collect();
            let mut next = starts.clone();
            // Even on a slow cluster, each search finishes the first piece of one partition.
            let fetches_min = if piece == FIRST_PIECE { FIRST_PIECE } else { 0 };
            self.forwards(admin, &mut next, &open, fetches_min)?;
            ends.extend(starts.into_iter().filter(|(it, _)| next[it] >= open[it]));
            piece = PIECE_MAX.min(piece * PIECE_GROWTH);
        }
        for (partition, offset) in &self.left_over {
            ends.entry(*partition).and_modify(|end| *end = (offset + 1).max(*end));
        }
        self.kept.retain(|(_, partition, offset), _| *offset >= ends[partition]);
        Ok(ends.iter().all(|(it, end)| *end <= floor_of(it)))
    }
}

/// Whether a part of a message is missing.
pub(super) fn is_cut(message: &Message) -> bool {
    message.headers_omitted > 0 || message.payloads().any(Payload::is_cut)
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

/// Partitions that have no leader are left out, which is a gap.
pub(super) fn search(
    admin: &mut Admin,
    search: MessageSearch,
    clocks: Clocks,
    decoder: &MessageDecoder<'_>,
) -> Result<FoundMessages, ConsoleError> {
    let mut scan = MessageScan::new(&search, clocks, decoder)?;
    let MessageSearch { topic, partitions, start, after, before, .. } = search;
    let options = ReadOptions { partitions, ..ReadOptions::new(&topic) };
    let mut offsets_at = |start| {
        Consumer::open(admin, &ReadOptions { start, ..options.clone() }).map(|it| it.positions())
    };
    let ends = offsets_at(StartPosition::End)?;
    scan.is_merged = ends.len() > 1;
    let mut older = Offsets::new();
    let (next, is_complete) = if let Some(start) = start {
        let mut next = offsets_at(start)?;
        // One fetch always happens, so that a slow cluster shows something.
        let is_complete = scan.forwards(admin, &mut next, &ends, 1)? && scan.left_over.is_empty();
        next.append(&mut scan.left_over);
        (next, is_complete)
    } else {
        let mut floors = after.map_or_else(|| offsets_at(StartPosition::Beginning), Ok)?;
        older.extend(ends.iter().map(|(it, end)| (*it, *before.get(it).unwrap_or(end).min(end))));
        let is_complete = scan.backwards(admin, &floors, &mut older)?;
        floors.extend(ends);
        (floors, is_complete)
    };
    let searched = scan.searched;
    if scan.unsearched > 0 {
        let messages = counted(scan.unsearched, "message was", "messages were");
        let text = format!(
            "{messages} too large for the console to search in full, or could not be read. \
             `ringlog consume --contains` has no limit."
        );
        admin.gaps.note(GapKind::Messages, text);
    }
    Ok(FoundMessages { messages: scan.into_page(), searched, next, older, is_complete })
}

/// One message. Its key, its value and its headers are each cut to `bytes_max`.
pub(super) fn one(
    admin: &mut Admin,
    topic: &str,
    partition: i32,
    offset: i64,
    bytes_max: usize,
) -> Result<Message, Error> {
    let partitions = vec![partition];
    let start = StartPosition::Offset(offset);
    let options = ReadOptions { partitions, start, bytes_max, ..ReadOptions::new(topic) };
    let mut first = None;
    Consumer::open(admin, &options)?.poll(admin, Duration::ZERO, &mut |message| {
        first = Some(message);
        ControlFlow::Break(())
    })?;
    let gone = || Error::new(ErrorKind::NotFound, "The topic no longer has this message.");
    first.filter(|message| message.offset == offset).ok_or_else(gone)
}
