//! `cargo acceptance power-cuts`: cuts the power of all nodes while librdkafka runs transactions,
//! at the default durability. After each cut, a `read_committed` consumer must reach the end of
//! every partition, and each group must get its offsets, without an operator.
//!
//! Each node has a file system of its own, which a cut shuts down without a flush. Before that,
//! single journals are written back at random moments, as the kernel does. So the shards lose
//! different amounts. In every fifth cut of a cluster, one node is away before and after the cut.
//! Before every third cut, the first node's disk is so slow that it has a backlog.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use fastrand::Rng;
use ringlog_testkit::machine::Machine;
use ringlog_testkit::metrics::Page;
use ringlog_testkit::process::{Plan, Server, Signal, Subprocess, output_of};
use ringlog_testkit::table::Spread;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder, eventually, http};

use crate::clients::install;
use crate::cluster::harness::{comma_separated, require};
use crate::cluster::sandbox::{self, Disk};
use crate::crash::buffered_bytes;
use crate::prober::Prober;
use crate::promises::Promises;

const PORT: u16 = 9092;
const CONTROLLER_PORT: u16 = 9093;
const HTTP_PORT: u16 = 9644;
const DISK_BYTES: u64 = 8 << 30;
/// The bytes per second of a slow disk.
const SLOW_DISK_RATE: u64 = 32 << 10;
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const FLAGS: &str = "--shards 2 --memory 256M --journal-size 1M --cpus none --spin-micros 0 \
    --set offsets.topic.num.partitions=2 --set transaction.state.log.num.partitions=2 \
    --set transaction.abort.timed.out.transaction.cleanup.interval.ms=500";

/// The options of `cargo acceptance power-cuts`.
#[derive(clap::Args)]
pub struct Arguments {
    /// How many times the power is cut
    #[arg(long, default_value_t = 50)]
    cuts: u32,
    /// The number of nodes
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=5))]
    nodes: u8,
}

fn address(id: u8, port: u16) -> SocketAddr {
    ([127, 0, 0, id], port).into()
}

struct Node {
    id: u8,
    command: Vec<String>,
    mount_point: PathBuf,
    disk: Disk,
}

impl Node {
    fn new(workspace: &Workspace, folder: &Path, id: u8, count: u8) -> Result<Node, Failure> {
        let mount_point = folder.join(format!("node-{id}"));
        let mut flags = format!(
            "{FLAGS} --node-id {id} --listen {} --http-listen {}",
            address(id, PORT),
            address(id, HTTP_PORT)
        );
        if count > 1 {
            let voters = (1..=count).map(|id| format!("{id}@{}", address(id, CONTROLLER_PORT)));
            flags += &format!(" --voters {}", comma_separated(voters));
            flags += &format!(" --controller-listen {}", address(id, CONTROLLER_PORT));
        }
        let mut command = vec![workspace.binaries().join("ringlog").display().to_string()];
        command.extend(flags.split(' ').map(String::from));
        command.extend(["--data-dir".into(), mount_point.join("data").display().to_string()]);
        Ok(Node { id, command, disk: Disk::mount(&mount_point, DISK_BYTES)?, mount_point })
    }

    fn start(&self) -> Result<Server, Failure> {
        Server::spawn(Plan {
            name: "ringlog",
            command: self.command.clone(),
            cpus: "",
            address: address(self.id, PORT),
            log: self.mount_point.with_extension("log"),
        })
    }

    fn metric(&self, name: &str) -> Result<f64, Failure> {
        Ok(Page::scrape(address(self.id, HTTP_PORT))?.sum(name, &[]))
    }

    fn await_ready(&self, server: &mut Server) -> Result<(), Failure> {
        server.wait_for(POLL_INTERVAL, || {
            let (status, body) = http::get(address(self.id, HTTP_PORT), "/ready")?;
            require(status == 200, body)
        })
    }

    fn write_back(&self, random: &mut Rng) -> Result<(), Failure> {
        for journal in fs::read_dir(self.mount_point.join("data/ringlog.journal-do-not-move"))? {
            let path = journal?.path();
            if path.extension().is_some_and(|it| it == "cached") && random.u8(..3) == 0 {
                // A new file has another name for a moment.
                File::open(path).map_or(Ok(()), |file| file.sync_all())?;
            }
        }
        Ok(())
    }
}

fn start_all(nodes: &[Node]) -> Result<Vec<Server>, Failure> {
    let mut servers = nodes.iter().map(Node::start).collect::<Result<Vec<_>, _>>()?;
    nodes.iter().zip(&mut servers).try_for_each(|(node, server)| node.await_ready(server))?;
    Ok(servers)
}

fn sum(nodes: &[Node], metric: &str) -> Result<f64, Failure> {
    nodes.iter().map(|node| node.metric(metric)).sum()
}

/// Runs the experiment. Returns an error if a check failed.
pub fn run(workspace: &Workspace, arguments: &Arguments) -> Result<(), Failure> {
    let script = install::power_cuts(workspace)?;
    sandbox::enter(Vec::new())?;
    let folder = TemporaryFolder::new(workspace.work(), "power-cuts")?;
    let node = |id| Node::new(workspace, folder.path(), id, arguments.nodes);
    let nodes = (1..=arguments.nodes).map(node).collect::<Result<Vec<_>, _>>()?;
    let mut servers = start_all(&nodes)?;
    let addresses = |port| Vec::from_iter(nodes.iter().map(|it| address(it.id, port)));
    let prober = Prober::start(&addresses(PORT), addresses(HTTP_PORT), None)?;
    let mut create = Command::new(workspace.binaries().join("ringlog"));
    output_of(create.args(["topic", "create", "cuts", "--partitions", "8"]))?;

    let mut random = Rng::new();
    let mut waits = Vec::new();
    let mut settled = 0.0;
    let mut forgotten = 0.0;
    for cut in 1..=arguments.cuts {
        if nodes.len() >= 3 && cut % 5 == 0 {
            servers.pop().map_or(Ok(()), Server::stop)?;
        }
        let (present, away) = nodes.split_at(servers.len());
        let client = |program: &str| {
            let bootstrap = comma_separated(present.iter().map(|it| address(it.id, PORT)));
            let words = [&script[..], &[program.into(), bootstrap, cut.to_string()]].concat();
            Subprocess::start(program, &words, folder.path())
        };
        let mut writers = client("write")?;
        let output = writers.output().to_owned();
        writers.wait_for(POLL_INTERVAL, || {
            require(fs::read_to_string(&output)?.lines().count() >= 6, "no transactions end")
        })?;
        let disk = std::slice::from_ref(&present[0].disk);
        let throttle = || sandbox::throttle_writes(servers[0].id(), disk, SLOW_DISK_RATE);
        let throttled = (cut % 3 == 0).then(throttle).transpose()?;
        if throttled.is_some() {
            let http = address(present[0].id, HTTP_PORT);
            let before = buffered_bytes(http)?;
            writers.wait_for(POLL_INTERVAL, || {
                require(buffered_bytes(http)? > before, "there is no backlog")
            })?;
        }
        for _ in 0..5 {
            sleep(Duration::from_millis(random.u64(..150)));
            present.iter().try_for_each(|node| node.write_back(&mut random))?;
        }
        servers.iter_mut().try_for_each(|server| server.check_alive())?;
        servers.iter().try_for_each(|server| server.signal(Signal::STOP))?;
        present.iter().try_for_each(|node| node.disk.cut_power())?;
        drop(throttled);
        servers.into_iter().try_for_each(Server::kill)?;
        present.iter().try_for_each(|node| node.disk.mount_again())?;
        let began = Instant::now();
        servers = start_all(present)?;
        // After every other cut, the producers have time to go on.
        sleep(Duration::from_secs((cut % 2).into()));
        writers.kill()?;
        client("read")?.finish(Duration::from_secs(300))?;
        waits.push(began.elapsed().as_secs_f64());
        settled += sum(present, "ringlog_transactions_settled_total")?;
        forgotten += sum(present, "ringlog_transactions_forgotten_total")?;
        println!("cut {cut}: all read after {:.1?}, {settled} settled so far", began.elapsed());
        servers.extend(start_all(away)?);
        eventually(|| {
            sleep(POLL_INTERVAL);
            let lagging = sum(&nodes, "kafka_server_replicamanager_underreplicatedpartitions")?;
            require(lagging == 0.0, "replicas stay out of sync")
        })?;
    }

    let mut promises = Promises::default();
    promises.note("cuts after which all consumers went on", waits.len().to_string());
    let waits = Spread::of(waits).map_or(String::new(), |it| it.text());
    promises.note("seconds from the restart until all was read", waits);
    // Otherwise the cuts have proved nothing.
    promises.at_least("settled", settled, 1.0, "transactions");
    promises.note("of those, without a known outcome", forgotten.to_string());
    prober.finish(&mut promises)?;
    promises.report(
        workspace,
        &Machine::read(workspace)?,
        &format!("power-cuts-{}", arguments.nodes),
    )
}
