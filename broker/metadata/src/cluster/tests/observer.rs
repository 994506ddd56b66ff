//! Fetching the metadata log from healthy, stale and broken controllers.

use ringlog_wire::api::describe_quorum::{self, DescribeQuorumResponse, ReplicaState, TopicData};
use ringlog_wire::api::fetch::{
    EpochEndOffset, FetchResponse, FetchableTopicResponse, LeaderIdAndEpoch, PartitionData,
    SnapshotId,
};
use ringlog_wire::api::fetch_snapshot::{FetchSnapshotResponse, PartitionResponse, TopicResponse};

use super::*;
use crate::cluster::observer::{MetadataObserver, ObserverError, ObserverOutcome};

const EPOCH: i32 = 3;
const LEADER: i32 = 100;
const NOTHING_NEW: Result<ObserverOutcome, ObserverError> = Ok(ObserverOutcome::Leader(None));

fn response(leader_epoch: i32, data: PartitionData) -> FetchResponse {
    let current_leader = LeaderIdAndEpoch { leader_id: LEADER, leader_epoch };
    let partitions = vec![PartitionData { current_leader, ..data }];
    FetchResponse {
        responses: vec![FetchableTopicResponse { partitions, ..Default::default() }],
        ..Default::default()
    }
}

/// A record at `offset` that sets the metadata version.
fn committed(offset: i64, level: i16) -> PartitionData {
    let records = Some(batch(offset, EPOCH, &[feature("metadata.version", level)]));
    PartitionData { records, high_watermark: offset + 1, ..Default::default() }
}

fn quorum_of(voters: &[i32], error_code: ErrorCode) -> DescribeQuorumResponse {
    let voter = |&replica_id| ReplicaState { replica_id, ..Default::default() };
    let current_voters = voters.iter().map(voter).collect();
    let partitions =
        vec![describe_quorum::PartitionData { current_voters, error_code, ..Default::default() }];
    let topics = vec![TopicData { partitions, ..Default::default() }];
    DescribeQuorumResponse { topics, ..Default::default() }
}

/// Returns an observer that has applied offset 0.
fn observer() -> MetadataObserver {
    let mut observer = MetadataObserver::new(CLUSTER, NODE, DIRECTORY);
    assert!(!observer.is_caught_up());
    observer.fetched(&response(EPOCH, committed(0, 27))).unwrap();
    observer.voters_request().unwrap();
    observer.voters_described(&quorum_of(&[LEADER], ErrorCode::None)).unwrap();
    assert!(observer.is_caught_up());
    observer
}

fn next_offset(observer: &MetadataObserver) -> i64 {
    observer.fetch_request(18).topics[0].partitions[0].fetch_offset
}

#[test]
fn a_record_is_applied_when_the_high_watermark_passes_it() {
    let mut observer = observer();
    assert_eq!(
        observer.fetched(&response(EPOCH, PartitionData { high_watermark: 1, ..committed(1, 30) })),
        NOTHING_NEW
    );
    let observed = observer
        .fetched(&response(EPOCH, PartitionData { high_watermark: 2, ..Default::default() }));
    let Ok(ObserverOutcome::Leader(Some(delta))) = observed else { panic!("{observed:?}") };
    assert_eq!(delta.new.metadata_version(), Some(30));
}

#[test]
fn only_uncommitted_records_may_diverge() {
    let mut observer = observer();
    observer
        .fetched(&response(EPOCH, PartitionData { high_watermark: 1, ..committed(1, 30) }))
        .unwrap();
    let diverging = |end_offset| {
        let diverging_epoch = EpochEndOffset { epoch: EPOCH, end_offset };
        response(
            EPOCH + 1,
            PartitionData { diverging_epoch, high_watermark: 9, ..Default::default() },
        )
    };
    assert_eq!(observer.fetched(&diverging(1)), NOTHING_NEW);
    assert_eq!(next_offset(&observer), 1);
    assert_fails(observer.fetched(&diverging(0)), "lacks metadata record 0, which was committed");
}

#[test]
fn a_stale_epoch_a_gap_and_a_damaged_batch_change_nothing() {
    let mut damaged = committed(1, 30);
    *damaged.records.as_mut().unwrap().last_mut().unwrap() ^= 1;
    for (case, response, code) in [
        ("stale", response(EPOCH - 1, committed(1, 30)), ErrorCode::UnknownLeaderEpoch),
        ("gap", response(EPOCH, committed(2, 30)), ErrorCode::CorruptMessage),
        ("damaged", response(EPOCH, damaged), ErrorCode::CorruptMessage),
    ] {
        let mut observer = observer();
        assert_eq!(observer.fetched(&response), Ok(ObserverOutcome::Refused(code)), "{case}");
        assert_eq!(next_offset(&observer), 1, "{case}");
    }
}

#[test]
fn another_cluster_and_an_unknown_metadata_version_are_fatal() {
    let refusal =
        FetchResponse { error_code: ErrorCode::InconsistentClusterId, ..Default::default() };
    let mut new = MetadataObserver::new("the-cluster", 1, ringlog_wire::Uuid::ZERO);
    assert_fails(new.fetched(&refusal), "do not belong to cluster the-cluster");
    let skipped = ObserverOutcome::Refused(ErrorCode::InconsistentClusterId);
    assert_eq!(observer().fetched(&refusal), Ok(skipped), "it has found its cluster before");
    assert_fails(
        observer().fetched(&response(EPOCH, committed(1, 99))),
        "metadata.version 99 is not known",
    );
}

#[test]
fn a_bad_part_ends_the_download_of_a_snapshot() {
    let download = |part: PartitionResponse| {
        let mut observer = observer();
        let snapshot_id = SnapshotId { end_offset: 50, epoch: EPOCH };
        observer
            .fetched(&response(EPOCH, PartitionData { snapshot_id, ..Default::default() }))
            .unwrap();
        let snapshot_id =
            observer.snapshot_request().unwrap().topics[0].partitions[0].snapshot_id.clone();
        let partitions =
            vec![PartitionResponse { snapshot_id, unaligned_records: vec![7; 100], ..part }];
        let topics = vec![TopicResponse { partitions, ..Default::default() }];
        let observed =
            observer.snapshot_fetched(&FetchSnapshotResponse { topics, ..Default::default() });
        assert_eq!((observer.snapshot_request(), next_offset(&observer)), (None, 1));
        observed
    };
    let of_size = |size| PartitionResponse { size, ..Default::default() };
    assert_eq!(
        download(PartitionResponse { position: 5, ..of_size(200) }),
        Ok(ObserverOutcome::Again)
    );
    assert_eq!(
        download(PartitionResponse { error_code: ErrorCode::SnapshotNotFound, ..of_size(200) }),
        Ok(ObserverOutcome::Again)
    );
    assert_fails(download(of_size(i64::MAX)), "limit of 1 GiB");
    assert_fails(download(of_size(100)), "the controller's snapshot");
}

#[test]
fn a_broker_fetches_without_its_id_until_it_knows_that_no_voter_has_it() {
    let replica_id =
        |observer: &MetadataObserver| observer.fetch_request(18).replica_state.replica_id;
    let mut unchecked = MetadataObserver::new(CLUSTER, NODE, DIRECTORY);
    unchecked.fetched(&response(EPOCH, committed(0, 27))).unwrap();
    unchecked.voters_request().unwrap();
    let deposed = quorum_of(&[], ErrorCode::NotLeaderOrFollower);
    unchecked.voters_described(&deposed).unwrap();
    assert_eq!((replica_id(&unchecked), unchecked.is_caught_up()), (-1, false));
    assert_eq!(unchecked.voters_request(), None, "it has to find the leader again");

    let with_own_id = quorum_of(&[LEADER, NODE], ErrorCode::None);
    assert_fails(unchecked.voters_described(&with_own_id), "belongs to a controller");
    assert_eq!(replica_id(&observer()), NODE);
}
