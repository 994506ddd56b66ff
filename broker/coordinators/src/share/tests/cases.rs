//! Written cases for what the simulator's model leaves open.

use std::ops::Range;

use ringlog_metadata::group_config::ShareSettings;
use ringlog_wire::ErrorCode;

use crate::share::partition::{
    AcknowledgeType, Acknowledgement, AcquisitionLockHolder, DeliveryCounts, FetchDemand, LogBatch,
    OVERSHOOT_MAX, SharePartition, SharePartitionContext,
};
use crate::share::state::{ARCHIVED, AVAILABLE, StateBatch, StoredState};

/// A share partition with Kafka's default settings, one member, and a coordinator that never fails.
struct Queue {
    machine: SharePartition,
    settings: ShareSettings,
    tally: DeliveryCounts,
    /// The log's batches all have so many offsets.
    batch_offsets: i64,
    log_end: i64,
}

impl Queue {
    fn new(batch_offsets: i64, log_end: i64) -> Queue {
        let machine = SharePartition::load(&StoredState::default());
        let settings = Default::default();
        Queue { machine, settings, tally: DeliveryCounts::default(), batch_offsets, log_end }
    }

    /// Returns the offsets that the member gets, which must be consecutive.
    fn fetch(&mut self, records: i64, is_exact: bool) -> Option<Range<i64>> {
        let from = self.machine.next_offset(&self.settings)?;
        let size = self.batch_offsets;
        let batch = |at| LogBatch { offsets: at * size..(at + 1) * size, is_deliverable: true };
        let batches = (from / size..self.log_end / size).map(batch);
        let mut context =
            SharePartitionContext { now_ms: 0, settings: &self.settings, tally: &mut self.tally };
        let holder = AcquisitionLockHolder { member: "m".into(), session: 1 };
        let mut acquired = Vec::new();
        let demand = &mut FetchDemand { records, is_exact, range_records: i64::MAX };
        self.machine.acquire(&mut context, &holder, demand, from, batches, &mut acquired);
        assert!(acquired.is_sorted_by(|a, b| a.offsets.end == b.offsets.start), "{acquired:?}");
        Some(acquired.first()?.offsets.start..acquired.last()?.offsets.end)
    }

    /// Returns the write that follows, if there is one.
    fn acknowledge(&mut self, all: &[Acknowledgement]) -> Result<Option<StoredState>, ErrorCode> {
        let mut context =
            SharePartitionContext { now_ms: 0, settings: &self.settings, tally: &mut self.tally };
        self.machine.acknowledge(&mut context, "m", all).map_err(|(code, _)| code)?;
        let write = self.machine.begin_write(0);
        if write.is_some() {
            self.machine.end_write(true);
        }
        Ok(write)
    }
}

#[test]
fn a_record_that_fails_every_delivery_takes_no_other_record_with_it() {
    for (limit, poison) in [(3, 0), (5, 0), (5, 37), (5, 99), (10, 64)] {
        let mut queue = Queue::new(10, 100);
        let mut sizes = Vec::new();
        queue.settings.delivery_count_limit = limit;
        while let Some(offsets) = queue.fetch(500, false) {
            let fails = offsets.contains(&poison);
            sizes.extend(fails.then_some(offsets.end - offsets.start));
            let verdict = if fails { AcknowledgeType::Release } else { AcknowledgeType::Accept };
            queue.acknowledge(&[(offsets, verdict)]).unwrap();
        }
        assert_eq!((queue.tally.accepted, queue.tally.exhausted), (99, 1), "{sizes:?}");
        if limit == 5 {
            assert_eq!(sizes, [100, 100, 100, 50, 1]);
        }
    }
}

#[test]
fn only_a_strict_limit_splits_a_batch() {
    let mut queue = Queue::new(10, 100);
    assert_eq!(queue.fetch(1, false), Some(0..10));
    assert_eq!(queue.fetch(10, false), Some(10..20));
    assert_eq!(queue.fetch(11, false), Some(20..40));
    assert_eq!(queue.fetch(13, true), Some(40..53));
    assert_eq!(queue.fetch(1, false), Some(53..60));
    queue.acknowledge(&[(5..35, AcknowledgeType::Release)]).unwrap();
    assert_eq!(queue.fetch(6, false), Some(5..20));
    assert_eq!(queue.fetch(6, true), Some(20..26));
}

#[test]
fn a_million_records_wait_in_the_log_behind_one_that_is_not_acknowledged() {
    let mut queue = Queue::new(1, 1_000_000);
    assert_eq!(queue.fetch(1, false), Some(0..1));
    while let Some(offsets) = queue.fetch(7, false) {
        let write = queue.acknowledge(&[(offsets, AcknowledgeType::Accept)]).unwrap().unwrap();
        assert_eq!((write.start_offset, write.batches.len()), (0, 1));
    }
    assert_eq!((queue.machine.in_flight(), queue.machine.run_count()), (0..2000, 2));
    let write = queue.acknowledge(&[(0..1, AcknowledgeType::Accept)]).unwrap().unwrap();
    assert_eq!((write.start_offset, write.batches.len()), (2000, 0));
    assert_eq!(queue.fetch(i32::MAX.into(), false), Some(2000..4000));
    assert_eq!(queue.machine.run_count(), 1);
}

#[test]
fn a_batch_of_a_million_records_is_delivered_in_parts() {
    let mut queue = Queue::new(1_000_000, 1_000_000);
    assert_eq!(queue.fetch(1, false), Some(0..2000 + OVERSHOOT_MAX));
    assert_eq!(queue.fetch(1, false), None);
}

#[test]
fn a_write_counts_the_finished_records_behind_the_start_offset() {
    let mut queue = Queue::new(10, 10);
    queue.fetch(10, false);
    let all = [
        (0..2, AcknowledgeType::Accept),
        (3..5, AcknowledgeType::Reject),
        (5..6, AcknowledgeType::Release),
    ];
    let write = queue.acknowledge(&all).unwrap().unwrap();
    assert_eq!((write.start_offset, write.delivery_complete_count), (2, 2));
    assert_eq!(queue.acknowledge(&[(2..3, AcknowledgeType::Renew)]), Ok(None));
}

#[test]
fn extreme_offsets_cause_no_panic() {
    let mut queue = Queue::new(10, 10);
    queue.fetch(10, false);
    assert_eq!(
        queue.acknowledge(&[(-1..i64::MAX, AcknowledgeType::Gap)]),
        Err(ErrorCode::InvalidRequest)
    );
    let batch = |first_offset, last_offset, delivery_state, delivery_count| StateBatch {
        first_offset,
        last_offset,
        delivery_state,
        delivery_count,
    };
    // Anybody who may write to `__share_group_state` can store such a state.
    let batches = vec![
        batch(i64::MIN, 0, AVAILABLE, i16::MAX),
        batch(1, 1, 99, i16::MIN),
        batch(9, 5, ARCHIVED, 1),
        batch(2, i64::MAX, ARCHIVED, 1),
    ];
    queue.machine = SharePartition::load(&StoredState { batches, ..StoredState::default() });
    for offset in 0..2 {
        assert_eq!(queue.fetch(10, false), Some(offset..offset + 1));
        queue.acknowledge(&[(offset..offset + 1, AcknowledgeType::Accept)]).unwrap();
    }
    assert_eq!(queue.fetch(10, false), None);
}
