//! The entries of the cache: which downloads begin next, and what is evicted to make room.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use ringlog_metadata::TopicPartition;
use ringlog_storage::remote_index::RemoteIndex;

use super::batches::VerifiedBatches;
use super::download::{DownloadFault, DownloadedContent, RemoteCacheKey, RemoteDownload};

/// How long an entry stays that nobody uses, in milliseconds.
const UNUSED_MS_MAX: i64 = 30_000;
/// How long an entry stays whose reader has missed it and has not come back yet, in milliseconds.
/// This is twice the default of a consumer's `max.poll.interval.ms`.
const AWAITED_MS_MAX: i64 = 600_000;
/// How long a chunk is safe from eviction when a reader is expected to come for it, or for its
/// rest, in milliseconds.
pub const EXPECTED_MS: i64 = 2000;
/// The least pause before a failed request is repeated, in milliseconds.
const UNAVAILABLE_MS: i64 = 250;
/// The least pause before an object that is damaged or has expired is requested again.
const DAMAGED_MS: i64 = 2000;
/// The most downloads in flight.
const REQUESTS_MAX: usize = 64;
/// The most entries. Beyond that, old chunks go, and a read that misses queues nothing.
const ENTRIES_MAX: usize = 16_384;

/// The memory of a cache, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct CacheLimits {
    /// For chunks, from the moment at which their download begins.
    pub chunk_bytes: usize,
    /// For indexes.
    pub index_bytes: usize,
    /// For the answers that are in flight.
    pub in_flight_bytes: usize,
    /// The memory that a chunk of a given size takes.
    pub weight: fn(usize) -> usize,
}

/// Why a read has found nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CacheMiss {
    /// A download is queued or in flight.
    Loading,
    /// The manifest ends before the local segments begin.
    Outdated,
    /// The download has failed a moment ago.
    Failed(DownloadFault),
}

#[derive(Debug)]
pub(super) enum CacheEntryState<S> {
    Queued(Box<RemoteDownload>),
    Loading,
    Index(Arc<RemoteIndex>),
    Chunk(VerifiedBatches<S>),
    Failed(DownloadFault),
}

#[derive(Debug)]
pub(super) struct CacheEntry<S> {
    pub state: CacheEntryState<S>,
    /// The offset after those that are looked up in it.
    pub end_offset: i64,
    /// The memory that is charged to its eviction list.
    weight: usize,
    /// Whether its last reader has missed it.
    is_awaited: bool,
    used_ms: i64,
    /// No chunk is evicted before this time, and no failed download is repeated.
    kept_until_ms: i64,
}

/// The indexes or the chunks.
#[derive(Debug, Default)]
struct EvictionList {
    /// Those that have arrived, by the time until which they are kept.
    order: BTreeSet<(i64, RemoteCacheKey)>,
    bytes: usize,
}

#[derive(Debug)]
pub(super) struct CacheEntries<S> {
    pub limits: CacheLimits,
    all: BTreeMap<RemoteCacheKey, CacheEntry<S>>,
    indexes: EvictionList,
    chunks: EvictionList,
    /// The downloads that readers wait for. Both queues may hold ids that are no longer queued.
    demanded: VecDeque<RemoteCacheKey>,
    /// All queued downloads, including those for read-ahead. They run when `demanded` is empty.
    expected: VecDeque<RemoteCacheKey>,
    /// The one download that each partition may have in `demanded`. So the partitions take
    /// turns, and a client that asks for many offsets and goes away delays no other partition.
    urgent: BTreeMap<TopicPartition, RemoteCacheKey>,
    requests: usize,
    in_flight_bytes: usize,
}

impl<S> CacheEntries<S> {
    pub fn new(limits: CacheLimits) -> CacheEntries<S> {
        CacheEntries {
            limits,
            all: BTreeMap::new(),
            indexes: EvictionList::default(),
            chunks: EvictionList::default(),
            demanded: VecDeque::new(),
            expected: VecDeque::new(),
            urgent: BTreeMap::new(),
            requests: 0,
            in_flight_bytes: 0,
        }
    }

    fn list(&mut self, id: RemoteCacheKey) -> &mut EvictionList {
        if id.chunk.is_some() { &mut self.chunks } else { &mut self.indexes }
    }

    pub fn get(&self, id: RemoteCacheKey) -> Option<&CacheEntry<S>> {
        self.all.get(&id)
    }

    /// The chunk in which `offset` is looked up, if it has an entry. `index` names the segment.
    pub fn chunk_for(&self, index: RemoteCacheKey, offset: i64) -> Option<RemoteCacheKey> {
        let (id, entry) = self.all.range(index..=index.chunk_at(offset)).next_back()?;
        (id.chunk.is_some() && offset < entry.end_offset).then_some(*id)
    }

    pub fn memory_bytes(&self) -> usize {
        self.indexes.bytes + self.chunks.bytes
    }

    pub fn heap_bytes(&self) -> usize {
        self.indexes.bytes + self.in_flight_bytes
    }

    pub fn has_queue(&self) -> bool {
        !self.demanded.is_empty() || !self.expected.is_empty()
    }

    /// Notes that a reader will probably come for `id`. If there is no such entry, queues the
    /// download that `plan` returns.
    pub fn expect(
        &mut self,
        now_ms: i64,
        id: RemoteCacheKey,
        plan: impl FnOnce() -> RemoteDownload,
    ) {
        if let Some(entry) = self.all.get(&id) {
            return self.keep(now_ms, id, entry.kept_until_ms.max(now_ms + EXPECTED_MS));
        }
        if self.all.len() < ENTRIES_MAX || self.evict_chunk(now_ms) {
            let download = Box::new(plan());
            let entry = CacheEntry {
                end_offset: download.offsets.end,
                state: CacheEntryState::Queued(download),
                weight: 0,
                is_awaited: false,
                used_ms: now_ms,
                kept_until_ms: now_ms + EXPECTED_MS,
            };
            self.all.insert(id, entry);
            self.expected.push_back(id);
        }
    }

    /// Returns an entry that has arrived. Otherwise notes that a reader waits for it.
    ///
    /// # Errors
    /// The entry has not arrived yet, or loading it has failed.
    pub fn demand(&mut self, now_ms: i64, id: RemoteCacheKey) -> Result<&CacheEntry<S>, CacheMiss> {
        let entry = self.all.get_mut(&id).ok_or(CacheMiss::Loading)?;
        entry.used_ms = now_ms;
        entry.is_awaited =
            !matches!(entry.state, CacheEntryState::Index(_) | CacheEntryState::Chunk(_));
        match &entry.state {
            CacheEntryState::Index(_) | CacheEntryState::Chunk(_) => Ok(entry),
            CacheEntryState::Failed(fault) => Err(CacheMiss::Failed(fault.clone())),
            CacheEntryState::Queued(_) if !self.urgent.contains_key(&id.topic_partition) => {
                self.urgent.insert(id.topic_partition, id);
                self.demanded.push_back(id);
                Err(CacheMiss::Loading)
            }
            CacheEntryState::Queued(_) | CacheEntryState::Loading => Err(CacheMiss::Loading),
        }
    }

    /// Notes a use of an entry, and sets the time until which it is kept.
    pub fn keep(&mut self, now_ms: i64, id: RemoteCacheKey, until_ms: i64) {
        let Some(entry) =
            self.all.get_mut(&id).filter(|it| !matches!(it.state, CacheEntryState::Failed(_)))
        else {
            return;
        };
        entry.used_ms = now_ms;
        let before_ms = std::mem::replace(&mut entry.kept_until_ms, until_ms);
        let order = &mut self.list(id).order;
        if order.remove(&(before_ms, id)) {
            order.insert((until_ms, id));
        }
    }

    fn is_urgent(&self, id: RemoteCacheKey) -> bool {
        self.urgent.get(&id.topic_partition) == Some(&id)
    }

    fn end_urgency(&mut self, id: RemoteCacheKey) {
        if self.is_urgent(id) {
            self.urgent.remove(&id.topic_partition);
        }
    }

    fn remove(&mut self, id: RemoteCacheKey) {
        let Some(entry) = self.all.remove(&id) else { return };
        self.end_urgency(id);
        let list = self.list(id);
        list.order.remove(&(entry.kept_until_ms, id));
        list.bytes -= entry.weight;
    }

    /// Evicts the chunk that has been dispensable for the longest time, if there is one.
    pub fn evict_chunk(&mut self, now_ms: i64) -> bool {
        let oldest = self.chunks.order.first().filter(|(until_ms, _)| *until_ms <= now_ms);
        oldest.copied().map(|(_, id)| self.remove(id)).is_some()
    }

    /// The first download in the queues, with its size in bytes.
    fn first_queued(&mut self) -> Option<(RemoteCacheKey, usize)> {
        for queue in [&mut self.demanded, &mut self.expected] {
            while let Some(id) = queue.front() {
                match self.all.get(id).map(|entry| &entry.state) {
                    Some(CacheEntryState::Queued(download)) => {
                        return Some((*id, download.bytes()));
                    }
                    _ => queue.pop_front(),
                };
            }
        }
        None
    }

    pub fn reclaim_memory(&mut self, now_ms: i64) -> Option<usize> {
        let (_, bytes) = self.first_queued()?;
        let fits = |used: usize, more: usize, most| used == 0 || more == 0 || used + more <= most;
        if self.requests == REQUESTS_MAX
            || !fits(self.in_flight_bytes, bytes, self.limits.in_flight_bytes)
        {
            return None;
        }
        while !fits(self.chunks.bytes, (self.limits.weight)(bytes), self.limits.chunk_bytes) {
            self.evict_chunk(now_ms).then_some(())?;
        }
        Some(bytes)
    }

    pub fn begin_download(&mut self) -> Box<RemoteDownload> {
        let (id, bytes) = self.first_queued().expect("room was made for a download");
        self.end_urgency(id);
        let entry = self.all.get_mut(&id).expect("it is queued");
        let CacheEntryState::Queued(download) =
            std::mem::replace(&mut entry.state, CacheEntryState::Loading)
        else {
            unreachable!("it is queued")
        };
        entry.weight = (self.limits.weight)(bytes);
        self.chunks.bytes += entry.weight;
        self.requests += 1;
        self.in_flight_bytes += bytes;
        download
    }

    pub fn ended(
        &mut self,
        now_ms: i64,
        download: &RemoteDownload,
        result: Result<DownloadedContent<S>, DownloadFault>,
    ) -> bool {
        self.requests -= 1;
        self.in_flight_bytes -= download.bytes();
        let mut entry = self.all.remove(&download.id).expect("an entry stays during its download");
        let is_awaited = entry.is_awaited;
        self.chunks.bytes -= entry.weight;
        let kept_ms = match &result {
            Ok(_) => EXPECTED_MS,
            Err(DownloadFault::Unavailable(_)) => UNAVAILABLE_MS,
            Err(DownloadFault::Expired | DownloadFault::Damaged) => DAMAGED_MS,
        };
        entry.used_ms = now_ms;
        entry.kept_until_ms = now_ms + kept_ms;
        (entry.weight, entry.state) = match result {
            Ok(DownloadedContent::Chunk(batches)) => {
                (entry.weight, CacheEntryState::Chunk(batches))
            }
            Ok(DownloadedContent::Index(index)) => {
                let weight = size_of_val(&index.chunks[..]) + size_of_val(&index.aborted[..]);
                while self.indexes.bytes + weight > self.limits.index_bytes
                    && let Some(&(_, oldest)) = self.indexes.order.first()
                {
                    self.remove(oldest);
                }
                (weight, CacheEntryState::Index(Arc::new(index)))
            }
            Err(fault) => (0, CacheEntryState::Failed(fault)),
        };
        if !matches!(entry.state, CacheEntryState::Failed(_)) {
            let list = self.list(download.id);
            list.order.insert((entry.kept_until_ms, download.id));
            list.bytes += entry.weight;
        }
        self.all.insert(download.id, entry);
        is_awaited
    }

    pub fn expire(&mut self, now_ms: i64) -> Vec<TopicPartition> {
        let has_capacity = self.all.len() < ENTRIES_MAX / 2;
        let is_over = |(id, entry): &(&RemoteCacheKey, &CacheEntry<S>)| match entry.state {
            CacheEntryState::Loading => false,
            CacheEntryState::Failed(_) => entry.kept_until_ms <= now_ms,
            CacheEntryState::Queued(_) if !self.is_urgent(**id) => entry.kept_until_ms <= now_ms,
            CacheEntryState::Index(_) | CacheEntryState::Chunk(_)
                if entry.is_awaited && has_capacity =>
            {
                entry.used_ms + AWAITED_MS_MAX <= now_ms
            }
            _ => entry.used_ms + UNUSED_MS_MAX <= now_ms,
        };
        let over: Vec<_> = self.all.iter().filter(is_over).map(|it| *it.0).collect();
        let mut retries = Vec::new();
        for id in over {
            let entry = &self.all[&id];
            if entry.is_awaited
                && matches!(entry.state, CacheEntryState::Failed(_) | CacheEntryState::Queued(_))
            {
                retries.push(id.topic_partition);
            }
            self.remove(id);
        }
        let is_queued = |id: &RemoteCacheKey| {
            self.all.get(id).is_some_and(|it| matches!(it.state, CacheEntryState::Queued(_)))
        };
        self.demanded.retain(is_queued);
        self.expected.retain(is_queued);
        retries.dedup();
        retries
    }
}
