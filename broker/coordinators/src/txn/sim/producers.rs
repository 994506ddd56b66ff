//! Simulated producers. Each is an instance of a transactional id and behaves like Kafka's client.

use ringlog_simulation::Random;
use ringlog_wire::api::add_offsets_to_txn::AddOffsetsToTxnRequest;
use ringlog_wire::api::add_partitions_to_txn::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use ringlog_wire::api::end_txn::EndTxnRequest;
use ringlog_wire::api::init_producer_id::InitProducerIdRequest;
use ringlog_wire::error::ErrorCode;

use super::partitions::{OFFSETS, PARTITIONS, Write};
use crate::RequestTicket;
use crate::txn::{AddOffsets, AddPartitions, EndTxn, InitProducerId, TxnEvent, VerifyPartitions};

/// The transaction timeout, in milliseconds.
pub(super) const TIMEOUT_MS: i32 = 400;

/// The kind of a producer's request.
#[derive(Clone, Copy, Debug)]
pub(super) enum What {
    /// InitProducerId. If `recovers` is set, the producer sends its current id and epoch.
    Init {
        recovers: bool,
    },
    Add {
        partition: usize,
    },
    Write(Write),
    End {
        txn: usize,
        committed: bool,
    },
}

#[derive(Clone, Copy, Debug)]
enum ProducerStep {
    Add(usize),
    Write(usize),
}

#[derive(Clone, Debug)]
struct Txn {
    number: usize,
    steps: Vec<ProducerStep>,
    at: usize,
    committed: bool,
}

/// One instance of a transactional id.
pub(super) struct Producer {
    pub(super) id: usize,
    /// Whether the producer uses transaction version 2.
    pub(super) second: bool,
    pub(super) waits_for: Option<RequestTicket>,
    pub(super) dead: bool,
    has_identity: bool,
    recovers: bool,
    producer_id: i64,
    producer_epoch: i16,
    txn: Option<Txn>,
}

pub(super) fn id_name(id: usize) -> String {
    format!("t{id}")
}

impl Producer {
    pub(super) fn new(id: usize, second: bool) -> Producer {
        Producer {
            id,
            second,
            waits_for: None,
            dead: false,
            has_identity: false,
            recovers: false,
            producer_id: -1,
            producer_epoch: -1,
            txn: None,
        }
    }

    /// Chooses the producer's next request.
    pub(super) fn next(&mut self, rng: &mut Random, txns: &mut usize) -> What {
        if !self.has_identity {
            return What::Init { recovers: self.recovers };
        }
        let second = self.second;
        let txn = self.txn.get_or_insert_with(|| {
            *txns += 1;
            let mut steps = Vec::new();
            for _ in 0..1 + rng.index(4) {
                let partition = rng.index(PARTITIONS.len());
                if !second {
                    steps.push(ProducerStep::Add(partition));
                }
                steps.push(ProducerStep::Write(partition));
            }
            Txn { number: *txns, steps, at: 0, committed: !rng.chance(1, 4) }
        });
        match txn.steps.get(txn.at) {
            None => What::End { txn: txn.number, committed: txn.committed },
            Some(&ProducerStep::Add(partition)) => What::Add { partition },
            Some(&ProducerStep::Write(partition)) => What::Write(Write {
                partition,
                producer_id: self.producer_id,
                producer_epoch: self.producer_epoch,
                txn: txn.number,
                second,
                guard: 0,
            }),
        }
    }

    /// Builds the coordinator event for a request.
    pub(super) fn event(&self, to: RequestTicket, what: What) -> TxnEvent {
        let transactional_id = id_name(self.id);
        let producer_id = self.producer_id;
        let producer_epoch = self.producer_epoch;
        match what {
            What::Init { recovers } => {
                let none = (-1, -1);
                let (producer_id, producer_epoch) =
                    if recovers { (producer_id, producer_epoch) } else { none };
                let request = InitProducerIdRequest {
                    transactional_id: Some(transactional_id),
                    transaction_timeout_ms: TIMEOUT_MS,
                    producer_id,
                    producer_epoch,
                };
                TxnEvent::InitProducerId(to, InitProducerId { version: 5, request })
            }
            What::Add { partition: OFFSETS } => TxnEvent::AddOffsets(
                to,
                AddOffsets {
                    version: 3,
                    request: AddOffsetsToTxnRequest {
                        transactional_id,
                        producer_id,
                        producer_epoch,
                        group_id: "g".to_owned(),
                    },
                    offsets_partition: PARTITIONS[OFFSETS].1,
                },
            ),
            What::Add { partition } => {
                let (name, index) = PARTITIONS[partition];
                let topic =
                    AddPartitionsToTxnTopic { name: name.to_owned(), partitions: vec![index] };
                let transaction = AddPartitionsToTxnTransaction {
                    transactional_id,
                    producer_id,
                    producer_epoch,
                    verify_only: false,
                    topics: vec![topic],
                };
                TxnEvent::AddPartitions(
                    to,
                    AddPartitions { version: 3, transaction, refused: Default::default() },
                )
            }
            What::Write(write) => {
                let (topic, index) = PARTITIONS[write.partition];
                TxnEvent::Verify(
                    to,
                    VerifyPartitions {
                        transactional_id,
                        producer_id: write.producer_id,
                        producer_epoch: write.producer_epoch,
                        partitions: vec![(topic.to_owned(), index)],
                        add: write.second,
                    },
                )
            }
            What::End { committed, .. } => {
                let version = if self.second { 5 } else { 4 };
                let request =
                    EndTxnRequest { transactional_id, producer_id, producer_epoch, committed };
                TxnEvent::EndTxn(to, EndTxn { version, request })
            }
        }
    }

    /// Handles the response to a request.
    pub(super) fn told(
        &mut self,
        rng: &mut Random,
        what: What,
        code: ErrorCode,
        identity: Option<(i64, i16)>,
    ) {
        self.waits_for = None;
        match (code, what) {
            (ErrorCode::None, What::Init { .. }) => {
                (self.producer_id, self.producer_epoch) = identity.expect("an id is given");
                self.has_identity = true;
                self.txn = None;
            }
            (ErrorCode::None, What::End { .. }) => {
                if let Some((producer_id, producer_epoch)) = identity.filter(|_| self.second) {
                    self.producer_id = producer_id;
                    self.producer_epoch = producer_epoch;
                }
                self.txn = None;
            }
            (ErrorCode::None, _) => {
                if let Some(txn) = &mut self.txn {
                    txn.at += 1;
                }
            }
            (
                ErrorCode::ConcurrentTransactions
                | ErrorCode::CoordinatorLoadInProgress
                | ErrorCode::CoordinatorNotAvailable
                | ErrorCode::NotCoordinator,
                _,
            ) => {}
            (
                ErrorCode::TransactionAbortable
                | ErrorCode::InvalidTxnState
                | ErrorCode::UnknownTopicOrPartition,
                What::Add { .. } | What::Write(_),
            ) => {
                if let Some(txn) = &mut self.txn {
                    txn.at = txn.steps.len();
                    txn.committed = false;
                }
            }
            // The producer seems to be fenced. It may try InitProducerId once to recover.
            (_, What::Init { .. }) => self.dead = true,
            _ if rng.chance(1, 2) => {
                self.has_identity = false;
                self.recovers = true;
            }
            _ => self.dead = true,
        }
    }
}
