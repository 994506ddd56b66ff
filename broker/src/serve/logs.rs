//! Opens the log of every replica at a start, in whichever log directory it is. [`open`] has the
//! steps in their order.
//!
//! The *first* directory has the node's metadata, and the others are *additional*. A directory is
//! *absent* if the broker has had it and cannot use it now, usually because a disk is not mounted.
//! [`DirIndex::FIRST`] is the first usable entry of `log.dirs`, which need not have the metadata.
//!
//! Invariants:
//! - A replica that is in no directory is created empty only if it cannot be in an absent one.
//!   The broker knows that from its list of directories, and the metadata knows it even if all of
//!   them are empty.
//! - The journals are removed only when it is settled which log of a replica counts.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use anyhow::{Context, anyhow, bail};
use ringlog_config::{Config, absolute, random_uuid};
use ringlog_dirs::blocking::carry_out;
use ringlog_dirs::deleted_dirs::DeletedDirs;
use ringlog_dirs::log_dirs::{FileGrowth, LogDir, LogDirs};
use ringlog_dirs::space::DiskSpace;
use ringlog_ids::{DirIndex, ShardId};
use ringlog_metadata::cluster::admission;
use ringlog_metadata::placement::ShardPlacement;
use ringlog_metadata::topic_config::ConfigSources;
use ringlog_metadata::{MetadataImage, TopicPartition, ids};
use ringlog_node::{OpenedLog, open_at_start};
use ringlog_partition::datadir::SHARDS;
use ringlog_partition::datadir::assignments::DirAssignments;
use ringlog_partition::datadir::several::{self, DIRECTORIES, ListedDirectory};
use ringlog_partition::datadir::{
    self, DataDirIdentity, FileOperation, LivePartition, PRODUCER_HISTORIES, PartitionEnd,
    RootFiles,
};
use ringlog_shard::fs::{DataDir, FileLock, Volume};
use ringlog_shard::probe::{self, Severity};
use ringlog_storage::producer::{ProducerHistory, history};
use ringlog_storage::{LookBack, OpenError, RecoveryHint};
use ringlog_wire::Uuid;

use super::copies::{self, LogDirListing, SettledMoves};
use super::journals::{self, ReplayedJournals, ReplicaLocations};
use super::log_dirs::{AdditionalLogDir, AdditionalLogDirs, absent};
use super::progress::{DISK_THREADS, LogLoadingProgress, OpeningDisk};
use super::steps::run_steps;
use super::{inspect, root_files};

/// Kafka's snapshots have only the last batch of each producer, so after a crash the logs are read
/// backwards to find the earlier ones. This limits the bytes of all logs together, to a second or
/// two of reading. A clean stop saves those batches in a file instead.
const LOOK_BACK_BYTES_MAX: u64 = 1 << 30;

/// By topic and partition.
type Histories = HashMap<(Uuid, i32), ProducerHistory>;

/// A formatted directory that the broker has locked.
pub(super) struct LockedDir {
    pub data: DataDir,
    pub root: RootFiles,
    pub volume: Arc<Volume>,
    pub space: Arc<DiskSpace>,
    pub lock: Arc<FileLock>,
}

/// The logs with which the shards begin.
pub(super) struct OpenedLogs {
    pub dirs: LogDirs,
    /// By shard.
    pub logs: Vec<Vec<OpenedLog>>,
    /// What the checkpoint files say now.
    pub ends: Vec<(TopicPartition, PartitionEnd)>,
    /// Whether the logs have all records that the broker is known to have had.
    pub is_intact: bool,
}

/// Whether disks are missing that may have had logs.
#[derive(Clone, Copy)]
struct DiskGaps {
    /// A directory is absent, and may come back.
    has_absent: bool,
    /// With `--lost-dirs`, the operator has said that a directory will not come back.
    has_given_up: bool,
}

/// A log directory whose journals have been replayed.
struct RecoveredDir {
    root: RootFiles,
    histories: Histories,
    replayed: ReplayedJournals,
    /// The topic of each partition's directory that was found.
    ids: BTreeMap<String, Uuid>,
    /// All replicas of this node. Those that are in this directory have `exists` set.
    live: Vec<LivePartition>,
}

fn in_dir<E: std::fmt::Display>(dir: &LogDir) -> impl Fn(E) -> anyhow::Error {
    |error| anyhow!("{}: {error:#}", dir.path)
}

fn partition_of(live: &LivePartition) -> TopicPartition {
    TopicPartition { topic: live.topic_id, index: live.partition }
}

/// Opens the logs that `image` gives this node. `first` is the directory that has its metadata.
pub(super) fn open(
    config: &Config,
    first: LockedDir,
    additional: AdditionalLogDirs,
    image: &MetadataImage,
    placement: &ShardPlacement,
    progress: &LogLoadingProgress<'_>,
) -> anyhow::Result<OpenedLogs> {
    // The last start has `listed` its directories. Those that are `missing` were neither found nor
    // declared lost, and may even have left `log.dirs`.
    let AdditionalLogDirs { usable, absent, listed, missing } = additional;
    let metadata = first.data.clone();
    let first_path = absolute(&config.data_dir).display().to_string();
    let first_listed = ListedDirectory { id: first.root.directory, path: first_path };
    let (open, roots) = prepare(config, first, usable, image)?;
    let assignments = DirAssignments::new(open.len(), config.shards);
    let mut dirs = LogDirs::new(open, absent, assignments);
    let gaps = DiskGaps {
        has_absent: !dirs.absent.is_empty() || !missing.is_empty(),
        has_given_up: gives_up_directories(config, &listed, &dirs, image),
    };

    // 1. Find the one log of each replica, and give it the records in the journals.
    let mut listings = list_dirs(&dirs.open, &roots)?;
    let moves = settle_copies(config, &dirs.open, &roots, &mut listings, &missing, gaps, image)?;
    let mut recovered = recover_dirs(config, &dirs.open, roots, listings, gaps, image, &metadata)?;

    // 2. Give each replica its shard and its directory.
    restore_placement(&dirs, placement, image);
    let shard_of = |topic_partition| place(placement, image, topic_partition);
    // A replica is `unproven` if it has only the copy of a move, which may be incomplete.
    let present =
        Vec::from_iter(dirs.open.iter().map(|dir| dir.id).chain(config.lost_dirs.clone()));
    let awaited_by = |TopicPartition { topic, index }| {
        admission::awaited_directory(image.partition(topic, index)?, config.node_id, &present)
    };
    let may_create = |live: &LivePartition| {
        !gaps.has_absent
            && !moves.unproven.contains(&live.dir)
            && awaited_by(partition_of(live)).is_none()
    };
    let unassigned = assign_dirs(config, &dirs, &mut recovered, image, shard_of, may_create);
    report_awaited(unassigned.iter().filter_map(|log| awaited_by(log.topic_partition)).collect());
    save_list(&mut dirs, first_listed, &metadata, missing, unassigned.is_empty())?;

    // 3. Open the logs. A new log must not meet the checkpoints of a lost one with its name.
    let mut is_intact = !gaps.has_given_up;
    for (dir, recovered) in dirs.open.iter().zip(&mut recovered) {
        is_intact &= forget_lost_logs(&dir.data, recovered).map_err(in_dir(dir))?;
    }
    let opened = open_logs(config, &dirs, &recovered, image, progress)?;
    is_intact &= opened.iter().all(|log| has_all_records(log, image));
    report_epochs_ahead(&opened, image);

    // 4. Record the outcome, and hand the logs to their shards.
    let mut ends = Vec::new();
    for (index, (dir, recovered)) in DirIndex::enumerate(dirs.open.iter().zip(&recovered)) {
        let here = opened.iter().filter(|log| log.dir == Some(index));
        let saved = write_recovery_points(&dir.data, &recovered.root, image, here);
        ends.extend(saved.map_err(in_dir(dir))?);
        dir.space.measure(false);
    }
    for (topic_partition, target) in moves.resumed {
        dirs.assignments().request(topic_partition, target);
    }
    let mut logs: Vec<Vec<_>> = (0..config.shards).map(|_| Vec::new()).collect();
    for log in opened.into_iter().chain(unassigned) {
        logs[shard_of(log.topic_partition)].push(log);
    }
    Ok(OpenedLogs { dirs, logs, ends, is_intact })
}

/// Lists each directory, and waits until nothing changes its files any more.
fn list_dirs(dirs: &[LogDir], roots: &[RootFiles]) -> anyhow::Result<Vec<LogDirListing>> {
    let mut listings = Vec::new();
    for (dir, root) in dirs.iter().zip(roots) {
        let listing = LogDirListing::read(&dir.data).map_err(in_dir(dir))?;
        // The direct writes of a killed process can still be on their way.
        if root.clean.is_none() {
            super::late_writes::wait(&dir.data, &listing);
        }
        listings.push(listing);
    }
    Ok(listings)
}

/// Leaves at most one log of each replica in the `listings`. A replica has two if a crash has
/// interrupted its move, or if a disk has returned with an outdated log.
fn settle_copies(
    config: &Config,
    dirs: &[LogDir],
    roots: &[RootFiles],
    listings: &mut [LogDirListing],
    missing: &[ListedDirectory],
    gaps: DiskGaps,
    image: &MetadataImage,
) -> anyhow::Result<SettledMoves> {
    let node_id = config.node_id;
    let moves = copies::settle(dirs, listings, image, node_id)?;
    // Two logs can be compared only when both have the records from their journals.
    let replicas = ReplicaLocations::find(dirs, listings, gaps.has_absent, image, node_id);
    for ((dir, root), listing) in dirs.iter().zip(roots).zip(&*listings) {
        journals::complete_duplicates(dir, root, listing, &replicas).map_err(in_dir(dir))?;
    }
    copies::set_duplicates_aside(dirs, listings, image, config)?;
    copies::check_absent(dirs, listings, missing, image, node_id)?;
    if gaps.has_given_up {
        copies::keep_replaced_logs(dirs, listings, image, node_id)?;
    }
    Ok(moves)
}

/// Runs [`recover`] in each directory. `metadata` is the directory with the node's metadata, which
/// need not be among `dirs`.
fn recover_dirs(
    config: &Config,
    dirs: &[LogDir],
    roots: Vec<RootFiles>,
    listings: Vec<LogDirListing>,
    gaps: DiskGaps,
    image: &MetadataImage,
    metadata: &DataDir,
) -> anyhow::Result<Vec<RecoveredDir>> {
    let replicas = ReplicaLocations::find(dirs, &listings, gaps.has_absent, image, config.node_id);
    let mut recovered = Vec::new();
    for ((dir, root), mut listing) in dirs.iter().zip(roots).zip(listings) {
        // A directory that is marked as deleted may be a log whose replacement is on the absent
        // disk. It stays until that disk is back, or is given up.
        if gaps.has_absent {
            listing.found.deleted.clear();
        }
        let result = recover(config, dir, root, listing, &replicas, image, metadata);
        recovered.push(result.map_err(in_dir(dir))?);
    }
    Ok(recovered)
}

/// Gives the partitions the shards that they had in the last run, if that is possible.
fn restore_placement(dirs: &LogDirs, placement: &ShardPlacement, image: &MetadataImage) {
    if let Ok(saved) = dirs.open[DirIndex::FIRST].data.read_file(SHARDS)
        && !placement.restore(&String::from_utf8_lossy(&saved), image)
    {
        let why = "is for another number of shards, or damaged";
        tracing::info!("{SHARDS} {why}, so the partitions are placed anew");
    }
}

/// The shard of a partition. The first question about a topic that has no shards yet places it.
fn place(placement: &ShardPlacement, image: &MetadataImage, partition: TopicPartition) -> ShardId {
    let topic = image.topic(partition.topic).expect("only the logs of the image are opened");
    // No shard runs yet, so none is too busy for new partitions.
    placement.place(topic, &[], |_| false)[partition.index as usize]
}

/// The producer ids that these `logs` know, although `image` has not given them out yet.
pub(super) fn taken_producer_ids(logs: &[Vec<OpenedLog>], image: &MetadataImage) -> BTreeSet<i64> {
    let open = logs.iter().flatten().filter_map(|log| log.opened.as_ref()?.as_ref().ok());
    let known = open.flat_map(|(log, _)| log.producers().iter().map(|(id, _)| id));
    let taken = BTreeSet::from_iter(known.filter(|id| *id >= image.next_producer_id));
    if let Some(first) = taken.first() {
        let what = "the logs have producer ids that the metadata has not given out, so the \
                    metadata may be an older copy. New producers get other ids";
        tracing::warn!(first, count = taken.len(), "{what}");
    }
    taken
}

/// Tells the operator how to give up the directories that have the only copies of replicas.
fn report_awaited(ids: BTreeSet<Uuid>) {
    if !ids.is_empty() {
        let ids = Vec::from_iter(ids.iter().map(Uuid::to_string)).join(",");
        tracing::error!(
            "replicas stay offline, because their only copy is on a disk that this broker lacks. \
             Mount that disk, and restart the broker. If it is lost for good, start once with \
             --lost-dirs={ids} and those partitions begin empty"
        );
    }
}

/// Whether `--lost-dirs` names a directory that the broker has had, and that is gone.
fn gives_up_directories(
    config: &Config,
    listed: &[ListedDirectory],
    dirs: &LogDirs,
    image: &MetadataImage,
) -> bool {
    let mut has_given_up = false;
    for id in &config.lost_dirs {
        let mut partitions = image.topics.values().flat_map(|topic| topic.partitions.values());
        let was_there = listed.iter().any(|dir| dir.id == *id)
            || partitions.any(|partition| {
                let mut replicas = partition.replicas.iter().zip(&partition.directories);
                replicas.any(|replica| replica == (&config.node_id, id))
            });
        if was_there && dirs.open.iter().all(|dir| dir.id != *id) {
            has_given_up = true;
        } else {
            tracing::warn!(%id, "--lost-dirs has no effect: no directory with this id is absent");
        }
    }
    has_given_up
}

/// Formats the additional directories that are empty, and removes the others' markers of a clean
/// stop. Returns all directories in the order of `log.dirs`.
fn prepare(
    config: &Config,
    first: LockedDir,
    additional: Vec<AdditionalLogDir>,
    image: &MetadataImage,
) -> anyhow::Result<(Vec<LogDir>, Vec<RootFiles>)> {
    let mut all = BTreeMap::new();
    for dir in additional {
        let disk = dir.disk;
        let path = dir.data.root().display().to_string();
        all.insert(disk, prepare_additional(config, dir, image).context(path)?);
    }
    match config.log_dirs.iter().position(|path| *path == config.data_dir) {
        Some(disk) => _ = all.insert(disk, first),
        // The first directory has only the metadata. It needs its reserve of disk space too.
        None => first.space.measure(false),
    }
    let (mut dirs, mut roots) = (Vec::new(), Vec::new());
    for (disk, LockedDir { data, root, volume, space, lock }) in all {
        dirs.push(LogDir {
            id: root.directory,
            disk,
            path: absolute(data.root()).display().to_string(),
            growth: probe_volume(&data),
            journal_size: journals::fit_to_volume(config, &data),
            journal_dirty_bytes_max: config.journal_dirty_bytes_max,
            deleted: Arc::new(DeletedDirs::start(data.clone(), Arc::clone(&space))),
            condition: Default::default(),
            data,
            volume,
            space,
            lock,
        });
        roots.push(root);
    }
    Ok((dirs, roots))
}

fn prepare_additional(
    config: &Config,
    additional: AdditionalLogDir,
    image: &MetadataImage,
) -> anyhow::Result<LockedDir> {
    let AdditionalLogDir { data, id, root, lock, .. } = additional;
    let volume = data.volume().map(Arc::new)?;
    let space = Arc::new(DiskSpace::new(data.clone()));
    // The steps below write small files, which must also succeed on a full disk.
    space.release_if_short();
    let root = match root {
        Some(root) if root.cluster_id != *image.cluster_id => {
            bail!("it belongs to cluster {}", root.cluster_id);
        }
        Some(root) => run_steps(&data, &root.steps).map(|()| root)?,
        None => {
            let identity =
                DataDirIdentity { cluster_id: image.cluster_id.to_string(), directory: id };
            let format = several::additional_format_step(config.node_id, identity);
            run_steps(&data, &[datadir::blank_step(), format])?;
            tracing::info!(dir = %data.root().display(), %id, "formatted a new log directory");
            root_files::read_root(&data, config)?
        }
    };
    Ok(LockedDir { data, root, volume, space, lock: lock.expect("a start locks its directories") })
}

/// Finds out how segments grow on the file system.
fn probe_volume(data: &DataDir) -> FileGrowth {
    let findings = probe::directory(data.root());
    if probe::is_in_memory(&findings) {
        FileGrowth::ByWrites
    } else if findings.iter().all(|found| found.name != "fallocate" || found.level == Severity::Ok)
    {
        FileGrowth::Allocated
    } else {
        FileGrowth::Resized
    }
}

/// Finishes a directory's deletions, replays its journals, and sets aside what is not this node's.
fn recover(
    config: &Config,
    dir: &LogDir,
    root: RootFiles,
    mut listing: LogDirListing,
    replicas: &ReplicaLocations<'_>,
    image: &MetadataImage,
    metadata: &DataDir,
) -> anyhow::Result<RecoveredDir> {
    dir.deleted
        .finish_deletions(&mut listing.found, &listing.ids, image, metadata)
        .context("the directory of a deleted topic cannot be removed")?;
    let replayed = journals::replay(config, dir, &root, &listing, replicas)?;
    let LogDirListing { found, ids } = listing;
    let placed = datadir::place(&found, &ids, image, config.node_id, &mut random_uuid);
    for step in &placed.steps {
        tracing::warn!(
            ?step,
            "a directory belongs to no partition of this broker: renaming it to *-stray"
        );
        carry_out(&dir.data, step).with_context(|| format!("{step:?}"))?;
    }
    let histories = root_files::read(&dir.data, PRODUCER_HISTORIES)?
        .map_or_else(Histories::new, |bytes| history::decode(&bytes));
    Ok(RecoveredDir { root, histories, replayed, ids, live: placed.live })
}

/// Records the directory of each replica that was found. A replica that was not found gets a
/// directory if the broker `may_create` it. Returns the replicas that stay without one.
///
/// Afterwards, [`RecoveredDir::live`] has the directory's own replicas, and all that are created.
fn assign_dirs(
    config: &Config,
    dirs: &LogDirs,
    recovered: &mut [RecoveredDir],
    image: &MetadataImage,
    shard_of: impl Fn(TopicPartition) -> ShardId,
    may_create: impl Fn(&LivePartition) -> bool,
) -> Vec<OpenedLog> {
    for (dir, found) in DirIndex::enumerate(recovered.iter()) {
        for topic_partition in found.live.iter().filter(|live| live.exists).map(partition_of) {
            dirs.assignments().insert(topic_partition, dir, shard_of(topic_partition));
        }
    }
    let sources = ConfigSources { image, statics: &config.statics, node_id: config.node_id };
    let mut created = BTreeSet::new();
    let mut unassigned = Vec::new();
    // Every directory lists all replicas, so any of them will do.
    for live in &recovered[0].live {
        let topic_partition = partition_of(live);
        if dirs.dir_of(topic_partition).is_some() {
            continue;
        }
        if may_create(live)
            && dirs.choose(topic_partition, shard_of(topic_partition), sources).is_some()
        {
            created.insert(topic_partition);
            // A broker with several directories reports a replica only after it has created it.
            let recorded = copies::recorded_dir(image, topic_partition, config.node_id);
            let has_existed =
                dirs.are_several() && recorded.is_some_and(|id| !ids::is_reserved(&id));
            if has_existed || !config.lost_dirs.is_empty() {
                let what = "a replica begins empty, because its log is in no log directory. If a \
                            disk was replaced or restored, only other brokers have its records";
                tracing::error!(partition = live.dir, "{what}");
            }
        } else {
            unassigned.push(OpenedLog {
                topic_partition,
                dir: None,
                hint: RecoveryHint::default(),
                opened: None,
                leftover: None,
                is_suspect: false,
            });
        }
    }
    for dir in recovered {
        dir.live.retain(|live| live.exists || created.contains(&partition_of(live)));
    }
    unassigned
}

/// Stores the list of directories in each of them. A `missing` one that has left `log.dirs` is
/// forgotten if all replicas were found. Otherwise it counts as absent.
fn save_list(
    dirs: &mut LogDirs,
    first: ListedDirectory,
    metadata: &DataDir,
    mut missing: Vec<ListedDirectory>,
    has_all_replicas: bool,
) -> anyhow::Result<()> {
    missing.retain(|ListedDirectory { id, path }| {
        let is_configured = dirs.absent.iter().any(|dir| dir.path == *path);
        if !is_configured && !has_all_replicas {
            dirs.absent.push(absent(path.clone(), "it is no longer in log.dirs", Some(*id)));
        }
        is_configured || !has_all_replicas
    });
    for dir in &dirs.absent {
        tracing::error!(dir = dir.path, "a log directory is offline: {}", dir.problem);
    }
    let additional = dirs.open.iter().filter(|dir| dir.id != first.id);
    let listed =
        additional.clone().map(|dir| ListedDirectory { id: dir.id, path: dir.path.clone() });
    let step = ListedDirectory::step(&[vec![first.clone()], listed.collect(), missing].concat());
    let wanted = if let FileOperation::Replace(_, bytes) = &step { Some(bytes) } else { None };
    for data in [metadata].into_iter().chain(additional.map(|dir| &dir.data)) {
        if root_files::read(data, DIRECTORIES)?.as_ref() != wanted {
            run_steps(data, std::slice::from_ref(&step))?;
        }
    }
    Ok(())
}

fn open_logs(
    config: &Config,
    dirs: &LogDirs,
    recovered: &[RecoveredDir],
    image: &MetadataImage,
    progress: &LogLoadingProgress<'_>,
) -> anyhow::Result<Vec<OpenedLog>> {
    let mut work = Vec::new();
    for (dir, (LogDir { data, .. }, found)) in DirIndex::enumerate(dirs.open.iter().zip(recovered))
    {
        let own = found.live.iter().filter(|live| dirs.dir_of(partition_of(live)) == Some(dir));
        for (rank, live) in own.enumerate() {
            let is_withheld = inspect::is_tiered(data, image, live, config.has_bucket())?;
            work.push((data, LogToOpen { live, dir, rank, is_withheld }));
        }
    }
    // The disks take turns, so that they are read at the same time.
    work.sort_by_key(|(_, log)| log.rank);
    let share_of_one = LOOK_BACK_BYTES_MAX / work.len().max(1) as u64;
    let bytes_max = LookBack::default().bytes_max.min(share_of_one);
    let threads = config.shards.max(DISK_THREADS);
    let is_clean = recovered.iter().all(|dir| dir.root.clean.is_some() || dir.live.is_empty());
    Ok(progress.open_all(threads, is_clean, work, |disk, log| {
        open_log(config, disk, image, &recovered[log.dir], bytes_max, log)
    }))
}

/// One log for [`open_log`].
#[derive(Clone, Copy)]
struct LogToOpen<'a> {
    live: &'a LivePartition,
    dir: DirIndex,
    /// Its place among the logs of its directory.
    rank: usize,
    /// Whether it stays closed, because a part of it is in a remote store that this broker cannot
    /// read.
    is_withheld: bool,
}

/// Whether nothing suggests that a log has lost records. A log that could not be opened passes.
fn has_all_records(log: &OpenedLog, image: &MetadataImage) -> bool {
    let Some(Ok((opened, report))) = &log.opened else { return true };
    !report.lost_below_recovery_point
        && opened.end_offset() >= log.hint.high_watermark
        && epochs_ahead(log, image).is_none()
}

/// By how many leader epochs a log is ahead of the metadata, if it is. Such an epoch comes from a
/// damaged batch header, or the metadata was restored from a backup.
fn epochs_ahead(log: &OpenedLog, image: &MetadataImage) -> Option<i32> {
    let (opened, _) = log.opened.as_ref()?.as_ref().ok()?;
    let known = image.partition(log.topic_partition.topic, log.topic_partition.index)?.leader_epoch;
    Some(opened.epochs().latest()?.epoch.saturating_sub(known)).filter(|ahead| *ahead > 0)
}

fn report_epochs_ahead(logs: &[OpenedLog], image: &MetadataImage) {
    let ahead = Vec::from_iter(
        logs.iter().filter_map(|log| Some((epochs_ahead(log, image)?, log.topic_partition))),
    );
    if let Some((epochs, topic_partition)) = ahead.iter().max()
        && let Some(topic) = image.topic(topic_partition.topic)
    {
        let what = "logs are ahead of the metadata's leader epochs, so the metadata may be an \
                    older copy. As leaders, they take no writes until elections or restarts have \
                    raised those epochs. /health shows whether that is still the case";
        let furthest = format!("{}-{}", topic.name, topic_partition.index);
        tracing::error!(count = ahead.len(), furthest, epochs, "{what}");
    }
}

/// Drops the checkpoints of partitions that have no directory. Returns false if one had records.
fn forget_lost_logs(data: &DataDir, recovered: &mut RecoveredDir) -> anyhow::Result<bool> {
    let RecoveredDir { root, live, replayed, ids, .. } = recovered;
    let mut missing = Vec::new();
    for replica in &*live {
        if !replica.exists && replayed.logs.contains(&(replica.topic_id, replica.partition)) {
            let what =
                "a partition has lost its directory, so its records in the journal are dropped";
            tracing::error!(partition = replica.dir, "{what}");
        }
        // A directory with this name and another topic's id explains the checkpoint.
        let key = (replica.topic.clone(), replica.partition);
        let had_records = root.high_watermarks.offsets.get(&key).is_some_and(|offset| *offset > 0);
        if had_records && !ids.contains_key(&replica.dir) {
            missing.push(&replica.dir);
        }
    }
    let rewrites = root.drop_stale_checkpoints(live);
    if !rewrites.is_empty() {
        tracing::warn!(
            ?missing,
            "checkpointed partitions have no directory and start empty: their topic was deleted \
             and created again just before the last stop, or the directory was lost"
        );
    }
    for step in &rewrites {
        carry_out(data, step).context("an offset-checkpoint file cannot be rewritten")?;
    }
    Ok(missing.is_empty())
}

/// Saves the recovery points now, so that the next crash does not scan the same bytes again. The
/// lines of topics that are gone are dropped. Returns what the checkpoint files have afterwards.
fn write_recovery_points<'a>(
    data: &DataDir,
    root: &RootFiles,
    image: &MetadataImage,
    logs: impl Iterator<Item = &'a OpenedLog>,
) -> anyhow::Result<Vec<(TopicPartition, PartitionEnd)>> {
    let mut ends = Vec::new();
    for log in logs {
        if let Some(topic) = image.topic(log.topic_partition.topic) {
            ends.push((log.topic_partition, end_of(&topic.name, log)));
        }
    }
    // The start of a new node needs no flush for empty files.
    let is_blank = root.recovery_points.offsets.is_empty() && root.log_starts.offsets.is_empty();
    if ends.is_empty() && is_blank {
        return Ok(ends);
    }
    let lines = Vec::from_iter(ends.iter().map(|(_, end)| end.clone()));
    for step in datadir::checkpoint_steps(&lines) {
        carry_out(data, &step).with_context(|| format!("{step:?}"))?;
    }
    Ok(ends)
}

/// A log's offsets for the checkpoint files. A log that is not open keeps those that it had.
fn end_of(topic: &str, opened: &OpenedLog) -> PartitionEnd {
    let partition = opened.topic_partition.index;
    let Some(Ok((log, _))) = &opened.opened else {
        return PartitionEnd::unopened(topic, partition, opened.hint);
    };
    PartitionEnd {
        topic: topic.to_string(),
        partition,
        high_watermark: opened.hint.high_watermark.min(log.end_offset()),
        flushed: log.recovery_point(),
        log_start: log.log_start_offset(),
        implied_start: log.implied_start_offset(),
        cleaner_offset: log.cleaner_offset(),
    }
}

/// Opens and recovers one log. A failure takes only this log offline, so it is part of the result.
fn open_log(
    config: &Config,
    disk: &mut OpeningDisk<'_>,
    image: &MetadataImage,
    RecoveredDir { root, histories, replayed, .. }: &RecoveredDir,
    look_back_bytes_max: u64,
    LogToOpen { live, dir, is_withheld, .. }: LogToOpen<'_>,
) -> OpenedLog {
    let topic_partition = partition_of(live);
    let by_name = (live.topic.clone(), live.partition);
    let by_id = (live.topic_id, live.partition);
    let hint = RecoveryHint {
        // A new replica that stays closed has no files that would need recovery.
        clean: root.clean.is_some() || (is_withheld && !live.exists),
        recovery_point: root.recovery_points.offsets.get(&by_name).copied().unwrap_or(0),
        high_watermark: root.high_watermarks.offsets.get(&by_name).copied().unwrap_or(0),
        cleaner_offset: root.cleaner_offsets.offsets.get(&by_name).copied().unwrap_or(0),
        log_start: root.log_starts.offsets.get(&by_name).copied().unwrap_or(0),
    };
    // Recovery need not flush the files that the replay has just flushed with their whole volume.
    disk.is_flushed = replayed.flushed_volume.as_ref().is_some_and(|all| all.contains(&live.dir));
    // A stranded log has records in a journal that the replay could not write into its segments.
    // Its shard tries that again, and opens the log only afterwards.
    let stranded = replayed.stranded.get(&by_id).cloned();
    let opened = if stranded.is_some() {
        Some(Err(OpenError::Stranded))
    } else if is_withheld {
        None
    } else {
        let sources = ConfigSources { image, statics: &config.statics, node_id: config.node_id };
        let log_config = config.log_config(sources, &live.topic);
        let history = histories.get(&by_id);
        let look_back = LookBack { history, bytes_max: look_back_bytes_max };
        let assigned = image.partition(live.topic_id, live.partition);
        let has_copies = live.exists && assigned.is_some_and(|known| known.replicas.len() > 1);
        Some(open_at_start(disk, &live.dir, log_config, hint, live.topic_id, look_back, has_copies))
    };
    OpenedLog {
        topic_partition,
        dir: Some(dir),
        hint,
        opened,
        leftover: stranded.flatten().filter(|_| !is_withheld),
        is_suspect: replayed.is_damaged,
    }
}
