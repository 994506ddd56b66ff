//! DescribeQuorum. As in Kafka, a request must name the metadata partition and
//! nothing else.

use ringlog_metadata::image::Voter;
use ringlog_metadata::names::METADATA_TOPIC;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::describe_quorum::{
    DescribeQuorumRequest, DescribeQuorumResponse, Listener, Node, PartitionData, TopicData,
};

/// The response that describes the quorum as `partition`, with the addresses of its `voters`.
pub(super) fn response(
    request: &DescribeQuorumRequest,
    partition: PartitionData,
    voters: &[Voter],
) -> DescribeQuorumResponse {
    if !asks_for_the_quorum(request) {
        return unknown(request);
    }
    let listener = |(name, host, port): &(String, String, u16)| Listener {
        name: name.clone(),
        host: host.clone(),
        port: *port,
    };
    let nodes = voters.iter().map(|voter| Node {
        node_id: voter.id,
        listeners: voter.endpoints.iter().map(listener).collect(),
    });
    let topic = TopicData { topic_name: METADATA_TOPIC.into(), partitions: vec![partition] };
    DescribeQuorumResponse { topics: vec![topic], nodes: nodes.collect(), ..Default::default() }
}

fn asks_for_the_quorum(request: &DescribeQuorumRequest) -> bool {
    let [topic] = request.topics.as_slice() else { return false };
    let [partition] = topic.partitions.as_slice() else { return false };
    topic.topic_name == METADATA_TOPIC && partition.partition_index == 0
}

fn unknown(request: &DescribeQuorumRequest) -> DescribeQuorumResponse {
    let text = "This server does not host this topic-partition.";
    let partition = |partition_index| PartitionData {
        partition_index,
        error_code: ErrorCode::UnknownTopicOrPartition,
        error_message: Some(text.into()),
        ..PartitionData::default()
    };
    let topics = request.topics.iter().map(|topic| TopicData {
        topic_name: topic.topic_name.clone(),
        partitions: topic.partitions.iter().map(|asked| partition(asked.partition_index)).collect(),
    });
    DescribeQuorumResponse { topics: topics.collect(), ..DescribeQuorumResponse::default() }
}
