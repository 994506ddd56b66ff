//! The transactions of one connection: which requests go to its coordinator, and when.
//!
//! Each transaction contains a fixed number of Produce requests. Before transaction version 2, the
//! client sends AddPartitionsToTxn before its first request to a partition. From version 2 on,
//! Produce adds the partition itself, and every transaction has its own epoch (KIP-890).
//!
//! Invariant: at most one request to the coordinator is in flight, and a transaction is ended only
//! after all its Produce requests are acknowledged. This module uses no clock and no socket.

use std::collections::BTreeSet;

use ringlog_wire::api::{add_partitions_to_txn as add, end_txn as end};
use ringlog_wire::message::Message;
use ringlog_wire::{ErrorCode, client, header};

use crate::control::CLIENT_ID;
use crate::error::Error;

/// The level of the `transaction.version` feature from which Produce adds partitions itself.
pub const FEATURE_IMPLICIT: i16 = 2;
/// The first version of Produce that adds partitions to a transaction itself.
pub const PRODUCE_IMPLICIT: i16 = 12;

/// The versions that the coordinator speaks.
#[derive(Clone, Copy, Debug)]
pub struct ApiVersions {
    /// The version of AddPartitionsToTxn.
    pub add: i16,
    /// The version of EndTxn.
    pub end: i16,
    /// Whether Produce adds partitions itself.
    pub is_implicit: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum TxnRequest {
    Add(Vec<i32>),
    End,
}

/// The meaning of a response from the coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answered {
    /// The partitions were added to the transaction.
    Added,
    /// The transaction is committed. The value is the producer id and epoch for the next
    /// transaction, if the coordinator returned them.
    Committed(Option<(i64, i16)>),
    /// Retry after a pause.
    Again(ErrorCode),
    /// Look up the coordinator again, then retry.
    Moved(ErrorCode),
}

/// The transactions of one producer.
#[derive(Debug)]
pub struct Transactions {
    id: String,
    topic: String,
    api_versions: ApiVersions,
    requests: u64,
    left: u64,
    added: BTreeSet<i32>,
    pending: Option<TxnRequest>,
    is_in_flight: bool,
    correlation_id: i32,
}

impl Transactions {
    /// Creates the state for a producer that commits after every `requests` Produce requests.
    pub fn new(
        id: String,
        topic: String,
        api_versions: ApiVersions,
        requests: u64,
    ) -> Transactions {
        Transactions {
            id,
            topic,
            api_versions,
            requests,
            left: requests,
            added: BTreeSet::new(),
            pending: None,
            is_in_flight: false,
            correlation_id: 0,
        }
    }

    /// The transactional id.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Whether a request to these partitions may be begun now.
    pub fn allows(&self, mut partitions: impl Iterator<Item = i32>) -> bool {
        let is_added = |partition| self.api_versions.is_implicit || self.added.contains(&partition);
        self.pending.is_none() && self.left > 0 && partitions.all(is_added)
    }

    /// A request was begun.
    pub fn begun(&mut self) {
        assert!(self.left > 0 && self.pending.is_none(), "the engine has asked `allows`");
        self.left -= 1;
    }

    /// Whether a transaction is open, or a request to the coordinator is pending.
    pub fn is_open(&self) -> bool {
        self.pending.is_some() || self.left < self.requests || !self.added.is_empty()
    }

    /// Whether a request to the coordinator is in flight.
    pub fn is_in_flight(&self) -> bool {
        self.is_in_flight
    }

    /// Decides the next request to the coordinator, if any. `is_idle` means that all Produce
    /// requests are acknowledged, and `is_last` that no more will follow. `next` has the partitions
    /// of the next Produce request.
    pub fn plan_request(&mut self, is_idle: bool, is_last: bool, next: impl Iterator<Item = i32>) {
        if self.pending.is_some() {
            return;
        }
        let is_over = self.left == 0 || is_last;
        if is_over && is_idle && self.is_open() {
            self.pending = Some(TxnRequest::End);
        } else if !is_over && !self.api_versions.is_implicit {
            let missing: Vec<i32> = next.filter(|one| !self.added.contains(one)).collect();
            self.pending = (!missing.is_empty()).then_some(TxnRequest::Add(missing));
        }
    }

    /// Encodes the planned request into `out`, unless it is already in flight.
    pub fn ask(&mut self, producer_id: i64, producer_epoch: i16, out: &mut Vec<u8>) {
        if self.is_in_flight || self.pending.is_none() {
            return;
        }
        self.is_in_flight = true;
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let id = self.correlation_id;
        let transactional_id = self.id.clone();
        match &self.pending {
            Some(TxnRequest::Add(partitions)) => {
                let request = add::AddPartitionsToTxnRequest {
                    v3_and_below_transactional_id: transactional_id,
                    v3_and_below_producer_id: producer_id,
                    v3_and_below_producer_epoch: producer_epoch,
                    v3_and_below_topics: vec![add::AddPartitionsToTxnTopic {
                        name: self.topic.clone(),
                        partitions: partitions.clone(),
                    }],
                    ..Default::default()
                };
                let version = self.api_versions.add;
                client::encode_request_into(&add::API, version, id, Some(CLIENT_ID), out, |out| {
                    request.write(version, out);
                });
            }
            _ => {
                let committed = true;
                let request =
                    end::EndTxnRequest { transactional_id, producer_id, producer_epoch, committed };
                let version = self.api_versions.end;
                client::encode_request_into(&end::API, version, id, Some(CLIENT_ID), out, |out| {
                    request.write(version, out);
                });
            }
        }
    }

    /// Handles a lost connection to the coordinator. The pending request will be sent again.
    pub fn lost(&mut self) {
        self.is_in_flight = false;
    }

    /// One frame arrived from the coordinator, without its size. An error ends the run.
    pub fn answer(&mut self, content: &[u8]) -> Result<Answered, Error> {
        if !std::mem::take(&mut self.is_in_flight) {
            return Err(Error::protocol("the coordinator responded with no request in flight"));
        }
        match &self.pending {
            Some(TxnRequest::Add(_)) => self.is_added(content),
            _ => self.is_ended(content),
        }
    }

    fn is_added(&mut self, content: &[u8]) -> Result<Answered, Error> {
        let version = self.api_versions.add;
        let answer: add::AddPartitionsToTxnResponse = self.read(&add::API, version, content)?;
        let topics = &answer.results_by_topic_v3_and_below;
        let partitions = topics.iter().flat_map(|topic| &topic.results_by_partition);
        let codes = partitions.map(|partition| partition.partition_error_code);
        // If one partition fails, the others report OPERATION_NOT_ATTEMPTED; find the real error.
        let failed = codes
            .filter(|code| !code.is_none())
            .min_by_key(|code| (*code == ErrorCode::OperationNotAttempted, judge(*code).is_some()));
        if let Some(code) = failed {
            return self.refused("AddPartitionsToTxn", code);
        }
        if let Some(TxnRequest::Add(partitions)) = self.pending.take() {
            self.added.extend(partitions);
        }
        Ok(Answered::Added)
    }

    fn is_ended(&mut self, content: &[u8]) -> Result<Answered, Error> {
        let version = self.api_versions.end;
        let answer: end::EndTxnResponse = self.read(&end::API, version, content)?;
        if !answer.error_code.is_none() {
            return self.refused("EndTxn", answer.error_code);
        }
        self.pending = None;
        self.left = self.requests;
        self.added.clear();
        let is_told = version >= end::VERSION_OF_EPOCHS_MIN && answer.producer_id >= 0;
        Ok(Answered::Committed(is_told.then_some((answer.producer_id, answer.producer_epoch))))
    }

    fn read<Answer: Message>(
        &self,
        api: &ringlog_wire::api::Api,
        version: i16,
        content: &[u8],
    ) -> Result<Answer, Error> {
        let unreadable = |error| Error::protocol(format!("{} v{version}: {error}", api.name));
        let (found, body) = header::parse_response(api, version, content).map_err(unreadable)?;
        if found != self.correlation_id {
            return Err(Error::protocol(format!(
                "{} v{version}: expected the answer to request {}, found {found}",
                api.name, self.correlation_id
            )));
        }
        Answer::read(version, body).map_err(unreadable)
    }

    fn refused(&self, what: &str, code: ErrorCode) -> Result<Answered, Error> {
        judge(code).ok_or_else(|| {
            Error::Broker(format!("{what} of {}: the coordinator answered {code}", self.id))
        })
    }
}

/// Classifies a coordinator's error for a retry. `None` means that the error is fatal.
fn judge(code: ErrorCode) -> Option<Answered> {
    match code {
        ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable => {
            Some(Answered::Moved(code))
        }
        ErrorCode::ConcurrentTransactions
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::OperationNotAttempted => Some(Answered::Again(code)),
        code if crate::is_retriable(code) => Some(Answered::Again(code)),
        _ => None,
    }
}

#[cfg(test)]
#[path = "transactions_test.rs"]
mod transactions_test;
