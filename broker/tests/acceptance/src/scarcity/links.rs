//! Broker 2 catches up over a link of 12.5 MB/s, beside a quiet topic and other senders.

use std::io;
use std::iter::repeat_n;
use std::net::TcpListener;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use ringlog_testkit::Failure;
use ringlog_testkit::load::Running;
use ringlog_testkit::process::Subprocess;
use ringlog_testkit::workspace::Workspace;

use crate::cluster::cable::{Bottleneck, PeerNetwork};
use crate::cluster::harness::{
    Cluster, Kind, Options, Quorum, Resources, Topology, comma_separated, require, words,
};
use crate::cluster::sandbox::host;
use crate::promises::Promises;

static LINK: Bottleneck = Bottleneck {
    bytes_per_second: 12_500_000,
    queue: Duration::from_millis(100),
    detour_ms: AtomicU32::new(0),
};
const MESSAGE_BYTES: u32 = 1000;

/// What happens on the link beside the catch-up.
#[derive(Clone, Copy, PartialEq)]
enum Competitor {
    None,
    /// One TCP connection takes what it can get.
    Download,
    /// Broker 3 replicates what its producers write at full speed.
    Leader,
    /// The round trip grows from 2 to 80 ms. It is 30 ms in the other cases.
    Detour,
}

pub struct Case {
    pub name: &'static str,
    competitor: Competitor,
    partitions: usize,
    batch_messages: u32,
    megabytes: u32,
}

const ALONE: Case = Case {
    name: "link-alone",
    competitor: Competitor::None,
    partitions: 16,
    batch_messages: 16,
    megabytes: 150,
};

pub const CASES: [Case; 6] = [
    ALONE,
    Case { name: "link-download", competitor: Competitor::Download, ..ALONE },
    Case { name: "link-other-leader", competitor: Competitor::Leader, ..ALONE },
    Case { name: "link-detour", competitor: Competitor::Detour, ..ALONE },
    Case { name: "link-large-batches", batch_messages: 1000, ..ALONE },
    Case {
        name: "link-small-backlogs",
        partitions: 4000,
        batch_messages: 8,
        megabytes: 96,
        ..ALONE
    },
];

fn start<'a>(workspace: &'a Workspace, case: &Case, kind: Kind) -> Result<Cluster<'a>, Failure> {
    let delay = Duration::from_millis(if case.competitor == Competitor::Detour { 1 } else { 15 });
    let options = Options {
        settings: vec!["min.insync.replicas=1"],
        is_sandboxed: true,
        resources: Some(Resources { memory_mib: 1024, shards: 2 }),
        peer_network: Some(PeerNetwork { delay, bottleneck: Some(&LINK) }),
        ..Options::default()
    };
    LINK.detour_ms.store(0, Relaxed);
    let topology = Topology { quorum: Quorum::Ringlog, ..Topology::of(&[kind; 3]) };
    let mut cluster = Cluster::start(workspace, &topology, options)?;
    for (topic, replicas, partitions) in
        [("quiet", "1:2", 1), ("backlog", "1:2", case.partitions), ("busy", "3:2", 4)]
    {
        let assignment = comma_separated(repeat_n(replicas, partitions));
        cluster.create_topic(topic, &format!("--replica-assignment {assignment}"))?;
    }
    Ok(cluster)
}

/// Lets broker 2's machine download from another node until the result is dropped.
fn download(cluster: &Cluster<'_>) -> Result<Subprocess, Failure> {
    const SERVER: u8 = 200;
    cluster.sandbox().add_controller(SERVER)?;
    let listener = TcpListener::bind((host(SERVER), 0))?;
    let script =
        format!("exec cat </dev/tcp/{}/{} >/dev/null", host(SERVER), listener.local_addr()?.port());
    std::thread::spawn(move || io::copy(&mut io::repeat(0), &mut listener.accept()?.0));
    let mut command = cluster.sandbox().command_prefix(2);
    command.extend(["bash".into(), "-c".into(), script]);
    Subprocess::start("download", &command, cluster.folder())
}

fn produce(cluster: &Cluster<'_>, load: &str) -> Result<Running, Failure> {
    let load = format!("--message-bytes {MESSAGE_BYTES} --acks all --warmup 0 {load}");
    Running::start(&mut cluster.loadgen.command("produce", cluster.address(1), &words(&load)))
}

fn await_in_sync(cluster: &mut Cluster<'_>, topic: &str) -> Result<(), Failure> {
    cluster.wait_until(&format!("{topic} is in sync"), |cluster| {
        let all = cluster.partitions_at(1)?;
        require(all.iter().all(|it| it.topic != topic || it.isr.len() == 2), "it is not")
    })?;
    Ok(())
}

pub fn run(
    workspace: &Workspace,
    case: &Case,
    is_kafka: bool,
    promises: &mut Promises,
) -> Result<(), Failure> {
    let kind = if is_kafka { Kind::Kafka } else { Kind::Ringlog };
    let mut cluster = start(workspace, case, kind)?;
    cluster.stop_broker(2)?;
    let messages = case.megabytes * 1_000_000 / MESSAGE_BYTES;
    let backlog =
        format!("--topic backlog --messages {messages} --batch-messages {}", case.batch_messages);
    produce(&cluster, &backlog)?.finish()?.ok_or("the backlog was not written")?;
    cluster.start_broker(2, kind)?;
    let began = Instant::now();
    await_in_sync(&mut cluster, "quiet")?;
    await_in_sync(&mut cluster, "busy")?;
    let _download =
        (case.competitor == Competitor::Download).then(|| download(&cluster)).transpose()?;
    let busy = "--topic busy --batch-messages 100 --producers 8 --inflight 5 --duration 600";
    let _busy =
        (case.competitor == Competitor::Leader).then(|| produce(&cluster, busy)).transpose()?;
    if case.competitor == Competitor::Detour {
        LINK.detour_ms.store(39, Relaxed);
    }
    let quiet = "--topic quiet --rate 20 --batch-messages 1 --producers 64 --duration 600";
    let quiet = produce(&cluster, quiet)?;
    await_in_sync(&mut cluster, "backlog")?;
    let rate = f64::from(case.megabytes) / began.elapsed().as_secs_f64();
    let goal = f64::from(LINK.bytes_per_second) / 3e6;
    promises.at_least("rate of the catch-up", rate, goal, "MB/s");
    let latency = quiet.stop()?.and_then(|it| it.latency).ok_or("the quiet topic took no write")?;
    promises.note("p99 of the quiet topic", format!("{:.0} ms", latency.p99_us / 1e3));
    cluster.check_alive()
}
