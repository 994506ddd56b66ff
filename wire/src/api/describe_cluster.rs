//! DescribeCluster · key 60 · v0–2
//!
//! v1: brokers or controllers.  v2: brokers that are fenced.

use super::Api;
use super::metadata::OPERATIONS_UNKNOWN;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api =
    Api { key: 60, name: "DescribeCluster", min: 0, max: 2, advertised_min: 0, flexible_from: 0 };

/// The `endpoint_type` that selects brokers.
pub const ENDPOINTS_BROKERS: i8 = 1;
/// The `endpoint_type` that selects controllers.
pub const ENDPOINTS_CONTROLLERS: i8 = 2;

messages! {
    /// Asks for the cluster's id and nodes.
    DescribeClusterRequest, flexible 0 {
        /// Whether to return the client's authorized operations on the cluster.
        include_cluster_authorized_operations: bool => 0+;
        /// Which nodes to describe: 1 brokers, 2 controllers.
        endpoint_type: i8 => 1+, default ENDPOINTS_BROKERS;
        /// Whether to list fenced brokers too.
        include_fenced_brokers: bool => 2+;
        /// Ringlog's own: whether to describe the answering broker's HTTP port.
        include_http: bool => 0+ ignorable, tag 10050;
    }

    /// The cluster's id, controller and brokers.
    DescribeClusterResponse, flexible 0 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// The error code of the whole request.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 0+, null 0+;
        /// The kind of nodes that are described: 1 brokers, 2 controllers.
        endpoint_type: i8 => 1+, default ENDPOINTS_BROKERS;
        /// The cluster's id.
        cluster_id: String => 0+;
        /// The id of the node to which clients send requests for the controller, or -1.
        controller_id: i32 => 0+, default -1;
        /// The nodes.
        brokers: Vec<DescribeClusterBroker> => 0+;
        /// The client's authorized operations on the cluster, as a bit set.
        cluster_authorized_operations: i32 => 0+, default OPERATIONS_UNKNOWN;
        /// Ringlog's own: the `IP:PORT` to which the broker's HTTP port is bound, if it has one.
        http_address: String => 0+ ignorable, tag 10050;
        /// Ringlog's own: whether that port has TLS.
        http_has_tls: bool => 0+ ignorable, tag 10051;
    }

    /// A node.
    DescribeClusterBroker, flexible 0 {
        /// The node id.
        broker_id: i32 => 0+;
        /// The node's host name or address.
        host: String => 0+;
        /// The node's port.
        port: i32 => 0+;
        /// The broker's rack, or null.
        rack: Option<String> => 0+, null 0+;
        /// Whether the broker is fenced.
        is_fenced: bool => 2+;
    }
}
