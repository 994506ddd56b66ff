//! The initialization, change and deletion of states.

use super::*;
use crate::group::share::ListInitializedPartitions;

const BUSY: ErrorCode = ErrorCode::CoordinatorLoadInProgress;

/// An empty group that has states for the topics `a` and `b`.
fn used() -> Fixture {
    let mut it = Fixture::new();
    it.beat("m", 0, &["a", "b"]);
    it.finish(&[]);
    it.beat("m", -1, &[]);
    it
}

fn initialized(it: &mut Fixture) -> Vec<TopicPartition> {
    match it.ask(|to| {
        group::GroupEvent::Share(ShareGroupEvent::Initialized(
            to,
            ListInitializedPartitions { group_id: "g".into() },
        ))
    }) {
        group::GroupResponse::Share(ShareGroupResponse::Initialized(partitions)) => partitions,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_failed_initialization_is_repeated_after_a_pause_with_a_higher_epoch() {
    let mut it = Fixture::new();
    it.set_topic("a", 2);
    it.beat("m", 0, &["a"]);
    it.finish(&[]);
    it.set_topic("a", 4);
    it.beat("m", 2, &[]);
    it.finish(&[a(2)]);
    assert_eq!(assigned(&it.beat("m", 3, &[])), Some(vec![a(0), a(1), a(3)]));
    for (pause_ms, state_epoch) in [(1_000, 5), (2_000, 6)] {
        it.pass(pause_ms - 1);
        it.beat("m", state_epoch - 1, &[]);
        assert_eq!(it.call, None);
        it.pass(1);
        it.beat("m", state_epoch - 1, &[]);
        let request = StateRequest::Initialize { state_epoch, start_offset: 0 };
        assert_eq!(it.call.as_ref().expect("a call").requests, [(a(2), request)]);
        it.finish(&[a(2)]);
    }
    it.restart_unchanged();
    it.beat("m", 6, &[]);
    it.finish(&[]);
    assert_eq!(it.states[&a(2)], (7, 0), "a new coordinator does not wait");
}

#[test]
fn a_partition_whose_first_initialization_has_failed_does_not_count_as_added() {
    let mut it = Fixture::new();
    it.beat("m", 0, &["a", "b"]);
    it.finish(&[a(3)]);
    assert_eq!(initialized(&mut it), [b()]);
    it.restart_unchanged();
    it.beat("m", 2, &[]);
    it.finish(&[]);
    assert_eq!(Vec::from_iter(it.states.values().map(|(_, start)| *start)), [-1; 5]);
}

#[test]
fn new_partitions_get_states_and_deleted_topics_are_forgotten() {
    let mut it = used();
    it.set_topic("a", 5);
    it.beat("m", 0, &["a"]);
    assert_eq!(it.call.as_ref().map(|call| call.requests.len()), Some(1));
    it.delete_topic("a", true);
    it.finish(&[]);
    it.delete_topic("b", false);
    assert_eq!(it.group().expect("a group").own.states.topics().count(), 1);
    it.pass(600_000);
    assert_eq!(it.group().expect("a group").own.states.topics().count(), 0);
    it.restart_unchanged();
}

#[test]
fn offsets_are_altered_only_in_an_empty_group_and_may_create_it() {
    let mut it = Fixture::new();
    let altering = it.alter(&[(a(1), 7), (b(), 9)]);
    assert_eq!((it.outcome(altering), it.types_since(0)), (None, vec![15]));
    assert_eq!(it.beat("m", 0, &["a"]).error_code, BUSY);
    let second = it.alter(&[(a(1), 8)]);
    assert_eq!(it.outcome(second), Some(BUSY));
    it.finish(&[b()]);
    assert_eq!((it.outcome(altering), initialized(&mut it)), (Some(UNAVAILABLE), vec![a(1)]));

    it.beat("m", 0, &["a"]);
    it.finish(&[]);
    assert_eq!((it.states[&a(0)], it.states[&a(1)]), ((2, 0), (1, 7)));
    for ticket in [it.alter(&[(a(1), 8)]), it.delete_offsets(&[b().topic]), it.delete_group()] {
        assert_eq!(it.outcome(ticket), Some(ErrorCode::NonEmptyGroup));
    }
}

#[test]
fn deleted_offsets_begin_anew() {
    let mut it = used();
    let deleting = it.delete_offsets(&[a(0).topic]);
    it.finish(&[]);
    assert_eq!((it.outcome(deleting), initialized(&mut it)), (Some(NONE), vec![b()]));
    let again = it.delete_offsets(&[a(0).topic]);
    let nothing = group::GroupResponse::Share(ShareGroupResponse::Offsets(Ok(StateResults::new())));
    assert_eq!(it.responses.remove(&again), Some(nothing));
    it.beat("m", 0, &["a", "b"]);
    assert_eq!(it.bench.call.map(|call| call.requests.len()), Some(4));
}

#[test]
fn a_group_stays_until_all_its_states_are_deleted() {
    let mut it = used();
    let failing = it.delete_group();
    it.finish(&[a(1)]);
    assert_eq!((it.outcome(failing), it.states.len()), (Some(UNAVAILABLE), 1));
    let unloaded = it.delete_group();
    assert_eq!(it.groups.unload(), [unloaded]);
    it.restart();

    let deleting = it.delete_group();
    let written = it.log.len();
    it.finish(&[]);
    assert_eq!((it.outcome(deleting), it.states.len()), (Some(NONE), 0));
    assert_eq!(it.types_since(written), [15, -12, -15, -11]);
    assert_eq!(it.groups.bytes(), 0);
    it.check_tombstones();
}
