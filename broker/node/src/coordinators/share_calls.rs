//! Calls the share coordinator for the other parts of this shard, wherever it runs. A call creates
//! `__share_group_state` if that is missing, and is retried while the coordinator is unavailable.
//!
//! Invariants:
//! - Every call is answered exactly once. After a retriable error it may have taken effect.
//! - Calls that initialize or delete the same share partition run one at a time, in their order.
//!   No epoch would keep a retried deletion from removing the state that was created after it.
//! - For the same reason, a group's call is not retried once its group coordinator has moved.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use ringlog_api::MetadataCache;
use ringlog_api::find_coordinator::topic_of;
use ringlog_api::forward;
use ringlog_coordinators::CoordinatorRequest;
use ringlog_coordinators::share::state::{ShareKey, StateError, StateRequest, StateResult};
use ringlog_metadata::internal_topics::CoordinatorKind;
use ringlog_net::link::backoff;
use ringlog_partition::slab::{Slab, StateCallKey};
use ringlog_wire::ErrorCode;

use crate::context::Context;
use crate::message::CoordinatorCaller;
use crate::message::event::{RemoteStateCall, ShardEvent, ShareStateCaller};

/// For how long a call is retried. It covers the failover of a broker and the load of its logs.
const RETRY_SPAN: Duration = Duration::from_secs(10);
/// How long an initialization or deletion waits for a connection before it counts as a failed
/// attempt. That bounds how late it can be sent after its group coordinator has moved.
const ORDERED_WAIT: Duration = Duration::from_millis(250);
/// The pause after an attempt to create the topic.
const CREATION_PAUSE: Duration = Duration::from_secs(1);

struct PendingStateCall {
    caller: ShareStateCaller,
    key: ShareKey,
    request: StateRequest,
    expires_at: Instant,
    failures: u32,
}

/// How far the creation of `__share_group_state` has come.
#[derive(Default)]
enum StateTopicCreation {
    #[default]
    NotTried,
    InFlight,
    PausedUntil(Instant),
}

/// This shard's calls to share coordinators. Their callers bound their number.
#[derive(Default)]
pub struct ShareStateCalls {
    calls: Slab<StateCallKey, PendingStateCall>,
    /// The calls that are to be sent again, by time.
    retries: BTreeSet<(Instant, StateCallKey)>,
    /// The share partitions that are being initialized or deleted, with the calls that come next.
    ordered: BTreeMap<ShareKey, VecDeque<StateCallKey>>,
    creation: StateTopicCreation,
}

fn is_ordered(request: &StateRequest) -> bool {
    matches!(request, StateRequest::Initialize { .. } | StateRequest::Delete)
}

fn is_retriable(metadata: &MetadataCache, key: &ShareKey, code: ErrorCode) -> bool {
    match code {
        ErrorCode::CoordinatorNotAvailable
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::NotCoordinator => true,
        // The coordinator's metadata may lag behind this shard's.
        ErrorCode::UnknownTopicOrPartition => {
            metadata.image.partition(key.topic, key.partition).is_some()
        }
        _ => false,
    }
}

impl ShareStateCalls {
    /// Starts a call, which ends with [`ShardEvent::ShareStateAnswered`].
    pub fn ask(
        &mut self,
        cx: &mut Context<'_>,
        caller: ShareStateCaller,
        key: ShareKey,
        request: StateRequest,
    ) {
        let ordered = is_ordered(&request).then(|| key.clone());
        let expires_at = cx.reactor.now() + RETRY_SPAN;
        let call =
            self.calls.insert(PendingStateCall { caller, key, request, expires_at, failures: 0 });
        match ordered.map(|key| self.ordered.entry(key)) {
            Some(Entry::Occupied(waiting)) => return waiting.into_mut().push_back(call),
            Some(Entry::Vacant(free)) => drop(free.insert_entry(VecDeque::new())),
            None => {}
        }
        self.send(cx, call);
    }

    fn send(&mut self, cx: &mut Context<'_>, call: StateCallKey) {
        let Some(PendingStateCall { key, request, expires_at, .. }) = self.calls.get(call) else {
            return;
        };
        let key = key.clone();
        let request = request.clone();
        let expires_at = *expires_at;
        let topic_partition = cx.metadata.coordinator_of(CoordinatorKind::Shares, &key);
        if topic_partition.is_err() {
            self.create_topic(cx);
        }
        match topic_partition.ok().and_then(|it| cx.metadata.remote_leader(it)) {
            Some(broker) => {
                let expires_at = if is_ordered(&request) {
                    expires_at.min(cx.reactor.now() + ORDERED_WAIT)
                } else {
                    expires_at
                };
                let remote = RemoteStateCall { call, key, request, expires_at };
                cx.emit(ShardEvent::SendShareState(broker, remote));
            }
            None => {
                let caller = CoordinatorCaller::ShareState(call);
                cx.call_coordinator(
                    caller,
                    None,
                    topic_partition,
                    CoordinatorRequest::Share(key, request),
                );
            }
        }
    }

    /// An attempt has ended.
    pub fn answered(&mut self, cx: &mut Context<'_>, call: StateCallKey, result: StateResult) {
        let Some(pending) = self.calls.get_mut(call) else { return };
        if let Err(StateError { code, message }) = &result
            && is_retriable(cx.metadata, &pending.key, *code)
            && !cx.metadata.stopping
        {
            let again_at = cx.reactor.now() + backoff(pending.failures);
            if again_at < pending.expires_at {
                pending.failures += 1;
                cx.counters.share_state.retries += 1;
                self.retries.insert((again_at, call));
                return;
            }
            cx.counters.share_state.unavailable += 1;
            if cx.log_limiter.allow() {
                let share_partition = pending.key.to_string();
                let why = message.as_deref();
                tracing::warn!(share_partition, %code, why, "the share coordinator is unavailable");
            }
        }
        self.finish(cx, call, result);
    }

    fn finish(&mut self, cx: &mut Context<'_>, call: StateCallKey, result: StateResult) {
        let Some(PendingStateCall { caller, key, request, .. }) = self.calls.remove(call) else {
            return;
        };
        cx.counters.share_state.calls += 1;
        cx.emit(ShardEvent::ShareStateAnswered(caller, result));
        if is_ordered(&request) {
            match self.ordered.get_mut(&key).and_then(VecDeque::pop_front) {
                Some(next) => _ = self.retries.insert((cx.reactor.now(), next)),
                None => drop(self.ordered.remove(&key)),
            }
        }
    }

    /// When [`ShareStateCalls::timer`] has something to do.
    pub fn deadline(&self) -> Option<Instant> {
        self.retries.first().map(|(at, _)| *at)
    }

    /// Sends the calls again whose back-off is over, unless their callers have abandoned them.
    pub fn timer(
        &mut self,
        cx: &mut Context<'_>,
        has_abandoned: impl Fn(ShareStateCaller) -> bool,
    ) {
        while self.deadline().is_some_and(|at| at <= cx.reactor.now())
            && let Some((_, call)) = self.retries.pop_first()
        {
            if self.calls.get(call).is_some_and(|it| has_abandoned(it.caller)) {
                let error = StateError { code: ErrorCode::NotCoordinator, message: None };
                self.finish(cx, call, Err(error));
            } else {
                self.send(cx, call);
            }
        }
    }

    /// Asks the controller for the topic, under the broker's own principal.
    fn create_topic(&mut self, cx: &mut Context<'_>) {
        match self.creation {
            StateTopicCreation::InFlight => return,
            StateTopicCreation::PausedUntil(until) if cx.reactor.now() < until => return,
            _ => self.creation = StateTopicCreation::InFlight,
        }
        let wrapped = forward::for_broker(topic_of(&cx.metadata.config, CoordinatorKind::Shares));
        cx.emit(ShardEvent::CreateShareStateTopic(Box::new(wrapped)));
    }

    /// The attempt to create the topic has ended. The calls find the topic by their retries.
    pub fn creation_ended(&mut self, cx: &Context<'_>) {
        self.creation = StateTopicCreation::PausedUntil(cx.reactor.now() + CREATION_PAUSE);
    }
}
