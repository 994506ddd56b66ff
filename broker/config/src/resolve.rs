//! Checks all that the operator has given, and makes one [`Config`] of it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ringlog_metadata::access::Authorizer;
use ringlog_metadata::defaults::BrokerDefaults;
use ringlog_metadata::describe;
use ringlog_metadata::topic_config::DURABILITY;

use crate::error::{ConfigError, InvalidValue, invalid};
use crate::flags::{DurabilityFlag, FetchPath, Flags, IoBackend, IoMode, ShardBalancing};
use crate::machine::MachineResources;
use crate::membership::MembershipConfig;
use crate::mirror_logins::MirrorLogins;
use crate::sources::ConfigInputs;
use crate::{
    Config, cluster, directory, http, image_checks, memory, origin, providers, role, sasl, sources,
    tier, tls,
};

/// The default time that an idle shard spins before it sleeps, in microseconds. A client on the
/// same machine needs about this long to send its next request after a response.
const SPIN_MICROS: u64 = 30;
/// The largest value of `--coalesce-micros`, so that a mistaken unit cannot stall the broker.
const COALESCE_MICROS_MAX: u64 = 10_000;
/// The default of `--group-series`: enough for 1,250 groups that read one topic each.
const GROUP_SERIES: usize = 10_000;

impl Config {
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
        let spare = report.check(origins.of("--spare-memory"), machine.spare_memory(&flags));
        let memory_per_dir = memory_per_shard / directories.log_dirs.len().max(1) as u64;
        let journal = memory::journal_size(flags.journal_size.as_deref(), memory_per_dir, shards);
        let journal_size = report.check(origins.of("--journal-size"), journal).unwrap_or_default();
        let cached_journals = (shards * directories.log_dirs.len().max(1)) as u64;
        let journal_dirty_bytes_max = machine.dirty_bytes_max / cached_journals;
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
            journal_dirty_bytes_max,
            io_backend: flags.io_backend.unwrap_or(IoBackend::Auto),
            fetch_path: flags.fetch_path.unwrap_or(FetchPath::Auto),
            memory_per_shard,
            spare_memory: spare.unwrap_or_default(),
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

fn coalesce_time(micros: Option<u64>) -> Result<Duration, InvalidValue> {
    match micros.unwrap_or(0) {
        micros @ ..=COALESCE_MICROS_MAX => Ok(Duration::from_micros(micros)),
        micros => Err(invalid!("expected 0 to {COALESCE_MICROS_MAX} microseconds, found {micros}")),
    }
}
