//! All that the clients of one node did and saw. Times are simulated time since the beginning.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use ringlog_storage::Durability;
use ringlog_wire::Uuid;
use ringlog_wire::batch::BatchHeader;

/// From sending a request to receiving its response.
pub type Span = Range<Duration>;

/// A partition of one incarnation of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Partition {
    pub topic: &'static str,
    pub topic_id: Uuid,
    pub index: i32,
}

pub struct History {
    /// The node's `--durability`.
    pub durability: Durability,
    /// The node's `log.retention.ms`, if records can get that old in a run.
    pub retention: Option<Duration>,
    /// When the node's wall clock was set, and how far ahead of the true time.
    pub clock_leads: Vec<(Duration, Duration)>,
    /// Whether it is a cluster's. A deposed or a new leader may then show an old high watermark.
    pub is_replicated: bool,
    pub losses: Vec<Loss>,
    /// A batch's index here is the key of its records.
    pub batches: Vec<SentBatch>,
    pub transactions: Vec<Transaction>,
    /// The ids that were given to idempotent producers.
    pub producer_ids: Vec<i64>,
    /// Of each partition, in the order in which the responses came.
    pub reads: BTreeMap<Partition, Vec<Read>>,
    /// A commit's index here is the offset that it commits.
    pub commits: Vec<OffsetCommit>,
    pub fetched_offsets: Vec<FetchedOffset>,
    pub topics: BTreeMap<Uuid, Topic>,
    pub record_deletions: Vec<RecordDeletion>,
    /// The records sent to the compacted topic. A record's index here is its value.
    pub updates: Vec<Update>,
    pub scans: Vec<Scan>,
    /// The scans that ended in a storage error.
    pub unreadable_scans: Vec<Span>,
    /// The partitions that exist in the end.
    pub final_partitions: BTreeSet<Partition>,
    /// From this time on no client writes, and everything is read once more.
    pub final_reads_from: Duration,
}

/// A crash or disk errors, which may lose whatever is less durable than `survives`.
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
    /// The base offset that was acknowledged, and the request that was.
    pub acknowledged: Option<(i64, Span)>,
}

#[derive(Default)]
pub struct Transaction {
    /// When the producer first asked to commit it.
    pub commit_requested: Option<Duration>,
    /// When the commit was acknowledged.
    pub committed: Option<Duration>,
}

/// What a fetch response says of one partition.
pub struct Read {
    pub span: Span,
    pub read_committed: bool,
    pub fetch_offset: i64,
    pub log_start: i64,
    pub last_stable: i64,
    pub high_watermark: i64,
    pub batches: Vec<ReadBatch>,
}

pub struct ReadBatch {
    pub header: BatchHeader,
    /// An index into [`History::batches`]; `None` for a transaction marker.
    pub id: Option<usize>,
    /// The response's list of aborted transactions covers it.
    pub is_aborted: bool,
}

pub struct OffsetCommit {
    pub group: &'static str,
    pub partition: Partition,
    pub transaction: Option<usize>,
    pub sent: Duration,
    /// When it was acknowledged; not set for a commit within a transaction.
    pub acknowledged: Option<Duration>,
}

pub struct FetchedOffset {
    pub group: &'static str,
    pub partition: Partition,
    pub span: Span,
    /// An index into [`History::commits`]; `None` if nothing is committed.
    pub commit: Option<usize>,
    /// The coordinator may have had a successor already.
    pub may_be_stale: bool,
}

#[derive(Default)]
pub struct Topic {
    /// The most partitions that were acknowledged or seen in metadata.
    pub partitions: i32,
    pub delete_requested: bool,
    pub delete_acknowledged: bool,
}

/// A DeleteRecords request, which names its topic by name only.
pub struct RecordDeletion {
    pub partition: Partition,
    pub before: i64,
    /// It cannot have reached a later topic of the same name.
    pub is_topic_certain: bool,
    /// When it was answered without an error.
    pub acknowledged: Option<Duration>,
}

pub struct Update {
    pub key: u8,
    pub sent: Duration,
    /// The offset that was acknowledged.
    pub offset: Option<i64>,
}

/// The compacted topic, read from its beginning to its high watermark.
pub struct Scan {
    pub span: Span,
    /// Indexes into [`History::updates`], by offset.
    pub records: BTreeMap<i64, usize>,
}

impl History {
    pub fn new(durability: Durability) -> History {
        History {
            durability,
            retention: None,
            clock_leads: Vec::new(),
            is_replicated: false,
            losses: Vec::new(),
            batches: Vec::new(),
            transactions: Vec::new(),
            producer_ids: Vec::new(),
            reads: BTreeMap::new(),
            commits: Vec::new(),
            fetched_offsets: Vec::new(),
            topics: BTreeMap::new(),
            record_deletions: Vec::new(),
            updates: Vec::new(),
            scans: Vec::new(),
            unreadable_scans: Vec::new(),
            final_partitions: BTreeSet::new(),
            final_reads_from: Duration::MAX,
        }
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

    /// Whether a read may have been answered from outdated knowledge of its partition.
    pub fn may_be_stale(&self, read: &Read) -> bool {
        self.is_replicated && read.span.start < self.final_reads_from
    }

    pub fn all_reads(&self) -> impl Iterator<Item = (&Partition, &Read)> {
        self.reads.iter().flat_map(|(at, reads)| reads.iter().map(move |read| (at, read)))
    }

    /// Notes that a topic has at least so many partitions.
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
