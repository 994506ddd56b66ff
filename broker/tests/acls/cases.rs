//! The requests of the [matrix](super::matrix), each with the rights that it needs.

use std::ops::RangeInclusive;

use ringlog_api::share_state as state;
use ringlog_api::share_state::ShareStateApi;
use ringlog_api::table::ListenerKind;
use ringlog_api::table::ListenerKind::{Broker, Controller};
use ringlog_coordinators::share::state::StateRequest;
use ringlog_metadata::access::AclOperation::*;
use ringlog_metadata::access::{Principal, Resource};
use ringlog_wire::Uuid;
use ringlog_wire::api::{self, Api};
use ringlog_wire::batch::BatchOptions;
use ringlog_wire::client::encode_request;
use ringlog_wire::message::Message;

use super::matrix::summary;
use super::{Need, of_guest, with};
use crate::common::client::{Client, Topic, fetch_request, offsets_request, produce_request};
use crate::common::{eventually, now_ms, records};

/// A topic, a group with an offset in it, and a transactional id with an open transaction in it.
const T: &str = "topic-t";
const G: &str = "group-g";
const X: &str = "txn-x";
/// A topic that exists until a case deletes it.
const DOOMED: &str = "topic-d";
/// A topic that exists, and that no case may use.
const OTHER: &str = "topic-o";
/// A consumer group that is assigned `T`.
const CONSUMERS: &str = "group-c";
/// A streams group that reads `T`.
const STREAMS: &str = "group-streams";
/// A share group that is assigned `T`.
const SHARERS: &str = "group-q";
/// A transactional id that cases may change.
const Y: &str = "txn-y";

/// The names that the matrix looks for in responses.
pub const SECRETS: [&str; 4] = [T, G, X, DOOMED];

const CLUSTER: Resource<'static> = Resource::CLUSTER;

fn topic(name: &'static str) -> Resource<'static> {
    Resource::topic(name)
}

fn group(id: &'static str) -> Resource<'static> {
    Resource::group(id)
}

fn txn(id: &'static str) -> Resource<'static> {
    Resource::transactional_id(id)
}

type Call = Box<dyn Fn(&mut Client, &Scene, i16) -> String>;

/// One request.
pub struct Case {
    pub api: &'static Api,
    /// What sets the request apart from the API's other cases.
    pub what: &'static str,
    pub needs: Vec<Need>,
    pub versions: RangeInclusive<i16>,
    pub only_on: Option<ListenerKind>,
    /// Sends the request in a version, and summarizes the response.
    pub call: Call,
}

impl Case {
    fn versions(self, versions: RangeInclusive<i16>) -> Case {
        Case { versions, ..self }
    }

    fn from(self, version: i16) -> Case {
        self.versions(version..=i16::MAX)
    }

    fn only_on(self, listener: ListenerKind) -> Case {
        Case { only_on: Some(listener), ..self }
    }
}

/// Makes a [`Case`]. The request may use the types of the API's module.
macro_rules! case {
    (
        $module:ident $response:ident $what:literal [$($need:expr),*]
        |$scene:pat_param| $request:expr
    ) => {{
        #[allow(unused_imports)]
        use api::{$module::*, quorum::{EpochResponse, StatusResponse}};
        let call = |client: &mut Client, $scene: &Scene, version| {
            summary(&client.call::<_, $response>(&API, version, &$request))
        };
        let needs = vec![$($need),*];
        let versions = 0..=i16::MAX;
        Case { api: &API, what: $what, needs, versions, only_on: None, call: Box::new(call) }
    }};
}

/// What exists when the cases run.
pub struct Scene {
    pub topic: Topic,
    other: Topic,
    doomed: Topic,
}

/// Repeats a request until its response has no error.
fn insist<R: Message>(client: &mut Client, api: &Api, version: i16, request: &impl Message) -> R {
    eventually(api.name, || {
        Some(client.call(api, version, request)).filter(|it: &R| it.errors().is_empty())
    })
}

impl Scene {
    #[rustfmt::skip]
    pub fn build(admin: &mut Client) -> Scene {
        use api::add_partitions_to_txn::{self as add, *};
        use api::find_coordinator::{self as find, FindCoordinatorRequest, FindCoordinatorResponse};
        use api::init_producer_id::{self as init, InitProducerIdRequest, InitProducerIdResponse};
        use api::offset_commit::{self as commit, OffsetCommitResponse};
        let [topic, other, doomed] = [T, OTHER, DOOMED].map(|name| admin.create(name, 1));
        for key_type in [0, 1] {
            let request = with!(FindCoordinatorRequest { key: G.into(), key_type });
            insist::<FindCoordinatorResponse>(admin, &find::API, 3, &request);
        }
        insist::<OffsetCommitResponse>(admin, &commit::API, 8, &commit_of(&[&topic]));
        let request = with!(InitProducerIdRequest {
            transactional_id: Some(X.into()), transaction_timeout_ms: 900_000,
        });
        let producer: InitProducerIdResponse = insist(admin, &init::API, 4, &request);
        let request = with!(AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: X.into(),
            v3_and_below_producer_id: producer.producer_id,
            v3_and_below_producer_epoch: producer.producer_epoch,
            v3_and_below_topics: added(&[T]),
        });
        insist::<AddPartitionsToTxnResponse>(admin, &add::API, 3, &request);
        Scene { topic, other, doomed }
    }

    /// Restores what an earlier case of the API has used up, or what would expire.
    #[rustfmt::skip]
    pub fn prepare(&mut self, admin: &mut Client, api: &Api) {
        if *api == api::delete_topics::API {
            use api::delete_topics::*;
            let request = with!(DeleteTopicsRequest {
                topic_names: vec![DOOMED.into()], timeout_ms: 10_000,
            });
            admin.call::<_, DeleteTopicsResponse>(&API, 5, &request);
            self.doomed = admin.create(DOOMED, 1);
        } else if *api == api::streams_group_describe::API {
            use api::streams_group_heartbeat::*;
            insist::<StreamsGroupHeartbeatResponse>(admin, &API, 0, &streams_join(STREAMS));
        } else if *api == api::consumer_group_describe::API {
            use api::consumer_group_heartbeat::*;
            let request = with!(ConsumerGroupHeartbeatRequest {
                group_id: CONSUMERS.into(), member_id: "m".into(), rebalance_timeout_ms: 60_000,
                subscribed_topic_names: Some(vec![T.into()]), topic_partitions: Some(Vec::new()),
            });
            eventually("an assignment", || {
                let response: ConsumerGroupHeartbeatResponse = insist(admin, &API, 1, &request);
                response.assignment.filter(|it| !it.topic_partitions.is_empty())
            });
        } else if *api == api::share_group_describe::API {
            use api::share_group_heartbeat::*;
            let request = with!(ShareGroupHeartbeatRequest {
                group_id: SHARERS.into(), member_id: "m".into(),
                subscribed_topic_names: Some(vec![T.into()]),
            });
            eventually("an assignment", || {
                let response: ShareGroupHeartbeatResponse = insist(admin, &API, 1, &request);
                response.assignment.filter(|it| !it.topic_partitions.is_empty())
            });
        }
    }
}

#[rustfmt::skip]
fn commit_of(topics: &[&Topic]) -> api::offset_commit::OffsetCommitRequest {
    use api::offset_commit::*;
    let topics = topics.iter().map(|it| OffsetCommitRequestTopic {
        name: it.name.clone(), topic_id: it.id, partitions: vec![Default::default()],
    });
    with!(OffsetCommitRequest { group_id: G.into(), topics: topics.collect() })
}

#[rustfmt::skip]
fn streams_join(group_id: &str) -> impl Message {
    use api::streams_group_heartbeat::*;
    let reads = with!(Subtopology { subtopology_id: "0".into(), source_topics: vec![T.into()] });
    let none = || Some(Vec::new());
    with!(StreamsGroupHeartbeatRequest {
        group_id: group_id.into(), member_id: "m".into(), rebalance_timeout_ms: 60_000,
        topology: Some(Topology { epoch: 0, subtopologies: vec![reads] }),
        active_tasks: none(), standby_tasks: none(), warmup_tasks: none(),
    })
}

fn added(names: &[&str]) -> Vec<api::add_partitions_to_txn::AddPartitionsToTxnTopic> {
    use api::add_partitions_to_txn::AddPartitionsToTxnTopic as Added;
    names.iter().map(|name| Added { name: (*name).into(), partitions: vec![0] }).collect()
}

fn unknown() -> Topic {
    Topic { name: "topic-u".into(), id: Uuid([7; 16]) }
}

fn plain() -> Vec<u8> {
    records::batch_at(now_ms(), &[b"v"])
}

fn transactional() -> Vec<u8> {
    let options = with!(BatchOptions {
        producer_id: 999,
        producer_epoch: 0,
        base_sequence: 0,
        transactional: true
    });
    records::build(options, now_ms(), &[b"v"])
}

/// Every case.
pub fn all() -> Vec<Case> {
    let lists = [
        data,
        share_fetches,
        metadata,
        groups,
        offsets,
        transactions,
        share_state,
        share_groups,
        topics,
        settings,
        cluster,
        security,
        controllers,
    ];
    lists.into_iter().flat_map(|list| list()).collect()
}

#[rustfmt::skip]
fn share_fetches() -> Vec<Case> {
    use api::share_acknowledge::{self as acknowledge, *};
    use api::share_fetch::{self as fetch, ShareFetchRequest, ShareFetchResponse};
    let group_id = || Some(G.to_owned());
let member_id = || Some("m".to_owned());
    let topics = |scene: &Scene, acknowledgement_batches| vec![AcknowledgeTopic {
        topic_id: scene.topic.id,
        partitions: vec![AcknowledgePartition { partition_index: 0, acknowledgement_batches }],
    }];
    let opening = move |scene: &Scene| with!(ShareFetchRequest {
        group_id: group_id(), member_id: member_id(), max_records: 1,
        topics: topics(scene, Vec::new()),
    });
    let acknowledge = move |client: &mut Client, scene: &Scene, version| {
        client.call::<_, ShareFetchResponse>(&fetch::API, version, &opening(scene));
        let batch = with!(AcknowledgementBatch { acknowledge_types: vec![ACK_ACCEPT] });
        let request = with!(ShareAcknowledgeRequest {
            group_id: group_id(), member_id: member_id(), share_session_epoch: 1,
            topics: topics(scene, vec![batch]),
        });
        summary(&client.call::<_, ShareAcknowledgeResponse>(&acknowledge::API, version, &request))
    };
    let fetch = move |client: &mut Client, scene: &Scene, version| {
        summary(&client.call::<_, ShareFetchResponse>(&fetch::API, version, &opening(scene)))
    };
    let calls: [(_, Call); 2] =
        [(&fetch::API, Box::new(fetch)), (&acknowledge::API, Box::new(acknowledge))];
    calls.into_iter().map(|(api, call)| Case {
        api, what: "", needs: vec![(Read, group(G)), (Read, topic(T))], versions: 0..=i16::MAX,
        only_on: None, call,
    }).collect()
}

#[rustfmt::skip]
fn data() -> Vec<Case> {
    vec![
        case!(produce ProduceResponse "one topic" [(Write, topic(T))]
            |s| produce_request(1, &s.topic, 0, plain())),
        case!(produce ProduceResponse "an unknown topic" []
            |_| produce_request(1, &unknown(), 0, plain())),
        case!(produce ProduceResponse "a transaction" [(Write, txn(Y)), (Write, topic(T))]
            |s| ProduceRequest {
                transactional_id: Some(Y.into()),
                ..produce_request(-1, &s.topic, 0, transactional())
            }),
        case!(fetch FetchResponse "a consumer" [(Read, topic(T))]
            |s| fetch_request(&s.topic, &[(0, 0)])).only_on(Broker),
        case!(fetch FetchResponse "an unknown topic" []
            |_| fetch_request(&unknown(), &[(0, 0)])).only_on(Broker),
        case!(fetch FetchResponse "a follower" [(ClusterAction, CLUSTER)]
            |s| FetchRequest {
                replica_id: 5,
                replica_state: with!(ReplicaState { replica_id: 5 }),
                ..fetch_request(&s.topic, &[(0, 0)])
            }).only_on(Broker),
        case!(list_offsets ListOffsetsResponse "" [(Describe, topic(T))]
            |s| offsets_request(&s.topic, &[(0, -1)])),
        case!(delete_records DeleteRecordsResponse "" [(Delete, topic(T))]
            |_| with!(DeleteRecordsRequest { timeout_ms: 10_000, topics: vec![DeleteRecordsTopic {
                name: T.into(), partitions: vec![Default::default()],
            }] })),
        case!(offset_for_leader_epoch OffsetForLeaderEpochResponse "a consumer"
            [(Describe, topic(T))] |_| epoch_end()),
        case!(offset_for_leader_epoch OffsetForLeaderEpochResponse "a follower"
            [(ClusterAction, CLUSTER)] |_| epoch_end()),
        case!(describe_producers DescribeProducersResponse "" [(Read, topic(T))]
            |_| DescribeProducersRequest { topics: vec![TopicRequest {
                name: T.into(), partition_indexes: vec![0],
            }] }),
    ]
}

fn epoch_end() -> impl Message {
    use api::offset_for_leader_epoch::*;
    let topic = OffsetForLeaderTopic { topic: T.into(), partitions: vec![Default::default()] };
    with!(OffsetForLeaderEpochRequest { topics: vec![topic] })
}

#[rustfmt::skip]
fn metadata_of(name: Option<&str>, topic_id: Uuid, creates: bool) -> impl Message {
    use api::metadata::*;
    with!(MetadataRequest {
        topics: Some(vec![MetadataRequestTopic { name: name.map(String::from), topic_id }]),
        allow_auto_topic_creation: creates,
        include_cluster_authorized_operations: true,
        include_topic_authorized_operations: true,
    })
}

#[rustfmt::skip]
fn metadata() -> Vec<Case> {
    vec![
        case!(metadata MetadataResponse "by name" [(Describe, topic(T))]
            |_| metadata_of(Some(T), Uuid::ZERO, false)),
        case!(metadata MetadataResponse "by id" [(Describe, topic(T))]
            |s| metadata_of(None, s.topic.id, false)).from(12),
        case!(metadata MetadataResponse "an unknown name" [(Describe, topic("topic-u"))]
            |_| metadata_of(Some("topic-u"), Uuid::ZERO, false)).from(4),
        case!(metadata MetadataResponse "all topics" [(Describe, topic(T))]
            |_| with!(MetadataRequest { topics: None })),
        case!(metadata MetadataResponse "that creates"
            [(Describe, topic("topic-n")), (Create, topic("topic-n"))]
            |_| metadata_of(Some("topic-n"), Uuid::ZERO, true)),
        case!(metadata MetadataResponse "that creates with the cluster's right"
            [(Describe, topic("topic-m")), (Create, CLUSTER)]
            |_| metadata_of(Some("topic-m"), Uuid::ZERO, true)),
        case!(describe_topic_partitions DescribeTopicPartitionsResponse "by name"
            [(Describe, topic(T))] |_| with!(DescribeTopicPartitionsRequest {
                topics: vec![TopicRequest { name: T.into() }],
            })),
        case!(describe_topic_partitions DescribeTopicPartitionsResponse "all topics"
            [(Describe, topic(T))] |_| DescribeTopicPartitionsRequest::default()),
        case!(describe_cluster DescribeClusterResponse "of brokers" [(Describe, CLUSTER)]
            |_| with!(DescribeClusterRequest { include_cluster_authorized_operations: true }))
            .only_on(Broker),
        case!(describe_cluster DescribeClusterResponse "of controllers" [(Alter, CLUSTER)]
            |_| with!(DescribeClusterRequest { endpoint_type: ENDPOINTS_CONTROLLERS }))
            .only_on(Controller),
        case!(api_versions ApiVersionsResponse "" [] |_| ApiVersionsRequest::default()),
    ]
}

#[rustfmt::skip]
fn groups() -> Vec<Case> {
    vec![
        case!(find_coordinator FindCoordinatorResponse "a group" [(Describe, group(G))]
            |_| FindCoordinatorRequest {
                key: G.into(), key_type: 0, coordinator_keys: vec![G.into()],
            }),
        case!(find_coordinator FindCoordinatorResponse "a transactional id" [(Describe, txn(X))]
            |_| FindCoordinatorRequest {
                key: X.into(), key_type: 1, coordinator_keys: vec![X.into()],
            }).from(1),
        case!(join_group JoinGroupResponse "" [(Read, group(G))] |_| with!(JoinGroupRequest {
            group_id: G.into(), member_id: "m".into(), session_timeout_ms: 10_000,
        })),
        case!(sync_group SyncGroupResponse "" [(Read, group(G))] |_| with!(SyncGroupRequest {
            group_id: G.into(), protocol_type: Some("p".into()), protocol_name: Some("p".into()),
        })),
        case!(heartbeat HeartbeatResponse "" [(Read, group(G))]
            |_| with!(HeartbeatRequest { group_id: G.into() })),
        case!(leave_group LeaveGroupResponse "" [(Read, group(G))]
            |_| with!(LeaveGroupRequest { group_id: G.into(), members: vec![Default::default()] })),
        case!(describe_groups DescribeGroupsResponse "" [(Describe, group(G))]
            |_| DescribeGroupsRequest {
                groups: vec![G.into()], include_authorized_operations: true,
            }),
        case!(list_groups ListGroupsResponse "by the group's right" [(Describe, group(G))]
            |_| ListGroupsRequest::default()),
        case!(list_groups ListGroupsResponse "by the cluster's right" [(Describe, CLUSTER)]
            |_| ListGroupsRequest::default()),
        case!(delete_groups DeleteGroupsResponse "" [(Delete, group("group-u"))]
            |_| DeleteGroupsRequest { groups_names: vec!["group-u".into()] }),
        case!(streams_group_heartbeat StreamsGroupHeartbeatResponse ""
            [(Read, group(STREAMS)), (Describe, topic(T))] |_| streams_join(STREAMS)),
        case!(streams_group_describe StreamsGroupDescribeResponse ""
            [(Describe, group(STREAMS)), (Describe, topic(T))]
            |_| StreamsGroupDescribeRequest {
                group_ids: vec![STREAMS.into()], include_authorized_operations: true,
            }),
        case!(consumer_group_heartbeat ConsumerGroupHeartbeatResponse ""
            [(Read, group("group-u")), (Describe, topic(T))]
            |_| with!(ConsumerGroupHeartbeatRequest {
                group_id: "group-u".into(), member_id: "m".into(), member_epoch: 7,
                subscribed_topic_names: Some(vec![T.into()]),
            })),
        case!(consumer_group_describe ConsumerGroupDescribeResponse ""
            [(Describe, group(CONSUMERS)), (Describe, topic(T))]
            |_| ConsumerGroupDescribeRequest {
                group_ids: vec![CONSUMERS.into()], include_authorized_operations: true,
            }),
    ]
}

#[rustfmt::skip]
fn offsets_of(topic: Option<&Topic>) -> impl Message {
    use api::offset_fetch::*;
    let old = topic.map(|it| vec![OffsetFetchRequestTopic {
        name: it.name.clone(), partition_indexes: vec![0],
    }]);
    let topics = topic.map(|it| vec![OffsetFetchRequestTopics {
        name: it.name.clone(), topic_id: it.id, partition_indexes: vec![0],
    }]);
    let groups = vec![with!(OffsetFetchRequestGroup { group_id: G.into(), topics })];
    with!(OffsetFetchRequest { group_id: G.into(), topics: old, groups })
}

#[rustfmt::skip]
fn offsets() -> Vec<Case> {
    vec![
        case!(offset_commit OffsetCommitResponse "one topic" [(Read, group(G)), (Read, topic(T))]
            |s| commit_of(&[&s.topic])),
        case!(offset_commit OffsetCommitResponse "also a forbidden topic" [(Read, group(G))]
            |s| commit_of(&[&unknown(), &s.other])),
        case!(offset_fetch OffsetFetchResponse "one topic"
            [(Describe, group(G)), (Describe, topic(T))] |s| offsets_of(Some(&s.topic))),
        case!(offset_fetch OffsetFetchResponse "all topics"
            [(Describe, group(G)), (Describe, topic(T))] |_| offsets_of(None)).from(2),
        case!(offset_delete OffsetDeleteResponse "" [(Delete, group(G)), (Read, topic(OTHER))]
            |_| OffsetDeleteRequest { group_id: G.into(), topics: vec![OffsetDeleteRequestTopic {
                name: OTHER.into(), partitions: vec![Default::default()],
            }] }),
        case!(txn_offset_commit TxnOffsetCommitResponse ""
            [(Write, txn(Y)), (Read, group(G)), (Read, topic(OTHER))]
            |s| with!(TxnOffsetCommitRequest {
                transactional_id: Y.into(), group_id: G.into(), producer_id: 999,
                topics: vec![TxnOffsetCommitRequestTopic {
                    name: OTHER.into(), topic_id: s.other.id, partitions: vec![Default::default()],
                }],
            })),
    ]
}

#[rustfmt::skip]
fn marker() -> impl Message {
    use api::write_txn_markers::*;
    let topics = vec![WritableTxnMarkerTopic { name: OTHER.into(), partition_indexes: vec![9] }];
    WriteTxnMarkersRequest { markers: vec![with!(WritableTxnMarker { producer_id: 999, topics })] }
}

#[rustfmt::skip]
fn transactions() -> Vec<Case> {
    vec![
        case!(init_producer_id InitProducerIdResponse "with an id" [(Write, txn(Y))]
            |_| with!(InitProducerIdRequest {
                transactional_id: Some(Y.into()), transaction_timeout_ms: 60_000,
            })),
        case!(init_producer_id InitProducerIdResponse "by the cluster's right"
            [(IdempotentWrite, CLUSTER)]
            |_| with!(InitProducerIdRequest { transactional_id: None })),
        case!(init_producer_id InitProducerIdResponse "by a topic's right" [(Write, topic(T))]
            |_| with!(InitProducerIdRequest { transactional_id: None })),
        case!(add_partitions_to_txn AddPartitionsToTxnResponse "one topic"
            [(Write, txn(Y)), (Write, topic(T))] |_| with!(AddPartitionsToTxnRequest {
                v3_and_below_transactional_id: Y.into(), v3_and_below_topics: added(&[T]),
            })).versions(0..=3),
        case!(add_partitions_to_txn AddPartitionsToTxnResponse "also a forbidden topic"
            [(Write, txn(Y)), (Write, topic(T))] |_| with!(AddPartitionsToTxnRequest {
                v3_and_below_transactional_id: Y.into(), v3_and_below_topics: added(&[T, OTHER]),
            })).versions(0..=3),
        case!(add_partitions_to_txn AddPartitionsToTxnResponse "a broker" [(ClusterAction, CLUSTER)]
            |_| with!(AddPartitionsToTxnRequest {
                transactions: vec![with!(AddPartitionsToTxnTransaction {
                    transactional_id: Y.into(), verify_only: true, topics: added(&[T]),
                })],
            })).from(4),
        case!(add_offsets_to_txn AddOffsetsToTxnResponse "" [(Write, txn(Y)), (Read, group(G))]
            |_| with!(AddOffsetsToTxnRequest {
                transactional_id: Y.into(), group_id: G.into(), producer_id: 999,
            })),
        case!(end_txn EndTxnResponse "" [(Write, txn(Y))]
            |_| with!(EndTxnRequest { transactional_id: Y.into(), producer_id: 999 })),
        case!(write_txn_markers WriteTxnMarkersResponse "a broker" [(ClusterAction, CLUSTER)]
            |_| marker()),
        case!(write_txn_markers WriteTxnMarkersResponse "an administrator" [(Alter, CLUSTER)]
            |_| marker()),
        case!(describe_transactions DescribeTransactionsResponse ""
            [(Describe, txn(X)), (Describe, topic(T))]
            |_| DescribeTransactionsRequest { transactional_ids: vec![X.into()] }),
        case!(list_transactions ListTransactionsResponse "" [(Describe, txn(X))]
            |_| ListTransactionsRequest::default()),
    ]
}

#[rustfmt::skip]
fn share_groups() -> Vec<Case> {
    fn offsets_of(topic: Option<&str>) -> impl Message + use<> {
        use api::describe_share_group_offsets::*;
        let topics = topic.map(|name| vec![DescribeShareGroupOffsetsRequestTopic {
            topic_name: name.into(), partitions: vec![0],
        }]);
        let group = DescribeShareGroupOffsetsRequestGroup { group_id: SHARERS.into(), topics };
        DescribeShareGroupOffsetsRequest { groups: vec![group] }
    }
    // Each case leaves what the next one needs.
    vec![
        case!(share_group_heartbeat ShareGroupHeartbeatResponse ""
            [(Read, group("group-u")), (Describe, topic(T))]
            |_| with!(ShareGroupHeartbeatRequest {
                group_id: "group-u".into(), member_id: "m".into(), member_epoch: 7,
                subscribed_topic_names: Some(vec![T.into()]),
            })),
        case!(share_group_describe ShareGroupDescribeResponse ""
            [(Describe, group(SHARERS)), (Describe, topic(T))]
            |_| ShareGroupDescribeRequest {
                group_ids: vec![SHARERS.into()], include_authorized_operations: true,
            }),
        case!(describe_share_group_offsets DescribeShareGroupOffsetsResponse "one topic"
            [(Describe, group(SHARERS)), (Describe, topic(T))] |_| offsets_of(Some(T))),
        case!(describe_share_group_offsets DescribeShareGroupOffsetsResponse "all topics"
            [(Describe, group(SHARERS)), (Describe, topic(T))] |_| offsets_of(None)),
        case!(alter_share_group_offsets AlterShareGroupOffsetsResponse ""
            [(Read, group("group-r")), (Read, topic(T))]
            |_| AlterShareGroupOffsetsRequest {
                group_id: "group-r".into(), topics: vec![AlterShareGroupOffsetsRequestTopic {
                    topic_name: T.into(), partitions: vec![Default::default()],
                }],
            }),
        case!(delete_share_group_offsets DeleteShareGroupOffsetsResponse ""
            [(Delete, group("group-r")), (Read, topic(OTHER))]
            |_| DeleteShareGroupOffsetsRequest {
                group_id: "group-r".into(),
                topics: vec![DeleteShareGroupOffsetsRequestTopic { topic_name: OTHER.into() }],
            }),
    ]
}

/// A request to the share coordinator about the first partition of `T`.
fn about_state<A: ShareStateApi>(request: StateRequest) -> Case {
    let call = move |client: &mut Client, scene: &Scene, version| {
        let request = A::of("group-s", vec![(scene.topic.id, 0, request.clone())]);
        summary(&client.call::<_, A::Response>(A::API, version, &request))
    };
    let needs = vec![(ClusterAction, CLUSTER)];
    let versions = 0..=i16::MAX;
    Case { api: A::API, what: "", needs, versions, only_on: None, call: Box::new(call) }
}

#[rustfmt::skip]
fn share_state() -> Vec<Case> {
    vec![
        about_state::<state::Initialize>(
            StateRequest::Initialize { state_epoch: 1, start_offset: 0 }),
        about_state::<state::Read>(StateRequest::Read { leader_epoch: 0 }),
        about_state::<state::Write>(StateRequest::Write(Default::default())),
        about_state::<state::Summary>(StateRequest::Summary),
        about_state::<state::Delete>(StateRequest::Delete),
        case!(find_coordinator FindCoordinatorResponse "a share partition"
            [(ClusterAction, CLUSTER)] |scene| with!(FindCoordinatorRequest {
                key_type: 2, coordinator_keys: vec![format!("group-s:{}:0", scene.topic.id)],
            })).from(6),
    ]
}

#[rustfmt::skip]
fn creation() -> impl Message {
    use api::create_topics::*;
    let topic =
        with!(CreatableTopic { name: "topic-v".into(), num_partitions: 1, replication_factor: 1 });
    with!(CreateTopicsRequest { topics: vec![topic], validate_only: true })
}

#[rustfmt::skip]
fn deletion(name: Option<&str>, topic_id: Uuid) -> impl Message {
    use api::delete_topics::*;
    let name = name.map(String::from);
    let topic_names = name.iter().cloned().collect();
    DeleteTopicsRequest {
        topics: vec![DeleteTopicState { name, topic_id }], topic_names, timeout_ms: 10_000,
    }
}

#[rustfmt::skip]
fn topics() -> Vec<Case> {
    vec![
        case!(create_topics CreateTopicsResponse "by the topic's right"
            [(Create, topic("topic-v")), (DescribeConfigs, topic("topic-v"))] |_| creation()),
        case!(create_topics CreateTopicsResponse "by the cluster's right" [(Create, CLUSTER)]
            |_| creation()),
        case!(delete_topics DeleteTopicsResponse "by name" [(Delete, topic(DOOMED))]
            |_| deletion(Some(DOOMED), Uuid::ZERO)),
        case!(delete_topics DeleteTopicsResponse "by the cluster's right" [(Delete, CLUSTER)]
            |_| deletion(Some(DOOMED), Uuid::ZERO)),
        case!(delete_topics DeleteTopicsResponse "an unknown name" []
            |_| deletion(Some("topic-u"), Uuid::ZERO)),
        case!(delete_topics DeleteTopicsResponse "by id" [(Delete, topic(DOOMED))]
            |s| deletion(None, s.doomed.id)).from(6),
        case!(create_partitions CreatePartitionsResponse "" [(Alter, topic(T))]
            |_| CreatePartitionsRequest {
                topics: vec![CreatePartitionsTopic { name: T.into(), count: 2, assignments: None }],
                timeout_ms: 10_000, validate_only: true,
            }),
    ]
}

/// The cases of the three APIs for settings, on one resource.
macro_rules! settings_of {
    ($what:literal, $kind:literal, $name:expr, $resource:expr) => {[
        case!(describe_configs DescribeConfigsResponse $what [(DescribeConfigs, $resource)]
            |_| with!(DescribeConfigsRequest { resources: vec![with!(DescribeConfigsResource {
                resource_type: $kind, resource_name: $name.into(),
            })] })),
        case!(alter_configs AlterConfigsResponse $what [(AlterConfigs, $resource)]
            |_| AlterConfigsRequest { validate_only: true, resources: vec![AlterConfigsResource {
                resource_type: $kind, resource_name: $name.into(), configs: Vec::new(),
            }] }),
        case!(incremental_alter_configs IncrementalAlterConfigsResponse $what
            [(AlterConfigs, $resource)] |_| IncrementalAlterConfigsRequest {
                validate_only: true,
                resources: vec![AlterConfigsResource {
                    resource_type: $kind, resource_name: $name.into(), configs: Vec::new(),
                }],
            }),
    ]};
}

#[rustfmt::skip]
fn settings() -> Vec<Case> {
    let mut cases = vec![
        case!(list_config_resources ListConfigResourcesResponse "" [(DescribeConfigs, CLUSTER)]
            |_| ListConfigResourcesRequest { resource_types: vec![4] }),
    ];
    cases.extend(settings_of!("a topic", 2, T, topic(T)));
    cases.extend(settings_of!("a group", 32, G, group(G)));
    cases.extend(settings_of!("all brokers", 4, "", CLUSTER));
    let [describing, _, changing] = settings_of!("a broker's loggers", 8, "1", CLUSTER);
    cases.extend([describing, changing.only_on(Broker)]);
    cases
}

#[rustfmt::skip]
fn cluster() -> Vec<Case> {
    vec![
        case!(alter_replica_log_dirs AlterReplicaLogDirsResponse "" [(Alter, CLUSTER)]
            |_| AlterReplicaLogDirsRequest { shard: -1, dirs: vec![AlterReplicaLogDir {
                path: "/nowhere".into(),
                topics: vec![AlterReplicaLogDirTopic { name: OTHER.into(), partitions: vec![0] }],
            }] }),
        case!(describe_log_dirs DescribeLogDirsResponse "" [(Describe, CLUSTER)]
            |_| DescribeLogDirsRequest { include_growth: false,
                topics: Some(vec![DescribableLogDirTopic {
                topic: T.into(), partitions: vec![0],
            }]) }),
        case!(elect_leaders ElectLeadersResponse "" [(Alter, CLUSTER)]
            |_| with!(ElectLeadersRequest { topic_partitions: Some(vec![TopicPartitions {
                topic: OTHER.into(), partitions: vec![0],
            }]) })),
        case!(alter_partition_reassignments AlterPartitionReassignmentsResponse ""
            [(Alter, CLUSTER)] |_| AlterPartitionReassignmentsRequest::default()),
        case!(list_partition_reassignments ListPartitionReassignmentsResponse ""
            [(Describe, CLUSTER)] |_| ListPartitionReassignmentsRequest::default()),
        case!(describe_quorum DescribeQuorumResponse "" [(Describe, CLUSTER)]
            |_| DescribeQuorumRequest::default()),
        case!(update_features UpdateFeaturesResponse "" [(Alter, CLUSTER)]
            |_| UpdateFeaturesRequest::default()),
        case!(unregister_broker StatusResponse "" [(Alter, CLUSTER)]
            |_| UnregisterBrokerRequest { broker_id: 77 }),
        case!(unregister_controller StatusResponse "" [(Alter, CLUSTER)]
            |_| UnregisterControllerRequest { controller_id: 77 }),
        case!(add_raft_voter StatusResponse "" [(Alter, CLUSTER)]
            |_| with!(AddRaftVoterRequest { cluster_id: Some("other".into()), timeout_ms: 1000 })),
        case!(remove_raft_voter StatusResponse "" [(Alter, CLUSTER)]
            |_| with!(RemoveRaftVoterRequest { cluster_id: Some("other".into()) })),
    ]
}

#[rustfmt::skip]
fn security() -> Vec<Case> {
    vec![
        case!(describe_acls DescribeAclsResponse "" [(Describe, CLUSTER)]
            |_| DescribeAclsRequest {
                resource_type_filter: 2, resource_name_filter: Some(T.into()),
                pattern_type_filter: 3, principal_filter: None, host_filter: None,
                operation: 1, permission_type: 1,
            }),
        case!(create_acls CreateAclsResponse "" [(Alter, CLUSTER)] |_| CreateAclsRequest {
            creations: vec![super::acl(super::GUEST, 3, Read, group("group-u"))],
        }),
        case!(delete_acls DeleteAclsResponse "" [(Alter, CLUSTER)] |_| DeleteAclsRequest {
            filters: vec![DeleteAclsFilter { resource_type_filter: 3, ..of_guest() }],
        }),
        case!(describe_client_quotas DescribeClientQuotasResponse "" [(DescribeConfigs, CLUSTER)]
            |_| DescribeClientQuotasRequest::default()),
        case!(alter_client_quotas AlterClientQuotasResponse "" [(AlterConfigs, CLUSTER)]
            |_| AlterClientQuotasRequest { validate_only: true, entries: vec![EntryData {
                entity: vec![EntityData { entity_type: "user".into(), entity_name: None }],
                ops: Vec::new(),
            }] }),
        // Kafka's controllers list this API, but do not serve it.
        case!(describe_user_scram_credentials DescribeUserScramCredentialsResponse ""
            [(Describe, CLUSTER)] |_| DescribeUserScramCredentialsRequest {
                users: Some(vec![UserName { name: "nobody".into() }]),
            }).only_on(Broker),
        case!(alter_user_scram_credentials AlterUserScramCredentialsResponse "" [(Alter, CLUSTER)]
            |_| with!(AlterUserScramCredentialsRequest {
                deletions: vec![ScramCredentialDeletion { name: "nobody".into(), mechanism: 1 }],
            })),
        case!(sasl_handshake SaslHandshakeResponse "" [] |_| SaslHandshakeRequest::default()),
        case!(sasl_authenticate SaslAuthenticateResponse "" []
            |_| SaslAuthenticateRequest::default()),
        case!(create_delegation_token CreateDelegationTokenResponse "" []
            |_| CreateDelegationTokenRequest::default()),
        case!(renew_delegation_token RenewDelegationTokenResponse "" []
            |_| RenewDelegationTokenRequest::default()),
        case!(expire_delegation_token ExpireDelegationTokenResponse "" []
            |_| ExpireDelegationTokenRequest::default()),
        case!(describe_delegation_token DescribeDelegationTokenResponse "" []
            |_| DescribeDelegationTokenRequest::default()),
    ]
}

/// An envelope with a client's ListPartitionReassignments request, which needs Describe.
pub fn envelope_of(principal: &Principal, host: [u8; 4]) -> api::envelope::EnvelopeRequest {
    use api::list_partition_reassignments::*;
    let write = |out: &mut Vec<u8>| ListPartitionReassignmentsRequest::default().write(0, out);
    api::envelope::EnvelopeRequest {
        request_data: encode_request(&API, 0, 1, None, write).split_off(4),
        request_principal: Some(principal.encode()),
        client_host_address: host.into(),
        is_audited: false,
    }
}

#[rustfmt::skip]
fn controllers() -> Vec<Case> {
    const NODE: Need = (ClusterAction, CLUSTER);
    vec![
        case!(fetch FetchResponse "of the metadata" [NODE]
            |_| with!(FetchRequest { cluster_id: Some("other".into()) })).only_on(Controller),
        case!(fetch_snapshot FetchSnapshotResponse "" [NODE]
            |_| with!(FetchSnapshotRequest { cluster_id: Some("other".into()) })),
        case!(vote VoteResponse "" [NODE]
            |_| with!(VoteRequest { cluster_id: Some("other".into()) })),
        case!(begin_quorum_epoch EpochResponse "" [NODE]
            |_| with!(BeginQuorumEpochRequest { cluster_id: Some("other".into()) })),
        case!(end_quorum_epoch EpochResponse "" [NODE]
            |_| with!(EndQuorumEpochRequest { cluster_id: Some("other".into()) })),
        case!(update_raft_voter UpdateRaftVoterResponse "" [NODE]
            |_| with!(UpdateRaftVoterRequest { cluster_id: Some("other".into()) })),
        case!(envelope EnvelopeResponse "" [NODE]
            |_| envelope_of(&Principal::ANONYMOUS, [127, 0, 0, 1])),
        case!(alter_partition AlterPartitionResponse "" [NODE]
            |_| with!(AlterPartitionRequest { broker_id: 77 })),
        case!(broker_registration BrokerRegistrationResponse "" [NODE]
            |_| with!(BrokerRegistrationRequest { broker_id: 77 })),
        case!(broker_heartbeat BrokerHeartbeatResponse "" [NODE]
            |_| with!(BrokerHeartbeatRequest { broker_id: 77 })),
        case!(allocate_producer_ids AllocateProducerIdsResponse "" [NODE]
            |_| with!(AllocateProducerIdsRequest { broker_id: 77 })),
        case!(assign_replicas_to_dirs AssignReplicasToDirsResponse "" [NODE]
            |_| with!(AssignReplicasToDirsRequest { broker_id: 77 })),
        case!(controller_registration StatusResponse "" [NODE]
            |_| with!(ControllerRegistrationRequest { controller_id: 77 })),
    ]
}
