//! RemoveRaftVoter · key 81 · v0
//!
//! To the quorum's leader (KIP-853).

use super::Api;
use crate::message::messages;
use crate::uuid::Uuid;

/// The API's key and versions.
pub const API: Api =
    Api { key: 81, name: "RemoveRaftVoter", min: 0, max: 0, advertised_min: 0, flexible_from: 0 };

/// The response: an error code and a message.
pub type RemoveRaftVoterResponse = super::quorum::StatusResponse;

messages! {
    /// Makes a voter an observer.
    RemoveRaftVoterRequest, flexible 0 {
        /// The cluster's id.
        cluster_id: Option<String> => 0+, null 0+;
        /// The voter's node id.
        voter_id: i32 => 0+;
        /// The voter's directory id.
        voter_directory_id: Uuid => 0+;
    }
}
