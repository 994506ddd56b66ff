//! Runs DescribeShareGroupOffsets requests, in up to three rounds.
//!
//! ```text
//! group coordinator: which partitions? ─► share coordinators: their states ─► leaders: log ends
//! ```
//!
//! Invariant: every question is answered exactly once, with an error at the latest after its own
//! timeout. So a request needs no deadline.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use ringlog_api::describe_share_group_offsets::{
    RequestedShareOffsets, ShareOffset, ShareOffsets, ShareOffsetsCall,
};
use ringlog_api::{PARTITIONS_MAX, ResponseTarget};
use ringlog_budgets::account::{MemoryCategory, MemoryCharge};
use ringlog_coordinators::group::share;
use ringlog_coordinators::share::state::{NO_START_OFFSET, ShareKey, StateRequest, StateResult};
use ringlog_coordinators::{CoordinatorResponse, TypedRequest};
use ringlog_metadata::TopicPartition;
use ringlog_metrics::refusals::ResponsibleParty;
use ringlog_metrics::resources::ExhaustedResource;
use ringlog_partition::slab::{ShareOffsetsKey, Slab};
use ringlog_wire::ErrorCode;

use super::calls::QUEUED_MAX;
use crate::context::Context;
use crate::context::outbox::Responder;
use crate::message::event::{EndOffsetLookup, ShardEvent, ShareStateCaller};
use crate::message::{CoordinatorCaller, Ends};

/// The most requests of a shard that run at a time. The others wait in order.
const RUNNING_MAX: usize = 2;
/// The approximate memory of a partition that is being read, in bytes.
const ENTRY_BYTES: usize = 256;
/// The most partitions that one request reads.
const ENTRIES_MAX: usize = 2 * PARTITIONS_MAX;
/// A partition counts once more for this many bytes of its group's id, which is hashed to find the
/// partition's share coordinator.
const ID_BYTES_PER_ENTRY: usize = 128;

struct GroupProgress {
    /// The group's position in the call.
    at: usize,
    /// The partition's position in the group.
    entry: usize,
    /// The start offset plus the number of later records that are done.
    done: i64,
}

struct PendingOffsetsCall {
    client: Responder<ShareOffsets>,
    ids: Vec<Arc<str>>,
    offsets: ShareOffsets,
    /// What the partitions in `offsets` count towards [`ENTRIES_MAX`].
    entries: usize,
    charge: MemoryCharge,
    /// The offsets whose lag can be computed.
    done: Vec<GroupProgress>,
    /// The ends of the logs. `None` until the leaders are asked.
    ends: Option<BTreeMap<TopicPartition, Result<i64, ErrorCode>>>,
    /// The number of questions that are not answered yet.
    outstanding: usize,
}

/// The DescribeShareGroupOffsets requests of one shard's clients.
#[derive(Default)]
pub struct ShareOffsetCalls {
    calls: Slab<ShareOffsetsKey, PendingOffsetsCall>,
    queued: VecDeque<QueuedRequest>,
}

/// A request that waits for its turn.
struct QueuedRequest {
    to: ResponseTarget,
    call: ShareOffsetsCall,
    charge: MemoryCharge,
}

impl ShareOffsetCalls {
    /// Takes a client's request, which starts when it is its turn.
    pub fn begin(&mut self, cx: &mut Context<'_>, to: ResponseTarget, call: ShareOffsetsCall) {
        if self.queued.len() >= QUEUED_MAX {
            cx.refused(
                ExhaustedResource::CallMemory,
                ResponsibleParty::Broker,
                &"a request for share groups' offsets",
            );
            let refused = vec![Err(ErrorCode::CoordinatorLoadInProgress); call.groups.len()];
            return cx.build_and_respond(Responder { to, respond: call.respond }, refused);
        }
        let named = call.groups.iter().map(|(id, wanted)| match wanted {
            Ok(RequestedShareOffsets::These(partitions)) => id.len() + size_of_val(&**partitions),
            Ok(RequestedShareOffsets::All(_)) | Err(_) => id.len(),
        });
        let charge = cx
            .account
            .charge(MemoryCategory::Calls, size_of_val(&*call.groups) + named.sum::<usize>());
        self.queued.push_back(QueuedRequest { to, call, charge });
        self.start_next(cx);
    }

    /// Whether [`ShareOffsetCalls::start_next`] has something to do.
    pub(super) fn may_start(&self) -> bool {
        !self.queued.is_empty() && self.calls.len() < RUNNING_MAX
    }

    /// Starts the first request that waits, if it is its turn.
    pub(super) fn start_next(&mut self, cx: &mut Context<'_>) {
        if !self.may_start() {
            return;
        }
        let Some(QueuedRequest { to, call, charge }) = self.queued.pop_front() else { return };
        let ShareOffsetsCall { groups, respond } = call;
        let key = self.calls.insert(PendingOffsetsCall {
            client: Responder { to, respond },
            ids: groups.iter().map(|(id, _)| id.clone()).collect(),
            offsets: vec![Ok(Vec::new()); groups.len()],
            entries: 0,
            charge,
            done: Vec::new(),
            ends: None,
            outstanding: groups.len() + 1,
        });
        for (at, (group_id, wanted)) in groups.into_iter().enumerate() {
            match wanted {
                Ok(RequestedShareOffsets::All(topic_partition)) => {
                    let request = share::ListInitializedPartitions { group_id };
                    let caller = CoordinatorCaller::ShareOffsets(key, at);
                    cx.call_coordinator(caller, None, Ok(topic_partition), request.untyped());
                }
                Ok(RequestedShareOffsets::These(partitions)) => {
                    self.read_states(cx, key, at, Ok(partitions))
                }
                Err(code) => self.read_states(cx, key, at, Err(code)),
            }
        }
        self.answered(cx, key);
    }

    /// The coordinator of the group at position `at` has listed its partitions.
    pub fn listed(
        &mut self,
        cx: &mut Context<'_>,
        key: ShareOffsetsKey,
        at: usize,
        response: Result<CoordinatorResponse, ErrorCode>,
    ) {
        self.read_states(cx, key, at, response.map(share::ListInitializedPartitions::response));
    }

    fn read_states(
        &mut self,
        cx: &mut Context<'_>,
        key: ShareOffsetsKey,
        at: usize,
        partitions: Result<Vec<TopicPartition>, ErrorCode>,
    ) {
        let Some(call) = self.calls.get_mut(key) else { return };
        let count = partitions.as_ref().map_or(0, Vec::len);
        let entries = count * (1 + call.ids[at].len() / ID_BYTES_PER_ENTRY);
        call.offsets[at] = match partitions {
            Err(code) => Err(code),
            Ok(_) if call.entries + entries > ENTRIES_MAX => {
                cx.refused(
                    ExhaustedResource::CallMemory,
                    ResponsibleParty::Client,
                    &"a request for too many share partitions",
                );
                // Clients do not retry this error.
                Err(ErrorCode::UnknownServerError)
            }
            Ok(all) => {
                call.charge.set(call.charge.bytes() + count * ENTRY_BYTES);
                call.entries += entries;
                for (entry, &TopicPartition { topic, index: partition }) in all.iter().enumerate() {
                    if cx.metadata.image.partition(topic, partition).is_none() {
                        continue;
                    }
                    call.outstanding += 1;
                    let share = ShareKey { group: call.ids[at].clone(), topic, partition };
                    let caller = ShareStateCaller::Offsets(key, at, entry);
                    cx.emit(ShardEvent::AskShareState(caller, share, StateRequest::Summary));
                }
                let start_offset = NO_START_OFFSET;
                let lag = Ok(-1);
                let unread =
                    |partition| ShareOffset { partition, start_offset, leader_epoch: 0, lag };
                Ok(all.into_iter().map(unread).collect())
            }
        };
        self.answered(cx, key);
    }

    /// A share coordinator has answered for one partition of the group at position `at`.
    pub fn state_read(
        &mut self,
        cx: &mut Context<'_>,
        key: ShareOffsetsKey,
        at: usize,
        entry: usize,
        result: StateResult,
    ) {
        let Some(call) = self.calls.get_mut(key) else { return };
        if let (Ok(offsets), Ok(state)) = (&mut call.offsets[at], result) {
            let offset = &mut offsets[entry];
            offset.start_offset = state.start_offset;
            offset.leader_epoch = state.leader_epoch;
            if state.start_offset != NO_START_OFFSET && state.delivery_complete_count >= 0 {
                let done = state.start_offset.saturating_add(state.delivery_complete_count.into());
                call.done.push(GroupProgress { at, entry, done });
                offset.lag = Err(ErrorCode::LeaderNotAvailable);
            }
        }
        self.answered(cx, key);
    }

    /// One broker has answered for the partitions that it leads.
    pub fn ends_found(&mut self, cx: &mut Context<'_>, key: ShareOffsetsKey, ends: Ends) {
        if let Some(known) = self.calls.get_mut(key).and_then(|call| call.ends.as_mut()) {
            known.extend(ends);
        }
        self.answered(cx, key);
    }

    /// Counts an answer. After the last one of a round, begins the next round or replies.
    fn answered(&mut self, cx: &mut Context<'_>, key: ShareOffsetsKey) {
        let Some(call) = self.calls.get_mut(key) else { return };
        call.outstanding -= 1;
        if call.outstanding == 0 && call.ends.is_none() {
            call.ask_leaders(cx, key);
        }
        if call.outstanding == 0
            && let Some(PendingOffsetsCall { client, mut offsets, done, ends, .. }) =
                self.calls.remove(key)
        {
            let ends = ends.unwrap_or_default();
            for GroupProgress { at, entry, done } in done {
                if let Ok(offsets) = &mut offsets[at]
                    && let Some(end) = ends.get(&offsets[entry].partition)
                {
                    offsets[entry].lag = end.map(|end| end.saturating_sub(done));
                }
            }
            cx.build_and_respond(client, offsets);
        }
    }
}

impl PendingOffsetsCall {
    fn ask_leaders(&mut self, cx: &mut Context<'_>, call: ShareOffsetsKey) {
        let offsets = self.offsets.iter().flatten().flatten();
        let wanted: BTreeSet<TopicPartition> =
            offsets.filter(|it| it.lag.is_err()).map(|it| it.partition).collect();
        let mut by_leader: BTreeMap<i32, Vec<_>> = BTreeMap::new();
        for TopicPartition { topic, index } in wanted {
            let image = &cx.metadata.image;
            if let Some((known, partition)) = image.topic(topic).zip(image.partition(topic, index))
                && partition.leader >= 0
            {
                let entry = (known.name.clone(), TopicPartition { topic, index });
                by_leader.entry(partition.leader).or_default().push(entry);
            }
        }
        self.ends = Some(BTreeMap::new());
        self.outstanding = by_leader.len();
        for (leader, partitions) in by_leader {
            cx.emit(ShardEvent::FindEnds(leader, EndOffsetLookup { call, partitions }));
        }
    }
}
