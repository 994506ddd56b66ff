//! `ringlog check`: whether the broker would start, what the kernel, the limits, the file system
//! and the disk will do to performance, and how to mend it. The findings come from `serve` and from
//! `shard`; this file prints them. It also tests the bucket of tiered storage, and reads the
//! schema registry's topic.

use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use ringlog_bucket::BucketStore;
use ringlog_config::{Config, RegistryAccess};
use ringlog_metadata::internal_topics::SCHEMAS_TOPIC;
use ringlog_metrics::clocks::Clocks;
use ringlog_partition::tier::bucket::BucketRequest;
use ringlog_partition::tier::owner::{BucketOwner, ConditionalPutCheck, OWNER_KEY, OwnerProblem};
use ringlog_shard::probe::{self, Severity};

use crate::serve::{self, DryRun};

/// Prints every finding; fails if one of them would keep the broker from starting, or from using
/// its bucket.
pub fn run(config: &Config, clocks: Clocks) -> ExitCode {
    // The broker raises its soft limit too, so only the hard one matters.
    probe::raise_open_files();
    let mut findings = probe::kernel(serve::shard_config(config));
    let DryRun { refusals, warnings, cluster_id } = serve::dry_run(config);
    // The probe writes a file, so it stays out of a directory that is not this broker's to use.
    if refusals.is_empty() {
        findings.extend(probe::directory(&config.data_dir));
        // A directory that is offline has a warning.
        let is_online = |dir: &&PathBuf| dir.join("meta.properties").exists();
        let additional =
            config.log_dirs.iter().filter(|dir| **dir != config.data_dir).filter(is_online);
        findings.extend(additional.flat_map(|dir| probe::directory(dir)));
    }
    let mut worst = if refusals.is_empty() { Severity::Ok } else { Severity::Fatal };
    for finding in findings {
        let mark = match finding.level {
            Severity::Ok => "ok   ",
            Severity::Slow => "slow ",
            Severity::Fatal => "FATAL",
        };
        println!("{mark} {finding}");
        worst = worst.max(finding.level);
    }
    if let Some(store) = &config.tier.store {
        let url = &config.tier.url;
        match test_bucket(config, &**store, cluster_id.as_ref().or(config.cluster_id.as_ref())) {
            Ok(owner) => println!("ok    bucket: {url} honours conditional puts, and {owner}"),
            Err(problem) => {
                println!("FATAL bucket: {url}: {problem}");
                worst = Severity::Fatal;
            }
        }
    }
    let security = serve::security_warnings(config, (clocks.wall_ms)() / 1000);
    for warning in warnings.into_iter().chain(security).chain(registry_warnings(config)) {
        println!("warn  {warning}");
    }
    for refusal in refusals {
        println!("FATAL {}", with_remedy(&refusal, &config.data_dir));
    }
    println!("      found {}", config.limits);
    let shards = config.shards;
    let mib = config.memory_per_shard >> 20;
    println!(
        "      would run {shards} shards with {mib} MiB each, data in {}",
        config.data_dir.display()
    );
    match worst {
        Severity::Fatal => ExitCode::FAILURE,
        Severity::Ok | Severity::Slow => ExitCode::SUCCESS,
    }
}

/// What the schema registry will skip or cannot obey, if this node has a replica of its topic.
fn registry_warnings(config: &Config) -> Vec<String> {
    let mut replicas = config.log_dirs.iter().map(|dir| dir.join(format!("{SCHEMAS_TOPIC}-0")));
    match replicas.find(|dir| dir.is_dir()) {
        Some(dir) if config.console.registry != RegistryAccess::Off => {
            ringlog_tools::log::schema_limitations(&dir, config.registry_bytes_max())
                .unwrap_or_else(|error| vec![format!("{}: {error}", dir.display())])
        }
        _ => Vec::new(),
    }
}

/// Tries each kind of request, unless the bucket is another cluster's. Returns words about its
/// owner. `cluster_id` is this node's, if that is known.
fn test_bucket(
    config: &Config,
    store: &dyn BucketStore,
    cluster_id: Option<&String>,
) -> Result<String, OwnerProblem> {
    let owner = match BucketOwner::from_response(ringlog_bucket::ask(
        store,
        BucketRequest::get(OWNER_KEY.into()),
    ))? {
        None => "no cluster uses it yet".to_string(),
        Some(owner) if Some(&owner.cluster_id) == cluster_id => "belongs to this cluster".into(),
        // This node will learn its cluster's id from the other nodes.
        Some(owner) if cluster_id.is_none() && !config.is_own_quorum() => {
            format!("belongs to the cluster {}", owner.cluster_id)
        }
        Some(owner) => return Err(OwnerProblem::Foreign(owner)),
    };
    ringlog_bucket::ask(store, BucketRequest::List { prefix: String::new() })
        .map_err(OwnerProblem::Bucket)?;
    let mut proof = ConditionalPutCheck::new(format_args!("check-{}", config.node_id), 0);
    while !proof.answered(ringlog_bucket::ask(store, proof.request()))? {}
    Ok(owner)
}

/// Adds this command's advice to the `error` of a start at which the operating system refused
/// something in the data directory. After any other error the directory is not touched.
pub fn with_remedy(error: &anyhow::Error, data_dir: &Path) -> String {
    let os_error = error.downcast_ref::<serve::DataDirError>().and_then(|error| error.os_error);
    let remedy = match os_error {
        None => None,
        Some(ErrorKind::PermissionDenied) => Some(ownership_remedy(data_dir)),
        Some(ErrorKind::ReadOnlyFilesystem) => Some("mount a writable volume or disk there".into()),
        Some(_) => {
            let findings = probe::directory(data_dir);
            let fatal = findings.iter().find(|finding| finding.level == Severity::Fatal);
            fatal.map(|finding| format!("expected {}: {}", finding.expected, finding.remedy))
        }
    };
    match remedy {
        Some(remedy) => format!("{error:#}; {remedy}"),
        None => format!("{error:#}"),
    }
}

/// Names the users by their numbers, because in a container nobody knows them otherwise.
fn ownership_remedy(data_dir: &Path) -> String {
    let user = rustix::process::geteuid().as_raw();
    let chown = format!("give it to the user that runs ringlog, with all files (chown -R {user})");
    let nearest = data_dir.join("meta.properties").ancestors().find_map(|it| it.metadata().ok());
    match nearest.map(|it| it.uid()) {
        Some(owner) if owner != user && owner != 0 => {
            format!("{chown}, or run ringlog as its owner (in a compose file, user: \"{owner}\")")
        }
        _ => chown,
    }
}
