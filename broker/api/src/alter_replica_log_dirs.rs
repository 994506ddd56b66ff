//! AlterReplicaLogDirs · key 34 · v1–2.
//!
//! The handler only notes the request in the table of all shards, where the owner of the partition
//! finds it within a second. As in Kafka, a path has to be spelled exactly, and if a partition is
//! listed under two directories, the last one counts. A partition that has no replica here gets
//! REPLICA_NOT_AVAILABLE or UNKNOWN_TOPIC_OR_PARTITION, but a later replica is created in the
//! directory.
//!
//! Ringlog's own field `shard` asks for a move between shards instead. A partition gets
//! REASSIGNMENT_IN_PROGRESS until it is on that shard, and INVALID_REQUEST if there is none.

use std::collections::BTreeMap;

use ringlog_ids::{DirIndex, ShardId};
use ringlog_metadata::TopicPartition;
use ringlog_metadata::access::Resource;
use ringlog_metadata::cluster::directories::is_cordoned;
use ringlog_metrics::audit::{Auditor, Change, Outcome};
use ringlog_metrics::offline::OfflineCause;
use ringlog_partition::datadir::several::LogMoveNames;
use ringlog_partition::replica::ReplicaRole;
use ringlog_partition::topics::PartitionLocation;
use ringlog_wire::Uuid;
use ringlog_wire::api::alter_replica_log_dirs::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult, AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse,
};
use ringlog_wire::error::ErrorCode;

use super::{HandlerOutcome, MetadataCache, PARTITIONS_MAX, Request, denied};

/// Answers an AlterReplicaLogDirs request.
pub fn handle(metadata: &MetadataCache, request: &Request<'_>) -> HandlerOutcome {
    let mut moves = Vec::new();
    let mut target = ShardId::FIRST;
    let auditor = metadata.auditor(request);
    let outcome = respond_to_each(request, |shard, path, name, index| {
        if shard == -1 {
            return audited_move(metadata, &auditor, path, name, index);
        }
        match shard_move(metadata, shard, name, index) {
            Ok(None) => ErrorCode::None,
            Ok(Some((partition, to))) => {
                moves.push(partition);
                target = to;
                ErrorCode::ReassignmentInProgress
            }
            Err(code) => code,
        }
    });
    match outcome {
        HandlerOutcome::Respond(response) if !moves.is_empty() => {
            HandlerOutcome::RespondAndMove(response, moves, target)
        }
        outcome => outcome,
    }
}

/// The move that brings a partition to `shard`, unless it is there.
fn shard_move(
    metadata: &MetadataCache,
    shard: i32,
    name: &str,
    index: i32,
) -> Result<Option<(TopicPartition, ShardId)>, ErrorCode> {
    let to = usize::try_from(shard).ok().filter(|it| *it < metadata.config.shards);
    let to = ShardId::at(to.ok_or(ErrorCode::InvalidRequest)?);
    let (partition, location) = metadata.placed(name, index)?;
    if metadata.role(partition) == ReplicaRole::NoReplica {
        return Err(ErrorCode::ReplicaNotAvailable);
    }
    let owner = if let PartitionLocation::OtherShard(it) = location { it } else { metadata.shard };
    Ok((owner != to).then_some((partition, to)))
}

/// Asks for a replica to move to the directory `path`, and writes the audit line for that.
fn audited_move(
    metadata: &MetadataCache,
    auditor: &Auditor,
    path: &str,
    name: &str,
    index: i32,
) -> ErrorCode {
    let partition = metadata.placed(name, index).ok().map(|(partition, _)| partition);
    let old_dir = partition.and_then(|partition| metadata.dirs.dir_of(partition));
    let old_path = old_dir.map_or("", |dir| &metadata.dirs.open[dir].path);
    let code = request_move(metadata, path, name, index).err().unwrap_or(ErrorCode::None);
    auditor.record(Change {
        action: "move-replica",
        resource: &Resource::topic(name),
        old: &format_args!("partition={index} directory={old_path}"),
        new: &format_args!("partition={index} directory={path}"),
        outcome: Outcome::of(code),
    });
    code
}

fn request_move(
    metadata: &MetadataCache,
    path: &str,
    name: &str,
    index: i32,
) -> Result<(), ErrorCode> {
    let refuse_if = |is_refused, code| if is_refused { Err(code) } else { Ok(()) };
    let dirs = &metadata.dirs;
    let is_too_long = LogMoveNames::new(name, index, Uuid::ZERO).is_none();
    refuse_if(is_too_long, ErrorCode::InvalidTopicException)?;
    refuse_if(dirs.absent.iter().any(|it| it.path == path), ErrorCode::KafkaStorageError)?;
    let dir = dirs
        .open
        .iter()
        .position(|it| it.path == path)
        .map(DirIndex::at)
        .ok_or(ErrorCode::LogDirNotFound)?;
    refuse_if(dirs.open[dir].is_down(), ErrorCode::KafkaStorageError)?;
    let known = metadata.placed(name, index).map(|(of, _)| of);
    let present = known.ok().and_then(|of| dirs.dir_of(of));
    // Naming the present directory cancels a move, which a cordon must not prevent.
    let is_barred = present != Some(dir) && is_cordoned(metadata.config_sources(), path);
    refuse_if(is_barred, ErrorCode::InvalidReplicaAssignment)?;
    if present.is_none() {
        dirs.assignments().prefer(name, index, dir);
    }
    let of = known?;
    // A move is the way out of a full disk.
    let is_offline =
        metadata.offline.cause(of.topic, of.index).is_some_and(|it| it != OfflineCause::DiskFull)
            || present.is_some_and(|it| dirs.open[it].is_down());
    refuse_if(is_offline, ErrorCode::KafkaStorageError)?;
    dirs.assignments().request(of, dir);
    refuse_if(
        present.is_none() || metadata.role(of) == ReplicaRole::NoReplica,
        ErrorCode::ReplicaNotAvailable,
    )
}

/// Answers a client that lacks the right on the cluster.
pub fn refuse(request: &Request<'_>) -> HandlerOutcome {
    respond_to_each(request, |_, _, _, _| denied::CODE)
}

/// Gives each partition the code that `decide` makes of its shard, directory, topic and index.
fn respond_to_each(
    request: &Request<'_>,
    mut decide: impl FnMut(i32, &str, &str, i32) -> ErrorCode,
) -> HandlerOutcome {
    let view = match AlterReplicaLogDirsRequest::decode(request.version, request.body) {
        Ok(view) => view,
        Err(error) => return HandlerOutcome::malformed(request.api, error),
    };
    let topics = view.dirs.iter().flat_map(|dir| &dir.topics);
    if topics.map(|topic| topic.partitions.len()).sum::<usize>() > PARTITIONS_MAX {
        let name = request.api.name;
        return HandlerOutcome::TooLarge(format!(
            "{name} names more than {PARTITIONS_MAX} partitions"
        ));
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
            error_code: decide(view.shard, path, name, partition_index),
        };
        let partitions = partitions.into_iter().map(one).collect();
        AlterReplicaLogDirTopicResult { topic_name: name.to_string(), partitions }
    });
    let response = AlterReplicaLogDirsResponse { throttle_time_ms: 0, results: results.collect() };
    HandlerOutcome::Respond(request.response_target().respond(&response))
}
