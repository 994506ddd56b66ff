//! Lists what a bucket holds, for the commands. These functions block, and fail as their request
//! does. They leave out the names that Ringlog does not write.

use std::collections::BTreeSet;

use ringlog_metadata::TopicPartition;
use ringlog_partition::tier::backup::OFFSETS_PREFIX;
use ringlog_partition::tier::bucket::{BucketError, BucketRequest};
use ringlog_partition::tier::layout;
use ringlog_partition::tier::layout::ObjectKeys;
use ringlog_partition::tier::manifest::Manifest;
use ringlog_partition::tier::reader::{ManifestError, ManifestRead, ManifestReader};
use ringlog_wire::Uuid;

use crate::{BucketStore, ask};

/// The names directly under `prefix`, in order. The name of a folder ends with a slash.
pub fn names(store: &dyn BucketStore, prefix: String) -> Result<BTreeSet<String>, BucketError> {
    Ok(ask(store, BucketRequest::List { prefix })?.into_names().into_iter().collect())
}

/// The ids of the topics that have objects.
pub fn topics(store: &dyn BucketStore) -> Result<Vec<Uuid>, BucketError> {
    let names = names(store, String::new())?;
    Ok(names.iter().filter_map(|name| layout::parse_topic(name)).collect())
}

/// The partitions of a topic that have objects.
pub fn partitions(
    store: &dyn BucketStore,
    topic: Uuid,
) -> Result<BTreeSet<TopicPartition>, BucketError> {
    let names = names(store, layout::topic_prefix(topic))?;
    let indexes = names.iter().filter_map(|name| layout::parse_partition(name));
    Ok(indexes.map(|index| TopicPartition { topic, index }).collect())
}

/// Reads a manifest with its pages. A page can expire meanwhile, so this tries twice.
///
/// # Errors
/// The bucket fails a request, or the manifest or one of its pages is unreadable.
pub fn manifest(
    store: &dyn BucketStore,
    keys: &ObjectKeys,
) -> Result<Option<Manifest>, ManifestError> {
    let attempt = || {
        let mut reader = ManifestReader::new(keys.clone(), None);
        loop {
            match reader.answered(ask(store, reader.request()))? {
                ManifestRead::More => {}
                ManifestRead::Missing => return Ok(None),
                ManifestRead::Found(manifest, _) => return Ok(Some(manifest)),
            }
        }
    };
    attempt().or_else(|_: ManifestError| attempt())
}

/// The folders that a partition's manifest names and that are gone, or the key of a page that
/// cannot be read. The listing comes last, so that a new upload is not taken for a loss.
pub fn vanished(store: &dyn BucketStore, keys: &ObjectKeys) -> Result<Vec<String>, BucketError> {
    let manifest = match manifest(store, keys) {
        Ok(manifest) => manifest.unwrap_or_default(),
        Err(ManifestError::Unreadable(key)) => return Ok(vec![key]),
        Err(ManifestError::Bucket(error)) => return Err(error),
    };
    let entries = Vec::from_iter(names(store, keys.prefix())?);
    Ok(manifest.names_missing_in(&entries).map(|name| keys.folder(name)).collect())
}

/// The names of the segments among a partition's `entries` that begin at or beyond `end_offset`,
/// and that have their index, which an upload sends behind the records. If `end_offset` is that of
/// the manifest, then an upload has not been added to it, or the manifest is an old version.
pub fn segments_beyond<'a>(
    store: &dyn BucketStore,
    keys: &ObjectKeys,
    entries: &'a BTreeSet<String>,
    end_offset: i64,
) -> Result<Vec<&'a str>, BucketError> {
    let folders = entries.iter().filter_map(|entry| layout::parse_folder(entry));
    let mut segments = Vec::new();
    for (name, _) in folders.filter(|(name, _)| layout::base_offset(name) >= Some(end_offset)) {
        let folder = keys.folder(name);
        if names(store, folder.clone())?.iter().any(|it| folder.clone() + it == keys.index(name)) {
            segments.push(name);
        }
    }
    Ok(segments)
}

/// The partitions of `__consumer_offsets` that have a backup.
pub fn offset_backups(store: &dyn BucketStore) -> Result<BTreeSet<i32>, BucketError> {
    let names = names(store, OFFSETS_PREFIX.into())?;
    Ok(names.iter().filter_map(|name| layout::parse_partition(&format!("{name}/"))).collect())
}
