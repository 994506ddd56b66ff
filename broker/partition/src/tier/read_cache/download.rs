//! One download: its request, and the checks of its answer. The checks take time, so they need no
//! access to the cache and can run on any thread.

use std::ops::Range;

use ringlog_metadata::TopicPartition;
use ringlog_storage::remote_index::{RemoteChunk, RemoteIndex};
use ringlog_storage::transaction::AbortedTxn;

use super::batches::VerifiedBatches;
use crate::tier::bucket::{BucketError, BucketRequest, BucketResponse, BucketResult, object_in};
use crate::tier::layout::ObjectKeys;
use crate::tier::manifest::{self, Manifest, RemoteSegment};

/// Identifies an index or a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RemoteCacheKey {
    /// Its partition.
    pub topic_partition: TopicPartition,
    /// A hash of its segment's name.
    segment: u64,
    /// The base offset of a chunk, or `None` for the index.
    pub(super) chunk: Option<i64>,
}

impl RemoteCacheKey {
    pub(super) fn index(
        topic_partition: TopicPartition,
        segment: &RemoteSegment,
    ) -> RemoteCacheKey {
        let segment = twox_hash::XxHash3_64::oneshot(segment.name.as_bytes());
        RemoteCacheKey { topic_partition, segment, chunk: None }
    }

    /// The id of the chunk that begins at `offset` in the same segment.
    pub(super) fn chunk_at(self, offset: i64) -> RemoteCacheKey {
        RemoteCacheKey { chunk: Some(offset), ..self }
    }
}

/// Why a download has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DownloadFault {
    /// The request has failed, and may succeed later.
    Unavailable(BucketError),
    /// The records have expired since the replica has read its manifest.
    Expired,
    /// The object is damaged, or it is missing although the latest manifest names it.
    Damaged,
}

/// What a download has brought.
#[derive(Debug)]
pub enum DownloadedContent<S> {
    /// A segment's index.
    Index(RemoteIndex),
    /// A chunk.
    Chunk(VerifiedBatches<S>),
}

/// The download of an index or a chunk.
#[derive(Debug)]
pub struct RemoteDownload {
    /// What is downloaded.
    pub id: RemoteCacheKey,
    /// The key of the object.
    pub key: String,
    /// The offsets that are looked up in the index or the chunk.
    pub offsets: Range<i64>,
    keys: ObjectKeys,
    chunk: Option<(RemoteChunk, Vec<AbortedTxn>)>,
}

impl RemoteDownload {
    pub(super) fn of_index(
        id: RemoteCacheKey,
        keys: &ObjectKeys,
        segment: &RemoteSegment,
    ) -> RemoteDownload {
        let key = keys.index(&segment.name);
        let offsets = segment.base_offset..segment.end_offset;
        RemoteDownload { id, key, offsets, keys: keys.clone(), chunk: None }
    }

    /// The download of chunk `number` in the `index` of the segment with this name.
    pub(super) fn of_chunk(
        id: RemoteCacheKey,
        keys: &ObjectKeys,
        name: &str,
        index: &RemoteIndex,
        number: usize,
    ) -> RemoteDownload {
        let chunk = index.chunks[number];
        let end = index.chunks.get(number + 1).map_or(index.offsets.end, |next| next.base_offset);
        let aborted = index.aborted.iter().filter(|it| it.overlaps(chunk.base_offset, end));
        RemoteDownload {
            id,
            key: keys.part(name, chunk.part),
            offsets: chunk.base_offset..end,
            keys: keys.clone(),
            chunk: Some((chunk, aborted.copied().collect())),
        }
    }

    /// The size of the chunk in bytes, or 0 for an index.
    pub fn bytes(&self) -> usize {
        self.chunk.as_ref().map_or(0, |(chunk, _)| chunk.bytes as usize)
    }

    /// The request for the bucket.
    pub fn request(&self) -> BucketRequest {
        let range = self.chunk.as_ref().map(|(chunk, _)| chunk.range());
        BucketRequest::Get { key: self.key.clone(), range }
    }

    /// Checks the answer to [`RemoteDownload::request`]. `keep` copies a chunk's bytes into the
    /// memory that they stay in.
    ///
    /// # Errors
    /// See [`DownloadFault`]. After [`BucketError::NotFound`], send
    /// [`RemoteDownload::manifest_request`].
    pub fn verify<S: AsRef<[u8]>>(
        &mut self,
        response: BucketResult,
        keep: impl FnOnce(&[u8]) -> Vec<S>,
    ) -> Result<DownloadedContent<S>, DownloadFault> {
        let BucketResponse::Object(bytes, _) = response.map_err(DownloadFault::Unavailable)? else {
            return Err(DownloadFault::Damaged);
        };
        let Some((chunk, aborted)) = &mut self.chunk else {
            let index = RemoteIndex::decode(self.offsets.clone(), &bytes);
            return index
                .filter(RemoteIndex::is_consistent)
                .map(DownloadedContent::Index)
                .ok_or(DownloadFault::Damaged);
        };
        if !chunk.matches(&bytes) {
            return Err(DownloadFault::Damaged);
        }
        let batches = VerifiedBatches { pieces: keep(&bytes), aborted: std::mem::take(aborted) };
        // A reader would take bytes that are no batches for a gap, and skip them.
        let end = batches.headers().try_fold(0, |_, (bytes, header)| {
            let last = header.base_offset.checked_add(header.last_offset_delta.into())?;
            self.offsets.contains(&last).then_some(bytes.end)
        });
        if end == Some(bytes.len()) {
            Ok(DownloadedContent::Chunk(batches))
        } else {
            Err(DownloadFault::Damaged)
        }
    }

    /// The request that shows why the object is missing. The replica's own manifest cannot show
    /// that, because it may be outdated even on a leader that has not heard of its successor yet.
    pub fn manifest_request(&self) -> BucketRequest {
        BucketRequest::get(self.keys.manifest())
    }

    /// Why the object is missing, according to the answer to [`RemoteDownload::manifest_request`].
    pub fn explain(&self, response: BucketResult) -> DownloadFault {
        let manifest = match object_in(response) {
            Ok(found) => found.and_then(|(bytes, _)| manifest::decode::<Manifest>(&bytes)),
            Err(error) => return DownloadFault::Unavailable(error),
        };
        match manifest {
            Some(manifest) if manifest.log_start >= self.offsets.end => DownloadFault::Expired,
            Some(_) => DownloadFault::Damaged,
            None => DownloadFault::Unavailable(BucketError::NotFound),
        }
    }
}
