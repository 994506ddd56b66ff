//! A shard's connection to one leader, over which it copies all partitions that this leader has for
//! it. The connection becomes a peer link if the leader offers that, and carries Fetch requests
//! otherwise. Each new connection chooses again, so the leader may be upgraded or replaced.

use std::time::Instant;

use ringlog_metadata::TopicPartition;
use ringlog_metrics::limiter::CommonProblem;
use ringlog_net::link::OutgoingLink;
use ringlog_shard::buf::ReceiveChunk;
use ringlog_shard::{CloseReason, ConnId};
use ringlog_wire::link;

use super::fetching::ReplicaFetcher;
use super::followed::FollowedPartitions;
use super::receiving::PushConnection;
use crate::context::Context;

/// Follows one leader.
pub struct FollowerSession {
    pub link: OutgoingLink,
    followed: FollowedPartitions,
    fetching: ReplicaFetcher,
    /// Present while the connection is a peer link.
    receiving: Option<PushConnection>,
}

impl FollowerSession {
    pub fn new(link: OutgoingLink, leader: i32) -> FollowerSession {
        let followed = FollowedPartitions::new(leader);
        FollowerSession { link, followed, fetching: ReplicaFetcher::default(), receiving: None }
    }

    /// A partition follows this leader in a new epoch, or with a reopened log.
    pub fn add(&mut self, topic_partition: TopicPartition) {
        self.followed.schedule.add(topic_partition);
    }

    /// A partition's durable offset or log start offset may have moved.
    pub fn log_changed(&mut self, cx: &Context<'_>, topic_partition: TopicPartition) {
        if let Some(receiving) = &mut self.receiving {
            receiving.confirm(cx, &mut self.followed, topic_partition);
        }
    }

    /// A partition has a new log start offset to report.
    pub fn log_start_saved(&mut self, cx: &Context<'_>, topic_partition: TopicPartition) {
        match &mut self.receiving {
            Some(receiving) => receiving.confirm(cx, &mut self.followed, topic_partition),
            None => self.followed.schedule.revisit(topic_partition),
        }
    }

    /// The times at which [`FollowerSession::poll`] has something to do.
    pub fn deadlines(&self) -> [Option<Instant>; 3] {
        let transport =
            self.receiving.as_ref().map_or(self.fetching.deadline(), PushConnection::deadline);
        [self.link.deadline(), self.followed.schedule.resume_at(), transport]
    }

    fn has_work(&mut self, now: Instant) -> bool {
        let has_streams = self.receiving.as_ref().is_some_and(|it| it.receiver.has_streams());
        self.followed.schedule.has_due(now) || has_streams || self.fetching.has_partitions()
    }

    /// Sends what is due.
    pub fn poll(&mut self, cx: &mut Context<'_>) {
        let cluster = &cx.shared.cluster;
        let broker_epoch = cluster.broker_epoch().filter(|_| !cx.metadata.stopping);
        let has_work = self.has_work(cx.reactor.now());
        // An open link sends keepalives even if it has no stream.
        let has_work = (has_work || self.receiving.is_some()) && broker_epoch.is_some();
        let failures = self.link.failures();
        let is_ready = self.link.poll(cx.reactor, &cluster.resolver, has_work);
        if self.link.failures() > failures {
            self.note_failure(cx, "its name cannot be resolved, or no socket can be opened");
        }
        if !is_ready {
            return;
        }
        let Some(broker_epoch) = broker_epoch else { return };
        let link = &mut self.link;
        let followed = &mut self.followed;
        if self.receiving.is_none() && cluster.settings.pushes && link.version(&link::API).is_some()
        {
            link.begin_streaming(cx.reactor.now(), cluster.settings.socket_timeout);
            self.receiving = Some(PushConnection::default());
            cx.counters.replication.links += 1;
        }
        match &mut self.receiving {
            Some(receiving) => receiving.poll(cx, link, followed, broker_epoch),
            None => self.fetching.poll(cx, link, followed, broker_epoch),
        }
    }

    /// Takes bytes from the leader.
    pub fn received(&mut self, cx: &mut Context<'_>, conn: ConnId, bytes: &[u8]) {
        let link = &mut self.link;
        let followed = &mut self.followed;
        let Some(receiving) = &mut self.receiving else {
            return self.fetching.received(cx, link, followed, bytes);
        };
        match receiving.received(cx, followed, conn, bytes) {
            Ok(pushes) => link.heard(cx.reactor.now(), pushes > 0),
            Err(fault) => link.abort(cx.reactor, Some(fault.to_string())),
        }
    }

    /// Handles records that were received directly into a chunk.
    pub fn chunk_received(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnId,
        receive_chunk: ReceiveChunk,
    ) {
        self.link.heard(cx.reactor.now(), false);
        match &mut self.receiving {
            _ if receive_chunk.missing() > 0 => cx.reactor.receive_into(conn, receive_chunk),
            Some(receiving) => receiving.chunk_received(cx, &mut self.followed, receive_chunk),
            None => self.fetching.chunk_received(cx, &mut self.followed, receive_chunk),
        }
    }

    /// Counts a failed connection. In a row of failures, ever fewer are logged.
    fn note_failure(&self, cx: &mut Context<'_>, why: &str) {
        cx.counters.replication.connection_failures += 1;
        let failures = self.link.failures();
        let is_news = failures == 1 || (failures >= 8 && failures.is_power_of_two());
        let leader = self.followed.leader;
        if is_news && cx.reports(CommonProblem::UnreachableLeader(leader)) && cx.log_limiter.allow()
        {
            let address = self.link.address().map(tracing::field::display);
            tracing::warn!(leader, address, why, "cannot replicate from a leader: retrying");
        }
    }

    /// The connection has ended. Its partitions start again on the next one.
    pub fn closed(&mut self, cx: &mut Context<'_>, why: CloseReason) {
        if let Some(why) = self.link.closed(cx.reactor.now(), why)
            && self.has_work(cx.reactor.now())
        {
            self.note_failure(cx, &why);
        }
        self.fetching.reset(&mut self.followed);
        if let Some(receiving) = self.receiving.take() {
            for topic_partition in receiving.receiver.partitions() {
                self.followed.schedule.revisit(topic_partition);
            }
            cx.counters.replication.links -= 1;
        }
    }
}
