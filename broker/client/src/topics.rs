//! Lists, describes, creates, grows and deletes topics.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_wire::ErrorCode;
use ringlog_wire::api::create_partitions::{self, CreatePartitionsResponse};
use ringlog_wire::api::create_topics::{self, CreatableReplicaAssignment, CreateTopicsResponse};
use ringlog_wire::api::delete_topics::{self, DeleteTopicsResponse};
use ringlog_wire::api::describe_log_dirs::{
    self, DescribableLogDirTopic, DescribeLogDirsRequest, DescribeLogDirsResponse,
};
use ringlog_wire::api::list_offsets::{EARLIEST_LOCAL, LATEST_TIERED};
use ringlog_wire::api::metadata::MetadataResponseTopic;
use serde::{Deserialize, Serialize};

use crate::batching::{ByName, Repeat};
use crate::error::{Error, ErrorKind, Result, check_topic, only};
use crate::handle::{Admin, PartitionKey, by_topic, name_of};
use crate::health::{PartitionHealth, is_impaired, judge};
use crate::requests;
use crate::settings::SettingSource;

/// The setting that switches tiered storage on for a topic (KIP-405).
const TIERED: &str = "remote.storage.enable";

/// A topic in a list.
#[derive(Clone, Debug, Serialize)]
pub struct TopicSummary {
    /// The topic's name.
    pub name: String,
    /// The topic's id, as Kafka's tools print it.
    pub id: String,
    /// Whether the topic belongs to the brokers, as `__consumer_offsets` does.
    pub is_internal: bool,
    /// Whether the topic has tiered storage, as far as the user may see its settings.
    pub is_tiered: bool,
    /// The number of partitions.
    pub partitions: usize,
    /// The number of replicas of the first partition.
    pub replication_factor: usize,
    /// The health of the least healthy partition.
    pub health: PartitionHealth,
    /// The number of partitions that are not healthy.
    pub unhealthy_partitions: usize,
    /// The offsets between the start and the end of all partitions, if all are known. Compaction
    /// and transactions make the number of messages smaller than this.
    pub messages: Option<i64>,
    /// The sum of the partitions' sizes on their leaders' disks, if all are known.
    pub size_bytes: Option<i64>,
}

/// A topic with its partitions.
#[derive(Clone, Debug, Serialize)]
pub struct TopicDescription {
    /// The topic's name.
    pub name: String,
    /// The topic's id, as Kafka's tools print it.
    pub id: String,
    /// Whether the topic belongs to the brokers, as `__consumer_offsets` does.
    pub is_internal: bool,
    /// Whether the topic has tiered storage, as far as the user may see its settings.
    pub is_tiered: bool,
    /// The settings that are set on the topic itself. It is empty if the user may not see them.
    pub settings: BTreeMap<String, String>,
    /// The partitions, by ascending index.
    pub partitions: Vec<PartitionDescription>,
}

/// A partition of a topic.
#[derive(Clone, Debug, Serialize)]
pub struct PartitionDescription {
    /// The partition's index.
    pub partition: i32,
    /// The id of the leader, if there is one.
    pub leader: Option<i32>,
    /// The leader epoch, which rises with each election.
    pub leader_epoch: i32,
    /// The brokers that hold the partition. The first is the preferred leader.
    pub replicas: Vec<i32>,
    /// The replicas that are in sync.
    pub isr: Vec<i32>,
    /// The replicas whose broker is not running, or cannot use their log.
    pub offline_replicas: Vec<i32>,
    /// The first offset, if the leader has answered.
    pub start_offset: Option<i64>,
    /// The high watermark, if the leader has answered.
    pub end_offset: Option<i64>,
    /// With tiered storage, the first offset on the leader's disk.
    pub local_start_offset: Option<i64>,
    /// With tiered storage, the offset behind the last one in the bucket. It is `start_offset` if
    /// the bucket has none.
    pub remote_end_offset: Option<i64>,
    /// The size of the log on the leader's disk. It is known only to a user with Describe on the
    /// cluster.
    pub size_bytes: Option<i64>,
    /// The partition's health.
    pub health: PartitionHealth,
    /// Why the partition is not healthy, or why its offsets are not known.
    pub problem: Option<String>,
}

/// A topic to create.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct NewTopic {
    /// The topic's name.
    pub name: String,
    /// The number of partitions, or `None` for the broker's `num.partitions`.
    pub partitions: Option<i32>,
    /// The number of replicas, or `None` for the broker's `default.replication.factor`.
    pub replication_factor: Option<i16>,
    /// The brokers of each partition, in place of the two numbers. The first one leads.
    #[serde(skip)]
    pub assignment: Vec<Vec<i32>>,
    /// The topic's own settings.
    #[serde(default)]
    pub settings: BTreeMap<String, String>,
}

/// A topic that was created. The numbers are known only to a user with DescribeConfigs on it.
#[derive(Clone, Debug, Serialize)]
pub struct CreatedTopic {
    /// The topic's name.
    pub name: String,
    /// The number of partitions.
    pub partitions: Option<i32>,
    /// The number of replicas of each partition.
    pub replication_factor: Option<i16>,
}

impl TopicDescription {
    /// The topic's line in a list.
    pub fn summary(&self) -> TopicSummary {
        let all = || self.partitions.iter();
        TopicSummary {
            name: self.name.clone(),
            id: self.id.clone(),
            is_internal: self.is_internal,
            is_tiered: self.is_tiered,
            partitions: self.partitions.len(),
            replication_factor: all().next().map_or(0, |it| it.replicas.len()),
            health: all().map(|it| it.health).max().unwrap_or(PartitionHealth::Healthy),
            unhealthy_partitions: all().filter(|it| it.health != PartitionHealth::Healthy).count(),
            messages: all().map(|it| Some(it.end_offset? - it.start_offset?)).sum(),
            size_bytes: all().map(|it| it.size_bytes).sum(),
        }
    }
}

impl PartitionDescription {
    /// Reports the offsets that the leader finds neither on its disk nor in the bucket.
    fn judge_tiers(&mut self) {
        let gap = self.remote_end_offset.or(self.start_offset).zip(self.local_start_offset);
        let Some((from, upto)) = gap.filter(|(from, upto)| from < upto) else { return };
        if self.health < PartitionHealth::PartlyUnreadable {
            self.health = PartitionHealth::PartlyUnreadable;
            self.problem = Some(format!(
                "The leader cannot read the offsets {from} to {} from the bucket. See the /health \
                 and the log of broker {}.",
                upto - 1,
                self.leader.unwrap_or(-1)
            ));
        }
    }
}

/// Whether a leader has answered ListOffsets with an error that its readers get too. A new leader
/// that only waits for its high watermark (KIP-207) serves them.
fn is_refusal(why: &Error) -> bool {
    why.is_transient() && why.code.is_some_and(|code| code != ErrorCode::OffsetNotAvailable)
}

impl Admin {
    /// The names of the topics that the user may describe, sorted. This needs only one broker.
    ///
    /// # Errors
    /// No broker answers.
    pub fn topic_names(&mut self, with_internal: bool) -> Result<Vec<String>> {
        let topics = self.metadata(None)?.into_iter();
        Ok(topics.filter(|it| with_internal || !it.is_internal).filter_map(|it| it.name).collect())
    }

    /// All topics that the user may describe, sorted by name.
    ///
    /// # Errors
    /// No broker answers.
    pub fn list_topics(&mut self) -> Result<Vec<TopicSummary>> {
        let mut topics = self.layout(&[])?;
        self.measure(&mut topics);
        self.add_settings(&mut topics, Some(TIERED))?;
        Ok(topics.iter().map(TopicDescription::summary).collect())
    }

    /// Describes one topic.
    ///
    /// # Errors
    /// As for [`Admin::describe_topics`].
    pub fn describe_topic(&mut self, name: &str) -> Result<TopicDescription> {
        only(self.describe_topics(&[name.into()])?)
    }

    /// Describes the named topics, or all topics if there are no names. They are sorted by name.
    ///
    /// # Errors
    /// A named topic does not exist, or the user lacks Describe on it.
    pub fn describe_topics(&mut self, names: &[String]) -> Result<Vec<TopicDescription>> {
        let mut topics = self.layout(names)?;
        self.measure(&mut topics);
        self.add_settings(&mut topics, None)?;
        self.measure_tiers(&mut topics);
        Ok(topics)
    }

    /// Adds the topics' own settings, or only the one with this name.
    fn add_settings(&mut self, topics: &mut [TopicDescription], name: Option<&str>) -> Result<()> {
        let names: Vec<&str> = topics.iter().map(|topic| topic.name.as_str()).collect();
        let mut settings = self.settings_of(&names, name)?;
        for topic in topics {
            let all = settings.remove(&topic.name).unwrap_or_default().into_iter();
            let own = all.filter(|it| it.source == SettingSource::Topic);
            topic.settings = own.map(|it| (it.name, it.value.unwrap_or_default())).collect();
            topic.is_tiered =
                topic.settings.get(TIERED).is_some_and(|it| it.trim().eq_ignore_ascii_case("true"));
        }
        Ok(())
    }

    /// Adds the offsets of each tier to the tiered partitions whose leaders have answered before.
    fn measure_tiers(&mut self, topics: &mut [TopicDescription]) {
        let mut keys = Vec::new();
        let mut partitions = Vec::new();
        for topic in topics.iter_mut().filter(|topic| topic.is_tiered) {
            for partition in topic.partitions.iter_mut().filter(|it| it.start_offset.is_some()) {
                keys.push((topic.name.clone(), partition.partition));
                partitions.push(partition);
            }
        }
        // In this order, a segment that moves between the two requests leaves no gap in the result.
        let local = self.offsets(&keys, EARLIEST_LOCAL, false);
        let remote = self.offsets(&keys, LATEST_TIERED, false);
        for (partition, key) in partitions.into_iter().zip(&keys) {
            partition.local_start_offset = local[key].as_ref().ok().copied();
            let last = remote[key].as_ref().ok().zip(partition.start_offset);
            partition.remote_end_offset =
                last.map(|(last, start)| last.saturating_add(1).max(start));
            // A new leader of Apache Kafka answers -1 until it has looked at its remote store.
            if remote[key].as_ref().map_or_else(is_refusal, |last| *last >= 0) {
                partition.judge_tiers();
            }
        }
    }

    /// The named topics, or all, with their replicas and health. They lack offsets, sizes and
    /// settings, so this needs only one broker.
    ///
    /// # Errors
    /// As for [`Admin::describe_topics`].
    pub fn layout(&mut self, names: &[String]) -> Result<Vec<TopicDescription>> {
        let found = self.metadata(Some(names).filter(|names| !names.is_empty()))?;
        found.iter().try_for_each(|it| check_topic(name_of(it), it.error_code, &None))?;
        let impaired = found.iter().filter(|topic| topic.partitions.iter().any(is_impaired));
        let impaired: Vec<&str> = impaired.map(name_of).collect();
        let min_isrs = self.min_insync_replicas(&impaired)?;
        let min_isr = |name: &str| min_isrs.get(name).copied();
        Ok(found.iter().map(|topic| self.judged(topic, min_isr(name_of(topic)))).collect())
    }

    fn judged(&self, topic: &MetadataResponseTopic, min_isr: Option<usize>) -> TopicDescription {
        let partitions = topic.partitions.iter().map(|it| {
            let (health, problem) = judge(it, min_isr, |id| self.broker_address(id).is_some());
            PartitionDescription {
                partition: it.partition_index,
                leader: Some(it.leader_id).filter(|id| *id >= 0),
                leader_epoch: it.leader_epoch,
                replicas: it.replica_nodes.clone(),
                isr: it.isr_nodes.clone(),
                offline_replicas: it.offline_replicas.clone(),
                start_offset: None,
                end_offset: None,
                local_start_offset: None,
                remote_end_offset: None,
                size_bytes: None,
                health,
                problem,
            }
        });
        TopicDescription {
            name: name_of(topic).into(),
            id: topic.topic_id.to_string(),
            is_internal: topic.is_internal,
            is_tiered: false,
            settings: BTreeMap::new(),
            partitions: partitions.collect(),
        }
    }

    /// Adds the offsets and the sizes that the leaders report.
    fn measure(&mut self, topics: &mut [TopicDescription]) {
        let mut keys = Vec::new();
        for topic in &*topics {
            keys.extend(topic.partitions.iter().map(|it| (topic.name.clone(), it.partition)));
        }
        let bounds = self.bounds(&keys, false);
        // A leader that has not answered once is not waited for again.
        let sizes = self.sizes(keys.iter().filter(|key| bounds[*key].is_ok()));
        let partitions = topics.iter_mut().flat_map(|topic| &mut topic.partitions);
        for (partition, key) in partitions.zip(&keys) {
            partition.size_bytes = sizes.get(key).copied();
            match &bounds[key] {
                Ok(it) => {
                    partition.start_offset = Some(it.start);
                    partition.end_offset = Some(it.end);
                }
                Err(why) if partition.health != PartitionHealth::Offline && is_refusal(why) => {
                    partition.health = PartitionHealth::Offline;
                    partition.problem = Some(format!(
                        "The leader does not serve the partition ({}). If that lasts, see the \
                         /health and the log of broker {}.",
                        why.reason,
                        partition.leader.unwrap_or(-1)
                    ));
                }
                Err(why) => {
                    if why.kind == ErrorKind::CannotConnect {
                        partition.health = partition.health.max(PartitionHealth::Unknown);
                    }
                    partition.problem.get_or_insert(format!("The offsets are not known: {why}."));
                }
            }
        }
    }

    /// The sizes in bytes of the leaders' logs, as far as the leaders tell them.
    fn sizes<'a>(
        &mut self,
        keys: impl Iterator<Item = &'a PartitionKey>,
    ) -> BTreeMap<PartitionKey, i64> {
        let mut by_leader = BTreeMap::<i32, BTreeSet<&PartitionKey>>::new();
        for key in keys {
            if let Ok(leader) = self.leader(&key.0, key.1) {
                by_leader.entry(leader).or_default().insert(key);
            }
        }
        let mut sizes = BTreeMap::new();
        for (leader, keys) in by_leader {
            let topics = by_topic(keys.iter().map(|(topic, index)| (topic, *index)));
            let topics =
                topics.map(|(topic, partitions)| DescribableLogDirTopic { topic, partitions });
            let request =
                DescribeLogDirsRequest { include_growth: false, topics: Some(topics.collect()) };
            let response: DescribeLogDirsResponse =
                self.call_at(leader, &describe_log_dirs::API, &request).unwrap_or_default();
            for topic in response.results.iter().flat_map(|directory| &directory.topics) {
                let logs = topic.partitions.iter().filter(|it| !it.is_future_key);
                let key = |index| (topic.name.clone(), index);
                sizes.extend(logs.map(|it| (key(it.partition_index), it.partition_size)));
            }
        }
        sizes
    }

    /// Creates a topic.
    ///
    /// # Errors
    /// The topic exists, a number or a setting is not valid, or the user lacks Create.
    pub fn create_topic(&mut self, new: &NewTopic) -> Result<CreatedTopic> {
        if new.partitions.is_some_and(|it| it < 1)
            || new.replication_factor.is_some_and(|it| it < 1)
        {
            return Err(Error::invalid("a topic needs at least 1 partition and 1 replica"));
        }
        let settings = new.settings.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let partitions = new.partitions.unwrap_or(-1);
        let replicas = new.replication_factor.unwrap_or(-1);
        let mut request = requests::create_topic(&new.name, partitions, replicas, settings);
        request.timeout_ms = self.broker_timeout_ms();
        for (partition_index, broker_ids) in (0..).zip(new.assignment.clone()) {
            let replicas = CreatableReplicaAssignment { partition_index, broker_ids };
            request.topics[0].assignments.push(replicas);
        }
        let response: CreateTopicsResponse = self.call(&create_topics::API, &request)?;
        let result = only(response.topics)?;
        check_topic(&new.name, result.error_code, &result.error_message)?;
        Ok(CreatedTopic {
            name: result.name,
            partitions: Some(result.num_partitions).filter(|count| *count > 0),
            replication_factor: Some(result.replication_factor).filter(|count| *count > 0),
        })
    }

    /// Adds partitions to a topic, so that it has `total` of them.
    ///
    /// # Errors
    /// The topic does not exist or has that many partitions already, or the user lacks Alter.
    pub fn add_partitions(&mut self, name: &str, total: i32) -> Result<()> {
        let request = requests::create_partitions(name, total, self.broker_timeout_ms());
        let response: CreatePartitionsResponse = self.call(&create_partitions::API, &request)?;
        let result = only(response.results)?;
        check_topic(name, result.error_code, &result.error_message)
    }

    /// Deletes a topic and all its messages.
    ///
    /// # Errors
    /// The topic does not exist, or the user lacks Delete.
    pub fn delete_topic(&mut self, name: &str) -> Result<()> {
        only(self.delete_topics(&[name.into()]).into_values().collect())?
    }

    /// Like [`Admin::delete_topic`], for many topics.
    pub fn delete_topics(&mut self, names: &[String]) -> ByName<()> {
        let is_throttled = |error: &Error| error.code == Some(ErrorCode::ThrottlingQuotaExceeded);
        let mut results = ByName::new();
        let mut pending = names.to_vec();
        // A quota admits only some of the topics. The connection pauses before it asks again.
        loop {
            results.extend(self.ask_to_delete(&pending));
            let count = pending.len();
            pending.retain(|name| results[name].as_ref().is_err_and(is_throttled));
            if pending.is_empty() || pending.len() == count {
                return results;
            }
        }
    }

    fn ask_to_delete(&mut self, names: &[String]) -> ByName<()> {
        // After a timeout the topic may be gone, and its name may have been used again.
        self.in_batches(names, Repeat::Never, |admin, names| {
            let names = Vec::from_iter(names.iter().map(String::as_str));
            let request = requests::delete_topics(&names, admin.broker_timeout_ms());
            let response: DeleteTopicsResponse = admin.call(&delete_topics::API, &request)?;
            let results = response.responses.into_iter().map(|result| {
                let name = result.name.unwrap_or_default();
                let deleted = check_topic(&name, result.error_code, &result.error_message);
                (name, deleted)
            });
            Ok(results.collect())
        })
    }
}
