//! The configuration. In order of precedence: flags, `RINGLOG_…` environment variables, a TOML
//! file, defaults.
//!
//! Invariant: a [`Config`] is complete and checked; nothing below `main` reads the environment.

pub mod cluster;
pub mod file;
mod origin;

use std::collections::BTreeMap;
use std::net::{Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
pub use origin::Origins;
use ringlog_machines::defaults::BrokerDefaults;
use ringlog_machines::metadata::no_effect;
use ringlog_machines::metadata::topic_config::{ConfigSources, DURABILITY};
use ringlog_machines::rules;
use ringlog_storage::LogConfig;
use ringlog_storage::producer::PRODUCER_BYTES;
use serde::Deserialize;

/// The most shards of one process.
pub const SHARDS_MAX: usize = 256;
/// Coordinators have a share of a shard's memory beside it, one part in so many, but at least so
/// many bytes.
const COORDINATOR_MEMORY_SHARE: u64 = 8;
const COORDINATOR_MEMORY_MIN: u64 = 16 << 20;
/// What logs know of idempotent producers takes one part in so many of a shard's memory.
const PRODUCER_MEMORY_SHARE: u64 = 8;
/// The indexes of segments take one part in so many. At Kafka's default interval they are at most
/// about a hundredth of the records, so this covers many times what the cache holds.
const INDEX_MEMORY_SHARE: u64 = 16;
/// What a client on the same machine takes from an answer to its next request.
const SPIN_MICROS: u64 = 30;
/// The least memory that a shard can work in, bytes.
pub const MEMORY_PER_SHARD_MIN: u64 = 32 << 20;

const LISTEN_DEFAULT: &str = "127.0.0.1:9092";
const HTTP_LISTEN_DEFAULT: SocketAddr =
    SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 9644);

/// When a record counts as acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DurabilityFlag {
    /// It is in the log's buffers.
    Memory,
    /// Its write completed: survives the death of the process.
    Written,
    /// Its write was flushed: survives power loss.
    Synced,
}

impl DurabilityFlag {
    /// The one of that name; `written` for what is none.
    pub fn named(name: &str) -> DurabilityFlag {
        match name {
            "memory" => DurabilityFlag::Memory,
            "synced" => DurabilityFlag::Synced,
            _ => DurabilityFlag::Written,
        }
    }

    /// The word for it, on the command line and in `ringlog.durability`.
    pub fn name(self) -> &'static str {
        match self {
            DurabilityFlag::Memory => "memory",
            DurabilityFlag::Written => "written",
            DurabilityFlag::Synced => "synced",
        }
    }
}

/// How segments are written and read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Io {
    /// Past the page cache, but for small writes of a shard with little to do.
    Auto,
    /// O_DIRECT.
    Direct,
    /// Through the page cache: for file systems without O_DIRECT, and for comparison.
    Buffered,
}

/// How fetched bytes reach the socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FetchPath {
    /// What measurement says is best here: `copy`.
    Auto,
    /// Slices of the log's memory, plain sends (the kernel copies once).
    Copy,
    /// Slices of the log's memory, MSG_ZEROCOPY sends (for real network cards).
    Zerocopy,
}

/// How log lines look.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// For people, in colours on a terminal.
    Auto,
    /// For people, without colours.
    Text,
    /// One JSON object a line.
    Json,
}

/// The flags of `ringlog`, each also `RINGLOG_…` and a key of the TOML file.
#[derive(Args, Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub struct Flags {
    /// Directory of the data, one per process, locked while in use [default: ./ringlog-data]
    #[arg(long, env = "RINGLOG_DATA_DIR")]
    pub data_dir: Option<PathBuf>,
    /// Where clients connect [default: 127.0.0.1:9092]
    #[arg(long, env = "RINGLOG_LISTEN", value_name = "HOST:PORT")]
    pub listen: Option<String>,
    /// Host name that Metadata tells clients [default: the host of --listen]
    #[arg(long, env = "RINGLOG_ADVERTISED_HOST")]
    pub advertised_host: Option<String>,
    /// Port that Metadata tells clients [default: the one it listens on]
    #[arg(long, env = "RINGLOG_ADVERTISED_PORT")]
    pub advertised_port: Option<u16>,
    /// Kafka's node.id [default: 1]
    #[arg(long, env = "RINGLOG_NODE_ID")]
    pub node_id: Option<i32>,
    /// Be a broker of the KRaft cluster that has these controllers [default: a single node]
    #[arg(long, env = "RINGLOG_JOIN", value_name = "HOST:PORT,…")]
    pub join: Option<String>,
    /// Join only the cluster with this id [default: the data directory's, or the controllers']
    #[arg(long, env = "RINGLOG_CLUSTER_ID", allow_hyphen_values = true)]
    pub cluster_id: Option<String>,
    /// Shards, one core each [default: the cores the process may use]
    #[arg(long, env = "RINGLOG_SHARDS")]
    pub shards: Option<usize>,
    /// Cores to pin shards to, as 0,2,4-7, or `none` for no pinning [default: all allowed, if there
    /// is a shard for each]
    #[arg(long, env = "RINGLOG_CPUS")]
    pub cpus: Option<String>,
    /// When a record is acknowledged [default: written]
    #[arg(long, env = "RINGLOG_DURABILITY")]
    pub durability: Option<DurabilityFlag>,
    /// How segments are written and read [default: auto]
    #[arg(long, env = "RINGLOG_IO")]
    pub io: Option<Io>,
    /// How fetched bytes reach the socket [default: auto]
    #[arg(long, env = "RINGLOG_FETCH_PATH")]
    pub fetch_path: Option<FetchPath>,
    /// Memory of all shards together, as 512M or 4G [default: a quarter of the
    /// machine's, or of the control group's limit]
    #[arg(long, env = "RINGLOG_MEMORY")]
    pub memory: Option<String>,
    /// Microseconds that an idle shard spins before it sleeps, while that finds work [default: 30]
    #[arg(long, env = "RINGLOG_SPIN_MICROS")]
    pub spin_micros: Option<u64>,
    /// Run each shard's loop inside a glommio executor or bare [default: glommio]
    #[arg(long, env = "RINGLOG_EXECUTOR")]
    pub executor: Option<Executor>,
    /// Log lines for people or as JSON [default: auto]
    #[arg(long, env = "RINGLOG_LOG_FORMAT")]
    pub log_format: Option<LogFormat>,
    /// Which log lines, as `debug` or `info,ringlog_broker=debug` [default: info]
    #[arg(long, env = "RINGLOG_LOG", value_name = "FILTER")]
    pub log: Option<String>,
    /// Address of /metrics, /health and /ready, or `none` [default: 127.0.0.1:9644]
    #[arg(long, env = "RINGLOG_HTTP_LISTEN", value_name = "HOST:PORT")]
    pub http_listen: Option<String>,
    /// A broker default by Kafka's name, as num.partitions=4; may be repeated
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub set: Vec<String>,
}

/// Where the control thread listens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HttpListen {
    /// The address.
    pub address: SocketAddr,
    /// The user asked for it: a broker that cannot listen there does not start. The default may be
    /// another broker's.
    pub is_explicit: bool,
}

/// What hosts a shard's loop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Executor {
    /// A pinned glommio executor, the loop one task in it.
    Glommio,
    /// A pinned thread that runs the loop and nothing else.
    Bare,
}

/// The broker's configuration, complete and checked.
#[derive(Clone, Debug)]
pub struct Config {
    /// Root of the data directory.
    pub data_dir: PathBuf,
    /// The address on which all shards listen.
    pub listen: SocketAddr,
    /// Host that clients are told.
    pub advertised_host: String,
    /// Port that clients are told, where it is another than it listens on.
    pub advertised_port: Option<u16>,
    /// Kafka's node.id.
    pub node_id: i32,
    /// The cluster that this broker joins; `None` for a single node.
    pub cluster: Option<cluster::ClusterConfig>,
    /// Number of shards, 1..=[`SHARDS_MAX`].
    pub shards: usize,
    /// Cores to pin to; `None` = no pinning.
    pub cpus: Option<Vec<usize>>,
    /// When a record is acknowledged, unless its topic says otherwise.
    pub durability: DurabilityFlag,
    /// Direct or buffered.
    pub io: Io,
    /// Memory or zero-copy sends.
    pub fetch_path: FetchPath,
    /// Bytes of memory for each shard.
    pub memory_per_shard: u64,
    /// Whether the operator has set `--memory`; otherwise it is the default.
    pub is_memory_granted: bool,
    /// Time an idle shard spins before it sleeps.
    pub spin: Duration,
    /// The loop's host.
    pub executor: Executor,
    /// Where /metrics, /health and /ready are; `None`: nowhere.
    pub http_listen: Option<HttpListen>,
    /// Broker defaults under Kafka's names.
    pub defaults: BrokerDefaults,
    /// What the user set, under Kafka's names: topics take their defaults from it.
    pub statics: BTreeMap<String, String>,
}

/// What the machine offers, given by `main` (it may look; this module may not).
#[derive(Clone, Debug)]
pub struct Machine {
    /// The cores this process may run on.
    pub cpus: Vec<usize>,
    /// How many cores' time the process's control group may use; `None`: all of it.
    pub cpu_quota: Option<usize>,
    /// Physical memory or the limit of the process's control group, whichever is less, bytes.
    pub memory_bytes: u64,
}

impl Machine {
    /// The bytes that `--memory` stands for. The cache fills them, so they have to exist.
    fn memory_for(&self, flag: Option<&str>) -> Result<u64, String> {
        let Some(text) = flag else { return Ok(self.memory_bytes / 4) };
        let bytes = parse_bytes(text).map_err(|error| format!("--memory: {error}"))?;
        if bytes > self.memory_bytes {
            return Err(format!(
                "--memory: {text} is more than the {} MiB of this machine or control group",
                self.memory_bytes >> 20
            ));
        }
        Ok(bytes)
    }

    /// The files that may tell a memory limit of a process whose `/proc/self/cgroup` is `text`.
    pub fn memory_limit_files(text: &str) -> Vec<String> {
        Machine::limit_files(text, "memory", ["memory.max", "memory.limit_in_bytes"])
    }

    /// The files that may tell how much of its cores' time it may use ([`cores_of_quota`]).
    pub fn cpu_quota_files(text: &str) -> Vec<String> {
        Machine::limit_files(text, "cpu", ["cpu.max", "cpu.cfs_quota_us"])
    }

    /// Its control group's file and every group's above it, in either version of the file system
    /// (`names`). In a container the process sees its own group as the root.
    fn limit_files(text: &str, controller: &str, names: [&str; 2]) -> Vec<String> {
        let old_root = format!("/sys/fs/cgroup/{controller}");
        let mut files = Vec::new();
        for line in text.lines() {
            let mut parts = line.splitn(3, ':').skip(1);
            let (Some(controllers), Some(path)) = (parts.next(), parts.next()) else { continue };
            let (roots, file): (&[&str], _) = if controllers.is_empty() {
                (&["/sys/fs/cgroup", "/sys/fs/cgroup/unified"], names[0])
            } else if controllers.split(',').any(|name| name == controller) {
                (&[&old_root], names[1])
            } else {
                continue;
            };
            let mut group = path.trim_end_matches('/');
            loop {
                files.extend(roots.iter().map(|root| format!("{root}{group}/{file}")));
                let Some((above, _)) = group.rsplit_once('/') else { break };
                group = above;
            }
        }
        files
    }
}

/// The cgroup's CPU limit in cores, parsed from `cpu.max` ("200000 100000") or from
/// `cpu.cfs_quota_us` with the default period. `None` if there is no limit.
pub fn cores_of_quota(text: &str) -> Option<usize> {
    const PERIOD_US: u64 = 100_000;
    let mut words = text.split_whitespace().map(|word| word.parse::<u64>().ok());
    let quota = words.next()??;
    let period = words.next().flatten().unwrap_or(PERIOD_US).max(1);
    usize::try_from(quota.div_ceil(period).max(1)).ok()
}

impl Config {
    /// Lays `flags` (which clap already merged with the environment) over `file` over the defaults.
    ///
    /// # Errors
    /// The flag (see [`Origins`]), then what was expected, what was found, and what to do.
    pub fn resolve(flags: Flags, file: Flags, machine: &Machine) -> Result<Config, String> {
        let shards = flags.shards.or(file.shards);
        let cpus_text = flags.cpus.or(file.cpus);
        let cpus = match cpus_text.as_deref() {
            Some("none") => None,
            Some(list) => Some(parse_cpus(list, &machine.cpus)?),
            None => Some(machine.cpus.clone()),
        };
        let usable = cpus.as_ref().map_or(machine.cpus.len(), Vec::len);
        let quota = machine.cpu_quota.unwrap_or(usize::MAX);
        let shards = shards.unwrap_or(usable.min(quota));
        if shards == 0 || shards > SHARDS_MAX {
            return Err(format!("--shards: expected 1 to {SHARDS_MAX}, found {shards}"));
        }
        // More shards than cores: legal (tests do it), but then pinning two to one core would only
        // hurt.
        let cpus = cpus.filter(|cpus| cpus.len() >= shards);
        // Where there are cores to spare, others may use them, and begin with the first ones too.
        let cpus = cpus.filter(|cpus| cpus_text.is_some() || cpus.len() == shards);
        let node_id = flags.node_id.or(file.node_id).unwrap_or(1);
        if node_id < 0 {
            return Err(format!("--node-id: expected 0 or more, found {node_id}"));
        }
        let listen = flags.listen.or(file.listen).unwrap_or(LISTEN_DEFAULT.into());
        let (host, listen) = look_up(&listen)
            .map_err(|why| format!("--listen: expected HOST:PORT as {LISTEN_DEFAULT}, {why}"))?;
        let advertised_host =
            advertised_host(flags.advertised_host.or(file.advertised_host), host, listen)?;
        let advertised_port = flags.advertised_port.or(file.advertised_port);
        let memory = flags.memory.or(file.memory);
        let memory_bytes = machine.memory_for(memory.as_deref())?;
        let memory_per_shard = memory_bytes / shards as u64;
        if memory_per_shard < MEMORY_PER_SHARD_MIN {
            return Err(format!(
                "--memory: {shards} shards need at least {} MiB, found {} MiB; give more or run \
                 fewer shards",
                (MEMORY_PER_SHARD_MIN >> 20) * shards as u64,
                memory_bytes >> 20
            ));
        }
        let spin_micros = flags.spin_micros.or(file.spin_micros).unwrap_or(SPIN_MICROS);
        let mut defaults = broker_defaults(&[file.set, flags.set].concat())?;
        let (join, cluster_id) = (flags.join.or(file.join), flags.cluster_id.or(file.cluster_id));
        let cluster = cluster::resolve(join, cluster_id, &mut defaults)?;
        let mut statics = defaults.set.clone();
        if let Some(durability) = flags.durability.or(file.durability) {
            statics.insert(DURABILITY.into(), durability.name().into());
        }
        let durability = DurabilityFlag::named(statics.get(DURABILITY).map_or("", String::as_str));
        let http_listen = http_listen(flags.http_listen.or(file.http_listen).as_deref())?;
        Ok(Config {
            http_listen,
            cluster,
            data_dir: flags.data_dir.or(file.data_dir).unwrap_or("./ringlog-data".into()),
            listen,
            advertised_host,
            advertised_port,
            node_id,
            shards,
            cpus,
            durability,
            io: flags.io.or(file.io).unwrap_or(Io::Auto),
            fetch_path: flags.fetch_path.or(file.fetch_path).unwrap_or(FetchPath::Auto),
            memory_per_shard,
            is_memory_granted: memory.is_some(),
            spin: Duration::from_micros(spin_micros),
            executor: flags.executor.or(file.executor).unwrap_or(Executor::Glommio),
            defaults,
            statics,
        })
    }

    /// The settings of a log of `topic`.
    pub fn log_config(&self, around: ConfigSources<'_>, topic: &str) -> LogConfig {
        let mut config = rules::log_config(around, &self.defaults, topic);
        if self.cluster.is_some() {
            // Other replicas rely on what this one has sent or acknowledged, also after `kill -9`.
            config.durability = config.durability.max(ringlog_storage::Durability::Written);
        }
        LogConfig { producers_max: self.producers_per_shard(), ..config }
    }

    /// Idempotent producers that the logs of a shard remember together: their part of its memory.
    pub fn producers_per_shard(&self) -> usize {
        (self.memory_per_shard / PRODUCER_MEMORY_SHARE) as usize / PRODUCER_BYTES
    }

    /// Bytes of a shard's memory for records and requests: what producers and indexes leave.
    pub fn pool_memory_per_shard(&self) -> usize {
        (self.memory_per_shard - self.memory_per_shard / PRODUCER_MEMORY_SHARE) as usize
            - self.index_memory_per_shard()
    }

    /// Bytes of a shard's memory for the indexes of segments.
    pub fn index_memory_per_shard(&self) -> usize {
        (self.memory_per_shard / INDEX_MEMORY_SHARE) as usize
    }

    /// Bytes that the state of a shard's coordinators (groups, offsets, transactions) may take,
    /// beside its memory. What would grow it beyond gets COORDINATOR_NOT_AVAILABLE.
    pub fn coordinator_memory_per_shard(&self) -> usize {
        let share = self.memory_per_shard / COORDINATOR_MEMORY_SHARE;
        usize::try_from(share.max(COORDINATOR_MEMORY_MIN)).unwrap_or(usize::MAX)
    }

    /// The port that clients are told.
    pub fn advertised_port(&self) -> u16 {
        self.advertised_port.unwrap_or(self.listen.port())
    }
}

/// Reads Kafka's settings, and warns of those without effect.
fn broker_defaults(settings: &[String]) -> Result<BrokerDefaults, String> {
    let defaults = BrokerDefaults::parse(settings)?;
    for key in &defaults.unused {
        tracing::warn!(key, "a setting of Kafka's that means nothing here is passed over");
    }
    for key in defaults.set.keys() {
        if let Some(reason) = no_effect::of_broker(key) {
            tracing::warn!(key, "{reason}");
        }
    }
    Ok(defaults)
}

fn http_listen(text: Option<&str>) -> Result<Option<HttpListen>, String> {
    let Some(text) = text else {
        return Ok(Some(HttpListen { address: HTTP_LISTEN_DEFAULT, is_explicit: false }));
    };
    if text == "none" {
        return Ok(None);
    }
    let (_, address) = look_up(text).map_err(|why| {
        format!("--http-listen: expected HOST:PORT as {HTTP_LISTEN_DEFAULT} or none, {why}")
    })?;
    Ok(Some(HttpListen { address, is_explicit: true }))
}

/// The host of a `HOST:PORT` and the address that it stands for. Of a name's addresses the first
/// IPv4 one is taken, as by Kafka.
fn look_up(text: &str) -> Result<(&str, SocketAddr), String> {
    let addresses = text.to_socket_addrs().map_err(|error| format!("found {text:?}: {error}"))?;
    let address = addresses.min_by_key(SocketAddr::is_ipv6);
    let address = address.ok_or_else(|| format!("found {text:?}, which has no address"))?;
    let host = text.rsplit_once(':').map_or(text, |(host, _)| host);
    Ok((host.trim_matches(['[', ']']), address))
}

fn advertised_host(
    host: Option<String>,
    listen_host: &str,
    listen: SocketAddr,
) -> Result<String, String> {
    match host {
        Some(host) if host.is_empty() || host.len() > 255 => {
            Err(format!("--advertised-host: expected a host name, found {} bytes", host.len()))
        }
        Some(host) if host.contains([':', '/']) && host.parse::<Ipv6Addr>().is_err() => {
            Err(format!(
                "--advertised-host: expected a host name or an address, found {host:?}; the port \
                 is said with --advertised-port"
            ))
        }
        Some(host) => Ok(host),
        None if listen.ip().is_unspecified() => Err(format!(
            "--listen {listen} is every address of this machine, which no client can dial; \
             say with --advertised-host by what name clients reach it"
        )),
        None => Ok(listen_host.to_string()),
    }
}

fn parse_cpus(text: &str, allowed: &[usize]) -> Result<Vec<usize>, String> {
    let cpus = parse_list(text)?;
    match cpus.iter().find(|cpu| !allowed.contains(cpu)) {
        Some(cpu) => Err(format!("--cpus: this process may run on {allowed:?}, found {cpu}")),
        None => Ok(cpus),
    }
}

/// Reads a list of cores as `0,2,4-7`.
///
/// # Errors
/// Says what was found instead.
pub fn parse_list(text: &str) -> Result<Vec<usize>, String> {
    let mut cpus = Vec::new();
    for part in text.split(',') {
        let (low, high) = part.split_once('-').unwrap_or((part, part));
        let parse = |s: &str| {
            s.trim()
                .parse::<usize>()
                .map_err(|_| format!("--cpus: expected a list as 0,2,4-7 or none, found {text:?}"))
        };
        let (low, high) = (parse(low)?, parse(high)?);
        if low > high || high >= 1 << 16 {
            return Err(format!("--cpus: expected a range from low to high, found {part:?}"));
        }
        cpus.extend(low..=high);
    }
    cpus.dedup();
    Ok(cpus)
}

/// Reads `512M`, `4G`, `1073741824`.
pub fn parse_bytes(text: &str) -> Result<u64, String> {
    let upper = text.trim().to_ascii_uppercase();
    let digits_end = upper.find(|c: char| !c.is_ascii_digit()).unwrap_or(upper.len());
    let (digits, unit) = upper.split_at(digits_end);
    let shift = match unit {
        "" | "B" => 0,
        "K" | "KB" | "KIB" => 10,
        "M" | "MB" | "MIB" => 20,
        "G" | "GB" | "GIB" => 30,
        "T" | "TB" | "TIB" => 40,
        _ => return Err(format!("expected a size as 512M or 4G, found {text:?}")),
    };
    digits
        .parse::<u64>()
        .ok()
        .and_then(|n| n.checked_mul(1 << shift))
        .ok_or_else(|| format!("expected a size as 512M or 4G, found {text:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machine() -> Machine {
        Machine { cpus: vec![0, 1], cpu_quota: None, memory_bytes: 8 << 30 }
    }

    fn resolve(flags: Flags) -> Result<Config, String> {
        Config::resolve(flags, Flags::default(), &machine())
    }

    #[test]
    fn defaults_are_embedded() {
        let config = resolve(Flags::default()).unwrap();
        assert_eq!(config.shards, 2);
        assert_eq!(config.memory_per_shard, 1 << 30);
        assert_eq!(config.advertised_host, "127.0.0.1");
    }

    #[test]
    fn the_host_that_is_listened_on_is_advertised_as_it_was_written() {
        let on = |text: &str| resolve(Flags { listen: Some(text.into()), ..Flags::default() });
        let named = on("localhost:19092").unwrap();
        assert_eq!(named.listen.to_string(), "127.0.0.1:19092");
        assert_eq!(named.advertised_host, "localhost");
        assert_eq!(on("[::1]:9092").unwrap().advertised_host, "::1");
        assert!(on("localhost").unwrap_err().starts_with("--listen: expected HOST:PORT"));
    }

    #[test]
    fn the_control_thread_listens_where_it_is_told() {
        let listen = |text: Option<&str>| {
            let http_listen = text.map(str::to_string);
            let config = resolve(Flags { http_listen, ..Flags::default() }).unwrap();
            config.http_listen.map(|at| (at.address.to_string(), at.is_explicit))
        };
        assert_eq!(listen(None), Some(("127.0.0.1:9644".into(), false)));
        assert_eq!(listen(Some("0.0.0.0:80")), Some(("0.0.0.0:80".into(), true)));
        assert_eq!(listen(Some("none")), None);
    }

    #[test]
    fn memory_limits_are_looked_for_in_all_groups_above() {
        let files = Machine::memory_limit_files("0::/a/b\n");
        let v2 = [
            "/sys/fs/cgroup/a/b/memory.max",
            "/sys/fs/cgroup/unified/a/b/memory.max",
            "/sys/fs/cgroup/a/memory.max",
            "/sys/fs/cgroup/unified/a/memory.max",
            "/sys/fs/cgroup/memory.max",
            "/sys/fs/cgroup/unified/memory.max",
        ];
        assert_eq!(files, v2);
        let files = Machine::memory_limit_files("4:cpu:/x\n3:memory,y:/a\nnonsense\n");
        let v1 = ["a/", ""].map(|at| format!("/sys/fs/cgroup/memory/{at}memory.limit_in_bytes"));
        assert_eq!(files, v1);
        assert_eq!(Machine::memory_limit_files("1:memory:/").len(), 1);
    }

    #[test]
    fn shards_are_as_many_as_may_run() {
        let of = |quota, shards| {
            let machine = Machine { cpus: (0..8).collect(), cpu_quota: quota, ..machine() };
            let flags = Flags { shards, ..Flags::default() };
            let config = Config::resolve(flags, Flags::default(), &machine).unwrap();
            (config.shards, config.cpus.is_some())
        };
        assert_eq!(of(None, None), (8, true));
        assert_eq!(of(None, Some(1)), (1, false), "another broker may be here");
        assert_eq!(of(Some(2), None), (2, false));
        for (text, cores) in [
            ("max 100000", None),
            ("-1", None),
            ("", None),
            ("150000 100000", Some(2)),
            ("10000 100000", Some(1)),
            ("400000", Some(4)),
        ] {
            assert_eq!(cores_of_quota(text), cores, "{text}");
        }
    }

    #[test]
    fn clients_are_told_a_name_and_a_port() {
        let of = |host: &str, port| {
            resolve(Flags {
                advertised_host: Some(host.into()),
                advertised_port: port,
                ..Flags::default()
            })
        };
        for host in ["broker:9092", "PLAINTEXT://broker", "[::1]:5"] {
            assert!(of(host, None).unwrap_err().contains("--advertised-port"), "{host}");
        }
        let port = |port| of("::1", port).unwrap().advertised_port();
        assert_eq!((port(None), port(Some(29_092))), (9092, 29_092));
    }

    #[test]
    fn flags_win_over_the_file() {
        let (file, _) =
            file::parse("my.toml", "shards = 1\nnode-id = 7\n[kafka]\n\"num.partitions\" = 3\n")
                .unwrap();
        let flags = Flags { node_id: Some(9), ..Flags::default() };
        let config = Config::resolve(flags, file, &machine()).unwrap();
        assert_eq!((config.shards, config.node_id, config.defaults.num_partitions), (1, 9, 3));
    }

    #[test]
    fn errors_say_what_to_do() {
        let err = |flags| resolve(flags).unwrap_err();
        let any = "0.0.0.0:9092".parse().ok();
        assert!(err(Flags { listen: any, ..Flags::default() }).contains("--advertised-host"));
        assert!(err(Flags { cpus: Some("9".into()), ..Flags::default() }).contains("found 9"));
        assert!(err(Flags { memory: Some("1M".into()), ..Flags::default() }).contains("64 MiB"));
        assert!(err(Flags { memory: Some("9G".into()), ..Flags::default() }).contains("8192 MiB"));
        assert!(err(Flags { memory: Some("lots".into()), ..Flags::default() }).contains("512M"));
        assert!(err(Flags { shards: Some(0), ..Flags::default() }).contains("expected 1"));
        let http = |text: &str| Flags { http_listen: Some(text.into()), ..Flags::default() };
        assert!(err(http("9644")).contains("127.0.0.1:9644"));
        assert!(err(Flags { node_id: Some(-1), ..Flags::default() }).contains("--node-id"));
        assert!(err(Flags { set: vec!["nope".into()], ..Flags::default() }).contains("KEY=VALUE"));
        assert!(err(Flags { set: vec!["a.b=1".into()], ..Flags::default() }).contains("a.b"));
    }
}
