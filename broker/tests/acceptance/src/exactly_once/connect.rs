//! Runs Kafka Connect in distributed mode with two workers. A source connector copies a file's
//! lines into a topic exactly once, and a sink connector copies them into another file. While the
//! input file grows, the broker and the worker that reads the file are killed repeatedly.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use ringlog_testkit::{Failure, process};

use super::broker::Broker;
use super::connectors::{self, BATCH_LINES, Worker};
use super::follower::{Follower, values};
use super::harness::Harness;

const TOPIC: &str = "lines";
const WORKERS: u16 = 2;
const LINES_PER_PORTION: u64 = 20;
/// The lag, in lines, at which the input file may stop growing. It is less than one source batch.
const LINES_BEHIND_MAX: u64 = BATCH_LINES / 2;
const PORTION_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum delay between the first new output after a kill and the next kill.
const UPTIME_MS_MAX: u64 = 3000;
const KILLS_PER_BROKER_KILL: u32 = 3;
/// How long the sink may take to write all records of the topic.
const SINK_WAIT_MAX: Duration = Duration::from_secs(120);
const SINK_INTERVAL: Duration = Duration::from_millis(500);

pub fn run(harness: &mut Harness<'_>) -> Result<(), Failure> {
    let folder = harness.folder()?;
    let folder = folder.path();
    let source = folder.join("source.txt");
    let sink = folder.join("sink.txt");
    process::write_file(&source, b"")?;
    let mut broker = Broker::start(harness, harness.kind, folder)?;
    let address = broker.setup.address();
    harness.programs.create(address, folder, &["lines:3"])?;
    let mut follower = harness.programs.follow(address, folder, TOPIC)?;
    let mut workers = Vec::new();
    for index in 0..WORKERS {
        workers.push(Worker::start(harness, &broker, index)?);
    }
    connectors::create(&mut workers[0], TOPIC, &source, &sink)?;
    let file = GrowingFile { path: &source, lines: AtomicU64::new(0), is_over: false.into() };
    let source_kills = thread::scope(|scope| {
        let growing = scope.spawn(|| file.grow());
        let outcome = kill_workers(harness, &mut broker, &mut follower, &mut workers, &file);
        file.is_over.store(true, Ordering::Relaxed);
        growing.join().map_err(|_| "the thread that writes the input file panicked")??;
        outcome
    })?;
    let written = file.lines.into_inner();
    follower.await_lines(written, || {
        broker.check_alive()?;
        workers.iter_mut().try_for_each(|worker| worker.server.check_alive())
    })?;
    let followed = follower.finish()?;
    let sink_output = await_sink(&sink, written)?;
    for worker in workers {
        worker.server.kill()?;
    }
    let programs = &harness.programs;
    let read = programs.read_again(address, folder, TOPIC, &followed, &mut harness.promises)?;
    let copied = tally(values(&read)?.into_iter().map(|(_, value)| value), written);
    let promises = &mut harness.promises;
    let kills = harness.pace.connect_kills;
    promises.note("kills of workers", (kills - kills / KILLS_PER_BROKER_KILL).to_string());
    promises.at_least("of workers that read the file", source_kills as f64, 1.0, "");
    promises.note("lines in the file", written.to_string());
    promises.exactly("lines missing in the topic", copied.missing, 0);
    promises.exactly("lines repeated in the topic", copied.repeated, 0);
    promises.exactly("other lines in the topic", copied.strange, 0);
    promises.exactly("lines missing in the sink", sink_output.missing, 0);
    promises.note("lines repeated in the sink", sink_output.repeated.to_string());
    broker.finish(promises)
}

/// Alternates between killing a process and waiting for new output. Then waits until the topic has
/// caught up with the file. Returns how many of the killed workers were running the source task.
fn kill_workers(
    harness: &mut Harness<'_>,
    broker: &mut Broker<'_>,
    follower: &mut Follower,
    workers: &mut Vec<Worker>,
    file: &GrowingFile<'_>,
) -> Result<u64, Failure> {
    let mut source_kills = 0;
    for kill in 1..=harness.pace.connect_kills {
        let seen = follower.lines()?;
        follower.await_lines(seen + 1, || broker.check_alive())?;
        sleep(harness.chance(UPTIME_MS_MAX));
        if kill % KILLS_PER_BROKER_KILL == 0 {
            broker.kill()?;
        } else {
            let index = workers.iter().position(Worker::has_source);
            source_kills += u64::from(index.is_some());
            // If no worker owns the source task, it is being moved, so any worker will do.
            let index = index.unwrap_or(0);
            let worker = workers.remove(index);
            workers.insert(index, worker.kill(harness, broker)?);
        }
        println!("  kill {kill}: {} lines by then", follower.lines()?);
    }
    // The file connector holds back lines beyond a full batch until the file grows again. So the
    // file must keep growing until the connector's batches are no longer full.
    loop {
        let written = file.lines.load(Ordering::Relaxed);
        follower.await_lines(written, || broker.check_alive())?;
        if file.lines.load(Ordering::Relaxed) - written < LINES_BEHIND_MAX {
            return Ok(source_kills);
        }
    }
}

/// The file that the source connector reads.
struct GrowingFile<'a> {
    path: &'a Path,
    lines: AtomicU64,
    is_over: AtomicBool,
}

impl GrowingFile<'_> {
    /// Appends numbered lines at a steady pace until told to end.
    fn grow(&self) -> std::io::Result<()> {
        let mut file = OpenOptions::new().append(true).open(self.path)?;
        while !self.is_over.load(Ordering::Relaxed) {
            let first = self.lines.load(Ordering::Relaxed);
            let portion: String = (first..first + LINES_PER_PORTION).map(line).collect();
            file.write_all(portion.as_bytes())?;
            self.lines.fetch_add(LINES_PER_PORTION, Ordering::Relaxed);
            sleep(PORTION_INTERVAL);
        }
        Ok(())
    }
}

/// Formats a line with a delimiter at both ends. A killed worker can leave a partial line in the
/// sink file, and its successor appends directly after it.
fn line(number: u64) -> String {
    format!("<line {number} of the file>\n")
}

/// Counts of the missing, repeated and unexpected lines.
#[derive(Debug, Default, PartialEq, Eq)]
struct Tally {
    missing: u64,
    repeated: u64,
    strange: u64,
}

fn tally<'t>(found: impl Iterator<Item = &'t str>, written: u64) -> Tally {
    let mut tally = Tally::default();
    let mut seen = BTreeMap::<String, u64>::new();
    for text in found {
        *seen.entry(text.to_string()).or_default() += 1;
    }
    for number in 0..written {
        match seen.remove(line(number).trim_end()) {
            None => tally.missing += 1,
            Some(times) => tally.repeated += times - 1,
        }
    }
    tally.strange = seen.values().sum();
    tally
}

/// Returns the lines of the sink file, without any partial line that precedes them.
fn whole(sink: &str) -> impl Iterator<Item = &str> {
    sink.lines().filter_map(|text| text.rfind('<').map(|at| &text[at..]))
}

fn await_sink(sink: &Path, written: u64) -> Result<Tally, Failure> {
    let started = Instant::now();
    loop {
        let text = fs::read_to_string(sink).unwrap_or_default();
        let tally = tally(whole(&text), written);
        if tally.missing == 0 || started.elapsed() > SINK_WAIT_MAX {
            return Ok(tally);
        }
        sleep(SINK_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_mistake_is_seen() {
        let first = "<line 0 of the file>";
        let second = "<line 1 of the file>";
        for (found, missing, repeated, strange) in [
            (vec![first, second], 0, 0, 0),
            (vec![second], 1, 0, 0),
            (vec![first, second, first, first], 0, 2, 0),
            (vec![first, second, "<line 2 of the file>"], 0, 0, 1),
        ] {
            let wanted = Tally { missing, repeated, strange };
            assert_eq!(tally(found.into_iter(), 2), wanted);
        }
    }

    #[test]
    fn a_torn_line_hides_none() {
        let sink = "<line 0 of the file>\n<line 1 o<line 0 of the file>\n<line 1 of the file>\n";
        assert_eq!(tally(whole(sink), 2), Tally { missing: 0, repeated: 1, strange: 0 });
    }
}
