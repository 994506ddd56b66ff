//! A member of a classic group.

use std::collections::BTreeSet;
use std::sync::Arc;

use ringlog_wire::api::join_group::JoinGroupRequestProtocol;

use crate::coordinator::Ticket;

/// The memory overhead of a member, excluding its strings and bytes.
const MEMBER_OVERHEAD: usize = 512;
/// The memory overhead of a protocol, excluding its name and metadata.
const PROTOCOL_OVERHEAD: usize = 64;

/// A member's identity, protocols, assignment and pending requests.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Member {
    /// Its id; also its key in the group.
    pub id: Arc<str>,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// The client id from its request header.
    pub client_id: String,
    /// Where it connects from.
    pub client_host: String,
    /// How long a rebalance waits for it.
    pub rebalance_timeout_ms: i32,
    /// How long it may be silent.
    pub session_timeout_ms: i32,
    /// The supported protocols in order of preference, without duplicates.
    pub protocols: Vec<JoinGroupRequestProtocol>,
    /// The member's most recent assignment.
    pub assignment: Vec<u8>,
    /// Whether it has yet to complete a rebalance; until then a pending request does not keep it
    /// alive.
    pub is_new: bool,
    /// The pending JoinGroup.
    pub join: Option<Ticket>,
    /// The pending SyncGroup.
    pub sync: Option<Ticket>,
}

impl Member {
    /// The member's metadata for a protocol; empty if it does not support it.
    pub fn metadata(&self, protocol: &str) -> &[u8] {
        let found = self.protocols.iter().find(|known| known.name == protocol);
        found.map_or(&[], |known| &known.metadata)
    }

    /// The member's most preferred protocol among `candidates`.
    pub fn vote(&self, candidates: &BTreeSet<&str>) -> Option<&str> {
        self.protocols
            .iter()
            .map(|known| known.name.as_str())
            .find(|name| candidates.contains(name))
    }

    /// About how many bytes it takes in memory.
    pub fn bytes(&self) -> usize {
        MEMBER_OVERHEAD
            + 2 * self.id.len()
            + 2 * self.instance_id.as_ref().map_or(0, String::len)
            + self.client_id.len()
            + self.client_host.len()
            + self.assignment.len()
            + protocols_bytes(&self.protocols)
    }
}

/// About how many bytes protocols take in memory.
pub(crate) fn protocols_bytes(protocols: &[JoinGroupRequestProtocol]) -> usize {
    let each = |known: &JoinGroupRequestProtocol| {
        PROTOCOL_OVERHEAD + 2 * known.name.len() + known.metadata.len()
    };
    protocols.iter().map(each).sum()
}
