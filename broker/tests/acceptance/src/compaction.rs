//! `cargo acceptance compaction`: checks the result of compacting many updates, and measures the
//! effect on a producer's latency.
//!
//! Each pair of measurements starts a new broker and writes the updates with compaction off. A
//! producer then runs twice at a fixed rate, on another topic of the same shard: once alone, and
//! once while the cleaner runs. The order of the two runs alternates.
//!
//! The last part, [`sustained`], checks that a topic stays level under heavy writes.

mod sustained;

use std::os::unix::fs::MetadataExt;
use std::thread::sleep;
use std::time::{Duration, Instant};

use ringlog_testkit::load::{Latency, Loadgen, Running};
use ringlog_testkit::machine::Machine;
use ringlog_testkit::process::{LOAD_CPU, SERVER_CPU, Server};
use ringlog_testkit::table::Spread;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder, now_ms, process, wait_until};

use crate::broker::{Kind, Setup};
use crate::connection::Connection;
use crate::data_dir::DataDir;
use crate::promises::Promises;
use crate::updates::{Checked, TOPIC, Updates};

/// The time limit of all pairs. A pair is skipped if it would probably exceed the limit.
const TIME_MAX: Duration = Duration::from_secs(600);
/// The maximum duration of the producer's run without compaction.
const ALONE_MAX: Duration = Duration::from_secs(10);
/// Updates in a batch: 50 KB.
const BATCH_UPDATES: u64 = 1000;
/// The topic's `segment.ms`. A record with a timestamp further ahead closes the active segment.
const SEGMENT_MS: i64 = 1_800_000;
/// Once an otherwise idle broker has read this many bytes, its cleaner is running.
const STARTED_BYTES: u64 = 256 << 10;

/// The options of `cargo acceptance compaction`.
#[derive(clap::Args)]
pub struct Arguments {
    /// Updates in each pair
    #[arg(long, default_value_t = 10_000_000)]
    updates: u64,
    /// Distinct keys
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..))]
    keys: u64,
    /// Pairs of measurements; fewer are run if they would take more than ten minutes
    #[arg(long, default_value_t = 10)]
    pairs: u32,
    /// The producer's messages a second, in requests of 100 × 100 bytes
    #[arg(long, default_value_t = 200_000)]
    rate: u64,
    #[command(flatten)]
    sustained: sustained::Arguments,
    /// Further arguments of `ringlog`
    #[arg(last = true)]
    broker: Vec<String>,
}

struct Pair {
    alone: Latency,
    compacting: Latency,
    /// How long the cleaner ran.
    time: Duration,
    checked: Checked,
}

/// Runs the experiment. Returns an error if a check failed.
pub fn run(workspace: &Workspace, arguments: &Arguments) -> Result<(), Failure> {
    let machine = Machine::read(workspace)?;
    process::pin_to(LOAD_CPU)?;
    let mut promises = Promises::default();
    if arguments.pairs > 0 {
        measure_pairs(workspace, arguments, &mut promises)?;
    }
    sustained::measure(workspace, &arguments.sustained, &arguments.broker, &mut promises)?;
    promises.report(workspace, &machine, "compaction")
}

fn measure_pairs(
    workspace: &Workspace,
    arguments: &Arguments,
    promises: &mut Promises,
) -> Result<(), Failure> {
    let started = Instant::now();
    let mut pairs = Vec::<Pair>::new();
    for number in 1..=arguments.pairs {
        let alone_first = pairs.last().filter(|_| number.is_multiple_of(2)).map(|last| last.time);
        let pair = measure_pair(workspace, arguments, number.into(), alone_first)?;
        println!(
            "pair {number}: p99 {:.0} µs alone, {:.0} µs during {:.1?} of compaction",
            pair.alone.p99_us, pair.compacting.p99_us, pair.time
        );
        pairs.push(pair);
        if started.elapsed() / number * (number + 1) > TIME_MAX {
            break;
        }
    }
    let spread = |figure: fn(&Pair) -> f64| Spread::of(pairs.iter().map(figure)).ok_or("no pair");
    let sum = |count: fn(&Pair) -> u64| pairs.iter().map(count).sum();
    let Arguments { updates, keys, rate, .. } = arguments;
    promises.part = "cleaner";
    promises.note("pairs", format!("{}, each of {updates} updates over {keys} keys", pairs.len()));
    promises.note("seconds", spread(|pair| pair.time.as_secs_f64())?.text());
    promises.exactly("keys without their latest value", sum(|pair| pair.checked.wrong_keys), 0);
    promises.exactly("superseded records left", sum(|pair| pair.checked.superseded), 0);
    promises.part = "producer";
    promises.note("messages a second", rate.to_string());
    promises.note("p99 alone, µs", spread(|pair| pair.alone.p99_us)?.text());
    promises.note("p99 during compaction, µs", spread(|pair| pair.compacting.p99_us)?.text());
    promises.note("p99.9 alone, µs", spread(|pair| pair.alone.p999_us)?.text());
    promises.note("p99.9 during compaction, µs", spread(|pair| pair.compacting.p999_us)?.text());
    let ratio = spread(|pair| pair.compacting.p99_us / pair.alone.p99_us)?;
    promises.note("p99 ratio of a pair", ratio.text());
    Ok(())
}

/// With `alone_first`, the producer runs alone for that long before the compaction. Otherwise it
/// does so afterwards, for as long as the compaction took, up to [`ALONE_MAX`].
fn measure_pair(
    workspace: &Workspace,
    arguments: &Arguments,
    seed: u64,
    alone_first: Option<Duration>,
) -> Result<Pair, Failure> {
    let folder = TemporaryFolder::new(workspace.work(), "compaction")?;
    let setup = Setup {
        cpus: SERVER_CPU,
        settings: &["log.cleaner.backoff.ms=100", "log.segment.delete.delay.ms=0"],
        arguments: &arguments.broker.iter().map(String::as_str).collect::<Vec<_>>(),
        ..Setup::new(workspace, Kind::Ringlog { shards: 1 }, folder.path())
    };
    let server = setup.start()?;
    let mut connection = Connection::open(server.address)?;
    connection.create(TOPIC, 1, &format!("segment.bytes={} segment.ms={SEGMENT_MS}", 64 << 20))?;
    let mut updates = Updates::new(seed, arguments.keys);
    for written in (0..arguments.updates).step_by(BATCH_UPDATES as usize) {
        updates.append(
            &mut connection,
            BATCH_UPDATES.min(arguments.updates - written),
            now_ms(),
        )?;
    }
    let end = updates.append(&mut connection, 1, now_ms() + SEGMENT_MS + 1)?;
    let data = DataDir(setup.data());
    let last = data.segments(TOPIC)?.into_iter().rfind(|base_offset| *base_offset < end);
    let last = data.file(TOPIC, last.ok_or("no segment is closed")?, "log");
    let inode = || last.metadata().map(|metadata| metadata.ino()).ok();

    let loadgen = Loadgen::new(workspace.binaries(), Some(LOAD_CPU));
    let producer = Producer { loadgen, server: &server, data: &data, rate: arguments.rate };
    let alone = alone_first.map(|time| producer.run_alone(time)).transpose()?;
    producer.warm_up()?;
    let bytes_read = server.task().bytes_read()?;
    let dirty_inode = inode();
    connection.alter(&[(TOPIC, "cleanup.policy=compact".into())])?;
    wait_until("the cleaner reads", || {
        Ok(server.task().bytes_read()? > bytes_read + STARTED_BYTES)
    })?;
    let started = Instant::now();
    let compacting = producer.run_until(|| inode() != dirty_inode)?;
    let time = started.elapsed();
    wait_until("the log is clean", || Ok(data.cleaned_offset(TOPIC) == end))?;
    let alone = alone.map_or_else(|| producer.run_alone(time), Ok)?;
    let checked = updates.check(&mut connection, end)?;
    server.stop()?;
    Ok(Pair { alone, compacting, time, checked })
}

struct Producer<'a> {
    loadgen: Loadgen,
    server: &'a Server,
    data: &'a DataDir,
    rate: u64,
}

impl Producer<'_> {
    /// Lets the disk finish earlier work, so that both measurements begin alike.
    fn warm_up(&self) -> Result<(), Failure> {
        let flush = || process::run("sync", ["-f".as_ref(), self.data.0.as_os_str()]);
        let second = Duration::from_secs(1);
        let started = Instant::now();
        self.run_until(|| started.elapsed() > second)?;
        wait_until("replaced segments are removed", || {
            Ok(!self.data.files(TOPIC)?.iter().any(|(_, kind)| kind.ends_with("deleted")))
        })?;
        flush()?;
        sleep(second);
        Ok(())
    }

    fn run_alone(&self, time: Duration) -> Result<Latency, Failure> {
        self.warm_up()?;
        let started = Instant::now();
        self.run_until(|| started.elapsed() > time.min(ALONE_MAX))
    }

    fn run_until(&self, is_over: impl Fn() -> bool) -> Result<Latency, Failure> {
        let words =
            format!("--batch-messages 100 --warmup 0.1 --duration 600 --rate {}", self.rate);
        let words: Vec<&str> = words.split(' ').collect();
        let mut command = self.loadgen.command("produce", self.server.address, &words);
        let running = Running::start(&mut command)?;
        wait_until("the compaction has ended", || Ok(is_over()))?;
        running.interrupt()?;
        let report = running.finish()?.filter(|report| report.messages > 0);
        let latency = report.and_then(|report| report.latency);
        Ok(latency.ok_or("the producer measured nothing in so short a time: raise --updates")?)
    }
}
