//! A shard's requests to other brokers. A [`FollowerSession`] replicates their partitions,
//! [`transactions`] sends markers and verifications, and [`share_state`] calls their share
//! coordinators. [`dead_letters`] produces to their dead-letter topics. Requests from other brokers
//! arrive like any client's requests. [`inquiries`] asks about transactions that stay open.
//!
//! A shard has at most seven connections to each broker, however many partitions they share. Share
//! groups add up to 20, depending on how many groups are busy at the same time.

mod dead_letters;
mod ends;
mod inquiries;
mod share_state;
mod transactions;

use std::time::Instant;

use ringlog_metadata::TopicPartition;
use ringlog_net::link::{LinkDestination, OutgoingLink};
use ringlog_partition::slab::LogKey;
use ringlog_shard::buf::ReceiveChunk;
use ringlog_shard::{CloseReason, ConnId};
use rustc_hash::FxHashMap;

use self::share_state::ShareStateSender;
use self::transactions::CallSender;
use crate::context::Context;
use crate::message::event::{
    DeadLetters, EndOffsetLookup, ListedInquiry, RemoteMarker, RemoteStateCall, TxnInquiry,
    TxnVerification,
};
use crate::replication::follower::FollowerSession;

/// The connections for calls to one broker. Markers wait for replication, so verifications have
/// their own.
struct PeerBroker {
    markers: CallSender<RemoteMarker>,
    verifications: CallSender<TxnVerification>,
    inquiries: CallSender<TxnInquiry>,
    descriptions: CallSender<ListedInquiry>,
    ends: CallSender<EndOffsetLookup>,
    letters: CallSender<DeadLetters>,
    share_state: ShareStateSender,
}

impl PeerBroker {
    fn links(&self) -> [&OutgoingLink; 6] {
        [
            &self.markers.link,
            &self.verifications.link,
            &self.inquiries.link,
            &self.descriptions.link,
            &self.ends.link,
            &self.letters.link,
        ]
    }

    fn all_links(&self) -> impl Iterator<Item = &OutgoingLink> {
        self.links().into_iter().chain(self.share_state.links())
    }

    /// Updates the broker's address. A fenced broker has no address, so pending calls fail at once
    /// and their callers look up the new leader.
    fn locate(&mut self, cx: &mut Context<'_>, id: i32) {
        let links = [
            &mut self.markers.link,
            &mut self.verifications.link,
            &mut self.inquiries.link,
            &mut self.descriptions.link,
            &mut self.ends.link,
            &mut self.letters.link,
        ];
        for link in links.into_iter().chain(self.share_state.links_mut()) {
            link.set_destination(cx.reactor, LinkDestination::broker(cx.metadata, id));
        }
    }
}

/// The other brokers, by node id.
#[derive(Default)]
pub struct PeerBrokers {
    /// The brokers that this shard has followed.
    followers: FxHashMap<i32, FollowerSession>,
    /// The brokers that it has called. Without transactions and share groups, there are none.
    by_id: FxHashMap<i32, PeerBroker>,
}

impl PeerBrokers {
    fn peer(&mut self, cx: &mut Context<'_>, id: i32) -> &mut PeerBroker {
        self.by_id.entry(id).or_insert_with(|| {
            let link = |purpose| OutgoingLink::to_broker(purpose, cx.shared.config.node_id);
            let mut peer = PeerBroker {
                markers: CallSender::new(link("markers")),
                verifications: CallSender::new(link("verifications")),
                inquiries: CallSender::new(link("inquiries")),
                descriptions: CallSender::new(link("descriptions")),
                ends: CallSender::new(link("share-lag")),
                letters: CallSender::new(link("dead-letters")),
                share_state: ShareStateSender::default(),
            };
            peer.locate(cx, id);
            peer
        })
    }

    /// Brokers have registered, moved or been fenced.
    pub fn brokers_changed(&mut self, cx: &mut Context<'_>) {
        for (id, follower) in &mut self.followers {
            follower.link.set_destination(cx.reactor, LinkDestination::broker(cx.metadata, *id));
        }
        for (id, peer) in &mut self.by_id {
            peer.locate(cx, *id);
        }
    }

    /// Begins to copy a partition from `leader`. The follower of its last leader drops it by
    /// itself.
    pub fn follow(&mut self, cx: &mut Context<'_>, topic_partition: TopicPartition, leader: i32) {
        let follower = self.followers.entry(leader).or_insert_with(|| {
            let mut link = OutgoingLink::to_broker("fetcher", cx.shared.config.node_id);
            link.set_destination(cx.reactor, LinkDestination::broker(cx.metadata, leader));
            FollowerSession::new(link, leader)
        });
        follower.add(topic_partition);
    }

    /// The durable offset or the log start offset of a replica that follows `leader` may have
    /// moved.
    pub fn log_changed(&mut self, cx: &Context<'_>, topic_partition: TopicPartition, leader: i32) {
        if let Some(follower) = self.followers.get_mut(&leader) {
            follower.log_changed(cx, topic_partition);
        }
    }

    /// Notes that these log start offsets are on the disk, and lets followers report them.
    pub fn log_starts_saved(&mut self, cx: &mut Context<'_>, starts: Vec<(LogKey, i64)>) {
        for (log_key, log_start) in starts {
            let Some(replica) = cx.logs.get_mut(log_key) else { continue };
            replica.partition_mut().saved_log_start = log_start;
            let topic_partition = replica.topic_partition();
            let leader = replica.partition().followed();
            if let Some(follower) = leader.and_then(|id| self.followers.get_mut(&id)) {
                follower.log_start_saved(cx, topic_partition);
            }
        }
    }

    /// Has `leader` write a transaction marker.
    pub fn write_marker(&mut self, cx: &mut Context<'_>, leader: i32, marker: RemoteMarker) {
        self.peer(cx, leader).markers.push(cx.reactor.now(), marker);
    }

    /// Has the transaction coordinator on broker `id` verify or add partitions.
    pub fn verify(&mut self, cx: &mut Context<'_>, id: i32, verification: TxnVerification) {
        self.peer(cx, id).verifications.push(cx.reactor.now(), verification);
    }

    /// Asks the transaction coordinators of another broker about open transactions.
    pub fn inquire(&mut self, cx: &mut Context<'_>, inquiry: TxnInquiry) {
        self.peer(cx, inquiry.broker).inquiries.push(cx.reactor.now(), inquiry);
    }

    /// Continues an inquiry at an Apache broker.
    pub fn describe_listed(&mut self, cx: &mut Context<'_>, listed: ListedInquiry) {
        self.peer(cx, listed.inquiry.broker).descriptions.push(cx.reactor.now(), listed);
    }

    /// Sends a request to a share coordinator on broker `id`.
    pub fn ask_share_state(&mut self, cx: &mut Context<'_>, id: i32, call: RemoteStateCall) {
        self.peer(cx, id).share_state.push(call);
    }

    /// Asks broker `id` for the high watermarks of partitions that it leads.
    pub fn find_ends(&mut self, cx: &mut Context<'_>, id: i32, lookup: EndOffsetLookup) {
        self.peer(cx, id).ends.push(cx.reactor.now(), lookup);
    }

    /// Has `leader` append dead letters.
    pub fn send_letters(&mut self, cx: &mut Context<'_>, leader: i32, letters: DeadLetters) {
        self.peer(cx, leader).letters.push(cx.reactor.now(), letters);
    }

    /// Sends what can be sent, at the end of a turn.
    pub fn poll(&mut self, cx: &mut Context<'_>) {
        let cluster = &cx.shared.cluster;
        for follower in self.followers.values_mut() {
            follower.poll(cx);
        }
        for (id, peer) in &mut self.by_id {
            peer.markers.poll(cx, &cluster.resolver);
            peer.verifications.poll(cx, &cluster.resolver);
            peer.inquiries.poll(cx, &cluster.resolver);
            peer.descriptions.poll(cx, &cluster.resolver);
            peer.ends.poll(cx, &cluster.resolver);
            peer.letters.poll(cx, &cluster.resolver);
            peer.share_state.poll(cx, *id);
        }
    }

    /// When [`PeerBrokers::poll`] has something to do even if nothing arrives.
    pub fn deadline(&self, now: Instant) -> Option<Instant> {
        let of_followers = self.followers.values().flat_map(FollowerSession::deadlines);
        let of_calls = self.by_id.values().flat_map(|peer| {
            let links = peer.all_links().map(OutgoingLink::deadline);
            links.chain([peer.verifications.deadline(now)])
        });
        of_followers.chain(of_calls).flatten().filter(|at| *at > now).min()
    }

    fn links(&self) -> impl Iterator<Item = &OutgoingLink> {
        let of_followers = self.followers.values().map(|follower| &follower.link);
        of_followers.chain(self.by_id.values().flat_map(PeerBroker::all_links))
    }

    /// Whether `conn` is a connection that this shard has made.
    pub fn owns(&self, conn: ConnId) -> bool {
        self.links().any(|link| link.owns(conn))
    }

    /// How many connections lead to other brokers.
    pub fn connection_count(&self) -> usize {
        self.links().filter(|link| !link.is_down()).count()
    }

    fn follower_on(&mut self, conn: ConnId) -> Option<&mut FollowerSession> {
        self.followers.values_mut().find(|follower| follower.link.owns(conn))
    }

    /// Handles bytes that have arrived on a connection to another broker.
    pub fn received(&mut self, cx: &mut Context<'_>, conn: ConnId, bytes: &[u8]) {
        if let Some(follower) = self.follower_on(conn) {
            return follower.received(cx, conn, bytes);
        }
        for peer in self.by_id.values_mut() {
            match peer.links().map(|link| link.owns(conn)) {
                [true, ..] => peer.markers.received(cx, bytes),
                [_, true, ..] => peer.verifications.received(cx, bytes),
                [.., true, _, _, _] => peer.inquiries.received(cx, bytes),
                [.., true, _, _] => peer.descriptions.received(cx, bytes),
                [.., true, _] => peer.ends.received(cx, bytes),
                [.., true] => peer.letters.received(cx, bytes),
                _ => peer.share_state.received(cx, conn, bytes),
            }
        }
    }

    /// Handles records that a connection to another broker has received directly into a chunk.
    pub fn chunk_received(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnId,
        receive_chunk: ReceiveChunk,
    ) {
        if let Some(follower) = self.follower_on(conn) {
            follower.chunk_received(cx, conn, receive_chunk);
        }
    }

    /// Handles the end of a connection to another broker.
    pub fn closed(&mut self, cx: &mut Context<'_>, conn: ConnId, why: CloseReason) {
        if let Some(follower) = self.follower_on(conn) {
            return follower.closed(cx, why);
        }
        for peer in self.by_id.values_mut() {
            match peer.links().map(|link| link.owns(conn)) {
                [true, ..] => peer.markers.closed(cx, why),
                [_, true, ..] => peer.verifications.closed(cx, why),
                [.., true, _, _, _] => peer.inquiries.closed(cx, why),
                [.., true, _, _] => peer.descriptions.closed(cx, why),
                [.., true, _] => peer.ends.closed(cx, why),
                [.., true] => peer.letters.closed(cx, why),
                _ => peer.share_state.closed(cx, conn, why),
            }
        }
    }
}
