//! Runs a workload on one thread for each of `--cores`, and merges the results.
//!
//! Each worker has its own connections and a share of the load. The workers share nothing while
//! they run, except that each sends its histograms to the [`Collector`] once a second.
//!
//! Invariant: all workers start at the same instant, after the last one has connected. If one of
//! them fails, the others stop too.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use ringlog_shard::placement::{self, Cpus};
use serde::Serialize;

use crate::collector::Collector;
use crate::error::Error;
use crate::interrupt;
use crate::lane;
use crate::meter::{Closed, Track};
use crate::options::{Common, Producing};
use crate::report::Report;

/// One thread of a run.
#[derive(Debug)]
pub struct Worker<'a> {
    /// The worker's number, from 0.
    pub index: usize,
    /// How many workers the run has.
    pub count: usize,
    /// The id that distinguishes this worker's messages from those of other workers and runs.
    pub id: u64,
    /// How long the worker polls without sleeping before a step that is due at a fixed time.
    pub spin: Duration,
    gate: &'a Gate,
    /// Takes each second that a meter closes, and `None` when the worker has ended.
    collector: Sender<(usize, Option<Closed>)>,
    has_succeeded: bool,
}

/// Starts and stops all workers together.
#[derive(Debug, Default)]
struct Gate {
    /// How many workers are ready, and when the last of them became ready.
    ready: Mutex<(usize, Option<Instant>)>,
    changed: Condvar,
    has_failed: AtomicBool,
}

impl Worker<'_> {
    /// This worker's part of `total`. The parts differ by at most 1 and add up to `total`.
    pub fn part_of(&self, total: usize) -> usize {
        total / self.count + usize::from(self.index < total % self.count)
    }

    /// The options with this worker's part of the connections and messages.
    pub fn common(&self, all: &Common) -> Common {
        let messages = all.messages.map(|messages| self.part_of(messages as usize) as u64);
        Common { connections: self.part_of(all.connections), messages, ..all.clone() }
    }

    /// The options with this worker's part of the rate.
    pub fn producing(&self, all: &Producing) -> Producing {
        Producing { rate: all.rate.map(|rate| rate / self.count as f64), ..all.clone() }
    }

    /// Where a meter sends its seconds. `tag` names the kind of latency.
    pub fn track(&self, tag: &'static str) -> Option<Track> {
        Some(Track { tag, worker: self.index, collector: self.collector.clone() })
    }

    /// Waits until all workers are ready or one has failed. Returns when the run starts.
    pub fn wait_for_all(&self) -> Instant {
        let mut ready = self.gate.ready.lock().unwrap_or_else(PoisonError::into_inner);
        *ready = (ready.0 + 1, Some(Instant::now()));
        self.gate.changed.notify_all();
        let must_wait = |ready: &mut (usize, _)| ready.0 < self.count && !self.must_stop();
        let ready = self.gate.changed.wait_while(ready, must_wait);
        ready.unwrap_or_else(PoisonError::into_inner).1.unwrap_or_else(Instant::now)
    }

    /// Whether the user or the failure of another worker ends the run early.
    pub fn must_stop(&self) -> bool {
        interrupt::was_asked() || self.gate.has_failed.load(Ordering::Relaxed)
    }
}

impl Drop for Worker<'_> {
    fn drop(&mut self) {
        if !self.has_succeeded {
            // Under the lock, so that no waiting worker misses the change.
            let _ready = self.gate.ready.lock();
            self.gate.has_failed.store(true, Ordering::Relaxed);
            self.gate.changed.notify_all();
        }
        let _ = self.collector.send((self.index, None));
    }
}

/// Calls `work` on each worker's thread, and returns the sum of their reports.
///
/// # Errors
/// The CPUs or the histogram log cannot be used, or a worker could not start.
pub fn run<O: Serialize + Send>(
    common: &Common,
    work: impl Fn(&Worker<'_>) -> Result<Report<O>, Error> + Sync,
) -> Result<Report<O>, Error> {
    let cpus = match common.cores {
        Some(count) => choose(Cpus::allowed(), count)?.into_iter().map(Some).collect(),
        None => vec![None],
    };
    // The collector, which runs on this thread, must also keep off the broker's CPUs.
    pin(common.cpu)?;
    let (count, id, gate) = (cpus.len(), lane::run_id(), &Gate::default());
    let mut collector = Collector::new(common, count)?;
    let (sender, seconds) = channel();
    let reports: Result<Vec<Report<O>>, Error> = std::thread::scope(|scope| {
        let work = &work;
        let start = move |(index, cpu): (usize, Option<usize>)| {
            let (id, collector) = (id + index as u64, sender.clone());
            let spin = Duration::from_micros(common.spin_micros);
            let mut worker =
                Worker { index, count, id, spin, gate, collector, has_succeeded: false };
            scope.spawn(move || {
                let report = pin(cpu).and_then(|()| work(&worker));
                worker.has_succeeded = report.as_ref().is_ok_and(|it| it.failure.is_none());
                drop(worker);
                report
            })
        };
        let threads: Vec<_> = cpus.into_iter().enumerate().map(start).collect();
        seconds.iter().for_each(|(worker, closed)| collector.take(worker, closed));
        let ended = threads.into_iter().map(|thread| thread.join());
        ended.map(|it| it.unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
    });
    let sum = reports?.into_iter().reduce(Report::plus).expect("a run has a worker");
    Ok(collector.finish(sum))
}

/// The CPUs of `count` workers: each on a physical core of its own, as long as there are cores.
fn choose(Cpus { cores, siblings }: Cpus, count: usize) -> Result<Vec<usize>, Error> {
    let allowed = cores.len() + siblings.len();
    if count > allowed {
        return Err(Error::Usage(format!(
            "--cores: expected at most {allowed}, the CPUs that this process may use, found {count}"
        )));
    }
    Ok(cores.into_iter().chain(siblings).take(count).collect())
}

fn pin(cpu: Option<usize>) -> Result<(), Error> {
    match cpu {
        Some(cpu) if !placement::pin(cpu) => {
            Err(Error::Usage(format!("--cpu {cpu}: this process may not run on that processor")))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workers_share_a_core_only_when_there_are_too_few() {
        let of = |count| choose(Cpus { cores: vec![0, 4], siblings: vec![1, 5] }, count);
        assert_eq!((of(2).unwrap(), of(3).unwrap()), (vec![0, 4], vec![0, 4, 1]));
        assert!(of(5).unwrap_err().to_string().contains("expected at most 4"));
    }

    #[test]
    fn a_worker_that_cannot_start_releases_and_stops_the_others() {
        let (gate, (collector, _seconds)) = (&Gate::default(), channel());
        let worker = |index| {
            let collector = collector.clone();
            Worker {
                index,
                count: 2,
                id: 0,
                spin: Duration::ZERO,
                gate,
                collector,
                has_succeeded: false,
            }
        };
        let (first, second) = (worker(0), worker(1));
        assert_eq!([first.part_of(5), second.part_of(5)], [3, 2]);
        assert!(!first.must_stop());
        std::thread::scope(|scope| {
            scope.spawn(move || drop(second));
            first.wait_for_all();
        });
        assert!(first.must_stop());
    }
}
