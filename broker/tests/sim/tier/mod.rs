//! Simulates a cluster with tiered topics and a faulty [`bucket`]. The cluster is one of
//! [`crate::cluster`], or 1 to 3 nodes of [`crate::quorum`], with the faults of those simulations.
//!
//! Besides the usual [`invariants`], the [`audit`] checks each change of the bucket, and [`disks`]
//! checks what the replicas have deleted. When the faults are over, all records must move to the
//! bucket and be readable from there, and the bucket must have no orphan.
//!
//! A seed is short and has few records, so that many seeds can run. [`coverage`] shows that they
//! still reach the rare paths.

pub mod audit;
pub mod bucket;
pub mod coverage;
mod disks;
mod faults;
mod operator;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use ringlog_shard::sim;

use crate::clients::consumer::Consumer;
use crate::clients::producer::Producer;
use crate::clients::transactional::Transactional;
use crate::clients::{self, Client, Outcome, TOPICS, TRANSACTIONAL_IDS, Target, admin};
use crate::cluster::Cluster;
use crate::cluster::broker::Broker;
use crate::history::History;
use crate::invariants::{self, liveness};
use crate::quorum::Nodes;
use bucket::Bucket;
use operator::Settings;

/// The length of the period in which clients run and new faults start.
const FAULTY_SPAN: Duration = Duration::from_secs(12);
/// How long the uploads and the sweeps may take after the faults. It is less than the time to the
/// daily sweep.
const SETTLING_SPAN_MAX: Duration = Duration::from_secs(40);
/// How often the disks are checked.
const POLL: Duration = Duration::from_millis(650);
/// The settings of a broker with a bucket. A second sweep follows 10 s after a claim.
pub const BROKER_SETTINGS: [&str; 2] =
    ["remote.log.storage.system.enable=true", "remote.log.manager.task.interval.ms=500"];

/// The two kinds of cluster.
enum Control {
    /// It has the model of Kafka's controllers.
    Model(Rc<Cluster>),
    /// It has Ringlog's own controllers.
    Own(Rc<Nodes>),
}

impl Control {
    fn target(&self) -> &dyn Target {
        match self {
            Control::Model(cluster) => &**cluster,
            Control::Own(nodes) => &**nodes,
        }
    }
}

struct Tiered {
    control: Control,
    bucket: Rc<Bucket>,
    settings: Settings,
    /// Whether a topic may have been without uploads, so that retention deletes from the disks.
    may_expire_locally: Cell<bool>,
}

/// The main task of one seed.
pub async fn exercise(has_queue: bool) {
    let cluster = Rc::new(Tiered::draw(has_queue));
    match &cluster.control {
        Control::Model(cluster) => cluster.launch(),
        Control::Own(nodes) => nodes.launch(),
    }
    let watched = cluster.clone();
    sim::spawn(async move {
        loop {
            sim::sleep(POLL).await;
            disks::check_freed(&watched);
        }
    });
    spawn_clients(&cluster);
    faults::inject(&cluster).await;
    cluster.heal().await;
    cluster.settle().await;
    for broker in cluster.brokers() {
        broker.is_retired.set(true);
        broker.stop().await;
    }
    invariants::check_cluster(&mut cluster.history().borrow_mut());
    coverage::end_seed();
}

fn spawn_clients(cluster: &Rc<Tiered>) {
    let operated = cluster.clone();
    clients::spawn(cluster, 2, async move |client| operator::act(&operated, client).await);
    for is_idempotent in [true, sim::random().percent(50)] {
        let mut producer = Producer::default();
        clients::spawn(cluster, 1, async move |client| producer.act(client, is_idempotent).await);
    }
    for id in TRANSACTIONAL_IDS.into_iter().take(sim::random().pick(&[0, 1, 2, 2])) {
        let mut producer = Transactional::new(id);
        clients::spawn(cluster, 1, async move |client| producer.act(client).await);
    }
    for read_committed in [false, true] {
        let mut consumer = Consumer::new(read_committed);
        clients::spawn(cluster, 1, async move |client| rewind(&mut consumer, client).await);
    }
    clients::spawn(cluster, 1, admin::move_between_shards);
    clients::worker::spawn_all(cluster);
}

/// Consumes, and often goes back to records that may have left the disks.
async fn rewind(consumer: &mut Consumer, client: &mut Client) -> Outcome {
    let any = client.pick_partition(&TOPICS).await?;
    if let Some(position) = consumer.positions.get_mut(&any) {
        *position = client.random.range(0..*position as u64 + 1) as i64;
    }
    consumer.act(client).await
}

impl Tiered {
    fn draw(has_queue: bool) -> Tiered {
        let mut random = sim::random();
        let (control, target): (_, Rc<dyn Target>) =
            match random.pick(&[0, 0, 0, 0, 0, 1, 1, 1, 2, 3]) {
                0 => {
                    let cluster = Rc::new(Cluster::draw(has_queue));
                    (Control::Model(cluster.clone()), cluster)
                }
                count => {
                    let nodes = Nodes::draw(count, has_queue);
                    (Control::Own(nodes.clone()), nodes)
                }
            };
        let bucket =
            Bucket::create(target, random.pick(&[300, 2000, 50_000]), random.pick(&[1, 2, 4]));
        bucket.latency.set(Duration::from_millis(random.pick(&[1, 10, 40])));
        let settings = Settings::draw(&mut control.target().history().borrow_mut());
        let cluster = Tiered { control, bucket, settings, may_expire_locally: Cell::new(false) };
        for broker in cluster.brokers() {
            let own = ["log.retention.check.interval.ms=1300", "log.initial.task.delay.ms=0"];
            broker
                .flags
                .borrow_mut()
                .set
                .extend(BROKER_SETTINGS.into_iter().chain(own).map(String::from));
        }
        cluster
    }

    async fn heal(&self) {
        match &self.control {
            Control::Model(cluster) => cluster.heal().await,
            Control::Own(nodes) => nodes.heal().await,
        }
    }

    /// Reads all records, has them moved to the bucket, and reads them again.
    async fn settle(self: &Rc<Tiered>) {
        let client = &mut Client::new(self.clone());
        liveness::eventually(client, "creating topics", admin::create_missing).await;
        liveness::eventually(client, "producing", liveness::produce_everywhere).await;
        liveness::read_records(client).await;
        let copies = disks::Copies::take(self);
        let deadline = sim::elapsed() + SETTLING_SPAN_MAX;
        while let Some(why) = self.drain(client).await {
            assert!(sim::elapsed() < deadline, "liveness: {why}");
            sim::sleep(POLL).await;
        }
        copies.compare(self);
        client.history().final_reads_from = sim::elapsed();
        liveness::read_records(client).await;
        invariants::queue::drain(client).await;
    }

    /// Lets all topics move their records to the bucket. Describes what is left to do, if anything.
    async fn drain(&self, client: &mut Client) -> Option<String> {
        let live = liveness::eventually(client, "metadata", liveness::partitions).await;
        let live: Vec<_> = live.iter().map(|it| (it.topic_id, it.index)).collect();
        // A change that has timed out earlier may still take effect, so each round repeats this.
        if let Err(why) = operator::drain(self, client).await {
            return Some(format!("the topics' settings cannot be changed: {why:?}"));
        }
        if !self.bucket.is_settled() {
            return Some("a request is still on its way".into());
        }
        disks::excess(self).or_else(|| {
            let orphan = self.bucket.audit.borrow().orphan(&self.bucket.objects.borrow(), &live);
            orphan.map(|key| format!("{key} is an orphan"))
        })
    }
}

impl Target for Tiered {
    fn history(&self) -> &RefCell<History> {
        self.control.target().history()
    }

    fn brokers(&self) -> &[Broker] {
        self.control.target().brokers()
    }

    fn workload(&self) -> (Duration, u64) {
        (FAULTY_SPAN, 1)
    }

    fn topic_settings(&self) -> Vec<(&'static str, String)> {
        operator::of_new_topic(self)
    }

    fn has_transactions_v2(&self) -> bool {
        self.control.target().has_transactions_v2()
    }

    fn may_be_deposed(&self, port: u16, since: Duration) -> bool {
        self.control.target().may_be_deposed(port, since)
    }

    fn acknowledged(&self) {
        self.control.target().acknowledged()
    }
}
