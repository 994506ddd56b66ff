//! A word count in Kafka Streams, with exactly-once processing, that runs while a cluster changes.

use fastrand::Rng;
use ringlog_testkit::process::Subprocess;
use ringlog_testkit::{Failure, process};

use super::harness::{Cluster, words};
use crate::clients::install::Python;
use crate::exactly_once::follower::{Follower, values};
use crate::exactly_once::programs::Programs;
use crate::exactly_once::words::{WORDS_PER_LINE, check, lines};
use crate::promises::Promises;

const LINES_PER_SECOND: u64 = 5;

/// The application, the producer of its input, and the reader of its output.
pub struct WordCount {
    programs: Programs,
    input: String,
    streams: Subprocess,
    producer: Subprocess,
    counts: Follower,
}

impl WordCount {
    /// Starts the programs and waits for the first count. `protocol` is `classic` or `streams`.
    pub fn start(cluster: &mut Cluster<'_>, protocol: &str) -> Result<Self, Failure> {
        let programs = Programs::install(cluster.workspace, Python::CURRENT)?;
        cluster.create_topic("words-in", "--partitions 3")?;
        cluster.create_topic("words-out", "--partitions 3")?;
        let folder = &cluster.folder().join("streams");
        let address = cluster.any_address();
        std::fs::create_dir_all(folder)?;
        let input = lines(&mut Rng::with_seed(1), LINES_PER_SECOND * 3600);
        let file = folder.join("lines.txt");
        process::write_file(&file, input.as_bytes())?;
        let arguments = words("--application words --source words-in --target words-out");
        let mut command = programs.ours(256, folder, "count", address, &arguments);
        let state = folder.join("state").display().to_string();
        command.extend(["--protocol", protocol, "--state", &state].map(String::from));
        let mut running = Self {
            streams: Subprocess::start("streams", &command, folder)?,
            producer: programs.produce(address, folder, "words-in", &file, LINES_PER_SECOND)?,
            counts: programs.follow(address, folder, "words-out")?,
            programs,
            input,
        };
        running.await_progress()?;
        Ok(running)
    }

    /// Waits for a new count.
    pub fn await_progress(&mut self) -> Result<(), Failure> {
        let seen = self.counts.lines()?;
        self.counts.await_lines(seen + 1, || self.streams.check_alive())
    }

    /// Ends the input, and checks that each word was counted exactly once.
    pub fn finish(mut self, promises: &mut Promises) -> Result<(), Failure> {
        let sent = self.programs.stop_producing(self.producer)?;
        self.counts.await_lines(sent * WORDS_PER_LINE, || self.streams.check_alive())?;
        let counts = self.counts.finish()?;
        let input: String = self.input.split_inclusive('\n').take(sent as usize).collect();
        let verdict = check(&input, &values(&counts)?);
        let found = counts.lines().count() as u64;
        promises.exactly("counts by Kafka Streams", found, sent * WORDS_PER_LINE);
        let faults = verdict.missing + verdict.unexpected + verdict.wrong;
        promises.exactly("counts missing, repeated or wrong", faults, 0);
        Ok(())
    }
}
