//! InitProducerId: assigns a producer id and epoch, and fences earlier instances.
//!
//! After an error, a producer may send its current id and epoch to get the next epoch (KIP-360).
//! This is rejected if a newer instance has taken over the transactional id.

use std::sync::Arc;

use ringlog_wire::api::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use ringlog_wire::error::ErrorCode;

use super::command::{TxnOutput, TxnResponse};
use super::idle::idle_bytes;
use super::machine::TransactionCoordinator;
use super::state::{
    AssignedProducerId, EPOCH_EXHAUSTED, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, Transaction, TxnEnding,
    TxnState,
};
use super::{NO_PRODUCER_ID_AVAILABLE, ProducerIds, fenced_since};
use crate::RequestTicket;
use crate::memory::AllocationPurpose;

/// The current producer id and epoch that a producer claims to have, if it sent any.
type Expected = Option<(i64, i16)>;

impl TransactionCoordinator {
    pub(super) fn init_producer_id(
        &mut self,
        now_ms: i64,
        to: RequestTicket,
        version: i16,
        request: InitProducerIdRequest,
        ids: ProducerIds<'_>,
        out: &mut TxnOutput,
    ) {
        let given = self.initialize(now_ms, &request, ids, out);
        let error_code = given.err().unwrap_or(ErrorCode::None);
        let (producer_id, producer_epoch) = given.unwrap_or((NO_PRODUCER_ID, NO_PRODUCER_EPOCH));
        out.respond(
            to,
            TxnResponse::InitProducerId(InitProducerIdResponse {
                throttle_time_ms: 0,
                error_code: fenced_since(4, version, error_code),
                producer_id,
                producer_epoch,
            }),
        );
    }

    fn initialize(
        &mut self,
        now_ms: i64,
        request: &InitProducerIdRequest,
        ids: ProducerIds<'_>,
        out: &mut TxnOutput,
    ) -> Result<(i64, i16), ErrorCode> {
        let expected = match (request.producer_id, request.producer_epoch) {
            (NO_PRODUCER_ID, NO_PRODUCER_EPOCH) => None,
            (NO_PRODUCER_ID, _) | (_, NO_PRODUCER_EPOCH) => return Err(ErrorCode::InvalidRequest),
            both => Some(both),
        };
        let timeout_ms = request.transaction_timeout_ms;
        let Some(id) = &request.transactional_id else {
            return ids().map(|id| (id, 0)).ok_or(NO_PRODUCER_ID_AVAILABLE);
        };
        if id.is_empty() {
            return Err(ErrorCode::InvalidRequest);
        }
        if timeout_ms <= 0 || timeout_ms > self.config.transaction_max_timeout_ms {
            return Err(ErrorCode::InvalidTransactionTimeout);
        }
        let (id, before) = match self.find(id) {
            Some((id, transaction)) => (id, transaction.into_owned()),
            None => self.first_seen(now_ms, id, timeout_ms, ids)?,
        };
        if before.state.is_prepared() {
            // The producer may already know its next id or epoch.
            return Err(ErrorCode::ConcurrentTransactions);
        }
        if !expected.is_none_or(|(id, epoch)| holds(&before, id, epoch)) {
            return Err(ErrorCode::ProducerFenced);
        }
        match before.state {
            // Kafka would abort the transaction of the instance that fenced this one.
            TxnState::Ongoing if expected.is_some_and(|expected| expected != before.identity()) => {
                Err(ErrorCode::ProducerFenced)
            }
            TxnState::Ongoing => {
                // No producer gets the epoch of this abort. The client retries, and then gets the
                // following epoch.
                let version = self.config.transaction_version;
                let end = TxnEnding { committed: false, version, fence: true };
                self.end(now_ms, &id, end, ids, out)?;
                Err(ErrorCode::ConcurrentTransactions)
            }
            _ => {
                let given = next(&before, expected, self.config.producer_id_floor, ids)?;
                self.change(now_ms, &id, before.initialized(given, timeout_ms, now_ms), out);
                Ok((given.producer_id, given.producer_epoch))
            }
        }
    }

    fn first_seen(
        &self,
        now_ms: i64,
        id: &str,
        timeout_ms: i32,
        ids: ProducerIds<'_>,
    ) -> Result<(Arc<str>, Transaction), ErrorCode> {
        if !self.meter.admit(id, AllocationPurpose::New, idle_bytes(id)) {
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        let producer_id = ids().ok_or(NO_PRODUCER_ID_AVAILABLE)?;
        Ok((Arc::from(id), Transaction::new(producer_id, timeout_ms, now_ms)))
    }
}

/// Whether the claimed producer id is valid for this transactional id. The epoch is checked later.
fn holds(transaction: &Transaction, producer_id: i64, producer_epoch: i16) -> bool {
    transaction.producer_epoch == NO_PRODUCER_EPOCH
        || transaction.producer_id == producer_id
        // The epochs were used up, and the response with the new producer id was lost.
        || transaction.previous_producer_id == producer_id && producer_epoch >= EPOCH_EXHAUSTED
}

/// The producer id and epoch that InitProducerId returns next. An id below `id_floor` is replaced.
fn next(
    before: &Transaction,
    expected: Expected,
    id_floor: i64,
    ids: ProducerIds<'_>,
) -> Result<AssignedProducerId, ErrorCode> {
    let epoch = before.producer_epoch;
    let keeps = expected.is_none_or(|(_, expected)| expected == epoch);
    if (before.is_exhausted() || before.producer_id < id_floor) && keeps {
        let producer_id = ids().ok_or(NO_PRODUCER_ID_AVAILABLE)?;
        let last_producer_epoch = expected.map_or(NO_PRODUCER_EPOCH, |_| epoch);
        return Ok(AssignedProducerId { producer_id, producer_epoch: 0, last_producer_epoch });
    }
    let (producer_epoch, last_producer_epoch) = match expected {
        None => (epoch + 1, NO_PRODUCER_EPOCH),
        Some(_) if keeps || epoch == NO_PRODUCER_EPOCH => (epoch + 1, epoch),
        // A retry after a lost response gets the same result.
        Some((_, expected)) if expected == before.last_producer_epoch => (epoch, expected),
        Some(_) => return Err(ErrorCode::ProducerFenced),
    };
    Ok(AssignedProducerId { producer_id: before.producer_id, producer_epoch, last_producer_epoch })
}
