//! Group, target and member epochs, and timeouts.
//!
//! Numbered rules are those of `wire/PROTOCOL.md`.

use super::*;
use crate::group::consumer::MemberState;
use crate::group::hash;

/// Returns the partitions of `topic` that are currently assigned to `member`.
fn has(fixture: &Fixture, member: &str, topic: &str) -> Vec<i32> {
    let assigned = &fixture.group.members[member].assigned;
    assigned.get(&fixture.topic(topic)).map(|of| of.keys().copied().collect()).unwrap_or_default()
}

#[test]
fn rule_75_a_partition_moves_when_its_owner_no_longer_lists_it() {
    let mut fixture = Fixture::new();
    fixture.good(&join("m", &["a"]));
    // The second member enters the new epoch at once, but has no partitions yet.
    let joined = fixture.good(&join("n", &["a"]));
    assert_eq!((joined.member_epoch, assigned(&joined)), (3, Vec::new()));
    assert_eq!(fixture.group.members["n"].state, MemberState::UnreleasedPartitions);

    // The first member is told to keep two partitions, and stays in its old epoch.
    let told = fixture.good(&alive("m", 2));
    assert_eq!((told.member_epoch, assigned(&told)), (2, fixture.list(&[("a", &[0, 1])])));
    assert_eq!(fixture.group.members["m"].state, MemberState::UnrevokedPartitions);
    // While the first member still reports all four partitions, none of them moves.
    let all = fixture.list(&[("a", &[0, 1, 2, 3])]);
    assert_eq!(fixture.good(&owning("m", 2, all)).assignment, None);
    assert_eq!(fixture.good(&alive("n", 3)).assignment, None);
    // Once it reports only two, it enters the new epoch and the second member gets the rest.
    let kept = fixture.list(&[("a", &[0, 1])]);
    assert_eq!(fixture.good(&owning("m", 2, kept)).member_epoch, 3);
    let given = fixture.good(&alive("n", 3));
    assert_eq!(assigned(&given), fixture.list(&[("a", &[2, 3])]));
    assert_eq!(fixture.group.state(), "Stable");
    check_owners(&fixture.group);
}

#[test]
fn rule_75_who_leaves_makes_room() {
    let mut fixture = Fixture::new();
    fixture.good(&join("m", &["a"]));
    fixture.good(&join("n", &["a"]));
    let request = alive("m", -1);
    let response = fixture.heartbeat(1, &request);
    assert_eq!(kinds(&response.records), ["-current", "-target", "-member", "epoch"]);
    assert_eq!((response.response.member_epoch, response.response.assignment), (-1, None));
    assert_eq!(fixture.group.state(), "Assigning");
    assert_eq!(assigned(&fixture.good(&alive("n", 3))), fixture.list(&[("a", &[0, 1, 2, 3])]));
    // The last member leaves. The empty group exists until its tombstones are written.
    fixture.good(&alive("n", -1));
    assert_eq!((fixture.group.state(), fixture.is_recorded()), ("Empty", true));
    let ends = fixture.group.tombstones();
    assert_eq!(kinds(&ends), ["-target epoch", "-partitions", "-epoch"]);
    fixture.log.extend(ends);
    assert!(!fixture.is_recorded());
}

#[test]
fn rule_75_null_is_unchanged_and_a_new_subscription_is_an_epoch() {
    let mut fixture = Fixture::new();
    fixture.good(&join("m", &["a"]));
    let mut request = alive("m", 2);
    request.subscribed_topic_names = Some(vec!["b".to_string()]);
    request.rack_id = Some("r".to_string());
    // The partitions of the old subscription are revoked first.
    let told = fixture.good(&request);
    assert_eq!((told.member_epoch, assigned(&told)), (2, Vec::new()));
    assert_eq!(fixture.group.epoch, 3);
    let told = fixture.good(&owning("m", 2, Vec::new()));
    assert_eq!((told.member_epoch, assigned(&told)), (3, fixture.list(&[("b", &[0, 1])])));
    let member = &fixture.group.members["m"];
    assert_eq!((member.rack_id.as_deref(), member.rebalance_timeout_ms), (Some("r"), 60_000));
    // The same set of topics with a duplicate name does not count as a change.
    request.member_epoch = 3;
    request.subscribed_topic_names = Some(vec!["b".to_string(), "b".to_string()]);
    fixture.good(&request);
    assert_eq!(fixture.group.epoch, 3);
}

#[test]
fn rule_75_topics_that_come_grow_and_go_are_epochs() {
    let mut fixture = Fixture::new();
    fixture.good(&join("m", &["a", "later"]));
    assert_eq!(fixture.group.epoch, 2);
    // Creating a topic without subscribers changes nothing.
    fixture.world.create("other", 9);
    fixture.good(&alive("m", 2));
    assert_eq!(fixture.group.epoch, 2);
    fixture.world.create("later", 1);
    let told = fixture.good(&alive("m", 2));
    let expected = fixture.list(&[("a", &[0, 1, 2, 3]), ("later", &[0])]);
    assert_eq!((told.member_epoch, assigned(&told)), (3, expected));
    fixture.world.grow("later", 1);
    fixture.good(&alive("m", 3));
    assert_eq!((fixture.group.epoch, has(&fixture, "m", "later")), (4, vec![0, 1]));
    let gone = fixture.topic("later");
    fixture.world.delete("later");
    let told = fixture.good(&alive("m", 4));
    assert_eq!((told.member_epoch, assigned(&told).len()), (4, 1));
    assert!(
        fixture.group.members["m"].held_since(gone, 0).is_some(),
        "until it is no longer listed"
    );
    let owned = fixture.list(&[("a", &[0, 1, 2, 3])]);
    assert_eq!(fixture.good(&owning("m", 4, owned)).member_epoch, 5);
    // A topic that is recreated with the same name counts as a new topic.
    fixture.world.create("later", 1);
    fixture.good(&alive("m", 5));
    assert_eq!(has(&fixture, "m", "later"), [0]);
    // After a restart the group checks its topics again and finds no change.
    fixture.group = read_back(&fixture.log);
    fixture.good(&alive("m", 6));
    assert_eq!(fixture.group.epoch, 6);
}

#[test]
fn rule_75_targets_are_not_made_more_often_than_the_interval() {
    let mut fixture = Fixture::new();
    fixture.config.assignment_interval_ms = 1_000;
    fixture.good(&join("m", &["a"]));
    let joined = fixture.good(&join("n", &["a"]));
    // The group is in epoch 3, but its target assignment is still in epoch 2.
    assert_eq!((joined.member_epoch, fixture.group.epoch), (2, 3));
    assert_eq!(fixture.group.state(), "Assigning");
    fixture.now_ms += 999;
    assert_eq!(fixture.good(&alive("n", 2)).member_epoch, 2);
    fixture.now_ms += 1;
    assert_eq!(fixture.good(&alive("n", 2)).member_epoch, 3);
    assert_eq!(fixture.group.state(), "Reconciling");
}

#[test]
fn rule_75_silent_members_are_fenced() {
    let mut fixture = Fixture::new();
    fixture.good(&join("m", &["a"]));
    fixture.good(&join("n", &["a"]));
    assert_eq!(fixture.group.next_deadline_ms(), Some(fixture.now_ms + 45_000));
    fixture.now_ms += 30_000;
    fixture.good(&alive("n", 3));
    assert_eq!(fixture.timer(), []);
    fixture.now_ms += 15_000;
    assert_eq!(kinds(&fixture.timer()), ["-current", "-target", "-member", "epoch"]);
    assert_eq!(fixture.bad(&alive("m", 2)).0, ErrorCode::UnknownMemberId);
    assert_eq!(fixture.group.next_deadline_ms(), Some(fixture.now_ms + 30_000));
    // After a restart every member gets a full session timeout.
    fixture.group = read_back(&fixture.log);
    assert_eq!(fixture.group.next_deadline_ms(), None);
    fixture.group.loaded(fixture.now_ms, 45_000);
    assert_eq!(fixture.group.next_deadline_ms(), Some(fixture.now_ms + 45_000));
}

#[test]
fn rule_75_who_gives_nothing_up_is_fenced_after_its_rebalance_timeout() {
    let mut fixture = Fixture::new();
    let mut request = join("m", &["a"]);
    request.rebalance_timeout_ms = 10_000;
    fixture.good(&request);
    fixture.good(&join("n", &["a"]));
    let all = fixture.list(&[("a", &[0, 1, 2, 3])]);
    fixture.good(&owning("m", 2, all.clone()));
    fixture.now_ms += 9_999;
    fixture.good(&owning("m", 2, all.clone()));
    fixture.good(&alive("n", 3));
    assert_eq!(fixture.timer(), []);
    fixture.now_ms += 1;
    assert_eq!(kinds(&fixture.timer()), ["-current", "-target", "-member", "epoch"]);
    assert_eq!(fixture.bad(&owning("m", 2, all)).0, ErrorCode::UnknownMemberId);
    assert_eq!(assigned(&fixture.good(&alive("n", 3))), fixture.list(&[("a", &[0, 1, 2, 3])]));
    // A member that releases its partitions in time is not fenced.
    fixture.good(&request);
    fixture.good(&alive("n", 4));
    fixture.now_ms += 5_000;
    let kept: Vec<i32> = has(&fixture, "n", "a");
    let kept = fixture.list(&[("a", &kept)]);
    fixture.good(&owning("n", 4, kept));
    fixture.now_ms += 30_000;
    assert_eq!(fixture.timer(), []);
}

#[test]
fn rule_75_a_state_of_a_later_kafka_is_given_up() {
    let mut fixture = Fixture::new();
    fixture.good(&join("m", &["a"]));
    let mut strange = fixture.group.members["m"].clone();
    strange.state = MemberState::Unknown;
    let record = crate::group::consumer::records::assignment("g", &strange.id, Some(&strange));
    fixture.log.push(record);
    fixture.group = read_back(&fixture.log);
    let (code, message) = fixture.bad(&alive("m", 2));
    assert_eq!(code, ErrorCode::FencedMemberEpoch);
    assert!(message.starts_with("The consumer group member is in a unknown state."));
    assert_eq!(fixture.good(&owning("m", 2, Vec::new())).member_epoch, 2);
    assert_eq!(fixture.group.members["m"].state, MemberState::Stable);
}

#[test]
fn rule_76_a_record_of_kafka_4_0_is_ended() {
    let mut fixture = Fixture::new();
    fixture.good(&join("m", &["a"]));
    let key = ringlog_wire::records::group::ConsumerGroupPartitionMetadataKey {
        group_id: "g".to_string(),
    };
    let value = Some(Default::default());
    fixture.log.push(GroupRecord::ConsumerGroupPartitionMetadata { key, value });
    fixture.group = read_back(&fixture.log);
    let request = alive("m", 2);
    let response = fixture.heartbeat(1, &request);
    assert_eq!(kinds(&response.records), ["-partitions"]);
    assert_eq!(fixture.good(&request).assignment, None);
}

#[test]
fn rule_75_members_that_fall_silent_together_go_together() {
    let mut fixture = Fixture::new();
    fixture.read_back_steps = 1_000;
    for number in 0..300 {
        fixture.good(&join(&format!("m{number}"), &["a"]));
    }
    fixture.now_ms += 45_000;
    let records = fixture.timer();
    assert_eq!(records.len(), 3 * 300 + 1, "an end for each, and one epoch");
    assert!(fixture.group.is_empty());
    assert_eq!(fixture.group.next_deadline_ms(), None);
}

#[test]
fn rule_75_what_ends_of_members_a_batch_does_not_hold_waits_for_the_next() {
    let mut fixture = Fixture::new();
    fixture.read_back_steps = 1_000;
    for number in 0..300 {
        fixture.good(&join(&format!("m{number}"), &["a"]));
    }
    fixture.now_ms += 45_000;
    fixture.config.batch_bytes_max = 20_000;
    let mut turns = 0;
    while fixture.group.next_deadline_ms().is_some_and(|due_ms| due_ms <= fixture.now_ms) {
        let records = fixture.timer();
        assert!(crate::group::records::batch_bytes(&records) <= 20_000);
        turns += 1;
    }
    assert!((2..20).contains(&turns), "{turns}");
    assert!(fixture.group.is_empty());
}

#[test]
fn rule_75_all_partitions_of_a_member_share_its_id() {
    let mut fixture = Fixture::new();
    let long = "m".repeat(1_025);
    let refused = (ErrorCode::InvalidRequest, "MemberId can't be longer than 1024 bytes.");
    let (code, message) = fixture.bad(&join(&long, &["a"]));
    assert_eq!((code, message.as_str()), refused);
    let mut named = join("m", &["a"]);
    named.instance_id = Some(long.clone());
    assert_eq!(fixture.bad(&named).1, "InstanceId can't be longer than 1024 bytes.");

    fixture.world.create("large", 2_000);
    let before = fixture.group.bytes();
    fixture.good(&join(ringlog_wire::text::after(&long, 1), &["large"]));
    let owners: Vec<_> = fixture.group.own.owners.values().flat_map(|of| of.values()).collect();
    assert_eq!(owners.len(), 2_000);
    assert!(owners.iter().all(|id| std::sync::Arc::ptr_eq(id, owners[0])));
    let bytes = fixture.group.bytes() - before;
    assert!((2_000 * 40..2_000 * 100).contains(&bytes), "{bytes}");
}

#[test]
fn the_topics_are_hashed_only_when_they_or_their_names_have_changed() {
    let mut fixture = Fixture::new();
    let hashed = |fixture: &mut Fixture, request| {
        fixture.good(&request);
        let partitions = fixture.world.rack_lookups.take();
        let expected = hash::of_existing(fixture.group.own.topics.names(), &fixture.world);
        fixture.world.rack_lookups.take();
        assert_eq!(fixture.group.metadata_hash, expected);
        partitions
    };
    assert_eq!(hashed(&mut fixture, join("m", &["a"])), 4);
    assert_eq!(hashed(&mut fixture, join("n", &["a"])), 0);
    assert_eq!(hashed(&mut fixture, join("o", &["a"])), 0);
    assert_eq!(hashed(&mut fixture, join("p", &["b"])), 6);
    fixture.world.grow("a", 1);
    assert_eq!(hashed(&mut fixture, alive("m", -1)), 7);
    assert_eq!(hashed(&mut fixture, alive("n", -1)), 0);
    assert_eq!(hashed(&mut fixture, alive("o", -1)), 2);
}
