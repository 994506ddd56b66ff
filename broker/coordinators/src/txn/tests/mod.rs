//! Table-driven tests: each case gives a state, an event and the exact outcome in this text format.
//!
//! ```text
//! records    id: State producer/epoch [partitions] v<transaction version>, then what is unusual
//! replies    <what> CODE producer/epoch
//! markers    markers commit id producer/epoch v<transaction version> [partitions]
//! ```

mod add;
mod end;
mod init;
mod limits;
mod markers;
mod query;
mod timers;

use ringlog_wire::api::add_offsets_to_txn::AddOffsetsToTxnRequest;
use ringlog_wire::api::add_partitions_to_txn::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use ringlog_wire::api::end_txn::EndTxnRequest;
use ringlog_wire::api::init_producer_id::InitProducerIdRequest;
use ringlog_wire::error::ErrorCode;
use ringlog_wire::records::TransactionRecord;

use super::record::{record_of, transaction_of};
use super::state::{NO_PRODUCER_ID, Transaction, TxnState, by_topic, pairs};
use super::{
    AddOffsets, AddPartitions, DescribeTransaction, EndTxn, InitProducerId, ListTransactions,
    MarkerWritten, TransactionCoordinator, TxnCommand, TxnConfig, TxnEvent, TxnMarkers, TxnOutput,
    TxnResponse, VerifyPartitions,
};
use crate::RequestTicket;

const START_MS: i64 = 1_000_000;
const PID: i64 = 100;
const TICKET: RequestTicket = RequestTicket(9);
const ALL: [TxnState; 6] = [
    TxnState::Empty,
    TxnState::Ongoing,
    TxnState::PrepareCommit,
    TxnState::PrepareAbort,
    TxnState::CompleteCommit,
    TxnState::CompleteAbort,
];

/// The id and the epoch that a request claims.
#[derive(Clone, Copy, Debug)]
struct Producer {
    id: i64,
    epoch: i16,
}

fn producer(id: i64, epoch: i16) -> Producer {
    Producer { id, epoch }
}

/// A coordinator under test, with its clock and its supply of producer ids.
struct Fixture {
    machine: TransactionCoordinator,
    now_ms: i64,
    /// The available producer ids. The last one is used next.
    ids: Vec<i64>,
    log: Vec<TransactionRecord>,
}

impl Fixture {
    fn new() -> Fixture {
        Fixture::with(TxnConfig::default())
    }

    fn with(config: TxnConfig) -> Fixture {
        let ids = (0..20).map(|at| 219 - at).collect();
        Fixture {
            machine: TransactionCoordinator::new(config, &Default::default()),
            now_ms: START_MS,
            ids,
            log: Vec::new(),
        }
    }

    /// A coordinator whose transactional id "t" is in the given state.
    fn of(transaction: Transaction) -> Fixture {
        let mut fixture = Fixture::new();
        fixture.know("t", transaction);
        fixture
    }

    /// Loads a transactional id as if from the log. Its markers, if any, are then in flight.
    fn know(&mut self, id: &str, transaction: Transaction) {
        let record = record_of(id, &transaction);
        self.log.push(record.clone());
        self.machine.replay(record).expect("a state");
        // The log does not store `last_producer_epoch`, but tests need to set it.
        self.machine.put(&id.into(), transaction, None);
        self.machine.loaded(self.now_ms, 7);
    }

    fn step(&mut self, event: TxnEvent) -> String {
        let Fixture { machine, ids, .. } = self;
        let output = machine.step(self.now_ms, event, &mut || ids.pop());
        self.tell(output)
    }

    /// Advances the clock to the next deadline, and returns the outcome as text.
    fn ring(&mut self) -> String {
        self.now_ms = self.now_ms.max(self.machine.next_deadline_ms().expect("a deadline"));
        self.ring_now()
    }

    fn ring_now(&mut self) -> String {
        let Fixture { machine, ids, .. } = self;
        let output = machine.timer(self.now_ms, &mut || ids.pop());
        self.tell(output)
    }

    fn tell(&mut self, output: TxnOutput) -> String {
        let records = output.records.iter().map(show_record);
        let told = records.chain(output.commands.iter().map(show_command));
        let told = told.collect::<Vec<_>>().join("; ");
        self.log.extend(output.records);
        self.check_replayed();
        told
    }

    /// Asserts that replaying the log reproduces the coordinator's state.
    fn check_replayed(&self) {
        let mut replayed = TransactionCoordinator::new(TxnConfig::default(), &Default::default());
        for record in &self.log {
            replayed.replay(record.clone()).expect("a state");
        }
        let kept = |(id, at): (&str, std::borrow::Cow<'_, Transaction>)| {
            (id.to_owned(), Transaction { last_producer_epoch: -1, ..at.into_owned() })
        };
        let live: Vec<_> = self.machine.iter().map(kept).collect();
        assert_eq!(replayed.iter().map(kept).collect::<Vec<_>>(), live);
    }

    fn init(&mut self, version: i16, expected: Option<(i64, i16)>) -> String {
        let (producer_id, producer_epoch) = expected.unwrap_or((-1, -1));
        self.step(TxnEvent::InitProducerId(
            TICKET,
            InitProducerId {
                version,
                request: InitProducerIdRequest {
                    transactional_id: Some("t".to_owned()),
                    transaction_timeout_ms: 60_000,
                    producer_id,
                    producer_epoch,
                },
            },
        ))
    }

    fn add(&mut self, version: i16, producer: Producer, wanted: &[(&str, i32)]) -> String {
        self.step(TxnEvent::AddPartitions(TICKET, adding(version, producer, wanted, false)))
    }

    fn add_offsets(&mut self, version: i16, producer: Producer) -> String {
        let request = AddOffsetsToTxnRequest {
            transactional_id: "t".to_owned(),
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            group_id: "g".to_owned(),
        };
        self.step(TxnEvent::AddOffsets(
            TICKET,
            AddOffsets { version, request, offsets_partition: 12 },
        ))
    }

    fn end(&mut self, version: i16, producer: Producer, committed: bool) -> String {
        let request = EndTxnRequest {
            transactional_id: "t".to_owned(),
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            committed,
        };
        self.step(TxnEvent::EndTxn(TICKET, EndTxn { version, request }))
    }

    fn verify(&mut self, producer: Producer, wanted: &[(&str, i32)], add: bool) -> String {
        self.step(TxnEvent::Verify(
            TICKET,
            VerifyPartitions {
                transactional_id: "t".to_owned(),
                producer_id: producer.id,
                producer_epoch: producer.epoch,
                partitions: owned(wanted),
                add,
            },
        ))
    }

    fn written(
        &mut self,
        producer: Producer,
        topic: &str,
        partition: i32,
        result: ErrorCode,
    ) -> String {
        self.written_by(7, producer, topic, partition, result)
    }

    fn written_by(
        &mut self,
        coordinator_epoch: i32,
        producer: Producer,
        topic: &str,
        partition: i32,
        result: ErrorCode,
    ) -> String {
        self.step(TxnEvent::MarkerWritten(MarkerWritten {
            transactional_id: "t".to_owned(),
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            coordinator_epoch,
            topic: topic.to_owned(),
            partition,
            result,
            fingerprint: None,
        }))
    }
}

fn owned(partitions: &[(&str, i32)]) -> Vec<(String, i32)> {
    partitions.iter().map(|&(topic, index)| (topic.to_owned(), index)).collect()
}

fn adding(
    version: i16,
    producer: Producer,
    wanted: &[(&str, i32)],
    verify_only: bool,
) -> AddPartitions {
    let topic = |&(name, index): &(&str, i32)| AddPartitionsToTxnTopic {
        name: name.to_owned(),
        partitions: vec![index],
    };
    let transaction = AddPartitionsToTxnTransaction {
        transactional_id: "t".to_owned(),
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        verify_only,
        topics: wanted.iter().map(topic).collect(),
    };
    AddPartitions { version, transaction, refused: Default::default() }
}

/// The transaction of "t" in `state`, with epoch 5. It has partition a-0 if the state allows that.
fn at(state: TxnState) -> Transaction {
    let has_partitions = state == TxnState::Ongoing || state.is_prepared();
    Transaction {
        state,
        previous_producer_id: PID,
        producer_epoch: 5,
        partitions: by_topic(has_partitions.then(|| ("a".to_owned(), 0))),
        start_ms: if state == TxnState::Empty { -1 } else { START_MS },
        ..Transaction::new(PID, 60_000, START_MS)
    }
}

/// Like [`at`], for a client of transaction version 2.
fn second(state: TxnState) -> Transaction {
    Transaction { client_version: 2, ..at(state) }
}

fn show_partitions(partitions: &[(String, i32)]) -> String {
    let show = |(topic, index): &(String, i32)| format!("{topic}-{index}");
    partitions.iter().map(show).collect::<Vec<_>>().join(" ")
}

fn show_record(record: &TransactionRecord) -> String {
    let TransactionRecord::TransactionLog { key, value } = record else {
        unreachable!("nothing else is written")
    };
    let id = &key.transactional_id;
    let Some(value) = value else { return format!("{id}: gone") };
    let it = transaction_of(id, value).expect("a state");
    let partitions = show_partitions(&pairs(&it.partitions));
    let state = it.state.name();
    let epoch = it.producer_epoch;
    let version = it.client_version;
    let mut told = format!("{id}: {state} {}/{epoch} [{partitions}] v{version}", it.producer_id);
    if it.previous_producer_id != it.producer_id {
        told += &format!(" before {}", it.previous_producer_id);
    }
    if it.next_producer_id != NO_PRODUCER_ID {
        told += &format!(" next {}", it.next_producer_id);
    }
    told
}

fn show_command(command: &TxnCommand) -> String {
    match command {
        TxnCommand::Respond { response, .. } => show_response(response),
        TxnCommand::WriteMarkers(markers) => {
            let TxnMarkers { transactional_id, producer_id, producer_epoch, .. } = markers;
            let TxnMarkers { committed, transaction_version, partitions, .. } = markers;
            assert_eq!(markers.coordinator_epoch, 7);
            let what = if *committed { "commit" } else { "abort" };
            let partitions = show_partitions(partitions);
            format!(
                "markers {what} {transactional_id} {producer_id}/{producer_epoch} \
                 v{transaction_version} [{partitions}]"
            )
        }
    }
}

fn show_response(response: &TxnResponse) -> String {
    match response {
        TxnResponse::Findings(it) => format!("Findings {it:?}"),
        TxnResponse::InitProducerId(it) => {
            format!("InitProducerId {} {}/{}", it.error_code, it.producer_id, it.producer_epoch)
        }
        TxnResponse::EndTxn(it) => {
            format!("EndTxn {} {}/{}", it.error_code, it.producer_id, it.producer_epoch)
        }
        TxnResponse::AddOffsets(it) => format!("AddOffsets {}", it.error_code),
        TxnResponse::AddPartitions(it) => {
            let mut told = "AddPartitions".to_owned();
            for topic in &it.topic_results {
                for result in &topic.results_by_partition {
                    let index = result.partition_index;
                    let code = result.partition_error_code;
                    told += &format!(" {}-{index}:{code}", topic.name);
                }
            }
            told
        }
        TxnResponse::Verify(it) => {
            let show = |(topic, index, code): &(String, i32, ErrorCode)| {
                format!(" {topic}-{index}:{code}")
            };
            format!("Verify{}", it.iter().map(show).collect::<String>())
        }
        TxnResponse::Describe(it) => format!("{it:?}"),
        TxnResponse::List(it) => format!("{it:?}"),
    }
}

/// Applies `event` in each state of `table`, and compares the outcome with the table's text.
fn check(
    table: &[(TxnState, &str)],
    of: impl Fn(TxnState) -> Transaction,
    event: impl Fn(&mut Fixture) -> String,
) {
    assert_eq!(table.len(), ALL.len(), "every state has a row");
    for (place, &(state, expected)) in table.iter().enumerate() {
        assert_eq!(state, ALL[place], "rows are in order");
        assert_eq!(event(&mut Fixture::of(of(state))), expected, "{state:?}");
    }
}
