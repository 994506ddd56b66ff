//! Simulates a cluster that has no Apache controllers: 1 to 5 production nodes, each a broker and a
//! controller. It uses the single node's clients and invariants, and a consumer group. The model of
//! Kafka's controllers takes no part.
//!
//! No fault here may lose data. When the faults are over, every node must be a voter and a broker
//! again, with all replicas in sync.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use ringlog_client::requests;
use ringlog_config::DurabilityFlag;
use ringlog_shard::sim::{self, Crash, DiskFault, Random};
use ringlog_storage::Durability;
use ringlog_wire::Uuid;
use ringlog_wire::api::add_raft_voter::{self, AddRaftVoterRequest};
use ringlog_wire::api::describe_quorum::{self, DescribeQuorumResponse, PartitionData};
use ringlog_wire::api::metadata::{self, MetadataRequest, MetadataResponse};
use ringlog_wire::api::quorum::{Listener, StatusResponse};
use ringlog_wire::api::remove_raft_voter::{self, RemoveRaftVoterRequest};

use crate::clients::{self, Client, Target, member, pause};
use crate::cluster::broker::{Broker, add_queue};
use crate::history::{History, Loss};
use crate::invariants::{self, liveness};

const FAULTY_SPAN: Duration = Duration::from_secs(20);
const HEALING_SPAN_MAX: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(100);
pub const CONTROLLER_PORT: u16 = 9093;

pub struct Nodes {
    pub nodes: Vec<Broker>,
    history: RefCell<History>,
    /// Whether a node has lost files that it has not got back yet. Other nodes do not crash then.
    is_damaged: Cell<bool>,
    /// The directory ids of the voters whose removal was ever requested, by node id.
    removed: RefCell<BTreeMap<i32, Uuid>>,
}

impl Nodes {
    /// Gives each broker the controller role and the list of all voters.
    pub fn of(nodes: Vec<Broker>) -> Rc<Nodes> {
        let voter = |it: &Broker| format!("{}@{}:{CONTROLLER_PORT}", it.id, it.machine.ip());
        let voters = nodes.iter().map(voter).collect::<Vec<_>>().join(",");
        for node in &nodes {
            let mut flags = node.flags.borrow_mut();
            flags.join = None;
            flags.voters = Some(voters.clone());
        }
        Nodes::new(nodes)
    }

    /// Leaves the roles of the nodes as they are.
    pub fn new(nodes: Vec<Broker>) -> Rc<Nodes> {
        let history = History { is_replicated: true, ..History::new(Durability::Written) };
        Rc::new(Nodes {
            nodes,
            history: RefCell::new(history),
            is_damaged: Cell::new(false),
            removed: RefCell::default(),
        })
    }

    /// Creates `count` nodes with random settings, without starting them.
    pub fn draw(count: i32, has_queue: bool) -> Rc<Nodes> {
        let mut random = sim::random();
        let is_synced = random.percent(50);
        let node = |id| {
            let node = Broker::draw(id, is_synced, false);
            let mut flags = node.flags.borrow_mut();
            flags.set.retain(|it| !it.starts_with("broker.heartbeat"));
            flags.set.extend([
                format!(
                    "metadata.log.max.record.bytes.between.snapshots={}",
                    random.pick(&[500, 1 << 20])
                ),
                format!("metadata.max.retention.bytes={}", random.pick(&[1, 1 << 20])),
                format!("leader.imbalance.check.interval.seconds={}", random.pick(&[3, 300])),
            ]);
            flags.set.extend(member::SETTINGS.map(String::from));
            drop(flags);
            node
        };
        let cluster = Nodes::of((1..=count).map(node).collect());
        if has_queue {
            add_queue(&cluster.nodes, &mut cluster.history.borrow_mut());
        }
        cluster
    }

    /// Keeps the nodes running.
    pub fn launch(self: &Rc<Nodes>) {
        for index in 0..self.nodes.len() {
            let cluster = self.clone();
            sim::spawn(async move { cluster.nodes[index].supervise().await });
        }
    }

    /// The quorum's state, as a node forwards it.
    pub async fn quorum(client: &mut Client, node: &Broker) -> Option<PartitionData> {
        let request = requests::describe_quorum();
        let response = client.call(node.address.port(), &describe_quorum::API, 2, &request).await;
        let mut response: DescribeQuorumResponse = response.ok()?;
        response.topics.pop()?.partitions.pop().filter(|it| it.error_code.is_none())
    }

    pub async fn metadata(client: &mut Client, node: &Broker) -> Option<MetadataResponse> {
        let request = MetadataRequest { topics: None, ..Default::default() };
        client.call(node.address.port(), &metadata::API, 12, &request).await.ok()
    }

    /// Describes something that is not whole, if there is anything.
    async fn defect(self: &Rc<Nodes>) -> Option<String> {
        let client = &mut Client::new(self.clone());
        for node in &self.nodes {
            let Some(metadata) = Nodes::metadata(client, node).await else {
                return Some(format!("node {} does not answer", node.id));
            };
            let mut partitions = metadata.topics.iter().flat_map(|it| &it.partitions);
            if let Some(it) = partitions.find(|it| it.isr_nodes.len() < it.replica_nodes.len()) {
                return Some(format!("{it:?} is not in sync"));
            } else if metadata.brokers.len() < self.nodes.len() {
                return Some(format!("node {} knows only {:?}", node.id, metadata.brokers));
            }
        }
        let quorum = Nodes::quorum(client, &self.nodes[0]).await;
        let is_whole = quorum.as_ref().is_some_and(|quorum| {
            let voters = quorum.current_voters.iter();
            voters.filter(|it| it.log_end_offset >= quorum.high_watermark).count()
                == self.nodes.len()
                && quorum.observers.iter().all(|it| it.log_end_offset < quorum.high_watermark)
        });
        (!is_whole).then(|| format!("the quorum is {quorum:?}"))
    }

    /// Asks for the removal of a voter. The request may fail, or take effect much later.
    pub async fn remove_voter(self: &Rc<Nodes>, node: &Broker) {
        let client = &mut Client::new(self.clone());
        let voters = Nodes::quorum(client, node).await.map(|it| it.current_voters);
        let voter = voters.into_iter().flatten().find(|it| it.replica_id == node.id);
        if let Some(voter) = voter.filter(|_| !self.is_damaged.get()) {
            let voter_id = node.id;
            let voter_directory_id = voter.replica_directory_id;
            self.removed.borrow_mut().insert(voter_id, voter_directory_id);
            let request = RemoveRaftVoterRequest { cluster_id: None, voter_id, voter_directory_id };
            let _ = client.call::<StatusResponse>(0, &remove_raft_voter::API, 0, &request).await;
        }
    }

    /// Asks once for each voter that may have been removed to be added again.
    async fn restore_voters(self: &Rc<Nodes>) {
        for (voter_id, voter_directory_id) in self.removed.clone().into_inner() {
            let host = self.nodes[voter_id as usize - 1].machine.ip().to_string();
            let listeners =
                vec![Listener { name: "CONTROLLER".into(), host, port: CONTROLLER_PORT }];
            let request = AddRaftVoterRequest {
                voter_id,
                voter_directory_id,
                listeners,
                cluster_id: None,
                ..Default::default()
            };
            let client = &mut Client::new(self.clone());
            let _ = client.call::<StatusResponse>(0, &add_raft_voter::API, 1, &request).await;
        }
    }

    /// Whether a node may lose its files, because a majority of other voters has them.
    fn has_spare_voter(&self) -> bool {
        self.nodes.len() >= 3 && self.removed.borrow().is_empty()
    }

    /// Waits until every node is a voter and a broker, and all replicas are in sync.
    pub async fn heal(self: &Rc<Nodes>) {
        let deadline = sim::elapsed() + HEALING_SPAN_MAX;
        while let Some(defect) = self.defect().await {
            assert!(sim::elapsed() < deadline, "liveness: {defect}");
            self.restore_voters().await;
            sim::sleep(POLL).await;
        }
    }
}

/// Flips a byte in the newest file of a node's metadata log whose name has this end.
pub fn flip_metadata(node: &Broker, end: &str) {
    node.in_data_dir(|root| {
        let dir = "__cluster_metadata-0";
        let files = root.list(dir).unwrap_or_default();
        if let Some(file) = files.iter().rfind(|it| it.name.ends_with(end) && it.bytes > 0) {
            let path = format!("{dir}/{}", file.name);
            let at = sim::random().range(0..file.bytes);
            // The CRC does not cover a batch's epoch, so this avoids the headers' first bytes.
            let bytes = root.read_file(&path).unwrap();
            let at = (at as usize..bytes.len()).find(|at| bytes[*at].is_ascii_lowercase());
            root.write_at(&path, at.unwrap_or(bytes.len() - 1) as u64, b"\xff").unwrap();
            root.sync_file(&path).unwrap();
        }
    });
}

/// The main task of one seed.
pub async fn exercise(has_queue: bool) {
    let cluster = Nodes::draw(sim::random().pick(&[1, 2, 3, 3, 3, 4, 5]), has_queue);
    cluster.launch();
    clients::spawn_all(&cluster);
    member::spawn_all(&cluster);
    inject(&cluster, &draw_faults(), FAULTY_SPAN).await;
    cluster.heal().await;
    liveness::check_service(&mut Client::new(cluster.clone())).await;
    member::check_service(&cluster).await;
    cluster.heal().await;
    for node in &cluster.nodes {
        node.is_retired.set(true);
        node.stop().await;
    }
    invariants::check_cluster(&mut cluster.history.borrow_mut());
}

const FAULT_KINDS: u64 = 16;

/// Chooses the kinds of faults for one cluster.
pub fn draw_faults() -> Vec<u64> {
    let mut random = sim::random();
    (0..FAULT_KINDS).filter(|_| random.percent(50)).collect()
}

/// Injects these kinds of faults until the time `until`. When this returns, all of them are over,
/// and the clients have ended.
pub async fn inject(cluster: &Rc<Nodes>, kinds: &[u64], until: Duration) {
    let mut random = sim::random();
    let running = Rc::new(());
    let percent = random.pick(&[20, 40, 70]);
    while sim::elapsed() < until && !kinds.is_empty() {
        let cluster = cluster.clone();
        let running = running.clone();
        let kind = random.pick(kinds);
        if random.percent(percent) {
            sim::spawn(async move {
                strike(&cluster, kind, &running).await;
            });
        }
        pause(&mut random, 1).await;
    }
    while cluster.history.borrow().running_clients > 0 || Rc::strong_count(&running) > 1 {
        sim::sleep(POLL).await;
    }
    for node in &cluster.nodes {
        node.machine.cancel_crash();
    }
}

/// Injects a fault, and returns when it is over. `running` has a reference for each such fault.
async fn strike(cluster: &Rc<Nodes>, kind: u64, running: &Rc<()>) {
    let mut random = sim::random();
    pause(&mut random, 1).await;
    let node = &cluster.nodes[random.index(cluster.nodes.len())];
    let machine = node.machine;
    let span = Duration::from_millis(random.range(1..5000));
    let is_synced = node.flags.borrow().durability == Some(DurabilityFlag::Synced);
    let how = if is_synced && random.percent(50) { Crash::PowerLoss } else { Crash::Kill };
    tracing::info!(node = node.id, kind, ?span, "fault");
    match kind {
        0..=6 if cluster.is_damaged.get() => {}
        0 => node.crash(how),
        1 => {
            machine.crash_after(random.range(0..40), how);
            sim::sleep(span).await;
            return machine.cancel_crash();
        }
        2 => cluster.nodes.iter().for_each(|node| node.crash(how)),
        3 => node.stop().await,
        4 => return fail_disk(cluster, node, span, &mut random).await,
        // The cluster must be whole, and only this fault and the main task may be running.
        5 | 6
            if cluster.defect().await.is_none()
                && Rc::strong_count(running) == 2
                && cluster.has_spare_voter() =>
        {
            cluster.is_damaged.set(true);
            node.crash(Crash::Kill);
            if kind == 5 {
                node.wipe()
            } else {
                flip_metadata(node, random.pick(&[".log", ".checkpoint"]))
            }
            sim::sleep(Duration::from_secs(4)).await;
            cluster.heal().await;
            return cluster.is_damaged.set(false);
        }
        5 | 6 => return,
        7 => machine.stall_disk(span),
        8 => machine.stall_a_shard(span),
        9 => machine.pause(span),
        10 => machine.reset_connections(random.pick(&[30, 100])),
        11 => cluster.remove_voter(node).await,
        12 => {
            cluster.remove_voter(node).await;
            sim::sleep(span).await;
            return cluster.restore_voters().await;
        }
        13 => machine.stall_connections(span),
        _ => {
            let (outward, inward) = random.pick(&[(true, true), (true, false), (false, true)]);
            for other in cluster.nodes.iter().filter(|it| it.id != node.id && random.percent(75)) {
                outward.then(|| sim::cut(machine.ip(), other.machine.ip(), span));
                inward.then(|| sim::cut(other.machine.ip(), machine.ip(), span));
            }
        }
    }
    sim::sleep(span).await;
}

/// Makes a node's disk fail, and then restarts the node, because its controller stays failed.
async fn fail_disk(cluster: &Nodes, node: &Broker, span: Duration, random: &mut Random) {
    // This entry allows reads to fail, but does not allow any data loss.
    let until = sim::elapsed() + span + Duration::from_secs(15);
    let errors = Loss { span: sim::elapsed()..until, survives: Durability::Written };
    cluster.history.borrow_mut().losses.push(errors);
    let fault = random.pick(&[DiskFault::Write, DiskFault::NoSpace, DiskFault::Read]);
    node.machine.fail_disk(fault, random.pick(&[5, 100]), span);
    sim::sleep(span + POLL).await;
    node.crash(Crash::Kill);
}

impl Target for Nodes {
    fn history(&self) -> &RefCell<History> {
        &self.history
    }

    fn brokers(&self) -> &[Broker] {
        &self.nodes
    }

    fn workload(&self) -> (Duration, u64) {
        (FAULTY_SPAN, 2)
    }

    fn may_be_deposed(&self, _: u16, _: Duration) -> bool {
        true
    }
}
