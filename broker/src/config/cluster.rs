//! The configuration of a broker that joins a cluster.

use std::fmt;
use std::time::Duration;

use ringlog_machines::defaults::BrokerDefaults;

/// The only replica selector that Kafka ships (KIP-392).
const RACK_AWARE_SELECTOR: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";

/// Settings that are 1 on a single node, with Kafka's defaults for a cluster.
const REPLICA_COUNTS: [(&str, &str); 4] = [
    ("default.replication.factor", "1"),
    ("offsets.topic.replication.factor", "3"),
    ("transaction.state.log.min.isr", "2"),
    ("transaction.state.log.replication.factor", "3"),
];

/// Where a broker or controller listens. The host is looked up at each connection.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    /// A name or an IP address.
    pub host: String,
    /// The port.
    pub port: u16,
}

impl Address {
    /// Reads `HOST:PORT`. The `ID@` of Kafka's `controller.quorum.voters` may precede it.
    fn parse(text: &str) -> Option<Address> {
        let (host, port) = text.trim().rsplit('@').next()?.rsplit_once(':')?;
        let (host, port) = (host.trim_matches(['[', ']']).to_string(), port.parse().ok()?);
        (!host.is_empty() && !host.contains('/')).then_some(Address { host, port })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}:{}", self.host, self.port)
    }
}

/// What `--join` adds to the configuration.
#[derive(Clone, Debug)]
pub struct ClusterConfig {
    /// Where to look for the active controller; not empty.
    pub controllers: Vec<Address>,
    /// `--cluster-id`.
    pub cluster_id: Option<String>,
    /// `inter.broker.listener.name`: the name of this broker's only listener.
    pub listener: String,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// `broker.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: i64,
    /// `replica.lag.time.max.ms`.
    pub lag_ms_max: i64,
    /// `replica.fetch.wait.max.ms`.
    pub fetch_wait: Duration,
    /// `replica.fetch.response.max.bytes`.
    pub fetch_bytes_max: u64,
    /// `replica.fetch.max.bytes`.
    pub partition_bytes_max: i32,
    /// `replica.socket.timeout.ms`.
    pub socket_timeout: Duration,
    /// Whether `replica.selector.class` sends consumers to a replica in their rack.
    pub selects_by_rack: bool,
}

/// Reads `--join` and `--cluster-id`, and gives `defaults` the replication factors of a cluster.
pub(super) fn resolve(
    join: Option<String>,
    cluster_id: Option<String>,
    defaults: &mut BrokerDefaults,
) -> Result<Option<ClusterConfig>, String> {
    let Some(join) = join else {
        return match REPLICA_COUNTS.iter().find(|(name, _)| defaults.number(name) > 1) {
            Some((name, _)) => Err(format!("--set: {name} must be 1 without --join")),
            None if cluster_id.is_some() => Err("--cluster-id: it needs --join".into()),
            None => Ok(None),
        };
    };
    let controllers =
        join.split(',').map(Address::parse).collect::<Option<_>>().ok_or_else(|| {
            format!("--join: expected controllers as HOST:PORT,HOST:PORT, found {join:?}")
        })?;
    for (name, count) in REPLICA_COUNTS.iter().filter(|(_, count)| *count != "1") {
        defaults.set.entry(name.to_string()).or_insert(count.to_string());
    }
    let text = |name: &str| defaults.set.get(name).cloned().filter(|value| !value.is_empty());
    let span = |name: &str| Duration::from_millis(defaults.number(name) as u64);
    let selector = text("replica.selector.class");
    if selector.as_ref().is_some_and(|class| class != RACK_AWARE_SELECTOR) {
        return Err(format!("--set: replica.selector.class can only be {RACK_AWARE_SELECTOR}"));
    }
    let fetch_wait = span("replica.fetch.wait.max.ms");
    for longer in ["replica.socket.timeout.ms", "replica.lag.time.max.ms"] {
        if span(longer) <= fetch_wait {
            return Err(format!("--set: {longer} must be above replica.fetch.wait.max.ms"));
        }
    }
    Ok(Some(ClusterConfig {
        controllers,
        cluster_id,
        listener: text("inter.broker.listener.name").unwrap_or("PLAINTEXT".into()).to_uppercase(),
        rack: text("broker.rack"),
        heartbeat_interval_ms: defaults.number("broker.heartbeat.interval.ms"),
        lag_ms_max: defaults.number("replica.lag.time.max.ms"),
        fetch_wait,
        fetch_bytes_max: defaults.number("replica.fetch.response.max.bytes") as u64,
        partition_bytes_max: defaults.number("replica.fetch.max.bytes") as i32,
        socket_timeout: span("replica.socket.timeout.ms"),
        selects_by_rack: selector.is_some(),
    }))
}
