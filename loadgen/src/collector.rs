//! Merges the seconds that the workers have measured, and passes each merged second to the live
//! view, the histogram log and the report.
//!
//! Histograms are merged, and percentiles are taken afterwards. An average of the workers'
//! percentiles would hide a stall that only one worker saw.
//!
//! Invariant: a second is passed on as soon as every worker has closed it or has ended, so the
//! collector holds only the few seconds by which the workers differ.

use std::collections::BTreeMap;

use crate::error::Error;
use crate::hdr_log::HdrLog;
use crate::live::{Live, Row};
use crate::meter::{Closed, Position, Second, WallClock};
use crate::options::Common;
use crate::report::Report;

/// How many seconds (1 day) a report's series keeps. Later seconds go only to the histogram log.
const SECONDS_MAX: usize = 86_400;

/// The receiver of all workers' seconds.
#[derive(Debug)]
pub struct Collector {
    has_ended: Vec<bool>,
    kinds: BTreeMap<&'static str, Kind>,
    live: Live,
    log: Option<HdrLog>,
}

/// One kind of latency.
#[derive(Debug, Default)]
struct Kind {
    /// The last second that each worker has closed.
    reached: BTreeMap<usize, Position>,
    /// The seconds that some worker has not closed yet.
    pending: BTreeMap<Position, Closed>,
    series: Vec<Second>,
}

impl Collector {
    /// Creates the collector of a run with this many workers, and the file of `--hdr-log`.
    pub fn new(common: &Common, workers: usize) -> Result<Collector, Error> {
        let log = common.hdr_log.as_ref().map(|path| HdrLog::create(path, &WallClock::start()));
        let (has_ended, live) = (vec![false; workers], Live::new(common));
        Ok(Collector { has_ended, kinds: BTreeMap::new(), live, log: log.transpose()? })
    }

    /// Takes a second that `worker` has closed. `None` says that the worker has ended.
    pub fn take(&mut self, worker: usize, closed: Option<Closed>) {
        match closed {
            None => self.has_ended[worker] = true,
            Some(closed) => {
                let kind = self.kinds.entry(closed.tag).or_default();
                kind.reached.insert(worker, closed.position);
                let earlier = kind.pending.remove(&closed.position);
                kind.pending
                    .insert(closed.position, earlier.into_iter().fold(closed, Closed::plus));
            }
        }
        for kind in self.kinds.values_mut() {
            let running = (0..self.has_ended.len()).filter(|worker| !self.has_ended[*worker]);
            let slowest = running.map(|worker| kind.reached.get(&worker).copied()).min();
            while let Some(first) = kind.pending.first_entry()
                && slowest.is_none_or(|reached| reached >= Some(*first.key()))
            {
                let closed = first.remove();
                let (second, is_measured) = (closed.second(), closed.position.is_measured);
                if let Some(log) = self.log.as_mut().filter(|_| is_measured) {
                    log.write(closed.tag, &closed.latencies, closed.opened, closed.length);
                }
                if is_measured && kind.series.len() < SECONDS_MAX {
                    kind.series.push(second.clone());
                }
                if !closed.is_last {
                    self.live.show(Row { name: closed.tag, is_warm_up: !is_measured, second });
                }
            }
        }
    }

    /// Adds the series to the report. An error of the histogram log becomes the run's failure,
    /// unless the run has already failed.
    pub fn finish<O>(mut self, mut report: Report<O>) -> Report<O> {
        self.live.end();
        let series = |tag| self.kinds.get(tag).map(|kind| kind.series.clone()).unwrap_or_default();
        report.series = series(if report.workload == "consume" { "fetch" } else { "produce" });
        for (tag, side) in [
            ("produce", &mut report.produce),
            ("fetch", &mut report.fetch),
            ("end-to-end", &mut report.end_to_end),
            ("catch-up", &mut report.catch_up),
        ] {
            side.iter_mut().for_each(|side| side.series = series(tag));
        }
        let failed = self.log.and_then(|mut log| log.finish().err());
        Report { failure: report.failure.or(failed.map(|error| error.to_string())), ..report }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;
    use std::time::{Duration, Instant};

    use super::*;
    use crate::meter::{Intended, Meter, Track};

    #[test]
    fn a_second_has_the_samples_of_all_workers_and_waits_only_for_those_that_run() {
        let (has_ended, kinds) = (vec![false; 2], BTreeMap::new());
        let mut collector = Collector { has_ended, kinds, live: Live::default(), log: None };
        let (start, (sender, seconds)) = (Instant::now(), channel());
        let after = |millis| start + Duration::from_millis(millis);
        // Worker 0 has 99 fast answers in each of 2 seconds, and worker 1 has a single slow one.
        for (worker, answers, millis, length) in [(0, 99, 1, 2), (1, 1, 500, 1)] {
            let mut meter = Meter::default();
            meter.track = Some(Track { tag: "produce", worker, collector: sender.clone() });
            meter.begin(start);
            for second in 1..=length {
                (0..answers)
                    .for_each(|_| meter.answered(after(millis), &Intended::at(start), 1, 9));
                meter.tick(after(second * 1_000), 0);
            }
        }
        let mut passed_on = Vec::new();
        for (worker, closed) in seconds.try_iter().chain([(1, None)]) {
            collector.take(worker, closed);
            passed_on.push(collector.kinds["produce"].series.len());
        }
        assert_eq!(passed_on, [0, 0, 1, 2]);
        let of = |it: &Second| (it.messages, (it.p50_us / 1e3) as u64, (it.p999_us / 1e3) as u64);
        let series: Vec<_> = collector.kinds["produce"].series.iter().map(of).collect();
        assert_eq!(series, [(100, 1, 500), (99, 1, 1)]);
    }
}
