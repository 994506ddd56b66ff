//! Builds the records of classic groups and offsets, estimates sizes, and finds a record's group.

pub use ringlog_wire::records::group::{
    GroupMetadataKey, GroupMetadataValue, GroupRecord, MemberMetadata, OffsetCommitKey,
    OffsetCommitValue, TopicPartition,
};

use super::assignor::Partitions;

/// The most bytes that a record needs besides its key and value: lengths, attributes and deltas.
const RECORD_OVERHEAD: usize = 32;
/// The size of a batch header in bytes.
pub(crate) const BATCH_OVERHEAD: usize = 61;

/// The record of a committed offset, or its tombstone if `value` is `None`.
pub(crate) fn offset(
    group: &str,
    topic: &str,
    partition: i32,
    value: Option<OffsetCommitValue>,
) -> GroupRecord {
    let key = OffsetCommitKey { group: group.to_owned(), topic: topic.to_owned(), partition };
    GroupRecord::OffsetCommit { key, value }
}

/// A record without effect, also in Apache Kafka: the tombstone of an offset that nobody can
/// commit, because no topic has an empty name. All have one key, so compaction removes them.
pub(crate) fn no_op() -> GroupRecord {
    offset("ringlog-no-op", "", 0, None)
}

/// The record of a classic group, or its tombstone if `value` is `None`.
pub(crate) fn group(group: &str, value: Option<GroupMetadataValue>) -> GroupRecord {
    GroupRecord::GroupMetadata { key: GroupMetadataKey { group: group.to_owned() }, value }
}

/// An assignment in the form that records have.
pub(crate) fn stored_partitions(partitions: &Partitions) -> Vec<TopicPartition> {
    let topics = partitions.iter().map(|(id, indexes)| TopicPartition {
        topic_id: *id,
        partitions: indexes.iter().copied().collect(),
    });
    topics.collect()
}

/// The assignment that a record has.
pub(crate) fn read_partitions(topics: &[TopicPartition]) -> Partitions {
    topics.iter().map(|it| (it.topic_id, it.partitions.iter().copied().collect())).collect()
}

/// An upper bound on the bytes that a record takes in a batch.
pub(crate) fn bytes(record: &GroupRecord) -> usize {
    let mut key = Vec::new();
    let mut value = Vec::new();
    record.encode(&mut key, &mut value);
    key.len() + value.len() + RECORD_OVERHEAD
}

/// An upper bound on the size of a batch with these records, in bytes.
pub(crate) fn batch_bytes(records: &[GroupRecord]) -> usize {
    records.iter().map(bytes).sum::<usize>() + BATCH_OVERHEAD
}

/// True when the records fit into one batch of at most `max` bytes.
pub(crate) fn fit(records: &[GroupRecord], max: usize) -> bool {
    batch_bytes(records) <= max
}

/// The kinds of group whose assignments the coordinator computes. Error messages contain the names
/// of the variants.
#[derive(Clone, Copy, Debug)]
pub(super) enum ModernGroupKind {
    Consumer,
    Share,
    Streams,
}

impl ModernGroupKind {
    /// Kafka's name for the group type.
    pub fn name(self) -> &'static str {
        match self {
            ModernGroupKind::Consumer => "consumer",
            ModernGroupKind::Share => "share",
            ModernGroupKind::Streams => "streams",
        }
    }
}

/// The kind and the id of the group that a record belongs to, and whether the record has a value.
pub(super) fn group_of(record: &GroupRecord) -> Option<(ModernGroupKind, &str, bool)> {
    macro_rules! by_kind {
        ($($kind:ident: $($record:ident),+;)+) => {
            match record {
                $($(GroupRecord::$record { key, value } => {
                    Some((ModernGroupKind::$kind, key.group_id.as_str(), value.is_some()))
                })+)+
                _ => None,
            }
        };
    }
    by_kind! {
        Consumer: ConsumerGroupMetadata, ConsumerGroupMemberMetadata,
            ConsumerGroupTargetAssignmentMetadata, ConsumerGroupTargetAssignmentMember,
            ConsumerGroupCurrentMemberAssignment, ConsumerGroupPartitionMetadata,
            ConsumerGroupRegularExpression;
        Share: ShareGroupMetadata, ShareGroupMemberMetadata,
            ShareGroupTargetAssignmentMetadata, ShareGroupTargetAssignmentMember,
            ShareGroupCurrentMemberAssignment, ShareGroupStatePartitionMetadata;
        Streams: StreamsGroupMetadata, StreamsGroupMemberMetadata,
            StreamsGroupTargetAssignmentMetadata, StreamsGroupTargetAssignmentMember,
            StreamsGroupCurrentMemberAssignment, StreamsGroupTopology;
    }
}
