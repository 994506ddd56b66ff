//! Runs the rounds of an experiment. Each round runs a workload on every broker; the order
//! alternates between rounds so that drift affects all brokers equally.
//!
//! All rounds of a workload run consecutively, so the compared runs are at most minutes apart.
//! Before the rounds, Apache Kafka is warmed up until it stops getting faster, and one short run on
//! each broker counts its system calls.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use ringlog_testkit::Failure;
use ringlog_testkit::warm_up::WarmUp;

use super::beside::Beside;
use super::clients::{Clients, Outcome, Pace, Target};
use super::counters::{self, Counters, SyscallCount};
use super::figures::Figures;
use super::fleet::{Fleet, Served, drop_page_cache, settle};
use super::progress::Progress;
use super::results::{self, Results, Row};
use super::spec::{Broker, Command, Kind, Workload};

/// The minimum number of warm-up windows for a new JVM. Its rate can plateau long before it is warm
/// (measured: 1.4 M messages per second after 8 windows, 2.3 M after 16).
const FRESH_WINDOWS_MIN: u32 = 14;
/// The longest run of a warm-up of fixed length, seconds. The topic is deleted after each run, so
/// this bounds the disk space that it takes.
const FIXED_WINDOW_SECONDS_MAX: u32 = 20;
const COUNTING: Pace = Pace { warmup: 0.2, seconds: 1.5 };
/// The wait before an idle broker is measured, so that its start-up work has finished.
const REST_WAIT: Duration = Duration::from_secs(5);

/// How an experiment is to be run.
#[derive(Clone, Copy, Debug)]
pub struct RunPolicy {
    /// If set, Kafka's warm-up for the first workload is this single window.
    pub first_window: Option<Pace>,
    /// The maximum number of Kafka's warm-up windows per workload.
    pub windows_max: u32,
    /// The length of a warm-up window.
    pub window: Pace,
    /// Whether system calls are counted.
    pub counts_syscalls: bool,
    /// Whether each measured run leaves an HdrHistogram log in the folder of the results.
    pub keeps_logs: bool,
    /// The time limit. After it, no round or workload starts, except the first one.
    pub time_max: Option<Duration>,
}

/// Why a workload is run.
#[derive(Clone, Copy, PartialEq)]
enum Purpose {
    WarmUp,
    CountSyscalls,
    Round(u32),
}

/// The state of a running experiment.
pub struct Runner<'a> {
    fleet: Fleet<'a>,
    clients: Clients<'a>,
    run_policy: RunPolicy,
    folder: &'a Path,
    topics: u32,
    begun: Instant,
    progress: Progress,
    /// What was measured so far.
    pub results: Results,
}

impl<'a> Runner<'a> {
    /// Creates a runner that writes its rows to `folder`. The programs must already be built.
    pub fn new(
        fleet: Fleet<'a>,
        clients: Clients<'a>,
        run_policy: RunPolicy,
        folder: &'a Path,
        results: Results,
    ) -> Self {
        let (begun, progress) = (Instant::now(), Progress::new(&results.head.experiment));
        Self { fleet, clients, run_policy, folder, topics: 0, begun, progress, results }
    }

    /// Runs all workloads. If a workload fails, the runner continues with the next one.
    ///
    /// # Errors
    /// Fails if a broker or a client failed. The rows measured so far are still in the folder.
    pub fn run(&mut self) -> Result<(), Failure> {
        self.results.write_head(self.folder)?;
        let workloads = self.results.head.experiment.workloads.clone();
        for (index, workload) in workloads.iter().enumerate() {
            if index > 0 && self.is_out_of_time() {
                eprintln!("no time is left for {}", workload.title);
                continue;
            }
            eprintln!("{} {}", self.progress.text(), workload.title);
            if let Err(failure) = self.run_workload(workload) {
                eprintln!("  the workload failed; the reason follows at the end");
                self.results.head.failures.push(format!("{}: {failure}", workload.name));
            }
            self.results.write_head(self.folder)?;
        }
        match &self.results.head.failures[..] {
            [] => Ok(()),
            failures => Err(format!("some workloads failed:\n{}", failures.join("\n")).into()),
        }
    }

    fn run_workload(&mut self, workload: &Workload) -> Result<(), Failure> {
        let mut brokers = Vec::new();
        for name in &workload.brokers {
            brokers.push(self.results.head.experiment.broker(name)?.clone());
        }
        self.fleet.keep_only(&brokers)?;
        self.prepare_rounds(workload, &brokers)?;
        for round in 1..=workload.rounds {
            if round > 1 && self.is_out_of_time() {
                eprintln!("  time limit reached after {} rounds", round - 1);
                break;
            }
            for broker in in_turn(&brokers, round) {
                self.measure(workload, broker, round)?;
            }
        }
        Ok(())
    }

    fn is_out_of_time(&self) -> bool {
        self.run_policy.time_max.is_some_and(|time_max| self.begun.elapsed() > time_max)
    }

    /// Warms up Apache Kafka and counts each broker's system calls, before the first round.
    fn prepare_rounds(&mut self, workload: &Workload, brokers: &[Broker]) -> Result<(), Failure> {
        for broker in brokers {
            match broker.kind {
                Kind::Kafka if workload.kafka_warmup > 0 => self.warm_up_fixed(workload, broker)?,
                Kind::Kafka => self.warm_up(workload, broker)?,
                _ => {}
            }
        }
        for broker in brokers {
            if is_countable(workload, broker) && self.run_policy.counts_syscalls {
                self.count(workload, broker)?;
            }
        }
        Ok(())
    }

    fn warm_up_fixed(&mut self, workload: &Workload, broker: &Broker) -> Result<(), Failure> {
        let windows = workload.kafka_warmup.div_ceil(FIXED_WINDOW_SECONDS_MAX);
        let half = f64::from(workload.kafka_warmup) / f64::from(windows) / 2.0;
        for _ in 0..windows {
            let pace = Pace { warmup: half, seconds: half };
            let (figures, _) = self.sample(&workload.alone(), broker, pace, Purpose::WarmUp)?;
            self.progress.warmed_up(2.0 * half);
            eprintln!("{} {} warms up: {}", self.progress.text(), broker.title, line(&figures));
        }
        Ok(())
    }

    fn warm_up(&mut self, workload: &Workload, broker: &Broker) -> Result<(), Failure> {
        let windows_max = match workload.command {
            Command::Rest => 0,
            Command::Sweep => 1,
            _ if self.run_policy.first_window.is_some() => 1,
            _ => self.run_policy.windows_max,
        };
        let pace = self.run_policy.first_window.take().unwrap_or(self.run_policy.window);
        let mut warm_up_state = WarmUp::default();
        let windows_min = if self.fleet.is_kept(broker) { 0 } else { FRESH_WINDOWS_MIN };
        for window in 1..=windows_max {
            let plain = workload.alone();
            let (figures, _) = self.sample(&plain, broker, pace, Purpose::WarmUp)?;
            eprintln!("  {} warms up: {}", broker.title, line(&figures));
            let is_warm =
                warm_up_state.is_there(score(workload, &figures)) && window >= windows_min;
            if is_warm || self.is_out_of_time() {
                break;
            }
        }
        Ok(())
    }

    fn count(&mut self, workload: &Workload, broker: &Broker) -> Result<(), Failure> {
        let plain = workload.alone();
        let (mut figures, _) = self.sample(&plain, broker, COUNTING, Purpose::CountSyscalls)?;
        figures.retain(|name, _| name.starts_with("syscalls_"));
        if figures.is_empty() {
            eprintln!("  cannot count system calls on this machine; omitting those figures");
            self.run_policy.counts_syscalls = false;
            return Ok(());
        }
        self.keep(workload, broker, 0, figures, Outcome::default())
    }

    fn measure(&mut self, workload: &Workload, broker: &Broker, round: u32) -> Result<(), Failure> {
        let (began, load) = (Instant::now(), workload.warmup + workload.seconds);
        if self.results.rows_of(&workload.name, &broker.name).any(|row| row.round == round) {
            // The warm-up already counted as this round.
            self.progress.ran(load, load);
            return Ok(());
        }
        let pace = Pace { warmup: workload.warmup, seconds: workload.seconds };
        let (figures, outcome) = match workload.command {
            Command::Rest => (self.rest(workload, broker, pace)?, Outcome::default()),
            _ => self.sample(workload, broker, pace, Purpose::Round(round))?,
        };
        self.progress.ran(load, began.elapsed().as_secs_f64());
        eprintln!("{} round {round}, {}: {}", self.progress.text(), broker.title, line(&figures));
        self.keep(workload, broker, round, figures, outcome)
    }

    fn keep(
        &mut self,
        workload: &Workload,
        broker: &Broker,
        round: u32,
        figures: Figures,
        outcome: Outcome,
    ) -> Result<(), Failure> {
        let (workload, broker) = (workload.name.clone(), broker.name.clone());
        if !outcome.command.is_empty() {
            let name = format!("{broker} · {workload}");
            self.results.head.commands.entry(name).or_insert(outcome.command);
        }
        let row = Row { workload, broker, round, figures, report: outcome.report };
        self.results.push(self.folder, row)
    }

    fn obtain(&mut self, broker: &Broker) -> Result<Served, Failure> {
        let served = self.fleet.obtain(broker)?;
        let commands = &mut self.results.head.commands;
        commands.entry(broker.name.clone()).or_insert_with(|| served.command.clone());
        Ok(served)
    }

    /// Performs one run: starts or resumes the broker, runs the workload, and releases the broker.
    fn sample(
        &mut self,
        workload: &Workload,
        broker: &Broker,
        pace: Pace,
        purpose: Purpose,
    ) -> Result<(Figures, Outcome), Failure> {
        self.topics += 1;
        let topic = format!("perf-{}", self.topics);
        let mut served = self.obtain(broker)?;
        let cpus = broker.load_cpus.clone().unwrap_or_default();
        let log = match purpose {
            Purpose::Round(round) if self.run_policy.keeps_logs => {
                Some(results::log_of(self.folder, &broker.name, round))
            }
            _ => None,
        };
        let (address, hdr_log) = (served.address, log.as_deref());
        let target = Target { address, topic: &topic, cpus: &cpus, hdr_log };
        std::thread::sleep(Duration::from_secs(workload.idle_seconds));
        if workload.partitions > 0 {
            self.fleet.create_topic(served.address, &topic, workload.partitions)?;
        }
        if !workload.prepare.is_empty() {
            self.clients.prepare(broker, &workload.prepare, &target)?;
            settle()?;
        }
        for _ in 0..workload.warmup_runs {
            self.clients.run(broker, workload, &target, pace)?;
        }
        if workload.cold {
            // Restart Ringlog to empty its own cache. Kafka uses only the page cache.
            if broker.kind == Kind::Ringlog {
                served = self.fleet.restart(broker, served)?;
            }
            drop_page_cache()?;
        }
        let counting = match &served.server {
            Some(server) if purpose == Purpose::CountSyscalls => {
                SyscallCount::start(server, self.fleet.folder())
            }
            _ => None,
        };
        let beside = Beside::start(workload, &self.clients, &target, pace, self.fleet.folder())?;
        let before = served.server.as_ref().map(Counters::read).transpose()?;
        let outcome = self.clients.run(broker, workload, &target, pace);
        if let (Err(_), Some(server)) = (&outcome, &mut served.server) {
            server.check_alive()?;
        }
        let mut outcome = outcome?;
        let mut figures = std::mem::take(&mut outcome.figures);
        if let (Some(server), Some(before)) = (&served.server, before) {
            let produces = workload.command != Command::Consume;
            let after = Counters::read(server)?;
            // Skip the per-message figures if a background load ran: the report lacks its traffic.
            let moved = outcome.moved.filter(|_| workload.beside.is_empty());
            figures.extend(after.since(&before, moved, produces));
            figures.insert("resident_mib".into(), counters::resident_mib(server)?);
        }
        if let (Some(count), Some(moved)) = (counting.and_then(SyscallCount::finish), outcome.moved)
        {
            figures.extend(counters::of_syscalls(count, moved));
        }
        if let Some(rate) = beside.finish()? {
            figures.insert("beside_megabytes_per_second".into(), rate);
        }
        self.fleet.give_back(broker, served, &topic)?;
        Ok((figures, outcome))
    }

    /// Fills a broker, restarts it cleanly, and measures its start time and idle resource use.
    fn rest(
        &mut self,
        workload: &Workload,
        broker: &Broker,
        pace: Pace,
    ) -> Result<Figures, Failure> {
        let mut served = self.obtain(broker)?;
        if !workload.prepare.is_empty() {
            let cpus = broker.load_cpus.clone().unwrap_or_default();
            let target =
                Target { address: served.address, topic: "perf-rest", cpus: &cpus, hdr_log: None };
            self.clients.prepare(broker, &workload.prepare, &target)?;
            settle()?;
        }
        served = self.fleet.restart(broker, served)?;
        let Some(server) = &served.server else { return Err("the broker is external".into()) };
        thread::sleep(REST_WAIT);
        let before = server.task().running_time()?;
        thread::sleep(Duration::from_secs_f64(pace.seconds));
        let used = server.task().running_time()?.saturating_sub(before).as_secs_f64();
        let figures = Figures::from([
            ("start_ms".to_string(), server.start_time.as_secs_f64() * 1e3),
            ("idle_percent".to_string(), used / pace.seconds * 100.0),
            ("resident_mib".to_string(), counters::resident_mib(server)?),
        ]);
        self.fleet.end(served)?;
        Ok(figures)
    }
}

/// The brokers in the order of a round: forwards in odd ones, backwards in even ones.
fn in_turn(brokers: &[Broker], round: u32) -> Vec<&Broker> {
    let mut order: Vec<&Broker> = brokers.iter().collect();
    if round.is_multiple_of(2) {
        order.reverse();
    }
    order
}

fn is_countable(workload: &Workload, broker: &Broker) -> bool {
    let is_ours = matches!(broker.kind, Kind::Ringlog | Kind::Kafka | Kind::Ceiling);
    let is_timed = matches!(
        workload.command,
        Command::Produce | Command::Consume | Command::EndToEnd | Command::Mix
    );
    is_ours && is_timed && !workload.cold
}

/// A value that rises while a broker warms up: its throughput, or 1 / p99 at a fixed rate.
fn score(workload: &Workload, figures: &Figures) -> f64 {
    let figure = |name: &str| figures.get(name).copied();
    let rate = figure("messages_per_second").or(figure("knee_messages_per_second"));
    match figure("p99_us").filter(|_| workload.is_open_loop()) {
        Some(p99) if p99 > 0.0 => 1.0 / p99,
        _ => rate.unwrap_or(0.0),
    }
}

/// Formats the main figures of a run as a progress line.
fn line(figures: &Figures) -> String {
    let mut words = Vec::new();
    for name in
        ["messages_per_second", "megabytes_per_second", "cpu_seconds_per_gb", "p99_us", "start_ms"]
    {
        if let (Some(value), Some(figure)) = (figures.get(name), super::figures::find(name)) {
            let value = ringlog_testkit::table::significant(value * figure.scale);
            words.push(format!("{value} {}", figure.title));
        }
    }
    words.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::spec::Experiment;

    #[test]
    fn rounds_turn_around() {
        let text = "brokers = ['ringlog', 'kafka', 'ceiling']\n\
                    [[workload]]\nname = 'a'\ncommand = 'produce'\n";
        let experiment = Experiment::parse("trial", text).unwrap();
        let names = |round| -> Vec<String> {
            in_turn(&experiment.brokers, round).iter().map(|broker| broker.name.clone()).collect()
        };
        assert_eq!(names(1), ["ringlog", "kafka", "ceiling"]);
        assert_eq!(names(2), ["ceiling", "kafka", "ringlog"]);
        assert_eq!(names(3), names(1));
    }

    #[test]
    fn a_broker_is_warm_when_three_windows_in_a_row_were_no_better() {
        let mut warm_up_state = WarmUp::default();
        let scores = [10.0, 20.0, 15.0, 19.0, 25.0, 25.5, 20.0, 25.7];
        let warm: Vec<bool> = scores.map(|score| warm_up_state.is_there(score)).into();
        assert_eq!(warm, [false, false, false, false, false, false, false, true]);
    }

    #[test]
    fn warmth_is_a_rate_or_a_short_answer() {
        let text = "brokers = ['kafka']\n\
                    [[workload]]\nname = 'closed'\ncommand = 'produce'\n\
                    [[workload]]\nname = 'open'\ncommand = 'produce'\noptions = '--rate 10'\n";
        let experiment = Experiment::parse("trial", text).unwrap();
        let figures = [("messages_per_second", 10.0), ("p99_us", 50.0)];
        let figures: Figures = figures.map(|(name, value)| (name.to_string(), value)).into();
        assert_eq!(score(&experiment.workloads[0], &figures), 10.0);
        assert_eq!(score(&experiment.workloads[1], &figures), 0.02);
        assert_eq!(score(&experiment.workloads[1], &Figures::new()), 0.0);
    }
}
