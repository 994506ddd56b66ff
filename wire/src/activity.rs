//! DescribeActivity · v0. This request is Ringlog's own. It asks one broker what its clients have
//! done in the last seconds, for `ringlog top`, `ringlog client list` and the console.
//!
//! Its key lies far from Kafka's, and a broker names it only to [Ringlog's tools](is_from_tool).

use std::ops::AddAssign;

use crate::api::Api;
use crate::message::messages;
use crate::mirror::CONSOLE_CLIENT_ID;

/// The client id of Ringlog's commands.
pub const COMMAND_CLIENT_ID: &str = "ringlog";

/// The API's key and versions.
pub const API: Api = Api {
    key: 0x524f,
    name: "DescribeActivity",
    min: 0,
    max: 0,
    advertised_min: 0,
    flexible_from: 0,
};

/// Client ids that differ only behind this many bytes count as one.
const CLIENT_ID_BYTES_MAX: usize = 200;

/// The part of a client id that a broker keeps for its measurements.
pub fn kept_client_id(client_id: &str) -> &str {
    crate::text::prefix(client_id, CLIENT_ID_BYTES_MAX)
}

/// Whether a client says that it is one of Ringlog's commands, or the console.
pub fn is_from_tool(client_id: Option<&str>) -> bool {
    matches!(client_id, Some(COMMAND_CLIENT_ID | CONSOLE_CLIENT_ID))
}

messages! {
    /// Chooses the lists of the response.
    DescribeActivityRequest, flexible 0 {
        /// Whether `clients` and `topics` are wanted.
        include_traffic: bool => 0+;
        /// Whether the connections that a quota has throttled lately are wanted.
        include_throttled: bool => 0+;
        /// Whether the other connections are wanted.
        include_unthrottled: bool => 0+;
    }

    /// What a broker's shards have seen in their last measurement.
    DescribeActivityResponse, flexible 0 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// How many shards have no recent measurement, so that the lists lack their part.
        missing_shards: i32 => 0+;
        /// Whether other users' clients are left out, for lack of Describe on the cluster.
        hides_other_users: bool => 0+;
        /// The clients that were active.
        clients: Vec<ClientActivity> => 0+;
        /// The topics that were active, as far as the user may describe them.
        topics: Vec<TopicActivity> => 0+;
        /// The open connections.
        connections: Vec<ConnectionActivity> => 0+;
    }

    /// Amounts per second.
    TrafficRates, flexible 0 {
        /// The bytes that the broker has received.
        bytes_in: f64 => 0+;
        /// The bytes that it has sent.
        bytes_out: f64 => 0+;
        /// The requests that it has answered.
        requests: f64 => 0+;
        /// Those whose responses had an error.
        errors: f64 => 0+;
        /// The seconds for which quotas have paused connections.
        throttled_seconds: f64 => 0+;
    }

    /// The traffic of all connections with one user and one client id.
    ClientActivity, flexible 0 {
        /// The user, or null for the sum of all for which there was no room.
        user: Option<String> => 0+, null 0+;
        /// The client id, or null for the sum of all for which there was no room.
        client_id: Option<String> => 0+, null 0+;
        /// The traffic.
        rates: TrafficRates => 0+, default TrafficRates::default();
    }

    /// The traffic of a topic's producers and consumers.
    TopicActivity, flexible 0 {
        /// The topic's name.
        name: String => 0+;
        /// Its active partitions. The rates of one that appears several times add up.
        partitions: Vec<PartitionActivity> => 0+;
    }

    /// The traffic of a partition's producers and consumers.
    PartitionActivity, flexible 0 {
        /// The partition's index.
        index: i32 => 0+;
        /// The traffic. A fetch counts as a request only if it gets records or an error.
        rates: TrafficRates => 0+, default TrafficRates::default();
    }

    /// An open connection.
    ConnectionActivity, flexible 0 {
        /// The client's `IP:PORT`.
        address: String => 0+;
        /// The name of the listener that has accepted the connection.
        listener: String => 0+;
        /// The user.
        user: String => 0+;
        /// The client id of the last request.
        client_id: String => 0+;
        /// The name and the version of the client's software, if it has told them.
        software: Option<String> => 0+, null 0+;
        /// For how many milliseconds the connection has been open.
        age_ms: i64 => 0+;
        /// The name of the quota that has throttled the connection lately, if one has.
        throttled_by: Option<String> => 0+, null 0+;
        /// The traffic.
        rates: TrafficRates => 0+, default TrafficRates::default();
    }
}

impl AddAssign<&TrafficRates> for TrafficRates {
    fn add_assign(&mut self, other: &TrafficRates) {
        self.bytes_in += other.bytes_in;
        self.bytes_out += other.bytes_out;
        self.requests += other.requests;
        self.errors += other.errors;
        self.throttled_seconds += other.throttled_seconds;
    }
}
