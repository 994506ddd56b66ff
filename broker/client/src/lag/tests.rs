//! The causes that follow from given facts.

use super::*;
use crate::group::MemberDescription;

/// Changes the group of [`lagging`], or what the brokers say.
type Change = fn(&mut GroupDescription, &mut LagFacts);

fn key() -> PartitionKey {
    ("t".into(), 0)
}

/// A stable group whose one member has read `t-0` up to offset 5 of 9.
fn lagging() -> GroupDescription {
    let member = MemberDescription {
        id: "m".into(),
        instance_id: None,
        client_id: "c".into(),
        host: "10.0.0.1".into(),
        assignment: BTreeMap::from([("t".into(), vec![0])]),
        tasks: None,
    };
    let row = GroupPartition {
        topic: "t".into(),
        partition: 0,
        committed: Some(5),
        end_offset: Some(9),
        lag: Some(4),
        member: Some("m".into()),
    };
    GroupDescription {
        name: "group".into(),
        state: "Stable".into(),
        members: vec![member],
        partitions: vec![row],
        ..GroupDescription::default()
    }
}

fn commit(group: &mut GroupDescription, offset: Option<i64>) {
    group.partitions[0].committed = offset;
    group.partitions[0].lag = offset.map(|offset| 9 - offset);
}

/// Opens a transaction at offset 5, which is `age_ms` old.
fn open(facts: &mut LagFacts, age_ms: i64) -> &mut TransactionOwner {
    facts.last_stable_offsets.insert(key(), 5);
    facts.owners.entry(key()).or_insert(TransactionOwner {
        producer_id: 7,
        transactional_id: Some("pay".into()),
        began_ms: Some(facts.now_ms - age_ms),
        timeout_ms: Some(900_000),
        is_hanging: false,
    })
}

fn stall(facts: &mut LagFacts, key: PartitionKey, health: PartitionHealth) {
    facts.offsets_partitions = 50;
    facts.stalled.insert(key, (health, "Why.".into()));
}

fn throttle(facts: &mut LagFacts, address: &str) {
    let throttled = ThrottledUser { user: "ann".into(), quota: "consumer_byte_rate".into() };
    facts.throttled.insert((address.parse().unwrap(), "c".into()), throttled);
}

/// Each case has the kinds of its causes, and some words of the last cause.
#[rustfmt::skip]
const CASES: &[(Change, &[&str], &str)] = &[
    (|_, _| {}, &[], ""),
    (|group, _| group.members.clear(), &["no_members"], "Start its consumers"),
    (|group, _| { group.members.clear(); commit(group, Some(9)) }, &[], ""),
    (|group, _| group.state = "NotReady".into(), &["not_ready"], "topology"),
    (|group, _| { group.state = "Reconciling".into(); group.members[0].assignment.clear() },
     &["rebalance"], "rebalancing"),
    (|group, _| group.members[0].assignment.clear(), &["unassigned"], "is assigned t-0."),
    (|group, _| { group.members[0].assignment.clear(); group.lacks_assignments = true }, &[], ""),
    (|group, _| { group.members[0].assignment.clear(); commit(group, Some(9)) }, &[], ""),
    (|_, facts| { open(facts, 200_000); }, &["open_transaction"],
     "holds t-0 at offset 5. Consumers with read_committed cannot read further until it ends. It \
      belongs to producer 7 with the transactional id \"pay\", and began 3 min ago. It is aborted \
      when it is 15 min old"),
    (|group, facts| { open(facts, 0); commit(group, None) }, &["open_transaction"], "0 s ago"),
    (|group, facts| { open(facts, 9_999); commit(group, Some(6)) }, &[], ""),
    (|group, facts| { open(facts, 10_000); commit(group, Some(6)) }, &["open_transaction"], "10 s"),
    (|group, facts| { open(facts, 10_000); commit(group, Some(9)) }, &[], ""),
    (|_, facts| open(facts, 0).is_hanging = true, &["open_transaction"], "It hangs"),
    (|_, facts| open(facts, 0).transactional_id = Some("\"`rm`\n".into()),
     &["open_transaction"], r#"id "\"'rm'\n", and"#),
    (|_, facts| { open(facts, 0); facts.owners.clear() }, &["open_transaction"], "may read"),
    (|group, facts| { open(facts, 0); group.members.clear() },
     &["no_members", "open_transaction"], "t-0"),
    (|_, facts| stall(facts, key(), PartitionHealth::Offline), &["offline"], "from t-0. Why."),
    // The end stands still, so the group seems to keep up.
    (|group, facts| { stall(facts, key(), PartitionHealth::BelowMinIsr); commit(group, Some(9)) },
     &["below_min_isr"], "from t-0. Why."),
    (|_, facts| stall(facts, (OFFSETS_TOPIC.into(), 47), PartitionHealth::BelowMinIsr),
     &["commits_fail"], "in __consumer_offsets-47. Why."),
    (|_, facts| stall(facts, (OFFSETS_TOPIC.into(), 46), PartitionHealth::BelowMinIsr), &[], ""),
    (|_, facts| { facts.start_offsets.insert(key(), 5); }, &[], ""),
    (|_, facts| { facts.start_offsets.insert(key(), 6); }, &["below_start"], "t-0 (offset 6)"),
    (|group, facts| { facts.start_offsets.insert(key(), 6); group.kind = "share".into() }, &[], ""),
    (|_, facts| throttle(facts, "10.0.0.1"), &["throttled"],
     r#"consumer_byte_rate throttles the user "ann" with the client id "c" at 10.0.0.1."#),
    (|_, facts| throttle(facts, "10.0.0.2"), &[], ""),
    (|group, facts| { throttle(facts, "10.0.0.1"); commit(group, Some(9)) }, &[], ""),
    (|group, _| commit(group, Some(10)), &["beyond_end"], "the end of t-0"),
];

#[test]
fn each_cause_follows_from_its_facts() {
    for (index, (change, kinds, words)) in CASES.iter().enumerate() {
        let mut group = lagging();
        let mut facts = LagFacts { now_ms: 1_000_000, ..LagFacts::default() };
        change(&mut group, &mut facts);
        let found = causes(&group, &facts);
        assert_eq!(Vec::from_iter(found.iter().map(|cause| cause.kind)), *kinds, "case {index}");
        assert!(found.last().is_none_or(|cause| cause.text.contains(words)), "{found:?}");
    }
}

#[test]
fn partitions_with_one_reason_share_a_cause() {
    let mut group = lagging();
    for partition in 1..=7 {
        group.partitions.push(GroupPartition { partition, ..group.partitions[0].clone() });
    }
    let found = causes(&group, &LagFacts::default());
    assert_eq!(found.len(), 1);
    assert!(found[0].text.contains("t-1, t-2, t-3, t-4, t-5 and 2 more."), "{found:?}");
}
