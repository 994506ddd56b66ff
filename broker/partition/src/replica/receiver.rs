//! The follower's side of a peer link ([`ringlog_wire::link`]): which streams are open, and what to
//! tell the leader about them.
//!
//! Invariants: a stream starts only at a durable offset, and only durable offsets are confirmed. A
//! push is applied only if the log still ends where the stream's previous push has left it. The
//! follower never stops reading the connection. It stops a stream that it cannot keep up with, so
//! one partition holds up no other.

use std::time::Instant;

use ringlog_metadata::TopicPartition;
use ringlog_wire::link::{ReportEntry, StreamAction, StreamId};
use rustc_hash::FxHashMap;

use super::schedule::FollowerFetchSchedule;
use super::{FetchPosition, WRITE_WAIT_MAX};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ConfirmedOffsets {
    offset: i64,
    log_start: i64,
}

#[derive(Debug)]
struct ReceiveStream {
    id: StreamId,
    /// Where the log ends after the last push.
    position: FetchPosition,
    /// The durable offset and the log start offset that the leader knows.
    confirmed: ConfirmedOffsets,
    wants_confirmation: bool,
    is_single: bool,
    /// Whether the stream takes no more records. The partition starts again when it is durable.
    is_over: bool,
}

/// The streams of one link, on the follower.
#[derive(Debug, Default)]
pub struct PushReceiver {
    streams: FxHashMap<TopicPartition, ReceiveStream>,
    last_serial: u32,
    /// The partitions with unconfirmed records, each with the time of its last progress.
    writing: FxHashMap<TopicPartition, Instant>,
    /// The entries of the next report.
    entries: Vec<ReportEntry>,
}

impl PushReceiver {
    /// Whether any stream is open.
    pub fn has_streams(&self) -> bool {
        !self.streams.is_empty()
    }

    /// The partitions that have a stream.
    pub fn partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.streams.keys().copied()
    }

    /// Starts a stream at a durable `position`, in place of the partition's earlier stream. If it
    /// `is_single`, it ends after its first records.
    pub fn start(
        &mut self,
        topic_partition: TopicPartition,
        position: FetchPosition,
        is_single: bool,
    ) {
        self.last_serial = self.last_serial.wrapping_add(1);
        let id = topic_partition.stream(self.last_serial);
        let FetchPosition { leader_epoch, offset, last_epoch, log_start } = position;
        let action = StreamAction::Start { leader_epoch, offset, last_epoch, log_start, is_single };
        self.entries.push(ReportEntry { stream: id, action });
        let confirmed = ConfirmedOffsets { offset, log_start };
        let stream = ReceiveStream {
            id,
            position,
            confirmed,
            wants_confirmation: false,
            is_single,
            is_over: false,
        };
        self.streams.insert(topic_partition, stream);
        self.writing.remove(&topic_partition);
    }

    /// Ends a partition's stream, if it has one.
    pub fn stop(&mut self, topic_partition: TopicPartition) {
        self.writing.remove(&topic_partition);
        if let Some(stream) = self.streams.remove(&topic_partition) {
            self.entries.push(ReportEntry { stream: stream.id, action: StreamAction::Stop });
        }
    }

    /// Where the log must end for the next push of stream `id`. Returns `None` if that stream takes
    /// no more pushes.
    pub fn position(&self, id: StreamId) -> Option<FetchPosition> {
        let stream = self.streams.get(&id.into())?;
        (stream.id == id && !stream.is_over).then_some(stream.position)
    }

    /// Notes that the pushed records were appended, and that the log now ends at `position`. If the
    /// replica `is_throttled`, the stream takes no more records.
    pub fn appended(
        &mut self,
        now: Instant,
        topic_partition: TopicPartition,
        position: FetchPosition,
        is_throttled: bool,
    ) {
        let Some(stream) = self.streams.get_mut(&topic_partition) else { return };
        stream.position = position;
        stream.is_over = stream.is_single || is_throttled;
        self.writing.entry(topic_partition).or_insert(now);
    }

    /// Tells the leader that the records below `offset` have arrived.
    pub fn send_receipt(&mut self, stream: StreamId, offset: i64) {
        self.entries.push(ReportEntry { stream, action: StreamAction::Received { offset } });
    }

    /// Has the next [`PushReceiver::confirm`] tell the leader, even if nothing has changed.
    pub fn confirm_again(&mut self, topic_partition: TopicPartition) {
        if let Some(stream) = self.streams.get_mut(&topic_partition) {
            stream.wants_confirmation = true;
        }
    }

    /// Stops the streams whose writes have made no progress for [`WRITE_WAIT_MAX`], so that the
    /// other streams get their part of the window. Call it with each keepalive, and then
    /// [`PushReceiver::confirm`] for the partitions that it returns.
    pub fn stop_stalled(&mut self, now: Instant) -> Vec<TopicPartition> {
        let stalled = self.writing.extract_if(|_, since| *since + WRITE_WAIT_MAX <= now);
        let stalled: Vec<_> = stalled.map(|(topic_partition, _)| topic_partition).collect();
        for topic_partition in &stalled {
            let stream =
                self.streams.get_mut(topic_partition).expect("only open streams are writing");
            stream.is_over = true;
            self.entries.push(ReportEntry { stream: stream.id, action: StreamAction::Stop });
        }
        stalled
    }

    /// Takes the entries for the next reports.
    pub fn take_entries(&mut self) -> Vec<ReportEntry> {
        std::mem::take(&mut self.entries)
    }

    /// Confirms what has become durable of a partition. If its stream has ended, the partition
    /// becomes due in the `schedule`.
    ///
    /// `offsets` returns the replica's durable offset and log start offset. It returns `None` if
    /// the replica no longer follows this leader with a log that ends at the given position.
    pub fn confirm(
        &mut self,
        now: Instant,
        schedule: &mut FollowerFetchSchedule,
        topic_partition: TopicPartition,
        offsets: impl FnOnce(FetchPosition) -> Option<(i64, i64)>,
    ) {
        let Some(stream) = self.streams.get_mut(&topic_partition) else { return };
        let found = offsets(stream.position);
        // The durable offset goes back when a topic gets a stronger durability.
        if let Some((offset, log_start)) = found.filter(|it| it.0 >= stream.confirmed.offset)
            && (stream.wants_confirmation
                || stream.confirmed != ConfirmedOffsets { offset, log_start })
        {
            if offset >= stream.position.offset {
                self.writing.remove(&topic_partition);
            } else if offset > stream.confirmed.offset {
                self.writing.entry(topic_partition).and_modify(|since| *since = now);
            }
            stream.confirmed = ConfirmedOffsets { offset, log_start };
            stream.wants_confirmation = false;
            let action = StreamAction::Confirm { offset, log_start };
            self.entries.push(ReportEntry { stream: stream.id, action });
        }
        if found.is_none() || (stream.is_over && stream.confirmed.offset >= stream.position.offset)
        {
            self.stop(topic_partition);
            schedule.revisit(topic_partition);
        }
    }
}
