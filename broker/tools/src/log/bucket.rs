//! `ringlog log verify` for a bucket. It downloads every object that a manifest names, one at a
//! time, and checks the backups too.
//!
//! The cluster may be running. So a missing object is damage only if the manifest still names it
//! afterwards, and an object that no manifest names is only a note: it may be an upload in
//! progress.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use ringlog_bucket::{BucketStore, ask, contents};
use ringlog_metadata::{MetadataImage, TopicPartition};
use ringlog_partition::tier::backup::{Backup, METADATA_KEY};
use ringlog_partition::tier::bucket::{BucketError, BucketRequest, object_in};
use ringlog_partition::tier::layout::ObjectKeys;
use ringlog_partition::tier::manifest::{Manifest, RemoteSegment};
use ringlog_partition::tier::owner::{BucketOwner, OWNER_KEY};
use ringlog_partition::tier::reader::ManifestError;
use ringlog_partition::tier::restore::{is_restored, restored_partitions};
use ringlog_partition::tier::{backup, layout, manifest};
use ringlog_storage::producer::ProducerTable;
use ringlog_storage::remote_index::{RemoteChunk, RemoteIndex};
use ringlog_wire::batch::Batch;

use super::files::invalid;
use super::output::{ReportWriter, fields};
use super::records::RecordDecoder;
use super::verify::LogCheck;
use crate::time;

const UNREADABLE: &str = "it is damaged, or from a later version of Ringlog";
const ORPHAN: &str = "no manifest names it: it is being written or deleted, or it is left over";
const BEYOND: &str = "it is a segment beyond the end of its manifest: its upload has not been \
    added yet, or the manifest is an old version and its records cannot be read";

/// Verifies all of a bucket. The paths in the output are the keys of objects.
///
/// # Errors
/// The bucket cannot be listed. Damaged objects are reported to `out` instead.
pub fn run(out: &mut ReportWriter, store: &dyn BucketStore) -> io::Result<()> {
    let topics = contents::topics(store).map_err(failed)?;
    let mut check = BucketCheck { out, store };
    let owner = check.decoded(OWNER_KEY, manifest::decode::<BucketOwner>);
    if let Some(BucketOwner { cluster_id, generation }) =
        check.out.check(Path::new(OWNER_KEY), owner)
    {
        check
            .out
            .line("owner", &fields![cluster_id: cluster_id, generation: u64::from(generation)]);
    }
    let image = check.backup(METADATA_KEY, |backup| backup.image().ok());
    for index in contents::offset_backups(store).map_err(failed)? {
        check.backup(&backup::offsets_key(index), Backup::offsets);
    }
    for name in contents::names(store, backup::SCHEMAS_PREFIX.into()).map_err(failed)? {
        check.backup(&format!("{}{name}", backup::SCHEMAS_PREFIX), |_| Some(()));
    }
    let mut partitions = BTreeSet::from_iter(image.iter().flat_map(restored_partitions));
    for topic in topics {
        partitions.extend(contents::partitions(store, topic).map_err(failed)?);
    }
    let mut absent = Vec::new();
    for of in partitions {
        let done = check.partition(of, image.as_ref());
        let exists =
            check.out.check(Path::new(&ObjectKeys::new(of.topic, of.index).prefix()), done);
        absent.extend((exists == Some(false)).then_some(of));
    }
    if let Some(image) = image.filter(|_| !absent.is_empty()) {
        // The check takes long, and a topic may have been deleted meanwhile.
        let latest = check.decoded(METADATA_KEY, |bytes| Backup::decode(bytes)?.image().ok());
        check.report_absent(&absent, &latest.unwrap_or(image));
    }
    Ok(())
}

fn failed(error: BucketError) -> io::Error {
    io::Error::other(error.to_string())
}

/// A key, and what is wrong with its object.
type Finding = (String, io::Error);

struct BucketCheck<'a> {
    out: &'a mut ReportWriter,
    store: &'a dyn BucketStore,
}

impl BucketCheck<'_> {
    fn get(&self, key: &str) -> io::Result<Vec<u8>> {
        let found = object_in(ask(self.store, BucketRequest::get(key.into()))).map_err(failed)?;
        found.map(|(bytes, _)| bytes).ok_or_else(|| invalid("it is missing"))
    }

    fn decoded<T>(&self, key: &str, decode: impl FnOnce(&[u8]) -> Option<T>) -> io::Result<T> {
        decode(&self.get(key)?).ok_or_else(|| invalid(UNREADABLE))
    }

    /// Checks a backup, and returns what `content` makes of it.
    fn backup<T>(&mut self, key: &str, content: impl FnOnce(&Backup) -> Option<T>) -> Option<T> {
        let decoded = self.decoded(key, |bytes| {
            let backup = Backup::decode(bytes)?;
            Some((content(&backup)?, backup))
        });
        let (content, Backup { head, body }) = self.out.check(Path::new(key), decoded)?;
        let taken = time::format(head.taken_ms);
        let bytes = body.len() as u64;
        self.out.line("backup", &fields![path: key.to_string(), taken: taken, bytes: bytes]);
        Some(content)
    }

    /// A leader writes its manifest before it has anything to upload, so each tiered partition
    /// should have one.
    fn report_absent(&mut self, absent: &[TopicPartition], image: &MetadataImage) {
        for of in absent.iter().filter(|of| is_restored(image, of.topic)) {
            let Some(topic) = image.topic(of.topic) else { continue };
            let what = format!(
                "the tiered partition {}-{} has nothing in the bucket: its folder is lost, or no \
                 leader has written it yet, or its topic was deleted after the backup",
                topic.name, of.index
            );
            self.out.damage(Path::new(&ObjectKeys::new(of.topic, of.index).prefix()), None, what);
        }
    }

    /// Returns whether the partition has a manifest or a segment.
    fn partition(&mut self, of: TopicPartition, image: Option<&MetadataImage>) -> io::Result<bool> {
        let keys = ObjectKeys::new(of.topic, of.index);
        let listed = contents::names(self.store, keys.prefix()).map_err(failed)?;
        let folders = || listed.iter().filter_map(|it| layout::parse_folder(it)).map(|it| it.0);
        let manifest = match contents::manifest(self.store, &keys) {
            Ok(Some(manifest)) => manifest,
            Ok(None) if folders().next().is_none() => return Ok(false),
            Ok(None) => return Err(invalid("it has segments, but its manifest is missing")),
            Err(ManifestError::Bucket(error)) => return Err(failed(error)),
            Err(error) => return Err(invalid(error)),
        };
        let mut records = 0;
        let mut findings = Vec::new();
        for segment in manifest.segments() {
            match self.segment(&keys, &manifest, segment) {
                Ok(count) => records += count,
                Err(finding) => findings.push((segment.name.as_str(), finding)),
            }
        }
        if !findings.is_empty()
            && let Ok(now) = contents::manifest(self.store, &keys)
        {
            let named: BTreeSet<_> = now.iter().flat_map(Manifest::names).collect();
            findings.retain(|(name, _)| named.contains(name));
        }
        for (_, (key, error)) in findings {
            self.out.check::<()>(Path::new(&key), Err(error));
        }
        let named: BTreeSet<_> = manifest.names().collect();
        let orphans: Vec<_> = folders().filter(|name| !named.contains(name)).collect();
        let beyond = contents::segments_beyond(self.store, &keys, &listed, manifest.end_offset)
            .map_err(failed)?;
        for name in &orphans {
            let what = if beyond.contains(name) { BEYOND } else { ORPHAN };
            self.out.note(Path::new(&keys.folder(name)), None, what);
        }
        let mut fields = fields![
            path: keys.prefix(),
            start_offset: manifest.log_start,
            end_offset: manifest.end_offset,
            segments: manifest.segments().count() as u64,
            bytes: manifest.bytes(),
            records: records,
            orphans: orphans.len() as u64,
        ];
        match image.map(|image| image.topic(of.topic)) {
            Some(Some(topic)) => fields.insert(1, ("topic", topic.name.to_string().into())),
            Some(None) => {
                let what = "its topic is not in the backup of the metadata: it is new, or deleted";
                self.out.note(Path::new(&keys.prefix()), None, what);
            }
            None => {}
        }
        self.out.line("partition", &fields);
        Ok(true)
    }

    /// Checks all objects of a segment up to the first finding. Returns the number of its records.
    fn segment(
        &self,
        keys: &ObjectKeys,
        manifest: &Manifest,
        segment: &RemoteSegment,
    ) -> Result<u64, Finding> {
        let name = &segment.name;
        let offsets = segment.base_offset..segment.end_offset;
        let index = self.decoded(&keys.index(name), |bytes| RemoteIndex::decode(offsets, bytes));
        let chunks = index.map_err(|error| (keys.index(name), error))?.chunks;
        if chunks.iter().map(|chunk| u64::from(chunk.bytes)).sum::<u64>() != segment.bytes {
            return Err((keys.index(name), invalid("its size differs from that in the manifest")));
        }
        let mut log = LogCheck::with_epochs(manifest.epoch_cache());
        for chunks in chunks.chunk_by(|one, other| one.part == other.part) {
            let key = keys.part(name, chunks[0].part);
            let checked = self.get(&key).and_then(|bytes| part(&mut log, segment, chunks, &bytes));
            checked.map_err(|error| (key, error))?;
        }
        if segment.has_producers {
            let key = keys.producers(name);
            let decode = ProducerTable::decode_snapshot;
            self.decoded(&key, |bytes| decode(bytes, 1).ok()).map_err(|error| (key, error))?;
        }
        Ok(log.records)
    }
}

/// Checks one part of a segment, which should consist of these `chunks`.
fn part(
    log: &mut LogCheck,
    segment: &RemoteSegment,
    chunks: &[RemoteChunk],
    bytes: &[u8],
) -> io::Result<()> {
    let expected = chunks.last().map_or(0, |last| last.range().end);
    if bytes.len() as u64 != expected {
        return Err(invalid(format!("it has {} bytes, expected {expected}", bytes.len())));
    }
    for chunk in chunks {
        let range = chunk.range();
        let rest =
            bytes.get(range.start as usize..range.end as usize).filter(|it| chunk.matches(it));
        let mut rest = rest.ok_or_else(|| {
            let RemoteChunk { position, base_offset, .. } = chunk;
            invalid(format!("the chunk at byte {position} and offset {base_offset} fails its CRC"))
        })?;
        while !rest.is_empty() {
            let (batch, later) = Batch::parse(rest).map_err(invalid)?;
            log.batch(&batch, RecordDecoder::Raw)?;
            let last = batch.header().last_offset();
            if !(chunk.base_offset..segment.end_offset).contains(&last) {
                return Err(invalid(format!(
                    "offset {last} lies outside its chunk or its segment"
                )));
            }
            rest = later;
        }
    }
    Ok(())
}
