//! At a start, leaves one copy of each replica: it completes the moves between log directories that
//! were decided, and gives up the others. [`LogMoveNames`] shows what a crash can leave.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use anyhow::{Context, anyhow, bail};
use ringlog_config::{Config, random_uuid};
use ringlog_dirs::log_dirs::LogDir;
use ringlog_ids::DirIndex;
use ringlog_metadata::{MetadataImage, TopicPartition};
use ringlog_partition::datadir::several::{ListedDirectory, LogMoveNames};
use ringlog_partition::datadir::{self, FileOperation, FoundDirectories};
use ringlog_shard::fs::DataDir;
use ringlog_shard::threads;
use ringlog_storage::EPOCHS_NAME;
use ringlog_storage::checkpoint::partition::{PARTITION_METADATA, PartitionMetadata};
use ringlog_storage::epochs::EpochCache;
use ringlog_wire::Uuid;

use super::journals;
use super::progress::DISK_THREADS;
use super::root_files::{list, read};
use super::steps::run_steps;

/// What a log directory has.
pub(super) struct LogDirListing {
    pub found: FoundDirectories,
    /// The topic of each partition's directory that says which it is.
    pub ids: BTreeMap<String, Uuid>,
}

impl LogDirListing {
    pub fn read(data: &DataDir) -> anyhow::Result<LogDirListing> {
        let entries = list(data)?;
        let found = FoundDirectories::sort(&entries)?;
        Ok(LogDirListing { ids: topic_ids(data, &found)?, found })
    }

    fn has_log(&self, name: &str) -> bool {
        self.found.partitions.iter().any(|(dir, ..)| dir == name)
    }
}

/// What each directory says of its topic. One that cannot be read is not one that says nothing: its
/// partition would begin anew beside it.
fn topic_ids(data: &DataDir, found: &FoundDirectories) -> anyhow::Result<BTreeMap<String, Uuid>> {
    let mut ids = BTreeMap::new();
    let dirs = found.partitions.iter().chain(&found.futures).map(|(dir, ..)| dir).collect();
    let path = |dir: &String| Path::new(dir).join(PARTITION_METADATA);
    for (dir, read) in threads::map(DISK_THREADS, dirs, |dir| (dir, data.read_file(path(dir)))) {
        let bytes = match read {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => bail!("{}: {error}", path(dir).display()),
        };
        if let Ok(metadata) = PartitionMetadata::parse(&bytes) {
            ids.extend(metadata.topic_id.parse().ok().map(|id: Uuid| (dir.clone(), id)));
        }
    }
    Ok(ids)
}

/// What has become of the moves.
#[derive(Default)]
pub(super) struct SettledMoves {
    /// The moves that begin again, each with its target.
    pub resumed: Vec<(TopicPartition, DirIndex)>,
    /// The replicas of which there is only a copy, which may be incomplete. They stay offline.
    pub unproven: BTreeSet<String>,
}

fn rename(dir: &LogDir, from: &str, to: &str) -> anyhow::Result<()> {
    let renamed = run_steps(&dir.data, &[FileOperation::Rename(from.into(), to.into())]);
    renamed.map_err(|error| anyhow!("{}/{error:#}", dir.path))
}

/// Settles the copies in all `dirs`, and updates their `listings`.
///
/// # Errors
/// A disk fails.
pub(super) fn settle(
    dirs: &[LogDir],
    listings: &mut [LogDirListing],
    image: &MetadataImage,
    node_id: i32,
) -> anyhow::Result<SettledMoves> {
    let mut settled = SettledMoves::default();
    (0..dirs.len()).try_for_each(|target| complete_decided(dirs, listings, target))?;
    for (target, dir) in dirs.iter().enumerate() {
        for (future, topic, index) in std::mem::take(&mut listings[target].found.futures) {
            let names = LogMoveNames::of_future(&future).expect("it has such a name");
            let topic_partition =
                image.topic_named(&topic).map(|it| TopicPartition { topic: it.id, index });
            let own = topic_partition
                .filter(|topic_partition| recorded_dir(image, *topic_partition, node_id).is_some());
            let id = listings[target].ids.remove(&future);
            let has_log = listings.iter().any(|it| it.has_log(&names.live));
            if has_log || dir.data.list(&future).with_context(|| future.clone())?.is_empty() {
                let given_up = names.given_up(random_uuid());
                rename(dir, &future, &given_up)?;
                listings[target].found.deleted.push(given_up);
                settled.resumed.extend(
                    own.filter(|_| has_log)
                        .map(|topic_partition| (topic_partition, DirIndex::at(target))),
                );
            } else if own
                .is_some_and(|topic_partition| id.is_none_or(|id| id == topic_partition.topic))
            {
                let what = "a replica stays offline, because only a copy of it was found, which \
                            may be incomplete. To use the copy, give it the replica's name and \
                            restart";
                tracing::error!(partition = names.live, copy = future, dir = dir.path, "{what}");
                settled.unproven.insert(names.live);
            } else {
                rename(dir, &future, &datadir::stray_dir(&topic, index, random_uuid()))?;
            }
        }
    }
    Ok(settled)
}

/// Gives the copies in `target` their logs' names, if those logs were renamed for them.
fn complete_decided(
    dirs: &[LogDir],
    listings: &mut [LogDirListing],
    target: usize,
) -> anyhow::Result<()> {
    for (future, topic, index) in listings[target].found.futures.clone() {
        let LogMoveNames { live, discarded, .. } =
            LogMoveNames::of_future(&future).expect("it has such a name");
        let has_old_log =
            |at: &usize| *at != target && listings[*at].found.deleted.contains(&discarded);
        let Some(source) = (0..dirs.len()).find(has_old_log) else { continue };
        let listing = &mut listings[target];
        let Some(&id) = listing.ids.get(&future).filter(|_| !listing.has_log(&live)) else {
            continue;
        };
        // Otherwise a power loss could leave two logs.
        dirs[source].data.sync_dir("").with_context(|| dirs[source].path.clone())?;
        rename(&dirs[target], &future, &live)?;
        tracing::info!(partition = live, to = dirs[target].path, "completed the move of a replica");
        listing.ids.remove(&future);
        listing.ids.insert(live.clone(), id);
        listing.found.futures.retain(|(name, ..)| *name != future);
        listing.found.partitions.push((live, topic, index));
    }
    Ok(())
}

/// The directory in which the metadata has this broker's replica, if it has one.
pub(super) fn recorded_dir(
    image: &MetadataImage,
    topic_partition: TopicPartition,
    node_id: i32,
) -> Option<Uuid> {
    let partition = image.partition(topic_partition.topic, topic_partition.index)?;
    partition.replicas.iter().position(|id| *id == node_id).map(|at| partition.directories[at])
}

/// Of several logs of one replica, keeps the one that the metadata names. A disk that was absent
/// can bring an outdated log back, and a crash of Apache Kafka during a move can leave one.
///
/// The metadata can be wrong, because it learns of a move only later, and because a node that
/// stores it may have got it back from a backup. So on such a node, and where no other replica is
/// in sync, the other logs must also end in an older leader epoch.
///
/// # Errors
/// A disk fails, or a replica has two logs and nothing tells which one counts.
pub(super) fn set_duplicates_aside(
    dirs: &[LogDir],
    listings: &mut [LogDirListing],
    image: &MetadataImage,
    config: &Config,
) -> anyhow::Result<()> {
    let mut logs = BTreeMap::<_, Vec<_>>::new();
    for (at, LogDirListing { found, ids }) in listings.iter().enumerate().filter(|_| dirs.len() > 1)
    {
        for (name, topic, index) in &found.partitions {
            let Some(&id) = ids.get(name) else { continue };
            let topic_partition = TopicPartition { topic: id, index: *index };
            if let Some(recorded) = recorded_dir(image, topic_partition, config.node_id) {
                logs.entry((name.clone(), topic.clone(), topic_partition, recorded))
                    .or_default()
                    .push(at);
            }
        }
    }
    for ((name, topic, topic_partition, recorded), places) in
        logs.into_iter().filter(|it| it.1.len() > 1)
    {
        let (named, others): (Vec<_>, Vec<_>) =
            places.iter().map(|at| &dirs[*at]).partition(|dir| dir.id == recorded);
        let partition = image
            .partition(topic_partition.topic, topic_partition.index)
            .expect("it has a replica here");
        let is_elsewhere = partition.isr.iter().any(|id| *id != config.node_id);
        let may_trust = config.controller.is_none() && is_elsewhere;
        let is_clear = match named.first() {
            Some(named) => may_trust || is_newest(&name, named, &others)?,
            None => false,
        };
        if !is_clear {
            let paths: Vec<_> = places.iter().map(|at| dirs[*at].path.as_str()).collect();
            bail!(
                "{name} is in {}, and it is not clear which log counts. Compare them with \
                 `ringlog log verify`, and add -stray to the name of the outdated one",
                paths.join(" and in ")
            );
        }
        for at in places.into_iter().filter(|at| dirs[*at].id != recorded) {
            let what = "the metadata has this replica in another directory: renaming it to *-stray";
            tracing::warn!(partition = name, dir = dirs[at].path, "{what}");
            journals::forget(&dirs[at], topic_partition)?;
            rename(
                &dirs[at],
                &name,
                &datadir::stray_dir(&topic, topic_partition.index, random_uuid()),
            )?;
            listings[at].found.partitions.retain(|(other, ..)| *other != name);
        }
    }
    Ok(())
}

/// Whether the log `name` ends in a newer leader epoch in `dir` than in each of the `others`.
fn is_newest(name: &str, dir: &LogDir, others: &[&LogDir]) -> anyhow::Result<bool> {
    let last_epoch = |dir: &LogDir| {
        let bytes = read(&dir.data, &format!("{name}/{EPOCHS_NAME}"));
        let bytes = bytes.map_err(|why| anyhow!("{}/{why:#}", dir.path))?;
        Ok(bytes.and_then(|it| EpochCache::parse(&it).ok()?.latest()).map(|it| it.epoch))
    };
    let of_others = others.iter().map(|it| last_epoch(it)).collect::<anyhow::Result<Vec<_>>>()?;
    Ok(last_epoch(dir)? > of_others.into_iter().max().flatten())
}

/// Checks that no log was found for a replica that the metadata has in a `missing` directory. Such
/// a log may be the result of a move, or an outdated one on a disk that has returned.
pub(super) fn check_absent(
    dirs: &[LogDir],
    listings: &[LogDirListing],
    missing: &[ListedDirectory],
    image: &MetadataImage,
    node_id: i32,
) -> anyhow::Result<()> {
    for (dir, LogDirListing { found, ids }) in dirs.iter().zip(listings) {
        for (name, _, index) in &found.partitions {
            let topic_partition =
                ids.get(name).map(|id| TopicPartition { topic: *id, index: *index });
            let recorded = topic_partition
                .and_then(|topic_partition| recorded_dir(image, topic_partition, node_id));
            if let Some(ListedDirectory { id, path }) =
                missing.iter().find(|it| Some(it.id) == recorded)
            {
                bail!(
                    "{name} is in {}, but the metadata has it in {path}, which is absent and may \
                     have newer records. Bring it back, or give it up with --lost-dirs {id}",
                    dir.path
                );
            }
        }
    }
    Ok(())
}

/// After a directory was given up, keeps the `-delete` directories of the replicas that have no
/// log. One of them may be a complete log that a copy on the lost disk was to replace.
pub(super) fn keep_replaced_logs(
    dirs: &[LogDir],
    listings: &mut [LogDirListing],
    image: &MetadataImage,
    node_id: i32,
) -> anyhow::Result<()> {
    for (at, dir) in dirs.iter().enumerate() {
        for name in listings[at].found.deleted.clone() {
            let live = name.rsplit_once('.').map_or("", |(live, _)| live);
            let replica = live.rsplit_once('-').and_then(|(topic, index)| {
                let topic_partition = TopicPartition {
                    topic: image.topic_named(topic)?.id,
                    index: index.parse().ok()?,
                };
                recorded_dir(image, topic_partition, node_id)
                    .map(|_| (topic, topic_partition.index))
            });
            let Some((topic, index)) = replica else { continue };
            if !listings.iter().any(|it| it.has_log(live)) {
                let kept = datadir::stray_dir(topic, index, random_uuid());
                let what = "a replica begins empty, but an earlier log of it was found and is kept";
                tracing::error!(partition = live, kept, dir = dir.path, "{what}");
                rename(dir, &name, &kept)?;
                listings[at].found.deleted.retain(|it| *it != name);
            }
        }
    }
    Ok(())
}
