//! Hand-written scenarios ("stories") that run production brokers in the simulated cluster. A story
//! spells out each step, so unlike a random seed it tests the same case when the code changes. Time
//! is simulated, so the results do not depend on the speed of this machine.
//!
//! Unless a story says otherwise, the brokers and controllers have Kafka's default settings: a
//! session of 9 s, a heartbeat every 2 s, and 30 s for a follower to lag. The cluster's
//! `min.insync.replicas` is 2.
//!
//! ```text
//! cargo test --test sim stories                       all of them
//! RINGLOG_LOG=info cargo test --test sim NAME -- --nocapture
//! ```

mod bucket;
mod bucket_scale;
mod compaction;
mod consumers;
mod deadlines;
mod fetching;
pub mod files;
mod gaps;
mod gate;
pub mod handover;
mod health;
mod links;
mod listeners;
mod outages;
mod queues;
pub mod records;
mod repair;
mod replication;
mod restarts;
mod share_state;
mod switching;
mod tiering;

use std::fmt::Debug;
use std::rc::Rc;
use std::time::Duration;

use ringlog_console::health::Survey;
use ringlog_node::metrics::report;
use ringlog_shard::sim::{self, Crash};
use ringlog_wire::Uuid;
use ringlog_wire::api::Api;
use ringlog_wire::message::Message;
use ringlog_wire::records::PartitionRecord;

use crate::clients::{Client, Outcome};
use crate::cluster::Cluster;
use crate::cluster::broker::Broker;
use crate::cluster::controller::{Controller, server};
use crate::tier::bucket::Bucket;

/// How often a condition is checked while a story waits for it.
const POLL: Duration = Duration::from_millis(20);
/// How long a story waits for a condition or a response before it fails.
const WAIT_MAX: Duration = Duration::from_secs(120);
/// The metadata version of Apache Kafka 4.3.
const METADATA_VERSION: i16 = 30;

pub const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// The cluster that a story begins with.
pub struct Setup {
    /// The number of brokers. Their ids begin at 1.
    pub brokers: i32,
    /// The number of shards of each broker.
    pub shards: usize,
    /// The network round-trip time between two brokers.
    pub round_trip: Duration,
    /// Static settings of every broker, each as `name=value`.
    pub settings: &'static [&'static str],
    /// Whether the brokers have a bucket for tiered storage.
    pub has_bucket: bool,
}

impl Setup {
    /// Three brokers in one rack, with two shards each.
    pub const DEFAULT: Setup = Setup {
        brokers: 3,
        shards: 2,
        round_trip: Duration::ZERO,
        settings: &[],
        has_bucket: false,
    };
}

/// Starts a cluster, waits until all of its brokers serve, and then runs `story`.
pub fn tell(setup: Setup, story: impl AsyncFnOnce(Story) + 'static) {
    crate::show_log_lines();
    sim::run(ringlog_simulation::seeds::single(), async move {
        sim::set_network(Duration::from_micros(100), 4 << 20);
        let brokers = (1..=setup.brokers).map(|id| {
            let mut broker = Broker::new(id);
            (broker.shards, broker.is_in_story) = (Some(setup.shards), true);
            broker.flags.get_mut().set = setup.settings.iter().map(|it| it.to_string()).collect();
            broker.machine.set_speed(Duration::from_micros(200), Duration::from_micros(20));
            broker
        });
        let controller = Controller::new(METADATA_VERSION, seconds(9));
        let cluster = Rc::new(Cluster::new(brokers.collect(), controller));
        for (index, one) in cluster.brokers.iter().enumerate() {
            for other in &cluster.brokers[..index] {
                sim::set_distance(one.machine.ip(), other.machine.ip(), setup.round_trip);
            }
        }
        server::spawn(&cluster);
        let bucket = setup.has_bucket.then(|| Bucket::create(cluster.clone(), 1000, 2));
        let handle = Story { cluster, bucket };
        for id in 1..=setup.brokers {
            handle.start(id).await;
        }
        story(handle).await;
    });
}

/// A story's handle to its cluster. Clones can be moved into other tasks.
#[derive(Clone)]
pub struct Story {
    pub cluster: Rc<Cluster>,
    bucket: Option<Rc<Bucket>>,
}

impl Story {
    pub fn broker(&self, id: i32) -> &Broker {
        self.cluster.broker(id)
    }

    /// Starts a broker's process without waiting for it.
    pub fn launch(&self, id: i32) {
        let cluster = self.cluster.clone();
        sim::spawn(async move { cluster.broker(id).run().await });
    }

    /// Starts a broker, and waits until the controller has unfenced it.
    pub async fn start(&self, id: i32) {
        self.launch(id);
        sim::sleep(POLL).await;
        let broker = self.broker(id);
        let serves = || {
            assert_eq!(*broker.exit_error.borrow(), None, "broker {id} does not start");
            self.cluster.serves(broker)
        };
        self.wait_until(&format!("broker {id} serves"), serves).await;
    }

    /// Stops a broker as SIGTERM does, and waits until its process has ended.
    pub async fn stop(&self, id: i32) {
        self.broker(id).stop().await;
    }

    /// Ends a broker's process as `kill -9` does.
    pub fn kill(&self, id: i32) {
        self.broker(id).crash(Crash::Kill);
    }

    /// Cuts the network between all brokers and all controllers for `span`.
    pub fn cut_off_controllers(&self, span: Duration) {
        for broker in &self.cluster.brokers {
            for controller in server::addresses() {
                sim::partition(broker.machine.ip(), controller.ip(), span);
            }
        }
    }

    /// Waits until `condition` holds, and returns how long that took. `what` describes it.
    pub async fn wait_until(&self, what: &str, mut condition: impl FnMut() -> bool) -> Duration {
        let began = sim::elapsed();
        while !condition() {
            assert!(sim::elapsed() < began + WAIT_MAX, "waited in vain until {what}");
            sim::sleep(POLL).await;
        }
        sim::elapsed() - began
    }

    /// Creates a topic on the controller, without waiting for the brokers. All partitions have the
    /// same `replicas`, with the first one as the leader.
    pub async fn create_topic(
        &self,
        name: &str,
        partitions: i32,
        replicas: &[i32],
        settings: &[(&str, &str)],
    ) {
        self.cluster.decide(|controller| {
            let id = controller.add_topic(name);
            for (setting, value) in settings {
                controller.set_topic_config(id, setting, Some(value));
            }
            (0..partitions).for_each(|_| controller.add_partition(id, replicas.to_vec()));
        });
    }

    pub fn topic_id(&self, name: &str) -> Uuid {
        let controller = self.cluster.controller.borrow();
        *controller.topics.iter().find(|(_, it)| it.name == name).expect("the topic exists").0
    }

    /// The controller's current state of a topic's partitions.
    pub fn partitions(&self, topic: &str) -> Vec<PartitionRecord> {
        self.cluster.controller.borrow().topics[&self.topic_id(topic)].partitions.clone()
    }

    /// The leader of a topic's first partition, or -1 if it has none.
    pub fn leader(&self, topic: &str) -> i32 {
        self.partitions(topic)[0].leader
    }

    /// Waits until every partition of a topic has exactly these in-sync replicas, in any order.
    /// Returns how long that took.
    pub async fn wait_for_isr(&self, topic: &str, isr: &[i32]) -> Duration {
        let matches = |it: &PartitionRecord| {
            it.isr.len() == isr.len() && isr.iter().all(|id| it.isr.contains(id))
        };
        let what = format!("the ISR of {topic} is {isr:?}");
        self.wait_until(&what, || self.partitions(topic).iter().all(matches)).await
    }

    /// Makes an in-sync broker the leader of all partitions of a topic.
    pub async fn elect(&self, topic: &str, leader: i32) {
        let id = self.topic_id(topic);
        self.cluster.decide(|controller| controller.move_leaders_to(id, leader));
    }

    /// The value of a metric without labels on a broker's `/metrics` page.
    pub async fn metric(&self, broker: i32, name: &str) -> u64 {
        let finish = self.broker(broker).with_server(|server| server.begin_survey());
        sim::sleep(POLL).await;
        let Survey { snapshots, status, .. } = finish();
        let process = ringlog_shard::process::stats();
        let info = report::ProcessInfo {
            process,
            started_seconds: 0.0,
            node_id: broker,
            is_healthy: true,
            status,
        };
        let page = report::page(&snapshots, &info);
        let value = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.and_then(|it| it.parse().ok()).unwrap_or_else(|| panic!("there is no metric {name}"))
    }

    /// Sends one request to a broker on a new connection, and returns the response.
    pub async fn call<R: Message + Debug>(
        &self,
        broker: i32,
        api: &Api,
        version: i16,
        request: &(impl Message + Debug),
    ) -> Outcome<R> {
        let mut client = Client::new(self.cluster.clone());
        client.timeout = WAIT_MAX;
        client.call(self.broker(broker).address.port(), api, version, request).await
    }
}
