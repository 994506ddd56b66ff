//! Requests that change a partition's leader or in-sync replicas: AlterPartition
//! (`broker/KRAFT.md` C10), AssignReplicasToDirs (C8) and ElectLeaders, and the periodic return to
//! the preferred leaders.

use std::collections::BTreeSet;

use ringlog_metadata::features::DIRECTORIES_FROM;
use ringlog_metadata::image::{NO_LEADER, RECOVERING};
use ringlog_metadata::{MetadataError, TopicImage, TopicPartition, names};
use ringlog_wire::api::alter_partition::{
    self, AlterPartitionRequest, AlterPartitionResponse, PartitionProposal,
};
use ringlog_wire::api::assign_replicas_to_dirs::{
    self as assign, AssignReplicasToDirsRequest, AssignReplicasToDirsResponse,
};
use ringlog_wire::api::elect_leaders::{
    ELECTION_PREFERRED, ELECTION_UNCLEAN, ElectLeadersRequest, ElectLeadersResponse,
    PartitionResult, ReplicaElectionResult, TopicPartitions,
};
use ringlog_wire::records::{MetadataRecord, PartitionChangeRecord};
use ringlog_wire::{ErrorCode, Uuid};

use super::elections::{ElectionType, PartitionChange};
use super::machine::{Batches, Controller};
use super::sessions::OperatorNotice;

/// The records for the partitions of one request. A partition is decided on the image from before
/// the request, so it may appear only once.
#[derive(Default)]
pub(super) struct PartitionChangeBatch {
    seen: BTreeSet<(Uuid, i32)>,
    pub records: Vec<MetadataRecord>,
}

impl PartitionChangeBatch {
    /// Whether [`PartitionChangeBatch::insert`] was called for this partition.
    pub fn has(&self, topic: &TopicImage, index: i32) -> bool {
        self.seen.contains(&(topic.id, index))
    }

    /// Notes that the request names this partition. Returns false if it has done so before.
    pub fn insert(&mut self, topic: &TopicImage, index: i32) -> bool {
        self.seen.insert((topic.id, index))
    }
}

impl Controller {
    fn topic_with(&self, id: Uuid, index: i32) -> Result<&TopicImage, ErrorCode> {
        let topic = self.image().topic(id).ok_or(ErrorCode::UnknownTopicId)?;
        topic.partitions.get(&index).map(|_| &**topic).ok_or(ErrorCode::UnknownTopicOrPartition)
    }

    /// Decides the ISRs that a leader proposes.
    pub fn alter_partitions(
        &mut self,
        now_ms: i64,
        request: &AlterPartitionRequest,
        out: &mut Batches,
    ) -> AlterPartitionResponse {
        if let Err(error_code) = self.registration(request.broker_id, request.broker_epoch) {
            return AlterPartitionResponse { error_code, ..Default::default() };
        }
        let mut batch = PartitionChangeBatch::default();
        let mut checked = Vec::new();
        for topic in &request.topics {
            let check = |it| self.plan_isr(request.broker_id, topic.topic_id, it, &mut batch);
            checked.push(topic.partitions.iter().map(check).collect::<Vec<_>>());
        }
        for (topic, index) in batch.seen {
            self.sessions.last_pairs.remove(&TopicPartition { topic, index });
        }
        self.append_split(now_ms, batch.records, out);
        let result = |topic_id, partition_index, checked: Result<(), ErrorCode>| {
            let refused = |error_code| alter_partition::PartitionResult {
                partition_index,
                error_code,
                ..Default::default()
            };
            match checked.map(|()| self.image().partition(topic_id, partition_index)) {
                Ok(Some(new)) if new.leader == request.broker_id => {
                    alter_partition::PartitionResult {
                        leader_id: new.leader,
                        leader_epoch: new.leader_epoch,
                        isr: new.isr.clone(),
                        leader_recovery_state: new.leader_recovery_state,
                        partition_epoch: new.partition_epoch,
                        ..refused(ErrorCode::None)
                    }
                }
                Ok(_) => refused(ErrorCode::NewLeaderElected),
                Err(code) => refused(code),
            }
        };
        let topics = request.topics.iter().zip(checked).map(|(topic, checked)| {
            let pairs = topic.partitions.iter().zip(checked);
            let partitions =
                pairs.map(|(it, checked)| result(topic.topic_id, it.partition_index, checked));
            alter_partition::TopicResult {
                topic_id: topic.topic_id,
                partitions: partitions.collect(),
            }
        });
        AlterPartitionResponse { topics: topics.collect(), ..Default::default() }
    }

    fn plan_isr(
        &self,
        sender: i32,
        topic_id: Uuid,
        proposal: &PartitionProposal,
        batch: &mut PartitionChangeBatch,
    ) -> Result<(), ErrorCode> {
        let index = proposal.partition_index;
        let topic = self.topic_with(topic_id, index)?;
        let old = &topic.partitions[&index];
        let with_epochs =
            proposal.new_isr_with_epochs.iter().map(|it| (it.broker_id, it.broker_epoch));
        let members: Vec<_> =
            proposal.new_isr.iter().map(|id| (*id, -1)).chain(with_epochs).collect();
        let isr: Vec<i32> = members.iter().map(|(id, _)| *id).collect();
        let is_isr_valid = isr.contains(&sender)
            && old.replicas.iter().filter(|id| isr.contains(id)).count() == isr.len();
        let is_recovery_valid = match proposal.leader_recovery_state {
            RECOVERING => isr.len() == 1 && old.leader_recovery_state == RECOVERING,
            state => state == 0,
        };
        // A replica that has restarted since the leader saw its fetch may have lost records.
        let is_eligible = |(id, epoch): &(i32, i64)| {
            let broker = self.image().brokers.get(id);
            broker.is_some_and(|it| it.is_active() && [-1, it.epoch].contains(epoch))
        };
        let is_ahead = proposal.leader_epoch > old.leader_epoch
            || proposal.partition_epoch > old.partition_epoch;
        let is_stale = proposal.partition_epoch < old.partition_epoch;
        let refusals = [
            (is_ahead, ErrorCode::NotController),
            (proposal.leader_epoch < old.leader_epoch, ErrorCode::FencedLeaderEpoch),
            (old.leader != sender, ErrorCode::InvalidRequest),
            (is_stale, ErrorCode::InvalidUpdateVersion),
            (!is_isr_valid || !is_recovery_valid, ErrorCode::InvalidRequest),
            (!batch.insert(topic, index), ErrorCode::InvalidRequest),
        ];
        if let Some((_, code)) = refusals.into_iter().find(|(applies, _)| *applies) {
            return Err(code);
        }
        if !members.iter().all(is_eligible) {
            // The leader now stops waiting for the proposed replicas. A new partition epoch keeps a
            // delayed copy of its request from being accepted when they are eligible again.
            let unchanged =
                PartitionChangeRecord { topic_id, partition_id: index, ..Default::default() };
            batch.records.push(MetadataRecord::PartitionChange(unchanged));
            return Err(ErrorCode::IneligibleReplica);
        }
        let mut change = PartitionChange::new(self.config_sources(), topic, index);
        change.new.isr = isr;
        change.new.leader_recovery_state = proposal.leader_recovery_state;
        batch.records.extend(change.finish());
        Ok(())
    }

    /// Records the directories of a broker's replicas. A replica in a lost directory leaves the
    /// ISR.
    pub fn assign_directories(
        &mut self,
        now_ms: i64,
        request: &AssignReplicasToDirsRequest,
        out: &mut Batches,
    ) -> AssignReplicasToDirsResponse {
        let is_supported = self.image().written_version() >= DIRECTORIES_FROM;
        let refusal = self.registration(request.broker_id, request.broker_epoch).err();
        if let Some(error_code) =
            refusal.or((!is_supported).then_some(ErrorCode::UnsupportedVersion))
        {
            return AssignReplicasToDirsResponse { error_code, ..Default::default() };
        }
        let mut batch = PartitionChangeBatch::default();
        let mut plan = |directory, topic_id, index| {
            let topic = self.topic_with(topic_id, index)?;
            let mut change = PartitionChange::new(self.config_sources(), topic, index);
            let at = change.new.replicas.iter().position(|id| *id == request.broker_id);
            change.new.directories[at.ok_or(ErrorCode::NotLeaderOrFollower)?] = directory;
            change.drop_unusable();
            if !batch.insert(topic, index) {
                return Err(ErrorCode::InvalidRequest);
            }
            batch.records.extend(change.finish());
            Ok(())
        };
        let mut directories = Vec::new();
        for directory in &request.directories {
            let topics = directory.topics.iter().map(|topic| {
                let result = |it: &assign::Partition| assign::PartitionResult {
                    partition_index: it.partition_index,
                    error_code: plan(directory.id, topic.topic_id, it.partition_index)
                        .err()
                        .unwrap_or_default(),
                };
                assign::TopicResult {
                    topic_id: topic.topic_id,
                    partitions: topic.partitions.iter().map(result).collect(),
                }
            });
            directories
                .push(assign::DirectoryResult { id: directory.id, topics: topics.collect() });
        }
        self.append_split(now_ms, batch.records, out);
        AssignReplicasToDirsResponse { directories, ..Default::default() }
    }

    /// Holds preferred or unclean elections (KIP-460).
    pub fn elect_leaders(
        &mut self,
        now_ms: i64,
        request: &ElectLeadersRequest,
        out: &mut Batches,
    ) -> ElectLeadersResponse {
        let mut batch = PartitionChangeBatch::default();
        let response = self.plan_elections(request, &mut batch);
        if request.election_type == ELECTION_UNCLEAN && !batch.records.is_empty() {
            self.sessions.notices.push(OperatorNotice::UncleanElections(batch.records.len()));
        }
        self.append_split(now_ms, batch.records, out);
        response
    }

    fn plan_elections(
        &self,
        request: &ElectLeadersRequest,
        batch: &mut PartitionChangeBatch,
    ) -> ElectLeadersResponse {
        let is_known = [ELECTION_PREFERRED, ELECTION_UNCLEAN].contains(&request.election_type);
        let all = || {
            let whole = |topic: &std::sync::Arc<TopicImage>| TopicPartitions {
                topic: topic.name.to_string(),
                partitions: topic.partitions.keys().copied().collect(),
            };
            self.image().topics_by_name().filter(|_| is_known).map(whole).collect()
        };
        let mut results = Vec::new();
        for asked in request.topic_partitions.clone().unwrap_or_else(all) {
            let result = |&partition_id: &i32| {
                let planned =
                    self.plan_election(request.election_type, &asked.topic, partition_id, batch);
                let (error_code, error_message) = MetadataError::fields(planned);
                PartitionResult { partition_id, error_code, error_message }
            };
            let mut partition_result: Vec<_> = asked.partitions.iter().map(result).collect();
            // As in Kafka, a request for all partitions omits those that need no election.
            if request.topic_partitions.is_none() {
                partition_result.retain(|it| it.error_code != ErrorCode::ElectionNotNeeded);
            }
            results.push(ReplicaElectionResult { topic: asked.topic, partition_result });
        }
        let asks_nothing = request.topic_partitions.as_ref().is_some_and(Vec::is_empty);
        let error_code =
            if is_known || asks_nothing { ErrorCode::None } else { ErrorCode::InvalidRequest };
        ElectLeadersResponse { throttle_time_ms: 0, error_code, replica_election_results: results }
    }

    fn plan_election(
        &self,
        kind: i8,
        name: &str,
        index: i32,
        batch: &mut PartitionChangeBatch,
    ) -> Result<(), MetadataError> {
        let unknown = |text| MetadataError::new(ErrorCode::UnknownTopicOrPartition, text);
        let shown = names::shown(name);
        let topic = self.image().topic_named(name);
        let topic = topic.ok_or_else(|| unknown(format!("No such topic as {shown}")))?;
        let old = topic.partitions.get(&index);
        let old = old.ok_or_else(|| unknown(format!("No such partition as {shown}-{index}")))?;
        let (election, is_needed, code, text) = match kind {
            ELECTION_PREFERRED => (
                ElectionType::Preferred,
                old.replicas.first() != Some(&old.leader),
                ErrorCode::PreferredLeaderNotAvailable,
                "The preferred leader was not available.",
            ),
            ELECTION_UNCLEAN => (
                ElectionType::Unclean,
                old.leader == NO_LEADER,
                ErrorCode::EligibleLeadersNotAvailable,
                "Eligible topic partition leaders are not available.",
            ),
            _ => {
                let text = format!("Unknown election type {kind}");
                return Err(MetadataError::new(ErrorCode::InvalidRequest, text));
            }
        };
        if !is_needed || !batch.insert(topic, index) {
            let text = "Leader election not needed for topic partition.";
            return Err(MetadataError::new(ErrorCode::ElectionNotNeeded, text));
        }
        let mut change = PartitionChange::new(self.config_sources(), topic, index);
        change.election = election;
        batch.records.push(change.finish().ok_or_else(|| MetadataError::new(code, text))?);
        Ok(())
    }

    /// Returns partitions to their preferred leaders, every
    /// `leader.imbalance.check.interval.seconds`.
    pub(super) fn rebalance(&mut self, now_ms: i64, out: &mut Batches) {
        let setting = |name| self.settings.statics.get(name).map(|value| value.trim());
        let seconds =
            setting("leader.imbalance.check.interval.seconds").and_then(|it| it.parse().ok());
        if setting("auto.leader.rebalance.enable")
            .is_some_and(|it| it.eq_ignore_ascii_case("false"))
            || (now_ms - self.sessions.rebalanced_ms) / 1000 < seconds.unwrap_or(300)
        {
            return;
        }
        self.elect_preferred_leaders(now_ms, out);
    }

    /// Returns all partitions to their preferred leaders now, as far as those are in sync.
    pub(super) fn elect_preferred_leaders(&mut self, now_ms: i64, out: &mut Batches) {
        self.sessions.rebalanced_ms = now_ms;
        self.elect_preferred_in(now_ms, None, out);
    }

    /// The same for some partitions, or for all with `None`.
    pub(super) fn elect_preferred_in(
        &mut self,
        now_ms: i64,
        topic_partitions: Option<Vec<TopicPartitions>>,
        out: &mut Batches,
    ) {
        let mut batch = PartitionChangeBatch::default();
        let request = ElectLeadersRequest { topic_partitions, ..Default::default() };
        self.plan_elections(&request, &mut batch);
        let count = batch.records.len();
        if count > 0 {
            self.sessions.notices.push(OperatorNotice::Rebalanced(count));
        }
        self.append_split(now_ms, batch.records, out);
    }
}
