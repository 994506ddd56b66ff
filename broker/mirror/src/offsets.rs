//! Copies the committed offsets of the source's groups, and the start offsets of its share groups.
//! The records have the same offsets in both clusters, so nothing is translated.
//!
//! Invariants:
//! - An offset here never lies beyond the copy's high watermark. So a failover needs no further
//!   step, and its consumers skip none of the records that are written afterwards.
//! - A consumer group that has had members here is never written to, nor is a share group that has
//!   members here.
//! - Offsets are copied only for a topic that the source has just listed with the copy's id.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use regex::Regex;
use ringlog_client::{Admin, ErrorKind, Result};
use ringlog_metadata::mirror::{Difference, DifferenceKind, PartitionReport, TopicPhase};
use ringlog_wire::api::list_groups::ListedGroup;

use crate::cluster::Cluster;
use crate::compare::{self, of_group};
use crate::groups::{self, Commit, GroupKind, GroupOffsets};
use crate::node::OwnCluster;
use crate::source::{self, explain};
use crate::status::MirrorStatus;

/// The most groups that one request names.
const GROUPS_PER_REQUEST: usize = 200;
/// A group that no source has. Only an ACL for all groups lets the login ask about it.
const PROBE_GROUP: &str = "?ringlog-mirror-probe";
const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// What one round has done.
#[derive(Debug, Default)]
pub struct OffsetsRound {
    /// How many groups have offsets that follow the source.
    pub groups: usize,
    pub differences: Vec<Difference>,
    /// A hash of the source's offsets in the draining topics.
    pub digest: u64,
}

/// What a round does beside copying the changed offsets of consumer groups.
#[derive(Clone, Copy)]
pub struct RoundTasks {
    /// It looks for members in the source, and for groups that the source does not list.
    pub compares: bool,
    /// It also commits the unchanged offsets, so that they do not expire here.
    pub renews: bool,
    /// It writes to the share groups. Each such write is an audit line.
    pub writes_shares: bool,
}

/// The offset that a group gets here, if the source has `commit`.
fn capped(commit: &Commit, report: &PartitionReport) -> Commit {
    if commit.offset <= report.end {
        return commit.clone();
    }
    // The epoch belongs to a later record. With it, a consumer would look for a truncation.
    Commit { offset: report.end, leader_epoch: -1, metadata: commit.metadata.clone() }
}

fn has_members(group: &ListedGroup) -> bool {
    !group.protocol_type.is_empty() && !matches!(&*group.group_state, "Empty" | "Dead")
}

/// The partitions whose offsets are copied.
#[derive(Clone, Copy)]
pub struct CopiedTopics<'a> {
    pub status: &'a MirrorStatus,
    /// The topics that the source has with the ids from which they were copied.
    pub unchanged: &'a BTreeSet<String>,
}

impl<'a> CopiedTopics<'a> {
    /// The offsets of a source that does not continue the copy would name other records.
    fn report(self, topic: &str, index: i32) -> Option<&'a PartitionReport> {
        let topic = self.status.topics.get(self.unchanged.get(topic)?)?;
        topic.partitions.get(index as usize)?.as_ref().filter(|report| report.is_attached)
    }
}

/// Copies the offsets of one mirror's groups.
pub struct OffsetCopier<'a> {
    pub source: &'a mut Admin,
    pub target: &'a mut OwnCluster,
    pub copied: CopiedTopics<'a>,
    pub tasks: RoundTasks,
    pub round: OffsetsRound,
}

impl OffsetCopier<'_> {
    /// Copies the offsets of the groups that `wanted` matches.
    pub fn run(mut self, wanted: &Regex) -> Result<OffsetsRound> {
        // This comes first. A coordinator that fails later makes its list fail.
        let lacks_offsets_topic = self.tasks.compares && !self.check_coordinators()?;
        let mut has_groups = false;
        let mut here = BTreeMap::new();
        for broker in self.target.broker_ids()? {
            let listed = groups::list(self.target, broker)?;
            here.extend(listed.into_iter().map(|group| (group.group_id.to_string(), group)));
        }
        let brokers = self.source.broker_ids().map_err(explain)?;
        for broker in &brokers {
            let mut listed = groups::list(self.source, *broker).map_err(explain)?;
            has_groups |= !listed.is_empty();
            listed.retain(|group| wanted.is_match(&group.group_id));
            listed.sort_by_key(GroupKind::of);
            for of_kind in listed.chunk_by(|one, other| GroupKind::of(one) == GroupKind::of(other))
            {
                for listed in of_kind.chunks(GROUPS_PER_REQUEST) {
                    self.copy(*broker, listed, &here)?;
                }
            }
        }
        // The first group may have created the topic just now.
        if lacks_offsets_topic && has_groups && !self.check_coordinators()? {
            self.note_unseen_coordinators("the source hides");
        }
        // A narrow --groups spares the operator the daily warning, but proves nothing.
        let probes = self.tasks.compares || wanted.is_match(PROBE_GROUP);
        if let Some(broker) = brokers.first().filter(|_| probes) {
            self.check_rights(*broker)?;
        }
        Ok(self.round)
    }

    /// No broker lists a group whose coordinator is offline. Returns false if the source says that
    /// it has no topic for the offsets.
    fn check_coordinators(&mut self) -> Result<bool> {
        match source::named_topic(self.source, OFFSETS_TOPIC) {
            Ok(None) => return Ok(false),
            Ok(Some(topic)) => {
                if topic.partitions.iter().any(|partition| partition.leader_id < 0) {
                    self.round.differences.push(Difference::lasting(format!(
                        "some groups have no coordinator in the source, because a partition of \
                         {OFFSETS_TOPIC} has no leader there"
                    )));
                }
            }
            Err(error) if error.kind == ErrorKind::NotAuthorized => {
                self.note_unseen_coordinators("the login lacks Describe on");
            }
            Err(error) => return Err(explain(error)),
        }
        Ok(true)
    }

    fn note_unseen_coordinators(&mut self, why: &str) {
        let text = format!(
            "{why} the topic {OFFSETS_TOPIC}, so groups whose coordinator is offline would go \
             unnoticed"
        );
        self.round.differences.push(Difference::lasting(text).of_all(DifferenceKind::HiddenGroups));
    }

    /// The source may hide groups, which ListGroups does without an error.
    fn check_rights(&mut self, broker: i32) -> Result<()> {
        let probe = [PROBE_GROUP.into()];
        let probe = GroupKind::Consumer.offsets(self.source, broker, &probe, |_, _| false);
        let results = probe.map_err(explain)?.into_values();
        if results.filter_map(Result::err).any(|error| error.kind == ErrorKind::NotAuthorized) {
            let text = "the login lacks Describe on the group '*', so the source may hide groups \
                        whose offsets are then not copied";
            self.round
                .differences
                .push(Difference::lasting(text).of_all(DifferenceKind::HiddenGroups));
        }
        Ok(())
    }

    /// Copies the offsets of some groups of one kind that the source's `broker` coordinates. `here`
    /// has this cluster's groups.
    fn copy(
        &mut self,
        broker: i32,
        listed: &[ListedGroup],
        here: &BTreeMap<String, ListedGroup>,
    ) -> Result<()> {
        let copied = self.copied;
        let kind = GroupKind::of(&listed[0]);
        let is_copied = |topic: &str, index| copied.report(topic, index).is_some();
        let ids = Vec::from_iter(listed.iter().map(|group| group.group_id.to_string()));
        let mut wanted = BTreeMap::new();
        for (id, found) in kind.offsets(self.source, broker, &ids, is_copied).map_err(explain)? {
            match found {
                Ok(offsets) => drop(wanted.insert(id, offsets)),
                Err(error) if error.kind == ErrorKind::NotAuthorized => {
                    let what = "is not copied: the login lacks Describe on it";
                    self.round.differences.push(of_group(&id, Difference::lasting, what, []));
                }
                // The group was deleted meanwhile, or is of a type without offsets.
                Err(error) if error.kind == ErrorKind::NotFound => {}
                Err(error) => return Err(explain(error)),
            }
        }
        if self.tasks.compares {
            self.watch_drain(&wanted);
            self.find_members(broker, listed, &wanted)?;
        }
        wanted.retain(|id, offsets| !offsets.is_empty() || here.contains_key(id));
        if wanted.is_empty() {
            return Ok(());
        }
        let ids = wanted.keys().cloned().collect();
        for (coordinator, mut ids) in groups::coordinators(self.target, ids)? {
            for id in
                ids.extract_if(.., |id| here.get(id).is_some_and(|it| GroupKind::of(it) != kind))
            {
                let what = "is of another kind here. To copy it, run `ringlog group delete` here";
                self.round.differences.push(of_group(
                    &id,
                    Difference::lasting,
                    what,
                    wanted[&id].keys(),
                ));
            }
            if ids.is_empty() {
                continue;
            }
            for (id, present) in kind.offsets(self.target, coordinator, &ids, is_copied)? {
                let present = match present {
                    Err(error) if error.kind == ErrorKind::NotFound => GroupOffsets::new(),
                    present => present?,
                };
                let group = GroupHere { id: &id, kind, coordinator, listed: here.get(&id) };
                self.write(&group, &wanted[&id], &present)?;
            }
        }
        Ok(())
    }

    /// Notes whether the groups move in the draining topics.
    fn watch_drain(&mut self, groups: &BTreeMap<String, GroupOffsets>) {
        for (id, offsets) in groups {
            for ((topic, index), commit) in offsets {
                if self.copied.status.topics[topic].phase() == TopicPhase::Draining {
                    // A sum does not depend on the order in which the source lists its groups.
                    let mut hasher = DefaultHasher::new();
                    (id, topic, index, commit).hash(&mut hasher);
                    self.round.digest = self.round.digest.wrapping_add(hasher.finish());
                }
            }
            let unstable = offsets.iter().filter(|(_, commit)| commit.is_none());
            let unstable = Vec::from_iter(unstable.map(|(key, _)| key));
            if !unstable.is_empty() {
                let what = "has offsets in an open transaction";
                self.round.differences.push(of_group(id, Difference::passing, what, unstable));
            }
        }
    }

    /// Notes the groups whose members in the source may have read more than they have committed.
    fn find_members(
        &mut self,
        broker: i32,
        listed: &[ListedGroup],
        offsets: &BTreeMap<String, GroupOffsets>,
    ) -> Result<()> {
        let live =
            listed.iter().filter(|it| has_members(it) && offsets.contains_key(&*it.group_id));
        let ids = Vec::from_iter(live.map(|group| group.group_id.to_string()));
        for (id, described) in self.source.members_at(broker, &ids).map_err(explain)? {
            let Some(offsets) = offsets.get(&id) else { continue };
            let difference = match described {
                Ok(group) if group.members.is_empty() => None,
                Ok(group) if group.lacks_assignments => {
                    let what = "has members in the source, whose assignments are too large to read";
                    Some(of_group(&id, Difference::passing, what, []))
                }
                Ok(group) => {
                    let mut assigned = Vec::new();
                    for (topic, indexes) in group.members.iter().flat_map(|it| &it.assignment) {
                        assigned.extend(indexes.iter().map(|index| (topic.clone(), *index)));
                    }
                    let report_of = |topic: &str, index| self.copied.report(topic, index);
                    compare::live_group(&id, offsets, &assigned, report_of)
                }
                Err(error) => {
                    let what = format!("the members of group {id}");
                    let difference = compare::unreadable(&what, &explain(error.clone()));
                    // The group may just have been deleted.
                    let is_passing = difference.is_passing || error.kind == ErrorKind::NotFound;
                    Some(Difference { is_passing, ..difference }.named(DifferenceKind::Group, &id))
                }
            };
            self.round.differences.extend(difference);
        }
        Ok(())
    }

    /// Gives a group the source's offsets, or notes why it keeps the `present` ones.
    fn write(
        &mut self,
        group: &GroupHere<'_>,
        of_source: &GroupOffsets,
        present: &GroupOffsets,
    ) -> Result<()> {
        let GroupHere { id, kind, coordinator, .. } = *group;
        let mut wanted = GroupOffsets::new();
        for (key, commit) in of_source {
            let report = self.copied.report(&key.0, key.1).expect("the others were left out");
            // An offset that a transaction is about to change stays as it is.
            let commit = commit.as_ref().map(|commit| capped(commit, report));
            wanted.insert(key.clone(), commit.or_else(|| present.get(key).cloned().flatten()));
        }
        if let Some(why) = group.obstacle() {
            self.round.differences.extend(compare::unwritten_group(id, why, &wanted, present));
            return Ok(());
        }
        let mut surplus = present.clone();
        surplus.retain(|key, _| !wanted.contains_key(key));
        let why = "the source has none there";
        self.round.differences.extend(compare::unwritten_group(
            id,
            why,
            &GroupOffsets::new(),
            &surplus,
        ));

        let (may_write, renews) = match kind {
            GroupKind::Consumer => (true, self.tasks.renews),
            // Start offsets do not expire.
            GroupKind::Share => (self.tasks.writes_shares, false),
        };
        let changed = wanted.iter().filter(|(key, it)| renews || present.get(*key) != Some(*it));
        let changed =
            Vec::from_iter(changed.filter_map(|(key, it)| Some((key.clone(), it.clone()?))));
        if may_write
            && !changed.is_empty()
            && let Err(error) = kind.commit(self.target, coordinator, id, changed)
        {
            if error.is_transient() {
                return Err(error);
            }
            let what = format!("cannot be committed here: {error}");
            self.round.differences.push(of_group(id, Difference::lasting, &what, wanted.keys()));
            return Ok(());
        }
        self.round.groups += usize::from(!wanted.is_empty());
        Ok(())
    }
}

/// A group of this cluster, which need not exist yet.
struct GroupHere<'a> {
    id: &'a str,
    kind: GroupKind,
    coordinator: i32,
    listed: Option<&'a ListedGroup>,
}

impl GroupHere<'_> {
    /// Why the mirror does not write to the group.
    fn obstacle(&self) -> Option<&'static str> {
        let listed = self.listed?;
        match self.kind {
            // Only the first member gives a group its protocol type, and it stays after the last.
            GroupKind::Consumer if !listed.protocol_type.is_empty() => {
                Some("it has had members here")
            }
            GroupKind::Share if has_members(listed) => Some("it has members here"),
            GroupKind::Consumer | GroupKind::Share => None,
        }
    }
}
