//! The transaction coordinator's commands and responses.

use ringlog_wire::api::add_offsets_to_txn::AddOffsetsToTxnResponse;
use ringlog_wire::api::add_partitions_to_txn::AddPartitionsToTxnResult;
use ringlog_wire::api::describe_transactions::TransactionState;
use ringlog_wire::api::end_txn::EndTxnResponse;
use ringlog_wire::api::init_producer_id::InitProducerIdResponse;
use ringlog_wire::api::list_transactions::ListTransactionsResponse;
use ringlog_wire::error::ErrorCode;
use ringlog_wire::records::TransactionRecord;

use super::settle::OpenTxnFinding;
use crate::RequestTicket;
use crate::memory::heap_bytes;

/// The records and commands that one step produces.
#[derive(Debug, Default)]
pub struct TxnOutput {
    /// The records to append to the log as one batch.
    pub records: Vec<TransactionRecord>,
    /// The commands to execute once these records and all earlier records are durable.
    pub commands: Vec<TxnCommand>,
}

impl TxnOutput {
    pub(super) fn respond(&mut self, to: RequestTicket, response: TxnResponse) {
        self.commands.push(TxnCommand::Respond { to, response });
    }
}

/// An action for the runtime.
#[derive(Clone, Debug, PartialEq)]
pub enum TxnCommand {
    /// Answer a request.
    Respond {
        /// The request to answer.
        to: RequestTicket,
        /// The response.
        response: TxnResponse,
    },
    /// Write a transaction's markers. The runtime must report each partition's outcome, good or
    /// bad, with one [`super::TxnEvent::MarkerWritten`]. It may do so only when this command can no
    /// longer write to the partition, because a late marker would end the next transaction.
    WriteMarkers(TxnMarkers),
}

/// A transaction's markers.
#[derive(Clone, Debug, PartialEq)]
pub struct TxnMarkers {
    /// The transactional id.
    pub transactional_id: String,
    /// The producer's id.
    pub producer_id: i64,
    /// The producer epoch that the markers carry.
    pub producer_epoch: i16,
    /// The coordinator's epoch.
    pub coordinator_epoch: i32,
    /// True for a commit, false for an abort.
    pub committed: bool,
    /// Selects how the partition checks the producer epoch: 0, or 2 if the marker must carry a
    /// new epoch (rule 35 of `wire/PROTOCOL.md`).
    pub transaction_version: i8,
    /// The partitions that need the marker.
    pub partitions: Vec<(String, i32)>,
}

/// The transaction coordinator's response to a request.
#[derive(Clone, Debug, PartialEq)]
pub enum TxnResponse {
    /// The response to [`super::TxnEvent::InitProducerId`].
    InitProducerId(InitProducerIdResponse),
    /// The result for one transaction of an [`super::TxnEvent::AddPartitions`].
    AddPartitions(AddPartitionsToTxnResult),
    /// The response to [`super::TxnEvent::AddOffsets`].
    AddOffsets(AddOffsetsToTxnResponse),
    /// The response to [`super::TxnEvent::EndTxn`].
    EndTxn(EndTxnResponse),
    /// The response to [`super::TxnEvent::Verify`]: the coordinator's error code for each
    /// partition, in request order. `node/requests/produce/verify.rs` translates the codes for the
    /// producer.
    Verify(Vec<(String, i32, ErrorCode)>),
    /// The response to [`super::TxnEvent::Describe`].
    Describe(TransactionState),
    /// The response to [`super::TxnEvent::List`], with the transactions of this partition only.
    List(ListTransactionsResponse),
    /// The response to [`super::TxnEvent::Inquire`], in the order of the questions.
    Findings(Vec<OpenTxnFinding>),
}

impl TxnResponse {
    /// The approximate memory use in bytes. Contents are counted only for `Describe`, which can be
    /// large.
    pub fn bytes(&self) -> usize {
        let more = match self {
            TxnResponse::Describe(told) => {
                let topics = told.topics.iter();
                topics.map(|t| size_of_val(t) + t.topic.len() + 4 * t.partitions.len()).sum()
            }
            TxnResponse::List(told) => {
                let all = told.transaction_states.iter();
                let texts = all.flat_map(|it| [&it.transactional_id, &it.transaction_state]);
                size_of_val(&*told.transaction_states)
                    + texts.map(|it| heap_bytes(it.len())).sum::<usize>()
            }
            _ => 0,
        };
        size_of::<TxnResponse>() + more
    }
}
