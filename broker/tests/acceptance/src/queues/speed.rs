//! Measures how fast consumers empty a queue, and how much CPU time the broker needs for a job.
//!
//! Both brokers have their default settings and share one core, and the consumers run on another.
//! Only one broker has work at a time. A round first writes its jobs, which is not measured. The
//! measurement covers their delivery and their acknowledgement.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use ringlog_testkit::load::Loadgen;
use ringlog_testkit::process::{LOAD_CPU, SERVER_CPU, Server};
use ringlog_testkit::table::{Spread, significant};
use ringlog_testkit::warm_up::WarmUp;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder, process};

use super::Arguments;
use super::workers::{JOBS, Queue};
use crate::broker::{Kind, Setup};
use crate::cluster::harness::{require, words};
use crate::connection::Connection;
use crate::promises::Promises;

/// 1, 10 and 100 consumers divide these partitions evenly.
const PARTITIONS: u32 = 10;
/// The jobs have 100 bytes, and come in batches of 100.
const FILL: &str = "--topic jobs --producers 1 --message-bytes 100 --batch-messages 100 \
    --partitions-per-request 10 --warmup 0 --messages";
/// The jobs of one request of [`FILL`]. The size of a round is a multiple of this.
const REQUEST_JOBS: u64 = 1000;
const FIRST_ROUND_JOBS: u64 = 20_000;
/// This limits the disk space of a run.
const ROUND_JOBS_MAX: u64 = 2_000_000;
/// Each round gets as many jobs as its broker did in this time before.
const ROUND_SECONDS: f64 = 2.0;
/// The consumers' last fetches wait for 500 ms, and must end before new jobs arrive.
const FETCH_WAIT: Duration = Duration::from_millis(600);
/// Apache Kafka's first warm-up lasts at least this long, because its compiler shares the core.
const KAFKA_WARM_UP: Duration = Duration::from_secs(75);
/// How much longer a warm-up may go on while the jobs per second of CPU time still rise.
const WARM_UP_EXTRA_MAX: Duration = Duration::from_secs(25);
/// How long consumers may take to get their assignments.
const JOIN_WAIT_MAX: Duration = Duration::from_secs(120);

/// One round's result.
#[derive(Clone, Copy)]
struct Round {
    jobs_per_second: f64,
    cpu_micros_per_job: f64,
    /// How many consumers got jobs.
    busy: u32,
}

/// A broker with its queue. The folder is dropped last.
struct Side {
    name: &'static str,
    server: Server,
    queue: Queue,
    loadgen: Loadgen,
    warm_up_min: Duration,
    _folder: TemporaryFolder,
}

/// A process with consumers. They leave their group when it is dropped.
struct Consumers<'a> {
    side: &'a Side,
    child: Child,
    results: BufReader<ChildStdout>,
    round_jobs: u64,
}

/// Runs the part.
pub fn run(
    workspace: &Workspace,
    arguments: &Arguments,
    promises: &mut Promises,
) -> Result<(), Failure> {
    let mut sides = [
        Side::start(workspace, Kind::Ringlog { shards: 1 })?,
        Side::start(workspace, Kind::Kafka)?,
    ];
    let records = arguments.records;
    let pairs = arguments.pairs.unwrap_or(arguments.size(1, 5));
    let shape = format!("{PARTITIONS} partitions, jobs of 100 bytes in batches of 100");
    promises.note("the queue", format!("{shape}, {records} jobs per fetch, {pairs} pairs"));
    for count in &arguments.consumers {
        let join = |side| Consumers::start(side, *count, records);
        let mut both = [join(&sides[0])?, join(&sides[1])?];
        both.iter_mut().try_for_each(|it| it.warm_up(*count, arguments.quick))?;
        let mut rounds = [Vec::new(), Vec::new()];
        for pair in 0..pairs as usize {
            for index in [pair % 2, 1 - pair % 2] {
                rounds[index].push(both[index].round()?);
            }
        }
        drop(both);
        report(*count, &sides, &rounds, promises);
        sides[1].warm_up_min = Duration::ZERO;
    }
    sides.iter_mut().try_for_each(|side| side.server.check_alive())
}

fn report(count: u32, sides: &[Side; 2], rounds: &[Vec<Round>; 2], promises: &mut Promises) {
    let consumers = format!("{count} consumer{}", if count == 1 { "" } else { "s" });
    let mut note = |what: &str, figure: fn(&Round) -> f64| {
        for (side, rounds) in sides.iter().zip(rounds) {
            let spread = Spread::of(rounds.iter().map(figure)).expect("there is a pair");
            promises.note(&format!("{consumers}: {what}, {}", side.name), spread.text());
        }
        let pairs = rounds[0].iter().zip(&rounds[1]);
        let ratios = Spread::of(pairs.map(|(ours, theirs)| figure(ours) / figure(theirs)));
        let ratios = ratios.expect("there is a pair");
        promises.note(&format!("{consumers}: {what}, ratio in each pair"), ratios.text());
    };
    note("jobs per second", |it| it.jobs_per_second);
    note("µs of broker CPU per job", |it| it.cpu_micros_per_job);
}

impl Side {
    fn start(workspace: &Workspace, kind: Kind) -> Result<Self, Failure> {
        let (name, warm_up_min) = match kind {
            Kind::Kafka => ("Kafka", KAFKA_WARM_UP),
            Kind::Ringlog { .. } => ("Ringlog", Duration::ZERO),
        };
        let folder = TemporaryFolder::new(workspace.work(), &format!("speed-{name}"))?;
        let setup = Setup {
            cpus: SERVER_CPU,

            arguments: &["--http-listen", "none"],
            ..Setup::new(workspace, kind, folder.path())
        };
        let server = setup.start()?;
        // Apache Kafka accepts connections before it serves them.
        Connection::open(server.address)?;
        let queue = Queue::new(workspace, server.address, JOBS)?;
        queue.run(&format!("create --partitions {PARTITIONS}"))?;
        let loadgen = Loadgen::new(workspace.binaries(), Some(LOAD_CPU));
        Ok(Self { name, server, queue, loadgen, warm_up_min, _folder: folder })
    }
}

impl<'a> Consumers<'a> {
    fn start(side: &'a Side, count: u32, records: u32) -> Result<Self, Failure> {
        let mut command = process::tethered(&LOAD_CPU.to_string());
        command.args(side.queue.command(&format!("drain --consumers {count} --records {records}")));
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let results = BufReader::new(child.stdout.take().expect("it is piped"));
        Ok(Self { side, child, results, round_jobs: FIRST_ROUND_JOBS })
    }

    /// Runs rounds until all consumers take part, and the broker's efficiency has stopped rising.
    fn warm_up(&mut self, count: u32, is_quick: bool) -> Result<(), Failure> {
        let began = Instant::now();
        while self.round()?.busy < count {
            require(began.elapsed() < JOIN_WAIT_MAX, "some consumers get no jobs")?;
        }
        let began = Instant::now();
        let least = self.side.warm_up_min;
        let mut state = WarmUp::default();
        let mut is_warm = is_quick;
        while !is_warm {
            let is_steady = state.is_there(1.0 / self.round()?.cpu_micros_per_job);
            let extra = if is_steady { Duration::ZERO } else { WARM_UP_EXTRA_MAX };
            is_warm = began.elapsed() > least + extra;
        }
        println!("    {} is warm", self.side.name);
        Ok(())
    }

    fn round(&mut self) -> Result<Round, Failure> {
        let Side { name, server, loadgen, .. } = self.side;
        let fill = format!("{FILL} {}", self.round_jobs);
        let jobs = loadgen.run("produce", server.address, &words(&fill))?.messages_total;
        let before = server.task().cpu_time()?;
        let mut line = String::new();
        writeln!(self.child.stdin.as_ref().expect("it is piped"), "{jobs}")?;
        self.results.read_line(&mut line)?;
        let cpu = server.task().cpu_time()? - before;
        let [seconds, busy, "0"] = words(line.trim())[..] else {
            return Err(server.failure(&format!("gave errors or repeated jobs ({line:?})")));
        };
        let round = Round {
            jobs_per_second: jobs as f64 / seconds.parse::<f64>()?,
            cpu_micros_per_job: cpu.as_secs_f64() * 1e6 / jobs as f64,
            busy: busy.parse()?,
        };
        let [rate, cpu] = [round.jobs_per_second, round.cpu_micros_per_job].map(significant);
        println!("    {name}: {busy} consumers did {rate} jobs per second, with {cpu} µs each");
        let next = (round.jobs_per_second * ROUND_SECONDS) as u64;
        self.round_jobs =
            next.next_multiple_of(REQUEST_JOBS).clamp(FIRST_ROUND_JOBS, ROUND_JOBS_MAX);
        sleep(FETCH_WAIT);
        Ok(round)
    }
}

impl Drop for Consumers<'_> {
    fn drop(&mut self) {
        // This closes the program's input, after which the program ends.
        let _ = self.child.wait();
    }
}
