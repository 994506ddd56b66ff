//! The configuration. In order of precedence: flags, `RINGLOG_*` variables, `KAFKA_*` variables, a
//! file (Ringlog's TOML or Kafka's `server.properties`), defaults.
//! `broker/docs/operating/configuration.md` describes it for operators.
//!
//! Invariant: a [`Config`] is complete and checked; nothing below `main` reads the environment.
#![forbid(unsafe_code)]

pub mod cluster;
mod default_listener;
mod directory;
mod environment;
mod error;
mod file;
mod flags;
mod http;
mod ids;
mod image_checks;
#[cfg(test)]
mod image_tests;
mod listeners;
mod machine;
mod membership;
mod memory;
mod mirror_logins;
mod mounted;
mod origin;
mod outgoing;
mod providers;
mod resolve;
mod role;
mod sasl;
mod settings;
mod shares;
#[cfg(test)]
mod source_tests;
mod sources;
#[cfg(test)]
mod tests;
mod tier;
pub mod tls;
mod tokens;
mod volumes;
pub mod web;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

pub use directory::absolute;
use ringlog_metadata::access::Authorizer;
use ringlog_metadata::defaults::BrokerDefaults;
use ringlog_metadata::rules;
use ringlog_metadata::topic_config::ConfigSources;
use ringlog_partition::datadir::DataDirUser;
use ringlog_shard::cgroup::CgroupLimits;
use ringlog_storage::LogConfig;
use ringlog_storage::producer::PRODUCER_BYTES;

use self::cluster::ControllerConfig;
pub use self::error::{ConfigError, InvalidValue};
pub use self::flags::{
    ConsoleFlag, DurabilityFlag, FetchPath, Flags, IoBackend, IoMode, LogFormat, RegistryFlag,
    ReplicationMode, ShardBalancing,
};
pub use self::http::{
    ConsoleAccess, ConsoleConfig, HTTPS_LISTENER, HttpListen, REGISTRY_CLOSED, RegistryAccess,
    RegistryListeners,
};
pub use self::ids::random_uuid;
pub use self::listeners::{Listener, ListenerId};
pub use self::machine::{MachineResources, parse_list};
pub use self::memory::check_machine;
pub use self::mirror_logins::MirrorLogins;
pub use self::origin::ConfigOrigins;
pub use self::sasl::{JwtKeySource, LoginConfig};
pub use self::sources::{ConfigInputs, HostNetwork, canonical_host_name};
pub use self::tier::TierConfig;

/// The most shards that one process may run.
pub const SHARDS_MAX: usize = 256;

/// The broker's configuration, complete and checked.
#[derive(Clone, Debug)]
pub struct Config {
    /// The directory that has the node's metadata. Usually it is the first log directory too.
    pub data_dir: PathBuf,
    /// The directories that have a broker's logs, at least one.
    pub log_dirs: Vec<PathBuf>,
    /// The ids of the directories whose disks the operator has given up.
    pub lost_dirs: Vec<ringlog_wire::Uuid>,
    /// The files that mirrors may name for the logins at their sources.
    pub mirror_logins: MirrorLogins,
    /// The broker's listeners, at least one. A [`ListenerId`] is a position in this list.
    pub listeners: Vec<Listener>,
    /// The certificates of the listeners that have TLS.
    pub tls: tls::TlsListeners,
    /// Who may log in, and how.
    pub logins: LoginConfig,
    /// Kafka's node.id.
    pub node_id: i32,
    /// The id that the cluster must have. A new single node takes it as its own.
    pub cluster_id: Option<String>,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// How the broker reaches the rest of its cluster.
    pub cluster: cluster::ClusterConfig,
    /// Present if this node is one of the cluster's controllers, as a single node is.
    pub controller: Option<ControllerConfig>,
    /// False for a node that is only a controller. Such a node has no listeners and runs no shards.
    pub is_broker: bool,
    /// Number of shards, 1..=[`SHARDS_MAX`].
    pub shards: usize,
    /// Whether partitions move from busy shards to idle ones.
    pub balances_shards: bool,
    /// The cores to which the shards are pinned in turn, unless pinning is off.
    pub cpus: Option<Vec<usize>>,
    /// The limits of the process's control groups.
    pub limits: CgroupLimits,
    /// When a record is acknowledged, unless its topic says otherwise.
    pub durability: DurabilityFlag,
    /// Whether segments use direct or buffered I/O.
    pub io: IoMode,
    /// The size of one journal in bytes. With 0, there is no journal.
    pub journal_size: u64,
    /// One journal's part of the dirty bytes that Linux allows before it writes them back.
    pub journal_dirty_bytes_max: u64,
    /// Whether the node's threads use io_uring or epoll.
    pub io_backend: IoBackend,
    /// How fetched records are sent: from memory or with zero-copy sends.
    pub fetch_path: FetchPath,
    /// Bytes of memory for each shard.
    pub memory_per_shard: u64,
    /// The most bytes of spare memory for all shards together.
    pub spare_memory: u64,
    /// Whether the operator has set `--memory`.
    pub is_memory_granted: bool,
    /// Time an idle shard spins before it sleeps.
    pub spin: Duration,
    /// How long a shard that has run out of work lets new work accumulate.
    pub coalesce: Duration,
    /// The address of the console, /metrics, /health and /ready, unless they are off.
    pub http_listen: Option<HttpListen>,
    /// Who may use the console.
    pub console: ConsoleConfig,
    /// The most series in /metrics that name a group. With 0, groups have no metrics.
    pub group_series: usize,
    /// Tiered storage.
    pub tier: TierConfig,
    /// Broker defaults under Kafka's names.
    pub defaults: BrokerDefaults,
    /// Present if this node enforces ACLs.
    pub authorizer: Option<Arc<Authorizer>>,
    /// The static broker settings that the operator gave, under Kafka's names. Topics take their
    /// defaults from these settings.
    pub statics: BTreeMap<String, String>,
    /// Whether the operator gave a configuration of Kafka's: a `server.properties` file, or
    /// `KAFKA_*` variables that are broker settings.
    pub has_kafka_configuration: bool,
    /// Where each option was given, for errors that are found only at the start.
    pub origins: ConfigOrigins,
    /// Warnings to log about settings that were given but have no effect.
    pub warnings: Vec<String>,
}

impl Config {
    /// Whether no other node can join this one, because its controller has no listener.
    pub fn is_single_node(&self) -> bool {
        self.controller.as_ref().is_some_and(|own| own.address.is_none())
    }

    /// Whether this is a single node, or a broker that is the only controller in its Kafka
    /// configuration. Such a node needs no other node to found a cluster or to read the metadata.
    pub fn is_own_quorum(&self) -> bool {
        self.controller.as_ref().is_some_and(ControllerConfig::is_own_quorum)
    }

    /// The kind of node that this is for its data directory.
    pub fn user(&self) -> DataDirUser {
        match &self.controller {
            None => DataDirUser::Broker,
            Some(_) if self.is_single_node() => DataDirUser::SingleNode,
            Some(_) => DataDirUser::Controller,
        }
    }

    /// Whether the operator has chosen the authorizer, or has declared that there is none.
    pub fn is_authorizer_decided(&self) -> bool {
        self.statics.contains_key("authorizer.class.name")
    }

    /// The settings of a log of `topic`.
    pub fn log_config(&self, sources: ConfigSources<'_>, topic: &str) -> LogConfig {
        let config = rules::log_config(sources, &self.defaults, topic);
        // While a shard runs, its account has a lower limit for all of its logs together.
        LogConfig { producers_max: self.memory_per_shard as usize / 4 / PRODUCER_BYTES, ..config }
    }

    /// Whether the broker has `--remote-storage`.
    pub fn has_bucket(&self) -> bool {
        self.tier.store.is_some()
    }

    /// The listener with this id.
    pub fn listener(&self, id: ListenerId) -> &Listener {
        &self.listeners[usize::from(id.0)]
    }
}
