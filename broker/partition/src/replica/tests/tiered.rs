//! Tests of tiered replicas that share a bucket in memory. The rules are those of [`crate::tier`].

use std::collections::{BTreeSet, VecDeque};

use ringlog_ids::WallTime;
use ringlog_metadata::image::RECOVERING;
use ringlog_storage::remote_index::RemoteIndex;
use ringlog_storage::{RetentionConfig, TieringConfig};

use super::*;
use crate::tier::bucket::BucketRequest;
use crate::tier::layout::ObjectKeys;
use crate::tier::manifest::{self, Manifest};
use crate::tier::memory::MemoryBucket as Bucket;
use crate::tier::reader::{ManifestRead, ManifestReader};
use crate::tier::replica::{ManifestReconciliation, TierContext, TierProblem};
use crate::tier::restore;

fn keys() -> ObjectKeys {
    ObjectKeys::new(Uuid([1; 16]), 0)
}

impl Bucket {
    fn entries(&self) -> BTreeSet<String> {
        self.list(&keys().prefix())
    }

    fn manifest(&mut self) -> Manifest {
        let mut reader = ManifestReader::new(keys(), None);
        loop {
            match reader.answered(self.apply(reader.request())).unwrap() {
                ManifestRead::More => {}
                ManifestRead::Found(manifest, _) => return manifest,
                ManifestRead::Missing => panic!("there is no manifest"),
            }
        }
    }

    /// Checks that the manifest names exactly the objects, and that they hold all of its offsets.
    fn assert_sound(&mut self) {
        let manifest = self.manifest();
        let named = manifest.names().map(|name| format!("{name}/")).chain(["manifest".into()]);
        assert_eq!(self.entries(), named.collect());
        let mut offsets = Vec::new();
        for segment in manifest.segments() {
            let later = manifest.segments_from(segment.base_offset).map(|it| it.bytes);
            assert_eq!(manifest.bytes_from(segment.base_offset), later.sum::<u64>());
            let index = &self.objects[&keys().index(&segment.name)];
            let index = RemoteIndex::decode(segment.base_offset..segment.end_offset, index);
            for chunk in index.unwrap().chunks {
                let part = &self.objects[&keys().part(&segment.name, chunk.part)];
                let mut bytes = &part[chunk.position as usize..][..chunk.bytes as usize];
                assert!(chunk.matches(bytes));
                while let Ok((batch, rest)) = Batch::parse(bytes) {
                    offsets.push(batch.header().base_offset);
                    bytes = rest;
                }
            }
        }
        offsets.retain(|offset| *offset >= manifest.log_start);
        assert_eq!(offsets, Vec::from_iter(manifest.log_start..manifest.end_offset));
    }
}

/// A replica on broker 1. Each of its batches has one record and about 1 KiB.
struct Tiered {
    bench: Bench,
    metadata: PartitionImage,
    now_ms: i64,
}

fn config(batches_per_segment: u64, retention_bytes: Option<u64>) -> LogConfig {
    LogConfig {
        segment_bytes: batches_per_segment * 1100,
        allocate_bytes: 64 << 10,
        retention: RetentionConfig { bytes: retention_bytes, ..RetentionConfig::default() },
        tiering: Some(TieringConfig { local_bytes: Some(1), ..TieringConfig::default() }),
        ..LogConfig::default()
    }
}

impl Tiered {
    fn new(batches_per_segment: u64, metadata: PartitionImage) -> Tiered {
        let mut bench = Bench::open(SimDisk::new(1), Durability::Written, 0);
        bench.partition.reconfigure(TopicRules::default(), config(batches_per_segment, None));
        let mut replica = Tiered { bench, metadata: metadata.clone(), now_ms: 0 };
        replica.apply(metadata);
        replica
    }

    fn leader(batches_per_segment: u64) -> Tiered {
        Tiered::new(batches_per_segment, PartitionImage::single(1, 0))
    }

    fn apply(&mut self, metadata: PartitionImage) {
        self.bench.partition.apply_metadata(1, &metadata, &mut PartitionProgress::default());
        self.metadata = metadata;
    }

    fn append_with(&mut self, options: BatchOptions) {
        let mut builder = BatchBuilder::new(options);
        builder.push(1000, None, Some(&[7; 1000]), &[]);
        let bytes = builder.finish();
        let Bench { partition, memory, .. } = &mut self.bench;
        let batch = Batch::parse(&bytes).unwrap().0;
        partition
            .append_from(AppendOrigin::Client, WallTime::from_millis(1000), memory, &batch)
            .unwrap();
        self.bench.settle();
        self.bench.advance();
    }

    fn append(&mut self, count: usize) {
        for _ in 0..count {
            self.append_with(BatchOptions::default());
        }
    }

    fn begin_transaction(&mut self, producer_id: i64) {
        let options = BatchOptions { producer_id, transactional: true, ..Default::default() };
        self.append_with(BatchOptions { producer_epoch: 0, base_sequence: 0, ..options });
    }

    fn end_transaction(&mut self, producer_id: i64, committed: bool) {
        let marker = TxnMarker { producer_id, producer_epoch: 0, committed, coordinator_epoch: 0 };
        let Bench { partition, memory, .. } = &mut self.bench;
        partition
            .append_marker(
                WallTime::from_millis(1000),
                memory,
                &marker,
                1,
                &mut PartitionProgress::default(),
            )
            .unwrap();
        self.append(1);
    }

    /// Does for 30 seconds what a shard does.
    fn run(&mut self, bucket: &mut Bucket) {
        for _ in 0..30 {
            self.now_ms += 1000;
            let mut responses = VecDeque::from([None]);
            while let Some(response) = responses.pop_front() {
                let context = TierContext {
                    now_ms: self.now_ms,
                    wall_time: WallTime::from_millis(1000),
                    generation: 1,
                    metadata_offset: 0,
                    interval_ms: 1000,
                    page_segments: 2,
                    random: bucket.requests,
                };
                let Bench { partition, disk, .. } = &mut self.bench;
                let mut requests =
                    partition.run_tier(&context, response, &mut PartitionProgress::default());
                let tier = partition.tier.as_mut().unwrap();
                while let Some((ticket, mut upload)) = tier.take_upload() {
                    let piece = upload.step(disk, 2500);
                    let puts = tier.stepped(&context, ticket, upload, piece);
                    requests.extend(puts.into_iter().map(|put| (ticket, put)));
                }
                responses
                    .extend(requests.into_iter().map(|(it, ask)| Some((it, bucket.respond(ask)))));
            }
            self.settle();
        }
    }

    /// Ends a reconciliation, runs the disk operations, and replaces the log if the tier says so.
    fn settle(&mut self) {
        let Bench { partition, memory, .. } = &mut self.bench;
        if matches!(
            partition.tier.as_ref().unwrap().reconciliation(),
            ManifestReconciliation::Finishing(_)
        ) {
            partition.finish_reconciliation(WallTime::from_millis(1000), memory).unwrap();
        }
        self.bench.settle();
        if let Some(truncation) = self.bench.partition.requested_truncation() {
            let spare = Bench::open(SimDisk::new(2), Durability::Written, 0).partition;
            let old = std::mem::replace(&mut self.bench.partition, spare);
            let (log, _) = old.log.truncate(&mut self.bench.disk, truncation).unwrap();
            self.bench.disk.attach(log.dir());
            self.bench.partition = Partition::new(old.topic, 0, old.rules, log, 0);
        }
        self.apply(self.metadata.clone());
    }

    /// The log start offset, the local start offset and the end offset.
    fn offsets(&self) -> [i64; 3] {
        let log = &self.bench.partition.log;
        [log.log_start_offset(), log.local_start_offset(), log.end_offset()]
    }

    fn problem(&self) -> Option<TierProblem> {
        self.bench.partition.tier.as_ref()?.problem().map(|(problem, _)| problem.clone())
    }
}

fn unclean(leader_epoch: i32) -> PartitionImage {
    let single = PartitionImage::single(1, leader_epoch);
    PartitionImage { replicas: vec![1, 2], leader_recovery_state: RECOVERING, ..single }
}

#[test]
fn any_one_failed_request_leaves_neither_a_gap_nor_an_orphan() {
    let story = |failure| {
        let mut leader = Tiered::leader(4);
        let mut bucket = Bucket { failure, ..Bucket::default() };
        leader.append(22);
        leader.run(&mut bucket);
        assert_eq!(leader.offsets(), [0, 20, 22], "{failure:?}");
        assert_eq!(bucket.manifest().pages.len(), 2);
        // Each byte counts once, although the bucket's last segment was also local for a while.
        leader.bench.partition.reconfigure(TopicRules::default(), config(4, Some(9000)));
        leader.run(&mut bucket);
        assert_eq!((leader.offsets(), leader.problem()), ([12, 20, 22], None), "{failure:?}");
        bucket.assert_sound();
        bucket.requests
    };
    for number in 1..=story(None) {
        story(Some((number, false)));
        story(Some((number, true)));
    }
}

#[test]
fn nothing_leaves_the_disk_while_the_bucket_is_away() {
    let mut leader = Tiered::leader(4);
    let mut bucket = Bucket { is_down: true, ..Bucket::default() };
    leader.bench.partition.reconfigure(TopicRules::default(), config(4, Some(1)));
    leader.append(10);
    leader.run(&mut bucket);
    assert_eq!(
        leader
            .bench
            .partition
            .apply_retention(WallTime::from_millis(1000), &mut PartitionProgress::default()),
        None
    );
    assert_eq!(leader.offsets(), [0, 0, 10]);
    assert!(matches!(leader.problem(), Some(TierProblem::Bucket(_))));
}

#[test]
fn a_new_leader_continues_inside_its_segment_and_fences_the_old_one() {
    let mut old = Tiered::leader(4);
    let mut new = Tiered::leader(7);
    let mut bucket = Bucket::default();
    old.append(9);
    old.run(&mut bucket);
    new.append(15);
    new.apply(PartitionImage::single(1, 1));
    new.run(&mut bucket);
    let ends = Vec::from_iter(bucket.manifest().segments().map(|it| it.end_offset));
    assert_eq!(ends, [4, 8, 14]);
    old.append(4);
    old.run(&mut bucket);
    assert_eq!((old.offsets(), old.problem()), ([0, 8, 13], Some(TierProblem::Superseded(1))));
    new.apply(PartitionImage::single(1, 2));
    new.run(&mut bucket);
    bucket.assert_sound();
}

#[test]
fn a_local_segment_stays_until_the_bucket_has_all_of_its_records_at_once() {
    let mut old = Tiered::leader(4);
    let mut new = Tiered::leader(8);
    let mut bucket = Bucket::default();
    old.append(9);
    old.run(&mut bucket);
    new.append(9);
    new.apply(PartitionImage::single(1, 1));
    for segment in bucket.manifest().segments().rev() {
        let (key, part) = bucket.objects.remove_entry(&keys().part(&segment.name, 1)).unwrap();
        new.run(&mut bucket);
        assert_eq!(new.offsets(), [0, 0, 9]);
        assert_eq!(new.problem(), Some(TierProblem::Unreadable(key.clone())));
        bucket.objects.insert(key, part);
    }
    new.run(&mut bucket);
    assert_eq!((new.offsets(), new.problem()), ([0, 8, 9], None));
}

#[test]
fn an_unclean_leader_continues_after_the_bucket_and_ends_its_open_transactions() {
    let mut old = Tiered::leader(4);
    let mut bucket = Bucket::default();
    old.append(2);
    old.begin_transaction(5);
    old.begin_transaction(6);
    old.append(1);
    old.run(&mut bucket);
    assert_eq!(bucket.manifest().end_offset, 0, "nothing above the last stable offset goes up");
    old.end_transaction(5, true);
    old.end_transaction(6, false);
    old.run(&mut bucket);
    assert_eq!(bucket.manifest().end_offset, 4);

    let mut new = Tiered::leader(4);
    new.append(1);
    new.apply(unclean(1));
    bucket.is_down = true;
    new.run(&mut bucket);
    assert!(!new.bench.partition.is_leader(), "it would reuse the offsets of the bucket's records");
    bucket.is_down = false;
    new.run(&mut bucket);
    assert!(new.bench.partition.is_leader());
    assert_eq!((new.offsets(), new.bench.partition.last_stable_offset()), ([0, 4, 6], 6));
    let mut search = ringlog_storage::AbortedTxnSearch::new(4, 6);
    assert_eq!(new.bench.partition.log.find_aborted(&mut search), Ok(None));
    assert_eq!(Vec::from_iter(search.found().iter().map(|it| it.producer_id)), [6]);
}

#[test]
fn a_serving_leader_with_other_records_stops_tiering_and_keeps_them() {
    let mut old = Tiered::leader(4);
    let mut new = Tiered::leader(4);
    let mut bucket = Bucket::default();
    old.append(9);
    old.run(&mut bucket);
    new.append(1);
    new.apply(PartitionImage::single(1, 1));
    new.append(20);
    let before = bucket.objects.clone();
    new.run(&mut bucket);
    assert_eq!((new.offsets(), new.problem()), ([0, 0, 21], Some(TierProblem::Diverged(8))));
    // Its records were acknowledged, so it keeps them also when it has to compare first.
    new.apply(unclean(2));
    new.run(&mut bucket);
    assert_eq!((new.offsets(), new.bench.partition.is_leader()), ([0, 0, 21], true));
    assert_eq!(bucket.objects, before);
}

#[test]
fn a_topic_that_a_restore_has_left_out_never_gets_the_lost_records() {
    let mut lost = Tiered::leader(4);
    let mut bucket = Bucket::default();
    lost.append(9);
    lost.run(&mut bucket);
    let parked = manifest::encode(&restore::fence_manifest(bucket.manifest(), 1, false));
    bucket.apply(BucketRequest::put(keys().manifest(), parked)).unwrap();
    let mut new = Tiered::new(4, PartitionImage::single(1, 1));
    let before = bucket.objects.clone();
    new.run(&mut bucket);
    new.append(5);
    new.run(&mut bucket);
    let expected = TierProblem::NotRestored(keys().prefix());
    assert_eq!((new.offsets(), new.problem()), ([0, 0, 5], Some(expected)));
    assert_eq!(bucket.objects, before);
    bucket.objects.clear();
    new.run(&mut bucket);
    assert_eq!((new.offsets(), new.problem()), ([0, 4, 5], None));
}

#[test]
fn a_lost_manifest_is_not_taken_for_an_empty_one() {
    let mut leader = Tiered::leader(4);
    let mut bucket = Bucket::default();
    leader.append(9);
    leader.run(&mut bucket);
    bucket.objects.remove(&keys().manifest());
    let before = bucket.objects.clone();
    leader.append(4);
    let mut empty = Tiered::new(4, PartitionImage::single(1, 1));
    for replica in [&mut empty, &mut leader] {
        replica.run(&mut bucket);
        assert_eq!(replica.problem(), Some(TierProblem::NoManifest));
    }
    assert_eq!(leader.offsets(), [0, 8, 13]);
    assert!(before.keys().all(|key| bucket.objects.contains_key(key)));
}

#[test]
fn a_new_follower_skips_ahead_once_its_leader_has_claimed() {
    let mut leader = Tiered::leader(4);
    let mut bucket = Bucket::default();
    leader.append(9);
    leader.run(&mut bucket);
    let metadata = PartitionImage { replicas: vec![2, 1], ..PartitionImage::single(2, 1) };
    let mut follower = Tiered::new(4, metadata);
    follower.run(&mut bucket);
    assert_eq!(follower.offsets(), [0, 0, 0]);
    leader.apply(PartitionImage::single(1, 1));
    leader.run(&mut bucket);
    follower.run(&mut bucket);
    assert_eq!(follower.offsets(), [0, 8, 8]);
    assert_eq!(follower.bench.partition.position().last_epoch, 0);
}

#[test]
fn deleted_records_beyond_the_bucket_do_not_stall_the_uploads() {
    let mut leader = Tiered::leader(4);
    let mut bucket = Bucket::default();
    leader.append(11);
    leader.run(&mut bucket);
    leader.bench.partition.delete_records(10, &mut PartitionProgress::default()).unwrap();
    leader.append(6);
    leader.run(&mut bucket);
    assert_eq!(leader.offsets(), [10, 16, 17]);
    bucket.assert_sound();
}
