//! Reads the CPU time and the number of shards from the `/metrics` of Ringlog nodes, whose
//! processes the generator cannot see.

use std::collections::BTreeMap;
use std::time::Duration;

/// How long a node may take to deliver its metrics.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The largest page of metrics that is read, in bytes.
const PAGE_BYTES_MAX: u64 = 64 << 20;

/// The metrics of all nodes of a cluster.
pub struct MetricsEndpoints {
    urls: Vec<String>,
    /// The shards of all nodes together.
    pub shards: usize,
}

impl MetricsEndpoints {
    /// Tries this `port` on the host of each broker, whose `addresses` are listed by node id.
    /// Returns `None` unless each of those nodes answers there.
    pub fn find(addresses: &BTreeMap<i32, String>, port: u16) -> Option<MetricsEndpoints> {
        let mut found = MetricsEndpoints { urls: Vec::new(), shards: 0 };
        for (id, address) in addresses {
            let url = match address.rsplit_once(':')?.0 {
                host if host.contains(':') => format!("http://[{host}]:{port}/metrics"),
                host => format!("http://{host}:{port}/metrics"),
            };
            let page = get(&url)?;
            let label = format!("node_id=\"{id}\"");
            samples(&page, "ringlog_build_info").find(|sample| sample.contains(&label))?;
            found.shards += samples(&page, "ringlog_shard_cpu_seconds_total").count();
            found.urls.push(url);
        }
        Some(found)
    }

    /// Whether a node has metrics about this topic. Otherwise the port belongs to another cluster.
    pub fn knows_topic(&self, name: &str) -> bool {
        let label = format!("topic=\"{name}\"");
        self.urls.iter().filter_map(|url| get(url)).any(|page| page.contains(&label))
    }

    /// The CPU time of all nodes since their starts, unless one does not answer.
    pub fn cpu_seconds(&self) -> Option<f64> {
        let of_node = |url: &String| {
            let page = get(url)?;
            samples(&page, "process_cpu_seconds_total").next()?.trim().parse::<f64>().ok()
        };
        self.urls.iter().map(of_node).sum()
    }
}

fn get(url: &str) -> Option<String> {
    let config = ureq::get(url).config().proxy(None).max_redirects(0).timeout_global(Some(TIMEOUT));
    let mut response = config.build().call().ok()?;
    response.body_mut().with_config().limit(PAGE_BYTES_MAX).read_to_string().ok()
}

/// The labels and the value of each sample of the metric with this name.
fn samples<'a>(page: &'a str, name: &'a str) -> impl Iterator<Item = &'a str> {
    page.lines().filter_map(move |line| line.strip_prefix(name))
}
