//! Bad input: a million group ids, members that never come back, endless metadata.

use super::*;
use crate::group::{FetchCommittedOffsets, JoinGroup, TxnCommit};
use crate::memory::with_reserve;

const LIMIT: usize = 1 << 20;

#[test]
#[ignore = "takes seconds"]
fn a_million_group_ids_do_not_fit_and_the_others_go_on() {
    let mut bench = Bench::limited(LIMIT);
    let members = bench.stable(1);
    let member = |request| OffsetCommitRequest {
        generation_id_or_member_epoch: 1,
        member_id: members[0].member_id.clone(),
        ..request
    };
    bench.commit(8, member(commits("a", &[(0, 1)])));
    let mut refused = 0;
    for group in 0..100_000 {
        let id = format!("group {group}");
        let error = match group % 3 {
            0 => bench.join_error(asks("").with(|request| request.group_id = id)),
            1 => bench.join_error(asks("").protocols(&[]).with(|request| request.group_id = id)),
            _ => {
                bench.commit(8, OffsetCommitRequest { group_id: id, ..commits("a", &[(0, 1)]) })[0]
                    .1
            }
        };
        match error {
            ErrorCode::CoordinatorNotAvailable => refused += 1,
            ErrorCode::MemberIdRequired | ErrorCode::None => {}
            ErrorCode::InconsistentGroupProtocol => {}
            other => panic!("{other:?}"),
        }
        if refused > 100 {
            break;
        }
    }
    assert!(refused > 100);
    assert!(bench.groups.bytes() <= LIMIT);
    // The existing group is not affected.
    assert_eq!(bench.heartbeat(&members[0]), ErrorCode::None);
    assert_eq!(bench.commit(8, member(commits("a", &[(0, 2)]))), [(0, ErrorCode::None)]);
    let again = bench.join(asks(&members[0].member_id));
    let told = bench.joined(again);
    assert_eq!((told.error_code, told.generation_id), (ErrorCode::None, 2));
    let part = bench.sync(&told, &[(&told.member_id, "part")]);
    assert_eq!(bench.synced(part).assignment, b"part");
    // An old group of the flood can be joined.
    let join = asks("").with(|request| request.group_id = "group 2".into());
    assert_eq!(bench.join_error(join), ErrorCode::MemberIdRequired);
    // Unused groups expire, which frees memory again.
    let retention_ms = bench.groups.config.offsets_retention_ms;
    bench.pass(retention_ms + 2 * bench.groups.config.offsets_retention_check_ms);
    assert_eq!(bench.groups.bytes(), 0);
}

#[test]
#[ignore = "takes seconds"]
fn ids_given_out_ahead_are_counted() {
    let mut bench = Bench::limited(LIMIT);
    let mut given = 0;
    while bench.join_error(asks("")) == ErrorCode::MemberIdRequired {
        given += 1;
        assert!(given < 10_000);
    }
    assert!(given > 100, "{given}");
    assert!(bench.groups.bytes() <= with_reserve(LIMIT));
    bench.pass(i64::from(SESSION));
    assert_eq!(bench.join_error(asks("")), ErrorCode::MemberIdRequired);
}

#[test]
fn members_do_not_grow_without_end() {
    let mut bench = Bench::limited(LIMIT);
    let members = bench.stable(2);
    let large = |bytes: usize| {
        asks(&members[0].member_id).with(|request| request.protocols[0].metadata = vec![0; bytes])
    };
    assert_eq!(bench.join_error(large(2 << 20)), ErrorCode::CoordinatorNotAvailable);
    let fits = bench.join(large(1_355_000));
    assert!(bench.waits(fits));
    assert_eq!(bench.join_error(asks("")), ErrorCode::CoordinatorNotAvailable);
    let other = bench.join(asks(&members[1].member_id));
    let told = [fits, other].map(|ticket| bench.joined(ticket));
    let waiting = bench.sync(&told[1], &[]);
    let large = "x".repeat(300_000);
    let leader = usize::from(told[0].leader != told[0].member_id);
    assert_eq!(leader, 0);
    let part = bench.sync(&told[0], &[(&told[1].member_id, &large)]);
    assert_eq!(bench.synced(part).error_code, ErrorCode::UnknownServerError, "no batch holds it");
    assert_eq!(bench.synced(waiting).error_code, ErrorCode::UnknownServerError);
    assert!(bench.groups.bytes() <= with_reserve(LIMIT));
}

#[test]
fn the_metadata_of_known_offsets_does_not_grow_without_end() {
    let mut bench = Bench::limited(17_000);
    let mut commit = |group: usize, bytes: usize| {
        let mut request = commits("a", &[(0, 7)]);
        request.group_id = group.to_string();
        request.topics[0].partitions[0].committed_metadata = Some("m".repeat(bytes));
        bench.commit(8, request)[0].1
    };
    assert!((0..6).all(|group| commit(group, 0).is_none()));
    let errors: Vec<_> = (0..6).map(|group| commit(group, 4_000)).collect();
    assert_eq!((errors[0], errors[5]), (ErrorCode::None, ErrorCode::CoordinatorNotAvailable));
    assert!(commit(0, 4_000).is_none() && commit(5, 50).is_none());
}

#[test]
fn offsets_in_transactions_are_counted() {
    use ringlog_wire::api::txn_offset_commit::{
        TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
    };
    let mut bench = Bench::limited(LIMIT);
    let mut refused = false;
    for producer_id in 0..100_000 {
        let partition = TxnOffsetCommitRequestPartition::default();
        let topic = TxnOffsetCommitRequestTopic {
            name: "a".to_owned(),
            partitions: vec![partition],
            ..Default::default()
        };
        let request = TxnOffsetCommitRequest {
            group_id: "g".to_owned(),
            producer_id,
            topics: vec![topic],
            ..Default::default()
        };
        let to = bench.ticket();
        let Bench { groups, topics, now_ms, .. } = &mut bench;
        let out = groups.step(
            *now_ms,
            GroupEvent::TxnCommit(to, TxnCommit { version: 3, request }),
            topics,
            &mut || unreachable!("nobody joins"),
        );
        if out.records.is_empty() {
            assert_eq!(out.transactional, None);
            refused = true;
            break;
        }
    }
    assert!(refused);
    assert!(bench.groups.bytes() <= with_reserve(LIMIT));
}

#[test]
fn a_partition_named_endlessly_is_not_told_endlessly() {
    let mut bench = Bench::new();
    let mut request = commits("a", &[(0, 7)]);
    request.topics[0].partitions[0].committed_metadata = Some("m".repeat(4_096));
    bench.commit(8, request);
    assert_eq!(bench.fetch("a", &[0; 100], true), [(7, ErrorCode::None); 100]);
    let to = bench.ticket();
    let topic = OffsetFetchRequestTopics {
        name: "a".to_owned(),
        partition_indexes: vec![0; 100_000],
        ..Default::default()
    };
    let group = OffsetFetchRequestGroup {
        group_id: "g".to_owned(),
        topics: Some(vec![topic]),
        ..Default::default()
    };
    bench.step(GroupEvent::FetchCommittedOffsets(
        to,
        FetchCommittedOffsets { version: 8, require_stable: false, group },
    ));
    let told = bench.responses.remove(&to).expect("it is answered");
    assert!(told.bytes() < 1_000);
    let GroupResponse::FetchCommittedOffsets(told) = told else { panic!("{told:?}") };
    assert_eq!((told.error_code, told.topics.len()), (ErrorCode::UnknownServerError, 0));
}

#[test]
fn long_ids_are_refused_and_none_is_given_out() {
    let mut bench = Bench::new();
    let long = "i".repeat(1_025);
    assert_eq!(bench.join_error(asks(&long)), ErrorCode::InvalidRequest);
    assert_eq!(bench.join_error(asks("").instance(&long)), ErrorCode::InvalidRequest);
    // A client with a very long client id still gets a usable member id.
    let to = bench.ticket();
    let client = ClientInfo { id: "\u{e9}".repeat(16_000), host: String::new(), rights: None };
    bench.step(GroupEvent::JoinGroup(
        to,
        JoinGroup { client, version: 9, request: asks("").request },
    ));
    let told = bench.joined(to);
    assert_eq!(told.error_code, ErrorCode::MemberIdRequired);
    let waits = bench.join(asks(&told.member_id));
    assert!(bench.waits(waits));
    let waits = bench.join(asks("").instance(ringlog_wire::text::after(&long, 1)));
    assert!(bench.waits(waits));
}

#[test]
fn a_group_that_is_left_behind_is_small() {
    let mut bench = Bench::new();
    bench.topics.create("orders", 12);
    bench.commit(8, commits("orders", &Vec::from_iter((0..12).map(|index| (index, 1)))));
    bench.stable(2);
    bench.pass(10 * i64::from(SESSION));
    assert!((1_000..1_800).contains(&bench.groups.bytes()), "{}", bench.groups.bytes());
}
