//! The state of a cluster, as one of its brokers describes it.

use std::io::Write;

use ringlog_machines::metadata::names::METADATA_TOPIC;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::describe_cluster::{
    self, DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse,
};
use ringlog_wire::api::describe_quorum::{
    self, DescribeQuorumRequest, DescribeQuorumResponse, PartitionAsked, PartitionData, TopicAsked,
};
use ringlog_wire::api::metadata::{self, MetadataRequest, MetadataResponse};

use crate::config::cluster::Address;
use crate::tool::client::{Client, refusal};

/// A partition and its replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Partition {
    pub topic: String,
    pub index: i32,
    pub is_internal: bool,
    /// The leader's node id, or -1.
    pub leader: i32,
    pub leader_epoch: i32,
    pub replicas: Vec<i32>,
    pub isr: Vec<i32>,
}

impl Partition {
    pub fn name(&self) -> String {
        format!("{}-{}", self.topic, self.index)
    }
}

pub struct View {
    pub cluster_id: String,
    /// All registered brokers, including the fenced ones, by ascending id.
    pub brokers: Vec<DescribeClusterBroker>,
    pub partitions: Vec<Partition>,
}

/// Fails with the broker's explanation unless `code` is NONE.
pub fn check(code: ErrorCode, message: &Option<String>) -> Result<(), String> {
    if code.is_none() { Ok(()) } else { Err(refusal(code, message.as_deref())) }
}

/// Prints a part of a command's result. A reader that has gone away must not end a move halfway.
pub fn say(text: &str) {
    let _ = writeln!(std::io::stdout(), "{text}");
}

pub fn address_of(broker: &DescribeClusterBroker) -> String {
    Address { host: broker.host.clone(), port: broker.port as u16 }.to_string()
}

impl View {
    pub fn read(client: &mut Client) -> Result<View, String> {
        let request = DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() };
        let mut cluster: DescribeClusterResponse = client.call(&describe_cluster::API, &request)?;
        check(cluster.error_code, &cluster.error_message)?;
        cluster.brokers.sort_by_key(|broker| broker.broker_id);
        let request = MetadataRequest { topics: None, ..Default::default() };
        let metadata: MetadataResponse = client.call(&metadata::API, &request)?;
        let mut partitions = Vec::new();
        for topic in metadata.topics {
            partitions.extend(topic.partitions.into_iter().map(|it| Partition {
                topic: topic.name.clone().unwrap_or_default(),
                index: it.partition_index,
                is_internal: topic.is_internal,
                leader: it.leader_id,
                leader_epoch: it.leader_epoch,
                replicas: it.replica_nodes,
                isr: it.isr_nodes,
            }));
        }
        partitions.sort_by(|one, other| (&one.topic, one.index).cmp(&(&other.topic, other.index)));
        Ok(View { cluster_id: cluster.cluster_id, brokers: cluster.brokers, partitions })
    }

    /// The brokers that are not fenced.
    pub fn running(&self) -> impl Iterator<Item = &DescribeClusterBroker> {
        self.brokers.iter().filter(|broker| !broker.is_fenced)
    }
}

/// The state of the controller quorum.
pub struct Quorum {
    pub state: PartitionData,
    pub nodes: Vec<describe_quorum::Node>,
}

impl Quorum {
    pub fn read(client: &mut Client) -> Result<Quorum, String> {
        let partitions = vec![PartitionAsked { partition_index: 0 }];
        let topics = vec![TopicAsked { topic_name: METADATA_TOPIC.into(), partitions }];
        let DescribeQuorumResponse { error_code, error_message, mut topics, nodes } =
            client.call(&describe_quorum::API, &DescribeQuorumRequest { topics })?;
        check(error_code, &error_message)?;
        let state =
            topics.pop().and_then(|mut it| it.partitions.pop()).ok_or("the response is empty")?;
        check(state.error_code, &state.error_message)?;
        Ok(Quorum { state, nodes })
    }

    /// The address of a voter's controller listener.
    pub fn address(&self, id: i32) -> Option<String> {
        let listener = self.nodes.iter().find(|node| node.node_id == id)?.listeners.first()?;
        Some(Address { host: listener.host.clone(), port: listener.port }.to_string())
    }
}
