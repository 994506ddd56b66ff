//! A stateful word count on Kafka Streams with `processing.guarantee=exactly_once_v2`. While the
//! input grows, the two Streams instances and the broker are killed repeatedly.

use std::fs;
use std::path::Path;
use std::thread::sleep;

use ringlog_testkit::process::Subprocess;
use ringlog_testkit::{Failure, process};

use super::broker::Broker;
use super::follower::values;
use super::harness::Harness;
use super::words::{self, WORDS_PER_LINE};

const INSTANCES: usize = 2;
const LINES_PER_SECOND: u64 = 200;
/// The number of input lines, which is more than the longest run sends.
const LINES: u64 = LINES_PER_SECOND * 3600;
const HEAP_MIB: u32 = 256;
/// The maximum delay between the first new output after a kill and the next kill.
const UPTIME_MS_MAX: u64 = 3000;
const KILLS_PER_BROKER_KILL: u32 = 3;

pub fn run(harness: &mut Harness<'_>) -> Result<(), Failure> {
    let folder = harness.folder()?;
    let folder = folder.path();
    let lines = words::lines(&mut harness.random, LINES);
    let file = folder.join("lines.txt");
    process::write_file(&file, lines.as_bytes())?;
    let mut broker = Broker::start(harness, harness.kind, folder)?;
    let address = broker.setup.address();
    harness.programs.create(address, folder, &["lines:4", "counts:4"])?;
    let mut producer =
        harness.programs.produce(address, folder, "lines", &file, LINES_PER_SECOND)?;
    let mut follower = harness.programs.follow(address, folder, "counts")?;
    let mut instances = Vec::new();
    for index in 0..INSTANCES {
        instances.push(instance(harness, &broker, folder, index)?);
    }
    let mut unplanned_exits = 0;
    for kill in 1..=harness.pace.streams_kills {
        let seen = follower.lines()?;
        follower.await_lines(seen + 1, || {
            broker.check_alive()?;
            producer.check_alive()?;
            revive(harness, &broker, folder, &mut instances, &mut unplanned_exits)
        })?;
        sleep(harness.chance(UPTIME_MS_MAX));
        if kill % KILLS_PER_BROKER_KILL == 0 {
            broker.kill()?;
        } else {
            let index = harness.random.usize(..INSTANCES);
            instances.remove(index).kill()?;
            instances.insert(index, instance(harness, &broker, folder, index)?);
        }
        println!("  kill {kill}: {} counts by then", follower.lines()?);
    }
    let sent = harness.programs.stop_producing(producer)?;
    follower.await_lines(sent * WORDS_PER_LINE, || {
        broker.check_alive()?;
        revive(harness, &broker, folder, &mut instances, &mut unplanned_exits)
    })?;
    let followed = follower.finish()?;
    for instance in instances {
        instance.kill()?;
    }
    let Harness { programs, promises, .. } = harness;
    let read = programs.read_again(address, folder, "counts", &followed, promises)?;
    let end = lines.match_indices('\n').nth(sent as usize - 1).map_or(0, |(at, _)| at + 1);
    let verdict = words::check(&lines[..end], &values(&read)?);
    let kills = harness.pace.streams_kills;
    let instance_kills = kills - kills / KILLS_PER_BROKER_KILL;
    promises.note("kills of Kafka Streams instances", instance_kills.to_string());
    promises.exactly("instances that ended by themselves", unplanned_exits, 0);
    promises.note("input", format!("{sent} lines, {} words", verdict.words));
    promises.exactly("counts read", read.lines().count() as u64, sent * WORDS_PER_LINE);
    promises.exactly("counts missing", verdict.missing, 0);
    promises.exactly("counts repeated or out of order", verdict.unexpected, 0);
    promises.exactly("words with a wrong count at the end", verdict.wrong, 0);
    broker.finish(promises)
}

/// Starts a Streams instance. It reuses the state folder of its killed predecessor.
fn instance(
    harness: &Harness<'_>,
    broker: &Broker<'_>,
    folder: &Path,
    index: usize,
) -> Result<Subprocess, Failure> {
    let name = format!("streams-{index}");
    let state = folder.join(format!("{name}-state"));
    // Each killed JVM leaves a copy of RocksDB's library in this folder, so empty it.
    let temporary = folder.join(format!("{name}-temporary"));
    if temporary.exists() {
        fs::remove_dir_all(&temporary)?;
    }
    fs::create_dir_all(&temporary)?;
    let state = state.display().to_string();
    let arguments =
        ["--application", "words", "--source", "lines", "--target", "counts", "--state", &state];
    let address = broker.setup.address();
    let command = harness.programs.ours(HEAP_MIB, &temporary, "count", address, &arguments);
    Subprocess::start(&name, &command, folder)
}

/// Restarts the instances that have exited unexpectedly.
fn revive(
    harness: &Harness<'_>,
    broker: &Broker<'_>,
    folder: &Path,
    instances: &mut [Subprocess],
    unplanned_exits: &mut u64,
) -> Result<(), Failure> {
    for (index, running) in instances.iter_mut().enumerate() {
        if running.exit_status()?.is_some() {
            *unplanned_exits += 1;
            *running = instance(harness, broker, folder, index)?;
        }
    }
    Ok(())
}
