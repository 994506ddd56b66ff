//! A transaction marker that the network has held up must not end its producer's next transaction.
//!
//! Without KIP-890, all transactions of a producer have the same epoch, so a leader cannot tell a
//! late marker from a new one. Only the coordinator can prevent it: when it gives up a connection,
//! its kernel must stop sending the marker.

use std::thread::sleep;
use std::time::Duration;

use ringlog_client::requests;
use ringlog_loadgen::options::IsolationLevel;
use ringlog_testkit::kafka::Kafka;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, eventually, now_ms, process};
use ringlog_wire::api::add_partitions_to_txn::{
    self, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnTopic,
};
use ringlog_wire::api::end_txn::{self, EndTxnRequest, EndTxnResponse};
use ringlog_wire::api::init_producer_id::{self, InitProducerIdResponse};
use ringlog_wire::api::{Api, produce};
use ringlog_wire::batch::{BatchBuilder, BatchOptions};

use super::harness::{Cluster, Kind, Options, Quorum, Topology, comma_separated, require, words};
use super::{replicas, sandbox};
use crate::connection::{Connection, PRODUCE, keep_committed};
use crate::promises::Promises;

const COORDINATOR: u8 = 1;
const LEADER: u8 = 2;
const TOPIC: &str = "payments";
const TRANSACTIONAL_ID: &str = "payer";
const TIMEOUT_MS: i32 = 300_000;
/// The last versions before KIP-890.
const ADD_PARTITIONS: Api = Api { max: 3, ..add_partitions_to_txn::API };
const END_TXN: Api = Api { max: 3, ..end_txn::API };
/// TCP doubles its pauses. After a fault of 10 seconds, it sends again within this time.
const RETRANSMISSION: Duration = Duration::from_secs(20);

/// Runs the experiment. Needs root, iproute2 and nftables.
pub fn run(workspace: &Workspace, promises: &mut Promises) -> Result<(), Failure> {
    promises.part = "late marker";
    Kafka::fetch(workspace)?;
    sandbox::enter(Vec::new())?;
    let topology = Topology { quorum: Quorum::Ringlog, ..Topology::of(&[Kind::Ringlog; 3]) };
    let options = Options { is_sandboxed: true, ..Options::default() };
    let mut cluster = Cluster::start(workspace, &topology, options)?;
    cluster.create_topic("__transaction_state", &format!("--replica-assignment {COORDINATOR}"))?;
    cluster.create_topic(TOPIC, &format!("--replica-assignment {LEADER}"))?;
    let mut producer = Producer::new(&cluster)?;

    // The first commit opens the coordinator's connection to the leader.
    producer.write()?;
    producer.end(true)?;
    producer.write()?;
    cluster.sandbox().drop_packets_during(&[open_connections(&cluster)?], || {
        producer.end(true)?;
        // This waits until the marker has arrived on a new connection.
        producer.write()
    })?;
    sleep(RETRANSMISSION);
    producer.end(false)?;

    promises.exactly("records visible after two commits and an abort", producer.visible()?, 2);
    replicas::finish(cluster, promises)
}

/// An nftables expression for the connections that the coordinator has to the leader now.
fn open_connections(cluster: &Cluster<'_>) -> Result<String, Failure> {
    let leader = cluster.address(LEADER);
    let arguments = format!("--net broker{COORDINATOR} -Htn state established dst {leader}");
    let listed = process::run("ss", words(&arguments))?;
    let from = sandbox::host(COORDINATOR);
    let prefix = format!("{from}:");
    let ports =
        comma_separated(listed.split_whitespace().filter_map(|it| it.strip_prefix(&prefix)));
    require(!ports.is_empty(), "the coordinator has no connection to the leader")?;
    Ok(format!("ip saddr {from} tcp sport {{ {ports} }}"))
}

/// A producer that keeps its epoch from one transaction to the next, as librdkafka does.
struct Producer {
    coordinator: Connection,
    leader: Connection,
    id: i64,
    epoch: i16,
    sequence: i32,
}

impl Producer {
    fn new(cluster: &Cluster<'_>) -> Result<Self, Failure> {
        let mut coordinator = Connection::open(cluster.address(COORDINATOR))?;
        let leader = Connection::open(cluster.address(LEADER))?;
        let request = requests::init_producer_id(Some(TRANSACTIONAL_ID), TIMEOUT_MS);
        let InitProducerIdResponse { producer_id: id, producer_epoch: epoch, .. } =
            eventually(|| coordinator.call(&init_producer_id::API, &request, TRANSACTIONAL_ID))?;
        Ok(Self { coordinator, leader, id, epoch, sequence: 0 })
    }

    /// Begins a transaction once the previous one has ended, and writes one record.
    fn write(&mut self) -> Result<(), Failure> {
        let topic = AddPartitionsToTxnTopic { name: TOPIC.into(), partitions: vec![0] };
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: TRANSACTIONAL_ID.into(),
            v3_and_below_producer_id: self.id,
            v3_and_below_producer_epoch: self.epoch,
            v3_and_below_topics: vec![topic],
            ..Default::default()
        };
        let _: AddPartitionsToTxnResponse =
            eventually(|| self.coordinator.call(&ADD_PARTITIONS, &request, TOPIC))?;

        let options = BatchOptions::transactional(self.id, self.epoch, self.sequence);
        self.sequence += 1;
        let mut batch = BatchBuilder::new(options);
        batch.push(now_ms(), None, Some(b"payment"), &[]);
        let mut request = requests::produce(TOPIC, [(0, batch.finish())], -1, TIMEOUT_MS);
        request.transactional_id = Some(TRANSACTIONAL_ID.into());
        self.leader.call(&PRODUCE, &request, TOPIC).map(|_: produce::ProduceResponse| ())
    }

    fn end(&mut self, committed: bool) -> Result<(), Failure> {
        let request = EndTxnRequest {
            transactional_id: TRANSACTIONAL_ID.into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            committed,
        };
        self.coordinator.call(&END_TXN, &request, TRANSACTIONAL_ID).map(|_: EndTxnResponse| ())
    }

    /// How many records a consumer with `read_committed` gets.
    fn visible(&mut self) -> Result<u64, Failure> {
        let mut count = 0;
        self.leader.read(TOPIC, IsolationLevel::ReadCommitted, 1 << 20, |batches, aborted| {
            count += keep_committed(batches, aborted).len() as u64;
            Ok(())
        })?;
        Ok(count)
    }
}
