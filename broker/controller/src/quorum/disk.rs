//! The quorum's writes. They run in order, one group at a time, and never block the quorum: a node
//! with a slow disk still answers and still keeps its leader informed that it is alive.

use std::sync::Arc;

use ringlog_metadata::MetadataPosition;
use ringlog_metadata::snapshot::SnapshotId;

use super::ids::{CommitMode, CommitState, ElectionState};
use super::log::LogEntry;

/// One change to the files of the metadata log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskOp {
    /// Replace `quorum-state`.
    Store(ElectionState),
    /// Append a batch.
    Append(LogEntry),
    /// Remove the batches after the record `last`. Before that, durably replace the mark of what
    /// was flushed with `flushed`, so that a restart does not take the truncation for damage.
    Truncate {
        /// The last record that stays.
        last: MetadataPosition,
        /// The new mark.
        flushed: MetadataPosition,
    },
    /// Write this snapshot, and then remove all batches.
    Install(SnapshotId, Arc<[u8]>),
}

/// Writes that end with one flush.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskWork {
    /// The writes, in order.
    pub ops: Vec<DiskOp>,
    /// The mark to note after the flush, for [`super::StoredRaftState::flushed`].
    pub flushed: MetadataPosition,
    /// What to note with that mark, for [`super::StoredRaftState::commits`].
    pub commits: CommitState,
}

#[derive(Clone, Copy, Debug)]
struct RunningWrites {
    /// The last record that they flush.
    last: MetadataPosition,
    /// Whether they store an election.
    has_election: bool,
}

pub(super) struct DiskQueue {
    queued: Vec<DiskOp>,
    running: Option<RunningWrites>,
    has_queued_election: bool,
    /// What the last writes have noted, or are about to note.
    commits: CommitState,
    /// The last record of the log that is flushed.
    pub durable: MetadataPosition,
}

impl DiskQueue {
    pub fn new(durable: MetadataPosition, commits: CommitState) -> DiskQueue {
        DiskQueue {
            queued: Vec::new(),
            running: None,
            has_queued_election: false,
            commits,
            durable,
        }
    }

    pub fn push(&mut self, op: DiskOp) {
        let kept = match op {
            DiskOp::Truncate { last, .. } => Some(last),
            DiskOp::Install(..) => Some(MetadataPosition::START),
            DiskOp::Store(_) | DiskOp::Append(_) => None,
        };
        if let Some(kept) = kept {
            self.durable = self.durable.min(kept);
            if let Some(it) = &mut self.running {
                it.last = kept.min(it.last);
            }
        }
        self.has_queued_election |= matches!(op, DiskOp::Store(_));
        self.queued.push(op);
    }

    pub fn is_storing_election(&self) -> bool {
        self.has_queued_election || self.running.is_some_and(|it| it.has_election)
    }

    /// The commit mode on the disk, unless writes are running.
    pub fn stored_commit_mode(&self) -> Option<CommitMode> {
        self.running.is_none().then_some(self.commits.commit_mode)
    }

    pub fn take(
        &mut self,
        last: MetadataPosition,
        lost_until: Option<MetadataPosition>,
        commits: CommitState,
    ) -> Option<DiskWork> {
        if self.running.is_some() || self.queued.is_empty() && commits == self.commits {
            return None;
        }
        self.commits = commits;
        let has_election = std::mem::take(&mut self.has_queued_election);
        self.running = Some(RunningWrites { last, has_election });
        let ops = std::mem::take(&mut self.queued);
        Some(DiskWork { ops, flushed: lost_until.unwrap_or(last), commits })
    }

    /// Returns whether the writes that have ended stored an election.
    pub fn done(&mut self) -> bool {
        let RunningWrites { last, has_election } =
            self.running.take().expect("writes were running");
        self.durable = last;
        has_election
    }
}
