//! Moves the committed offsets of a group, or the start offsets of a share group, in two steps: a
//! plan that changes nothing, and its application.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_wire::api::Api;
use ringlog_wire::api::alter_share_group_offsets::{
    self, AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsRequestTopic, AlterShareGroupOffsetsResponse,
};
use ringlog_wire::api::offset_commit::{
    self, OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
    OffsetCommitResponse,
};
use ringlog_wire::api::offset_delete::{
    self, OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
    OffsetDeleteResponse,
};
use serde::{Deserialize, Serialize};

use crate::error::{Error, ErrorKind, Result, only};
use crate::group::{GroupDescription, check_group};
use crate::handle::{Admin, PartitionKey, by_topic};
use crate::offsets::OffsetBounds;

/// The versions that take the names of topics.
pub(crate) const OFFSET_COMMIT: Api = Api { max: 9, ..offset_commit::API };

/// Partitions of one topic.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct PartitionSelection {
    /// The topic's name.
    pub topic: String,
    /// The indexes of the partitions. If there are none, all partitions are meant.
    #[serde(default)]
    pub partitions: Vec<i32>,
}

/// Where a reset moves the offsets. An offset outside a partition becomes its start or its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ResetTarget {
    /// To the oldest message.
    Earliest,
    /// Behind the newest message.
    Latest,
    /// To this offset.
    Offset(i64),
    /// To the first message at or after this time, in milliseconds since 1970.
    Time(i64),
    /// By this many offsets from the committed offset. A negative number moves back.
    Shift(i64),
}

/// What a reset would do.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ResetPlan {
    /// The group id.
    pub group: String,
    /// Whether the group does not exist, so that the reset would create it.
    pub is_new: bool,
    /// Whether the group is a share group, or is to be created as one.
    #[serde(default)]
    pub is_share: bool,
    /// How many members the group has. The broker refuses the reset unless there are none.
    pub members: usize,
    /// The partitions, sorted.
    pub partitions: Vec<ResetPartition>,
    /// The other partitions of these topics that have no committed offset, as `TOPIC-INDEX`. A
    /// consumer begins there where its `auto.offset.reset` says.
    #[serde(default)]
    pub without_offset: Vec<String>,
}

/// What a reset would do to one partition.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ResetPartition {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The offset that is committed now, if there is one.
    pub committed: Option<i64>,
    /// The offset that the reset commits.
    pub new_offset: i64,
    /// The partition's first offset.
    pub start_offset: i64,
    /// The partition's high watermark.
    pub end_offset: i64,
}

/// What a reset needs to know of a partition's log.
#[derive(Clone, Copy)]
struct LogPositions {
    bounds: OffsetBounds,
    /// The first offset at the target's time, or -1 if there is none.
    at_time: i64,
}

fn new_offset(
    (topic, partition): PartitionKey,
    committed: Option<i64>,
    LogPositions { bounds, at_time }: LogPositions,
    target: ResetTarget,
) -> Result<ResetPartition> {
    let wanted = match (target, committed) {
        (ResetTarget::Earliest, _) => bounds.start,
        (ResetTarget::Latest, _) => bounds.end,
        (ResetTarget::Offset(offset), _) => offset,
        (ResetTarget::Time(_), _) => bounds.found_or_end(at_time),
        (ResetTarget::Shift(by), Some(committed)) => committed.saturating_add(by),
        (ResetTarget::Shift(_), None) => {
            let why = format!("{topic}-{partition} has no committed offset to shift");
            return Err(Error::invalid(why));
        }
    };
    Ok(ResetPartition {
        topic,
        partition,
        committed,
        new_offset: bounds.nearest(wanted),
        start_offset: bounds.start,
        end_offset: bounds.end,
    })
}

impl Admin {
    /// Works out a reset of the `chosen` partitions, or of all partitions for which the group has
    /// committed an offset. This changes nothing.
    ///
    /// # Errors
    /// A topic or a partition does not exist or has no leader. Nothing is chosen and the group has
    /// no offsets. Or a shift lacks a committed offset to start from.
    pub fn plan_reset(
        &mut self,
        name: &str,
        chosen: &[PartitionSelection],
        target: ResetTarget,
    ) -> Result<ResetPlan> {
        let group = match self.group_without_lag(name) {
            Err(error) if error.kind == ErrorKind::NotFound && !chosen.is_empty() => None,
            group => Some(group?),
        };
        only(self.plan_resets(&[(name, group.as_ref())], chosen, target)?)
    }

    /// Like [`Admin::plan_reset`], for many groups. Each has its description if it exists.
    ///
    /// # Errors
    /// As for [`Admin::plan_reset`], for any of the groups.
    pub fn plan_resets(
        &mut self,
        groups: &[(&str, Option<&GroupDescription>)],
        chosen: &[PartitionSelection],
        target: ResetTarget,
    ) -> Result<Vec<ResetPlan>> {
        if groups.is_empty() {
            return Ok(Vec::new());
        }
        let mut chosen_keys = BTreeSet::new();
        for PartitionSelection { topic, partitions } in chosen {
            chosen_keys.extend(self.partitions(topic, partitions)?);
        }
        let mut commits = Vec::new();
        for (name, group) in groups {
            let known = group.iter().flat_map(|group| &group.partitions);
            let known =
                known.filter_map(|it| Some(((it.topic.clone(), it.partition), it.committed?)));
            let known = BTreeMap::from_iter(known);
            let moved: Vec<_> = if chosen.is_empty() {
                known.iter().map(|(key, committed)| (key.clone(), Some(*committed))).collect()
            } else {
                chosen_keys.iter().map(|key| (key.clone(), known.get(key).copied())).collect()
            };
            if moved.is_empty() {
                return Err(Error::invalid(format!("group {name} has no offsets. Name a topic")));
            }
            commits.push((moved, known));
        }
        let keys =
            BTreeSet::from_iter(commits.iter().flat_map(|(moved, _)| moved).map(|(key, _)| key));
        let keys = Vec::from_iter(keys.into_iter().cloned());
        let logs = self.retrying(|admin| admin.log_positions(&keys, target))?;
        let mut plans = Vec::new();
        for ((name, group), (commits, known)) in groups.iter().zip(commits) {
            let mut without_offset = Vec::new();
            for (topic, _) in by_topic(commits.iter().map(|(key, _)| (&key.0, ()))) {
                for index in self.known_partitions(&topic) {
                    let key = (topic.clone(), index);
                    if !known.contains_key(&key) && !chosen_keys.contains(&key) {
                        without_offset.push(format!("{topic}-{index}"));
                    }
                }
            }
            let partitions = commits.into_iter().map(|(key, committed)| {
                let log = logs[&key];
                new_offset(key, committed, log, target)
            });
            plans.push(ResetPlan {
                group: name.to_string(),
                is_new: group.is_none(),
                is_share: group.is_some_and(GroupDescription::is_share),
                members: group.map_or(0, |group| group.members.len()),
                partitions: partitions.collect::<Result<_>>()?,
                without_offset,
            });
        }
        Ok(plans)
    }

    fn log_positions(
        &mut self,
        keys: &[PartitionKey],
        target: ResetTarget,
    ) -> Result<BTreeMap<PartitionKey, LogPositions>> {
        let topics = by_topic(keys.iter().map(|key| (&key.0, ()))).map(|(name, _)| name);
        self.metadata(Some(&topics.collect::<Vec<_>>()))?;
        // The ends are read first, so that a message that arrives in between is not passed over.
        let bounds = self.bounds(keys, false);
        let mut at_time = match target {
            ResetTarget::Time(time) => self.offsets(keys, time.max(0), false),
            _ => BTreeMap::new(),
        };
        let mut logs = BTreeMap::new();
        for (key, bounds) in bounds {
            let bounds = bounds?;
            let at_time = at_time.remove(&key).transpose()?.unwrap_or(-1);
            logs.insert(key, LogPositions { bounds, at_time });
        }
        Ok(logs)
    }

    /// Commits the new offsets of a plan.
    ///
    /// # Errors
    /// The group has members, or the user lacks Read on the group or on a topic. If only some
    /// topics are refused, the offsets of the others are committed.
    pub fn apply_reset(&mut self, plan: &ResetPlan) -> Result<()> {
        self.metadata(Some(&[]))?;
        if plan.is_share { self.alter_start_offsets(plan) } else { self.commit_offsets(plan) }
    }

    /// Deletes the offsets that a group has committed for the `chosen` partitions, and returns
    /// those partitions.
    ///
    /// # Errors
    /// The group or a partition does not exist, a member reads one of the topics, or the user lacks
    /// Delete on the group. If only some topics are refused, the offsets of the others are deleted.
    pub fn delete_offsets(
        &mut self,
        group: &str,
        chosen: &[PartitionSelection],
    ) -> Result<BTreeSet<(String, i32)>> {
        let mut keys = BTreeSet::new();
        for PartitionSelection { topic, partitions } in chosen {
            keys.extend(self.partitions(topic, partitions)?);
        }
        let mut request = OffsetDeleteRequest { group_id: group.into(), topics: Vec::new() };
        for (name, indexes) in by_topic(keys.iter().map(|(topic, index)| (topic, *index))) {
            let partitions = indexes
                .into_iter()
                .map(|partition_index| OffsetDeleteRequestPartition { partition_index })
                .collect();
            request.topics.push(OffsetDeleteRequestTopic { name, partitions });
        }
        self.retrying(|admin| {
            let coordinator = admin.coordinator(group)?;
            let response: OffsetDeleteResponse =
                admin.call_at(coordinator, &offset_delete::API, &request)?;
            check_group(group, response.error_code, &None)?;
            for topic in &response.topics {
                let subject = Some(format!("cannot delete the offsets of topic {}", topic.name));
                for partition in &topic.partitions {
                    check_group(group, partition.error_code, &subject)?;
                }
            }
            Ok(())
        })?;
        Ok(keys)
    }

    fn alter_start_offsets(&mut self, plan: &ResetPlan) -> Result<()> {
        let start = |it: &ResetPartition| AlterShareGroupOffsetsRequestPartition {
            partition_index: it.partition,
            start_offset: it.new_offset,
        };
        let topics = by_topic(plan.partitions.iter().map(|it| (&it.topic, start(it))));
        let topics = topics.map(|(topic_name, partitions)| AlterShareGroupOffsetsRequestTopic {
            topic_name,
            partitions,
        });
        let group_id = plan.group.clone();
        let topics = topics.collect();
        let request = AlterShareGroupOffsetsRequest { group_id, topics };
        self.retrying(|admin| {
            let coordinator = admin.coordinator(&plan.group)?;
            let response: AlterShareGroupOffsetsResponse =
                admin.call_at(coordinator, &alter_share_group_offsets::API, &request)?;
            check_group(&plan.group, response.error_code, &response.error_message)?;
            response.responses.iter().try_for_each(|topic| {
                let mut codes = topic.partitions.iter().map(|it| it.error_code);
                let subject = Some(format!("cannot reset topic {}", topic.topic_name));
                codes.try_for_each(|code| check_group(&plan.group, code, &subject))
            })
        })
    }

    fn commit_offsets(&mut self, plan: &ResetPlan) -> Result<()> {
        let commit = |it: &ResetPartition| OffsetCommitRequestPartition {
            partition_index: it.partition,
            committed_offset: it.new_offset,
            ..Default::default()
        };
        let topics = by_topic(plan.partitions.iter().map(|it| (&it.topic, commit(it))));
        let topics = topics.map(|(name, partitions)| OffsetCommitRequestTopic {
            name,
            partitions,
            ..Default::default()
        });
        let group_id = plan.group.clone();
        let topics = topics.collect();
        let request = OffsetCommitRequest { group_id, topics, ..Default::default() };
        self.retrying(|admin| {
            let coordinator = admin.coordinator(&plan.group)?;
            let response: OffsetCommitResponse =
                admin.call_at(coordinator, &OFFSET_COMMIT, &request)?;
            response.topics.iter().try_for_each(|topic| {
                let mut codes = topic.partitions.iter().map(|it| it.error_code);
                let subject = Some(format!("cannot commit for topic {}", topic.name));
                codes.try_for_each(|code| check_group(&plan.group, code, &subject))
            })
        })
    }
}
