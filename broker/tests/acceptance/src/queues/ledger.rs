//! Checks what the workers of a queue have reported. `work.go` describes their lines. All times are
//! milliseconds since 1970, on the clock of the one machine that runs everything.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use ringlog_testkit::Failure;

/// The jobs of one partition that one poll has returned.
struct Delivery {
    /// When the poll began. The broker acquired the jobs after this time.
    asked: i64,
    received: i64,
    outcome: Outcome,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    /// The worker has not reported the result of its acknowledgement, or was killed before it did.
    Unknown,
    /// The worker learned at this time that the broker had accepted the acknowledgement.
    Confirmed(i64),
    Refused,
}

/// All deliveries of the jobs, whose ids count from 0.
#[derive(Default)]
pub struct Ledger {
    deliveries: Vec<Delivery>,
    /// The indexes of each job's deliveries.
    jobs: Vec<Vec<usize>>,
    /// The delivery that awaits its outcome, by worker and partition.
    pending: BTreeMap<(usize, i64), usize>,
    /// How many different jobs were done.
    pub done: u32,
}

/// The numbers of jobs that were lost or repeated.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    pub missing: u64,
    /// Jobs that were confirmed twice, or delivered to a poll that began after their confirmation.
    pub after_confirmation: u64,
    /// Repeats of a job whose worker was killed before it knew the result of its acknowledgement.
    pub after_kill: u64,
    /// Repeats of a job whose lock had run out.
    pub after_expiry: u64,
    /// Repeats of a job whose acknowledgement failed while a broker was away or a role moved.
    pub after_outage: u64,
    /// All other repeats.
    pub unexplained: u64,
}

impl Ledger {
    /// Expects this many more jobs, and returns the id of the first.
    pub fn add_jobs(&mut self, count: u32) -> u32 {
        let first = self.written();
        self.jobs.resize_with((first + count) as usize, Vec::new);
        first
    }

    /// How many jobs are expected.
    pub fn written(&self) -> u32 {
        self.jobs.len() as u32
    }

    /// The worker that has most recently taken jobs and not yet acknowledged them.
    pub fn newest_holder(&self) -> Option<usize> {
        self.pending.iter().max_by_key(|(_, delivery)| **delivery).map(|((worker, _), _)| *worker)
    }

    /// Takes one line of a worker. Fails if it is malformed, or names a job that nobody wrote.
    pub fn push(&mut self, worker: usize, line: &str) -> Result<(), Failure> {
        let malformed = || format!("worker {worker} has written a wrong line: {line}");
        let (word, numbers) = line.split_once(' ').ok_or_else(malformed)?;
        let numbers = numbers.split(' ').map(str::parse).collect::<Result<Vec<i64>, _>>();
        match (word, &numbers.map_err(|_| malformed())?[..]) {
            ("did", &[partition, asked, received, ref ids @ ..]) => {
                for id in ids {
                    let job = self.jobs.get_mut(*id as usize).ok_or_else(malformed)?;
                    self.done += u32::from(job.is_empty());
                    job.push(self.deliveries.len());
                }
                self.pending.insert((worker, partition), self.deliveries.len());
                self.deliveries.push(Delivery { asked, received, outcome: Outcome::Unknown });
            }
            ("confirmed" | "refused", &[partition, time]) => {
                let index = self.pending.remove(&(worker, partition)).ok_or_else(malformed)?;
                self.deliveries[index].outcome =
                    if word == "refused" { Outcome::Refused } else { Outcome::Confirmed(time) };
            }
            _ => return Err(malformed().into()),
        }
        Ok(())
    }

    /// Finds the reason for each repeat. A record lock lasts `lock_ms`.
    pub fn judge(&self, lock_ms: i64, outages: &[RangeInclusive<i64>]) -> Verdict {
        let mut verdict = Verdict::default();
        for job in &self.jobs {
            let mut all: Vec<_> = job.iter().map(|index| &self.deliveries[*index]).collect();
            let confirmations = all.iter().filter_map(|it| match it.outcome {
                Outcome::Confirmed(time) => Some(time),
                _ => None,
            });
            let is_late = |time: i64| all.iter().any(|it| it.asked > time);
            if confirmations.clone().count() > 1 || confirmations.clone().any(is_late) {
                verdict.after_confirmation += 1;
                continue;
            }
            // A slow worker may report its delivery after the one that was confirmed.
            all.sort_by_key(|it| (matches!(it.outcome, Outcome::Confirmed(_)), it.received));
            verdict.missing += u64::from(all.is_empty());
            for (first, next) in all.iter().zip(all.iter().skip(1)) {
                let from = first.asked;
                let to = next.received.max(first.received);
                *match first.outcome {
                    Outcome::Unknown => &mut verdict.after_kill,
                    _ if outages.iter().any(|it| *it.start() <= to && from <= *it.end()) => {
                        &mut verdict.after_outage
                    }
                    _ if to - from >= lock_ms => &mut verdict.after_expiry,
                    _ => &mut verdict.unexplained,
                } += 1;
            }
        }
        verdict
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdict on one job, with a lock of 100 ms and an outage from 500 to 600.
    fn verdict_on(first: &[&str], second: &[&str]) -> Verdict {
        let mut ledger = Ledger::default();
        ledger.add_jobs(1);
        for (worker, lines) in [first, second].into_iter().enumerate() {
            for line in lines {
                ledger.push(worker, line).unwrap();
            }
        }
        ledger.judge(100, std::slice::from_ref(&(500..=600)))
    }

    #[test]
    fn every_loss_and_repeat_is_seen() {
        let none = Verdict::default;
        let good = ["did 0 1 2 0", "confirmed 0 3"];
        let bad = ["did 0 1 2 0", "refused 0 3"];
        let soon = ["did 0 2 9 0", "confirmed 0 10"];
        assert_eq!(verdict_on(&good, &[]), none());
        assert_eq!(verdict_on(&[], &[]), Verdict { missing: 1, ..none() });
        assert_eq!(verdict_on(&good, &soon), Verdict { after_confirmation: 1, ..none() });
        let late = ["did 0 4 5 0"];
        assert_eq!(verdict_on(&good, &late), Verdict { after_confirmation: 1, ..none() });
        assert_eq!(verdict_on(&good[..1], &soon), Verdict { after_kill: 1, ..none() });
        assert_eq!(verdict_on(&bad, &soon), Verdict { unexplained: 1, ..none() });
        assert_eq!(verdict_on(&bad, &["did 0 4 101 0"]), Verdict { after_expiry: 1, ..none() });
        assert_eq!(verdict_on(&bad, &["did 0 4 550 0"]), Verdict { after_outage: 1, ..none() });
        assert!(Ledger::default().push(0, "did 0 1 2 0").is_err());
    }
}
