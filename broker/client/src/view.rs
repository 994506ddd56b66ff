//! The state of a cluster in the protocol's own terms, for the commands that move partitions.

use ringlog_metadata::names::METADATA_TOPIC;
use ringlog_wire::api::describe_cluster::{
    self, DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse,
};
use ringlog_wire::api::describe_quorum::{
    self, DescribeQuorumRequest, DescribeQuorumResponse, PartitionAsked, PartitionData, TopicAsked,
};
use ringlog_wire::api::metadata::{self, MetadataRequest, MetadataResponse};

use crate::client::{Client, address};
use crate::error::{Result, check, only};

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
    /// All registered brokers, including the fenced ones, by ascending id.
    pub brokers: Vec<DescribeClusterBroker>,
    pub partitions: Vec<Partition>,
}

/// A broker's `HOST:PORT`.
pub fn address_of(broker: &DescribeClusterBroker) -> String {
    address(&broker.host, broker.port)
}

/// All registered brokers, including the fenced ones, by ascending id.
pub(crate) fn describe_brokers(client: &mut Client) -> Result<DescribeClusterResponse> {
    let request = DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() };
    let mut cluster: DescribeClusterResponse = client.call(&describe_cluster::API, &request)?;
    check(cluster.error_code, &cluster.error_message)?;
    cluster.brokers.sort_by_key(|broker| broker.broker_id);
    Ok(cluster)
}

impl View {
    pub fn read(client: &mut Client) -> Result<View> {
        let cluster = describe_brokers(client)?;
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
        Ok(View { brokers: cluster.brokers, partitions })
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
    pub fn read(client: &mut Client) -> Result<Quorum> {
        let partitions = vec![PartitionAsked { partition_index: 0 }];
        let topics = vec![TopicAsked { topic_name: METADATA_TOPIC.into(), partitions }];
        let DescribeQuorumResponse { error_code, error_message, topics, nodes } =
            client.call(&describe_quorum::API, &DescribeQuorumRequest { topics })?;
        check(error_code, &error_message)?;
        let state = only(only(topics)?.partitions)?;
        check(state.error_code, &state.error_message)?;
        Ok(Quorum { state, nodes })
    }

    /// The address of a voter's controller listener.
    pub fn address(&self, id: i32) -> Option<String> {
        let listener = self.nodes.iter().find(|node| node.node_id == id)?.listeners.first()?;
        Some(address(&listener.host, listener.port.into()))
    }
}
