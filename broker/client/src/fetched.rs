//! Reads a Fetch response while it arrives. A broker sends a batch whole however large it is, so
//! only a reader that does not hold the response can bound its memory.
//!
//! Invariant: a partition's position moves only over messages that were delivered, are invisible
//! to the reader, or were reported as unreadable.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead, Read};
use std::ops::ControlFlow;

use ringlog_wire::ErrorCode;
use ringlog_wire::api::{Api, fetch};
use ringlog_wire::batch::{Batch, BatchHeader, Codecs, Compression, HEADER_BYTES, OVERHEAD_BYTES};

use crate::message::{Message, UncommittedReason, prefix};
use crate::reading::{array, invalid_data, skip};

/// The one version that is read here. It has zstd and no tagged fields. Kafka has it since 2.3.
pub(crate) const FETCH: Api = Api { min: 11, max: 11, ..fetch::API };
/// The largest batch in bytes that a reader with a smaller limit holds in memory. A larger batch is
/// read without a check of its CRC if it is not compressed, and is reported as unreadable if it is.
const HELD_BYTES_MAX: usize = 16 << 20;

/// How far a partition has been read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PartitionCursor {
    /// The offset of the next message.
    pub position: i64,
    /// The offset at which reading stops. It is `i64::MAX` for a reader that follows.
    pub end: i64,
}

impl PartitionCursor {
    pub fn is_done(&self) -> bool {
        self.position >= self.end
    }
}

/// Passes the messages of Fetch responses to a reader.
pub(crate) struct MessageDelivery<'a> {
    pub codecs: &'a mut Codecs,
    pub bytes_max: usize,
    pub each: &'a mut dyn FnMut(Message) -> ControlFlow<()>,
    /// Whether `each` wants no further message.
    pub is_stopped: bool,
    /// Whether a position has moved.
    pub has_moved: bool,
    /// Whether the reader wants no messages that are not committed.
    pub read_committed: bool,
    /// Whether the response is to a request with the isolation level `read_uncommitted`. Such a
    /// response does not tell which transactions were aborted.
    pub is_unstable: bool,
    /// The partitions that have further messages behind an open transaction.
    pub held_back: Vec<i32>,
}

/// The aborted transactions that a response names for one partition (KIP-98).
#[derive(Default)]
struct AbortedTransactions {
    /// The first offset and the producer id of those that have not begun yet.
    ahead: BTreeSet<(i64, i64)>,
    /// The producers whose aborted transaction has begun, and has not reached its marker.
    producers: BTreeSet<i64>,
}

impl AbortedTransactions {
    /// Whether the next batch has records of an aborted transaction.
    fn contains(&mut self, batch: &BatchHeader) -> bool {
        while self.ahead.first().is_some_and(|(first, _)| *first <= batch.last_offset()) {
            self.producers.extend(self.ahead.pop_first().map(|(_, producer)| producer));
        }
        if batch.is_control() {
            self.producers.remove(&batch.producer_id);
        }
        batch.is_transactional() && self.producers.contains(&batch.producer_id)
    }
}

fn code(input: &mut dyn BufRead) -> io::Result<ErrorCode> {
    Ok(ErrorCode::from_code(i16::from_be_bytes(array(input)?)))
}

fn long(input: &mut dyn BufRead) -> io::Result<i64> {
    Ok(i64::from_be_bytes(array(input)?))
}

/// Reads a count or a length. Null counts as 0.
fn count(input: &mut dyn BufRead) -> io::Result<u64> {
    Ok(i32::from_be_bytes(array(input)?).max(0) as u64)
}

impl MessageDelivery<'_> {
    /// Reads the response to a request for one topic. Returns the error code of each partition.
    pub fn response(
        &mut self,
        input: &mut dyn BufRead,
        cursors: &mut BTreeMap<i32, PartitionCursor>,
    ) -> io::Result<BTreeMap<i32, ErrorCode>> {
        // The error code, which only sessions use, and the session id.
        skip(input, 6)?;
        let mut codes = BTreeMap::new();
        for _ in 0..count(input)? {
            let name_bytes = u16::from_be_bytes(array(input)?);
            skip(input, name_bytes.into())?;
            for _ in 0..count(input)? {
                let index = i32::from_be_bytes(array(input)?);
                let unasked =
                    || invalid_data("the response has a partition that was not asked for");
                let cursor = cursors.get_mut(&index).ok_or_else(unasked)?;
                codes.insert(index, code(input)?);
                self.partition(input, index, cursor)?;
            }
        }
        Ok(codes)
    }

    fn partition(
        &mut self,
        input: &mut dyn BufRead,
        index: i32,
        cursor: &mut PartitionCursor,
    ) -> io::Result<()> {
        let high_watermark = long(input)?;
        let last_stable = long(input)?;
        // The log start offset.
        skip(input, 8)?;
        let mut aborted = AbortedTransactions::default();
        for _ in 0..count(input)? {
            let producer = long(input)?;
            let first_offset = long(input)?;
            aborted.ahead.insert((first_offset, producer));
        }
        // The preferred read replica.
        skip(input, 4)?;
        let mut left = count(input)?;
        while left >= OVERHEAD_BYTES as u64 && !self.is_stopped && !cursor.is_done() {
            let offset = long(input)?;
            let size = count(input)?;
            left -= OVERHEAD_BYTES as u64;
            // The broker may cut the last batch off.
            if size > left {
                break;
            }
            left -= size;
            let before = cursor.position;
            let head = [&offset.to_be_bytes()[..], &(size as u32).to_be_bytes()].concat();
            let mut batch = head.as_slice().chain(input.take(size));
            let head =
                prefix(&mut batch, HEADER_BYTES.min(OVERHEAD_BYTES + size as usize), usize::MAX)?;
            let mut body = batch.into_inner().1;
            let header = BatchHeader::parse(&head);
            let done = match &header {
                Ok(header) => match self.outcome(&mut aborted, header) {
                    _ if header.is_control() => Ok(()),
                    Some(_) if self.read_committed => Ok(()),
                    outcome => self.batch(&mut body, header, outcome, index, cursor),
                },
                Err(error) => Err(invalid_data(error)),
            };
            // If the connection has ended, this fails too, and the batch is fetched again.
            let unread = body.limit();
            skip(&mut body, unread)?;
            let next = header.map_or(offset.saturating_add(1), |header| header.next_offset());
            self.finish(done, index, offset..next, cursor)?;
            self.has_moved |= cursor.position != before;
        }
        if (last_stable..high_watermark).contains(&cursor.position) && !cursor.is_done() {
            self.held_back.push(index);
        }
        skip(input, left)
    }

    fn outcome(
        &self,
        aborted: &mut AbortedTransactions,
        batch: &BatchHeader,
    ) -> Option<UncommittedReason> {
        if self.is_unstable {
            batch.is_transactional().then_some(UncommittedReason::Undecided)
        } else {
            aborted.contains(batch).then_some(UncommittedReason::Aborted)
        }
    }

    /// Moves the cursor behind a batch, and reports the batch if it could not be read.
    fn finish(
        &mut self,
        done: io::Result<()>,
        partition: i32,
        offsets: std::ops::Range<i64>,
        cursor: &mut PartitionCursor,
    ) -> io::Result<()> {
        use io::ErrorKind::{InvalidData, UnexpectedEof};
        match done {
            Ok(()) if self.is_stopped => return Ok(()),
            Ok(()) => {}
            Err(why) if matches!(why.kind(), InvalidData | UnexpectedEof) => {
                let offset = cursor.position.max(offsets.start);
                let last = offsets.end.wrapping_sub(1);
                let problem = Some(format!("offsets {offset} to {last} cannot be read: {why}"));
                let message = Message { partition, offset, problem, ..Message::default() };
                self.is_stopped = (self.each)(message).is_break();
            }
            Err(error) => return Err(error),
        }
        cursor.position = cursor.position.max(offsets.end);
        Ok(())
    }

    fn batch(
        &mut self,
        body: &mut dyn BufRead,
        header: &BatchHeader,
        transaction: Option<UncommittedReason>,
        partition: i32,
        cursor: &mut PartitionCursor,
    ) -> io::Result<()> {
        let size = header.size() - HEADER_BYTES;
        let bytes_max = self.bytes_max;
        let compression = header.compression().map_err(invalid_data)?;
        let mut deliver = |records: &mut dyn BufRead| {
            for _ in 0..header.records_count {
                let message = Message::read(records, partition, header, bytes_max)?;
                if (cursor.position..cursor.end).contains(&message.offset) {
                    cursor.position = message.offset + 1;
                    self.is_stopped = (self.each)(Message { transaction, ..message }).is_break();
                }
                if self.is_stopped {
                    break;
                }
            }
            Ok(())
        };
        if size > HELD_BYTES_MAX.max(bytes_max) {
            return match compression {
                Compression::None => deliver(body),
                _ => Err(invalid_data(format!(
                    "they are in a compressed batch of {size} bytes. `ringlog consume` prints them"
                ))),
            };
        }
        let body = prefix(body, size, size)?;
        Batch::from_parts(*header, &body).verify_crc().map_err(invalid_data)?;
        match compression {
            Compression::None => deliver(&mut body.as_slice()),
            _ => deliver(&mut self.codecs.reader(compression, &body).map_err(invalid_data)?),
        }
    }
}
