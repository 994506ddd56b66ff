//! Producers write faster than a healthy disk can. A seed decides the node's settings, its disks,
//! their speed and the load. Every batch must be stored in order and without an error, and the node
//! must never say that it cannot write.

use std::rc::Rc;
use std::time::Duration;

use ringlog_client::requests;
use ringlog_shard::sim;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::create_topics::{self, CreateTopicsResponse};
use ringlog_wire::api::produce::{self, ProduceResponse};

use crate::clients::{Connection, Target};
use crate::node::{Node, PORT};
use crate::stories::records::record;
use crate::stories::seconds;

const TOPIC: &str = "busy";
/// For how long the disk is slow.
const SLOW_SPAN: Duration = seconds(60);
/// How many requests a producer sends before it reads the responses.
const REQUESTS: usize = 10;

/// The main task of one seed.
pub async fn exercise() {
    let mut random = sim::random();
    let node = Rc::new(Node::draw(false, random.pick(&[1, 2, 2, 3])));
    node.start().await;
    let partitions = random.pick(&[8, 60, 120]);
    let request = requests::create_topic(TOPIC, partitions, 1, []);
    let response = connect(&node).call(&create_topics::API, 7, &request).await;
    let response: CreateTopicsResponse = response.expect("the node answers");
    assert_eq!(response.topics[0].error_code, ErrorCode::None);
    sim::sleep(seconds(10)).await;

    let service_time = Duration::from_millis(random.pick(&[100, 400, 1000]));
    node.broker.machine.disk(random.index(node.disks)).slow_down(service_time, SLOW_SPAN);
    for _ in 0..random.range(1..4) {
        sim::spawn(produce(node.clone(), partitions));
    }
    while Rc::strong_count(&node) > 1 {
        let finish = node.broker.with_server(|server| server.request_snapshots());
        sim::sleep(seconds(1)).await;
        assert_eq!(finish().status.write_health.problem(), None, "slow_disk: the node gives up");
    }
    node.stop().await;
}

fn connect(node: &Node) -> Connection {
    Connection::open(node.address(PORT), 2 * SLOW_SPAN)
}

async fn produce(node: Rc<Node>, partitions: i32) {
    let mut random = sim::random();
    let mut connection = connect(&node);
    for _ in 0..REQUESTS {
        let batch = record(None, Some(&"x".repeat(random.pick(&[10, 5000]))));
        let batches = (0..partitions).map(|index| (index, batch.clone()));
        let request = requests::produce(TOPIC, batches, random.pick(&[1, -1]), 30_000);
        connection.send(&produce::API, 11, &request);
        sim::sleep(Duration::from_millis(random.range(0..3000))).await;
    }
    let mut offsets = vec![-1; partitions as usize];
    for _ in 0..REQUESTS {
        let response = connection.receive(&produce::API, 11).await;
        let response: ProduceResponse = response.expect("the node answers");
        for (result, last) in response.responses[0].partition_responses.iter().zip(&mut offsets) {
            assert_eq!(result.error_code, ErrorCode::None, "slow_disk: a batch is refused");
            assert!(result.base_offset > *last, "slow_disk: a batch has overtaken another");
            *last = result.base_offset;
        }
    }
}
