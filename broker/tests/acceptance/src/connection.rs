//! A blocking Kafka client for experiments that must control every byte of a log.
//!
//! It talks to one broker and uses partition 0 of each topic. It uses API versions that identify
//! topics by name. An error code in a response is returned as an error, unless a method says
//! otherwise.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use ringlog_loadgen::control::{Control, check};
use ringlog_loadgen::options::Isolation;
use ringlog_testkit::Failure;
use ringlog_testkit::process::eventually;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::{
    alter_partition_reassignments as reassign, create_topics, delete_records, delete_topics, fetch,
    find_coordinator, incremental_alter_configs as alter, list_offsets, metadata, offset_commit,
    offset_fetch, produce, write_txn_markers as markers,
};
use ringlog_wire::batch::{Batch, BatchBuilder, BatchHeader, BatchOptions, TransactionEnd};

/// The time limit of one request: long enough for a stalled disk or a cold JVM.
const TIMEOUT_MS: i32 = 120_000;
/// The resource type of topics in requests about settings.
const TOPIC_RESOURCE: i8 = 2;
const INCOMPLETE: &str = "a response lacks what was asked for";

/// The wall clock, in milliseconds since 1970.
pub fn now_ms() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |time| time.as_millis() as i64)
}

/// A connection to a broker.
pub struct Connection(Control);

impl Connection {
    /// Connects, waiting for a broker that is still starting.
    pub fn open(address: SocketAddr) -> Result<Self, Failure> {
        let control =
            eventually(|| Ok(Control::connect(&address.to_string(), &Default::default())?))?;
        control.set_timeout(Duration::from_millis(TIMEOUT_MS as u64))?;
        Ok(Self(control))
    }

    /// Creates a topic and waits until it is served. `settings` are `key=value` words.
    pub fn create(&mut self, topic: &str, partitions: i32, settings: &str) -> Result<(), Failure> {
        let (code, message) = self.try_create(topic, partitions, settings)?;
        check(code, || format!("create {topic} ({message:?})"))?;
        eventually(|| self.start_offset(topic)).map(drop)
    }

    /// Asks for a new topic, and returns the broker's error code and message.
    pub fn try_create(
        &mut self,
        topic: &str,
        partitions: i32,
        settings: &str,
    ) -> Result<(ErrorCode, Option<String>), Failure> {
        let config = |(name, value)| create_topics::CreatableTopicConfig { name, value };
        let topics = vec![create_topics::CreatableTopic {
            name: topic.into(),
            num_partitions: partitions,
            replication_factor: 1,
            configs: pairs(settings).map(config).collect(),
            ..Default::default()
        }];
        let request = create_topics::CreateTopicsRequest { topics, ..Default::default() };
        let response: create_topics::CreateTopicsResponse =
            self.0.call(&create_topics::API, &request)?;
        let result = response.topics.first().ok_or(INCOMPLETE)?;
        Ok((result.error_code, result.error_message.clone()))
    }

    /// Deletes a topic.
    pub fn delete(&mut self, topic: &str) -> Result<(), Failure> {
        let (topic_names, topics) = (vec![topic.into()], Vec::new());
        let request =
            delete_topics::DeleteTopicsRequest { topics, topic_names, timeout_ms: TIMEOUT_MS };
        let response: delete_topics::DeleteTopicsResponse =
            self.0.call_up_to(&delete_topics::API, 5, &request)?;
        Ok(check(response.responses.first().ok_or(INCOMPLETE)?.error_code, || {
            format!("delete {topic}")
        })?)
    }

    /// Begins to move the partition to these brokers.
    pub fn reassign(&mut self, topic: &str, replicas: &[i32]) -> Result<(), Failure> {
        let partitions = vec![reassign::ReassignablePartition {
            partition_index: 0,
            replicas: Some(replicas.into()),
        }];
        let topics = vec![reassign::ReassignableTopic { name: topic.into(), partitions }];
        let request = reassign::AlterPartitionReassignmentsRequest { topics, ..Default::default() };
        let response: reassign::AlterPartitionReassignmentsResponse =
            self.0.call(&reassign::API, &request)?;
        let result = response.responses.first().and_then(|it| it.partitions.first());
        Ok(check(result.map_or(response.error_code, |it| it.error_code), || {
            format!("move {topic}")
        })?)
    }

    /// The brokers whose replicas are in sync.
    pub fn isr(&mut self, topic: &str) -> Result<Vec<i32>, Failure> {
        let asked =
            metadata::MetadataRequestTopic { name: Some(topic.into()), ..Default::default() };
        let request = metadata::MetadataRequest { topics: Some(vec![asked]), ..Default::default() };
        let mut response: metadata::MetadataResponse = self.0.call(&metadata::API, &request)?;
        Ok(response
            .topics
            .pop()
            .and_then(|mut it| it.partitions.pop())
            .ok_or(INCOMPLETE)?
            .isr_nodes)
    }

    /// Changes the settings of topics, each given with its `key=value` words. A key without a value
    /// is deleted.
    pub fn alter(&mut self, changes: &[(&str, String)]) -> Result<(), Failure> {
        let (code, message) = self.try_alter(changes)?;
        Ok(check(code, || format!("change {changes:?} ({message:?})"))?)
    }

    /// As [`Connection::alter`], but returns the broker's first error code and its message.
    pub fn try_alter(
        &mut self,
        changes: &[(&str, String)],
    ) -> Result<(ErrorCode, Option<String>), Failure> {
        let config = |(name, value): (String, Option<String>)| {
            // Kafka's operation 0 sets a value, and 1 deletes it.
            alter::AlterableConfig { name, config_operation: value.is_none().into(), value }
        };
        let resource = |(topic, settings): &(&str, String)| alter::AlterConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: (*topic).into(),
            configs: pairs(settings).map(config).collect(),
        };
        let resources = changes.iter().map(resource).collect();
        let request = alter::IncrementalAlterConfigsRequest { resources, validate_only: false };
        let response: alter::IncrementalAlterConfigsResponse =
            self.0.call(&alter::API, &request)?;
        let failed = response.responses.into_iter().find(|it| !it.error_code.is_none());
        Ok(failed.map_or((ErrorCode::None, None), |it| (it.error_code, it.error_message)))
    }

    /// Appends one batch with `acks=all` and returns its base offset.
    pub fn append(&mut self, topic: &str, batch: Vec<u8>) -> Result<i64, Failure> {
        let header = BatchHeader::parse(&batch)?;
        let partition = produce::PartitionProduceData { index: 0, records: Some(batch) };
        let request = produce::ProduceRequest {
            transactional_id: header.is_transactional().then(|| header.producer_id.to_string()),
            acks: -1,
            timeout_ms: TIMEOUT_MS,
            topic_data: vec![produce::TopicProduceData {
                name: topic.into(),
                partition_data: vec![partition],
                ..Default::default()
            }],
        };
        let response: produce::ProduceResponse = self.0.call_up_to(&produce::API, 9, &request)?;
        let result = response.responses.first().and_then(|it| it.partition_responses.first());
        let result = result.ok_or(INCOMPLETE)?;
        check(result.error_code, || format!("append {header:?} to {topic} at {}", self.0.peer()))?;
        Ok(result.base_offset)
    }

    /// Writes one record to each of a topic's `partitions`, in one request. Returns the partitions
    /// that have answered with an error.
    pub fn write_to_each(
        &mut self,
        topic: &str,
        partitions: &[i32],
        acks: i16,
    ) -> Result<Vec<i32>, Failure> {
        let mut batch = BatchBuilder::new(BatchOptions::default());
        batch.push(now_ms(), None, Some(b"value"), &[]);
        let batch = batch.finish();
        let data = |&index| produce::PartitionProduceData { index, records: Some(batch.clone()) };
        let topic_data = vec![produce::TopicProduceData {
            name: topic.into(),
            partition_data: partitions.iter().map(data).collect(),
            ..Default::default()
        }];
        let timeout_ms = TIMEOUT_MS / 2;
        let request =
            produce::ProduceRequest { transactional_id: None, acks, timeout_ms, topic_data };
        let response: produce::ProduceResponse = self.0.call_up_to(&produce::API, 9, &request)?;
        let results = &response.responses.first().ok_or(INCOMPLETE)?.partition_responses;
        Ok(results.iter().filter(|it| !it.error_code.is_none()).map(|it| it.index).collect())
    }

    /// Writes a transaction marker, as a coordinator does.
    pub fn end_transaction(
        &mut self,
        topic: &str,
        (producer_id, producer_epoch): (i64, i16),
        committed: bool,
    ) -> Result<(), Failure> {
        let name = topic.into();
        let marker = markers::WritableTxnMarker {
            producer_id,
            producer_epoch,
            transaction_result: committed,
            topics: vec![markers::WritableTxnMarkerTopic { name, partition_indexes: vec![0] }],
            ..Default::default()
        };
        let request = markers::WriteTxnMarkersRequest { markers: vec![marker] };
        let response: markers::WriteTxnMarkersResponse =
            self.0.call_up_to(&markers::API, 1, &request)?;
        let result = response.markers.first().and_then(|it| it.topics.first()?.partitions.first());
        Ok(check(result.ok_or(INCOMPLETE)?.error_code, || format!("write a marker to {topic}"))?)
    }

    /// Deletes the records before `offset`.
    pub fn delete_records(&mut self, topic: &str, offset: i64) -> Result<(), Failure> {
        let partitions =
            vec![delete_records::DeleteRecordsPartition { partition_index: 0, offset }];
        let topics = vec![delete_records::DeleteRecordsTopic { name: topic.into(), partitions }];
        let request = delete_records::DeleteRecordsRequest { topics, timeout_ms: TIMEOUT_MS };
        let response: delete_records::DeleteRecordsResponse =
            self.0.call(&delete_records::API, &request)?;
        let result = response.topics.first().and_then(|it| it.partitions.first());
        Ok(check(result.ok_or(INCOMPLETE)?.error_code, || format!("delete records of {topic}"))?)
    }

    /// The log start offset.
    pub fn start_offset(&mut self, topic: &str) -> Result<i64, Failure> {
        self.offset_at(topic, list_offsets::EARLIEST)
    }

    /// The offset for a timestamp of ListOffsets, or -1 if there is none.
    pub fn offset_at(&mut self, topic: &str, timestamp: i64) -> Result<i64, Failure> {
        Ok(self.0.list_offsets(topic, &[0], timestamp)?[&0])
    }

    /// The high watermark, or for `read_committed` the last stable offset.
    pub fn end_offset(&mut self, topic: &str, isolation: Isolation) -> Result<i64, Failure> {
        Ok(self.0.offsets(topic, &[0], list_offsets::LATEST, isolation)?[&0])
    }

    /// Fetches once. An error code of the partition is left in the result.
    pub fn fetch(
        &mut self,
        topic: &str,
        fetch_offset: i64,
        isolation: Isolation,
        bytes_max: i32,
        max_wait_ms: i32,
    ) -> Result<fetch::PartitionData, Failure> {
        let partitions = vec![fetch::FetchPartition {
            fetch_offset,
            partition_max_bytes: bytes_max,
            ..Default::default()
        }];
        let request = fetch::FetchRequest {
            max_wait_ms,
            min_bytes: 1,
            isolation_level: isolation.code(),
            topics: vec![fetch::FetchTopic {
                topic: topic.into(),
                partitions,
                ..Default::default()
            }],
            ..Default::default()
        };
        let mut response: fetch::FetchResponse = self.0.call_up_to(&fetch::API, 12, &request)?;
        let data = response.responses.pop().and_then(|mut it| it.partitions.pop());
        Ok(data.ok_or(INCOMPLETE)?)
    }

    /// Reads the log from its start to its present end, in fetches of `bytes_max`. Gives `visit`
    /// the whole batches of each response, with their CRCs checked, and its aborted transactions.
    pub fn read(
        &mut self,
        topic: &str,
        isolation: Isolation,
        bytes_max: i32,
        mut visit: impl FnMut(&[Batch<'_>], Vec<fetch::AbortedTransaction>) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let (mut next, end) = (self.start_offset(topic)?, self.end_offset(topic, isolation)?);
        while next < end {
            let data = self.fetch(topic, next, isolation, bytes_max, TIMEOUT_MS / 4)?;
            let what = || format!("fetch offset {next} of {topic} from {}", self.0.peer());
            check(data.error_code, what)?;
            let (mut bytes, mut batches) = (data.records.as_deref().unwrap_or_default(), vec![]);
            // Kafka may cut the last batch short.
            while let Ok((batch, rest)) = Batch::parse(bytes) {
                batch.verify_crc()?;
                batches.push(batch);
                bytes = rest;
            }
            let reached = batches.last().map_or(next, |batch| batch.header().next_offset());
            if reached <= next {
                return Err(format!("{}: no progress, though the log ends at {end}", what()).into());
            }
            next = reached;
            visit(&batches, data.aborted_transactions.unwrap_or_default())?;
        }
        Ok(())
    }

    /// Makes the broker create `__consumer_offsets`, and waits until the group's coordinator is up.
    pub fn await_coordinator(&mut self, group: &str, topic: &str) -> Result<(), Failure> {
        let request =
            find_coordinator::FindCoordinatorRequest { key: group.into(), ..Default::default() };
        eventually(|| {
            let _: find_coordinator::FindCoordinatorResponse =
                self.0.call_up_to(&find_coordinator::API, 3, &request)?;
            self.committed(group, topic).map(drop)
        })
    }

    /// Commits an offset for a group without members.
    pub fn commit(
        &mut self,
        group: &str,
        topic: &str,
        offset: i64,
        metadata: String,
    ) -> Result<(), Failure> {
        let partitions = vec![offset_commit::OffsetCommitRequestPartition {
            committed_offset: offset,
            committed_metadata: Some(metadata),
            ..Default::default()
        }];
        let name = topic.into();
        let topics = vec![offset_commit::OffsetCommitRequestTopic {
            name,
            partitions,
            ..Default::default()
        }];
        let group_id = group.into();
        let request = offset_commit::OffsetCommitRequest { group_id, topics, ..Default::default() };
        let response: offset_commit::OffsetCommitResponse =
            self.0.call_up_to(&offset_commit::API, 8, &request)?;
        let result = response.topics.first().and_then(|it| it.partitions.first());
        Ok(check(result.ok_or(INCOMPLETE)?.error_code, || format!("commit for {group}"))?)
    }

    /// The group's committed offset, or -1.
    pub fn committed(&mut self, group: &str, topic: &str) -> Result<i64, Failure> {
        let (group_id, name) = (group.into(), topic.into());
        let topics =
            Some(vec![offset_fetch::OffsetFetchRequestTopic { name, partition_indexes: vec![0] }]);
        let request = offset_fetch::OffsetFetchRequest { group_id, topics, ..Default::default() };
        let response: offset_fetch::OffsetFetchResponse =
            self.0.call_up_to(&offset_fetch::API, 7, &request)?;
        check(response.error_code, || format!("fetch the offsets of {group}"))?;
        let result = response.topics.first().and_then(|it| it.partitions.first());
        Ok(result.ok_or(INCOMPLETE)?.committed_offset)
    }
}

/// The batches of one fetch that a consumer returns to its application: all but the markers and
/// those of the `aborted` transactions (KIP-98).
pub fn keep_committed<'a, 'b>(
    batches: &'a [Batch<'b>],
    mut aborted: Vec<fetch::AbortedTransaction>,
) -> Vec<&'a Batch<'b>> {
    // The producers that are inside an aborted transaction.
    let mut aborting = BTreeSet::new();
    let is_returned = |batch: &&Batch<'_>| {
        let header = batch.header();
        let begun = aborted.extract_if(.., |it| it.first_offset <= header.last_offset());
        aborting.extend(begun.map(|transaction| transaction.producer_id));
        if header.is_control() {
            if matches!(TransactionEnd::of_batch(batch), Ok(Some(end)) if !end.committed) {
                aborting.remove(&header.producer_id);
            }
            return false;
        }
        !(header.is_transactional() && aborting.contains(&header.producer_id))
    };
    batches.iter().filter(is_returned).collect()
}

fn pairs(settings: &str) -> impl Iterator<Item = (String, Option<String>)> {
    settings.split_whitespace().map(|word| match word.split_once('=') {
        Some((name, value)) => (name.into(), Some(value.into())),
        None => (word.into(), None),
    })
}
