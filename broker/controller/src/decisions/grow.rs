//! Validates CreatePartitions and builds its records. The error codes, messages and order of checks
//! are those observed on a running Kafka 4.3.1 controller.
//!
//! Invariants: all valid topics of a request are written as one batch. A refused topic changes
//! nothing. Existing partitions keep their indexes.
//!
//! A request for more partitions than one batch holds is refused with POLICY_VIOLATION, as in
//! CreateTopics. Kafka's controller fails with UNKNOWN_SERVER_ERROR instead.

use std::collections::BTreeMap;

use ringlog_metadata::{MetadataError, tiering};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::create_partitions::{
    CreatePartitionsAssignment, CreatePartitionsRequest, CreatePartitionsResponse,
    CreatePartitionsTopic, CreatePartitionsTopicResult,
};
use ringlog_wire::api::create_topics::CreatableReplicaAssignment;
use ringlog_wire::records::MetadataRecord;

use super::create::{self, PARTITIONS_MAX, PARTITIONS_PER_REQUEST_MAX};
use super::machine::{Batches, Controller};

impl Controller {
    /// Adds partitions to topics.
    pub fn create_partitions(
        &mut self,
        now_ms: i64,
        request: &CreatePartitionsRequest,
        out: &mut Batches,
    ) -> CreatePartitionsResponse {
        let mut records = Vec::new();
        let (once, mut results) = distinct_topics(request);
        let present = self.image().partition_count();
        for topic in once {
            let grown = if self.image().is_read_only(&topic.name) {
                let text = "A mirror topic has the partitions of its source. Add them there.";
                Err(MetadataError::new(ErrorCode::PolicyViolation, text))
            } else {
                self.grow(topic, present, &mut records)
            };
            results.push(result(&topic.name, grown));
        }
        let mut response = CreatePartitionsResponse { throttle_time_ms: 0, results };
        if !request.validate_only
            && !records.is_empty()
            && self.append_atomic(now_ms, records, out).is_err()
        {
            response = refuse_all(request, &create::too_large());
        }
        response
    }

    /// Validates one topic and appends its new partitions to `records`. `all` is the cluster's
    /// current partition count.
    pub(super) fn grow(
        &self,
        topic: &CreatePartitionsTopic,
        all: usize,
        records: &mut Vec<MetadataRecord>,
    ) -> Result<(), MetadataError> {
        let image = self.image();
        let Some(present) = image.topic_named(&topic.name) else {
            return Err(MetadataError::new(ErrorCode::UnknownTopicOrPartition, ""));
        };
        let first = present.partitions.len() as i32;
        let added = check_count(topic, first)?;
        if let Some(assignments) = &topic.assignments
            && assignments.len() != added
        {
            let given = assignments.len();
            let text = format!(
                "Attempted to add {added} additional partition(s), but only {given} assignment(s) \
                 were specified."
            );
            return Err(MetadataError::new(ErrorCode::InvalidReplicaAssignment, text));
        }
        let staged = records.len() + added;
        if staged as i64 > PARTITIONS_PER_REQUEST_MAX || all + staged > PARTITIONS_MAX {
            let text = "Excessively large number of partitions per request.";
            return Err(MetadataError::new(ErrorCode::PolicyViolation, text));
        }
        let factor = present
            .partitions
            .values()
            .next()
            .map_or(1, |one| one.replicas.len() - one.adding.len());
        let replicas = match &topic.assignments {
            None => self.place_replicas(factor as i16, added, records.len()),
            Some(assignments) => self.assigned_after(first, factor, assignments),
        }?;
        if tiering::is_enabled(self.image(), &present.name) {
            tiering::check_brokers(self.image(), replicas.iter().flatten())
                .map_err(|error| MetadataError::new(ErrorCode::InvalidReplicaAssignment, error))?;
        }
        self.mutations.admit(added)?;
        for (index, replicas) in (first..).zip(replicas) {
            records.push(self.partition_record(present.id, index, replicas));
        }
        Ok(())
    }

    /// Validates the manual assignment of the partitions from `first` on, and returns their
    /// replicas.
    fn assigned_after(
        &self,
        first: i32,
        factor: usize,
        assignments: &[CreatePartitionsAssignment],
    ) -> Result<Vec<Vec<i32>>, MetadataError> {
        let check = |(index, assignment): (i32, &CreatePartitionsAssignment)| {
            let broker_ids = assignment.broker_ids.clone();
            let assignment = CreatableReplicaAssignment { partition_index: index, broker_ids };
            create::check_replicas(self.image(), &assignment, Some(factor))?;
            Ok(assignment.broker_ids)
        };
        (first..).zip(assignments).map(check).collect()
    }
}

/// How many partitions are to be added to the `present` ones.
fn check_count(topic: &CreatePartitionsTopic, present: i32) -> Result<usize, MetadataError> {
    let name = &topic.name;
    let count = topic.count;
    let refuse = |text| Err(MetadataError::new(ErrorCode::InvalidPartitions, text));
    if count == present {
        return refuse(format!("Topic already has {present} partition(s)."));
    }
    if count < present {
        return refuse(format!(
            "The topic {name} currently has {present} partition(s); {count} would not be an \
             increase."
        ));
    }
    Ok((count - present) as usize)
}

/// The topics that are listed once, and an error for each duplicate.
fn distinct_topics(
    request: &CreatePartitionsRequest,
) -> (Vec<&CreatePartitionsTopic>, Vec<CreatePartitionsTopicResult>) {
    let mut seen = BTreeMap::<&str, usize>::new();
    for topic in &request.topics {
        *seen.entry(&topic.name).or_default() += 1;
    }
    let mut once = Vec::new();
    let mut refused = Vec::new();
    for topic in &request.topics {
        match seen.remove(topic.name.as_str()) {
            None => {}
            Some(1) => once.push(topic),
            Some(_) => {
                let why = MetadataError::new(ErrorCode::InvalidRequest, "Duplicate topic name.");
                refused.push(result(&topic.name, Err(why)));
            }
        }
    }
    (once, refused)
}

fn refuse_all(
    request: &CreatePartitionsRequest,
    reason: &MetadataError,
) -> CreatePartitionsResponse {
    let (once, mut results) = distinct_topics(request);
    results.extend(once.iter().map(|topic| result(&topic.name, Err(reason.clone()))));
    CreatePartitionsResponse { throttle_time_ms: 0, results }
}

fn result(name: &str, grown: Result<(), MetadataError>) -> CreatePartitionsTopicResult {
    let (error_code, message) = MetadataError::fields(grown);
    // Kafka has no message for an unknown topic.
    let error_message = message.filter(|text| !text.is_empty());
    CreatePartitionsTopicResult { name: name.to_string(), error_code, error_message }
}
