//! Transactional offset commits. Like other transactional records, they are appended only after the
//! transaction coordinator has confirmed that this partition belongs to the transaction (rules 33,
//! 34 of `wire/PROTOCOL.md`).
//!
//! Invariant: the offsets are appended in the same turn in which the confirmation is rechecked.

use ringlog_coordinators::{
    CoordinatorEvent, CoordinatorResponse, RequestTicket, TypedRequest, group, txn,
};
use ringlog_metadata::internal_topics::CoordinatorKind;
use ringlog_metrics::refusals::ResponsibleParty;
use ringlog_metrics::resources::ExhaustedResource;
use ringlog_partition::replica::VerificationGuard;
use ringlog_partition::slab::{CallerKey, LogKey, OffsetCommitKey};
use ringlog_wire::error::ErrorCode;

use super::Coordinators;
use crate::context::Context;
use crate::message::{CoordinatorCaller, event};

/// The first version of TxnOffsetCommit that adds the group's partition to the transaction
/// implicitly.
const ADDS_SINCE: i16 = 5;
/// The first version of TxnOffsetCommit whose clients understand TRANSACTION_ABORTABLE.
const ABORTABLE_SINCE: i16 = 4;

/// A commit that waits for its transaction's coordinator.
pub(super) struct UnverifiedCommit {
    log_key: LogKey,
    ticket: RequestTicket,
    commit: group::TxnCommit,
    producer: (i64, i16),
    guard: VerificationGuard,
}

impl Coordinators {
    /// Passes a commit to the group coordinator once its transaction is verified for this
    /// partition.
    pub fn verify_offsets(
        &mut self,
        cx: &mut Context<'_>,
        log_key: LogKey,
        ticket: RequestTicket,
        commit: group::TxnCommit,
    ) {
        let group::TxnCommit { ref request, version } = commit;
        let producer = (request.producer_id, request.producer_epoch);
        let claim = cx.metadata.claim(&request.transactional_id);
        let begun = cx
            .logs
            .get_mut(log_key)
            .map(|it| it.partition_mut().begin_offsets_verification(producer.0, producer.1, claim));
        let guard = match begun.unwrap_or(Err(ErrorCode::NotCoordinator)) {
            Ok(Some(guard)) => guard,
            Ok(None) => return self.decide_offsets(cx, log_key, ticket, commit),
            Err(code) => {
                if code == ErrorCode::CoordinatorLoadInProgress {
                    let whom = format_args!("the transactions of the group {}", request.group_id);
                    cx.refused(ExhaustedResource::Transactions, ResponsibleParty::Broker, &whom);
                }
                return self.respond_to_caller(cx, ticket, Err(code));
            }
        };
        let transactional_id = request.transactional_id.clone();
        let partition = cx.metadata.offsets_partition_of(&request.group_id);
        let partitions = vec![(CoordinatorKind::Groups.topic().to_string(), partition)];
        let waiting = UnverifiedCommit { log_key, ticket, commit, producer, guard };
        let caller = CoordinatorCaller::OffsetCommit(self.verifying.insert(waiting));
        let add = version >= ADDS_SINCE;
        cx.verify_transaction(event::TxnVerification {
            caller,
            transactional_id,
            producer,
            partitions,
            add,
        });
    }

    /// The transaction's coordinator has answered.
    pub fn offsets_verified(
        &mut self,
        cx: &mut Context<'_>,
        key: OffsetCommitKey,
        response: Result<CoordinatorResponse, ErrorCode>,
    ) {
        let Some(waiting) = self.verifying.remove(key) else { return };
        let UnverifiedCommit { log_key, ticket, commit, producer: (producer_id, epoch), guard } =
            waiting;
        if self.callers.get(CallerKey::from_u64(ticket.0)).is_none() {
            // The coordinator was unloaded meanwhile, and the client has already got an error.
            return;
        }
        match verified(response, commit.version)
            .and_then(|()| self.check_offsets_verification(cx, log_key, producer_id, epoch, guard))
        {
            Ok(()) => self.decide_offsets(cx, log_key, ticket, commit),
            Err(code) => self.respond_to_caller(cx, ticket, Err(code)),
        }
    }

    fn decide_offsets(
        &mut self,
        cx: &mut Context<'_>,
        log_key: LogKey,
        ticket: RequestTicket,
        commit: group::TxnCommit,
    ) {
        let event = CoordinatorEvent::Group(group::GroupEvent::TxnCommit(ticket, commit));
        self.decide_for(cx, log_key, Some(ticket), |machine, context| machine.step(event, context));
    }

    fn check_offsets_verification(
        &self,
        cx: &mut Context<'_>,
        log_key: LogKey,
        producer_id: i64,
        epoch: i16,
        guard: VerificationGuard,
    ) -> Result<(), ErrorCode> {
        if cx.must_settle_first(log_key, producer_id, epoch) {
            return Err(ErrorCode::CoordinatorLoadInProgress);
        }
        let replica = cx.logs.get_mut(log_key).ok_or(ErrorCode::NotCoordinator)?;
        if replica.partition().is_under_min_isr() {
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        replica.partition_mut().check_offsets_verification(producer_id, epoch, guard)
    }
}

/// Translates the transaction coordinator's response into error codes that group clients know.
fn verified(
    response: Result<CoordinatorResponse, ErrorCode>,
    version: i16,
) -> Result<(), ErrorCode> {
    let code = match response.map(txn::VerifyPartitions::response) {
        Ok(partitions) => partitions.first().map_or(ErrorCode::None, |(_, _, code)| *code),
        Err(code) => code,
    };
    match code {
        ErrorCode::None => Ok(()),
        // These errors concern the transaction coordinator, but the client would rediscover the
        // group's.
        ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable => {
            Err(ErrorCode::CoordinatorLoadInProgress)
        }
        ErrorCode::TransactionAbortable if version < ABORTABLE_SINCE => {
            Err(ErrorCode::InvalidTxnState)
        }
        code => Err(code),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_other_coordinator_says_is_told_in_words_that_clients_of_groups_know() {
        use ErrorCode::*;
        let cases = [
            (NotCoordinator, 5, CoordinatorLoadInProgress),
            (CoordinatorNotAvailable, 5, CoordinatorLoadInProgress),
            (TransactionAbortable, 3, InvalidTxnState),
            (TransactionAbortable, 4, TransactionAbortable),
            (ConcurrentTransactions, 5, ConcurrentTransactions),
        ];
        for (said, version, told) in cases {
            let response = txn::TxnResponse::Verify(vec![(String::new(), 0, said)]);
            assert_eq!(
                verified(Ok(CoordinatorResponse::Transaction(response)), version),
                Err(told),
                "{said}"
            );
            assert_eq!(verified(Err(said), version), Err(told), "{said}");
        }
    }
}
