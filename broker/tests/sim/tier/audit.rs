//! Checks each change of the bucket at the moment when it is applied:
//!
//! - Each version of a manifest is consistent, and never takes back what an earlier one has said.
//! - A segment is complete when a manifest first names it, and loses no object while it is named.
//! - The index of a segment agrees with the markers of its transactions, wherever those are.
//!
//! A topic is exempt once a client has asked for its deletion.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use ringlog_partition::tier::bucket::{BucketError, BucketRequest, BucketResponse, ObjectVersion};
use ringlog_partition::tier::layout;
use ringlog_partition::tier::layout::ObjectKeys;
use ringlog_partition::tier::manifest::{Manifest, RemoteSegment};
use ringlog_partition::tier::reader::{ManifestRead, ManifestReader};
use ringlog_shard::sim::{self, Machine};
use ringlog_storage::remote_index::RemoteIndex;
use ringlog_storage::transaction::TxnMarker;
use ringlog_wire::Uuid;
use ringlog_wire::batch::{Batch, BatchHeader};

use super::coverage::{Path, reach};
use crate::clients::Target;

/// The content of a bucket, by key.
pub type Objects = BTreeMap<String, Vec<u8>>;
/// A topic's id and a partition's index.
pub type PartitionId = (Uuid, i32);

pub struct Audit {
    target: Rc<dyn Target>,
    pub partitions: BTreeMap<PartitionId, Uploaded>,
    /// Whether a leader may have served without the bucket after it had lost a marker.
    pub may_lose_outcomes: bool,
    /// Whether a log may have been compacted. Then only the manifests are checked.
    pub may_have_gaps: bool,
}

/// What the manifests of one partition have said so far.
#[derive(Default)]
pub struct Uploaded {
    /// The latest manifest.
    pub manifest: Manifest,
    /// The highest end offset of any manifest. Only giving the records up lowers the end.
    pub highest_end: i64,
    /// The batches of all segments that were ever named, by base offset.
    pub batches: BTreeMap<i64, BatchHeader>,
    /// The machine that wrote the latest manifest.
    writer: Option<Machine>,
    /// The names of all segments and pages that were ever named.
    names: BTreeSet<String>,
    /// The transactional batches whose marker is not uploaded yet.
    open: Vec<OpenBatch>,
}

struct OpenBatch {
    header: BatchHeader,
    /// What the index of its segment says.
    is_aborted: bool,
    /// The leader epoch in which it was uploaded.
    uploaded_in: i32,
}

/// The partition that a key belongs to, if any, and the rest of the key.
fn split(key: &str) -> Option<(PartitionId, &str)> {
    let (topic, rest) = key.split_once('/')?;
    let (index, rest) = rest.split_once('/')?;
    Some(((topic.parse().ok()?, index.parse().ok()?), rest))
}

/// The name of the segment or page in the rest of a key.
fn folder(rest: &str) -> &str {
    rest.split('/').next().unwrap_or_default()
}

/// Reads a manifest and its pages as a broker does.
fn read_manifest(objects: &Objects, keys: &ObjectKeys) -> Manifest {
    let mut reader = ManifestReader::new(keys.clone(), None);
    loop {
        let BucketRequest::Get { key, .. } = reader.request() else {
            unreachable!("a reader only reads")
        };
        let object = objects
            .get(&key)
            .map(|it| BucketResponse::Object(it.clone(), ObjectVersion::default()));
        match reader.answered(object.ok_or(BucketError::NotFound)) {
            Ok(ManifestRead::More) => {}
            Ok(ManifestRead::Found(manifest, _)) => return manifest,
            other => panic!("audit: {key} gives {other:?} at {:?}", sim::elapsed()),
        }
    }
}

impl Audit {
    pub fn new(target: Rc<dyn Target>) -> Audit {
        Audit {
            target,
            partitions: BTreeMap::new(),
            may_lose_outcomes: false,
            may_have_gaps: false,
        }
    }

    fn is_exempt(&self, (topic, _): PartitionId) -> bool {
        self.target.history().borrow().topics.get(&topic).is_some_and(|it| it.delete_requested)
    }

    fn may_give_up(&self, (topic, _): PartitionId) -> bool {
        let history = self.target.history().borrow();
        let mut partitions = history.batches.iter().map(|batch| batch.partition);
        partitions.any(|it| it.topic_id == topic && history.tiering.given_up.contains(it.topic))
    }

    /// `machine` has read an object.
    pub fn read(&mut self, machine: Machine, key: &str) {
        let Some(uploaded) = split(key).and_then(|(of, _)| self.partitions.get(&of)) else {
            return;
        };
        if key.ends_with(".log") {
            reach(Path::RemoteRead);
        } else if key.ends_with("/producers") {
            let leads = uploaded.writer == Some(machine);
            reach(if leads { Path::ResumeAtGate } else { Path::SkipAhead });
        }
    }

    /// `machine` has written an object.
    pub fn written(&mut self, objects: &Objects, machine: Machine, key: &str) {
        let Some((of, "manifest")) = split(key).filter(|(of, _)| !self.is_exempt(*of)) else {
            return;
        };
        let keys = ObjectKeys::new(of.0, of.1);
        let may_give_up = self.may_give_up(of);
        let new = read_manifest(objects, &keys);
        let uploaded = self.partitions.entry(of).or_default();
        let mut old = std::mem::take(&mut uploaded.manifest);
        if may_give_up && new.was_given_up && new.end_offset == new.log_start {
            reach(Path::GivenUp);
            old =
                Manifest { leader_epoch: old.leader_epoch, ..Manifest::starting_at(old.log_start) };
            uploaded.open.clear();
        }
        uploaded.highest_end = uploaded.highest_end.max(new.end_offset);
        let marks = |it: &Manifest| [it.leader_epoch.into(), it.log_start, it.end_offset];
        let mut segments = new.segments();
        assert!(
            marks(&old).iter().zip(marks(&new)).all(|(old, new)| *old <= new)
                && old.segments_from(new.log_start).all(|it| segments.next() == Some(it)),
            "audit: {key} takes history back at {:?}: its epoch, start and end were {:?}, and are \
             {:?}",
            sim::elapsed(),
            marks(&old),
            marks(&new)
        );
        uploaded
            .open
            .retain(|it| it.header.base_offset >= new.log_start && !self.may_lose_outcomes);
        for segment in segments.filter(|_| !self.may_have_gaps) {
            uploaded.add(objects, &keys, &new, segment);
        }
        if new.pages.last().is_some_and(|page| !uploaded.names.contains(&page.name)) {
            reach(Path::Page);
        }
        uploaded.names.extend(new.names().map(String::from));
        uploaded.manifest = new;
        uploaded.writer = Some(machine);
    }

    /// An object is gone.
    pub fn deleted(&mut self, key: &str) {
        let Some((of, rest)) = split(key) else { return };
        if self.is_exempt(of) {
            return reach(Path::TopicRemoved);
        }
        let Some(uploaded) = self.partitions.get(&of) else { return };
        assert!(!uploaded.needs(rest), "audit: {key} is deleted at {:?}", sim::elapsed());
        reach(if uploaded.names.contains(folder(rest)) { Path::Expiry } else { Path::Sweep });
    }

    /// The key of an object that neither belongs to one of the `live` partitions nor describes the
    /// cluster, if there is one.
    pub fn orphan(&self, objects: &Objects, live: &[PartitionId]) -> Option<String> {
        let is_orphan = |key: &&String| match split(key) {
            Some((of, _)) if !live.contains(&of) => true,
            // Nobody audits a topic whose deletion has failed, so this reads the manifest afresh.
            Some((of, rest)) if self.is_exempt(of) => {
                let keys = ObjectKeys::new(of.0, of.1);
                let manifest =
                    objects.contains_key(&keys.manifest()).then(|| read_manifest(objects, &keys));
                !manifest.is_some_and(|manifest| needs(&manifest, rest))
            }
            Some((of, rest)) => !self.partitions.get(&of).is_some_and(|it| it.needs(rest)),
            None => !["cluster", "members", "probe", "metadata", "offsets"].contains(&folder(key)),
        };
        objects.keys().find(is_orphan).cloned()
    }
}

/// Whether a partition with this manifest needs the object whose key ends with `rest`.
fn needs(manifest: &Manifest, rest: &str) -> bool {
    rest == "manifest" || manifest.names().any(|name| name == folder(rest))
}

impl Uploaded {
    fn needs(&self, rest: &str) -> bool {
        needs(&self.manifest, rest)
    }

    /// Checks a segment that `manifest` is the first to name.
    fn add(
        &mut self,
        objects: &Objects,
        keys: &ObjectKeys,
        manifest: &Manifest,
        segment: &RemoteSegment,
    ) {
        let name = &*segment.name;
        let offsets = segment.base_offset..segment.end_offset;
        let at = format!("{} at {:?}", keys.folder(name), sim::elapsed());
        let object =
            |key: String| objects.get(&key).unwrap_or_else(|| panic!("audit: no {key} in {at}"));
        let index = RemoteIndex::decode(offsets.clone(), object(keys.index(name)));
        let index = index.unwrap_or_else(|| panic!("audit: the index is damaged in {at}"));
        segment.has_producers.then(|| object(keys.producers(name)));
        let uploaded_in = layout::parse_folder(&format!("{name}/")).expect("a valid name").1;
        let epochs = manifest.epoch_cache();
        let mut next = None;
        let mut size = 0;
        for chunk in &index.chunks {
            let part = object(keys.part(name, chunk.part));
            let mut bytes = &part[chunk.position as usize..][..chunk.bytes as usize];
            assert!(chunk.matches(bytes), "audit: a chunk is damaged in {at}");
            while let Ok((batch, rest)) = Batch::parse(bytes) {
                let header = *batch.header();
                // DeleteRecords may have put the log start offset into the first batch.
                let offset = header.base_offset.max(offsets.start);
                assert!(
                    offset == next.unwrap_or(offsets.start)
                        && (offset == header.base_offset || offset <= manifest.log_start),
                    "audit: batch {} is out of place in {at}",
                    header.base_offset
                );
                let epoch = epochs.epoch_for_offset(offset);
                assert!(
                    offset < manifest.log_start || epoch == Some(header.partition_leader_epoch),
                    "audit: the manifest has the epoch {epoch:?} for offset {offset} in {at}"
                );
                if let Some(marker) =
                    header.is_control().then(|| TxnMarker::decode(&batch)).flatten()
                {
                    self.end_transaction(&header, marker, &at);
                } else if header.is_transactional() && header.base_offset >= manifest.log_start {
                    let mut own =
                        index.aborted.iter().filter(|it| it.producer_id == header.producer_id);
                    let is_aborted = own.any(|it| it.overlaps(offset, offset + 1));
                    self.open.push(OpenBatch { header, is_aborted, uploaded_in });
                }
                self.batches.insert(header.base_offset, header);
                bytes = rest;
                next = Some(header.next_offset());
                size += header.size();
            }
        }
        assert_eq!((next, size as u64), (Some(offsets.end), segment.bytes), "audit: {at}");
        reach(Path::Upload);
    }

    fn end_transaction(&mut self, header: &BatchHeader, marker: TxnMarker, at: &str) {
        for batch in self.open.extract_if(.., |it| it.header.producer_id == marker.producer_id) {
            assert!(
                batch.is_aborted != marker.committed,
                "audit: the index for offset {} contradicts the marker at offset {} in {at}",
                batch.header.base_offset,
                header.base_offset
            );
            // The transaction had ended before its upload, so a later leader has ended it again.
            if header.partition_leader_epoch > batch.uploaded_in {
                reach(Path::LostMarker);
            }
        }
    }
}
