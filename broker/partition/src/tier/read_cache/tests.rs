use std::collections::BTreeMap;
use std::ops::Range;

use ringlog_metadata::TopicPartition;
use ringlog_storage::remote_index::{RemoteChunk, RemoteIndex};
use ringlog_storage::transaction::AbortedTxn;
use ringlog_wire::Uuid;
use ringlog_wire::batch::{Batch, BatchBuilder, BatchOptions, Codecs};

use super::*;
use crate::tier::bucket::{
    BucketError, BucketRequest, BucketResponse, BucketResult, ObjectVersion,
};
use crate::tier::layout::ObjectKeys;
use crate::tier::manifest::{self, Manifest, RemoteSegment};

/// The memory that each chunk takes, whatever its size. A chunk of 4 batches has nearly as much.
const WEIGHT: usize = 1024;

fn batch(offset: i64, timestamp: i64) -> Vec<u8> {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.push(timestamp, None, Some(&[7; 180]), &[]);
    let mut bytes = builder.finish();
    bytes[..8].copy_from_slice(&offset.to_be_bytes());
    bytes
}

/// A cache, and a bucket that answers when it is told to. All partitions have the same objects.
struct World {
    cache: RemoteReadCache<Vec<u8>>,
    keys: ObjectKeys,
    manifest: Manifest,
    objects: BTreeMap<String, Vec<u8>>,
    local_start: i64,
    now_ms: i64,
    is_down: bool,
    /// The offsets at which the downloaded chunks begin.
    downloaded: Vec<i64>,
}

impl World {
    /// An empty bucket, and a cache that holds this many chunks.
    fn new(chunks: usize) -> World {
        let weight = |bytes| if bytes == 0 { 0 } else { WEIGHT };
        let chunk_bytes = chunks * WEIGHT;
        let limits =
            CacheLimits { chunk_bytes, index_bytes: 1 << 20, in_flight_bytes: 1 << 20, weight };
        World {
            cache: RemoteReadCache::new(limits),
            keys: ObjectKeys::new(Uuid::ZERO, 0),
            manifest: Manifest::default(),
            objects: BTreeMap::new(),
            local_start: 0,
            now_ms: 0,
            is_down: false,
            downloaded: Vec::new(),
        }
    }

    /// Segments of 40 offsets. The record at each offset has 10 times that as its timestamp.
    fn dense(chunks: usize, segments: i64) -> World {
        let mut world = World::new(chunks);
        for base in (0..segments).map(|number| number * 40) {
            let records: Vec<_> = (base..base + 40).map(|offset| (offset, offset * 10)).collect();
            world.upload(base + 40, &records, Vec::new());
        }
        world
    }

    /// Adds a segment with these offsets and timestamps, in chunks of 4 batches.
    fn upload(&mut self, end_offset: i64, records: &[(i64, i64)], aborted: Vec<AbortedTxn>) {
        let base_offset = self.local_start;
        let name = format!("s{}", self.local_start);
        let mut part = Vec::new();
        let mut chunks = Vec::new();
        let mut next = base_offset;
        for records in records.chunks(4) {
            let bytes: Vec<u8> = records.iter().flat_map(|it| batch(it.0, it.1)).collect();
            chunks.push(RemoteChunk {
                base_offset: std::mem::replace(&mut next, records[records.len() - 1].0 + 1),
                max_timestamp: records.iter().map(|it| it.1).max().unwrap(),
                part: 0,
                position: part.len() as u32,
                bytes: bytes.len() as u32,
                crc: RemoteChunk::crc_of(&bytes),
            });
            part.extend(bytes);
        }
        let index = RemoteIndex { offsets: base_offset..end_offset, chunks, aborted };
        self.objects.insert(self.keys.index(&name), index.encode());
        let bytes = part.len() as u64;
        let max_timestamp = records.iter().map(|it| it.1).max();
        self.objects.insert(self.keys.part(&name, 0), part);
        self.manifest.recent.push(RemoteSegment {
            name,
            base_offset,
            end_offset,
            bytes,
            max_timestamp: max_timestamp.unwrap_or(-1),
            age_timestamp: 0,
            has_producers: false,
        });
        self.manifest.end_offset = end_offset;
        self.local_start = end_offset;
        self.objects.insert(self.keys.manifest(), manifest::encode(&self.manifest));
    }

    fn respond(&self, request: BucketRequest) -> BucketResult {
        let BucketRequest::Get { key, range } = request else { panic!("a reader only gets") };
        if self.is_down {
            return Err(BucketError::Failed("down".into()));
        }
        let bytes = self.objects.get(&key).ok_or(BucketError::NotFound)?;
        let range = range.map_or(0..bytes.len(), |it| it.start as usize..it.end as usize);
        Ok(BucketResponse::Object(bytes[range].to_vec(), ObjectVersion::default()))
    }

    /// Begins all downloads that may begin, and then ends them. Returns how many there were.
    fn round_trip(&mut self) -> usize {
        let begin = || self.cache.reclaim_memory(self.now_ms).map(|_| self.cache.begin_download());
        let downloads: Vec<_> = std::iter::from_fn(begin).collect();
        let count = downloads.len();
        for mut download in downloads {
            // Headers and batches span these pieces.
            let keep = |bytes: &[u8]| bytes.chunks(50).map(<[u8]>::to_vec).collect();
            let result = match self.respond(download.request()) {
                Err(BucketError::NotFound) => {
                    Err(download.explain(self.respond(download.manifest_request())))
                }
                response => download.verify(response, keep),
            };
            self.downloaded.extend(download.id.chunk);
            self.cache.ended(self.now_ms, &download, result);
        }
        count
    }

    fn ask<T>(
        &mut self,
        index: i32,
        ask: impl Fn(&mut RemoteReadCache<Vec<u8>>, &ReadingReplica<'_>) -> T,
    ) -> T {
        let World { keys, manifest, local_start, now_ms, cache, .. } = self;
        let topic_partition = TopicPartition { topic: Uuid::ZERO, index };
        let local_start = *local_start;
        ask(
            cache,
            &ReadingReplica { topic_partition, keys, manifest, local_start, now_ms: *now_ms },
        )
    }

    /// Repeats a question about partition 0 until no download is missing.
    fn wait<T>(
        &mut self,
        ask: impl Fn(&mut RemoteReadCache<Vec<u8>>, &ReadingReplica<'_>) -> Result<T, CacheMiss>,
    ) -> Result<T, CacheMiss> {
        loop {
            match self.ask(0, &ask) {
                Err(CacheMiss::Loading) => {
                    assert!(self.round_trip() > 0, "the reader waits in vain")
                }
                result => return result,
            }
        }
    }

    /// One attempt to read a chunk's worth of batches. Returns their offsets.
    fn try_read(&mut self, index: i32, from: i64) -> Result<Vec<i64>, CacheMiss> {
        self.ask(index, |cache, it| cache.read(it, from..i64::MAX, WEIGHT, true)).map(offsets)
    }

    fn read(&mut self, range: Range<i64>, bytes_max: usize) -> Result<Vec<i64>, CacheMiss> {
        self.wait(|cache, it| cache.read(it, range.clone(), bytes_max, true)).map(offsets)
    }

    fn pass(&mut self, ms: i64) -> Vec<TopicPartition> {
        self.now_ms += ms;
        self.cache.expire(self.now_ms)
    }
}

fn offsets(records: RemoteRecords<Vec<u8>>) -> Vec<i64> {
    let bytes: Vec<u8> =
        records.parts.iter().flat_map(|(piece, part)| &piece[part.clone()]).copied().collect();
    assert_eq!(bytes.len(), records.bytes);
    let mut rest = &bytes[..];
    let mut offsets = Vec::new();
    while !rest.is_empty() {
        let (batch, after) = Batch::parse(rest).unwrap();
        batch.verify_crc().unwrap();
        offsets.push(batch.header().base_offset);
        rest = after;
    }
    offsets
}

#[test]
fn a_read_returns_whole_batches_within_its_limits() {
    let mut world = World::dense(8, 2);
    let size = batch(0, 0).len();
    assert_eq!(world.read(37..99, usize::MAX), Ok(vec![37, 38, 39]), "only the first chunk waits");
    assert_eq!(world.read(40..41, usize::MAX), Ok(vec![40]));
    assert_eq!(world.read(38..43, usize::MAX), Ok(vec![38, 39, 40, 41, 42]));
    assert_eq!(world.read(38..99, 3 * size + 1), Ok(vec![38, 39, 40]));
    assert_eq!(world.read(38..99, 1), Ok(vec![38]), "at least one batch");
    let later = world.wait(|cache, it| cache.read(it, 38..99, size - 1, false)).unwrap();
    assert_eq!((later.bytes, later.next_offset), (0, 38));
}

#[test]
fn readers_share_a_download_and_a_sample_reads_nothing_ahead() {
    let mut world = World::dense(8, 1);
    for _ in 0..2 {
        assert_eq!(
            [4, 7].map(|from| world.try_read(0, from)),
            [const { Err(CacheMiss::Loading) }; 2]
        );
        assert_eq!(world.round_trip(), 1);
    }
    assert_eq!(world.try_read(0, 4), Ok(vec![4, 5, 6, 7]));
    assert_eq!((world.round_trip(), &world.downloaded[..]), (0, &[4][..]));
}

/// Lets a reader of each partition read up to offset `end`. Returns how many round trips each took.
fn race(world: &mut World, readers: usize, end: i64) -> Vec<usize> {
    let mut next = vec![0; readers];
    let mut trips = vec![0; readers];
    while next.iter().any(|next| *next < end) {
        for (index, next) in next.iter_mut().enumerate().filter(|(_, next)| **next < end) {
            while *next < end
                && let Ok(offsets) = world.try_read(index as i32, *next)
            {
                assert_eq!(offsets, Vec::from_iter(*next..*next + 4));
                *next += 4;
            }
            trips[index] += 1;
        }
        assert!(world.round_trip() > 0 || next.iter().all(|next| *next == end));
        let (used, limit) = world.cache.memory();
        assert!(used <= limit);
    }
    trips
}

#[test]
fn a_sequential_reader_gets_many_chunks_in_each_round_trip_and_none_twice() {
    let mut world = World::dense(40, 30);
    let trips = race(&mut world, 1, 1200);
    assert!(trips[0] < 40, "300 chunks took {trips:?} round trips");
    world.downloaded.sort_unstable();
    assert_eq!(world.downloaded, Vec::from_iter((0..1200).step_by(4)));
}

#[test]
fn readers_share_the_memory_fairly_even_if_they_outnumber_its_chunks() {
    for (chunks, readers, trips_max) in [(40, 4, 40), (3, 10, 400)] {
        let mut world = World::dense(chunks, 10);
        let trips = race(&mut world, readers, 400);
        let least = *trips.iter().min().unwrap();
        let most = *trips.iter().max().unwrap();
        assert!(most - least <= (most / 5).max(5) && most < trips_max, "{trips:?}");
        assert_eq!(world.downloaded.len(), readers * 100, "no chunk is evicted before its use");
    }
}

#[test]
fn a_missed_chunk_stays_for_its_reader_even_if_it_exceeds_the_limit() {
    let mut world = World::dense(0, 1);
    for _ in 0..2 {
        assert_eq!(world.try_read(0, 0), Err(CacheMiss::Loading));
        world.round_trip();
    }
    world.pass(1999);
    assert_eq!((world.try_read(0, 20), world.round_trip()), (Err(CacheMiss::Loading), 0));
    world.pass(1);
    assert_eq!(world.read(20..21, 1), Ok(vec![20]));
    world.pass(30_000);
    assert_eq!((world.cache.memory().0, world.cache.has_queue()), (0, false));
}

#[test]
fn a_reader_that_asks_for_many_chunks_and_goes_away_delays_no_other_partition() {
    let mut world = World::dense(2, 10);
    for _ in 0..30 {
        for from in (0..400).step_by(4) {
            let _ = world.try_read(1, from);
        }
        world.round_trip();
    }
    let began_ms = world.now_ms;
    while world.try_read(0, 0).is_err() {
        if world.round_trip() == 0 {
            world.pass(500);
        }
    }
    assert!(world.now_ms - began_ms <= 4000, "it took {} ms", world.now_ms - began_ms);
}

#[test]
fn gaps_and_segments_without_chunks_are_passed() {
    let mut world = World::new(8);
    world.upload(10, &[(3, 0), (5, 0)], Vec::new());
    world.upload(20, &[], Vec::new());
    world.upload(30, &[(25, 0)], Vec::new());
    world.upload(40, &[], Vec::new());
    assert_eq!(world.read(0..99, usize::MAX), Ok(vec![3, 5]));
    assert_eq!(world.read(6..99, usize::MAX), Ok(vec![25]));
    let rest = world.wait(|cache, it| cache.read(it, 26..99, usize::MAX, true)).unwrap();
    assert_eq!((rest.bytes, rest.next_offset), (0, 40));
    world.local_start = 50;
    assert_eq!(world.read(26..99, 1), Err(CacheMiss::Outdated), "a short manifest is no gap");
}

#[test]
fn a_read_lists_each_overlapping_aborted_transaction_once() {
    let txn = |producer_id, first_offset, last_offset| AbortedTxn {
        producer_id,
        first_offset,
        last_offset,
        last_stable_offset: 0,
    };
    let mut world = World::new(8);
    let all = [txn(1, 0, 1), txn(2, 2, 5), txn(3, 7, 90)];
    world.upload(8, &Vec::from_iter((0..8).map(|offset| (offset, 0))), all.to_vec());
    let mut aborted = |range: Range<i64>| {
        world.wait(|cache, it| cache.read(it, range.clone(), usize::MAX, true)).unwrap().aborted
    };
    assert_eq!(aborted(6..8), all[2..]);
    assert_eq!(aborted(2..7), all[1..2]);
    assert_eq!(aborted(0..8), all);
}

#[test]
fn a_failed_download_is_repeated_after_a_pause() {
    let mut world = World::dense(8, 1);
    world.is_down = true;
    assert!(matches!(world.read(0..1, 1), Err(CacheMiss::Failed(DownloadFault::Unavailable(_)))));
    assert_eq!((world.pass(1).len(), world.round_trip()), (0, 0));
    world.is_down = false;
    assert_eq!(world.pass(1000).len(), 1, "the reader is woken");
    assert_eq!((world.read(0..1, 1), world.cache.damaged().count()), (Ok(vec![0]), 0));
}

#[test]
fn only_the_latest_manifest_tells_damage_from_expiry() {
    let mut world = World::dense(8, 3);
    let damaged = Err(CacheMiss::Failed(DownloadFault::Damaged));
    let [first, second, third] = ["s0", "s40", "s80"].map(|name| world.keys.part(name, 0));
    let mut latest = world.manifest.clone();
    latest.advance_log_start(40);
    world.objects.insert(world.keys.manifest(), manifest::encode(&latest));
    world.objects.remove(&first);
    let bytes = world.objects.remove(&second).unwrap();
    // The batch's own CRC does not cover its offset.
    world.objects.get_mut(&third).unwrap()[7] ^= 1;
    assert_eq!(world.read(0..99, 1), Err(CacheMiss::Failed(DownloadFault::Expired)));
    assert_eq!((world.read(40..99, 1), world.read(80..99, 1)), (damaged.clone(), damaged));
    assert_eq!(world.read(84..99, 1), Ok(vec![84]), "the other chunks of the object are intact");
    assert_eq!(world.cache.damaged().count(), 2);

    world.objects.insert(second, bytes);
    world.pass(2000);
    assert_eq!(world.read(40..99, 1), Ok(vec![40]));
    assert_eq!(Vec::from_iter(world.cache.damaged()), [&third]);
    world.cache.forget_damage_below(|_| 84);
    assert_eq!(world.cache.damaged().count(), 0);
}

#[test]
fn a_search_by_time_ignores_the_records_before_its_start() {
    let mut world = World::new(8);
    let timestamps = [10, 900, 20, 500, 30, 400, 40, 50];
    world.upload(8, &Vec::from_iter((0..).zip(timestamps)), Vec::new());
    world.upload(10, &[(8, 60), (9, 300)], Vec::new());
    let mut find = |target, from| {
        let batch = world.wait(|cache, it| cache.batch_for_timestamp(it, target, from)).unwrap();
        batch.map(|it| it.search(&mut Codecs::new()).unwrap().unwrap().offset)
    };
    assert_eq!([find(0, 0), find(0, 3), find(35, 0), find(35, 4)], [0, 3, 1, 5].map(Some));
    assert_eq!([find(55, 6), find(501, 2)], [Some(8), None]);
    let mut max = |from, known| world.wait(|cache, it| cache.max_timestamp(it, from, known));
    let found = [max(0, -1), max(2, -1), max(4, -1), max(6, -1), max(6, 301)];
    assert_eq!(found, [900, 500, 400, 300, 301].map(Ok));
}
