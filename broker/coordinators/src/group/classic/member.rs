//! A member of a classic group.

use std::collections::BTreeSet;
use std::sync::Arc;

use ringlog_wire::api::join_group::JoinGroupRequestProtocol;

use crate::RequestTicket;

/// The memory overhead of a member in bytes, excluding its strings and byte arrays.
const MEMBER_OVERHEAD: usize = 512;
/// The memory overhead of a protocol in bytes, excluding its name and metadata.
const PROTOCOL_OVERHEAD: usize = 64;

/// A member's identity, protocols, assignment and pending requests.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ClassicGroupMember {
    /// The member id, which is also the member's key in the group.
    pub id: Arc<str>,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// The client id from the member's request header.
    pub client_id: String,
    /// The address that the member connects from.
    pub client_host: String,
    /// How long a rebalance waits for the member to rejoin.
    pub rebalance_timeout_ms: i32,
    /// How long the member may go without a heartbeat before it is removed.
    pub session_timeout_ms: i32,
    /// The supported protocols in order of preference, without duplicates.
    pub protocols: Vec<JoinGroupRequestProtocol>,
    /// The member's most recent assignment.
    pub assignment: Vec<u8>,
    /// Whether the member has not completed a rebalance yet. A pending request does not keep such a
    /// member alive.
    pub is_new: bool,
    /// The pending JoinGroup.
    pub join: Option<RequestTicket>,
    /// The pending SyncGroup.
    pub sync: Option<RequestTicket>,
}

impl ClassicGroupMember {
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

    /// The approximate memory use of the member, in bytes.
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

/// The approximate memory use of `protocols`, in bytes.
pub(crate) fn protocols_bytes(protocols: &[JoinGroupRequestProtocol]) -> usize {
    let each = |known: &JoinGroupRequestProtocol| {
        PROTOCOL_OVERHEAD + 2 * known.name.len() + known.metadata.len()
    };
    protocols.iter().map(each).sum()
}
