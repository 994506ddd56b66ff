//! Merges the seconds that the workers have measured.
//!
//! Histograms are merged, and percentiles are taken afterwards. An average of the workers'
//! percentiles would hide a stall that only one worker saw.
//!
//! Invariant: a second is passed on as soon as every worker has closed it or has ended, so the
//! collector holds only the few seconds by which the workers differ.

use std::collections::BTreeMap;

use super::conditions::SecondConditions;
use super::hdr_log::HdrLog;
use super::live::LiveDisplay;
use super::meter::{IntervalStats, TrafficMeter, nanos};
use crate::options::RunOptions;

/// A run of a search has this many windows of `--duration`. One window of 40 s would end just after
/// Linux has begun to write its page cache back, and before most of a broker's periodic work.
pub const WINDOWS_PER_RUN: f64 = 3.0;
/// A run that misses its goal still measures for this part of its time, to show by how much.
const SHORTEST_RUN: f64 = 0.1;

/// A second that a worker has closed.
pub struct ClosedInterval {
    pub worker: usize,
    /// The measurement begins with second 0. The seconds of the warm-up are negative.
    pub number: i64,
    pub second: IntervalStats,
    /// Whether the worker has ended during this second.
    pub is_last: bool,
}

/// The receiver of all workers' seconds.
pub struct IntervalCollector<'a> {
    options: &'a RunOptions,
    /// The last second that each worker has closed.
    reached: Vec<i64>,
    pending: BTreeMap<i64, IntervalStats>,
    live: Option<LiveDisplay>,
    pub log: Option<HdrLog>,
    /// The sum of the warm-up.
    pub warm_up: IntervalStats,
    /// The sum of all later seconds.
    pub measured: IntervalStats,
    /// In a search, the sum of the current window, or of the one that has missed the goal.
    window: IntervalStats,
    /// The messages that were written before the run, for its groups to read.
    pub backlog: u64,
    /// Each measured second, if there is a log.
    pub conditions: Vec<SecondConditions>,
}

impl<'a> IntervalCollector<'a> {
    pub fn new(options: &'a RunOptions, log: Option<HdrLog>) -> IntervalCollector<'a> {
        let reached = vec![i64::MIN; options.workers()];
        let live = (!options.json).then(LiveDisplay::new);
        IntervalCollector {
            options,
            reached,
            pending: BTreeMap::new(),
            live,
            log,
            warm_up: IntervalStats::default(),
            measured: IntervalStats::default(),
            window: IntervalStats::default(),
            backlog: 0,
            conditions: Vec::new(),
        }
    }

    /// The messages that a group has yet to read, if the run has both producers and groups.
    fn lag(&self) -> Option<u64> {
        let IntervalCollector { warm_up, measured, options, .. } = self;
        let written = self.backlog + warm_up.produce.messages + measured.produce.messages;
        let read = warm_up.fetch.messages + measured.fetch.messages;
        let read = read.checked_div(options.consuming.groups as u64)?;
        // A consumer can be faster than the acknowledgement.
        options.has_producers().then(|| written.saturating_sub(read))
    }

    /// The length of a window in seconds, if this is a run of a search.
    fn window_seconds(&self) -> Option<f64> {
        let is_search = self.options.search.p99_goal.is_some() && self.options.producing.rate > 0;
        self.options.seconds().filter(|_| is_search).map(|it| (it / WINDOWS_PER_RUN).ceil())
    }

    /// The window in which so many messages were late that the rest cannot save its p99.
    pub fn missed_window(&self) -> Option<&IntervalStats> {
        let RunOptions { search, producing, consuming, .. } = self.options;
        let goal = nanos(search.p99_goal? / 1e3);
        let messages = (self.window_seconds()? * producing.rate as f64) as u64;
        let has_missed = |TrafficMeter { latencies, .. }: &TrafficMeter, expected: u64| {
            let late = latencies.len() - latencies.count_between(0, goal);
            100 * late > expected.max(latencies.len())
        };
        (has_missed(&self.window.produce, messages)
            || has_missed(&self.window.end_to_end, messages * consuming.groups as u64))
        .then_some(&self.window)
    }

    /// Whether this is a run of a search that may end, because it has missed its goal.
    pub fn has_missed_goal(&self) -> bool {
        let shortest = SHORTEST_RUN * self.options.seconds().unwrap_or_default();
        self.missed_window().is_some() && self.reached.iter().all(|it| *it as f64 + 1.0 >= shortest)
    }

    fn add_to_window(&mut self, number: i64, second: &IntervalStats) {
        let Some(length) = self.window_seconds().filter(|_| number >= 0) else { return };
        let is_early = (number as f64) < SHORTEST_RUN * WINDOWS_PER_RUN * length;
        if self.missed_window().is_some() && !is_early {
            return;
        }
        if number % length as i64 == 0 {
            self.window = IntervalStats::default();
        }
        self.window.add(second);
    }

    /// Takes a second of one worker.
    pub fn take(&mut self, ClosedInterval { worker, number, second, is_last }: ClosedInterval) {
        self.reached[worker] = if is_last { i64::MAX } else { number };
        self.pending.entry(number).or_default().add(&second);
        let slowest = self.reached.iter().copied().min().unwrap_or(i64::MAX);
        while let Some(first) = self.pending.first_entry().filter(|it| *it.key() <= slowest) {
            let (number, second) = first.remove_entry();
            if number < 0 { &mut self.warm_up } else { &mut self.measured }.add(&second);
            self.add_to_window(number, &second);
            let meters = match (self.options.has_producers(), self.options.consuming.groups) {
                (true, 0) => vec![("produce", &second.produce)],
                (true, _) => vec![("produce", &second.produce), ("end-to-end", &second.end_to_end)],
                (false, _) => vec![("fetch", &second.fetch)],
            };
            let lag = self.lag();
            if let (Some(log), Ok(number)) = (&mut self.log, u64::try_from(number)) {
                for (tag, meter) in &meters {
                    log.write(tag, number, &meter.latencies);
                }
                let errors = Some(second.errors);
                self.conditions.push(SecondConditions { errors, lag, broker_cores: None });
            }
            if let Some(live) = self.live.as_mut().filter(|_| slowest < i64::MAX) {
                live.show(number, &meters, second.errors);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::meter::{DueTimes, MILLISECOND};

    #[test]
    fn a_search_judges_each_third_of_a_run_by_itself() {
        let mut options = crate::workload::resolve(&["--json", "--p99-goal=100"], &[]).unwrap();
        (options.producing.rate, options.duration) = (100, Some(30.0));
        let has_missed = |stalls: [i64; 2]| {
            let mut collector =
                IntervalCollector { reached: vec![-9], ..IntervalCollector::new(&options, None) };
            for number in 0..30 {
                let mut second = IntervalStats::default();
                second.produce.arrived(MILLISECOND, &DueTimes::at(0, 94), 9);
                let millis = if stalls.contains(&number) { 500 } else { 1 };
                second.produce.arrived(millis * MILLISECOND, &DueTimes::at(0, 6), 9);
                collector.take(ClosedInterval { worker: 0, number, second, is_last: false });
            }
            collector.has_missed_goal()
        };
        assert_eq!([[5, 15], [11, 15]].map(has_missed), [false, true]);
    }

    #[test]
    fn a_second_has_the_samples_of_all_workers_and_waits_only_for_those_that_run() {
        let options = crate::workload::resolve(&["--json"], &[]).unwrap();
        let mut collector =
            IntervalCollector { reached: vec![-9; 2], ..IntervalCollector::new(&options, None) };
        // Worker 0 has 99 fast answers in each second, and worker 1 has a single slow one.
        let passed_on = [(0, -1), (0, 0), (0, 1), (1, -1), (1, 0)].map(|(worker, number)| {
            let mut second = IntervalStats::default();
            let (millis, count) = [(1, 99), (500, 1)][worker];
            second.produce.arrived(millis * MILLISECOND, &DueTimes::at(0, count), 9);
            collector.take(ClosedInterval {
                worker,
                number,
                second,
                is_last: (worker, number) == (1, 0),
            });
            (collector.warm_up.produce.messages, collector.measured.produce.messages)
        });
        assert_eq!(passed_on, [(0, 0), (0, 0), (0, 0), (100, 0), (100, 199)]);
        let latencies = &collector.measured.produce.latencies;
        assert_eq!([0.5, 0.999].map(|it| latencies.value_at_quantile(it) / MILLISECOND), [1, 500]);
    }
}
