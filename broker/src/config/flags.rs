//! Ringlog's own options. One definition gives the flags, the `RINGLOG_*` variables and the keys of
//! the TOML file.

use std::path::PathBuf;

use clap::{Args, Command, ValueEnum};
use serde::Deserialize;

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
    /// Where clients connect: HOST:PORT, :PORT for all addresses, or several NAME://HOST:PORT as in
    /// Kafka's `listeners` [default: 127.0.0.1:9092]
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
    /// The id that the cluster must have [default: the data directory's, the controllers', or new]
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
    /// Memory of all shards together, as 512M, 4G or 4Gi [default: a quarter of the
    /// machine's, or of the control group's limit]
    #[arg(long, env = "RINGLOG_MEMORY")]
    pub memory: Option<String>,
    /// Microseconds that an idle shard spins before it sleeps, while that finds work [default: 30]
    #[arg(long, env = "RINGLOG_SPIN_MICROS")]
    pub spin_micros: Option<u64>,
    /// Log lines for people or as JSON [default: auto]
    #[arg(long, env = "RINGLOG_LOG_FORMAT")]
    pub log_format: Option<LogFormat>,
    /// Which log lines, as `debug` or `info,ringlog_broker=debug` [default: info]
    #[arg(long, env = "RINGLOG_LOG", value_name = "FILTER")]
    pub log: Option<String>,
    /// Address of /metrics, /health and /ready, or `none` [default: 127.0.0.1:9644]
    #[arg(long, env = "RINGLOG_HTTP_LISTEN", value_name = "HOST:PORT")]
    pub http_listen: Option<String>,
    /// A broker setting by Kafka's name, as num.partitions=4; may be repeated
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub set: Vec<String>,
}

impl Flags {
    /// Whether there is an option `--long`.
    pub(super) fn has_option(long: &str) -> bool {
        let command = Flags::augment_args(Command::new("ringlog"));
        command.get_arguments().any(|argument| argument.get_long() == Some(long))
    }

    /// These options, and those of `weaker` where one is not given.
    pub(super) fn or(self, weaker: Flags) -> Flags {
        Flags {
            data_dir: self.data_dir.or(weaker.data_dir),
            listen: self.listen.or(weaker.listen),
            advertised_host: self.advertised_host.or(weaker.advertised_host),
            advertised_port: self.advertised_port.or(weaker.advertised_port),
            node_id: self.node_id.or(weaker.node_id),
            join: self.join.or(weaker.join),
            cluster_id: self.cluster_id.or(weaker.cluster_id),
            shards: self.shards.or(weaker.shards),
            cpus: self.cpus.or(weaker.cpus),
            durability: self.durability.or(weaker.durability),
            io: self.io.or(weaker.io),
            fetch_path: self.fetch_path.or(weaker.fetch_path),
            memory: self.memory.or(weaker.memory),
            spin_micros: self.spin_micros.or(weaker.spin_micros),
            log_format: self.log_format.or(weaker.log_format),
            log: self.log.or(weaker.log),
            http_listen: self.http_listen.or(weaker.http_listen),
            set: [weaker.set, self.set].concat(),
        }
    }
}
