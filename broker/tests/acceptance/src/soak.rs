//! `cargo acceptance soak`: a long run at half load, with retention and compaction active.
//!
//! In each interval, a new process runs idempotent producers and a consumer that checks every
//! message. One long-lived connection updates a compacted topic and commits offsets. Both are read
//! back after each interval and after a final restart. Drift is the difference between the medians
//! of the first and the last third of the intervals after the warm-up. A failed interval fails the
//! experiment, but the run continues.

use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use anyhow::anyhow;
use ringlog_loadgen::options::IsolationLevel;
use ringlog_testkit::load::{Loadgen, Report};
use ringlog_testkit::machine::Machine;
use ringlog_testkit::process::{LOAD_CPU, SERVER_CPU, Server};
use ringlog_testkit::table::{Spread, median};
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder, eventually, now_ms, process};

use crate::broker::{Kind, Setup};
use crate::connection::Connection;
use crate::data_dir::{DataDir, used_bytes};
use crate::promises::Promises;
use crate::updates;
use crate::updates::Updates;

const TOPIC: &str = "soak";
const GROUP: &str = "soak";
const PARTITIONS: i32 = 4;
const MIB: f64 = (1 << 20) as f64;
const SETTINGS: [&str; 6] = [
    "log.initial.task.delay.ms=0",
    "log.retention.check.interval.ms=1000",
    "log.segment.delete.delay.ms=1000",
    "log.cleaner.backoff.ms=1000",
    "offsets.topic.num.partitions=1",
    "offsets.topic.segment.bytes=1048576",
];
/// How long the maximum rate is measured. Short, since a saturated broker postpones deletions.
const CALIBRATION_SECONDS: u64 = 10;
/// The pause between batches of updates, each of which is followed by a commit.
const UPDATE_PAUSE: Duration = Duration::from_millis(50);
const BATCH_UPDATES: u64 = 500;
/// Metadata bytes per commit. This fills a segment of `__consumer_offsets` in about 15 s.
const COMMIT_BYTES: usize = 4000;
/// Growth of resident memory that still counts as flat, MiB: the allocator's own fluctuation.
const MEMORY_GROWTH_MIB_MAX: f64 = 16.0;
/// The allowed growth in open files. Each partition may have one more open during a segment roll.
const DESCRIPTOR_GROWTH_MAX: f64 = PARTITIONS as f64;
/// The allowed growth in disk use: one more segment per partition, on top of the 4 retained.
const DISK_RATIO_MAX: f64 = 1.25;
/// Disk use at which retention has evidently fallen behind and the run ends, MiB.
const DISK_MIB_MAX: f64 = 20_480.0;

/// The options of `cargo acceptance soak`.
#[derive(clap::Args)]
pub struct Arguments {
    /// How long the load runs; the first sixth is the warm-up
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(2..))]
    minutes: u64,
    /// Run for 40 s with small segments; disk use is printed but not checked
    #[arg(long, conflicts_with = "minutes")]
    quick: bool,
    /// Messages per second, of 1000 bytes each [default: half of the maximum measured at the start]
    #[arg(long)]
    rate: Option<f64>,
    /// Further arguments of `ringlog`
    #[arg(last = true)]
    broker: Vec<String>,
}

/// The sizes of a run.
struct Scale {
    seconds: u64,
    interval_seconds: u64,
    /// The value of `--memory`. It is small enough for the cache to fill during the warm-up.
    memory: &'static str,
    /// The segment size. A partition retains 4 segments. The compacted topic uses 1/16 of the size.
    segment_bytes: u64,
    keys: u64,
}

const QUICK: Scale = Scale {
    seconds: 36,
    interval_seconds: 3,
    memory: "256M",
    segment_bytes: 16 << 20,
    keys: 10_000,
};
const FULL: Scale = Scale {
    seconds: 3600,
    interval_seconds: 30,
    memory: "1G",
    segment_bytes: 128 << 20,
    keys: 100_000,
};

/// The measurements of one interval. Memory is the median of its samples, and disk use the maximum.
/// Descriptors are the minimum, which shows a leak but ignores briefly opened files.
struct Interval {
    rate: f64,
    resident_mib: f64,
    descriptors: f64,
    disk_mib: f64,
    p99_us: f64,
    p999_us: f64,
}

struct Soak {
    server: Server,
    data: DataDir,
    loadgen: Loadgen,
    connection: Connection,
    updates: Updates,
    committed: i64,
    verified: u64,
}

/// Runs the experiment. Returns an error if a check failed.
pub fn run(workspace: &Workspace, arguments: &Arguments) -> Result<(), Failure> {
    let scale =
        if arguments.quick { QUICK } else { Scale { seconds: arguments.minutes * 60, ..FULL } };
    let machine = Machine::read(workspace)?;
    process::pin_to(LOAD_CPU)?;
    let folder = TemporaryFolder::new(workspace.work(), "soak")?;
    let mut flags = vec!["--memory", scale.memory];
    flags.extend(arguments.broker.iter().map(String::as_str));
    let setup = Setup {
        cpus: SERVER_CPU,
        settings: &SETTINGS,
        arguments: &flags,
        ..Setup::new(workspace, Kind::Ringlog { shards: 1 }, folder.path())
    };
    let mut soak = Soak::start(&setup, &scale)?;
    let mut promises = Promises::default();
    promises.part = "load";
    let rate = match arguments.rate {
        Some(rate) => rate,
        None => {
            let most = soak.interval(scale.interval_seconds.min(CALIBRATION_SECONDS), None)?.rate;
            promises.note("most messages a second", format!("{most:.0}"));
            most / 2.0
        }
    };
    promises.note("messages of 1000 bytes a second", format!("{rate:.0}"));
    let intervals = soak.intervals(&scale, rate, &mut promises);
    promises.part = "verdict";
    promises.note("messages checked by the consumer", soak.verified.to_string());
    let drift = judge_drift(&intervals, rate, arguments.quick, &mut promises);
    for outcome in [drift, soak.finish(&setup, &mut promises)] {
        if let Err(failure) = outcome {
            promises.row("final checks", failure.to_string(), "no failure".into(), false);
        }
    }
    promises.report(workspace, &machine, "soak")
}

impl Soak {
    fn start(setup: &Setup<'_>, scale: &Scale) -> Result<Self, Failure> {
        let server = setup.start()?;
        let mut connection = Connection::open(server.address)?;
        let bytes = scale.segment_bytes;
        let retained = format!("segment.bytes={bytes} retention.bytes={}", 4 * bytes);
        connection.create(TOPIC, PARTITIONS, &retained)?;
        let compacted = format!("cleanup.policy=compact segment.bytes={}", bytes / 16);
        connection.create(updates::TOPIC, 1, &compacted)?;
        connection.await_coordinator(GROUP, updates::TOPIC)?;
        Ok(Self {
            server,
            data: DataDir(setup.data()),
            loadgen: Loadgen::new(setup.workspace.binaries(), Some(LOAD_CPU)),
            connection,
            updates: Updates::new(1, scale.keys),
            committed: -1,
            verified: 0,
        })
    }

    /// Runs the load until the time is up, and prints a line for each interval.
    fn intervals(&mut self, scale: &Scale, rate: f64, promises: &mut Promises) -> Vec<Interval> {
        promises.part = "interval";
        let started = Instant::now();
        let mut intervals = Vec::new();
        while started.elapsed().as_secs() < scale.seconds {
            let outcome = self.interval(scale.interval_seconds, Some(rate));
            let when = format!("{} s", started.elapsed().as_secs());
            match outcome {
                Ok(interval) => {
                    promises.note(&when, interval.line());
                    intervals.push(interval);
                }
                Err(failure) => {
                    promises.row(&when, failure.to_string(), "no failure".into(), false);
                    if self.server.check_alive().is_err() {
                        break;
                    }
                    sleep(Duration::from_secs(1));
                    let Ok(connection) = Connection::open(self.server.address) else { break };
                    self.connection = connection;
                }
            }
            let disk_mib = used_bytes(&self.data.0) as f64 / MIB;
            if disk_mib > DISK_MIB_MAX {
                promises.at_most("disk use", disk_mib, DISK_MIB_MAX, "MiB");
                break;
            }
        }
        intervals
    }

    /// Runs the load for one interval, as fast as possible without a `rate`.
    fn interval(&mut self, seconds: u64, rate: Option<f64>) -> Result<Interval, Failure> {
        let rate = rate.map_or(String::new(), |rate| format!("--rate {rate}"));
        let words = format!(
            "--topic {TOPIC} --message-bytes 1000 --batch-messages 64 --idempotent --verify \
             --commit-ms 0 \
             --partition-max-bytes 4194304 --timeout 120 --warmup 0.2 --duration {seconds} {rate}"
        );
        let loadgen = self.loadgen.clone();
        let address = self.server.address;
        let load = || {
            let words: Vec<&str> = words.split_whitespace().collect();
            loadgen
                .run_checked("end-to-end", address, &words)
                .map_err(|failure| anyhow!("{failure}"))
        };
        let mut resident = Vec::new();
        let mut descriptors = self.server.task().descriptors()?;
        let mut disk_bytes = 0;
        let (is_clean, report) = thread::scope(|scope| -> Result<(bool, Report), Failure> {
            let load = scope.spawn(load);
            for turn in (0u64..).take_while(|_| !load.is_finished()) {
                let offset = self.updates.append(&mut self.connection, BATCH_UPDATES, now_ms())?;
                self.connection.commit(GROUP, updates::TOPIC, offset, "m".repeat(COMMIT_BYTES))?;
                self.committed = offset;
                sleep(UPDATE_PAUSE);
                // About twenty samples, however long the interval is.
                if turn.is_multiple_of(seconds) {
                    resident.push(self.server.task().resident_bytes()? as f64 / MIB);
                    descriptors = descriptors.min(self.server.task().descriptors()?);
                    disk_bytes = disk_bytes.max(used_bytes(&self.data.0));
                }
            }
            Ok(load.join().map_err(|_| "the load's thread panicked")??)
        })?;
        let [failure, errors, verdict] =
            ["failure", "errors", "verification"].map(|name| &report.raw[name]);
        let verified = verdict["verified"].as_u64().unwrap_or(0);
        if !is_clean || verified < report.messages_total {
            return Err(format!("the load failed: {failure} {errors} {verdict}").into());
        }
        self.verified += verified;
        self.read_back()?;
        let latency = report.latency.ok_or("nothing was acknowledged")?;
        Ok(Interval {
            rate: report.messages_per_second,
            resident_mib: median(&resident).ok_or("no sample")?,
            descriptors: descriptors.min(self.server.task().descriptors()?) as f64,
            disk_mib: disk_bytes as f64 / MIB,
            p99_us: latency.p99_us,
            p999_us: latency.p999_us,
        })
    }

    /// Checks the compacted topic and the committed offset.
    fn read_back(&mut self) -> Result<(), Failure> {
        let cleaned_offset = self.data.cleaned_offset(updates::TOPIC);
        let checked = self.updates.check(&mut self.connection, cleaned_offset)?;
        let updates::Checked { wrong_keys, superseded } = checked;
        if wrong_keys + superseded > 0 {
            return Err(format!("{wrong_keys} wrong keys, {superseded} records not cleaned").into());
        }
        match self.connection.committed(GROUP, updates::TOPIC)? {
            found if found == self.committed => Ok(()),
            found => Err(format!("committed offset {}, found {found}", self.committed).into()),
        }
    }

    /// Checks that retention and the cleaner kept up, and that a restart finds the same state.
    fn finish(mut self, setup: &Setup<'_>, promises: &mut Promises) -> Result<(), Failure> {
        self.server.check_alive()?;
        let offsets = "__consumer_offsets";
        for (what, topic, offset) in [
            ("deleted", TOPIC, self.connection.start_offset(TOPIC)?),
            ("compacted", updates::TOPIC, self.data.cleaned_offset(updates::TOPIC)),
            ("compacted", offsets, self.data.cleaned_offset(offsets)),
        ] {
            let end = self.connection.end_offset(topic, IsolationLevel::ReadUncommitted)?;
            let percent = 100.0 * offset as f64 / end as f64;
            promises.at_least(&format!("{what} of {topic}"), percent, 30.0, "%");
        }
        self.server.stop()?;
        self.server = setup.start()?;
        self.connection = Connection::open(self.server.address)?;
        self.connection.await_coordinator(GROUP, updates::TOPIC)?;
        eventually(|| self.connection.start_offset(updates::TOPIC))?;
        self.read_back()?;
        promises.note("latest values and committed offset after a restart", "the same".into());
        self.server.stop()
    }
}

impl Interval {
    fn line(&self) -> String {
        let Interval { rate, resident_mib, descriptors, disk_mib, p99_us, p999_us } = self;
        format!(
            "{rate:.0} messages/s, resident {resident_mib:.1} MiB, {descriptors:.0} descriptors, \
             disk {disk_mib:.0} MiB, p99 {p99_us:.0} µs, p99.9 {p999_us:.0} µs"
        )
    }
}

fn judge_drift(
    intervals: &[Interval],
    rate: f64,
    is_quick: bool,
    promises: &mut Promises,
) -> Result<(), Failure> {
    let warm = &intervals[intervals.len().div_ceil(6)..];
    let third = warm.len() / 3;
    let mut medians = |what: &str, figure: fn(&Interval) -> f64| -> Result<_, Failure> {
        let spread =
            |part: &[Interval]| Spread::of(part.iter().map(figure)).ok_or("too few intervals");
        let early = spread(&warm[..third])?;
        let late = spread(&warm[warm.len() - third..])?;
        promises.note(what, format!("early {}, late {}", early.text(), late.text()));
        Ok((early.median, late.median))
    };
    let memory = medians("resident MiB", |it| it.resident_mib).map(|(early, late)| late - early)?;
    let files = medians("descriptors", |it| it.descriptors).map(|(early, late)| late - early)?;
    let disk = medians("disk MiB", |it| it.disk_mib).map(|(early, late)| late / early)?;
    medians("p99, µs", |it| it.p99_us)?;
    let p999 = medians("p99.9, µs", |it| it.p999_us).map(|(early, late)| late / early)?;
    let held = medians("messages a second", |it| it.rate).map(|(early, late)| early.min(late))?;
    promises.at_most("growth of resident memory", memory.max(0.0), MEMORY_GROWTH_MIB_MAX, "MiB");
    promises.at_most("growth of descriptors", files.max(0.0), DESCRIPTOR_GROWTH_MAX, "");
    promises.note("p99.9, late ÷ early", format!("{p999:.2}"));
    promises.note("rate held", format!("{:.1} %", 100.0 * held / rate));
    if !is_quick {
        promises.at_most("disk use, late ÷ early", disk, DISK_RATIO_MAX, "×");
    }
    Ok(())
}
