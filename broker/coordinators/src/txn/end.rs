//! EndTxn, and the coordinator's own aborts.
//!
//! EndTxn v0-4 is transaction version 1: the epoch does not change, so a retry has the same epoch.
//! v5 is version 2: every end bumps the epoch, so a retry has the previous epoch and the end of a
//! new transaction has the current one. Kafka 4.3's tables:
//!
//! ```text
//!                    v0-4: the epoch of now     v5: one less          v5: the epoch of now
//!                    abort     commit           abort     commit      abort    commit
//! EMPTY              state     state            fenced    fenced      bump     state
//! ONGOING            end       end              fenced    fenced      end      end
//! PREPARE_*          concurrent                 concurrent            concurrent
//! COMPLETE_ABORT     none      state            none      state       bump     state
//! COMPLETE_COMMIT    state     none             state     none        bump     state
//! ```
//!
//! "state" means INVALID_TXN_STATE. "bump" aborts an empty transaction, which gives the producer a
//! new epoch. A v5 request is not validated in PREPARE_*: the producer may already be using the
//! next epoch, or its producer id may have run out of epochs.
//!
//! The previous epoch counts as a retry only after a version 2 end. A version 1 end bumps no epoch,
//! so there the sender is a zombie. (Kafka 4.3 gives that zombie the current epoch.)

use std::sync::Arc;

use ringlog_wire::api::end_txn::{EndTxnRequest, EndTxnResponse, VERSION_OF_EPOCHS_MIN};
use ringlog_wire::error::ErrorCode;

use super::command::{TxnOutput, TxnResponse};
use super::machine::TransactionCoordinator;
use super::state::{
    EPOCH_BUMP_SINCE, EPOCH_EXHAUSTED, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, Transaction, TxnEnding,
    TxnState,
};
use super::{NO_PRODUCER_ID_AVAILABLE, ProducerIds, fenced_since};
use crate::RequestTicket;

/// The outcome of a valid EndTxn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EndTxnDecision {
    /// A retry: the transaction has already ended.
    Done,
    /// The transaction ends now.
    End,
}

impl TransactionCoordinator {
    pub(super) fn end_txn(
        &mut self,
        now_ms: i64,
        to: RequestTicket,
        version: i16,
        request: EndTxnRequest,
        ids: ProducerIds<'_>,
        out: &mut TxnOutput,
    ) {
        let ended = self.try_end_txn(now_ms, version, &request, ids, out);
        let error_code = ended.err().unwrap_or(ErrorCode::None);
        let nothing = (NO_PRODUCER_ID, NO_PRODUCER_EPOCH);
        let bumps = version >= VERSION_OF_EPOCHS_MIN;
        let (producer_id, producer_epoch) = ended.ok().filter(|_| bumps).unwrap_or(nothing);
        out.respond(
            to,
            TxnResponse::EndTxn(EndTxnResponse {
                throttle_time_ms: 0,
                error_code: fenced_since(2, version, error_code),
                producer_id,
                producer_epoch,
            }),
        );
    }

    /// Ends a transaction. Returns the producer id and epoch that the producer must use next.
    fn try_end_txn(
        &mut self,
        now_ms: i64,
        version: i16,
        request: &EndTxnRequest,
        ids: ProducerIds<'_>,
        out: &mut TxnOutput,
    ) -> Result<(i64, i16), ErrorCode> {
        if request.transactional_id.is_empty() {
            return Err(ErrorCode::InvalidRequest);
        }
        let (id, transaction) =
            self.find(&request.transactional_id).ok_or(ErrorCode::InvalidProducerIdMapping)?;
        let second = version >= VERSION_OF_EPOCHS_MIN;
        let decision = if second {
            decide_v2(&transaction, request)?
        } else {
            decide_v1(&transaction, request)?
        };
        if decision == EndTxnDecision::Done {
            return Ok(transaction.identity());
        }
        let version = if second { EPOCH_BUMP_SINCE } else { 0 };
        let end = TxnEnding { committed: request.committed, version, fence: false };
        self.end(now_ms, &id, end, ids, out)
    }

    /// Moves a transaction to PREPARE_* and sends its markers. Returns the producer id and epoch
    /// that the producer must use next.
    ///
    /// # Errors
    ///
    /// Fails without a change if a new producer id is needed and none is available.
    pub(super) fn end(
        &mut self,
        now_ms: i64,
        id: &Arc<str>,
        end: TxnEnding,
        ids: ProducerIds<'_>,
        out: &mut TxnOutput,
    ) -> Result<(i64, i16), ErrorCode> {
        let (_, before) = self.find(id).expect("the id was looked up");
        let next_producer_id = if end.version >= EPOCH_BUMP_SINCE && before.is_exhausted() {
            ids().ok_or(NO_PRODUCER_ID_AVAILABLE)?
        } else {
            NO_PRODUCER_ID
        };
        let prepared = before.prepared(end, next_producer_id, now_ms);
        let identity = prepared.identity_after();
        let nowhere = prepared.partitions.is_empty();
        self.change(now_ms, id, prepared, out);
        if nowhere {
            self.complete(now_ms, id, out);
        } else {
            self.send_markers(id, None, out);
        }
        Ok(identity)
    }
}

/// Validates an EndTxn of transaction version 1.
fn decide_v1(
    transaction: &Transaction,
    request: &EndTxnRequest,
) -> Result<EndTxnDecision, ErrorCode> {
    if transaction.producer_id != request.producer_id {
        return Err(ErrorCode::InvalidProducerIdMapping);
    }
    if transaction.producer_epoch != request.producer_epoch {
        return Err(ErrorCode::ProducerFenced);
    }
    match (transaction.state, request.committed) {
        (TxnState::Ongoing, _) => Ok(EndTxnDecision::End),
        (TxnState::CompleteCommit, true) | (TxnState::CompleteAbort, false) => {
            Ok(EndTxnDecision::Done)
        }
        (TxnState::PrepareCommit | TxnState::PrepareAbort, _) => {
            Err(ErrorCode::ConcurrentTransactions)
        }
        _ => Err(ErrorCode::InvalidTxnState),
    }
}

/// Validates an EndTxn of transaction version 2.
fn decide_v2(
    transaction: &Transaction,
    request: &EndTxnRequest,
) -> Result<EndTxnDecision, ErrorCode> {
    if transaction.state.is_prepared() {
        return Err(ErrorCode::ConcurrentTransactions);
    }
    let epoch = transaction.producer_epoch;
    let same_producer = transaction.producer_id == request.producer_id;
    let current = same_producer && request.producer_epoch == epoch;
    // The epochs were used up, and the answer with the new id was lost.
    let overflowed = transaction.previous_producer_id == request.producer_id
        && request.producer_epoch == EPOCH_EXHAUSTED
        && epoch == 0;
    let gave_epoch = transaction.client_version >= EPOCH_BUMP_SINCE;
    let bumped =
        gave_epoch && same_producer && request.producer_epoch.checked_add(1) == Some(epoch);
    if !same_producer && !overflowed {
        return Err(ErrorCode::InvalidProducerIdMapping);
    }
    match transaction.state {
        TxnState::Ongoing if current => Ok(EndTxnDecision::End),
        TxnState::Empty if current && !request.committed => Ok(EndTxnDecision::End),
        TxnState::Empty if current => Err(ErrorCode::InvalidTxnState),
        TxnState::CompleteCommit | TxnState::CompleteAbort if bumped || overflowed => {
            if (transaction.state == TxnState::CompleteCommit) == request.committed {
                Ok(EndTxnDecision::Done)
            } else {
                Err(ErrorCode::InvalidTxnState)
            }
        }
        TxnState::CompleteCommit | TxnState::CompleteAbort if current => {
            if request.committed {
                Err(ErrorCode::InvalidTxnState)
            } else {
                Ok(EndTxnDecision::End)
            }
        }
        _ => Err(ErrorCode::ProducerFenced),
    }
}
