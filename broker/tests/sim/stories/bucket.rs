//! Tiered topics in the situations that have broken other brokers' tiered storage. The bucket's
//! [audit](crate::tier::audit) checks each change of a manifest meanwhile.

use std::time::Duration;

use ringlog_partition::tier::bucket::BucketRequest;
use ringlog_partition::tier::layout;
use ringlog_partition::tier::layout::ObjectKeys;
use ringlog_partition::tier::manifest::Manifest;
use ringlog_shard::sim::{self, Crash, DiskFault};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::fetch::FetchRequest;
use ringlog_wire::api::list_offsets::EARLIEST;
use ringlog_wire::batch::{BatchBuilder, BatchOptions};

use super::health::assert_problems;
use super::records::{of_producer, record};
use super::{POLL, Setup, Story, seconds, tell};
use crate::clients::Outcome;
use crate::clients::requests::fetch_request;
use crate::cluster::replicas::first_segment;
use crate::tier::BROKER_SETTINGS;
use crate::tier::bucket::{Bucket, Mishap};

pub const TOPIC: &str = "orders";
pub const THREE: Setup = Setup {
    shards: 1,
    settings: &[
        BROKER_SETTINGS[0],
        BROKER_SETTINGS[1],
        "transaction.partition.verification.enable=false",
        "log.cleaner.backoff.ms=1000",
        "log.cleaner.dedupe.buffer.size=65536",
    ],
    has_bucket: true,
    ..Setup::DEFAULT
};
pub const ONE: Setup = Setup { brokers: 1, ..THREE };
/// With this setting, each record leaves the disks as soon as it can.
pub const FREE_AT_ONCE: (&str, &str) = ("local.retention.ms", "1");
/// A span that outlasts any story.
const FOREVER: Duration = seconds(1_000_000);

/// Helpers for the first partition of [`TOPIC`].
impl Story {
    pub fn bucket(&self) -> &Bucket {
        self.bucket.as_ref().expect("the setup has a bucket")
    }

    /// Creates the topic. Each batch from [`Story::append`] begins a new segment.
    pub async fn create_tiered(&self, replicas: &[i32], settings: &[(&str, &str)]) {
        let own =
            [("remote.storage.enable", "true"), ("segment.ms", "1"), ("min.insync.replicas", "1")];
        self.create_topic(TOPIC, 1, replicas, &[&own, settings].concat()).await;
    }

    /// Writes one record for each value, with different timestamps.
    pub async fn append(&self, values: &[&str]) {
        for value in values {
            self.produce(TOPIC, value).await;
            sim::sleep(POLL).await;
        }
    }

    pub fn manifest(&self) -> Manifest {
        let audit = self.bucket().audit.borrow();
        audit
            .partitions
            .get(&(self.topic_id(TOPIC), 0))
            .map(|it| it.manifest.clone())
            .unwrap_or_default()
    }

    pub async fn wait_for_upload(&self, end: i64) {
        let what = format!("the manifest ends at {end}");
        self.wait_until(&what, || self.manifest().end_offset == end).await;
    }

    /// The first offset on a broker's disk.
    pub fn local_start(&self, id: i32) -> i64 {
        first_segment(self.broker(id), &format!("{TOPIC}-0")).unwrap_or(0)
    }

    pub async fn wait_for_local_start(&self, ids: &[i32], offset: i64) {
        let what = format!("the disks of {ids:?} begin at {offset}");
        self.wait_until(&what, || ids.iter().all(|id| self.local_start(*id) == offset)).await;
    }

    /// Lets every request fail until [`Bucket::heal`].
    pub fn cut_off_bucket(&self) {
        self.bucket().disturb(FOREVER, |_, _| Some(Mishap::Refused));
    }

    /// Consumes with `read_committed` from `offset` to the high watermark.
    pub async fn consume_committed(&self, offset: i64) -> Vec<String> {
        self.consume_with(committed_fetch(offset)).await
    }

    async fn list_offset(&self, timestamp: i64) -> Outcome<i64> {
        self.connect(self.leader(TOPIC)).list_offset(TOPIC, 0, timestamp).await
    }

    fn orphan(&self) -> Option<String> {
        let bucket = self.bucket();
        let live = [(self.topic_id(TOPIC), 0)];
        bucket.audit.borrow().orphan(&bucket.objects.borrow(), &live)
    }

    /// Asserts that offset 0 cannot be read now, and that no consumer would skip it.
    async fn assert_unreadable_but_kept(&self) {
        for _ in 0..5 {
            let data = self.connect(self.leader(TOPIC)).fetch(&committed_fetch(0)).await;
            assert_ne!(data.error_code, ErrorCode::OffsetOutOfRange);
            assert!(data.records.unwrap_or_default().is_empty());
            assert!(matches!(self.list_offset(EARLIEST).await, Ok(0) | Err(_)));
            sim::sleep(seconds(1)).await;
        }
    }
}

/// A fetch with `read_committed`, which waits for the bucket.
fn committed_fetch(offset: i64) -> FetchRequest {
    let plain = fetch_request(&[TOPIC], offset);
    FetchRequest { isolation_level: 1, min_bytes: 1, max_wait_ms: 500, ..plain }
}

fn puts(request: &BucketRequest, suffix: &str) -> bool {
    matches!(request, BucketRequest::Put { key, .. } if key.ends_with(suffix))
}

#[test]
fn a_put_of_the_manifest_whose_outcome_is_unknown_loses_and_repeats_nothing() {
    for mishap in [Mishap::LostResponse, Mishap::Repeated, Mishap::Late] {
        tell(ONE, async move |story| {
            let mut strikes = false;
            story.bucket().disturb(FOREVER, move |_, request| {
                strikes ^= puts(request, "/manifest");
                (strikes && puts(request, "/manifest")).then_some(mishap)
            });
            story.create_tiered(&[1], &[FREE_AT_ONCE]).await;
            story.append(&["a", "b", "c", "d"]).await;
            story.wait_for_local_start(&[1], 4).await;
            assert_eq!(story.consume_committed(0).await, ["a", "b", "c", "d"]);
            story.wait_until("no orphan is left", || story.orphan().is_none()).await;
        });
    }
}

#[test]
fn an_object_that_arrives_after_the_first_sweep_is_swept_even_if_a_deletion_has_failed() {
    tell(ONE, async |story| {
        story.create_tiered(&[1], &[]).await;
        let keys = ObjectKeys::new(story.topic_id(TOPIC), 0);
        let plant = |number| {
            let name = layout::new_name(0, 0, number);
            story.bucket().objects.borrow_mut().insert(keys.part(&name, 0), vec![1]);
        };
        story.append(&["a", "b"]).await;
        story.wait_for_upload(1).await;
        story.stop(1).await;
        plant(1);
        let mut failures = 0..1;
        story.bucket().disturb(FOREVER, move |_, request| {
            let is_deletion = matches!(request, BucketRequest::DeleteAll { .. });
            (is_deletion && failures.next().is_some()).then_some(Mishap::Refused)
        });
        story.start(1).await;
        story.wait_until("the first orphan is gone", || story.orphan().is_none()).await;
        plant(2);
        story.wait_until("the second orphan is gone", || story.orphan().is_none()).await;
    });
}

/// KAFKA-15351.
#[test]
fn the_log_start_survives_crashes_and_elections_without_the_bucket() {
    tell(THREE, async |story| {
        story.create_tiered(&[1, 2, 3], &[FREE_AT_ONCE]).await;
        story.append(&["a", "b", "c"]).await;
        story.wait_for_local_start(&[1, 2, 3], 3).await;
        story.cut_off_bucket();
        story.broker(2).crash(Crash::PowerLoss);
        story.start(2).await;
        story.wait_for_isr(TOPIC, &[1, 2, 3]).await;
        story.elect(TOPIC, 2).await;
        story.append(&["d"]).await;
        story.assert_unreadable_but_kept().await;

        story.bucket().heal();
        story.wait_for_local_start(&[1, 2, 3], 4).await;
        assert_eq!(story.consume_committed(0).await, ["a", "b", "c", "d"]);
    });
}

/// KAFKA-20732.
#[test]
fn a_new_leader_counts_no_byte_twice() {
    tell(THREE, async |story| {
        let limit = (4 * record(None, Some("a")).len()).to_string();
        story.create_tiered(&[1, 2, 3], &[("retention.bytes", &limit)]).await;
        story.append(&["a", "b", "c", "d"]).await;
        story.wait_for_upload(3).await;
        story.elect(TOPIC, 2).await;
        sim::sleep(seconds(5)).await;
        assert_eq!(story.list_offset(EARLIEST).await, Ok(0));
        story.append(&["e"]).await;
        sim::sleep(seconds(5)).await;
        assert_eq!(story.list_offset(EARLIEST).await, Ok(1));
    });
}

#[test]
fn a_missing_manifest_is_not_taken_for_an_empty_one() {
    tell(THREE, async |story| {
        story.create_tiered(&[1, 2, 3], &[FREE_AT_ONCE]).await;
        story.append(&["a", "b"]).await;
        story.wait_for_local_start(&[1, 2, 3], 2).await;
        story.stop(2).await;
        let bucket = story.bucket();
        let keys = ObjectKeys::new(story.topic_id(TOPIC), 0);
        let manifest = bucket.objects.borrow_mut().remove(&keys.manifest()).expect("it is there");
        let before = bucket.keys(&keys.prefix());
        story.start(2).await;
        story.wait_for_isr(TOPIC, &[1, 2, 3]).await;
        story.elect(TOPIC, 2).await;
        story.append(&["c"]).await;
        story.assert_unreadable_but_kept().await;
        sim::sleep(seconds(10)).await;
        assert_problems(&story, 2, &["manifest is missing"]).await;
        assert_eq!(bucket.keys(&keys.prefix()), before);
        assert_eq!([1, 2, 3].map(|id| story.local_start(id)), [2; 3]);

        bucket.objects.borrow_mut().insert(keys.manifest(), manifest);
        story.wait_for_local_start(&[1, 2, 3], 3).await;
        assert_eq!(story.consume_committed(0).await, ["a", "b", "c"]);
        assert_problems(&story, 2, &[]).await;
    });
}

/// Uploads three of four records, and keeps all on the disks. Returns the second segment's prefix.
async fn upload_and_keep(story: &Story, replicas: &[i32]) -> String {
    story.create_tiered(replicas, &[]).await;
    story.append(&["a", "b", "c", "d"]).await;
    // After the third upload, the leader moves two entries to a page. Only then is it idle.
    story.wait_until("the manifest has a page", || !story.manifest().pages.is_empty()).await;
    ObjectKeys::new(story.topic_id(TOPIC), 0).folder(&story.manifest().pages[0].segments[1].name)
}

/// Removes the objects whose keys begin with `prefix`. Returns a function that puts them back.
fn hide_objects<'a>(story: &'a Story, prefix: &str) -> impl FnOnce() + use<'a> {
    let objects = &story.bucket().objects;
    let mut hidden = objects.borrow().clone();
    hidden.retain(|key, _| key.starts_with(prefix));
    assert!(!hidden.is_empty(), "no key begins with {prefix}");
    objects.borrow_mut().retain(|key, _| !hidden.contains_key(key));
    move || objects.borrow_mut().extend(hidden)
}

#[test]
fn an_idle_leader_reports_vanished_objects_and_keeps_its_copy_of_their_records() {
    tell(ONE, async |story| {
        let folder = upload_and_keep(&story, &[1]).await;
        let put_segment_back = hide_objects(&story, &folder);
        // The leader's second sweep comes 20 task intervals after its claim.
        sim::sleep(seconds(12)).await;
        assert_problems(&story, 1, &[&format!("at least 1: {folder}")]).await;

        let manifest = ObjectKeys::new(story.topic_id(TOPIC), 0).manifest();
        let put_manifest_back = hide_objects(&story, &manifest);
        sim::sleep(seconds(12)).await;
        story.configure_topic(TOPIC, &[FREE_AT_ONCE]).await;
        sim::sleep(seconds(6)).await;
        assert_problems(&story, 1, &[&folder, "manifest is missing"]).await;
        assert_eq!(story.local_start(1), 0);

        put_manifest_back();
        sim::sleep(seconds(12)).await;
        assert_eq!(story.local_start(1), 1);
        assert_eq!(story.consume_committed(0).await, ["a", "b", "c", "d"]);

        put_segment_back();
        story.wait_for_local_start(&[1], 4).await;
        sim::sleep(seconds(12)).await;
        assert_problems(&story, 1, &[]).await;
        assert_eq!(story.consume_committed(0).await, ["a", "b", "c", "d"]);
    });
}

#[test]
#[ignore = "slow"]
fn all_replicas_keep_a_segment_with_a_vanished_object_through_restarts_and_failed_listings() {
    for object in ["0.log", "index"] {
        tell(THREE, async move |story| {
            let key = upload_and_keep(&story, &[1, 2, 3]).await + object;
            let put_back = hide_objects(&story, &key);
            story.configure_topic(TOPIC, &[FREE_AT_ONCE]).await;
            story.wait_for_local_start(&[1, 2, 3], 1).await;
            story.bucket().disturb(FOREVER, |_, request| {
                matches!(request, BucketRequest::List { .. }).then_some(Mishap::Refused)
            });
            for id in [1, 2, 3] {
                story.stop(id).await;
                story.start(id).await;
                story.wait_for_isr(TOPIC, &[1, 2, 3]).await;
            }
            sim::sleep(seconds(5)).await;
            story.bucket().heal();
            sim::sleep(seconds(12)).await;
            for id in [1, 2, 3] {
                assert_eq!(story.local_start(id), 1);
                assert_problems(&story, id, &[&format!("{key} is missing")]).await;
            }
            assert_eq!(story.consume_committed(0).await, ["a", "b", "c", "d"]);

            put_back();
            story.wait_for_local_start(&[1, 2, 3], 4).await;
            assert_problems(&story, 2, &[]).await;
        });
    }
}

#[test]
#[ignore = "slow"]
fn writes_go_on_while_the_bucket_is_away_for_hours() {
    // The task interval is the default here. Rare heartbeats make the hours cheaper to simulate.
    const SETTINGS: &[&str] = &[BROKER_SETTINGS[0], "broker.heartbeat.interval.ms=2000"];
    tell(Setup { settings: SETTINGS, ..ONE }, async |story| {
        story.create_tiered(&[1], &[FREE_AT_ONCE]).await;
        story.append(&["first"]).await;
        story.wait_for_local_start(&[1], 1).await;
        story.cut_off_bucket();
        for _ in 0..8 {
            assert!(story.produce(TOPIC, "later").await < POLL, "no write waits for the bucket");
            sim::sleep(seconds(15 * 60)).await;
        }
        story.assert_unreadable_but_kept().await;
        assert_eq!(story.consume_committed(1).await, ["later"; 8]);

        story.bucket().heal();
        story.wait_for_local_start(&[1], 9).await;
        assert_eq!(story.consume_committed(0).await.len(), 9);
        sim::sleep(seconds(60)).await;
        assert_problems(&story, 1, &[]).await;
    });
}

#[test]
fn a_new_topic_works_while_the_bucket_is_down() {
    tell(THREE, async |story| {
        story.cut_off_bucket();
        story.stop(1).await;
        story.start(1).await;
        story.create_tiered(&[1, 2, 3], &[FREE_AT_ONCE]).await;
        assert!(story.produce(TOPIC, "a").await < seconds(1));
        story.elect(TOPIC, 2).await;
        assert!(story.produce(TOPIC, "b").await < seconds(1));
        sim::sleep(seconds(10)).await;
        assert_eq!(story.consume_committed(0).await, ["a", "b"]);

        story.bucket().heal();
        story.wait_for_local_start(&[1, 2, 3], 2).await;
        assert_eq!(story.consume_committed(0).await, ["a", "b"]);
    });
}

/// Redpanda's issues 7819 and 9815.
#[test]
fn aborted_records_and_look_ups_by_time_are_right_at_the_seam_of_the_tiers() {
    tell(ONE, async |story| {
        // The last segment stays on the disk.
        story.create_tiered(&[1], &[("local.retention.bytes", "1")]).await;
        story.append(&["a", "b"]).await;
        let before_aborted = sim::wall_ms();
        story.produce_batch(TOPIC, &of_producer(0, true, None, "aborted")).await;
        sim::sleep(POLL).await;
        story.append(&["c"]).await;
        sim::sleep(seconds(5)).await;
        assert_eq!(story.manifest().end_offset, 2, "nothing unstable is uploaded");
        let before_marker = sim::wall_ms();
        story.end_transaction(TOPIC, false).await;
        story.wait_for_local_start(&[1], 4).await;
        assert_eq!(story.consume_committed(0).await, ["a", "b", "c"]);
        assert_eq!(story.list_offset(before_aborted).await, Ok(2));
        assert_eq!(story.list_offset(before_marker).await, Ok(4));
        assert_eq!(story.connect(1).delete_records(TOPIC, 0, 1).await, Ok(()));
        assert_eq!(story.list_offset(0).await, Ok(1));
    });
}

/// Redpanda's issue 8945.
#[test]
fn uploads_go_on_after_all_objects_have_expired() {
    tell(THREE, async |story| {
        story.create_tiered(&[1, 2, 3], &[FREE_AT_ONCE, ("retention.ms", "10000")]).await;
        story.append(&["a", "b", "c", "d"]).await;
        let prefix = ObjectKeys::new(story.topic_id(TOPIC), 0).prefix();
        let is_empty =
            || story.manifest().log_start == 4 && story.bucket().keys(&prefix).len() == 1;
        story.wait_until("only the manifest is left", is_empty).await;
        story.elect(TOPIC, 2).await;
        story.append(&["e"]).await;
        story.wait_for_local_start(&[1, 2, 3], 5).await;
        assert_eq!(story.consume_committed(4).await, ["e"]);
    });
}

/// KAFKA-15388.
#[test]
fn a_log_that_was_once_compacted_is_uploaded_with_its_gaps() {
    tell(ONE, async |story| {
        let compacted = [
            ("remote.storage.enable", "false"),
            ("cleanup.policy", "compact"),
            ("min.cleanable.dirty.ratio", "0"),
        ];
        story.create_tiered(&[1], &compacted).await;
        for key in ["x", "y", "x", "x", "z", "x"] {
            story.produce_batch(TOPIC, &record(Some(key), Some("1"))).await;
            sim::sleep(POLL).await;
        }
        let kept = ["y=1", "x=1", "z=1", "x=1"];
        story.wait_until("the log is compacted", || story.stored(1, "orders-0") == kept).await;
        story.bucket().audit.borrow_mut().may_have_gaps = true;
        let tiered =
            [("cleanup.policy", "delete"), ("remote.storage.enable", "true"), FREE_AT_ONCE];
        story.configure_topic(TOPIC, &tiered).await;
        story.wait_for_local_start(&[1], 6).await;
        assert_eq!(story.consume_committed(0).await, kept);
    });
}

/// KAFKA-20609.
#[test]
fn a_timestamp_in_the_future_does_not_keep_a_segment_on_the_disk() {
    tell(ONE, async |story| {
        story.create_tiered(&[1], &[("local.retention.ms", "5000")]).await;
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.push(sim::wall_ms() + 3_000_000, None, Some(b"future"), &[]);
        story.produce_batch(TOPIC, &builder.finish()).await;
        story.wait_for_local_start(&[1], 1).await;
        assert_eq!(story.consume_committed(0).await, ["future"]);
    });
}

/// The disk then begins after the manifest's end, and no checkpoint may say why.
#[test]
fn uploads_go_on_after_a_crash_during_a_deletion_of_records_that_were_never_uploaded() {
    tell(ONE, async |story| {
        story.create_tiered(&[1], &[FREE_AT_ONCE]).await;
        for operations in 0..16 {
            let end = 3 * operations as i64;
            story.wait_for_local_start(&[1], end).await;
            story.cut_off_bucket();
            story.append(&["a", "b", "c"]).await;
            story.broker(1).machine.crash_after(operations, Crash::Kill);
            _ = story.connect(1).delete_records(TOPIC, 0, end + 2).await;
            story.broker(1).machine.cancel_crash();
            story.kill(1);
            story.bucket().heal();
            story.start(1).await;
        }
        story.wait_for_local_start(&[1], 48).await;
    });
}

/// Leader epochs that begin before the first segment are the sign of records in the bucket.
#[test]
fn records_that_expire_while_the_disk_refuses_writes_are_not_missed_in_the_bucket() {
    const SETTINGS: &[&str] =
        &[BROKER_SETTINGS[0], BROKER_SETTINGS[1], "log.retention.check.interval.ms=1000"];
    tell(Setup { settings: SETTINGS, ..ONE }, async |story| {
        story.cut_off_bucket();
        let paused = [("remote.log.copy.disable", "true"), ("retention.ms", "60000")];
        story.create_tiered(&[1], &paused).await;
        story.append(&["expired"]).await;
        sim::sleep(seconds(50)).await;
        story.append(&["kept"]).await;
        sim::sleep(seconds(5)).await;
        story.broker(1).machine.fail_disk(DiskFault::Write, 100, seconds(11));
        sim::sleep(seconds(10)).await;
        story.kill(1);
        sim::sleep(seconds(2)).await;

        story.bucket().heal();
        story.start(1).await;
        story.configure_topic(TOPIC, &[("remote.log.copy.disable", "false"), FREE_AT_ONCE]).await;
        story.wait_for_upload(2).await;
        assert_eq!(story.consume_committed(1).await, ["kept"]);
    });
}
