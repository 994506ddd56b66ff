//! The transaction coordinator's events.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use ringlog_metadata::MetadataImage;
use ringlog_wire::api::add_offsets_to_txn::AddOffsetsToTxnRequest;
use ringlog_wire::api::add_partitions_to_txn::AddPartitionsToTxnTransaction;
use ringlog_wire::api::end_txn::EndTxnRequest;
use ringlog_wire::api::init_producer_id::InitProducerIdRequest;
use ringlog_wire::api::list_transactions::Question;
use ringlog_wire::error::ErrorCode;

use super::settle::Fingerprint;
use super::state::TxnState;
use crate::RequestTicket;

/// The error code of each partition that cannot be added to a transaction, by topic and index.
pub type Refused = BTreeMap<String, BTreeMap<i32, ErrorCode>>;

/// An input to the transaction coordinator.
#[allow(missing_docs, reason = "a request is described at its type")]
#[derive(Clone, Debug)]
pub enum TxnEvent {
    InitProducerId(RequestTicket, InitProducerId),
    AddPartitions(RequestTicket, AddPartitions),
    AddOffsets(RequestTicket, AddOffsets),
    EndTxn(RequestTicket, EndTxn),
    Verify(RequestTicket, VerifyPartitions),
    MarkerWritten(MarkerWritten),
    Describe(RequestTicket, DescribeTransaction),
    List(RequestTicket, ListTransactions),
    Inquire(RequestTicket, QueryTxnOutcomes),
    /// Topics were deleted, so their partitions need no marker.
    TopicsDeleted {
        /// The names of the deleted topics.
        topics: Vec<String>,
    },
}

/// A producer asks for its id and epoch.
#[derive(Clone, Debug)]
pub struct InitProducerId {
    /// The request's version.
    pub version: i16,
    /// The request.
    pub request: InitProducerIdRequest,
}

/// AddPartitionsToTxn: add partitions to a transaction, or verify that they are part of it.
#[derive(Clone, Debug)]
pub struct AddPartitions {
    /// The request's version.
    pub version: i16,
    /// One transaction of the request; versions 0 to 3 have one only.
    pub transaction: AddPartitionsToTxnTransaction,
    /// The partitions that are unknown or forbidden, with their error codes. If there is any,
    /// no partition is added (rule 37 of `wire/PROTOCOL.md`).
    pub refused: Refused,
}

/// AddOffsetsToTxn: add a group's offsets to a transaction.
#[derive(Clone, Debug)]
pub struct AddOffsets {
    /// The request's version.
    pub version: i16,
    /// The request.
    pub request: AddOffsetsToTxnRequest,
    /// The partition of `__consumer_offsets` that stores the group's offsets.
    pub offsets_partition: i32,
}

/// EndTxn: commit or abort a transaction.
#[derive(Clone, Debug)]
pub struct EndTxn {
    /// The request's version: from 5 on, each transaction has an epoch of its own.
    pub version: i16,
    /// The request.
    pub request: EndTxnRequest,
}

/// A request to verify that partitions are part of a transaction. A partition's leader sends it
/// for a Produce, and a group coordinator for a TxnOffsetCommit.
#[derive(Clone, Debug)]
pub struct VerifyPartitions {
    /// The transactional id.
    pub transactional_id: String,
    /// The producer's id.
    pub producer_id: i64,
    /// The producer's epoch.
    pub producer_epoch: i16,
    /// The topic name and index of each partition to verify.
    pub partitions: Vec<(String, i32)>,
    /// Whether to add the partitions (Produce v12+, TxnOffsetCommit v5+) instead of only
    /// checking that they were added.
    pub add: bool,
}

/// The outcome of writing a marker to one partition.
#[derive(Clone, Debug)]
pub struct MarkerWritten {
    /// The transactional id.
    pub transactional_id: String,
    /// The marker's producer id.
    pub producer_id: i64,
    /// The marker's epoch.
    pub producer_epoch: i16,
    /// The coordinator epoch of the [`super::TxnCommand::WriteMarkers`] that this answers. Results
    /// from earlier epochs are ignored: this coordinator's own marker is still in flight and
    /// must not arrive during the next transaction.
    pub coordinator_epoch: i32,
    /// The partition's topic.
    pub topic: String,
    /// The partition index.
    pub partition: i32,
    /// The outcome. UNKNOWN_TOPIC_OR_PARTITION means that the marker's recipient does not know
    /// the partition.
    pub result: ErrorCode,
    /// The transaction that the marker has ended. A repeated marker ends none, and an Apache leader
    /// names none.
    pub fingerprint: Option<Fingerprint>,
}

/// One id of a DescribeTransactions request.
#[derive(Clone, Debug)]
pub struct DescribeTransaction {
    /// The transactional id.
    pub transactional_id: String,
}

/// A ListTransactions request.
#[derive(Clone, Debug)]
pub struct ListTransactions {
    /// The request's filters, which all coordinators share.
    pub filters: Arc<TxnFilters>,
}

/// A partition's leader asks about transactions that it may have to settle.
#[derive(Clone, Debug)]
pub struct QueryTxnOutcomes {
    /// The transactions, of any coordinator.
    pub questions: Vec<Question>,
    /// The leader epoch of each question's partition, according to the coordinator's metadata.
    pub(super) leader_epochs: Vec<Option<i32>>,
}

impl QueryTxnOutcomes {
    /// The request with these questions.
    pub fn new(questions: Vec<Question>) -> QueryTxnOutcomes {
        QueryTxnOutcomes { leader_epochs: vec![None; questions.len()], questions }
    }

    /// Takes the leader epochs from the metadata by which the coordinator sends its markers.
    pub(crate) fn look_up_leaders(&mut self, image: &MetadataImage) {
        let epoch = |it: &Question| Some(image.partition(it.topic_id, it.partition)?.leader_epoch);
        self.leader_epochs = self.questions.iter().map(epoch).collect();
    }
}

/// The filters of ListTransactions. A listed transaction must pass all of them.
#[derive(Clone, Debug, Default)]
pub struct TxnFilters {
    /// The states to list. `None` means all states.
    pub states: Option<BTreeSet<TxnState>>,
    /// Producer ids; empty for all.
    pub producer_ids: HashSet<i64>,
    /// Only transactions running longer than this many milliseconds; negative for all.
    pub duration_ms: Option<i64>,
    /// Only transactional ids that match this filter.
    pub id: Option<TransactionalIdFilter>,
}

/// Parses state names for [`TxnFilters::states`]. Also returns the unknown names, without
/// duplicates.
pub fn states_named(names: Vec<String>) -> (Option<BTreeSet<TxnState>>, Vec<String>) {
    if names.is_empty() {
        return (None, Vec::new());
    }
    let mut states = BTreeSet::new();
    let mut unknown = BTreeSet::new();
    for name in names {
        match TxnState::from_name(&name) {
            Some(state) => drop(states.insert(state)),
            None => drop(unknown.insert(name)),
        }
    }
    (Some(states), unknown.into_iter().collect())
}

/// A predicate on transactional ids; the caller compiles it from the request's pattern.
#[derive(Clone)]
pub struct TransactionalIdFilter(pub Arc<dyn Fn(&str) -> bool + Send + Sync>);

impl std::fmt::Debug for TransactionalIdFilter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("IdFilter")
    }
}
