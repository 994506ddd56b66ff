//! Fetch · key 1 · v4–18.  v12: diverging epochs (KIP-595).  v13: topics by id.  v16: who leads
//! instead (KIP-951). Followers send it too, and consumers may send it to a follower (KIP-392).
//!
//! This file parses the request and encodes the reply; `node/data/fetch.rs` reads and waits.

use std::collections::{HashMap, hash_map};
use std::sync::Arc;

use ringlog_machines::partition::{Isolation, TopicName, TopicPartition};
use ringlog_machines::topics::Place;
use ringlog_shard::buf::Slice;
use ringlog_storage::transaction::AbortedTxn;
use ringlog_wire::api::fetch::{
    PartitionResult, PartitionView, RequestView, ResponseWriter, TopicView,
};
use ringlog_wire::error::ErrorCode;
use ringlog_wire::{Uuid, frame, header};

use super::{Outcome, PARTITIONS_MAX, Reply, ReplyTo, Request, World};
use crate::config::ListenerId;

/// A request of so many partitions is searched for one that is named twice; a larger one gets a
/// table for that.
const PARTITIONS_FEW: usize = 16;

/// Topics, each with the number of its asks.
pub type Groups = Vec<(Arc<TopicName>, usize)>;

/// The topics, and their asks, each with its place.
pub type Planned = (Groups, Vec<(FetchAsk, Result<Place, ErrorCode>)>);

/// Who sends a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requester {
    /// A consumer of before version 11, which only a leader serves.
    OldConsumer,
    /// A consumer. If it is to be sent to a replica in its rack: some broker of that rack, and the
    /// listener that the replica must have.
    Consumer(Option<(i32, ListenerId)>),
    /// A follower's node id and broker epoch.
    Follower(i32, i64),
}

impl Requester {
    /// The sender of a request, and which records it may read.
    pub fn of(
        world: &World,
        view: &RequestView<'_>,
        listener: ListenerId,
    ) -> (Requester, Isolation) {
        if view.replica_id() >= 0 {
            return (
                Requester::Follower(view.replica_id(), view.replica_epoch()),
                Isolation::Replica,
            );
        }
        let requester = match &world.config.cluster {
            _ if view.version() < 11 => Requester::OldConsumer,
            Some(cluster) if cluster.selects_by_rack => {
                let mut brokers = world.image.brokers.values();
                Requester::Consumer(
                    brokers
                        .find(|it| it.rack.as_deref() == Some(view.rack_id()))
                        .map(|it| (it.id, listener)),
                )
            }
            _ => Requester::Consumer(None),
        };
        (requester, Isolation::of(view.isolation_level()))
    }
}

/// What a fetch asks of one partition.
#[derive(Clone, Copy, Debug)]
pub struct FetchAsk {
    /// Its place in the request.
    pub entry: u32,
    /// From where.
    pub from: TopicPartition,
    /// The leader epoch that the client believes in, -1 = none.
    pub leader_epoch: i32,
    /// The first offset wanted.
    pub offset: i64,
    /// The epoch of the last record fetched, -1 = none.
    pub last_fetched_epoch: i32,
    /// A follower's log start offset, -1 for a consumer.
    pub log_start: i64,
    /// Most bytes of this partition.
    pub bytes_max: usize,
    /// Its place in the reader's session, if it has one.
    pub place: u32,
}

/// What one partition gives to a fetch.
#[derive(Clone, Debug)]
pub struct Fetched {
    /// Its place in the request.
    pub entry: u32,
    /// The partition's index.
    pub index: i32,
    /// None, or why not.
    pub error: ErrorCode,
    /// The high watermark, -1 on error.
    pub high_watermark: i64,
    /// Everything below it is decided; -1 on error.
    pub last_stable: i64,
    /// The log's first offset, -1 on error.
    pub log_start: i64,
    /// Where the client's log leaves this one: (epoch, end offset) (KIP-595).
    pub diverging: Option<(i32, i64)>,
    /// The end of what is durable here; -1 on error.
    pub durable: i64,
    /// The partition epoch, which rises with each change of leader or ISR; -1 on error.
    pub partition_epoch: i32,
    /// The replica that the consumer shall read from instead (KIP-392).
    pub preferred_replica: Option<i32>,
    /// Whether the reader is a follower that lags or is not in the ISR.
    pub is_catching_up: bool,
    /// Whole batches.
    pub slices: Vec<Slice>,
    /// For readers of committed records: the aborted transactions that these meet.
    pub aborted: Vec<AbortedTxn>,
}

impl Fetched {
    /// An answer without records.
    pub fn error(ask: &FetchAsk, error: ErrorCode) -> Fetched {
        Fetched {
            entry: ask.entry,
            index: ask.from.index,
            error,
            high_watermark: -1,
            last_stable: -1,
            log_start: -1,
            diverging: None,
            durable: -1,
            partition_epoch: -1,
            preferred_replica: None,
            is_catching_up: false,
            slices: Vec::new(),
            aborted: Vec::new(),
        }
    }

    /// What the answer depends on: (high watermark, log start, durable end, partition epoch).
    pub fn marks(&self) -> (i64, i64, i64, i32) {
        (self.high_watermark, self.log_start, self.durable, self.partition_epoch)
    }

    /// Whether the reader has to hear of it at once, even without records.
    pub fn is_urgent(&self) -> bool {
        !self.error.is_none() || self.diverging.is_some() || self.preferred_replica.is_some()
    }

    /// The offset below which such a reader may see everything.
    pub fn readable(&self, isolation: Isolation) -> i64 {
        match isolation {
            Isolation::Uncommitted => self.high_watermark,
            Isolation::Committed => self.last_stable,
            Isolation::Replica => self.durable,
        }
    }

    /// No records after all.
    pub fn clear(&mut self) {
        self.slices.clear();
        self.aborted.clear();
    }

    /// Bytes of records.
    pub fn bytes(&self) -> usize {
        self.slices.iter().map(|slice| slice.len()).sum()
    }
}

/// Parses a Fetch request.
///
/// # Errors
/// The end of the connection, for one that is malformed or too large.
pub fn parse<'a>(request: &Request<'a>) -> Result<RequestView<'a>, Outcome> {
    let view = RequestView::parse(request.version, request.body)
        .map_err(|error| Outcome::malformed(request.api, error))?;
    let asked: usize = view.topics().map(|topic| 1 + topic.partitions().len()).sum();
    let forgotten: usize = view.forgotten_topics().map(|topic| 1 + topic.partitions().len()).sum();
    if asked + forgotten > PARTITIONS_MAX {
        return Err(Outcome::too_many_partitions(request.api));
    }
    Ok(view)
}

/// What a request without a session names. A partition that is named twice is what it is called
/// last, in its first place, as Kafka has it.
pub fn plan(world: &World, view: &RequestView<'_>) -> Planned {
    let (mut topics, mut asks): Planned = Default::default();
    let by_id = view.version() >= 13;
    let count: usize = view.topics().map(|topic| topic.partitions().len()).sum();
    let mut table = (count > PARTITIONS_FEW).then(|| HashMap::with_capacity(count));
    for view in view.topics() {
        let topic = match by_id {
            true => world.topics.with_id(view.topic_id),
            false => world.topics.named(view.name),
        };
        let name = topic_name(world, &view, by_id);
        let before = asks.len();
        for partition in view.partitions() {
            let place = topic.and_then(|topic| topic.place(partition.index));
            let place = match (place, topic, by_id) {
                (Some(place), _, _) => Ok(place),
                (None, None, true) => Err(ErrorCode::UnknownTopicId),
                (None, _, _) => Err(ErrorCode::UnknownTopicOrPartition),
            };
            let from = TopicPartition { topic: name.id, index: partition.index };
            match earlier(&asks, table.as_mut(), from) {
                Some(at) => asks[at] = (ask(at, from, &partition), place),
                None => asks.push((ask(asks.len(), from, &partition), place)),
            }
        }
        match asks.len() - before {
            0 => {}
            count => topics.push((name, count)),
        }
    }
    (topics, asks)
}

/// The names of the topic that a request names.
pub fn topic_name(world: &World, view: &TopicView<'_>, by_id: bool) -> Arc<TopicName> {
    let topic = match by_id {
        true => world.topics.with_id(view.topic_id),
        false => world.topics.named(view.name),
    };
    match topic {
        Some(topic) => Arc::clone(&topic.name),
        None => Arc::new(TopicName { name: view.name.into(), id: view.topic_id }),
    }
}

/// Where that partition is already. What nobody knows by its name may be told twice.
fn earlier(
    asks: &[(FetchAsk, Result<Place, ErrorCode>)],
    table: Option<&mut HashMap<TopicPartition, usize>>,
    from: TopicPartition,
) -> Option<usize> {
    if from.topic == Uuid::ZERO {
        return None;
    }
    let Some(table) = table else {
        return asks.iter().position(|(ask, _)| ask.from == from);
    };
    match table.entry(from) {
        hash_map::Entry::Occupied(at) => Some(*at.get()),
        hash_map::Entry::Vacant(free) => {
            free.insert(asks.len());
            None
        }
    }
}

fn ask(entry: usize, from: TopicPartition, view: &PartitionView) -> FetchAsk {
    FetchAsk {
        entry: entry as u32,
        from,
        leader_epoch: view.current_leader_epoch,
        offset: view.fetch_offset,
        last_fetched_epoch: view.last_fetched_epoch,
        log_start: view.log_start_offset,
        bytes_max: usize::try_from(view.max_bytes).unwrap_or(0),
        place: 0,
    }
}

/// The reply, with the records spliced in and not copied.
pub fn reply(
    to: ReplyTo,
    (error, session): (ErrorCode, i32),
    isolation: Isolation,
    topics: &[(Arc<TopicName>, usize)],
    results: Vec<Fetched>,
    world: &World,
) -> Reply<Slice> {
    let mut out = Vec::with_capacity(128 + 64 * results.len());
    let start = header::begin_response(to.api, to.version, to.correlation_id, &mut out);
    let mut writer = ResponseWriter::new(to.version, 0, error, session, topics.len(), &mut out);
    let mut splices = Vec::new();
    let mut leaders = Vec::new();
    let is_committed = isolation == Isolation::Committed;
    let mut results = results.into_iter();
    for (topic, count) in topics {
        writer.topic(&topic.name, topic.id, *count);
        for fetched in results.by_ref().take(*count) {
            let index = fetched.index;
            let error = match fetched.error {
                // Clients of before KIP-112 know no such code.
                ErrorCode::KafkaStorageError if to.version <= 5 => ErrorCode::NotLeaderOrFollower,
                error => error,
            };
            let leader = world.leader_hint(topic.id, index, error);
            leaders.extend(leader.map(|(id, _)| id));
            let aborted = fetched.aborted.iter().map(|txn| (txn.producer_id, txn.first_offset));
            let aborted: Vec<_> = aborted.collect();
            let result = PartitionResult {
                last_stable_offset: fetched.last_stable,
                log_start_offset: fetched.log_start,
                high_watermark: fetched.high_watermark,
                // An empty list and none are not the same to readers (rule 49b of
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
    let records_bytes = writer.finish(&world.endpoints(&leaders, to.listener));
    if out.len() - start + records_bytes > frame::SIZE_MAX {
        return Reply::from(Vec::new());
    }
    frame::end(&mut out, start, records_bytes);
    Reply { splices, ..Reply::from(out) }
}
