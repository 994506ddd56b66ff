//! Written scenarios, among them the quorum's corner cases of `broker/KRAFT.md` E8.

use ringlog_metadata::batches::{BatchStamp, data_batch};
use ringlog_metadata::image::Voter;
use ringlog_metadata::names::METADATA_TOPIC;
use ringlog_wire::api::fetch::{FetchResponse, FetchableTopicResponse, PartitionData};
use ringlog_wire::api::leader::LeaderIdAndEpoch;
use ringlog_wire::api::vote::{Ballot, BallotTopic, VoteRequest};
use ringlog_wire::batch::{Batch, BatchError, BatchHeader, HEADER_BYTES};
use ringlog_wire::records::MetadataRecord;
use ringlog_wire::{ErrorCode, Uuid};

use super::node::{FETCH_TIMEOUT_MS, Node};
use super::world::World;
use crate::quorum::{ReplicaKey, VoterChange};
use crate::tests::id;

/// A quorum of `count` voters that has committed a record. Returns it with its leader and the
/// other voters.
fn quorum_of(count: i32) -> (World, i32, Vec<i32>) {
    let mut world = World::new(1, count, count as usize);
    world.commit_one();
    world.run(1000);
    let leader = world.leader().unwrap();
    (world, leader, (1..=count).filter(|id| *id != leader).collect())
}

#[test]
fn a_killed_leader_is_replaced_without_a_timeout() {
    let (mut world, leader, others) = quorum_of(3);
    world.kill(leader);
    // The kernel closes the connections of a killed process, and then refuses new ones.
    for id in others {
        let now_ms = world.now_ms;
        world.node(id).process.as_mut().unwrap().quorum.fetch_failed(now_ms, true);
    }
    assert!(world.commit_one() < 300);
}

#[test]
fn a_leader_that_stops_hands_over_at_once() {
    let (mut world, leader, _) = quorum_of(3);
    let now_ms = world.now_ms;
    world.node(leader).process.as_mut().unwrap().quorum.stop(now_ms);
    assert!(world.commit_one() < 300);
    assert_ne!(world.leader(), Some(leader));
}

/// KAFKA-10527.
#[test]
fn a_restarted_leader_never_leads_its_old_epoch() {
    let (mut world, leader, _) = quorum_of(1);
    let epoch = world.quorum(leader).epoch();
    world.kill(leader);
    world.start(leader);
    world.commit_one();
    assert_eq!(world.quorum(leader).epoch(), epoch + 1);
}

/// KAFKA-15489.
#[test]
fn a_leader_that_is_cut_off_resigns_and_loses_its_uncommitted_records() {
    let (mut world, leader, _) = quorum_of(3);
    world.isolate(leader, 6000);
    let lost = world.append(leader).unwrap();
    let took_ms = world.run_until(6000, "it resigns", |it| !it.quorum(leader).is_leader());
    assert!(took_ms <= FETCH_TIMEOUT_MS * 3 / 2);
    world.commit_one();
    world.run(8000);
    assert!(!world.is_committed(lost) && !world.quorum(leader).log().has(lost));
    assert_eq!(
        world.quorum(leader).log().last(),
        world.quorum(world.leader().unwrap()).log().last()
    );
}

/// KAFKA-10706: the follower's last epoch is one that the leader has never heard of, and the
/// leader's previous epoch ends beyond the follower's log.
#[test]
fn a_follower_forgets_an_epoch_that_the_leader_does_not_have() {
    let (mut world, first, _) = quorum_of(3);
    world.isolate(first, 1_000_000);
    (0..5).for_each(|_| _ = world.append(first));
    world.kill(first);
    let is_elected =
        |it: &World| it.running().find(|it| it.is_leader()).map(|it| it.config().me.id);
    world.run_until(10_000, "another node leads", |it| is_elected(it).is_some());
    let second = is_elected(&world).unwrap();
    world.isolate(second, 1_000_000);
    world.run(100);
    let orphan = world.quorum(second).log().last();
    let third = 6 - first - second;
    world.cuts.retain(|link, _| ![(first, third), (third, first)].contains(link));
    world.start(first);
    world.commit_one();
    world.cuts.clear();
    world.run(10_000);
    assert!(!world.quorum(second).log().has(orphan));
    assert_eq!(world.quorum(second).log().last(), world.quorum(first).log().last());
}

/// KAFKA-12181.
#[test]
fn the_high_watermark_stays_when_a_voters_fetch_offset_goes_back() {
    let (mut world, leader, others) = quorum_of(3);
    world.kill(others[0]);
    let end_offset = world.quorum(leader).log().end_offset();
    world.commit_one();
    let high_watermark = world.quorum(leader).high_watermark();
    world.damage(others[1], end_offset);
    world.start(others[1]);
    world.run_until(5000, "the voter has its records again", |it| {
        assert!(it.quorum(leader).high_watermark() >= high_watermark);
        !it.quorum(others[1]).has_lost_records()
    });
}

/// KIP-996 and KAFKA-17641.
#[test]
fn a_minority_that_keeps_asking_for_votes_disturbs_nobody() {
    let (mut world, leader, others) = quorum_of(5);
    let epoch = world.quorum(leader).epoch();
    for id in &others[..2] {
        world.cuts.extend([(leader, *id), (*id, leader)].map(|it| (it, world.now_ms + 30_000)));
    }
    world.run(40_000);
    assert!(world.running().all(|it| it.epoch() == epoch && it.has_live_leader()));
}

#[test]
fn slow_disks_cause_no_election() {
    let (mut world, leader, _) = quorum_of(3);
    let epoch = world.quorum(leader).epoch();
    for node in &mut world.nodes {
        node.disk_ms = 10_000;
    }
    assert!(world.commit_one() >= 10_000);
    assert!(world.running().all(|it| it.epoch() == epoch));
}

/// KAFKA-12181.
#[test]
fn a_voter_with_a_wiped_disk_does_not_vote_as_its_old_self() {
    let (mut world, leader, others) = quorum_of(3);
    world.kill(others[0]);
    world.commit_one();
    world.kill(leader);
    world.wipe(others[1]);
    for id in &others {
        world.start(*id);
    }
    world.run(20_000);
    assert_eq!(world.leader(), None, "only the old leader has the last committed record");

    world.start(leader);
    world.commit_one();
    let replacement = VoterChange::Replace(world.node(others[1]).as_voter());
    assert_eq!(world.change(leader, replacement.clone()), Err(ErrorCode::DuplicateVoter));
    world.run_until(10_000, "the new disk votes", |it| {
        let _ = it.change(leader, replacement.clone());
        it.quorum(others[1]).is_voter()
    });
}

#[test]
fn a_static_voters_id_goes_to_another_directory_only_when_the_voter_is_silent() {
    let mut world = World::new(1, 3, 0);
    let is_static = |node: &Node| Voter { directory: Uuid::ZERO, ..node.as_voter() };
    let voters: Vec<_> = world.nodes.iter().map(is_static).collect();
    for id in 1..=3 {
        world.kill(id);
        world.node(id).static_voters.clone_from(&voters);
        world.node(id).disk.stored.is_preformatted = true;
        world.start(id);
    }
    world.commit_one();
    world.run(1000);
    let other = world.leader().unwrap() % 3 + 1;
    world.wipe(other);
    world.start(other);
    world.run(FETCH_TIMEOUT_MS);
    assert!(!world.quorum(other).is_voter());
    world.run(2 * FETCH_TIMEOUT_MS);
    assert!(world.quorum(other).is_voter());
}

/// Node 1 stands for an Apache controller that `kafka-storage format` has prepared.
#[test]
fn empty_nodes_elect_a_formatted_static_voter_only_if_all_voters_are_empty() {
    let mut world = World::new(1, 3, 0);
    let is_static = |node: &Node| Voter { directory: Uuid::ZERO, ..node.as_voter() };
    let voters: Vec<_> = world.nodes.iter().map(is_static).collect();
    let start_empty = |world: &mut World, id| {
        world.wipe(id);
        world.node(id).static_voters.clone_from(&voters);
        world.node(id).disk.stored.is_preformatted = id == 1;
        world.start(id);
    };
    world.kill(3);
    for id in 1..=2 {
        start_empty(&mut world, id);
    }
    world.run(10_000);
    assert_eq!(world.leader(), None, "node 3 may have the log of a cluster");
    start_empty(&mut world, 3);
    world.commit_one();
    world.run(1000);
    assert!(world.running().all(|it| it.is_voter() && !it.is_dynamic()));
}

#[test]
fn a_voter_with_a_damaged_log_does_not_help_elect_a_shorter_one() {
    let (mut world, leader, others) = quorum_of(3);
    world.kill(others[0]);
    let end_offset = world.quorum(leader).log().end_offset();
    world.commit_one();
    world.kill(leader);
    world.damage(others[1], end_offset);
    for id in &others {
        world.start(*id);
    }
    world.run(20_000);
    assert_eq!(world.leader(), None);
    world.start(leader);
    world.commit_one();
    world.run(1000);
    assert!(!world.quorum(others[1]).has_lost_records());
}

/// KAFKA-16526.
#[test]
fn a_voter_remembers_across_a_restart_to_which_directory_it_gave_its_vote() {
    let (mut world, leader, others) = quorum_of(3);
    let voter = world.node(others[0]).key;
    let rival = world.node(others[1]).key;
    let epoch = world.quorum(leader).epoch() + 1;
    for id in 1..=3 {
        world.isolate(id, 60_000);
    }
    assert!(ask(&mut world, voter, rival, epoch));
    world.run(100);
    world.kill(voter.id);
    world.start(voter.id);
    assert!(!ask(&mut world, voter, ReplicaKey { directory: id(99), ..rival }, epoch));
    assert!(ask(&mut world, voter, rival, epoch));
}

/// Whether `voter` gives its vote to a candidate with a longer log.
fn ask(world: &mut World, voter: ReplicaKey, candidate: ReplicaKey, epoch: i32) -> bool {
    let partitions = vec![Ballot {
        replica_epoch: epoch,
        replica_id: candidate.id,
        replica_directory_id: candidate.directory,
        voter_directory_id: voter.directory,
        last_offset_epoch: epoch - 1,
        last_offset: 1000,
        ..Ballot::default()
    }];
    let topics = vec![BallotTopic { topic_name: METADATA_TOPIC.into(), partitions }];
    let request =
        VoteRequest { cluster_id: None, voter_id: voter.id, topics, ..Default::default() };
    let now_ms = world.now_ms;
    let response = world.node(voter.id).process.as_mut().unwrap().quorum.vote(now_ms, &request);
    response.topics[0].partitions[0].vote_granted
}

#[test]
fn one_request_cannot_use_up_all_epochs() {
    let (mut world, leader, others) = quorum_of(3);
    let voter = world.node(leader).key;
    let rival = world.node(others[0]).key;
    assert!(!ask(&mut world, voter, rival, i32::MAX));
    world.kill(leader);
    world.commit_one();
}

/// KAFKA-17608.
#[test]
fn a_leader_removes_itself_and_resigns() {
    let (mut world, leader, _) = quorum_of(3);
    let key = world.node(leader).key;
    world.change(leader, VoterChange::Remove(key)).unwrap();
    assert_eq!(world.change(leader, VoterChange::Remove(key)), Err(ErrorCode::RequestTimedOut));
    world.run_until(1000, "another node leads", |it| it.leader().is_some_and(|id| id != leader));
    world.commit_one();
    assert!(!world.quorum(leader).is_voter() && world.quorum(leader).is_or_was_voter());
}

#[test]
fn a_voter_that_the_majority_needs_is_not_removed() {
    let (mut world, leader, others) = quorum_of(3);
    world.kill(others[0]);
    world.run(2 * FETCH_TIMEOUT_MS);
    let [dead, alive] = [0, 1].map(|at| VoterChange::Remove(world.node(others[at]).key));
    assert_eq!(world.change(leader, alive), Err(ErrorCode::InvalidRequest));
    world.change(leader, dead).unwrap();
    world.commit_one();
}

#[test]
fn a_new_voter_catches_up_from_a_snapshot() {
    let mut world = World::new(1, 2, 1);
    world.kill(2);
    for _ in 0..3 {
        world.commit_one();
        world.run(100);
        world.node(1).snapshot();
    }
    let voter = VoterChange::Add(world.node(2).as_voter());
    assert_eq!(world.change(1, voter.clone()), Err(ErrorCode::RequestTimedOut));
    world.start(2);
    world.run(1000);
    assert!(world.quorum(2).log().start().offset > 0);
    world.change(1, voter).unwrap();
    world.commit_one();
}

/// Gives a follower a faulty leader's response with one batch of three records, which `change` may
/// alter. Returns by how much its log and its high watermark have grown.
fn follow_faulty_leader(committed: i64, change: impl FnOnce(&mut [u8])) -> (i64, i64) {
    let (mut world, leader_id, others) = quorum_of(3);
    let now_ms = world.now_ms;
    let quorum = &mut world.node(others[0]).process.as_mut().unwrap().quorum;
    let base_offset = quorum.log().end_offset();
    let stamp = BatchStamp { base_offset, epoch: quorum.epoch(), timestamp_ms: now_ms };
    let mut batch = data_batch(stamp, &vec![MetadataRecord::NoOp(Default::default()); 3]);
    change(&mut batch);
    let partitions = vec![PartitionData {
        high_watermark: base_offset + committed,
        current_leader: LeaderIdAndEpoch { leader_id, leader_epoch: quorum.epoch() },
        records: Some(batch),
        ..Default::default()
    }];
    let responses = vec![FetchableTopicResponse { partitions, ..Default::default() }];
    quorum.log_request(now_ms, 18);
    quorum.fetched(now_ms, &FetchResponse { responses, ..Default::default() }).unwrap();
    quorum.check_invariants();
    (quorum.log().end_offset() - base_offset, quorum.high_watermark() - base_offset)
}

#[test]
fn a_follower_commits_only_whole_batches() {
    assert_eq!(follow_faulty_leader(3, |_| {}), (3, 3));
    assert_eq!(follow_faulty_leader(2, |_| {}), (3, 0));
}

#[test]
fn a_follower_refuses_a_batch_with_more_records_than_offsets() {
    let shorten = |bytes: &mut [u8]| {
        let (batch, _) = Batch::parse(bytes).unwrap();
        let mut header = BatchHeader { last_offset_delta: 0, ..*batch.header() };
        let checked = Batch::from_parts(header, batch.body()).verify_crc();
        let Err(BatchError::Crc { computed, .. }) = checked else { panic!("the CRC has changed") };
        header.crc = computed;
        bytes[..HEADER_BYTES].copy_from_slice(&header.encode());
    };
    assert_eq!(follow_faulty_leader(3, shorten), (0, 0));
}
