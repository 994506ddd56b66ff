//! Kafka clients, each running as a task of the simulation. They only record what they observe. The
//! invariants check those records afterwards.

pub mod admin;
mod connection;
pub mod consumer;
pub mod member;
pub mod offsets;
pub mod producer;
pub mod requests;
pub mod table;
pub mod transactional;
pub mod worker;

use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

pub use connection::{Client, Connection, Failure, Outcome};
use ringlog_shard::sim::{self, Random};

use crate::cluster::broker::Broker;
use crate::history::History;

/// A topic that is never deleted, so that its name always identifies the same topic.
pub const STABLE_TOPIC: &str = "stable";
/// All topics. All but [`STABLE_TOPIC`] are repeatedly deleted and recreated.
pub const TOPICS: [&str; 3] = [STABLE_TOPIC, "churn-a", "churn-b"];
/// The transactional ids. Each is also the id of the group for which its producer commits offsets.
pub const TRANSACTIONAL_IDS: [&str; 2] = ["txn-a", "txn-b"];
/// The group whose offsets are committed outside transactions.
pub const PLAIN_GROUP: &str = "plain";
/// The interval between beats, in microseconds. Clients and faults act shortly after a beat.
const BEAT_MICROS: u64 = 1_300_000;

/// What clients talk to: one node, or a cluster.
pub trait Target {
    fn history(&self) -> &RefCell<History>;

    /// The brokers, which have the ids 1, 2, 3 and so on.
    fn brokers(&self) -> &[Broker];

    /// The address to use for a new connection to `port`. An unknown port maps to a random broker.
    fn address(&self, port: u16) -> SocketAddr {
        let brokers = self.brokers();
        let named = brokers.iter().find(|it| it.address.port() == port);
        named.unwrap_or(&brokers[sim::random().index(brokers.len())]).address
    }

    /// The time at which the clients from [`spawn_all`] stop, and the divisor for their pauses.
    fn workload(&self) -> (Duration, u64);

    /// The settings of a new topic.
    fn topic_settings(&self) -> Vec<(&'static str, String)> {
        Vec::new()
    }

    /// Whether `transaction.version` is 2.
    fn has_transactions_v2(&self) -> bool {
        true
    }

    /// Whether the broker at the port may have been unaware of a lost leadership after that time.
    fn may_be_deposed(&self, _port: u16, _since: Duration) -> bool {
        false
    }

    /// Called after a producer has recorded acknowledgements in the history.
    fn acknowledged(&self) {}
}

/// Sleeps until shortly after one of the next `beats_max` beats. Clients and faults all act at
/// nearly the same moments, so a small number of requests produces many races.
pub async fn pause(random: &mut Random, beats_max: u64) {
    let into_beat = sim::elapsed().as_micros() as u64 % BEAT_MICROS;
    let jitter_max = random.pick(&[300, 5000, 50_000]);
    let micros = random.range(1..beats_max + 1) * BEAT_MICROS + random.range(0..jitter_max);
    sim::sleep(Duration::from_micros(micros - into_beat)).await;
}

/// Starts the clients that run while faults are injected.
pub fn spawn_all(node: &Rc<impl Target + 'static>) {
    spawn(node, 5, admin::act);
    spawn(node, 1, admin::move_between_shards);
    spawn(node, 1, admin::move_between_shards);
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
    worker::spawn_all(node);
}

/// Starts a client that repeats `act`, with pauses of up to `beats_max` beats.
pub fn spawn(
    node: &Rc<impl Target + 'static>,
    beats_max: u64,
    mut act: impl AsyncFnMut(&mut Client) -> Outcome + 'static,
) {
    let mut client = Client::new(node.clone());
    let (until, pace) = node.workload();
    node.history().borrow_mut().running_clients += 1;
    sim::spawn(async move {
        while sim::elapsed() < until {
            if act(&mut client).await.is_err() || client.random.percent(10) {
                client.forget_routes();
            }
            if client.random.percent(80) {
                pause(&mut client.random, beats_max.div_ceil(pace)).await;
            }
        }
        client.history().running_clients -= 1;
    });
}
