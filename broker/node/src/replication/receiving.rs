//! Copies a leader's records over a peer link ([`ringlog_wire::link`]). The leader pushes them, and
//! this side confirms what has become durable.

use std::time::{Duration, Instant};

use ringlog_metadata::TopicPartition;
use ringlog_net::link::OutgoingLink;
use ringlog_partition::replica::FetchPosition;
use ringlog_partition::replica::receiver::PushReceiver;
use ringlog_partition::topics::PartitionLocation;
use ringlog_shard::ConnId;
use ringlog_shard::buf::ReceiveChunk;
use ringlog_store::prefetch::Appends;
use ringlog_wire::ErrorCode;
use ringlog_wire::batch::BatchRun;
use ringlog_wire::link::{
    self, ENTRIES_MAX, FollowerReport, LeaderPush, LinkError, LinkTerms, PushDecoder, StreamId,
};

use super::followed::{
    FollowedPartitions, FollowerRequest, ReplicatedRecords, partition_bytes_max, throttled_rate,
    window_bytes,
};
use crate::context::Context;

/// Keepalives are sent every `replica.fetch.wait.max.ms`, but within these bounds.
const KEEPALIVE_MIN: Duration = Duration::from_millis(10);
const KEEPALIVE_MAX: Duration = Duration::from_millis(500);

/// The largest capacity in bytes that the buffer for incomplete records keeps between pushes.
const BUFFER_KEPT_MAX: usize = 1 << 20;

/// How many pushes are prefetched together. Their records pass through the CPU's cache too.
const PREFETCHED_PUSHES: usize = 16;

/// The time between a follower's keepalives, and the longest time that a leader holds news back.
pub fn keepalive_interval(cx: &Context<'_>) -> Duration {
    cx.shared.cluster.settings.fetch_wait.clamp(KEEPALIVE_MIN, KEEPALIVE_MAX)
}

/// What a leader has done wrong on a peer link.
#[derive(Debug, thiserror::Error)]
pub enum BadPush {
    #[error(transparent)]
    Malformed(#[from] LinkError),
    #[error("it pushed offset {found} in place of {expected}")]
    Offset { found: i64, expected: i64 },
    #[error("it reported a divergence at a negative epoch or offset")]
    NegativeDivergence,
}

struct ArrivingPush {
    stream: StreamId,
    bytes: usize,
    headers_crc: u32,
    wants_receipt: bool,
}

/// The follower's end of one link.
#[derive(Default)]
pub struct PushConnection {
    pub receiver: PushReceiver,
    decoder: PushDecoder,
    /// The push whose records are arriving.
    arriving: Option<ArrivingPush>,
    /// What has arrived of those records, unless they are received into a chunk.
    buffer: Vec<u8>,
    keepalive_at: Option<Instant>,
}

impl PushConnection {
    /// When the next keepalive is due.
    pub fn deadline(&self) -> Option<Instant> {
        self.keepalive_at
    }

    /// Adds what has become durable of a partition to the next report.
    pub fn confirm(
        &mut self,
        cx: &Context<'_>,
        followed: &mut FollowedPartitions,
        topic_partition: TopicPartition,
    ) {
        let replica = followed.replica(cx, topic_partition);
        self.receiver.confirm(
            cx.reactor.now(),
            &mut followed.schedule,
            topic_partition,
            |position| {
                let (_, replica) = replica.filter(|(_, it)| it.is_at(position))?;
                Some((replica.log.durable_offset(), replica.saved_log_start))
            },
        );
    }

    /// Starts the streams that are due, and sends the reports.
    pub fn poll(
        &mut self,
        cx: &mut Context<'_>,
        link: &mut OutgoingLink,
        followed: &mut FollowedPartitions,
        broker_epoch: i64,
    ) {
        let now = cx.reactor.now();
        let is_keepalive = self.keepalive_at.is_none_or(|at| at <= now);
        if is_keepalive {
            self.keepalive_at = Some(now + keepalive_interval(cx));
            for topic_partition in self.receiver.stop_stalled(now) {
                self.confirm(cx, followed, topic_partition);
            }
        }
        for topic_partition in followed.schedule.take_due() {
            let position = match followed.question(cx, topic_partition) {
                Some(FollowerRequest::Records(position)) => position,
                // The leader refuses this offset, and its refusal has the log start offset.
                Some(FollowerRequest::LogStart(end)) => {
                    FetchPosition { offset: -1, last_epoch: -1, ..end }
                }
                None => {
                    self.receiver.stop(topic_partition);
                    continue;
                }
            };
            self.receiver.start(
                topic_partition,
                position,
                throttled_rate(cx, topic_partition).is_some(),
            );
        }
        let terms = LinkTerms {
            node_id: cx.shared.config.node_id,
            broker_epoch,
            window_bytes: window_bytes(cx) as u32,
            push_bytes_max: partition_bytes_max(cx) as u32,
        };
        let entries = self.receiver.take_entries();
        let reports = entries.chunks(ENTRIES_MAX).map(|entries| (false, entries.to_vec()));
        for (is_keepalive, entries) in reports.chain(is_keepalive.then_some((true, Vec::new()))) {
            link.post(cx.reactor, &link::API, |out| {
                FollowerReport { terms, is_keepalive, entries }.encode(out)
            });
        }
    }

    /// Takes bytes from the leader. Returns how many pushes they have completed.
    ///
    /// # Errors
    /// What the leader has done wrong. The link must be closed.
    pub fn received(
        &mut self,
        cx: &mut Context<'_>,
        followed: &mut FollowedPartitions,
        conn: ConnId,
        mut input: &[u8],
    ) -> Result<usize, BadPush> {
        let mut pushes = 0;
        let mut prefetched = 0;
        loop {
            if !self.take_records(cx, followed, conn, &mut input) {
                return Ok(pushes);
            }
            if prefetched <= pushes {
                prefetched = pushes + self.prefetch(cx, input);
            }
            let Some(push) = self.decoder.next(&mut input)? else {
                return Ok(pushes);
            };
            self.apply(cx, followed, push)?;
            pushes += 1;
        }
    }

    /// Prefetches the logs of the next pushes in `input`. Returns how many pushes those are.
    fn prefetch(&self, cx: &Context<'_>, input: &[u8]) -> usize {
        let mut appends = Appends::new();
        let mut pushes = 0;
        for (stream, records) in self.decoder.peek(input).take(PREFETCHED_PUSHES) {
            pushes += 1;
            if let Some(PartitionLocation::Follower(log_key)) = cx.metadata.location(stream.into())
            {
                appends.push((log_key, records));
            }
        }
        cx.logs.prefetch_for(&appends);
        pushes
    }

    /// Takes the records of the last header from `input`. Returns false if some are still missing.
    fn take_records(
        &mut self,
        cx: &mut Context<'_>,
        followed: &mut FollowedPartitions,
        conn: ConnId,
        input: &mut &[u8],
    ) -> bool {
        let Some(ArrivingPush { stream, bytes, .. }) = self.arriving else { return true };
        let (arrived, rest) = input.split_at(input.len().min(bytes - self.buffer.len()));
        *input = rest;
        if arrived.len() == bytes {
            self.append(cx, followed, ReplicatedRecords::Received(arrived));
            return true;
        }
        if self.buffer.is_empty()
            && self.receiver.position(stream).is_some()
            && let Some(receive_chunk) = followed.receive_chunk(cx, stream.into(), bytes, arrived)
        {
            cx.reactor.receive_into(conn, receive_chunk);
            return false;
        }
        self.buffer.extend_from_slice(arrived);
        if self.buffer.len() < bytes {
            return false;
        }
        let mut buffer = std::mem::take(&mut self.buffer);
        self.append(cx, followed, ReplicatedRecords::Received(&buffer));
        if buffer.capacity() <= BUFFER_KEPT_MAX {
            buffer.clear();
            self.buffer = buffer;
        }
        true
    }

    /// Appends the records of the last header, unless their stream has ended.
    pub fn append(
        &mut self,
        cx: &mut Context<'_>,
        followed: &mut FollowedPartitions,
        records: ReplicatedRecords<'_>,
    ) {
        let Some(ArrivingPush { stream, headers_crc, wants_receipt, .. }) = self.arriving.take()
        else {
            return;
        };
        let Some(position) = self.position(cx, followed, stream) else { return };
        let topic_partition = stream.into();
        if BatchRun::of([records.bytes()].into_iter())
            .is_none_or(|it| it.headers_crc != headers_crc)
        {
            followed.refuse_damaged(
                cx,
                topic_partition,
                &"the checksum of the batch headers does not match",
            );
            return self.receiver.stop(topic_partition);
        }
        let Some(end) = followed.append(cx, topic_partition, position, records) else {
            return self.receiver.stop(topic_partition);
        };
        let is_throttled = throttled_rate(cx, topic_partition).is_some();
        self.receiver.appended(cx.reactor.now(), topic_partition, end, is_throttled);
        if wants_receipt {
            self.receiver.send_receipt(stream, end.offset);
        }
    }

    /// Handles records that were received directly into a chunk.
    pub fn chunk_received(
        &mut self,
        cx: &mut Context<'_>,
        followed: &mut FollowedPartitions,
        receive_chunk: ReceiveChunk,
    ) {
        self.append(cx, followed, ReplicatedRecords::Pooled(receive_chunk));
    }

    /// Where the log of a stream ends, if the stream's pushes still apply to it. A stream whose
    /// replica has changed is stopped, and starts again if the replica still follows this leader.
    fn position(
        &mut self,
        cx: &Context<'_>,
        followed: &mut FollowedPartitions,
        stream: StreamId,
    ) -> Option<FetchPosition> {
        let topic_partition = stream.into();
        let position = self.receiver.position(stream)?;
        if followed.is_at(cx, topic_partition, position) {
            return Some(position);
        }
        self.receiver.stop(topic_partition);
        followed.schedule.revisit(topic_partition);
        None
    }

    fn apply(
        &mut self,
        cx: &mut Context<'_>,
        followed: &mut FollowedPartitions,
        push: LeaderPush,
    ) -> Result<(), BadPush> {
        let (LeaderPush::Records { stream, .. }
        | LeaderPush::Diverged { stream, .. }
        | LeaderPush::Refused { stream, .. }) = push
        else {
            return Ok(());
        };
        if let LeaderPush::Records { bytes: bytes @ 1.., headers_crc, wants_confirmation, .. } =
            push
        {
            self.arriving = Some(ArrivingPush {
                stream,
                bytes: bytes as usize,
                headers_crc,
                wants_receipt: wants_confirmation,
            });
        }
        let topic_partition = TopicPartition::from(stream);
        if let LeaderPush::Refused { error_code, log_start, .. } = push
            && self.receiver.position(stream).is_some()
            && followed.wants_log_start(topic_partition)
        {
            let is_response = error_code == ErrorCode::OffsetOutOfRange.code();
            followed.found_log_start(cx, topic_partition, is_response.then_some(log_start));
            self.receiver.stop(topic_partition);
            return Ok(());
        }
        let Some(position) = self.position(cx, followed, stream) else { return Ok(()) };
        match push {
            LeaderPush::Records { from, .. } if from != position.offset => {
                return Err(BadPush::Offset { found: from, expected: position.offset });
            }
            LeaderPush::Records {
                bytes, high_watermark, log_start, wants_confirmation, ..
            } => {
                followed.update(cx, topic_partition, |it| {
                    it.leader_answered(position, high_watermark, log_start)
                });
                if bytes == 0 {
                    followed.schedule.clear_failures(topic_partition);
                }
                // Records are confirmed anyway, once they are durable.
                if wants_confirmation && bytes == 0 {
                    self.receiver.confirm_again(topic_partition);
                }
                return Ok(());
            }
            LeaderPush::Diverged { epoch, end_offset, .. } if epoch < 0 || end_offset < 0 => {
                return Err(BadPush::NegativeDivergence);
            }
            LeaderPush::Diverged { epoch, end_offset, .. } => {
                followed.diverged(cx, topic_partition, epoch, end_offset)
            }
            LeaderPush::Refused { error_code, log_start, log_end, .. } => {
                let code = ErrorCode::from_code(error_code);
                let is_truncating = code == ErrorCode::OffsetOutOfRange
                    && followed.update(cx, topic_partition, |it| {
                        it.truncate_to_leaders_start(position, log_start)
                            || it.truncate_to_leaders_end(position, log_end)
                    }) == Some(true);
                if !is_truncating {
                    followed.fail(cx, topic_partition, &code);
                }
            }
            LeaderPush::Alive => {}
        }
        self.receiver.stop(topic_partition);
        Ok(())
    }
}
