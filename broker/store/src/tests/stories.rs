//! What happens to logs in a store, from their first append until they leave.

use std::time::Duration;

use ringlog_metrics::DiskOpCategory::{Flush, Journal, Read, Write};
use ringlog_shard::buf::CHUNK_BYTES_MIN;
use ringlog_shard::sim::{DiskFault, sleep};
use ringlog_storage::journal::JournalKind;
use ringlog_storage::{Durability, FailedOperation};
use ringlog_wire::ErrorCode;

use super::harness::{Journals, POOL_BYTES, batches, run};
use crate::{LogMoveStep, LogState};

/// Longer than any story, in simulated time.
const FOREVER: Duration = Duration::from_secs(3600);

#[test]
fn one_journal_write_acknowledges_the_appends_of_several_logs() {
    run(Journals::On, |shard, _| async move {
        // A log's first records wait for the file of its segment, so the count begins after them.
        let mut log_keys = Vec::new();
        for partition in 0..3 {
            log_keys.push(shard.log_with(partition, &["first"]).await);
        }
        let journal_writes = shard.count(Journal).await;

        let appends = [(log_keys[0], "apple"), (log_keys[1], "banana"), (log_keys[2], "cherry")];
        let offsets = shard.step(move |turn| appends.map(|(key, value)| turn.append(key, value)));
        assert_eq!(offsets.await, [Ok(1); 3]);
        assert_eq!(shard.count(Journal).await, journal_writes + 1);
        assert_eq!(shard.count(Write).await, 0);
        for (log_key, value) in appends {
            assert_eq!(shard.high_watermark(log_key).await, 2);
            assert!(shard.journal_has(JournalKind::Cached, value));
        }

        shard.tick().await;
        assert_eq!(shard.count(Write).await, 3);
        for (partition, (_, value)) in (0..).zip(appends) {
            assert_eq!(shard.segment(partition), batches(&["first", value]));
        }
    });
}

#[test]
fn without_a_journal_records_are_acknowledged_when_their_segment_has_them() {
    run(Journals::Off, |shard, _| async move {
        let log_key = shard.log_with(0, &["apple"]).await;
        let stall = Duration::from_secs(5);
        shard.machine.disk(0).stall_device(stall);
        assert_eq!(shard.step(move |turn| turn.append(log_key, "banana")).await, Ok(1));
        assert_eq!(shard.high_watermark(log_key).await, 1);

        sleep(stall).await;
        assert_eq!(shard.high_watermark(log_key).await, 2);
        assert_eq!(shard.segment(0), batches(&["apple", "banana"]));
        assert_eq!(shard.count(Write).await, 2);
        assert_eq!(shard.count(Journal).await, 0);
    });
}

#[test]
fn synced_logs_share_one_flush_of_their_journal() {
    run(Journals::On, |shard, _| async move {
        let create = shard.step(|turn| [0, 1].map(|index| turn.create(index, Durability::Synced)));
        let log_keys = create.await;
        // A new segment is flushed by itself, together with its entry in the directory.
        shard.step(move |turn| log_keys.map(|key| turn.append(key, "first").unwrap())).await;
        let flushes = shard.count(Flush).await;
        let segment_writes = shard.count(Write).await;

        let stall = Duration::from_secs(5);
        shard.machine.disk(0).stall_device(stall);
        shard.step(move |turn| log_keys.map(|key| turn.append(key, "apple").unwrap())).await;
        for log_key in log_keys {
            assert_eq!(shard.high_watermark(log_key).await, 1);
        }

        sleep(stall).await;
        for log_key in log_keys {
            assert_eq!(shard.high_watermark(log_key).await, 2);
        }
        assert_eq!(shard.count(Flush).await, flushes + 1);
        assert_eq!(shard.count(Write).await, segment_writes);
        assert!(shard.journal_has(JournalKind::Flushed, "apple"));
        assert!(!shard.journal_has(JournalKind::Cached, "apple"));
    });
}

#[test]
fn evicted_records_are_read_from_the_disk_once_and_then_from_the_read_cache() {
    run(Journals::Off, |shard, _| async move {
        let values = &["apple", "banana", "cherry"];
        let log_key = shard.log_with(0, values).await;
        assert_eq!(shard.read(log_key).await, Ok(batches(values)));
        assert_eq!(shard.count(Read).await, 0);

        assert!(shard.step(|turn| turn.io().evict()).await);
        assert_eq!(shard.read(log_key).await, Ok(batches(values)));
        assert_eq!(shard.count(Read).await, 1);
        assert_eq!(shard.step(|turn| turn.store().read_cache_bytes()).await, CHUNK_BYTES_MIN);

        assert_eq!(shard.read(log_key).await, Ok(batches(values)));
        assert_eq!(shard.count(Read).await, 1);
    });
}

#[test]
fn a_failed_read_ends_every_read_that_shared_it_and_does_not_fail_the_log() {
    run(Journals::Off, |shard, _| async move {
        let log_key = shard.log_with(0, &["apple"]).await;
        assert!(shard.step(|turn| turn.io().evict()).await);

        shard.machine.fail_disk(DiskFault::Read, 100, FOREVER);
        shard.step(move |turn| [log_key; 2].map(|key| turn.begin_read(key))).await;
        let reads = shard.step(|turn| turn.take_reads()).await;
        assert_eq!(reads, vec![Err(ErrorCode::KafkaStorageError); 2]);
        assert!(!shard.step(move |turn| turn.replica(log_key).is_failed()).await);

        shard.machine.fail_disk(DiskFault::Read, 0, FOREVER);
        let disk_reads = shard.count(Read).await;
        shard.step(move |turn| [log_key; 2].map(|key| turn.begin_read(key))).await;
        let reads = shard.step(|turn| turn.take_reads()).await;
        assert_eq!(reads, vec![Ok(batches(&["apple"])); 2]);
        assert_eq!(shard.count(Read).await, disk_reads + 1);
    });
}

#[test]
fn a_failed_write_stops_its_log_and_is_news_only_once() {
    run(Journals::Off, |shard, _| async move {
        let failing = shard.log_with(0, &["apple"]).await;
        let other = shard.log_with(1, &["apple"]).await;
        shard.machine.fail_disk(DiskFault::Write, 100, FOREVER);
        assert_eq!(shard.step(move |turn| turn.append(failing, "banana")).await, Ok(1));
        shard.machine.fail_disk(DiskFault::Write, 0, FOREVER);

        let look = shard.step(move |turn| {
            assert_eq!(turn.log(failing).failure().unwrap().operation, FailedOperation::Write);
            // The log says that it has failed, although the shard has done nothing about it yet.
            let replica = turn.replica(failing);
            assert_eq!((replica.is_failed(), replica.state()), (true, LogState::Serving));
            assert!(replica.begin_recovery(0));
            assert!(!replica.begin_recovery(1));
            assert!(replica.is_failed());
            assert_eq!(turn.append(failing, "cherry"), Err(ErrorCode::KafkaStorageError));
            assert_eq!(turn.append(other, "cherry"), Ok(1));
        });
        look.await;
        shard.tick().await;
        assert_eq!(shard.high_watermark(failing).await, 1);
        assert_eq!(shard.high_watermark(other).await, 2);
        // Each log has written twice, so the failed write was not repeated.
        assert_eq!(shard.count(Write).await, 4);
    });
}

#[test]
fn a_log_takes_its_records_and_its_flush_timer_to_another_shard() {
    run(Journals::On, |first, second| async move {
        let old_key = first.log_with(0, &["apple", "banana"]).await;
        let begin_move = first.step(move |turn| {
            let replica = turn.replica(old_key);
            replica.set_flush_due_ms(Some(12_345));
            replica.advance_move(LogMoveStep::ChangingShard);
            assert!(!replica.has_stored_for_move(), "only the journal has the records");
            turn.store().touch(old_key);
        });
        begin_move.await;
        let pack = first.step(move |turn| {
            assert!(turn.replica(old_key).has_stored_for_move());
            let replica = turn.io().remove(old_key).unwrap();
            let packed = turn.io().pack(replica);
            assert_eq!(turn.store().count(), 0);
            assert_eq!(turn.reactor.pool().used_bytes(), 0);
            packed
        });
        let packed = pack.await;

        let take_over = second.step(move |turn| {
            let new_key = turn.io().take_over(packed);
            assert_eq!(turn.replica(new_key).flush_due_ms(), Some(12_345));
            assert_eq!(turn.replica(new_key).state(), LogState::Serving);
            new_key
        });
        let new_key = take_over.await;
        assert_eq!(second.read(new_key).await, Ok(batches(&["apple", "banana"])));

        // The next record shares a block with those that the first shard has written.
        assert_eq!(second.step(move |turn| turn.append(new_key, "cherry")).await, Ok(2));
        assert_eq!(second.high_watermark(new_key).await, 3);
        assert!(second.journal_has(JournalKind::Cached, "cherry"));
        second.tick().await;
        assert_eq!(second.segment(0), batches(&["apple", "banana", "cherry"]));
    });
}

#[test]
fn a_log_that_is_being_removed_is_not_live_and_its_key_is_not_used_again() {
    run(Journals::Off, |shard, _| async move {
        let old_key = shard.log_with(0, &["apple"]).await;
        let remove = shard.step(move |turn| {
            assert!(turn.store().live(old_key).is_some());
            turn.replica(old_key).begin_removal();
            assert!(turn.store().live(old_key).is_none());
            assert!(turn.store().live_mut(old_key).is_none());
            assert!(turn.store().get(old_key).is_some());
            assert!(turn.io().remove(old_key).is_some());
        });
        remove.await;

        // The new log takes the free slot of the table.
        let new_key = shard.log_with(1, &["banana"]).await;
        let use_old_key = shard.step(move |turn| {
            assert!(turn.store().get(old_key).is_none());
            assert!(turn.io().remove(old_key).is_none());
            turn.store().touch(old_key);
            assert!(!turn.store().has_touched());
            assert_eq!(Vec::from_iter(turn.store().keys()), [new_key]);
        });
        use_old_key.await;
    });
}

#[test]
fn a_read_that_outlives_its_log_ends_once_with_an_error() {
    run(Journals::Off, |shard, _| async move {
        let log_key = shard.log_with(0, &["apple"]).await;
        let read_and_remove = shard.step(move |turn| {
            assert!(turn.io().evict());
            turn.begin_read(log_key);
            assert!(turn.io().remove(log_key).is_some());
        });
        read_and_remove.await;
        let reads = shard.step(|turn| turn.take_reads()).await;
        assert_eq!(reads, [Err(ErrorCode::NotLeaderOrFollower)]);
        assert_eq!(shard.step(|turn| turn.reactor.pool().used_bytes()).await, 0);
    });
}

#[test]
fn reclaiming_memory_evicts_only_records_that_their_segment_has() {
    run(Journals::On, |shard, _| async move {
        let stored = shard.log_with(0, &["apple"]).await;
        shard.tick().await;
        let journaled = shard.log_with(1, &["banana"]).await;
        let unwritten = shard.log_with(2, &[]).await;
        let log_keys = [stored, journaled, unwritten];
        let reclaim = shard.step(move |turn| {
            turn.append(unwritten, "cherry").unwrap();
            assert!(!turn.io().reclaim_memory(POOL_BYTES));
            assert_eq!(log_keys.map(|key| turn.is_in_memory(key)), [false, true, true]);
            assert_eq!(turn.reactor.pool().used_bytes(), 2 * CHUNK_BYTES_MIN);
        });
        reclaim.await;

        shard.tick().await;
        let reclaim_again = shard.step(move |turn| {
            assert_eq!(turn.store().held_bytes(), 0);
            assert!(turn.io().reclaim_memory(POOL_BYTES));
            assert_eq!(log_keys.map(|key| turn.is_in_memory(key)), [false; 3]);
        });
        reclaim_again.await;
        for (log_key, value) in log_keys.into_iter().zip(["apple", "banana", "cherry"]) {
            assert_eq!(shard.read(log_key).await, Ok(batches(&[value])));
        }
    });
}
