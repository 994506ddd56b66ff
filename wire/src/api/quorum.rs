//! The structures that several APIs of the KRaft quorum share.

use crate::error::ErrorCode;
use crate::message::messages;

messages! {
    /// An address at which a controller listens.
    Listener, flexible 0 {
        /// The listener's name.
        name: String => 0+;
        /// The host.
        host: String => 0+;
        /// The port.
        port: u16 => 0+;
    }

    /// Ringlog's own structure: a record that a quorum of several voters has committed. It shows a
    /// node that takes itself for the only voter that its data directory is an old copy.
    SharedCommit, flexible 0 {
        /// The record's offset, or -1 if the sender knows no such record.
        offset: i64 => 0+, default -1;
        /// The record's epoch.
        epoch: i32 => 0+;
    }

    /// The address of the leader that a response names.
    NodeEndpoint, flexible 0 {
        /// The leader's node id.
        node_id: i32 => 0+;
        /// The host.
        host: String => 0+;
        /// The port.
        port: u16 => 0+;
    }

    /// The response to BeginQuorumEpoch and to EndQuorumEpoch.
    EpochResponse, flexible 0 {
        /// The error of the whole request.
        error_code: ErrorCode => 0+;
        /// The metadata topic.
        topics: Vec<EpochTopic> => 0+;
        /// The address of the leader.
        node_endpoints: Vec<NodeEndpoint> => 0+, tag 0;
    }

    /// The metadata topic in a response.
    EpochTopic, flexible 0 {
        /// The topic's name.
        topic_name: String => 0+;
        /// Its only partition.
        partitions: Vec<EpochResult> => 0+;
    }

    /// The leader and epoch that the responder knows after the request.
    EpochResult, flexible 0 {
        /// The partition index.
        partition_index: i32 => 0+;
        /// Why the request was refused, if it was.
        error_code: ErrorCode => 0+;
        /// The leader's node id, or -1.
        leader_id: i32 => 0+;
        /// The epoch.
        leader_epoch: i32 => 0+;
    }

    /// The response to AddRaftVoter, RemoveRaftVoter, ControllerRegistration, UnregisterBroker and
    /// UnregisterController.
    StatusResponse, flexible 0 {
        /// For how many milliseconds the sender is throttled.
        throttle_time_ms: i32 => 0+;
        /// Why the request was refused, if it was.
        error_code: ErrorCode => 0+;
        /// An explanation of the error.
        error_message: Option<String> => 0+, null 0+, default Some(String::new());
    }
}

impl Eq for SharedCommit {}
