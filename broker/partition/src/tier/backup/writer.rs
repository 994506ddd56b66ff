//! Keeps one backup up to date. In each round, a writer reads the head of the backup in the bucket,
//! and replaces the backup if its own state is newer and differs.
//!
//! Every broker has a writer for the metadata, and nobody elects one of them. A writer that finds a
//! new backup from somebody else leaves this round to that writer. So one broker does the work, and
//! another takes over within two rounds when it dies or loses its access to the bucket.

use super::{Backup, Head, OFFSETS_BYTES_MAX};
use crate::tier::bucket::{BucketError, BucketResult, Condition, Request, Response, Version};

/// How many task intervals lie between two rounds. That is a minute by default.
const ROUND_INTERVALS: i64 = 2;
/// The longest pause after a failed request, in milliseconds.
const RETRY_MS_MAX: i64 = 5000;
/// Failed requests are reported once they have lasted for this many milliseconds.
const REPORTED_AFTER_MS: i64 = 10_000;
/// How many bytes of a backup a writer reads. Every head is shorter.
const HEAD_BYTES_MAX: u64 = 4096;

/// Why a backup is not replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Problem {
    /// A request has failed.
    Bucket(BucketError),
    /// The backup in the bucket is damaged, or from a later version of Ringlog.
    Unreadable,
    /// `ringlog restore` has given the bucket to another cluster.
    Restored,
    /// The backup in the bucket comes from another log; see [`Head::origin`].
    OtherOrigin,
    /// The committed offsets take more than [`OFFSETS_BYTES_MAX`].
    TooLarge,
}

/// What the caller has to do next for a [`Writer`].
#[derive(Debug)]
pub enum Next {
    /// Send the request, and pass its answer to [`Writer::answered`].
    Ask(Request),
    /// Encode the state, call [`Draft::seal`], and pass the result to [`Writer::sealed`].
    Encode(Box<Draft>),
    /// The round has ended.
    Done,
}

/// A backup that lacks only its body.
#[derive(Debug)]
pub struct Draft {
    key: String,
    head: Head,
    replaces: Option<(Head, Version)>,
}

/// The put of a new backup, or nothing if the bucket has the same state already.
#[derive(Debug)]
pub struct Sealed(Option<(Head, Request)>);

impl Draft {
    /// Completes the backup. This takes time in proportion to `body`, so a shard must not call it.
    pub fn seal(self, body: Vec<u8>) -> Sealed {
        let backup = Backup::new(self.head, body);
        let condition = match self.replaces {
            None => Condition::Absent,
            // In a new epoch the same state is written again, because that fences the old writer.
            Some((old, _))
                if is_same_epoch(&old, &backup.head) && old.checksum == backup.head.checksum =>
            {
                return Sealed(None);
            }
            Some((_, version)) => Condition::Unchanged(version),
        };
        let put = Request::Put { key: self.key, bytes: backup.encode(), condition };
        Sealed(Some((backup.head, put)))
    }
}

fn is_same_epoch(one: &Head, other: &Head) -> bool {
    (one.stamp.generation, one.stamp.epoch) == (other.stamp.generation, other.stamp.epoch)
}

/// What a writer waits for. The head is that of its own state.
#[derive(Debug)]
enum Phase {
    Idle,
    Reading(Head),
    Encoding,
    Writing(Head),
}

/// Keeps one backup up to date. All times are milliseconds of the steady clock.
#[derive(Debug)]
pub struct Writer {
    key: String,
    phase: Phase,
    /// When the last round began, and the pause between two rounds at that time.
    begun_ms: i64,
    pause_ms: i64,
    /// The head that this writer has last read or written.
    seen: Option<Head>,
    /// When the last successful round began.
    confirmed_ms: i64,
    /// The failure of the last round.
    problem: Option<Problem>,
    /// The time from which that failure is reported.
    report_from_ms: i64,
}

impl Writer {
    /// A writer of the backup under `key`, whose first round is due at once.
    pub fn new(key: String, now_ms: i64) -> Writer {
        Writer {
            key,
            phase: Phase::Idle,
            begun_ms: now_ms,
            pause_ms: 0,
            seen: None,
            confirmed_ms: now_ms,
            problem: None,
            report_from_ms: now_ms,
        }
    }

    /// When the next round is due.
    pub fn due_ms(&self) -> i64 {
        self.begun_ms + self.pause_ms
    }

    /// The time since the backup was last known to be up to date, or since this writer began.
    pub fn age_ms(&self, now_ms: i64) -> i64 {
        now_ms - self.confirmed_ms
    }

    /// Whether the last round has failed. Losing a race against another writer does not count.
    pub fn has_failed(&self) -> bool {
        let is_race = |it: &Problem| *it == Problem::Bucket(BucketError::ConditionFailed);
        self.problem.as_ref().is_some_and(|problem| !is_race(problem))
    }

    /// What is wrong and what to do about it, unless the failure may still be a short one.
    pub fn report(&self, now_ms: i64) -> Option<String> {
        if now_ms < self.report_from_ms {
            return None;
        }
        let problem = self.problem.as_ref()?;
        let why = match problem {
            Problem::Bucket(error) => format!(
                "A request to the bucket has failed ({error}). Check the bucket and the \
                 credentials; the backups resume by themselves"
            ),
            Problem::Unreadable => "It is damaged, or from a later version of Ringlog. Delete the \
                 object, and a new one is written"
                .into(),
            Problem::Restored => "Another cluster was restored from the bucket and owns it now. \
                 Move the clients to that cluster, and stop this one"
                .into(),
            Problem::OtherOrigin => {
                "It comes from an earlier cluster with the same id, or from an \
                 earlier __consumer_offsets. If that cluster was lost, stop this one and run \
                 `ringlog restore`. Otherwise delete the object, and a new one is written"
                    .into()
            }
            Problem::TooLarge => format!(
                "The offsets in that partition of __consumer_offsets take more than {} MiB. \
                 Delete groups that are not needed, above all those with very long ids",
                OFFSETS_BYTES_MAX >> 20
            ),
        };
        Some(format!("The backup {} is not being updated. {why}.", self.key))
    }

    /// Begins a round for the state that `own` describes. `interval_ms` is the task interval.
    pub fn begin(&mut self, now_ms: i64, interval_ms: i64, own: Head) -> Next {
        self.begun_ms = now_ms;
        self.pause_ms = ROUND_INTERVALS * interval_ms;
        self.phase = Phase::Reading(own);
        Next::Ask(Request::Get { key: self.key.clone(), range: Some(0..HEAD_BYTES_MAX) })
    }

    /// Takes the answer to a [`Next::Ask`].
    pub fn answered(&mut self, now_ms: i64, answer: BucketResult) -> Next {
        match (std::mem::replace(&mut self.phase, Phase::Idle), answer) {
            (Phase::Reading(own), Ok(Response::Object(bytes, version))) => {
                match Head::split(&bytes) {
                    Some((found, _)) => self.compare(now_ms, own, found, version),
                    None => self.fail(now_ms, Problem::Unreadable),
                }
            }
            (Phase::Reading(own), Err(BucketError::NotFound)) => self.encode(own, None),
            (Phase::Writing(own), Ok(_)) => {
                self.seen = Some(own);
                self.succeed()
            }
            (_, Err(error)) => self.fail(now_ms, Problem::Bucket(error)),
            (phase, Ok(_)) => unreachable!("the bucket's response does not fit {phase:?}"),
        }
    }

    /// Takes the result of a [`Next::Encode`].
    pub fn sealed(&mut self, Sealed(put): Sealed) -> Next {
        let Some((own, request)) = put else { return self.succeed() };
        self.phase = Phase::Writing(own);
        Next::Ask(request)
    }

    /// Ends a [`Next::Encode`] whose body has passed [`OFFSETS_BYTES_MAX`]. The old backup stays.
    pub fn too_large(&mut self, now_ms: i64) -> Next {
        self.phase = Phase::Idle;
        self.fail(now_ms, Problem::TooLarge)
    }

    fn compare(&mut self, now_ms: i64, own: Head, found: Head, version: Version) -> Next {
        let is_related = own.origin.is_empty()
            || found.origin.is_empty()
            || own.origin.iter().any(|id| found.origin.contains(id));
        let has_other_writer = self.seen.replace(found.clone()).is_some_and(|seen| seen != found);
        if found.stamp.generation > own.stamp.generation {
            self.fail(now_ms, Problem::Restored)
        } else if !is_related {
            self.fail(now_ms, Problem::OtherOrigin)
        } else if found.stamp >= own.stamp || (has_other_writer && is_same_epoch(&found, &own)) {
            self.succeed()
        } else {
            self.encode(own, Some((found, version)))
        }
    }

    fn encode(&mut self, head: Head, replaces: Option<(Head, Version)>) -> Next {
        self.phase = Phase::Encoding;
        Next::Encode(Box::new(Draft { key: self.key.clone(), head, replaces }))
    }

    fn succeed(&mut self) -> Next {
        self.phase = Phase::Idle;
        self.confirmed_ms = self.begun_ms;
        self.problem = None;
        Next::Done
    }

    fn fail(&mut self, now_ms: i64, problem: Problem) -> Next {
        let mut from_ms = now_ms;
        if matches!(problem, Problem::Bucket(_)) {
            self.begun_ms = now_ms;
            self.pause_ms = self.pause_ms.min(RETRY_MS_MAX);
            from_ms = if self.problem.is_some() {
                self.report_from_ms
            } else {
                now_ms + REPORTED_AFTER_MS
            };
        }
        self.problem = Some(problem);
        self.report_from_ms = from_ms;
        Next::Done
    }
}
