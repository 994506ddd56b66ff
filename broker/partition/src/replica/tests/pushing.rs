//! The two ends of a peer link: the leader's windows, and the follower's confirmations.

use std::sync::Arc;
use std::time::Instant;

use ringlog_ids::WallTime;
use ringlog_metadata::{BrokerImage, TopicPartition};
use ringlog_wire::batch::BatchRun;
use ringlog_wire::link::{LeaderPush, LinkTerms, ReportEntry, StreamAction};

use super::*;
use crate::replica::pusher::{
    BUSY_PUSHES, LinkId, PORTION_BYTES, PushAction, ReplicaPusher, SharedLink,
};
use crate::replica::receiver::PushReceiver;
use crate::replica::schedule::FollowerFetchSchedule;

const LINK: LinkId = LinkId { shard: ShardId(0), conn: 1 };
const WINDOW_BYTES: u32 = 1000;
const PUSH_BYTES: usize = 100;

fn of(index: i32) -> TopicPartition {
    TopicPartition { topic: Uuid([1; 16]), index }
}

/// Partitions that node 1 leads and node 2 follows. Each has 100 unwritten records.
struct Leading {
    benches: Vec<Bench>,
    pusher: ReplicaPusher,
    now_ms: i64,
    /// Without a registration, the follower cannot join the ISR.
    broker: Option<BrokerImage>,
}

impl Leading {
    /// Starts a stream for each entry of `is_in_sync`.
    fn new(is_in_sync: &[bool]) -> Leading {
        Leading::sharing(Arc::default(), 1, is_in_sync)
    }

    /// One of the shards that push to a link. Its window and pushes are `scale` times as large.
    fn sharing(shared: Arc<SharedLink>, scale: usize, is_in_sync: &[bool]) -> Leading {
        let mut leading = Leading {
            benches: Vec::new(),
            pusher: ReplicaPusher::default(),
            now_ms: 0,
            broker: None,
        };
        let window_bytes = WINDOW_BYTES * scale as u32;
        let push_bytes_max = (PUSH_BYTES * scale) as u32;
        let terms = LinkTerms { node_id: 2, broker_epoch: -1, window_bytes, push_bytes_max };
        leading.pusher.open(LINK, terms, shared);
        for (index, &is_in_sync) in (0..).zip(is_in_sync) {
            let mut bench = Bench::open(SimDisk::new(1), Durability::Written, 0);
            let isr = if is_in_sync { vec![1, 2] } else { vec![1] };
            let metadata =
                PartitionImage { replicas: vec![1, 2], isr, ..PartitionImage::single(1, 3) };
            bench.partition.apply_metadata(1, &metadata, &mut PartitionProgress::default());
            (0..100).for_each(|sequence| _ = bench.append(sequence, 1).expect("appended"));
            leading.benches.push(bench);
            let leader_epoch = 3;
            let offset = 0;
            let last_epoch = -1;
            let log_start = 0;
            let is_single = false;
            let start =
                StreamAction::Start { leader_epoch, offset, last_epoch, log_start, is_single };
            assert_eq!(leading.report(index, start), None);
        }
        leading
    }

    fn report(&mut self, index: i32, action: StreamAction) -> Option<LeaderPush> {
        let replica =
            Ok((crate::slab::LogKey::from_u64(1), &mut self.benches[index as usize].partition));
        let entry = ReportEntry { stream: of(index).stream(1), action };
        let response = self.pusher.apply(self.now_ms, LINK, entry, replica, self.broker.as_ref());
        self.pusher.partition_changed(of(index));
        response
    }

    fn confirm(&mut self, index: i32, offset: i64) -> Option<LeaderPush> {
        self.report(index, StreamAction::Confirm { offset, log_start: 0 })
    }

    /// Pushes as much as the windows allow, one record of the permitted size at a time. Returns
    /// the number of pushes for each partition.
    fn push(&mut self) -> Vec<usize> {
        let mut counts = vec![0; self.benches.len()];
        while let Some((link, id, ..)) = self.pusher.next_turn() {
            let partition = &mut self.benches[id.index as usize].partition;
            if let PushAction::Read { from, bytes_max, .. } =
                self.pusher.step(self.now_ms, link, id, Some(partition), false)
            {
                let read =
                    Ok(Some(BatchRun { end_offset: from + 1, bytes: bytes_max, headers_crc: 0 }));
                self.pusher
                    .read_done(self.now_ms, link, id, Some(partition), read)
                    .expect("a header");
                counts[id.index as usize] += 1;
            }
        }
        counts
    }
}

#[test]
fn a_slow_partition_leaves_half_of_the_window_to_the_others() {
    let mut leading = Leading::new(&[true, true]);
    assert_eq!(leading.push(), [5, 5]);
    for offset in [5, 10] {
        leading.confirm(1, offset);
        assert_eq!(leading.push(), [0, 5]);
    }
}

#[test]
fn streams_take_turns_and_a_stopped_one_returns_its_bytes() {
    let mut leading = Leading::new(&[true; 5]);
    assert_eq!(leading.push(), [2; 5]);
    leading.report(0, StreamAction::Stop);
    assert_eq!(leading.push(), [0, 1, 1, 0, 0]);
    leading.confirm(1, 3);
    assert_eq!(leading.push(), [0, 1, 0, 1, 1]);
}

#[test]
fn replicas_that_catch_up_have_a_window_of_their_own() {
    assert_eq!(Leading::new(&[false, false, false, true]).push(), [4, 3, 3, 5]);
}

#[test]
fn a_shard_uses_what_the_others_leave_of_a_window_and_at_least_an_equal_part() {
    let shared = Arc::<SharedLink>::default();
    let [mut first, mut second, _idle @ ..] =
        [(); 5].map(|()| Leading::sharing(Arc::clone(&shared), PORTION_BYTES, &[true, true]));
    assert_eq!(first.push(), [5, 5]);
    assert_eq!(second.push(), [1, 1]);
    first.report(0, StreamAction::Stop);
    first.report(1, StreamAction::Stop);
    first.push();
    second.confirm(0, 1);
    second.confirm(1, 1);
    assert_eq!(second.push(), [5, 5]);
}

#[test]
fn a_replica_that_catches_up_waits_for_receipts_unless_producers_fill_the_link() {
    let mut leading = Leading::sharing(Arc::default(), PORTION_BYTES, &[false]);
    assert_eq!(leading.push(), [8]);
    leading.report(0, StreamAction::Received { offset: 1 });
    assert_eq!(leading.push(), [2]);
    // Five pushes are half of a window.
    assert_eq!(Leading::sharing(Arc::default(), PORTION_BYTES, &[false, true]).push(), [5, 5]);
}

#[test]
fn a_follower_that_is_about_to_join_the_isr_does_not_wait_behind_a_backlog() {
    let mut leading = Leading::sharing(Arc::default(), PORTION_BYTES, &[false, false]);
    assert_eq!(leading.push(), [4, 4]);
    leading.broker = Some(isr::active_broker());
    leading.confirm(1, 4);
    assert_eq!(leading.push()[1], 5);
}

#[test]
fn streams_gather_their_batches_only_while_the_follower_is_busy() {
    let mut leading = Leading::new(&[true, true]);
    let terms =
        LinkTerms { node_id: 2, broker_epoch: -1, window_bytes: 1 << 20, push_bytes_max: 100 };
    leading.pusher.open(LINK, terms, Arc::default());
    assert_eq!(leading.push(), [100, 100]);
    let append_and_push = |leading: &mut Leading, sequence| {
        leading.benches[0].append(sequence, 1).expect("appended");
        leading.pusher.partition_changed(of(0));
        leading.push()[0]
    };
    leading.now_ms = 80;
    leading.confirm(1, 1);
    assert_eq!(append_and_push(&mut leading, 100), 1, "the follower is only far away");
    leading.now_ms = 400;
    leading.confirm(1, 2);
    assert_eq!(append_and_push(&mut leading, 101), 0);
    assert_eq!(append_and_push(&mut leading, 102), 0);
    leading.confirm(0, 101);
    assert_eq!(leading.push(), [2, 0], "its own confirmation lets a stream catch up");
    leading.confirm(0, 103);
    leading.confirm(1, 100);
    let pushes: usize = (103..200).map(|sequence| append_and_push(&mut leading, sequence)).sum();
    assert_eq!(pushes, BUSY_PUSHES);
}

#[test]
fn a_cursor_leads_to_the_new_batches_or_to_nothing() {
    let mut bench = Bench::new(Durability::Written);
    bench.append(0, 3).expect("appended");
    let cursor = bench.partition.log.cursor();
    let before = bench.partition.log.size_bytes();
    bench.append(3, 2).expect("appended");
    bench.append(5, 1).expect("appended");
    let bytes = (bench.partition.log.size_bytes() - before) as usize;
    let read = |bench: &Bench, cursor, bytes_max| {
        let slices = bench.partition.log.read_since(cursor, bytes_max)?;
        BatchRun::of(slices.iter().map(AsRef::as_ref)).map(|run| (run.end_offset, run.bytes))
    };
    assert_eq!(read(&bench, cursor, bytes), Some((6, bytes)));
    assert_eq!(read(&bench, cursor, bytes - 1), None);
    bench.settle();
    assert!(bench.partition.log.evict(1) > 0);
    assert_eq!(read(&bench, cursor, bytes), None, "the batches have left the memory");
    bench.partition.log.roll_now();
    bench.append(6, 50).expect("appended");
    assert_eq!(read(&bench, cursor, 1 << 20), None, "they are in another segment");
}

#[test]
fn the_high_watermark_waits_for_the_leaders_own_write() {
    let mut leading = Leading::new(&[true]);
    leading.push();
    leading.confirm(0, 5);
    let bench = &mut leading.benches[0];
    bench.advance();
    assert_eq!(bench.partition.high_watermark(), 0);
    bench.settle();
    bench.advance();
    assert_eq!(bench.partition.high_watermark(), 5);
}

#[test]
fn lag_counts_from_the_last_skipped_check_even_if_the_log_is_reopened() {
    let mut bench = Leading::new(&[true]).benches.remove(0);
    assert!(!bench.partition.needs_follower_check(), "the follower has all that is durable");
    bench.settle();
    let is_dropped_at = |partition: &mut Partition<SimMemory>, now_ms| {
        assert!(partition.needs_follower_check());
        partition.note_skipped_check(now_ms - 1000);
        partition.check_followers(now_ms, 1500);
        partition.take_isr_change().is_some()
    };
    assert!(!is_dropped_at(&mut bench.partition, 60_000));
    let topic = Arc::clone(&bench.partition.topic);
    let (log, leader) = bench.partition.into_parts();
    let mut reopened = Partition::new(topic, 0, TopicRules::default(), log, 0);
    reopened.resume(leader.expect("it led"));
    assert!(is_dropped_at(&mut reopened, 61_000));
}

#[test]
fn a_follower_cannot_confirm_what_it_was_not_sent() {
    let mut leading = Leading::new(&[true]);
    leading.push();
    assert!(matches!(leading.confirm(0, 6), Some(LeaderPush::Refused { .. })));
    assert_eq!(leading.benches[0].partition.followers()[0].durable_offset, 0);
}

#[test]
fn a_reopened_leader_appends_what_it_had_pushed_and_nothing_else() {
    let mut leading = Leading::new(&[true]);
    leading.push();
    let before = leading.benches.remove(0).partition.into_parts().1.expect("it led");
    let Bench { mut memory, mut partition, .. } =
        Bench::open(SimDisk::new(1), Durability::Written, 0);
    assert!(
        partition
            .restore_pushed(WallTime::from_millis(0), &mut SimMemory::new(0), &before, 3)
            .is_err()
    );
    for _ in 0..2 {
        partition
            .restore_pushed(WallTime::from_millis(0), &mut memory, &before, 3)
            .expect("appended");
        assert_eq!(partition.log.end_offset(), 5);
    }
}

#[test]
#[allow(clippy::disallowed_methods, reason = "any time will do")]
fn a_stream_whose_write_stalls_is_stopped_and_starts_again_when_it_is_durable() {
    let mut receiver = PushReceiver::default();
    let mut schedule = FollowerFetchSchedule::default();
    let began = Instant::now();
    let at = |offset| FetchPosition { leader_epoch: 3, offset, last_epoch: 3, log_start: 0 };
    receiver.start(of(0), at(0), false);
    let stream = receiver.take_entries()[0].stream;
    receiver.appended(began, of(0), at(10), false);
    let mut poll = |receiver: &mut PushReceiver, waits: u32, durable| {
        let now = began + WRITE_WAIT_MAX * waits / 2;
        receiver.stop_stalled(now);
        receiver.confirm(now, &mut schedule, of(0), |_| Some((durable, 0)));
        let actions: Vec<_> = receiver.take_entries().iter().map(|it| it.action).collect();
        (actions, schedule.has_due(now))
    };
    let confirm = |offset| StreamAction::Confirm { offset, log_start: 0 };
    assert_eq!(poll(&mut receiver, 1, 4), (vec![confirm(4)], false));
    assert_eq!(poll(&mut receiver, 2, 4), (vec![], false), "it has made progress lately");
    assert_eq!(poll(&mut receiver, 3, 4), (vec![StreamAction::Stop], false));
    assert_eq!(receiver.position(stream), None);
    assert_eq!(poll(&mut receiver, 4, 10), (vec![confirm(10), StreamAction::Stop], true));
}
