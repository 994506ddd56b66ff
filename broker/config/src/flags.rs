//! Ringlog's own options. One definition gives the flags, the `RINGLOG_*` variables and the keys of
//! the TOML file.

use std::path::PathBuf;

use clap::{Args, Command, ValueEnum};
use ringlog_shard::ReactorBackend;
use serde::Deserialize;

/// When a record counts as acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DurabilityFlag {
    /// The record has been written. It survives a crash of the process, but not a power loss.
    Written,
    /// The record has been flushed to the disk. It survives a power loss.
    Synced,
}

impl DurabilityFlag {
    /// The durability with this name. Any other name gives `written`.
    pub fn named(name: &str) -> DurabilityFlag {
        DurabilityFlag::from_str(name, false).unwrap_or(DurabilityFlag::Written)
    }

    /// The name on the command line and in `ringlog.durability`.
    pub fn name(self) -> &'static str {
        match self {
            DurabilityFlag::Written => "written",
            DurabilityFlag::Synced => "synced",
        }
    }
}

/// How segments are written and read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum IoMode {
    /// Use direct I/O for segments where the file system has it, and the page cache for the
    /// journal and for bursts.
    Auto,
    /// Always use the page cache. This suits file systems without O_DIRECT.
    Buffered,
}

/// The kernel interface for sockets and files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "snake_case")]
#[value(rename_all = "snake_case")]
pub enum IoBackend {
    /// Use io_uring. If it is not available, log a warning and use epoll.
    Auto,
    /// Use io_uring. If it is not available, refuse to start.
    IoUring,
    /// Use epoll and helper threads, and never call io_uring.
    Epoll,
}

impl IoBackend {
    /// The backend that the operator demands, or `None` for `auto`.
    pub fn demanded(self) -> Option<ReactorBackend> {
        match self {
            IoBackend::Auto => None,
            IoBackend::IoUring => Some(ReactorBackend::IoUring),
            IoBackend::Epoll => Some(ReactorBackend::Epoll),
        }
    }
}

/// How fetched bytes reach the socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FetchPath {
    /// Send large replies without a copy: with `splice` to receivers on this host, and with
    /// io_uring's zero-copy send to others.
    Auto,
    /// Use ordinary sends, in which the kernel copies the records once.
    Copy,
    /// Use io_uring's zero-copy send for all large replies, even where the kernel copies them.
    Zerocopy,
}

/// How records get from a leader to its followers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ReplicationMode {
    /// Leaders push records over peer links. With a broker that has none, Fetch is used.
    Push,
    /// Followers always send Kafka's Fetch requests.
    Fetch,
}

/// Whether partitions move between the shards by themselves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ShardBalancing {
    /// A busy shard gives partitions to shards that have less work.
    On,
    /// Partitions stay on their shards.
    Off,
}

/// How log lines look.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Plain text, with colours on a terminal.
    Auto,
    /// Plain text without colours.
    Text,
    /// One JSON object on each line.
    Json,
}

/// Who may use the console.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ConsoleFlag {
    /// As `open` if --http-listen is on loopback and the broker has neither logins nor ACLs.
    /// Otherwise as `login` if a listener for clients has SASL and no ACL names a host. Otherwise
    /// the console only says what to set.
    Auto,
    /// Users log in with their SASL credentials, and have their own rights.
    Login,
    /// Everyone who reaches the port has the rights of a client that does not log in.
    Open,
    /// There is no console.
    Off,
}

/// Who gets names from `/metrics` and the probes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MetricsFlag {
    /// On a node with logins or ACLs, only a user who has Describe on the cluster. Otherwise
    /// everyone.
    Auto,
    /// Everyone who reaches the port.
    Open,
}

/// Who may change the schema registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RegistryFlag {
    /// As `open` if the console needs no login, and otherwise as `login`.
    Auto,
    /// Only clients with a login or a certificate may make changes.
    Login,
    /// A client that does not log in may make the changes that the ACLs allow it.
    Open,
    /// There is no schema registry.
    Off,
}

// The headings under which `--help` groups the flags.
const CONFIGURATION: &str = "Configuration";
const NETWORK: &str = "Network";
const CLUSTER: &str = "Cluster";
const STORAGE: &str = "Storage";
const PERFORMANCE: &str = "Performance";
const MONITORING: &str = "Monitoring";

/// The flags of `ringlog`, each also `RINGLOG_…` and a key of the TOML file.
#[derive(Args, Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub struct Flags {
    /// Set a broker setting by its Kafka name, such as num.partitions=4. You can repeat this flag
    #[arg(long = "set", value_name = "KEY=VALUE", help_heading = CONFIGURATION)]
    pub set: Vec<String>,
    /// The address on which the broker accepts clients: HOST:PORT, :PORT for all addresses, or a
    /// list of NAME://HOST:PORT as in Kafka's `listeners` [default: 127.0.0.1:9092, or port 9092 of
    /// this node's host in --voters]
    #[arg(long, env = "RINGLOG_LISTEN", value_name = "HOST:PORT", help_heading = NETWORK)]
    pub listen: Option<String>,
    /// The host name that the broker tells clients to connect to [default: the host of --listen]
    #[arg(long, env = "RINGLOG_ADVERTISED_HOST", value_name = "HOST", help_heading = NETWORK)]
    pub advertised_host: Option<String>,
    /// The port that the broker tells clients to connect to [default: the port it listens on]
    #[arg(long, env = "RINGLOG_ADVERTISED_PORT", value_name = "PORT", help_heading = NETWORK)]
    pub advertised_port: Option<u16>,
    /// Further folders in which a change at run time may name a key store or a trust store. The
    /// folders of the stores in the node's own configuration always count
    #[arg(long, env = "RINGLOG_TLS_DIRS", value_name = "DIR,...", help_heading = NETWORK)]
    pub tls_dirs: Option<String>,
    /// The id of this broker, which Kafka calls node.id [default: 1]
    #[arg(long, env = "RINGLOG_NODE_ID", value_name = "ID", help_heading = CLUSTER)]
    pub node_id: Option<i32>,
    /// Form a cluster with these controllers. Give every node the same list, including the node
    /// itself [default: run as a single node]
    #[arg(long, env = "RINGLOG_VOTERS", value_name = "ID@HOST:PORT,…", help_heading = CLUSTER)]
    pub voters: Option<String>,
    /// What this node does in its cluster: broker, controller, or broker,controller [default: both
    /// with --voters, and broker with --join]
    #[arg(long, env = "RINGLOG_ROLES", value_name = "ROLES", help_heading = CLUSTER)]
    pub roles: Option<String>,
    /// The address on which a controller accepts brokers and other controllers [default: this
    /// node's address in --voters]
    #[arg(long, env = "RINGLOG_CONTROLLER_LISTEN", value_name = "HOST:PORT")]
    #[arg(help_heading = CLUSTER)]
    pub controller_listen: Option<String>,
    /// Join the KRaft cluster that has these controllers, as a broker [default: run as a single
    /// node]
    #[arg(long, env = "RINGLOG_JOIN", value_name = "HOST:PORT,…", help_heading = CLUSTER)]
    pub join: Option<String>,
    /// The id that the cluster must have. A new single node takes it as its own [default: the id in
    /// the data directory, the controllers' id, or a new one]
    #[arg(long, env = "RINGLOG_CLUSTER_ID", allow_hyphen_values = true, value_name = "ID")]
    #[arg(help_heading = CLUSTER)]
    pub cluster_id: Option<String>,
    /// Give a new cluster this first SCRAM user, with the password in RINGLOG_ADD_USER_PASSWORD.
    /// A SCRAM user with which the nodes log in to each other is added too. Give it to every
    /// controller. It has no effect once the cluster exists
    #[arg(long, env = "RINGLOG_ADD_USER", value_name = "NAME", help_heading = CLUSTER)]
    pub add_user: Option<String>,
    /// Read the password for --add-user from this file instead
    #[arg(long, env = "RINGLOG_ADD_USER_PASSWORD_FILE", value_name = "FILE")]
    #[arg(help_heading = CLUSTER)]
    pub add_user_password_file: Option<PathBuf>,
    /// The files that mirrors may name with --source-config. The `bootstrap.servers` in each file
    /// says for which addresses its login is [default: none]
    #[arg(long, env = "RINGLOG_MIRROR_CONFIGS", value_name = "FILE,...", help_heading = CLUSTER)]
    pub mirror_configs: Option<String>,
    /// How this broker exchanges records with other replicas [default: push]
    #[arg(long, env = "RINGLOG_REPLICATION", help_heading = CLUSTER)]
    pub replication: Option<ReplicationMode>,
    /// For how many seconds a node that restarts at a new IP address leaves its partitions to the
    /// other nodes. Give a little more than DNS caches keep the old address [default: 35]
    #[arg(long, env = "RINGLOG_NEW_ADDRESS_WAIT_SECONDS", value_name = "SECONDS")]
    #[arg(help_heading = CLUSTER)]
    pub new_address_wait_seconds: Option<u16>,
    /// The directory that holds the data, or one on each disk with commas between them. The broker
    /// locks them, so that no other process can use them [default: ./ringlog-data]
    #[arg(long, env = "RINGLOG_DATA_DIR", value_name = "DIR", help_heading = STORAGE)]
    pub data_dir: Option<PathBuf>,
    /// If only the configuration file names the data directory, prefer a volume at the place where
    /// the container images of Apache, Confluent or Bitnami keep their data [default: false]
    #[arg(long, env = "RINGLOG_FIND_KAFKA_VOLUME", value_name = "BOOL", help_heading = STORAGE)]
    pub find_kafka_volume: Option<bool>,
    /// Give up the directories with these ids, because their disks are lost for good. Their
    /// replicas begin empty, also those of which no other broker has a copy
    #[arg(long, env = "RINGLOG_LOST_DIRS", value_name = "ID,...", help_heading = STORAGE)]
    pub lost_dirs: Option<String>,
    /// How safely a record must be stored before the broker acknowledges it [default: written]
    #[arg(long, env = "RINGLOG_DURABILITY", help_heading = STORAGE)]
    pub durability: Option<DurabilityFlag>,
    /// Whether the broker reads and writes log segments through the page cache [default: auto]
    #[arg(long, env = "RINGLOG_IO", help_heading = STORAGE)]
    pub io: Option<IoMode>,
    /// The size of each shard's journal, from 64K to 1G, or 0 for none. A larger journal gives many
    /// partitions larger writes [default: 128M divided by the shards, and at least 16M, within
    /// their memory]
    #[arg(long, env = "RINGLOG_JOURNAL_SIZE", value_name = "SIZE", help_heading = STORAGE)]
    pub journal_size: Option<String>,
    /// The bucket for tiered storage: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or file:///DIRECTORY.
    /// Give every node the same one. The credentials come from the cloud's usual variables
    #[arg(long, env = "RINGLOG_REMOTE_STORAGE", value_name = "URL", help_heading = STORAGE)]
    pub remote_storage: Option<String>,
    /// The number of shards. A shard is a thread that serves a share of the partitions and
    /// connections on one core [default: the number of physical cores that the process may use,
    /// but at most one for each 64 MiB of memory]
    #[arg(long, env = "RINGLOG_SHARDS", value_name = "COUNT", help_heading = PERFORMANCE)]
    pub shards: Option<usize>,
    /// Whether the broker moves partitions from busy shards to idle ones [default: on]
    #[arg(long, env = "RINGLOG_SHARD_BALANCING", value_name = "MODE")]
    #[arg(help_heading = PERFORMANCE)]
    pub shard_balancing: Option<ShardBalancing>,
    /// The cores to pin the shards to, such as 0,2,4-7, or `none` to turn pinning off. If there are
    /// more shards than cores, they share them [default: one hyperthread of each allowed core, if
    /// there is a shard for each, and no CPU quota keeps the process from using them all]
    #[arg(long, env = "RINGLOG_CPUS", value_name = "LIST", help_heading = PERFORMANCE)]
    pub cpus: Option<String>,
    /// The memory that all shards may use together, such as 512M, 4G or 4Gi [default: a quarter of
    /// the machine's memory or of the control group's limit, and at least 32M]
    #[arg(long, env = "RINGLOG_MEMORY", value_name = "SIZE", help_heading = PERFORMANCE)]
    pub memory: Option<String>,
    /// How many more records the node may cache in memory that nobody else needs. Linux takes that
    /// memory back at once when another program asks for it [default: half of the machine's memory
    /// or of the control group's limit, and 0 if you give --memory]
    #[arg(long, env = "RINGLOG_SPARE_MEMORY", value_name = "SIZE", help_heading = PERFORMANCE)]
    pub spare_memory: Option<String>,
    /// The kernel interface through which the node uses sockets and files [default: auto]
    #[arg(long, env = "RINGLOG_IO_BACKEND", help_heading = PERFORMANCE)]
    pub io_backend: Option<IoBackend>,
    /// How the broker sends fetched records to the socket [default: auto]
    #[arg(long, env = "RINGLOG_FETCH_PATH", help_heading = PERFORMANCE)]
    pub fetch_path: Option<FetchPath>,
    /// How many microseconds an idle shard polls for work before it sleeps. A shard polls only as
    /// long as polling tends to find work [default: 30]
    #[arg(long, env = "RINGLOG_SPIN_MICROS", value_name = "MICROS", help_heading = PERFORMANCE)]
    pub spin_micros: Option<u64>,
    /// How many microseconds a shard that has run out of work lets new work accumulate, from 0 to
    /// 10000. With several shards at a moderate load, this saves CPU time and costs latency
    /// [default: 0]
    #[arg(long, env = "RINGLOG_COALESCE_MICROS", value_name = "MICROS")]
    #[arg(help_heading = PERFORMANCE)]
    pub coalesce_micros: Option<u64>,
    /// The format of the broker's log lines [default: auto]
    #[arg(long, env = "RINGLOG_LOG_FORMAT", help_heading = MONITORING)]
    pub log_format: Option<LogFormat>,
    /// Which log lines the broker prints, such as `debug` or `info,ringlog_broker=debug` [default:
    /// info]
    #[arg(long, env = "RINGLOG_LOG", value_name = "FILTER", help_heading = MONITORING)]
    pub log: Option<String>,
    /// The address on which the broker serves the console, the schema registry, /metrics, /health
    /// and /ready. Write `https://` before it for TLS, or `none` to turn them off [default:
    /// 127.0.0.1:9644]
    #[arg(long, env = "RINGLOG_HTTP_LISTEN", value_name = "HOST:PORT", help_heading = MONITORING)]
    pub http_listen: Option<String>,
    /// Who may use the web console at --http-listen [default: auto]
    #[arg(long, env = "RINGLOG_CONSOLE", help_heading = MONITORING)]
    pub console: Option<ConsoleFlag>,
    /// Further host names under which browsers may open the console. IP addresses, localhost, this
    /// machine's name and the advertised hosts are always allowed
    #[arg(long, env = "RINGLOG_CONSOLE_HOSTS", value_name = "HOST,…", help_heading = MONITORING)]
    pub console_hosts: Option<String>,
    /// The listener through which the console reaches the cluster [default: one for clients that
    /// has SASL if users log in, and otherwise the one between brokers or the first without SASL]
    #[arg(long, env = "RINGLOG_CONSOLE_LISTENER", value_name = "NAME", help_heading = MONITORING)]
    pub console_listener: Option<String>,
    /// Who gets the names of topics and groups from /metrics and /health [default: auto]
    #[arg(long, env = "RINGLOG_METRICS", help_heading = MONITORING)]
    pub metrics: Option<MetricsFlag>,
    /// Who may change the schema registry at --http-listen [default: auto]
    #[arg(long, env = "RINGLOG_REGISTRY", help_heading = MONITORING)]
    pub registry: Option<RegistryFlag>,
    /// The address of an outside schema registry with which the console decodes messages. It may
    /// have the form https://USER:PASSWORD@HOST/PATH [default: the broker's own registry]
    #[arg(long, env = "RINGLOG_SCHEMA_REGISTRY", value_name = "URL", help_heading = MONITORING)]
    #[arg(hide_env_values = true)]
    pub schema_registry: Option<String>,
    /// The most series in /metrics that name a consumer group. Active groups with the largest lag
    /// come first. With 0, /metrics shows nothing about groups [default: 10000]
    #[arg(long, env = "RINGLOG_GROUP_SERIES", value_name = "COUNT", help_heading = MONITORING)]
    pub group_series: Option<usize>,
}

impl Flags {
    /// Whether there is an option `--long`.
    pub(crate) fn has_option(long: &str) -> bool {
        let command = Flags::augment_args(Command::new("ringlog"));
        command.get_arguments().any(|argument| argument.get_long() == Some(long))
    }

    /// These options, and those of `weaker` where one is not given.
    pub(crate) fn or(self, weaker: Flags) -> Flags {
        Flags {
            data_dir: self.data_dir.or(weaker.data_dir),
            lost_dirs: self.lost_dirs.or(weaker.lost_dirs),
            listen: self.listen.or(weaker.listen),
            advertised_host: self.advertised_host.or(weaker.advertised_host),
            advertised_port: self.advertised_port.or(weaker.advertised_port),
            node_id: self.node_id.or(weaker.node_id),
            voters: self.voters.or(weaker.voters),
            roles: self.roles.or(weaker.roles),
            controller_listen: self.controller_listen.or(weaker.controller_listen),
            join: self.join.or(weaker.join),
            cluster_id: self.cluster_id.or(weaker.cluster_id),
            find_kafka_volume: self.find_kafka_volume.or(weaker.find_kafka_volume),
            add_user: self.add_user.or(weaker.add_user),
            add_user_password_file: self.add_user_password_file.or(weaker.add_user_password_file),
            replication: self.replication.or(weaker.replication),
            new_address_wait_seconds: self
                .new_address_wait_seconds
                .or(weaker.new_address_wait_seconds),
            shards: self.shards.or(weaker.shards),
            cpus: self.cpus.or(weaker.cpus),
            durability: self.durability.or(weaker.durability),
            io: self.io.or(weaker.io),
            remote_storage: self.remote_storage.or(weaker.remote_storage),
            io_backend: self.io_backend.or(weaker.io_backend),
            journal_size: self.journal_size.or(weaker.journal_size),
            fetch_path: self.fetch_path.or(weaker.fetch_path),
            memory: self.memory.or(weaker.memory),
            spare_memory: self.spare_memory.or(weaker.spare_memory),
            shard_balancing: self.shard_balancing.or(weaker.shard_balancing),
            spin_micros: self.spin_micros.or(weaker.spin_micros),
            coalesce_micros: self.coalesce_micros.or(weaker.coalesce_micros),
            log_format: self.log_format.or(weaker.log_format),
            log: self.log.or(weaker.log),
            http_listen: self.http_listen.or(weaker.http_listen),
            console: self.console.or(weaker.console),
            console_hosts: self.console_hosts.or(weaker.console_hosts),
            console_listener: self.console_listener.or(weaker.console_listener),
            metrics: self.metrics.or(weaker.metrics),
            mirror_configs: self.mirror_configs.or(weaker.mirror_configs),
            tls_dirs: self.tls_dirs.or(weaker.tls_dirs),
            registry: self.registry.or(weaker.registry),
            schema_registry: self.schema_registry.or(weaker.schema_registry),
            group_series: self.group_series.or(weaker.group_series),
            set: [weaker.set, self.set].concat(),
        }
    }
}
