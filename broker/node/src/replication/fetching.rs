//! Copies a leader's records with Kafka's Fetch requests. Apache brokers and older Ringlogs are
//! followed in this way.
//!
//! The follower repeats a cycle: fetch, append, and wait until the records are durable. The next
//! fetch acknowledges those records to the leader.
//!
//! A new partition joins the session with the next fetch. The fetch in flight is never given up for
//! it: with a distant or busy leader, no fetch would ever complete while partitions keep coming.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ringlog_metadata::{TopicPartition, by_topic};
use ringlog_net::link::{OutgoingLink, backoff};
use ringlog_partition::replica::session::{ReplicaFetchSession, with_session};
use ringlog_partition::replica::{FetchPosition, WRITE_WAIT_MAX};
use ringlog_shard::buf::ReceiveChunk;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::fetch::{
    self, ArrivingResponse, FetchRequest, PartitionDataView, ResponseView,
};
use ringlog_wire::api::list_offsets::{
    self, EARLIEST, LATEST, ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopic,
};

use super::followed::{
    FollowedPartitions, FollowerRequest, ReplicatedRecords, partition_bytes_max, window_bytes,
};
use crate::context::Context;

/// The state of fetching from one leader.
#[derive(Default)]
pub struct ReplicaFetcher {
    session: ReplicaFetchSession,
    /// Partitions that got OFFSET_OUT_OF_RANGE or have a [`FollowerRequest::LogStart`], each with
    /// its fetch position and the offset to look up on the leader (earliest or latest).
    lookups: BTreeMap<TopicPartition, (FetchPosition, i64)>,
    /// The partitions whose writes the next fetch waits for, until `writes_until`. Partitions that
    /// are still writing then are left out of the fetch.
    writing: Vec<TopicPartition>,
    writes_until: Option<Instant>,
    arriving: ArrivingResponse,
    /// The partition whose records are being received into a chunk.
    receive_chunk_for: Option<TopicPartition>,
}

impl ReplicaFetcher {
    /// Whether the leader's session has any partition.
    pub fn has_partitions(&self) -> bool {
        !self.session.is_empty()
    }

    /// When [`ReplicaFetcher::poll`] has something to do even if nothing arrives.
    pub fn deadline(&self) -> Option<Instant> {
        self.writes_until
    }

    /// Sends the next request, if it is time for one. The `link` must be idle.
    pub fn poll(
        &mut self,
        cx: &mut Context<'_>,
        link: &mut OutgoingLink,
        followed: &mut FollowedPartitions,
        broker_epoch: i64,
    ) {
        if !self.lookups.is_empty() {
            return self.send_lookups(cx, link);
        }
        let is_written = |topic_partition: &mut TopicPartition| {
            followed.replica(cx, *topic_partition).is_none_or(|(_, it)| it.next_fetch().is_some())
        };
        while self.writing.pop_if(is_written).is_some() {}
        if self.writing.is_empty()
            || self.writes_until.is_none_or(|until| until <= cx.reactor.now())
        {
            self.send_fetch(cx, link, followed, broker_epoch);
        }
    }

    fn send_fetch(
        &mut self,
        cx: &mut Context<'_>,
        link: &mut OutgoingLink,
        followed: &mut FollowedPartitions,
        broker_epoch: i64,
    ) {
        let mut changes = Vec::new();
        for topic_partition in followed.schedule.take_due() {
            let position = match followed.question(cx, topic_partition) {
                Some(FollowerRequest::Records(position)) => Some(position),
                Some(FollowerRequest::LogStart(end)) => {
                    self.lookups.insert(topic_partition, (end, EARLIEST));
                    None
                }
                None => None,
            };
            changes.push((topic_partition, position));
        }
        let settings = &cx.shared.cluster.settings;
        let now = cx.reactor.now();
        let resumes_in = followed.schedule.resume_at().map_or(Duration::MAX, |at| at - now);
        let version = link.version(&fetch::API).unwrap_or_default();
        let request = FetchRequest {
            max_wait_ms: settings.fetch_wait.min(resumes_in).as_micros().div_ceil(1000) as i32,
            min_bytes: 1,
            max_bytes: window_bytes(cx),
            ..FetchRequest::of_replica(version, cx.shared.config.node_id, broker_epoch)
        };
        let request = with_session(request, self.session.request(changes), partition_bytes_max(cx));
        self.writing.clear();
        self.writes_until = None;
        if self.session.is_empty() {
            drop(self.session.reset());
            if !self.lookups.is_empty() {
                self.send_lookups(cx, link);
            }
            return;
        }
        self.arriving = ArrivingResponse::default();
        link.send(cx.reactor, &fetch::API, settings.socket_timeout, |_| request);
    }

    /// Gives the session up, and makes its partitions due.
    pub fn reset(&mut self, followed: &mut FollowedPartitions) {
        let lookups = std::mem::take(&mut self.lookups);
        for topic_partition in self.session.reset().chain(lookups.into_keys()) {
            followed.schedule.revisit(topic_partition);
        }
    }

    /// Takes bytes from the leader.
    pub fn received(
        &mut self,
        cx: &mut Context<'_>,
        link: &mut OutgoingLink,
        followed: &mut FollowedPartitions,
        bytes: &[u8],
    ) {
        let Some(response) = link.received(cx.reactor, bytes) else {
            self.receive_chunk_for = self.receive_into(cx, link, followed);
            return;
        };
        if response.api.key == list_offsets::API.key {
            let found = link.decode(cx.reactor, &response).unwrap_or_default();
            return self.looked_up(cx, followed, &found);
        }
        match ResponseView::parse(response.version, response.body()) {
            Ok(view) if view.error_code().is_none() => {
                self.session.answered(view.session_id());
                for topic in view.topics() {
                    for data in topic.partitions() {
                        let topic_partition =
                            TopicPartition { topic: topic.topic_id, index: data.index };
                        self.fetched(cx, followed, topic_partition, &data);
                    }
                }
                self.writes_until = Some(cx.reactor.now() + WRITE_WAIT_MAX);
            }
            Ok(_) => {
                self.reset(followed);
                link.pause(cx.reactor.now() + backoff(0));
            }
            Err(error) => link.abort(cx.reactor, Some(format!("malformed response: {error}"))),
        }
        link.recycle(response);
    }

    /// If many bytes of a partition's records are still to arrive, arranges to receive them
    /// directly into a chunk.
    fn receive_into(
        &mut self,
        cx: &mut Context<'_>,
        link: &mut OutgoingLink,
        followed: &FollowedPartitions,
    ) -> Option<TopicPartition> {
        let (conn, arrived) = link.arriving(&fetch::API)?;
        let records = self.arriving.advance(arrived)?;
        let topic_partition = TopicPartition { topic: records.topic_id, index: records.index };
        let receive_chunk = followed.receive_chunk(
            cx,
            topic_partition,
            records.range.len(),
            &arrived[records.range.start..],
        )?;
        self.arriving.cut(arrived, &records);
        cx.reactor.receive_into(conn, receive_chunk);
        Some(topic_partition)
    }

    /// Handles records that were received directly into a chunk. They are written while the rest of
    /// the response arrives. The leader's offsets are applied when the response is complete.
    pub fn chunk_received(
        &mut self,
        cx: &mut Context<'_>,
        followed: &mut FollowedPartitions,
        receive_chunk: ReceiveChunk,
    ) {
        if let Some(topic_partition) = self.receive_chunk_for.take()
            && let Some(position) = self.session.position(topic_partition)
            && followed.is_at(cx, topic_partition, position)
        {
            self.writing.push(topic_partition);
            followed.append(
                cx,
                topic_partition,
                position,
                ReplicatedRecords::Pooled(receive_chunk),
            );
        }
    }

    /// Applies the leader's answer for one partition.
    fn fetched(
        &mut self,
        cx: &mut Context<'_>,
        followed: &mut FollowedPartitions,
        topic_partition: TopicPartition,
        data: &PartitionDataView<'_>,
    ) {
        let Some(position) = self.session.position(topic_partition) else { return };
        followed.schedule.revisit(topic_partition);
        let diverging = data.diverging_epoch.filter(|(epoch, end)| *epoch >= 0 && *end >= 0);
        if data.error_code.is_none() && diverging.is_none() {
            let high_watermark = data.high_watermark;
            let log_start = data.log_start_offset;
            followed.update(cx, topic_partition, |it| {
                it.leader_answered(position, high_watermark, log_start)
            });
        }
        if !followed.is_at(cx, topic_partition, position) {
            return;
        }
        match (data.error_code, diverging) {
            (ErrorCode::None, Some((epoch, end))) => {
                followed.diverged(cx, topic_partition, epoch, end)
            }
            (ErrorCode::None, _) if data.records.is_empty() => {
                followed.schedule.clear_failures(topic_partition)
            }
            (ErrorCode::None, _) => {
                self.writing.push(topic_partition);
                followed.append(
                    cx,
                    topic_partition,
                    position,
                    ReplicatedRecords::Received(data.records),
                );
            }
            (ErrorCode::OffsetOutOfRange, _) => {
                self.lookups.insert(topic_partition, (position, EARLIEST));
            }
            (code, _) => followed.fail(cx, topic_partition, &code),
        }
    }

    fn send_lookups(&mut self, cx: &mut Context<'_>, link: &mut OutgoingLink) {
        let partitions = self.lookups.iter().map(|(topic_partition, &(position, timestamp))| {
            let current_leader_epoch = position.leader_epoch;
            (
                *topic_partition,
                ListOffsetsPartition {
                    partition_index: topic_partition.index,
                    current_leader_epoch,
                    timestamp,
                },
            )
        });
        let topics = by_topic(partitions, |id, partitions| {
            let name =
                cx.metadata.image.topic(id).map(|it| it.name.to_string()).unwrap_or_default();
            ListOffsetsTopic { name, partitions }
        });
        let replica_id = cx.shared.config.node_id;
        let request = ListOffsetsRequest { replica_id, topics, ..ListOffsetsRequest::default() };
        let timeout = cx.shared.cluster.settings.socket_timeout;
        link.send(cx.reactor, &list_offsets::API, timeout, |_| request);
    }

    /// Handles the leader's ListOffsets response. The leader's log start offset is looked up first,
    /// and its log end offset only if the start does not explain OFFSET_OUT_OF_RANGE.
    fn looked_up(
        &mut self,
        cx: &mut Context<'_>,
        followed: &mut FollowedPartitions,
        response: &ListOffsetsResponse,
    ) {
        for (topic_partition, (position, wanted)) in std::mem::take(&mut self.lookups) {
            let replica =
                followed.replica(cx, topic_partition).filter(|(_, it)| it.is_at(position));
            let Some((_, partition)) = replica else {
                followed.schedule.revisit(topic_partition);
                continue;
            };
            let topic = response.topics.iter().filter(|it| it.name == *partition.topic.name);
            let found = topic
                .flat_map(|it| &it.partitions)
                .find(|it| it.partition_index == topic_partition.index);
            let found = found.filter(|it| it.error_code.is_none()).map(|it| it.offset);
            if followed.wants_log_start(topic_partition) {
                followed.found_log_start(cx, topic_partition, found);
                continue;
            }
            let is_truncating = found.and_then(|offset| {
                followed.update(cx, topic_partition, |it| match wanted {
                    EARLIEST => it.truncate_to_leaders_start(position, offset),
                    _ => it.truncate_to_leaders_end(position, offset),
                })
            });
            match (is_truncating, wanted) {
                (Some(true), _) => {}
                (Some(false), EARLIEST) => {
                    self.lookups.insert(topic_partition, (position, LATEST));
                }
                _ => followed.fail(cx, topic_partition, &ErrorCode::OffsetOutOfRange),
            }
        }
    }
}
