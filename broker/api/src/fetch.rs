//! Fetch · key 1 · v4–18.  v12: diverging epochs (KIP-595).  v13: topics by id.  v16: errors name
//! the current leader (KIP-951). Followers send Fetch too, and consumers may send it to a follower
//! (KIP-392).
//!
//! This file parses the request and encodes the reply; `node/requests/fetch.rs` reads and waits.

use std::collections::{HashMap, hash_map};
use std::sync::Arc;

use ringlog_config::ListenerId;
use ringlog_metadata::access::{AclOperation, AclSubject, Resource};
use ringlog_metadata::{IsolationLevel, TopicPartition};
use ringlog_partition::replica::TopicName;
use ringlog_partition::topics::PartitionLocation;
use ringlog_shard::buf::Slice;
use ringlog_storage::transaction::AbortedTxn;
use ringlog_wire::api::fetch::{
    API, PartitionResult, PartitionView, RequestView, ResponseWriter, TopicView,
};
use ringlog_wire::batch::outlines;
use ringlog_wire::error::ErrorCode;
use ringlog_wire::{Uuid, frame, header};

use super::{
    EncodedResponse, HandlerOutcome, MetadataCache, PARTITIONS_MAX, Request, ResponseTarget,
};
use crate::guard::AccessGuard;

/// Up to this many partitions, duplicates in a request are found by linear search. Larger requests
/// use a hash table.
const PARTITIONS_FEW: usize = 16;

/// The requested topics, each with its number of requested partitions.
pub type Groups = Vec<(Arc<TopicName>, usize)>;

/// The requested topics, and each requested partition with its location or an error.
pub type Planned = (Groups, Vec<(PartitionFetch, Result<PartitionLocation, ErrorCode>)>);

/// What a client's quotas let a fetch read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchQuotaGrant {
    /// At most this many bytes of records, or one batch if that is larger.
    Bytes(usize),
    /// Nothing. The response is empty, and the client's session goes on.
    Throttled,
}

impl FetchQuotaGrant {
    /// The grant of a client without quotas.
    pub const ALL: FetchQuotaGrant = FetchQuotaGrant::Bytes(usize::MAX);

    /// This grant, with a further limit of `bytes_max`.
    pub fn at_most(self, bytes_max: usize) -> FetchQuotaGrant {
        match self {
            FetchQuotaGrant::Bytes(bytes) => FetchQuotaGrant::Bytes(bytes.min(bytes_max)),
            FetchQuotaGrant::Throttled => FetchQuotaGrant::Throttled,
        }
    }
}

/// Who sends a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchRequester {
    /// A consumer that uses a version below 11. Only the leader serves it.
    OldConsumer,
    /// A consumer. If rack-aware replica selection applies, this holds the id of some broker in the
    /// consumer's rack, and the listener that the chosen replica must have.
    Consumer(Option<(i32, ListenerId)>),
    /// A follower's node id and broker epoch.
    Follower(i32, i64),
    /// A broker that repairs its replica. It reads like a consumer, but never waits at a gap.
    Repairer,
}

impl FetchRequester {
    /// The sender of a request, and which records it may read.
    pub fn of(
        metadata: &MetadataCache,
        view: &RequestView<'_>,
        listener: ListenerId,
    ) -> (FetchRequester, IsolationLevel) {
        if view.replica_id() >= 0 {
            return (
                FetchRequester::Follower(view.replica_id(), view.replica_epoch()),
                IsolationLevel::Replica,
            );
        }
        let requester = match metadata.config.cluster.selects_by_rack {
            _ if view.version() < 11 => FetchRequester::OldConsumer,
            _ if view.cluster_id().is_some() => FetchRequester::Repairer,
            true => {
                let mut brokers = metadata.image.brokers.values();
                FetchRequester::Consumer(
                    brokers
                        .find(|it| it.rack.as_deref() == Some(view.rack_id()))
                        .map(|it| (it.id, listener)),
                )
            }
            false => FetchRequester::Consumer(None),
        };
        (requester, IsolationLevel::of(view.isolation_level()))
    }
}

/// The client of a fetch on a broker with an authorizer. Every pass judges it anew, so a fetch that
/// waits gets no records after its right is revoked.
#[derive(Debug)]
pub struct FetchPrincipal {
    /// Who the client is.
    pub subject: AclSubject,
    is_follower: bool,
    /// Whether the client names the cluster, as a broker does that repairs a log. Such a broker
    /// fetches as a consumer, so that followers answer too.
    is_repair: bool,
}

impl FetchPrincipal {
    /// The client of a request, or `None` if the broker has no authorizer.
    #[inline]
    pub fn of(
        metadata: &MetadataCache,
        request: &Request<'_>,
        view: &RequestView<'_>,
    ) -> Option<FetchPrincipal> {
        let subject = metadata.policy().guard(request).subject()?;
        let is_repair = view.cluster_id() == Some(&*metadata.image.cluster_id);
        Some(FetchPrincipal { subject, is_follower: view.replica_id() >= 0, is_repair })
    }

    /// The right that lets the client read a topic.
    fn needs<'a>(&self, guard: &AccessGuard<'_>, topic: &'a str) -> (AclOperation, Resource<'a>) {
        let operation = AclOperation::ClusterAction;
        let cluster = Resource::CLUSTER;
        if self.is_follower || (self.is_repair && guard.allows(operation, cluster)) {
            (operation, cluster)
        } else {
            (AclOperation::Read, Resource::topic(topic))
        }
    }

    fn guard<'a>(&'a self, metadata: &'a MetadataCache) -> AccessGuard<'a> {
        metadata.policy().guard_of(&API, &self.subject.principal, self.subject.host)
    }

    /// Whether the client may read a topic. A follower may read all topics or none.
    pub fn may_read(&self, metadata: &MetadataCache, topic: &str) -> bool {
        let guard = self.guard(metadata);
        let (operation, resource) = self.needs(&guard, topic);
        guard.allows(operation, resource)
    }

    /// Gives the partitions that the client may not read the error TOPIC_AUTHORIZATION_FAILED.
    pub fn refuse_forbidden(
        &self,
        metadata: &MetadataCache,
        topics: &Groups,
        mut fetches: &mut [(PartitionFetch, Result<PartitionLocation, ErrorCode>)],
    ) {
        let guard = self.guard(metadata);
        for (topic, count) in topics {
            let of_topic = fetches.split_off_mut(..*count).expect("the groups cover the fetches");
            let Some((first, location)) = of_topic.first() else { continue };
            if *location == Err(ErrorCode::UnknownTopicId) && !self.is_follower {
                continue;
            }
            // A session may have learned of an id before this shard knew the topic's name.
            let known = metadata.topics.with_id(first.from.topic);
            let (operation, resource) =
                self.needs(&guard, &known.map_or(topic, |it| &it.name).name);
            if guard.check(operation, resource).is_err() {
                for it in of_topic.iter_mut() {
                    it.1 = Err(ErrorCode::TopicAuthorizationFailed);
                }
            }
        }
    }
}

/// What a fetch asks of one partition.
#[derive(Clone, Copy, Debug)]
pub struct PartitionFetch {
    /// The partition's position in the request.
    pub entry: u32,
    /// The partition to read.
    pub from: TopicPartition,
    /// The client's current leader epoch, or -1 if it sent none.
    pub leader_epoch: i32,
    /// The first offset wanted.
    pub offset: i64,
    /// The epoch of the last record fetched, -1 = none.
    pub last_fetched_epoch: i32,
    /// A follower's log start offset, -1 for a consumer.
    pub log_start: i64,
    /// The most bytes to return for this partition.
    pub bytes_max: usize,
    /// The partition's position in the fetch session, if there is a session.
    pub session_index: u32,
}

/// Where the records of a result come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordTier {
    /// The local segments, from this offset on. It lies behind the requested offset only if the
    /// bucket has no records in between.
    Local(i64),
    /// The bucket.
    Bucket,
    /// The bucket, which has not delivered them yet.
    Awaited,
}

/// The fetch result for one partition.
#[derive(Clone, Debug)]
pub struct FetchedPartition {
    /// The partition's position in the request.
    pub entry: u32,
    /// The partition's index.
    pub index: i32,
    /// The error code, or `ErrorCode::None` on success.
    pub error: ErrorCode,
    /// The high watermark, -1 on error.
    pub high_watermark: i64,
    /// The last stable offset, -1 on error.
    pub last_stable: i64,
    /// The log's first offset, -1 on error.
    pub log_start: i64,
    /// Where the client's log diverges from this log, as (epoch, end offset) (KIP-595).
    pub diverging: Option<(i32, i64)>,
    /// The offset up to which this replica's log is durable, -1 on error.
    pub durable: i64,
    /// The partition epoch, which rises with each change of leader or ISR; -1 on error.
    pub partition_epoch: i32,
    /// The replica that the consumer shall read from instead (KIP-392).
    pub preferred_replica: Option<i32>,
    /// Whether the reader is a follower that lags or is not in the ISR.
    pub is_catching_up: bool,
    /// Where the records come from.
    pub tiered: RecordTier,
    /// See [`Partition::bucket_wakes`](ringlog_partition::replica::Partition::bucket_wakes).
    pub bucket_wakes: u32,
    /// Whole batches.
    pub slices: Vec<Slice>,
    /// The aborted transactions that overlap these batches. Only read_committed fetches get them.
    pub aborted: Vec<AbortedTxn>,
}

impl FetchedPartition {
    /// An answer without records.
    pub fn error(fetch: &PartitionFetch, error: ErrorCode) -> FetchedPartition {
        FetchedPartition {
            entry: fetch.entry,
            index: fetch.from.index,
            error,
            high_watermark: -1,
            last_stable: -1,
            log_start: -1,
            diverging: None,
            durable: -1,
            partition_epoch: -1,
            preferred_replica: None,
            is_catching_up: false,
            tiered: RecordTier::Local(fetch.offset),
            bucket_wakes: 0,
            slices: Vec::new(),
            aborted: Vec::new(),
        }
    }

    /// What the answer depends on: the high watermark, the log start, the durable end, the
    /// partition epoch, and what has arrived from the bucket.
    pub fn marks(&self) -> (i64, i64, i64, i32, u32) {
        (self.high_watermark, self.log_start, self.durable, self.partition_epoch, self.bucket_wakes)
    }

    /// Whether this result must be sent at once, even without records.
    pub fn is_urgent(&self) -> bool {
        !self.error.is_none() || self.diverging.is_some() || self.preferred_replica.is_some()
    }

    /// The offset up to which a reader with this isolation level may read.
    pub fn readable(&self, isolation: IsolationLevel) -> i64 {
        match isolation {
            IsolationLevel::Uncommitted => self.high_watermark,
            IsolationLevel::Committed => self.last_stable,
            IsolationLevel::Replica => self.durable,
        }
    }

    /// Drops the records and their aborted transactions.
    pub fn clear(&mut self) {
        self.slices.clear();
        self.aborted.clear();
    }

    /// Keeps the batches that fit into `bytes_max`, and at least the first one.
    pub fn truncate(&mut self, bytes_max: usize) {
        let batches = outlines(self.slices.iter().map(|slice| &slice[..]));
        let kept = batches.take_while(|it| it.bytes.start == 0 || it.bytes.end <= bytes_max);
        let Some(last) = kept.last() else { return };
        self.aborted.retain(|it| it.first_offset < last.offsets.end);
        let mut left = last.bytes.end;
        self.slices.retain_mut(|slice| {
            *slice = slice.slice(0..slice.len().min(left));
            left -= slice.len();
            !slice.is_empty()
        });
    }

    /// Bytes of records.
    pub fn bytes(&self) -> usize {
        self.slices.iter().map(|slice| slice.len()).sum()
    }
}

/// Parses a Fetch request.
///
/// # Errors
/// An outcome that closes the connection, if the request is malformed or too large.
pub fn parse<'a>(request: &Request<'a>) -> Result<RequestView<'a>, HandlerOutcome> {
    let view = RequestView::parse(request.version, request.body)
        .map_err(|error| HandlerOutcome::malformed(request.api, error))?;
    let asked: usize = view.topics().map(|topic| 1 + topic.partitions().len()).sum();
    let forgotten: usize = view.forgotten_topics().map(|topic| 1 + topic.partitions().len()).sum();
    if asked + forgotten > PARTITIONS_MAX {
        return Err(HandlerOutcome::too_many_partitions(request.api));
    }
    Ok(view)
}

/// Lists the partitions of a request without a session. As in Kafka, a partition that is listed
/// twice keeps its first position and takes the parameters of its last entry.
pub fn plan(
    metadata: &MetadataCache,
    view: &RequestView<'_>,
    principal: Option<&FetchPrincipal>,
) -> Planned {
    let (mut topics, mut fetches): Planned = Default::default();
    let by_id = view.version() >= 13;
    let count: usize = view.topics().map(|topic| topic.partitions().len()).sum();
    let mut table = (count > PARTITIONS_FEW).then(|| HashMap::with_capacity(count));
    for view in view.topics() {
        let topic = if by_id {
            metadata.topics.with_id(view.topic_id)
        } else {
            metadata.topics.named(view.name)
        };
        let mut name = topic_name(metadata, &view, by_id);
        // Duplicates of a forbidden name must not show whether it exists.
        let topic =
            topic.filter(|_| by_id || principal.is_none_or(|it| it.may_read(metadata, view.name)));
        if topic.is_none() && name.id != view.topic_id {
            name = Arc::new(TopicName { name: view.name.into(), id: view.topic_id });
        }
        let before = fetches.len();
        for partition in view.partitions() {
            let location = topic.and_then(|topic| topic.location(partition.index));
            let location = match (location, topic, by_id) {
                (Some(location), _, _) => Ok(location),
                (None, None, true) => Err(ErrorCode::UnknownTopicId),
                (None, _, _) => Err(ErrorCode::UnknownTopicOrPartition),
            };
            let from = TopicPartition { topic: name.id, index: partition.index };
            match earlier(&fetches, table.as_mut(), from) {
                Some(at) => fetches[at] = (fetch(at, from, &partition), location),
                None => fetches.push((fetch(fetches.len(), from, &partition), location)),
            }
        }
        match fetches.len() - before {
            0 => {}
            count => topics.push((name, count)),
        }
    }
    (topics, fetches)
}

/// The name and id of a requested topic. For an unknown topic, they are taken from the request.
pub fn topic_name(metadata: &MetadataCache, view: &TopicView<'_>, by_id: bool) -> Arc<TopicName> {
    let topic = if by_id {
        metadata.topics.with_id(view.topic_id)
    } else {
        metadata.topics.named(view.name)
    };
    match topic {
        Some(topic) => Arc::clone(&topic.name),
        None => Arc::new(TopicName { name: view.name.into(), id: view.topic_id }),
    }
}

/// The position of an earlier entry for the same partition. Duplicates of unknown topic names are
/// not detected.
fn earlier(
    fetches: &[(PartitionFetch, Result<PartitionLocation, ErrorCode>)],
    table: Option<&mut HashMap<TopicPartition, usize>>,
    from: TopicPartition,
) -> Option<usize> {
    if from.topic == Uuid::ZERO {
        return None;
    }
    let Some(table) = table else {
        return fetches.iter().position(|(fetch, _)| fetch.from == from);
    };
    match table.entry(from) {
        hash_map::Entry::Occupied(at) => Some(*at.get()),
        hash_map::Entry::Vacant(free) => {
            free.insert(fetches.len());
            None
        }
    }
}

fn fetch(entry: usize, from: TopicPartition, view: &PartitionView) -> PartitionFetch {
    PartitionFetch {
        entry: entry as u32,
        from,
        leader_epoch: view.current_leader_epoch,
        offset: view.fetch_offset,
        last_fetched_epoch: view.last_fetched_epoch,
        log_start: view.log_start_offset,
        bytes_max: usize::try_from(view.max_bytes).unwrap_or(0),
        session_index: 0,
    }
}

/// The reply, with the records spliced in and not copied.
pub fn build_response(
    to: ResponseTarget,
    error: ErrorCode,
    session: i32,
    isolation: IsolationLevel,
    topics: &[(Arc<TopicName>, usize)],
    results: Vec<FetchedPartition>,
    metadata: &MetadataCache,
) -> EncodedResponse<Slice> {
    let mut out = Vec::with_capacity(128 + 64 * results.len());
    let start = header::begin_response(to.api, to.version, to.correlation_id, &mut out);
    let mut writer = ResponseWriter::new(to.version, 0, error, session, topics.len(), &mut out);
    let mut splices = Vec::new();
    let mut leaders = Vec::new();
    let is_committed = isolation == IsolationLevel::Committed;
    let mut results = results.into_iter();
    for (topic, count) in topics {
        writer.topic(&topic.name, topic.id, *count);
        for fetched in results.by_ref().take(*count) {
            let index = fetched.index;
            let error = match fetched.error {
                // Clients of before KIP-112 know no such code.
                ErrorCode::KafkaStorageError if to.version <= 5 => ErrorCode::NotLeaderOrFollower,
                // Another shard looks a topic up by its id, even if the client has sent the name.
                ErrorCode::UnknownTopicId if to.version < 13 => ErrorCode::UnknownTopicOrPartition,
                error => error,
            };
            let leader = metadata.leader_hint(topic.id, index, error);
            leaders.extend(leader.map(|(id, _)| id));
            let aborted = fetched.aborted.iter().map(|txn| (txn.producer_id, txn.first_offset));
            let aborted: Vec<_> = aborted.collect();
            let result = PartitionResult {
                last_stable_offset: fetched.last_stable,
                log_start_offset: fetched.log_start,
                high_watermark: fetched.high_watermark,
                // Clients treat an empty list differently from null (rule 49b of
                // `wire/PROTOCOL.md`).
                aborted_transactions: is_committed.then_some(&aborted[..]),
                diverging_epoch: fetched.diverging,
                preferred_read_replica: fetched.preferred_replica.unwrap_or(-1),
                current_leader: leader,
                ..PartitionResult::error(index, error)
            };
            let hole = writer.partition(&result, fetched.bytes());
            splices.extend(fetched.slices.into_iter().map(|slice| (hole, slice)));
        }
    }
    leaders.sort_unstable();
    leaders.dedup();
    let records_bytes = writer.finish(&metadata.endpoints(&leaders, to.listener));
    if out.len() - start + records_bytes > frame::SIZE_MAX {
        return EncodedResponse::from(Vec::new());
    }
    frame::end(&mut out, start, records_bytes);
    EncodedResponse { splices, ..EncodedResponse::from(out) }
}
