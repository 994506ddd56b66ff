//! A member of a consumer group.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_wire::Uuid;
use ringlog_wire::api::consumer_group_heartbeat::{EPOCH_LEAVE, EPOCH_LEAVE_STATIC};
use ringlog_wire::records::group::{
    ClassicMemberMetadata, ConsumerGroupCurrentMemberAssignmentValue,
    ConsumerGroupMemberMetadataValue, TopicPartitions,
};

use crate::group::membership::{GroupMember, ReconciliationProgress};

/// For each topic and partition, the member epoch at which the partition was assigned.
pub type Epochs = BTreeMap<Uuid, BTreeMap<i32, i32>>;

/// A member's reconciliation state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberState {
    /// The member has all partitions that the target of its epoch assigns to it.
    Stable,
    /// The member must revoke partitions before it can move to the target epoch.
    UnrevokedPartitions,
    /// The member is at the target epoch, and waits for partitions that other members still own.
    UnreleasedPartitions,
    /// A state that a later Kafka version wrote to the log.
    Unknown,
}

impl MemberState {
    /// The number that represents the state in Kafka's records.
    pub const fn number(self) -> i8 {
        match self {
            MemberState::Stable => 0,
            MemberState::UnrevokedPartitions => 1,
            MemberState::UnreleasedPartitions => 2,
            MemberState::Unknown => 127,
        }
    }

    /// The state that `number` represents. An unknown number gives [`MemberState::Unknown`].
    pub const fn of_number(number: i8) -> MemberState {
        match number {
            0 => MemberState::Stable,
            1 => MemberState::UnrevokedPartitions,
            2 => MemberState::UnreleasedPartitions,
            _ => MemberState::Unknown,
        }
    }
}

/// A member's metadata and current assignment, as stored in the log.
#[derive(Clone, Debug, PartialEq)]
pub struct ConsumerGroupMember {
    /// The member id.
    pub id: String,
    /// The member epoch, or [`EPOCH_LEAVE_STATIC`] for a static member that left temporarily.
    pub epoch: i32,
    /// The previous member epoch. A heartbeat with this epoch is accepted too, because the response
    /// with the new epoch may have been lost.
    pub previous_epoch: i32,
    /// How far the member has reconciled with its target assignment.
    pub state: MemberState,
    /// A static member's instance id.
    pub instance_id: Option<String>,
    /// The member's rack.
    pub rack_id: Option<String>,
    /// Milliseconds that the member may take to revoke partitions, or -1 if not yet reported.
    pub rebalance_timeout_ms: i32,
    /// The client id of the member's last heartbeat.
    pub client_id: String,
    /// The address of the member's last heartbeat, as Java prints it: "/127.0.0.1".
    pub client_host: String,
    /// The topics that the member subscribes to by name.
    pub topics: BTreeSet<String>,
    /// The regular expression that the member subscribes to. `None` and "" both mean none.
    pub regex: Option<String>,
    /// The server-side assignor that the member prefers.
    pub assignor: Option<String>,
    /// The partitions assigned to the member.
    pub assigned: Epochs,
    /// The partitions pending revocation.
    pub revoking: Epochs,
    /// The join metadata of a classic-protocol member.
    pub classic: Option<ClassicMemberMetadata>,
}

impl GroupMember for ConsumerGroupMember {
    fn new(id: &str) -> ConsumerGroupMember {
        ConsumerGroupMember {
            id: id.to_string(),
            epoch: 0,
            previous_epoch: -1,
            state: MemberState::Stable,
            instance_id: None,
            rack_id: None,
            rebalance_timeout_ms: -1,
            client_id: String::new(),
            client_host: String::new(),
            topics: BTreeSet::new(),
            regex: Some(String::new()),
            assignor: None,
            assigned: Epochs::new(),
            revoking: Epochs::new(),
            classic: None,
        }
    }

    fn is_classic(&self) -> bool {
        self.classic.is_some()
    }

    fn regex(&self) -> Option<&str> {
        self.regex.as_deref().filter(|regex| !regex.is_empty())
    }

    fn progress(&self) -> ReconciliationProgress {
        let must_revoke = self.state == MemberState::UnrevokedPartitions;
        ReconciliationProgress {
            epoch: self.epoch,
            previous_epoch: self.previous_epoch,
            is_stable: self.state == MemberState::Stable,
            revoke_within_ms: must_revoke.then_some(self.rebalance_timeout_ms),
        }
    }

    fn bytes(&self, id: &str) -> usize {
        // The member id is copied into several tables. The owner index shares a single copy.
        let id = id.len() + ENTRY_BYTES;
        let partitions = pairs(&self.assigned).chain(pairs(&self.revoking)).count();
        let optional = [&self.instance_id, &self.rack_id, &self.regex, &self.assignor];
        let classic = self.classic.iter().flat_map(|classic| &classic.supported_protocols);
        let protocols: usize = classic.map(|p| p.name.len() + p.metadata.len() + ENTRY_BYTES).sum();
        let client = self.client_id.len() + self.client_host.len();
        8 * id
            + partitions * PARTITION_BYTES
            + 2 * texts(&self.topics)
            + 2 * texts(optional.into_iter().flatten())
            + protocols
            + client
    }
}

impl ConsumerGroupMember {
    /// Whether this is a static member that has left temporarily.
    pub fn is_away(&self) -> bool {
        self.epoch == EPOCH_LEAVE_STATIC
    }

    /// The size in bytes of the member's classic-protocol metadata.
    pub fn classic_bytes(&self) -> usize {
        let said = self.classic.iter().flat_map(|classic| &classic.supported_protocols);
        said.map(|protocol| protocol.name.len() + protocol.metadata.len()).sum()
    }

    /// Moves the member to `epoch`, and remembers the previous epoch.
    pub fn enter_epoch(&mut self, epoch: i32) {
        self.previous_epoch = self.epoch;
        self.epoch = epoch;
    }

    /// The epoch at which the partition was assigned to the member, if the member still holds it.
    pub fn held_since(&self, topic: Uuid, partition: i32) -> Option<i32> {
        let of = |epochs: &Epochs| epochs.get(&topic).and_then(|of| of.get(&partition)).copied();
        of(&self.assigned).or_else(|| of(&self.revoking))
    }

    /// Applies a member metadata record.
    pub fn apply_metadata(&mut self, value: &ConsumerGroupMemberMetadataValue) {
        self.instance_id = value.instance_id.clone();
        self.rack_id = value.rack_id.clone();
        self.client_id = value.client_id.clone();
        self.client_host = value.client_host.clone();
        self.topics = value.subscribed_topic_names.iter().cloned().collect();
        self.regex = value.subscribed_topic_regex.clone();
        self.rebalance_timeout_ms = value.rebalance_timeout_ms;
        self.assignor = value.server_assignor.clone();
        self.classic = value.classic_member_metadata.clone();
    }

    /// Applies a current assignment record.
    pub fn apply_assignment(&mut self, value: &ConsumerGroupCurrentMemberAssignmentValue) {
        self.epoch = value.member_epoch;
        self.previous_epoch = value.previous_member_epoch;
        self.state = MemberState::of_number(value.state);
        self.assigned = epochs(&value.assigned_partitions, value.member_epoch);
        self.revoking = epochs(&value.partitions_pending_revocation, value.member_epoch);
    }

    /// Applies the tombstone of the member's current assignment record.
    pub fn clear_assignment(&mut self) {
        self.epoch = EPOCH_LEAVE;
        self.previous_epoch = EPOCH_LEAVE;
        self.assigned.clear();
        self.revoking.clear();
    }

    /// The value of the member's metadata record.
    pub fn metadata_value(&self) -> ConsumerGroupMemberMetadataValue {
        ConsumerGroupMemberMetadataValue {
            instance_id: self.instance_id.clone(),
            rack_id: self.rack_id.clone(),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            subscribed_topic_names: self.topics.iter().cloned().collect(),
            subscribed_topic_regex: self.regex.clone(),
            rebalance_timeout_ms: self.rebalance_timeout_ms,
            server_assignor: self.assignor.clone(),
            classic_member_metadata: self.classic.clone(),
        }
    }

    /// The value of the member's current assignment record.
    pub fn assignment_value(&self) -> ConsumerGroupCurrentMemberAssignmentValue {
        ConsumerGroupCurrentMemberAssignmentValue {
            member_epoch: self.epoch,
            previous_member_epoch: self.previous_epoch,
            state: self.state.number(),
            assigned_partitions: topic_partitions(&self.assigned),
            partitions_pending_revocation: topic_partitions(&self.revoking),
        }
    }
}

/// Reads the assignment epochs of a record. Records of older Kafka versions have none, so the
/// member epoch is used instead.
fn epochs(topics: &[TopicPartitions], member_epoch: i32) -> Epochs {
    let mut all = Epochs::new();
    for topic in topics {
        let given = topic.assignment_epochs.as_deref().unwrap_or_default();
        let has_epochs = given.len() == topic.partitions.len();
        let of_topic = all.entry(topic.topic_id).or_default();
        for (index, &partition) in topic.partitions.iter().enumerate() {
            let epoch = if has_epochs { given[index] } else { member_epoch.max(0) };
            of_topic.insert(partition, epoch);
        }
    }
    all
}

fn topic_partitions(epochs: &Epochs) -> Vec<TopicPartitions> {
    let of_topic = |(topic, of): (&Uuid, &BTreeMap<i32, i32>)| TopicPartitions {
        topic_id: *topic,
        partitions: of.keys().copied().collect(),
        assignment_epochs: Some(of.values().copied().collect()),
    };
    epochs.iter().map(of_topic).collect()
}

/// The memory overhead in bytes of a map entry or a string, excluding its contents.
pub const ENTRY_BYTES: usize = 64;

/// The memory in bytes of one assigned partition: its epoch and its entry in the owner index.
const PARTITION_BYTES: usize = 64;

/// The approximate memory use of these strings, in bytes.
pub fn texts<'a>(texts: impl IntoIterator<Item = &'a String>) -> usize {
    texts.into_iter().map(|text| text.len() + ENTRY_BYTES).sum()
}

/// The topic and the index of each partition.
pub fn pairs(epochs: &Epochs) -> impl Iterator<Item = (Uuid, i32)> + '_ {
    epochs.iter().flat_map(|(topic, of)| of.keys().map(|&partition| (*topic, partition)))
}
