//! One group of an OffsetFetch (rules 40, 73 of `wire/PROTOCOL.md`).

use ringlog_wire::api::offset_fetch::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics, OffsetFetchResponseGroup,
    OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};
use ringlog_wire::{ErrorCode, Uuid};

use super::GroupCoordinator;
use super::offsets::CommittedOffset;
use crate::{RESPONSE_BYTES_MAX, TopicsView};

/// From this OffsetFetch version on, topics are identified by id.
const VERSION_TOPIC_IDS: i16 = 10;
/// The bytes by which the metadata in a response may exceed all that its group has stored.
const REPEATED_BYTES_MAX: usize = 1 << 20;

/// The response for a partition without a committed offset, or with an error.
fn nothing(partition_index: i32, error_code: ErrorCode) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        partition_index,
        committed_offset: -1,
        committed_leader_epoch: -1,
        metadata: Some(String::new()),
        error_code,
    }
}

fn something(partition_index: i32, committed: &CommittedOffset) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        partition_index,
        committed_offset: committed.offset,
        committed_leader_epoch: committed.leader_epoch,
        metadata: Some(committed.metadata.to_string()),
        error_code: ErrorCode::None,
    }
}

fn partition_bytes(told: &OffsetFetchResponsePartitions) -> usize {
    size_of_val(told) + told.metadata.as_ref().map_or(0, String::len)
}

/// Whether an offset's topic was deleted; `current_id` is the id of the topic that has the name
/// now. Such an offset stays until it expires if the coordinator missed the deletion: it was
/// loading, or the process died before the tombstones were written.
pub(super) fn is_of_deleted_topic(committed: &CommittedOffset, current_id: Option<Uuid>) -> bool {
    !committed.topic_id.is_zero() && Some(committed.topic_id) != current_id
}

impl GroupCoordinator {
    /// Whether the group is known to commit offsets in transactions.
    pub(crate) fn uses_transactions(&self, group_id: &str) -> bool {
        self.offsets.uses_transactions(group_id)
    }

    pub(super) fn fetch(
        &self,
        version: i16,
        require_stable: bool,
        request: OffsetFetchRequestGroup,
        topics: &dyn TopicsView,
    ) -> OffsetFetchResponseGroup {
        let OffsetFetchRequestGroup { group_id, member_id, member_epoch, topics: asked } = request;
        let group = self.groups.get(group_id.as_str());
        let checked =
            group.map(|group| group.any().check_fetch(member_id.as_deref(), member_epoch));
        // An unknown group has no committed offsets; that is not an error.
        let exists = checked.is_some();
        if let Some(Err(error_code)) = checked {
            return OffsetFetchResponseGroup { group_id, topics: Vec::new(), error_code };
        }
        let by_id = version >= VERSION_TOPIC_IDS;
        let topics = match asked {
            Some(asked) => {
                self.fetch_topics(&group_id, exists, require_stable, by_id, topics, asked)
            }
            None if exists => Some(self.fetch_all(&group_id, require_stable, by_id, topics)),
            None => Some(Vec::new()),
        };
        let Some(topics) = topics else {
            let error_code = ErrorCode::UnknownServerError;
            return OffsetFetchResponseGroup { group_id, topics: Vec::new(), error_code };
        };
        OffsetFetchResponseGroup { group_id, topics, error_code: ErrorCode::None }
    }

    /// The offsets of the requested topics. As in Kafka, unknown topic ids come last. Returns
    /// `None` if the response would exceed one of its limits: a request can repeat a partition
    /// for 4 bytes each time, and every repetition returns the offset's metadata again.
    fn fetch_topics(
        &self,
        group: &str,
        exists: bool,
        require_stable: bool,
        by_id: bool,
        topics: &dyn TopicsView,
        asked: Vec<OffsetFetchRequestTopics>,
    ) -> Option<Vec<OffsetFetchResponseTopics>> {
        let mut told = Vec::with_capacity(asked.len());
        let mut unknown = Vec::new();
        let mut available = RESPONSE_BYTES_MAX;
        let mut metadata_space = self.offsets.bytes_of(group) + REPEATED_BYTES_MAX;
        for OffsetFetchRequestTopics { mut name, mut topic_id, partition_indexes } in asked {
            match by_id.then(|| topics.with_id(topic_id)) {
                Some(Some((known, _))) => known.clone_into(&mut name),
                Some(None) => {
                    let code = ErrorCode::UnknownTopicId;
                    let partitions = partition_indexes.iter().map(|at| nothing(*at, code));
                    let partitions = partitions.collect();
                    unknown.push(OffsetFetchResponseTopics { name, topic_id, partitions });
                    continue;
                }
                None => topic_id = Uuid::ZERO,
            }
            let current_id = topics.named(&name).map(|(id, _)| id);
            let tell = |at: &i32| {
                if require_stable && exists && self.offsets.is_open(group, &name, *at) {
                    return nothing(*at, ErrorCode::UnstableOffsetCommit);
                }
                let found = self.offsets.get(group, &name, *at).filter(|_| exists);
                match found.filter(|committed| !is_of_deleted_topic(committed, current_id)) {
                    Some(committed) => something(*at, committed),
                    None => nothing(*at, ErrorCode::None),
                }
            };
            let mut partitions = Vec::with_capacity(partition_indexes.len());
            for partition in partition_indexes.iter().map(tell) {
                available = available.checked_sub(partition_bytes(&partition))?;
                let metadata = partition.metadata.as_ref().map_or(0, String::len);
                metadata_space = metadata_space.checked_sub(metadata)?;
                partitions.push(partition);
            }
            told.push(OffsetFetchResponseTopics { name, topic_id, partitions });
        }
        told.append(&mut unknown);
        Some(told)
    }

    /// All committed offsets of the group, except those of deleted topics.
    fn fetch_all(
        &self,
        group: &str,
        require_stable: bool,
        by_id: bool,
        topics: &dyn TopicsView,
    ) -> Vec<OffsetFetchResponseTopics> {
        let mut told = Vec::new();
        for (name, partitions) in self.offsets.of_group(group).into_iter().flatten() {
            let current_id = topics.named(name).map(|(id, _)| id);
            let Some(topic_id) = (if by_id { current_id } else { Some(Uuid::ZERO) }) else {
                continue;
            };
            let tell = |(at, committed): (&i32, &CommittedOffset)| {
                if require_stable && self.offsets.is_open(group, name, *at) {
                    return nothing(*at, ErrorCode::UnstableOffsetCommit);
                }
                something(*at, committed)
            };
            let live = partitions.iter().filter(|(_, it)| !is_of_deleted_topic(it, current_id));
            let partitions: Vec<_> = live.map(tell).collect();
            if partitions.is_empty() {
                continue;
            }
            told.push(OffsetFetchResponseTopics { name: name.to_string(), topic_id, partitions });
        }
        told
    }
}
