//! The roads around a check that Kafka or its relatives have had open.

use std::io::Write as _;

use ringlog_client::requests;
use ringlog_metadata::access::AclOperation::{Alter, ClusterAction, Delete, Describe, Read, Write};
use ringlog_metadata::access::acls::ALLOW;
use ringlog_metadata::access::{Principal, Resource};
use ringlog_wire::ErrorCode::{self, ClusterAuthorizationFailed, TopicAuthorizationFailed};
use ringlog_wire::api::fetch::{self, FetchRequest, FetchResponse};
use ringlog_wire::api::produce::{self, ProduceResponse};
use ringlog_wire::client::encode_request;
use ringlog_wire::link::{self, FollowerReport};
use ringlog_wire::message::Message;
use ringlog_wire::{api, header};

use super::cases::envelope_of;
use super::{AUTHORIZER, GUEST, acl, connect, create, grant, guest, revoke, start, with};
use crate::common::client::{Topic, fetch_request, produce_request};
use crate::common::exposition::scrape_fresh;
use crate::common::process::{Launch, Signal};
use crate::common::records::{batch, batch_of_size};
use crate::common::{Broker, Client, Dir, LONG_MS, Options, eventually, free_ports};

#[test]
fn a_forbidden_topic_fails_alone_and_nothing_is_written_to_it() {
    let broker = start();
    let mut admin = broker.client();
    let own = admin.create("own", 1);
    let other = admin.create("other", 2);
    grant(&broker, &[(Write, Resource::topic("own"))]);
    let mut request = produce_request(-1, &other, 0, batch(&[b"v"]));
    request.topic_data.extend(produce_request(-1, &own, 0, batch(&[b"v"])).topic_data);
    let response: ProduceResponse = guest(&broker).call(&produce::API, 13, &request);
    assert_eq!(response.errors(), [TopicAuthorizationFailed]);
    for index in 0..2 {
        // A batch of this size would be received into the log's memory.
        let large = guest(&broker).produce(&other, index, batch_of_size(900_000));
        assert_eq!(large.error_code, TopicAuthorizationFailed);
        let mut silent = guest(&broker);
        silent.send(&produce::API, 9, &produce_request(0, &other, index, batch(&[b"v"])));
        assert!(silent.is_closed(), "acks=0 has no other way to refuse");
        assert_eq!(admin.offset_as(4, &other, index, -1).offset, 0);
    }
    assert_eq!(admin.offset_as(4, &own, 0, -1).offset, 1);
}

#[test]
fn a_revoked_right_holds_for_the_idle_partitions_of_a_session_on_every_shard() {
    let broker = start();
    let topic = broker.client().create("t", 4);
    grant(&broker, &[(Read, Resource::topic("t"))]);
    let mut client = guest(&broker);
    let full = fetch_request(&topic, &[(0, 0), (1, 0), (2, 0), (3, 0)]);
    let first: FetchResponse =
        client.call(&fetch::API, 13, &FetchRequest { session_epoch: 0, ..full });
    let session_id = first.session_id;
    let next = |session_epoch| with!(FetchRequest { session_id, session_epoch });
    let idle: FetchResponse = client.call(&fetch::API, 13, &next(1));
    assert_eq!((idle.errors(), idle.responses), (vec![], vec![]));
    revoke(&broker);
    let refused: FetchResponse = client.call(&fetch::API, 13, &next(2));
    assert_eq!(refused.errors(), [TopicAuthorizationFailed; 4]);
}

#[test]
fn a_session_cannot_be_used_or_closed_by_another_client() {
    let broker = Broker::start_with(Options {
        set: vec![AUTHORIZER, "super.users=User:ANONYMOUS"],
        ..Options::two_shards()
    });
    let mut owner = broker.client();
    let full = fetch_request(&owner.create("t", 1), &[(0, 0)]);
    let first: FetchResponse =
        owner.call(&fetch::API, 12, &FetchRequest { session_epoch: 0, ..full });
    let session_id = first.session_id;
    let next = |session_epoch| with!(FetchRequest { session_id, session_epoch });
    // Some of these connections are on the session's shard, and some are not.
    for _ in 0..16 {
        let mut thief = guest(&broker);
        let stolen: FetchResponse = thief.call(&fetch::API, 12, &next(1));
        assert_eq!(stolen.errors(), [ErrorCode::FetchSessionIdNotFound]);
        thief.call::<_, FetchResponse>(&fetch::API, 12, &next(-1));
    }
    assert_eq!(owner.call::<_, FetchResponse>(&fetch::API, 12, &next(1)).errors(), []);
}

#[test]
fn a_waiting_fetch_ends_when_its_right_is_revoked() {
    let broker = start();
    let topic = broker.client().create("t", 2);
    grant(&broker, &[(Read, Resource::topic("t"))]);
    let mut client = guest(&broker);
    let request = FetchRequest { max_wait_ms: LONG_MS, ..fetch_request(&topic, &[(0, 0), (1, 0)]) };
    let id = client.send(&fetch::API, 12, &request);
    eventually("the fetch has arrived", || {
        let name = "kafka_network_requestmetrics_requests_total";
        (scrape_fresh(&broker).sum(name, &[("request", "Fetch")]) > 0.0).then_some(())
    });
    revoke(&broker);
    let response: FetchResponse = client.receive(&fetch::API, 12, id);
    assert_eq!(response.errors(), [TopicAuthorizationFailed; 2]);
}

#[test]
fn only_cluster_action_lets_a_client_fetch_as_a_follower_or_for_a_repair() {
    use api::metadata::{self, MetadataRequest, MetadataResponse};
    let broker = start();
    let topic = broker.client().create("t", 1);
    let MetadataResponse { cluster_id: cluster, .. } =
        broker.client().call(&metadata::API, 9, &MetadataRequest::default());
    let errors = |cluster_id, replica_id| {
        let request = FetchRequest { cluster_id, replica_id, ..fetch_request(&topic, &[(0, 0)]) };
        let mut client = guest(&broker);
        let id = client.send_as("ringlog-2-repair", &fetch::API, 13, &request);
        client.receive::<FetchResponse>(&fetch::API, 13, id).errors()
    };
    assert_eq!(errors(cluster.clone(), -1), [TopicAuthorizationFailed]);
    grant(&broker, &[(Read, Resource::topic("t"))]);
    assert_eq!(errors(None, 2), [TopicAuthorizationFailed]);
    revoke(&broker);
    grant(&broker, &[(ClusterAction, Resource::CLUSTER)]);
    assert_eq!(errors(cluster, -1), []);
    assert_eq!(errors(None, -1), [TopicAuthorizationFailed], "the client id does not count");
}

#[test]
fn a_peer_link_needs_cluster_action_for_as_long_as_it_is_open() {
    // Without this setting, the broker would also close a link for its silence.
    let set = vec![AUTHORIZER, super::OPEN_AT_FIRST, "replica.socket.timeout.ms=600000"];
    let broker = Broker::start_with(Options { set, ..Options::two_shards() });
    super::close_to_others(&mut broker.client());
    let open = || {
        let mut client = guest(&broker);
        let report = with!(FollowerReport { is_keepalive: true });
        let frame = encode_request(&link::API, link::API.max, 1, None, |out| report.encode(out));
        client.stream.write_all(&frame).unwrap();
        client
    };
    let is_open = |client: &mut Client| {
        loop {
            match std::io::Read::read(&mut client.stream, &mut [0; 1024]) {
                Ok(bytes) => return bytes > 0,
                // Linux does not restart the read of a socket that has a timeout.
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                Err(error) => {
                    assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
                    return false;
                }
            }
        }
    };
    assert!(!is_open(&mut open()));
    grant(&broker, &[(ClusterAction, Resource::CLUSTER)]);
    let mut streaming = open();
    assert!(is_open(&mut streaming), "the leader answers the keepalive");
    revoke(&broker);
    assert!(!is_open(&mut streaming));
}

#[test]
fn a_setting_is_not_looked_at_before_the_rights() {
    use api::incremental_alter_configs::*;
    let broker = start();
    let setting = [("log.retention.ms", Some("${file:/etc/passwd:root}"))];
    let request = requests::alter_configs(4, &["1", "x"], setting);
    let errors = |mut client: Client| {
        client.call::<_, IncrementalAlterConfigsResponse>(&API, 1, &request).errors()
    };
    assert_eq!(errors(guest(&broker)), [ClusterAuthorizationFailed; 2]);
    assert_eq!(errors(broker.client()), [ErrorCode::InvalidRequest; 2]);
}

#[test]
fn the_coordinators_topic_is_created_only_for_a_client_with_a_right_on_its_group() {
    use api::find_coordinator::*;
    use api::metadata::{self, MetadataRequest, MetadataResponse};
    let broker = start();
    let request = with!(FindCoordinatorRequest { key: "g".into() });
    let find = || guest(&broker).call::<_, FindCoordinatorResponse>(&API, 3, &request).error_code;
    assert_eq!(find(), ErrorCode::GroupAuthorizationFailed);
    // The controller takes a broker's requests in order, so this one comes after any creation.
    grant(&broker, &[(Describe, Resource::group("g"))]);
    let all: MetadataResponse =
        broker.client().call(&metadata::API, 9, &with!(MetadataRequest { topics: None }));
    assert_eq!(all.topics, []);
    eventually("a coordinator, without the right to create topics", || {
        find().is_none().then_some(())
    });
}

#[test]
fn a_regular_expression_matches_only_the_topics_that_the_member_may_describe() {
    use api::consumer_group_heartbeat::*;
    use api::find_coordinator::{self, FindCoordinatorRequest, FindCoordinatorResponse};
    let broker = start();
    let mut admin = broker.client();
    let own = admin.create("t-own", 1);
    let _ = admin.create("t-other", 1);
    grant(&broker, &[(Read, Resource::group("g")), (Read, Resource::topic("t-own"))]);
    let find = with!(FindCoordinatorRequest { key: "g".into() });
    admin.call::<_, FindCoordinatorResponse>(&find_coordinator::API, 3, &find);
    let request = with!(ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_regex: Some("t-.*".into()),
        topic_partitions: Some(Vec::new()),
    });
    let mut client = guest(&broker);
    let assigned = eventually("an assignment", || {
        let response: ConsumerGroupHeartbeatResponse = client.call(&API, 1, &request);
        response.assignment.map(|it| it.topic_partitions).filter(|it| !it.is_empty())
    });
    assert_eq!(assigned.iter().map(|it| it.topic_id).collect::<Vec<_>>(), [own.id]);
}

#[test]
fn a_member_whose_topics_another_user_has_subscribed_reveals_no_topic() {
    use api::consumer_group_heartbeat::*;
    let broker = start();
    let mut admin = crate::groups::coordinator(&broker, "g");
    admin.create("hidden", 1);
    grant(&broker, &[(Read, Resource::group("g"))]);
    let mut request = with!(ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec!["hidden".into()]),
        topic_partitions: Some(Vec::new()),
    });
    assert_eq!(admin.call::<_, ConsumerGroupHeartbeatResponse>(&API, 1, &request).errors(), []);
    request.subscribed_topic_names = None;
    request.subscribed_topic_regex = Some(String::new());
    let response: ConsumerGroupHeartbeatResponse = guest(&broker).call(&API, 1, &request);
    assert_eq!(response.error_code, ErrorCode::TopicAuthorizationFailed);
    assert_eq!(response.assignment, None);
}

#[test]
fn the_regular_expression_of_another_member_reveals_no_topic() {
    use api::consumer_group_heartbeat::*;
    let broker = start();
    let mut admin = crate::groups::coordinator(&broker, "g");
    let own = admin.create("t-own", 4);
    let other = admin.create("t-other", 1);
    grant(&broker, &[(Read, Resource::group("g")), (Read, Resource::topic("t-own"))]);
    let joining = |member_id: &str| {
        with!(ConsumerGroupHeartbeatRequest {
            group_id: "g".into(),
            member_id: member_id.into(),
            rebalance_timeout_ms: 60_000,
            subscribed_topic_regex: Some("t-.*".into()),
            topic_partitions: Some(Vec::new()),
        })
    };
    let topics = |response: ConsumerGroupHeartbeatResponse| {
        Vec::from_iter(
            response.assignment.iter().flat_map(|it| &it.topic_partitions).map(|it| it.topic_id),
        )
    };
    let mut rejoin = || topics(admin.call(&API, 1, &joining("admin")));
    eventually("the resolution", || (rejoin().len() == 2).then_some(()));
    let mut client = guest(&broker);
    let mut member_epoch = 0;
    client.call::<_, ConsumerGroupHeartbeatResponse>(&API, 1, &joining("guest"));
    // The guest gets all partitions when the first member has left.
    let leave = ConsumerGroupHeartbeatRequest { member_epoch: EPOCH_LEAVE, ..joining("admin") };
    assert_eq!(admin.call::<_, ConsumerGroupHeartbeatResponse>(&API, 1, &leave).errors(), []);
    eventually("an assignment", || {
        let response: ConsumerGroupHeartbeatResponse = client.call(&API, 1, &joining("guest"));
        member_epoch = response.member_epoch;
        let partitions = response.assignment.iter().flat_map(|it| &it.topic_partitions);
        let is_complete = partitions.map(|it| it.partitions.len()).sum::<usize>() >= 4;
        assert!(!topics(response).contains(&other.id));
        is_complete.then_some(())
    });
    let quiet = with!(ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "guest".into(),
        member_epoch,
        rebalance_timeout_ms: -1
    });
    assert_eq!(topics(client.call(&API, 1, &quiet)), [own.id]);
    grant(&broker, &[(Read, Resource::topic("t-other"))]);
    eventually("the second topic", || {
        topics(client.call(&API, 1, &quiet)).contains(&other.id).then_some(())
    });
}

#[test]
fn a_classic_member_is_assigned_only_the_topics_that_it_may_describe() {
    use api::consumer_group_heartbeat::*;
    use api::join_group::{self, JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse};
    use api::sync_group::{self, SyncGroupRequest, SyncGroupResponse};
    use ringlog_wire::consumer_protocol::*;
    let broker = start();
    let mut admin = crate::groups::coordinator(&broker, "g");
    let topics = ["own", "other"].map(|name| admin.create(name, 1).name).to_vec();
    grant(&broker, &[(Read, Resource::group("g")), (Read, Resource::topic("own"))]);
    // This member makes the group one of the new protocol, in which the broker assigns.
    let first = with!(ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec!["none".into()]),
        topic_partitions: Some(Vec::new()),
    });
    assert_eq!(admin.call::<_, ConsumerGroupHeartbeatResponse>(&API, 1, &first).errors(), []);
    let metadata = with!(ConsumerProtocolSubscription { topics }).to_bytes(1);
    let mut join = with!(JoinGroupRequest {
        group_id: "g".into(),
        session_timeout_ms: 60_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".into(), metadata }],
    });
    let mut client = guest(&broker);
    let assigned = eventually("an assignment", || {
        let JoinGroupResponse { member_id, generation_id, .. } =
            client.call(&join_group::API, 3, &join);
        join.member_id.clone_from(&member_id);
        let sync = with!(SyncGroupRequest { group_id: "g".into(), generation_id, member_id });
        let synced: SyncGroupResponse = client.call(&sync_group::API, 3, &sync);
        let assignment = ConsumerProtocolAssignment::from_bytes(&synced.assignment).ok()?;
        Some(assignment.assigned_partitions).filter(|it| !it.is_empty())
    });
    assert_eq!(assigned.iter().map(|it| &it.topic).collect::<Vec<_>>(), ["own"]);
}

#[test]
fn the_upgrade_of_a_classic_group_reveals_no_topic() {
    use api::consumer_group_heartbeat::*;
    use api::join_group::{self, JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse};
    use api::sync_group::{self, SyncGroupRequest, SyncGroupRequestAssignment, SyncGroupResponse};
    use ringlog_wire::consumer_protocol::*;
    let broker = start();
    broker.client().create("hidden", 1);
    grant(&broker, &[(Read, Resource::group("*")), (Read, Resource::topic("own"))]);
    let upgrade = |subscribed: &str, assigned: &str| {
        let group_id = format!("{subscribed}-{assigned}");
        let mut client = guest(&broker);
        crate::groups::coordinator(&broker, &group_id);
        let metadata =
            with!(ConsumerProtocolSubscription { topics: vec![subscribed.into()] }).to_bytes(1);
        let join = with!(JoinGroupRequest {
            group_id: group_id.clone(),
            session_timeout_ms: 60_000,
            rebalance_timeout_ms: 60_000,
            protocol_type: "consumer".into(),
            protocols: vec![JoinGroupRequestProtocol { name: "range".into(), metadata }],
        });
        let JoinGroupResponse { member_id, generation_id, .. } =
            client.call(&join_group::API, 3, &join);
        let assigned_partitions =
            vec![TopicPartition { topic: assigned.into(), partitions: vec![0] }];
        let assignment = with!(ConsumerProtocolAssignment { assigned_partitions }).to_bytes(0);
        let assignments =
            vec![SyncGroupRequestAssignment { member_id: member_id.clone(), assignment }];
        let sync = with!(SyncGroupRequest {
            group_id: group_id.clone(),
            generation_id,
            member_id,
            assignments
        });
        assert_eq!(client.call::<_, SyncGroupResponse>(&sync_group::API, 3, &sync).errors(), []);
        let second = with!(ConsumerGroupHeartbeatRequest {
            group_id,
            member_id: "m".into(),
            rebalance_timeout_ms: 60_000,
            subscribed_topic_names: Some(vec!["own".into()]),
            topic_partitions: Some(Vec::new()),
        });
        client.call::<_, ConsumerGroupHeartbeatResponse>(&API, 1, &second).errors()
    };
    assert_eq!(upgrade("own", "own"), []);
    for (subscribed, assigned) in [("own", "hidden"), ("own", "missing"), ("hidden", "own")] {
        assert_eq!(upgrade(subscribed, assigned), [TopicAuthorizationFailed]);
    }
}

#[test]
fn write_on_all_topics_does_not_reach_the_offsets_of_groups() {
    let broker = start();
    crate::groups::coordinator(&broker, "g");
    let topic = Topic { name: "__consumer_offsets".into(), id: ringlog_wire::Uuid::ZERO };
    let errors = || {
        let mut client = guest(&broker);
        let request = produce_request(-1, &topic, 0, Vec::new());
        let id = client.send_as("__admin_client", &produce::API, 9, &request);
        client.receive::<ProduceResponse>(&produce::API, 9, id).errors()
    };
    grant(&broker, &[(Write, Resource::topic("*"))]);
    assert_eq!(errors(), [ErrorCode::InvalidTopicException]);
    grant(&broker, &[(Alter, Resource::CLUSTER)]);
    assert_ne!(errors(), [ErrorCode::InvalidTopicException]);
}

#[test]
fn a_controller_judges_the_sender_of_an_envelope_and_then_the_client_in_it() {
    use api::envelope::*;
    use api::list_partition_reassignments::{self as inner, ListPartitionReassignmentsResponse};
    let broker = start();
    let controller = broker.options.controller.unwrap();
    let mut for_alice = acl(GUEST, ALLOW, Describe, Resource::CLUSTER);
    for_alice.principal = "User:alice".into();
    create(&mut broker.client(), vec![for_alice]);
    let errors = |mut sender: Client, request: &EnvelopeRequest| {
        let response: EnvelopeResponse = sender.call(&API, 0, request);
        let Some(data) = response.response_data else { return Err(response.error_code) };
        let (_, body) = header::parse_response(&inner::API, 0, &data).unwrap();
        Ok(ListPartitionReassignmentsResponse::read(0, body).unwrap().errors())
    };
    let node = || Client::connect(controller);
    let alice = Principal { is_token: true, ..Principal::user("alice") };
    let allowed = envelope_of(&alice, GUEST.octets());
    assert_eq!(errors(node(), &allowed), Ok(vec![]));
    assert_eq!(errors(connect(GUEST, controller), &allowed), Err(ClusterAuthorizationFailed));
    for other in
        [envelope_of(&alice, [127, 0, 0, 1]), envelope_of(&Principal::ANONYMOUS, GUEST.octets())]
    {
        assert_eq!(errors(node(), &other), Ok(vec![ClusterAuthorizationFailed]));
    }
    let nameless = EnvelopeRequest { request_principal: None, ..allowed.clone() };
    assert_eq!(errors(node(), &nameless), Err(ErrorCode::PrincipalDeserializationFailure));
    let mut admin = broker.client();
    admin.send(&API, 0, &allowed);
    assert!(admin.is_closed(), "a broker's listener takes no envelopes");
}

#[test]
fn the_first_request_after_a_start_meets_the_acls() {
    let dir = Dir::fresh();
    let launch = Launch { flags: OPEN, data: Some(dir.path().into()), ..Launch::default() };
    let process = launch.clone().start();
    let topic = process.client().create("t", 1);
    super::close_to_others(&mut process.client());
    drop(process);
    let process = launch.start_unready();
    eventually("the port", || std::net::TcpStream::connect(process.address).ok());
    let first = connect(GUEST, process.address).fetch(&topic, 0, 0);
    assert_eq!(first.error_code, TopicAuthorizationFailed);
}

/// The flags of a process with [`AUTHORIZER`] and [`super::OPEN_AT_FIRST`].
pub const OPEN: &str = "--shards 1 --memory 64M --set allow.everyone.if.no.acl.found=true \
    --set authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";

#[test]
fn only_a_super_user_can_take_part_in_founding_a_cluster() {
    use api::found_quorum::*;
    for (super_user, is_answered) in [("User:node", false), ("User:ANONYMOUS", true)] {
        let own = free_ports(2);
        let other = own.port() + 1;
        let flags = format!(
            "{OPEN} --node-id 1 --voters 1@{own},2@127.0.0.1:{other} --set super.users={super_user}"
        );
        let _process = Launch { flags: flags.leak(), ..Launch::default() }.start_unready();
        eventually("the controller's port", || std::net::TcpStream::connect(own).ok());
        let mut client = Client::connect(own);
        client.send(&API, 0, &FoundQuorumRequest { node_id: 2 });
        assert_eq!(client.frame().is_some(), is_answered, "{super_user}");
    }
}

#[test]
fn only_a_peer_with_cluster_action_passes_the_controllers_limit_on_connections() {
    use api::broker_heartbeat::{API, BrokerHeartbeatRequest};
    let broker = super::start_with(&["max.connections.per.ip.overrides=127.0.0.2:0"]);
    let is_answered = || {
        let mut client = connect(GUEST, broker.options.controller.unwrap());
        client.send(&API, 0, &BrokerHeartbeatRequest::default());
        client.frame().is_some()
    };
    assert!(!is_answered());
    grant(&broker, &[(ClusterAction, Resource::CLUSTER)]);
    assert!(is_answered());
}

#[test]
fn a_controller_without_a_leader_serves_only_super_users() {
    use api::describe_quorum::*;
    let own = free_ports(2);
    let voters = format!("1@{own},2@127.0.0.1:{}", own.port() + 1);
    let dirs = [Dir::fresh(), Dir::fresh()];
    let launch = |id: usize, super_user: &str| {
        let flags =
            format!("{OPEN} --node-id {id} --voters {voters} --set super.users={super_user}");
        let data = Some(dirs[id - 1].path().into());
        Launch { flags: flags.leak(), data, ..Launch::default() }.start_unready()
    };
    let is_answered = || {
        eventually("the controller's port", || std::net::TcpStream::connect(own).ok());
        let mut client = Client::connect(own);
        client.send(&API, 0, &DescribeQuorumRequest::default());
        client.frame().is_some()
    };
    let both = [1, 2].map(|id| launch(id, "User:ANONYMOUS"));
    eventually("a cluster", || both.iter().all(|it| it.get("/ready").0 == 200).then_some(()));
    drop(both);
    let alone = launch(1, "User:node");
    assert!(!is_answered(), "allow.everyone.if.no.acl.found must not apply yet");
    drop(alone);
    let _alone = launch(1, "User:ANONYMOUS");
    assert!(is_answered());
}

#[test]
fn a_controller_without_an_authorizer_reports_acls_and_does_not_start_again() {
    const PROBLEM: &str = "the cluster has ACLs, but this node has no authorizer";
    let own = free_ports(2);
    let dir = Dir::fresh();
    let flags = format!("{OPEN} --node-id 1 --voters 1@{own}");
    let first = Launch { flags: flags.leak(), ..Launch::default() }.start();
    super::close_to_others(&mut first.client());
    let voters = format!("1@{own},2@127.0.0.1:{}", own.port() + 1);
    let flags = format!("--roles controller --node-id 2 --voters {voters}").leak();
    let launch = Launch { flags, data: Some(dir.path().into()), ..Launch::default() };
    let mut second = launch.clone().start_unready();
    eventually("the report", || second.get("/health").1.contains(PROBLEM).then_some(()));
    assert_eq!((second.get("/health").0, second.lines_with(PROBLEM).len()), (503, 1));
    second.stop(Signal::TERM);
    let log = launch.refusal();
    assert!(log.contains(PROBLEM), "{log}");
}

#[test]
fn asking_for_all_users_without_the_right_gets_an_answer() {
    use api::describe_user_scram_credentials::*;
    let broker = start();
    let request = DescribeUserScramCredentialsRequest { users: None };
    let response: DescribeUserScramCredentialsResponse = guest(&broker).call(&API, 0, &request);
    assert_eq!(response.errors(), [ClusterAuthorizationFailed]);
}

#[test]
fn a_reset_of_a_share_group_names_a_forbidden_topic_even_without_a_coordinator() {
    use api::alter_share_group_offsets::*;
    let broker = start();
    broker.client().create("t", 1);
    grant(&broker, &[(Read, Resource::group("g"))]);
    let partitions = vec![Default::default()];
    let topics = vec![AlterShareGroupOffsetsRequestTopic { topic_name: "t".into(), partitions }];
    let request = AlterShareGroupOffsetsRequest { group_id: "g".into(), topics };
    let response: AlterShareGroupOffsetsResponse = guest(&broker).call(&API, 0, &request);
    assert!(!response.error_code.is_none());
    assert_eq!(response.responses[0].partitions[0].error_code, TopicAuthorizationFailed);
}

#[test]
fn a_deletion_of_share_offsets_names_a_forbidden_topic_even_without_a_coordinator() {
    use api::delete_share_group_offsets::*;
    let broker = start();
    grant(&broker, &[(Delete, Resource::group("g"))]);
    let topics = vec![DeleteShareGroupOffsetsRequestTopic { topic_name: "t".into() }];
    let request = DeleteShareGroupOffsetsRequest { group_id: "g".into(), topics };
    let response: DeleteShareGroupOffsetsResponse = guest(&broker).call(&API, 0, &request);
    assert!(!response.error_code.is_none());
    assert_eq!(response.responses[0].error_code, TopicAuthorizationFailed);
}
