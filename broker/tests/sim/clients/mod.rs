//! Kafka clients, each a task of the simulation. They record what they see and judge nothing.

pub mod admin;
mod connection;
pub mod consumer;
pub mod offsets;
pub mod producer;
pub mod table;
pub mod transactional;

use std::rc::Rc;
use std::time::Duration;

pub use connection::{Client, Failure, Outcome};
use ringlog_shard::sim::{self, Random};

use crate::FAULTY_SPAN;
use crate::node::Node;

/// A topic that is never deleted, so that requests may name it by name.
pub const STABLE_TOPIC: &str = "stable";
/// All topics; the others are deleted and created again.
pub const TOPICS: [&str; 3] = [STABLE_TOPIC, "churn-a", "churn-b"];
/// The transactional ids, which are also the groups that their offsets are committed for.
pub const TRANSACTIONAL_IDS: [&str; 2] = ["txn-a", "txn-b"];
/// The group whose offsets are committed outside transactions.
pub const PLAIN_GROUP: &str = "plain";
/// The distance of the moments at which clients and faults act, in microseconds.
const BEAT_MICROS: u64 = 1_300_000;

/// Sleeps until shortly after one of the next `beats_max` beats. Because all act around the same
/// moments, few requests are enough for many races.
pub async fn pause(random: &mut Random, beats_max: u64) {
    let into_beat = sim::elapsed().as_micros() as u64 % BEAT_MICROS;
    let jitter_max = random.pick(&[300, 5000, 50_000]);
    let micros = random.range(1..beats_max + 1) * BEAT_MICROS + random.range(0..jitter_max);
    sim::sleep(Duration::from_micros(micros - into_beat)).await;
}

/// Starts the clients of the faulty minute.
pub fn spawn_all(node: &Rc<Node>) {
    spawn(node, 5, admin::act);
    spawn(node, 6, offsets::act);
    spawn(node, 4, table::act);
    for is_idempotent in [true, sim::random().percent(50)] {
        let mut producer = producer::Producer::default();
        spawn(node, 5, async move |client| producer.act(client, is_idempotent).await);
    }
    for id in TRANSACTIONAL_IDS {
        let mut producer = transactional::Transactional::new(id);
        spawn(node, 5, async move |client| producer.act(client).await);
    }
    for read_committed in [false, true] {
        let mut consumer = consumer::Consumer::new(read_committed);
        spawn(node, 3, async move |client| consumer.act(client).await);
    }
}

/// Starts a client that repeats `act`, with pauses of up to `beats_max` beats.
fn spawn(
    node: &Rc<Node>,
    beats_max: u64,
    mut act: impl AsyncFnMut(&mut Client) -> Outcome + 'static,
) {
    let mut client = Client::new(node);
    node.clients.update(|count| count + 1);
    sim::spawn(async move {
        while sim::elapsed() < FAULTY_SPAN {
            if act(&mut client).await.is_err() || client.random.percent(10) {
                client.forget_routes();
            }
            if client.random.percent(80) {
                pause(&mut client.random, beats_max).await;
            }
        }
        client.node.clients.update(|count| count - 1);
    });
}
