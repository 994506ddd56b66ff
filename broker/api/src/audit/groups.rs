//! The audit lines about groups and their offsets.

use ringlog_metadata::access::Resource;
use ringlog_metrics::audit::Change;
use ringlog_wire::DecodeError;
use ringlog_wire::api::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse,
};
use ringlog_wire::api::delete_groups::{DeleteGroupsRequest, DeleteGroupsResponse};
use ringlog_wire::api::delete_share_group_offsets::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse,
};
use ringlog_wire::api::offset_delete::{OffsetDeleteRequest, OffsetDeleteResponse};

use super::exchange::{Exchange, Outcomes};

pub(super) fn delete(exchange: &Exchange<'_>) -> Result<(), DecodeError> {
    let request: DeleteGroupsRequest = exchange.request()?;
    let results = exchange.response::<DeleteGroupsResponse>().unwrap_or_default().results;
    let mut outcomes =
        Outcomes::new(results.iter().map(|result| (&result.group_id, result.error_code)));
    for group in &request.groups_names {
        exchange.record(Change {
            action: "delete-group",
            resource: &Resource::group(group),
            old: &"",
            new: &"",
            outcome: outcomes.next(&group),
        });
    }
    Ok(())
}

pub(super) fn delete_offsets(exchange: &Exchange<'_>) -> Result<(), DecodeError> {
    let request: OffsetDeleteRequest = exchange.request()?;
    let response = exchange.response::<OffsetDeleteResponse>().unwrap_or_default();
    let results = response.topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(|result| ((&topic.name, result.partition_index), result.error_code))
    });
    let mut outcomes = Outcomes::new(results).with_overall(response.error_code);
    for topic in &request.topics {
        for partition in &topic.partitions {
            let index = partition.partition_index;
            exchange.record_for_group(
                &request.group_id,
                Change {
                    action: "delete-offset",
                    resource: &Resource::group(&request.group_id),
                    old: &format_args!("topic={} partition={index}", topic.name),
                    new: &"",
                    outcome: outcomes.next(&(&topic.name, index)),
                },
            );
        }
    }
    Ok(())
}

pub(super) fn reset_share_offsets(exchange: &Exchange<'_>) -> Result<(), DecodeError> {
    let request: AlterShareGroupOffsetsRequest = exchange.request()?;
    let response = exchange.response::<AlterShareGroupOffsetsResponse>().unwrap_or_default();
    let results = response.responses.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(|result| ((&topic.topic_name, result.partition_index), result.error_code))
    });
    let mut outcomes = Outcomes::new(results).with_overall(response.error_code);
    for topic in &request.topics {
        for partition in &topic.partitions {
            let (name, index) = (&topic.topic_name, partition.partition_index);
            exchange.record_for_group(
                &request.group_id,
                Change {
                    action: "reset-offset",
                    resource: &Resource::group(&request.group_id),
                    old: &"",
                    new: &format_args!(
                        "topic={name} partition={index} offset={}",
                        partition.start_offset
                    ),
                    outcome: outcomes.next(&(name, index)),
                },
            );
        }
    }
    Ok(())
}

pub(super) fn delete_share_offsets(exchange: &Exchange<'_>) -> Result<(), DecodeError> {
    let request: DeleteShareGroupOffsetsRequest = exchange.request()?;
    let response = exchange.response::<DeleteShareGroupOffsetsResponse>().unwrap_or_default();
    let results = response.responses.iter().map(|result| (&result.topic_name, result.error_code));
    let mut outcomes = Outcomes::new(results).with_overall(response.error_code);
    for topic in &request.topics {
        exchange.record_for_group(
            &request.group_id,
            Change {
                action: "delete-offset",
                resource: &Resource::group(&request.group_id),
                old: &format_args!("topic={}", topic.topic_name),
                new: &"",
                outcome: outcomes.next(&&topic.topic_name),
            },
        );
    }
    Ok(())
}
