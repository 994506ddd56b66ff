//! DescribeLogDirs · key 35 · v1–5.  v2: flexible.  v3: a top-level error code.  v4: the volume's
//! size.  v5: cordoned directories.
//!
//! A partition's size counts its batches, not preallocated space. The size of a volume is at most a
//! second old. As in Kafka, partitions without a replica here are left out without an error, and so
//! is the metadata log. A replica that is being moved appears in both of its directories.
//!
//! A request with an empty list of topics asks about the broker itself. Its response also has the
//! problems and warnings of `/health`, for `ringlog cluster status` and the console.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringlog_dirs::log_dirs::{LogDir, LogDirs};
use ringlog_ids::DirIndex;
use ringlog_metadata::TopicPartition;
use ringlog_metadata::cluster::directories::is_cordoned;
use ringlog_metrics::status::HealthFindings;
use ringlog_partition::replica::TopicName;
use ringlog_wire::api::describe_log_dirs::{
    DescribeLogDirsPartition, DescribeLogDirsRequest, DescribeLogDirsResponse,
    DescribeLogDirsResult, DescribeLogDirsTopic, ReplicaGrowth, WriteHealth,
};
use ringlog_wire::error::ErrorCode;

use super::{HandlerOutcome, MetadataCache, PARTITIONS_MAX, Request};
use crate::partitions::{MeasureSize, PartitionOperationList, Results};

/// A requested partition: its topic and its index.
type NamedPartition = (Arc<TopicName>, i32);

/// Answers a DescribeLogDirs request.
pub fn handle(
    metadata: &MetadataCache,
    request: &Request<'_>,
    body: DescribeLogDirsRequest,
) -> HandlerOutcome {
    let asked: Vec<NamedPartition> = match &body.topics {
        Some(topics)
            if topics.iter().map(|t| t.partitions.len()).sum::<usize>() > PARTITIONS_MAX =>
        {
            return HandlerOutcome::too_many_partitions(request.api);
        }
        Some(topics) => {
            // Unknown topics are left out of the response, so their names need not be kept.
            let here = topics.iter().filter_map(|asked| {
                Some((&metadata.topics.named(&asked.topic)?.name, &asked.partitions))
            });
            let all = here.flat_map(|(name, indexes)| {
                indexes.iter().map(move |index| (Arc::clone(name), *index))
            });
            all.collect()
        }
        None => {
            let topics = metadata.topics.ids().filter_map(|id| metadata.topics.with_id(id));
            let all = topics.flat_map(|topic| {
                let indexes = 0..topic.locations.len() as i32;
                indexes.map(|index| (Arc::clone(&topic.name), index))
            });
            all.collect()
        }
    };
    let mut subrequests = PartitionOperationList::new();
    for (name, index) in &asked {
        subrequests.push(metadata.placed(&name.name, *index), MeasureSize);
    }
    let dirs = Arc::clone(&metadata.dirs);
    let write_health = metadata.offline.write_health() as i8;
    let has_failed = write_health == WriteHealth::Failed as i8;
    let sources = metadata.config_sources();
    let cordons: Vec<_> = dirs.open.iter().map(|dir| is_cordoned(sources, &dir.path)).collect();
    let include_growth = body.include_growth;
    let describe = move |responses| {
        let topics = topics_by_dir(&dirs, asked, responses, include_growth);
        let open = dirs.open.iter().zip(topics).zip(cordons);
        let open = open.map(|((dir, topics), is_cordoned)| {
            if dir.is_down() || has_failed {
                offline(&dir.path)
            } else {
                online(dir, topics, is_cordoned, include_growth)
            }
        });
        let results = open.chain(dirs.absent.iter().map(|dir| offline(&dir.path))).collect();
        let unfit_dirs = dirs.open.iter().filter(|it| !it.is_fit()).map(|it| it.id).collect();
        DescribeLogDirsResponse { results, write_health, unfit_dirs, ..Default::default() }
    };
    if body.topics.is_some_and(|topics| topics.is_empty()) {
        return HandlerOutcome::Diagnose(request.respond_later(move |findings: HealthFindings| {
            let unreachable = findings.unreachable_brokers.iter();
            DescribeLogDirsResponse {
                unreachable_brokers: unreachable.map(|other| other.problem()).collect(),
                reached_brokers: findings.reached_brokers,
                shards: findings.shards,
                problems: findings.problems,
                warnings: findings.warnings,
                ..describe(Vec::new())
            }
        }));
    }
    request.call_partitions_unlimited(subrequests, describe)
}

/// The replicas of one directory, by their topics and indexes.
type Topics = BTreeMap<Box<str>, BTreeMap<i32, DescribeLogDirsPartition>>;

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

fn topics_by_dir(
    dirs: &LogDirs,
    asked: Vec<NamedPartition>,
    responses: Results<MeasureSize>,
    include_growth: bool,
) -> Vec<Topics> {
    let mut by_dir = vec![Topics::new(); dirs.open.len()];
    let assignments = dirs.assignments();
    for ((name, partition_index), response) in asked.into_iter().zip(responses) {
        let assignment = assignments.get(TopicPartition { topic: name.id, index: partition_index });
        let (Ok((extent, growth)), Some(assignment)) = (response, assignment) else { continue };
        let growth = if include_growth { growth } else { ReplicaGrowth::default() };
        let mut add = |dir: DirIndex, bytes, offset_lag| {
            let partition_size = signed(bytes);
            let is_future_key = dir != assignment.dir;
            let partition = DescribeLogDirsPartition {
                partition_index,
                partition_size,
                offset_lag,
                is_future_key,
                growth: growth.clone(),
            };
            match by_dir[dir].get_mut(&name.name) {
                Some(partitions) => _ = partitions.insert(partition_index, partition),
                None => {
                    _ = by_dir[dir].insert(name.name.clone(), [(partition_index, partition)].into())
                }
            }
        };
        add(assignment.dir, extent.bytes, 0);
        if assignment.wanted != assignment.dir {
            let copy =
                assignment.future.filter(|it| it.dir == assignment.wanted).unwrap_or_default();
            add(
                assignment.wanted,
                copy.bytes,
                extent.end_offset.saturating_sub(copy.end_offset).max(0),
            );
        }
    }
    by_dir
}

fn online(
    dir: &LogDir,
    topics: Topics,
    is_cordoned: bool,
    include_growth: bool,
) -> DescribeLogDirsResult {
    let topics = topics.into_iter().map(|(name, partitions)| DescribeLogDirsTopic {
        name: name.into(),
        partitions: partitions.into_values().collect(),
    });
    let space = dir.space.metrics();
    let if_known = |bytes| if space.total_bytes == 0 { -1 } else { signed(bytes) };
    DescribeLogDirsResult {
        error_code: ErrorCode::None,
        log_dir: dir.path.clone(),
        topics: topics.collect(),
        total_bytes: if_known(space.total_bytes),
        usable_bytes: if_known(space.free_bytes),
        is_cordoned,
        producer_bytes: if include_growth { if_known(space.available_bytes) } else { -1 },
    }
}

fn offline(path: &str) -> DescribeLogDirsResult {
    let error_code = ErrorCode::KafkaStorageError;
    let log_dir = path.into();
    DescribeLogDirsResult { error_code, log_dir, ..Default::default() }
}
