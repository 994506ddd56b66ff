//! A partition's manifest: the list of its segments in the bucket, and who may change that list.
//!
//! A manifest is JSON behind one line with a version and a checksum, so that people can read it.
//! Its older entries move into *pages*, which never change. So a put stays small for a log of any
//! age.
//!
//! Invariant: the segments cover the offsets from the log start to the end, without gap or overlap.

use std::collections::BTreeSet;
use std::sync::Arc;

use ringlog_storage::epochs::EpochCache;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The metadata offset in the manifest of a topic that a restore has left out. Its records belong
/// to the lost cluster, so no replica uses them and no janitor deletes them.
pub const NOT_RESTORED: i64 = i64::MAX;

/// A segment in the bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RemoteSegment {
    /// The name in the keys of its objects.
    pub name: String,
    /// Its first offset.
    pub base_offset: i64,
    /// The offset after its last record.
    pub end_offset: i64,
    /// The size of its batches.
    pub bytes: u64,
    /// The largest timestamp of its batches, or -1 if none has one.
    pub max_timestamp: i64,
    /// The time from which retention counts its age, in milliseconds since 1970.
    pub age_timestamp: i64,
    /// Whether it has a producer snapshot.
    pub has_producers: bool,
}

/// Older entries of a manifest. Some of them may lie below the log start offset.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ManifestPage {
    /// The name in its key.
    pub name: String,
    /// Its entries, oldest first. They are empty until the page has been read.
    #[serde(skip)]
    pub segments: Arc<[RemoteSegment]>,
    /// The size of all of its segments in bytes.
    #[serde(skip)]
    bytes: u64,
}

impl ManifestPage {
    /// A page with these entries, oldest first.
    pub fn new(name: String, segments: Arc<[RemoteSegment]>) -> ManifestPage {
        ManifestPage { name, bytes: segments.iter().map(|segment| segment.bytes).sum(), segments }
    }
}

/// The entries of a list that reach beyond `offset`.
fn beyond(list: &[RemoteSegment], offset: i64) -> &[RemoteSegment] {
    &list[list.partition_point(|it| it.end_offset <= offset)..]
}

/// The list of a partition's segments in the bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Manifest {
    /// The generation of the cluster that owns it. A restore raises the generation.
    pub generation: u32,
    /// The leader epoch of the last claim.
    pub leader_epoch: i32,
    /// It grows with each put, so that no two versions are equal.
    pub counter: u64,
    /// The last writer had applied the metadata log up to this offset, and the topic was tiered.
    pub metadata_offset: i64,
    /// Whether tiering was ever switched off, which gives up the records that are not on the disk.
    pub was_given_up: bool,
    /// The log start offset.
    pub log_start: i64,
    /// The offset at which the next upload begins. Without segments it is the log start offset.
    pub end_offset: i64,
    /// The last offset that was uploaded, also if it has been deleted since.
    pub last_uploaded: Option<i64>,
    /// The leader epochs of the records, each with its first offset.
    pub epochs: Vec<(i32, i64)>,
    /// The older segments, oldest first.
    pub pages: Vec<ManifestPage>,
    /// The segments after those of the pages.
    pub recent: Vec<RemoteSegment>,
}

impl Manifest {
    /// A manifest without segments, for a log that starts at `offset`.
    pub fn starting_at(offset: i64) -> Manifest {
        Manifest { log_start: offset, end_offset: offset, ..Manifest::default() }
    }

    fn lists(&self) -> impl DoubleEndedIterator<Item = &[RemoteSegment]> {
        self.pages.iter().map(|page| &*page.segments).chain([&*self.recent])
    }

    /// The segments that reach beyond the log start offset, oldest first.
    pub fn segments(&self) -> impl DoubleEndedIterator<Item = &RemoteSegment> {
        self.segments_from(self.log_start)
    }

    /// The segments that reach beyond both `offset` and the log start offset, oldest first.
    pub fn segments_from(&self, offset: i64) -> impl DoubleEndedIterator<Item = &RemoteSegment> {
        let offset = offset.max(self.log_start);
        self.lists().flat_map(move |list| beyond(list, offset))
    }

    /// The names of all segments and pages that must stay in the bucket.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.segments().map(|it| &*it.name).chain(self.pages.iter().map(|page| &*page.name))
    }

    /// Those of [`Manifest::names`] that are not among the `entries` of the partition's listing.
    pub fn names_missing_in<'a>(&'a self, entries: &'a [String]) -> impl Iterator<Item = &'a str> {
        let listed = BTreeSet::from_iter(entries.iter().filter_map(|it| it.strip_suffix('/')));
        self.names().filter(move |name| !listed.contains(name))
    }

    /// The size of all segments in bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes_from(self.log_start)
    }

    /// The size of [`Manifest::segments_from`] in bytes. Each scrape asks for it on a shard, so it
    /// does not visit the entries of whole pages.
    pub fn bytes_from(&self, offset: i64) -> u64 {
        let offset = offset.max(self.log_start);
        let of_list = |list| beyond(list, offset).iter().map(|it| it.bytes).sum::<u64>();
        let of_pages = self.pages.iter().map(|page| match page.segments.first() {
            Some(first) if first.end_offset > offset => page.bytes,
            _ => of_list(&page.segments),
        });
        of_pages.sum::<u64>() + of_list(&self.recent)
    }

    /// The leader epochs of the records.
    pub fn epoch_cache(&self) -> EpochCache {
        let mut cache = EpochCache::new();
        for &(epoch, start_offset) in &self.epochs {
            cache.assign(epoch, start_offset);
        }
        cache
    }

    /// The leader epoch of the last record, if there is one.
    pub fn last_epoch(&self) -> Option<i32> {
        self.epochs.last().map(|(epoch, _)| *epoch)
    }

    /// Adds a segment that begins at the end offset. `epochs` are those of the log that it is from.
    pub fn push(&mut self, segment: RemoteSegment, epochs: &EpochCache) {
        let offsets = segment.base_offset..segment.end_offset;
        assert!(offsets.start == self.end_offset, "a manifest has no gaps");
        let first = epochs.epoch_for_offset(offsets.start).map(|epoch| (epoch, offsets.start));
        let later = epochs.entries().iter().map(|entry| (entry.epoch, entry.start_offset));
        for entry in first.into_iter().chain(later.filter(|(_, start)| offsets.contains(start))) {
            if Some(entry.0) > self.last_epoch() {
                self.epochs.push(entry);
            }
        }
        self.end_offset = offsets.end;
        self.last_uploaded = Some(offsets.end - 1);
        self.recent.push(segment);
    }

    /// Raises the log start offset to `offset`, which may lie beyond the end. Returns the names of
    /// the segments and pages that may be deleted once this manifest is in the bucket.
    pub fn advance_log_start(&mut self, offset: i64) -> Vec<String> {
        let is_gone = |segment: &RemoteSegment| segment.end_offset <= offset;
        let gone = self.segments().take_while(|it| is_gone(it));
        let mut names: Vec<_> = gone.map(|segment| segment.name.clone()).collect();
        let pages = self.pages.partition_point(|page| page.segments.last().is_some_and(is_gone));
        names.extend(self.pages.drain(..pages).map(|page| page.name));
        self.recent.retain(|segment| !is_gone(segment));
        self.log_start = self.log_start.max(offset);
        self.end_offset = self.end_offset.max(offset);
        let mut epochs = self.epoch_cache();
        epochs.truncate_from_start(self.log_start);
        epochs.truncate_from_end(self.end_offset);
        self.epochs = epochs.entries().iter().map(|it| (it.epoch, it.start_offset)).collect();
        names
    }

    /// Whether the invariant holds. All pages must have been read.
    pub fn is_consistent(&self) -> bool {
        let mut segments = self.lists().flatten().peekable();
        let first = segments.peek().map_or(self.log_start, |first| first.base_offset);
        let end = segments.try_fold(first, |offset, it| {
            (it.base_offset == offset && it.end_offset > offset).then_some(it.end_offset)
        });
        end == Some(self.end_offset)
            && (first.max(0)..=self.end_offset).contains(&self.log_start)
            && self.epochs.iter().all(|&(epoch, start_offset)| epoch >= 0 && start_offset >= 0)
            && self.epochs.is_sorted_by(|a, b| a.0 < b.0 && a.1 < b.1)
    }
}

fn head_line(json: &[u8]) -> String {
    format!("ringlog version=1 xxh3={:016x}\n", twox_hash::XxHash3_64::oneshot(json))
}

/// The bytes of a manifest, a page or another small object that describes the bucket.
pub fn encode(value: &(impl Serialize + ?Sized)) -> Vec<u8> {
    let json = serde_json::to_vec(value).expect("plain data can be written as JSON");
    [head_line(&json).as_bytes(), &json].concat()
}

/// Reads what [`encode`] has written. Returns `None` if it is damaged or has a later version.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let (head, json) = bytes.split_at(bytes.iter().position(|byte| *byte == b'\n')? + 1);
    (head == head_line(json).as_bytes()).then(|| serde_json::from_slice(json).ok())?
}
