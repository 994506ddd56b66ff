//! `ringlog-loadgen compare`: runs several configurations in turns, and writes a page about them.
//!
//! Invariants: all options are checked before the first run. The page is written again after each
//! run, so a failure or Ctrl-C leaves what was measured until then. No setting of the host changes.

use std::collections::{BTreeSet, VecDeque};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Args;

use self::metrics::ComparisonVerdict;
use self::plan::Configuration;
use self::results::{BenchmarkRound, ComparisonResults, ResultRow, SearchRow};
use self::spread::{ROUNDS_MIN, TIME_FACTOR_MAX};
use crate::error::Error;
use crate::measure::hdr_log::{self, LoggedHistograms};
use crate::options::{CpuList, RunOptions, SearchOptions, parse_cpus, parse_pair, parse_seconds};
use crate::report::{RunReport, RunStatus, RunSummary, grouped, time};
use crate::search::RateSearch;
use crate::{interrupt, workload};

mod caveats;
pub mod citation;
mod hardware;
mod highest_rates;
mod histograms;
mod metrics;
mod nodes;
mod page;
mod plan;
mod prewarm;
mod repeats;
mod results;
pub mod self_test;
mod spread;
pub mod tls;
mod trial;
mod verdicts;

/// The warning for a case whose rounds have ended at the limit of `--decide-within`.
const OUT_OF_TIME: &str = "The time was used up without a verdict. Give a longer --decide-within, \
                           or use a quieter machine.";

/// The options of a comparison.
#[derive(Debug, Default, Args)]
pub struct CompareArguments {
    /// The workloads, as for `run`
    #[arg(default_value = "sticky")]
    workloads: Vec<String>,
    /// Compare these values. The key is an option of `run` or of `ringlog`, a setting of
    /// Kafka's clients or brokers, `nodes`, `data-dir` or `broker`. A broker is `ringlog`, the path
    /// of another build, or the HOST:PORT of a running broker of any kind, and `NAME@` in front
    /// names it. With several brokers, `command-config` has a file for each. You can repeat this
    /// option
    #[arg(long, value_name = "KEY=A,B", value_parser = parse_pair)]
    vary: Vec<(String, String)>,
    /// Give such a key the same value in all configurations. You can repeat this option, and give
    /// the options of `run` without it
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_pair)]
    with: Vec<(String, String)>,
    /// How many nodes to start for each run [default: 3 if a key is about replication or if `acks`
    /// is varied, otherwise 1, and at least the workload's replication factor]
    #[arg(long, value_name = "COUNT")]
    nodes: Option<String>,
    /// Run at these rates, such as 10k,50k. 0 is full load [default: the workload's]
    #[arg(long, value_delimiter = ',', value_name = "RATES")]
    rate: Vec<String>,
    #[command(flatten)]
    search: SearchOptions,
    /// Run at full load, and then at these percentages of the slowest configuration's highest rate
    /// [default: 50 with --p99-goal]
    #[arg(long, value_delimiter = ',', value_name = "LIST", conflicts_with = "rate")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=1000))]
    percent: Vec<u16>,
    /// How long each run measures, such as 10s or 5m [default: as for `run`]
    #[arg(long, value_name = "TIME")]
    duration: Option<String>,
    /// Exit with code 4 if a configuration is worse than the first in any figure, and with code 3
    /// if the rounds do not allow a verdict on the rate or the p99
    #[arg(long)]
    fail_if_worse: bool,
    /// How often each configuration runs. A verdict takes at least 5 rounds [default: 5, and then
    /// more until the rate or the p99 has a verdict]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: Option<u16>,
    /// Add no round to the first 5 of a workload at one rate after this time. If a main figure
    /// still has no verdict, the exit code is 3 [default: 6 times as long as the first 5 rounds]
    #[arg(long, value_name = "TIME", value_parser = parse_seconds, conflicts_with = "rounds")]
    decide_within: Option<f64>,
    /// Load each running broker for at least this long before a workload's first round, and then
    /// until it has stopped getting faster. A JVM needs that
    #[arg(long, default_value_t = 0.0, value_name = "TIME", value_parser = parse_seconds)]
    prewarm: f64,
    /// The CPUs of the nodes that are started [default: those that the load does not use]
    #[arg(long, value_name = "LIST", value_parser = parse_cpus)]
    broker_cpus: Option<CpuList>,
    /// The CPUs of the load [default: a quarter of the cores, or all if no broker is local]
    #[arg(long, value_name = "LIST", value_parser = parse_cpus)]
    load_cpus: Option<CpuList>,
    /// The nodes keep their data in a new folder below this one, which is deleted after each run.
    /// For several disks, give a directory on each, with commas between them
    #[arg(long, default_value = ".", value_delimiter = ',', value_name = "DIR")]
    data_dir: Vec<PathBuf>,
    /// A new folder for the page and the logs [default: ringlog-compare-1, -2 and so on]
    #[arg(long, value_name = "DIR")]
    output: Option<PathBuf>,
    /// Add the runs to the page that an earlier comparison has written to --output
    #[arg(long, requires = "output", conflicts_with = "log")]
    extend: bool,
    /// Run nothing, and compare files of --hdr-log. Files with the same label are rounds of one
    /// configuration. If they overlap in time, they are added up as the machines of one round
    #[arg(long, value_name = "LABEL=FILE", value_parser = parse_pair, num_args = 1..)]
    #[arg(conflicts_with_all = ["workloads", "vary", "with", "nodes", "rate", "percent"])]
    #[arg(conflicts_with_all = ["duration", "rounds", "prewarm", "broker_cpus", "load_cpus"])]
    #[arg(conflicts_with_all = ["p99_goal", "decide_within"])]
    log: Vec<(String, String)>,
}

impl CompareArguments {
    fn has_search(&self) -> bool {
        self.search.p99_goal.is_some()
    }

    /// The rounds that each case gets in any event.
    fn first_rounds(&self) -> usize {
        self.rounds.map_or(ROUNDS_MIN, usize::from)
    }

    /// The value of `--percent`.
    fn percentages(&self) -> &[u16] {
        if self.percent.is_empty() && self.has_search() { &[50] } else { &self.percent }
    }
}

/// Makes a comparison.
///
/// # Errors
/// The options are wrong, or the results cannot be written. Failed runs are in the summary.
pub fn run(arguments: &CompareArguments) -> Result<RunSummary, Error> {
    interrupt::watch()?;
    if let Some((key, _)) = arguments.vary.iter().find(|(_, values)| !values.contains(',')) {
        return Err(Error::Usage(format!("--vary {key}: give two or more values, or use --with")));
    }
    let is_pair = |name: &&String| name.contains('=') && !Path::new(name).exists();
    if let Some(pair) = arguments.workloads.iter().find(is_pair) {
        let option = if pair.contains(',') { "--vary" } else { "--with" };
        return Err(Error::Usage(format!("{pair} is no workload. Did you mean {option} {pair}?")));
    }
    let has_two_sides = !arguments.log.is_empty()
        || arguments.extend
        || arguments.vary.iter().any(|(key, _)| key != "rate");
    if arguments.fail_if_worse && (arguments.first_rounds() < ROUNDS_MIN || !has_two_sides) {
        let text = format!("--fail-if-worse needs --vary and at least {ROUNDS_MIN} rounds");
        return Err(Error::Usage(text));
    }
    let (mut results, configurations) = if arguments.log.is_empty() {
        (ComparisonResults::default(), plan::configurations(arguments)?)
    } else {
        (read_logs(&arguments.log)?, Vec::new())
    };
    let folder = match &arguments.output {
        Some(folder) if arguments.extend => {
            results = ComparisonResults::read(folder)?;
            if let Some(goal_ms) = arguments.search.p99_goal
                && results.searches.iter().any(|row| row.search.goal_ms != goal_ms)
            {
                return Err(Error::Usage("--extend: the page has another --p99-goal".into()));
            }
            folder.clone()
        }
        chosen => create_folder(chosen.as_deref())?,
    };
    Comparison::new(arguments, &configurations, folder, results).finish()
}

/// Makes the page in `folder` again from its `results.json`.
///
/// # Errors
/// The results cannot be read, or the page cannot be written.
pub fn redraw(folder: &Path) -> Result<RunSummary, Error> {
    let path = page::write(&ComparisonResults::read(folder)?, folder)?;
    Ok(RunSummary { text: format!("The page is {}", path.display()), status: RunStatus::Success })
}

/// Turns the options of `run` among the `words` of a comparison into `--with`. So `--partitions 8`
/// becomes `--with=partitions=8`.
pub fn with_run_options(words: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let own = CompareArguments::augment_args(clap::Command::new("compare"));
    let is_own = |name: &str| own.get_arguments().any(|it| it.get_long() == Some(name));
    let mut words = words.into_iter();
    let mut translated = Vec::new();
    while let Some(word) = words.next() {
        let option = word.to_str().and_then(|it| it.strip_prefix("--")).unwrap_or_default();
        let (name, value) = option.split_once('=').map_or((option, None), |it| (it.0, Some(it.1)));
        let Some(of_run) = workload::argument_named(name).filter(|_| !is_own(name)) else {
            translated.push(word);
            continue;
        };
        let is_switch = of_run.is_require_equals_set() || !of_run.get_action().takes_values();
        let mut pair = OsString::from(format!("--with={name}="));
        pair.push(match value {
            Some(value) => value.into(),
            None if is_switch => "true".into(),
            None => words.next().unwrap_or_default(),
        });
        translated.push(pair);
    }
    translated
}

/// Creates the folder for a page: the `chosen` one, or one with the next free default name.
///
/// # Errors
/// The folder is not empty, or cannot be created.
pub fn create_folder(chosen: Option<&Path>) -> Result<PathBuf, Error> {
    let mut defaults =
        (1..u32::MAX).map(|number| PathBuf::from(format!("ringlog-compare-{number}")));
    let folder = chosen.map(Path::to_owned).or_else(|| defaults.find(|it| !it.exists()));
    let folder = folder.unwrap_or_default();
    if folder.read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(Error::Usage(format!("--output {} is not empty", folder.display())));
    }
    let failed = |error| Error::io(format!("create {}", folder.display()), error);
    std::fs::create_dir_all(&folder).map_err(failed)?;
    Ok(folder)
}

fn read_logs(files: &[(String, String)]) -> Result<ComparisonResults, Error> {
    let mut rounds: Vec<(&str, Vec<LoggedHistograms>)> = Vec::new();
    for (label, path) in files {
        let log = hdr_log::read(Path::new(path))?;
        let overlaps = |other: &LoggedHistograms| {
            let shorter = log.report.counts.seconds.min(other.report.counts.seconds);
            (log.report.began - other.report.began).abs() < shorter / 2.0
        };
        match rounds.iter_mut().find(|round| round.0 == label && round.1.iter().any(overlaps)) {
            Some((_, logs)) if logs.iter().any(|it| it.report.began == log.report.began) => {
                return Err(Error::Usage(format!("--log: {label} has the run of {path} twice")));
            }
            Some((_, logs)) => logs.push(log),
            None => rounds.push((label, vec![log])),
        }
    }
    let mut results = ComparisonResults::default();
    for (label, logs) in rounds {
        let rate = logs.iter().map(|log| log.report.rate).sum();
        let workloads: BTreeSet<&str> = logs.iter().map(|it| &*it.report.workload).collect();
        let writers = || logs.iter().map(|log| &log.report).filter(|it| it.has_producers);
        if rate > 0 && writers().any(|report| report.rate == 0) {
            let text = format!("--log: {label} mixes full load and a fixed rate in one round");
            return Err(Error::Usage(text));
        }
        results
            .row(&Vec::from_iter(workloads).join(" + "), rate, label)
            .add(BenchmarkRound::merge(&logs));
    }
    Ok(results)
}

/// A comparison in progress.
struct Comparison<'a> {
    arguments: &'a CompareArguments,
    configurations: &'a [Configuration],
    folder: PathBuf,
    results: ComparisonResults,
}

impl<'a> Comparison<'a> {
    fn new(
        arguments: &'a CompareArguments,
        configurations: &'a [Configuration],
        folder: PathBuf,
        results: ComparisonResults,
    ) -> Self {
        Comparison { arguments, configurations, folder, results }
    }

    /// Makes all runs, and writes the page.
    fn finish(&mut self) -> Result<RunSummary, Error> {
        self.results.commands.push(page::command());
        for workload in &self.arguments.workloads {
            self.measure_workload(workload)?;
        }
        let path = self.write_page()?;
        let details = page::text(&self.results);
        let overview = verdicts::text(&self.results);
        let highest = highest_rates::overview(&self.results);
        let text = format!("{details}\n{overview}{highest}The page is {}", path.display());
        Ok(RunSummary { text, status: self.status() })
    }

    fn status(&self) -> RunStatus {
        let results = &self.results;
        let searches: Vec<ComparisonVerdict> =
            results.searches.iter().map(|row| highest_rates::verdict(results, row)).collect();
        let is_worse = results.rows().any(|(case, row)| metrics::is_worse(case, row))
            || searches.contains(&ComparisonVerdict::Worse);
        // A search takes the place of the verdict on full load.
        let mut cases =
            results.cases.iter().filter(|it| it.rate > 0 || results.searches.is_empty());
        let is_judged = cases.all(metrics::is_judged)
            && !searches.contains(&ComparisonVerdict::Withheld)
            && !searches.contains(&ComparisonVerdict::Undecided)
            && !interrupt::was_asked();
        let lacks_rate = results.searches.iter().any(|row| row.search.rate().is_none())
            || self.arguments.has_search() && results.searches.is_empty();
        // Whoever gives `--rounds` or `--log` has asked for figures, and not for a verdict.
        let has_two_sides = results.cases.iter().any(|case| case.rows.len() > 1);
        let owes_verdict = self.arguments.fail_if_worse
            || has_two_sides && self.arguments.rounds.is_none() && self.arguments.log.is_empty();
        if results.has_failures() {
            RunStatus::Failed
        } else if self.arguments.fail_if_worse && is_worse {
            RunStatus::Worse
        } else if owes_verdict && !is_judged || lacks_rate {
            RunStatus::Missed
        } else {
            RunStatus::Success
        }
    }

    fn configurations_of(&self, workload: &str) -> Vec<&'a Configuration> {
        self.configurations.iter().filter(|it| it.workload == workload).collect()
    }

    fn write_page(&mut self) -> Result<PathBuf, Error> {
        self.results.heading = page::heading(&plan::dimensions(self.arguments), &self.results);
        page::write(&self.results, &self.folder)
    }

    fn measure_workload(&mut self, workload: &str) -> Result<(), Error> {
        for (position, rate) in plan::rates(self.arguments).into_iter().enumerate() {
            self.measure_case(workload, rate, position == 0)?;
        }
        if self.arguments.has_search() && !interrupt::was_asked() {
            self.search(workload)?;
        }
        let Some(slowest) = self.results.slowest_rate(workload) else { return Ok(()) };
        self.arguments.percentages().iter().try_for_each(|percent| {
            let rate = format!("{:.2e}", (slowest * f64::from(*percent) / 100.0).max(1.0));
            self.measure_case(workload, Some(&rate), false)
        })
    }

    /// Searches for the highest rate of each configuration that has passed its full load. The
    /// configurations take turns after each run.
    fn search(&mut self, workload: &str) -> Result<(), Error> {
        let mut running = VecDeque::new();
        for configuration in self.configurations_of(workload) {
            let options =
                RunOptions { search: self.arguments.search, ..configuration.options(None)? };
            if let Some(rate) = self.results.row(workload, 0, &configuration.label).sustained_rate()
            {
                let search = RateSearch::new(&options, rate);
                if running.is_empty() {
                    say!("{workload}, search: {}", search.disk_space());
                }
                running.push_back((configuration, options, search));
            }
        }
        while let Some((configuration, options, mut search)) = running.pop_front() {
            let label = configuration.label.clone();
            let name = format!("{workload}, search for {label}");
            let goes_on = search.advance(Some(&name), &options, |mut options| {
                let mut nodes = configuration.start(&mut options)?;
                let report = crate::run::run(&options);
                nodes.as_mut().map_or(Ok(()), |nodes| nodes.check_running()).and(report)
            });
            let workload = workload.to_owned();
            self.results.set_search(SearchRow { workload, label, search: search.clone() });
            self.write_page()?;
            if goes_on {
                running.push_back((configuration, options, search));
            }
        }
        Ok(())
    }

    /// Runs all rounds of one workload at one rate.
    fn measure_case(
        &mut self,
        workload: &str,
        rate: Option<&str>,
        is_first: bool,
    ) -> Result<(), Error> {
        let mut order = self.configurations_of(workload);
        let Some(first) = order.first().filter(|_| !interrupt::was_asked()) else { return Ok(()) };
        let options = first.options(rate)?;
        let case = (workload, options.producing.rate);
        let title = results::title(case.0, case.1);
        if let Some(space) = options.disk_space() {
            say!("{title}: {space}");
        }
        // A warm-up happens only once, so it must not count as the time of a round.
        for configuration in order.iter().filter(|_| is_first) {
            self.prewarm(configuration, rate)?;
        }
        let began = Instant::now();
        let first_rounds = self.arguments.first_rounds();
        for round in 1..=first_rounds {
            let name = format!("{title}, round {round} of {first_rounds}");
            self.measure_round(&mut order, rate, &name)?;
        }
        self.warn_of_rising_rates(&order, case);
        self.repeat_disturbed(&order, rate, &title)?;

        let default_limit = began.elapsed() * TIME_FACTOR_MAX;
        let limit = self.arguments.decide_within.map_or(default_limit, Duration::from_secs_f64);
        let mut rounds = first_rounds;
        while self.needs_more_rounds(case) {
            let Some(left) = limit.checked_sub(began.elapsed()) else {
                self.give_up(&order, case);
                break;
            };
            rounds += 1;
            let left = humantime::format_duration(Duration::from_secs(left.as_secs()));
            let name =
                format!("{title}, further round {rounds} for a verdict (at most {left} left)");
            self.measure_round(&mut order, rate, &name)?;
            self.repeat_disturbed(&order, rate, &title)?;
        }
        Ok(())
    }

    /// Whether the case of this workload and rate gets another round, if there is time.
    fn needs_more_rounds(&self, (workload, rate): (&str, u64)) -> bool {
        // A search takes the place of the verdict on full load.
        let is_judged = rate > 0 || !self.arguments.has_search();
        let mut cases = self.results.cases.iter();
        let case = cases.find(|case| case.workload == workload && case.rate == rate);
        self.arguments.rounds.is_none()
            && is_judged
            && !interrupt::was_asked()
            && case.is_some_and(metrics::is_undecided)
    }

    fn give_up(&mut self, order: &[&Configuration], (workload, rate): (&str, u64)) {
        for configuration in order {
            let row = self.results.row(workload, rate, &configuration.label);
            row.warnings.insert(OUT_OF_TIME.into());
        }
    }

    fn warn_of_rising_rates(&mut self, order: &[&Configuration], (workload, rate): (&str, u64)) {
        for configuration in order.iter().filter(|configuration| configuration.stays_up()) {
            let row = self.results.row(workload, rate, &configuration.label);
            if prewarm::kept_rising(&Vec::from_iter(row.rounds.iter().map(BenchmarkRound::rate))) {
                row.warnings.insert("The rate rose in each round. Try a longer --prewarm.".into());
            }
        }
    }

    /// Warms a running broker up, if that was asked for.
    fn prewarm(&mut self, configuration: &Configuration, rate: Option<&str>) -> Result<(), Error> {
        let mut options = configuration.options(rate)?;
        // The rows get their order here.
        let Configuration { workload, label, .. } = configuration;
        let row = self.results.row(workload, options.producing.rate, label);
        if !configuration.stays_up() || self.arguments.prewarm == 0.0 || interrupt::was_asked() {
            return Ok(());
        }
        configuration.start(&mut options)?;
        match prewarm::warm_up(&options, self.arguments.prewarm) {
            Ok(true) => {}
            Ok(false) => {
                row.warnings.insert("The broker was still getting faster after --prewarm.".into());
            }
            Err(_) if interrupt::was_asked() => {}
            Err(error) => row.failure = Some(error.to_string()),
        }
        Ok(())
    }

    /// Runs each configuration once.
    fn measure_round(
        &mut self,
        order: &mut [&Configuration],
        rate: Option<&str>,
        name: &str,
    ) -> Result<(), Error> {
        for configuration in order.iter().take_while(|_| !interrupt::was_asked()) {
            self.add_run(configuration, rate, name, ResultRow::add)?;
        }
        // This way, a machine that gets slower or faster affects all configurations alike.
        order.reverse();
        Ok(())
    }

    fn repeat_disturbed(
        &mut self,
        order: &[&Configuration],
        rate: Option<&str>,
        title: &str,
    ) -> Result<(), Error> {
        let name = format!("{title}, repeat of a disturbed run");
        for configuration @ Configuration { workload, label, .. } in order {
            let messages_per_second = configuration.options(rate)?.producing.rate;
            while !interrupt::was_asked()
                && repeats::is_due(self.results.row(workload, messages_per_second, label))
            {
                self.add_run(configuration, rate, &name, repeats::add)?;
            }
        }
        Ok(())
    }

    /// Runs a configuration unless it has failed, and has `add` put the round into its row.
    fn add_run(
        &mut self,
        configuration: &Configuration,
        rate: Option<&str>,
        name: &str,
        add: fn(&mut ResultRow, BenchmarkRound),
    ) -> Result<(), Error> {
        let Configuration { workload, label, .. } = configuration;
        let options = configuration.options(rate)?;
        let rate = options.producing.rate;
        if self.results.row(workload, rate, label).failure.is_some() {
            return Ok(());
        }
        say!("{name}: {label}");
        let measured = self.measure(configuration, options);
        let row = self.results.row(workload, rate, label);
        // With `--extend`, a case that an earlier comparison has given up gets new time.
        row.warnings.remove(OUT_OF_TIME);
        row.warnings.extend(configuration.warnings.clone());
        match measured {
            Ok(round) => add(row, round),
            Err(_) if interrupt::was_asked() => {}
            Err(error) => row.failure = Some(error.to_string()),
        }
        if let Some(failure) = &row.failure {
            say!("  failed: {failure}");
        }
        self.write_page().map(drop)
    }

    fn measure(
        &mut self,
        configuration: &Configuration,
        mut options: RunOptions,
    ) -> Result<BenchmarkRound, Error> {
        self.results.runs += 1;
        let name = format!("{:03}-{}", self.results.runs, configuration.label);
        let name = name.replace(|it: char| !it.is_ascii_alphanumeric(), "-");
        let mut nodes = configuration.start(&mut options)?;
        let path = self.folder.join(format!("{name:.100}.hlog"));
        let report = crate::run::run(&RunOptions { hdr_log: Some(path.clone()), ..options });
        let exit = nodes.as_mut().and_then(|nodes| nodes.check_running().err());
        let RunReport { work, are_consumers_behind, are_disks_behind, .. } = report?;
        let p99 = work.latency.map_or("unknown".into(), |latency| time(latency.p99_us));
        let doubt = match (are_consumers_behind, are_disks_behind) {
            (true, _) => ", but the consumers fell behind",
            (false, true) => ", but unwritten data piled up",
            (false, false) => "",
        };
        say!("  {} msg/s, p99 {p99}{doubt}", grouped(work.messages_per_second as u64));
        let mut round = BenchmarkRound::merge(&[hdr_log::read(&path)?]);
        if let Some(nodes) = &nodes {
            nodes.complete(&mut round.settings);
            round.reports[0].warnings.extend(nodes.differences());
        }
        Ok(BenchmarkRound {
            failure: exit.map(|error| error.to_string()).or(round.failure),
            ..round
        })
    }
}
