//! ShareFetch · key 78 · v1–2, and ShareAcknowledge · key 79 · v1–2 (KIP-932).  v2: renewal of
//! locks (KIP-1222), and a strict limit on the number of records (KIP-1206).
//!
//! A ShareAcknowledge is a ShareFetch that fetches nothing. This file parses both and encodes their
//! replies; `node::shares` does the work.

use std::collections::BTreeMap;

use ringlog_coordinators::share::partition::{
    AcknowledgeType, Acknowledgement, AcquiredOffsets, FetchDemand, Refusal,
};
use ringlog_ids::ShardId;
use ringlog_metadata::TopicPartition;
use ringlog_metadata::access::{AclOperation, Resource};
use ringlog_partition::topics::PartitionLocation;
use ringlog_shard::buf::Slice;
use ringlog_wire::api::leader::{LeaderIdAndEpoch, NodeEndpoint};
use ringlog_wire::api::share_acknowledge::{
    self, AcknowledgeTopic, AcknowledgementBatch, SESSION_CLOSE, SESSION_OPEN,
    ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareAcknowledgeTopicResponse,
};
use ringlog_wire::api::share_fetch::{
    self, AcquiredRecords, PartitionResult, ResponseWriter, ShareFetchRequest, ShareFetchResponse,
};
use ringlog_wire::message::Message;
use ringlog_wire::{ErrorCode, frame, header};

use super::{
    EncodedResponse, HandlerOutcome, MetadataCache, PARTITIONS_MAX, Request, ResponseTarget,
};
use crate::guard::{AccessGuard, message_of};

/// The most acknowledge types in one request. Each can become a range that takes 24 bytes.
const ACKNOWLEDGE_TYPES_MAX: usize = 1_000_000;
/// The most characters in a member id, as in Kafka. That is the length of a UUID with hyphens.
const MEMBER_ID_CHARACTERS_MAX: usize = 36;

/// What a share fetch still wants. It is counted down as partitions deliver.
#[derive(Clone, Copy, Debug)]
pub struct FetchBudget {
    /// The records that it still takes.
    pub demand: FetchDemand,
    /// The bytes that it still takes. Its first batch may be larger.
    pub bytes_left: usize,
    /// The bytes for which it still waits.
    pub bytes_missing: usize,
    /// Whether it has a batch.
    pub has_records: bool,
    /// Whether it has begun a read from the disk, and was not woken since. A fetch begins one at a
    /// time, because the first will probably fill it.
    pub awaits_disk: bool,
    /// Whether a download from the bucket, or the load of the first partition's state, counts as a
    /// read from the disk. It does for a short time if the member is slow, because both may have
    /// left the memory again before the next fetch.
    pub is_slow: bool,
}

impl FetchBudget {
    /// Whether the fetch takes nothing more.
    pub fn is_full(&self) -> bool {
        self.demand.records <= 0 || self.bytes_left == 0
    }

    /// Whether the fetch waits for no new records.
    pub fn is_satisfied(&self) -> bool {
        self.is_full() || self.bytes_missing == 0
    }

    /// Whether the fetch does not even wait for records that the log has already.
    pub fn is_served(&self) -> bool {
        self.is_full() || (self.has_records && self.is_satisfied())
    }

    /// Whether the fetch may begin a read from the disk.
    pub fn may_read_disk(&self) -> bool {
        !self.awaits_disk && !self.is_served()
    }

    /// Whether the fetch leaves its other partitions alone, and waits for its read. Otherwise the
    /// partitions that are in memory would always come first.
    pub fn stops_for_disk(&self) -> bool {
        self.awaits_disk && !self.is_served()
    }
}

/// A ShareFetch or ShareAcknowledge request whose client may read its group.
#[derive(Debug)]
pub struct ShareRequest {
    /// The group id.
    pub group: String,
    /// The member id.
    pub member: String,
    /// The share session's epoch.
    pub epoch: i32,
    /// The partitions that the request names, each with its acknowledgements, which may be none.
    pub named: BTreeMap<TopicPartition, Result<Vec<Acknowledgement>, Refusal>>,
    /// The partitions that leave the session. `None` if the request does not change the session's
    /// partitions.
    pub forgotten: Option<Vec<TopicPartition>>,
    /// What to fetch, if anything.
    pub budget: Option<FetchBudget>,
    /// How long the fetch may wait for records, in milliseconds.
    pub wait_ms: u64,
}

/// The result for one partition.
#[derive(Debug)]
pub struct ShareResult {
    /// The partition.
    pub topic_partition: TopicPartition,
    /// The error of the fetch, or `ErrorCode::None`.
    pub error: ErrorCode,
    /// Why the acknowledgements have failed, if they have.
    pub refusal: Option<Refusal>,
    /// Whole batches.
    pub slices: Vec<Slice>,
    /// The offsets in them that the member has acquired.
    pub acquired: Vec<AcquiredOffsets>,
}

/// Parses a request, and checks all that does not depend on its session.
///
/// # Errors
/// The reply, or the end of the connection for a request that is malformed or too large.
pub fn parse(
    metadata: &MetadataCache,
    request: &Request<'_>,
) -> Result<ShareRequest, HandlerOutcome> {
    let is_fetch = *request.api == share_fetch::API;
    let version = request.version;
    let body = if is_fetch {
        ShareFetchRequest::read(version, request.body)
    } else {
        ShareAcknowledgeRequest::read(version, request.body).map(as_fetch)
    };
    let body = body.map_err(|error| HandlerOutcome::malformed(request.api, error))?;
    if is_too_large(&body) {
        return Err(HandlerOutcome::too_many_partitions(request.api));
    }
    check(metadata, request, &body).map_err(|(code, message)| {
        HandlerOutcome::Respond(refuse(request.response_target(), code, message))
    })?;
    let at_least_0 = |number: i32| usize::try_from(number).unwrap_or(0);
    let bytes_left =
        at_least_0(body.max_bytes).min(metadata.config.defaults.fetch_max_bytes as usize);
    let is_exact = body.share_acquire_mode == share_fetch::ACQUIRE_RECORD_LIMIT;
    // As in Kafka, a fetch with a strict limit ignores the batch size.
    let range_records =
        if is_exact || body.batch_size <= 0 { i64::MAX } else { body.batch_size.into() };
    let budget = FetchBudget {
        demand: FetchDemand { records: body.max_records.into(), is_exact, range_records },
        bytes_left,
        bytes_missing: if body.max_wait_ms > 0 { at_least_0(body.min_bytes) } else { 0 },
        has_records: false,
        awaits_disk: false,
        is_slow: false,
    };
    let forgotten = body.forgotten_topics_data.iter().flat_map(|topic| {
        topic.partitions.iter().map(|index| TopicPartition { topic: topic.topic_id, index: *index })
    });
    let epoch = body.share_session_epoch;
    Ok(ShareRequest {
        epoch,
        forgotten: is_fetch.then(|| forgotten.collect()),
        budget: Some(budget).filter(|it| !it.is_full() && epoch != SESSION_CLOSE),
        wait_ms: at_least_0(body.max_wait_ms) as u64,
        named: by_partition(body.topics, body.is_renew_ack),
        group: body.group_id.unwrap_or_default(),
        member: body.member_id.unwrap_or_default(),
    })
}

fn as_fetch(request: ShareAcknowledgeRequest) -> ShareFetchRequest {
    ShareFetchRequest {
        group_id: request.group_id,
        member_id: request.member_id,
        share_session_epoch: request.share_session_epoch,
        is_renew_ack: request.is_renew_ack,
        topics: request.topics,
        max_bytes: 0,
        ..ShareFetchRequest::default()
    }
}

fn is_too_large(body: &ShareFetchRequest) -> bool {
    let partitions = || body.topics.iter().flat_map(|topic| &topic.partitions);
    let batches = partitions().flat_map(|it| &it.acknowledgement_batches);
    let forgotten: usize = body.forgotten_topics_data.iter().map(|it| it.partitions.len()).sum();
    partitions().count() + forgotten > PARTITIONS_MAX
        || batches.map(|it| it.acknowledge_types.len()).sum::<usize>() > ACKNOWLEDGE_TYPES_MAX
}

/// The checks of the whole request, in Kafka's order.
fn check(
    metadata: &MetadataCache,
    request: &Request<'_>,
    body: &ShareFetchRequest,
) -> Result<(), Refusal> {
    let invalid = |why| Err((ErrorCode::InvalidRequest, why));
    if !metadata.image.has_share_groups() {
        return Err((ErrorCode::UnsupportedVersion, "The feature share.version is disabled."));
    }
    let Some(group) = &body.group_id else { return invalid("The group id is null.") };
    let allowed =
        metadata.policy().guard(request).check(AclOperation::Read, Resource::group(group));
    allowed.map_err(|code| (code, message_of(code)))?;
    let member = body.member_id.as_deref().unwrap_or_default();
    let limits = [body.max_bytes, body.min_bytes, body.max_records, body.max_wait_ms];
    let mut partitions = body.topics.iter().flat_map(|topic| &topic.partitions);
    let modes = [share_fetch::ACQUIRE_BATCH_OPTIMIZED, share_fetch::ACQUIRE_RECORD_LIMIT];
    if !(1..=MEMBER_ID_CHARACTERS_MAX).contains(&member.chars().count()) {
        invalid("A member id must have 1 to 36 characters.")
    } else if body.is_renew_ack && limits != [0; 4] {
        invalid(
            "A fetch that renews locks must ask for no bytes and no records, and must not wait.",
        )
    } else if !modes.contains(&body.share_acquire_mode) {
        invalid("The acquire mode is unknown.")
    } else if body.share_session_epoch != SESSION_OPEN {
        Ok(())
    } else if *request.api != share_fetch::API {
        Err((ErrorCode::InvalidShareSessionEpoch, "Only a ShareFetch can open a session."))
    } else if partitions.any(|it| !it.acknowledgement_batches.is_empty()) {
        invalid("The request that opens a session must not acknowledge records.")
    } else {
        Ok(())
    }
}

/// The acknowledgements of each partition. Those of a partition that is listed twice are joined.
fn by_partition(
    topics: Vec<AcknowledgeTopic>,
    may_renew: bool,
) -> BTreeMap<TopicPartition, Result<Vec<Acknowledgement>, Refusal>> {
    let mut batches: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for topic in topics {
        for mut partition in topic.partitions {
            let topic_partition =
                TopicPartition { topic: topic.topic_id, index: partition.partition_index };
            batches
                .entry(topic_partition)
                .or_default()
                .append(&mut partition.acknowledgement_batches);
        }
    }
    batches
        .into_iter()
        .map(|(topic_partition, batches)| (topic_partition, acknowledgements(&batches, may_renew)))
        .collect()
}

fn acknowledgements(
    batches: &[AcknowledgementBatch],
    may_renew: bool,
) -> Result<Vec<Acknowledgement>, Refusal> {
    let invalid = |why| Err((ErrorCode::InvalidRequest, why));
    let mut all = Vec::new();
    let mut previous_last = -1;
    for batch in batches {
        let mut first = batch.first_offset;
        let last = batch.last_offset;
        let types = &batch.acknowledge_types;
        if first < previous_last || first > last || last == i64::MAX {
            return invalid("The offsets of the acknowledgements are not in ascending order.");
        } else if types.len() != 1 && types.len() as i64 - 1 != last - first {
            return invalid("A batch needs one acknowledge type, or one for each offset.");
        }
        for same in types.chunk_by(|a, b| a == b) {
            let verdict = match same[0] {
                share_acknowledge::ACK_GAP => AcknowledgeType::Gap,
                share_acknowledge::ACK_ACCEPT => AcknowledgeType::Accept,
                share_acknowledge::ACK_RELEASE => AcknowledgeType::Release,
                share_acknowledge::ACK_REJECT => AcknowledgeType::Reject,
                share_acknowledge::ACK_RENEW if may_renew => AcknowledgeType::Renew,
                _ => return invalid("The acknowledge type is unknown, or IsRenewAck is missing."),
            };
            let end = if types.len() == 1 { last + 1 } else { first + same.len() as i64 };
            all.push((std::mem::replace(&mut first, end)..end, verdict));
        }
        previous_last = last;
    }
    Ok(all)
}

/// The shard that owns a partition, if the client may read it. A partition that is on no shard of
/// this broker counts as this shard's, which then answers that it is not the leader.
///
/// # Errors
/// UNKNOWN_TOPIC_ID, TOPIC_AUTHORIZATION_FAILED or UNKNOWN_TOPIC_OR_PARTITION.
pub fn shard_of(
    metadata: &MetadataCache,
    guard: &AccessGuard<'_>,
    topic_partition: TopicPartition,
) -> Result<ShardId, ErrorCode> {
    let topic = metadata.topics.with_id(topic_partition.topic).ok_or(ErrorCode::UnknownTopicId)?;
    guard.check(AclOperation::Read, Resource::topic(&topic.name.name))?;
    match topic.location(topic_partition.index).ok_or(ErrorCode::UnknownTopicOrPartition)? {
        PartitionLocation::OtherShard(shard) => Ok(shard),
        _ => Ok(metadata.shard),
    }
}

/// The reply to a request that has failed as a whole.
pub fn refuse(
    to: ResponseTarget,
    error_code: ErrorCode,
    message: &'static str,
) -> EncodedResponse<Slice> {
    let error_message = message_or_null(message).map(String::from);
    if *to.api == share_fetch::API {
        to.respond(&ShareFetchResponse { error_code, error_message, ..Default::default() })
    } else {
        to.respond(&ShareAcknowledgeResponse { error_code, error_message, ..Default::default() })
    }
}

fn message_or_null(message: &str) -> Option<&str> {
    Some(message).filter(|message| !message.is_empty())
}

impl ShareResult {
    fn acknowledge_error(&self) -> (ErrorCode, Option<&'static str>) {
        self.refusal.map_or((ErrorCode::None, None), |(code, why)| (code, message_or_null(why)))
    }

    /// The partition's leader and its epoch, if an error says that the client's metadata is old.
    fn leader(&self, metadata: &MetadataCache) -> Option<(i32, i32)> {
        let hint = |code| {
            metadata.leader_hint(self.topic_partition.topic, self.topic_partition.index, code)
        };
        hint(self.error).or_else(|| hint(self.acknowledge_error().0))
    }
}

/// The reply with these results, which are in the order of their partitions. `lock_ms` is how long
/// records stay locked. The records are spliced in and not copied.
pub fn build_response(
    to: ResponseTarget,
    metadata: &MetadataCache,
    lock_ms: i32,
    results: &[ShareResult],
) -> EncodedResponse<Slice> {
    let leaders: Vec<_> = results.iter().filter_map(|it| Some(it.leader(metadata)?.0)).collect();
    let endpoints = metadata.endpoints(&leaders, to.listener);
    let topics: Vec<_> =
        results.chunk_by(|a, b| a.topic_partition.topic == b.topic_partition.topic).collect();
    if *to.api != share_fetch::API {
        return to.respond(&acknowledged(metadata, lock_ms, &topics, endpoints));
    }
    let mut out = Vec::with_capacity(256);
    let mut splices = Vec::new();
    let mut errors = Vec::new();
    let start = header::begin_response(to.api, to.version, to.correlation_id, &mut out);
    let mut writer = ResponseWriter::new(to.version, 0, lock_ms, topics.len(), &mut out);
    for topic in topics {
        writer.topic(topic[0].topic_partition.topic, topic.len());
        for result in topic {
            let acquired = result.acquired.iter().map(|it| AcquiredRecords {
                first_offset: it.offsets.start,
                last_offset: it.offsets.end - 1,
                delivery_count: it.delivery_count,
            });
            let (acknowledge_error_code, acknowledge_error_message) = result.acknowledge_error();
            let partition = PartitionResult {
                index: result.topic_partition.index,
                error_code: result.error,
                error_message: None,
                acknowledge_error_code,
                acknowledge_error_message,
                current_leader: result.leader(metadata),
                acquired_records: &acquired.collect::<Vec<_>>(),
            };
            let hole = writer.partition(&partition, result.slices.iter().map(|it| it.len()).sum());
            splices.extend(result.slices.iter().map(|slice| (hole, slice.clone())));
            errors.extend([result.error, acknowledge_error_code].iter().filter(|it| !it.is_none()));
        }
    }
    let records_bytes = writer.finish(&endpoints);
    if out.len() - start + records_bytes > frame::SIZE_MAX {
        return EncodedResponse::from(Vec::new());
    }
    frame::end(&mut out, start, records_bytes);
    EncodedResponse { splices, errors, ..EncodedResponse::from(out) }
}

fn acknowledged(
    metadata: &MetadataCache,
    lock_ms: i32,
    topics: &[&[ShareResult]],
    node_endpoints: Vec<NodeEndpoint>,
) -> ShareAcknowledgeResponse {
    let partition = |result: &ShareResult| {
        let (error_code, message) = result.acknowledge_error();
        let (leader_id, leader_epoch) = result.leader(metadata).unwrap_or((-1, -1));
        share_acknowledge::PartitionData {
            partition_index: result.topic_partition.index,
            error_code,
            error_message: message.map(String::from),
            current_leader: LeaderIdAndEpoch { leader_id, leader_epoch },
        }
    };
    let responses = topics.iter().map(|topic| ShareAcknowledgeTopicResponse {
        topic_id: topic[0].topic_partition.topic,
        partitions: topic.iter().map(partition).collect(),
    });
    ShareAcknowledgeResponse {
        acquisition_lock_timeout_ms: lock_ms,
        responses: responses.collect(),
        node_endpoints,
        ..ShareAcknowledgeResponse::default()
    }
}
