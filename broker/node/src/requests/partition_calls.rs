//! Runs requests that address many partitions. Each entry goes to the shard that owns its
//! partition. When the last result has arrived, the results are passed on in request order.
//!
//! Invariants: every entry gets exactly one result. The owner answers at once from memory, with two
//! exceptions: a marker is answered when it is replicated, and DeleteRecords waits for the
//! checkpoint and the followers. A request causes one message per owning shard, however many
//! partitions it has. A shard appends markers in the order in which they have reached it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ringlog_api::ResponseTarget;
use ringlog_api::outcome::PartitionCall;
use ringlog_api::partitions::{
    FindEpochEnd, MarkerSource, PartitionRequest, PartitionRequests, PartitionResponse,
    PartitionResponses, WriteMarker,
};
use ringlog_budgets::turn::TurnTask;
use ringlog_coordinators::TxnMarkers;
use ringlog_coordinators::txn::settle::Fingerprint;
use ringlog_ids::ShardId;
use ringlog_metadata::internal_topics::TRANSACTIONS_TOPIC;
use ringlog_metrics::refusals::ResponsibleParty;
use ringlog_metrics::resources::ExhaustedResource;
use ringlog_partition::datadir::assignments::LogExtent;
use ringlog_partition::gather::{ByShard, FanOutRequests};
use ringlog_partition::replica::{Partition, PartitionProgress, READ_ONLY, ReplicaRole};
use ringlog_partition::slab::{LogKey, PartitionCallKey};
use ringlog_partition::topics::PartitionLocation;
use ringlog_storage::epochs::EpochEnd;
use ringlog_storage::producer::ProducerEntry;
use ringlog_storage::transaction::TxnMarker;
use ringlog_store::{CoordinatorIncarnation, LogMemory};
use ringlog_wire::api::describe_log_dirs::ReplicaGrowth;
use ringlog_wire::api::describe_producers::ProducerState;
use ringlog_wire::error::ErrorCode;
use rustc_hash::FxHashMap;

use crate::context::outbox::Responder;
use crate::context::{Context, LogStore};
use crate::coordinators::Coordinators;
use crate::logs::activity::growth_of;
use crate::message::event::{RemoteMarker, ShardEvent};
use crate::message::{AfterCheckpoint, BusMessage, RequestEntry, RoutedPartitionResponse};
use crate::requests::PARTS_WAIT_MAX;
use crate::requests::settlements::{HangingTxnResolver, MarkerCaller, append_marker, leader_log};

/// The most producers that one shard lists in a response: about 10 MiB.
const PRODUCERS_LISTED_MAX: usize = 1 << 18;

/// The recipient of the answers.
enum PartitionCallOrigin {
    Client(Responder<PartitionResponses>),
    /// A request from another shard: that shard, its key there, and each entry's position there.
    Shard(ShardId, PartitionCallKey, Vec<u32>),
    /// The transaction coordinator of incarnation, whose markers these are.
    Coordinator(CoordinatorIncarnation, TxnMarkers),
}

/// A request whose results are being gathered.
struct PendingCall {
    responses: PartitionResponses,
    origin: PartitionCallOrigin,
    /// The transactions that the request's markers end on this shard, by entry.
    fingerprints: FxHashMap<u32, Fingerprint>,
}

impl PendingCall {
    fn new(responses: PartitionResponses, origin: PartitionCallOrigin) -> PendingCall {
        PendingCall { responses, origin, fingerprints: FxHashMap::default() }
    }
}

/// An entry of a request that asks for a marker in a partition of this shard.
struct MarkerWrite {
    call_key: PartitionCallKey,
    entry: u32,
    location: PartitionLocation,
    subrequest: WriteMarker,
}

/// An entry of a DeleteRecords request that waits for the followers.
struct DelayedDeleteRecords {
    call_key: PartitionCallKey,
    entry: u32,
    log_start: i64,
    deadline_ms: i64,
}

impl DelayedDeleteRecords {
    /// The deletion's result, or `None` while it still waits for followers.
    fn outcome(&self, cx: &mut Context<'_>, log_key: LogKey) -> Option<Result<(), ErrorCode>> {
        let Some(replica) = cx.logs.get_mut(log_key).filter(|it| it.partition().is_leader()) else {
            return Some(Err(ErrorCode::NotLeaderOrFollower));
        };
        // An eligible leader replica can be elected without ever fetching again.
        let metadata = cx
            .metadata
            .image
            .partition(replica.topic_partition().topic, replica.topic_partition().index);
        let is_awaited =
            |id| cx.metadata.is_alive(id) || metadata.is_some_and(|it| it.elr.contains(&id));
        if replica.partition_mut().confirm_deletion(self.log_start, is_awaited) {
            Some(Ok(()))
        } else {
            (self.deadline_ms <= cx.reactor.steady_ms()).then_some(Err(ErrorCode::RequestTimedOut))
        }
    }
}

/// The requests in progress on one shard.
#[derive(Default)]
pub struct PartitionCalls {
    pending: FanOutRequests<PartitionCallKey, PendingCall>,
    /// The deletions that wait for followers, by the key of their partition.
    deletions: FxHashMap<LogKey, Vec<DelayedDeleteRecords>>,
    /// The markers that wait for a later turn. Each is an open part of its request.
    postponed: VecDeque<MarkerWrite>,
    /// The entries for the partition that is changing its shard. Each is an open part too.
    held: Vec<(PartitionCallKey, RequestEntry)>,
    /// Ends the transactions that no coordinator will end.
    pub settlements: HangingTxnResolver,
}

impl PartitionCalls {
    /// Starts a client's request.
    pub fn begin(
        &mut self,
        cx: &mut Context<'_>,
        coordinators: &mut Coordinators,
        to: ResponseTarget,
        call: PartitionCall,
    ) {
        let has_markers = call.subrequests.iter().any(is_marker);
        let origin = PartitionCallOrigin::Client(Responder { to, respond: call.respond });
        let key = self.begin_call(cx, coordinators, origin, call.subrequests);
        if has_markers {
            // The sender repeats a marker that has timed out.
            self.pending.set_deadline(key, cx.reactor.now() + PARTS_WAIT_MAX);
        }
        self.answered(cx, coordinators, key, []);
    }

    /// Writes a transaction's markers, and tells its coordinator of each.
    pub fn write_markers(
        &mut self,
        cx: &mut Context<'_>,
        coordinators: &mut Coordinators,
        coordinator: CoordinatorIncarnation,
        mut markers: TxnMarkers,
    ) {
        let mut by_leader = BTreeMap::<_, Vec<_>>::new();
        for (topic, index) in std::mem::take(&mut markers.partitions) {
            let leader = cx
                .metadata
                .placed(&topic, index)
                .ok()
                .and_then(|(topic_partition, _)| cx.metadata.remote_leader(topic_partition));
            by_leader.entry(leader).or_default().push((topic, index));
        }
        for (leader, partitions) in by_leader {
            let markers = TxnMarkers { partitions, ..markers.clone() };
            let Some(leader) = leader else {
                self.write_markers_here(cx, coordinators, coordinator, markers);
                continue;
            };
            let responses = vec![Err(ErrorCode::UnknownServerError); markers.partitions.len()];
            let origin = PartitionCallOrigin::Coordinator(coordinator, markers.clone());
            let call_key = self.pending.insert(PendingCall::new(responses, origin));
            self.pending.add_parts(call_key, 1);
            cx.emit(ShardEvent::SendMarker(leader, RemoteMarker { call_key, markers }));
        }
    }

    fn write_markers_here(
        &mut self,
        cx: &mut Context<'_>,
        coordinators: &mut Coordinators,
        coordinator: CoordinatorIncarnation,
        markers: TxnMarkers,
    ) {
        let TxnMarkers { producer_id, producer_epoch, coordinator_epoch, committed, .. } = markers;
        let marker = TxnMarker { producer_id, producer_epoch, coordinator_epoch, committed };
        let version = markers.transaction_version;
        let source = MarkerSource::OwnCoordinator;
        let subrequest = |(topic, index): &(String, i32)| {
            let (topic_partition, location) = cx.metadata.placed(topic, *index)?;
            Ok((
                topic_partition,
                location,
                PartitionRequest::WriteMarker(WriteMarker { marker, version, source }),
            ))
        };
        let subrequests = markers.partitions.iter().map(subrequest).collect();
        let origin = PartitionCallOrigin::Coordinator(coordinator, markers);
        let key = self.begin_call(cx, coordinators, origin, subrequests);
        self.answered(cx, coordinators, key, []);
    }

    /// Shard `from` asks about partitions of this one.
    pub fn serve_shard(
        &mut self,
        cx: &mut Context<'_>,
        coordinators: &mut Coordinators,
        from: ShardId,
        request: PartitionCallKey,
        entries: &[RequestEntry],
    ) {
        let subrequest = |item: &RequestEntry| match cx.metadata.location(item.topic_partition) {
            // This shard's metadata may lag, so only the coordinator's metadata decides that a
            // topic is gone.
            None if matches!(item.subrequest, PartitionRequest::WriteMarker(_)) => {
                Err(ErrorCode::NotLeaderOrFollower)
            }
            None => Err(ErrorCode::UnknownTopicOrPartition),
            Some(location) => Ok((item.topic_partition, location.if_owned()?, item.subrequest)),
        };
        let subrequests = entries.iter().map(subrequest).collect();
        let origin = PartitionCallOrigin::Shard(
            from,
            request,
            entries.iter().map(|ask| ask.entry).collect(),
        );
        let key = self.begin_call(cx, coordinators, origin, subrequests);
        self.answered(cx, coordinators, key, []);
    }

    /// One part of a request has ended, with these answers.
    pub fn answered(
        &mut self,
        cx: &mut Context<'_>,
        coordinators: &mut Coordinators,
        key: PartitionCallKey,
        responses: impl IntoIterator<Item = RoutedPartitionResponse>,
    ) {
        let Some(pending) = self.pending.get_mut(key) else { return };
        for RoutedPartitionResponse { entry, result } in responses {
            pending.responses[entry as usize] = result;
        }
        if self.pending.part_done(key) {
            self.respond(cx, coordinators, key);
        }
    }

    fn respond(
        &mut self,
        cx: &mut Context<'_>,
        coordinators: &mut Coordinators,
        key: PartitionCallKey,
    ) {
        let Some(PendingCall { responses, origin, .. }) = self.pending.remove(key) else { return };
        match origin {
            PartitionCallOrigin::Client(client) => cx.build_and_respond(client, responses),
            PartitionCallOrigin::Shard(shard, request, entries) => {
                let responses = entries.into_iter().zip(responses);
                let responses = responses
                    .map(|(entry, result)| RoutedPartitionResponse { entry, result })
                    .collect();
                cx.post(shard, BusMessage::PartitionResponses { request, responses });
            }
            PartitionCallOrigin::Coordinator(which, markers) => {
                coordinators.markers_written(cx, which, markers, responses);
            }
        }
    }

    /// Answers local entries and sends the others to their shards. The caller holds one open part,
    /// so that the request cannot complete before the caller calls `answered`.
    fn begin_call(
        &mut self,
        cx: &mut Context<'_>,
        coordinators: &mut Coordinators,
        origin: PartitionCallOrigin,
        subrequests: PartitionRequests,
    ) -> PartitionCallKey {
        let responses = subrequests.iter().map(|it| Err(if_unanswered(it))).collect();
        let is_own = !matches!(origin, PartitionCallOrigin::Shard(..));
        let moving = cx.metadata.moving.filter(|_| is_own);
        let key = self.pending.insert(PendingCall::new(responses, origin));
        let mut remote = ByShard::default();
        let mut told = 0;
        let mut deletions = Vec::new();
        for (entry, subrequest) in (0..).zip(subrequests) {
            let response = match subrequest {
                Err(code) => Some(Err(code)),
                Ok((topic_partition, _, subrequest)) if moving == Some(topic_partition) => {
                    self.pending.add_parts(key, 1);
                    self.held.push((key, RequestEntry { entry, topic_partition, subrequest }));
                    None
                }
                Ok((topic_partition, PartitionLocation::OtherShard(shard), subrequest)) => {
                    remote.push(shard, RequestEntry { entry, topic_partition, subrequest });
                    None
                }
                Ok((_, location, PartitionRequest::WriteMarker(subrequest))) => {
                    self.pending.add_parts(key, 1);
                    self.postponed.push_back(MarkerWrite {
                        call_key: key,
                        entry,
                        location,
                        subrequest,
                    });
                    None
                }
                Ok((
                    topic_partition,
                    PartitionLocation::Opening,
                    PartitionRequest::MeasureSize(_),
                )) if cx.metadata.role(topic_partition) != ReplicaRole::NoReplica => {
                    let size =
                        cx.shared.dirs.assignments().get(topic_partition).map(|it| {
                            PartitionResponse::MeasureSize((it.closed, Default::default()))
                        });
                    Some(size.ok_or(ErrorCode::NotLeaderOrFollower))
                }
                Ok((_, location, PartitionRequest::MeasureSize(_))) => {
                    Some(measure_size(cx, location).map(PartitionResponse::MeasureSize))
                }
                Ok((_, location, PartitionRequest::FindEpochEnd(wanted))) => Some(
                    find_epoch_end(cx.logs, location, wanted).map(PartitionResponse::FindEpochEnd),
                ),
                Ok((_, location, PartitionRequest::ListProducers(_))) => Some(
                    self.list_producers(cx, location, &mut told)
                        .map(PartitionResponse::ListProducers),
                ),
                Ok((_, location, PartitionRequest::DeleteRecords(wanted))) => {
                    let deleted = delete_records(cx, location, wanted.before);
                    if let (Ok(log_start), PartitionLocation::Leader(log_key)) = (deleted, location)
                    {
                        let deadline_ms = cx.reactor.steady_ms() + i64::from(wanted.timeout_ms);
                        self.await_followers(
                            log_key,
                            DelayedDeleteRecords { call_key: key, entry, log_start, deadline_ms },
                        );
                        deletions.push((entry, log_key));
                    }
                    Some(deleted.map(PartitionResponse::DeleteRecords))
                }
            };
            if let (Some(response), Some(pending)) = (response, self.pending.get_mut(key)) {
                pending.responses[entry as usize] = response;
            }
        }
        self.pending.add_parts(key, 1 + remote.shards());
        for (shard, entries) in remote.into_groups() {
            cx.post(shard, BusMessage::Subrequests { request: key, entries });
        }
        if !deletions.is_empty() {
            self.await_checkpoint(cx, key, deletions);
        }
        self.write_postponed(cx, coordinators);
        key
    }

    /// Whether no request that has reached this shard needs the log `log_key` to stay here.
    pub fn is_drained(&self, log_key: LogKey) -> bool {
        let is_for_it = |it: &MarkerWrite| it.location == PartitionLocation::Leader(log_key);
        !self.deletions.contains_key(&log_key)
            && !self.postponed.iter().any(is_for_it)
            && !self.settlements.has_callers(log_key)
    }

    /// The move of a partition has ended, and `owner` gets the held entries.
    pub fn resume_held(&mut self, cx: &mut Context<'_>, owner: ShardId) {
        for (request, entry) in self.held.drain(..) {
            cx.post(owner, BusMessage::Subrequests { request, entries: vec![entry] });
        }
    }

    /// Whether markers or questions wait for [`PartitionCalls::resume`].
    pub fn has_postponed(&self) -> bool {
        !self.postponed.is_empty() || self.settlements.has_work()
    }

    /// Appends the markers for which earlier turns had no time. The shard calls this once a turn.
    pub fn resume(&mut self, cx: &mut Context<'_>, coordinators: &mut Coordinators) {
        self.settlements.ask(cx);
        self.write_postponed(cx, coordinators);
    }

    fn write_postponed(&mut self, cx: &mut Context<'_>, coordinators: &mut Coordinators) {
        while cx.turn.has_time(TurnTask::Markers)
            && let Some(write) = self.postponed.pop_front()
        {
            cx.turn.spend(TurnTask::Markers, 1);
            // The sender repeats the markers of a request that has timed out.
            if self.pending.get(write.call_key).is_some()
                && let Err(code) = self.write_marker(cx, coordinators, &write)
            {
                let refusal = RoutedPartitionResponse { entry: write.entry, result: Err(code) };
                self.answered(cx, coordinators, write.call_key, [refusal]);
            }
        }
    }

    fn await_followers(&mut self, log_key: LogKey, deletion: DelayedDeleteRecords) {
        self.pending.add_parts(deletion.call_key, 1);
        self.deletions.entry(log_key).or_default().push(deletion);
    }

    /// Completes the deletions of the log `log_key` that all live followers have applied or that
    /// have timed out.
    pub fn check_deletions(&mut self, cx: &mut Context<'_>, log_key: LogKey) {
        let Some(mut deletions) = self.deletions.remove(&log_key) else { return };
        deletions.retain(|deletion| {
            let Some(outcome) = deletion.outcome(cx, log_key) else { return true };
            let failure = outcome
                .err()
                .map(|code| RoutedPartitionResponse { entry: deletion.entry, result: Err(code) });
            cx.post(
                cx.metadata.shard,
                BusMessage::PartitionResponses {
                    request: deletion.call_key,
                    responses: failure.into_iter().collect(),
                },
            );
            false
        });
        if !deletions.is_empty() {
            self.deletions.insert(log_key, deletions);
        }
    }

    /// Times deletions and markers out, once a second.
    pub fn tick(&mut self, cx: &mut Context<'_>, coordinators: &mut Coordinators) {
        self.settlements.tick(cx, coordinators);
        for key in self.pending.overdue(cx.reactor.now()) {
            self.respond(cx, coordinators, key);
        }
        for log_key in self.deletions.keys().copied().collect::<Vec<_>>() {
            self.check_deletions(cx, log_key);
        }
    }

    /// Holds a request back until the log start offsets of its (entry, key) pairs are on disk.
    fn await_checkpoint(
        &mut self,
        cx: &mut Context<'_>,
        request: PartitionCallKey,
        deletions: Vec<(u32, LogKey)>,
    ) {
        let mut by_dir = BTreeMap::<_, Vec<_>>::new();
        for &(entry, log_key) in &deletions {
            let log_start =
                cx.logs.get(log_key).map_or(0, |it| it.partition().log.log_start_offset());
            by_dir.entry(cx.logs.dir_of(log_key)).or_default().push((entry, (log_key, log_start)));
        }
        self.pending.add_parts(request, by_dir.len());
        let log_keys: BTreeSet<_> = deletions.into_iter().map(|(_, log_key)| log_key).collect();
        let report = |log_key| Some(cx.logs.get_mut(log_key)?.report_offsets());
        let ends = log_keys.into_iter().filter_map(report).collect();
        cx.post(ShardId::FIRST, BusMessage::RecoveryPoints(ends));
        for (dir, deletions) in by_dir {
            let (entries, starts) = deletions.into_iter().unzip();
            let after = AfterCheckpoint::Deletions { request, entries, starts };
            cx.post(ShardId::FIRST, BusMessage::SaveCheckpoints(dir, after));
        }
    }

    /// Appends a marker. Its entry is answered once the marker is replicated.
    fn write_marker(
        &mut self,
        cx: &mut Context<'_>,
        coordinators: &mut Coordinators,
        &MarkerWrite { call_key, entry, location, subrequest }: &MarkerWrite,
    ) -> Result<(), ErrorCode> {
        let WriteMarker { mut marker, version, source } = subrequest;
        let log_key = match location {
            PartitionLocation::Leader(log_key) => log_key,
            PartitionLocation::Failed => return Err(ErrorCode::KafkaStorageError),
            PartitionLocation::Opening
            | PartitionLocation::OtherShard(_)
            | PartitionLocation::Follower(_)
            | PartitionLocation::NoReplica => {
                return Err(ErrorCode::NotLeaderOrFollower);
            }
        };
        if cx.logs.live(log_key).is_some_and(|it| it.partition().ignores_marker(marker.producer_id))
        {
            if source == MarkerSource::Operator {
                return Err(READ_ONLY);
            }
            self.marker_written(cx, coordinators, call_key, entry, ErrorCode::None);
            return Ok(());
        }
        let log = leader_log(cx.logs, log_key).ok_or(ErrorCode::NotLeaderOrFollower)?;
        let known = log.producers.get(marker.producer_id);
        if source == MarkerSource::OwnCoordinator
            && cx.shared.config.is_single_node()
            && let Some(known) = known
        {
            // A single node has no other coordinator. Its own markers must be written even if a
            // client has claimed a higher epoch with WriteTxnMarkers, or the transaction would
            // never end.
            marker.coordinator_epoch = marker.coordinator_epoch.max(known.coordinator_epoch);
        }
        let caller = MarkerCaller { call_key, entry, committed: marker.committed };
        if source != MarkerSource::Operator {
            if let Some(pending) = self.pending.get_mut(call_key) {
                pending
                    .fingerprints
                    .extend(log.fingerprint(marker.producer_id).map(|it| (entry, it)));
            }
            // A marker has the epoch of its transaction or the next one, so it must not end an
            // older transaction. The coordinator repeats it after this error.
            let epoch = marker.producer_epoch.saturating_sub(1);
            if cx.must_settle_first(log_key, marker.producer_id, epoch) {
                return Err(ErrorCode::NotEnoughReplicas);
            }
        } else if known.is_some_and(|it| it.transaction_first_offset.is_some())
            && known.is_some_and(|it| it.epoch <= marker.producer_epoch)
            && cx.metadata.topics.named(TRANSACTIONS_TOPIC).is_some()
        {
            return self.settlements.request(cx, log_key, marker.producer_id, caller);
        }
        append_marker(cx, coordinators, log_key, &marker, version, &[caller])
    }

    /// A marker is replicated, or has failed with `error`.
    pub fn marker_written(
        &mut self,
        cx: &mut Context<'_>,
        coordinators: &mut Coordinators,
        key: PartitionCallKey,
        entry: u32,
        error: ErrorCode,
    ) {
        let fingerprint = self.pending.get(key).and_then(|it| it.fingerprints.get(&entry)).copied();
        let result = if error.is_none() {
            Ok(PartitionResponse::WriteMarker(fingerprint))
        } else {
            Err(error)
        };
        self.answered(cx, coordinators, key, [RoutedPartitionResponse { entry, result }]);
    }

    /// Lists a partition's producers. `told` counts the producers that the request has listed.
    fn list_producers(
        &mut self,
        cx: &mut Context<'_>,
        location: PartitionLocation,
        told: &mut usize,
    ) -> Result<Vec<ProducerState>, ErrorCode> {
        let (log_key, partition) = replica(cx.logs, location)?;
        let producers = partition.log.producers();
        *told += producers.count();
        if *told > PRODUCERS_LISTED_MAX {
            cx.refused(
                ExhaustedResource::CallMemory,
                ResponsibleParty::Client,
                &"a DescribeProducers request",
            );
            return Err(ErrorCode::UnknownServerError);
        }
        let mut found: Vec<_> =
            producers.iter().map(|(id, entry)| producer_state(id, entry)).collect();
        found.sort_unstable_by_key(|state| state.producer_id);
        for state in found.iter_mut().filter(|it| it.current_txn_start_offset >= 0) {
            state.hanging = self.settlements.is_hanging(cx, log_key, state.producer_id).into();
        }
        Ok(found)
    }
}

fn measure_size(
    cx: &mut Context<'_>,
    location: PartitionLocation,
) -> Result<(LogExtent, ReplicaGrowth), ErrorCode> {
    let (log_key, partition) = replica(cx.logs, location)?;
    let extent = partition.extent();
    Ok((extent, growth_of(cx, cx.logs.get(log_key).expect("it was just found"))))
}

/// The key and the state of a leader or follower on this shard.
fn replica(
    logs: &mut LogStore,
    location: PartitionLocation,
) -> Result<(LogKey, &mut Partition<LogMemory>), ErrorCode> {
    let log_key = match location {
        PartitionLocation::Leader(log_key) | PartitionLocation::Follower(log_key) => log_key,
        PartitionLocation::Failed => return Err(ErrorCode::KafkaStorageError),
        PartitionLocation::Opening
        | PartitionLocation::OtherShard(_)
        | PartitionLocation::NoReplica => {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
    };
    let local_replica = logs.live_mut(log_key);
    Ok((log_key, local_replica.ok_or(ErrorCode::NotLeaderOrFollower)?.partition_mut()))
}

fn find_epoch_end(
    logs: &mut LogStore,
    location: PartitionLocation,
    wanted: FindEpochEnd,
) -> Result<Option<EpochEnd>, ErrorCode> {
    let (_, partition) = replica(logs, location)?;
    partition.check_epoch(wanted.current_epoch)?;
    Ok(partition.end_of_epoch(wanted.epoch))
}

/// Deletes a leader's records before an offset, and returns the new log start offset.
fn delete_records(
    cx: &mut Context<'_>,
    location: PartitionLocation,
    before: i64,
) -> Result<i64, ErrorCode> {
    if matches!(location, PartitionLocation::Follower(_)) {
        return Err(ErrorCode::NotLeaderOrFollower);
    }
    let (log_key, partition) = replica(cx.logs, location)?;
    let mut advanced = PartitionProgress::default();
    let log_start = partition.delete_records(before, &mut advanced)?;
    cx.emit(ShardEvent::Advanced(log_key, advanced));
    cx.logs.touch(log_key);
    Ok(log_start)
}

fn is_marker<P>(subrequest: &Result<(P, PartitionLocation, PartitionRequest), ErrorCode>) -> bool {
    matches!(subrequest, Ok((_, _, PartitionRequest::WriteMarker(_))))
}

/// The error that an entry has until its result arrives. Only a marker can end without a result.
fn if_unanswered<P>(
    subrequest: &Result<(P, PartitionLocation, PartitionRequest), ErrorCode>,
) -> ErrorCode {
    if is_marker(subrequest) { ErrorCode::RequestTimedOut } else { ErrorCode::UnknownServerError }
}

fn producer_state(producer_id: i64, entry: &ProducerEntry) -> ProducerState {
    ProducerState {
        producer_id,
        producer_epoch: i32::from(entry.epoch),
        last_sequence: entry.last().map_or(-1, |batch| batch.last_sequence),
        last_timestamp: entry.timestamp,
        coordinator_epoch: entry.coordinator_epoch,
        current_txn_start_offset: entry.transaction_first_offset.unwrap_or(-1),
        ..ProducerState::default()
    }
}
