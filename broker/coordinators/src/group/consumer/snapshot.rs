//! A classic group as plain data, passed between the two group types when a group is converted.

use ringlog_wire::records::group::ClassicProtocol;

/// A classic group that is about to become a consumer group, or that results from a downgrade.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClassicSnapshot {
    /// The group id.
    pub group_id: String,
    /// The generation, which corresponds to the consumer group's epoch.
    pub generation: i32,
    /// The protocol type. Only a group of type "consumer" can become a consumer group.
    pub protocol_type: Option<String>,
    /// The protocol that the members have agreed on.
    pub protocol_name: Option<String>,
    /// The members and their assignments.
    pub members: Vec<ClassicMember>,
}

/// A member of a classic group.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClassicMember {
    /// The member id.
    pub member_id: String,
    /// A static member's instance id.
    pub instance_id: Option<String>,
    /// The member's client id.
    pub client_id: String,
    /// The address that the member connects from.
    pub client_host: String,
    /// How long a rebalance waits for the member to rejoin, in milliseconds.
    pub rebalance_timeout_ms: i32,
    /// How long the member may go without a heartbeat, in milliseconds.
    pub session_timeout_ms: i32,
    /// The member's protocols in order of preference, each with its serialized subscription.
    pub protocols: Vec<ClassicProtocol>,
    /// The member's serialized assignment. It is empty if the member has never synced.
    pub assignment: Vec<u8>,
}

/// The result of a downgrade: a stable classic group whose members have their target assignments.
#[derive(Clone, Debug, PartialEq)]
pub struct DowngradedGroup {
    /// The classic group. The caller must still write its record.
    pub group: ClassicSnapshot,
    /// Whether the members must rejoin, because the target assignment is out of date.
    pub rebalance: bool,
}
