//! Keeps one backup up to date. In each round, a writer reads the head of the backup in the bucket,
//! and replaces the backup if its own state is newer and differs.
//!
//! Every broker has a writer for the metadata, and nobody elects one of them. A writer that finds a
//! new backup from somebody else leaves this round to that writer. So one broker does the work, and
//! another takes over within two rounds when it dies or loses its access to the bucket.

use super::{Backup, BackupHeader, OFFSETS_BYTES_MAX, SCHEMAS_PREFIX};
use crate::tier::bucket::{
    BucketError, BucketRequest, BucketResponse, BucketResult, ObjectVersion, PutCondition,
};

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
pub enum BackupProblem {
    /// A request has failed.
    Bucket(BucketError),
    /// The backup in the bucket is damaged, or from a later version of Ringlog.
    Unreadable,
    /// `ringlog restore` has given the bucket to another cluster.
    Restored,
    /// The backup in the bucket comes from another log; see [`BackupHeader::origin`].
    OtherOrigin,
    /// The committed offsets or the schemas take more than [`OFFSETS_BYTES_MAX`].
    TooLarge,
}

/// What the caller has to do next for a [`BackupWriter`].
#[derive(Debug)]
pub enum BackupAction {
    /// Send the request, and pass its answer to [`BackupWriter::answered`].
    Ask(BucketRequest),
    /// Encode the state, call [`BackupDraft::seal`], and pass the result to
    /// [`BackupWriter::sealed`].
    Encode(Box<BackupDraft>),
    /// The round has ended.
    Done,
}

/// A backup that lacks only its body.
#[derive(Debug)]
pub struct BackupDraft {
    key: String,
    head: BackupHeader,
    replaces: Option<(BackupHeader, ObjectVersion)>,
}

/// The put of a new backup, or nothing if the bucket has the same state already.
#[derive(Debug)]
pub struct SealedBackup(Option<(BackupHeader, BucketRequest)>);

impl BackupDraft {
    /// Completes the backup. This takes time in proportion to `body`, so a shard must not call it.
    pub fn seal(self, body: Vec<u8>) -> SealedBackup {
        let backup = Backup::new(self.head, body);
        let condition = match self.replaces {
            None => PutCondition::Absent,
            // In a new epoch the same state is written again, because that fences the old writer.
            Some((old, _))
                if is_same_epoch(&old, &backup.head) && old.checksum == backup.head.checksum =>
            {
                return SealedBackup(None);
            }
            Some((_, version)) => PutCondition::Unchanged(version),
        };
        let put = BucketRequest::Put { key: self.key, bytes: backup.encode(), condition };
        SealedBackup(Some((backup.head, put)))
    }
}

fn is_same_epoch(one: &BackupHeader, other: &BackupHeader) -> bool {
    (one.stamp.generation, one.stamp.epoch) == (other.stamp.generation, other.stamp.epoch)
}

/// What a writer waits for. The head is that of its own state.
#[derive(Debug)]
enum BackupPhase {
    Idle,
    Reading(BackupHeader),
    Encoding,
    Writing(BackupHeader),
}

/// Keeps one backup up to date. All times are milliseconds of the steady clock.
#[derive(Debug)]
pub struct BackupWriter {
    key: String,
    phase: BackupPhase,
    /// When the last round began, and the pause between two rounds at that time.
    begun_ms: i64,
    pause_ms: i64,
    /// The head that this writer has last read or written.
    seen: Option<BackupHeader>,
    /// When the last successful round began.
    confirmed_ms: i64,
    /// The failure of the last round.
    problem: Option<BackupProblem>,
    /// The time from which that failure is reported.
    report_from_ms: i64,
}

impl BackupWriter {
    /// A writer of the backup under `key`, whose first round is due at once.
    pub fn new(key: String, now_ms: i64) -> BackupWriter {
        BackupWriter {
            key,
            phase: BackupPhase::Idle,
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
        let is_race =
            |it: &BackupProblem| *it == BackupProblem::Bucket(BucketError::ConditionFailed);
        self.problem.as_ref().is_some_and(|problem| !is_race(problem))
    }

    /// What is wrong and what to do about it, unless the failure may still be a short one.
    pub fn report(&self, now_ms: i64) -> Option<String> {
        if now_ms < self.report_from_ms {
            return None;
        }
        let problem = self.problem.as_ref()?;
        let why = match problem {
            BackupProblem::Bucket(error) => format!(
                "A request to the bucket has failed ({error}). Check the bucket and the \
                 credentials; the backups resume by themselves"
            ),
            BackupProblem::Unreadable => {
                "It is damaged, or from a later version of Ringlog. Delete the \
                 object, and a new one is written"
                    .into()
            }
            BackupProblem::Restored => {
                "Another cluster was restored from the bucket and owns it now. \
                 Move the clients to that cluster, and stop this one"
                    .into()
            }
            BackupProblem::OtherOrigin => {
                "It comes from an earlier cluster with the same id, or from an \
                 earlier __consumer_offsets. If that cluster was lost, stop this one and run \
                 `ringlog restore`. Otherwise delete the object, and a new one is written"
                    .into()
            }
            BackupProblem::TooLarge if self.key.starts_with(SCHEMAS_PREFIX) => format!(
                "The topic _schemas has more than {} MiB. Delete schemas that are not needed \
                 permanently, and let the topic be compacted",
                OFFSETS_BYTES_MAX >> 20
            ),
            BackupProblem::TooLarge => format!(
                "The offsets in that partition of __consumer_offsets take more than {} MiB. \
                 Delete groups that are not needed, above all those with very long ids",
                OFFSETS_BYTES_MAX >> 20
            ),
        };
        Some(format!("The backup {} is not being updated. {why}.", self.key))
    }

    /// Begins a round for the state that `own` describes. `interval_ms` is the task interval.
    pub fn begin(&mut self, now_ms: i64, interval_ms: i64, own: BackupHeader) -> BackupAction {
        self.begun_ms = now_ms;
        self.pause_ms = ROUND_INTERVALS * interval_ms;
        self.phase = BackupPhase::Reading(own);
        BackupAction::Ask(BucketRequest::Get {
            key: self.key.clone(),
            range: Some(0..HEAD_BYTES_MAX),
        })
    }

    /// Takes the answer to a [`BackupAction::Ask`].
    pub fn answered(&mut self, now_ms: i64, response: BucketResult) -> BackupAction {
        match (std::mem::replace(&mut self.phase, BackupPhase::Idle), response) {
            (BackupPhase::Reading(own), Ok(BucketResponse::Object(bytes, version))) => {
                match BackupHeader::split(&bytes) {
                    Some((found, _)) => self.compare(now_ms, own, found, version),
                    None => self.fail(now_ms, BackupProblem::Unreadable),
                }
            }
            (BackupPhase::Reading(own), Err(BucketError::NotFound)) => self.encode(own, None),
            (BackupPhase::Writing(own), Ok(_)) => {
                self.seen = Some(own);
                self.succeed()
            }
            (_, Err(error)) => self.fail(now_ms, BackupProblem::Bucket(error)),
            (phase, Ok(_)) => unreachable!("the bucket's response does not fit {phase:?}"),
        }
    }

    /// Takes the result of a [`BackupAction::Encode`].
    pub fn sealed(&mut self, SealedBackup(put): SealedBackup) -> BackupAction {
        let Some((own, request)) = put else { return self.succeed() };
        self.phase = BackupPhase::Writing(own);
        BackupAction::Ask(request)
    }

    /// Ends a [`BackupAction::Encode`] whose body has passed [`OFFSETS_BYTES_MAX`]. The old backup
    /// stays.
    pub fn too_large(&mut self, now_ms: i64) -> BackupAction {
        self.phase = BackupPhase::Idle;
        self.fail(now_ms, BackupProblem::TooLarge)
    }

    fn compare(
        &mut self,
        now_ms: i64,
        own: BackupHeader,
        found: BackupHeader,
        version: ObjectVersion,
    ) -> BackupAction {
        let is_related = own.origin.is_empty()
            || found.origin.is_empty()
            || own.origin.iter().any(|id| found.origin.contains(id));
        let has_other_writer = self.seen.replace(found.clone()).is_some_and(|seen| seen != found);
        if found.stamp.generation > own.stamp.generation {
            self.fail(now_ms, BackupProblem::Restored)
        } else if !is_related {
            self.fail(now_ms, BackupProblem::OtherOrigin)
        } else if found.stamp >= own.stamp || (has_other_writer && is_same_epoch(&found, &own)) {
            self.succeed()
        } else {
            self.encode(own, Some((found, version)))
        }
    }

    fn encode(
        &mut self,
        head: BackupHeader,
        replaces: Option<(BackupHeader, ObjectVersion)>,
    ) -> BackupAction {
        self.phase = BackupPhase::Encoding;
        BackupAction::Encode(Box::new(BackupDraft { key: self.key.clone(), head, replaces }))
    }

    fn succeed(&mut self) -> BackupAction {
        self.phase = BackupPhase::Idle;
        self.confirmed_ms = self.begun_ms;
        self.problem = None;
        BackupAction::Done
    }

    fn fail(&mut self, now_ms: i64, problem: BackupProblem) -> BackupAction {
        let mut from_ms = now_ms;
        if matches!(problem, BackupProblem::Bucket(_)) {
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
        BackupAction::Done
    }
}
