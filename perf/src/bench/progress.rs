//! Estimates how long an experiment will still take.

use super::spec::{Experiment, Kind};

/// The seconds that a run takes beyond its load, until a run has shown the true figure. Starting
/// the broker and flushing the disk afterwards take about this long.
const OVERHEAD_SECONDS: f64 = 1.5;

/// The runs that are done and those that remain.
#[derive(Debug, Default)]
pub struct Progress {
    runs: u32,
    done: u32,
    /// The seconds of load that remain. A warm-up of Apache Kafka counts if its length is fixed.
    load_left: f64,
    /// The seconds that the finished runs took beyond their load.
    overhead: f64,
}

impl Progress {
    /// The progress of an experiment that has not begun.
    pub fn new(experiment: &Experiment) -> Self {
        let mut progress = Self::default();
        for workload in &experiment.workloads {
            for broker in workload.brokers.iter().filter_map(|name| experiment.broker(name).ok()) {
                progress.runs += workload.rounds;
                progress.load_left +=
                    f64::from(workload.rounds) * (workload.warmup + workload.seconds);
                if broker.kind == Kind::Kafka {
                    progress.load_left += f64::from(workload.kafka_warmup);
                }
            }
        }
        progress
    }

    /// Records that this many seconds of Apache Kafka's fixed warm-up are over.
    pub fn warmed_up(&mut self, seconds: f64) {
        self.load_left -= seconds;
    }

    /// Records a run with `load` seconds of load, which took `took` seconds in all.
    pub fn ran(&mut self, load: f64, took: f64) {
        self.done += 1;
        self.load_left -= load;
        self.overhead += took - load;
    }

    /// For example `[3/12, about 1 min 10 s left]`.
    pub fn text(&self) -> String {
        let Self { runs, done, .. } = *self;
        let overhead = if done == 0 { OVERHEAD_SECONDS } else { self.overhead / f64::from(done) };
        let left = self.load_left + overhead * f64::from(runs.saturating_sub(done));
        match left.ceil() as u64 {
            _ if done >= runs => format!("[{done}/{runs}]"),
            left @ ..60 => format!("[{done}/{runs}, about {left} s left]"),
            left => format!("[{done}/{runs}, about {} min {} s left]", left / 60, left % 60),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_left_learns_from_the_finished_runs() {
        let text = "brokers = ['ringlog', 'kafka']\nrounds = 2\nwarmup = 1.0\nseconds = 4.0\n\
                    [[workload]]\nname = 'a'\ncommand = 'produce'\nkafka-warmup = 60\n";
        let mut progress = Progress::new(&Experiment::parse("trial", text).unwrap());
        assert_eq!(progress.text(), "[0/4, about 1 min 26 s left]");
        progress.warmed_up(60.0);
        progress.ran(5.0, 9.0);
        assert_eq!(progress.text(), "[1/4, about 27 s left]");
        (0..3).for_each(|_| progress.ran(5.0, 6.0));
        assert_eq!(progress.text(), "[4/4]");
    }
}
