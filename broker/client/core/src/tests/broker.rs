//! A broker whose fields are its script. It fails the test if a client breaks the protocol.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ringlog_wire::api::api_versions::{ApiVersionsRequest, ApiVersionsResponse, FinalizedFeature};
use ringlog_wire::api::describe_quorum::DescribeQuorumResponse;
use ringlog_wire::api::fetch::{FetchRequest, FetchResponse};
use ringlog_wire::api::metadata::{
    MetadataResponse, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use ringlog_wire::api::produce::{
    NodeEndpoint, PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceResponse,
};
use ringlog_wire::api::sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use ringlog_wire::api::sasl_handshake::SaslHandshakeResponse;
use ringlog_wire::api::{
    self, Api, api_versions, describe_quorum, fetch, metadata, produce, sasl_authenticate,
    sasl_handshake,
};
use ringlog_wire::header::{self, RequestHeader};
use ringlog_wire::message::Message;
use ringlog_wire::{ErrorCode, Uuid, frame};

use super::cluster::PORT;
use super::ms;

pub const CLUSTER_ID: &str = "ours";
pub const TOPIC: &str = "orders";
pub const PASSWORD: &str = "alice-secret";

/// What a broker knows of one connection.
#[derive(Default)]
pub struct Session {
    is_logged_in: bool,
    expires_at: Option<Instant>,
}

/// The outcome of one request.
pub struct Served {
    /// The request's API and version.
    pub request: String,
    pub response: Option<Vec<u8>>,
    pub delay: Duration,
}

/// A broker's side of a fetch session.
#[derive(Debug)]
pub struct CachedFetch {
    id: i32,
    next_epoch: i32,
    pub offsets: BTreeMap<i32, i64>,
}

pub struct Broker {
    /// The id that ApiVersions tells. Apache Kafka tells none, which is -1.
    pub told_id: i32,
    pub cluster_id: &'static str,
    versions: Vec<api_versions::ApiVersion>,
    /// The error with which ApiVersions is answered.
    pub greeting_error: ErrorCode,
    /// If present, the broker demands a login with PLAIN.
    pub password: Option<&'static str>,
    /// `connections.max.reauth.ms`.
    pub login_lifetime_ms: i64,
    /// The throttle times of the next responses, apart from those of greetings and logins.
    pub throttle_times_ms: Vec<i32>,
    /// How long those responses take.
    pub response_time: Duration,
    /// Whether Produce names a new leader, which takes tagged fields.
    pub names_new_leader: bool,
    /// What this broker believes of the topic.
    topic: MetadataResponseTopic,
    pub has_room_for_fetch_session: bool,
    pub fetch_session: Option<CachedFetch>,
    fetch_sessions_created: i32,
}

impl Broker {
    pub fn new(id: i32) -> Broker {
        Broker {
            told_id: id,
            cluster_id: CLUSTER_ID,
            versions: api_versions::advertised(),
            greeting_error: ErrorCode::None,
            password: None,
            login_lifetime_ms: 0,
            throttle_times_ms: Vec::new(),
            response_time: Duration::ZERO,
            names_new_leader: false,
            topic: MetadataResponseTopic { name: Some(TOPIC.into()), ..Default::default() },
            has_room_for_fetch_session: true,
            fetch_session: None,
            fetch_sessions_created: 0,
        }
    }

    /// Serves `api` in the versions from `oldest` to `newest`.
    pub fn set_versions(&mut self, api: &Api, oldest: i16, newest: i16) {
        self.remove_api(api);
        let entry =
            api_versions::ApiVersion { api_key: api.key, min_version: oldest, max_version: newest };
        self.versions.push(entry);
    }

    pub fn remove_api(&mut self, api: &Api) {
        self.versions.retain(|entry| entry.api_key != api.key);
    }

    /// Sets the topic's id, and the leader and the leader epoch of each partition.
    pub fn set_topic(&mut self, id: u8, leaders: &[(i32, i32)]) {
        self.topic.topic_id = Uuid([id; 16]);
        self.topic.partitions.clear();
        for (partition_index, &(leader_id, leader_epoch)) in (0..).zip(leaders) {
            self.topic.partitions.push(MetadataResponsePartition {
                partition_index,
                leader_id,
                leader_epoch,
                ..Default::default()
            });
        }
    }

    fn serves(&self, api: &Api, version: i16) -> bool {
        let entry = self.versions.iter().find(|entry| entry.api_key == api.key);
        entry.is_some_and(|entry| (entry.min_version..=entry.max_version).contains(&version))
    }

    /// Answers the content of one frame. The brokers with the ids in `running` are advertised.
    pub fn serve(
        &mut self,
        now: Instant,
        session: &mut Session,
        running: &[i32],
        content: &[u8],
    ) -> Served {
        let api = api::find(header::parse_prefix(content).unwrap().key).unwrap();
        let (RequestHeader { version, correlation_id, .. }, body) =
            RequestHeader::parse(api, content).unwrap();
        let request = format!("{} v{version}", api.name);
        assert!(*api == api_versions::API || self.serves(api, version), "{request} is not served");
        let mut out = Vec::new();
        let start = header::begin_response(api, version, correlation_id, &mut out);
        let mut delay = Duration::ZERO;
        match *api {
            api_versions::API => self.greet(version, body, &mut out),
            sasl_handshake::API => SaslHandshakeResponse::default().write(version, &mut out),
            sasl_authenticate::API => {
                let request = SaslAuthenticateRequest::read(version, body).unwrap();
                self.authenticate(now, session, &request).write(version, &mut out);
            }
            produce::API if ProduceRequest::read(version, body).unwrap().acks == 0 => {
                return Served { request, response: None, delay };
            }
            _ => {
                assert!(session.is_logged_in || self.password.is_none(), "there was no login");
                assert!(session.expires_at.is_none_or(|end| now < end), "the login has lapsed");
                delay = self.respond(api, version, running, body, &mut out);
            }
        }
        frame::end(&mut out, start, 0);
        Served { request, response: Some(out), delay }
    }

    fn greet(&self, version: i16, body: &[u8], out: &mut Vec<u8>) {
        let mut response = ApiVersionsResponse {
            error_code: self.greeting_error,
            api_keys: self.versions.clone(),
            ..Default::default()
        };
        if !self.serves(&api_versions::API, version)
            || self.greeting_error == ErrorCode::UnsupportedVersion
        {
            response.error_code = ErrorCode::UnsupportedVersion;
            response.api_keys.retain(|entry| entry.api_key == api_versions::API.key);
            return response.write(0, out);
        }
        let expected = ApiVersionsRequest::read(version, body).unwrap().expected_cluster_id;
        if !expected.is_empty() && expected != self.cluster_id {
            response.error_code = ErrorCode::InconsistentClusterId;
        }
        response.node_id = self.told_id;
        response.finalized_features.push(FinalizedFeature {
            name: "transaction.version".into(),
            max_version_level: 2,
            min_version_level: 1,
        });
        response.write(version, out);
    }

    fn authenticate(
        &self,
        now: Instant,
        session: &mut Session,
        request: &SaslAuthenticateRequest,
    ) -> SaslAuthenticateResponse {
        let password = self.password.expect("the listener has SASL");
        if request.auth_bytes != format!("\0alice\0{password}").as_bytes() {
            return SaslAuthenticateResponse {
                error_code: ErrorCode::SaslAuthenticationFailed,
                error_message: Some("Authentication failed: wrong password".into()),
                ..Default::default()
            };
        }
        let session_lifetime_ms = self.login_lifetime_ms;
        session.is_logged_in = true;
        if session_lifetime_ms > 0 {
            session.expires_at = now.checked_add(ms(session_lifetime_ms as u64));
        }
        SaslAuthenticateResponse { session_lifetime_ms, ..Default::default() }
    }

    /// Writes the response to an ordinary request, and returns how long it takes.
    fn respond(
        &mut self,
        api: &Api,
        version: i16,
        running: &[i32],
        body: &[u8],
        out: &mut Vec<u8>,
    ) -> Duration {
        let throttle_time_ms =
            if self.throttle_times_ms.is_empty() { 0 } else { self.throttle_times_ms.remove(0) };
        match *api {
            produce::API => {
                ProduceResponse { throttle_time_ms, ..self.produce() }.write(version, out);
            }
            metadata::API => {
                MetadataResponse { throttle_time_ms, ..self.metadata(running) }.write(version, out);
            }
            fetch::API => {
                let response = self.fetch(&FetchRequest::read(version, body).unwrap());
                FetchResponse { throttle_time_ms, ..response }.write(version, out);
            }
            describe_quorum::API => {
                // The first four bytes would be a long pause, if they were a throttle time.
                let error_code = ErrorCode::NotLeaderOrFollower;
                DescribeQuorumResponse { error_code, ..Default::default() }.write(version, out);
            }
            _ => panic!("{} has no script", api.name),
        }
        // Before KIP-219, which brought version 2 of ApiVersions, a broker held the response back.
        if self.serves(&api_versions::API, 2) {
            self.response_time
        } else {
            self.response_time + ms(throttle_time_ms as u64)
        }
    }

    fn produce(&self) -> ProduceResponse {
        let mut response = ProduceResponse::default();
        let mut partition = PartitionProduceResponse { base_offset: 7, ..Default::default() };
        if self.names_new_leader {
            partition.error_code = ErrorCode::NotLeaderOrFollower;
            partition.current_leader.leader_id = 2;
            partition.current_leader.leader_epoch = 1;
            let host = "broker-2".into();
            let endpoint = NodeEndpoint { node_id: 2, host, port: PORT.into(), rack: None };
            response.node_endpoints.push(endpoint);
        }
        response.responses.push(TopicProduceResponse {
            name: TOPIC.into(),
            topic_id: self.topic.topic_id,
            partition_responses: vec![partition],
        });
        response
    }

    fn metadata(&self, running: &[i32]) -> MetadataResponse {
        let brokers = running.iter().map(|&node_id| MetadataResponseBroker {
            node_id,
            host: format!("broker-{node_id}"),
            port: PORT.into(),
            rack: None,
        });
        let topics = vec![self.topic.clone()];
        MetadataResponse { brokers: brokers.collect(), topics, ..Default::default() }
    }

    fn fetch(&mut self, request: &FetchRequest) -> FetchResponse {
        if request.session_epoch <= 0 {
            // A full request closes the session that it names.
            self.fetch_session.take_if(|session| session.id == request.session_id);
            if request.session_epoch < 0 || !self.has_room_for_fetch_session {
                return FetchResponse::default();
            }
            assert!(self.fetch_session.is_none(), "the client has left a session behind");
            self.fetch_sessions_created += 1;
            let id = 100 + self.fetch_sessions_created;
            self.fetch_session = Some(CachedFetch { id, next_epoch: 0, offsets: BTreeMap::new() });
        }
        let Some(session) = &mut self.fetch_session else {
            let error_code = ErrorCode::FetchSessionIdNotFound;
            return FetchResponse { error_code, ..Default::default() };
        };
        assert_eq!(request.session_epoch, session.next_epoch);
        assert!(request.session_epoch == 0 || request.session_id == session.id);
        session.next_epoch += 1;
        for named in request.topics.iter().flat_map(|topic| &topic.partitions) {
            session.offsets.insert(named.partition, named.fetch_offset);
        }
        for forgotten in request.forgotten_topics_data.iter().flat_map(|topic| &topic.partitions) {
            assert!(session.offsets.remove(forgotten).is_some(), "{forgotten} is not fetched");
        }
        FetchResponse { session_id: session.id, ..Default::default() }
    }
}
