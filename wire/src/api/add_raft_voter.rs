//! AddRaftVoter · key 80 · v0–1
//!
//! To the quorum's leader (KIP-853).

use super::Api;
use super::quorum::Listener;
use crate::message::messages;
use crate::uuid::Uuid;

/// The API's key and versions.
pub const API: Api =
    Api { key: 80, name: "AddRaftVoter", min: 0, max: 1, advertised_min: 0, flexible_from: 0 };

/// The response: an error code and a message.
pub type AddRaftVoterResponse = super::quorum::StatusResponse;

messages! {
    /// Makes an observer a voter.
    AddRaftVoterRequest, flexible 0 {
        /// The cluster's id.
        cluster_id: Option<String> => 0+, null 0+;
        /// How long the sender waits, in milliseconds.
        timeout_ms: i32 => 0+;
        /// The voter's node id.
        voter_id: i32 => 0+;
        /// The voter's directory id.
        voter_directory_id: Uuid => 0+;
        /// The voter's addresses.
        listeners: Vec<Listener> => 0+;
        /// Whether the response waits until the change is committed.
        ack_when_committed: bool => 1+, default true;
    }
}
