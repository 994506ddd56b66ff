//! The audit lines about topics and their partitions.

use std::fmt::{self, Display};

use ringlog_metadata::access::Resource;
use ringlog_metadata::image::RESOURCE_TOPIC;
use ringlog_metadata::{MetadataImage, PartitionImage, TopicImage};
use ringlog_metrics::audit::{Change, Outcome};
use ringlog_wire::api::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
};
use ringlog_wire::api::create_partitions::{CreatePartitionsRequest, CreatePartitionsResponse};
use ringlog_wire::api::create_topics::{
    CreatableTopic, CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse,
};
use ringlog_wire::api::delete_records::{DeleteRecordsRequest, DeleteRecordsResponse};
use ringlog_wire::api::delete_topics::{DeleteTopicsRequest, DeleteTopicsResponse};
use ringlog_wire::api::elect_leaders::{
    ELECTION_UNCLEAN, ElectLeadersRequest, ElectLeadersResponse,
};
use ringlog_wire::{DecodeError, ErrorCode};

use super::exchange::{EntryResults, Exchange, Outcomes};
use super::settings::Setting;

/// A topic's size and its own settings, as in `partitions=3 replicas=2 retention.ms=-1`.
struct TopicShape<'a> {
    partitions: Option<i64>,
    replicas: Option<i64>,
    settings: Vec<Setting<'a>>,
}

impl<'a> TopicShape<'a> {
    fn of_existing(image: &'a MetadataImage, topic: &TopicImage) -> TopicShape<'a> {
        let settings = image.configs_of(RESOURCE_TOPIC, &topic.name).into_iter();
        let settings = settings.flat_map(|settings| settings.iter());
        TopicShape {
            partitions: Some(topic.partitions.len() as i64),
            replicas: topic.partitions.get(&0).map(|first| first.replicas.len() as i64),
            settings: settings
                .map(|(name, value)| Setting::new(RESOURCE_TOPIC, name, Some(value)))
                .collect(),
        }
    }

    /// The request may leave the counts to the controller's defaults, which only `result` knows.
    fn of_new(topic: &'a CreatableTopic, result: Option<&CreatableTopicResult>) -> TopicShape<'a> {
        let first_known = |counts: [Option<i64>; 3]| counts.into_iter().flatten().find(|n| *n > 0);
        let settings = topic.configs.iter();
        TopicShape {
            partitions: first_known([
                result.map(|result| result.num_partitions.into()),
                Some(topic.num_partitions.into()),
                Some(topic.assignments.len() as i64),
            ]),
            replicas: first_known([
                result.map(|result| result.replication_factor.into()),
                Some(topic.replication_factor.into()),
                topic.assignments.first().map(|first| first.broker_ids.len() as i64),
            ]),
            settings: settings
                .map(|config| Setting::new(RESOURCE_TOPIC, &config.name, config.value.as_deref()))
                .collect(),
        }
    }
}

impl Display for TopicShape<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |count: Option<i64>| count.map_or("default".into(), |count| count.to_string());
        write!(out, "partitions={} replicas={}", text(self.partitions), text(self.replicas))?;
        for setting in &self.settings {
            write!(out, " {setting}")?;
        }
        Ok(())
    }
}

fn partition<'a>(image: &'a MetadataImage, topic: &str, index: i32) -> Option<&'a PartitionImage> {
    image.topic_named(topic)?.partitions.get(&index)
}

pub(super) fn create(exchange: &Exchange<'_>) -> Result<(), DecodeError> {
    let request: CreateTopicsRequest = exchange.request()?;
    if request.validate_only {
        return Ok(());
    }
    let response = exchange.response::<CreateTopicsResponse>().unwrap_or_default();
    let mut results =
        EntryResults::new(response.topics.iter().map(|result| (&result.name, result)));
    for topic in &request.topics {
        let result = results.next(&&topic.name);
        exchange.record(Change {
            action: "create-topic",
            resource: &Resource::topic(&topic.name),
            old: &"",
            new: &TopicShape::of_new(topic, result),
            outcome: result.map_or(Outcome::Unknown, |result| Outcome::of(result.error_code)),
        });
    }
    Ok(())
}

pub(super) fn delete(exchange: &Exchange<'_>) -> Result<(), DecodeError> {
    let request: DeleteTopicsRequest = exchange.request()?;
    let results = exchange.response::<DeleteTopicsResponse>().unwrap_or_default().responses;
    let mut by_id =
        Outcomes::new(results.iter().map(|result| (result.topic_id, result.error_code)));
    let mut by_name =
        Outcomes::new(results.iter().map(|result| (result.name.as_deref(), result.error_code)));
    let before = exchange.before;
    let record = |name: &str, outcome| {
        let old = before.topic_named(name).map(|topic| TopicShape::of_existing(before, topic));
        exchange.record(Change {
            action: "delete-topic",
            resource: &Resource::topic(name),
            old: old.as_ref().map_or(&"" as &dyn Display, |old| old),
            new: &"",
            outcome,
        });
    };
    for name in &request.topic_names {
        record(name, by_name.next(&Some(name)));
    }
    for topic in &request.topics {
        match (&topic.name, before.topic(topic.topic_id)) {
            (Some(name), _) => record(name, by_name.next(&Some(name))),
            (None, Some(known)) => record(&known.name, by_id.next(&topic.topic_id)),
            (None, None) => record(&topic.topic_id.to_string(), by_id.next(&topic.topic_id)),
        }
    }
    Ok(())
}

pub(super) fn add_partitions(exchange: &Exchange<'_>) -> Result<(), DecodeError> {
    let request: CreatePartitionsRequest = exchange.request()?;
    if request.validate_only {
        return Ok(());
    }
    let results = exchange.response::<CreatePartitionsResponse>().unwrap_or_default().results;
    let mut outcomes =
        Outcomes::new(results.iter().map(|result| (&result.name, result.error_code)));
    for topic in &request.topics {
        let old = exchange.before.topic_named(&topic.name).map_or(0, |old| old.partitions.len());
        exchange.record(Change {
            action: "add-partitions",
            resource: &Resource::topic(&topic.name),
            old: &format_args!("partitions={old}"),
            new: &format_args!("partitions={}", topic.count),
            outcome: outcomes.next(&&topic.name),
        });
    }
    Ok(())
}

pub(super) fn delete_records(exchange: &Exchange<'_>) -> Result<(), DecodeError> {
    let request: DeleteRecordsRequest = exchange.request()?;
    let response = exchange.response::<DeleteRecordsResponse>().unwrap_or_default();
    let mut results = EntryResults::new(response.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|result| ((&topic.name, result.partition_index), result))
    }));
    for topic in &request.topics {
        for asked in &topic.partitions {
            let index = asked.partition_index;
            let result = results.next(&(&topic.name, index));
            // The request may name the high watermark by -1, and the response has the number.
            let done = result.filter(|result| result.error_code.is_none());
            let start = done.map_or(asked.offset, |result| result.low_watermark);
            exchange.record(Change {
                action: "delete-records",
                resource: &Resource::topic(&topic.name),
                old: &"",
                new: &format_args!("partition={index} start-offset={start}"),
                outcome: result.map_or(Outcome::Unknown, |result| Outcome::of(result.error_code)),
            });
        }
    }
    Ok(())
}

pub(super) fn reassign(exchange: &Exchange<'_>) -> Result<(), DecodeError> {
    let request: AlterPartitionReassignmentsRequest = exchange.request()?;
    let response = exchange.response::<AlterPartitionReassignmentsResponse>().unwrap_or_default();
    let results = response.responses.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(|result| ((&topic.name, result.partition_index), result.error_code))
    });
    let mut outcomes = Outcomes::new(results).with_overall(response.error_code);
    for topic in &request.topics {
        for asked in &topic.partitions {
            let index = asked.partition_index;
            let before = partition(exchange.before, &topic.name, index);
            let old = before.map_or(&[][..], |before| &before.replicas);
            let (action, new) = match &asked.replicas {
                Some(replicas) => ("reassign-partition", replicas.clone()),
                None => {
                    // The partition goes back to the replicas that the move was not adding.
                    let adding = before.map_or(&[][..], |before| &before.adding);
                    let kept = old.iter().filter(|replica| !adding.contains(replica));
                    ("cancel-reassignment", kept.copied().collect())
                }
            };
            exchange.record(Change {
                action,
                resource: &Resource::topic(&topic.name),
                old: &format_args!("partition={index} replicas={old:?}"),
                new: &format_args!("partition={index} replicas={new:?}"),
                outcome: outcomes.next(&(&topic.name, index)),
            });
        }
    }
    Ok(())
}

pub(super) fn elect_leaders(exchange: &Exchange<'_>) -> Result<(), DecodeError> {
    let request: ElectLeadersRequest = exchange.request()?;
    let kind = if request.election_type == ELECTION_UNCLEAN { "unclean" } else { "preferred" };
    let response = exchange.response::<ElectLeadersResponse>();
    // A request may stand for all partitions, so only the response names the elections.
    let Some(response) = response.as_ref().filter(|response| response.error_code.is_none()) else {
        exchange.record(Change {
            action: "elect-leader",
            resource: &Resource::CLUSTER,
            old: &"",
            new: &format_args!("leader={kind}"),
            outcome: response.map_or(Outcome::Unknown, |failed| Outcome::of(failed.error_code)),
        });
        return Ok(());
    };
    for topic in &response.replica_election_results {
        for result in &topic.partition_result {
            if result.error_code == ErrorCode::ElectionNotNeeded {
                continue;
            }
            let index = result.partition_id;
            let old = partition(exchange.before, &topic.topic, index).map_or(-1, |old| old.leader);
            exchange.record(Change {
                action: "elect-leader",
                resource: &Resource::topic(&topic.topic),
                old: &format_args!("partition={index} leader={old}"),
                new: &format_args!("partition={index} leader={kind}"),
                outcome: Outcome::of(result.error_code),
            });
        }
    }
    Ok(())
}
