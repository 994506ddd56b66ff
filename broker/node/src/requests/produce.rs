//! Runs Produce requests.
//!
//! The request is parsed in place, and each batch goes through these parts of [`PendingProduces`]:
//!
//! 1. [`admit`] refuses what the client may not write, or what does not exist.
//! 2. [`route`] forwards the batch if another shard owns its log ([`crossing`]), or holds it while
//!    the log is [`moving`].
//! 3. [`append`] validates and appends it, or queues it if its log cannot take it at once
//!    ([`waiting`]). One that begins a transaction first waits for the coordinator ([`verify`]).
//! 4. [`respond`] collects the results, and the last one sends the response.
//!
//! A request with acks = 0 gets no response, and an error closes its connection (rule 11 of
//! `wire/PROTOCOL.md`). The bytes that the shard decompresses for a request count against the
//! connection's share of the turn, and [`slow`] bounds them.

mod admit;
mod append;
mod crossing;
mod dead_letters;
mod moving;
mod prefetch;
mod respond;
mod route;
mod slow;
mod verify;
mod waiting;

use std::collections::VecDeque;
use std::sync::Arc;
use std::vec;

use bytes::Bytes;
use ringlog_api::produce::{ProduceResponseEntry, RECORD_ERRORS_MAX};
use ringlog_api::{MetadataCache, ResponseTarget};
use ringlog_ids::{ShardId, WallTime};
use ringlog_metadata::TopicPartition;
use ringlog_metadata::rules::TopicRules;
use ringlog_metrics::resources::ExhaustedResource;
use ringlog_partition::gather::FanOutRequests;
use ringlog_partition::refused::ProducerOrder;
use ringlog_partition::replica::{AckRecipient, AckWaiter, Acks, TopicName, VerificationGuard};
use ringlog_partition::slab::{LogKey, ProduceKey, SharePartitionKey, Slab, VerificationKey};
use ringlog_partition::topics::PartitionLocation;
use ringlog_partition::validate;
use ringlog_partition::validate::{BatchContext, ProduceError};
use ringlog_shard::buf::ReceiveChunk;
use ringlog_wire::batch::Codecs;
use smallvec::SmallVec;

pub use self::admit::congested_topic;
pub use self::crossing::PooledProduceData;
pub use self::respond::fail_unacked;
use self::slow::CodecAllowance;
use self::verify::{PendingVerification, UnverifiedBatch};
use self::waiting::AppendQueues;
use crate::context::Context;
use crate::message::{ProduceOrigin, ProducePart};

/// Who gets the results of a produce request.
#[derive(Clone, Copy, Debug)]
enum ProduceRequester {
    Client(ResponseTarget),
    /// The share partition with this key, which writes dead letters.
    Share(SharePartitionKey),
}

/// A produce request that waits for its partitions; each waiting entry is one part. Most requests
/// have one partition and need no extra allocation.
#[derive(Debug)]
struct PendingProduce {
    to: ProduceRequester,
    acks: Acks,
    /// Each topic, with the number of entries that belong to it.
    topics: SmallVec<(Arc<TopicName>, usize), 1>,
    entries: SmallVec<ProduceResponseEntry, 1>,
}

/// How far a batch has come on its way to the log.
#[derive(Clone, Copy)]
enum BatchStage {
    /// The batch is as its client has sent it.
    Received,
    /// The batch is valid, and has the form in which it is stored.
    Checked,
    /// The batch is checked, and its transaction was verified for the log with this key.
    Verified(LogKey, VerificationGuard),
}

impl BatchStage {
    /// Whether a batch in this stage may go into the log `log_key`. A verification is void once the
    /// log has been opened again, because the new log knows nothing of it.
    fn holds_for(self, log_key: LogKey) -> bool {
        match self {
            BatchStage::Received | BatchStage::Checked => true,
            BatchStage::Verified(verified_for, _) => verified_for == log_key,
        }
    }
}

/// A batch on its way to a partition of this shard, without its bytes.
#[derive(Clone, Copy)]
struct IncomingBatch {
    to: TopicPartition,
    /// Who is notified when the batch is durable.
    waiter: AckWaiter,
    stage: BatchStage,
}

impl IncomingBatch {
    /// The batch at position `entry` of a `request` that waits on `shard`.
    fn received(
        to: TopicPartition,
        shard: ShardId,
        request: ProduceKey,
        entry: u32,
    ) -> IncomingBatch {
        let what = AckRecipient::Produce(request);
        let waiter = AckWaiter { what, shard, entry, base_offset: -1, log_append_time: -1 };
        IncomingBatch { to, waiter, stage: BatchStage::Received }
    }
}

/// What has become of a batch that was not refused.
enum AppendOutcome {
    /// The batch is in the log, or the log has it from an earlier attempt.
    Appended,
    /// The batch begins a transaction in its partition, so the coordinator has to be asked first.
    NeedsVerification(UnverifiedBatch),
    /// The batch has to be tried again when this resource is available.
    Wait(ExhaustedResource),
}

/// The parameters and state shared by all appends of one request.
struct AppendParams {
    on_behalf: ProduceOrigin,
    allowance: CodecAllowance,
    acks: Acks,
    version: i16,
    /// How many more record errors the response may list.
    problems_left: usize,
    transactional_id: Option<Arc<str>>,
    /// The batches that wait for the transaction coordinator.
    unverified: Vec<UnverifiedBatch>,
    /// [`ProducePart::is_overtaking`] for the records that are being appended.
    is_overtaking: bool,
    /// The records of the request's only partition, if they were received into a separate chunk.
    pooled: Option<ReceiveChunk>,
}

impl AppendParams {
    fn new(
        on_behalf: ProduceOrigin,
        version: i16,
        transactional_id: Option<Arc<str>>,
    ) -> AppendParams {
        AppendParams {
            on_behalf,
            allowance: CodecAllowance::WHOLE,
            acks: match on_behalf {
                ProduceOrigin::Request(_, acks) => acks,
                ProduceOrigin::AcksZero(_) => Acks::None,
            },
            version,
            problems_left: RECORD_ERRORS_MAX,
            transactional_id,
            unverified: Vec::new(),
            is_overtaking: false,
            pooled: None,
        }
    }

    /// Splits off the parameters of one batch that has to wait.
    fn for_later(&mut self) -> AppendParams {
        let problems_left = self.problems_left.min(validate::RECORD_PROBLEMS_MAX);
        self.problems_left -= problems_left;
        AppendParams {
            problems_left,
            is_overtaking: self.is_overtaking,
            ..AppendParams::new(self.on_behalf, self.version, self.transactional_id.clone())
        }
    }

    fn context<'a>(&self, rules: &'a TopicRules, wall_time: WallTime) -> BatchContext<'a> {
        BatchContext {
            rules,
            produce_version: self.version,
            wall_time,
            problems_max: self.problems_left,
        }
    }

    /// A partition's records, from the request itself or from the separate chunk.
    fn records<'a>(&'a self, of_request: Option<&'a [u8]>) -> Option<&'a [u8]> {
        of_request.or(self.pooled.as_deref())
    }
}

/// Why all batches of a request are refused.
enum RequestError {
    /// Its transaction is denied or malformed. This takes precedence over all other errors.
    Transaction(ProduceError),
    /// The request is invalid. A denied topic or an unknown partition takes precedence.
    Invalid(ProduceError),
}

/// The state of a request while its partitions are being processed.
struct RequestState<'a> {
    /// The request's body.
    body: &'a [u8],
    /// The same bytes in a form that other shards can hold, once one of them needs it.
    shared_body: Option<Bytes>,
    pending: PendingProduce,
    /// The key under which the request will wait.
    key: ProduceKey,
    params: AppendParams,
    error: Option<RequestError>,
    /// Whether the client may write to the coordinators' topics.
    is_admin: bool,
}

/// The first version of Produce that names topics by their ids (KIP-516).
const TOPIC_ID_VERSION: i16 = 13;

fn count_refusal(cx: &mut Context<'_>, to: TopicPartition) {
    let location = cx.metadata.location(to).unwrap_or(PartitionLocation::Failed);
    cx.topic_counts(location, to.topic).refused();
    cx.count_partition_request(to, 0, true);
}

/// The produce requests in flight on one shard.
#[derive(Default)]
pub struct PendingProduces {
    pending: FanOutRequests<ProduceKey, PendingProduce>,
    /// Verifications sent to transaction coordinators, with the records that wait for them.
    verifications: Slab<VerificationKey, PendingVerification>,
    /// Records of other shards that wait for memory, oldest first. They count in their senders'
    /// accounts, which bounds this queue and holds their producers back.
    forwarded: VecDeque<(ShardId, vec::IntoIter<ProducePart>)>,
    /// The batches of this shard's clients for the partition that is changing its shard. They count
    /// like those on the bus.
    held: Vec<ProducePart>,
    /// The batches that were refused.
    pub order: ProducerOrder,
    /// Decompresses batches, one at a time.
    codecs: Codecs,
    queues: AppendQueues,
}

impl PendingProduces {
    /// The topic of which most bytes wait at their partitions.
    pub fn largest_backlog(&self, metadata: &MetadataCache) -> Option<String> {
        let (id, _) = self.queues.backlog.largest()?;
        Some(format!("the topic {}", metadata.topics.with_id(*id)?.name.name))
    }

    /// Whether no request of this shard's clients waits, and no batch for its partitions.
    pub fn is_empty(&self) -> bool {
        self.pending.is_empty() && self.queues.is_empty()
    }
}
