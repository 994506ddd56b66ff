//! Elections, the ISR, eligible leader replicas, directories and reassignment (`broker/KRAFT.md`
//! B4, C8, C10, D6).

use ringlog_shard::sim;
use ringlog_wire::api::alter_partition::{
    AlterPartitionRequest, AlterPartitionResponse, PartitionProposal, PartitionResult, TopicResult,
};
use ringlog_wire::api::assign_replicas_to_dirs::{
    self as assign, AssignReplicasToDirsRequest, AssignReplicasToDirsResponse,
};
use ringlog_wire::records::{LEADER_KEEP, PartitionChangeRecord, PartitionRecord};
use ringlog_wire::{ErrorCode, Uuid};

use super::{Controller, MIN_ISR, VERSION_KEEPING_EPOCHS, VERSION_OF_DIRECTORIES};

const NO_LEADER: i32 = -1;
/// The leader recovery state after an unclean election.
const RECOVERING: i8 = 1;

fn if_changed<T: PartialEq + Clone>(old: &T, new: &T) -> Option<T> {
    (old != new).then(|| new.clone())
}

fn has(list: &Option<Vec<i32>>, id: &i32) -> bool {
    list.as_ref().is_some_and(|it| it.contains(id))
}

/// Completes the partition's reassignment if all target replicas are in sync.
fn complete_reassignment(partition: &mut PartitionRecord) {
    let PartitionRecord { replicas, directories, isr, adding_replicas, removing_replicas, .. } =
        partition;
    if replicas.iter().all(|id| isr.contains(id) || removing_replicas.contains(id)) {
        let mut stays = replicas.iter().map(|id| !removing_replicas.contains(id));
        directories.retain(|_| stays.next() == Some(true));
        replicas.retain(|id| !removing_replicas.contains(id));
        isr.retain(|id| replicas.contains(id));
        adding_replicas.clear();
        removing_replicas.clear();
    }
}

/// The directory of a replica whose broker has not chosen one yet.
const UNASSIGNED: Uuid = Uuid(1u128.to_be_bytes());

/// What is recorded for a new replica on a broker that has these directories.
pub(super) fn first_directory(log_dirs: &[Uuid]) -> Option<Uuid> {
    if log_dirs.len() > 1 { Some(UNASSIGNED) } else { log_dirs.first().copied() }
}

impl Controller {
    fn partition(&self, topic: Uuid, index: i32) -> Result<PartitionRecord, ErrorCode> {
        let topic = self.topics.get(&topic).ok_or(ErrorCode::UnknownTopicId)?;
        topic.partitions.get(index as usize).cloned().ok_or(ErrorCode::UnknownTopicOrPartition)
    }

    fn may_lead(&self, partition: &PartitionRecord, id: i32) -> bool {
        let Some(at) = partition.replicas.iter().position(|it| *it == id) else { return false };
        let broker = &self.brokers[&id];
        broker.is_active()
            && partition
                .directories
                .get(at)
                .is_none_or(|it| *it == UNASSIGNED || broker.record.log_dirs.contains(it))
    }

    /// Keeps the leader if it may lead, and otherwise elects one that has all committed records.
    fn elect(&self, new: &mut PartitionRecord) {
        let all = [new.leader].into_iter().chain(new.replicas.clone());
        let mut candidates = all.filter(|id| self.may_lead(new, *id));
        let is_unclean =
            new.isr.is_empty() && new.eligible_leader_replicas.as_ref().is_none_or(Vec::is_empty);
        let elected = candidates.find(|id| match new.isr[..] {
            // After an unclean election even a damaged replica can be the only one left.
            [] if is_unclean && new.last_known_elr == Some(vec![*id]) => true,
            [] if is_unclean => has(&new.last_known_elr, id) && self.damaged != Some(*id),
            [] => has(&new.eligible_leader_replicas, id),
            _ => new.isr.contains(id),
        });
        new.leader = elected.unwrap_or(NO_LEADER);
        if new.isr.is_empty() && elected.is_some() {
            new.isr = vec![new.leader];
            new.leader_recovery_state |= i8::from(is_unclean);
        }
    }

    /// Changes a partition to `new`, updates its ELR and leader, and writes the record. `unclean`
    /// is a broker that may have lost records, and is therefore left out of the ELR.
    fn change(&mut self, mut new: PartitionRecord, unclean: Option<i32>) -> PartitionRecord {
        let old = self.partition(new.topic_id, new.partition_id).expect("it exists");
        complete_reassignment(&mut new);
        let configs = &self.topics[&new.topic_id].configs;
        let own = configs.iter().rfind(|it| it.name == "min.insync.replicas");
        let min_isr = own.and_then(|it| it.value.as_ref()?.parse().ok()).unwrap_or(MIN_ISR);
        let update_elr = |new: &mut PartitionRecord| {
            let is_kept = self.is_modern && new.isr.len() < min_isr;
            let outside =
                new.replicas.iter().copied().filter(|id| is_kept && !new.isr.contains(id));
            let was_eligible =
                |id: &i32| old.isr.contains(id) || has(&old.eligible_leader_replicas, id);
            let known = outside.filter(|id| was_eligible(id) || has(&old.last_known_elr, id));
            let (elr, last): (Vec<_>, _) =
                known.partition(|id| was_eligible(id) && unclean != Some(*id));
            [new.eligible_leader_replicas, new.last_known_elr] =
                [elr, last].map(|it| (!it.is_empty()).then_some(it));
        };
        update_elr(&mut new);
        self.elect(&mut new);
        update_elr(&mut new);
        if new.isr.is_empty() && !self.is_modern {
            new.isr = old.isr.clone();
        }
        if new == old {
            return new;
        }
        let has_shrunk = old.isr.iter().any(|id| !new.isr.contains(id));
        let is_new_epoch = new.leader != old.leader
            || new.replicas.len() < old.replicas.len()
            || has_shrunk && self.metadata_version < VERSION_KEEPING_EPOCHS;
        new.leader_epoch += i32::from(is_new_epoch);
        new.partition_epoch += 1;
        if ![NO_LEADER, new.leader].contains(&old.leader) {
            self.broker(old.leader).deposed_offset = self.next_offset();
            self.broker(old.leader).informed = None;
        }
        self.write_change(&old, &new);
        new
    }

    fn write_change(&mut self, old: &PartitionRecord, new: &PartitionRecord) {
        self.write(PartitionChangeRecord {
            partition_id: new.partition_id,
            topic_id: new.topic_id,
            isr: if_changed(&old.isr, &new.isr),
            leader: if new.leader_epoch > old.leader_epoch { new.leader } else { LEADER_KEEP },
            replicas: if_changed(&old.replicas, &new.replicas),
            removing_replicas: if_changed(&old.removing_replicas, &new.removing_replicas),
            adding_replicas: if_changed(&old.adding_replicas, &new.adding_replicas),
            leader_recovery_state: if_changed(
                &old.leader_recovery_state,
                &new.leader_recovery_state,
            )
            .unwrap_or(-1),
            eligible_leader_replicas: if_changed(
                &old.eligible_leader_replicas,
                &new.eligible_leader_replicas,
            )
            .map(Option::unwrap_or_default),
            last_known_elr: if_changed(&old.last_known_elr, &new.last_known_elr)
                .map(Option::unwrap_or_default),
            directories: if_changed(&old.directories, &new.directories),
        });
        tracing::info!("{}", self.describe(new));
        let topic = self.topics.get_mut(&new.topic_id).expect("it exists");
        topic.partitions[new.partition_id as usize] = new.clone();
    }

    /// A partition's state in one line.
    pub fn describe(&self, partition: &PartitionRecord) -> String {
        let PartitionRecord { partition_id, leader, leader_epoch, replicas, isr, .. } = partition;
        let name = &self.topics[&partition.topic_id].name;
        let elr = partition.eligible_leader_replicas.as_deref().unwrap_or_default();
        format!(
            "{name}-{partition_id} (leader {leader}, epoch {leader_epoch}, replicas {replicas:?}, \
             ISR {isr:?}, ELR {elr:?})"
        )
    }

    fn select(&self, mut wanted: impl FnMut(&PartitionRecord) -> bool) -> Vec<PartitionRecord> {
        self.partitions().filter(|it| wanted(it)).cloned().collect()
    }

    pub(super) fn remove_from_isrs(&mut self, id: i32, is_clean: bool) {
        for mut partition in
            self.select(|it| it.isr.contains(&id) || has(&it.eligible_leader_replicas, &id))
        {
            partition.isr.retain(|member| *member != id);
            self.change(partition, (!is_clean).then_some(id));
        }
    }

    /// Takes a broker out of each ISR, as when it is fenced for a moment.
    pub fn expel(&mut self, id: i32) {
        self.remove_from_isrs(id, true);
    }

    pub fn elect_where_leaderless(&mut self) {
        for partition in self.select(|it| it.leader == NO_LEADER) {
            self.change(partition, None);
        }
    }

    /// Moves the leadership of about half of the partitions to a random member of their ISR.
    pub fn move_leaders(&mut self) {
        for partition in self.select(|it| it.isr.len() > 1 && sim::random().percent(50)) {
            let leader = self.random.pick(&partition.isr);
            self.change(PartitionRecord { leader, ..partition }, None);
        }
    }

    /// Makes `leader` the leader of each partition of `topic` whose ISR contains it.
    pub fn move_leaders_to(&mut self, topic: Uuid, leader: i32) {
        for partition in self.select(|it| it.topic_id == topic && it.isr.contains(&leader)) {
            self.change(PartitionRecord { leader, ..partition }, None);
        }
    }

    /// Elects out-of-sync replicas as leaders for some partitions of non-internal topics. The
    /// candidate is `leader`, or else a random replica.
    pub fn elect_uncleanly(&mut self, leader: Option<i32>) {
        for old in self.select(|it| !self.topics[&it.topic_id].name.starts_with("__")) {
            let leader = leader.unwrap_or_else(|| self.random.pick(&old.replicas));
            if !old.isr.contains(&leader) && self.may_lead(&old, leader) {
                let new = PartitionRecord {
                    leader,
                    isr: vec![leader],
                    leader_recovery_state: RECOVERING,
                    leader_epoch: old.leader_epoch + 1,
                    partition_epoch: old.partition_epoch + 1,
                    eligible_leader_replicas: None,
                    last_known_elr: None,
                    ..old.clone()
                };
                self.write_change(&old, &new);
            }
        }
    }

    /// For some partitions, starts moving one replica to a broker that is not yet a replica.
    pub fn reassign(&mut self) {
        for mut partition in self.select(|_| sim::random().percent(40)) {
            let mut brokers = self.brokers.iter();
            let Some((&id, spare)) = brokers.find(|(id, _)| !partition.replicas.contains(id))
            else {
                continue;
            };
            partition.removing_replicas = vec![self.random.pick(&partition.replicas)];
            partition.adding_replicas = vec![id];
            partition.replicas.push(id);
            partition.directories.extend(first_directory(&spare.record.log_dirs));
            self.change(partition, None);
        }
    }

    pub(super) fn alter_partition(
        &mut self,
        request: AlterPartitionRequest,
    ) -> Result<AlterPartitionResponse, ErrorCode> {
        self.check_epoch(request.broker_id, request.broker_epoch)?;
        let topics = request.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|proposal| {
                let result = self.alter_isr(request.broker_id, topic.topic_id, proposal);
                let result = result.unwrap_or_else(|error_code| PartitionResult {
                    error_code,
                    ..Default::default()
                });
                tracing::debug!(%topic.topic_id, ?proposal, %result.error_code);
                PartitionResult { partition_index: proposal.partition_index, ..result }
            });
            TopicResult { topic_id: topic.topic_id, partitions: partitions.collect() }
        });
        Ok(AlterPartitionResponse { topics: topics.collect(), ..Default::default() })
    }

    fn alter_isr(
        &mut self,
        sender: i32,
        topic: Uuid,
        proposal: &PartitionProposal,
    ) -> Result<PartitionResult, ErrorCode> {
        let old = self.partition(topic, proposal.partition_index)?;
        if proposal.leader_epoch < old.leader_epoch {
            return Err(ErrorCode::FencedLeaderEpoch);
        }
        if proposal.partition_epoch < old.partition_epoch {
            return Err(ErrorCode::InvalidUpdateVersion);
        }
        let with_epochs =
            proposal.new_isr_with_epochs.iter().map(|it| (it.broker_id, it.broker_epoch));
        let mut members = with_epochs.chain(proposal.new_isr.iter().map(|id| (*id, -1)));
        let isr: Vec<_> = members.clone().map(|(id, _)| id).collect();
        let leader_recovery_state = proposal.leader_recovery_state;
        let is_valid = (sender, proposal.leader_epoch, proposal.partition_epoch)
            == (old.leader, old.leader_epoch, old.partition_epoch)
            && isr.contains(&sender)
            && old.replicas.iter().filter(|id| isr.contains(id)).count() == isr.len()
            && leader_recovery_state != RECOVERING;
        assert!(is_valid, "protocol: broker {sender} sends {proposal:?} for {old:?}");
        if !members.all(|(id, epoch)| {
            self.brokers[&id].is_active() && (epoch == -1 || self.check_epoch(id, epoch).is_ok())
        }) {
            return Err(ErrorCode::IneligibleReplica);
        }
        let PartitionRecord { leader: leader_id, leader_epoch, isr, partition_epoch, .. } =
            self.change(PartitionRecord { isr, leader_recovery_state, ..old }, None);
        if leader_id != sender {
            return Err(ErrorCode::NewLeaderElected);
        }
        Ok(PartitionResult { leader_id, leader_epoch, isr, partition_epoch, ..Default::default() })
    }

    pub(super) fn assign_directories(
        &mut self,
        request: AssignReplicasToDirsRequest,
    ) -> Result<AssignReplicasToDirsResponse, ErrorCode> {
        assert!(self.metadata_version >= VERSION_OF_DIRECTORIES, "protocol: no directories yet");
        self.check_epoch(request.broker_id, request.broker_epoch)?;
        let directories = request.directories.iter().map(|directory| {
            let topics = directory.topics.iter().map(|topic| {
                let partitions =
                    topic.partitions.iter().map(|&assign::Partition { partition_index }| {
                        let found = self.partition(topic.topic_id, partition_index);
                        let result =
                            found.and_then(|it| self.assign(it, request.broker_id, directory.id));
                        assign::PartitionResult {
                            partition_index,
                            error_code: result.err().unwrap_or(ErrorCode::None),
                        }
                    });
                assign::TopicResult { topic_id: topic.topic_id, partitions: partitions.collect() }
            });
            assign::DirectoryResult { id: directory.id, topics: topics.collect() }
        });
        Ok(AssignReplicasToDirsResponse {
            directories: directories.collect(),
            ..Default::default()
        })
    }

    fn assign(
        &mut self,
        mut partition: PartitionRecord,
        id: i32,
        directory: Uuid,
    ) -> Result<(), ErrorCode> {
        let at = partition.replicas.iter().position(|it| *it == id);
        let at = at.ok_or(ErrorCode::NotLeaderOrFollower)?;
        let old = partition.clone();
        partition.directories[at] = directory;
        if old.leader == NO_LEADER && old.directories[at] != directory {
            // No leader is elected: Kafka's election in this request still sees the old directory.
            partition.partition_epoch += 1;
            self.write_change(&old, &partition);
            return Ok(());
        }
        if !self.brokers[&id].record.log_dirs.contains(&directory) {
            partition.isr.retain(|member| *member != id);
        }
        self.change(partition, None);
        Ok(())
    }
}
