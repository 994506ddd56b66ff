//! Finds records in the cache, by offset and by time.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use ringlog_metadata::TopicPartition;
use ringlog_storage::OpenBatch;
use ringlog_storage::remote_index::RemoteIndex;
use ringlog_storage::transaction::AbortedTxn;

use super::batches::VerifiedBatches;
use super::download::{DownloadFault, DownloadedContent, RemoteCacheKey, RemoteDownload};
use super::entries::{CacheEntries, CacheEntryState, CacheLimits, CacheMiss, EXPECTED_MS};
use super::readers::SequentialReaders;
use crate::tier::layout::ObjectKeys;
use crate::tier::manifest::{Manifest, RemoteSegment};

/// The most segments that are read ahead of one reader. It matters only if they are tiny.
const AHEAD_SEGMENTS_MAX: usize = 32;
/// The most damaged indexes and chunks that are remembered.
const DAMAGED_MAX: usize = 256;
/// The least time between two log lines about failed requests, in milliseconds.
const REPORT_INTERVAL_MS: i64 = 30_000;

/// The replica that reads.
#[derive(Clone, Copy, Debug)]
pub struct ReadingReplica<'a> {
    /// Its partition.
    pub topic_partition: TopicPartition,
    /// The keys of its objects.
    pub keys: &'a ObjectKeys,
    /// Its manifest. No read may begin below the manifest's log start offset.
    pub manifest: &'a Manifest,
    /// The offset from which the replica has the records on its disk.
    pub local_start: i64,
    /// The steady clock, in milliseconds.
    pub now_ms: i64,
}

impl<'a> ReadingReplica<'a> {
    /// The segments that hold the offsets from `from` to the local start offset.
    fn segments(&self, from: i64) -> impl Iterator<Item = &'a RemoteSegment> + use<'a> {
        let end = if from < self.local_start { self.local_start } else { i64::MIN };
        self.manifest.segments_from(from).take_while(move |it| it.base_offset < end)
    }

    fn check_complete(&self) -> Result<(), CacheMiss> {
        if self.manifest.end_offset < self.local_start { Err(CacheMiss::Outdated) } else { Ok(()) }
    }
}

/// Whole batches from the cache.
#[derive(Debug)]
pub struct RemoteRecords<S> {
    /// The batches' bytes in order, each as a range of a piece of memory.
    pub parts: Vec<(S, Range<usize>)>,
    /// The total length of the parts.
    pub bytes: usize,
    /// The aborted transactions that overlap the batches, in the order of their markers.
    pub aborted: Vec<AbortedTxn>,
    /// Where the next read may begin. It can lie behind a gap that compaction has left, also if
    /// there are no batches.
    pub next_offset: i64,
}

/// An index or a chunk that was found damaged.
#[derive(Debug)]
struct DamagedObject {
    key: String,
    end_offset: i64,
}

/// A shard's cache of the bucket. `S` is a piece of memory that is cheap to clone.
#[derive(Debug)]
pub struct RemoteReadCache<S> {
    entries: CacheEntries<S>,
    readers: SequentialReaders,
    damaged: BTreeMap<RemoteCacheKey, DamagedObject>,
    next_report_ms: i64,
}

impl<S: AsRef<[u8]> + Clone> RemoteReadCache<S> {
    /// An empty cache.
    pub fn new(limits: CacheLimits) -> RemoteReadCache<S> {
        let entries = CacheEntries::new(limits);
        RemoteReadCache {
            entries,
            readers: SequentialReaders::default(),
            damaged: BTreeMap::new(),
            next_report_ms: i64::MIN,
        }
    }

    /// The bytes that indexes and chunks take now, and their limit.
    pub fn memory(&self) -> (usize, usize) {
        let CacheLimits { chunk_bytes, index_bytes, .. } = self.entries.limits;
        (self.entries.memory_bytes(), chunk_bytes + index_bytes)
    }

    /// The bytes that indexes and downloads in flight take outside the shard's pool.
    pub fn heap_bytes(&self) -> usize {
        self.entries.heap_bytes()
    }

    /// Whether downloads may be queued.
    pub fn has_queue(&self) -> bool {
        self.entries.has_queue()
    }

    /// Makes room for the most urgent download, and returns the bytes of its chunk. Returns `None`
    /// if no download may begin now.
    pub fn reclaim_memory(&mut self, now_ms: i64) -> Option<usize> {
        self.entries.reclaim_memory(now_ms)
    }

    /// Begins the download for which [`RemoteReadCache::reclaim_memory`] has just made room. The
    /// caller must pass its result to [`RemoteReadCache::ended`].
    pub fn begin_download(&mut self) -> Box<RemoteDownload> {
        self.entries.begin_download()
    }

    /// Evicts one chunk that no reader is expected to come for. Returns false if there is none.
    pub fn evict(&mut self, now_ms: i64) -> bool {
        self.entries.evict_chunk(now_ms)
    }

    /// Takes the result of a download. Returns whether a reader of its partition has waited for it.
    pub fn ended(
        &mut self,
        now_ms: i64,
        download: &RemoteDownload,
        result: Result<DownloadedContent<S>, DownloadFault>,
    ) -> bool {
        match result {
            Ok(_) => drop(self.damaged.remove(&download.id)),
            Err(DownloadFault::Damaged) if self.damaged.len() < DAMAGED_MAX => {
                self.damaged.insert(
                    download.id,
                    DamagedObject { key: download.key.clone(), end_offset: download.offsets.end },
                );
            }
            Err(_) => {}
        }
        self.entries.ended(now_ms, download, result)
    }

    /// The keys of the objects whose last download has found damage. A key may be repeated.
    pub fn damaged(&self) -> impl Iterator<Item = &str> {
        self.damaged.values().map(|damage| &*damage.key)
    }

    /// Whether one of the [damaged](Self::damaged) objects belongs to this partition.
    pub fn has_damage(&self, partition: TopicPartition) -> bool {
        self.damaged.keys().any(|id| id.topic_partition == partition)
    }

    /// Forgets the damage that lies below the log start offset of its partition.
    pub fn forget_damage_below(&mut self, log_start: impl Fn(TopicPartition) -> i64) {
        self.damaged.retain(|id, damage| damage.end_offset > log_start(id.topic_partition));
    }

    /// Whether a request that has failed now deserves a log line.
    pub fn should_report_failure(&mut self, now_ms: i64) -> bool {
        let is_due = self.next_report_ms <= now_ms;
        if is_due {
            self.next_report_ms = now_ms + REPORT_INTERVAL_MS;
        }
        is_due
    }

    /// Forgets what is no longer used. Returns the partitions whose waiting readers should try
    /// again. Call it about once a second.
    pub fn expire(&mut self, now_ms: i64) -> Vec<TopicPartition> {
        self.readers.expire(now_ms);
        self.entries.expire(now_ms)
    }

    fn index(
        &mut self,
        source: &ReadingReplica<'_>,
        segment: &RemoteSegment,
    ) -> Result<Arc<RemoteIndex>, CacheMiss> {
        let id = RemoteCacheKey::index(source.topic_partition, segment);
        let now_ms = source.now_ms;
        self.entries.expect(now_ms, id, || RemoteDownload::of_index(id, source.keys, segment));
        let CacheEntryState::Index(index) = &self.entries.demand(now_ms, id)?.state else {
            unreachable!("the id is that of an index")
        };
        let index = Arc::clone(index);
        self.entries.keep(now_ms, id, now_ms + EXPECTED_MS);
        Ok(index)
    }

    fn expect_chunk(
        &mut self,
        source: &ReadingReplica<'_>,
        segment: &RemoteSegment,
        index: &RemoteIndex,
        number: usize,
    ) -> RemoteCacheKey {
        let id = RemoteCacheKey::index(source.topic_partition, segment)
            .chunk_at(index.chunks[number].base_offset);
        let plan = || RemoteDownload::of_chunk(id, source.keys, &segment.name, index, number);
        self.entries.expect(source.now_ms, id, plan);
        id
    }

    /// The batches of a chunk that a reader needs, and the offset after the chunk.
    fn chunk(
        &mut self,
        source: &ReadingReplica<'_>,
        id: RemoteCacheKey,
    ) -> Result<(&VerifiedBatches<S>, i64), CacheMiss> {
        let entry = self.entries.demand(source.now_ms, id)?;
        let CacheEntryState::Chunk(batches) = &entry.state else {
            unreachable!("the id is that of a chunk")
        };
        Ok((batches, entry.end_offset))
    }

    /// Reads whole batches, starting with the batch that holds the first of `offsets`. They lie
    /// below the end of `offsets` and total at most `bytes_max`. With `min_one`, the first batch is
    /// returned however large it is.
    ///
    /// # Errors
    /// The first batch is not in the cache.
    pub fn read(
        &mut self,
        source: &ReadingReplica<'_>,
        offsets: Range<i64>,
        bytes_max: usize,
        min_one: bool,
    ) -> Result<RemoteRecords<S>, CacheMiss> {
        let from = offsets.start;
        let mut records =
            RemoteRecords { parts: Vec::new(), bytes: 0, aborted: Vec::new(), next_offset: from };
        let filled = self.fill(source, &mut records, offsets.end, bytes_max, min_one);
        if matches!(filled, Ok(()) | Err(CacheMiss::Loading)) {
            let read = from..records.next_offset;
            // The other half of the memory is for the chunks that readers wait for.
            let shared_bytes = self.entries.limits.chunk_bytes / 2;
            let ahead_bytes = self.readers.note(
                source.now_ms,
                source.topic_partition,
                read,
                records.bytes,
                shared_bytes,
            );
            self.read_ahead(source, records.next_offset, ahead_bytes);
        }
        records.aborted.sort_by_key(|txn| txn.last_offset);
        records.aborted.dedup();
        filled.map(|()| records)
    }

    /// Adds the batches of one chunk after the other. Only the first batch is worth waiting for.
    fn fill(
        &mut self,
        source: &ReadingReplica<'_>,
        records: &mut RemoteRecords<S>,
        upto: i64,
        bytes_max: usize,
        min_one: bool,
    ) -> Result<(), CacheMiss> {
        while records.next_offset < upto.min(source.local_start) {
            let from = records.next_offset;
            let segment = source.segments(records.next_offset).next();
            let known = segment.and_then(|it| {
                self.entries.chunk_for(RemoteCacheKey::index(source.topic_partition, it), from)
            });
            let entry = known.and_then(|id| self.entries.get(id));
            if records.bytes > 0
                && !entry.is_some_and(|it| matches!(it.state, CacheEntryState::Chunk(_)))
            {
                break;
            }
            let segment = segment.ok_or(CacheMiss::Outdated)?;
            let Some(id) = known else {
                let index = self.index(source, segment)?;
                match index.chunk_for(from) {
                    Some(number) => {
                        let id = self.expect_chunk(source, segment, &index, number);
                        self.chunk(source, id)?;
                    }
                    None => records.next_offset = segment.end_offset,
                }
                continue;
            };
            let (batches, end_offset) = self.chunk(source, id)?;
            let before = records.bytes;
            if !records.take(batches, upto, bytes_max, min_one) {
                if records.bytes > before {
                    self.entries.keep(source.now_ms, id, source.now_ms + EXPECTED_MS);
                }
                break;
            }
            records.next_offset = end_offset;
            self.entries.keep(source.now_ms, id, source.now_ms);
        }
        Ok(())
    }

    /// Queues the downloads of the chunks from offset `from` on, as far as they fit into `bytes`.
    fn read_ahead(&mut self, source: &ReadingReplica<'_>, from: i64, mut bytes: usize) {
        let weight = self.entries.limits.weight;
        for segment in source.segments(from).take(AHEAD_SEGMENTS_MAX) {
            if bytes == 0 {
                return;
            }
            let id = RemoteCacheKey::index(source.topic_partition, segment);
            self.entries
                .expect(source.now_ms, id, || RemoteDownload::of_index(id, source.keys, segment));
            let Some(CacheEntryState::Index(index)) =
                self.entries.get(id).map(|entry| &entry.state)
            else {
                bytes = bytes.saturating_sub(segment.bytes as usize);
                continue;
            };
            let index = Arc::clone(index);
            for number in index.chunk_for(from).unwrap_or(0)..index.chunks.len() {
                let chunk = index.chunks[number];
                let left = bytes.checked_sub(weight(chunk.bytes as usize));
                let Some(left) = left.filter(|_| chunk.base_offset < source.local_start) else {
                    return;
                };
                bytes = left;
                self.expect_chunk(source, segment, &index, number);
            }
        }
    }

    /// The first batch in the bucket that may have a record with a timestamp of at least `target`
    /// at or after offset `from`. Returns `None` if the search must go on in the local segments.
    ///
    /// # Errors
    /// Something is not in the cache.
    pub fn batch_for_timestamp(
        &mut self,
        source: &ReadingReplica<'_>,
        target: i64,
        from: i64,
    ) -> Result<Option<OpenBatch>, CacheMiss> {
        for segment in source.segments(from).filter(|it| it.max_timestamp >= target) {
            let index = self.index(source, segment)?;
            let numbers = index.chunk_for(from).unwrap_or(0)..index.chunks.len();
            for number in numbers.filter(|it| index.chunks[*it].max_timestamp >= target) {
                let id = self.expect_chunk(source, segment, &index, number);
                let (batches, _) = self.chunk(source, id)?;
                let found = batches
                    .headers()
                    .find(|(_, it)| it.max_timestamp >= target && it.last_offset() >= from)
                    .map(|(bytes, _)| OpenBatch::new(batches.copy(bytes), target, from));
                self.entries.keep(source.now_ms, id, source.now_ms + EXPECTED_MS);
                if found.is_some() {
                    return Ok(found);
                }
            }
        }
        source.check_complete().map(|()| None)
    }

    /// The largest timestamp of the batches in the bucket that begin at or after offset `from`, or
    /// `known` if that is larger. The manifest has the answer, unless a batch before `from` has it.
    ///
    /// # Errors
    /// Something is not in the cache.
    pub fn max_timestamp(
        &mut self,
        source: &ReadingReplica<'_>,
        from: i64,
        known: i64,
    ) -> Result<i64, CacheMiss> {
        source.check_complete()?;
        let whole = source.segments(from).filter(|it| it.base_offset >= from);
        let max = whole.map(|it| it.max_timestamp).fold(known, i64::max);
        let Some(cut) = source.segments(from).next().filter(|it| it.max_timestamp > max) else {
            return Ok(max);
        };
        let index = self.index(source, cut)?;
        let whole = index.chunks.iter().filter(|it| it.base_offset >= from);
        let max = whole.map(|it| it.max_timestamp).fold(max, i64::max);
        let Some(number) = index.chunk_for(from).filter(|it| index.chunks[*it].max_timestamp > max)
        else {
            return Ok(max);
        };
        let id = self.expect_chunk(source, cut, &index, number);
        let whole = self.chunk(source, id)?.0.headers().filter(|(_, it)| it.base_offset >= from);
        let max = whole.map(|(_, it)| it.max_timestamp).fold(max, i64::max);
        self.entries.keep(source.now_ms, id, source.now_ms + EXPECTED_MS);
        Ok(max)
    }
}

impl<S: AsRef<[u8]> + Clone> RemoteRecords<S> {
    /// Adds the next batches of a chunk within the limits of [`RemoteReadCache::read`]. Returns
    /// whether the chunk has no more.
    fn take(
        &mut self,
        batches: &VerifiedBatches<S>,
        upto: i64,
        bytes_max: usize,
        min_one: bool,
    ) -> bool {
        let from = self.next_offset;
        let mut rest = batches.headers().skip_while(|(_, it)| it.last_offset() < from).peekable();
        let start = rest.peek().map_or(0, |(bytes, _)| bytes.start);
        let before = self.bytes;
        let is_exhausted = rest.all(|(bytes, header)| {
            let fits = self.bytes + bytes.len() <= bytes_max || (min_one && self.bytes == 0);
            let is_taken = fits && header.last_offset() < upto;
            if is_taken {
                self.bytes += bytes.len();
                self.next_offset = header.next_offset();
            }
            is_taken
        });
        if self.bytes > before {
            let parts = batches.parts(start..start + self.bytes - before);
            self.parts.extend(parts.map(|(piece, part)| (piece.clone(), part)));
            let upto = self.next_offset;
            self.aborted.extend(batches.aborted.iter().filter(|txn| txn.overlaps(from, upto)));
        }
        is_exhausted
    }
}
