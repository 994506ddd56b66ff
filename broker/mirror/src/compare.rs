//! Turns facts about both sides into differences. Nothing here does I/O.
//!
//! `status`, `check` and `promote` all rest on these functions. [`crate::rights`] and
//! `crate::schemas` have those for their subjects, and `crate::records` that for the records.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_client::{Error, counted};
use ringlog_metadata::mirror::{Difference, DifferenceKind, PartitionReport};

use crate::groups::GroupOffsets;
use crate::status::TopicStatus;

/// The first offsets and the high watermarks of a source's topic, in the order of its partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceBounds {
    /// The log start offsets.
    pub starts: Vec<i64>,
    /// The high watermarks.
    pub ends: Vec<i64>,
}

/// The difference that stands for facts which could not be read. `what` names them.
pub fn unreadable(what: &str, error: &Error) -> Difference {
    let text = format!("{what} cannot be read: {}", error.reason);
    if error.is_transient() { Difference::passing(text) } else { Difference::lasting(text) }
}

/// How the copy `name` differs from its source in anything but its settings and its records'
/// content. `source` is `None` if the source does not list the topic with its id.
pub fn copy(
    name: &str,
    topic: &TopicStatus,
    source: Option<&Result<SourceBounds, Error>>,
) -> Vec<Difference> {
    let mut stopped = BTreeMap::<&str, Vec<String>>::new();
    for report in topic.reports() {
        if let Some(problem) = &report.problem {
            stopped.entry(problem).or_default().push(format!("{name}-{}", report.partition));
        }
    }
    let found = match source {
        _ if !stopped.is_empty() => {
            let describe = |(problem, partitions): (&str, Vec<String>)| {
                let partitions = partitions.join(", ");
                Difference::lasting(format!("topic {name} has stopped in {partitions}. {problem}"))
            };
            stopped.into_iter().map(describe).collect()
        }
        _ if !topic.all_report(|report| report.is_attached) => {
            let text = format!("topic {name} has a partition that is not connected to its source");
            vec![Difference::passing(text)]
        }
        None => {
            let text = format!("topic {name} is not listed by the source, or has another id there");
            vec![Difference::passing(text)]
        }
        Some(Err(error)) => vec![unreadable(&format!("the ends of topic {name}"), error)],
        Some(Ok(bounds)) => bounds_of_copy(name, topic, bounds),
    };
    found.into_iter().map(|difference| difference.in_topics([name])).collect()
}

/// The partitions of the copy `name` whose source does not send its last offsets. No client can
/// tell whether those have records, so the operator decides.
pub(crate) fn silent_ends(name: &str, topic: &TopicStatus) -> Vec<Difference> {
    let describe = |report: &PartitionReport| {
        let text = format!(
            "the source sends no record for the last {} of {name}-{}, from {} on. Redpanda hides \
             batches of its own there. With another source, records may be missing",
            counted(report.lag().unwrap_or_default() as usize, "offset", "offsets"),
            report.partition,
            report.end,
        );
        Difference::lasting(text).named(DifferenceKind::LogEnd, name).in_topics([name])
    };
    topic.reports().filter(|report| report.is_source_silent).map(describe).collect()
}

fn bounds_of_copy(name: &str, topic: &TopicStatus, source: &SourceBounds) -> Vec<Difference> {
    let passing = |what: &str| Difference::passing(format!("topic {name} {what}"));
    if [source.starts.len(), source.ends.len()] != [topic.partitions.len(); 2] {
        return vec![passing("has another number of partitions than its source")];
    }
    let start = |report: &PartitionReport| source.starts[report.partition as usize];
    let end = |report: &PartitionReport| source.ends[report.partition as usize];
    let mut found = Vec::new();
    // A silent source is a difference of its own.
    let reached = |report: &PartitionReport| {
        report.source_end.filter(|_| report.is_source_silent).unwrap_or(report.end)
    };
    if !topic.all_report(|report| reached(report) == end(report)) {
        found.push(passing("lacks records, or its source has not confirmed the last ones"));
    }
    if !topic.all_report(|report| report.start >= start(report)) {
        found.push(passing("still has records that the source has deleted"));
    }
    if !topic.all_report(|report| report.open_transactions == 0) {
        found.push(passing("has an open transaction, which the source has to end"));
    }
    for report in topic.reports().filter(|report| report.start > start(report)) {
        let text = format!(
            "partition {name}-{} begins at offset {} here, but at {} in the source",
            report.partition,
            report.start,
            start(report)
        );
        found.push(Difference::lasting(text).named(DifferenceKind::OldRecords, name));
    }
    found
}

/// A difference of the group `id`, which concerns the topics of these partitions.
pub(crate) fn of_group<'a>(
    id: &str,
    difference: fn(String) -> Difference,
    what: &str,
    partitions: impl IntoIterator<Item = &'a (String, i32)>,
) -> Difference {
    let topics = BTreeSet::from_iter(partitions.into_iter().map(|(topic, _)| topic));
    difference(format!("group {id} {what}")).named(DifferenceKind::Group, id).in_topics(topics)
}

/// Whether a group with members in the source can still read or commit in the copied partitions.
/// `assigned` are those of its members.
pub(crate) fn live_group<'a>(
    id: &str,
    offsets: &GroupOffsets,
    assigned: &[(String, i32)],
    report_of: impl Fn(&str, i32) -> Option<&'a PartitionReport>,
) -> Option<Difference> {
    let is_behind = |key: &&(String, i32)| {
        report_of(&key.0, key.1).is_some_and(|report| {
            // Without a commit, a member may have read everything.
            let commit = offsets.get(*key).and_then(Option::as_ref);
            commit.map_or(report.start, |commit| commit.offset) < report.end
        })
    };
    let behind = Vec::from_iter(offsets.keys().chain(assigned).filter(is_behind));
    let what = "still reads in the source, and has not committed the ends";
    (!behind.is_empty()).then(|| of_group(id, Difference::passing, what, behind))
}

/// How a group that the mirror does not write to differs. `why` is the reason for that.
pub(crate) fn unwritten_group(
    id: &str,
    why: &str,
    wanted: &GroupOffsets,
    here: &GroupOffsets,
) -> Option<Difference> {
    let offset = |offsets: &GroupOffsets, key| Some(offsets.get(key)?.as_ref()?.offset);
    let keys = wanted.keys().chain(here.keys());
    let differing =
        BTreeSet::from_iter(keys.filter(|key| offset(wanted, key) != offset(here, key)));
    let what = format!(
        "has other offsets here in {}, because {why}. To copy it again, run `ringlog group delete` \
         here",
        counted(differing.len(), "partition", "partitions")
    );
    (!differing.is_empty()).then(|| of_group(id, Difference::lasting, &what, differing))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::Commit;

    fn offsets(commits: &[(i32, i64)]) -> GroupOffsets {
        let commit = |offset| Some(Commit { offset, leader_epoch: -1, metadata: String::new() });
        commits.iter().map(|(index, offset)| (("t".into(), *index), commit(*offset))).collect()
    }

    #[test]
    fn a_member_blocks_until_it_has_committed_the_end_of_each_partition_with_records() {
        let full = PartitionReport { start: 10, end: 100, ..Default::default() };
        let empty = PartitionReport { start: 10, end: 10, ..Default::default() };
        let report_of = |_: &str, index: i32| [&full, &empty].get(index as usize).copied();
        for (commits, assigned, blocks) in [
            (&[][..], 0, true),
            (&[(0, 99)], 1, true),
            (&[(0, 100)], 0, false),
            (&[], 1, false),
            (&[], 2, false),
        ] {
            let found = live_group("g", &offsets(commits), &[("t".into(), assigned)], report_of);
            assert_eq!(found.is_some(), blocks, "{commits:?}, {assigned}");
        }
    }

    #[test]
    fn a_group_of_this_cluster_differs_only_by_its_offsets() {
        for (wanted, here, differs) in [
            (&[(0, 30)][..], &[(0, 30)][..], false),
            (&[(0, 30)], &[(0, 100)], true),
            (&[(0, 30)], &[], true),
            (&[], &[(0, 100)], true),
        ] {
            let found = unwritten_group("g", "", &offsets(wanted), &offsets(here));
            assert_eq!(found.is_some(), differs, "{wanted:?}, {here:?}");
        }
    }
}
