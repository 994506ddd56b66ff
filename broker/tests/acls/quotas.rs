//! Only a client with ClusterAction is exempt from quotas when it claims to be a broker.

use ringlog_metadata::access::{AclOperation, Resource};
use ringlog_wire::api::alter_client_quotas::{
    self, AlterClientQuotasRequest, AlterClientQuotasResponse, EntityData, EntryData, OpData,
};
use ringlog_wire::api::create_topics::{
    self, CreatableTopic, CreateTopicsRequest, CreateTopicsResponse,
};
use ringlog_wire::api::describe_cluster::{self, DescribeClusterRequest, DescribeClusterResponse};
use ringlog_wire::api::fetch::{self, FetchRequest, FetchResponse};
use ringlog_wire::message::Message;

use super::{grant, guest, start, with};
use crate::common::client::fetch_request;
use crate::common::process::Launch;
use crate::common::records::batch_of_size;
use crate::common::{Client, eventually, free_ports};

fn limit_every_user(mut admin: Client, key: &str, value: f64) {
    let entity = vec![EntityData { entity_type: "user".into(), entity_name: None }];
    let ops = vec![OpData { key: key.into(), value, remove: false }];
    let request = with!(AlterClientQuotasRequest { entries: vec![EntryData { entity, ops }] });
    let response: AlterClientQuotasResponse = admin.call(&alter_client_quotas::API, 1, &request);
    assert_eq!(response.errors(), []);
}

#[test]
fn a_replica_id_avoids_a_quota_only_with_cluster_action() {
    let broker = start();
    let topic = broker.client().create("t", 1);
    broker.client().append(&topic, 0, batch_of_size(10_000));
    grant(&broker, &[(AclOperation::Read, Resource::topic("t"))]);
    limit_every_user(broker.client(), "consumer_byte_rate", 1.0);
    let is_throttled = |replica_id| {
        let request = FetchRequest { replica_id, ..fetch_request(&topic, &[(0, 0)]) };
        let response: FetchResponse = guest(&broker).call(&fetch::API, 12, &request);
        response.throttle_time_ms > 0
    };
    assert_eq!([-1, -1, -2, 2].map(is_throttled), [false, true, true, true]);
    grant(&broker, &[(AclOperation::ClusterAction, Resource::CLUSTER)]);
    assert_eq!([-1, 2].map(is_throttled), [true, false]);
}

#[test]
fn the_client_id_of_another_broker_avoids_no_quota() {
    let controller = free_ports(1);
    let launch = |flags: String| {
        let flags = format!("--shards 1 --memory 64M {flags}").leak();
        Launch { flags, ..Launch::default() }.start()
    };
    let first = launch(format!("--node-id 1 --voters 1@{controller}"));
    let topic = first.client().create("t", 1);
    first.client().append(&topic, 0, batch_of_size(10_000));
    let _second = launch(format!("--node-id 2 --join {controller}"));
    let cluster = eventually("the second broker", || {
        let request = DescribeClusterRequest::default();
        let told: DescribeClusterResponse =
            first.client().call(&describe_cluster::API, 1, &request);
        Some(told).filter(|it| it.brokers.len() == 2)
    });
    limit_every_user(first.client(), "consumer_byte_rate", 1.0);
    let is_throttled = |client_id, cluster_id| {
        let request = FetchRequest { cluster_id, ..fetch_request(&topic, &[(0, 0)]) };
        let mut client = first.client();
        let id = client.send_as(client_id, &fetch::API, 12, &request);
        client.receive::<FetchResponse>(&fetch::API, 12, id).throttle_time_ms > 0
    };
    assert!(!is_throttled("test", None), "the first fetch uses the quota up");
    assert!(is_throttled("ringlog-2-repair", None) && is_throttled("broker-2-fetcher-0", None));
    assert!(!is_throttled("ringlog-2-repair", Some(cluster.cluster_id)), "this is a repair");
}

#[test]
fn a_partly_refused_request_keeps_the_controllers_throttle_time() {
    let broker = start();
    grant(&broker, &[(AclOperation::Create, Resource::topic("allowed"))]);
    limit_every_user(broker.client(), "controller_mutation_rate", 0.001);
    let topic = |name: &str| {
        with!(CreatableTopic { name: name.into(), num_partitions: 1, replication_factor: 1 })
    };
    let request = with!(CreateTopicsRequest { topics: vec![topic("allowed"), topic("other")] });
    let response: CreateTopicsResponse = guest(&broker).call(&create_topics::API, 5, &request);
    let refused = response.topics.iter().filter(|topic| !topic.error_code.is_none());
    assert_eq!((refused.count(), response.throttle_time_ms), (1, 989_000));
}
