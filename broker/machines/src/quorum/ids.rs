//! The small values with which the parts of the quorum name nodes and elections.

use ringlog_wire::Uuid;

/// A host and a port.
pub type HostPort = (String, u16);

/// Identifies a replica of the metadata log. A node whose disk was wiped is another replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReplicaKey {
    /// The node id.
    pub id: i32,
    /// The id of the node's data directory.
    pub directory: Uuid,
}

/// What a node must remember about elections. The file `quorum-state` stores it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Election {
    /// The newest epoch that the node knows.
    pub epoch: i32,
    /// The leader of that epoch, if the node knows it.
    pub leader: Option<i32>,
    /// The candidate that has the node's vote in that epoch.
    pub voted: Option<ReplicaKey>,
}
