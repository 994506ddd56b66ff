//! Builds the common requests, most of them for a single topic.
//!
//! A request is valid in every version that identifies topics by name. Fields that are not
//! arguments have the protocol's defaults, and a caller changes them with `..`.

use ringlog_wire::Uuid;
use ringlog_wire::api::alter_replica_log_dirs::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};
use ringlog_wire::api::create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic};
use ringlog_wire::api::create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use ringlog_wire::api::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use ringlog_wire::api::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use ringlog_wire::api::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use ringlog_wire::api::describe_quorum::{DescribeQuorumRequest, PartitionAsked, TopicAsked};
use ringlog_wire::api::fetch::{FetchPartition, FetchRequest, FetchTopic};
use ringlog_wire::api::find_coordinator::FindCoordinatorRequest;
use ringlog_wire::api::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ringlog_wire::api::init_producer_id::InitProducerIdRequest;
use ringlog_wire::api::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use ringlog_wire::api::metadata::{MetadataRequest, MetadataRequestTopic};
use ringlog_wire::api::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ringlog_wire::api::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use ringlog_wire::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ringlog_wire::names::METADATA_TOPIC;

/// Asks for the named topics. With `may_create`, the broker may create those that are missing.
pub fn metadata(names: &[impl AsRef<str>], may_create: bool) -> MetadataRequest {
    let topic = |name: &str| MetadataRequestTopic { topic_id: Uuid::ZERO, name: Some(name.into()) };
    let topics = Some(names.iter().map(AsRef::as_ref).map(topic).collect());
    MetadataRequest { topics, allow_auto_topic_creation: may_create, ..Default::default() }
}

/// Creates a topic with these names and values of settings. A number of -1 is the broker's default.
pub fn create_topic<'a>(
    name: &str,
    num_partitions: i32,
    replication_factor: i16,
    settings: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> CreateTopicsRequest {
    let configs = settings
        .into_iter()
        .map(|(name, value)| CreatableTopicConfig { name: name.into(), value: Some(value.into()) });
    let name = name.into();
    let configs = configs.collect();
    let topic = CreatableTopic {
        name,
        num_partitions,
        replication_factor,
        assignments: Vec::new(),
        configs,
    };
    CreateTopicsRequest { topics: vec![topic], ..Default::default() }
}

/// Adds partitions to a topic, so that it has `count` of them.
pub fn create_partitions(topic: &str, count: i32, timeout_ms: i32) -> CreatePartitionsRequest {
    let topics = vec![CreatePartitionsTopic { name: topic.into(), count, assignments: None }];
    CreatePartitionsRequest { topics, timeout_ms, validate_only: false }
}

/// Deletes the named topics.
pub fn delete_topics(names: &[&str], timeout_ms: i32) -> DeleteTopicsRequest {
    let names = names.iter().map(ToString::to_string);
    let topic = |name| DeleteTopicState { name: Some(name), topic_id: Uuid::ZERO };
    let topics = names.clone().map(topic).collect();
    DeleteTopicsRequest { topics, topic_names: names.collect(), timeout_ms }
}

/// Deletes the records before an offset, for each pair of a partition and an offset.
pub fn delete_records(
    topic: &str,
    before: impl IntoIterator<Item = (i32, i64)>,
    timeout_ms: i32,
) -> DeleteRecordsRequest {
    let partition = |(partition_index, offset)| DeleteRecordsPartition { partition_index, offset };
    let name = topic.into();
    let partitions = before.into_iter().map(partition).collect();
    DeleteRecordsRequest { topics: vec![DeleteRecordsTopic { name, partitions }], timeout_ms }
}

/// Asks a broker to move one of its replicas to its log directory `path`.
pub fn move_replica(topic: &str, index: i32, path: &str) -> AlterReplicaLogDirsRequest {
    let topics = vec![AlterReplicaLogDirTopic { name: topic.into(), partitions: vec![index] }];
    let dirs = vec![AlterReplicaLogDir { path: path.into(), topics }];
    AlterReplicaLogDirsRequest { dirs, ..Default::default() }
}

/// Asks a Ringlog broker to move one of its replicas to another of its shards.
pub fn move_to_shard(topic: &str, index: i32, shard: i32) -> AlterReplicaLogDirsRequest {
    AlterReplicaLogDirsRequest { shard, ..move_replica(topic, index, "") }
}

/// Asks for the settings `keys`, or for all settings, of the named resources.
pub fn describe_configs(
    resource_type: i8,
    names: &[&str],
    keys: Option<&[&str]>,
) -> DescribeConfigsRequest {
    let resources = names.iter().map(|name| DescribeConfigsResource {
        resource_type,
        resource_name: name.to_string(),
        configuration_keys: keys.map(|keys| keys.iter().map(ToString::to_string).collect()),
    });
    DescribeConfigsRequest { resources: resources.collect(), ..Default::default() }
}

/// Changes settings of each named resource. A setting without a value is deleted.
pub fn alter_configs<'a>(
    resource_type: i8,
    names: &[impl AsRef<str>],
    changes: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
) -> IncrementalAlterConfigsRequest {
    // These are Kafka's `AlterConfigOp` codes.
    const SET: i8 = 0;
    const DELETE: i8 = 1;
    let configs = Vec::from_iter(changes.into_iter().map(|(name, value)| AlterableConfig {
        name: name.into(),
        config_operation: if value.is_some() { SET } else { DELETE },
        value: value.map(String::from),
    }));
    let resources = names.iter().map(|name| AlterConfigsResource {
        resource_type,
        resource_name: name.as_ref().into(),
        configs: configs.clone(),
    });
    IncrementalAlterConfigsRequest { resources: resources.collect(), validate_only: false }
}

/// Asks for the state of the controller quorum.
pub fn describe_quorum() -> DescribeQuorumRequest {
    let topic_name = METADATA_TOPIC.into();
    let partitions = vec![PartitionAsked::default()];
    DescribeQuorumRequest { topics: vec![TopicAsked { topic_name, partitions }] }
}

/// Appends a batch, for each pair of a partition and a batch.
pub fn produce(
    topic: &str,
    batches: impl IntoIterator<Item = (i32, Vec<u8>)>,
    acks: i16,
    timeout_ms: i32,
) -> ProduceRequest {
    let data = |(index, batch)| PartitionProduceData { index, records: Some(batch) };
    let name = topic.into();
    let partition_data = batches.into_iter().map(data).collect();
    let topic_data = vec![TopicProduceData { name, partition_data, topic_id: Uuid::ZERO }];
    ProduceRequest { transactional_id: None, acks, timeout_ms, topic_data }
}

/// Reads from each pair of a partition and an offset, without a session and without waiting.
pub fn fetch(
    topic: &str,
    from: impl IntoIterator<Item = (i32, i64)>,
    partition_max_bytes: i32,
) -> FetchRequest {
    let partition = |(partition, fetch_offset)| FetchPartition {
        partition,
        fetch_offset,
        partition_max_bytes,
        ..Default::default()
    };
    let partitions = from.into_iter().map(partition).collect();
    let topics = vec![FetchTopic { topic: topic.into(), partitions, topic_id: Uuid::ZERO }];
    FetchRequest { topics, ..Default::default() }
}

/// Asks as a consumer for the offset of each pair of a partition and a timestamp.
pub fn list_offsets(topic: &str, at: impl IntoIterator<Item = (i32, i64)>) -> ListOffsetsRequest {
    let partition = |(partition_index, timestamp)| ListOffsetsPartition {
        partition_index,
        timestamp,
        ..Default::default()
    };
    let partitions = at.into_iter().map(partition).collect();
    let topics = vec![ListOffsetsTopic { name: topic.into(), partitions }];
    ListOffsetsRequest { replica_id: -1, topics, ..Default::default() }
}

/// Asks for the coordinator of one key.
pub fn find_coordinator(key_type: i8, key: &str) -> FindCoordinatorRequest {
    FindCoordinatorRequest { key: key.into(), key_type, coordinator_keys: vec![key.into()] }
}

/// Asks for the id and the epoch of a producer, which is transactional if it has an `id`.
pub fn init_producer_id(id: Option<&str>, transaction_timeout_ms: i32) -> InitProducerIdRequest {
    let transactional_id = id.map(String::from);
    InitProducerIdRequest { transactional_id, transaction_timeout_ms, ..Default::default() }
}

/// Commits the same offset in each of the partitions, for a group without members.
pub fn offset_commit(
    group: &str,
    topic: &str,
    partitions: impl IntoIterator<Item = i32>,
    committed_offset: i64,
    metadata: &str,
) -> OffsetCommitRequest {
    let partition = |partition_index| OffsetCommitRequestPartition {
        partition_index,
        committed_offset,
        committed_metadata: Some(metadata.into()),
        ..Default::default()
    };
    let name = topic.into();
    let partitions = partitions.into_iter().map(partition).collect();
    let topics = vec![OffsetCommitRequestTopic { name, partitions, topic_id: Uuid::ZERO }];
    OffsetCommitRequest { group_id: group.into(), topics, ..Default::default() }
}

/// Asks for all offsets of a group.
pub fn offset_fetch(group: &str) -> OffsetFetchRequest {
    let groups = vec![OffsetFetchRequestGroup {
        group_id: group.into(),
        topics: None,
        ..Default::default()
    }];
    OffsetFetchRequest { group_id: group.into(), topics: None, groups, require_stable: false }
}

/// Like [`offset_fetch`], for one partition. It names the topic, and does not give its id.
pub fn offset_fetch_of(group: &str, topic: &str, index: i32) -> OffsetFetchRequest {
    let mut request = offset_fetch(group);
    request.topics =
        Some(vec![OffsetFetchRequestTopic { name: topic.into(), partition_indexes: vec![index] }]);
    request.groups[0].topics = Some(vec![OffsetFetchRequestTopics {
        name: topic.into(),
        partition_indexes: vec![index],
        topic_id: Uuid::ZERO,
    }]);
    request
}
