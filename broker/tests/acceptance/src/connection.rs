//! Single requests for experiments that must control every byte of a log.
//!
//! They go to one broker, concern partition 0 of each topic, and are never sent again. An error
//! code in a response is returned as an error, unless a method says otherwise.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use ringlog_client::{BootstrapServers, BrokerClient, requests};
use ringlog_loadgen::net::control::check;
use ringlog_loadgen::options::IsolationLevel;
use ringlog_testkit::{Failure, eventually, now_ms};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::describe_configs::RESOURCE_TOPIC;
use ringlog_wire::api::{
    Api, alter_partition_reassignments as reassign, create_topics, delete_records, delete_topics,
    fetch, find_coordinator, incremental_alter_configs as alter, list_offsets, metadata,
    offset_commit, offset_fetch, produce, write_txn_markers as markers,
};
use ringlog_wire::batch::{Batch, BatchBuilder, BatchHeader, BatchOptions, TransactionEnd};
use ringlog_wire::message::Message;

/// The time limit of one request: long enough for a stalled disk or a cold JVM.
const TIMEOUT_MS: i32 = 120_000;
/// How long a broker may search its remote storage for an offset.
const LOOKUP_TIMEOUT_MS: i32 = 5000;
/// These versions identify topics by name.
pub const PRODUCE: Api = Api { max: 9, ..produce::API };
pub const FETCH: Api = Api { max: 12, ..fetch::API };
pub const OFFSET_COMMIT: Api = Api { max: 8, ..offset_commit::API };
const OFFSET_FETCH: Api = Api { max: 7, ..offset_fetch::API };
pub const INCOMPLETE: &str = "a response lacks what was asked for";

/// A connection to a broker.
pub struct Connection {
    client: BrokerClient,
    /// Whether a ListOffsets that has timed out is sent a second time. Set this only for Apache
    /// Kafka. It reports a timeout at once if a search of its remote storage ends between two
    /// checks of the search's state. That happened to 9 of 187,693 requests with version 4.3.1.
    pub repeats_lookups: bool,
}

impl Connection {
    /// Connects, waiting for a broker that is still starting.
    pub fn open(address: SocketAddr) -> Result<Self, Failure> {
        let timeout = Duration::from_millis(TIMEOUT_MS as u64);
        let broker = BootstrapServers::new(&address.to_string()).with_timeout(timeout);
        eventually(|| Ok(Self { client: BrokerClient::connect(&broker)?, repeats_lookups: false }))
    }

    /// Sends a request about `subject`, and fails if the response has any error code.
    pub fn call<R: Message>(
        &mut self,
        api: &Api,
        request: &impl Message,
        subject: &str,
    ) -> Result<R, Failure> {
        let response: R = self.client.call(api, request)?;
        let what = || format!("{} of {subject} at {}", api.name, self.client.address());
        response.errors().into_iter().try_for_each(|code| check(code, what))?;
        Ok(response)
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
        let settings = pairs(settings).map(|(name, value)| (name, value.unwrap_or_default()));
        let request = requests::create_topic(topic, partitions, 1, settings);
        let response: create_topics::CreateTopicsResponse =
            self.client.call(&create_topics::API, &request)?;
        let result = response.topics.first().ok_or(INCOMPLETE)?;
        Ok((result.error_code, result.error_message.clone()))
    }

    /// Deletes a topic.
    pub fn delete(&mut self, topic: &str) -> Result<(), Failure> {
        let request = requests::delete_topics(&[topic], TIMEOUT_MS);
        self.call(&delete_topics::API, &request, topic)
            .map(|_: delete_topics::DeleteTopicsResponse| ())
    }

    /// Begins to move the partition to these brokers.
    pub fn reassign(&mut self, topic: &str, replicas: &[i32]) -> Result<(), Failure> {
        let partitions = vec![reassign::ReassignablePartition {
            partition_index: 0,
            replicas: Some(replicas.into()),
        }];
        let topics = vec![reassign::ReassignableTopic { name: topic.into(), partitions }];
        let request = reassign::AlterPartitionReassignmentsRequest { topics, ..Default::default() };
        self.call(&reassign::API, &request, topic)
            .map(|_: reassign::AlterPartitionReassignmentsResponse| ())
    }

    /// The brokers whose replicas are in sync.
    pub fn isr(&mut self, topic: &str) -> Result<Vec<i32>, Failure> {
        let request = requests::metadata(&[topic], true);
        let mut response: metadata::MetadataResponse =
            self.client.call(&metadata::API, &request)?;
        let partition = response.topics.pop().and_then(|mut it| it.partitions.pop());
        Ok(partition.ok_or(INCOMPLETE)?.isr_nodes)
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
        let resources = Vec::from_iter(changes.iter().flat_map(|(topic, settings)| {
            requests::alter_configs(RESOURCE_TOPIC, &[topic], pairs(settings)).resources
        }));
        let request = alter::IncrementalAlterConfigsRequest { resources, validate_only: false };
        let response: alter::IncrementalAlterConfigsResponse =
            self.client.call(&alter::API, &request)?;
        let failed = response.responses.into_iter().find(|it| !it.error_code.is_none());
        Ok(failed.map_or((ErrorCode::None, None), |it| (it.error_code, it.error_message)))
    }

    /// Appends one batch with `acks=all` and returns its base offset.
    pub fn append(&mut self, topic: &str, batch: Vec<u8>) -> Result<i64, Failure> {
        let header = BatchHeader::parse(&batch)?;
        let mut request = requests::produce(topic, [(0, batch)], -1, TIMEOUT_MS);
        request.transactional_id =
            header.is_transactional().then(|| header.producer_id.to_string());
        let response: produce::ProduceResponse = self.client.call(&PRODUCE, &request)?;
        let result = response.responses.first().and_then(|it| it.partition_responses.first());
        let result = result.ok_or(INCOMPLETE)?;
        check(result.error_code, || {
            format!("append {header:?} to {topic} at {}", self.client.address())
        })?;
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
        let batches = partitions.iter().map(|index| (*index, batch.clone()));
        let request = requests::produce(topic, batches, acks, TIMEOUT_MS / 2);
        let response: produce::ProduceResponse = self.client.call(&PRODUCE, &request)?;
        let results = &response.responses.first().ok_or(INCOMPLETE)?.partition_responses;
        Ok(results.iter().filter(|it| !it.error_code.is_none()).map(|it| it.index).collect())
    }

    /// Writes a transaction marker, as a coordinator does.
    pub fn end_transaction(
        &mut self,
        topic: &str,
        producer_id: i64,
        producer_epoch: i16,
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
        let api = Api { max: 1, ..markers::API };
        self.call(&api, &request, topic).map(|_: markers::WriteTxnMarkersResponse| ())
    }

    /// Deletes the records before `offset`.
    pub fn delete_records(&mut self, topic: &str, offset: i64) -> Result<(), Failure> {
        let request = requests::delete_records(topic, [(0, offset)], TIMEOUT_MS);
        self.call(&delete_records::API, &request, topic)
            .map(|_: delete_records::DeleteRecordsResponse| ())
    }

    /// The log start offset.
    pub fn start_offset(&mut self, topic: &str) -> Result<i64, Failure> {
        self.offset_at(topic, list_offsets::EARLIEST)
    }

    /// The offset for a timestamp of ListOffsets, or -1 if there is none.
    pub fn offset_at(&mut self, topic: &str, timestamp: i64) -> Result<i64, Failure> {
        self.offset(topic, timestamp, IsolationLevel::ReadUncommitted)
    }

    /// The high watermark, or for `read_committed` the last stable offset.
    pub fn end_offset(&mut self, topic: &str, isolation: IsolationLevel) -> Result<i64, Failure> {
        self.offset(topic, list_offsets::LATEST, isolation)
    }

    fn offset(&mut self, topic: &str, at: i64, isolation: IsolationLevel) -> Result<i64, Failure> {
        let mut request = requests::list_offsets(topic, [(0, at)]);
        request.isolation_level = isolation.code();
        request.timeout_ms = LOOKUP_TIMEOUT_MS;
        let is_timeout = |it: &Failure| it.to_string().ends_with(ErrorCode::RequestTimedOut.name());
        let response: list_offsets::ListOffsetsResponse =
            match self.call(&list_offsets::API, &request, topic) {
                Err(failure) if self.repeats_lookups && is_timeout(&failure) => {
                    self.call(&list_offsets::API, &request, topic)?
                }
                response => response?,
            };
        Ok(response.topics.first().and_then(|it| it.partitions.first()).ok_or(INCOMPLETE)?.offset)
    }

    /// Fetches once. An error code of the partition is left in the result.
    pub fn fetch(
        &mut self,
        topic: &str,
        fetch_offset: i64,
        isolation: IsolationLevel,
        bytes_max: i32,
        max_wait_ms: i32,
    ) -> Result<fetch::PartitionData, Failure> {
        let request = fetch::FetchRequest {
            max_wait_ms,
            min_bytes: 1,
            isolation_level: isolation.code(),
            ..requests::fetch(topic, [(0, fetch_offset)], bytes_max)
        };
        let mut response: fetch::FetchResponse = self.client.call(&FETCH, &request)?;
        let data = response.responses.pop().and_then(|mut it| it.partitions.pop());
        Ok(data.ok_or(INCOMPLETE)?)
    }

    /// Reads the log from its start to its present end, in fetches of `bytes_max`. Gives `visit`
    /// the whole batches of each response, with their CRCs checked, and its aborted transactions.
    pub fn read(
        &mut self,
        topic: &str,
        isolation: IsolationLevel,
        bytes_max: i32,
        mut visit: impl FnMut(&[Batch<'_>], Vec<fetch::AbortedTransaction>) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut next = self.start_offset(topic)?;
        let end = self.end_offset(topic, isolation)?;
        while next < end {
            let data = self.fetch(topic, next, isolation, bytes_max, TIMEOUT_MS / 4)?;
            let what = || format!("fetch offset {next} of {topic} from {}", self.client.address());
            check(data.error_code, what)?;
            let mut bytes = data.records.as_deref().unwrap_or_default();
            let mut batches = vec![];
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
        let request = requests::find_coordinator(find_coordinator::KEY_GROUP, group);
        eventually(|| {
            let _: find_coordinator::FindCoordinatorResponse =
                self.client.call(&find_coordinator::API, &request)?;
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
        let request = requests::offset_commit(group, topic, [0], offset, &metadata);
        self.call(&OFFSET_COMMIT, &request, group).map(|_: offset_commit::OffsetCommitResponse| ())
    }

    /// The group's committed offset, or -1.
    pub fn committed(&mut self, group: &str, topic: &str) -> Result<i64, Failure> {
        let request = requests::offset_fetch_of(group, topic, 0);
        let response: offset_fetch::OffsetFetchResponse =
            self.client.call(&OFFSET_FETCH, &request)?;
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

fn pairs(settings: &str) -> impl Iterator<Item = (&str, Option<&str>)> {
    settings.split_whitespace().map(|word| match word.split_once('=') {
        Some((name, value)) => (name, Some(value)),
        None => (word, None),
    })
}
