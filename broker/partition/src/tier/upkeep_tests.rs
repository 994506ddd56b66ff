//! Tests of the ownership of a bucket, and of the janitor.

use std::sync::Arc;

use ringlog_metadata::image::RESOURCE_TOPIC;
use ringlog_metadata::{BrokerImage, MetadataDelta, MetadataImage, PartitionImage, TopicImage};
use ringlog_wire::Uuid;

use super::bucket::{BucketRequest, PutCondition};
use super::janitor::{BucketJanitor, JanitorProblem};
use super::layout::{ObjectKeys, new_name};
use super::manifest::{self, Manifest};
use super::memory::MemoryBucket;
use super::owner::{BrokerView, BucketOwner, BucketOwnership, OWNER_KEY, OwnerProblem};

const INTERVAL_MS: i64 = 1000;
const TOPIC: Uuid = Uuid([7; 16]);
const TIERED: &[&str] = &["remote.storage.enable", "remote.log.delete.on.disable"];
const GIVEN_UP: &[&str] = &["remote.log.delete.on.disable"];

/// The metadata at offset 100 of a cluster without topics. Brokers 1 and 2 have directories whose
/// ids follow `disks`.
fn cluster(id: &str, disks: u8) -> MetadataImage {
    let mut image = MetadataImage::new(id);
    image.applied.offset = 100;
    for id in [1, 2] {
        let broker = BrokerImage {
            id,
            epoch: 0,
            incarnation: Uuid::ZERO,
            endpoints: Vec::new(),
            features: Vec::new(),
            rack: None,
            fenced: false,
            in_controlled_shutdown: false,
            directories: vec![Uuid([disks + id as u8; 16])],
            cordoned_directories: None,
            is_migrating_zk_broker: false,
        };
        image.brokers.insert(id, broker);
    }
    image
}

/// Adds [`TOPIC`] with one partition in leader epoch 5. The named settings are true.
fn with_topic(mut image: MetadataImage, settings: &[&str]) -> MetadataImage {
    let mut topic = TopicImage { name: "t".into(), id: TOPIC, partitions: Default::default() };
    topic.partitions.insert(0, PartitionImage::single(1, 5));
    image.topics.insert(TOPIC, Arc::new(topic));
    for name in settings {
        image.set_config(RESOURCE_TOPIC, "t", name, Some("true"));
    }
    image
}

fn view(image: &MetadataImage, seconds: i64) -> BrokerView<'_> {
    BrokerView { now_ms: seconds * 1000, interval_ms: INTERVAL_MS, node_id: 1, image }
}

fn check(ownership: &mut BucketOwnership, view: &BrokerView<'_>, bucket: &mut MemoryBucket) {
    while let Some(request) = ownership.poll(view) {
        ownership.answered(view, bucket.respond(request));
    }
}

fn start(image: &MetadataImage, bucket: &mut MemoryBucket) -> BucketOwnership {
    let mut ownership = BucketOwnership::new(1, 0);
    check(&mut ownership, &view(image, 0), bucket);
    ownership
}

#[track_caller]
fn refusal(image: &MetadataImage, bucket: &mut MemoryBucket) -> OwnerProblem {
    let mut ownership = BucketOwnership::new(1, 0);
    while let Some(request) = ownership.poll(&view(image, 0)) {
        assert!(
            matches!(request, BucketRequest::Get { .. } | BucketRequest::List { .. }),
            "{request:?}"
        );
        ownership.answered(&view(image, 0), bucket.respond(request));
    }
    assert_eq!(ownership.generation(), None);
    ownership.problem().unwrap().clone()
}

#[test]
fn an_empty_bucket_is_taken_whichever_request_fails() {
    let image = cluster("a", 10);
    for failure in (1..15).flat_map(|number| [(number, false), (number, true)]) {
        let mut bucket = MemoryBucket { failure: Some(failure), ..Default::default() };
        let mut ownership = start(&image, &mut bucket);
        assert_eq!(ownership.problem(), None, "{failure:?}");
        for at in 1..3 {
            check(&mut ownership, &view(&image, at), &mut bucket);
        }
        assert_eq!((ownership.generation(), ownership.problem()), (Some(1), None), "{failure:?}");
        assert_eq!(Vec::from_iter(bucket.list("")), ["cluster", "members"], "{failure:?}");
    }
}

#[test]
fn an_outage_is_reported_and_keeps_the_generation() {
    let image = cluster("a", 10);
    let mut bucket = MemoryBucket::default();
    let mut ownership = start(&image, &mut bucket);
    bucket.is_down = true;
    for at in 1..4 {
        check(&mut ownership, &view(&image, at), &mut bucket);
    }
    assert!(matches!(ownership.problem(), Some(OwnerProblem::Bucket(_))));
    bucket = MemoryBucket::default();
    check(&mut ownership, &view(&image, 4), &mut bucket);
    assert_eq!(ownership.problem(), Some(&OwnerProblem::Vanished));
    assert_eq!((ownership.generation(), bucket.objects.len()), (Some(1), 0));
}

#[test]
fn a_store_that_ignores_one_kind_of_condition_is_not_used() {
    for header in ["If-None-Match", "If-Match"] {
        let image = cluster("a", 10);
        let mut bucket = MemoryBucket::default();
        let mut ownership = BucketOwnership::new(1, 0);
        while let Some(mut request) = ownership.poll(&view(&image, 0)) {
            if let BucketRequest::Put { condition, .. } = &mut request
                && (*condition == PutCondition::Absent) == (header == "If-None-Match")
            {
                *condition = PutCondition::Always;
            }
            ownership.answered(&view(&image, 0), bucket.respond(request));
        }
        assert_eq!(ownership.problem(), Some(&OwnerProblem::IgnoresCondition(header)));
        assert_eq!(ownership.generation(), None);
        assert_eq!(Vec::from_iter(bucket.list("")), ["probe/"]);
    }
}

#[test]
fn the_bucket_of_another_cluster_is_only_read() {
    let mut bucket = sample(|_| {});
    let first = with_topic(cluster("a", 10), TIERED);
    assert_eq!(refusal(&cluster("b", 20), &mut bucket), OwnerProblem::Unowned(TOPIC));
    assert_eq!(start(&first, &mut bucket).generation(), Some(1));
    assert!(matches!(refusal(&cluster("b", 20), &mut bucket), OwnerProblem::Foreign(_)));
    assert_eq!(refusal(&cluster("a", 20), &mut bucket), OwnerProblem::Refounded);
    // A cluster keeps its bucket if it replaces its disks and its topics one after the other.
    for image in [with_topic(cluster("a", 20), TIERED), cluster("a", 20)] {
        assert_eq!(start(&image, &mut bucket).generation(), Some(1));
    }
    bucket.objects.get_mut(OWNER_KEY).unwrap().pop();
    assert_eq!(refusal(&first, &mut bucket), OwnerProblem::Unreadable(OWNER_KEY));
}

#[test]
fn a_broker_whose_metadata_lags_keeps_the_bucket() {
    let stale = cluster("a", 10);
    let mut bucket = MemoryBucket::default();
    let mut ownership = start(&stale, &mut bucket);
    for (offset, mut image) in
        [(1, with_topic(cluster("a", 10), TIERED)), (2, with_topic(cluster("a", 20), TIERED))]
    {
        image.applied.offset = stale.applied.offset + offset;
        assert_eq!(start(&image, &mut bucket).generation(), Some(1));
    }
    let objects = bucket.objects.clone();
    check(&mut ownership, &view(&stale, 2), &mut bucket);
    assert_eq!((ownership.generation(), ownership.problem()), (Some(1), None));
    assert_eq!(bucket.objects, objects);
    assert_eq!(refusal(&stale, &mut bucket), OwnerProblem::Refounded, "a new broker has to wait");
}

#[test]
fn a_restore_stops_the_old_cluster_for_good() {
    let old = cluster("a", 10);
    let mut bucket = MemoryBucket::default();
    let mut ownership = start(&old, &mut bucket);
    let owner = BucketOwner { cluster_id: "b".into(), generation: 2 };
    bucket.objects.insert(OWNER_KEY.into(), manifest::encode(&owner));
    assert_eq!(start(&cluster("b", 20), &mut bucket).generation(), Some(2));
    check(&mut ownership, &view(&old, 2), &mut bucket);
    assert_eq!(ownership.problem(), Some(&OwnerProblem::Foreign(owner)));
    assert_eq!((ownership.generation(), ownership.poll(&view(&old, 9999))), (None, None));
}

fn keys() -> ObjectKeys {
    ObjectKeys::new(TOPIC, 0)
}

/// A bucket with a manifest from metadata offset 100, and the objects of two segments.
fn sample(change: impl FnOnce(&mut Manifest)) -> MemoryBucket {
    let mut manifest = Manifest {
        generation: 1,
        leader_epoch: 3,
        counter: 8,
        metadata_offset: 100,
        end_offset: 30,
        epochs: vec![(3, 10)],
        ..Manifest::starting_at(10)
    };
    change(&mut manifest);
    let mut bucket = MemoryBucket::default();
    bucket.objects.insert(keys().manifest(), manifest::encode(&manifest));
    for name in [new_name(10, 3, 1), new_name(20, 3, 2)] {
        bucket.objects.extend([(keys().part(&name, 0), vec![1]), (keys().index(&name), vec![2])]);
    }
    bucket
}

fn manifest_in(bucket: &MemoryBucket) -> Manifest {
    manifest::decode(&bucket.objects[&keys().manifest()]).unwrap()
}

/// Runs what is due, and returns the number of requests.
fn sweep(janitor: &mut BucketJanitor, view: &BrokerView<'_>, bucket: &mut MemoryBucket) -> u64 {
    let before = bucket.requests;
    let mut in_flight = Vec::new();
    loop {
        in_flight.extend(std::iter::from_fn(|| janitor.poll(view)));
        let are_deletions =
            in_flight.iter().all(|it| matches!(it, BucketRequest::DeleteAll { .. }));
        assert!(in_flight.len() == 1 || are_deletions, "{in_flight:?} may overtake each other");
        let Some(request) = in_flight.pop() else { return bucket.requests - before };
        janitor.answered(view.image, 1, bucket.respond(request));
    }
}

fn swept(image: &MetadataImage, mut bucket: MemoryBucket) -> MemoryBucket {
    let mut janitor = BucketJanitor::new(0);
    (0..2).for_each(|at| _ = sweep(&mut janitor, &view(image, at), &mut bucket));
    assert_eq!(janitor.problem(), None);
    bucket
}

#[test]
fn obsolete_objects_go_whichever_request_fails() {
    let deleted = cluster("a", 10);
    let given_up = with_topic(cluster("a", 10), GIVEN_UP);
    for failure in (1..9).flat_map(|number| [(number, false), (number, true)]) {
        let bucket = MemoryBucket { failure: Some(failure), ..sample(|_| {}) };
        assert_eq!(swept(&deleted, bucket.clone()).objects.len(), 0, "{failure:?}");
        let bucket = swept(&given_up, bucket);
        assert_eq!(bucket.objects.len(), 1, "{failure:?}");
        let found = manifest_in(&bucket);
        let expected = Manifest {
            generation: 1,
            leader_epoch: 3,
            counter: found.counter.max(9),
            metadata_offset: 100,
            was_given_up: true,
            ..Manifest::starting_at(10)
        };
        assert_eq!(found, expected);
        assert_eq!(
            swept(&given_up, bucket.clone()).objects,
            bucket.objects,
            "nothing is left to do"
        );
    }
}

#[test]
fn what_may_be_needed_or_is_not_understood_stays() {
    let deleted = cluster("a", 10);
    let given_up = with_topic(cluster("a", 10), GIVEN_UP);
    for (case, image, bucket) in [
        ("tiered", &with_topic(cluster("a", 10), TIERED), sample(|_| {})),
        ("not given up", &with_topic(cluster("a", 10), &[]), sample(|_| {})),
        ("created later", &deleted, sample(|it| it.metadata_offset = 101)),
        ("switched on later", &given_up, sample(|it| it.metadata_offset = 101)),
        ("restored", &deleted, sample(|it| it.generation = 2)),
    ] {
        assert_eq!(swept(image, bucket.clone()).objects, bucket.objects, "{case}");
    }
    let mut bucket = sample(|_| {});
    let folder = new_name(0, 0, 0);
    let strange = [
        format!("{TOPIC}/0/notes"),
        format!("{TOPIC}/0/old/0.log"),
        format!("{TOPIC}/00/{folder}/0.log"),
        format!("metadata/0/{folder}/0.log"),
    ];
    bucket.objects.extend(strange.iter().map(|key| (key.clone(), Vec::new())));
    assert_eq!(Vec::from_iter(swept(&deleted, bucket).objects.into_keys()), strange);
}

#[test]
fn giving_up_needs_no_readable_manifest() {
    let deleted = cluster("a", 10);
    let given_up = with_topic(cluster("a", 10), GIVEN_UP);
    let mut missing = sample(|_| {});
    let mut damaged = sample(|_| {});
    missing.objects.remove(&keys().manifest());
    damaged.objects.get_mut(&keys().manifest()).unwrap().pop();
    for bucket in [&missing, &damaged] {
        let bucket = swept(&given_up, bucket.clone());
        let manifest = manifest_in(&bucket);
        assert!(manifest.was_given_up && manifest.is_consistent() && bucket.objects.len() == 1);
    }
    assert_eq!(swept(&deleted, missing).objects.len(), 0);
    let mut janitor = BucketJanitor::new(0);
    (0..2).for_each(|at| _ = sweep(&mut janitor, &view(&deleted, at), &mut damaged));
    assert_eq!(janitor.problem(), Some(&JanitorProblem::Unreadable(keys().prefix())));
    assert_eq!(damaged.objects.len(), 5);
}

#[test]
fn a_leader_that_claims_during_a_stale_round_loses_nothing() {
    let image = with_topic(cluster("a", 10), GIVEN_UP);
    for claim_before in 0..7 {
        let mut bucket = sample(|_| {});
        let mut janitor = BucketJanitor::new(0);
        let mut needed = Vec::new();
        while let Some(request) = janitor.poll(&view(&image, 0)) {
            if bucket.requests == claim_before {
                let claimed = Manifest { metadata_offset: 110, ..manifest_in(&bucket) };
                bucket.objects.insert(keys().manifest(), manifest::encode(&claimed));
                let upload = keys().part(&new_name(30, 3, 3), 0);
                bucket.objects.insert(upload.clone(), Vec::new());
                let is_needed = |key: &&String| !claimed.was_given_up || **key == upload;
                needed = bucket.objects.keys().filter(is_needed).cloned().collect();
            }
            janitor.answered(&image, 1, bucket.respond(request));
        }
        assert_eq!(manifest_in(&bucket).metadata_offset, 110);
        assert!(needed.iter().all(|key| bucket.objects.contains_key(key)), "{claim_before}");
    }
}

#[test]
fn rounds_follow_the_start_and_each_deletion_and_are_staggered() {
    let before = with_topic(cluster("a", 10), TIERED);
    let mut after = cluster("a", 10);
    let mut janitor = BucketJanitor::new(0);
    let mut bucket = MemoryBucket::default();
    let mut rounds = |janitor: &mut BucketJanitor,
                      image: &MetadataImage,
                      node_id,
                      seconds: std::ops::Range<i64>| {
        let runs =
            |at: &i64| sweep(janitor, &BrokerView { node_id, ..view(image, *at) }, &mut bucket) > 0;
        Vec::from_iter(seconds.filter(runs))
    };
    assert_eq!(rounds(&mut janitor, &before, 1, 0..3000), [0, 20, 2900]);
    janitor.follow(3_000_000, &MetadataDelta::between(before.into(), after.clone().into()));
    assert_eq!(rounds(&mut janitor, &after, 2, 3000..4000), [3001, 3022]);
    after.brokers.get_mut(&1).unwrap().fenced = true;
    assert_eq!(rounds(&mut BucketJanitor::new(0), &after, 1, 0..10), [0; 0]);
    assert_eq!(rounds(&mut BucketJanitor::new(0), &after, 2, 0..10), [0]);
}
