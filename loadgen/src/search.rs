//! `--p99-goal`: the search for the highest rate that meets a latency goal and can last.
//!
//! The search begins just below the rate of full load, moves in growing strides until it has both a
//! rate that meets the goal and one that misses it, and then halves the gap. It comes from above
//! because a miss is quick: such a run ends once too many of its messages have been late.
//!
//! Invariant: a rate that is found has met the goal in each window of a run, no lower rate has
//! missed it, and the next higher one has. Only a miss that was not the broker's fault gets a
//! second try, because a broker with rare pauses meets any goal if it may try often enough.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

pub use self::attempt::{RateAttempt, RateMissReason};
use crate::error::Error;
use crate::interrupt;
use crate::measure::collector::WINDOWS_PER_RUN;
use crate::measure::summary::BUSY_MACHINE;
use crate::options::{Acks, RunOptions, space_at_unknown_rate};
use crate::report::{RunReport, grouped};

mod attempt;
pub mod command;

/// The options that a run of a search has by default. New topics need some seconds to settle.
pub const DEFAULTS: [&str; 2] = ["--warmup=5", "--sync-disks"];
/// The rates lie on a logarithmic scale with this many levels for each factor of 10. So two
/// neighbours are about 6 % apart.
const LEVELS_PER_DECADE: f64 = 40.0;
/// The level of 100 messages a second. A lower rate has too few messages for a p99.
const LEVEL_MIN: i32 = 80;
/// The longest stride halves or doubles the rate.
const STRIDE_MAX: i32 = 12;
/// By default, a search may take as long as this many whole runs.
const TIME_LIMIT_RUNS: f64 = 12.0;

/// The messages per second at a level.
fn rate_at(level: i32) -> u64 {
    three_digits(10_f64.powf(f64::from(level) / LEVELS_PER_DECADE))
}

/// Rounds a rate to three significant digits.
fn three_digits(exact: f64) -> u64 {
    let unit = 10_f64.powi(exact.max(100.0).log10() as i32 - 2);
    ((exact / unit).round() * unit) as u64
}

fn level_of(rate: u64) -> i32 {
    ((rate.max(1) as f64).log10() * LEVELS_PER_DECADE).round() as i32
}

/// Checks that a load suits a search.
///
/// # Errors
/// [`Error::Usage`] names the option that does not.
pub fn check(options: &RunOptions) -> Result<(), Error> {
    let conflict = if !options.has_producers() || options.producing.acks == Acks::None {
        "needs producers with --acks 1 or all"
    } else if options.messages.is_some() || options.consuming.backlog > 0 {
        "needs a steady load, without --messages or --backlog"
    } else if options.topics.topic.is_some() && !options.topics.append {
        "makes many runs, so its --topic needs --append"
    } else if options.hdr_log.is_some() {
        "makes many runs, and --hdr-log holds one. Use `compare`"
    } else {
        return Ok(());
    };
    Err(Error::Usage(format!("--p99-goal {conflict}")))
}

/// Where a search stands.
#[derive(Clone, Debug, PartialEq)]
pub enum SearchState {
    /// The next run has this rate.
    Trying(u64),
    /// This is the highest rate.
    Found(u64),
    /// Even the lowest rate has missed the goal.
    NoRate(RateMissReason),
    /// The generator or the emulation has kept the search from going higher.
    Limited(RateMissReason),
    /// Another run would exceed the time limit.
    OutOfTime,
    /// A run has failed with this message.
    Failed(String),
}

/// A search, with the runs that it has made so far.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct RateSearch {
    /// The highest p99 that is allowed, in milliseconds.
    pub goal_ms: f64,
    /// The messages per second that the broker has sustained at full load.
    pub full_load_rate: u64,
    /// The runs, in their order.
    pub attempts: Vec<RateAttempt>,
    /// The reasons to doubt the runs.
    pub warnings: BTreeSet<String>,
    has_fixed_batches: bool,
    /// The length of a whole run, with its warm-up.
    run_seconds: f64,
    seconds_left: f64,
    failure: Option<String>,
}

impl RateSearch {
    /// Begins a search with the goal and the time limit of `options`.
    pub fn new(options: &RunOptions, full_load_rate: f64) -> RateSearch {
        let run_seconds = options.warmup + WINDOWS_PER_RUN * options.seconds().unwrap_or_default();
        // Each run also creates and deletes its topics.
        let default_limit = (TIME_LIMIT_RUNS * run_seconds).max(600.0);
        RateSearch {
            goal_ms: options.search.p99_goal.unwrap_or_default(),
            full_load_rate: three_digits(full_load_rate),
            has_fixed_batches: options.producing.batch_messages.is_some(),
            run_seconds,
            seconds_left: options.search.time_limit.unwrap_or(default_limit),
            ..RateSearch::default()
        }
    }

    fn attempts_at(&self, rate: u64) -> impl Iterator<Item = &RateAttempt> {
        self.attempts.iter().filter(move |attempt| attempt.rate == rate)
    }

    /// Why a rate is ruled out, if it is.
    fn miss_at(&self, rate: u64) -> Option<RateMissReason> {
        let misses: Vec<RateMissReason> =
            self.attempts_at(rate).filter_map(|attempt| attempt.miss).collect();
        misses.last().copied().filter(|miss| miss.is_of_broker() || misses.len() > 1)
    }

    /// The highest rate that has met the goal so far.
    pub fn candidate(&self) -> Option<u64> {
        let successes = self.attempts.iter().filter(|attempt| attempt.miss.is_none());
        successes.map(|attempt| attempt.rate).max()
    }

    /// The lowest rate above the candidate that is ruled out.
    fn lowest_miss(&self) -> Option<(u64, RateMissReason)> {
        let candidate = self.candidate().unwrap_or(0);
        let higher = self.attempts.iter().map(|it| it.rate).filter(|rate| *rate > candidate);
        higher.filter_map(|rate| Some((rate, self.miss_at(rate)?))).min_by_key(|(rate, _)| *rate)
    }

    /// The rate and the p99 in milliseconds of the runs that have met the goal, and of the lowest
    /// that has had a higher p99. The other misses were cut short after different times, so their
    /// p99s cannot be compared.
    pub fn curve(&self) -> impl Iterator<Item = (u64, f64)> {
        let lowest_miss = self.lowest_miss().filter(|(_, miss)| *miss == RateMissReason::Latency);
        let shown = self.attempts.iter().filter(move |attempt| {
            attempt.miss.is_none() || attempt.miss.map(|miss| (attempt.rate, miss)) == lowest_miss
        });
        shown.map(|attempt| (attempt.rate, attempt.p99_ms))
    }

    /// Says how much disk space a run of the search needs.
    pub fn disk_space(&self) -> String {
        space_at_unknown_rate(self.run_seconds)
    }

    /// What the search does next, or how it has ended.
    pub fn state(&self) -> SearchState {
        if let Some(failure) = &self.failure {
            return SearchState::Failed(failure.clone());
        }
        let start = level_of(self.full_load_rate);
        let stride = |level: i32| (start - level).abs().clamp(1, STRIDE_MAX);
        let low = self.candidate().map(level_of);
        let high = self.lowest_miss().map(|(rate, miss)| (level_of(rate), miss));
        let next = match (low, high) {
            (None, None) => start - 2,
            (Some(low), None) => low + stride(low),
            (None, Some((high, _))) if high > LEVEL_MIN => high - stride(high),
            (Some(low), Some((high, _))) if high - low > 1 => low.midpoint(high),
            (_, Some((_, miss))) if !miss.is_of_broker() => return SearchState::Limited(miss),
            (None, Some((_, miss))) => return SearchState::NoRate(miss),
            (Some(low), Some(_)) => return SearchState::Found(rate_at(low)),
        };
        if self.seconds_left < self.run_seconds {
            return SearchState::OutOfTime;
        }
        SearchState::Trying(rate_at(next.max(LEVEL_MIN)))
    }

    /// The highest rate, if it was found.
    pub fn rate(&self) -> Option<u64> {
        if let SearchState::Found(rate) = self.state() { Some(rate) } else { None }
    }

    /// Lets `run` make the next run with these `options`, and shows the progress under a `name`, if
    /// there is one. Returns false if the search is over, or after Ctrl-C.
    pub fn advance(
        &mut self,
        name: Option<&str>,
        options: &RunOptions,
        run: impl FnOnce(RunOptions) -> Result<RunReport, Error>,
    ) -> bool {
        let SearchState::Trying(rate) = self.state() else { return false };
        if interrupt::was_asked() {
            return false;
        }
        let seconds = self.run_seconds - options.warmup;
        if let Some(name) = name {
            let left = humantime::format_duration(Duration::from_secs(self.seconds_left as u64));
            let number = self.attempts.len() + 1;
            let rate = grouped(rate);
            say!("{name}, run {number}: {rate} msg/s for {seconds:.0} s (at most {left} left)");
        }
        let mut options = RunOptions { json: true, duration: Some(seconds), ..options.clone() };
        options.producing.rate = rate;
        let began = Instant::now();
        let result = run(options).and_then(RunReport::into_result);
        self.seconds_left -= began.elapsed().as_secs_f64();
        match result {
            _ if interrupt::was_asked() => return false,
            Err(error) => self.failure = Some(format!("at {} msg/s: {error}", grouped(rate))),
            Ok(report) => {
                let attempt = RateAttempt::of(&report, self.goal_ms);
                if name.is_some() {
                    say!("  {attempt}");
                }
                // The other warnings of a miss only describe the overload.
                let matters = |it: &String| attempt.miss.is_none() || it == BUSY_MACHINE;
                self.warnings.extend(report.warnings.into_iter().filter(matters));
                self.attempts.push(attempt);
            }
        }
        true
    }

    /// The result in whole sentences about this `subject`.
    pub fn statement(&self, subject: &str) -> String {
        let batches = if self.has_fixed_batches { " for batches that cannot grow" } else { "" };
        let goal = format!("a p99 of at most {} ms{batches}", self.goal_ms);
        let above = self
            .lowest_miss()
            .map_or(String::new(), |(rate, miss)| format!(" At {} msg/s, {miss}.", grouped(rate)));
        let so_far = self.candidate().map_or(String::new(), |rate| {
            format!(" So far, {} msg/s has met the goal.", grouped(rate))
        });
        let search = format!("The search for the highest rate of {subject}");
        match self.state() {
            SearchState::Found(rate) => {
                format!("With {goal}, {subject} sustains {} msg/s.{above}", grouped(rate))
            }
            SearchState::NoRate(_) => format!("No rate gives {subject} {goal}.{above}"),
            SearchState::Limited(miss) => format!("{search} has no result, because {miss}."),
            SearchState::Trying(_) => format!("{search} is unfinished.{so_far}{above}"),
            SearchState::OutOfTime => format!("{search} reached --time-limit.{so_far}{above}"),
            SearchState::Failed(failure) => format!("{search} failed {failure}.{so_far}"),
        }
    }

    /// All runs by their rates, as a Markdown table with this `title`.
    pub fn table(&self, title: &str) -> String {
        let mut attempts: Vec<&RateAttempt> = self.attempts.iter().collect();
        attempts.sort_by_key(|attempt| attempt.rate);
        let mut table = crate::report::table([title].into_iter().chain(RateAttempt::COLUMNS));
        table.add_rows(attempts.into_iter().map(RateAttempt::cells)).to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Searches a `broker` that gets the rate, and how often that was tried before. A run takes
    /// a second.
    fn search(
        full_load_rate: u64,
        broker: impl Fn(u64, usize) -> Option<RateMissReason>,
    ) -> RateSearch {
        let mut search = RateSearch {
            goal_ms: 100.0,
            full_load_rate,
            run_seconds: 1.0,
            seconds_left: 30.0,
            ..RateSearch::default()
        };
        while let SearchState::Trying(rate) = search.state() {
            let miss = broker(rate, search.attempts_at(rate).count());
            search.attempts.push(RateAttempt { rate, miss, ..RateAttempt::default() });
            search.seconds_left -= 1.0;
        }
        search
    }

    #[test]
    fn a_capacity_is_found_far_below_and_far_above_the_rate_of_full_load() {
        for capacity in (0..150).map(|it| (100.0 * 1.08_f64.powi(it)) as u64) {
            let search =
                search(200_000, |rate, _| (rate > capacity).then_some(RateMissReason::Latency));
            let found = search.rate().unwrap();
            assert!((capacity * 93 / 100..=capacity).contains(&found), "{found} of {capacity}");
        }
    }

    #[test]
    fn the_result_lies_below_every_rate_that_has_missed() {
        for unlucky in (LEVEL_MIN..=120).map(rate_at) {
            let broker =
                |rate, _| (rate > 1000 || rate == unlucky).then_some(RateMissReason::Latency);
            let search = search(1700, broker);
            let found = search.rate().unwrap();
            assert!(search.attempts.iter().all(|it| it.miss.is_none() == (it.rate <= found)));
        }
    }

    #[test]
    fn the_result_says_what_went_wrong_above_it() {
        let search = search(1500, |rate, _| (rate > 1000).then_some(RateMissReason::Disks));
        assert_eq!(
            search.statement("it"),
            "With a p99 of at most 100 ms, it sustains 1,000 msg/s. At 1,060 msg/s, unwritten \
             data piled up."
        );
    }

    #[test]
    fn the_generator_and_the_emulation_get_a_second_try_and_then_leave_no_figure() {
        for limit in [RateMissReason::Generator, RateMissReason::Emulation] {
            let limited = search(5000, |rate, _| (rate > 1000).then_some(limit));
            assert_eq!(limited.state(), SearchState::Limited(limit));
            assert!(!limited.statement("it").contains("msg/s"));
            let disturbed = search(5000, |rate, tries| match rate {
                ..=1000 if tries > 0 => None,
                1001..2000 if tries > 0 => Some(RateMissReason::Latency),
                _ => Some(limit),
            });
            assert_eq!(disturbed.rate(), Some(1000));
        }
    }

    #[test]
    fn a_search_ends_at_the_lowest_rate_and_at_its_time_limit() {
        for full_load_rate in [0, 5_000_000] {
            let search = search(full_load_rate, |_, _| Some(RateMissReason::Latency));
            assert_eq!(search.state(), SearchState::NoRate(RateMissReason::Latency));
        }
        assert_eq!(search(1000, |_, _| None).state(), SearchState::OutOfTime);
    }
}
