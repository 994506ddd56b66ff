//! What each record does to an image: the table of `broker/KRAFT.md` B4, one function a record.
//!
//! Invariant: a record is checked whole before it changes anything.

use std::sync::Arc;

use ringlog_wire::Uuid;
use ringlog_wire::records::{
    BrokerRegistrationChangeRecord, FeatureLevelRecord, MetadataRecord, PartitionChangeRecord,
    PartitionRecord, ProducerIdsRecord, RegisterBrokerRecord, RegisterControllerRecord,
    TopicRecord,
};

use crate::access::acls::Acl;
use crate::config_value::trim;
use crate::delta::ChangedKeys;
use crate::fold::FoldError;
use crate::image::{
    BrokerImage, ControllerImage, DIRECTORY_MIGRATING, Endpoint, FeatureRange, MetadataImage,
    PartitionImage, RESOURCE_GROUP, RESOURCE_TOPIC, TopicImage,
};
use crate::mirror;
use crate::{features, names};

/// The leader id in a PartitionChange record that leaves the leader and its epoch unchanged.
const LEADER_UNCHANGED: i32 = -2;

impl MetadataImage {
    /// Applies one record other than a transaction marker, and adds what it wrote to `changed`.
    pub(crate) fn apply(
        &mut self,
        record: &MetadataRecord,
        offset: i64,
        changed: &mut ChangedKeys,
    ) -> Result<(), FoldError> {
        match record {
            MetadataRecord::RegisterBroker(record) => self.register_broker(record),
            MetadataRecord::UnregisterBroker(record) => {
                self.broker_at(record.broker_id, record.broker_epoch, offset)?;
                self.brokers.remove(&record.broker_id);
            }
            MetadataRecord::FenceBroker(record) => {
                self.broker_at(record.id, record.epoch, offset)?.fenced = true;
            }
            MetadataRecord::UnfenceBroker(record) => {
                self.broker_at(record.id, record.epoch, offset)?.fenced = false;
            }
            MetadataRecord::BrokerRegistrationChange(record) => {
                self.change_broker(record, offset)?
            }
            MetadataRecord::RegisterController(record) => self.register_controller(record),
            MetadataRecord::UnregisterController(record) => {
                self.controllers.remove(&record.controller_id);
            }
            MetadataRecord::Topic(record) => {
                self.add_topic(record, offset)?;
                changed.topics.insert(record.topic_id, Default::default());
            }
            MetadataRecord::Partition(record) => {
                self.put_partition(record, offset)?;
                changed.topics.entry(record.topic_id).or_default().insert(record.partition_id);
            }
            MetadataRecord::PartitionChange(record) => {
                self.change_partition(record, offset)?;
                changed.topics.entry(record.topic_id).or_default().insert(record.partition_id);
            }
            MetadataRecord::RemoveTopic(record) => {
                let missing = FoldError::NoTopic { offset, topic: record.topic_id };
                let topic = self.topic(record.topic_id).cloned().ok_or(missing)?;
                self.remove_topic(&topic, changed);
            }
            MetadataRecord::ClearElr(it) => self.clear_elr(&it.topic_name, offset, changed)?,
            MetadataRecord::Config(record) => {
                let kind = record.resource_type;
                let resource = &record.resource_name;
                self.set_config(kind, resource, &record.name, record.value.as_deref());
                changed.configs.insert((kind, resource.clone()));
            }
            MetadataRecord::ClientQuota(record) => Arc::make_mut(&mut self.quotas).apply(record),
            MetadataRecord::FeatureLevel(record) => self.set_feature(record, offset)?,
            MetadataRecord::ProducerIds(record) => self.set_producer_ids(record, offset)?,
            MetadataRecord::BeginTransaction(_)
            | MetadataRecord::EndTransaction(_)
            | MetadataRecord::AbortTransaction(_) => unreachable!("the fold frames transactions"),
            MetadataRecord::NoOp(_) | MetadataRecord::ZkMigrationState(_) => {}
            MetadataRecord::AccessControlEntry(acl) => self.add_acl(acl),
            MetadataRecord::RemoveAccessControlEntry(acl) => {
                Arc::make_mut(&mut self.acls).remove(&acl.id);
            }
            MetadataRecord::UserScramCredential(record) => self.security.set_credential(record),
            MetadataRecord::RemoveUserScramCredential(record) => {
                self.security.remove_credential(&record.name, record.mechanism);
            }
            MetadataRecord::DelegationToken(record) => self.security.set_token(record),
            MetadataRecord::RemoveDelegationToken(record) => {
                self.security.remove_token(&record.token_id);
            }
        }
        Ok(())
    }

    fn add_acl(&mut self, acl: &Acl) {
        let has_ranges = self.written_version() >= super::features::ACL_RANGES_FROM;
        Arc::make_mut(&mut self.acls).add(acl.clone(), has_ranges);
    }

    fn register_broker(&mut self, record: &RegisterBrokerRecord) {
        let endpoints = record.end_points.iter().map(|endpoint| Endpoint {
            name: endpoint.name.clone(),
            host: endpoint.host.clone(),
            port: endpoint.port,
            security_protocol: endpoint.security_protocol,
        });
        let features = record.features.iter().map(|feature| FeatureRange {
            name: feature.name.clone(),
            min: feature.min_supported_version,
            max: feature.max_supported_version,
        });
        let broker = BrokerImage {
            id: record.broker_id,
            epoch: record.broker_epoch,
            incarnation: record.incarnation_id,
            endpoints: endpoints.collect(),
            features: features.collect(),
            rack: record.rack.clone(),
            fenced: record.fenced,
            in_controlled_shutdown: record.in_controlled_shutdown,
            directories: record.log_dirs.clone(),
            cordoned_directories: record.cordoned_log_dirs.clone(),
            is_migrating_zk_broker: record.is_migrating_zk_broker,
        };
        self.brokers.insert(broker.id, broker);
    }

    fn register_controller(&mut self, record: &RegisterControllerRecord) {
        let endpoints = record.end_points.iter().map(|endpoint| Endpoint {
            name: endpoint.name.clone(),
            host: endpoint.host.clone(),
            port: endpoint.port,
            security_protocol: endpoint.security_protocol,
        });
        let features = record.features.iter().map(|feature| FeatureRange {
            name: feature.name.clone(),
            min: feature.min_supported_version,
            max: feature.max_supported_version,
        });
        let controller = ControllerImage {
            id: record.controller_id,
            incarnation: record.incarnation_id,
            endpoints: endpoints.collect(),
            features: features.collect(),
            zk_migration_ready: record.zk_migration_ready,
        };
        self.controllers.insert(controller.id, controller);
    }

    fn broker_at(
        &mut self,
        broker: i32,
        epoch: i64,
        offset: i64,
    ) -> Result<&mut BrokerImage, FoldError> {
        let registered = self.brokers.get_mut(&broker).filter(|image| image.epoch == epoch);
        registered.ok_or(FoldError::NoBroker { offset, broker, epoch })
    }

    fn change_broker(
        &mut self,
        record: &BrokerRegistrationChangeRecord,
        offset: i64,
    ) -> Result<(), FoldError> {
        let broker = self.broker_at(record.broker_id, record.broker_epoch, offset)?;
        match record.fenced {
            1 => broker.fenced = true,
            -1 => broker.fenced = false,
            _ => {}
        }
        if record.in_controlled_shutdown == 1 {
            broker.in_controlled_shutdown = true;
        }
        if !record.log_dirs.is_empty() {
            broker.directories.clone_from(&record.log_dirs);
        }
        if let Some(cordoned) = &record.cordoned_log_dirs {
            broker.cordoned_directories = Some(cordoned.clone());
        }
        Ok(())
    }

    fn add_topic(&mut self, record: &TopicRecord, offset: i64) -> Result<(), FoldError> {
        let taken = |id: &Uuid| *id != record.topic_id;
        if self.topic_ids.get(record.name.as_str()).is_some_and(taken)
            || self.topics.get(&record.topic_id).is_some_and(|topic| *topic.name != record.name)
        {
            return Err(FoldError::TopicTwice { offset, topic: record.name.clone() });
        }
        let name: Arc<str> = record.name.as_str().into();
        let topic =
            TopicImage { name: name.clone(), id: record.topic_id, partitions: Default::default() };
        // A repeated record replaces the topic, and with it its partitions.
        if let Some(old) = self.topic(topic.id).cloned() {
            self.unindex_partitions(&old);
        }
        if let Some(key) = names::collision_key(&name) {
            self.indexes.collision_keys.insert((key, name.clone()), ());
        }
        self.topic_ids.insert(name, record.topic_id);
        self.topics.insert(record.topic_id, Arc::new(topic));
        Ok(())
    }

    fn topic_mut(&mut self, topic: Uuid, offset: i64) -> Result<&mut TopicImage, FoldError> {
        let found = self.topics.get_mut(&topic).ok_or(FoldError::NoTopic { offset, topic })?;
        Ok(Arc::make_mut(found))
    }

    fn put_partition(&mut self, record: &PartitionRecord, offset: i64) -> Result<(), FoldError> {
        let replicas = record.replicas.len();
        let directories = if record.directories.is_empty() {
            vec![DIRECTORY_MIGRATING; replicas]
        } else {
            record.directories.clone()
        };
        if directories.len() != replicas {
            return Err(FoldError::Directories {
                offset,
                replicas,
                directories: directories.len(),
            });
        }
        let partition = PartitionImage {
            replicas: record.replicas.clone(),
            directories,
            isr: record.isr.clone(),
            removing: record.removing_replicas.clone(),
            adding: record.adding_replicas.clone(),
            leader: record.leader,
            leader_epoch: record.leader_epoch,
            partition_epoch: record.partition_epoch,
            leader_recovery_state: record.leader_recovery_state,
            elr: record.eligible_leader_replicas.clone().unwrap_or_default(),
            last_known_elr: record.last_known_elr.clone().unwrap_or_default(),
        };
        let topic = self.topic_mut(record.topic_id, offset)?;
        let is_new = !topic.partitions.contains_key(&record.partition_id);
        let is_moving = partition.is_moving();
        topic.partitions.insert(record.partition_id, partition);
        if is_new {
            let name = Arc::clone(&topic.name);
            self.indexes.partition_count += 1;
            self.count_mirror_partitions(&name, 1);
        }
        self.note_move(record.topic_id, record.partition_id, is_moving);
        Ok(())
    }

    fn change_partition(
        &mut self,
        record: &PartitionChangeRecord,
        offset: i64,
    ) -> Result<(), FoldError> {
        let topic = self.topic_mut(record.topic_id, offset)?;
        let partition =
            topic.partitions.get_mut(&record.partition_id).ok_or(FoldError::NoPartition {
                offset,
                topic: record.topic_id,
                partition: record.partition_id,
            })?;
        let changed = partition.changed_by(record);
        let replicas = changed.replicas.len();
        let directories = changed.directories.len();
        if replicas != directories {
            return Err(FoldError::Directories { offset, replicas, directories });
        }
        let is_moving = changed.is_moving();
        *partition = changed;
        self.note_move(record.topic_id, record.partition_id, is_moving);
        Ok(())
    }

    fn note_move(&mut self, topic: Uuid, index: i32, is_moving: bool) {
        if is_moving {
            self.indexes.moving.insert((topic, index), ());
        } else {
            self.indexes.moving.remove(&(topic, index));
        }
    }

    fn unindex_partitions(&mut self, topic: &TopicImage) {
        self.indexes.partition_count -= topic.partitions.len();
        self.count_mirror_partitions(&topic.name, -topic.partitions.len().cast_signed());
        for index in topic.partitions.keys() {
            self.note_move(topic.id, *index, false);
        }
    }

    /// Removes a topic of this image, with its configs.
    pub(crate) fn remove_topic(&mut self, topic: &TopicImage, changed: &mut ChangedKeys) {
        self.topics.remove(&topic.id);
        self.topic_ids.remove(&topic.name);
        self.unindex_partitions(topic);
        if let Some(key) = names::collision_key(&topic.name) {
            self.indexes.collision_keys.remove(&(key, topic.name.clone()));
        }
        changed.topics.entry(topic.id).or_default();
        let key = (RESOURCE_TOPIC, topic.name.to_string());
        if let Some(configs) = self.configs.get(&key).cloned() {
            for (name, value) in configs.iter() {
                self.index_topic_config(&topic.name, name, Some(value), None);
            }
            self.configs.remove(&key);
            changed.configs.insert(key);
        }
    }

    /// Clears the eligible leader replicas of a topic, or of every topic if `name` is `""`.
    fn clear_elr(
        &mut self,
        name: &str,
        offset: i64,
        changed: &mut ChangedKeys,
    ) -> Result<(), FoldError> {
        let ids: Vec<Uuid> = match self.topic_ids.get(name) {
            Some(id) => vec![*id],
            None if name.is_empty() => self.topics.keys().copied().collect(),
            None => return Err(FoldError::NoTopicNamed { offset, topic: name.to_string() }),
        };
        for id in ids {
            let topic = Arc::clone(&self.topics[&id]);
            for (index, partition) in &topic.partitions {
                if partition.elr.is_empty() && partition.last_known_elr.is_empty() {
                    continue;
                }
                let cleared = PartitionImage {
                    elr: vec![],
                    last_known_elr: vec![],
                    partition_epoch: partition.partition_epoch + 1,
                    ..partition.clone()
                };
                self.topic_mut(id, offset)?.partitions.insert(*index, cleared);
                changed.topics.entry(id).or_default().insert(*index);
            }
        }
        Ok(())
    }

    /// Sets one config of a resource, or deletes it if `value` is `None`.
    pub fn set_config(&mut self, kind: i8, resource: &str, name: &str, value: Option<&str>) {
        let key = (kind, resource.to_string());
        let groups = usize::from(kind == RESOURCE_GROUP);
        if !self.configs.contains_key(&key) {
            self.configs.insert(key.clone(), Arc::default());
            self.indexes.configured_group_count += groups;
        }
        let configs = Arc::make_mut(self.configs.get_mut(&key).expect("inserted above"));
        let old = match value {
            Some(value) => configs.insert(name.to_string(), value.to_string()),
            None => configs.remove(name),
        };
        if configs.is_empty() {
            self.configs.remove(&key);
            self.indexes.configured_group_count -= groups;
        }
        if kind == RESOURCE_TOPIC {
            self.index_topic_config(resource, name, old.as_deref(), value);
        }
    }

    fn index_topic_config(
        &mut self,
        topic: &str,
        name: &str,
        old: Option<&str>,
        new: Option<&str>,
    ) {
        if name == mirror::TOPIC_SETTING {
            return self.index_mirror_topic(topic, new);
        }
        for (value, change) in [(old, -1), (new, 1)] {
            if let Some(value) = value {
                let key = (name.to_string(), trim(value).to_string());
                self.indexes.topic_config_counts.count(key, change);
            }
        }
    }

    fn set_feature(&mut self, record: &FeatureLevelRecord, offset: i64) -> Result<(), FoldError> {
        let level = record.feature_level;
        if record.name == features::METADATA_VERSION && !features::knows_metadata_version(level) {
            return Err(FoldError::MetadataVersion { offset, level });
        }
        if level == 0 {
            self.features.remove(&record.name);
        } else {
            self.features.insert(record.name.clone(), level);
        }
        Ok(())
    }

    fn set_producer_ids(
        &mut self,
        record: &ProducerIdsRecord,
        offset: i64,
    ) -> Result<(), FoldError> {
        let next = self.next_producer_id;
        let found = record.next_producer_id;
        if found < next {
            return Err(FoldError::ProducerIds { offset, next, found });
        }
        self.next_producer_id = found;
        Ok(())
    }
}

impl PartitionImage {
    /// The partition after a change. Absent fields keep their values. A record that names a leader
    /// starts a new leader epoch, even if the leader is the same.
    fn changed_by(&self, record: &PartitionChangeRecord) -> PartitionImage {
        fn put<T: Clone>(field: &mut Vec<T>, change: &Option<Vec<T>>) {
            if let Some(change) = change {
                field.clone_from(change);
            }
        }
        let mut next = self.clone();
        put(&mut next.isr, &record.isr);
        put(&mut next.replicas, &record.replicas);
        put(&mut next.removing, &record.removing_replicas);
        put(&mut next.adding, &record.adding_replicas);
        put(&mut next.directories, &record.directories);
        put(&mut next.elr, &record.eligible_leader_replicas);
        put(&mut next.last_known_elr, &record.last_known_elr);
        if record.replicas.is_some() && record.directories.is_none() {
            next.directories = self.directories_of(&next.replicas);
        }
        if record.leader != LEADER_UNCHANGED {
            next.leader = record.leader;
            next.leader_epoch += 1;
        }
        if record.leader_recovery_state != -1 {
            next.leader_recovery_state = record.leader_recovery_state;
        }
        next.partition_epoch += 1;
        next
    }

    /// The directories for a new replica list whose record has none. Existing replicas keep their
    /// directories.
    fn directories_of(&self, replicas: &[i32]) -> Vec<Uuid> {
        let directory = |replica: &i32| {
            let at = self.replicas.iter().position(|old| old == replica);
            at.and_then(|at| self.directories.get(at).copied()).unwrap_or(DIRECTORY_MIGRATING)
        };
        replicas.iter().map(directory).collect()
    }
}
