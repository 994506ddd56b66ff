//! The configuration of a node's place in its cluster. A single node is a cluster of one.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ringlog_metadata::defaults::BrokerDefaults;
use ringlog_shard::tls::ClientTls;
use ringlog_wire::Address;
use ringlog_wire::sasl::login::SaslCredentials;
use ringlog_wire::security::SecurityProtocol;

use crate::flags::ReplicationMode;
use crate::origin::ConfigReport;
use crate::sources::ConfigInputs;
use crate::tls::ListenerTls;

/// The only replica selector that Kafka ships (KIP-392).
const RACK_AWARE_SELECTOR: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";

/// The longest cluster id in bytes. The ids that Kafka's tools make have 22.
const CLUSTER_ID_BYTES_MAX: usize = 255;

/// The default of `--new-address-wait-seconds`. Kubernetes' DNS and Java each keep an address for
/// 30 seconds, and a pod's name changes a moment after the pod has started.
const NEW_ADDRESS_WAIT_SECONDS: u16 = 35;

/// Settings that are 1 on a single node, with Kafka's defaults for a cluster.
const REPLICA_COUNTS: [(&str, &str); 6] = [
    ("default.replication.factor", "1"),
    ("offsets.topic.replication.factor", "3"),
    ("share.coordinator.state.topic.min.isr", "2"),
    ("share.coordinator.state.topic.replication.factor", "3"),
    ("transaction.state.log.min.isr", "2"),
    ("transaction.state.log.replication.factor", "3"),
];

/// How a broker reaches its controllers and the other brokers.
#[derive(Clone, Debug)]
pub struct ClusterConfig {
    /// Where to look for the active controller; not empty.
    pub controllers: Vec<Address>,
    /// `inter.broker.listener.name`: the listener through which this broker reaches the others.
    pub listener: String,
    /// What this broker advertises for that listener, if it is a loopback address although no
    /// controller but its own is on this machine.
    pub misplaced_loopback: Option<Address>,
    /// The security protocol of the controllers' listener.
    pub controller_protocol: SecurityProtocol,
    /// How to connect to other brokers. Present if the inter-broker listener has TLS, unless this
    /// is a single node. Clones follow a replacement of the certificates.
    pub broker_tls: Option<ClientTls>,
    /// The same for connections to the controllers.
    pub controller_tls: Option<ClientTls>,
    /// What this node logs in with at other brokers, if their listener has SASL.
    pub broker_login: Option<Arc<SaslCredentials>>,
    /// What this node logs in with at controllers, if their listener has SASL.
    pub controller_login: Option<Arc<SaslCredentials>>,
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
    /// Whether this broker offers and uses peer links (`--replication push`).
    pub pushes: bool,
    /// `--new-address-wait-seconds`.
    pub new_address_wait: Duration,
}

/// The configuration of a node's controller.
#[derive(Clone, Debug)]
pub struct ControllerConfig {
    /// The name of the controller listener.
    pub listener: String,
    /// The address that the controller binds. A single node's controller has no listener, so only
    /// the broker of its own process reaches it.
    pub address: Option<SocketAddr>,
    /// The address at which the other nodes reach it.
    pub advertised: Address,
    /// The configured voters, by node id. Once the cluster exists, its log names the voters.
    /// This and `bootstrap` are empty on a node that is its own quorum.
    pub voters: BTreeMap<i32, Address>,
    /// Further addresses at which the quorum can be found.
    pub bootstrap: Vec<Address>,
    /// Whether the controller asks to become a voter if it has never been one.
    pub joins_voters: bool,
    /// Present if the controller listener has TLS.
    pub tls: Option<Arc<ListenerTls>>,
}

impl ControllerConfig {
    /// A controller that is its own quorum and has no TLS.
    pub(crate) fn new(listener: String, address: Option<SocketAddr>, advertised: Address) -> Self {
        Self {
            listener,
            address,
            advertised,
            voters: BTreeMap::new(),
            bootstrap: Vec::new(),
            joins_voters: false,
            tls: None,
        }
    }

    pub(crate) fn is_own_quorum(&self) -> bool {
        self.voters.is_empty() && self.bootstrap.is_empty()
    }
}

/// Gives a cluster of `nodes` combined nodes as many replicas as it can hold, up to 3, unless the
/// operator has chosen otherwise. So its topics survive the loss of a node by default.
pub(crate) fn replicate_by_default(defaults: &mut BrokerDefaults, nodes: usize) {
    let mut set = std::mem::take(&mut defaults.set);
    let factor = nodes.min(3);
    let min_isr = if factor == 3 { 2 } else { 1 };
    for (name, _) in REPLICA_COUNTS.iter().chain(&[("min.insync.replicas", "1")]) {
        let count = if name.ends_with("factor") { factor } else { min_isr };
        set.entry(name.to_string()).or_insert(count.to_string());
    }
    *defaults = BrokerDefaults::new(set);
}

/// Reads `--cluster-id`.
pub(crate) fn id(sources: &ConfigInputs, report: &mut ConfigReport) -> Option<String> {
    let given = sources.option("--cluster-id", sources.flags.cluster_id.as_ref())?;
    let id = given.value;
    let is_printable = id.bytes().all(|byte| byte.is_ascii_graphic());
    if !is_printable || !(1..=CLUSTER_ID_BYTES_MAX).contains(&id.len()) {
        let why = format!("expected an id as `kafka-storage random-uuid` prints it, found {id:?}");
        report.problem(given.origin, why);
    }
    Some(id)
}

/// Gives `defaults` the replication factors of a cluster. For a single node, it checks instead that
/// one replica is enough. A node that is its own quorum keeps 1, unless a setting asks for more.
pub(crate) fn resolve_replica_counts(
    sources: &ConfigInputs,
    is_single_node: bool,
    is_own_quorum: bool,
    defaults: &mut BrokerDefaults,
    report: &mut ConfigReport,
) {
    if is_own_quorum && REPLICA_COUNTS.iter().all(|(name, _)| defaults.number(name) == 1) {
        return;
    }
    for (name, count) in REPLICA_COUNTS {
        if let Some(given) =
            sources.setting(name).filter(|_| is_single_node && defaults.number(name) > 1)
        {
            let why = format!(
                "this must be 1 on a single node. Start with --set {name}=1. To run a cluster, \
                 give --voters, --join or process.roles=broker"
            );
            report.problem(given.origin.origin, why);
        } else if !is_single_node && count != "1" {
            defaults.set.entry(name.to_string()).or_insert(count.to_string());
        }
    }
}

/// Reads the settings of a broker that looks for the active controller among `controllers`.
pub(crate) fn resolve(
    sources: &ConfigInputs,
    controllers: Vec<Address>,
    listener: String,
    defaults: &BrokerDefaults,
    report: &mut ConfigReport,
) -> ClusterConfig {
    let origin = |name: &str| sources.setting(name).map(|given| given.origin.origin);
    let span = |name: &str| Duration::from_millis(defaults.number(name) as u64);
    let selector = sources.setting("replica.selector.class");
    if let Some(class) = selector.as_ref().filter(|class| class.value != RACK_AWARE_SELECTOR) {
        let why = format!("consumers read from leaders: Ringlog has only {RACK_AWARE_SELECTOR}");
        report.warn(&class.origin, why);
    }
    let fetch_wait = span("replica.fetch.wait.max.ms");
    for longer in ["replica.socket.timeout.ms", "replica.lag.time.max.ms"] {
        if span(longer) < fetch_wait {
            let origin = origin(longer).or(origin("replica.fetch.wait.max.ms")).unwrap_or_default();
            report.problem(origin, format!("{longer} must be at least replica.fetch.wait.max.ms"));
        }
    }
    let wait_seconds = sources.flags.new_address_wait_seconds.unwrap_or(NEW_ADDRESS_WAIT_SECONDS);
    ClusterConfig {
        controllers,
        listener,
        misplaced_loopback: None,
        controller_protocol: super::listeners::controller_protocol(sources),
        broker_tls: None,
        controller_tls: None,
        broker_login: None,
        controller_login: None,
        heartbeat_interval_ms: defaults.number("broker.heartbeat.interval.ms"),
        lag_ms_max: defaults.number("replica.lag.time.max.ms"),
        fetch_wait,
        fetch_bytes_max: defaults.number("replica.fetch.response.max.bytes") as u64,
        partition_bytes_max: defaults.number("replica.fetch.max.bytes") as i32,
        socket_timeout: span("replica.socket.timeout.ms"),
        selects_by_rack: selector.is_some_and(|class| class.value == RACK_AWARE_SELECTOR),
        pushes: sources.flags.replication != Some(ReplicationMode::Fetch),
        new_address_wait: Duration::from_secs(wait_seconds.into()),
    }
}
