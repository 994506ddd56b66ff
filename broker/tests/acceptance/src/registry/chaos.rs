//! Clients register and delete schemas at three nodes, while faults hit those nodes and `_schemas`
//! is compacted. Each acknowledged id is looked up on all nodes at once, and again at the end.
//!
//! During a fault, a node may fail to answer, but it must never deny an id or give another schema.
//! Between two faults, every request must succeed.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use fastrand::Rng;
use ringlog_testkit::kafka::Kafka;
use ringlog_testkit::process::{self, Signal};
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, http};
use serde_json::{Value, json};

use super::TOPIC;
use crate::cluster::harness::{Cluster, Kind, Options, Quorum, Topology, require};
use crate::cluster::sandbox::{self, CLIENTS, host};
use crate::promises::Promises;

const NODES: [u8; 3] = [1, 2, 3];
/// Each node gets a new schema this often, whether or not it has answered the last request.
const INTERVAL: Duration = Duration::from_millis(700);
/// Followers leave the ISR within a fault, and compaction follows each write within seconds.
const SETTINGS: [&str; 5] = [
    "replica.lag.time.max.ms=5000",
    "log.roll.ms=3000",
    "log.cleaner.backoff.ms=3000",
    "log.cleaner.min.cleanable.ratio=0",
    "log.cleaner.delete.retention.ms=10000",
];

/// The options of `cargo acceptance registry chaos`.
#[derive(clap::Args)]
pub struct Arguments {
    /// How long faults are injected
    #[arg(long, default_value_t = 10)]
    minutes: u64,
    /// Seed for the victims and the lengths of the faults
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    /// Clients reach the node, but the other nodes do not.
    Cut,
    Pause,
    /// All nodes lose what they have not flushed.
    PowerCut,
}

/// Runs the part.
pub fn run(
    workspace: &Workspace,
    arguments: &Arguments,
    promises: &mut Promises,
) -> Result<(), Failure> {
    promises.part = "chaos";
    Kafka::fetch(workspace)?;
    sandbox::enter(Vec::new())?;
    let topology = Topology { quorum: Quorum::Combined, ..Topology::of(&[Kind::Ringlog; 3]) };
    let options = Options {
        settings: SETTINGS.into(),
        is_sandboxed: true,
        is_registry_open: true,
        ..Options::default()
    };
    let mut cluster = Cluster::start(workspace, &topology, options)?;
    let nodes = NODES.map(|id| cluster.http_address(id)).into();
    let clients = Clients { nodes, ..Clients::default() };
    let mut random = Rng::with_seed(arguments.seed);
    let end = Instant::now() + Duration::from_secs(60 * arguments.minutes);
    let round = [Fault::Kill, Fault::Cut, Fault::PowerCut, Fault::Kill, Fault::Cut, Fault::Pause];
    let mut faults = 0;
    clients.register_everywhere();
    for fault in round.into_iter().cycle().take_while(|_| Instant::now() < end) {
        let partition = cluster.await_full_isrs()?.into_iter().find(|it| it.topic == TOPIC);
        let leader = partition.and_then(|it| it.leader).ok_or("the topic is missing")?;
        let victim = if random.bool() { leader } else { random.u8(1..=3) };
        let duration = Duration::from_millis(random.u64(..15_000));
        println!("  {fault:?}, node {victim}, {duration:.1?}; node {leader} leads");
        clients.during_fault(|| {
            sleep(INTERVAL.mul_f64(2.0 + random.f64()));
            inject(&mut cluster, fault, victim, duration)?;
            cluster.await_full_isrs().map(drop)
        })?;
        clients.register_everywhere();
        faults += 1;
    }
    clients.look_up_all();
    erase_highest_id(&mut cluster, &clients)?;
    cut_power(&mut cluster)?;
    cluster.await_full_isrs()?;
    clients.register_everywhere();
    clients.look_up_all();

    promises.note("faults", faults.to_string());
    clients.ledger().report(promises);
    NODES.into_iter().try_for_each(|id| cluster.stop_broker(id).map(drop))
}

fn inject(
    cluster: &mut Cluster<'_>,
    fault: Fault,
    victim: u8,
    duration: Duration,
) -> Result<(), Failure> {
    match fault {
        Fault::Kill => {
            cluster.kill_broker(victim)?;
            sleep(duration);
            cluster.start_broker(victim, Kind::Ringlog).map(drop)
        }
        Fault::Cut => {
            let from = format!("ip saddr {} ip daddr != {}", host(victim), host(CLIENTS));
            let to = format!("ip daddr {} ip saddr != {}", host(victim), host(CLIENTS));
            cluster.sandbox().drop_packets(&[from, to], duration)
        }
        Fault::Pause => {
            cluster.server(victim).signal(Signal::STOP)?;
            sleep(duration);
            cluster.server(victim).signal(Signal::CONT)
        }
        Fault::PowerCut => cut_power(cluster),
    }
}

fn cut_power(cluster: &mut Cluster<'_>) -> Result<(), Failure> {
    NODES.into_iter().try_for_each(|id| cluster.server(id).signal(Signal::STOP))?;
    NODES.into_iter().try_for_each(|id| cluster.sandbox().disk(id).cut_power())?;
    for id in NODES {
        cluster.kill_broker(id)?;
        cluster.sandbox().disk(id).mount_again()?;
    }
    NODES.into_iter().try_for_each(|id| cluster.spawn_broker(id, Kind::Ringlog))?;
    NODES.into_iter().try_for_each(|id| cluster.await_serving(id).map(drop))
}

/// Deletes the schema with the highest id, and waits until compaction has removed it.
fn erase_highest_id(cluster: &mut Cluster<'_>, clients: &Clients) -> Result<(), Failure> {
    let node = clients.nodes[0];
    clients.register(node, "highest", true);
    let mut writes = 0;
    let erased = cluster.wait_until("compaction has removed the newest schema", |cluster| {
        // Only a write closes the active segment, and this one takes no id.
        writes += 1;
        http::put(node, &format!("/config/filler-{writes}"), r#"{"compatibility":"FULL"}"#)?;
        let values = process::run("kcat", ["-Ceq", "-t", TOPIC, "-b", &cluster.bootstrap()])?;
        let is_kept = values.lines().any(|it| it.contains("highest") && it.contains("fixed"));
        require(!is_kept, "the topic still has it")
    });
    erased.map(drop)
}

fn schema(name: &str) -> Value {
    json!({"type": "fixed", "name": name, "size": 1})
}

/// An acknowledged schema, which is the only one in the subject of its name.
#[derive(Clone, Debug)]
struct Entry {
    name: String,
    id: u64,
    state: State,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum State {
    Present,
    PerhapsDeleted,
    Deleted,
}

#[derive(Default)]
struct Ledger {
    entries: Vec<Entry>,
    lookups: u64,
    unanswered: u64,
    wrong: u64,
}

impl Ledger {
    fn report(&self, promises: &mut Promises) {
        let ids = BTreeSet::from_iter(self.entries.iter().map(|it| it.id));
        let deleted = self.entries.iter().filter(|it| it.state == State::Deleted);
        promises.note("acknowledged schemas", self.entries.len().to_string());
        promises.note("of those, deleted permanently", deleted.count().to_string());
        promises.note("correct lookups", self.lookups.to_string());
        promises.note("requests that failed during a fault", self.unanswered.to_string());
        promises.exactly("wrong answers, and failures without a fault", self.wrong, 0);
        promises.exactly("ids given twice", (self.entries.len() - ids.len()) as u64, 0);
    }
}

#[derive(Default)]
struct Clients {
    nodes: Vec<SocketAddr>,
    next_number: AtomicU64,
    may_fail: AtomicBool,
    ledger: Mutex<Ledger>,
}

impl Clients {
    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().expect("no thread has panicked")
    }

    /// Registers schemas until `fault` returns, and waits for the last answers.
    fn during_fault(&self, fault: impl FnOnce() -> Result<(), Failure>) -> Result<(), Failure> {
        let is_over = AtomicBool::new(false);
        self.may_fail.store(true, Ordering::Relaxed);
        let outcome = thread::scope(|scope| {
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    scope.spawn(|| self.register_everywhere());
                    sleep(INTERVAL);
                }
            });
            let outcome = fault();
            is_over.store(true, Ordering::Relaxed);
            outcome
        });
        self.may_fail.store(false, Ordering::Relaxed);
        outcome
    }

    fn at_all_nodes(&self, action: impl Fn(SocketAddr) + Sync) {
        thread::scope(|scope| {
            for node in &self.nodes {
                scope.spawn(|| action(*node));
            }
        });
    }

    /// Lets all nodes compete for the next id. Every fifth schema is deleted again.
    fn register_everywhere(&self) {
        self.at_all_nodes(|node| {
            let number = self.next_number.fetch_add(1, Ordering::Relaxed);
            self.register(node, &format!("s{number}"), number.is_multiple_of(5));
        });
    }

    fn register(&self, node: SocketAddr, name: &str, deletes: bool) {
        let body = json!({"schema": schema(name).to_string()}).to_string();
        let path = format!("/subjects/{name}/versions");
        let Some(answer) = self.call(node, "POST", &path, &body, &[200]) else { return };
        let id = answer["id"].as_u64().expect("a registration returns an id");
        let mut entry = Entry { name: name.into(), id, state: State::Present };
        self.at_all_nodes(|node| self.look_up(node, &entry));
        let delete = |permanent| {
            let path = format!("/subjects/{name}?permanent={permanent}");
            self.call(node, "DELETE", &path, "", &[200]).is_some()
        };
        if deletes && delete(false) {
            entry.state = if delete(true) { State::Deleted } else { State::PerhapsDeleted };
        }
        self.ledger().entries.push(entry);
    }

    fn look_up_all(&self) {
        let entries = self.ledger().entries.clone();
        self.at_all_nodes(|node| {
            // A node serves a deleted id from memory until it catches up, as it does for a list.
            self.call(node, "GET", "/subjects", "", &[200]);
            entries.iter().for_each(|entry| self.look_up(node, entry));
        });
    }

    fn look_up(&self, node: SocketAddr, entry: &Entry) {
        let statuses: &[u16] = match entry.state {
            State::Present => &[200],
            State::PerhapsDeleted => &[200, 404],
            State::Deleted => &[404],
        };
        let path = format!("/schemas/ids/{}", entry.id);
        let Some(answer) = self.call(node, "GET", &path, "", statuses) else { return };
        let found = answer["schema"].as_str().and_then(|it| serde_json::from_str(it).ok());
        if found == Some(schema(&entry.name)) || answer["error_code"] == 40403 {
            self.ledger().lookups += 1;
        } else {
            println!("    WRONG: {node} has {answer} for {entry:?}");
            self.ledger().wrong += 1;
        }
    }

    /// Returns the body of an answer with one of the `statuses`, and counts all other outcomes.
    fn call(
        &self,
        node: SocketAddr,
        method: &str,
        path: &str,
        body: &str,
        statuses: &[u16],
    ) -> Option<Value> {
        match http::send(node, method, path, body) {
            Ok((status, body)) if statuses.contains(&status) => {
                return Some(serde_json::from_str(&body).expect("the registry answers in JSON"));
            }
            Ok((500.., _)) | Err(_) if self.may_fail.load(Ordering::Relaxed) => {
                self.ledger().unanswered += 1;
            }
            outcome => {
                println!("    WRONG: {method} {node}{path}: {outcome:?}");
                self.ledger().wrong += 1;
            }
        }
        None
    }
}
