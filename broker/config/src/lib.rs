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
mod memory;
mod mirror_logins;
mod mounted;
mod origin;
mod outgoing;
mod providers;
mod role;
mod sasl;
mod settings;
#[cfg(test)]
mod source_tests;
mod sources;
mod tier;
pub mod tls;
mod volumes;
pub mod web;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

pub use directory::absolute;
use ringlog_metadata::access::Authorizer;
use ringlog_metadata::config_value::is_true;
use ringlog_metadata::defaults::BrokerDefaults;
use ringlog_metadata::topic_config::{ConfigSources, DURABILITY};
use ringlog_metadata::{describe, rules};
use ringlog_partition::datadir::DataDirUser;
use ringlog_shard::cgroup::CgroupLimits;
use ringlog_storage::LogConfig;
use ringlog_storage::producer::PRODUCER_BYTES;
use ringlog_wire::Address;

use self::cluster::ControllerConfig;
use self::error::invalid;
pub use self::error::{ConfigError, InvalidValue};
pub use self::flags::{
    ConsoleFlag, DurabilityFlag, FetchPath, Flags, IoBackend, IoMode, LogFormat, RegistryFlag,
    ReplicationMode, ShardBalancing, retired_option,
};
pub use self::http::{
    ConsoleAccess, ConsoleConfig, HTTPS_LISTENER, HttpListen, REGISTRY_CLOSED, RegistryAccess,
    RegistryListeners,
};
pub use self::ids::random_uuid;
pub use self::listeners::{Listener, ListenerId};
pub use self::memory::check_machine;
use self::memory::{MEMORY_PER_DEFAULT_SHARD, MEMORY_PER_SHARD_MIN};
pub use self::mirror_logins::MirrorLogins;
pub use self::origin::ConfigOrigins;
use self::origin::ConfigReport;
use self::role::{ControllerRole, NodeRole};
pub use self::sasl::{JwtKeySource, LoginConfig};
pub use self::sources::{ConfigInputs, HostNetwork, canonical_host_name};
pub use self::tier::TierConfig;

/// The most shards that one process may run.
pub const SHARDS_MAX: usize = 256;
/// A shard borrows at most what this many others can lend. Its pool needs address space for that.
const LENDERS_MAX: usize = 14;
/// The parts of uploads to the bucket may use 1/8 of a shard's memory.
const UPLOAD_MEMORY_SHARE: u64 = 8;
/// The most parts that a shard uploads at a time. One connection to S3 carries about 80 MB/s.
const UPLOAD_PARTS_MAX: usize = 8;
/// The downloads in flight may use 1/16 of a shard's memory, and at most 64 MiB.
const DOWNLOAD_MEMORY_SHARE: u64 = 16;
const DOWNLOAD_BYTES_MAX: u64 = 64 << 20;
/// Downloaded records may use 1/6 of a shard's memory. They are evicted like other cached records.
const DOWNLOAD_CACHE_SHARE: usize = 6;
/// The default time that an idle shard spins before it sleeps, in microseconds. A client on the
/// same machine needs about this long to send its next request after a response.
const SPIN_MICROS: u64 = 30;
/// The largest value of `--coalesce-micros`, so that a mistaken unit cannot stall the broker.
const COALESCE_MICROS_MAX: u64 = 10_000;
/// The default of `--group-series`: enough for 1,250 groups that read one topic each.
const GROUP_SERIES: usize = 10_000;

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
    /// Whether the node's threads use io_uring or epoll.
    pub io_backend: IoBackend,
    /// How fetched records are sent: from memory or with zero-copy sends.
    pub fetch_path: FetchPath,
    /// Bytes of memory for each shard.
    pub memory_per_shard: u64,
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

/// The machine's cores and memory. `main` supplies them, because this module must not read the
/// environment.
#[derive(Clone, Debug)]
pub struct MachineResources {
    /// One CPU of each physical core that this process may run on, in the order in which shards
    /// get them.
    pub cpus: Vec<usize>,
    /// The other hyperthreads that this process may run on.
    pub siblings: Vec<usize>,
    /// The physical memory, in bytes.
    pub memory_bytes: u64,
    /// The limits of the process's control groups.
    pub limits: CgroupLimits,
}

impl MachineResources {
    /// The bytes of `--memory`.
    fn memory(&self, flag: Option<&str>) -> Result<u64, InvalidValue> {
        let usable = self.memory_bytes.min(self.limits.memory_bytes.unwrap_or(u64::MAX));
        let default = (usable / 4).max(MEMORY_PER_SHARD_MIN);
        let bytes = flag.map_or(Ok(default), parse_bytes)?;
        memory::check_machine(bytes, usable)?;
        Ok(bytes)
    }

    /// The number of shards that share `memory` bytes, and the cores to pin them to.
    fn shards(
        &self,
        sources: &ConfigInputs,
        memory: u64,
        report: &mut ConfigReport,
    ) -> (usize, Option<Vec<usize>>) {
        let ConfigInputs { flags, origins, .. } = sources;
        let allowed = [&self.cpus[..], &self.siblings].concat();
        let listed = flags.cpus.as_deref().filter(|list| *list != "none");
        let listed =
            listed.and_then(|list| report.check(origins.of("--cpus"), parse_cpus(list, &allowed)));
        let usable = listed.as_ref().map_or(self.cpus.len(), Vec::len);
        let quota = self.limits.cpu.as_ref().map_or(usize::MAX, |it| it.cpus().ceil() as usize);
        let mut shards = flags.shards.unwrap_or(usable.min(quota));
        let fitting = (memory / MEMORY_PER_DEFAULT_SHARD).max(1) as usize;
        if flags.shards.is_none() && listed.is_none() && fitting < shards {
            let why = format!(
                "with {} MiB, the node runs shards on only {fitting} of its {shards} cores. It \
                 uses all of them with --memory {}M",
                memory >> 20,
                (MEMORY_PER_DEFAULT_SHARD >> 20) * shards as u64
            );
            report.warn(origins.of("--memory"), why);
            shards = fitting;
        }
        if shards == 0 || shards > SHARDS_MAX {
            let why = format!("expected 1 to {SHARDS_MAX}, found {shards}");
            report.problem(origins.of("--shards"), why);
            return (1, None);
        }
        // With spare cores, pin only if `--cpus` was given: other processes may also pick the first
        // cores. A quota is no cpuset, so what it leaves over belongs to other containers.
        let is_shared = quota < allowed.len();
        let takes_all_cores = flags.cpus.is_none() && shards >= self.cpus.len() && !is_shared;
        // Two shards are pinned to one CPU only if `--cpus` leaves no choice.
        (shards, listed.or((takes_all_cores && shards <= allowed.len()).then_some(allowed)))
    }
}

/// The parts of the configuration that depend on the node's role.
struct MembershipConfig {
    listeners: Vec<Listener>,
    cluster: cluster::ClusterConfig,
    controller: Option<ControllerConfig>,
    is_broker: bool,
    defaults: BrokerDefaults,
}

impl MembershipConfig {
    fn resolve(
        sources: &ConfigInputs,
        node_id: Option<i32>,
        role: NodeRole,
        report: &mut ConfigReport,
    ) -> MembershipConfig {
        let is_single_node = matches!(role, NodeRole::SingleNode);
        let is_own_quorum = is_single_node || matches!(role, NodeRole::OnlyVoter(_));
        let listed = role.listed_address(node_id);
        let place = default_listener::ClusterPlace::of(&role, node_id);
        let (mut controllers, own) = role.into_controllers();
        let others = controllers.iter().filter(|address| Some(*address) != listed.as_ref());
        let others = Vec::from_iter(others.cloned());
        let is_broker = own.as_ref().is_none_or(|own| own.is_broker);
        let combined = own.as_ref().filter(|own| own.has_own_defaults && own.is_broker);
        let (listeners, inter_broker) = if is_broker {
            listeners::resolve(sources, &place, report)
        } else {
            listeners::check_controller_protocol(sources, report);
            Default::default()
        };
        listeners::warn_of_loopback(sources, &listeners, &inter_broker, &others, report);
        let mut defaults = settings::resolve(sources, own.is_some(), is_single_node, report);
        if let Some(own) = combined {
            cluster::replicate_by_default(&mut defaults, own.voters.len());
        }
        // Without its own address among the voters, the problem has been reported already.
        let own =
            own.filter(|own| own.voters.is_empty() && !own.has_own_defaults || listed.is_some());
        let mut controller = own.and_then(|own| {
            let ControllerRole { voters, bootstrap, .. } = own;
            let controller = listeners::of_controller(sources, listed.as_ref(), &others, report)?;
            let address = controller.address?;
            let other = listeners.iter().find(|it| listeners::overlap(it.address, address));
            if let Some(Listener { name, .. }) = other {
                let why =
                    format!("the controller and the broker's listener {name} have the same port");
                report.problem(sources.origins.of("--listen"), why);
            }
            let auto_join = sources.setting("controller.quorum.auto.join.enable");
            let joins_voters = auto_join.map_or(!voters.is_empty(), |it| is_true(&it.value));
            Some(ControllerConfig { voters, bootstrap, joins_voters, ..controller })
        });
        if is_single_node {
            controller = listeners.first().map(|first| unlisted_controller(sources, first, report));
        }
        let advertised = controller.as_ref().map(|own| own.advertised.clone());
        controllers.extend(advertised.filter(|it| !controllers.contains(it)));
        cluster::resolve_replica_counts(
            sources,
            is_single_node,
            is_own_quorum,
            &mut defaults,
            report,
        );
        let mut cluster = cluster::resolve(sources, controllers, inter_broker, &defaults, report);
        let advertised = listeners.iter().find(|listener| listener.name == cluster.listener);
        cluster.misplaced_loopback = advertised.map(|own| own.advertised.clone()).filter(|own| {
            Address::is_loopback_host(&own.host) && sources.network.are_all_elsewhere(&others)
        });
        if !is_single_node {
            outgoing::resolve(sources, is_broker, &mut cluster, report);
        }
        MembershipConfig { listeners, cluster, controller, is_broker, defaults }
    }
}

/// The controller of a single node. The metadata log has to name an address for every voter. That
/// is the controller listener of a Kafka configuration, so that Apache Kafka can take the directory
/// back, and otherwise the address of the broker's `first` listener.
fn unlisted_controller(
    sources: &ConfigInputs,
    first: &Listener,
    report: &mut ConfigReport,
) -> ControllerConfig {
    if let Some(given) =
        sources.option("--controller-listen", sources.flags.controller_listen.as_ref())
    {
        report.warn(
            given.origin,
            "has no effect on a single node. Give --voters to let other nodes join",
        );
    }
    match listeners::of_controller(sources, None, &[], &mut ConfigReport::default()) {
        Some(configured) => ControllerConfig { address: None, ..configured },
        None => ControllerConfig::new("CONTROLLER".into(), None, first.advertised.clone()),
    }
}

/// The settings that the node was started with, including those that an option stands for.
fn static_settings(
    sources: &ConfigInputs,
    defaults: &BrokerDefaults,
    report: &mut origin::ConfigReport,
) -> BTreeMap<String, String> {
    let mut statics = defaults.set.clone();
    let durability = sources.flags.durability.map(DurabilityFlag::name);
    if let Some(option) = sources.option("--durability", durability)
        && sources::overrides(&option, sources.setting(DURABILITY).as_ref(), report)
    {
        statics.insert(DURABILITY.into(), option.value);
    }
    // These are only for DescribeConfigs, so secrets are left out.
    for setting in sources.effective_settings().filter(|it| describe::is_only_described(&it.name)) {
        let value = if describe::is_secret(&setting.name) { "" } else { &setting.given.value };
        statics.entry(setting.name.clone()).or_insert(value.into());
    }
    statics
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

    /// The schema registry's limit in bytes. It is half of `--memory`, and comes on top of it.
    pub fn registry_bytes_max(&self) -> usize {
        self.memory_per_shard as usize * self.shards / 2
    }

    /// The kind of node that this is for its data directory.
    pub fn user(&self) -> DataDirUser {
        match &self.controller {
            None => DataDirUser::Broker,
            Some(_) if self.is_single_node() => DataDirUser::SingleNode,
            Some(_) => DataDirUser::Controller,
        }
    }

    /// Builds a configuration for a program that embeds the broker. `flags` override `weaker`,
    /// which overrides the defaults.
    ///
    /// # Errors
    /// As [`Config::from_sources`].
    pub fn resolve(
        flags: Flags,
        weaker: Flags,
        machine: &MachineResources,
    ) -> Result<Config, ConfigError> {
        let mut sources = ConfigInputs::default();
        sources.add_flags(flags.or(weaker));
        Config::from_sources(sources, machine)
    }

    /// Checks all that the operator has given, and completes it with the defaults.
    ///
    /// # Errors
    /// One line for each problem: where the value was given, what is wrong, and what to do.
    pub fn from_sources(
        mut sources: ConfigInputs,
        machine: &MachineResources,
    ) -> Result<Config, ConfigError> {
        let mut report = std::mem::take(&mut sources.report);
        image_checks::check_variables_agree(&sources, &mut report);
        providers::resolve(&mut sources, &mut report);
        let node_id = role::node_id(&sources, &mut report);
        let role = role::resolve(&sources, node_id, &mut report);
        let MembershipConfig { listeners, mut cluster, mut controller, is_broker, defaults } =
            MembershipConfig::resolve(&sources, node_id, role, &mut report);
        let tls =
            tls::resolve(&sources, &listeners, &mut cluster, controller.as_mut(), &mut report);
        image_checks::check_tls(&sources, &tls, &mut report);
        let authorizer = Authorizer::configured(&defaults).map(Arc::new);
        let has_authorizer = authorizer.is_some();
        let (http_listen, console) = http::resolve(
            &sources,
            &listeners,
            &cluster.listener,
            &tls,
            has_authorizer,
            &mut report,
        );
        let logins = sasl::resolve(&sources, &listeners, controller.as_ref(), &mut report);
        let directories = directory::resolve(&sources, &mut report);
        let cluster_id = cluster::id(&sources, &mut report);
        let memory = machine.memory(sources.flags.memory.as_deref());
        // An invalid value stops the start, and must not cause further complaints.
        let memory = report.check(sources.origins.of("--memory"), memory).unwrap_or(u64::MAX);
        let (shards, cpus) = machine.shards(&sources, memory, &mut report);
        for problem in &machine.limits.problems {
            let why = format!("{problem}. If there is one, give --memory and --shards that fit it");
            report.warn("a limit of the container cannot be read", why);
        }
        if is_broker {
            memory::check_settings(&sources, &defaults, memory, shards, &mut report);
        }
        let has_kafka_configuration = sources.has_kafka_configuration();
        let mut statics = static_settings(&sources, &defaults, &mut report);
        let tier = tier::resolve(&sources, is_broker, &mut statics, &mut report);
        let mirror_configs = sources.flags.mirror_configs.as_ref();
        let mirror_logins =
            MirrorLogins(sources.paths("--mirror-configs", mirror_configs, &mut report));
        let ConfigInputs { flags, mut origins, .. } = sources;
        let memory = memory::per_shard(memory, shards);
        let memory_per_shard = report.check(origins.of("--memory"), memory).unwrap_or_default();
        let memory_per_dir = memory_per_shard / directories.log_dirs.len().max(1) as u64;
        let journal = journal_size(flags.journal_size.as_deref(), memory_per_dir, shards);
        let journal_size = report.check(origins.of("--journal-size"), journal).unwrap_or_default();
        let coalesce = coalesce_time(flags.coalesce_micros);
        let coalesce = report.check(origins.of("--coalesce-micros"), coalesce).unwrap_or_default();
        if !report.problems.is_empty() {
            return Err(ConfigError { problems: report.problems });
        }
        if let Some(origin) = directories.origin {
            origins.set("--data-dir", origin);
        }
        Ok(Config {
            data_dir: directories.data_dir,
            log_dirs: directories.log_dirs,
            lost_dirs: directories.lost,
            mirror_logins,
            listeners,
            tls,
            logins,
            node_id: node_id.unwrap_or(1),
            cluster_id,
            rack: statics.get("broker.rack").filter(|rack| !rack.is_empty()).cloned(),
            cluster,
            controller,
            is_broker,
            shards,
            balances_shards: flags.shard_balancing != Some(ShardBalancing::Off),
            cpus,
            limits: machine.limits.clone(),
            durability: DurabilityFlag::named(statics.get(DURABILITY).map_or("", String::as_str)),
            io: flags.io.unwrap_or(IoMode::Auto),
            journal_size,
            io_backend: flags.io_backend.unwrap_or(IoBackend::Auto),
            fetch_path: flags.fetch_path.unwrap_or(FetchPath::Auto),
            memory_per_shard,
            is_memory_granted: flags.memory.is_some(),
            spin: Duration::from_micros(flags.spin_micros.unwrap_or(SPIN_MICROS)),
            coalesce,
            http_listen,
            console,
            group_series: flags.group_series.unwrap_or(GROUP_SERIES),
            authorizer,
            defaults,
            statics,
            tier,
            has_kafka_configuration,
            origins,
            warnings: report.warnings,
        })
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

    /// The most bytes in a shard's pool, apart from borrowed ones. Beyond the shard's memory, it
    /// has room for one batch of the largest size in each direction.
    pub fn pool_capacity(&self) -> usize {
        // A log or a leader may have batches that came in under Kafka's default limit.
        let batch_bytes_max = (self.defaults.socket_request_max_bytes as usize).max(100 << 20);
        self.memory_per_shard as usize + 2 * batch_bytes_max
    }

    /// The most bytes that a shard's cache may borrow from the other shards, which lend up to half
    /// of their memory.
    pub fn borrowed_bytes_max(&self) -> usize {
        self.memory_per_shard as usize * (self.shards - 1).min(LENDERS_MAX) / 2
    }

    /// Bytes of a shard's memory for the downloads in flight.
    pub fn download_in_flight_bytes(&self) -> usize {
        (self.memory_per_shard / DOWNLOAD_MEMORY_SHARE).min(DOWNLOAD_BYTES_MAX) as usize
    }

    /// Bytes of a shard's memory for the cached indexes of segments in the bucket.
    pub fn download_index_bytes(&self) -> usize {
        self.download_in_flight_bytes() / 4
    }

    /// Bytes of a shard's pool for the cached records from the bucket.
    pub fn download_cache_bytes(&self) -> usize {
        self.memory_per_shard as usize / DOWNLOAD_CACHE_SHARE
    }

    /// Whether the broker has `--remote-storage`.
    pub fn has_bucket(&self) -> bool {
        self.tier.store.is_some()
    }

    /// The size in bytes of an upload's parts, and how many of them a shard may hold.
    pub fn upload_parts(&self) -> (usize, usize) {
        let bytes_max = (self.memory_per_shard / UPLOAD_MEMORY_SHARE) as usize;
        let part_bytes = self.tier.part_bytes.min(bytes_max / 2);
        (part_bytes, (bytes_max / part_bytes).min(UPLOAD_PARTS_MAX))
    }

    /// The most bytes of records that one window of replication may hold, on a leader and on a
    /// follower, whatever the settings or the peer ask for.
    pub fn window_bytes_max(&self) -> u64 {
        self.memory_per_shard / memory::WINDOW_MEMORY_SHARE
    }

    /// The listener with this id.
    pub fn listener(&self, id: ListenerId) -> &Listener {
        &self.listeners[usize::from(id.0)]
    }
}

fn coalesce_time(micros: Option<u64>) -> Result<Duration, InvalidValue> {
    match micros.unwrap_or(0) {
        micros @ ..=COALESCE_MICROS_MAX => Ok(Duration::from_micros(micros)),
        micros => Err(invalid!("expected 0 to {COALESCE_MICROS_MAX} microseconds, found {micros}")),
    }
}

fn parse_cpus(text: &str, allowed: &[usize]) -> Result<Vec<usize>, InvalidValue> {
    let cpus = parse_list(text)?;
    match cpus.iter().find(|cpu| !allowed.contains(cpu)) {
        Some(cpu) => {
            Err(invalid!("this process may only run on the CPUs {allowed:?}, found {cpu}"))
        }
        None => Ok(cpus),
    }
}

/// Reads a list of cores as `0,2,4-7`.
///
/// # Errors
/// The text is not such a list. The message shows what was found.
pub fn parse_list(text: &str) -> Result<Vec<usize>, InvalidValue> {
    let mut cpus = Vec::new();
    for part in text.split(',') {
        let (low, high) = part.split_once('-').unwrap_or((part, part));
        let parse = |s: &str| {
            s.trim()
                .parse::<usize>()
                .map_err(|_| invalid!("expected a list such as 0,2,4-7, or none, found {text:?}"))
        };
        let low = parse(low)?;
        let high = parse(high)?;
        if low > high || high >= 1 << 16 {
            return Err(invalid!("expected a range from low to high, found {part:?}"));
        }
        cpus.extend(low..=high);
    }
    let mut seen = BTreeSet::new();
    cpus.retain(|cpu| seen.insert(*cpu));
    Ok(cpus)
}

/// Reads `512M`, `4G`, `1Gi`, `1073741824`. All units are powers of 1024.
///
/// # Errors
/// The text is not a whole number with a known unit, or the size overflows 64 bits.
pub fn parse_bytes(text: &str) -> Result<u64, InvalidValue> {
    let malformed = || invalid!("expected a size such as 512M or 4G, found {text:?}");
    let upper = text.trim().to_ascii_uppercase();
    let (digits, unit) = ringlog_wire::text::split_before(&upper, |c| !c.is_ascii_digit());
    let shift = match unit {
        "" | "B" => 0,
        "K" | "KB" | "KI" | "KIB" => 10,
        "M" | "MB" | "MI" | "MIB" => 20,
        "G" | "GB" | "GI" | "GIB" => 30,
        "T" | "TB" | "TI" | "TIB" => 40,
        _ => return Err(malformed()),
    };
    digits.parse::<u64>().ok().and_then(|n| n.checked_mul(1 << shift)).ok_or_else(malformed)
}

/// The size of one journal, from its part of the broker's `memory`, in bytes. Its records stay in
/// memory too. And each `sync` writes the journals of all `shards` to the disk in vain, so together
/// they are small.
fn journal_size(given: Option<&str>, memory: u64, shards: usize) -> Result<u64, InvalidValue> {
    let Some(bytes) = given.map(parse_bytes).transpose()? else {
        return Ok(((128 << 20) / shards.clamp(1, 8) as u64).min(memory / 4));
    };
    if bytes == 0 || (64 << 10..=1 << 30).contains(&bytes) {
        Ok(bytes)
    } else {
        Err(invalid!("expected 0, or 64K to 1G, found {bytes} bytes"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machine() -> MachineResources {
        MachineResources {
            cpus: vec![0, 1],
            siblings: vec![],
            limits: Default::default(),
            memory_bytes: 8 << 30,
        }
    }

    fn resolve(flags: Flags) -> Result<Config, ConfigError> {
        Config::resolve(flags, Flags::default(), &machine())
    }

    #[test]
    fn defaults_are_embedded() {
        let config = resolve(Flags::default()).unwrap();
        assert_eq!(config.shards, 2);
        assert_eq!(config.memory_per_shard, 1 << 30);
        assert_eq!(config.listeners[0].advertised.to_string(), "127.0.0.1:9092");
    }

    #[test]
    fn the_host_that_is_listened_on_is_advertised_as_it_was_written() {
        let on = |text: &str| resolve(Flags { listen: Some(text.into()), ..Flags::default() });
        let named = on("localhost:19092").unwrap().listeners.remove(0);
        assert_eq!(named.address.to_string(), "127.0.0.1:19092");
        assert_eq!(named.advertised.host, "localhost");
        assert_eq!(on("[::1]:9092").unwrap().listeners[0].advertised.host, "::1");
        assert!(
            on("localhost").unwrap_err().to_string().starts_with("--listen: expected HOST:PORT")
        );
    }

    #[test]
    fn the_http_thread_listens_where_it_is_told() {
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
    fn shards_share_a_core_only_on_request() {
        let of = |shards, cpus: Option<&str>| {
            let machine = MachineResources { cpus: vec![2, 0], siblings: vec![1, 3], ..machine() };
            let flags = Flags { shards, cpus: cpus.map(String::from), ..Flags::default() };
            let config = Config::resolve(flags, Flags::default(), &machine).unwrap();
            config.cpus.map(|cpus| cpus.into_iter().take(config.shards).collect::<Vec<_>>())
        };
        assert_eq!(of(None, None), Some(vec![2, 0]));
        assert_eq!(of(Some(3), None), Some(vec![2, 0, 1]));
        assert_eq!(of(None, Some("0-3")), Some(vec![0, 1, 2, 3]));
        assert_eq!(of(None, Some("1-2,0-2")), Some(vec![1, 2, 0]));
        assert_eq!(of(Some(3), Some("1,3")), Some(vec![1, 3]));
        assert_eq!([of(Some(5), None), of(None, Some("none"))], [None, None]);
    }

    #[test]
    fn shards_are_as_many_as_may_run() {
        let of = |quota_ms: Option<u64>, shards| {
            let cpu = quota_ms.map(|ms| ringlog_shard::cgroup::CpuLimit {
                quota: Duration::from_millis(ms),
                period: Duration::from_millis(10),
                group: PathBuf::new(),
            });
            let machine = MachineResources {
                cpus: (0..8).collect(),
                siblings: (8..16).collect(),
                limits: CgroupLimits { cpu, ..CgroupLimits::default() },
                ..machine()
            };
            let flags = Flags { shards, ..Flags::default() };
            let config = Config::resolve(flags, Flags::default(), &machine).unwrap();
            (config.shards, config.cpus.is_some())
        };
        assert_eq!(of(None, None), (8, true));
        assert_eq!(of(None, Some(1)), (1, false), "another broker may be here");
        assert_eq!(of(Some(1), None), (1, false));
        assert_eq!(of(Some(15), None), (2, false));
        assert_eq!(of(Some(80), None), (8, false), "the other hyperthreads are not ours");
        assert_eq!(of(Some(160), None), (8, true));
    }

    #[test]
    fn little_memory_means_fewer_shards_unless_their_number_is_given() {
        let on = |mib: u64, flags| {
            let machine =
                MachineResources { cpus: (0..8).collect(), memory_bytes: mib << 20, ..machine() };
            Config::resolve(flags, Flags::default(), &machine)
        };
        let small = on(600, Flags::default()).unwrap();
        assert_eq!((small.shards, small.cpus), (2, None));
        assert!(small.warnings[0].contains("2 of its 8 cores"), "{:?}", small.warnings);
        let tiny = on(64, Flags::default()).unwrap();
        assert_eq!((tiny.shards, tiny.memory_per_shard), (1, 32 << 20));
        assert!(on(63, Flags::default()).unwrap_err().to_string().ends_with("at least 64 MiB"));
        let given = Flags { memory: Some("200M".into()), ..Flags::default() };
        assert!(on(200, given.clone()).unwrap_err().to_string().ends_with("--memory 168M"));
        assert_eq!(on(8000, given).unwrap().shards, 3);
        for flags in [
            Flags { shards: Some(8), ..Flags::default() },
            Flags { cpus: Some("0-7".into()), ..Flags::default() },
        ] {
            assert!(
                on(600, flags).unwrap_err().to_string().ends_with("--memory 256M, or --shards 4")
            );
        }
    }

    #[test]
    fn settings_are_checked_against_the_memory() {
        let with = |memory: &str, setting: &str| {
            let set = vec![setting.into()];
            resolve(Flags { memory: Some(memory.into()), shards: Some(3), set, ..Flags::default() })
        };
        let unlimited = "message.max.bytes=2147483647";
        assert!(with("199M", unlimited).unwrap().warnings[0].ends_with("--memory 200M"));
        assert_eq!(with("200M", unlimited).unwrap().warnings, [""; 0]);
        let window = "replica.fetch.response.max.bytes=10485760";
        assert!(with("200M", window).unwrap().warnings[0].ends_with("--memory 480M"));
        assert_eq!(with("480M", window).unwrap().warnings, [""; 0]);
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
            assert!(
                of(host, None).unwrap_err().to_string().contains("--advertised-port"),
                "{host}"
            );
        }
        let port = |port| of("::1", port).unwrap().listeners[0].advertised.port;
        assert_eq!((port(None), port(Some(29_092))), (9092, 29_092));
    }

    #[test]
    fn memory_is_given_as_in_kubernetes_too() {
        for text in ["1Gi", "1G", "1024Mi", "1048576Ki", "1GiB"] {
            assert_eq!(parse_bytes(text), Ok(1 << 30), "{text}");
        }
    }

    #[test]
    fn errors_say_what_to_do() {
        let err = |flags| resolve(flags).unwrap_err().to_string();
        let any = "0.0.0.0:9092".parse().ok();
        assert!(err(Flags { listen: any, ..Flags::default() }).contains("--advertised-host"));
        assert!(err(Flags { cpus: Some("9".into()), ..Flags::default() }).contains("found 9"));
        let coalesce_micros = Some(10_001);
        assert!(err(Flags { coalesce_micros, ..Flags::default() }).contains("0 to 10000"));
        assert!(
            err(Flags { memory: Some("1M".into()), ..Flags::default() }).contains("--memory 32M")
        );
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
