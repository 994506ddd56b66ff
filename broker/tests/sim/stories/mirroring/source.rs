//! A model of a Kafka cluster with two brokers and the topic `orders`. It answers the
//! requests that read, and fails the test if a mirror sends any other.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use ringlog_metadata::internal_topics::{OFFSETS_TOPIC, SCHEMAS_TOPIC};
use ringlog_shard::sim::{self, Listener, Stream};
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
use ringlog_wire::api::{
    Api, describe_acls, describe_client_quotas, describe_configs, describe_groups,
    describe_share_group_offsets, describe_user_scram_credentials, list_groups, offset_fetch,
};
use ringlog_wire::header::{self, RequestHeader};
use ringlog_wire::message::Message;
use ringlog_wire::{Address, ErrorCode, Reader, Uuid, frame};

use super::TOPIC;
use super::installation::Installation;
use super::log::{SourceLog, header_of};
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
    /// Counts the times that they went down. No connection outlives that.
    outages: Cell<u64>,
    /// Whether a leader sends every consumer that understands it to the other broker.
    pub redirects: Cell<bool>,
    /// The batch at this offset is larger than any response may be.
    pub oversized: Cell<Option<i64>>,
    pub tampering: RefCell<Option<Tampering>>,
    logs: Vec<RefCell<SourceLog>>,
    /// The topic `_schemas` exists once this has a record.
    schemas: RefCell<SourceLog>,
    installation: RefCell<Installation>,
    /// The requests so far.
    pub requests: Cell<usize>,
}

#[derive(Default)]
struct Session {
    /// The id by which the topic was named, or zero.
    topic_id: Uuid,
    /// What was asked of each partition, and the bounds that it was told.
    partitions: BTreeMap<i32, (FetchPartition, Option<(i64, i64)>)>,
}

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
            outages: Cell::new(0),
            redirects: Cell::new(false),
            oversized: Cell::new(None),
            tampering: RefCell::new(None),
            schemas: RefCell::default(),
            installation: RefCell::default(),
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

    fn log_of(&self, topic: &str, index: i32) -> RefMut<'_, SourceLog> {
        if topic == SCHEMAS_TOPIC { self.schemas.borrow_mut() } else { self.log(index) }
    }

    pub fn installation(&self) -> RefMut<'_, Installation> {
        self.installation.borrow_mut()
    }

    pub fn register_schema(&self) {
        let key = r#"{"keytype":"SCHEMA","subject":"orders-value","version":1,"magic":1}"#;
        let value = r#"{"subject":"orders-value","version":1,"id":1,"schema":"\"int\""}"#;
        self.schemas.borrow_mut().write_keyed(key, Some(value));
    }

    pub fn has_schemas(&self) -> bool {
        self.schemas.borrow().end > 0
    }

    /// Takes both brokers away for `span`.
    pub async fn stay_down(&self, span: Duration) {
        self.outages.update(|count| count + 1);
        self.is_down.set(true);
        sim::sleep(span).await;
        self.is_down.set(false);
    }

    /// Deletes the topic, and after a while creates another with this many batches in each log.
    pub async fn recreate(&self, batches: usize) {
        if self.is_topic_deleted.replace(true) {
            return;
        }
        sim::sleep(seconds(3)).await;
        self.topic_id.set(Uuid([self.topic_id.get().0[0] + 1; 16]));
        for index in self.partitions() {
            self.log(index).recreate();
            self.log(index).write(batches);
        }
        let mut installation = self.installation();
        (installation.committed, installation.share_start) = (None, None);
        self.is_topic_deleted.set(false);
    }

    fn visible_id(&self) -> Uuid {
        match self.release {
            Release::Modern => self.topic_id.get(),
            Release::WithoutTopicIds => Uuid::ZERO,
        }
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
        let mut session = Session::default();
        let outages = self.outages.get();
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
            if self.is_down.get() || self.outages.get() != outages {
                return;
            }
            stream.send(response);
        }
    }

    async fn answer(&self, broker: i32, request: &[u8], session: &mut Session) -> Vec<u8> {
        let prefix = header::parse_prefix(request).expect("a header");
        if prefix.key == fetch::API.key {
            let asked = decode(&fetch::API, request);
            let response = self.fetch(broker, prefix.version, asked, session).await;
            let mut offsets = session.partitions.values().map(|(asked, _)| asked.fetch_offset);
            if offsets.any(|offset| Some(offset) == self.oversized.get()) {
                return i32::MAX.to_be_bytes().into();
            }
            let mut bytes = respond(&fetch::API, request, &response);
            if let Some(tamper) = &*self.tampering.borrow() {
                tamper(&mut bytes);
            }
            return bytes;
        }
        let mut served = self.served().into_iter().map(|(api, _)| api);
        let Some(api) = served.find(|api| api.key == prefix.key) else {
            panic!("a mirror has sent its source a request with the key {}", prefix.key)
        };
        let installation = self.installation.borrow();
        match api.name {
            "ApiVersions" => respond(api, request, &self.versions()),
            "Metadata" => respond(api, request, &self.metadata(decode(api, request))),
            "ListOffsets" => {
                respond(api, request, &self.list_offsets(broker, decode(api, request)))
            }
            "DescribeConfigs" => {
                respond(api, request, &installation.describe_configs(decode(api, request)))
            }
            "ListGroups" => respond(api, request, &installation.list_groups(broker)),
            "OffsetFetch" => {
                respond(api, request, &installation.offset_fetch(decode(api, request)))
            }
            "DescribeGroups" => respond(api, request, &installation.describe_groups()),
            "DescribeShareGroupOffsets" => respond(api, request, &installation.share_offsets()),
            "DescribeAcls" => respond(api, request, &installation.describe_acls()),
            "DescribeClientQuotas" => respond(api, request, &installation.describe_quotas()),
            "DescribeUserScramCredentials" => respond(api, request, &installation.describe_users()),
            name => unreachable!("{name} is served above"),
        }
    }

    /// Each API with its highest version.
    fn served(&self) -> [(&'static Api, i16); 12] {
        [
            (&api_versions::API, api_versions::API.max),
            (&fetch::API, if self.release == Release::Modern { 17 } else { 12 }),
            (&list_offsets::API, 6),
            (&metadata::API, 11),
            (&describe_configs::API, 4),
            (&list_groups::API, 4),
            (&offset_fetch::API, 7),
            (&describe_groups::API, 5),
            (&describe_share_group_offsets::API, 0),
            (&describe_acls::API, 2),
            (&describe_client_quotas::API, 1),
            (&describe_user_scram_credentials::API, 0),
        ]
    }

    fn versions(&self) -> ApiVersionsResponse {
        let api_keys = self.served().map(|(api, max_version)| ApiVersion {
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
        let topics = match request.topics {
            Some(named) => {
                named.iter().map(|it| self.describe(it.name.as_deref().unwrap())).collect()
            }
            None => {
                let mut all =
                    Vec::from([TOPIC, OFFSETS_TOPIC, SCHEMAS_TOPIC].map(|it| self.describe(it)));
                all.retain(|topic| topic.error_code.is_none());
                all
            }
        };
        MetadataResponse {
            brokers: brokers.collect(),
            cluster_id: Some(self.cluster_id.borrow().clone()),
            topics,
            ..Default::default()
        }
    }

    fn describe(&self, name: &str) -> MetadataResponseTopic {
        let mut topic = MetadataResponseTopic { name: Some(name.into()), ..Default::default() };
        match name {
            TOPIC if !self.is_topic_deleted.get() => {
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
            SCHEMAS_TOPIC if self.has_schemas() => topic.partitions.push(Default::default()),
            OFFSETS_TOPIC => {
                let leader_id = if self.installation.borrow().lacks_coordinator { -1 } else { 0 };
                topic
                    .partitions
                    .push(MetadataResponsePartition { leader_id, ..Default::default() });
            }
            _ => topic.error_code = ErrorCode::UnknownTopicOrPartition,
        }
        topic
    }

    /// Why `broker` does not answer for a partition, whose epoch the client takes to be `epoch`.
    fn refusal(&self, broker: i32, topic: &str, index: i32, epoch: i32) -> ErrorCode {
        let log = self.log_of(topic, index);
        if topic == TOPIC && self.is_topic_deleted.get() {
            ErrorCode::UnknownTopicOrPartition
        } else if (0..log.epoch).contains(&epoch) {
            ErrorCode::FencedLeaderEpoch
        } else if epoch > log.epoch {
            ErrorCode::UnknownLeaderEpoch
        } else if broker != log.leader {
            ErrorCode::NotLeaderOrFollower
        } else {
            ErrorCode::None
        }
    }

    fn list_offsets(&self, broker: i32, mut request: ListOffsetsRequest) -> ListOffsetsResponse {
        let topic = request.topics.pop().expect("a topic");
        let mut partitions = Vec::new();
        for asked in &topic.partitions {
            let index = asked.partition_index;
            let error_code = self.refusal(broker, &topic.name, index, asked.current_leader_epoch);
            let (start, end) = self.log_of(&topic.name, index).bounds();
            partitions.push(ListOffsetsPartitionResponse {
                partition_index: index,
                error_code,
                offset: if asked.timestamp == list_offsets::EARLIEST { start } else { end },
                ..Default::default()
            });
        }
        let topics = vec![ListOffsetsTopicResponse { name: topic.name, partitions }];
        ListOffsetsResponse { topics, ..Default::default() }
    }

    async fn fetch(
        &self,
        broker: i32,
        version: i16,
        request: FetchRequest,
        session: &mut Session,
    ) -> FetchResponse {
        assert_eq!((request.replica_id, request.replica_state.replica_id), (-1, -1));
        if request.session_epoch <= 0 {
            *session = Session::default();
        }
        let is_committed = request.isolation_level == 1;
        let is_about_schemas = request.topics.iter().any(|topic| topic.topic == SCHEMAS_TOPIC);
        let topic = if is_about_schemas { SCHEMAS_TOPIC } else { TOPIC };
        session.topic_id = request.topics.first().map_or(session.topic_id, |it| it.topic_id);
        let Session { topic_id, partitions: session } = session;
        for asked in request.topics.iter().flat_map(|topic| &topic.partitions) {
            let told = session.get(&asked.partition).and_then(|(_, told)| *told);
            session.insert(asked.partition, (asked.clone(), told));
        }
        for index in request.forgotten_topics_data.iter().flat_map(|topic| &topic.partitions) {
            session.remove(index);
        }
        let deadline = sim::elapsed() + Duration::from_millis(request.max_wait_ms as u64);
        let mut partitions = loop {
            let answers = Vec::from_iter(
                session.values().map(|(asked, _)| self.read(broker, topic, asked, is_committed)),
            );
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
        for answer in &mut partitions {
            // A session that has named the topic by its id stays with the topic of that id.
            if !topic_id.is_zero() && *topic_id != self.visible_id() {
                *answer = refused(answer.partition_index, ErrorCode::UnknownTopicId);
            } else if self.redirects.get() && version >= 11 && answer.error_code.is_none() {
                answer.preferred_read_replica = 1 - broker;
                answer.records = None;
            }
        }
        let responses =
            vec![FetchableTopicResponse { topic: topic.into(), topic_id: *topic_id, partitions }];
        FetchResponse { session_id: 1, responses, ..Default::default() }
    }

    fn read(
        &self,
        broker: i32,
        topic: &str,
        asked: &FetchPartition,
        is_committed: bool,
    ) -> PartitionData {
        let FetchPartition { partition: index, fetch_offset, last_fetched_epoch, .. } = *asked;
        let refusal = self.refusal(broker, topic, index, asked.current_leader_epoch);
        if !refusal.is_none() {
            return refused(index, refusal);
        }
        let log = self.log_of(topic, index);
        let (aborted, last_stable_offset) =
            if is_committed { log.transactions(fetch_offset) } else { (Vec::new(), log.end) };
        let mut answer = PartitionData {
            aborted_transactions: Some(aborted),
            last_stable_offset,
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
        let end = self.oversized.get().unwrap_or(last_stable_offset);
        let batches = batches.take_while(|batch| header_of(batch).base_offset < end);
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
