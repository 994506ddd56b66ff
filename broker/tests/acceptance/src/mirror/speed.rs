//! A mirror beside MirrorMaker 2. Both copy the same topic of Kafka into a Ringlog with one shard,
//! in alternating rounds, without TLS, and all processes share the machine's cores.
//!
//! The first quarter of each copy is not counted, so that MirrorMaker's JVM has started and warmed
//! up. The CPU time is that of Ringlog plus that of MirrorMaker. Kafka's own is left out.

use std::net::SocketAddr;
use std::thread::sleep;
use std::time::{Duration, Instant};

use ringlog_loadgen::options::IsolationLevel;
use ringlog_testkit::load::{Loadgen, Running};
use ringlog_testkit::process::{self, Server};
use ringlog_testkit::procfs::Task;
use ringlog_testkit::table::{Spread, significant};
use ringlog_testkit::{Failure, TemporaryFolder};
use ringlog_wire::batch::{BatchBuilder, BatchOptions};

use super::Tools;
use super::source::{self, Source, SourcePlan};
use crate::broker::{Kind, Setup};
use crate::cluster::harness::{require, words};
use crate::connection::Connection;
use crate::promises::Promises;

/// The codecs, each of which names a topic, with the number of messages of 1 KB in that topic.
const BACKLOGS: [(&str, u64); 2] = [("none", 3_000_000), ("zstd", 4_000_000)];
/// The settings that the guide gives MirrorMaker.
const MIRROR_MAKER_SETTINGS: &str = "broker/examples/mirror-maker/to-ringlog.properties";
const WARM_UP_PERCENT: u64 = 25;
const COPY_TIME_MAX: Duration = Duration::from_secs(600);
/// How many records measure the lag, and the pause between them.
const PROBES: usize = 2000;
const PROBE_INTERVAL: Duration = Duration::from_millis(5);

/// What the counted part of a copy has taken.
pub struct CopyCost {
    pub megabytes_per_second: f64,
    cpu_seconds_per_gigabyte: f64,
}

/// A topic of the source.
pub struct Backlog {
    topic: String,
    messages: u64,
    bytes: u64,
}

impl Backlog {
    /// Writes a topic with messages of 1 KB. `more` has further options of the load generator.
    pub fn write(
        tools: &Tools<'_>,
        source: &Source<'_>,
        topic: &str,
        more: &str,
    ) -> Result<Backlog, Failure> {
        let load = format!("--topic {topic} --message-bytes 1k --batch-messages 100 {more}");
        let loadgen = Loadgen::new(tools.workspace.binaries(), None);
        let messages =
            loadgen.run("produce", source.first_address(), &words(&load))?.messages_total;
        let described =
            tools.ringlog(&source.bootstrap(), &format!("topic describe {topic} --json"))?;
        let described: serde_json::Value = serde_json::from_str(&described)?;
        let partitions = described[0]["partitions"].as_array().into_iter().flatten();
        let bytes = partitions.filter_map(|partition| partition["size_bytes"].as_u64()).sum();
        // The write-back of Kafka's files must not fall into a measurement.
        process::run("sync", [""; 0])?;
        Ok(Backlog { topic: topic.into(), messages, bytes })
    }

    /// Watches a copy into `target` until it is complete. `workers` are the processes that make it.
    /// The first `skipped_percent` of the messages are not counted.
    pub fn watch_copy(
        &self,
        target: SocketAddr,
        workers: &[Task],
        skipped_percent: u64,
    ) -> Result<CopyCost, Failure> {
        let mut admin = source::admin(&target.to_string())?;
        let began = Instant::now();
        let mut reach = |messages: u64| loop {
            // The topic does not exist at first.
            let ends = admin.end_offsets(std::slice::from_ref(&self.topic)).unwrap_or_default();
            let copied = ends.values().flatten().sum::<i64>() as u64;
            if copied >= messages {
                let cpu_time = workers.iter().map(Task::cpu_time).sum::<Result<Duration, _>>()?;
                return Ok::<_, Failure>((copied, Instant::now(), cpu_time));
            }
            require(began.elapsed() < COPY_TIME_MAX, format!("only {copied} messages arrive"))?;
            sleep(Duration::from_millis(20));
        };
        let (skipped, from, cpu_before) = reach(self.messages * skipped_percent / 100)?;
        let (_, until, cpu_after) = reach(self.messages)?;
        let bytes = self.bytes as f64 * (1.0 - skipped as f64 / self.messages as f64);
        Ok(CopyCost {
            megabytes_per_second: bytes / 1e6 / (until - from).as_secs_f64(),
            cpu_seconds_per_gigabyte: (cpu_after - cpu_before).as_secs_f64() / (bytes / 1e9),
        })
    }
}

/// A new Ringlog with one shard.
struct Target {
    server: Server,
    folder: TemporaryFolder,
}

impl Target {
    fn start(tools: &Tools<'_>) -> Result<Target, Failure> {
        let folder = TemporaryFolder::new(tools.workspace.work(), "target")?;
        let server =
            Setup::new(tools.workspace, Kind::Ringlog { shards: 1 }, folder.path()).start()?;
        Ok(Target { server, folder })
    }

    /// Begins to mirror these topics over the source's plain listener.
    fn mirror(
        &self,
        tools: &Tools<'_>,
        source: &Source<'_>,
        topics: &str,
    ) -> Result<Running, Failure> {
        let line = format!("mirror create old --source {} --topics {topics}", source.bootstrap());
        Running::start(&mut tools.ringlog_command(&self.server.address.to_string(), &line))
    }
}

pub fn run(tools: &Tools<'_>, rounds: usize, promises: &mut Promises) -> Result<(), Failure> {
    promises.part = "speed";
    let source = Source::start(tools, SourcePlan { is_measured: true, ..SourcePlan::SINGLE })?;
    for (codec, messages) in BACKLOGS {
        let more = format!("--partitions 12 --compression {codec} --messages {messages}");
        let backlog = Backlog::write(tools, &source, codec, &more)?;
        // This copy warms Kafka up.
        copy_with_mirror(tools, &source, &backlog)?;
        let mut pairs = Vec::new();
        for _ in 0..rounds {
            let ours = copy_with_mirror(tools, &source, &backlog)?;
            pairs.push((ours, copy_with_mirror_maker(tools, &source, &backlog)?));
        }
        report(codec, &pairs, promises);
    }
    own_clients(tools, &source, rounds, promises)?;
    lag(tools, &source, rounds, promises)
}

fn report(codec: &str, pairs: &[(CopyCost, CopyCost)], promises: &mut Promises) {
    let mut ratio = |what: &str, figure: fn(&CopyCost) -> f64| {
        let spread = |values: Vec<f64>| Spread::of(values).expect("there is a round");
        let ours = spread(pairs.iter().map(|pair| figure(&pair.0)).collect());
        let theirs = spread(pairs.iter().map(|pair| figure(&pair.1)).collect());
        let ratio = spread(pairs.iter().map(|pair| figure(&pair.0) / figure(&pair.1)).collect());
        let found = format!("{} against {}: {} times", ours.text(), theirs.text(), ratio.text());
        promises.note(&format!("{codec}: {what}, mirror against MirrorMaker"), found);
        ratio.median
    };
    let rate = ratio("MB/s", |cost| cost.megabytes_per_second);
    let cpu_time = ratio("CPU seconds for each GB", |cost| cost.cpu_seconds_per_gigabyte);
    promises.of_speed(|promises| {
        promises.at_least(&format!("{codec}: the first copy's rate"), rate, 3.0, "times");
        promises.at_most(&format!("{codec}: its CPU time"), cpu_time, 0.2, "times");
    });
}

fn copy_with_mirror(
    tools: &Tools<'_>,
    source: &Source<'_>,
    backlog: &Backlog,
) -> Result<CopyCost, Failure> {
    let target = Target::start(tools)?;
    let _command = target.mirror(tools, source, &backlog.topic)?;
    backlog.watch_copy(target.server.address, &[target.server.task()], WARM_UP_PERCENT)
}

fn copy_with_mirror_maker(
    tools: &Tools<'_>,
    source: &Source<'_>,
    backlog: &Backlog,
) -> Result<CopyCost, Failure> {
    let target = Target::start(tools)?;
    let topic = &backlog.topic;
    let more = format!(
        "topics={topic}\nringlog.producer.compression.type={topic}\nsync.topic.acls.enabled=false\n"
    );
    let clusters = [&*source.bootstrap(), &*target.server.address.to_string()];
    let mirror_maker =
        tools.start_mirror_maker(MIRROR_MAKER_SETTINGS, clusters, &more, &target.folder)?;
    backlog.watch_copy(
        target.server.address,
        &[target.server.task(), mirror_maker.task()],
        WARM_UP_PERCENT,
    )
}

/// A producer of the cluster itself writes 10 MB/s, with and without a first copy beside it.
fn own_clients(
    tools: &Tools<'_>,
    source: &Source<'_>,
    rounds: usize,
    promises: &mut Promises,
) -> Result<(), Failure> {
    let loadgen = Loadgen::new(tools.workspace.binaries(), None);
    let load = "--topic own --message-bytes 1k --batch-messages 10 --rate 10000 --duration 3";
    for is_copying in [false, true] {
        let mut p99s = Vec::new();
        for _ in 0..rounds {
            let target = Target::start(tools)?;
            let _command =
                is_copying.then(|| target.mirror(tools, source, "none|zstd")).transpose()?;
            let report = loadgen.run("produce", target.server.address, &words(load))?;
            p99s.extend(report.latency.map(|latency| latency.p99_us / 1e3));
        }
        let when = if is_copying { "during a first copy" } else { "alone" };
        let spread = Spread::of(p99s).ok_or("the producer reports no latency")?;
        promises.note(&format!("p99 of a producer here, {when}"), format!("{} ms", spread.text()));
    }
    Ok(())
}

/// The time from a write to the source until a consumer here has the record, beside 20 MB/s.
fn lag(
    tools: &Tools<'_>,
    source: &Source<'_>,
    rounds: usize,
    promises: &mut Promises,
) -> Result<(), Failure> {
    let mut producer = Connection::open(source.first_address())?;
    producer.create("probe", 1, "")?;
    producer.create("steady", 12, "")?;
    let target = Target::start(tools)?;
    let at = target.server.address.to_string();
    let _command = target.mirror(tools, source, "probe|steady")?;
    tools.await_copy(&source.bootstrap(), &at, "probe,steady")?;
    let load = "--topic steady --partitions 12 --message-bytes 1k --batch-messages 16 \
                --rate 20000 --duration 600";
    let loadgen = Loadgen::new(tools.workspace.binaries(), None);
    let _load = Running::start(&mut loadgen.command("produce", source.bootstrap(), &words(load)))?;
    sleep(Duration::from_secs(5));

    let mut consumer = Connection::open(target.server.address)?;
    let mut worst_p99 = Duration::ZERO;
    for _ in 0..rounds {
        let first = producer.end_offset("probe", IsolationLevel::ReadUncommitted)?;
        let mut lags = std::thread::scope(|scope| {
            let writing = scope.spawn(|| send_probes(&mut producer).map_err(|why| why.to_string()));
            let arrivals = receive_probes(&mut consumer, first)?;
            let sent = writing.join().expect("it does not panic")?;
            Ok::<_, Failure>(Vec::from_iter(arrivals.iter().zip(sent).map(|(at, sent)| *at - sent)))
        })?;
        lags.sort();
        let [median, p99] = [lags[PROBES / 2], lags[PROBES * 99 / 100]];
        let [median_ms, p99_ms] = [median, p99].map(|lag| significant(lag.as_secs_f64() * 1e3));
        promises.note("the lag in one round", format!("p50 {median_ms} ms, p99 {p99_ms} ms"));
        worst_p99 = worst_p99.max(p99);
    }
    let p99_ms = worst_p99.as_secs_f64() * 1e3;
    promises.of_speed(|promises| promises.at_most("the worst p99 of the lag", p99_ms, 50.0, "ms"));
    Ok(())
}

/// Returns when each probe was sent.
fn send_probes(producer: &mut Connection) -> Result<Vec<Instant>, Failure> {
    let mut sent = Vec::new();
    for _ in 0..PROBES {
        let mut batch = BatchBuilder::new(BatchOptions::default());
        batch.push(ringlog_testkit::now_ms(), None, Some(b"probe"), &[]);
        sent.push(Instant::now());
        producer.append("probe", batch.finish())?;
        sleep(PROBE_INTERVAL);
    }
    Ok(sent)
}

/// Returns when each probe from the offset `first` on has arrived.
fn receive_probes(consumer: &mut Connection, first: i64) -> Result<Vec<Instant>, Failure> {
    let mut arrivals = Vec::new();
    while arrivals.len() < PROBES {
        let offset = first + arrivals.len() as i64;
        let data =
            consumer.fetch("probe", offset, IsolationLevel::ReadUncommitted, 1 << 20, 30_000)?;
        require(data.high_watermark > offset, "the probes do not arrive")?;
        arrivals.resize((data.high_watermark - first) as usize, Instant::now());
    }
    Ok(arrivals)
}
