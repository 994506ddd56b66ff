//! Stops a node that was restored from the time when it was the only voter.
//!
//! Such a node elects itself and reuses the quorum's epochs and offsets, so a comparison of the
//! logs cannot expose it. It sends no requests, but its responses would make the others follow it.
//! So each request whose response can name a leader carries a record that several voters have
//! committed. If the node has been alone since before that record, it stops without a response.

use ringlog_metadata::MetadataPosition;
use ringlog_wire::api::quorum::SharedCommit;

use super::{CommitMode, CommitState, Quorum, rank};

/// What a node with [`CommitMode::Superseded`] tells its operator.
pub const SUPERSEDED: &str = "the data directory is an old copy, from the time when this node was \
    the only voter. The other voters have gone on without it. Move the directory aside, and start \
    this node with an empty one and --voters. Keep the old directory, because partitions with a \
    single replica, and records that this node has taken since the restore, exist only there. Only \
    if all other voters are lost for good, run `ringlog force-quorum` instead";

impl Quorum {
    /// What this node knows about commits, including what it knew before its start.
    pub fn commits(&self) -> CommitState {
        let last = self.log.last_below(self.high_watermark).max(self.committed_at_start);
        CommitState { last, commit_mode: self.commit_mode }
    }

    /// The last record that this node knows to be committed, if it had several voters.
    pub fn shared_commit(&self) -> SharedCommit {
        let last = self.commits().last;
        last.as_shared_commit(self.voters.at(last.offset))
    }

    /// Whether this node has found that its log and the quorum's cannot both be true. Neither the
    /// controller nor the broker of its process may go on then.
    pub fn has_diverged(&self) -> bool {
        self.has_refused_leader || self.is_superseded()
    }

    /// Whether this node has stored [`CommitMode::Superseded`].
    pub fn is_superseded(&self) -> bool {
        self.disk.stored_commit_mode() == Some(CommitMode::Superseded)
    }

    /// Call this whenever the voters may have changed.
    pub(super) fn update_commit_mode(&mut self) {
        let is_alone = self.is_only_voter() && !self.has_lost_records();
        self.commit_mode = match self.commit_mode {
            CommitMode::Shared if is_alone => CommitMode::AloneAfter(self.log.last()),
            CommitMode::AloneAfter(_) if !is_alone => CommitMode::Shared,
            unchanged => unchanged,
        };
    }

    /// Takes the record in another node's request.
    pub(super) fn check_shared_commit(
        &mut self,
        cluster_id: &Option<String>,
        theirs: &SharedCommit,
    ) {
        // Epochs count first, so a survivor of `force-quorum` outranks the lost voters.
        if let CommitMode::AloneAfter(own) = self.commit_mode
            && cluster_id.as_ref() == Some(&self.config.cluster_id)
            && rank(MetadataPosition { offset: theirs.offset, epoch: theirs.epoch }) > rank(own)
        {
            self.commit_mode = CommitMode::Superseded;
        }
    }
}
