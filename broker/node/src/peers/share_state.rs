//! Sends requests to the share coordinators of one other broker.
//!
//! A request is of one API and for one group, and its response waits for replication. So the calls
//! of a group are batched, and several connections keep groups from waiting for each other.
//!
//! Invariant: every call is answered exactly once, and none is sent after its answer.

use std::collections::{BTreeMap, VecDeque};
use std::mem::discriminant;
use std::time::Duration;

use ringlog_api::share_state::{Delete, Entry, Initialize, Read, ShareStateApi, Summary, Write};
use ringlog_coordinators::CoordinatorResponse;
use ringlog_coordinators::share::state::{StateRequest, StateResult};
use ringlog_net::link::{LinkDestination, OutgoingLink, ResponseFrame};
use ringlog_partition::slab::StateCallKey;
use ringlog_shard::{CloseReason, ConnId};
use ringlog_wire::{ErrorCode, Uuid};

use crate::context::Context;
use crate::message::event::RemoteStateCall;
use crate::message::{BusMessage, CoordinatorCaller};

/// The most connections for reads and writes, for initializations and deletions, and for summaries.
/// Each kind has its own queue, so that administrators and metrics cannot delay acknowledgements.
const LINKS_MAX: [usize; 3] = [16, 2, 2];
/// How long a response may take. It exceeds the default of `share.coordinator.write.timeout.ms`.
const TIMEOUT: Duration = Duration::from_secs(8);
/// How many calls are looked at for one request. The others keep their place in the queue.
const CALLS_MAX: usize = 1000;
/// A request with this many ranges of offsets takes no more calls, or its receiver could refuse it.
const RANGES_MAX: usize = 50_000;

/// A connection, with the calls of its request in flight by topic and partition.
struct ShareStateChannel {
    link: OutgoingLink,
    sent: BTreeMap<(Uuid, i32), StateCallKey>,
}

/// The calls of one kind that wait, and their connections. A connection is made only when all those
/// before it have a request in flight.
#[derive(Default)]
struct ShareStatePool {
    channels: Vec<ShareStateChannel>,
    queued: VecDeque<RemoteStateCall>,
}

/// The connections to one broker's share coordinators, and the calls that wait for one.
#[derive(Default)]
pub struct ShareStateSender {
    pools: [ShareStatePool; LINKS_MAX.len()],
}

fn respond(cx: &mut Context<'_>, call: StateCallKey, result: Result<StateResult, ErrorCode>) {
    let caller = CoordinatorCaller::ShareState(call);
    let response = result.map(CoordinatorResponse::Share);
    cx.post(cx.metadata.shard, BusMessage::Coordinated { caller, response });
}

fn fail(cx: &mut Context<'_>, call: StateCallKey) {
    respond(cx, call, Err(ErrorCode::CoordinatorNotAvailable));
}

impl ShareStateSender {
    pub fn links(&self) -> impl Iterator<Item = &OutgoingLink> {
        self.pools.iter().flat_map(|it| &it.channels).map(|it| &it.link)
    }

    pub fn links_mut(&mut self) -> impl Iterator<Item = &mut OutgoingLink> {
        self.channels_mut().map(|it| &mut it.link)
    }

    fn channels_mut(&mut self) -> impl Iterator<Item = &mut ShareStateChannel> {
        self.pools.iter_mut().flat_map(|it| &mut it.channels)
    }

    pub fn push(&mut self, call: RemoteStateCall) {
        let pool = match call.request {
            StateRequest::Read { .. } | StateRequest::Write(_) => 0,
            StateRequest::Initialize { .. } | StateRequest::Delete => 1,
            StateRequest::Summary => 2,
        };
        self.pools[pool].queued.push_back(call);
    }

    /// Sends the queued calls to broker `id`, or fails them if they have expired or the broker is
    /// unreachable.
    pub fn poll(&mut self, cx: &mut Context<'_>, id: i32) {
        for (pool, links_max) in self.pools.iter_mut().zip(LINKS_MAX) {
            pool.poll(cx, id, links_max);
        }
    }

    /// Handles bytes that have arrived, if `conn` is one of these connections.
    pub fn received(&mut self, cx: &mut Context<'_>, conn: ConnId, bytes: &[u8]) {
        if let Some(channel) = self.channels_mut().find(|it| it.link.owns(conn))
            && let Some(response) = channel.link.received(cx.reactor, bytes)
        {
            match response.api.key {
                key if key == Write::API.key => channel.take::<Write>(cx, &response),
                key if key == Read::API.key => channel.take::<Read>(cx, &response),
                key if key == Summary::API.key => channel.take::<Summary>(cx, &response),
                key if key == Delete::API.key => channel.take::<Delete>(cx, &response),
                _ => channel.take::<Initialize>(cx, &response),
            }
            channel.link.recycle(response);
        }
    }

    /// Handles the end of a connection, if `conn` is one of these.
    pub fn closed(&mut self, cx: &mut Context<'_>, conn: ConnId, why: CloseReason) {
        let Some(channel) = self.channels_mut().find(|it| it.link.owns(conn)) else { return };
        if let Some(why) = channel.link.closed(cx.reactor.now(), why) {
            tracing::debug!(why, "a connection to a share coordinator has failed");
        }
        channel.fail_sent(cx);
    }
}

impl ShareStatePool {
    fn poll(&mut self, cx: &mut Context<'_>, id: i32, links_max: usize) {
        let mut is_needed = true;
        for at in 0..links_max {
            while self.queued.front().is_some_and(|it| it.expires_at <= cx.reactor.now())
                && let Some(expired) = self.queued.pop_front()
            {
                fail(cx, expired.call);
            }
            let has_work = is_needed && !self.queued.is_empty();
            if has_work && at == self.channels.len() {
                let mut link = OutgoingLink::to_broker("share-state", cx.shared.config.node_id);
                link.set_destination(cx.reactor, LinkDestination::broker(cx.metadata, id));
                self.channels.push(ShareStateChannel { link, sent: BTreeMap::new() });
            }
            let Some(channel) = self.channels.get_mut(at) else { break };
            if channel.link.poll(cx.reactor, &cx.shared.cluster.resolver, has_work) {
                channel.send_next(cx, &mut self.queued);
            }
            is_needed &= !channel.sent.is_empty();
        }
        if self.channels.first().is_some_and(|it| it.link.is_down()) {
            for failed in self.queued.drain(..) {
                fail(cx, failed.call);
            }
        }
    }
}

impl ShareStateChannel {
    /// Sends the first call, with all others of its group and API that name other partitions.
    /// The first call has not expired.
    fn send_next(&mut self, cx: &mut Context<'_>, queued: &mut VecDeque<RemoteStateCall>) {
        let Some(first) = queued.front() else { return };
        let group = first.key.group.clone();
        let api = discriminant(&first.request);
        let mut entries = Vec::new();
        let mut others = Vec::new();
        let mut ranges = 0;
        for next in queued.drain(..queued.len().min(CALLS_MAX)) {
            let topic = next.key.topic;
            let index = next.key.partition;
            let belongs = next.key.group == group && discriminant(&next.request) == api;
            if belongs
                && ranges < RANGES_MAX
                && cx.reactor.now() < next.expires_at
                && !self.sent.contains_key(&(topic, index))
            {
                if let StateRequest::Write(state) = &next.request {
                    ranges += state.batches.len();
                }
                self.sent.insert((topic, index), next.call);
                entries.push((topic, index, next.request));
            } else {
                others.push(next);
            }
        }
        for it in others.into_iter().rev() {
            queued.push_front(it);
        }
        entries.sort_unstable_by_key(|(topic, index, _)| (*topic, *index));
        match entries[0].2 {
            StateRequest::Initialize { .. } => self.send::<Initialize>(cx, &group, entries),
            StateRequest::Read { .. } => self.send::<Read>(cx, &group, entries),
            StateRequest::Write(_) => self.send::<Write>(cx, &group, entries),
            StateRequest::Summary => self.send::<Summary>(cx, &group, entries),
            StateRequest::Delete => self.send::<Delete>(cx, &group, entries),
        }
    }

    fn send<A: ShareStateApi>(
        &mut self,
        cx: &mut Context<'_>,
        group: &str,
        entries: Vec<Entry<StateRequest>>,
    ) {
        self.link.send(cx.reactor, A::API, TIMEOUT, |_| A::of(group, entries));
    }

    /// Answers the calls in flight. A partition that the response omits gets a retriable error.
    fn take<A: ShareStateApi>(&mut self, cx: &mut Context<'_>, response: &ResponseFrame) {
        let decoded = self.link.decode::<_, A::Response>(cx.reactor, response);
        for (topic, index, result) in decoded.map(A::results).unwrap_or_default() {
            if let Some(call) = self.sent.remove(&(topic, index)) {
                respond(cx, call, Ok(result));
            }
        }
        self.fail_sent(cx);
    }

    fn fail_sent(&mut self, cx: &mut Context<'_>) {
        while let Some((_, call)) = self.sent.pop_first() {
            fail(cx, call);
        }
    }
}
