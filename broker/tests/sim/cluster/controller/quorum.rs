//! The metadata log as an observer sees it (`broker/KRAFT.md` B7, C3): epochs, a lagging high
//! watermark, snapshots, and a deposed leader that still serves records that are never committed.

use std::rc::Rc;
use std::time::Duration;

use ringlog_shard::sim::{self, Signal};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::describe_quorum::{self, DescribeQuorumResponse, ReplicaState, TopicData};
use ringlog_wire::api::fetch::{
    EpochEndOffset, FetchPartition, LeaderIdAndEpoch, PartitionData, SnapshotId,
};
use ringlog_wire::api::fetch_snapshot::{PartitionRequest, PartitionResponse};
use ringlog_wire::batch::{BatchBuilder, BatchOptions};
use ringlog_wire::records::control::LeaderChangeMessage;
use ringlog_wire::records::{ControlRecord, MetadataRecord};

use super::{VERSION_OF_DIRECTORIES, VERSION_OF_ELR};

/// The controllers' node ids.
pub const VOTERS: [i32; 3] = [101, 102, 103];

#[derive(Clone)]
struct Batch {
    epoch: i32,
    end_offset: i64,
    bytes: Rc<[u8]>,
}

/// The log of a controller that believes it is the leader.
#[derive(Clone, Default)]
struct Log {
    leader: i32,
    epoch: i32,
    batches: Vec<Batch>,
    high_watermark: i64,
    start_offset: i64,
    snapshot: Option<Batch>,
}

pub struct Quorum {
    log: Log,
    /// The previous leader's log, and the time at which that controller learns of its successor.
    deposed: Option<(Log, Duration)>,
    pub appended: Rc<Signal>,
}

fn builder(base_offset: i64, partition_leader_epoch: i32, control: bool) -> BatchBuilder {
    BatchBuilder::new(BatchOptions {
        base_offset,
        partition_leader_epoch,
        control,
        ..Default::default()
    })
}

fn control_batch(offset: i64, epoch: i32, record: ControlRecord) -> Vec<u8> {
    let mut batch = builder(offset, epoch, true);
    let mut value = Vec::new();
    record.encode_value(&mut value);
    batch.push(sim::wall_ms(), Some(&record.key().encode()), Some(&value), &[]);
    batch.finish()
}

fn data_batch(
    offset: i64,
    epoch: i32,
    records: &[MetadataRecord],
    metadata_version: i16,
) -> Vec<u8> {
    use MetadataRecord::{Partition, PartitionChange, RegisterBroker};
    let mut batch = builder(offset, epoch, false);
    for record in records {
        let version = match (record, metadata_version) {
            (Partition(_) | PartitionChange(_), VERSION_OF_ELR..) => 2,
            (Partition(_) | PartitionChange(_), VERSION_OF_DIRECTORIES..) => 1,
            (RegisterBroker(_), 30..) => 4,
            _ => record.version_lowest(),
        };
        let mut value = Vec::new();
        record.encode_value(version, &mut value);
        batch.push(sim::wall_ms(), None, Some(&value), &[]);
    }
    batch.finish()
}

impl Log {
    /// Adds a batch of `count` records at the high watermark, and returns its end offset.
    fn push(&mut self, count: usize, bytes: Vec<u8>) -> i64 {
        let end_offset = self.high_watermark + count as i64;
        self.batches.push(Batch { epoch: self.epoch, end_offset, bytes: bytes.into() });
        end_offset
    }

    fn append(&mut self, records: &[MetadataRecord], version: i16) -> i64 {
        self.push(records.len(), data_batch(self.high_watermark, self.epoch, records, version))
    }

    fn check_leader(&self, voter: i32, epoch: i32) -> ErrorCode {
        match epoch.cmp(&self.epoch) {
            std::cmp::Ordering::Less => ErrorCode::FencedLeaderEpoch,
            std::cmp::Ordering::Greater => ErrorCode::UnknownLeaderEpoch,
            _ if voter != self.leader => ErrorCode::NotLeaderOrFollower,
            _ => ErrorCode::None,
        }
    }
}

impl Quorum {
    pub(super) fn new() -> Quorum {
        let mut quorum = Quorum { log: Log::default(), deposed: None, appended: Rc::default() };
        quorum.elect();
        quorum
    }

    pub fn leader(&self) -> i32 {
        self.log.leader
    }

    pub fn end_offset(&self) -> i64 {
        self.log.high_watermark
    }

    /// All batches of the log, including those before its start.
    pub fn bytes(&self) -> Vec<u8> {
        self.log.batches.iter().map(|it| &*it.bytes).collect::<Vec<_>>().concat()
    }

    fn elect(&mut self) {
        let log = &mut self.log;
        let others: Vec<_> = VOTERS.into_iter().filter(|id| *id != log.leader).collect();
        log.leader = sim::random().pick(&others);
        log.epoch += 1;
        let change = LeaderChangeMessage { leader_id: log.leader, ..Default::default() };
        let batch =
            control_batch(log.high_watermark, log.epoch, ControlRecord::LeaderChange(change));
        log.high_watermark = log.push(1, batch);
        self.appended.notify();
    }

    /// Elects another leader. The old leader appends `tail` and keeps serving for `span`.
    pub(super) fn fail_over(&mut self, tail: &[MetadataRecord], version: i16, span: Duration) {
        let mut old = self.log.clone();
        if !tail.is_empty() {
            old.append(tail, version);
        }
        self.deposed = Some((old, sim::elapsed() + span));
        self.elect();
    }

    pub(super) fn append(&mut self, records: &[MetadataRecord], version: i16) {
        self.log.high_watermark = self.log.append(records, version);
        self.appended.notify();
    }

    /// Replaces the snapshot. In half of the cases, also deletes the log up to the snapshot.
    pub(super) fn take_snapshot(&mut self, records: &[MetadataRecord], version: i16) {
        let epoch = self.log.epoch;
        let end_offset = self.end_offset();
        let parts = [
            control_batch(0, epoch, ControlRecord::SnapshotHeader(Default::default())),
            data_batch(1, epoch, records, version),
            control_batch(
                1 + records.len() as i64,
                epoch,
                ControlRecord::SnapshotFooter(Default::default()),
            ),
        ];
        self.log.snapshot = Some(Batch { epoch, end_offset, bytes: parts.concat().into() });
        if sim::random().percent(50) {
            self.log.start_offset = end_offset;
        }
    }

    /// How much longer `voter` wrongly believes that it is the leader.
    pub(super) fn stale_for(&self, voter: i32) -> Option<Duration> {
        let (_, until) = self.deposed.as_ref().filter(|(log, _)| log.leader == voter)?;
        until.checked_sub(sim::elapsed())
    }

    fn log_of(&self, voter: i32) -> &Log {
        self.stale_for(voter).and(self.deposed.as_ref()).map_or(&self.log, |(log, _)| log)
    }

    /// Returns the response to a fetch, and whether to send it without waiting for new records.
    pub(super) fn fetch(&self, voter: i32, asked: &FetchPartition) -> (PartitionData, bool) {
        let log = self.log_of(voter);
        let offset = asked.fetch_offset;
        let is_valid =
            offset >= 0 && (0..=asked.current_leader_epoch).contains(&asked.last_fetched_epoch);
        assert!(is_valid, "protocol: an invalid fetch of metadata: {asked:?}");
        let mut data = PartitionData {
            error_code: log.check_leader(voter, asked.current_leader_epoch),
            current_leader: LeaderIdAndEpoch { leader_id: log.leader, leader_epoch: log.epoch },
            high_watermark: log.high_watermark,
            ..Default::default()
        };
        let last = log.batches.iter().rfind(|it| it.epoch <= asked.last_fetched_epoch);
        let (epoch, end_offset) = last.map_or((0, 0), |it| (it.epoch, it.end_offset));
        if !data.error_code.is_none() {
            data.high_watermark = -1;
        } else if let Some(it) =
            log.snapshot.as_ref().filter(|_| offset.min(end_offset) < log.start_offset.max(1))
        {
            data.snapshot_id = SnapshotId { end_offset: it.end_offset, epoch: it.epoch };
        } else if epoch != asked.last_fetched_epoch || end_offset < offset {
            data.diverging_epoch = EpochEndOffset { epoch, end_offset };
        } else {
            let rest = &log.batches[log.batches.partition_point(|it| it.end_offset <= offset)..];
            let sent = rest.iter().take(sim::random().pick(&[1, 8, usize::MAX]));
            data.records = Some(sent.map(|it| &*it.bytes).collect::<Vec<_>>().concat());
            if rest.len() == 1 && sim::random().percent(10) {
                data.high_watermark = offset.min(log.high_watermark);
            }
            return (data, !rest.is_empty() || asked.high_watermark < log.high_watermark);
        }
        (data, true)
    }

    /// The response to DescribeQuorum, with only the fields that brokers read.
    pub(super) fn describe(&self, voter: i32) -> DescribeQuorumResponse {
        let log = self.log_of(voter);
        let error_code = log.check_leader(voter, log.epoch);
        let known = VOTERS.into_iter().filter(|_| error_code.is_none());
        let state = |replica_id| ReplicaState { replica_id, ..Default::default() };
        let current_voters = known.map(state).collect();
        let quorum =
            describe_quorum::PartitionData { error_code, current_voters, ..Default::default() };
        let topics = vec![TopicData { partitions: vec![quorum], ..Default::default() }];
        DescribeQuorumResponse { topics, ..Default::default() }
    }

    pub(super) fn fetch_snapshot(&self, voter: i32, asked: &PartitionRequest) -> PartitionResponse {
        let log = self.log_of(voter);
        let id = &asked.snapshot_id;
        let error_code = log.check_leader(voter, asked.current_leader_epoch);
        let mut part =
            PartitionResponse { error_code, snapshot_id: id.clone(), ..Default::default() };
        match &log.snapshot {
            _ if !error_code.is_none() => {}
            Some(it) if (it.end_offset, it.epoch) == (id.end_offset, id.epoch) => {
                let rest = &it.bytes[asked.position as usize..];
                part.unaligned_records =
                    rest[..rest.len().min(1 + sim::random().index(3000))].to_vec();
                part.size = it.bytes.len() as i64;
                part.position = asked.position;
            }
            _ => part.error_code = ErrorCode::SnapshotNotFound,
        }
        part
    }
}
