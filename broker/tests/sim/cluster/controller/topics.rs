//! Creating, growing and deleting topics. Partitions created by a request get 3 replicas.

use ringlog_shard::sim;
use ringlog_wire::api::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopicResult,
};
use ringlog_wire::api::create_topics::{
    CreatableTopic, CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse,
};
use ringlog_wire::api::delete_topics::{
    DeletableTopicResult, DeleteTopicsRequest, DeleteTopicsResponse,
};
use ringlog_wire::records::{ConfigRecord, PartitionRecord, RemoveTopicRecord, TopicRecord};
use ringlog_wire::{ErrorCode, Uuid};

use super::partitions::first_directory;
use super::{Controller, MIN_ISR, REPLICAS, Topic};

impl Controller {
    /// Whether enough brokers are available for a new partition. Unlike Kafka, the model never
    /// creates a partition whose only in-sync replica could be the broker that lost data.
    fn can_place(&self) -> bool {
        self.brokers.len() >= REPLICAS
            && self.brokers.values().filter(|it| it.is_active()).count() >= MIN_ISR
    }

    fn grow(&mut self, topic_id: Uuid, count: i32) {
        for _ in self.topics[&topic_id].partitions.len() as i32..count {
            let mut replicas = sim::shuffled(self.brokers.keys().copied().collect::<Vec<_>>());
            replicas.sort_by_key(|id| !self.brokers[id].is_active());
            replicas.truncate(REPLICAS);
            self.add_partition(topic_id, replicas);
        }
    }

    /// Adds a partition to a topic, with the first of `replicas` as its leader.
    pub fn add_partition(&mut self, topic_id: Uuid, replicas: Vec<i32>) {
        let directory = |id| first_directory(&self.brokers[id].record.log_dirs);
        let partition = PartitionRecord {
            partition_id: self.topics[&topic_id].partitions.len() as i32,
            topic_id,
            isr: replicas.iter().copied().filter(|id| self.brokers[id].is_active()).collect(),
            directories: replicas.iter().filter_map(directory).collect(),
            leader: replicas[0],
            leader_epoch: 0,
            partition_epoch: 0,
            replicas,
            ..Default::default()
        };
        tracing::info!(%topic_id, "created {}", self.describe(&partition));
        self.write(partition.clone());
        self.topics.get_mut(&topic_id).expect("it exists").partitions.push(partition);
    }

    /// Adds a topic without partitions or settings.
    pub fn add_topic(&mut self, name: &str) -> Uuid {
        let topic_id = Uuid(std::array::from_fn(|_| self.random.bits() as u8));
        self.write(TopicRecord { name: name.into(), topic_id });
        let topic = Topic { name: name.into(), configs: Vec::new(), partitions: Vec::new() };
        self.topics.insert(topic_id, topic);
        topic_id
    }

    /// Changes a setting of a topic, or removes it if `value` is `None`.
    fn set_topic_config(&mut self, topic_id: Uuid, name: &str, value: Option<&str>) {
        let topic = self.topics.get_mut(&topic_id).expect("it exists");
        let record = ConfigRecord {
            resource_type: 2,
            resource_name: topic.name.clone(),
            name: name.into(),
            value: value.map(String::from),
        };
        topic.configs.retain(|it| it.name != name);
        topic.configs.extend(value.map(|_| record.clone()));
        self.write(record);
    }

    /// Gives the topic with this name, if there is one, those of the settings that it lacks.
    pub fn configure(&mut self, topic: &str, settings: &[(&str, impl AsRef<str>)]) {
        let Some((&id, _)) = self.topics.iter().find(|(_, it)| it.name == topic) else { return };
        for (name, value) in settings {
            let value = Some(value.as_ref());
            let is_set = |it: &ConfigRecord| it.name == *name && it.value.as_deref() == value;
            if !self.topics[&id].configs.iter().any(is_set) {
                self.set_topic_config(id, name, value);
            }
        }
    }

    fn create(&mut self, topic: &CreatableTopic) -> Result<Uuid, ErrorCode> {
        if self.topics.values().any(|it| it.name == topic.name) {
            return Err(ErrorCode::TopicAlreadyExists);
        }
        if !self.can_place() || ![-1, REPLICAS as i16].contains(&topic.replication_factor) {
            return Err(ErrorCode::InvalidReplicationFactor);
        }
        let topic_id = self.add_topic(&topic.name);
        for config in &topic.configs {
            self.set_topic_config(topic_id, &config.name, config.value.as_deref());
        }
        self.grow(topic_id, topic.num_partitions.max(1));
        Ok(topic_id)
    }

    /// `is_active` is false on a controller that does not lead.
    pub(super) fn create_topics(
        &mut self,
        request: CreateTopicsRequest,
        is_active: bool,
    ) -> CreateTopicsResponse {
        let topics = request.topics.into_iter().map(|topic| {
            let created =
                if is_active { self.create(&topic) } else { Err(ErrorCode::NotController) };
            CreatableTopicResult {
                name: topic.name,
                topic_id: created.unwrap_or_default(),
                error_code: created.err().unwrap_or(ErrorCode::None),
                num_partitions: topic.num_partitions.max(1),
                ..Default::default()
            }
        });
        CreateTopicsResponse { topics: topics.collect(), ..Default::default() }
    }

    pub(super) fn create_partitions(
        &mut self,
        request: CreatePartitionsRequest,
    ) -> CreatePartitionsResponse {
        let results = request.topics.into_iter().map(|asked| {
            let error_code = match self.topics.iter().find(|(_, it)| it.name == asked.name) {
                None => ErrorCode::UnknownTopicOrPartition,
                Some((_, it)) if it.partitions.len() as i32 >= asked.count => {
                    ErrorCode::InvalidPartitions
                }
                Some(_) if !self.can_place() => ErrorCode::InvalidReplicationFactor,
                Some((&id, _)) => {
                    self.grow(id, asked.count);
                    ErrorCode::None
                }
            };
            CreatePartitionsTopicResult { name: asked.name, error_code, error_message: None }
        });
        CreatePartitionsResponse { results: results.collect(), ..Default::default() }
    }

    pub(super) fn delete_topics(&mut self, request: DeleteTopicsRequest) -> DeleteTopicsResponse {
        let responses = request.topics.iter().map(|it| it.topic_id).map(|topic_id| {
            let name = self.topics.remove(&topic_id).map(|topic| topic.name);
            let error_code = if name.is_some() {
                self.write(RemoveTopicRecord { topic_id });
                ErrorCode::None
            } else {
                ErrorCode::UnknownTopicId
            };
            DeletableTopicResult { name, topic_id, error_code, error_message: None }
        });
        DeleteTopicsResponse { responses: responses.collect(), ..Default::default() }
    }
}
