//! The leader's end of peer links ([`ringlog_wire::link`]), on the shard that has accepted the
//! connection. This is where the bus continues over TCP: the entries of a report go to the shards
//! that own their partitions, and the pushes of those shards go to the socket.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringlog_api::Request;
use ringlog_ids::ShardId;
use ringlog_metadata::TopicPartition;
use ringlog_metadata::access::{AclOperation, AclSubject, Resource};
use ringlog_partition::replica::pusher::{LinkId, SharedLink};
use ringlog_partition::topics::PartitionLocation;
use ringlog_shard::ConnId;
use ringlog_shard::buf::Slice;
use ringlog_wire::link::{API, FollowerReport, LeaderPush, LinkTerms, ReportEntry, StreamAction};
use rustc_hash::{FxHashMap, FxHashSet};

use crate::context::Context;
use crate::context::outbox::ConnectionAction;
use crate::message::{BusMessage, ForwardedReport, LinkMessage};

/// The most reports of one link that may wait for other shards. A follower that keeps to the
/// protocol reports only what it was sent, so it stays far below this.
const REPORTS_WAITING_MAX: usize = 10_000;

/// A silent link is closed after `replica.socket.timeout.ms`, but not before this many
/// milliseconds. That is the time of 10 keepalives.
const SILENCE_MS_MIN: i64 = 5000;

/// Records of up to this many bytes are copied behind their header. That costs less than two more
/// pieces in a send.
const COPIED_BYTES_MAX: usize = 2048;

struct OpenLink {
    conn: ConnId,
    /// The follower, if the broker has an authorizer.
    subject: Option<AclSubject>,
    /// The shards that have got entries of this link.
    owners: FxHashSet<ShardId>,
    /// Every owner, and every report on the bus, holds a clone of this.
    shared: Arc<SharedLink>,
    /// When the last report arrived, in steady-clock milliseconds.
    heard_ms: i64,
    /// A buffer for one push's header; only its capacity is kept.
    header: Vec<u8>,
}

impl OpenLink {
    /// Queues a push on the connection. Large records are sent from the log's own memory.
    fn send(&mut self, cx: &mut Context<'_>, push: LeaderPush, records: Vec<Slice>) {
        self.header.clear();
        push.encode(&mut self.header);
        cx.reactor.send(self.conn, &self.header);
        for slice in records {
            if slice.len() <= COPIED_BYTES_MAX {
                cx.reactor.send(self.conn, &slice);
            } else {
                cx.reactor.send_slice(self.conn, slice);
            }
        }
    }
}

/// The peer links that followers have opened to this shard, by the number of the connection.
#[derive(Default)]
pub struct ReplicationLinks(FxHashMap<u64, OpenLink>);

/// The most bytes that the two windows of a link can put into the connection's output queue. The
/// owners' guaranteed parts can double a window.
pub fn windows_bytes_max(cx: &Context<'_>) -> usize {
    4 * cx.shared.config.window_bytes_max() as usize
}

impl ReplicationLinks {
    /// Handles a follower's report, which gets no response.
    pub fn report(&mut self, cx: &mut Context<'_>, request: &Request<'_>) {
        let conn = request.conn;
        let FollowerReport { terms, is_keepalive, entries } =
            match FollowerReport::decode(request.body) {
                Ok(report) => report,
                Err(error) => return cx.close(conn, error.to_string()),
            };
        let link = self.0.entry(conn.as_u64()).or_insert_with(|| {
            cx.reactor.lift_unsent_limit(conn);
            OpenLink {
                conn,
                subject: cx.metadata.policy().guard(request).subject(),
                owners: FxHashSet::default(),
                shared: Arc::new(SharedLink::new(cx.shared.catch_up.of(terms.node_id))),
                heard_ms: 0,
                header: Vec::new(),
            }
        });
        if Arc::strong_count(&link.shared) > REPORTS_WAITING_MAX {
            return cx.close(conn, "the peer link sends reports too fast".into());
        }
        link.heard_ms = cx.reactor.steady_ms();
        cx.outbox.to_clients.push_back((conn, ConnectionAction::Respond(request.sequence, None)));
        let mut by_owner = BTreeMap::<ShardId, Vec<ReportEntry>>::new();
        for entry in entries {
            let topic_partition: TopicPartition = entry.stream.into();
            let owner = match cx.metadata.location(topic_partition) {
                Some(PartitionLocation::OtherShard(shard)) => Some(shard),
                Some(_) => Some(cx.metadata.shard),
                // The owner may already know a partition that this shard does not know yet.
                None => cx
                    .shared
                    .cluster
                    .placement
                    .shard_of(topic_partition.topic, topic_partition.index),
            };
            if owner.is_none()
                && matches!(entry.action, StreamAction::Confirm { .. } | StreamAction::Stop)
            {
                // The topic was deleted. Its stream may still fill the window on any of the shards.
                for it in &link.owners {
                    by_owner.entry(*it).or_default().push(entry);
                }
                continue;
            }
            let owner = owner.unwrap_or(cx.metadata.shard);
            link.owners.insert(owner);
            by_owner.entry(owner).or_default().push(entry);
        }
        if is_keepalive {
            link.send(cx, LeaderPush::Alive, Vec::new());
        }
        let window_bytes = u64::from(terms.window_bytes).min(cx.shared.config.window_bytes_max());
        let terms = LinkTerms {
            window_bytes: window_bytes as u32,
            push_bytes_max: terms.push_bytes_max.min(window_bytes as u32).max(1),
            ..terms
        };
        let id = LinkId { shard: cx.metadata.shard, conn: conn.as_u64() };
        for (owner, entries) in by_owner {
            let report = ForwardedReport { terms, entries, shared: Arc::clone(&link.shared) };
            cx.post(owner, BusMessage::Link(id, LinkMessage::Report(report)));
        }
    }

    /// Sends an owner's push to the follower, if the link is still open.
    pub fn push(
        &mut self,
        cx: &mut Context<'_>,
        id: LinkId,
        push: LeaderPush,
        records: Vec<Slice>,
    ) {
        if let Some(link) = self.0.get_mut(&id.conn) {
            link.send(cx, push, records);
        }
    }

    /// A connection has ended. If it was a link, its streams end too.
    pub fn disconnected(&mut self, cx: &mut Context<'_>, conn: ConnId) {
        let id = LinkId { shard: cx.metadata.shard, conn: conn.as_u64() };
        for owner in self.0.remove(&id.conn).into_iter().flat_map(|link| link.owners) {
            cx.post(owner, BusMessage::Link(id, LinkMessage::Closed));
        }
    }

    /// The ACLs have changed. Closes the links whose followers have lost ClusterAction, because a
    /// stream goes on without further requests.
    pub fn rights_changed(&mut self, cx: &mut Context<'_>) {
        let is_revoked = |link: &&OpenLink| {
            link.subject.as_ref().is_some_and(|AclSubject { principal, host }| {
                let guard = cx.metadata.policy().guard_of(&API, principal, *host);
                guard.check(AclOperation::ClusterAction, Resource::CLUSTER).is_err()
            })
        };
        for conn in self.0.values().filter(is_revoked).map(|it| it.conn).collect::<Vec<_>>() {
            self.disconnected(cx, conn);
            cx.close(conn, "the follower on this peer link has lost ClusterAction".into());
        }
    }

    /// Closes the links whose followers have stopped reporting. Call it once a second.
    pub fn tick(&self, cx: &mut Context<'_>) {
        let timeout_ms = cx.shared.cluster.settings.socket_timeout.as_millis() as i64;
        let before_ms = cx.reactor.steady_ms() - timeout_ms.max(SILENCE_MS_MIN);
        for link in self.0.values().filter(|link| link.heard_ms < before_ms) {
            cx.close(link.conn, "the follower on this peer link has stopped reporting".into());
        }
    }
}
