//! A copy follows its source, and stops without harm when the source goes wrong.

use std::time::Duration;

use ringlog_metadata::mirror::{EPOCH_GAP, MirrorChange};
use ringlog_shard::sim::{self, Crash};
use ringlog_wire::ErrorCode;
use ringlog_wire::batch::{Batch, BatchHeader};

use super::log::header_of;
use super::source::Release::{self, Modern, WithoutTopicIds};
use super::{Mirrored, TOPIC, tell};
use crate::cluster::replicas::read_log;
use crate::stories::health::assert_problems;
use crate::stories::records::{ALL, record};
use crate::stories::seconds;

const RELEASES: [Release; 2] = [Modern, WithoutTopicIds];

impl Mirrored {
    /// Mirrors the source, and pauses once the copy is complete. Returns the copy.
    async fn copy_and_pause(&self, settings: &'static [(&str, &str)]) -> Vec<Vec<u8>> {
        self.create(settings).await;
        self.await_copy().await;
        self.change(MirrorChange::Pause).await;
        sim::sleep(seconds(1)).await;
        self.stored(0).await
    }

    /// Resumes the mirror. It must stop for this `reason`, and still have exactly the `copy`.
    async fn assert_stops(&self, reason: &str, copy: &[Vec<u8>]) {
        self.change(MirrorChange::Resume).await;
        self.await_problem(reason).await;
        assert_problems(&self.story, self.story.leader(TOPIC), &[reason]).await;
        // A new leader knows nothing of the problem, and has to find it too.
        self.story.elect(TOPIC, self.story.leader(TOPIC) % 3 + 1).await;
        sim::sleep(seconds(2)).await;
        self.await_problem(reason).await;
        assert_eq!(self.stored(0).await, copy);
    }
}

#[test]
fn a_copy_has_the_same_bytes_across_elections_on_both_sides() {
    for release in RELEASES {
        tell(release, async |mirrored| {
            let Mirrored { story, source, .. } = &mirrored;
            mirrored.create(&[]).await;
            for round in 0..4 {
                source.log(0).write_in_transaction(7);
                source.log(0).elect();
                source.log(0).end_transaction(7, round % 2 == 0);
                source.log(0).write(20);
                mirrored.await_copy().await;
                story.elect(TOPIC, story.leader(TOPIC) % 3 + 1).await;
            }
            mirrored.assert_equal().await;
            assert!(story.partitions(TOPIC)[0].leader_epoch >= EPOCH_GAP);
            sim::sleep(seconds(1)).await;
            let batch = record(None, Some("own"));
            let codes = story.try_produce(story.leader(TOPIC), TOPIC, &[0], ALL, &batch).await;
            assert_eq!(codes, [ErrorCode::PolicyViolation]);
        });
    }
}

#[test]
fn a_copy_begins_where_the_source_begins() {
    // The start lies inside the first batch, between two batches, inside one, and at the end.
    for start in [1, 9, 10, 30] {
        tell(Modern, async move |mirrored| {
            mirrored.source.log(0).delete_before(start);
            mirrored.create(&[]).await;
            mirrored.await_copy().await;
            mirrored.source.log(0).write(2);
            mirrored.await_copy().await;
            mirrored.assert_equal().await;
            let begins = |status: &super::MirrorStatus| {
                status.topics[TOPIC].all_report(|report| report.start == start)
            };
            mirrored.await_status("the same start", begins).await;
        });
    }
}

#[test]
fn a_copy_keeps_the_gaps_of_a_compacted_source() {
    tell(Modern, async |mirrored| {
        mirrored.source.log(0).write(50);
        mirrored.source.log(0).compact(50);
        mirrored.create(&[]).await;
        mirrored.await_copy().await;
        mirrored.assert_equal().await;
    });
}

#[test]
fn a_copy_goes_on_after_the_source_has_removed_its_last_batch() {
    for is_compacted in [true, false] {
        tell(Modern, async move |mirrored| {
            let copy = mirrored.copy_and_pause(&[]).await;
            mirrored.source.log(0).write(1);
            if is_compacted {
                mirrored.source.log(0).compact(100);
            } else {
                mirrored.source.log(0).delete_before(30);
            }
            mirrored.change(MirrorChange::Resume).await;
            mirrored.await_copy().await;
            let longer = mirrored.stored(0).await;
            assert_eq!((&longer[..10], longer.len()), (&copy[..], 11));
        });
    }
}

#[test]
fn a_truncated_source_stops_the_copy() {
    // The source ends before the copy, at its end, or after it. It may also compact the evidence.
    for (new_batches, is_compacted) in [(0, false), (2, false), (5, false), (5, true)] {
        tell(Modern, async move |mirrored| {
            let copy = mirrored.copy_and_pause(&[]).await;
            mirrored.source.log(0).elect_uncleanly(2);
            mirrored.source.log(0).write(new_batches);
            mirrored.source.log(0).compact(if is_compacted { 100 } else { 0 });
            mirrored.assert_stops("has lost records that the copy has", &copy).await;
        });
    }
}

#[test]
fn a_topic_that_was_created_again_stops_the_copy() {
    for (release, reason) in [(Modern, "created again"), (WithoutTopicIds, "has lost records")] {
        tell(release, async move |mirrored| {
            let copy = mirrored.copy_and_pause(&[]).await;
            mirrored.source.recreate(20).await;
            mirrored.assert_stops(reason, &copy).await;
        });
    }
}

#[test]
fn another_cluster_at_the_address_stops_the_copy() {
    tell(WithoutTopicIds, async |mirrored| {
        let copy = mirrored.copy_and_pause(&[]).await;
        mirrored.source.cluster_id.replace("stranger".into());
        mirrored.source.log(0).write(1);
        mirrored.change(MirrorChange::Resume).await;
        mirrored.await_problem("Another cluster answers").await;
        // The agent refuses it too.
        mirrored.await_problem("another cluster answers").await;
        assert_eq!(mirrored.stored(0).await, copy);
    });
}

#[test]
fn expired_records_stop_the_copy_until_the_operator_skips_them() {
    tell(Modern, async |mirrored| {
        let copy = mirrored.copy_and_pause(&[]).await;
        mirrored.source.log(0).write(5);
        mirrored.source.log(0).delete_before(36);
        mirrored.assert_stops("deleted records before they were copied", &copy).await;
        mirrored.change(MirrorChange::SkipLost(Vec::new())).await;
        mirrored.await_copy().await;
        mirrored.assert_equal().await;

        // The permission was for that gap only.
        let is_used_up = || !mirrored.story.image().mirror_topic(TOPIC).unwrap().skips_lost;
        mirrored.story.wait_until("the permission ends", is_used_up).await;
    });
}

#[test]
fn records_that_expire_before_an_empty_copy_gets_them_stop_it_too() {
    tell(Modern, async |mirrored| {
        mirrored.source.log(0).delete_before(30);
        let copy = mirrored.copy_and_pause(&[]).await;
        mirrored.source.log(0).write(2);
        mirrored.source.log(0).delete_before(33);
        mirrored.assert_stops("deleted records before they were copied", &copy).await;
    });
}

#[test]
fn a_pause_beyond_the_retention_of_markers_stops_a_copy_with_an_open_transaction() {
    tell(Modern, async |mirrored| {
        mirrored.source.log(0).write_in_transaction(7);
        let copy = mirrored.copy_and_pause(&[("delete.retention.ms", "20000")]).await;
        mirrored.source.log(0).write(5);
        sim::sleep(seconds(21)).await;
        mirrored.source.log(0).compact(100);
        mirrored.assert_stops("may have dropped the marker", &copy).await;
    });
}

#[test]
fn a_gap_after_a_pause_asks_for_a_comparison() {
    tell(Modern, async |mirrored| {
        mirrored.copy_and_pause(&[]).await;
        mirrored.source.log(0).write(5);
        mirrored.source.log(0).compact(100);
        mirrored.change(MirrorChange::Resume).await;
        mirrored.await_copy().await;
        let asks = |status: &super::MirrorStatus| {
            status.topics[TOPIC].all_report(|it| it.needs_comparison)
        };
        mirrored.await_status("the request", asks).await;
    });
}

#[test]
fn a_quiet_compacted_topic_is_copied_whatever_its_retention_of_tombstones() {
    tell(Modern, async |mirrored| {
        mirrored.source.log(0).write(50);
        mirrored.source.log(0).compact(50);
        mirrored.create(&[("delete.retention.ms", "1")]).await;
        mirrored.await_copy().await;
        mirrored.assert_equal().await;
    });
}

#[test]
fn a_diverged_copy_stays_stopped_when_the_source_has_lost_the_evidence() {
    tell(Modern, async |mirrored| {
        let copy = mirrored.copy_and_pause(&[]).await;
        mirrored.source.log(0).restore(2);
        mirrored.source.log(0).write(5);
        mirrored.assert_stops("has lost records that the copy has", &copy).await;
        mirrored.change(MirrorChange::Pause).await;
        mirrored.source.log(0).compact(100);
        mirrored.crash(&[1, 2, 3], sim::Crash::Kill, seconds(1)).await;
        mirrored.assert_stops("has lost records that the copy has", &copy).await;
    });
}

#[test]
fn a_replica_that_ends_before_the_start_of_the_copy_begins_again_there() {
    // The start lies between two batches, and inside one.
    for start in [33, 34] {
        tell(Modern, async move |mirrored| {
            let Mirrored { story, source, .. } = &mirrored;
            mirrored.create(&[]).await;
            mirrored.await_copy().await;
            let follower = story.leader(TOPIC) % 3 + 1;
            story.broker(follower).crash(Crash::PowerLoss);
            source.log(0).write(3);
            sim::sleep(seconds(20)).await;
            source.log(0).delete_before(start);
            sim::sleep(seconds(3)).await;
            story.launch(follower);
            story.wait_for_isr(TOPIC, &[1, 2, 3]).await;
            story.elect(TOPIC, follower).await;
            sim::sleep(seconds(2)).await;

            // The other replicas still have the deleted batches in their files.
            assert_eq!(read_log(story.broker(follower), &format!("{TOPIC}-0"), 0).len(), 2);
            assert_eq!(mirrored.stored(0).await.len(), 13);
            let present = Vec::from_iter(source.log(0).batches_from(0).cloned());
            assert_eq!(mirrored.try_read_from(0, start).await, Some(present));
            let refusal = mirrored.fetch(0, start - 1).await.map(|data| data.error_code);
            assert_eq!(refusal, Some(ErrorCode::OffsetOutOfRange));
        });
    }
}

#[test]
fn the_start_of_a_copy_follows_that_of_its_source() {
    tell(Modern, async |mirrored| {
        mirrored.create(&[]).await;
        mirrored.await_copy().await;
        for start in [4, 9, 30] {
            mirrored.source.log(0).delete_before(start);
            let begins = |status: &super::MirrorStatus| {
                status.topics[TOPIC].all_report(|it| it.start == start)
            };
            mirrored.await_status("the same start", begins).await;
        }
    });
}

#[test]
fn a_copy_that_keeps_up_may_cross_a_gap_long_after_its_creation() {
    tell(Modern, async |mirrored| {
        mirrored.create(&[("delete.retention.ms", "20000")]).await;
        sim::sleep(seconds(30)).await;
        mirrored.change(MirrorChange::Pause).await;
        mirrored.story.elect(TOPIC, mirrored.story.leader(TOPIC) % 3 + 1).await;
        sim::sleep(seconds(1)).await;
        mirrored.source.log(0).write(5);
        mirrored.source.log(0).compact(100);
        mirrored.change(MirrorChange::Resume).await;
        mirrored.await_copy().await;
    });
}

#[test]
fn a_paused_mirror_leaves_the_source_alone() {
    tell(Modern, async |mirrored| {
        mirrored.copy_and_pause(&[]).await;
        let requests = mirrored.source.requests.get();
        sim::sleep(seconds(15)).await;
        assert_eq!(mirrored.source.requests.get(), requests);
    });
}

#[test]
fn a_source_that_disappears_is_reported_and_copied_again_when_it_returns() {
    tell(Modern, async |mirrored| {
        mirrored.create(&[]).await;
        mirrored.await_copy().await;
        mirrored.source.is_down.set(true);
        mirrored.source.log(0).write(5);
        mirrored.await_problem("cannot be reached").await;
        mirrored.source.is_down.set(false);
        mirrored.await_copy().await;
        mirrored.assert_equal().await;
        assert_problems(&mirrored.story, mirrored.story.leader(TOPIC), &[]).await;
    });
}

#[test]
fn a_damaged_batch_is_not_copied() {
    type Damage = fn(&mut BatchHeader);
    let cases: [(Damage, &str); 5] = [
        (|header| header.records_count = 4, "count of records"),
        (|header| header.attributes |= 7, "compression is unknown"),
        (|header| header.attributes |= 0x10, "transaction has no producer"),
        (|header| header.attributes |= 0x20, "control batch of an unknown kind"),
        (|header| header.records_count = -1, "count of records"),
    ];
    for (damage, reason) in cases {
        tell(Modern, async move |mirrored| {
            let copy = mirrored.copy_and_pause(&[]).await;
            let (batch, _) = Batch::parse(&copy[0]).unwrap();
            let mut header = *batch.header();
            damage(&mut header);
            let damaged = [&header.sealed(batch.body()).encode()[..], batch.body()].concat();
            mirrored.source.log(0).append(damaged);
            mirrored.source.log(0).write(1);
            mirrored.assert_stops(reason, &copy).await;
        });
    }
}

#[test]
fn a_batch_whose_crc_does_not_match_is_not_copied() {
    tell(Modern, async |mirrored| {
        let copy = mirrored.copy_and_pause(&[]).await;
        let mut damaged = copy[0].clone();
        *damaged.last_mut().unwrap() ^= 1;
        mirrored.source.log(0).append(damaged);
        mirrored.assert_stops("CRC does not match", &copy).await;
    });
}

/// The CRC does not cover a batch's offset, so the copy may be wrong. But it stays a valid log.
#[test]
fn random_changes_of_the_responses_harm_no_broker() {
    for release in RELEASES {
        tell(release, async |mirrored| {
            mirrored.source.tampering.replace(Some(Box::new(|frame| {
                let mut random = sim::random();
                let position = random.index(frame.len().min(200));
                frame[position] = random.pick(&[0, 1, 0x7f, 0x80, 0xff]);
            })));
            mirrored.create(&[]).await;
            for _ in 0..60 {
                mirrored.source.log(0).write(2);
                sim::sleep(seconds(1)).await;
            }
            mirrored.change(MirrorChange::Failover(Vec::new())).await;
            mirrored.await_promotion().await;
            mirrored.story.produce(TOPIC, "own").await;
            let copy = mirrored.stored(0).await;
            assert!(copy.iter().map(|batch| header_of(batch).base_offset).is_sorted());
            for id in 1..=3 {
                assert_problems(&mirrored.story, id, &[]).await;
            }
        });
    }
}

/// Mirrors a source whose brokers have host names. Each lookup takes `delay`.
fn copy_with_slow_lookups(delay: Duration) {
    tell(Modern, async move |mirrored| {
        mirrored.source.use_names();
        sim::set_lookup_delay(delay);
        mirrored.create(&[]).await;
        mirrored.await_copy().await;
        // The source's other broker takes over, and its name has not been looked up yet.
        mirrored.source.log(0).elect();
        mirrored.source.log(0).write(20);
        mirrored.await_copy().await;
        mirrored.assert_equal().await;
    });
}

#[test]
fn a_source_whose_lookups_take_300_milliseconds_is_copied() {
    copy_with_slow_lookups(Duration::from_millis(300));
}

#[test]
fn a_source_whose_lookups_take_3_seconds_is_copied() {
    copy_with_slow_lookups(seconds(3));
}

#[test]
fn a_leader_that_sends_its_consumers_elsewhere_is_copied_and_compared() {
    tell(Modern, async |mirrored| {
        mirrored.source.redirects.set(true);
        mirrored.create(&[]).await;
        mirrored.command("promote old --yes").await.unwrap();
        mirrored.assert_equal().await;
    });
}

#[test]
fn a_batch_that_can_never_fit_is_reported() {
    tell(Modern, async |mirrored| {
        mirrored.source.oversized.set(Some(9));
        mirrored.create(&[]).await;
        mirrored.await_problem("too large a response").await;
    });
}

#[test]
fn a_tombstone_that_is_gone_before_the_next_fetch_makes_a_check_void() {
    tell(Modern, async |mirrored| {
        mirrored.create(&[("cleanup.policy", "compact")]).await;
        mirrored.await_copy().await;
        mirrored.command("check old").await.unwrap();
        mirrored.source.log(0).write_keyed("key", None);
        mirrored.source.log(0).write_keyed("other", Some("value"));
        mirrored.source.log(0).compact(100);
        mirrored.await_copy().await;
        mirrored.command("promote old --yes").await.unwrap_err();
        mirrored.await_problem("other records").await;
    });
}

#[test]
fn a_setting_that_the_source_no_longer_tells_leaves_the_copy() {
    tell(Modern, async |mirrored| {
        mirrored.create(&[("max.message.bytes", "5000")]).await;
        mirrored.source.installation().settings.clear();
        let story = &mirrored.story;
        let is_gone = || story.image().topic_config(TOPIC, "max.message.bytes").is_none();
        story.wait_until("the setting is gone", is_gone).await;
    });
}
