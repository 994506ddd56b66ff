//! Hand-written scenarios ("stories") that run production brokers in the simulated cluster. A story
//! spells out each step, so unlike a random seed it tests the same case when the code changes. Time
//! is simulated, so the results do not depend on the speed of this machine.
//!
//! [`tell`] runs each story with Ringlog's own [`controller`]. If `RINGLOG_BOTH_CONTROLLERS` is
//! set, as in CI, it runs the story again with the model of Kafka's controllers.
//!
//! Unless a story says otherwise, all nodes have their default settings. The model
//! fences a broker after 9 s of silence. Ringlog's controller does so after 2 s, or at once if the
//! process has ended. A follower may lag for 30 s. The cluster's `min.insync.replicas` is 2.
//!
//! ```text
//! cargo test --test sim stories                       the quick ones
//! RINGLOG_LOG=info cargo test --test sim NAME -- --include-ignored --nocapture
//! ```

mod backlog;
mod bucket;
mod bucket_scale;
mod compaction;
mod consumers;
mod controller;
mod deadlines;
mod fetching;
pub mod files;
mod gaps;
pub mod handover;
mod health;
mod idempotence;
mod idleness;
mod journal;
mod links;
mod listeners;
mod log_dirs;
mod mirroring;
mod outages;
mod outcomes;
mod queues;
mod reconciliation;
pub mod records;
mod repair;
mod replication;
mod restarts;
mod scarcity;
mod settling;
mod shard_moves;
mod share_state;
mod switching;
mod tiering;

use std::cell::{Cell, RefCell};
use std::fmt::Debug;
use std::rc::Rc;
use std::time::Duration;

use controller::{Controller, OwnController};
use ringlog_console::health::BrokerSnapshot;
use ringlog_metadata::{ImageBuilder, MetadataImage, PartitionImage};
use ringlog_metrics::report;
use ringlog_metrics::text::SeriesNames;
use ringlog_shard::sim::{self, Crash};
use ringlog_simulation::seeds;
use ringlog_wire::Uuid;
use ringlog_wire::api::Api;
use ringlog_wire::message::Message;

use crate::clients::{Connection, Outcome, Target};
use crate::cluster::Cluster;
use crate::cluster::broker::Broker;
use crate::cluster::controller::{self as model, CLUSTER_ID};
use crate::quorum::Nodes;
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

/// With these [`Setup::controller_settings`], Ringlog's controller waits as long as Kafka's.
const LONG_SESSIONS: &[&str] = &["broker.session.timeout.ms=9000"];

/// The cluster that a story begins with.
#[derive(Clone, Copy)]
pub struct Setup {
    /// The number of brokers. Their ids begin at 1.
    pub brokers: i32,
    /// The number of shards of each broker.
    pub shards: usize,
    /// The number of disks of each broker.
    pub disks: usize,
    /// The network round-trip time between two brokers.
    pub round_trip: Duration,
    /// Static settings of every node, each as `name=value`.
    pub settings: &'static [&'static str],
    /// Further settings of Ringlog's controller.
    pub controller_settings: &'static [&'static str],
    /// Whether the brokers have a bucket for tiered storage.
    pub has_bucket: bool,
}

impl Setup {
    /// Three brokers in one rack, with two shards each.
    pub const DEFAULT: Setup = Setup {
        brokers: 3,
        shards: 2,
        disks: 1,
        round_trip: Duration::ZERO,
        settings: &[],
        controller_settings: &[],
        has_bucket: false,
    };

    fn broker(&self, id: i32) -> Broker {
        let mut broker = Broker::new(id);
        broker.shards = Some(self.shards);
        broker.is_in_story = true;
        broker.flags.get_mut().set = self.settings.iter().map(|it| it.to_string()).collect();
        broker.set_disks(self.disks);
        broker.machine.set_speed(Duration::from_micros(200), Duration::from_micros(20));
        broker
    }

    /// Runs `main` in a new simulation, with brokers that are not started yet.
    pub fn simulate(self, main: impl AsyncFnOnce(Vec<Broker>) + 'static) {
        self.simulate_seed(seeds::single(), main);
    }

    fn simulate_seed(self, seed: u64, main: impl AsyncFnOnce(Vec<Broker>) + 'static) {
        crate::show_log_lines();
        sim::run(seed, async move {
            sim::set_network(Duration::from_micros(100), 4 << 20);
            let brokers: Vec<_> = (1..=self.brokers).map(|id| self.broker(id)).collect();
            for (index, one) in brokers.iter().enumerate() {
                for other in &brokers[..index] {
                    sim::set_distance(one.machine.ip(), other.machine.ip(), self.round_trip);
                }
            }
            main(brokers).await;
        });
    }

    /// Starts the brokers, and waits until all of them serve.
    async fn start(self, cluster: Rc<dyn Target>, controller: Controller) -> Story {
        let bucket = self.has_bucket.then(|| Bucket::create(cluster.clone(), 1000, 2));
        let replayed = RefCell::new(ImageBuilder::new(MetadataImage::new(CLUSTER_ID)));
        let story = Story { cluster, controller, bucket, replayed, replayed_bytes: Cell::new(0) };
        for id in 1..=self.brokers {
            story.start(id).await;
        }
        story
    }
}

/// Runs `story` in a cluster whose brokers all serve. CI runs it with each kind of controller.
pub fn tell(setup: Setup, story: impl AsyncFnOnce(Story) + Clone + 'static) {
    let again = story.clone();
    tell_with_own(setup, story);
    if std::env::var_os("RINGLOG_BOTH_CONTROLLERS").is_some() {
        tell_with_model(setup, "CI runs each story with both", async |it, _| again(it).await);
    }
}

/// Runs `story` only with Ringlog's controller.
fn tell_with_own(setup: Setup, story: impl AsyncFnOnce(Story) + 'static) {
    println!("The story runs with Ringlog's controller.");
    tell_seed(seeds::single(), setup, story);
}

/// Like [`tell_with_own`], for a story whose steps depend on the `seed`.
fn tell_seed(seed: u64, setup: Setup, story: impl AsyncFnOnce(Story) + 'static) {
    setup.simulate_seed(seed, async move |mut brokers| {
        let own = Rc::new(OwnController::start(&setup));
        for broker in &mut brokers {
            broker.flags.get_mut().join = Some(own.node.address.to_string());
        }
        story(setup.start(Nodes::new(brokers), Controller::Own(own)).await).await;
    });
}

/// Runs `story` only with the model of Kafka's controllers, in which it may forge any record.
fn tell_with_model(setup: Setup, why: &str, story: impl AsyncFnOnce(Story, Rc<Cluster>) + 'static) {
    println!("The story runs with the model of Kafka's controllers, because {why}.");
    setup.simulate(async move |brokers| {
        let controller = model::Controller::new(METADATA_VERSION, seconds(9));
        let cluster = Rc::new(Cluster::new(brokers, controller));
        model::server::spawn(&cluster);
        let handle = setup.start(cluster.clone(), Controller::Model(cluster.clone())).await;
        story(handle, cluster).await;
    });
}

/// A story's handle to its cluster. Clones can be moved into other tasks.
#[derive(Clone)]
pub struct Story {
    cluster: Rc<dyn Target>,
    controller: Controller,
    /// The result of replaying the first `replayed_bytes` of the controller's metadata log.
    replayed: RefCell<ImageBuilder>,
    replayed_bytes: Cell<usize>,
    bucket: Option<Rc<Bucket>>,
}

impl Story {
    pub fn broker(&self, id: i32) -> &Broker {
        &self.cluster.brokers()[id as usize - 1]
    }

    /// Whether a broker is up, and neither fenced nor shutting down.
    pub fn serves(&self, id: i32) -> bool {
        self.broker(id).is_up() && self.image().brokers.get(&id).is_some_and(|it| it.is_active())
    }

    /// Starts a broker's process without waiting for it.
    pub fn launch(&self, id: i32) {
        let story = self.clone();
        sim::spawn(async move { story.broker(id).run().await });
    }

    /// Starts a broker, and waits until the controller has unfenced it.
    pub async fn start(&self, id: i32) {
        self.launch(id);
        sim::sleep(POLL).await;
        let broker = self.broker(id);
        let serves = || {
            assert_eq!(*broker.exit_error.borrow(), None, "broker {id} does not start");
            self.serves(id)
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

    /// Kills a broker, and hides that from the controller for the span of [`LONG_SESSIONS`].
    pub fn kill_unnoticed(&self, id: i32) {
        self.cut_off(self.broker(id), seconds(9));
        self.kill(id);
    }

    /// Cuts the network between all brokers and all controllers for `span`.
    pub fn cut_off_controllers(&self, span: Duration) {
        for broker in self.cluster.brokers() {
            self.cut_off(broker, span);
        }
    }

    fn cut_off(&self, broker: &Broker, span: Duration) {
        for (_, controller) in self.voters() {
            sim::partition(broker.machine.ip(), controller.ip(), span);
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

    pub fn topic_id(&self, name: &str) -> Uuid {
        self.image().topic_named(name).expect("the topic exists").id
    }

    /// The controller's current state of a topic's partitions.
    pub fn partitions(&self, topic: &str) -> Vec<PartitionImage> {
        self.image().topics[&self.topic_id(topic)].partitions.values().cloned().collect()
    }

    /// The leader of a topic's first partition, or -1 if it has none.
    pub fn leader(&self, topic: &str) -> i32 {
        self.image().topics[&self.topic_id(topic)].partitions[&0].leader
    }

    /// Waits until every partition of a topic has exactly these in-sync replicas, in any order.
    /// Returns how long that took.
    pub async fn wait_for_isr(&self, topic: &str, isr: &[i32]) -> Duration {
        let matches = |it: &PartitionImage| {
            it.isr.len() == isr.len() && isr.iter().all(|id| it.isr.contains(id))
        };
        let what = format!("the ISR of {topic} is {isr:?}");
        self.wait_until(&what, || self.partitions(topic).iter().all(matches)).await
    }

    /// The value of a metric without labels on a broker's `/metrics` page.
    pub async fn metric(&self, broker: i32, name: &str) -> u64 {
        let BrokerSnapshot { snapshots, status, .. } = health::broker_snapshot(self, broker).await;
        let process = ringlog_shard::process::stats();
        let info = report::ProcessInfo {
            process,
            started_seconds: 0.0,
            node_id: broker,
            findings: Default::default(),
            status,
        };
        let page = report::page(&snapshots, &info, SeriesNames::Shown);
        let value = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.and_then(|it| it.parse().ok()).unwrap_or_else(|| panic!("there is no metric {name}"))
    }

    /// Opens a new connection to a broker.
    pub fn connect(&self, broker: i32) -> Connection {
        Connection::open(self.broker(broker).address, WAIT_MAX)
    }

    /// Sends one request to a broker on a new connection, and returns the response.
    pub async fn call<R: Message + Debug>(
        &self,
        broker: i32,
        api: &Api,
        version: i16,
        request: &(impl Message + Debug),
    ) -> Outcome<R> {
        self.connect(broker).call(api, version, request).await
    }
}
