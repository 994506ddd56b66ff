//! OffsetCommit and TxnOffsetCommit (rules 40, 41, 70 of `wire/PROTOCOL.md`).

use std::collections::HashMap;

use ringlog_wire::api::offset_commit::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
};
use ringlog_wire::api::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition,
    TxnOffsetCommitResponseTopic,
};
use ringlog_wire::{ErrorCode, Uuid};

use super::any::OffsetCommitter;
use super::event::{CommittedOffsets, GroupOutput, GroupResponse, OffsetReset};
use super::kind::Group;
use super::records::{self, GroupRecord, OffsetCommitValue};
use super::{GroupCoordinator, classic};
use crate::memory::AllocationPurpose;
use crate::{RequestTicket, TopicsView};

/// From this OffsetCommit version on, topics are identified by id.
const COMMIT_VERSION_TOPIC_IDS: i16 = 10;
/// From this version on, an unknown group gives GROUP_ID_NOT_FOUND.
const COMMIT_VERSION_GROUP_NOT_FOUND: i16 = 9;
/// From this TxnOffsetCommit version on, topics are identified by id.
const TXN_VERSION_TOPIC_IDS: i16 = 6;

/// The estimated memory of a new offset in bytes, excluding its metadata and 2 copies of the topic
/// name.
const COMMIT_BYTES: usize = 768;
/// The metadata of a known offset may always grow to this many bytes. Some clients store their
/// member id there, and must be able to commit when memory is short.
const FREE_METADATA_BYTES: usize = 64;
/// The estimated memory of a new group with offsets is `GROUP_BYTES` bytes plus `GROUP_COPIES`
/// copies of the group id.
const GROUP_BYTES: usize = 2_048;
const GROUP_COPIES: usize = 6;

/// One partition of an OffsetCommit or TxnOffsetCommit request.
struct PartitionCommit {
    partition: i32,
    offset: i64,
    leader_epoch: i32,
    metadata: Option<String>,
}

/// One topic of an OffsetCommit or TxnOffsetCommit request.
struct TopicCommit {
    name: String,
    id: Uuid,
    /// The topic's id according to the metadata, even if the request gives only the name.
    known_id: Uuid,
    by_id: bool,
    partitions: Vec<PartitionCommit>,
}

/// One topic of a response: name, id, and an error code per partition.
type TopicResult = (String, Uuid, Vec<(i32, ErrorCode)>);

/// The fields of a commit request other than its topics.
struct CommitContext<'a> {
    now_ms: i64,
    group_id: &'a str,
    expire_ms: i64,
    who: OffsetCommitter<'a>,
}

impl GroupCoordinator {
    pub(super) fn commit(
        &mut self,
        now_ms: i64,
        to: RequestTicket,
        version: i16,
        request: OffsetCommitRequest,
        topics: &dyn TopicsView,
        out: &mut GroupOutput,
    ) {
        let by_id = version >= COMMIT_VERSION_TOPIC_IDS;
        let asked = request.topics.into_iter().map(|topic| TopicCommit {
            name: topic.name,
            id: topic.topic_id,
            known_id: Uuid::ZERO,
            by_id,
            partitions: topic
                .partitions
                .into_iter()
                .map(|p| PartitionCommit {
                    partition: p.partition_index,
                    offset: p.committed_offset,
                    leader_epoch: p.committed_leader_epoch,
                    metadata: p.committed_metadata,
                })
                .collect(),
        });
        let retention_ms = request.retention_time_ms;
        let context = CommitContext {
            now_ms,
            group_id: &request.group_id,
            expire_ms: if retention_ms == -1 { -1 } else { now_ms.saturating_add(retention_ms) },
            who: OffsetCommitter {
                member_id: &request.member_id,
                instance_id: request.group_instance_id.as_deref(),
                generation: request.generation_id_or_member_epoch,
                transactional: false,
                version,
            },
        };
        let (responses, resets) = self.commit_topics(&context, asked.collect(), topics, out);
        let tell = |(name, topic_id, partitions): TopicResult| OffsetCommitResponseTopic {
            name,
            topic_id,
            partitions: partitions
                .into_iter()
                .map(|(partition_index, error_code)| OffsetCommitResponsePartition {
                    partition_index,
                    error_code,
                })
                .collect(),
        };
        let topics = responses.into_iter().map(tell).collect();
        let response = OffsetCommitResponse { topics, ..Default::default() };
        out.respond(to, GroupResponse::CommitOffsets(CommittedOffsets { response, resets }));
    }

    pub(super) fn txn_commit(
        &mut self,
        now_ms: i64,
        to: RequestTicket,
        version: i16,
        request: TxnOffsetCommitRequest,
        topics: &dyn TopicsView,
        out: &mut GroupOutput,
    ) {
        let by_id = version >= TXN_VERSION_TOPIC_IDS;
        let asked = request.topics.into_iter().map(|topic| TopicCommit {
            name: topic.name,
            id: topic.topic_id,
            known_id: Uuid::ZERO,
            by_id,
            partitions: topic
                .partitions
                .into_iter()
                .map(|p| PartitionCommit {
                    partition: p.partition_index,
                    offset: p.committed_offset,
                    leader_epoch: p.committed_leader_epoch,
                    metadata: p.committed_metadata,
                })
                .collect(),
        });
        let context = CommitContext {
            now_ms,
            group_id: &request.group_id,
            expire_ms: -1,
            who: OffsetCommitter {
                member_id: &request.member_id,
                instance_id: request.group_instance_id.as_deref(),
                generation: request.generation_id_or_member_epoch,
                transactional: true,
                version,
            },
        };
        out.transactional = Some((request.producer_id, request.producer_epoch));
        let (responses, _) = self.commit_topics(&context, asked.collect(), topics, out);
        if out.records.is_empty() {
            out.transactional = None;
        }
        let tell = |(name, topic_id, partitions): TopicResult| TxnOffsetCommitResponseTopic {
            name,
            topic_id,
            partitions: partitions
                .into_iter()
                .map(|(partition_index, error_code)| TxnOffsetCommitResponsePartition {
                    partition_index,
                    error_code,
                })
                .collect(),
        };
        let topics = responses.into_iter().map(tell).collect();
        let response = TxnOffsetCommitResponse { topics, ..Default::default() };
        out.respond(to, GroupResponse::TxnCommit(response));
    }

    /// Commits the valid partitions. Returns all results, and the commits that were resets. As in
    /// Kafka, topics with an unknown partition come first.
    fn commit_topics(
        &mut self,
        context: &CommitContext,
        mut asked: Vec<TopicCommit>,
        topics: &dyn TopicsView,
        out: &mut GroupOutput,
    ) -> (Vec<TopicResult>, Vec<OffsetReset>) {
        let mut responses = Vec::new();
        if context.who.transactional && context.group_id.is_empty() {
            refuse(&mut responses, asked, ErrorCode::InvalidGroupId);
            return (responses, Vec::new());
        }
        asked.retain_mut(|topic| keep_known(topic, topics, &mut responses));
        if asked.is_empty() {
            return (responses, Vec::new());
        }
        if let Err(error) = self.check_committer(context) {
            refuse(&mut responses, asked, error);
            return (responses, Vec::new());
        }
        self.committed_by(context, out);
        let mut results = Vec::with_capacity(asked.len());
        let available = self.config.batch_bytes_max.saturating_sub(records::BATCH_OVERHEAD);
        let mut added = 0;
        let mut bytes = 0;
        let mut resets = Vec::new();
        for mut topic in asked {
            let partitions = std::mem::take(&mut topic.partitions);
            let mut codes = Vec::with_capacity(partitions.len());
            for partition in partitions {
                let at = partition.partition;
                if bytes > available {
                    // Stop building records once the batch is full, however long the request is.
                    codes.push((at, ErrorCode::UnknownServerError));
                    continue;
                }
                let reset = self.as_reset(context, &topic.name, &partition);
                let made = self.make_commit(context, &topic, partition, &mut added);
                if made.is_ok() {
                    resets.extend(reset);
                }
                codes.push((at, made.as_ref().err().copied().unwrap_or(ErrorCode::None)));
                bytes += made.as_ref().map_or(0, records::bytes);
                out.records.extend(made.ok());
            }
            results.push((topic.name, topic.id, codes));
        }
        if bytes > available {
            // Fail as Kafka does when its log rejects the batch.
            out.records.clear();
            resets.clear();
            let codes = results.iter_mut().flat_map(|(_, _, codes)| codes);
            for (_, code) in codes {
                *code = ErrorCode::UnknownServerError;
            }
        }
        let made = std::mem::take(&mut out.records);
        self.decide(made, out);
        merge(&mut responses, results);
        (responses, resets)
    }

    /// Describes a commit that changes an offset from outside the group. A tool's reset does that,
    /// and so does a consumer that assigns its own partitions.
    fn as_reset(
        &self,
        context: &CommitContext,
        topic: &str,
        asked: &PartitionCommit,
    ) -> Option<OffsetReset> {
        if context.who.generation >= 0 || context.who.transactional {
            return None;
        }
        let (partition, new) = (asked.partition, asked.offset);
        let old = self.offsets.get(context.group_id, topic, partition).map(|old| old.offset);
        (old != Some(new)).then(|| OffsetReset { topic: topic.into(), partition, old, new })
    }

    fn check_committer(&self, context: &CommitContext) -> Result<(), ErrorCode> {
        let Some(group) = self.groups.get(context.group_id) else {
            // A client that is not a member may commit to a group that only stores offsets.
            return match context.who {
                OffsetCommitter { generation: ..0, .. } => Ok(()),
                OffsetCommitter { transactional: false, version, .. }
                    if version >= COMMIT_VERSION_GROUP_NOT_FOUND =>
                {
                    Err(ErrorCode::GroupIdNotFound)
                }
                _ => Err(ErrorCode::IllegalGeneration),
            };
        };
        group.any().check_commit(context.who).map_err(|error| error_for_client(context.who, error))
    }

    fn committed_by(&mut self, context: &CommitContext, out: &mut GroupOutput) {
        if context.who.transactional {
            return;
        }
        let GroupCoordinator { config, timers, groups, .. } = self;
        if let Some(Group::Classic(group)) = groups.get(context.group_id) {
            let mut classic_context =
                classic::ClassicContext { now_ms: context.now_ms, config, timers, out };
            group.committed(&mut classic_context, context.who.member_id);
        }
    }

    /// Builds the record for one partition's commit. `added` counts the bytes that the request
    /// adds, which must fit into the memory.
    fn make_commit(
        &self,
        context: &CommitContext,
        topic: &TopicCommit,
        asked: PartitionCommit,
        added: &mut usize,
    ) -> Result<GroupRecord, ErrorCode> {
        let metadata = asked.metadata.unwrap_or_default();
        let max = self.config.offset_metadata_max;
        if metadata.len() > max && metadata.encode_utf16().count() > max {
            return Err(ErrorCode::OffsetMetadataTooLarge);
        }
        if let Some(group) = self.groups.get(context.group_id) {
            let checked = group.any().check_commit_of(
                context.who,
                &topic.name,
                topic.known_id,
                asked.partition,
            );
            checked.map_err(|error| error_for_client(context.who, error))?;
        }
        // Store the id even for a commit by name, to tell this topic from a later one of that name.
        let topic_id = topic.known_id;
        let topic = topic.name.as_str();
        let before = self.offsets.get(context.group_id, topic, asked.partition);
        let bytes = match before.filter(|_| !context.who.transactional) {
            Some(_) if metadata.len() <= FREE_METADATA_BYTES => 0,
            Some(before) => metadata.len().saturating_sub(before.metadata.len()),
            None => {
                let group = if *added == 0 {
                    GROUP_BYTES + GROUP_COPIES * context.group_id.len()
                } else {
                    0
                };
                group + COMMIT_BYTES + 2 * topic.len() + metadata.len()
            }
        };
        if bytes > 0 {
            let claim = if self.groups.contains_key(context.group_id) {
                AllocationPurpose::Existing(self.offsets.bytes_of(context.group_id))
            } else {
                AllocationPurpose::New
            };
            if !self.meter.admit(context.group_id, claim, *added + bytes) {
                return Err(ErrorCode::CoordinatorNotAvailable);
            }
            *added += bytes;
        }
        let value = OffsetCommitValue {
            offset: asked.offset,
            leader_epoch: asked.leader_epoch,
            metadata,
            commit_timestamp: context.now_ms,
            expire_timestamp: context.expire_ms,
            topic_id,
        };
        Ok(records::offset(context.group_id, topic, asked.partition, Some(value)))
    }
}

/// Maps a member-epoch error to the generation error that older transactional clients expect.
fn error_for_client(who: OffsetCommitter, error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::StaleMemberEpoch if who.transactional && who.version < TXN_VERSION_TOPIC_IDS => {
            ErrorCode::IllegalGeneration
        }
        error => error,
    }
}

fn refuse(responses: &mut Vec<TopicResult>, asked: Vec<TopicCommit>, error: ErrorCode) {
    let refused = asked.into_iter().map(|topic| {
        let codes = topic.partitions.iter().map(|asked| (asked.partition, error));
        (topic.name, topic.id, codes.collect())
    });
    merge(responses, refused.collect());
}

/// Appends `results` to the refusals in `responses`, keeping each topic's partitions together.
fn merge(responses: &mut Vec<TopicResult>, results: Vec<TopicResult>) {
    let refused = responses.iter().enumerate();
    let refused: HashMap<(String, Uuid), usize> =
        refused.map(|(place, (name, id, _))| ((name.clone(), *id), place)).collect();
    for (name, id, codes) in results {
        let key = (name, id);
        match refused.get(&key) {
            Some(place) => responses[*place].2.extend(codes),
            None => responses.push((key.0, key.1, codes)),
        }
    }
}

/// Looks up a topic and keeps only its existing partitions. The other partitions get an error in
/// `responses`. Returns false if no partition remains.
fn keep_known(
    topic: &mut TopicCommit,
    topics: &dyn TopicsView,
    responses: &mut Vec<TopicResult>,
) -> bool {
    let (count, unknown) = if topic.by_id {
        match topics.with_id(topic.id) {
            Some((name, count)) => {
                name.clone_into(&mut topic.name);
                topic.known_id = topic.id;
                (count, ErrorCode::UnknownTopicOrPartition)
            }
            None => (0, ErrorCode::UnknownTopicId),
        }
    } else {
        topic.id = Uuid::ZERO;
        let (known_id, count) = topics.named(&topic.name).unwrap_or((Uuid::ZERO, 0));
        topic.known_id = known_id;
        (count, ErrorCode::UnknownTopicOrPartition)
    };
    let mut codes = Vec::new();
    topic.partitions.retain(|asked| {
        let known = (0..count).contains(&asked.partition);
        if !known {
            codes.push((asked.partition, unknown));
        }
        known
    });
    if !codes.is_empty() {
        responses.push((topic.name.clone(), topic.id, codes));
    }
    !topic.partitions.is_empty()
}
