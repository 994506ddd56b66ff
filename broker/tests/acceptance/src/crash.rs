//! `cargo acceptance crash`: kills the broker with `kill -9` at random moments while three
//! idempotent producers write to it.
//!
//! Each producer is a process that stamps its messages and logs every acknowledgement. After each
//! kill, the broker restarts on the same data and must serve every partition. At the end, a
//! consumer reads everything. Every acknowledged record must be at its offset, and no record may be
//! lost, duplicated, reordered or corrupt. The seed determines only the times of the kills.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use fastrand::Rng;
use ringlog_loadgen::net::control::ControlConnection;
use ringlog_loadgen::options::IsolationLevel;
use ringlog_testkit::load::{Loadgen, Report, Running};
use ringlog_testkit::metrics::Page;
use ringlog_testkit::process::Subprocess;
use ringlog_testkit::table::{Spread, Table};
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder, eventually, process};
use ringlog_wire::api::list_offsets::LATEST;
use serde_json::Value;

use crate::broker::{Kind, Setup};
use crate::cluster::harness::{require, words};
use crate::cluster::sandbox::{self, Disk};
use crate::connection::Connection;
use crate::promises::Promises;

const PRODUCERS: usize = 3;
const TOPIC: &str = "crash";
/// How long a producer runs. Its successor needs a new id, so id allocation is tested under kills.
const PRODUCER_SECONDS: u64 = 10;
/// The range of the time between the broker serving again and the next kill.
const UPTIME_MS_MIN: u64 = 50;
const UPTIME_MS_MAX: u64 = 900;
const ASK_INTERVAL: Duration = Duration::from_millis(2);

/// The size of the disk for `--backlog`, and its bytes per second: a third of what producers send.
const DISK_BYTES: u64 = 16 << 30;
const SLOW_DISK_RATE: u64 = 4 << 20;

/// The options of `cargo acceptance crash`.
#[derive(clap::Args)]
pub struct Arguments {
    /// How many times the broker is killed
    #[arg(long, default_value_t = 50)]
    kills: u32,
    /// Seed for the times of the kills
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Shards of the broker
    #[arg(long, default_value_t = 2)]
    shards: u16,
    /// Partitions to write to; each request covers a third of them
    #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(u32).range(3..))]
    partitions: u32,
    /// How the broker writes: auto or buffered
    #[arg(long, default_value = "auto")]
    io: String,
    /// Run the broker without a journal
    #[arg(long)]
    no_journal: bool,
    /// Slow the disk down, so that the kills meet a backlog in the page cache. This needs root
    #[arg(long, conflicts_with_all = ["no_journal", "kafka"])]
    backlog: bool,
    /// Kill Apache Kafka instead (slow; to check the experiment itself)
    #[arg(long)]
    kafka: bool,
}

/// A sequence of producer processes: the current process, and the acknowledgement log they share.
struct Producer {
    running: Option<Running>,
    log: PathBuf,
    reports: Vec<Report>,
}

/// The producers, and the check of their records. The caller kills the broker.
pub struct Load<'a> {
    address: SocketAddr,
    folder: &'a Path,
    loadgen: Loadgen,
    partitions: u32,
    /// The messages of each producer in a second.
    pub rate: u32,
    producers: Vec<Producer>,
}

/// Runs the experiment. Returns an error if a check failed.
pub fn run(workspace: &Workspace, arguments: &Arguments) -> Result<(), Failure> {
    let kind =
        if arguments.kafka { Kind::Kafka } else { Kind::Ringlog { shards: arguments.shards } };
    if arguments.backlog {
        sandbox::enter(Vec::new())?;
    }
    let folder = TemporaryFolder::new(workspace.work(), "crash")?;
    let mount_point = folder.path().join("disk");
    let disk = arguments.backlog.then(|| Disk::mount(&mount_point, DISK_BYTES)).transpose()?;
    let home = if disk.is_some() { &mount_point } else { folder.path() };
    let mut flags = vec!["--io", &arguments.io];
    if arguments.no_journal {
        flags.extend(["--journal-size", "0"]);
    }
    let setup = Setup { arguments: &flags, ..Setup::new(workspace, kind, home) };
    let mut random = Rng::with_seed(arguments.seed);
    let mut server = setup.start()?;
    let mut load = Load::create(workspace, server.address, folder.path(), arguments.partitions)?;
    load.await_serving(&mut server)?;
    let prober = (!arguments.kafka).then(|| setup.probe(None)).transpose()?;
    let mut restarts = Vec::new();
    for kill in 1..=arguments.kills {
        let uptime = UPTIME_MS_MIN + random.u64(..UPTIME_MS_MAX - UPTIME_MS_MIN);
        let throttle = |_| sandbox::throttle_writes(server.id(), disk.as_slice(), SLOW_DISK_RATE);
        let throttled = disk.as_ref().map(throttle).transpose()?;
        load.keep_producing(Duration::from_millis(uptime))?;
        if throttled.is_some() {
            eventually(|| {
                load.keep_producing(ASK_INTERVAL)?;
                require(buffered_bytes(setup.http_address())? > 0.0, "there is no backlog")
            })?;
        }
        server.check_alive()?;
        server.kill()?;
        drop(throttled);
        let started = Instant::now();
        server = setup.start()?;
        load.await_serving(&mut server)?;
        restarts.push(started.elapsed().as_secs_f64());
        println!("kill {kill}: up {uptime} ms, serving after {:.0?}", started.elapsed());
    }
    if let Some(spread) = Spread::of(restarts) {
        println!("{kind}: serving after {} s", spread.text());
    }
    load.finish(&server.log)?;
    server.check_alive()?;
    prober.map_or(Ok(()), |it| it.finish(&mut Promises::default()))?;
    server.stop().map(drop)
}

/// How many bytes the broker has written to its segments through the page cache.
pub fn buffered_bytes(http: SocketAddr) -> Result<f64, Failure> {
    Ok(Page::scrape(http)?.sum("ringlog_disk_bytes_total", &[("op", "buffered_write")]))
}

impl<'a> Load<'a> {
    /// Creates the topic at the broker with this address. The producers' logs go into `folder`.
    pub fn create(
        workspace: &Workspace,
        address: SocketAddr,
        folder: &'a Path,
        partitions: u32,
    ) -> Result<Self, Failure> {
        Connection::open(address)?.create(TOPIC, partitions as i32, "")?;
        let producer = |index: usize| Producer {
            running: None,
            log: folder.join(format!("acknowledged-{index}.txt")),
            reports: Vec::new(),
        };
        let producers = (0..PRODUCERS).map(producer).collect();
        let loadgen = Loadgen::new(workspace.binaries(), None);
        Ok(Load { address, folder, loadgen, partitions, rate: 20_000, producers })
    }

    /// Lets the producers end, and checks their records. A failed check keeps the broker's `log`.
    pub fn finish(mut self, log: &Path) -> Result<(), Failure> {
        for producer in &mut self.producers {
            if let Some(running) = producer.running.take() {
                producer.reports.extend(running.finish()?);
            }
        }
        let (is_clean, read) = self.check()?;
        self.report(is_clean, &read, log)
    }

    /// Waits for `time`, and meanwhile replaces every producer process that has exited.
    pub fn keep_producing(&mut self, time: Duration) -> Result<(), Failure> {
        let load = format!(
            "--topic {TOPIC} --partitions {} --partitions-per-request {} --producers 2 \
             --inflight 5 --message-bytes 200 --batch-messages 5 --acks all --idempotent --verify \
             --duration {PRODUCER_SECONDS} --rate {}",
            self.partitions,
            self.partitions / 3,
            self.rate
        );
        let until = Instant::now() + time;
        loop {
            for producer in &mut self.producers {
                let is_over = producer.running.as_mut().map_or(Ok(true), Running::is_over)?;
                if !is_over {
                    continue;
                }
                if let Some(running) = producer.running.take() {
                    producer.reports.extend(running.finish()?);
                }
                let mut command = self.loadgen.command("produce", self.address, &words(&load));
                command.arg("--ack-log").arg(&producer.log);
                producer.running = Some(Running::start(&mut command)?);
            }
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Ok(());
            }
            sleep(left.min(Duration::from_millis(20)));
        }
    }

    /// Waits until the leader of every partition answers a ListOffsets request.
    pub fn await_serving(&self, server: &mut Subprocess) -> Result<(), Failure> {
        let address = self.address.to_string();
        let all = Vec::from_iter(0..self.partitions as i32);
        server.wait_for(ASK_INTERVAL, || {
            let mut control = ControlConnection::connect(&address, &Default::default())?;
            Ok(control.offsets(TOPIC, &all, LATEST, IsolationLevel::ReadUncommitted).map(drop)?)
        })
    }

    /// Reads all records and checks them against the three acknowledgement logs.
    fn check(&self) -> Result<(bool, Report), Failure> {
        let mut lines = String::new();
        for producer in &self.producers {
            lines.push_str(&fs::read_to_string(&producer.log)?);
        }
        let all = self.folder.join("acknowledged.txt");
        process::write_file(&all, lines.as_bytes())?;
        let all = all.display().to_string();
        let arguments = ["--topic", TOPIC, "--verify", "--check-acks", &all];
        self.loadgen.run_checked("consume", self.address, &arguments)
    }

    fn report(&self, is_clean: bool, read: &Report, log: &Path) -> Result<(), Failure> {
        let nothing = Value::Null;
        let verdict = read.verification.as_ref().unwrap_or(&nothing);
        let count = |name: &str| verdict[name].as_u64();
        let sum = |field: fn(&Report) -> u64| -> u64 {
            self.producers.iter().flat_map(|producer| &producer.reports).map(field).sum()
        };
        let mut table = Table::new(&["what", "count"]);
        let mut row = |name: &str, value: String| table.push(vec![name.into(), value]);
        row("messages acknowledged", sum(|report| report.messages_total).to_string());
        row("batches sent again", sum(|report| report.retries).to_string());
        row("reconnections", sum(|report| report.reconnections).to_string());
        row("messages read", read.messages.to_string());
        for name in [
            "acknowledged",
            "acknowledged_missing",
            "lost",
            "duplicated",
            "reordered",
            "corrupt",
            "offset_gaps",
        ] {
            let value = count(name).map_or("?".to_string(), |value| value.to_string());
            row(&name.replace('_', " "), value);
        }
        println!("\n{}", table.text());
        if !is_clean || count("acknowledged").unwrap_or(0) == 0 {
            let kept = std::env::temp_dir().join("perf-crash-broker.log");
            fs::copy(log, &kept)?;
            let offenders = serde_json::to_string_pretty(&verdict["offenders"])?;
            let kept = kept.display();
            return Err(format!("verification failed (broker's log: {kept}):\n{offenders}").into());
        }
        Ok(())
    }
}
