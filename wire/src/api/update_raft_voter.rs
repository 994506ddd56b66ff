//! UpdateRaftVoter · key 82 · v0
//!
//! From a voter to the quorum's leader (KIP-853). Left out: the response's optional field that
//! names the leader, which a voter also learns from its fetches.

use super::Api;
use super::quorum::Listener;
use crate::error::ErrorCode;
use crate::message::messages;
use crate::records::control::KRaftVersionFeature;
use crate::uuid::Uuid;

/// The API's key and versions.
pub const API: Api =
    Api { key: 82, name: "UpdateRaftVoter", min: 0, max: 0, advertised_min: 0, flexible_from: 0 };

messages! {
    /// Changes the addresses that the log lists for a voter.
    UpdateRaftVoterRequest, flexible 0 {
        /// The cluster's id.
        cluster_id: Option<String> => 0+, null 0+;
        /// The epoch that the sender knows.
        current_leader_epoch: i32 => 0+;
        /// The voter's node id.
        voter_id: i32 => 0+;
        /// The voter's directory id.
        voter_directory_id: Uuid => 0+;
        /// The voter's addresses.
        listeners: Vec<Listener> => 0+;
        /// The levels of `kraft.version` that the voter supports.
        k_raft_version_feature: KRaftVersionFeature => 0+, default KRaftVersionFeature::default();
    }

    /// The leader's decision.
    UpdateRaftVoterResponse, flexible 0 {
        /// For how many milliseconds the sender is throttled.
        throttle_time_ms: i32 => 0+;
        /// Why the request was refused, if it was.
        error_code: ErrorCode => 0+;
    }
}
