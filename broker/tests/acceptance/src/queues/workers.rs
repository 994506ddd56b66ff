//! A queue in a cluster, and the franz-go workers that do its jobs.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::ops::RangeInclusive;
use std::thread::sleep;
use std::time::{Duration, Instant};

use ringlog_testkit::process::Subprocess;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, now_ms, process};

use super::ledger::Ledger;
use crate::clients::install;
use crate::cluster::harness::{Cluster, require};
use crate::cluster::tools;
use crate::promises::Promises;

/// The topic and the share group.
pub const JOBS: &str = "jobs";
/// How long a record lock lasts, as in [`SETTINGS`].
const LOCK_MS: i64 = 5000;
/// Settings of all nodes. A killed worker is missed soon, and no job reaches the delivery limit.
pub const SETTINGS: [&str; 8] = [
    "share.coordinator.state.topic.num.partitions=3",
    "group.share.min.record.lock.duration.ms=5000",
    "group.share.record.lock.duration.ms=5000",
    "group.share.min.heartbeat.interval.ms=1000",
    "group.share.heartbeat.interval.ms=1000",
    "group.share.min.session.timeout.ms=6000",
    "group.share.session.timeout.ms=6000",
    "group.share.delivery.count.limit=10",
];
/// There are more workers than partitions, so that they share partitions.
const WORKERS: usize = 6;
const PARTITIONS: u32 = 3;
/// The queue is stuck if no new job is done for this long.
const PROGRESS_WAIT_MAX: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The command lines of `broker/tests/clients/go/queue` for one queue.
pub struct Queue {
    program: String,
    bootstrap: String,
    name: String,
}

impl Queue {
    /// Builds the program. The topic and the share group are both called `name`.
    pub fn new(
        workspace: &Workspace,
        bootstrap: impl ToString,
        name: &str,
    ) -> Result<Self, Failure> {
        let program = install::queue_program(workspace)?;
        Ok(Self { program, bootstrap: bootstrap.to_string(), name: name.into() })
    }

    /// The command line for a subcommand and its options, which are separated by spaces.
    pub fn command(&self, line: &str) -> Vec<String> {
        let queue = ["--bootstrap", &self.bootstrap, "--name", &self.name];
        [&*self.program].into_iter().chain(line.split(' ')).chain(queue).map(String::from).collect()
    }

    /// Runs a subcommand to its end. The client retries for ever, so the run has a time limit.
    pub fn run(&self, line: &str) -> Result<(), Failure> {
        let limit = PROGRESS_WAIT_MAX.as_secs().to_string();
        process::run("timeout", [limit].into_iter().chain(self.command(line))).map(drop)
    }
}

struct Worker {
    /// Each process has a number of its own.
    number: usize,
    client: Subprocess,
    output: BufReader<File>,
    /// The beginning of a line that is still being written.
    partial: String,
}

/// The running workers, and what they have reported.
pub struct Workers {
    queue: Queue,
    /// The command line of a worker.
    command: Vec<String>,
    running: Vec<Worker>,
    producer: Option<Subprocess>,
    started: usize,
    outages: Vec<RangeInclusive<i64>>,
    pub ledger: Ledger,
}

impl Workers {
    /// Creates the queue and starts the workers. Each takes 200 jobs, and holds them for `work_ms`.
    pub fn start(cluster: &Cluster<'_>, work_ms: u32) -> Result<Self, Failure> {
        let queue = Queue::new(cluster.workspace, cluster.bootstrap(), JOBS)?;
        queue.run(&format!("create --partitions {PARTITIONS}"))?;
        let (running, producer, outages, ledger) = Default::default();
        let command = queue.command(&format!("work --records 200 --work {work_ms}ms"));
        let mut workers = Self { queue, command, running, producer, started: 0, outages, ledger };
        (0..WORKERS).try_for_each(|_| workers.start_worker(cluster))?;
        Ok(workers)
    }

    fn start_worker(&mut self, cluster: &Cluster<'_>) -> Result<(), Failure> {
        self.started += 1;
        let number = self.started;
        let client =
            Subprocess::start(&format!("worker-{number}"), &self.command, cluster.folder())?;
        let output = BufReader::new(File::open(client.output())?);
        self.running.push(Worker { number, client, output, partial: String::new() });
        Ok(())
    }

    /// Kills a worker with `kill -9`, if possible one that holds jobs, and starts another one.
    pub fn replace_one(&mut self, cluster: &Cluster<'_>) -> Result<(), Failure> {
        let holder = self.ledger.newest_holder();
        let index = self.running.iter().position(|it| Some(it.number) == holder).unwrap_or(0);
        let Worker { number, client, mut output, mut partial } = self.running.remove(index);
        client.kill()?;
        read(number, &mut output, &mut partial, &mut self.ledger)?;
        self.start_worker(cluster)
    }

    /// Starts a producer that writes more jobs, once the previous producer has ended.
    pub fn fill(&mut self, cluster: &Cluster<'_>, jobs: u32) -> Result<(), Failure> {
        self.producer.take().map(|it| it.finish(PROGRESS_WAIT_MAX)).transpose()?;
        let first = self.ledger.add_jobs(jobs);
        let command = self.queue.command(&format!("fill --first {first} --jobs {jobs}"));
        self.producer = Some(Subprocess::start("fill", &command, cluster.folder())?);
        Ok(())
    }

    /// Records that a broker was away, or that a role was moving, from `began_ms` until now.
    pub fn outage_since(&mut self, began_ms: i64) {
        self.outages.push(began_ms..=now_ms());
    }

    /// How many jobs have not been done yet.
    pub fn waiting(&mut self) -> Result<u32, Failure> {
        self.read_all()?;
        Ok(self.ledger.written() - self.ledger.done)
    }

    fn read_all(&mut self) -> Result<(), Failure> {
        self.running.iter_mut().try_for_each(|it| {
            it.client.check_alive()?;
            read(it.number, &mut it.output, &mut it.partial, &mut self.ledger)
        })
    }

    /// Waits until at most `left` of the jobs have not been done.
    pub fn await_jobs(&mut self, cluster: &mut Cluster<'_>, left: u32) -> Result<(), Failure> {
        let mut progress = (self.ledger.done, Instant::now());
        loop {
            cluster.check_alive()?;
            self.read_all()?;
            let done = self.ledger.done;
            let written = self.ledger.written();
            if written - done <= left {
                return Ok(());
            }
            if done > progress.0 {
                progress = (done, Instant::now());
            }
            if progress.1.elapsed() > PROGRESS_WAIT_MAX {
                return Err(format!("the queue is stuck at {done} of {written} jobs").into());
            }
            sleep(POLL_INTERVAL);
        }
    }

    /// Waits until the broker has nothing left to deliver, and checks all deliveries.
    pub fn finish(
        mut self,
        cluster: &mut Cluster<'_>,
        promises: &mut Promises,
    ) -> Result<(), Failure> {
        self.await_jobs(cluster, 0)?;
        cluster.wait_until("the group has no lag", |cluster| {
            let text = cluster.tool(tools::SHARE_GROUPS, &format!("--describe --group {JOBS}"))?;
            let rows = text.lines().filter(|line| line.starts_with(JOBS));
            let finished = rows.filter(|row| row.split_whitespace().last() == Some("0")).count();
            require(finished == PARTITIONS as usize, text.as_str())
        })?;
        // A job that the broker has wrongly kept would come back when its lock runs out.
        sleep(Duration::from_millis(LOCK_MS as u64 + 1000));
        self.read_all()?;
        let verdict = self.ledger.judge(LOCK_MS, &self.outages);
        promises.note("jobs", self.ledger.written().to_string());
        promises.exactly("jobs that were never done", verdict.missing, 0);
        let late = verdict.after_confirmation;
        promises.exactly("jobs repeated after a confirmed acknowledgement", late, 0);
        for (what, count) in [
            ("repeats because the worker was killed", verdict.after_kill),
            ("repeats because a broker was killed or a role moved", verdict.after_outage),
            ("repeats because the lock ran out", verdict.after_expiry),
        ] {
            promises.note(what, count.to_string());
        }
        promises.exactly("repeats without such a reason", verdict.unexplained, 0);
        Ok(())
    }
}

/// Passes a worker's new, complete lines to the ledger.
fn read(
    worker: usize,
    output: &mut impl BufRead,
    partial: &mut String,
    ledger: &mut Ledger,
) -> Result<(), Failure> {
    while output.read_line(partial)? > 0 {
        if let Some(line) = partial.strip_suffix('\n') {
            ledger.push(worker, line)?;
            partial.clear();
        }
    }
    Ok(())
}
