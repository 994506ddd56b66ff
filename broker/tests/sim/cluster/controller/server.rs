//! The controllers' listeners: framing, API versions and request dispatch.

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use ringlog_shard::sim::{self, Listener, Stream};
use ringlog_wire::api::api_versions::{ApiVersion, ApiVersionsResponse};
use ringlog_wire::api::describe_cluster::{DescribeClusterResponse, ENDPOINTS_CONTROLLERS};
use ringlog_wire::api::envelope::{EnvelopeRequest, EnvelopeResponse};
use ringlog_wire::api::fetch::{FetchRequest, FetchResponse, FetchableTopicResponse, NodeEndpoint};
use ringlog_wire::api::fetch_snapshot::{
    FetchSnapshotRequest, FetchSnapshotResponse, TopicResponse,
};
use ringlog_wire::api::{self, Api};
use ringlog_wire::header::{self, RequestHeader};
use ringlog_wire::message::Message;
use ringlog_wire::{ErrorCode, Uuid, frame};

pub use super::quorum::VOTERS;
use super::{CLUSTER_ID, Controller, VERSION_DESCRIBING};
use crate::cluster::Cluster;

/// Longer than any simulation.
const FOREVER: Duration = Duration::from_secs(3600);

/// The supported APIs, each with its highest version in Kafka 3.3 (`None` if 3.3 lacks the API).
const APIS: [(Api, Option<i16>); 14] = [
    (api::fetch::API, Some(13)),
    (api::broker_heartbeat::API, Some(0)),
    (api::api_versions::API, Some(3)),
    (api::describe_cluster::API, None),
    (api::describe_quorum::API, Some(1)),
    (api::fetch_snapshot::API, Some(0)),
    (api::broker_registration::API, Some(0)),
    (api::alter_partition::API, Some(2)),
    (api::allocate_producer_ids::API, Some(0)),
    (api::assign_replicas_to_dirs::API, None),
    (api::envelope::API, Some(0)),
    (api::create_topics::API, Some(7)),
    (api::create_partitions::API, Some(3)),
    (api::delete_topics::API, Some(6)),
];

fn address(voter: i32) -> SocketAddr {
    SocketAddr::from(([10, 0, 1, voter as u8], 9093))
}

pub fn addresses() -> [SocketAddr; 3] {
    VOTERS.map(address)
}

/// Starts the controllers' tasks.
pub fn spawn(cluster: &Rc<Cluster>) {
    let is_old = cluster.controller.borrow().metadata_version == 7;
    for id in VOTERS {
        let cluster = cluster.clone();
        let listener = Listener::bind(address(id));
        sim::spawn(async move {
            while let Some(stream) = listener.accept(FOREVER).await {
                sim::spawn(Voter { cluster: cluster.clone(), id, is_old }.serve(stream));
            }
        });
    }
    let cluster = cluster.clone();
    sim::spawn(async move {
        loop {
            sim::sleep(Duration::from_millis(200)).await;
            cluster.decide(Controller::expire_session);
        }
    });
}

struct Request<'a> {
    api: Api,
    header: RequestHeader<'a>,
    body: &'a [u8],
}

impl Request<'_> {
    fn read<M: Message>(&self) -> M {
        M::read(self.header.version, self.body).expect("protocol: a valid request")
    }

    /// Encodes the response frame for this request.
    fn respond(&self, response: impl Message) -> Vec<u8> {
        let RequestHeader { version, correlation_id, .. } = self.header;
        let mut out = Vec::new();
        let start = header::begin_response(&self.api, version, correlation_id, &mut out);
        response.write(version, &mut out);
        frame::end(&mut out, start, 0);
        out
    }
}

/// One controller, serving one connection.
struct Voter {
    cluster: Rc<Cluster>,
    id: i32,
    /// Whether the controller offers only the API versions of Kafka 3.3.
    is_old: bool,
}

impl Voter {
    async fn serve(self, stream: Stream) {
        let mut input = Vec::new();
        while let Ok(bytes) = stream.receive(FOREVER).await {
            input.extend(bytes);
            while let Some(end) = frame::frame_size(&input, frame::FRAME_BYTES_MAX).unwrap()
                && end <= input.len()
            {
                stream.send(self.respond(self.parse(&input[frame::SIZE_BYTES..end])).await);
                input.drain(..end);
            }
        }
    }

    fn apis(&self) -> impl Iterator<Item = Api> {
        APIS.iter().filter_map(|&(api, old)| {
            Some(Api { max: if self.is_old { old? } else { api.max }, ..api })
        })
    }

    fn parse<'a>(&self, bytes: &'a [u8]) -> Request<'a> {
        let prefix = header::parse_prefix(bytes).expect("protocol: a header");
        let api = self.apis().find(|api| api.key == prefix.key && api.serves(prefix.version));
        let api = api.unwrap_or_else(|| panic!("protocol: the controller lacks {prefix:?}"));
        let (header, body) = RequestHeader::parse(&api, bytes).expect("protocol: a header");
        Request { api, header, body }
    }

    async fn respond(&self, request: Request<'_>) -> Vec<u8> {
        let controller = &self.cluster.controller;
        match request.api.name {
            "ApiVersions" => {
                let entry = |api: Api| ApiVersion {
                    api_key: api.key,
                    min_version: api.min,
                    max_version: api.max,
                };
                request.respond(ApiVersionsResponse {
                    api_keys: self.apis().map(entry).collect(),
                    ..Default::default()
                })
            }
            "DescribeCluster" if controller.borrow().metadata_version < VERSION_DESCRIBING => {
                request.respond(DescribeClusterResponse {
                    error_code: ErrorCode::UnsupportedVersion,
                    ..Default::default()
                })
            }
            "DescribeCluster" => request.respond(DescribeClusterResponse {
                cluster_id: CLUSTER_ID.into(),
                endpoint_type: ENDPOINTS_CONTROLLERS,
                ..Default::default()
            }),
            "DescribeQuorum" => request.respond(controller.borrow().quorum.describe(self.id)),
            "Fetch" => request.respond(self.fetch(request.read(), request.header.version).await),
            "FetchSnapshot" => {
                let asked = request.read::<FetchSnapshotRequest>().topics.remove(0);
                let part = controller.borrow().quorum.fetch_snapshot(self.id, &asked.partitions[0]);
                let topics = vec![TopicResponse { name: asked.name, partitions: vec![part] }];
                request.respond(FetchSnapshotResponse { topics, ..Default::default() })
            }
            _ => {
                // A deposed leader cannot commit, so it responds only after it has resigned.
                let stale_for = controller.borrow().quorum.stale_for(self.id);
                if let Some(delay) = stale_for.or_else(|| self.cluster.request_delay()) {
                    sim::sleep(delay).await;
                }
                self.cluster.decide(|controller| self.decide(controller, &request))
            }
        }
    }

    async fn fetch(&self, request: FetchRequest, version: i16) -> FetchResponse {
        let controller = &self.cluster.controller;
        let asked = &request.topics[0].partitions[0];
        let (mut data, has_news) = controller.borrow().quorum.fetch(self.id, asked);
        if !has_news {
            let appended = controller.borrow().quorum.appended.clone();
            appended.wait(Duration::from_millis(request.max_wait_ms as u64)).await;
            (data, _) = controller.borrow().quorum.fetch(self.id, asked);
        }
        let node_id = data.current_leader.leader_id;
        let leader = (version >= 17).then(|| address(node_id));
        let leader = leader.map(|at| NodeEndpoint {
            node_id,
            host: at.ip().to_string(),
            port: at.port().into(),
            rack: None,
        });
        let topic = FetchableTopicResponse {
            topic_id: Uuid::METADATA_TOPIC,
            partitions: vec![data],
            ..Default::default()
        };
        FetchResponse {
            responses: vec![topic],
            node_endpoints: leader.into_iter().collect(),
            ..Default::default()
        }
    }

    fn decide(&self, controller: &mut Controller, request: &Request<'_>) -> Vec<u8> {
        let is_active = controller.quorum.leader() == self.id;
        // The active controller replies with its decision. The others reply with NOT_CONTROLLER.
        macro_rules! encoded {
            ($decision:expr) => {{
                let result = if is_active { $decision } else { Err(ErrorCode::NotController) };
                let error_code = *result.as_ref().err().unwrap_or(&ErrorCode::None);
                let mut response = result.unwrap_or_default();
                response.error_code = error_code;
                request.respond(response)
            }};
        }
        match request.api.name {
            "BrokerRegistration" => encoded!(controller.register(request.read())),
            "BrokerHeartbeat" => encoded!(controller.heartbeat(request.read())),
            "AlterPartition" => encoded!(controller.alter_partition(request.read())),
            "AllocateProducerIds" => encoded!(controller.allocate_producer_ids(request.read())),
            "AssignReplicasToDirs" => encoded!(controller.assign_directories(request.read())),
            "Envelope" => encoded!(Ok(self.open_envelope(controller, request.read()))),
            "CreateTopics" => request.respond(controller.create_topics(request.read(), is_active)),
            "CreatePartitions" => request.respond(controller.create_partitions(request.read())),
            "DeleteTopics" => request.respond(controller.delete_topics(request.read())),
            "DescribeQuorum" => request.respond(controller.quorum.describe(self.id)),
            name => panic!("protocol: {name} cannot be forwarded"),
        }
    }

    fn open_envelope(
        &self,
        controller: &mut Controller,
        envelope: EnvelopeRequest,
    ) -> EnvelopeResponse {
        // DefaultPrincipalData v0: type, name, tokenAuthenticated = false, no tagged fields.
        let anonymous = b"\0\0\x05User\x0aANONYMOUS\0\0";
        let principal = envelope.request_principal.unwrap_or_default();
        assert_eq!(principal, anonymous, "protocol: the principal of an envelope");
        assert_eq!(envelope.client_host_address.len(), 4, "protocol: the address in an envelope");
        let mut response = self.decide(controller, &self.parse(&envelope.request_data));
        EnvelopeResponse {
            response_data: Some(response.split_off(frame::SIZE_BYTES)),
            ..Default::default()
        }
    }
}
