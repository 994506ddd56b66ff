//! The state of a cluster in the protocol's own terms, for the commands that move partitions.

use ringlog_wire::api::describe_cluster::{
    self, DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse,
};
use ringlog_wire::api::describe_quorum::{self, DescribeQuorumResponse, PartitionData};
use ringlog_wire::api::list_partition_reassignments::{
    self, ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, PlanStatus,
};
use ringlog_wire::api::metadata::{self, MetadataRequest, MetadataResponse};

use crate::client::{BrokerClient, address};
use crate::error::{Result, check, only};
use crate::requests;

/// A partition and its replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionInfo {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub index: i32,
    /// The leader's node id, or -1.
    pub leader: i32,
    /// The leader epoch, which rises with each election.
    pub leader_epoch: i32,
    /// The brokers that hold the partition. The first is the preferred leader.
    pub replicas: Vec<i32>,
    /// The replicas that are in sync.
    pub isr: Vec<i32>,
}

impl PartitionInfo {
    /// The name as `TOPIC-INDEX`.
    pub fn name(&self) -> String {
        format!("{}-{}", self.topic, self.index)
    }
}

/// The brokers and the partitions of a cluster.
pub struct ClusterView {
    /// All registered brokers, including the fenced ones, by ascending id.
    pub brokers: Vec<DescribeClusterBroker>,
    /// The partitions that the user may describe, sorted by topic and index.
    pub partitions: Vec<PartitionInfo>,
}

/// A broker's `HOST:PORT`.
pub fn address_of(broker: &DescribeClusterBroker) -> String {
    address(&broker.host, broker.port)
}

/// All registered brokers, including the fenced ones, by ascending id.
///
/// # Errors
/// The request fails, or the response has an error code.
pub fn describe_brokers(client: &mut BrokerClient) -> Result<DescribeClusterResponse> {
    let request = DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() };
    let mut cluster: DescribeClusterResponse = client.call(&describe_cluster::API, &request)?;
    check(cluster.error_code, &cluster.error_message)?;
    cluster.brokers.sort_by_key(|broker| broker.broker_id);
    Ok(cluster)
}

impl ClusterView {
    /// Asks one broker for its view of the cluster.
    pub fn read(client: &mut BrokerClient) -> Result<ClusterView> {
        let cluster = describe_brokers(client)?;
        let request = MetadataRequest { topics: None, ..Default::default() };
        let metadata: MetadataResponse = client.call(&metadata::API, &request)?;
        let mut partitions = Vec::new();
        for topic in metadata.topics {
            partitions.extend(topic.partitions.into_iter().map(|it| PartitionInfo {
                topic: topic.name.clone().unwrap_or_default(),
                index: it.partition_index,
                leader: it.leader_id,
                leader_epoch: it.leader_epoch,
                replicas: it.replica_nodes,
                isr: it.isr_nodes,
            }));
        }
        partitions.sort_by(|one, other| (&one.topic, one.index).cmp(&(&other.topic, other.index)));
        Ok(ClusterView { brokers: cluster.brokers, partitions })
    }

    /// The brokers that are not fenced.
    pub fn running(&self) -> impl Iterator<Item = &DescribeClusterBroker> {
        self.brokers.iter().filter(|broker| !broker.is_fenced)
    }
}

/// Asks the active controller about its plan. An Apache controller has none, and takes none.
///
/// # Errors
/// The request fails, or the response has an error code.
pub fn read_plan(client: &mut BrokerClient) -> Result<PlanStatus> {
    let request = ListPartitionReassignmentsRequest {
        topics: Some(Vec::new()),
        include_plan: true,
        ..Default::default()
    };
    let response: ListPartitionReassignmentsResponse =
        client.call(&list_partition_reassignments::API, &request)?;
    check(response.error_code, &response.error_message).map(|()| response.plan)
}

/// The state of the controller quorum.
pub struct QuorumInfo {
    /// The leader, the voters and the observers of the metadata log.
    pub state: PartitionData,
    /// The listeners of the voters.
    pub nodes: Vec<describe_quorum::Node>,
}

impl QuorumInfo {
    /// Asks the active controller, through the broker of `client`.
    ///
    /// # Errors
    /// The request fails, or the response has an error code.
    pub fn read(client: &mut BrokerClient) -> Result<QuorumInfo> {
        let DescribeQuorumResponse { error_code, error_message, topics, nodes } =
            client.call(&describe_quorum::API, &requests::describe_quorum())?;
        check(error_code, &error_message)?;
        let state = only(only(topics)?.partitions)?;
        check(state.error_code, &state.error_message)?;
        Ok(QuorumInfo { state, nodes })
    }

    /// The address of a voter's controller listener.
    pub fn address(&self, id: i32) -> Option<String> {
        let listener = self.nodes.iter().find(|node| node.node_id == id)?.listeners.first()?;
        Some(address(&listener.host, listener.port.into()))
    }
}
