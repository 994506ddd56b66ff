//! The transaction coordinator of one partition of `__transaction_state`.
//!
//! ```text
//! config    settings by Kafka's names, limits        machine   the ids, their deadlines, replay
//! state     one id and how it changes                init      InitProducerId
//! record    __transaction_state's records            add       AddPartitions, AddOffsets, Verify
//! event     what comes in                            end       EndTxn, fencing, completion
//! command   what goes out                            markers   markers written, failed, gone
//! query     DescribeTransactions, ListTransactions   idle      ids without a transaction
//! settle    a leader ends a hanging transaction      inquiry   the answers to that leader
//! ```
//!
//! The coordinator is a pure state machine: it takes events and the time, and returns records and
//! commands. It applies each decision at once. The commands of a [`TxnOutput`] are executed when
//! its records and all earlier records are durable. If the append fails, the machine is dropped and
//! rebuilt from the log.
//!
//! Guarantees: all partitions of a transaction get the decision in its PREPARE_* record. A producer
//! with an outdated epoch is refused. Every request (`RequestTicket`) is answered exactly once.
//! Replaying the records gives the same [`Transaction`]s, except for `last_producer_epoch`, which
//! Kafka's record has no field for.
//!
//! The behaviour follows Kafka 4.3.1 (kafka.coordinator.transaction), with three deliberate
//! differences. A change has no pending state, so a request that follows a change in flight sees
//! its outcome instead of getting CONCURRENT_TRANSACTIONS. A produce request that adds its
//! partition waits here for the markers instead of retrying. Memory use is limited.

mod add;
mod command;
pub mod config;
mod end;
mod event;
mod idle;
mod init;
mod inquiry;
mod machine;
mod markers;
mod query;
pub mod record;
pub mod settle;
pub mod state;

#[cfg(test)]
mod sim;
#[cfg(test)]
mod tests;

pub use command::{TxnCommand, TxnMarkers, TxnOutput, TxnResponse};
pub use config::TxnConfig;
pub use event::{
    AddOffsets, AddPartitions, DescribeTransaction, EndTxn, InitProducerId, ListTransactions,
    MarkerWritten, QueryTxnOutcomes, Refused, TransactionalIdFilter, TxnEvent, TxnFilters,
    VerifyPartitions, states_named,
};
pub use machine::TransactionCoordinator;
pub use record::ReplayError;
pub use state::{Transaction, TxnState};

use ringlog_wire::error::ErrorCode;
pub use ringlog_wire::records::TransactionRecord;

/// A source of new producer ids. It returns `None` if no id is available right now.
pub type ProducerIds<'a> = &'a mut dyn FnMut() -> Option<i64>;

/// Kafka's error code for when no producer id is available. Clients retry it.
const NO_PRODUCER_ID_AVAILABLE: ErrorCode = ErrorCode::CoordinatorLoadInProgress;

/// Maps PRODUCER_FENCED to INVALID_PRODUCER_EPOCH for request versions below `first`, whose clients
/// do not know the newer code (rule 42 of `wire/PROTOCOL.md`).
fn fenced_since(first: i16, version: i16, error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::ProducerFenced if version < first => ErrorCode::InvalidProducerEpoch,
        error => error,
    }
}
