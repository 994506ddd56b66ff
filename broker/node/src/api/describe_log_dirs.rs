//! DescribeLogDirs · key 35 · v1–5.  v2: flexible.  v3: a top-level error code.  v4: the volume's
//! size.  v5: cordoned directories.
//!
//! There is only one data directory, so there are no future replicas, the offset lag is always 0,
//! and the directory is never cordoned. A partition's size counts its batches, not preallocated
//! space. As in Kafka, partitions without a replica here are left out without an error, and so is
//! the metadata log.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringlog_partition::replica::TopicName;
use ringlog_wire::api::describe_log_dirs::{
    DescribeLogDirsPartition, DescribeLogDirsRequest, DescribeLogDirsResponse,
    DescribeLogDirsResult, DescribeLogDirsTopic,
};
use ringlog_wire::error::ErrorCode;

use super::outcome::PartitionCall;
use super::partitions::{Answer, Answers, PartitionRequest};
use super::{Outcome, PARTITIONS_MAX, Request, World};

/// A requested partition: its topic and its index.
type NamedPartition = (Arc<TopicName>, i32);

/// Answers a DescribeLogDirs request.
pub fn handle(world: &World, request: &Request<'_>, body: DescribeLogDirsRequest) -> Outcome {
    let asked: Vec<NamedPartition> = match &body.topics {
        Some(topics)
            if topics.iter().map(|t| t.partitions.len()).sum::<usize>() > PARTITIONS_MAX =>
        {
            return Outcome::too_many_partitions(request.api);
        }
        Some(topics) => {
            // Unknown topics are left out of the response, so their names need not be kept.
            let here = topics.iter().filter_map(|asked| {
                Some((&world.topics.named(&asked.topic)?.name, &asked.partitions))
            });
            let all = here.flat_map(|(name, indexes)| {
                indexes.iter().map(move |index| (Arc::clone(name), *index))
            });
            all.collect()
        }
        None => {
            let topics = world.topics.ids().filter_map(|id| world.topics.with_id(id));
            let all = topics.flat_map(|topic| {
                let indexes = 0..topic.places.len() as i32;
                indexes.map(|index| (Arc::clone(&topic.name), index))
            });
            all.collect()
        }
    };
    let subrequests = asked.iter().map(|(name, index)| {
        world.placed(&name.name, *index).map(|(of, place)| (of, place, PartitionRequest::Size))
    });
    let subrequests: Vec<_> = subrequests.collect();
    let dir = world.config.data_dir.display().to_string();
    let fitness = world.offline.fitness() as i8;
    let respond = request.respond(move |answers| DescribeLogDirsResponse {
        fitness,
        ..response(dir, asked, answers)
    });
    Outcome::CallPartitions(PartitionCall { subrequests, with_volume: true, respond })
}

fn response(dir: String, asked: Vec<NamedPartition>, answers: Answers) -> DescribeLogDirsResponse {
    let mut topics: BTreeMap<Box<str>, Vec<DescribeLogDirsPartition>> = BTreeMap::new();
    let mut volume = (-1, -1);
    let mut answers = answers.into_iter();
    for ((name, partition_index), answer) in asked.into_iter().zip(answers.by_ref()) {
        let Ok(Answer::Size(bytes)) = answer else { continue };
        let partition = DescribeLogDirsPartition {
            partition_index,
            partition_size: i64::try_from(bytes).unwrap_or(i64::MAX),
            offset_lag: 0,
            is_future_key: false,
        };
        match topics.get_mut(&name.name) {
            Some(partitions) => partitions.push(partition),
            None => {
                topics.insert(name.name.clone(), vec![partition]);
            }
        }
    }
    if let Some(Ok(Answer::Volume(total, usable))) = answers.next() {
        let bytes = |count| i64::try_from(count).unwrap_or(i64::MAX);
        volume = (bytes(total), bytes(usable));
    }
    let topics = topics.into_iter().map(|(name, mut partitions)| {
        partitions.sort_unstable_by_key(|partition| partition.partition_index);
        partitions.dedup_by_key(|partition| partition.partition_index);
        DescribeLogDirsTopic { name: name.into(), partitions }
    });
    let result = DescribeLogDirsResult {
        error_code: ErrorCode::None,
        log_dir: dir,
        topics: topics.collect(),
        total_bytes: volume.0,
        usable_bytes: volume.1,
        is_cordoned: false,
    };
    DescribeLogDirsResponse { results: vec![result], ..Default::default() }
}
