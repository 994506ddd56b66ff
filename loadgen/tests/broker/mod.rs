//! A cluster for tests, whose delays are known. It has one topic in memory, which all nodes share.
//! To catch client bugs, it strictly checks leaders, sequences, epochs and transactions.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::Write;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::ops::Range;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use ringlog_wire::api::{
    self, add_partitions_to_txn as add, api_versions, create_topics, delete_groups, delete_topics,
    describe_cluster, describe_configs, describe_log_dirs, end_txn, fetch, find_coordinator,
    init_producer_id, list_offsets, metadata, offset_commit, produce, sasl_authenticate,
    sasl_handshake,
};
use ringlog_wire::batch::{self, Batch, Codecs, TransactionEnd};
use ringlog_wire::header::{self, RequestHeader};
use ringlog_wire::message::Message;
use ringlog_wire::{ErrorCode, Uuid, frame};

const TOPIC_ID: Uuid = Uuid([9; 16]);
/// How many requests a login serves after its lifetime. They may have been sent in time, on a
/// machine that then stalled. A client must have fewer in flight.
const LATE_REQUESTS_MAX: usize = 4;

/// The broker's data, and statistics about the requests that it has received.
#[derive(Default)]
pub struct State {
    logs: Vec<Log>,
    producers: BTreeMap<i64, Producer>,
    first_produce: Option<Instant>,
    /// The topic, if it exists.
    pub topic: Option<create_topics::CreatableTopic>,
    /// The groups that have committed offsets.
    pub groups: BTreeSet<String>,
    pub transaction_version: i16,
    pub free_bytes: i64,
    /// Whether the ISRs lack a replica.
    pub is_out_of_sync: bool,
    /// How long each Produce request takes. Requests do not wait for each other.
    pub delay: Duration,
    /// How long each message takes. All messages wait in one queue, until `busy_until`.
    pub service_time: Duration,
    busy_until: Option<Instant>,
    /// The `--http-listen` that the brokers name, as Ringlog does.
    pub http_address: String,
    /// When no Produce or Fetch is served, counted from the first Produce request.
    pub pause: Range<Duration>,
    /// The errors for the next batches, and those for the next commits of transactions.
    pub batch_errors: VecDeque<ErrorCode>,
    pub commit_errors: VecDeque<ErrorCode>,
    /// The last node fails when this many batches have arrived, and the others take over.
    pub failure: Option<(usize, Failure)>,
    /// How many batches each node has accepted.
    pub accepted: BTreeMap<usize, u64>,
    /// The number of committed transactions.
    pub commits: u64,
    /// The number of messages in each batch, in order of arrival.
    pub batches: Vec<u32>,
    /// The compression codecs that the batches used.
    pub compressions: BTreeSet<u8>,
    /// The distinct numbers of partitions per Produce request.
    pub widths: BTreeSet<usize>,
    /// The versions of Produce and AddPartitionsToTxn that clients used.
    pub versions: BTreeSet<(&'static str, i16)>,
    /// `connections.max.reauth.ms`. If it is set, the nodes demand a login, and accept any.
    pub login_lifetime: Option<Duration>,
    /// The number of connections that the nodes have accepted.
    pub connections: usize,
    /// The number of logins that have followed another one on their connection.
    pub renewals: usize,
    /// The APIs that were served under such a login.
    pub served_after_renewal: BTreeSet<&'static str>,
    /// The number of connections that were closed because they had no valid login.
    pub lapsed_logins: usize,
}

/// The logins of one connection.
#[derive(Default)]
struct Session {
    logins: usize,
    /// The lifetime counts from the first request after the login, so that a client loses nothing
    /// by reading the login's response late.
    first_request: Option<Instant>,
    late_requests: usize,
}

impl Session {
    /// Whether a request that has arrived `at` this time is served.
    fn admit(&mut self, state: &mut State, api: &api::Api, at: Instant) -> bool {
        let Some(lifetime) = state.login_lifetime else { return true };
        match *api {
            api_versions::API | sasl_handshake::API => {}
            sasl_authenticate::API => {
                state.renewals += usize::from(self.logins > 0);
                *self = Session { logins: self.logins + 1, ..Session::default() };
            }
            _ => {
                if at > *self.first_request.get_or_insert(at) + lifetime {
                    self.late_requests += 1;
                }
                if self.logins == 0 || self.late_requests > LATE_REQUESTS_MAX {
                    state.lapsed_logins += 1;
                    return false;
                }
                if self.logins > 1 {
                    state.served_after_renewal.insert(api.name);
                }
            }
        }
        true
    }
}

#[derive(Clone, Copy, PartialEq)]
pub enum Failure {
    Dies,
    Hangs,
}

#[derive(Default)]
struct Log {
    batches: Vec<(i64, Vec<u8>)>,
    next: i64,
    /// The first offset of each open transaction.
    open: BTreeMap<i64, i64>,
}

impl Log {
    fn append(&mut self, mut bytes: Vec<u8>, records: i64) -> i64 {
        let base = self.next;
        batch::encode_offset_and_epoch(bytes.first_chunk_mut().unwrap(), base, 0);
        self.batches.push((base, bytes));
        self.next += records;
        base
    }

    fn end(&self, isolation: i8) -> i64 {
        let stable = self.open.values().copied().min().filter(|_| isolation == 1);
        stable.unwrap_or(self.next)
    }

    fn read(&self, from: i64, end: i64, bytes_max: usize) -> Vec<u8> {
        if from >= end {
            return Vec::new();
        }
        let start = self.batches.partition_point(|(base, _)| *base <= from).saturating_sub(1);
        let mut out = Vec::new();
        for (base, bytes) in &self.batches[start..] {
            if *base >= end || !out.is_empty() && out.len() + bytes.len() > bytes_max {
                break;
            }
            out.extend_from_slice(bytes);
        }
        out
    }
}

#[derive(Default)]
struct Producer {
    epoch: i16,
    is_transactional: bool,
    added: BTreeSet<i32>,
    sequences: BTreeMap<i32, i32>,
}

/// One node of a running cluster. Its threads end with the process.
#[derive(Clone)]
pub struct Broker {
    id: usize,
    /// The addresses of all nodes.
    pub addresses: Vec<SocketAddr>,
    state: Arc<Mutex<State>>,
    grown: Arc<Condvar>,
}

impl Broker {
    pub fn start(nodes: usize) -> Broker {
        let listeners: Vec<_> =
            (0..nodes).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
        let addresses = listeners.iter().map(|it| it.local_addr().unwrap()).collect();
        let state = State { transaction_version: 2, free_bytes: 1 << 40, ..State::default() };
        let first =
            Broker { id: 0, addresses, state: Arc::new(state.into()), grown: Arc::default() };
        for (id, listener) in listeners.into_iter().enumerate() {
            let node = Broker { id, ..first.clone() };
            std::thread::spawn(move || listener.incoming().for_each(|it| node.accept(it.unwrap())));
        }
        first
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// How many nodes have not failed.
    fn alive(&self, state: &State) -> usize {
        let has_failed = state.failure.is_some_and(|failure| state.batches.len() >= failure.0);
        self.addresses.len() - usize::from(has_failed)
    }

    /// One thread notes when each request arrives, and another one answers.
    fn accept(&self, mut stream: TcpStream) {
        stream.set_nodelay(true).unwrap();
        self.state().connections += 1;
        let node = self.clone();
        let mut input = stream.try_clone().unwrap();
        let (sender, requests) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            while let Ok(content) = ringlog_client::read_frame(&mut input, frame::FRAME_BYTES_MAX) {
                let _ = sender.send((Instant::now(), content));
            }
        });
        std::thread::spawn(move || {
            let mut session = Session::default();
            requests.iter().try_for_each(|(at, content)| {
                stream.write_all(&node.serve(&mut session, at, &content)?).ok()
            });
            stream.shutdown(Shutdown::Both)
        });
    }

    /// The bytes that answer a request, or `None` to close the connection.
    fn serve(&self, session: &mut Session, mut at: Instant, content: &[u8]) -> Option<Vec<u8>> {
        let prefix = header::parse_prefix(content).unwrap();
        let api = api::find(prefix.key).unwrap();
        let mut state = self.state();
        if self.id == self.alive(&state) {
            return (state.failure?.1 == Failure::Hangs).then(Vec::new);
        }
        if !session.admit(&mut state, api, at) {
            return None;
        }
        if [produce::API, fetch::API].contains(api) {
            state.first_produce = state.first_produce.or((*api == produce::API).then_some(at));
            let paused = state.first_produce.filter(|first| state.pause.contains(&(at - *first)));
            at = paused.map_or(at, |first| first + state.pause.end);
            at += state.delay * u32::from(*api == produce::API);
        }
        drop(state);
        std::thread::sleep(at - Instant::now());
        assert!(api.serves(prefix.version), "{} v{}", api.name, prefix.version);
        let (_, body) = RequestHeader::parse(api, content).unwrap();
        let mut out = Vec::new();
        let start = header::begin_response(api, prefix.version, prefix.correlation_id, &mut out);
        let is_answered = respond(self, api, prefix.version, body, &mut out);
        frame::end(&mut out, start, 0);
        Some(if is_answered { out } else { Vec::new() })
    }
}

/// Writes the response to `out`. Returns false if the request needs no response.
fn respond(node: &Broker, api: &api::Api, version: i16, body: &[u8], out: &mut Vec<u8>) -> bool {
    macro_rules! handle {
        ($($module:ident => $handler:ident,)*) => {
            match *api {
                $($module::API => {
                    let request = Message::read(version, body).unwrap();
                    $handler(node, version, request).write(version, out)
                })*
                _ => panic!("{} is not served", api.name),
            }
        };
    }
    handle! {
        produce => produce,
        api_versions => versions,
        metadata => metadata,
        fetch => fetch,
        list_offsets => offsets,
        find_coordinator => coordinator,
        init_producer_id => producer_id,
        add => add_partitions,
        end_txn => end_transaction,
        create_topics => create,
        delete_topics => delete,
        offset_commit => commit,
        delete_groups => delete_group,
        describe_cluster => cluster,
        describe_configs => settings,
        describe_log_dirs => directories,
        sasl_handshake => handshake,
        sasl_authenticate => authenticate,
    }
    *api != produce::API || produce::RequestView::parse(version, body).unwrap().acks() != 0
}

fn handshake(_: &Broker, _: i16, _: sasl_handshake::SaslHandshakeRequest) -> impl Message {
    sasl_handshake::SaslHandshakeResponse::default()
}

fn authenticate(
    node: &Broker,
    _: i16,
    _: sasl_authenticate::SaslAuthenticateRequest,
) -> impl Message {
    let session_lifetime_ms = node.state().login_lifetime.unwrap().as_millis() as i64;
    sasl_authenticate::SaslAuthenticateResponse { session_lifetime_ms, ..Default::default() }
}

fn create(node: &Broker, _: i16, mut request: create_topics::CreateTopicsRequest) -> impl Message {
    let mut state = node.state();
    let topic = request.topics.remove(0);
    state.logs = (0..topic.num_partitions).map(|_| Log::default()).collect();
    assert!(state.topic.replace(topic).is_none(), "there is room for one topic");
    create_topics::CreateTopicsResponse::default()
}

fn delete(node: &Broker, _: i16, request: delete_topics::DeleteTopicsRequest) -> impl Message {
    assert_eq!(request.topics[0].name, node.state().topic.take().map(|topic| topic.name));
    delete_topics::DeleteTopicsResponse::default()
}

fn commit(node: &Broker, _: i16, request: offset_commit::OffsetCommitRequest) -> impl Message {
    node.state().groups.insert(request.group_id);
    offset_commit::OffsetCommitResponse::default()
}

fn delete_group(
    node: &Broker,
    _: i16,
    request: delete_groups::DeleteGroupsRequest,
) -> impl Message {
    node.state().groups.remove(&request.groups_names[0]);
    delete_groups::DeleteGroupsResponse::default()
}

fn directories(
    node: &Broker,
    _: i16,
    _: describe_log_dirs::DescribeLogDirsRequest,
) -> impl Message {
    let usable_bytes = node.state().free_bytes;
    let result = describe_log_dirs::DescribeLogDirsResult { usable_bytes, ..Default::default() };
    describe_log_dirs::DescribeLogDirsResponse { results: vec![result], ..Default::default() }
}

fn cluster(node: &Broker, _: i16, _: describe_cluster::DescribeClusterRequest) -> impl Message {
    describe_cluster::DescribeClusterResponse {
        cluster_id: "own".into(),
        http_address: node.state().http_address.clone(),
        ..Default::default()
    }
}

/// The topic has one setting, which nothing changes.
fn settings(_: &Broker, _: i16, _: describe_configs::DescribeConfigsRequest) -> impl Message {
    let configs = vec![describe_configs::DescribeConfigsResourceResult {
        name: "flush.ms".into(),
        value: Some("7".into()),
        ..Default::default()
    }];
    let result = describe_configs::DescribeConfigsResult { configs, ..Default::default() };
    describe_configs::DescribeConfigsResponse { results: vec![result], ..Default::default() }
}

fn versions(node: &Broker, _: i16, _: api_versions::ApiVersionsRequest) -> impl Message {
    let level = node.state().transaction_version;
    api_versions::ApiVersionsResponse {
        api_keys: api_versions::advertised(),
        finalized_features: vec![api_versions::FinalizedFeature {
            name: "transaction.version".into(),
            max_version_level: level,
            min_version_level: level,
        }],
        ..Default::default()
    }
}

fn metadata(node: &Broker, _: i16, request: metadata::MetadataRequest) -> impl Message {
    let state = node.state();
    let alive = node.alive(&state);
    let partition = |place: usize| metadata::MetadataResponsePartition {
        partition_index: place as i32,
        leader_id: place.checked_rem(alive).map_or(-1, |id| id as i32),
        leader_epoch: (node.addresses.len() - alive) as i32,
        replica_nodes: vec![0],
        isr_nodes: if state.is_out_of_sync { vec![] } else { vec![0] },
        ..Default::default()
    };
    let partitions = state.logs.len();
    let topic = |asked: metadata::MetadataRequestTopic| metadata::MetadataResponseTopic {
        error_code: match &state.topic {
            Some(topic) if asked.name.as_ref() == Some(&topic.name) => ErrorCode::None,
            _ => ErrorCode::UnknownTopicOrPartition,
        },
        name: asked.name,
        topic_id: TOPIC_ID,
        partitions: (0..partitions).map(partition).collect(),
        ..Default::default()
    };
    let broker = |id: usize| metadata::MetadataResponseBroker {
        node_id: id as i32,
        host: "127.0.0.1".into(),
        port: node.addresses[id].port().into(),
        ..Default::default()
    };
    metadata::MetadataResponse {
        brokers: (0..alive).map(broker).collect(),
        topics: request.topics.unwrap_or_default().into_iter().map(topic).collect(),
        ..Default::default()
    }
}

fn produce(node: &Broker, version: i16, request: produce::ProduceRequest) -> impl Message {
    let mut state = node.state();
    let is_transactional = request.transactional_id.is_some();
    state.versions.insert((produce::API.name, version));
    let batches_before = state.batches.len();
    let mut responses = Vec::new();
    for topic in request.topic_data {
        state.widths.insert(topic.partition_data.len());
        let mut partition_responses = Vec::new();
        for data in topic.partition_data {
            let records = data.records.unwrap();
            let implicit = version >= 12;
            let leader = (data.index as usize).checked_rem(node.alive(&state));
            let taken = match state.batch_errors.pop_front().filter(|code| !code.is_none()) {
                _ if leader != Some(node.id) => Err(ErrorCode::NotLeaderOrFollower),
                // The answer pretends that an earlier attempt has brought the batch.
                Some(code @ ErrorCode::DuplicateSequenceNumber) => {
                    state.append(data.index, records, is_transactional, implicit).and(Err(code))
                }
                Some(code) => Err(code),
                None => state.append(data.index, records, is_transactional, implicit),
            };
            *state.accepted.entry(node.id).or_default() += u64::from(taken.is_ok());
            partition_responses.push(produce::PartitionProduceResponse {
                index: data.index,
                error_code: taken.err().unwrap_or(ErrorCode::None),
                base_offset: taken.unwrap_or(-1),
                ..Default::default()
            });
        }
        let name = topic.name;
        let topic_id = topic.topic_id;
        responses.push(produce::TopicProduceResponse { name, topic_id, partition_responses });
    }
    let messages: u32 = state.batches[batches_before..].iter().sum();
    let begins_at = state.busy_until.max(Some(Instant::now())).unwrap();
    let ends_at = begins_at + state.service_time * messages;
    state.busy_until = Some(ends_at);
    drop(state);
    std::thread::sleep(ends_at - Instant::now());
    node.grown.notify_all();
    produce::ProduceResponse { responses, ..Default::default() }
}

impl State {
    fn append(
        &mut self,
        partition: i32,
        bytes: Vec<u8>,
        is_transactional: bool,
        implicit: bool,
    ) -> Result<i64, ErrorCode> {
        let (batch, rest) = Batch::parse(&bytes).unwrap();
        assert!(rest.is_empty(), "one batch for each partition");
        batch.verify_crc().unwrap();
        let records = batch.walk_opened(&mut Codecs::new()).unwrap().records;
        let header = *batch.header();
        assert_eq!(header.is_transactional(), is_transactional);
        if header.has_producer_id() {
            let producer = self.producers.get_mut(&header.producer_id).unwrap();
            if producer.epoch != header.producer_epoch {
                return Err(ErrorCode::InvalidProducerEpoch);
            }
            assert_eq!(producer.is_transactional, is_transactional);
            if is_transactional && implicit {
                producer.added.insert(partition);
            }
            if is_transactional && !producer.added.contains(&partition) {
                return Err(ErrorCode::InvalidTxnState);
            }
            let expected = producer.sequences.entry(partition).or_insert(0);
            // A node that fails can take a batch whose answer never reaches the client.
            if header.base_sequence < *expected && self.failure.is_some() {
                return Err(ErrorCode::DuplicateSequenceNumber);
            }
            if *expected != header.base_sequence {
                return Err(ErrorCode::OutOfOrderSequenceNumber);
            }
            *expected += records as i32;
        }
        self.batches.push(records);
        self.free_bytes -= bytes.len() as i64;
        self.compressions.insert(header.compression().unwrap() as u8);
        let log = &mut self.logs[partition as usize];
        if is_transactional {
            log.open.entry(header.producer_id).or_insert(log.next);
        }
        Ok(log.append(bytes, i64::from(records)))
    }
}

fn fetch(node: &Broker, _: i16, request: fetch::FetchRequest) -> impl Message {
    let deadline = Instant::now() + Duration::from_millis(request.max_wait_ms as u64);
    let mut state = node.state();
    loop {
        let mut is_empty = true;
        let mut responses = Vec::new();
        for topic in &request.topics {
            let mut partitions = Vec::new();
            for asked in &topic.partitions {
                // A fetch can wait until the next run has created a smaller topic.
                let Some(log) = state.logs.get(asked.partition as usize) else { continue };
                let end = log.end(request.isolation_level);
                let bytes_max = asked.partition_max_bytes as usize;
                let records = log.read(asked.fetch_offset, end, bytes_max);
                if records.is_empty() {
                    continue;
                }
                is_empty = false;
                partitions.push(fetch::PartitionData {
                    partition_index: asked.partition,
                    high_watermark: log.next,
                    records: Some(records),
                    ..Default::default()
                });
            }
            let name = topic.topic.clone();
            let topic_id = topic.topic_id;
            responses.push(fetch::FetchableTopicResponse { topic: name, topic_id, partitions });
        }
        let left = deadline.saturating_duration_since(Instant::now());
        if !is_empty && request.min_bytes <= 1 || left.is_zero() {
            return fetch::FetchResponse { responses, ..Default::default() };
        }
        state = node.grown.wait_timeout(state, left).unwrap().0;
    }
}

fn offsets(node: &Broker, _: i16, request: list_offsets::ListOffsetsRequest) -> impl Message {
    let state = node.state();
    let partition = |asked: &list_offsets::ListOffsetsPartition| {
        let log = &state.logs[asked.partition_index as usize];
        let is_latest = asked.timestamp == list_offsets::LATEST;
        list_offsets::ListOffsetsPartitionResponse {
            partition_index: asked.partition_index,
            offset: if is_latest { log.end(request.isolation_level) } else { 0 },
            ..Default::default()
        }
    };
    let topic = |asked: &list_offsets::ListOffsetsTopic| list_offsets::ListOffsetsTopicResponse {
        name: asked.name.clone(),
        partitions: asked.partitions.iter().map(partition).collect(),
    };
    list_offsets::ListOffsetsResponse {
        topics: request.topics.iter().map(topic).collect(),
        ..Default::default()
    }
}

fn coordinator(
    node: &Broker,
    _: i16,
    request: find_coordinator::FindCoordinatorRequest,
) -> impl Message {
    let one = |key: &String| find_coordinator::Coordinator {
        key: key.clone(),
        host: "127.0.0.1".into(),
        port: node.addresses[0].port().into(),
        ..Default::default()
    };
    find_coordinator::FindCoordinatorResponse {
        coordinators: request.coordinator_keys.iter().map(one).collect(),
        ..Default::default()
    }
}

fn producer_id(
    node: &Broker,
    _: i16,
    request: init_producer_id::InitProducerIdRequest,
) -> impl Message {
    let mut state = node.state();
    let producer_id = 1000 + state.producers.len() as i64;
    let is_transactional = request.transactional_id.is_some();
    state.producers.insert(producer_id, Producer { is_transactional, ..Default::default() });
    init_producer_id::InitProducerIdResponse { producer_id, ..Default::default() }
}

fn add_partitions(
    node: &Broker,
    version: i16,
    request: add::AddPartitionsToTxnRequest,
) -> impl Message {
    let mut state = node.state();
    state.versions.insert((add::API.name, version));
    let producer = state.producers.get_mut(&request.v3_and_below_producer_id).unwrap();
    assert_eq!(producer.epoch, request.v3_and_below_producer_epoch);
    let mut results = Vec::new();
    for topic in request.v3_and_below_topics {
        producer.added.extend(&topic.partitions);
        let result = |partition_index| add::AddPartitionsToTxnPartitionResult {
            partition_index,
            partition_error_code: ErrorCode::None,
        };
        results.push(add::AddPartitionsToTxnTopicResult {
            name: topic.name,
            results_by_partition: topic.partitions.into_iter().map(result).collect(),
        });
    }
    add::AddPartitionsToTxnResponse { results_by_topic_v3_and_below: results, ..Default::default() }
}

fn end_transaction(node: &Broker, version: i16, request: end_txn::EndTxnRequest) -> impl Message {
    let mut state = node.state();
    let state = &mut *state;
    if let Some(error_code) = state.commit_errors.pop_front() {
        return end_txn::EndTxnResponse { error_code, ..Default::default() };
    }
    let producer = state.producers.get_mut(&request.producer_id).unwrap();
    assert_eq!(producer.epoch, request.producer_epoch);
    assert!(request.committed && !producer.added.is_empty());
    for partition in std::mem::take(&mut producer.added) {
        let log = &mut state.logs[partition as usize];
        let marker = TransactionEnd {
            producer_id: request.producer_id,
            producer_epoch: request.producer_epoch,
            coordinator_epoch: 0,
            committed: true,
            timestamp: 0,
        };
        log.append(marker.to_batch(), 1);
        log.open.remove(&request.producer_id);
    }
    if version >= end_txn::VERSION_OF_EPOCHS_MIN {
        producer.epoch += 1;
        producer.sequences.clear();
    }
    state.commits += 1;
    let producer_id = request.producer_id;
    let producer_epoch = producer.epoch;
    node.grown.notify_all();
    end_txn::EndTxnResponse { producer_id, producer_epoch, ..Default::default() }
}
