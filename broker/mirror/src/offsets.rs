//! Copies the committed offsets of the source's groups. The records have the same offsets in both
//! clusters, so nothing is translated.
//!
//! Invariants:
//! - An offset here never lies beyond the copy's high watermark. So a failover needs no further
//!   step, and its consumers skip none of the records that are written afterwards.
//! - A group that has had members here is never written to.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use regex::Regex;
use ringlog_client::{ErrorKind, Result};
use ringlog_metadata::mirror::{PartitionReport, TopicPhase};
use ringlog_wire::api::list_groups::ListedGroup;

use crate::cluster::Cluster;
use crate::groups::{self, Commit, GroupOffsets};
use crate::source::explain;
use crate::status::MirrorStatus;

/// The most groups that one request names.
const GROUPS_PER_REQUEST: usize = 200;
/// The most groups that a round names for each kind of finding.
const NAMED_MAX: usize = 20;
/// The most groups that a round looks for after they have vanished from the source's lists.
const VANISHED_MAX: usize = 200;
/// A group that no source has. Only an ACL for all groups lets the login ask about it.
const PROBE_GROUP: &str = "?ringlog-mirror-probe";

/// What one round has done.
#[derive(Debug, Default)]
pub struct OffsetsRound {
    /// How many groups have offsets that follow the source.
    pub groups: usize,
    /// The groups that are left out, and why.
    pub warnings: Vec<String>,
    /// What the draining topics have to wait for.
    pub waits_for: Vec<String>,
    /// A hash of the source's offsets in the draining topics.
    pub digest: u64,
    /// The groups that have offsets in the mirror's topics.
    pub known: BTreeSet<String>,
}

/// Adds a line about a group, unless there are many already. A stranger may have chosen its id.
fn note(lines: &mut Vec<String>, group: &str, what: &str) {
    if lines.len() < NAMED_MAX {
        lines.push(format!("group {group:.200} {what}"));
    }
}

/// The offset that a group gets here, if the source has `commit`.
fn capped(commit: &Commit, report: &PartitionReport) -> Commit {
    if commit.offset <= report.end {
        return commit.clone();
    }
    // The epoch belongs to a later record. With it, a consumer would look for a truncation.
    Commit { offset: report.end, leader_epoch: -1, metadata: commit.metadata.clone() }
}

/// Whether a group of the source may still commit.
fn has_members(group: &ListedGroup) -> bool {
    !group.protocol_type.is_empty() && !matches!(&*group.group_state, "Empty" | "Dead")
}

/// Copies the offsets of one mirror's groups.
pub struct OffsetCopier<'a, S, T> {
    pub source: &'a mut S,
    pub target: &'a mut T,
    pub status: &'a MirrorStatus,
    pub round: OffsetsRound,
}

impl<'a, S: Cluster, T: Cluster> OffsetCopier<'a, S, T> {
    /// Copies the offsets of the groups that `wanted` matches. `earlier` is
    /// [`OffsetsRound::known`] of the round before.
    pub fn run(mut self, wanted: &Regex, earlier: &BTreeSet<String>) -> Result<OffsetsRound> {
        let brokers = self.source.broker_ids().map_err(explain)?;
        for broker in &brokers {
            let mut listed = groups::list(self.source, *broker).map_err(explain)?;
            // A share group has no offsets of this kind.
            listed
                .retain(|group| wanted.is_match(&group.group_id) && group.protocol_type != "share");
            for listed in listed.chunks(GROUPS_PER_REQUEST) {
                self.copy(*broker, listed)?;
            }
        }
        self.find_vanished(earlier)?;
        if let Some(broker) = brokers.first().filter(|_| wanted.is_match(PROBE_GROUP)) {
            self.check_rights(*broker)?;
        }
        Ok(self.round)
    }

    /// No broker lists a group whose coordinator is offline. A promotion has to wait for such a
    /// group, because its last commit may not have been copied.
    fn find_vanished(&mut self, earlier: &BTreeSet<String>) -> Result<()> {
        let vanished = earlier.difference(&self.round.known).take(VANISHED_MAX);
        for id in Vec::from_iter(vanished.cloned()) {
            if groups::lacks_coordinator(self.source, &id).map_err(explain)? {
                note(&mut self.round.waits_for, &id, "has no coordinator in the source");
                self.round.known.insert(id);
            }
        }
        Ok(())
    }

    /// Warns if the source may hide groups, which ListGroups does without an error.
    fn check_rights(&mut self, broker: i32) -> Result<()> {
        let probe = groups::offsets(self.source, broker, &[PROBE_GROUP.into()], |_, _| false);
        let results = probe.map_err(explain)?.into_values();
        if results.filter_map(Result::err).any(|error| error.kind == ErrorKind::NotAuthorized) {
            self.round.warnings.push(
                "the login lacks Describe on the group '*', so the source may hide groups whose \
                 offsets are then not copied. Grant that right, or name the groups with --groups"
                    .into(),
            );
        }
        Ok(())
    }

    /// The report of a partition whose offsets are copied. The offsets of a source that does not
    /// continue the copy would name other records.
    fn report(status: &'a MirrorStatus, topic: &str, index: i32) -> Option<&'a PartitionReport> {
        let topic = status.topics.get(topic).filter(|topic| topic.phase().copies())?;
        topic.partitions.get(index as usize)?.as_ref().filter(|report| report.is_attached)
    }

    /// Copies the offsets of some groups that the source's `broker` coordinates.
    fn copy(&mut self, broker: i32, listed: &[ListedGroup]) -> Result<()> {
        let status = self.status;
        let is_copied = |topic: &str, index| Self::report(status, topic, index).is_some();
        let ids = Vec::from_iter(listed.iter().map(|group| group.group_id.clone()));
        let mut found = groups::offsets(self.source, broker, &ids, is_copied).map_err(explain)?;
        let mut wanted = BTreeMap::new();
        for group in listed {
            let id = &group.group_id;
            match found.remove(id) {
                Some(Ok(offsets)) if !offsets.is_empty() => {
                    self.watch_drain(group, &offsets);
                    self.round.known.insert(id.clone());
                    wanted.insert(id.clone(), offsets);
                }
                Some(Err(error)) if error.kind == ErrorKind::NotAuthorized => {
                    note(
                        &mut self.round.warnings,
                        id,
                        "is not copied: the login lacks Describe on it",
                    );
                }
                // The group was deleted meanwhile, or is of a type without offsets.
                Some(Err(error)) if error.kind == ErrorKind::NotFound => {}
                Some(Err(error)) => return Err(explain(error)),
                Some(Ok(_)) | None => {}
            }
        }
        if wanted.is_empty() {
            return Ok(());
        }
        for (coordinator, ids) in
            groups::coordinators(self.target, wanted.keys().cloned().collect())?
        {
            self.write(coordinator, ids, &wanted)?;
        }
        Ok(())
    }

    /// Notes whether a group may still move in the draining topics.
    fn watch_drain(&mut self, group: &ListedGroup, offsets: &GroupOffsets) {
        let mut is_unstable = false;
        let mut is_behind = false;
        for ((topic, index), commit) in offsets {
            if self.status.topics[topic].phase() != TopicPhase::Draining {
                continue;
            }
            // A sum does not depend on the order in which the source lists its groups.
            let mut hasher = DefaultHasher::new();
            (&group.group_id, topic, index, commit).hash(&mut hasher);
            self.round.digest = self.round.digest.wrapping_add(hasher.finish());
            let end = Self::report(self.status, topic, *index).map_or(0, |report| report.end);
            is_unstable |= commit.is_none();
            is_behind |= commit.as_ref().is_some_and(|commit| commit.offset < end);
        }
        if is_unstable {
            note(&mut self.round.waits_for, &group.group_id, "has offsets in an open transaction");
        } else if is_behind && has_members(group) {
            note(&mut self.round.waits_for, &group.group_id, "still reads in the source");
        }
    }

    /// Commits what differs, for groups that this cluster's `coordinator` has.
    fn write(
        &mut self,
        coordinator: i32,
        mut ids: Vec<String>,
        wanted: &BTreeMap<String, GroupOffsets>,
    ) -> Result<()> {
        // Only the first member gives a group its protocol type, and it stays after the last one.
        let here = groups::list(self.target, coordinator)?;
        let used = here.iter().filter(|group| !group.protocol_type.is_empty());
        let used = BTreeSet::from_iter(used.map(|group| &group.group_id));
        for id in ids.extract_if(.., |id| used.contains(id)) {
            let why = "is not copied, because it has had members here. To copy it again, run \
                       `ringlog group delete` here";
            note(&mut self.round.warnings, &id, why);
        }
        if ids.is_empty() {
            return Ok(());
        }
        for (id, present) in groups::offsets(self.target, coordinator, &ids, |_, _| true)? {
            let present = present?;
            let mut changed = Vec::new();
            for (key, commit) in &wanted[&id] {
                let report =
                    Self::report(self.status, &key.0, key.1).expect("the others were left out");
                let commit = commit.as_ref().map(|commit| capped(commit, report));
                if present.get(key) != Some(&commit) {
                    changed.extend(commit.map(|commit| (key.clone(), commit)));
                }
            }
            if !changed.is_empty()
                && let Err(error) = groups::commit(self.target, coordinator, &id, changed)
            {
                if error.is_transient() {
                    return Err(error);
                }
                let why = format!("cannot be committed here: {error}");
                note(&mut self.round.warnings, &id, &why);
                note(&mut self.round.waits_for, &id, &why);
                continue;
            }
            self.round.groups += 1;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use ringlog_metadata::mirror::BrokerReport;
    use ringlog_wire::ErrorCode;
    use ringlog_wire::api::Api;
    use ringlog_wire::api::find_coordinator::{self, FindCoordinatorResponse};
    use ringlog_wire::message::Message;

    use super::*;

    /// A cluster whose only broker lists no group, and answers FindCoordinator with this code.
    struct WithoutGroups(ErrorCode);

    impl Cluster for WithoutGroups {
        fn broker_ids(&mut self) -> Result<Vec<i32>> {
            Ok(vec![1])
        }

        fn ask<R: Message>(&mut self, _: Option<i32>, api: &Api, _: &impl Message) -> Result<R> {
            if api.key != find_coordinator::API.key {
                return Ok(R::default());
            }
            let mut bytes = Vec::new();
            FindCoordinatorResponse { error_code: self.0, ..Default::default() }
                .write(3, &mut bytes);
            Ok(R::read_at_most(3, &bytes, 1).unwrap())
        }
    }

    #[test]
    fn a_vanished_group_is_awaited_only_while_its_coordinator_is_offline() {
        let status = &MirrorStatus::new("old".into(), BrokerReport::default());
        let wanted = Regex::new("billing").unwrap();
        let earlier = BTreeSet::from(["billing".to_string()]);
        for (code, awaited) in [(ErrorCode::CoordinatorNotAvailable, 1), (ErrorCode::None, 0)] {
            let [source, target] = &mut [WithoutGroups(code), WithoutGroups(code)];
            let copier = OffsetCopier { source, target, status, round: OffsetsRound::default() };
            let round = copier.run(&wanted, &earlier).unwrap();
            assert_eq!((round.waits_for.len(), round.known.len()), (awaited, awaited));
        }
    }
}
