//! Opens the log of every replica at a start, in whichever log directory it is.
//!
//! First the moves that a crash has interrupted are [settled](super::copies). Then each directory
//! finishes its deletions and replays its journals. A replica that is in none of them is created,
//! unless it may be in a directory that is absent.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use anyhow::{Context, anyhow, bail};
use ringlog_config::{Config, absolute, random_uuid};
use ringlog_dirs::blocking::carry_out;
use ringlog_dirs::deleted_dirs::DeletedDirs;
use ringlog_dirs::log_dirs::{FileGrowth, LogDir, LogDirs};
use ringlog_dirs::space::DiskSpace;
use ringlog_ids::{DirIndex, ShardId};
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

use super::copies::{self, LogDirListing};
use super::journals::{self, ReplayedJournals, ReplicaLocations};
use super::log_dirs::{AdditionalLogDir, AdditionalLogDirs, absent};
use super::progress::{DISK_THREADS, LogLoadingProgress, OpeningDisk};
use super::steps::run_steps;
use super::{inspect, root_files};

/// Bytes of all logs together that are read once more at a start for what the snapshots of their
/// producers leave out: a second or two. A clean stop leaves a file that says it.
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

/// A log directory whose journals have been replayed.
struct RecoveredDir {
    root: RootFiles,
    histories: Histories,
    replayed: ReplayedJournals,
    /// The topic of each partition's directory that was found.
    ids: BTreeMap<String, Uuid>,
    /// The replicas that are here, and those that are not, which do not `exist`.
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
    mut additional: AdditionalLogDirs,
    image: &MetadataImage,
    placement: &ShardPlacement,
    progress: &LogLoadingProgress<'_>,
) -> anyhow::Result<OpenedLogs> {
    let metadata = first.data.clone();
    let first_id = first.root.directory;
    let (open, roots) = prepare(config, first, std::mem::take(&mut additional.usable), image)?;
    let assignments = DirAssignments::new(open.len(), config.shards);
    let mut dirs = LogDirs::new(open, std::mem::take(&mut additional.absent), assignments);
    let has_absent = !dirs.absent.is_empty() || !additional.missing.is_empty();
    let listings = dirs.open.iter().map(|dir| LogDirListing::read(&dir.data).map_err(in_dir(dir)));
    let mut listings = listings.collect::<Result<Vec<_>, _>>()?;
    for ((dir, root), listing) in dirs.open.iter().zip(&roots).zip(&listings) {
        if root.clean.is_none() {
            super::late_writes::wait(&dir.data, listing);
        }
    }
    let settled = copies::settle(&dirs.open, &mut listings, image, config.node_id)?;
    let replicas = ReplicaLocations::find(&dirs.open, &listings, has_absent, image, config.node_id);
    for ((dir, root), listing) in dirs.open.iter().zip(&roots).zip(&listings) {
        journals::complete_duplicates(dir, root, listing, &replicas).map_err(in_dir(dir))?;
    }
    copies::set_duplicates_aside(&dirs.open, &mut listings, image, config)?;
    copies::check_absent(&dirs.open, &listings, &additional.missing, image, config.node_id)?;
    let has_given_up = gives_up_directories(config, &additional.listed, &dirs);
    if has_given_up {
        copies::keep_replaced_logs(&dirs.open, &mut listings, image, config.node_id)?;
    }
    let replicas = ReplicaLocations::find(&dirs.open, &listings, has_absent, image, config.node_id);
    let recover = |((dir, root), mut listing): ((&LogDir, RootFiles), LogDirListing)| {
        if has_absent {
            listing.found.deleted.clear();
        }
        recover(config, dir, root, listing, &replicas, image, &metadata).map_err(in_dir(dir))
    };
    let recovered = dirs.open.iter().zip(roots).zip(listings).map(recover);
    let mut recovered = recovered.collect::<Result<Vec<_>, _>>()?;

    if let Ok(saved) = dirs.open[DirIndex::FIRST].data.read_file(SHARDS)
        && !placement.restore(&String::from_utf8_lossy(&saved), image)
    {
        let why = "is for another number of shards, or damaged";
        tracing::info!("{SHARDS} {why}, so the partitions are placed anew");
    }
    let shard_of = |topic_partition: TopicPartition| {
        let topic =
            image.topic(topic_partition.topic).expect("only the logs of the image are opened");
        placement.place(topic, &[], |_| false)[topic_partition.index as usize]
    };
    let may_create = |live: &LivePartition| !has_absent && !settled.unproven.contains(&live.dir);
    let unassigned = assign_dirs(config, &dirs, &mut recovered, image, shard_of, may_create);
    let mut is_intact = !has_given_up;
    let first =
        ListedDirectory { id: first_id, path: absolute(&config.data_dir).display().to_string() };
    save_list(&mut dirs, first, &metadata, additional.missing, unassigned.is_empty())?;
    for (dir, it) in dirs.open.iter().zip(&mut recovered) {
        is_intact &= forget_lost_logs(&dir.data, it).map_err(in_dir(dir))?;
    }

    let opened = open_logs(config, &dirs, &recovered, image, progress)?;
    is_intact &= opened.iter().all(|log| has_all_records(log, image));
    report_epochs_ahead(&opened, image);
    let mut ends = Vec::new();
    for (at, (dir, it)) in DirIndex::enumerate(dirs.open.iter().zip(&recovered)) {
        let here = opened.iter().filter(|log| log.dir == Some(at));
        ends.extend(write_recovery_points(&dir.data, &it.root, image, here).map_err(in_dir(dir))?);
        dir.space.measure(false);
    }
    for (topic_partition, dir) in settled.resumed {
        dirs.assignments().request(topic_partition, dir);
    }
    let mut logs: Vec<Vec<_>> = (0..config.shards).map(|_| Vec::new()).collect();
    for log in opened.into_iter().chain(unassigned) {
        logs[shard_of(log.topic_partition)].push(log);
    }
    Ok(OpenedLogs { dirs, logs, ends, is_intact })
}

/// The producer ids that these `logs` know, although `image` has not given them out yet.
pub(super) fn taken_producer_ids(logs: &[Vec<OpenedLog>], image: &MetadataImage) -> BTreeSet<i64> {
    let open = logs.iter().flatten().filter_map(|it| it.opened.as_ref()?.as_ref().ok());
    let known = open.flat_map(|(log, _)| log.producers().iter().map(|(id, _)| id));
    let taken = BTreeSet::from_iter(known.filter(|id| *id >= image.next_producer_id));
    if let Some(first) = taken.first() {
        let what = "the logs have producer ids that the metadata has not given out, so the \
                    metadata may be an older copy. New producers get other ids";
        tracing::warn!(first, count = taken.len(), "{what}");
    }
    taken
}

/// Whether `--lost-dirs` names a directory that the last start had, and that is gone.
fn gives_up_directories(config: &Config, listed: &[ListedDirectory], dirs: &LogDirs) -> bool {
    let is_gone = |id: &&Uuid| {
        listed.iter().any(|it| it.id == **id) && dirs.open.iter().all(|it| it.id != **id)
    };
    let (gone, others): (Vec<&Uuid>, Vec<&Uuid>) = config.lost_dirs.iter().partition(is_gone);
    for id in others {
        tracing::warn!(%id, "--lost-dirs has no effect: no directory with this id is absent");
    }
    !gone.is_empty()
}

/// Formats the empty directories, and removes the markers of a clean stop. Returns the directories
/// in the order of `log.dirs`.
fn prepare(
    config: &Config,
    first: LockedDir,
    additional: Vec<AdditionalLogDir>,
    image: &MetadataImage,
) -> anyhow::Result<(Vec<LogDir>, Vec<RootFiles>)> {
    let mut all = BTreeMap::new();
    for it in additional {
        let disk = it.disk;
        let path = it.data.root().display().to_string();
        all.insert(disk, prepare_additional(config, it, image).context(path)?);
    }
    match config.log_dirs.iter().position(|path| *path == config.data_dir) {
        Some(disk) => _ = all.insert(disk, first),
        // The metadata log draws on the reserve.
        None => first.space.measure(false),
    }
    let log_dir = |(disk, LockedDir { data, root, volume, space, lock })| {
        let dir = LogDir {
            id: root.directory,
            disk,
            path: absolute(data.root()).display().to_string(),
            growth: probe_volume(&data),
            journal_size: journals::fit_to_volume(config, &data),
            deleted: Arc::new(DeletedDirs::start(data.clone(), Arc::clone(&space))),
            condition: Default::default(),
            data,
            volume,
            space,
            lock,
        };
        (dir, root)
    };
    Ok(all.into_iter().map(log_dir).unzip())
}

fn prepare_additional(
    config: &Config,
    additional: AdditionalLogDir,
    image: &MetadataImage,
) -> anyhow::Result<LockedDir> {
    let AdditionalLogDir { data, id, root, lock, .. } = additional;
    let volume = data.volume().map(Arc::new)?;
    let space = Arc::new(DiskSpace::new(data.clone()));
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
    } else if findings.iter().all(|it| it.name != "fallocate" || it.level == Severity::Ok) {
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

/// Records the directory of each replica, and chooses one for those that are in none and that the
/// broker `may_create`. Returns the others. Afterwards, each directory's list of replicas has its
/// own ones, and all that are created.
fn assign_dirs(
    config: &Config,
    dirs: &LogDirs,
    recovered: &mut [RecoveredDir],
    image: &MetadataImage,
    shard_of: impl Fn(TopicPartition) -> ShardId,
    may_create: impl Fn(&LivePartition) -> bool,
) -> Vec<OpenedLog> {
    for (dir, it) in DirIndex::enumerate(recovered.iter()) {
        for topic_partition in it.live.iter().filter(|live| live.exists).map(partition_of) {
            dirs.assignments().insert(topic_partition, dir, shard_of(topic_partition));
        }
    }
    let sources = ConfigSources { image, statics: &config.statics, node_id: config.node_id };
    let mut created = BTreeSet::new();
    let mut unassigned = Vec::new();
    for live in recovered[0].live.iter().filter(|it| dirs.dir_of(partition_of(it)).is_none()) {
        let topic_partition = partition_of(live);
        if may_create(live)
            && dirs.choose(topic_partition, shard_of(topic_partition), sources).is_some()
        {
            created.insert(topic_partition);
            // A broker with several directories reports a replica only after it has created it.
            let recorded = copies::recorded_dir(image, topic_partition, config.node_id);
            let has_existed =
                dirs.are_several() && recorded.is_some_and(|it| !ids::is_reserved(&it));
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
    for it in recovered {
        it.live.retain(|live| live.exists || created.contains(&partition_of(live)));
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
        let is_configured = dirs.absent.iter().any(|it| it.path == *path);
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
    for (dir, (LogDir { data, .. }, it)) in DirIndex::enumerate(dirs.open.iter().zip(recovered)) {
        let own = it.live.iter().filter(|live| dirs.dir_of(partition_of(live)) == Some(dir));
        for (rank, live) in own.enumerate() {
            let is_tiered = inspect::is_tiered(data, image, live, config.has_bucket())?;
            work.push((data, (rank, dir, live, is_tiered)));
        }
    }
    // The disks take turns, so that they are read at the same time.
    work.sort_by_key(|(_, (rank, ..))| *rank);
    let one = LookBack::default();
    let bytes_max = one.bytes_max.min(LOOK_BACK_BYTES_MAX / work.len().max(1) as u64);
    let open = |disk: &mut OpeningDisk<'_>, (_, dir, live, is_tiered): (usize, DirIndex, _, _)| {
        let look_back = LookBack { bytes_max, ..one };
        open_log(config, disk, image, dir, &recovered[dir], look_back, live, is_tiered)
    };
    let threads = config.shards.max(DISK_THREADS);
    let is_clean = recovered.iter().all(|it| it.root.clean.is_some() || it.live.is_empty());
    Ok(progress.open_all(threads, is_clean, work, open))
}

/// Whether a log has all that its checkpoints know of.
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
        logs.iter().filter_map(|it| Some((epochs_ahead(it, image)?, it.topic_partition))),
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
    for lost in
        live.iter().filter(|it| !it.exists && replayed.logs.contains(&(it.topic_id, it.partition)))
    {
        let what = "a partition has lost its directory, so its records in the journal are dropped";
        tracing::error!(partition = lost.dir, "{what}");
    }
    let is_lost = |live: &LivePartition| {
        let key = (live.topic.clone(), live.partition);
        !ids.contains_key(&live.dir) && root.high_watermarks.offsets.get(&key) > Some(&0)
    };
    let missing: Vec<_> = live.iter().filter(|it| is_lost(it)).map(|it| &it.dir).collect();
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

/// What was recovered is flushed: said at once, so that a crash loop never repeats a long
/// scan. What is said of topics that are gone ends here. Returns what the files say now.
fn write_recovery_points<'a>(
    data: &DataDir,
    root: &RootFiles,
    image: &MetadataImage,
    logs: impl Iterator<Item = &'a OpenedLog>,
) -> anyhow::Result<Vec<(TopicPartition, PartitionEnd)>> {
    let end = |opened: &OpenedLog| {
        let topic = &image.topic(opened.topic_partition.topic)?.name;
        let Some(Ok((log, _))) = &opened.opened else {
            let end = PartitionEnd::unopened(topic, opened.topic_partition.index, opened.hint);
            return Some((opened.topic_partition, end));
        };
        let end = PartitionEnd {
            topic: topic.to_string(),
            partition: opened.topic_partition.index,
            high_watermark: opened.hint.high_watermark.min(log.end_offset()),
            flushed: log.recovery_point(),
            log_start: log.log_start_offset(),
            implied_start: log.implied_start_offset(),
            cleaner_offset: log.cleaner_offset(),
        };
        Some((opened.topic_partition, end))
    };
    let ends: Vec<_> = logs.filter_map(end).collect();
    let is_blank = root.recovery_points.offsets.is_empty() && root.log_starts.offsets.is_empty();
    if ends.is_empty() && is_blank {
        return Ok(ends);
    }
    let said: Vec<_> = ends.iter().map(|(_, end)| end.clone()).collect();
    for step in datadir::checkpoint_steps(&said) {
        carry_out(data, &step).with_context(|| format!("{step:?}"))?;
    }
    Ok(ends)
}

fn open_log(
    config: &Config,
    disk: &mut OpeningDisk<'_>,
    image: &MetadataImage,
    dir: DirIndex,
    RecoveredDir { root, histories, replayed, .. }: &RecoveredDir,
    look_back: LookBack<'_>,
    live: &LivePartition,
    is_tiered: bool,
) -> OpenedLog {
    let sources = ConfigSources { image, statics: &config.statics, node_id: config.node_id };
    let key = (live.topic.clone(), live.partition);
    let hint = RecoveryHint {
        clean: root.clean.is_some() || (is_tiered && !live.exists),
        recovery_point: root.recovery_points.offsets.get(&key).copied().unwrap_or(0),
        high_watermark: root.high_watermarks.offsets.get(&key).copied().unwrap_or(0),
        cleaner_offset: root.cleaner_offsets.offsets.get(&key).copied().unwrap_or(0),
        log_start: root.log_starts.offsets.get(&key).copied().unwrap_or(0),
    };
    let log_config = config.log_config(sources, &live.topic);
    let history = histories.get(&(live.topic_id, live.partition));
    let look_back = LookBack { history, ..look_back };
    let id = live.topic_id;
    let has_copies =
        live.exists && image.partition(id, live.partition).is_some_and(|it| it.replicas.len() > 1);
    disk.is_flushed = replayed.flushed_volume.as_ref().is_some_and(|it| it.contains(&live.dir));
    let open = || open_at_start(disk, &live.dir, log_config, hint, id, look_back, has_copies);
    let topic_partition = TopicPartition { topic: id, index: live.partition };
    let leftover = replayed.stranded.get(&(id, live.partition)).cloned();
    let opened = match leftover {
        Some(_) => Some(Err(OpenError::Stranded)),
        None => (!is_tiered).then(open),
    };
    let is_suspect = replayed.is_damaged;
    OpenedLog {
        topic_partition,
        dir: Some(dir),
        hint,
        opened,
        leftover: leftover.flatten().filter(|_| !is_tiered),
        is_suspect,
    }
}
