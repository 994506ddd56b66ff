//! AlterReplicaLogDirs · key 34 · v1–2.
//!
//! There is one log directory; any other path is LOG_DIR_NOT_FOUND. As in Kafka, if a partition is
//! listed under two directories, the last one counts, and a partition that has no replica on this
//! broker is REPLICA_NOT_AVAILABLE.

use std::collections::BTreeMap;
use std::path::Path;

use ringlog_machines::partition::Role;
use ringlog_wire::api::alter_replica_log_dirs::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult, AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse,
};
use ringlog_wire::error::ErrorCode;

use super::{Outcome, PARTITIONS_MAX, Request, World};

/// Answers an AlterReplicaLogDirs request.
pub fn handle(world: &World, request: &Request<'_>) -> Outcome {
    let view = match AlterReplicaLogDirsRequest::decode(request.version, request.body) {
        Ok(view) => view,
        Err(error) => return Outcome::malformed(request.api, error),
    };
    let topics = view.dirs.iter().flat_map(|dir| &dir.topics);
    if topics.map(|topic| topic.partitions.len()).sum::<usize>() > PARTITIONS_MAX {
        let name = request.api.name;
        return Outcome::Close(format!("{name} names more than {PARTITIONS_MAX} partitions"));
    }
    let response = answer(world, &view);
    Outcome::Reply(request.reply_to().answer(&response))
}

fn answer(world: &World, view: &AlterReplicaLogDirsRequest) -> AlterReplicaLogDirsResponse {
    let own = std::path::absolute(&world.config.data_dir);
    let mut found = BTreeMap::<&str, BTreeMap<i32, bool>>::new();
    for dir in &view.dirs {
        let is_own = own.as_ref().is_ok_and(|own| own == Path::new(&dir.path));
        for topic in &dir.topics {
            let of_topic = found.entry(&topic.name).or_default();
            of_topic.extend(topic.partitions.iter().map(|index| (*index, is_own)));
        }
    }
    let results = found.into_iter().map(|(name, partitions)| {
        let one = |(partition_index, is_own): (i32, bool)| AlterReplicaLogDirPartitionResult {
            partition_index,
            error_code: match world.placed(name, partition_index) {
                _ if !is_own => ErrorCode::LogDirNotFound,
                Err(code) => code,
                Ok((of, _)) if world.role(of) == Role::NoReplica => ErrorCode::ReplicaNotAvailable,
                Ok((of, _)) if world.offline.cause(of.topic, of.index).is_some() => {
                    ErrorCode::KafkaStorageError
                }
                Ok(_) => ErrorCode::None,
            },
        };
        let partitions = partitions.into_iter().map(one).collect();
        AlterReplicaLogDirTopicResult { topic_name: name.to_string(), partitions }
    });
    AlterReplicaLogDirsResponse { throttle_time_ms: 0, results: results.collect() }
}
