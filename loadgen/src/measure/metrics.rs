//! Reads the CPU time and the number of shards from the `/metrics` of Ringlog nodes, whose
//! processes the generator cannot see.
//!
//! A node tells these series to everybody who reaches its port, also if it has logins. So the
//! generator sends no password, and its user needs no right.

use std::time::Duration;

use ringlog_client::http::{CLUSTER_ID_PATH, HttpPort};
use ringlog_wire::api::describe_cluster;
use ureq::Agent;

use crate::cluster::Cluster;

/// How long a node may take to deliver its metrics.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The largest page of metrics that is read, in bytes.
const PAGE_BYTES_MAX: u64 = 64 << 20;

/// The metrics of all nodes of a cluster.
pub struct MetricsEndpoints {
    nodes: Vec<NodeEndpoint>,
    /// The shards of all nodes together.
    pub shards: usize,
}

impl MetricsEndpoints {
    /// Asks each broker for its HTTP port, in whose place the user may have chosen a `port`.
    /// Returns `None` if a broker names none, as Apache Kafka does.
    ///
    /// # Errors
    /// A node's metrics cannot be read. The text says why.
    pub fn find(cluster: &Cluster, port: Option<u16>) -> Result<Option<MetricsEndpoints>, String> {
        let mut found = MetricsEndpoints { nodes: Vec::new(), shards: 0 };
        for id in cluster.brokers() {
            let Some(mut named) = ask_for_port(cluster, id) else { return Ok(None) };
            named.bound.set_port(port.unwrap_or(named.bound.port()));
            let agent = named.agent(&cluster.security, TIMEOUT);
            let node = NodeEndpoint { url: named.url(), agent };
            let page = node.get("/metrics")?;
            let label = format!("node_id=\"{id}\"");
            let has_id = samples(&page, "ringlog_build_info").any(|it| it.contains(&label));
            if !has_id || !named.is_own(&node.get(CLUSTER_ID_PATH)?) {
                return Err(format!("{} does not belong to this cluster's broker {id}", node.url));
            }
            found.shards += samples(&page, "ringlog_shard_cpu_seconds_total").count();
            found.nodes.push(node);
        }
        Ok(Some(found).filter(|found| !found.nodes.is_empty()))
    }

    /// The CPU time of all nodes since their starts, unless one does not answer.
    pub fn cpu_seconds(&self) -> Option<f64> {
        let of_node = |node: &NodeEndpoint| {
            let page = node.get("/metrics").ok()?;
            samples(&page, "process_cpu_seconds_total").next()?.trim().parse::<f64>().ok()
        };
        self.nodes.iter().map(of_node).sum()
    }
}

fn ask_for_port(cluster: &Cluster, broker: i32) -> Option<HttpPort> {
    let mut control = cluster.connect(broker).ok()?;
    let response = control.call(&describe_cluster::API, &HttpPort::request()).ok()?;
    HttpPort::of(control.peer(), response)
}

struct NodeEndpoint {
    url: String,
    agent: Agent,
}

impl NodeEndpoint {
    fn get(&self, path: &str) -> Result<String, String> {
        let url = format!("{}{path}", self.url);
        let failed = |error| format!("{url}: {error}");
        let mut response = self.agent.get(&url).call().map_err(failed)?;
        if !response.status().is_success() {
            return Err(format!("{url} answers {}", response.status()));
        }
        response.body_mut().with_config().limit(PAGE_BYTES_MAX).read_to_string().map_err(failed)
    }
}

/// The labels and the value of each sample of the metric with this name.
fn samples<'a>(page: &'a str, name: &'a str) -> impl Iterator<Item = &'a str> {
    page.lines().filter_map(move |line| line.strip_prefix(name))
}
