//! What a comparison has measured. A *case* is one workload at one rate. It has a *row* for each
//! configuration, and each row has its *rounds*.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use hdrhistogram::Histogram;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::spread::MetricSamples;
use crate::error::Error;
use crate::measure::conditions::SecondConditions;
use crate::measure::hdr_log::{self, LoggedHistograms};
use crate::measure::meter::histogram;
use crate::measure::settings::{OR, ReportedSettings, any_of};
use crate::report::{RunReport, grouped};
use crate::search::{RateSearch, SearchState};

/// The file beside the page that has all results, for `--extend` and for `ringlog-loadgen page`.
pub const FILE: &str = "results.json";

/// One second of a round.
#[derive(Clone, Copy, Deserialize, Serialize)]
pub struct TimelinePoint {
    pub messages: u64,
    pub p99_ms: f64,
    #[serde(flatten)]
    pub conditions: SecondConditions,
}

/// One run of one configuration, on all load machines together.
#[derive(Default, Deserialize, Serialize)]
pub struct BenchmarkRound {
    /// The report of each load machine. There is at least one.
    pub reports: Vec<RunReport>,
    /// What the run really had.
    pub settings: ReportedSettings,
    /// The mean number of messages that waited for an answer.
    pub in_flight: f64,
    /// All samples of each kind of latency, by its tag.
    #[serde(serialize_with = "write_latencies", deserialize_with = "read_latencies")]
    pub latencies: TaggedLatencies,
    /// The complete seconds of the producers, or of the consumers if there are no producers.
    pub timeline: Vec<TimelinePoint>,
    pub failure: Option<String>,
}

type TaggedLatencies = BTreeMap<String, Histogram<u64>>;

fn write_latencies<S: Serializer>(all: &TaggedLatencies, to: S) -> Result<S::Ok, S::Error> {
    to.collect_map(all.iter().map(|(tag, latencies)| (tag, hdr_log::encode(latencies))))
}

fn read_latencies<'a, D: Deserializer<'a>>(from: D) -> Result<TaggedLatencies, D::Error> {
    let encoded = BTreeMap::<String, String>::deserialize(from)?.into_iter();
    let decoded = encoded.map(|(tag, text)| Some((tag, hdr_log::decode(&text)?)));
    decoded.collect::<Option<_>>().ok_or_else(|| de::Error::custom("a histogram is damaged"))
}

impl BenchmarkRound {
    /// Adds up the logs of machines that ran at the same time.
    pub fn merge(logs: &[LoggedHistograms]) -> BenchmarkRound {
        let reports: Vec<RunReport> = logs.iter().map(|log| log.report.clone()).collect();
        let failure = reports.iter().find_map(RunReport::failure);
        let began = reports.iter().map(|report| report.began).fold(f64::MAX, f64::min);
        let mut settings = ReportedSettings::merge(reports.iter().map(|report| &report.settings));
        settings.set("load machines", reports.len());
        let mut round = BenchmarkRound { reports, settings, failure, ..BenchmarkRound::default() };
        let mut seconds = BTreeMap::new();
        for LoggedHistograms { report, intervals, conditions } in logs {
            for interval in intervals {
                let add = |to: &mut Histogram<u64>| to.add(&interval.latencies).expect("it grows");
                add(round.latencies.entry(interval.tag.clone()).or_insert_with(histogram));
                if interval.tag == round.tag()
                    && interval.second < report.work.duration.round() as u64
                {
                    let second = interval.second + (report.began - began).round() as u64;
                    let empty = || (histogram(), SecondConditions::default());
                    let (latencies, sum) = seconds.entry(second).or_insert_with(empty);
                    add(latencies);
                    sum.add(conditions.get(interval.second as usize).copied().unwrap_or_default());
                }
            }
        }
        // This is Little's law.
        let mean_seconds = round.latencies.get(round.tag()).map_or(0.0, Histogram::mean) / 1e9;
        round.in_flight = round.rate() * mean_seconds;
        let point = |(latencies, conditions): (Histogram<u64>, _)| TimelinePoint {
            messages: latencies.len(),
            p99_ms: milliseconds(&latencies, 0.99),
            conditions,
        };
        BenchmarkRound { timeline: seconds.into_values().map(point).collect(), ..round }
    }

    /// Whether Ctrl-C has cut the round short.
    pub fn is_interrupted(&self) -> bool {
        self.reports.iter().any(|report| report.stopped)
    }

    fn warns_of(&self, warning: &String) -> bool {
        self.reports.iter().any(|report| report.warnings.contains(warning))
    }

    /// The tag of the round's main latency.
    pub fn tag(&self) -> &'static str {
        if self.reports.iter().any(|it| it.has_producers) { "produce" } else { "fetch" }
    }

    /// Adds up a figure of the machines that produce, or of all if none does.
    pub fn sum(&self, metric: fn(&RunReport) -> f64) -> f64 {
        let counts = |report: &&RunReport| report.has_producers || self.tag() == "fetch";
        self.reports.iter().filter(counts).map(metric).sum()
    }

    /// The messages per second.
    pub fn rate(&self) -> f64 {
        self.sum(|report| report.work.messages_per_second)
    }

    /// The messages per second that the consumers and the disks could have followed.
    pub fn sustained_rate(&self) -> f64 {
        self.sum(RunReport::sustained_rate)
    }

    /// The topics and clients of each load machine, in words.
    fn setup(&self) -> String {
        let mut setups: Vec<&str> = self.reports.iter().map(|it| it.setup.as_str()).collect();
        setups.sort_unstable();
        setups.join(" + ")
    }

    /// A count of the brokers divided by its seconds. All generators that can see it see the same.
    pub fn per_second(&self, count: fn(&RunReport) -> Option<f64>) -> Option<f64> {
        self.reports.iter().find_map(|report| Some(count(report)? / report.counts.seconds))
    }

    /// A percentile of the latency with this tag, in milliseconds.
    pub fn percentile(&self, tag: &str, quantile: f64) -> Option<f64> {
        self.latencies.get(tag).filter(|it| !it.is_empty()).map(|it| milliseconds(it, quantile))
    }
}

/// A percentile of a histogram, in milliseconds with three decimals.
fn milliseconds(latencies: &Histogram<u64>, quantile: f64) -> f64 {
    latencies.value_at_quantile(quantile).div_ceil(1000) as f64 / 1e3
}

/// The rounds of one configuration in one case.
#[derive(Default, Deserialize, Serialize)]
pub struct ResultRow {
    pub label: String,
    pub rounds: Vec<BenchmarkRound>,
    /// The settings of all successful rounds.
    #[serde(skip)]
    pub settings: ReportedSettings,
    pub warnings: BTreeSet<String>,
    pub failure: Option<String>,
    /// How many disturbed rounds were replaced.
    #[serde(default)]
    pub replaced: usize,
}

impl ResultRow {
    /// Adds a round. One that Ctrl-C has cut short counts only if there is no other.
    pub fn add(&mut self, round: BenchmarkRound) {
        if !self.rounds.is_empty() && round.is_interrupted() {
            return;
        }
        if self.rounds.last().is_some_and(BenchmarkRound::is_interrupted) {
            self.remove(self.rounds.len() - 1);
        }
        self.warnings.extend(round.reports.iter().flat_map(|report| report.warnings.clone()));
        let first = &round.reports[0];
        if round
            .reports
            .iter()
            .any(|it| (it.began - first.began).abs() > first.counts.seconds / 10.0)
        {
            self.warnings.insert("The load machines did not start together.".into());
        }
        let differs =
            |it: &BenchmarkRound| it.setup() != round.setup() || it.settings != round.settings;
        if round.failure.is_none() && self.rounds.iter().any(differs) {
            self.warnings
                .insert("The rounds of one configuration differ in their settings.".into());
        }
        self.failure = self.failure.take().or(round.failure.clone());
        self.rounds.push(round);
        self.merge_settings();
    }

    /// Takes a round away, with the warnings that no other round has.
    pub fn remove(&mut self, position: usize) -> BenchmarkRound {
        let removed = self.rounds.remove(position);
        let kept = &self.rounds;
        self.warnings.retain(|it| !removed.warns_of(it) || kept.iter().any(|own| own.warns_of(it)));
        self.merge_settings();
        removed
    }

    fn merge_settings(&mut self) {
        let successful = self.rounds.iter().filter(|round| round.failure.is_none());
        self.settings = ReportedSettings::merge(successful.map(|round| &round.settings));
    }

    /// All values that a setting had.
    pub fn setting(&self, name: &str) -> Option<&str> {
        self.settings.get(name)
    }

    /// Whether a setting had this value in any run.
    pub fn ever_had(&self, name: &str, value: &str) -> bool {
        self.setting(name).is_some_and(|values| values.split(OR).any(|it| it == value))
    }

    /// The topics and clients of all rounds, in words.
    pub fn setup(&self) -> String {
        any_of(self.rounds.iter().map(BenchmarkRound::setup))
    }

    /// The median of the rounds' sustained rates, unless one has failed.
    pub fn sustained_rate(&self) -> Option<f64> {
        let spread = self.spread(|round| Some(round.sustained_rate()))?;
        self.failure.is_none().then(|| spread.median())
    }

    /// The samples of all rounds together, for each tag that has any.
    pub fn latencies(&self) -> BTreeMap<&str, Histogram<u64>> {
        let mut merged = BTreeMap::new();
        let all = self.rounds.iter().flat_map(|round| &round.latencies);
        for (tag, latencies) in all.filter(|(_, latencies)| !latencies.is_empty()) {
            merged.entry(tag.as_str()).or_insert_with(histogram).add(latencies).expect("it grows");
        }
        merged
    }

    /// The values of a figure in the rounds that have it.
    pub fn spread(&self, metric: impl Fn(&BenchmarkRound) -> Option<f64>) -> Option<MetricSamples> {
        MetricSamples::of(self.rounds.iter().filter_map(metric))
    }
}

/// One workload at one rate. The other rows are compared with the first.
#[derive(Deserialize, Serialize)]
pub struct BenchmarkCase {
    pub workload: String,
    /// The messages per second, or 0 for full load.
    pub rate: u64,
    pub rows: Vec<ResultRow>,
}

/// The name of a case.
pub fn title(workload: &str, rate: u64) -> String {
    match rate {
        0 => format!("{workload} at full load"),
        rate => format!("{workload} at {}/s", grouped(rate)),
    }
}

/// The search for the highest rate of one configuration in one workload.
#[derive(Deserialize, Serialize)]
pub struct SearchRow {
    pub workload: String,
    pub label: String,
    pub search: RateSearch,
}

/// The p99 of one configuration in milliseconds, by the messages per second.
#[derive(Serialize)]
pub struct LatencyCurve<'a> {
    pub label: &'a str,
    /// In ascending order of the rates.
    pub points: Vec<(u64, f64)>,
}

/// All cases, in the order in which they were measured.
#[derive(Default, Deserialize, Serialize)]
pub struct ComparisonResults {
    /// The title of the page.
    pub heading: String,
    pub cases: Vec<BenchmarkCase>,
    #[serde(default)]
    pub searches: Vec<SearchRow>,
    /// The commands that have added results.
    pub commands: Vec<String>,
    /// How many runs were begun, including those that failed.
    pub runs: usize,
}

impl ComparisonResults {
    /// Reads what an earlier comparison has left in `folder`.
    ///
    /// # Errors
    /// The file cannot be read, or this version has not written it.
    pub fn read(folder: &Path) -> Result<ComparisonResults, Error> {
        let path = folder.join(FILE);
        let failed = |error| Error::io(format!("read {}", path.display()), error);
        let text = std::fs::File::open(&path).and_then(ringlog_wire::text::read);
        let parsed = text.and_then(|text| Ok(serde_json::from_str(&text)?));
        let mut results: ComparisonResults = parsed.map_err(failed)?;
        let lacks_report = |row: &ResultRow| row.rounds.iter().any(|it| it.reports.is_empty());
        if results.cases.iter().any(|it| it.rows.is_empty() || it.rows.iter().any(lacks_report)) {
            return Err(failed(std::io::Error::other("a case has no rows, or a round no report")));
        }
        for case in &mut results.cases {
            case.rows.iter_mut().for_each(ResultRow::merge_settings);
        }
        Ok(results)
    }

    /// The p99 at each rate that the configurations have run in a workload, or nothing if that is
    /// only one rate. A rate that cannot last is left out, because its p99 would flatter.
    pub fn p99_curves(&self, workload: &str) -> Vec<LatencyCurve<'_>> {
        let curves =
            Vec::from_iter(self.labels().into_iter().map(|label| self.p99_curve(workload, label)));
        let rates = curves.iter().flat_map(|curve| &curve.points).map(|(rate, _)| rate);
        if BTreeSet::from_iter(rates).len() > 1 { curves } else { Vec::new() }
    }

    fn p99_curve<'a>(&self, workload: &str, label: &'a str) -> LatencyCurve<'a> {
        let mut points = BTreeMap::new();
        for row in self.searches.iter().filter(|row| row.workload == workload && row.label == label)
        {
            points.extend(row.search.curve());
        }
        for (case, row) in self.rows().filter(|(case, _)| case.workload == workload) {
            let mut reports = row.rounds.iter().flat_map(|round| &round.reports);
            if case.rate == 0 || row.label != label || reports.any(|it| it.are_disks_behind) {
                continue;
            }
            // As in a search, the consumers count if there are any.
            let p99 = row.spread(|round| round.percentile("end-to-end", 0.99));
            let p99 = p99.or_else(|| row.spread(|round| round.percentile(round.tag(), 0.99)));
            points.extend(p99.map(|p99| (case.rate, p99.median())));
        }
        LatencyCurve { label, points: points.into_iter().collect() }
    }

    /// The goal of the searches in a workload, in milliseconds.
    pub fn p99_goal(&self, workload: &str) -> Option<f64> {
        self.searches.iter().find(|row| row.workload == workload).map(|row| row.search.goal_ms)
    }

    /// Adds a search, or replaces its earlier state.
    pub fn set_search(&mut self, new: SearchRow) {
        let is_same = |it: &&mut SearchRow| it.workload == new.workload && it.label == new.label;
        match self.searches.iter_mut().find(is_same) {
            Some(old) => *old = new,
            None => self.searches.push(new),
        }
    }

    /// The runs at full load that came before a search.
    pub fn full_load_of(&self, search: &SearchRow) -> Option<&ResultRow> {
        let case = self.cases.iter().find(|it| it.workload == search.workload && it.rate == 0)?;
        case.rows.iter().find(|row| row.label == search.label)
    }

    /// The name of each workload, in the order of their first runs.
    pub fn workloads(&self) -> Vec<&str> {
        let mut seen = BTreeSet::new();
        self.cases.iter().map(|case| &*case.workload).filter(|it| seen.insert(*it)).collect()
    }

    /// The cases that a picture of a workload shows: those at equal rates, if it has any.
    pub fn pictured_cases(&self) -> impl Iterator<Item = &BenchmarkCase> {
        let has_rate = |name: &str| self.cases.iter().any(|it| it.workload == name && it.rate > 0);
        self.cases.iter().filter(move |case| case.rate > 0 || !has_rate(&case.workload))
    }

    /// Finds or adds a row.
    pub fn row(&mut self, workload: &str, rate: u64, label: &str) -> &mut ResultRow {
        let new = BenchmarkCase { workload: workload.into(), rate, rows: Vec::new() };
        let case =
            find_or_push(&mut self.cases, |it| it.workload == workload && it.rate == rate, new);
        let new = ResultRow { label: label.into(), ..ResultRow::default() };
        find_or_push(&mut case.rows, |row| row.label == label, new)
    }

    /// All rows with their cases.
    pub fn rows(&self) -> impl Iterator<Item = (&BenchmarkCase, &ResultRow)> {
        self.cases.iter().flat_map(|case| case.rows.iter().map(move |row| (case, row)))
    }

    /// The label of each configuration, in the order of their first runs.
    pub fn labels(&self) -> Vec<&str> {
        let mut seen = BTreeSet::new();
        self.rows().map(|(_, row)| row.label.as_str()).filter(|label| seen.insert(*label)).collect()
    }

    /// Whether any run has failed.
    pub fn has_failures(&self) -> bool {
        self.rows().any(|(_, row)| row.failure.is_some())
            || self.searches.iter().any(|it| matches!(it.search.state(), SearchState::Failed(_)))
    }

    /// The lowest rate that a search reached in this workload. Without one, it is the lowest rate
    /// that a configuration has sustained at full load.
    pub fn slowest_rate(&self, workload: &str) -> Option<f64> {
        let searches = self.searches.iter().filter(|row| row.workload == workload);
        if let Some(rate) = searches.filter_map(|row| row.search.candidate()).min() {
            return Some(rate as f64);
        }
        let rows = self.rows().filter(|(case, _)| case.workload == workload && case.rate == 0);
        rows.filter_map(|(_, row)| row.sustained_rate()).reduce(f64::min)
    }
}

fn find_or_push<T>(list: &mut Vec<T>, is_it: impl Fn(&T) -> bool, new: T) -> &mut T {
    let position = list.iter().position(is_it).unwrap_or(list.len());
    if position == list.len() {
        list.push(new);
    }
    &mut list[position]
}
