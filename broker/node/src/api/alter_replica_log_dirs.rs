//! AlterReplicaLogDirs · key 34 · v1–2.
//!
//! There is one log directory; any other path is LOG_DIR_NOT_FOUND. As in Kafka, if a partition is
//! listed under two directories, the last one counts, and a partition that has no replica on this
//! broker is REPLICA_NOT_AVAILABLE.

use std::collections::BTreeMap;
use std::path::Path;

use ringlog_partition::replica::Role;
use ringlog_wire::api::alter_replica_log_dirs::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult, AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse,
};
use ringlog_wire::error::ErrorCode;

use super::{Outcome, PARTITIONS_MAX, Request, World, denied};

/// Answers an AlterReplicaLogDirs request.
pub fn handle(world: &World, request: &Request<'_>) -> Outcome {
    let own = std::path::absolute(&world.config.data_dir);
    answer_each(request, |path, name, index| match world.placed(name, index) {
        _ if !own.as_ref().is_ok_and(|own| own == Path::new(path)) => ErrorCode::LogDirNotFound,
        Err(code) => code,
        Ok((of, _)) if world.role(of) == Role::NoReplica => ErrorCode::ReplicaNotAvailable,
        Ok((of, _)) if world.offline.cause(of.topic, of.index).is_some() => {
            ErrorCode::KafkaStorageError
        }
        Ok(_) => ErrorCode::None,
    })
}

/// Answers a client that lacks the right on the cluster.
pub fn refuse(request: &Request<'_>) -> Outcome {
    answer_each(request, |_, _, _| denied::CODE)
}

/// Gives each partition the code that `decide` makes of its directory, its topic and its index.
fn answer_each(request: &Request<'_>, decide: impl Fn(&str, &str, i32) -> ErrorCode) -> Outcome {
    let view = match AlterReplicaLogDirsRequest::decode(request.version, request.body) {
        Ok(view) => view,
        Err(error) => return Outcome::malformed(request.api, error),
    };
    let topics = view.dirs.iter().flat_map(|dir| &dir.topics);
    if topics.map(|topic| topic.partitions.len()).sum::<usize>() > PARTITIONS_MAX {
        let name = request.api.name;
        return Outcome::Close(format!("{name} names more than {PARTITIONS_MAX} partitions"));
    }
    let mut found = BTreeMap::<&str, BTreeMap<i32, &str>>::new();
    for dir in &view.dirs {
        for topic in &dir.topics {
            let of_topic = found.entry(&topic.name).or_default();
            of_topic.extend(topic.partitions.iter().map(|index| (*index, &*dir.path)));
        }
    }
    let results = found.into_iter().map(|(name, partitions)| {
        let one = |(partition_index, path)| AlterReplicaLogDirPartitionResult {
            partition_index,
            error_code: decide(path, name, partition_index),
        };
        let partitions = partitions.into_iter().map(one).collect();
        AlterReplicaLogDirTopicResult { topic_name: name.to_string(), partitions }
    });
    let response = AlterReplicaLogDirsResponse { throttle_time_ms: 0, results: results.collect() };
    Outcome::Reply(request.reply_to().answer(&response))
}
