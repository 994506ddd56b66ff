//! Leading: serving the log, computing the high watermark, and changing the voters
//! (`broker/KRAFT.md` E1, E5, E6).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use ringlog_metadata::batches::{BATCH_BYTES_MAX, BatchStamp};
use ringlog_metadata::image::Voter;
use ringlog_metadata::names::{METADATA_TOPIC, METADATA_TOPIC_ID};
use ringlog_metadata::{MetadataError, MetadataPosition, batches, bootstrap};
use ringlog_wire::api::describe_quorum::ReplicaState;
use ringlog_wire::api::fetch::{
    self, EpochEndOffset, FetchPartition, FetchRequest, FetchResponse, FetchableTopicResponse,
    PartitionData,
};
use ringlog_wire::api::fetch_snapshot::{
    CurrentLeader, FetchSnapshotRequest, FetchSnapshotResponse, PartitionResponse, TopicResponse,
};
use ringlog_wire::api::leader::{LeaderIdAndEpoch, NodeEndpoint};
use ringlog_wire::{ErrorCode, Uuid};

use super::{ElectionState, LogEntry, Quorum, RaftRole, ReplicaKey, only};

/// An observer is forgotten after this long without a fetch, as in Kafka.
const OBSERVER_KEPT_MS: i64 = 300_000;
/// The most replicas whose progress a leader tracks. Further observers are served but not listed.
const REPLICAS_MAX: usize = 10_000;
/// A voter may be replaced by a node with the same id after this many fetch timeouts of silence.
const TIMEOUTS_UNTIL_REPLACED: i64 = 2;

/// How far a replica has copied the log.
#[derive(Clone, Copy)]
struct ReplicaProgress {
    /// The offset below which the replica has flushed the leader's records, or -1.
    end_offset: i64,
    fetched_ms: i64,
    caught_up_ms: i64,
}

pub(super) struct LeaderState {
    /// The offset of the epoch's first record.
    pub epoch_start: i64,
    /// The high watermark at the election.
    pub inherited_high_watermark: i64,
    began_ms: i64,
    replicas: BTreeMap<ReplicaKey, ReplicaProgress>,
}

impl LeaderState {
    fn progress(&self, voter: &Voter) -> Option<ReplicaProgress> {
        let same_id = self.replicas.range(ReplicaKey { id: voter.id, directory: Uuid::ZERO }..);
        let same_id = same_id.take_while(|(key, _)| key.id == voter.id);
        let found = same_id.filter(|(key, _)| voter.is(**key)).map(|(_, progress)| *progress);
        found.max_by_key(|progress| progress.fetched_ms)
    }

    fn heard_ms(&self, voter: &Voter) -> i64 {
        self.progress(voter).map_or(self.began_ms, |progress| progress.fetched_ms)
    }
}

/// A change of one voter (KIP-853).
#[derive(Clone, Debug)]
pub enum VoterChange {
    /// Add an observer that has caught up.
    Add(Voter),
    /// Like `Add`. But if a silent voter has the same node id, remove that voter first. The sender
    /// repeats the request until it is a voter.
    Replace(Voter),
    /// Remove a voter.
    Remove(ReplicaKey),
    /// Change a voter's addresses.
    Update(Voter),
}

impl Quorum {
    pub(super) fn become_leader(&mut self, now_ms: i64, granted: &BTreeSet<i32>) {
        let me = self.config.me.id;
        let epoch_start = self.log.end_offset();
        self.store(ElectionState { leader: Some(me), ..self.election });
        let leader = LeaderState {
            epoch_start,
            inherited_high_watermark: self.high_watermark,
            began_ms: now_ms,
            replicas: BTreeMap::new(),
        };
        self.set_role(now_ms, RaftRole::Leader(leader));
        let ids: Vec<i32> = self.voters().iter().map(|voter| voter.id).collect();
        let mut records = vec![bootstrap::leader_change(me, &ids, granted.iter().copied())];
        if self.voters.is_unwritten() {
            records.extend([bootstrap::kraft_version(), bootstrap::voters(self.voters())]);
        }
        let stamp = BatchStamp {
            base_offset: epoch_start,
            epoch: self.election.epoch,
            timestamp_ms: now_ms,
        };
        self.append(now_ms, &batches::control_batch(stamp, &records));
    }

    /// Appends a batch of the leader's epoch, whose base offset is the log end offset.
    pub fn append(&mut self, now_ms: i64, batch: &[u8]) {
        let entry = LogEntry::parse(batch).expect("the leader has built this batch");
        assert!(
            self.is_leader() && entry.last.epoch == self.election.epoch,
            "only a leader appends"
        );
        self.push(entry);
        let others = self.voters.current().iter().filter(|voter| voter.id != self.config.me.id);
        let due_ms = |id| (id, self.due_ms.get(&id).copied().unwrap_or(now_ms));
        self.due_ms = others.map(|voter| due_ms(voter.id)).collect();
    }

    /// The largest value that a majority of the voters has reached.
    fn of_majority(&self, own: i64, other: impl Fn(&Voter) -> i64) -> i64 {
        let value = |voter: &Voter| if voter.is(self.config.me) { own } else { other(voter) };
        let mut values: Vec<i64> = self.voters().iter().map(value).collect();
        values.sort_unstable_by_key(|value| Reverse(*value));
        values[values.len() / 2]
    }

    pub(super) fn advance_high_watermark(&mut self) {
        let RaftRole::Leader(leader) = &self.role else { return };
        let flushed = |voter: &Voter| leader.progress(voter).map_or(-1, |it| it.end_offset);
        let replicated = self.of_majority(self.disk.durable.offset + 1, flushed);
        // A later leader could still replace records of earlier epochs that a majority has.
        if replicated > leader.epoch_start {
            self.high_watermark = self.high_watermark.max(replicated);
        }
    }

    /// The last time since which a majority of the voters has fetched, if this node leads.
    pub(crate) fn majority_heard_ms(&self) -> Option<i64> {
        let RaftRole::Leader(leader) = &self.role else { return None };
        Some(self.of_majority(i64::MAX, |voter| leader.heard_ms(voter)))
    }

    /// When a leader resigns, unless a majority fetches again before then (check-quorum).
    pub(super) fn leadership_deadline_ms(&self) -> Option<i64> {
        Some(self.majority_heard_ms()?.saturating_add(self.config.fetch_timeout_ms * 3 / 2))
    }

    pub(super) fn check_leadership(&mut self, now_ms: i64) {
        let is_removed =
            !self.is_voter() && self.voters.being_replaced(self.high_watermark).is_none();
        if is_removed || self.leadership_deadline_ms().is_some_and(|at| at <= now_ms) {
            self.resign(now_ms);
        }
    }

    pub(crate) fn resign(&mut self, now_ms: i64) {
        let RaftRole::Leader(leader) = &self.role else { return };
        let mut others: Vec<_> = self.voters().iter().filter(|it| !it.is(self.config.me)).collect();
        let progress = |voter| leader.progress(voter).map(|it| (it.end_offset, it.fetched_ms));
        others.sort_by_key(|voter| Reverse(progress(voter)));
        let successors = others.into_iter().map(Voter::key).collect();
        self.set_role(now_ms, RaftRole::Resigned { successors });
        self.deadline_ms = now_ms + self.long_wait_ms();
    }

    /// The high watermark that a leader reports, which is -1 until it is established.
    pub fn reported_high_watermark(&self) -> i64 {
        if self.is_established() { self.high_watermark } else { -1 }
    }

    fn check_epoch(&self, epoch: i32) -> Result<(), ErrorCode> {
        match epoch.cmp(&self.election.epoch) {
            std::cmp::Ordering::Less => Err(ErrorCode::FencedLeaderEpoch),
            std::cmp::Ordering::Greater => Err(ErrorCode::UnknownLeaderEpoch),
            std::cmp::Ordering::Equal if self.is_leader() => Ok(()),
            std::cmp::Ordering::Equal => Err(ErrorCode::NotLeaderOrFollower),
        }
    }

    fn asked_partition<'a>(&self, it: &'a FetchRequest) -> Result<&'a FetchPartition, ErrorCode> {
        let is_metadata = |topic: &&fetch::FetchTopic| {
            topic.topic_id == METADATA_TOPIC_ID || topic.topic == METADATA_TOPIC
        };
        let asked = only(&it.topics).filter(is_metadata).and_then(|topic| only(&topic.partitions));
        let is_valid = |it: &&FetchPartition| it.partition == 0 && it.fetch_offset >= 0;
        self.check_request(&it.cluster_id, asked.filter(is_valid))
    }

    /// Takes the acknowledgement in a Fetch request that has just arrived. Answer the request with
    /// [`Quorum::respond_to_fetch`].
    pub fn fetch_arrived(&mut self, now_ms: i64, request: &mut FetchRequest) {
        self.check_shared_commit(&request.cluster_id, &request.shared_commit);
        let Ok(asked) = self.asked_partition(request).cloned() else { return };
        // Before v18 a replica does not say which high watermark it knows.
        let known = asked.high_watermark.min(self.reported_high_watermark());
        request.topics[0].partitions[0].high_watermark = known;
        let id = fetcher_of(request);
        self.voters.note_log_end(id, asked.fetch_offset);
        if id >= 0 && self.check_epoch(asked.current_leader_epoch).is_ok() {
            let matches = self.log.has(last_fetched(&asked));
            let key = ReplicaKey { id, directory: asked.replica_directory_id };
            if !self.is_duplicate(now_ms, request, &asked) {
                self.note_progress(now_ms, key, if matches { asked.fetch_offset } else { -1 });
            }
        }
    }

    /// Whether a fetch comes from an empty node that has the id of a running static voter. That
    /// node would take itself for the voter as soon as it had a record, so it gets none.
    fn is_duplicate(&self, now_ms: i64, request: &FetchRequest, asked: &FetchPartition) -> bool {
        let RaftRole::Leader(leader) = &self.role else { return false };
        let id = fetcher_of(request);
        let since_ms = now_ms - TIMEOUTS_UNTIL_REPLACED * self.config.fetch_timeout_ms;
        let is_rival = |(key, it): (&ReplicaKey, &ReplicaProgress)| {
            key.id == id && key.directory != asked.replica_directory_id && it.fetched_ms >= since_ms
        };
        asked.fetch_offset == 0
            && !self.is_dynamic()
            && self.voters().iter().any(|voter| voter.id == id)
            && (id == self.config.me.id || leader.replicas.iter().any(is_rival))
    }

    fn note_progress(&mut self, now_ms: i64, key: ReplicaKey, end_offset: i64) {
        let is_voter = self.voters().iter().any(|voter| voter.is(key));
        let RaftRole::Leader(leader) = &mut self.role else { return };
        if !leader.replicas.contains_key(&key) {
            leader.replicas.retain(|_, it| it.fetched_ms > now_ms - OBSERVER_KEPT_MS);
            if leader.replicas.len() >= REPLICAS_MAX && !is_voter {
                return;
            }
        }
        let before = leader.replicas.get(&key).map_or(-1, |it| it.caught_up_ms);
        let caught_up_ms = if end_offset >= self.log.end_offset() { now_ms } else { before };
        leader
            .replicas
            .insert(key, ReplicaProgress { end_offset, fetched_ms: now_ms, caught_up_ms });
        if let Some(due_ms) = self.due_ms.get_mut(&key.id).filter(|_| is_voter) {
            // A voter that fetches needs no BeginQuorumEpoch.
            *due_ms = now_ms + self.config.fetch_timeout_ms / 2;
        }
        self.advance_high_watermark();
    }

    /// The response to a Fetch request. Returns `None` if the request `may_wait` and there is
    /// nothing new to tell.
    pub fn respond_to_fetch(
        &self,
        now_ms: i64,
        request: &FetchRequest,
        may_wait: bool,
    ) -> Option<FetchResponse> {
        let asked = match self.asked_partition(request) {
            Ok(asked) => asked,
            Err(error_code) => return Some(FetchResponse { error_code, ..Default::default() }),
        };
        let leader_id = self.leader().unwrap_or(-1);
        let leader_epoch = self.election.epoch;
        let mut data = PartitionData {
            high_watermark: self.reported_high_watermark(),
            log_start_offset: self.log.start().offset + 1,
            current_leader: LeaderIdAndEpoch { leader_id, leader_epoch },
            ..PartitionData::default()
        };
        let last = last_fetched(asked);
        let start = self.log.start();
        let is_before_start = last.offset < start.offset || last.epoch < start.epoch;
        if let Err(code) = self.check_epoch(asked.current_leader_epoch) {
            data.error_code = code;
        } else if self.is_duplicate(now_ms, request, asked) {
            data.error_code = ErrorCode::DuplicateVoter;
        } else if self.log.has(last) {
            let has_news = last != self.log.last() || asked.high_watermark < data.high_watermark;
            if may_wait && !has_news {
                return None;
            }
            data.records = Some(self.read(asked.fetch_offset, request.max_bytes));
        } else if let Some((id, _)) = self.snapshot.as_ref().filter(|_| is_before_start) {
            data.snapshot_id = fetch::SnapshotId { end_offset: id.end_offset, epoch: id.epoch };
        } else {
            let end = self.log.end_of_epoch(last.epoch);
            data.diverging_epoch = EpochEndOffset { epoch: end.epoch, end_offset: end.offset + 1 };
        }
        let endpoints = self.leader_endpoint().into_iter().map(|it| NodeEndpoint {
            node_id: it.node_id,
            host: it.host,
            port: it.port.into(),
            rack: None,
        });
        let topic = METADATA_TOPIC.into();
        let topic_id = METADATA_TOPIC_ID;
        let partitions = vec![data];
        let responses = vec![FetchableTopicResponse { topic, topic_id, partitions }];
        Some(FetchResponse { responses, node_endpoints: endpoints.collect(), ..Default::default() })
    }

    /// Whole batches from `offset` on: at least one, and then as many as fit into `bytes_max`.
    fn read(&self, offset: i64, bytes_max: i32) -> Vec<u8> {
        let mut bytes = Vec::new();
        for entry in self.log.entries_from(offset) {
            if !bytes.is_empty() && bytes.len() + entry.bytes.len() > within_a_batch(bytes_max) {
                break;
            }
            bytes.extend_from_slice(&entry.bytes);
        }
        bytes
    }

    /// Answers a FetchSnapshot request.
    pub fn respond_to_fetch_snapshot(
        &mut self,
        now_ms: i64,
        it: &FetchSnapshotRequest,
    ) -> FetchSnapshotResponse {
        let asked = only(&it.topics).and_then(|topic| only(&topic.partitions));
        let asked = match self.check_request(&it.cluster_id, asked) {
            Ok(asked) => asked,
            Err(error_code) => return FetchSnapshotResponse { error_code, ..Default::default() },
        };
        let wanted = (asked.snapshot_id.end_offset, asked.snapshot_id.epoch);
        let found = self.check_epoch(asked.current_leader_epoch).and_then(|()| {
            let newest =
                self.snapshot.as_ref().filter(|(id, _)| (id.end_offset, id.epoch) == wanted);
            let (_, bytes) = newest.ok_or(ErrorCode::SnapshotNotFound)?;
            let rest = usize::try_from(asked.position).ok().and_then(|from| bytes.get(from..));
            let rest = rest.filter(|rest| !rest.is_empty()).ok_or(ErrorCode::PositionOutOfRange)?;
            Ok((bytes.len() as i64, rest[..rest.len().min(within_a_batch(it.max_bytes))].to_vec()))
        });
        // A voter that is downloading the snapshot counts as alive.
        if let Some(voter) = self.voters().iter().find(|voter| voter.id == it.replica_id)
            && let RaftRole::Leader(leader) = &self.role
            && leader.progress(voter).is_some_and(|it| it.end_offset < 0)
        {
            self.note_progress(now_ms, voter.key(), -1);
        }
        let error_code = found.as_ref().err().copied().unwrap_or_default();
        let (size, unaligned_records) = found.unwrap_or_default();
        let leader_id = self.leader().unwrap_or(-1);
        let leader_epoch = self.election.epoch;
        let partitions = vec![PartitionResponse {
            index: 0,
            error_code,
            snapshot_id: asked.snapshot_id.clone(),
            current_leader: CurrentLeader { leader_id, leader_epoch },
            size,
            position: asked.position,
            unaligned_records,
        }];
        let topics = vec![TopicResponse { name: METADATA_TOPIC.into(), partitions }];
        FetchSnapshotResponse { topics, ..Default::default() }
    }

    /// The progress of the voters and of the observers, for DescribeQuorum. Only a leader has it.
    pub fn replica_states(&self, now_ms: i64) -> Option<[Vec<ReplicaState>; 2]> {
        let RaftRole::Leader(leader) = &self.role else { return None };
        let own = ReplicaProgress {
            end_offset: self.log.end_offset(),
            fetched_ms: now_ms,
            caught_up_ms: now_ms,
        };
        let state = |key: ReplicaKey, progress: Option<ReplicaProgress>| ReplicaState {
            replica_id: key.id,
            replica_directory_id: key.directory,
            log_end_offset: progress.map_or(-1, |it| it.end_offset),
            last_fetch_timestamp: progress.map_or(-1, |it| it.fetched_ms),
            last_caught_up_timestamp: progress.map_or(-1, |it| it.caught_up_ms),
        };
        let voters = self.voters().iter().map(|voter| {
            state(
                voter.key(),
                if voter.is(self.config.me) { Some(own) } else { leader.progress(voter) },
            )
        });
        let observers = leader.replicas.iter().filter(|(key, progress)| {
            progress.fetched_ms > now_ms - OBSERVER_KEPT_MS
                && !self.voters().iter().any(|voter| voter.is(**key))
        });
        Some([voters.collect(), observers.map(|(key, it)| state(*key, Some(*it))).collect()])
    }

    /// Whether this node is a voter, and no change of the voters can still undo that.
    pub fn is_committed_voter(&self) -> bool {
        let previous = self.voters.being_replaced(self.high_watermark);
        self.is_voter() && previous.is_none_or(|all| all.iter().any(|it| it.is(self.config.me)))
    }

    /// Whether this node is a voter, or was one until it was removed. That is not so if another
    /// directory has taken its place.
    pub fn is_or_was_voter(&self) -> bool {
        self.is_voter() || self.voters.was_last(self.config.me)
    }

    /// Whether the log names the voters, so that they can change (`kraft.version` 1).
    pub fn is_dynamic(&self) -> bool {
        self.voters.is_dynamic()
    }

    /// The voters after `change`. The caller appends them to the log.
    ///
    /// # Errors
    /// Kafka's code and a message. REQUEST_TIMED_OUT means that the request may succeed later.
    pub fn plan_voters(
        &self,
        now_ms: i64,
        change: VoterChange,
    ) -> Result<Vec<Voter>, MetadataError> {
        let refuse = |code, text: &str| Err(MetadataError::new(code, text));
        let RaftRole::Leader(leader) = &self.role else {
            return refuse(ErrorCode::NotLeaderOrFollower, "This controller is not the leader.");
        };
        if !self.is_dynamic() {
            return refuse(
                ErrorCode::UnsupportedVersion,
                "The voters are static (kraft.version 0).",
            );
        }
        // Any majority of two sets overlaps only if the sets differ by one voter.
        if !self.is_established() || self.voters.being_replaced(self.high_watermark).is_some() {
            return refuse(ErrorCode::RequestTimedOut, "An earlier change is not committed yet.");
        }
        let mut voters = self.voters().to_vec();
        let timeout_ms = self.config.fetch_timeout_ms;
        let key = match &change {
            VoterChange::Add(it) | VoterChange::Replace(it) | VoterChange::Update(it) => it.key(),
            VoterChange::Remove(key) => *key,
        };
        let has_caught_up = leader.replicas.get(&key).is_some_and(|it| {
            it.end_offset >= self.high_watermark && it.fetched_ms > now_ms - timeout_ms
        });
        let is_silent = |voter: &Voter| {
            let since_ms = now_ms - TIMEOUTS_UNTIL_REPLACED * timeout_ms;
            !voter.is(self.config.me) && leader.heard_ms(voter) < since_ms
        };
        let at = voters.iter().position(|voter| voter.id == key.id);
        match (change, at, at.is_some_and(|at| voters[at].is(key))) {
            (VoterChange::Replace(_), Some(at), false)
                if has_caught_up && is_silent(&voters[at]) =>
            {
                voters.remove(at);
            }
            (VoterChange::Add(_) | VoterChange::Replace(_), Some(_), _) => {
                return refuse(ErrorCode::DuplicateVoter, "A voter has this node id already.");
            }
            (VoterChange::Add(voter) | VoterChange::Replace(voter), None, _) if has_caught_up => {
                voters.push(voter);
            }
            (VoterChange::Add(_) | VoterChange::Replace(_), None, _) => {
                let text = "The new voter must be running, and must have caught up with the log.";
                return refuse(ErrorCode::RequestTimedOut, text);
            }
            (VoterChange::Remove(_), Some(at), true) if voters.len() > 1 => {
                voters.remove(at);
                let is_running = |it: &&Voter| {
                    it.is(self.config.me) || leader.heard_ms(it) > now_ms - timeout_ms
                };
                if voters.iter().filter(is_running).count() <= voters.len() / 2 {
                    let text = "Too few of the other voters are running. Without this voter, the \
                                quorum would have no majority.";
                    return refuse(ErrorCode::InvalidRequest, text);
                }
            }
            (VoterChange::Update(voter), Some(at), true) => voters[at] = voter,
            (VoterChange::Remove(_) | VoterChange::Update(_), ..) => {
                let text = "No voter has this node id and directory id, or it is the last voter.";
                return refuse(ErrorCode::VoterNotFound, text);
            }
        }
        Ok(voters)
    }
}

fn fetcher_of(request: &FetchRequest) -> i32 {
    request.replica_id.max(request.replica_state.replica_id)
}

fn last_fetched(asked: &FetchPartition) -> MetadataPosition {
    MetadataPosition { offset: asked.fetch_offset - 1, epoch: asked.last_fetched_epoch }
}

fn within_a_batch(bytes_max: i32) -> usize {
    usize::try_from(bytes_max).unwrap_or(0).clamp(1, BATCH_BYTES_MAX)
}
