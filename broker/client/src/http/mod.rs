//! Finds a broker's HTTP port, and tells whether it belongs to the broker's cluster.

use std::net::SocketAddr;
use std::time::Duration;

use aws_lc_rs::digest;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ringlog_wire::api::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
use ureq::Agent;

pub use self::tls::{agent, system_tls};
use crate::SecurityConfig;

mod tls;

/// The path at which a broker's HTTP port says to which cluster it belongs.
pub const CLUSTER_ID_PATH: &str = "/cluster-id";

/// What [`CLUSTER_ID_PATH`] tells a stranger. A client that knows the id can recognise its cluster
/// by this before it sends a password, and nobody else learns the id.
pub fn cluster_fingerprint(cluster_id: &str) -> String {
    let digest = digest::digest(&digest::SHA256, cluster_id.as_bytes());
    format!("sha256:{}", STANDARD.encode(digest))
}

/// The HTTP port that a broker has named.
#[derive(Debug)]
pub struct HttpPort {
    /// The host by which the broker was reached.
    pub host: String,
    /// The broker's `--http-listen`.
    pub bound: SocketAddr,
    /// Whether the port serves HTTPS.
    pub has_tls: bool,
    cluster_id: String,
}

impl HttpPort {
    /// The request that asks a broker for its port.
    pub fn request() -> DescribeClusterRequest {
        DescribeClusterRequest { include_http: true, ..Default::default() }
    }

    /// The port in the `response` of the broker at this `address`. Apache Kafka names none.
    pub fn of(address: &str, response: DescribeClusterResponse) -> Option<HttpPort> {
        Some(HttpPort {
            host: address.rsplit_once(':').map_or(address, |(host, _)| host).into(),
            bound: response.http_address.parse().ok()?,
            has_tls: response.http_has_tls,
            cluster_id: response.cluster_id,
        })
    }

    fn scheme(&self) -> &'static str {
        if self.has_tls { "https" } else { "http" }
    }

    /// The address of the port, without a slash at its end.
    pub fn url(&self) -> String {
        format!("{}://{}:{}", self.scheme(), self.host, self.bound.port())
    }

    /// A client with the TLS settings of the Kafka client, or else with the system's authorities.
    pub fn agent(&self, security: &SecurityConfig, timeout: Duration) -> Agent {
        agent(Vec::from_iter(security.tls.clone().or_else(|| system_tls(self.scheme()))), timeout)
    }

    /// Whether this answer to [`CLUSTER_ID_PATH`] is that of the broker's cluster. Behind a tunnel
    /// or a container's mapped ports, the port may be that of something else.
    pub fn is_own(&self, answer: &str) -> bool {
        answer.trim() == self.cluster_id || answer.trim() == cluster_fingerprint(&self.cluster_id)
    }
}
