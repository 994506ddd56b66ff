//! Kafka clients, each a task of the simulation. They record what they see and judge nothing.

pub mod admin;
mod connection;
pub mod consumer;
pub mod offsets;
pub mod producer;
pub mod table;
pub mod transactional;

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

pub use connection::{Client, Failure, Outcome};
use ringlog_shard::sim::{self, Random};

use crate::history::History;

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

/// What clients talk to: one node, or a cluster.
pub trait Target {
    fn history(&self) -> &RefCell<History>;

    /// Counts the clients of [`spawn_all`] that are still at work.
    fn clients(&self) -> &Cell<usize>;

    /// Where a new connection to `port` leads.
    fn address(&self, port: u16) -> SocketAddr;

    /// Until when the clients of [`spawn_all`] work, and by how much their pauses are divided.
    fn workload(&self) -> (Duration, u64);

    /// Whether `transaction.version` is 2.
    fn has_transactions_v2(&self) -> bool {
        true
    }

    /// Whether the broker at a port may have been unaware of a lost leadership since that time.
    fn may_be_deposed(&self, _port: u16, _since: Duration) -> bool {
        false
    }

    /// A producer has recorded acknowledgements.
    fn acknowledged(&self) {}
}

/// Sleeps until shortly after one of the next `beats_max` beats. Because all act around the same
/// moments, few requests are enough for many races.
pub async fn pause(random: &mut Random, beats_max: u64) {
    let into_beat = sim::elapsed().as_micros() as u64 % BEAT_MICROS;
    let jitter_max = random.pick(&[300, 5000, 50_000]);
    let micros = random.range(1..beats_max + 1) * BEAT_MICROS + random.range(0..jitter_max);
    sim::sleep(Duration::from_micros(micros - into_beat)).await;
}

/// Starts the clients that work while faults strike.
pub fn spawn_all(node: &Rc<impl Target + 'static>) {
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
    node: &Rc<impl Target + 'static>,
    beats_max: u64,
    mut act: impl AsyncFnMut(&mut Client) -> Outcome + 'static,
) {
    let mut client = Client::new(node.clone());
    let (until, pace) = node.workload();
    node.clients().update(|count| count + 1);
    sim::spawn(async move {
        while sim::elapsed() < until {
            if act(&mut client).await.is_err() || client.random.percent(10) {
                client.forget_routes();
            }
            if client.random.percent(80) {
                pause(&mut client.random, beats_max.div_ceil(pace)).await;
            }
        }
        client.target.clients().update(|count| count - 1);
    });
}
