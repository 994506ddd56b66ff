//! Simulates a cluster from one seed: 3 or 4 production brokers and a model of Apache Kafka's
//! controllers. It uses the single node's clients and invariants, plus the checks in [`replicas`].
//!
//! Data loss is allowed only after an unclean election. When the [`faults`] are over, every replica
//! must get back in sync, all operations must work, and each broker must shut down quickly.

pub mod broker;
pub mod controller;
pub mod faults;
pub mod replicas;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use broker::Broker;
use controller::{Controller, REPLICAS, SESSION_TIMEOUT, VERSION_DESCRIBING};
use ringlog_shard::sim;
use ringlog_storage::Durability;

use crate::clients::{self, Client, Target, worker};
use crate::history::History;
use crate::invariants::{self, liveness};

/// The length of the period in which clients run and new faults start.
const FAULTY_SPAN: Duration = Duration::from_secs(20);
/// How long the cluster may take to heal.
const HEALING_SPAN_MAX: Duration = Duration::from_secs(40);
/// How often a condition is checked while the test waits for it.
const POLL: Duration = Duration::from_millis(100);

pub struct Cluster {
    pub brokers: Vec<Broker>,
    pub controller: RefCell<Controller>,
    history: RefCell<History>,
    /// The last process of broker [`Controller::damaged`] that may lose data, as a crash count.
    damaged_process: Cell<u64>,
    /// Whether the damaged broker's disk is still to be replaced, which loses its data once more.
    awaits_new_disk: Cell<bool>,
    /// Until this time, requests to the controller are delayed and reordered.
    slow_until: Cell<Duration>,
    verified: RefCell<replicas::Verified>,
}

/// The main task of one seed.
pub async fn exercise(has_queue: bool) {
    let cluster = Rc::new(Cluster::draw(has_queue));
    cluster.launch();
    clients::spawn_all(&cluster);
    faults::inject(&cluster, &faults::draw(), FAULTY_SPAN).await;
    while cluster.history.borrow().running_clients > 0 {
        sim::sleep(POLL).await;
    }
    cluster.heal().await;
    liveness::check_service(&mut Client::new(cluster.clone())).await;
    cluster.heal().await;
    cluster.shut_down().await;
    invariants::check_cluster(&mut cluster.history.borrow_mut());
}

impl Cluster {
    /// Creates a cluster with random settings, without starting it.
    pub fn draw(has_queue: bool) -> Cluster {
        let controller = Controller::draw();
        let mut random = sim::random();
        let needs_cluster_id = controller.metadata_version < VERSION_DESCRIBING;
        let count = random.pick(&[3, 3, 4]);
        let synced_percent = random.pick(&[0, 0, 50, 100]);
        let broker = |id| Broker::draw(id, random.percent(synced_percent), needs_cluster_id);
        let cluster = Cluster::new((1..=count).map(broker).collect(), controller);
        if has_queue && cluster.controller.borrow().is_modern {
            cluster.add_queue();
        }
        cluster
    }

    /// The model of the controllers changes no settings for clients, so the group has its own from
    /// the beginning.
    fn add_queue(&self) {
        let mut history = self.history.borrow_mut();
        let mut controller = self.controller.borrow_mut();
        broker::add_queue(&self.brokers, &mut history);
        let queue = history.queue();
        queue.configured = self.brokers.iter().map(|it| it.address.port()).collect();
        for it in worker::group_settings(queue) {
            controller.write_lasting(it);
        }
        controller.commit();
    }

    /// Creates a cluster without starting it. The brokers have the ids 1, 2, 3 and so on.
    pub fn new(brokers: Vec<Broker>, controller: Controller) -> Cluster {
        Cluster {
            brokers,
            controller: RefCell::new(controller),
            history: RefCell::new(History {
                is_replicated: true,
                ..History::new(Durability::Written)
            }),
            damaged_process: Cell::new(0),
            awaits_new_disk: Cell::new(false),
            slow_until: Cell::default(),
            verified: RefCell::default(),
        }
    }

    /// Starts the controllers, and keeps the brokers running.
    pub fn launch(self: &Rc<Cluster>) {
        controller::server::spawn(self);
        for index in 0..self.brokers.len() {
            let cluster = self.clone();
            sim::spawn(async move { cluster.brokers[index].supervise().await });
        }
    }

    pub fn broker(&self, id: i32) -> &Broker {
        &self.brokers[id as usize - 1]
    }

    /// Runs `decision` on the active controller and commits the resulting records.
    pub fn decide<R>(&self, decision: impl FnOnce(&mut Controller) -> R) -> R {
        let mut controller = self.controller.borrow_mut();
        let before = controller.quorum.end_offset();
        let result = decision(&mut controller);
        controller.commit();
        if controller.quorum.end_offset() > before {
            drop(controller);
            replicas::check_electable(self);
        }
        result
    }

    /// The delay before the controller handles a request, or `None` if the controller is not slow.
    fn request_delay(&self) -> Option<Duration> {
        let left = self.slow_until.get().checked_sub(sim::elapsed())?;
        Some(left / sim::random().pick(&[1, 3, 30, 1000]))
    }

    pub fn serves(&self, broker: &Broker) -> bool {
        broker.is_up()
            && self.controller.borrow().brokers.get(&broker.id).is_some_and(|it| it.is_active())
    }

    /// Whether the broker may have lost data and has not restarted and rejoined the cluster since.
    fn is_damage_unreported(&self, broker: &Broker) -> bool {
        self.controller.borrow().damaged == Some(broker.id)
            && !(broker.machine.crashes() > self.damaged_process.get() && self.serves(broker))
    }

    /// Whether the cluster is expected to survive a data loss on this broker now. If so, marks the
    /// broker as damaged.
    fn allow_damage(&self, broker: &Broker) -> bool {
        let damaged = self.controller.borrow().damaged;
        let is_repaired =
            |id| !self.is_damage_unreported(self.broker(id)) && self.defect().is_none();
        let is_allowed = self.controller.borrow().is_modern
            && !self.awaits_new_disk.get()
            && damaged.is_none_or(is_repaired);
        if is_allowed {
            self.controller.borrow_mut().damaged = Some(broker.id);
            self.damaged_process.set(broker.machine.crashes());
        }
        is_allowed
    }

    /// Describes a broker that is not serving or a partition that is not fully replicated, if any.
    fn defect(&self) -> Option<String> {
        if let Some(broker) = self.brokers.iter().find(|it| !self.serves(it)) {
            return Some(format!("broker {} does not serve", broker.id));
        }
        let controller = self.controller.borrow();
        let mut partitions = controller.partitions();
        let found = partitions.find(|it| [it.isr.len(), it.replicas.len()] != [REPLICAS; 2])?;
        Some(format!("{} is not in sync", controller.describe(found)))
    }

    /// Waits until every broker serves, and all replicas are in sync.
    pub async fn heal(&self) {
        let mut deadline = sim::elapsed() + HEALING_SPAN_MAX;
        while let Some(defect) = self.defect() {
            if sim::elapsed() >= deadline {
                assert!(self.restart_after_late_loss().await, "liveness: {defect}");
                deadline = sim::elapsed() + HEALING_SPAN_MAX;
            }
            sim::sleep(POLL).await;
        }
    }

    /// If a disk error delays the opening of a damaged log, its broker finds the loss only after it
    /// has joined the cluster, and asks for a restart. Returns whether there was such a request.
    async fn restart_after_late_loss(&self) -> bool {
        let damaged = self.controller.borrow().damaged.map(|id| self.broker(id));
        let Some(broker) = damaged.filter(|it| it.is_up() && it.had_disk_errors()) else {
            return false;
        };
        let finish = broker.with_server(|server| server.request_snapshots());
        sim::sleep(POLL).await;
        let mut offline = finish().snapshots.into_iter().flat_map(|shard| shard.offline);
        let asks =
            offline.any(|(cause, _)| cause == ringlog_metrics::offline::OfflineCause::RecordsLost);
        if asks {
            broker.stop().await;
        }
        asks
    }

    /// Compares the replicas, and stops the brokers one by one.
    async fn shut_down(&self) {
        replicas::check_electable(self);
        let deadline = sim::elapsed() + HEALING_SPAN_MAX;
        // Coordinators may still be writing.
        while let Some(difference) = replicas::difference(self) {
            assert!(sim::elapsed() < deadline, "replicas: {difference}");
            sim::sleep(5 * POLL).await;
        }
        // Wait until all brokers have applied the metadata, as Kafka's controlled shutdown would.
        let end = self.controller.borrow().quorum.end_offset();
        let began = sim::elapsed();
        while self.controller.borrow().offset_known_to_all() < end - 1 {
            assert!(sim::elapsed() < began + SESSION_TIMEOUT, "liveness: heartbeats lag behind");
            sim::sleep(POLL).await;
        }
        for broker in &self.brokers {
            broker.is_retired.set(true);
            let began = sim::elapsed();
            broker.stop().await;
            let fenced = self.controller.borrow().brokers[&broker.id].fenced_at;
            assert!(
                (began..began + SESSION_TIMEOUT).contains(&fenced),
                "liveness: the shutdown of broker {} at {began:?} is not granted in time",
                broker.id
            );
        }
    }
}

impl Target for Cluster {
    fn history(&self) -> &RefCell<History> {
        &self.history
    }

    fn brokers(&self) -> &[Broker] {
        &self.brokers
    }

    fn workload(&self) -> (Duration, u64) {
        (FAULTY_SPAN, 2)
    }

    fn has_transactions_v2(&self) -> bool {
        self.controller.borrow().is_modern
    }

    fn may_be_deposed(&self, port: u16, since: Duration) -> bool {
        let broker = self.brokers.iter().find(|it| it.address.port() == port);
        let informed = broker.and_then(|it| self.controller.borrow().brokers[&it.id].informed);
        informed.is_none_or(|at| at > since)
    }

    fn acknowledged(&self) {
        replicas::check_electable(self);
    }
}
