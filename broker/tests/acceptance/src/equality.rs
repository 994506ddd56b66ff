//! `cargo acceptance equality`: checks that compaction and retention give the same logs as in
//! Kafka.
//!
//! Each seed is a topic on both brokers. In a round, both get the same batches while cleaning is
//! off. Then each cleans exactly once, and their logs are compared. After some rounds comes the
//! hand-over: the brokers swap data directories, with the last compaction half finished, and run
//! one more round.

mod history;
mod swap;
mod view;

use std::collections::BTreeMap;
use std::fs;

use history::{Contents, History, HistoryStep, JUMP_MS, ROLLS, SEGMENT_MS};
use ringlog_loadgen::options::IsolationLevel;
use ringlog_testkit::machine::Machine;
use ringlog_testkit::process::Server;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder, eventually, now_ms, wait_until};
use swap::Stage;
use view::{ReadBatch, View};

use crate::broker::{Kind, Setup};
use crate::connection::Connection;
use crate::data_dir::DataDir;
use crate::promises::Promises;

const SETTINGS: [&str; 6] = [
    "log.cleaner.backoff.ms=100",
    "log.cleaner.dedupe.buffer.size=2097152",
    "log.initial.task.delay.ms=0",
    "log.retention.check.interval.ms=200",
    // Keep the replaced segments, which the hand-over needs to rewind a compaction.
    "log.segment.delete.delay.ms=3600000",
    // The histories' transactions have no coordinator.
    "transaction.partition.verification.enable=false",
];

/// Counts something in a batch.
type Count = fn(&ReadBatch) -> usize;
/// Each of these must be removed at least once in a run, or the comparison proves nothing.
const REMOVED: [(&str, Count); 4] = [
    ("records removed", |batch| batch.records.len()),
    ("tombstones removed", |batch| batch.records.iter().filter(|it| !it.has_value).count()),
    ("keyless records removed", |batch| batch.records.iter().filter(|it| !it.has_key).count()),
    ("markers removed", |batch| usize::from(batch.header.is_control()) * batch.records.len()),
];
/// Each of these must be present after cleaning at least once in a run.
const LEFT: [(&str, Count); 3] = [
    ("batches compared", |_| 1),
    ("batches that are empty", |batch| batch.records.is_empty().into()),
    ("batches with a delete horizon", |batch| batch.header.has_delete_horizon().into()),
];

/// The options of `cargo acceptance equality`.
#[derive(clap::Args)]
pub struct Arguments {
    /// Number of histories to compact; half as many additional ones test retention
    #[arg(long, default_value_t = 24)]
    seeds: u64,
    /// The first seed
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// Rounds of writing and cleaning before the brokers swap data; removing a marker takes up to 3
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Compare Apache Kafka with itself (to check the experiment)
    #[arg(long)]
    kafka: bool,
}

/// A running broker.
struct Side {
    server: Server,
    connection: Connection,
    data: DataDir,
}

impl Side {
    fn start(setup: &Setup<'_>) -> Result<Self, Failure> {
        let server = setup.start()?;
        let connection = Connection::open(server.address)?;
        Ok(Self { server, connection, data: DataDir(setup.data()) })
    }

    /// Waits until all segments that are entirely below the log start offset are deleted.
    fn await_deletion(&mut self, topic: &str) -> Result<(), Failure> {
        wait_until(&format!("{topic} has lost its first records in {:?}", self.data.0), || {
            let start = self.connection.start_offset(topic)?;
            Ok(start > 0 && self.data.segments(topic)?.get(1).is_none_or(|base| *base > start))
        })
    }
}

/// A compacted topic.
struct Topic {
    name: String,
    history: History,
    /// The topic's `cleanup.policy` while cleaning is on.
    policy: &'static str,
    /// The setting that turns cleaning off while the topic is written.
    pause: &'static str,
    /// The stage at which the hand-over interrupts the topic's compaction.
    stage: Stage,
    /// What the next broker must serve after that interruption.
    recovered: Option<View>,
}

struct Equality {
    /// Apache Kafka, then Ringlog.
    sides: Vec<Side>,
    /// The topics that have been equal on both brokers so far.
    topics: Vec<Topic>,
    counts: BTreeMap<String, usize>,
    differences: u64,
    barriers: u32,
}

/// Runs the experiment. Returns an error if the brokers differ.
pub fn run(workspace: &Workspace, arguments: &Arguments) -> Result<(), Failure> {
    let machine = Machine::read(workspace)?;
    let ringlog = Kind::Ringlog { shards: 2 };
    let folder = TemporaryFolder::new(workspace.work(), "equality")?;
    let folders = ["kafka", "ringlog"].map(|name| folder.path().join(name));
    let setup = |index: usize, kind| Setup {
        settings: &SETTINGS,
        is_measured: false,
        ..Setup::new(workspace, kind, &folders[index])
    };
    let tested = if arguments.kafka { Kind::Kafka } else { ringlog };
    let setups = [setup(0, Kind::Kafka), setup(1, tested)];
    let mut sides = Vec::new();
    for setup in &setups {
        // Ringlog formats both directories, because it refuses one that Kafka has formatted.
        fs::create_dir(setup.folder)?;
        let format = Setup { kind: ringlog, settings: &[], ..*setup };
        Side::start(&format)?.server.stop()?;
        sides.push(Side::start(setup)?);
    }
    let mut equality = Equality {
        sides,
        topics: Vec::new(),
        counts: BTreeMap::new(),
        differences: 0,
        barriers: 0,
    };
    let seeds = |count: u64| arguments.seed..arguments.seed + count;
    let expiring = equality.start_retention(seeds(arguments.seeds.div_ceil(2)))?;
    seeds(arguments.seeds).try_for_each(|seed| equality.add_topic(seed))?;
    for round in 1..=arguments.rounds {
        println!("round {round}");
        equality.round()?;
    }
    println!("retention");
    equality.compare_retention(&expiring)?;
    println!("hand-over");
    equality.hand_over(&setups)?;
    equality.compare_retention(&expiring)?;
    println!("round after the hand-over");
    equality.round()?;

    let mut promises = Promises::default();
    promises.part = "equality";
    promises
        .note("histories", format!("{} compacted, {} expired", arguments.seeds, expiring.len()));
    for (what, count) in &equality.counts {
        promises.row(what, count.to_string(), "> 0".into(), *count > 0);
    }
    promises.exactly("differences", equality.differences, 0);
    promises.report(workspace, &machine, "equality")
}

impl Equality {
    fn on_both(
        &mut self,
        mut action: impl FnMut(&mut Side) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        for side in &mut self.sides {
            action(side).map_err(|failure| side.server.failure(&format!("failed: {failure}")))?;
        }
        Ok(())
    }

    fn count(&mut self, what: &str, count: usize) {
        *self.counts.entry(what.into()).or_default() += count;
    }

    /// Prints and counts a difference. Returns whether there is none.
    fn judge(&mut self, what: &str, difference: Option<String>) -> bool {
        let Some(difference) = difference else { return true };
        println!("  {what}: {difference}");
        self.differences += 1;
        false
    }

    fn create(&mut self, topic: &str, settings: &str) -> Result<(), Failure> {
        let settings = format!(
            "segment.ms={SEGMENT_MS} segment.bytes=1048576 retention.ms=-1 \
             message.timestamp.after.max.ms={} {settings}",
            i64::MAX
        );
        self.on_both(|side| side.connection.create(topic, 1, &settings))
    }

    fn write(&mut self, topic: &str, steps: &[HistoryStep]) -> Result<(), Failure> {
        self.on_both(|Side { connection, .. }| {
            steps.iter().try_for_each(|step| match step {
                HistoryStep::Batch(batch) => connection.append(topic, batch.clone()).map(drop),
                HistoryStep::Marker { producer_id, epoch, committed } => {
                    connection.end_transaction(topic, *producer_id, *epoch, *committed)
                }
            })
        })
    }

    /// Changes topic settings and waits until they take effect. Kafka responds before that, but it
    /// applies metadata in order, so two new topics serve as a barrier. The first may arrive
    /// together with the settings, but the second arrives only after them.
    fn alter(&mut self, changes: &[(&str, String)]) -> Result<(), Failure> {
        self.on_both(|side| side.connection.alter(changes))?;
        for _ in 0..2 {
            self.barriers += 1;
            self.create(&format!("barrier-{}", self.barriers), "")?;
        }
        Ok(())
    }

    /// Compares both brokers' logs and segment boundaries; returns the log if they are equal.
    fn compare(&mut self, topic: &str) -> Result<Option<View>, Failure> {
        let mut views = Vec::new();
        let mut segments = Vec::new();
        self.on_both(|side| {
            views.push(View::read(&mut side.connection, topic)?);
            segments.push(side.data.segments(topic)?);
            Ok(())
        })?;
        let of_segments = || view::difference("segments", &segments[1..], &segments[..1]);
        let is_equal = self.judge(topic, views[1].difference(&views[0]).or_else(of_segments));
        Ok(views.pop().filter(|_| is_equal))
    }

    fn add_topic(&mut self, seed: u64) -> Result<(), Failure> {
        let name = format!("compacted-{seed}");
        let (policy, pause, keyless) = match seed % 3 {
            0 => ("compact", "cleanup.policy=delete", true),
            1 => ("compact", "min.cleanable.dirty.ratio=1", false),
            _ => ("compact,delete", "min.cleanable.dirty.ratio=1", false),
        };
        let delete_retention_ms = if seed % 5 < 3 { 0 } else { 86_400_000 };
        self.create(&name, &format!("{pause} delete.retention.ms={delete_retention_ms}"))?;
        let contents = Contents { transactions: true, keyless, large_values: seed % 7 == 6 };
        let history = History::new(seed, contents, now_ms() + JUMP_MS);
        let stage = Stage::ALL[seed as usize % Stage::ALL.len()];
        self.topics.push(Topic { name, history, policy, pause, stage, recovered: None });
        Ok(())
    }

    /// Writes a round of a topic's history. Returns the offset up to which it can be cleaned: the
    /// base of the segment that holds the last stable offset.
    fn write_round(&mut self, topic: &mut Topic) -> Result<i64, Failure> {
        let Topic { name, history, .. } = topic;
        self.write(name, &history.round()?)?;
        let Side { connection, data, .. } = &mut self.sides[0];
        let stable = connection.end_offset(name, IsolationLevel::ReadCommitted)?;
        let end = data.segments(name)?.into_iter().rfind(|base| *base <= stable).unwrap_or(0);
        let first = connection.start_offset(name)? + 1;
        if topic.policy.contains("delete") && first < end && history.random.bool() {
            let offset = first + history.random.u64(..(end - first) as u64) as i64;
            self.on_both(|side| side.connection.delete_records(name, offset))?;
            self.on_both(|side| side.await_deletion(name))?;
            self.count("DeleteRecords requests", 1);
        }
        Ok(end)
    }

    fn round(&mut self) -> Result<(), Failure> {
        let mut topics = std::mem::take(&mut self.topics);
        let mut ends = Vec::new();
        let mut dirty = Vec::new();
        for topic in &mut topics {
            ends.push(self.write_round(topic)?);
        }
        for Topic { name, .. } in &topics {
            dirty.push(View::read(&mut self.sides[0].connection, name)?);
            self.on_both(|side| swap::remove_deleted(&side.data, name))?;
        }
        let resume = |policy| format!("cleanup.policy={policy} min.cleanable.dirty.ratio=0");
        self.alter(&topics.iter().map(|it| (&*it.name, resume(it.policy))).collect::<Vec<_>>())?;
        for (Topic { name, .. }, end) in topics.iter().zip(ends) {
            let what = format!("{name} is clean up to offset {end}");
            self.on_both(|side| wait_until(&what, || Ok(side.data.cleaned_offset(name) >= end)))?;
        }
        self.alter(&topics.iter().map(|it| (&*it.name, it.pause.into())).collect::<Vec<_>>())?;
        for (mut topic, dirty) in topics.into_iter().zip(dirty) {
            let Some(clean) = self.compare(&topic.name)? else { continue };
            let total = |view: &View, count: Count| view.batches.iter().map(count).sum::<usize>();
            for (what, count) in REMOVED {
                self.count(what, total(&dirty, count) - total(&clean, count));
            }
            for (what, count) in LEFT {
                self.count(what, total(&clean, count));
            }
            topic.recovered = Some(if topic.stage == Stage::Cleaned { dirty } else { clean });
            self.topics.push(topic);
        }
        Ok(())
    }

    /// Writes topics with old timestamps, and sets retention limits that delete at least 1 segment.
    fn start_retention(&mut self, seeds: std::ops::Range<u64>) -> Result<Vec<String>, Failure> {
        let mut names = Vec::new();
        for seed in seeds {
            let name = format!("expiring-{seed}");
            let policy = if seed % 3 == 2 { "compact,delete" } else { "delete" };
            self.create(&name, &format!("cleanup.policy={policy} min.cleanable.dirty.ratio=1"))?;
            let start_ms = now_ms() - (ROLLS as i64 + 1) * JUMP_MS;
            self.write(&name, &History::new(seed, Contents::default(), start_ms).round()?)?;
            // The number of segments to keep. If it is 0, the active segment has to roll.
            let kept = seed / 2 % (ROLLS + 1);
            let limit = if seed.is_multiple_of(2) {
                format!("retention.ms={}", kept as i64 * JUMP_MS + JUMP_MS / 2)
            } else {
                let data = &self.sides[0].data;
                // Use the exact size of the kept segments, or 1 byte more to keep another segment.
                let mut bytes = u64::from(seed % 4 == 3 && kept < ROLLS);
                for base_offset in data.segments(&name)?.into_iter().rev().take(kept as usize) {
                    bytes += data.file(&name, base_offset, "log").metadata()?.len();
                }
                format!("retention.bytes={bytes}")
            };
            self.on_both(|side| side.connection.alter(&[(&name, limit.clone())]))?;
            names.push(name);
        }
        Ok(names)
    }

    fn compare_retention(&mut self, topics: &[String]) -> Result<(), Failure> {
        for topic in topics {
            self.on_both(|side| side.await_deletion(topic))?;
            self.compare(topic)?;
        }
        Ok(())
    }

    /// Restarts each broker on the other's directory, rewound to a crash during a segment swap.
    fn hand_over(&mut self, setups: &[Setup<'_>; 2]) -> Result<(), Failure> {
        let topics = std::mem::take(&mut self.topics);
        for (side, setup) in std::mem::take(&mut self.sides).into_iter().zip(setups) {
            side.server.stop()?;
            fs::remove_file(setup.data().join(".kafka_cleanshutdown"))?;
            for Topic { name, stage, .. } in &topics {
                let what = format!("logs left at stage {stage:?} by {}", name_of(setup));
                self.count(&what, swap::rewind(&side.data, name, *stage)?.into());
            }
            fs::rename(setup.data(), setup.folder.join("stopped"))?;
        }
        for (setup, other) in setups.iter().zip(setups.iter().rev()) {
            fs::rename(other.folder.join("stopped"), setup.data())?;
            self.sides.push(Side::start(setup)?);
        }
        for topic in topics {
            let Topic { name, stage, recovered, .. } = &topic;
            let expected = recovered.as_ref().ok_or("no round")?;
            let mut differences = Vec::new();
            self.on_both(|side| {
                eventually(|| side.connection.start_offset(name))?;
                differences.push(View::read(&mut side.connection, name)?.difference(expected));
                Ok(())
            })?;
            let mut is_equal = true;
            for (setup, difference) in setups.iter().zip(differences) {
                let what = format!("{name}, taken over at stage {stage:?} by {}", name_of(setup));
                is_equal &= self.judge(&what, difference);
            }
            self.topics.extend(is_equal.then_some(topic));
        }
        Ok(())
    }
}

fn name_of(setup: &Setup<'_>) -> &'static str {
    if setup.kind == Kind::Kafka { "Kafka" } else { "Ringlog" }
}
