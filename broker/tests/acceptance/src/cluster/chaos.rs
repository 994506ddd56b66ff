//! Faults under load, one at a time, with acks=all and `min.insync.replicas=2`.
//!
//! After each fault the cluster must return to full ISRs and all clients must make progress. The
//! stall of a fault is the longest time without an acknowledgement for one partition, from the
//! fault until the preferred leaders are back.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::thread::sleep;
use std::time::{Duration, Instant};

use fastrand::Rng;
use ringlog_testkit::kafka::Kafka;
use ringlog_testkit::process::Signal;
use ringlog_testkit::table::Spread;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, now_ms};

use super::harness::{
    Cluster, FIRST_CONTROLLER, HostArguments, Kind, Options, Quorum, Resources, Topology, require,
};
use super::sandbox::{self, host};
use super::saturation::BusyLoops;
use super::secured::{self, Secrets};
use super::workload::{ClientErrors, PROTOCOLS, TOPICS, Workload};
use super::{replicas, tools};
use crate::clients::install;
use crate::promises::Promises;
use crate::s3;
use crate::s3::S3;

/// Faster failure detection than the default, so that a fault of 10 s is detected. Ringlog's own
/// controllers need only the first of these settings.
const LAG_TIME: &str = "replica.lag.time.max.ms=5000";
const HEARTBEAT_INTERVAL: &str = "broker.heartbeat.interval.ms=1000";
const SESSION_TIMEOUT: &str = "broker.session.timeout.ms=6000";
/// With `--tiered`, each partition uploads a segment every 2 s, and keeps only the active one.
const TIERING: &str = "remote.storage.enable=true,segment.ms=2000,local.retention.bytes=1";
const TASK_INTERVAL: &str = "remote.log.manager.task.interval.ms=1000";
const FAULT_MS_MIN: u64 = 8000;
const FAULT_MS_MAX: u64 = 12_000;
/// The slow-disk fault repeatedly blocks writes for this long, with short gaps in between.
const DISK_STALL: Duration = Duration::from_millis(1500);
/// An outage of the whole network that is shorter than the session of an Apache broker.
const BLACKOUT: Duration = Duration::from_secs(4);

/// The options of `cargo acceptance cluster chaos`.
#[derive(clap::Args)]
pub struct Arguments {
    #[command(flatten)]
    topology: Topology,
    #[command(flatten)]
    hosts: HostArguments,
    /// Keep injecting new faults for this many minutes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=600))]
    minutes: u64,
    /// Seed for the order of the faults, the brokers that they hit, and their durations
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Only these faults
    #[arg(long, value_delimiter = ',')]
    faults: Vec<Fault>,
    /// Run this many busy loops beside the cluster during the faults
    #[arg(long, default_value_t = 0)]
    busy_loops: usize,
    /// Then run the same faults on Apache brokers, and compare the stalls
    #[arg(long)]
    compare: bool,
    /// Use SASL_SSL and ACLs on every listener, and replace the certificates after each fault
    #[arg(long)]
    secure: bool,
    /// Tier all topics to an S3 server, add faults of that server, and verify the bucket at the end
    #[arg(long, conflicts_with = "compare")]
    tiered: bool,
}

impl Arguments {
    /// The options of `--tiered --quorum combined`.
    pub fn tiered(minutes: u64, seed: u64) -> Self {
        let topology = Topology { quorum: Quorum::Combined, ..Topology::of(&[Kind::Ringlog; 3]) };
        let faults = Vec::new();
        Self {
            topology,
            hosts: HostArguments::default(),
            minutes,
            seed,
            faults,
            busy_loops: 0,
            compare: false,
            secure: false,
            tiered: true,
        }
    }

    /// What the options lack for this fault, if anything.
    fn lacks(&self, fault: Fault) -> Option<&'static str> {
        let has_apache = self.compare || self.topology.brokers.contains(&Kind::Kafka);
        match fault {
            Fault::KillS3 | Fault::PauseS3 | Fault::KillS3AndBroker => {
                (!self.tiered).then_some("--tiered")
            }
            Fault::FrozenDisk | Fault::FullDisk => has_apache.then_some("Ringlog on all brokers"),
            Fault::NewAddresses | Fault::SwappedAddresses => {
                (has_apache || self.secure || self.topology.quorum != Quorum::Combined)
                    .then_some("--quorum combined, Ringlog on all nodes, and no --secure")
            }
            _ => None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
enum Fault {
    /// kill -9, and a restart after the broker's session has expired
    Kill,
    /// kill -9, and an immediate restart
    KillAndRestart,
    /// SIGSTOP
    Pause,
    /// No packet reaches or leaves the broker
    Cut,
    /// The broker's packets do not reach the next broker
    OneWayCut,
    /// The broker's packets do not reach the controllers
    ControllerCut,
    /// 20 % of the broker's packets are lost, in both directions
    Loss,
    /// Writes to the broker's disk take up to 1.5 s
    SlowDisk,
    /// The broker's disk takes no write until the other brokers have taken over
    FrozenDisk,
    /// The broker's disk is full until the other brokers have taken over
    FullDisk,
    /// The broker gets 5 ms of CPU time in every 200 ms
    Starve,
    /// No packet gets anywhere for 4 s
    Blackout,
    /// Each node in turn is stopped, and started with a new IP address under its old name
    NewAddresses,
    /// Two nodes are stopped, and each is started with the other's IP address
    SwappedAddresses,
    /// Each broker in turn is stopped and started
    RollingRestart,
    /// kill -9 of the S3 server, and a later restart (needs --tiered)
    KillS3,
    /// SIGSTOP of the S3 server, which then applies old requests late (needs --tiered)
    PauseS3,
    /// The broker is killed and restarted while the S3 server is down (needs --tiered)
    KillS3AndBroker,
}

struct ChaosStep {
    fault: Fault,
    victim: u8,
    duration: Duration,
}

/// The stalls of each kind of fault, in seconds.
type Stalls = BTreeMap<Fault, Vec<f64>>;

/// Runs the experiment.
pub fn run(
    workspace: &Workspace,
    arguments: &Arguments,
    promises: &mut Promises,
) -> Result<(), Failure> {
    promises.part = "chaos";
    Kafka::fetch(workspace)?;
    install::exactly_once(workspace, install::Python::CLUSTER)?;
    if arguments.tiered {
        let has_apache = arguments.topology.brokers.contains(&Kind::Kafka);
        require(!has_apache, "--tiered needs Ringlog on all brokers")?;
        s3::install(workspace)?;
    }
    if let Some(lacking) = arguments.faults.iter().find_map(|it| arguments.lacks(*it)) {
        return Err(format!("this fault needs {lacking}").into());
    }
    sandbox::enter(if arguments.secure { secured::environment(workspace)? } else { Vec::new() })?;
    let secrets = arguments.secure.then(|| Secrets::new(workspace)).transpose()?.map(Rc::new);

    let mut began = None;
    let length = Duration::from_secs(60 * arguments.minutes);
    let steps = schedule(arguments)
        .take_while(|_| began.get_or_insert_with(Instant::now).elapsed() < length);
    let s3 = arguments.tiered.then(|| S3::start(workspace, host(sandbox::CLIENTS))).transpose()?;
    let ours =
        play(workspace, arguments, &arguments.topology, secrets.clone(), s3, steps, promises)?;
    if !arguments.compare {
        return Ok(());
    }
    promises.part = "Apache Kafka";
    let mut topology = arguments.topology.clone();
    topology.brokers.fill(Kind::Kafka);
    if topology.quorum == Quorum::Ringlog {
        topology.quorum = Quorum::Apache;
    }
    let steps = schedule(arguments).take(ours.values().map(Vec::len).sum());
    let theirs = play(workspace, arguments, &topology, secrets, None, steps, promises)?;

    promises.part = "comparison";
    let median = |stalls: &[f64]| Spread::of(stalls.iter().copied()).map_or(0.0, |it| it.median);
    for (fault, stalls) in &ours {
        let what = format!("median stall beyond Apache Kafka's, {fault:?}");
        let excess = (median(stalls) - median(&theirs[fault])).max(0.0);
        promises.note(&what, format!("{excess:.1} s"));
    }
    let total = |stalls: &Stalls| stalls.values().flatten().sum::<f64>();
    let totals = format!("{:.0} s against {:.0} s", total(&ours), total(&theirs));
    promises.note("all stalls, against Apache Kafka's", totals);
    Ok(())
}

/// Returns an endless sequence of rounds. Each round has every selected fault once.
fn schedule(arguments: &Arguments) -> impl Iterator<Item = ChaosStep> {
    let mut random = Rng::with_seed(arguments.seed);
    let mut round = Vec::new();
    std::iter::repeat_with(move || {
        if round.is_empty() {
            round = <Fault as clap::ValueEnum>::value_variants().to_vec();
            round.retain(|it| arguments.faults.is_empty() || arguments.faults.contains(it));
            round.retain(|it| arguments.lacks(*it).is_none());
        }
        ChaosStep {
            fault: round.swap_remove(random.usize(..round.len())),
            victim: 1 + random.u64(..arguments.topology.brokers.len() as u64) as u8,
            duration: Duration::from_millis(
                FAULT_MS_MIN + random.u64(..FAULT_MS_MAX - FAULT_MS_MIN),
            ),
        }
    })
}

fn options(
    hosts: HostArguments,
    topology: &Topology,
    secrets: Option<Rc<Secrets>>,
    s3: Option<&S3>,
) -> Options {
    let mut options = Options {
        settings: match topology.quorum {
            Quorum::Apache => vec![LAG_TIME, HEARTBEAT_INTERVAL],
            _ => vec![LAG_TIME],
        },
        apache_settings: vec![HEARTBEAT_INTERVAL, SESSION_TIMEOUT],
        is_sandboxed: true,
        secrets,
        s3: s3.map(|it| it.endpoint),
        resources: hosts
            .shards
            .map(|shards| Resources { memory_mib: 512.max(64 * u32::from(shards)), shards }),
        ..hosts.options()
    };
    if s3.is_some() {
        options.settings.push(TASK_INTERVAL);
        options.apache_settings.push("remote.log.storage.system.enable=true");
    }
    options
}

fn play(
    workspace: &Workspace,
    arguments: &Arguments,
    topology: &Topology,
    secrets: Option<Rc<Secrets>>,
    mut s3: Option<S3>,
    steps: impl Iterator<Item = ChaosStep>,
    promises: &mut Promises,
) -> Result<Stalls, Failure> {
    let uses_names = arguments.lacks(Fault::NewAddresses).is_none();
    let options =
        Options { uses_names, ..options(arguments.hosts, topology, secrets.clone(), s3.as_ref()) };
    let mut cluster = Cluster::start(workspace, topology, options)?;
    cluster.probe()?;
    if secrets.is_some() {
        secured::admit_workload(&mut cluster)?;
    }
    let mut workload = Workload::start(&mut cluster, PROTOCOLS)?;
    for (topic, _) in TOPICS.iter().filter(|_| s3.is_some()) {
        cluster.tool(tools::CONFIGS, &format!("--alter --topic {topic} --add-config {TIERING}"))?;
    }
    let mut stalls = Stalls::new();
    let busy_loops = BusyLoops::start(arguments.busy_loops);
    for step in steps {
        let ChaosStep { fault, victim, duration } = step;
        println!("  {fault:?}, {:?} {victim}, {duration:.1?}", cluster.kind(victim));
        let began = now_ms() as u64;
        inject(&mut cluster, &mut workload, s3.as_mut(), &step)?;
        let healed = Instant::now();
        cluster.elect_preferred()?;
        let recovery = healed.elapsed();
        workload.await_progress(&mut cluster)?;
        let stall = workload.history.longest_stall_ms(began..now_ms() as u64) as f64 / 1000.0;
        println!("    writes stood still for {stall:.1} s; in sync {recovery:.1?} after its end");
        stalls.entry(fault).or_default().push(stall);
        if let Some(secrets) = &secrets {
            secured::change_certificates(&mut cluster, secrets)?;
        }
    }
    drop(busy_loops);
    if let Some(secrets) = &secrets {
        secured::check_stranger(&mut cluster, secrets, promises)?;
    }
    for (fault, seconds) in &stalls {
        let spread = Spread::of(seconds.iter().copied()).expect("it happened");
        promises
            .note(&format!("stall, {} × {fault:?}", seconds.len()), format!("{} s", spread.text()));
    }
    if let Some(seconds) = stalls.get(&Fault::FrozenDisk) {
        let longest = seconds.iter().copied().fold(0.0, f64::max);
        promises.of_speed(|it| it.at_most("longest stall at a frozen disk", longest, 15.0, "s"));
    }
    if s3.is_some() {
        await_uploads(&mut cluster, promises)?;
    }
    workload.finish(&mut cluster, ClientErrors::Allowed, promises)?;
    // The S3 server's address ends with the cluster's network.
    s3.as_ref().map(|s3| s3.verify(workspace, promises)).transpose()?;
    replicas::finish(cluster, promises)?;
    Ok(stalls)
}

/// All that was written during the faults must leave the leaders' disks. So no upload has stalled,
/// and the last checks read from the bucket.
fn await_uploads(cluster: &mut Cluster<'_>, promises: &mut Promises) -> Result<(), Failure> {
    let topics = TOPICS.map(|(name, _)| name).join("|");
    let ends = cluster.offsets(&topics, "latest")?;
    cluster.wait_until("the records of the faults are only in the bucket", |cluster| {
        let local = cluster.offsets(&topics, "earliest-local")?;
        let is_done = ends.iter().all(|(partition, end)| local.get(partition) >= Some(end));
        require(is_done, format!("the disks begin at {local:?}, not at {ends:?}"))
    })?;
    promises.note("offsets that are only in the bucket", ends.values().sum::<i64>().to_string());
    Ok(())
}

/// Injects a fault and returns when it is over.
fn inject(
    cluster: &mut Cluster<'_>,
    workload: &mut Workload,
    s3: Option<&mut S3>,
    step: &ChaosStep,
) -> Result<(), Failure> {
    let ChaosStep { fault, victim, duration } = *step;
    let next = victim % cluster.ids().len() as u8 + 1;
    let addresses = |id| cluster.sandbox().addresses(id);
    let [from, to] = ["saddr", "daddr"].map(|field| format!("ip {field} {}", addresses(victim)));
    let drop_packets = |matches: &[String]| cluster.sandbox().drop_packets(matches, duration);
    match fault {
        Fault::Kill | Fault::KillAndRestart => {
            let kind = cluster.kind(victim);
            cluster.kill_broker(victim)?;
            if fault == Fault::Kill {
                sleep(duration);
            }
            cluster.start_broker(victim, kind).map(drop)
        }
        Fault::Pause => {
            cluster.server(victim).signal(Signal::STOP)?;
            sleep(duration);
            cluster.server(victim).signal(Signal::CONT)
        }
        Fault::Cut => drop_packets(&[from, to]),
        Fault::OneWayCut => drop_packets(&[format!("{from} ip daddr {}", addresses(next))]),
        Fault::Blackout => cluster.sandbox().drop_packets(&["ether type ip".into()], BLACKOUT),
        Fault::ControllerCut if cluster.quorum().is_combined() => drop_packets(&[format!(
            "{from} tcp dport {}",
            cluster.controller_address(victim).port()
        )]),
        Fault::ControllerCut => {
            let first = host(FIRST_CONTROLLER);
            let last = host(FIRST_CONTROLLER + 9);
            drop_packets(&[format!("{from} ip daddr {first}-{last}")])
        }
        Fault::Loss => drop_packets(&[from, to].map(|it| it + " numgen random mod 100 < 20")),
        Fault::SlowDisk => (0..duration.as_millis() / DISK_STALL.as_millis()).try_for_each(|_| {
            sleep(DISK_STALL / 10);
            cluster.sandbox().freeze_disk(victim).map(|_frozen| sleep(DISK_STALL))
        }),
        Fault::FrozenDisk => {
            let _frozen = cluster.sandbox().freeze_disk(victim)?;
            await_takeover(cluster, workload, step, next)
        }
        Fault::FullDisk => {
            let _full = cluster.sandbox().fill_disk(victim)?;
            await_takeover(cluster, workload, step, next)
        }
        Fault::Starve => {
            sandbox::starve(cluster.server(victim).id()).map(|_starved| sleep(duration))
        }
        Fault::RollingRestart | Fault::NewAddresses => restart_each(cluster, fault),
        Fault::SwappedAddresses => swap_addresses(cluster, [victim, next]),
        Fault::PauseS3 | Fault::KillS3 | Fault::KillS3AndBroker => {
            inject_into_s3(cluster, s3.expect("the fault needs it"), step)
        }
    }
}

/// Waits until the broker `witness` says that the victim leads nothing, and all clients work.
fn await_takeover(
    cluster: &mut Cluster<'_>,
    workload: &mut Workload,
    step: &ChaosStep,
    witness: u8,
) -> Result<(), Failure> {
    let began = Instant::now();
    let took = cluster.wait_until("the other brokers lead all partitions", |cluster| {
        let mut left = cluster.partitions_at(witness)?;
        left.retain(|it| it.leader.is_none_or(|leader| leader == step.victim));
        // Coordinators stay on a full broker, because they can write into its reserve.
        left.retain(|it| step.fault != Fault::FullDisk || !it.topic.starts_with("__"));
        require(left.is_empty(), format!("these are left: {left:?}"))
    })?;
    println!("    the other brokers led all partitions after {took:.1?}");
    workload.await_progress(cluster)?;
    println!("    all clients had gone on after {:.1?}", began.elapsed());
    Ok(())
}

fn restart_each(cluster: &mut Cluster<'_>, fault: Fault) -> Result<(), Failure> {
    for id in cluster.ids() {
        let kind = cluster.kind(id);
        cluster.stop_broker(id)?;
        if fault == Fault::NewAddresses {
            let address = cluster.sandbox().unused_address(id);
            cluster.sandbox_mut().set_named_address(id, address)?;
        }
        cluster.start_broker(id, kind)?;
        cluster.await_full_isrs()?;
    }
    Ok(())
}

fn swap_addresses(cluster: &mut Cluster<'_>, ids: [u8; 2]) -> Result<(), Failure> {
    let addresses = ids.map(|id| cluster.sandbox().named_address(id));
    ids.into_iter().try_for_each(|id| cluster.stop_broker(id).map(drop))?;
    // The detour ensures that two brokers never have the same address.
    let detour = cluster.sandbox().unused_address(ids[0]);
    for (id, address) in [(ids[0], detour), (ids[1], addresses[0]), (ids[0], addresses[1])] {
        cluster.sandbox_mut().set_named_address(id, address)?;
    }
    ids.into_iter().try_for_each(|id| cluster.spawn_broker(id, Kind::Ringlog))?;
    ids.into_iter().try_for_each(|id| cluster.await_serving(id).map(drop))
}

fn inject_into_s3(cluster: &mut Cluster<'_>, s3: &mut S3, step: &ChaosStep) -> Result<(), Failure> {
    if step.fault == Fault::PauseS3 {
        s3.server().signal(Signal::STOP)?;
        sleep(step.duration);
        return s3.server().signal(Signal::CONT);
    }
    s3.kill()?;
    if step.fault == Fault::KillS3AndBroker {
        cluster.kill_broker(step.victim)?;
        cluster.start_broker(step.victim, Kind::Ringlog)?;
    }
    sleep(step.duration);
    s3.restart()
}
