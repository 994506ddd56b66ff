//! A model of a Kafka cluster with two brokers and the topic `orders`. It answers what a consumer
//! asks, and fails the test if a mirror sends any other request.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use ringlog_metadata::mirror::TopicOfSource;
use ringlog_shard::sim::{self, Listener, Stream};
use ringlog_wire::api::Api;
use ringlog_wire::api::api_versions::{self, ApiVersion, ApiVersionsResponse};
use ringlog_wire::api::fetch::{
    self, EpochEndOffset, FetchPartition, FetchRequest, FetchResponse, FetchableTopicResponse,
    PartitionData,
};
use ringlog_wire::api::list_offsets::{
    self, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopicResponse,
};
use ringlog_wire::api::metadata::{
    self, MetadataRequest, MetadataResponse, MetadataResponseBroker, MetadataResponsePartition,
    MetadataResponseTopic,
};
use ringlog_wire::header::{self, RequestHeader};
use ringlog_wire::message::Message;
use ringlog_wire::{Address, ErrorCode, Reader, Uuid, frame};

use super::TOPIC;
use super::log::SourceLog;
use crate::stories::seconds;

/// How often a fetch that waits looks for records.
const FETCH_POLL: Duration = Duration::from_millis(25);
/// A response has at most this many batches of a partition, so that a copy takes many steps.
const BATCHES_PER_FETCH: usize = 8;

/// What a source can do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Release {
    /// It has topic ids, and fetches use them.
    Modern,
    /// It has no topic ids, like a Kafka 2.8 with an older `inter.broker.protocol.version`.
    WithoutTopicIds,
}

/// Changes a response to Fetch, as a whole frame.
type Tampering = Box<dyn Fn(&mut Vec<u8>)>;

pub struct Source {
    release: Release,
    pub cluster_id: RefCell<String>,
    topic_id: Cell<Uuid>,
    is_topic_deleted: Cell<bool>,
    /// Whether the brokers advertise host names, and not IP addresses.
    has_names: Cell<bool>,
    /// While this is set, the brokers close every connection.
    pub is_down: Cell<bool>,
    pub tampering: RefCell<Option<Tampering>>,
    logs: Vec<RefCell<SourceLog>>,
    /// The requests so far.
    pub requests: Cell<usize>,
}

/// A fetch session: what was asked of each partition, and the bounds that it was told.
type Session = BTreeMap<i32, (FetchPartition, Option<(i64, i64)>)>;

pub fn address(broker: i32) -> SocketAddr {
    ([10, 0, 9, 1 + broker as u8], 9092).into()
}

impl Source {
    pub fn start(release: Release, partitions: usize) -> Rc<Source> {
        let source = Rc::new(Source {
            release,
            cluster_id: RefCell::new("source".into()),
            topic_id: Cell::new(Uuid([1; 16])),
            is_topic_deleted: Cell::new(false),
            has_names: Cell::new(false),
            is_down: Cell::new(false),
            tampering: RefCell::new(None),
            logs: (0..partitions).map(|_| RefCell::default()).collect(),
            requests: Cell::new(0),
        });
        for broker in 0..2 {
            sim::spawn(source.clone().listen(broker));
        }
        source
    }

    /// Gives each broker a host name, which it advertises from now on.
    pub fn use_names(&self) {
        self.has_names.set(true);
        for broker in 0..2 {
            sim::set_name(&self.advertised(broker).host, Some(address(broker).ip()));
        }
    }

    /// Where clients are told to find a broker.
    pub fn advertised(&self, broker: i32) -> Address {
        let socket = address(broker);
        let host =
            if self.has_names.get() { format!("source-{broker}") } else { socket.ip().to_string() };
        Address { host, port: socket.port() }
    }

    pub fn partitions(&self) -> std::ops::Range<i32> {
        0..self.logs.len() as i32
    }

    pub fn log(&self, index: i32) -> RefMut<'_, SourceLog> {
        self.logs[index as usize].borrow_mut()
    }

    /// Deletes the topic, and after a while creates another with this many batches in each log.
    pub async fn recreate(&self, batches: usize) {
        self.is_topic_deleted.set(true);
        sim::sleep(seconds(3)).await;
        self.topic_id.set(Uuid([self.topic_id.get().0[0] + 1; 16]));
        for index in self.partitions() {
            self.log(index).recreate();
            self.log(index).write(batches);
        }
        self.is_topic_deleted.set(false);
    }

    fn visible_id(&self) -> Uuid {
        match self.release {
            Release::Modern => self.topic_id.get(),
            Release::WithoutTopicIds => Uuid::ZERO,
        }
    }

    /// The topic as an agent would read it, if it could.
    pub fn describe(&self, settings: &[(&str, &str)]) -> Option<TopicOfSource> {
        let settings = settings.iter().map(|(name, value)| (name.to_string(), value.to_string()));
        let topic = TopicOfSource {
            name: TOPIC.into(),
            id: Some(self.visible_id()).filter(|id| !id.is_zero()).map(|id| id.to_string()),
            epochs: self.partitions().map(|index| self.log(index).epoch).collect(),
            settings: Some(settings.collect()),
        };
        (!self.is_down.get() && !self.is_topic_deleted.get()).then_some(topic)
    }

    async fn listen(self: Rc<Source>, broker: i32) {
        let listener = Listener::bind(address(broker));
        loop {
            if let Some(stream) = listener.accept(seconds(3600)).await {
                sim::spawn(self.clone().serve(broker, stream));
            }
        }
    }

    async fn serve(self: Rc<Source>, broker: i32, stream: Stream) {
        let mut input = Vec::new();
        let mut session = Session::new();
        loop {
            let size = frame::frame_size(&input, frame::FRAME_BYTES_MAX).expect("a frame");
            let Some(size) = size.filter(|size| *size <= input.len()) else {
                let Ok(bytes) = stream.receive(seconds(600)).await else { return };
                input.extend(bytes);
                continue;
            };
            let request = Vec::from_iter(input.drain(..size).skip(frame::SIZE_BYTES));
            self.requests.set(self.requests.get() + 1);
            let response = self.answer(broker, &request, &mut session).await;
            if self.is_down.get() {
                return;
            }
            stream.send(response);
        }
    }

    async fn answer(&self, broker: i32, request: &[u8], session: &mut Session) -> Vec<u8> {
        match header::parse_prefix(request).expect("a header").key {
            key if key == api_versions::API.key => {
                respond(&api_versions::API, request, &self.versions())
            }
            key if key == metadata::API.key => {
                respond(&metadata::API, request, &self.metadata(decode(&metadata::API, request)))
            }
            key if key == list_offsets::API.key => {
                let response = self.log_starts(broker, decode(&list_offsets::API, request));
                respond(&list_offsets::API, request, &response)
            }
            key if key == fetch::API.key => {
                let response = self.fetch(broker, decode(&fetch::API, request), session).await;
                let mut bytes = respond(&fetch::API, request, &response);
                if let Some(tamper) = &*self.tampering.borrow() {
                    tamper(&mut bytes);
                }
                bytes
            }
            key => panic!("a mirror has sent its source a request with the key {key}"),
        }
    }

    fn versions(&self) -> ApiVersionsResponse {
        let fetch_max = if self.release == Release::Modern { 17 } else { 12 };
        let ranges = [(&fetch::API, fetch_max), (&list_offsets::API, 6), (&metadata::API, 11)];
        let api_keys = ranges.map(|(api, max_version)| ApiVersion {
            api_key: api.key,
            min_version: api.min,
            max_version,
        });
        ApiVersionsResponse { api_keys: api_keys.into(), ..Default::default() }
    }

    fn metadata(&self, request: MetadataRequest) -> MetadataResponse {
        assert!(!request.allow_auto_topic_creation, "a mirror must not create a topic there");
        let brokers = (0..2).map(|node_id| MetadataResponseBroker {
            node_id,
            host: self.advertised(node_id).host,
            port: address(node_id).port().into(),
            rack: None,
        });
        let mut topic = MetadataResponseTopic { name: Some(TOPIC.into()), ..Default::default() };
        if self.is_topic_deleted.get() {
            topic.error_code = ErrorCode::UnknownTopicOrPartition;
        } else {
            topic.topic_id = self.visible_id();
            for partition_index in self.partitions() {
                let log = self.log(partition_index);
                topic.partitions.push(MetadataResponsePartition {
                    partition_index,
                    leader_id: log.leader,
                    leader_epoch: log.epoch,
                    ..Default::default()
                });
            }
        }
        MetadataResponse {
            brokers: brokers.collect(),
            cluster_id: Some(self.cluster_id.borrow().clone()),
            topics: vec![topic],
            ..Default::default()
        }
    }

    /// Why `broker` does not answer for a partition, whose epoch the client takes to be `epoch`.
    fn refusal(&self, broker: i32, index: i32, epoch: i32) -> ErrorCode {
        let log = self.log(index);
        if self.is_topic_deleted.get() {
            ErrorCode::UnknownTopicOrPartition
        } else if epoch < log.epoch {
            ErrorCode::FencedLeaderEpoch
        } else if epoch > log.epoch {
            ErrorCode::UnknownLeaderEpoch
        } else if broker != log.leader {
            ErrorCode::NotLeaderOrFollower
        } else {
            ErrorCode::None
        }
    }

    fn log_starts(&self, broker: i32, request: ListOffsetsRequest) -> ListOffsetsResponse {
        let mut partitions = Vec::new();
        for asked in request.topics.iter().flat_map(|topic| &topic.partitions) {
            assert_eq!(asked.timestamp, list_offsets::EARLIEST);
            let index = asked.partition_index;
            let error_code = self.refusal(broker, index, asked.current_leader_epoch);
            partitions.push(ListOffsetsPartitionResponse {
                partition_index: index,
                error_code,
                offset: self.log(index).start,
                ..Default::default()
            });
        }
        let topics = vec![ListOffsetsTopicResponse { name: TOPIC.into(), partitions }];
        ListOffsetsResponse { topics, ..Default::default() }
    }

    async fn fetch(
        &self,
        broker: i32,
        request: FetchRequest,
        session: &mut Session,
    ) -> FetchResponse {
        assert_eq!((request.replica_id, request.replica_state.replica_id), (-1, -1));
        if request.session_epoch <= 0 {
            session.clear();
        }
        for asked in request.topics.iter().flat_map(|topic| &topic.partitions) {
            let told = session.get(&asked.partition).and_then(|(_, told)| *told);
            session.insert(asked.partition, (asked.clone(), told));
        }
        for index in request.forgotten_topics_data.iter().flat_map(|topic| &topic.partitions) {
            session.remove(index);
        }
        let deadline = sim::elapsed() + Duration::from_millis(request.max_wait_ms as u64);
        let mut partitions = loop {
            let answers =
                Vec::from_iter(session.values().map(|(asked, _)| self.read(broker, asked)));
            if answers.iter().any(has_news) || sim::elapsed() >= deadline {
                break answers;
            }
            sim::sleep(FETCH_POLL).await;
        };
        partitions.retain(|answer| {
            let (_, told) = session.get_mut(&answer.partition_index).expect("it was asked for");
            let bounds = (answer.log_start_offset, answer.high_watermark);
            told.replace(bounds) != Some(bounds) || has_news(answer)
        });
        // A session that has named the topic by its id stays with the topic of that id.
        let topic_id = if self.release == Release::Modern { Uuid([1; 16]) } else { Uuid::ZERO };
        if topic_id != self.visible_id() {
            for answer in &mut partitions {
                *answer = refused(answer.partition_index, ErrorCode::UnknownTopicId);
            }
        }
        let responses = vec![FetchableTopicResponse { topic: TOPIC.into(), topic_id, partitions }];
        FetchResponse { session_id: 1, responses, ..Default::default() }
    }

    fn read(&self, broker: i32, asked: &FetchPartition) -> PartitionData {
        let FetchPartition { partition: index, fetch_offset, last_fetched_epoch, .. } = *asked;
        let refusal = self.refusal(broker, index, asked.current_leader_epoch);
        if !refusal.is_none() {
            return refused(index, refusal);
        }
        let log = self.log(index);
        let mut answer = PartitionData {
            partition_index: index,
            high_watermark: log.end,
            log_start_offset: log.start,
            ..Default::default()
        };
        // Kafka checks in this order.
        if last_fetched_epoch > log.epoch || fetch_offset < log.start {
            return refused(index, ErrorCode::OffsetOutOfRange);
        }
        let (epoch, end_offset) = log.end_of_epoch(last_fetched_epoch);
        if last_fetched_epoch >= 0 && (epoch < last_fetched_epoch || end_offset < fetch_offset) {
            answer.diverging_epoch = EpochEndOffset { epoch, end_offset };
            return answer;
        }
        if fetch_offset > log.end {
            return refused(index, ErrorCode::OffsetOutOfRange);
        }
        let batches = log.batches_from(fetch_offset).take(BATCHES_PER_FETCH);
        answer.records = Some(batches.flatten().copied().collect());
        answer
    }
}

fn refused(partition_index: i32, error_code: ErrorCode) -> PartitionData {
    PartitionData { partition_index, error_code, high_watermark: -1, ..Default::default() }
}

fn has_news(answer: &PartitionData) -> bool {
    !answer.error_code.is_none()
        || answer.diverging_epoch.epoch >= 0
        || answer.records.as_ref().is_some_and(|records| !records.is_empty())
}

fn decode<Q: Message>(api: &Api, request: &[u8]) -> Q {
    let (header, body) = RequestHeader::parse(api, request).expect("a header");
    Q::read_from(header.version, &mut Reader::new(body)).expect("a valid request")
}

/// The frame that answers `request`.
fn respond(api: &Api, request: &[u8], response: &impl Message) -> Vec<u8> {
    let to = header::parse_prefix(request).expect("a header");
    let mut out = Vec::new();
    let start = header::begin_response(api, to.version, to.correlation_id, &mut out);
    response.write(to.version, &mut out);
    frame::end(&mut out, start, 0);
    out
}
