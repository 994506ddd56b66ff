//! `ringlog restore`: rebuilds a cluster from its bucket. `broker/docs/operating/restore.md`
//! explains it to operators, and [`ringlog_partition::tier::restore`] has the rules. It has these
//! steps:
//!
//! 1. Read the bucket, and refuse whatever would fail later. Without `--yes`, that is all.
//! 2. Mark the data directory, so that no node starts on it.
//! 3. Write the object `cluster`, and then fence each backup and each manifest (`inventory`).
//! 4. Write the metadata, the committed offsets and the schemas into the data directory, and remove
//!    the mark.
//!
//! Invariant: a restore deletes nothing in the bucket, and each attempt takes a new generation. So
//! it may be interrupted at any point and repeated.

mod inventory;
mod report;

use std::fmt::Display;

use anyhow::{Context, anyhow, bail};
use clap::Args;
use ringlog_bucket::BucketStore;
use ringlog_config::Config;
use ringlog_config::cluster::ControllerConfig;
use ringlog_ids::WallTime;
use ringlog_metadata::bootstrap;
use ringlog_metadata::cluster::admission;
use ringlog_metadata::internal_topics::{OFFSETS_TOPIC, SCHEMAS_TOPIC};
use ringlog_partition::datadir;
use ringlog_partition::datadir::{
    DataDirEntry, DataDirError, DataDirIdentity, DataDirKind, DataDirUser, FileOperation,
    RestoredLog,
};
use ringlog_partition::tier::bucket::{BucketError, BucketRequest, ObjectVersion, PutCondition};
use ringlog_partition::tier::manifest;
use ringlog_partition::tier::owner::{BucketOwner, OWNER_KEY};
use ringlog_partition::tier::restore::{NewCluster, offsets_segment};
use ringlog_shard::fs::DataDir;
use ringlog_wire::Uuid;

use self::inventory::{BucketContents, BucketScan, RestoreMode};

/// Performs one step in the data directory, in the same way as a node does.
pub type CarryOut = fn(&DataDir, &FileOperation) -> std::io::Result<()>;

/// The options of `ringlog restore`, beside those of the node.
#[derive(Args, Clone, Debug)]
pub struct RestoreArgs {
    /// Really do it, and fence the old cluster. Without this flag, the command only shows what it
    /// would restore and what is lost
    #[arg(long)]
    pub yes: bool,
    /// Go on although objects are missing from the bucket, or would be deleted. The command names
    /// them
    #[arg(long)]
    accept_damage: bool,
    /// The node ids of the brokers that get the replicas [default: the ids of the voters]
    #[arg(long, value_name = "ID,ID", value_delimiter = ',')]
    #[arg(value_parser = clap::value_parser!(i32).range(0..))]
    brokers: Vec<i32>,
}

/// Restores the cluster of the bucket in `config` into this node's data directory, if the operator
/// has given `--yes`. Returns what to tell the operator.
///
/// # Errors
/// What is in the way, and what to do about it.
pub fn run(
    config: &Config,
    args: &RestoreArgs,
    wall_ms: i64,
    mut random_uuid: fn() -> Uuid,
    carry_out: CarryOut,
) -> anyhow::Result<String> {
    let store = config.tier.store.as_deref().context("give the bucket with --remote-storage")?;
    let controller = check_role(config)?;
    let data = DataDir::create(&config.data_dir).map_err(in_dir(config))?;
    let was_interrupted = check_directory(&data).map_err(in_dir(config))?;
    let (owner, version) = read_owner(store)?;
    let DataDirIdentity { cluster_id, directory } = DataDirIdentity::draw(&mut random_uuid);
    let (host, port) = controller.advertised.host_port();
    let new = NewCluster {
        cluster_id: config.cluster_id.clone().unwrap_or(cluster_id),
        generation: owner
            .generation
            .checked_add(1)
            .context("the bucket's generation is too high")?,
        founder: bootstrap::voter(config.node_id, directory, &controller.listener, &host, port),
        brokers: choose_brokers(config, controller, &args.brokers)?,
    };
    let inventory = |mode| BucketScan { store, new: &new, statics: &config.statics, mode }.run();
    let found = inventory(RestoreMode::Read)?;
    // An interrupted restore may have written the given id already.
    if new.cluster_id == found.metadata.cluster_id
        || (new.cluster_id == owner.cluster_id && !was_interrupted)
    {
        let why = "is the old cluster's id, and a restored cluster needs a new one. Give all nodes \
                   another id, or none";
        bail!("--cluster-id {} {why}. Nothing was changed", new.cluster_id);
    }
    if !args.yes {
        return Ok(format!(
            "{}\nWith --yes, a new cluster takes the bucket over, and cluster {} can never use it \
             again.\n",
            report::render(&found, &new, wall_ms),
            owner.cluster_id
        ));
    }
    let losses = report::avoidable_losses(&found);
    if !losses.is_empty() && !args.accept_damage {
        bail!(
            "the bucket is damaged, and a restore would lose this:\n{}\nNothing was changed. To \
             accept that, add --accept-damage",
            losses.join("\n")
        );
    }
    for loss in losses {
        tracing::warn!("this restore loses data. {loss}");
    }
    let lock = data.lock(datadir::LOCK).map_err(in_dir(config))?;
    let _lock = lock.context("a node or another restore has it locked").map_err(in_dir(config))?;
    check_directory(&data).and_then(|_| begin(&data, carry_out)).map_err(in_dir(config))?;
    let again = |why: anyhow::Error| anyhow!("{why:#}. The restore is not complete: run it again");
    take_over(store, &new, version).map_err(again)?;
    let found = inventory(RestoreMode::Fence).map_err(again)?;
    run_steps(&data, carry_out, &final_steps(&found, &new, wall_ms))
        .map_err(in_dir(config))
        .map_err(again)?;
    if let Some(why) = admission::unenforced_acls(&found.seed, config.is_authorizer_decided()) {
        tracing::warn!("this node will not start as it is configured, because {why}");
    }
    let others = if new.brokers.len() > 1 { ", and the others with empty directories" } else { "" };
    Ok(format!(
        "{}\nThe bucket now belongs to the new cluster {}. Start this node{others}.\n",
        report::render(&found, &new, wall_ms),
        new.cluster_id
    ))
}

/// Attributes an error to the data directory.
fn in_dir<E: Display>(config: &Config) -> impl Fn(E) -> anyhow::Error {
    |error| anyhow!("--data-dir {}: {error:#}", config.data_dir.display())
}

/// Only one node of a cluster may restore it. Otherwise each node would fence the one before.
fn check_role(config: &Config) -> anyhow::Result<&ControllerConfig> {
    let controller = config.controller.as_ref().filter(|_| config.is_broker);
    let controller = controller.context(
        "restore needs a node that is both a controller and a broker. Give the options with which \
         that node is started, such as --voters",
    )?;
    let others = || controller.voters.keys().filter(|id| **id != config.node_id);
    if let Some(lowest) = others().find(|id| **id < config.node_id) {
        bail!(
            "run restore only on node {lowest}, the voter with the lowest id. This node joins it \
             with an empty data directory"
        );
    }
    if others().next().is_some() && !controller.joins_voters {
        bail!(
            "the other voters would never join the restored node. Give all of them and this node \
             controller.quorum.auto.join.enable=true"
        );
    }
    Ok(controller)
}

fn choose_brokers(
    config: &Config,
    controller: &ControllerConfig,
    given: &[i32],
) -> anyhow::Result<Vec<i32>> {
    let mut brokers = match given {
        [] => controller.voters.keys().copied().chain([config.node_id]).collect(),
        _ => given.to_vec(),
    };
    brokers.sort_unstable();
    brokers.dedup();
    if !brokers.contains(&config.node_id) {
        Err(anyhow!("--brokers must include this node, {}", config.node_id))
    } else if brokers.len() > 1 && config.is_single_node() {
        Err(anyhow!("--brokers names other nodes, which cannot reach a single node. Give --voters"))
    } else {
        Ok(brokers)
    }
}

fn list(data: &DataDir) -> anyhow::Result<Vec<DataDirEntry>> {
    let entries = data.list("")?;
    Ok(entries.into_iter().map(|it| DataDirEntry { name: it.name, is_dir: it.is_dir }).collect())
}

/// Refuses a directory that has data. Returns whether an interrupted restore has used it.
fn check_directory(data: &DataDir) -> anyhow::Result<bool> {
    let entries = list(data)?;
    let ours = entries.iter().find(|it| it.name == datadir::RINGLOG_PROPERTIES);
    let ours = ours.map(|it| data.read_file(&it.name)).transpose()?;
    match datadir::classify(&entries, ours.as_deref(), DataDirUser::Controller) {
        Ok(DataDirKind::Blank) => Ok(false),
        Err(DataDirError::Restoring) => Ok(true),
        Ok(DataDirKind::Ours) | Err(_) => Err(anyhow!(
            "it is not empty. If a restore has filled it, start the node. Otherwise move it \
             aside, or choose another one. Nothing was changed"
        )),
    }
}

fn run_steps(data: &DataDir, carry_out: CarryOut, steps: &[FileOperation]) -> anyhow::Result<()> {
    let run = |step| carry_out(data, step).with_context(|| step.path().to_string());
    steps.iter().try_for_each(run)
}

/// Marks the directory, and removes what an earlier attempt has written.
fn begin(data: &DataDir, carry_out: CarryOut) -> anyhow::Result<()> {
    run_steps(data, carry_out, &[datadir::restoring_step()])?;
    for DataDirEntry { name, .. } in list(data)?.into_iter().filter(datadir::is_left_by_restore) {
        data.remove_dir_all(&name).with_context(|| name.clone())?;
    }
    Ok(())
}

/// The steps that write the metadata, the committed offsets and the schemas, and then remove the
/// mark.
fn final_steps(found: &BucketContents, new: &NewCluster, wall_ms: i64) -> Vec<FileOperation> {
    let topic = found.seed.topic_named(OFFSETS_TOPIC);
    let filled = found.offsets.iter().filter(|it| !it.entries.is_empty());
    let segments = filled.filter_map(|it| {
        let leader_epoch = topic?.partitions.get(&it.index)?.leader_epoch;
        let bytes = offsets_segment(&it.entries, leader_epoch, WallTime::from_millis(wall_ms));
        Some(RestoredLog { topic: OFFSETS_TOPIC, partition: it.index, bytes })
    });
    let schemas = found.schemas.iter().map(|backup| RestoredLog {
        topic: SCHEMAS_TOPIC,
        partition: 0,
        bytes: backup.body.clone(),
    });
    datadir::restore_steps(wall_ms, &new.founder, &found.seed, segments.chain(schemas).collect())
}

fn read_owner(store: &dyn BucketStore) -> anyhow::Result<(BucketOwner, ObjectVersion)> {
    let (bytes, version) = inventory::get(store, OWNER_KEY)?.with_context(|| {
        format!(
            "the bucket has no object `{OWNER_KEY}`, so no cluster has used it. Check \
             --remote-storage"
        )
    })?;
    Ok((manifest::decode(&bytes).with_context(|| inventory::unreadable(OWNER_KEY))?, version))
}

/// Makes the new cluster the owner of the bucket, in place of the owner with this `version`.
fn take_over(
    store: &dyn BucketStore,
    new: &NewCluster,
    version: ObjectVersion,
) -> anyhow::Result<()> {
    let owner = BucketOwner { cluster_id: new.cluster_id.clone(), generation: new.generation };
    let key = OWNER_KEY.to_string();
    let bytes = manifest::encode(&owner);
    let condition = PutCondition::Unchanged(version);
    match ringlog_bucket::ask(store, BucketRequest::Put { key, bytes, condition }) {
        Ok(_) => Ok(()),
        // An earlier attempt of the same put may have succeeded.
        Err(BucketError::ConditionFailed) if read_owner(store)?.0 == owner => Ok(()),
        Err(error) => Err(anyhow!("`{OWNER_KEY}` cannot be written: {error}")),
    }
}
