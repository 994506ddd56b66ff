//! Several named listeners in a cluster.
//!
//! The story's requests arrive through the listener OUTSIDE. It advertises addresses that no
//! machine has, so replication works only if the brokers use INSIDE among themselves.

use ringlog_shard::sim;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::describe_cluster::{self, DescribeClusterRequest, DescribeClusterResponse};
use ringlog_wire::api::fetch::{self, FetchRequest, FetchResponse};
use ringlog_wire::api::find_coordinator::{self, FindCoordinatorRequest, FindCoordinatorResponse};
use ringlog_wire::api::leader::NodeEndpoint;
use ringlog_wire::api::metadata::{self, MetadataRequest, MetadataResponse};
use ringlog_wire::api::produce::{self, ProduceResponse};

use super::records::{ALL, record};
use super::{Setup, Story, seconds, tell};
use crate::clients::requests::{fetch_request, produce_request};

/// The node id, host and port that broker `id` advertises for OUTSIDE.
fn outside(id: i32) -> (i32, String, i32) {
    (id, format!("203.0.113.{id}"), 30_000 + id)
}

fn addresses(endpoints: Vec<NodeEndpoint>) -> Vec<(i32, String, i32)> {
    endpoints.into_iter().map(|it| (it.node_id, it.host, it.port)).collect()
}

/// Restarts the brokers, each in a rack of its own. All have INSIDE, but only brokers 1 and 2 have
/// OUTSIDE. Then creates the topic `orders` with one record, led by broker 1.
async fn restart_with_listeners(story: &Story) {
    for id in 1..=3 {
        story.stop(id).await;
    }
    for id in 1..=3 {
        let address = story.broker(id).address;
        let (_, host, port) = outside(id);
        let inside = format!("INSIDE://{}:9200", address.ip());
        let mut settings = vec![
            "listener.security.protocol.map=INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT".to_string(),
            "inter.broker.listener.name=INSIDE".into(),
            "offsets.topic.num.partitions=1".into(),
            "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector"
                .into(),
            format!("broker.rack=rack-{id}"),
        ];
        let listen = if id == 3 {
            inside
        } else {
            settings.push(format!("advertised.listeners={inside},OUTSIDE://{host}:{port}"));
            format!("OUTSIDE://{address},{inside}")
        };
        story.broker(id).flags.borrow_mut().listen = Some(listen);
        story.broker(id).flags.borrow_mut().set = settings;
        story.start(id).await;
    }
    story.create_topic("orders", 1, &[1, 2, 3], &[]).await;
    story.produce("orders", "replicated").await;
    sim::sleep(seconds(1)).await;
}

/// Fetches the start of `orders` from a broker, as a consumer in `rack`.
async fn fetch_from(story: &Story, broker: i32, rack: &str, leader_epoch: i32) -> FetchResponse {
    let mut request = FetchRequest { rack_id: rack.into(), ..fetch_request(&[""], 0) };
    request.topics[0].topic_id = story.topic_id("orders");
    request.topics[0].partitions[0].current_leader_epoch = leader_epoch;
    story.call(broker, &fetch::API, 16, &request).await.unwrap()
}

#[test]
fn brokers_replicate_through_the_inter_broker_listener() {
    tell(Setup::DEFAULT, async |story| {
        restart_with_listeners(&story).await;
        for id in 1..=3 {
            assert_eq!(story.stored(id, "orders-0"), ["replicated"]);
        }
    });
}

#[test]
fn clients_are_told_the_addresses_of_their_own_listener() {
    tell(Setup::DEFAULT, async |story| {
        restart_with_listeners(&story).await;
        let request = MetadataRequest::default();
        let told: MetadataResponse = story.call(2, &metadata::API, 12, &request).await.unwrap();
        let brokers = told.brokers.into_iter().map(|it| (it.node_id, it.host, it.port));
        assert_eq!(brokers.collect::<Vec<_>>(), [outside(1), outside(2)]);

        let request = DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() };
        let told: DescribeClusterResponse =
            story.call(2, &describe_cluster::API, 2, &request).await.unwrap();
        let brokers = told.brokers.into_iter().map(|it| (it.broker_id, it.host, it.port));
        assert_eq!(brokers.collect::<Vec<_>>(), [outside(1), outside(2)]);

        story.create_topic("__consumer_offsets", 1, &[1, 2, 3], &[]).await;
        sim::sleep(seconds(1)).await;
        let request = FindCoordinatorRequest { key: "group".into(), ..Default::default() };
        let told: FindCoordinatorResponse =
            story.call(2, &find_coordinator::API, 3, &request).await.unwrap();
        assert_eq!((told.node_id, told.host, told.port), outside(1));
    });
}

#[test]
fn rule_22_a_former_leader_names_the_new_one_for_the_clients_listener() {
    tell(Setup::DEFAULT, async |story| {
        restart_with_listeners(&story).await;
        let old_epoch = story.partitions("orders")[0].leader_epoch;
        story.elect("orders", 2).await;
        sim::sleep(seconds(1)).await;
        let request = produce_request("orders", &[0], ALL, &record(None, Some("late")));
        let told: ProduceResponse = story.call(1, &produce::API, 11, &request).await.unwrap();
        let partition = &told.responses[0].partition_responses[0];
        assert_eq!(partition.error_code, ErrorCode::NotLeaderOrFollower);
        assert_eq!(partition.current_leader.leader_id, 2);
        assert_eq!(addresses(told.node_endpoints), [outside(2)]);

        let told = fetch_from(&story, 1, "", old_epoch).await;
        assert_eq!(told.responses[0].partitions[0].current_leader.leader_id, 2);
        assert_eq!(addresses(told.node_endpoints), [outside(2)]);
    });
}

#[test]
fn clients_are_not_sent_to_a_broker_that_lacks_their_listener() {
    tell(Setup::DEFAULT, async |story| {
        restart_with_listeners(&story).await;
        for (rack, replica) in [("rack-2", 2), ("rack-3", -1)] {
            let told = fetch_from(&story, 1, rack, -1).await;
            assert_eq!(told.responses[0].partitions[0].preferred_read_replica, replica, "{rack}");
        }
        story.elect("orders", 3).await;
        sim::sleep(seconds(1)).await;
        let request = MetadataRequest { topics: None, ..Default::default() };
        for (version, code) in
            [(5, ErrorCode::LeaderNotAvailable), (6, ErrorCode::ListenerNotFound)]
        {
            let told: MetadataResponse =
                story.call(1, &metadata::API, version, &request).await.unwrap();
            let orders = told.topics.iter().find(|it| it.name.as_deref() == Some("orders"));
            let partition = &orders.unwrap().partitions[0];
            assert_eq!((partition.leader_id, partition.error_code), (-1, code));
            assert_eq!(partition.offline_replicas, [3]);
        }
    });
}
