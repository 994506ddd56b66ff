//! The small values with which the parts of the quorum name nodes and elections.

use ringlog_metadata::MetadataPosition;
pub use ringlog_metadata::image::ReplicaKey;

/// A host and a port.
pub type HostPort = (String, u16);

/// What a node must remember about elections. The file `quorum-state` stores it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ElectionState {
    /// The newest epoch that the node knows.
    pub epoch: i32,
    /// The leader of that epoch, if the node knows it.
    pub leader: Option<i32>,
    /// The candidate that has the node's vote in that epoch.
    pub voted: Option<ReplicaKey>,
}

/// Whether a node can commit records without any other node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitMode {
    /// It cannot.
    Shared,
    /// It has been the only voter for all records after this one.
    AloneAfter(MetadataPosition),
    /// Its log names it as the only voter, but several voters have committed later records.
    Superseded,
}

/// What a node must remember about commits. The mark of what was flushed stores it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommitState {
    /// The last record that the node knows to be committed.
    pub last: MetadataPosition,
    /// Whether the node commits by itself.
    pub commit_mode: CommitMode,
}

impl Default for CommitState {
    fn default() -> CommitState {
        CommitState { last: MetadataPosition::START, commit_mode: CommitMode::Shared }
    }
}
