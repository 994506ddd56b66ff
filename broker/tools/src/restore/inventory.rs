//! Reads all that a restore needs from the bucket, and fences each object as it is read.
//!
//! The order matters while the old cluster still runs. The metadata decides which manifests are
//! restored, and the fenced manifests decide where the committed offsets are cut.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, anyhow, bail};
use ringlog_bucket::{BucketStore, ask, contents};
use ringlog_metadata::internal_topics::{CommittedOffsets, OFFSETS_TOPIC, SCHEMAS_TOPIC};
use ringlog_metadata::{MetadataImage, TopicPartition};
use ringlog_partition::tier::backup::{Backup, BackupHeader, METADATA_KEY};
use ringlog_partition::tier::bucket::{
    BucketError, BucketRequest, ObjectVersion, PutCondition, object_in,
};
use ringlog_partition::tier::layout::ObjectKeys;
use ringlog_partition::tier::manifest::Manifest;
use ringlog_partition::tier::restore::{NewCluster, RemoteLog, RemoteLogs};
use ringlog_partition::tier::{backup, layout, manifest, restore};

/// How many objects are read and written at a time.
const THREADS: usize = 16;
/// How often an object is read again because the old cluster has just changed it.
const ATTEMPTS_MAX: usize = 100;

/// Whether the inventory changes the bucket.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RestoreMode {
    Read,
    Fence,
}

/// The backup of one partition of `__consumer_offsets`.
pub(super) struct FoundOffsets {
    pub index: i32,
    /// When it was taken, in milliseconds since 1970. `None` if there is no backup.
    pub taken_ms: Option<i64>,
    /// Its offsets, cut to the ends of the logs.
    pub entries: Vec<CommittedOffsets>,
    /// How many of them were beyond the ends.
    pub lowered: usize,
}

/// What the bucket holds.
pub(super) struct BucketContents {
    /// The head of the backup of the metadata, and its content.
    pub metadata: BackupHeader,
    pub old: MetadataImage,
    /// The metadata of the new cluster.
    pub seed: MetadataImage,
    /// The dynamic defaults with which the new cluster keeps as much as the old one.
    pub defaults: BTreeMap<String, String>,
    pub remote_logs: RemoteLogs,
    pub offsets: Vec<FoundOffsets>,
    /// The backup of the topic `_schemas`.
    pub schemas: Option<Backup>,
    /// The tiered partitions of the backup that had neither a manifest nor a segment.
    pub absent: Vec<TopicPartition>,
    /// The folders of the restored partitions' [`contents::segments_beyond`].
    pub beyond: Vec<String>,
    /// What has [vanished](contents::vanished) of the restored partitions.
    pub vanished: Vec<String>,
}

/// What the bucket holds of one partition. See [`BucketContents`].
struct FoundPartition {
    topic_partition: TopicPartition,
    remote_log: Option<RemoteLog>,
    is_absent: bool,
    beyond: Vec<String>,
    vanished: Vec<String>,
}

/// One pass over the bucket.
pub(super) struct BucketScan<'a> {
    pub store: &'a dyn BucketStore,
    pub new: &'a NewCluster,
    /// The static settings that the restore was given.
    pub statics: &'a BTreeMap<String, String>,
    pub mode: RestoreMode,
}

/// What was learned from an object, and the bytes that replace it, if any.
type Update<T> = anyhow::Result<(T, Option<Vec<u8>>)>;

impl BucketScan<'_> {
    pub fn run(&self) -> anyhow::Result<BucketContents> {
        let (metadata, old) = self.update(METADATA_KEY, |bytes| self.metadata(bytes))?;
        let refused = || format!("`{METADATA_KEY}` cannot be restored");
        let defaults =
            backup::settings::defaults_to_restore(&old, self.statics).with_context(refused)?;
        let topics = contents::topics(self.store).map_err(cannot_list)?;
        let listed =
            in_parallel(&topics, |id| contents::partitions(self.store, *id).map_err(cannot_list))?;
        let mut partitions: BTreeSet<_> = listed.into_iter().flatten().collect();
        // A partition without a manifest gets one, so that the old cluster cannot create it.
        partitions.extend(restore::restored_partitions(&old));
        let held = in_parallel(&Vec::from_iter(partitions), |topic_partition| {
            self.partition(*topic_partition, restore::is_restored(&old, topic_partition.topic))
        })?;
        let absent = held.iter().filter(|it| it.is_absent).map(|it| it.topic_partition).collect();
        let beyond = held.iter().flat_map(|it| it.beyond.clone()).collect();
        let vanished = held.iter().flat_map(|it| it.vanished.clone()).collect();
        let remote_logs: RemoteLogs =
            held.into_iter().filter_map(|it| Some((it.topic_partition, it.remote_log?))).collect();
        let mut seed = restore::seed(&old, &remote_logs, self.new).with_context(refused)?;
        backup::settings::restore(&mut seed, &defaults);
        let mut indexes = contents::offset_backups(self.store).map_err(cannot_list)?;
        if let Some(topic) = seed.topic_named(OFFSETS_TOPIC) {
            indexes.extend(topic.partitions.keys());
        }
        let offsets = in_parallel(&Vec::from_iter(indexes), |index| {
            let key = backup::offsets_key(*index);
            self.update(&key, |bytes| self.offsets(*index, bytes, &metadata, &seed, &remote_logs))
        })?;
        let key = seed.topic_named(SCHEMAS_TOPIC).map(|topic| backup::schemas_key(topic.id));
        let schemas = key.map(|key| self.update(&key, |bytes| self.schemas(&key, bytes)));
        let schemas = schemas.transpose()?.flatten();
        Ok(BucketContents {
            schemas,
            metadata,
            old,
            seed,
            defaults,
            remote_logs,
            offsets,
            absent,
            beyond,
            vanished,
        })
    }

    /// Reads an object, and replaces it as `change` says unless it has changed in between.
    fn update<T>(
        &self,
        key: &str,
        change: impl Fn(Option<&[u8]>) -> Update<T>,
    ) -> anyhow::Result<T> {
        for _ in 0..ATTEMPTS_MAX {
            let (bytes, version) = get(self.store, key)?.unzip();
            let (learned, successor) = change(bytes.as_deref())?;
            let Some(bytes) = successor.filter(|_| self.mode == RestoreMode::Fence) else {
                return Ok(learned);
            };
            let condition = version.map_or(PutCondition::Absent, PutCondition::Unchanged);
            match ask(self.store, BucketRequest::Put { key: key.into(), bytes, condition }) {
                Ok(_) => return Ok(learned),
                Err(BucketError::ConditionFailed) => {}
                Err(error) => bail!("`{key}` cannot be written: {error}"),
            }
        }
        Err(anyhow!("`{key}` keeps changing. Stop the old cluster"))
    }

    fn check_generation(&self, found: u32) -> anyhow::Result<()> {
        let why = "a later restore has taken the bucket over, or an old version of the object \
                   `cluster` was put back";
        if found > self.new.generation { Err(anyhow!(why)) } else { Ok(()) }
    }

    fn metadata(&self, bytes: Option<&[u8]>) -> Update<(BackupHeader, MetadataImage)> {
        let bytes = bytes
            .with_context(|| format!("the bucket lacks `{METADATA_KEY}`, the metadata's backup"))?;
        let backup = Backup::decode(bytes).with_context(|| unreadable(METADATA_KEY))?;
        self.check_generation(backup.head.stamp.generation)?;
        let image = backup.image().with_context(|| format!("`{METADATA_KEY}`"))?;
        let fenced = restore::fence_backup(backup.head.clone(), backup.body, self.new.generation);
        Ok(((backup.head, image), Some(fenced.encode())))
    }

    fn schemas(&self, key: &str, bytes: Option<&[u8]>) -> Update<Option<Backup>> {
        let Some(bytes) = bytes else { return Ok((None, None)) };
        let damaged =
            || format!("{}. Otherwise delete it, which gives up the schemas", unreadable(key));
        let backup = Backup::decode(bytes).with_context(damaged)?;
        self.check_generation(backup.head.stamp.generation)?;
        let fenced = restore::fence_backup(backup.head, backup.body, self.new.generation);
        let bytes = fenced.encode();
        Ok((Some(fenced), Some(bytes)))
    }

    fn partition(
        &self,
        topic_partition: TopicPartition,
        is_restored: bool,
    ) -> anyhow::Result<FoundPartition> {
        let keys = ObjectKeys::new(topic_partition.topic, topic_partition.index);
        // The listing comes first, because the fence gives an absent partition a manifest.
        let entries = contents::names(self.store, keys.prefix()).map_err(cannot_list)?;
        let is_ours = |entry: &String| {
            keys.prefix() + entry == keys.manifest() || layout::parse_folder(entry).is_some()
        };
        let is_absent = is_restored && !entries.iter().any(is_ours);
        let remote_log = self.remote_log(&keys, is_restored)?;
        let (beyond, vanished) = match &remote_log {
            Some(RemoteLog::Manifest(manifest)) if is_restored => (
                contents::segments_beyond(self.store, &keys, &entries, manifest.end_offset)
                    .map_err(cannot_list)?,
                contents::vanished(self.store, &keys).map_err(cannot_list)?,
            ),
            _ => Default::default(),
        };
        let beyond = beyond.into_iter().map(|name| keys.folder(name)).collect();
        Ok(FoundPartition { topic_partition, remote_log, is_absent, beyond, vanished })
    }

    fn remote_log(
        &self,
        keys: &ObjectKeys,
        is_restored: bool,
    ) -> anyhow::Result<Option<RemoteLog>> {
        let attempt = || self.update(&keys.manifest(), |it| self.manifest(keys, it, is_restored));
        match attempt()? {
            // The old cluster may have written its first objects between the read and the listing.
            Some(RemoteLog::Unreadable) => attempt(),
            remote_log => Ok(remote_log),
        }
    }

    fn manifest(
        &self,
        keys: &ObjectKeys,
        bytes: Option<&[u8]>,
        is_restored: bool,
    ) -> Update<Option<RemoteLog>> {
        let has_objects = || -> anyhow::Result<bool> {
            let names = contents::names(self.store, keys.prefix()).map_err(cannot_list)?;
            Ok(names.iter().any(|entry| layout::parse_folder(entry).is_some()))
        };
        let manifest = match bytes {
            Some(bytes) => manifest::decode::<Manifest>(bytes),
            None if has_objects()? => None,
            None if is_restored => Some(Manifest::default()),
            None => return Ok((None, None)),
        };
        let Some(manifest) = manifest else { return Ok((Some(RemoteLog::Unreadable), None)) };
        self.check_generation(manifest.generation)?;
        let fenced = restore::fence_manifest(manifest, self.new.generation, is_restored);
        let bytes = manifest::encode(&fenced);
        Ok((Some(RemoteLog::Manifest(fenced)), Some(bytes)))
    }

    /// The fenced backup has the offsets as they were cut. If the new cluster is lost before its
    /// first backup, the next restore must not take the old offsets for those of its new records.
    fn offsets(
        &self,
        index: i32,
        bytes: Option<&[u8]>,
        metadata: &BackupHeader,
        seed: &MetadataImage,
        remote_logs: &RemoteLogs,
    ) -> Update<FoundOffsets> {
        let read = |bytes| {
            let backup = Backup::decode(bytes)?;
            Some((backup.offsets()?, backup.head))
        };
        let damaged = || {
            let why = unreadable(&backup::offsets_key(index));
            format!("{why}. Otherwise delete it, which gives up the committed offsets in it")
        };
        let (entries, head) = bytes.map(|it| read(it).with_context(damaged)).transpose()?.unzip();
        let mut entries = entries.unwrap_or_default();
        let mut body = Vec::new();
        let taken_ms = head.as_ref().map(|head| head.taken_ms);
        let head = head.unwrap_or_else(|| metadata.clone());
        self.check_generation(head.stamp.generation)?;
        let lowered = restore::cut_offsets(seed, remote_logs, &mut entries);
        CommittedOffsets::append(&entries, &mut body);
        let fenced = restore::fence_backup(head, body, self.new.generation);
        Ok((FoundOffsets { index, taken_ms, entries, lowered }, Some(fenced.encode())))
    }
}

/// An object with its version, or `None` if there is none.
pub(super) fn get(
    store: &dyn BucketStore,
    key: &str,
) -> anyhow::Result<Option<(Vec<u8>, ObjectVersion)>> {
    object_in(ask(store, BucketRequest::get(key.into())))
        .map_err(|error| anyhow!("`{key}` cannot be read: {error}"))
}

/// The error for an object that cannot be decoded.
pub(super) fn unreadable(key: &str) -> String {
    format!(
        "`{key}` is damaged, or from a later version of Ringlog. Put an earlier version back if \
         the bucket keeps old versions"
    )
}

fn cannot_list(error: BucketError) -> anyhow::Error {
    anyhow!("the bucket cannot be listed: {error}")
}

/// Maps `items` on several threads, and keeps their order.
fn in_parallel<T: Sync, R: Send>(
    items: &[T],
    map: impl Fn(&T) -> anyhow::Result<R> + Sync,
) -> anyhow::Result<Vec<R>> {
    let map = &map;
    std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for share in items.chunks(items.len().div_ceil(THREADS).max(1)) {
            threads.push(scope.spawn(move || share.iter().map(map).collect::<Result<Vec<R>, _>>()));
        }
        let mut results = Vec::with_capacity(items.len());
        for thread in threads {
            results.extend(thread.join().expect("a panic ends the process")?);
        }
        Ok(results)
    })
}
