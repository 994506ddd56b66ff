//! A record of everything that the clients did and observed. Times are simulated, and count from
//! the start of the run.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use ringlog_storage::Durability;
use ringlog_wire::Uuid;
use ringlog_wire::batch::BatchHeader;

/// The time from sending a request to receiving its response.
pub type Span = Range<Duration>;

/// A partition of one incarnation of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Partition {
    pub topic: &'static str,
    pub topic_id: Uuid,
    pub index: i32,
}

#[derive(Default)]
pub struct History {
    /// The node's `--durability`.
    pub durability: Durability,
    /// The node's `log.retention.ms`, if records can get that old in a run.
    pub retention: Option<Duration>,
    pub tiering: Tiering,
    /// Each change of the node's wall clock: its time, and how far ahead the clock was afterwards.
    pub clock_leads: Vec<(Duration, Duration)>,
    /// Whether the target is a cluster, where a leader change can expose a stale high watermark.
    pub is_replicated: bool,
    /// The number of workload clients that may still add to this history.
    pub running_clients: usize,
    pub losses: Vec<Loss>,
    /// All batches that were sent. A batch's index in this list is the key of its records.
    pub batches: Vec<SentBatch>,
    pub transactions: Vec<Transaction>,
    /// The ids that were given to idempotent producers.
    pub producer_ids: Vec<i64>,
    /// The fetch results of each partition, in the order in which the responses arrived.
    pub reads: BTreeMap<Partition, Vec<Read>>,
    /// All offset commits. A commit's index in this list is the offset that it commits.
    pub commits: Vec<OffsetCommit>,
    pub fetched_offsets: Vec<FetchedOffset>,
    pub ownerships: Vec<Ownership>,
    pub topics: BTreeMap<Uuid, Topic>,
    pub record_deletions: Vec<RecordDeletion>,
    pub table: Table,
    /// Present if the seed has a share group.
    pub queue: Option<Queue>,
    /// The partitions that exist at the end of the run.
    pub final_partitions: BTreeSet<Partition>,
    /// From this time on no client writes, and everything is read once more.
    pub final_reads_from: Duration,
}

/// The writes to the compacted topic, and the attempts to read all of it.
#[derive(Default)]
pub struct Table {
    /// The records sent to the compacted topic. A record's index in this list is its value.
    pub updates: Vec<Update>,
    pub scans: Vec<Scan>,
    /// The scans that ended in a storage error.
    pub unreadable: Vec<Span>,
}

/// A crash or a period of disk errors. Data written with a durability below `survives` may be lost.
pub struct Loss {
    pub span: Span,
    pub survives: Durability,
}

pub struct SentBatch {
    pub partition: Partition,
    pub header: BatchHeader,
    /// An index into [`History::transactions`].
    pub transaction: Option<usize>,
    pub first_sent: Duration,
    /// The acknowledged base offset, and the time span of the request that was acknowledged.
    pub acknowledged: Option<(i64, Span)>,
}

#[derive(Default)]
pub struct Transaction {
    /// When the producer first asked to commit the transaction.
    pub commit_requested: Option<Duration>,
    /// When the commit was acknowledged.
    pub committed: Option<Duration>,
}

/// The result for one partition in a fetch response.
pub struct Read {
    /// The port of the broker that answered.
    pub port: u16,
    pub span: Span,
    pub read_committed: bool,
    pub fetch_offset: i64,
    pub log_start: i64,
    pub last_stable: i64,
    pub high_watermark: i64,
    pub batches: Vec<ReadBatch>,
}

/// What else may move the start of a tiered log.
#[derive(Default)]
pub struct Tiering {
    /// The topics' `retention.bytes`, if they have one.
    pub retention_bytes: Option<u64>,
    /// The topics whose tiering may have been switched off, which gives their oldest records up.
    pub given_up: BTreeSet<&'static str>,
    /// The fetches that got OFFSET_OUT_OF_RANGE.
    pub refusals: Vec<Refusal>,
}

/// A broker has answered that a fetch offset is out of range.
pub struct Refusal {
    pub partition: Partition,
    pub port: u16,
    pub span: Span,
    pub fetch_offset: i64,
}

pub struct ReadBatch {
    pub header: BatchHeader,
    /// An index into [`History::batches`]; `None` for a transaction marker.
    pub id: Option<usize>,
    /// Whether the response's list of aborted transactions covers this batch.
    pub is_aborted: bool,
}

pub struct OffsetCommit {
    pub group: &'static str,
    pub partition: Partition,
    pub transaction: Option<usize>,
    pub sent: Duration,
    /// When the commit was acknowledged. Not set for a commit within a transaction.
    pub acknowledged: Option<Duration>,
}

pub struct FetchedOffset {
    pub group: &'static str,
    pub partition: Partition,
    pub span: Span,
    /// An index into [`History::commits`]; `None` if nothing is committed.
    pub commit: Option<usize>,
    /// Whether the coordinator that responded may already have been replaced.
    pub may_be_stale: bool,
}

/// A member of a consumer group has owned a partition, from its assignment until it sent a commit
/// that was acknowledged.
#[derive(Debug)]
pub struct Ownership {
    pub partition: (Uuid, i32),
    pub member: String,
    pub span: Span,
}

#[derive(Default)]
pub struct Topic {
    /// The highest partition count that was acknowledged or seen in metadata.
    pub partitions: i32,
    pub delete_requested: bool,
    pub delete_acknowledged: bool,
}

/// A DeleteRecords request. The request identifies its topic only by name.
pub struct RecordDeletion {
    pub partition: Partition,
    pub before: i64,
    /// Whether the request is known not to have reached another topic with the same name.
    pub is_topic_certain: bool,
    /// When the successful response arrived.
    pub acknowledged: Option<Duration>,
}

pub struct Update {
    pub key: u8,
    pub sent: Duration,
    /// The offset that was acknowledged.
    pub offset: Option<i64>,
}

/// One read of the compacted topic, from its start to its high watermark.
pub struct Scan {
    pub span: Span,
    /// Indexes into [`History::updates`], by offset.
    pub records: BTreeMap<i64, usize>,
}

/// What the members of the share group have seen.
#[derive(Default)]
pub struct Queue {
    pub read_committed: bool,
    /// The ports of the brokers that know the group's settings.
    pub configured: BTreeSet<u16>,
    /// When each broker port got its first share fetch for a partition.
    pub first_fetches: BTreeMap<(Partition, u16), Duration>,
    pub deliveries: Vec<Delivery>,
}

/// A member of the share group has acquired one record.
#[derive(Debug)]
pub struct Delivery {
    pub partition: Partition,
    pub offset: i64,
    /// The delivery count.
    pub count: i16,
    /// An index into [`History::batches`], and the checksum with which that batch has arrived.
    pub batch: usize,
    pub crc: u32,
    /// The port of the broker that answered.
    pub port: u16,
    pub span: Span,
    /// Whether that broker may have been replaced as the leader.
    pub may_be_stale: bool,
    /// The last acknowledge type that was sent.
    pub verdict: Option<i8>,
    /// When an acknowledgement other than a renewal was confirmed.
    pub confirmed: Option<Duration>,
}

impl History {
    /// Gives the seed a share group.
    pub fn add_queue(&mut self) {
        let read_committed = ringlog_shard::sim::random().percent(50);
        self.queue = Some(Queue { read_committed, ..Queue::default() });
    }

    pub fn queue(&mut self) -> &mut Queue {
        self.queue.as_mut().expect("the seed has a queue")
    }

    pub fn new(durability: Durability) -> History {
        History { durability, final_reads_from: Duration::MAX, ..History::default() }
    }

    /// Whether the node was allowed to lose data at some time within `span`.
    pub fn may_lose(&self, span: Span) -> bool {
        let overlaps = |loss: &Loss| loss.span.start <= span.end && span.start <= loss.span.end;
        self.losses.iter().any(|loss| self.durability < loss.survives && overlaps(loss))
    }

    /// Whether the node was allowed to lose data at any time before `time`.
    pub fn may_have_lost(&self, time: Duration) -> bool {
        self.may_lose(Duration::ZERO..time)
    }

    /// Whether the broker that answered this read may have had stale state for the partition.
    pub fn may_be_stale(&self, read: &Read) -> bool {
        self.is_replicated && read.span.start < self.final_reads_from
    }

    pub fn all_reads(&self) -> impl Iterator<Item = (&Partition, &Read)> {
        self.reads.iter().flat_map(|(at, reads)| reads.iter().map(move |read| (at, read)))
    }

    /// The offset below which DeleteRecords may have removed records.
    pub fn deleted_before(&self, topic: &str, index: i32) -> i64 {
        let deletions = self.record_deletions.iter();
        let own = deletions.filter(|it| (it.partition.topic, it.partition.index) == (topic, index));
        own.map(|it| it.before).max().unwrap_or(0)
    }

    /// Whether retention can delete records in this run.
    pub fn has_retention(&self) -> bool {
        self.retention.is_some() || self.tiering.retention_bytes.is_some()
    }

    /// Records that a topic has at least `partitions` partitions.
    pub fn saw_topic(&mut self, id: Uuid, partitions: i32) {
        let topic = self.topics.entry(id).or_default();
        topic.partitions = topic.partitions.max(partitions);
    }
}

impl Read {
    /// The batch that holds `offset`, if it is among those that were read.
    pub fn batch_at(&self, offset: i64) -> Option<&ReadBatch> {
        let holds =
            |it: &&ReadBatch| (it.header.base_offset..it.header.next_offset()).contains(&offset);
        self.batches.iter().find(holds)
    }
}
