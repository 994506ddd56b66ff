//! A classic group as plain data, passed between the two group types when a group is converted.

use ringlog_wire::records::group::ClassicProtocol;

/// A classic group, as far as it becomes a consumer group or was one.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClassicSnapshot {
    /// Its id.
    pub group_id: String,
    /// Its generation; the consumer group's epoch.
    pub generation: i32,
    /// The type of its protocol; only "consumer" becomes a consumer group.
    pub protocol_type: Option<String>,
    /// The protocol that its members have agreed on.
    pub protocol_name: Option<String>,
    /// Its members, with what they have.
    pub members: Vec<ClassicMember>,
}

/// A member of a classic group.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClassicMember {
    /// Its id.
    pub member_id: String,
    /// A static member's instance id.
    pub instance_id: Option<String>,
    /// Its client id.
    pub client_id: String,
    /// Its address.
    pub client_host: String,
    /// How long it may take to join again, in milliseconds.
    pub rebalance_timeout_ms: i32,
    /// How long it may be silent, in milliseconds.
    pub session_timeout_ms: i32,
    /// The protocols that it can, the best first, and its subscription in each.
    pub protocols: Vec<ClassicProtocol>,
    /// What it has, as a serialized assignment; empty for a member that has never synced.
    pub assignment: Vec<u8>,
}

/// What a consumer group leaves behind when it becomes a classic group: a stable group, whose
/// members have what the target gave them.
#[derive(Clone, Debug, PartialEq)]
pub struct Downgrade {
    /// The group; its record has still to be written.
    pub group: ClassicSnapshot,
    /// Its members have to join again, for the target was not of the last epoch.
    pub rebalance: bool,
}
