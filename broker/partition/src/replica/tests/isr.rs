//! A leader's rules for its in-sync replicas, and the ISR changes that it proposes.

use ringlog_metadata::BrokerImage;
use ringlog_metadata::TopicPartition;
use ringlog_wire::api::alter_partition::{AlterPartitionResponse, PartitionResult, TopicResult};

use super::*;
use crate::replica::isr_changes::IsrChanges;

const LEADER_EPOCH: i32 = 3;
const BROKER_EPOCH: i64 = 40;
const LAG_MS_MAX: i64 = 30_000;
const OF: TopicPartition = TopicPartition { topic: Uuid([1; 16]), index: 0 };

/// The registration of a follower that may join the ISR.
pub(super) fn active_broker() -> BrokerImage {
    BrokerImage {
        id: 2,
        epoch: BROKER_EPOCH,
        incarnation: Uuid::ZERO,
        endpoints: Vec::new(),
        features: Vec::new(),
        rack: None,
        fenced: false,
        is_migrating_zk_broker: false,
        in_controlled_shutdown: false,
        directories: Vec::new(),
        cordoned_directories: None,
    }
}

/// Node 1 leads, nodes 2 and 3 follow, and `min.insync.replicas` is 2.
struct Leading {
    bench: Bench,
    metadata: PartitionImage,
    /// The broker registration that is used for every fetching follower.
    broker: BrokerImage,
    now_ms: i64,
}

impl Leading {
    /// Creates a leader whose log has offsets 0 to 9. No follower has fetched yet.
    fn new(isr: &[i32]) -> Leading {
        let mut bench = Bench::open(SimDisk::new(1), Durability::Written, 0);
        bench.partition.rules.min_isr = 2;
        let metadata =
            PartitionImage { replicas: vec![1, 2, 3], ..PartitionImage::single(1, LEADER_EPOCH) };
        let broker = active_broker();
        let mut leader = Leading { bench, metadata, broker, now_ms: 0 };
        leader.set_isr(isr);
        leader.bench.append(0, 10).unwrap();
        leader.bench.settle();
        leader.wait(0);
        leader
    }

    fn set_isr(&mut self, isr: &[i32]) {
        self.metadata.isr = isr.to_vec();
        self.metadata.partition_epoch += 1;
        self.bench.partition.apply_metadata(1, &self.metadata, &mut PartitionProgress::default());
    }

    fn try_fetch(
        &mut self,
        replica_id: i32,
        offset: i64,
        last_epoch: i32,
    ) -> Result<Option<(i32, i64)>, ErrorCode> {
        let position = FetchPosition {
            leader_epoch: self.metadata.leader_epoch,
            offset,
            last_epoch,
            log_start: 0,
        };
        let fetch = FollowerFetch {
            replica_id,
            broker_epoch: BROKER_EPOCH,
            broker: Some(&self.broker),
            position,
        };
        self.bench.partition.follower_fetched(self.now_ms, &fetch)
    }

    /// Fetches as a follower. Returns the ISR change that the leader proposes as a result.
    fn fetch(&mut self, replica_id: i32, offset: i64) -> Option<IsrChange> {
        assert_eq!(self.try_fetch(replica_id, offset, LEADER_EPOCH), Ok(None));
        self.bench.advance();
        self.bench.partition.take_isr_change()
    }

    fn wait(&mut self, span_ms: i64) -> Option<IsrChange> {
        self.now_ms += span_ms;
        self.bench.partition.check_followers(self.now_ms, LAG_MS_MAX);
        self.bench.partition.take_isr_change()
    }

    fn high_watermark(&mut self) -> i64 {
        self.bench.advance();
        self.bench.partition.high_watermark()
    }
}

#[test]
fn a_lagging_follower_counts_until_the_metadata_drops_it() {
    let mut leader = Leading::new(&[1, 2, 3]);
    leader.fetch(2, 10);
    leader.fetch(3, 4);
    assert_eq!(leader.wait(LAG_MS_MAX), None);
    assert_eq!(leader.wait(1).unwrap().followers, [(2, BROKER_EPOCH)]);
    assert_eq!((leader.wait(1000), leader.high_watermark()), (None, 4));
    leader.set_isr(&[1, 2]);
    assert_eq!(leader.high_watermark(), 10);
}

#[test]
fn a_proposed_follower_counts_until_this_very_proposal_is_refused() {
    let mut leader = Leading::new(&[1, 2]);
    let first = leader.fetch(3, 4).unwrap();
    leader.bench.partition.isr_change_refused(&first);
    let second = leader.fetch(3, 4).unwrap();
    leader.wait(5000);
    leader.fetch(2, 10);
    leader.bench.partition.isr_change_refused(&first);
    assert_eq!(leader.high_watermark(), 4);
    leader.bench.partition.isr_change_refused(&second);
    assert_eq!(leader.high_watermark(), 10);
}

#[test]
fn nobody_waits_for_a_follower_that_kept_up_before_its_restart() {
    let mut leader = Leading::new(&[1, 2, 3]);
    leader.fetch(3, 10);
    leader.set_isr(&[1, 2]);
    leader.bench.append(10, 5).unwrap();
    leader.bench.settle();
    leader.fetch(2, 15);
    leader.broker.epoch += 1;
    let position = FetchPosition {
        leader_epoch: LEADER_EPOCH,
        offset: 10,
        last_epoch: LEADER_EPOCH,
        log_start: 0,
    };
    let broker = Some(&leader.broker);
    let fetch = FollowerFetch { replica_id: 3, broker_epoch: BROKER_EPOCH + 1, broker, position };
    assert_eq!(leader.bench.partition.follower_fetched(leader.now_ms, &fetch), Ok(None));
    assert!(!leader.bench.partition.awaits(3));
}

#[test]
fn the_high_watermark_stands_still_below_the_minimum() {
    let mut leader = Leading::new(&[1]);
    assert!(leader.fetch(2, 10).is_some() && leader.bench.partition.is_under_min_isr());
    assert_eq!(leader.high_watermark(), 0);
    leader.set_isr(&[1, 2]);
    assert_eq!(leader.high_watermark(), 10);
}

#[test]
fn only_an_active_broker_with_all_that_may_be_committed_is_proposed() {
    let mut leader = Leading::new(&[1, 2]);
    leader.fetch(2, 6);
    assert_eq!(leader.fetch(3, 5), None, "below the high watermark");
    leader.metadata.leader_epoch += 2;
    leader.set_isr(&[1, 2]);
    assert_eq!(leader.fetch(3, 9), None, "another leader may have committed offset 9");
    let active = leader.broker.clone();
    for broker in [
        BrokerImage { fenced: true, ..active.clone() },
        BrokerImage { in_controlled_shutdown: true, ..active.clone() },
        BrokerImage { epoch: BROKER_EPOCH - 1, ..active.clone() },
    ] {
        leader.broker = broker;
        assert_eq!(leader.fetch(3, 10), None, "{:?}", leader.broker);
    }
    leader.broker = active;
    assert!(leader.fetch(3, 10).is_some());
}

#[test]
fn false_claims_of_a_replica_acknowledge_nothing() {
    let mut leader = Leading::new(&[1, 2]);
    assert_eq!(leader.try_fetch(2, 11, LEADER_EPOCH), Ok(Some((LEADER_EPOCH, 10))), "diverged");
    assert_eq!(leader.try_fetch(2, i64::MAX, -1), Err(ErrorCode::OffsetOutOfRange));
    assert_eq!(leader.try_fetch(2, i64::MIN, -1), Err(ErrorCode::OffsetOutOfRange));
    assert_eq!(leader.try_fetch(2, 10, LEADER_EPOCH + 1), Err(ErrorCode::OffsetOutOfRange));
    assert_eq!(leader.try_fetch(9, 10, LEADER_EPOCH), Err(ErrorCode::UnknownLeaderEpoch));
    leader.broker.epoch += 1;
    assert_eq!(leader.try_fetch(2, 10, LEADER_EPOCH), Err(ErrorCode::NotLeaderOrFollower));
    assert_eq!(leader.high_watermark(), 0);
}

fn respond(error_code: ErrorCode) -> AlterPartitionResponse {
    let partitions = vec![PartitionResult { error_code, ..Default::default() }];
    AlterPartitionResponse {
        topics: vec![TopicResult { topic_id: OF.topic, partitions }],
        ..Default::default()
    }
}

#[test]
fn a_proposal_is_repeated_until_it_is_decided() {
    let change = Leading::new(&[1]).fetch(2, 10).unwrap();
    let mut changes = IsrChanges::default();
    changes.propose(OF, change.clone());
    assert_eq!(changes.answered(&respond(ErrorCode::IneligibleReplica)), [], "of an earlier one");
    assert_eq!(changes.request(2, 1, 7).topics[0].partitions[0].new_isr, [1, 2]);
    assert_eq!(changes.answered(&respond(ErrorCode::NotController)), []);
    assert!(changes.has_unanswered());
    let request = changes.request(3, 1, 7);
    assert_eq!(request.topics[0].partitions[0].new_isr_with_epochs[1].broker_epoch, BROKER_EPOCH);
    assert_eq!(changes.answered(&respond(ErrorCode::IneligibleReplica)), [(OF, change.clone())]);
    changes.propose(OF, change);
    changes.request(3, 1, 7);
    assert_eq!(changes.answered(&respond(ErrorCode::InvalidUpdateVersion)), [], "perhaps taken");
    assert!(changes.is_empty());
}

#[test]
fn a_follower_that_still_has_deleted_records_is_not_proposed() {
    let mut leader = Leading::new(&[1, 2]);
    leader.fetch(2, 10);
    leader.bench.partition.delete_records(5, &mut PartitionProgress::default()).unwrap();
    leader.metadata.leader_epoch += 2;
    leader.set_isr(&[1, 2]);
    assert_eq!(leader.fetch(3, 10), None);
}
