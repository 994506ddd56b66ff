//! Creates the topics of a run, and deletes what the run has made.
//!
//! Invariants: a topic that existed before is written to only with `--append`. Only topics and
//! groups with the run's own id in their names are ever deleted.

use std::time::Duration;

use ringlog_client::requests;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::create_topics::{self, CreateTopicsResponse};
use ringlog_wire::api::delete_groups::{self, DeleteGroupsRequest, DeleteGroupsResponse};
use ringlog_wire::api::delete_topics::{self, DeleteTopicsResponse};
use ringlog_wire::api::describe_configs::{DescribeConfigsResourceResult, RESOURCE_TOPIC};
use ringlog_wire::api::find_coordinator::KEY_GROUP;

use super::Cluster;
use crate::error::Error;
use crate::net::control::{check, retry};
use crate::options::{RunOptions, TopicOptions};

/// How long a run waits for a broker that is away at its start or at its end.
const RETRY_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the controller may take to create or delete a topic.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);

/// What a run has to delete at its end.
#[derive(Debug, Default)]
pub struct TemporaryResources {
    pub topics: Vec<String>,
    pub groups: Vec<String>,
}

impl Cluster {
    /// Finds or creates the topics. Their names begin with `run_name`, unless the user has chosen
    /// one. Temporary topics are noted in `made`, also if this fails later.
    pub fn open_topics(
        &mut self,
        options: &RunOptions,
        run_name: &str,
        made: &mut TemporaryResources,
    ) -> Result<(), Error> {
        let TopicOptions { topic, append, count, .. } = &options.topics;
        let base = topic.as_deref().unwrap_or(run_name);
        let name = |number| if *count == 1 { base.into() } else { format!("{base}-{number}") };
        let names: Vec<String> = (0..*count).map(name).collect();
        let before = retry(RETRY_TIMEOUT, || self.ask(&mut self.connect_to_any()?, &names))?;
        let mut missing = Vec::new();
        for told in before.topics {
            let name = told.name.unwrap_or_default();
            match told.error_code {
                ErrorCode::UnknownTopicOrPartition if options.writes() => missing.push(name),
                ErrorCode::UnknownTopicOrPartition => {
                    return Err(Error::Broker(format!("topic {name} does not exist")));
                }
                ErrorCode::None | ErrorCode::LeaderNotAvailable if options.writes() && !append => {
                    return Err(Error::Usage(format!(
                        "topic {name} exists already. Add --append to write test messages to it"
                    )));
                }
                ErrorCode::LeaderNotAvailable => {}
                code => check(code, || format!("topic {name}"))?,
            }
        }
        let replicas = before.brokers.len().clamp(1, 3) as i16;
        for name in missing {
            made.topics.extend(topic.is_none().then(|| name.clone()));
            self.create(&name, &options.topics, replicas)?;
        }
        let mut topics = retry(options.timeout(), || {
            let topics = self.ask(&mut self.connect_to_any()?, &names)?.topics;
            topics.iter().try_for_each(|it| check(it.error_code, || format!("topic {base}")))?;
            Ok(topics)
        })?;
        if topics.len() != names.len() || topics.iter().any(|it| it.partitions.is_empty()) {
            return Err(Error::protocol("Metadata lacks a topic or its partitions"));
        }
        // The numbers of the partitions are in the stamps, so each run must choose the same.
        topics.sort_by(|one, other| one.name.cmp(&other.name));
        self.adopt(&topics);
        Ok(())
    }

    fn create(&self, name: &str, options: &TopicOptions, replicas: i16) -> Result<(), Error> {
        let settings = options.topic_config.iter().map(|it| (it.0.as_str(), it.1.as_str()));
        let settings = settings.collect::<std::collections::BTreeMap<_, _>>();
        let replicas = options.replication_factor.unwrap_or(replicas);
        let request = requests::create_topic(name, options.partitions as i32, replicas, settings);
        let mut control = self.connect_to_any()?.with_timeout(CHANGE_TIMEOUT)?;
        let response: CreateTopicsResponse = control.call(&create_topics::API, &request)?;
        response.topics.into_iter().try_for_each(|topic| match topic.error_code {
            ErrorCode::None => Ok(()),
            // A load generator on another machine was quicker.
            ErrorCode::TopicAlreadyExists if options.append => Ok(()),
            code => {
                let detail = topic.error_message.unwrap_or_default();
                Err(Error::Broker(format!("cannot create topic {name}: {code} {detail}")))
            }
        })
    }

    /// The settings of the first topic. There are none if the broker does not tell them.
    pub fn describe_topic(&self) -> Vec<DescribeConfigsResourceResult> {
        let ask = || self.connect_to_any()?.settings(RESOURCE_TOPIC, &self.topics[0].name);
        retry(RETRY_TIMEOUT, ask).unwrap_or_default()
    }

    /// Whether a replica of the run's topics is out of sync.
    pub fn is_under_replicated(&self) -> Result<bool, Error> {
        let names: Vec<String> = self.topics.iter().map(|topic| topic.name.clone()).collect();
        let topics = self.ask(&mut self.connect_to_any()?, &names)?.topics;
        let mut partitions = topics.iter().flat_map(|topic| &topic.partitions);
        Ok(partitions.any(|it| it.isr_nodes.len() < it.replica_nodes.len()))
    }

    /// Deletes temporary groups and topics. The topics are tried even if a group is refused.
    pub fn clean_up(&self, run_name: &str, made: &TemporaryResources) {
        let groups = made.groups.iter().try_for_each(|group| self.delete_group(group));
        let topics = made.topics.iter().try_for_each(|topic| self.delete_topic(topic));
        if let Err(error) = topics.and(groups) {
            say!("ringlog-loadgen: please delete the topics and groups {run_name}*: {error}");
        }
    }

    fn delete_topic(&self, name: &str) -> Result<(), Error> {
        let request = requests::delete_topics(&[name], CHANGE_TIMEOUT.as_millis() as i32);
        retry(RETRY_TIMEOUT, || {
            let mut control = self.connect_to_any()?.with_timeout(CHANGE_TIMEOUT)?;
            let response: DeleteTopicsResponse = control.call(&delete_topics::API, &request)?;
            let codes = response.responses.iter().map(|topic| topic.error_code);
            let mut codes = codes.filter(|code| *code != ErrorCode::UnknownTopicOrPartition);
            codes.try_for_each(|code| check(code, || format!("delete topic {name}")))
        })
    }

    fn delete_group(&self, group: &str) -> Result<(), Error> {
        let request = DeleteGroupsRequest { groups_names: vec![group.into()] };
        retry(RETRY_TIMEOUT, || {
            let address = self.connect_to_any()?.find_coordinator(KEY_GROUP, group)?;
            let response: DeleteGroupsResponse =
                self.connect_to(&address)?.call(&delete_groups::API, &request)?;
            let codes = response.results.iter().map(|result| result.error_code);
            let mut codes = codes.filter(|code| *code != ErrorCode::GroupIdNotFound);
            codes.try_for_each(|code| check(code, || format!("delete group {group}")))
        })
    }
}
