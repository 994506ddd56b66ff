//! Measures how long writes stop when one of three combined nodes fails, with the default timeouts
//! of the nodes and of the client.
//!
//! The times depend on the machine, so they are only reported. The same situations are checked
//! against limits in simulated time, in `broker/tests/sim/failover.rs`.

use std::collections::BTreeMap;
use std::fs;
use std::thread::sleep;
use std::time::{Duration, Instant};

use ringlog_testkit::process::{Signal, Subprocess};
use ringlog_testkit::table::Spread;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, now_ms};

use super::harness::{Cluster, Kind, Options, Quorum, Topology, require};
use super::replicas;
use crate::clients::install::Python;
use crate::connection::Connection;
use crate::exactly_once::programs::Programs;
use crate::promises::Promises;

const TOPIC: &str = "failover";
/// The harness gives Apache nodes a longer timeout than this default of Kafka.
const FETCH_TIMEOUT: &str = "controller.quorum.fetch.timeout.ms=2000";
const WRITE_WAIT_MAX: Duration = Duration::from_secs(600);
const IDLE_SPAN: Duration = Duration::from_secs(10);

/// The options of `cargo acceptance cluster failover`.
#[derive(clap::Args)]
pub struct Arguments {
    /// The program of all three nodes
    #[arg(long, default_value = "ringlog")]
    nodes: Kind,
    /// How often the active controller is killed, and how often another node
    #[arg(long, default_value_t = 50)]
    kills: u32,
    /// How often each of them is paused
    #[arg(long, default_value_t = 5)]
    pauses: u32,
}

/// The options of `cargo acceptance cluster scale`.
#[derive(clap::Args)]
pub struct ScaleArguments {
    /// The program of all three nodes
    #[arg(long, default_value = "ringlog")]
    nodes: Kind,
    /// The number of partitions. Each has three replicas
    #[arg(long, default_value_t = 10_000)]
    partitions: i32,
}

fn start(workspace: &Workspace, kind: Kind, is_benchmark: bool) -> Result<Cluster<'_>, Failure> {
    let topology = Topology { quorum: Quorum::Combined, ..Topology::of(&[kind; 3]) };
    let options =
        Options { apache_settings: vec![FETCH_TIMEOUT], is_benchmark, ..Options::default() };
    Cluster::start(workspace, &topology, options)
}

/// Runs `cargo acceptance cluster failover`.
pub fn run(
    workspace: &Workspace,
    arguments: &Arguments,
    promises: &mut Promises,
) -> Result<(), Failure> {
    promises.part = "failover";
    let programs = Programs::install(workspace, Python::CLUSTER)?;
    let mut cluster = start(workspace, arguments.nodes, false)?;
    cluster.probe()?;
    // Node N leads partition N - 1.
    cluster.create_topic(TOPIC, "--replica-assignment 1:2:3,2:3:1,3:1:2")?;
    let command = programs.python("tick", cluster.bootstrap(), &["--topic", TOPIC]);
    let mut producer = Subprocess::start("tick", &command, cluster.folder())?;
    let mut times: BTreeMap<String, Vec<f64>> = BTreeMap::new();
    for round in 0..2 * (arguments.kills + arguments.pauses) {
        cluster.elect_preferred()?;
        let (active, _) = cluster.await_quorum()?;
        let (victim, who) = match round % 2 {
            0 => (active, "the active controller"),
            _ => (active % 3 + 1, "another node"),
        };
        // The producer must have reconnected to the last victim, or its backoff would be measured.
        for id in cluster.ids() {
            await_ack(&mut cluster, &mut producer, id, now_ms())?;
        }
        let (what, took) = if round < 2 * arguments.kills {
            let killed_ms = now_ms();
            cluster.kill_broker(victim)?;
            let took = await_ack(&mut cluster, &mut producer, victim, now_ms())? - killed_ms;
            cluster.start_broker(victim, arguments.nodes)?;
            (format!("librdkafka is acknowledged after kill -9 of {who}"), took as f64)
        } else {
            cluster.server(victim).signal(Signal::STOP)?;
            let took = write_without(&cluster, Some(victim), vec![i32::from(victim) - 1])?;
            cluster.server(victim).signal(Signal::CONT)?;
            (format!("a new leader takes writes after a pause of {who}"), took.as_millis() as f64)
        };
        times.entry(what).or_default().push(took);
    }
    for (what, times) in times {
        let spread = Spread::of(times.iter().copied()).expect("it happened");
        promises.note(&what, format!("{} ms, {} times", spread.text(), times.len()));
    }
    drop(producer);
    replicas::finish(cluster, promises)
}

/// Waits until a record for the partition of `node` that was sent after `since_ms` is acknowledged.
/// Returns the time of that acknowledgement.
fn await_ack(
    cluster: &mut Cluster<'_>,
    producer: &mut Subprocess,
    node: u8,
    since_ms: i64,
) -> Result<i64, Failure> {
    let mut found_ms = 0;
    cluster.wait_until("the producer is acknowledged", |_| {
        producer.check_alive()?;
        let text = fs::read_to_string(producer.output())?;
        let acks = text.split_inclusive('\n').rev().filter_map(|line| {
            let mut numbers = line.strip_suffix('\n')?.split(' ').map(|it| it.parse::<i64>().ok());
            Some((numbers.next()??, numbers.next()??, numbers.next()??))
        });
        let acks = acks.filter(|(partition, ..)| partition + 1 == i64::from(node));
        (.., found_ms) =
            acks.take_while(|(_, sent_ms, _)| *sent_ms > since_ms).last().ok_or("it is not")?;
        Ok(())
    })?;
    Ok(found_ms)
}

/// Offers each partition's record to every node but `absent`, until a node has acknowledged it with
/// acks=all. Returns how long that took.
fn write_without(
    cluster: &Cluster<'_>,
    absent: Option<u8>,
    mut partitions: Vec<i32>,
) -> Result<Duration, Failure> {
    let began = Instant::now();
    let present = cluster.ids().into_iter().filter(|id| Some(*id) != absent);
    let mut connections =
        present.map(|id| Connection::open(cluster.address(id))).collect::<Result<Vec<_>, _>>()?;
    for turn in (0..connections.len()).cycle() {
        partitions = connections[turn].write_to_each(TOPIC, &partitions, -1)?;
        if partitions.is_empty() {
            break;
        }
        require(
            began.elapsed() < WRITE_WAIT_MAX,
            format!("{} partitions take no writes", partitions.len()),
        )?;
        sleep(Duration::from_millis(10));
    }
    Ok(began.elapsed())
}

/// Runs `cargo acceptance cluster scale`.
pub fn scale(
    workspace: &Workspace,
    arguments: &ScaleArguments,
    promises: &mut Promises,
) -> Result<(), Failure> {
    promises.part = "scale";
    let mut cluster = start(workspace, arguments.nodes, true)?;
    let began = Instant::now();
    let count = arguments.partitions;
    // One request of Apache Kafka's controller may write at most 10,000 records.
    let tool = super::tools::TOPICS;
    cluster.tool(tool, &format!("--create --topic {TOPIC} --partitions {}", (count / 2).max(1)))?;
    cluster.wait_until("the topic grows", |it| {
        it.tool(tool, &format!("--alter --topic {TOPIC} --partitions {count}")).map(drop)
    })?;
    write_without(&cluster, None, (0..count).collect())?;
    promises.note(
        &format!("creating {count} partitions and writing to each"),
        format!("{:.1?}", began.elapsed()),
    );

    cluster.elect_preferred()?;
    let all = cluster.await_full_isrs()?;
    let before = cluster.await_quorum()?;
    sleep(IDLE_SPAN);
    let cpu_time = |cluster: &Cluster<'_>| {
        (1..=3).map(|id| cluster.server(id).task().cpu_time()).sum::<Result<Duration, _>>()
    };
    let idle_from = cpu_time(&cluster)?;
    sleep(IDLE_SPAN);
    let share = (cpu_time(&cluster)? - idle_from).div_duration_f64(3 * IDLE_SPAN);
    promises.note("idle CPU of a node", format!("{:.1} % of a core", 100.0 * share));
    promises.note(
        "resident memory of a node",
        format!("{} MiB", cluster.server(1).task().resident_bytes()? >> 20),
    );

    let (victim, epoch) = before;
    promises.note("elections of a controller so far", epoch.to_string());
    let led = all.iter().filter(|it| it.leader == Some(victim)).map(|it| it.index as i32).collect();
    let began = Instant::now();
    cluster.kill_broker(victim)?;
    write_without(&cluster, None, led)?;
    promises.note(
        "all partitions take writes after kill -9 of the active controller",
        format!("{:.1?}", began.elapsed()),
    );
    let began = Instant::now();
    let serving = cluster.start_broker(victim, arguments.nodes)?;
    cluster.await_full_isrs()?;
    promises.note(
        "its restart",
        format!("serves after {serving:.1?}, in sync after {:.1?}", began.elapsed()),
    );
    replicas::finish(cluster, promises)
}
