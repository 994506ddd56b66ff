//! Seeds in which the source elects, compacts, truncates, expires, is created again and disappears,
//! while our brokers crash. Each ends with a promotion or a failover, also under crashes.
//!
//! - The copy is one path through all that the source ever had, as [`super::log`] explains.
//! - It keeps every batch that a consumer has seen until the source deletes that, and takes no
//!   write before its promotion.
//! - It catches up, or it says why it cannot. Only a source that has lost records may stop it.
//! - A planned promotion loses nothing.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use ringlog_metadata::mirror::{MirrorChange, TopicPhase};
use ringlog_mirror::status::MirrorStatus;
use ringlog_shard::sim::{self, Crash};
use ringlog_simulation::seeds;

use super::source::{Release, Source};
use super::{Mirrored, TOPIC, sleep_up_to};
use crate::stories::{Setup, Story, seconds, tell_seed};

/// For how long the source is busy and goes wrong.
const FAULTY_SPAN: Duration = Duration::from_secs(25);

#[test]
fn mirrors_violate_no_invariant() {
    seeds::run(seeds::fraction(2, 4), |seed| tell_seed(seed, Setup::DEFAULT, exercise));
}

async fn exercise(story: Story) {
    let mut random = sim::random();
    let release = random.pick(&[Release::Modern, Release::WithoutTopicIds]);
    let source = Source::start(release, random.range(1..4) as usize);
    for index in source.partitions() {
        let mut log = source.log(index);
        log.write(random.index(30));
        log.compact(random.pick(&[0, 50]));
        log.delete_before(random.pick(&[0, 0, 4, 1000]));
    }
    let mirrored = Mirrored::new(story, source);
    mirrored.create(&[("cleanup.policy", "compact,delete")]).await;

    let seen = Rc::new(RefCell::new(BTreeSet::new()));
    let may_crash = Rc::new(Cell::new(true));
    sim::spawn(watch(mirrored.clone(), seen.clone()));
    sim::spawn(crash_brokers(mirrored.clone(), may_crash.clone()));
    let loses_records = random.percent(50);
    run_source(&mirrored.source, release, loses_records).await;

    let is_planned = random.percent(60) && has_caught_up(&mirrored, loses_records).await;
    if is_planned {
        mirrored.promote().await;
    } else {
        mirrored.source.is_down.set(random.percent(50));
        sim::spawn(keep_writing(mirrored.source.clone()));
        mirrored.change(MirrorChange::Failover(Vec::new())).await;
    }
    mirrored.await_promotion().await;
    sleep_up_to(seconds(2)).await;
    may_crash.set(false);
    mirrored.story.wait_until("the crashes end", || Rc::strong_count(&may_crash) == 1).await;

    let mut copied = BTreeSet::new();
    for index in mirrored.source.partitions() {
        let copy = mirrored.check_promoted(index).await;
        let log = mirrored.source.log(index);
        assert!(!is_planned || log.start == log.end || log.is_last(&copy), "records are missing");
        copied.extend(mirrored_batches(index, copy));
    }
    let lost = seen.borrow().difference(&copied).count();
    assert_eq!(lost, 0, "batches that a consumer has seen are gone");
}

/// The index of a partition, and the bytes of one of its batches.
type PartitionBatch = (i32, Vec<u8>);

fn mirrored_batches(index: i32, batches: Vec<Vec<u8>>) -> impl Iterator<Item = PartitionBatch> {
    batches.into_iter().map(move |batch| (index, batch))
}

/// Reads the copy, and tries to write to it.
async fn watch(mirrored: Mirrored, seen: Rc<RefCell<BTreeSet<PartitionBatch>>>) {
    while mirrored.phase() != Some(TopicPhase::Promoted) {
        let index = sim::random().pick(&Vec::from_iter(mirrored.source.partitions()));
        if let Some(mut batches) = mirrored.try_read(index).await {
            batches.truncate(mirrored.source.log(index).check_copy(&batches));
            seen.borrow_mut().extend(mirrored_batches(index, batches));
        }
        let is_written = mirrored.try_write(index).await.is_none();
        assert!(
            !is_written || mirrored.phase() == Some(TopicPhase::Promoted),
            "a copy is writable"
        );
        sleep_up_to(seconds(1)).await;
    }
}

async fn crash_brokers(mirrored: Mirrored, may_crash: Rc<Cell<bool>>) {
    let mut random = sim::random();
    while may_crash.get() {
        // A new phase ends the pause, so that crashes also hit the short steps of a promotion.
        let phase = mirrored.phase();
        let deadline = sim::elapsed() + seconds(random.range(1..16));
        let is_time = || mirrored.phase() != phase || sim::elapsed() >= deadline;
        mirrored.story.wait_until("the next crash", is_time).await;
        sleep_up_to(seconds(1)).await;
        let id = random.range(1..4) as i32;
        let downtime = Duration::from_millis(random.pick(&[100, 3000]));
        match random.below(5) {
            0 => mirrored.story.broker(id).machine.reset_connections(100),
            1 => mirrored.crash(&[1, 2, 3], Crash::Kill, downtime).await,
            2 => mirrored.crash(&[id], Crash::Kill, downtime).await,
            _ => mirrored.crash(&[id], Crash::PowerLoss, downtime).await,
        }
    }
}

/// Writes to the source, and lets things happen there. It ends with no open transaction.
async fn run_source(source: &Source, release: Release, loses_records: bool) {
    let mut random = sim::random();
    let partitions = Vec::from_iter(source.partitions());
    // Without topic ids, a new topic whose batches are gone too cannot be told from the old one.
    let is_recreated = loses_records && random.percent(25);
    let may_remove = !is_recreated || release == Release::Modern;
    let deadline = sim::elapsed() + FAULTY_SPAN;
    while sim::elapsed() < deadline {
        sleep_up_to(Duration::from_millis(200)).await;
        let index = random.pick(&partitions);
        let producer = random.pick(&[7, 8]);
        let end = source.log(index).end;
        match random.below(100) {
            0 if is_recreated => source.recreate(random.index(100)).await,
            1 if loses_records => source.log(index).elect_uncleanly(random.index(6)),
            2 if loses_records && may_remove => source.log(index).delete_before(end - 1),
            3..6 if may_remove => source.log(index).compact(50),
            6..10 => source.log(index).elect(),
            10 => source.is_down.set(true),
            11..16 => source.is_down.set(false),
            16..30 => source.log(index).write_in_transaction(producer),
            30..40 => source.log(index).end_transaction(producer, random.percent(50)),
            _ => source.log(index).write(random.index(4)),
        }
    }
    source.is_down.set(false);
    for index in partitions {
        for producer in [7, 8] {
            source.log(index).end_transaction(producer, true);
        }
    }
}

async fn keep_writing(source: Rc<Source>) {
    loop {
        source.log(0).write_in_transaction(7);
        sleep_up_to(Duration::from_millis(100)).await;
    }
}

/// Waits until each partition has caught up, or has stopped. Returns whether none has stopped.
async fn has_caught_up(mirrored: &Mirrored, may_stop: bool) -> bool {
    // The reports are up to a second old.
    sim::sleep(seconds(3)).await;
    let has_ended = |status: &MirrorStatus| {
        status.topics[TOPIC].all_report(|report| {
            let end = mirrored.source.log(report.partition).end;
            (report.is_attached && report.end == end) || (may_stop && report.problem.is_some())
        })
    };
    mirrored.await_status("catching up", has_ended).await.problems().is_empty()
}
