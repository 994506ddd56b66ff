//! Decides which partitions' records are compared, and remembers the results.
//!
//! A partition that was found equal need not be read again while its leader follows the source
//! without a break, and while its topic keeps its `cleanup.policy`. A new agent knows no results,
//! and so compares everything again.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ringlog_client::{Admin, Error, ErrorKind, Result, counted, now, sleep};
use ringlog_metadata::mirror::{
    Difference, DifferenceKind, Divergence, MirrorChange, PartitionReport,
};

use crate::compare::{self, SourceBounds};
use crate::node::OwnCluster;
use crate::records::{ComparedRange, RecordComparison, Side, Step};
use crate::source::{SourceTopics, explain};
use crate::status::{MirrorStatus, TopicStatus};

/// After this time, a partition that could not be read is tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(3);
/// The longest pause after one fetch, so that a rate that is raised takes effect.
const RATE_PAUSE_MAX: Duration = Duration::from_secs(60);
/// A partition that fails so often in a row counts as a lasting difference.
const FAILURES_MAX: u32 = 5;

/// The id of this cluster's topic, and a partition's index.
type PartitionId = (String, i32);
/// A leader's epoch and the time of its last break. A result holds while this stays the same.
type Attachment = (i32, i64);

enum Verdict {
    /// It has the first offset that only one side has, if there is one.
    Equal(Option<i64>),
    Different(String),
    Unreadable {
        error: Error,
        at: Instant,
        failures: u32,
    },
}

/// What the comparisons of one round work with.
pub struct Clusters<'a> {
    pub source: &'a mut Admin,
    pub own: &'a mut OwnCluster,
    pub status: &'a MirrorStatus,
    pub found: &'a SourceTopics,
    /// The source's bounds of the topics whose records may be compared.
    pub bounds: &'a BTreeMap<String, Result<SourceBounds>>,
}

#[derive(Default)]
pub struct RecordVerifier {
    verdicts: BTreeMap<PartitionId, (Attachment, Verdict)>,
    /// The `cleanup.policy` of each topic in the last round, by the topic's id.
    policies: BTreeMap<String, Option<String>>,
    /// The comparison that the last round has not finished.
    running: Option<(PartitionId, Attachment, RecordComparison)>,
    /// When the mirror's rate allows the next fetch from the source.
    paused_until: Option<Instant>,
}

fn id_of(report: &PartitionReport) -> PartitionId {
    (report.topic_id.clone(), report.partition)
}

fn attachment_of(report: &PartitionReport) -> Attachment {
    (report.leader_epoch, report.unbroken_since_ms)
}

/// Whether the source may compact a topic.
fn is_compacted(topic: &TopicStatus) -> bool {
    let settings = &topic.entry.settings;
    // A copy whose source does not tell its settings has only the cautious ones.
    let is_unknown = !settings.contains_key("delete.retention.ms");
    is_unknown || settings.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"))
}

impl RecordVerifier {
    fn verdict(&self, report: &PartitionReport) -> Option<&Verdict> {
        let (attachment, verdict) = self.verdicts.get(&id_of(report))?;
        (*attachment == attachment_of(report)).then_some(verdict)
    }

    /// Whether a partition's leader asks for a comparison that it has not had yet. While the copy
    /// is far behind, each further gap would make that void.
    pub fn is_asked_for(&self, report: &PartitionReport) -> bool {
        report.needs_comparison
            && report.has_caught_up()
            && !matches!(self.verdict(report), Some(Verdict::Equal(_) | Verdict::Different(_)))
    }

    /// Compares the partitions that `is_wanted` chooses, until the `deadline`. Returns how many of
    /// them have not been tried yet.
    pub fn run(
        &mut self,
        clusters: &mut Clusters<'_>,
        is_wanted: impl Fn(&RecordVerifier, &PartitionReport) -> bool,
        deadline: Instant,
    ) -> usize {
        let status = clusters.status;
        let copying = || status.topics.values().filter(|topic| topic.phase().copies());
        let attachments = copying().flat_map(TopicStatus::reports).filter(|it| it.is_attached);
        let attachments = BTreeMap::from_iter(attachments.map(|it| (id_of(it), attachment_of(it))));
        self.running.take_if(|(id, attachment, _)| attachments.get(id) != Some(attachment));
        // The copy compacts itself, and may do so before the source does. If the source then stops
        // compacting, it keeps records that the copy has lost since their comparison.
        let policy_of = |it: &TopicStatus| {
            (it.entry.id.clone(), it.entry.settings.get("cleanup.policy").cloned())
        };
        let old_policies =
            std::mem::replace(&mut self.policies, copying().map(policy_of).collect());
        let is_unchanged = |topic: &String| {
            self.policies.get(topic).is_some_and(|policy| old_policies.get(topic) == Some(policy))
        };
        self.verdicts.retain(|(topic, _), _| is_unchanged(topic));
        self.running.take_if(|((topic, _), ..)| !is_unchanged(topic));

        let mut due = Vec::new();
        for report in copying().flat_map(TopicStatus::reports) {
            let has_bounds = clusters.bounds.get(&report.topic).is_some_and(Result::is_ok);
            if !report.is_attached || !has_bounds || !is_wanted(self, report) {
                continue;
            }
            match self.verdict(report) {
                Some(Verdict::Equal(_) | Verdict::Different(_)) => {}
                Some(Verdict::Unreadable { at, .. }) if now() - *at < RETRY_PAUSE => {}
                Some(Verdict::Unreadable { .. }) | None => due.push(report),
            }
        }
        // The unfinished comparison comes first, or it would be lost. Further attempts come last,
        // so that a partition which keeps failing holds up neither the others nor a check.
        let running = self.running.as_ref().map(|(id, ..)| id.clone());
        due.sort_by_cached_key(|it| (Some(id_of(it)) != running, self.verdict(it).is_some()));
        if due.first().map(|report| id_of(report)) != running {
            self.running = None;
        }
        let done =
            due.iter().take_while(|it| now() < deadline && self.compare(clusters, it, deadline));
        let done = done.count();
        due[done..].iter().filter(|report| self.verdict(report).is_none()).count()
    }

    /// Returns whether the partition has got its verdict.
    fn compare(
        &mut self,
        clusters: &mut Clusters<'_>,
        report: &PartitionReport,
        deadline: Instant,
    ) -> bool {
        let id = id_of(report);
        let mut comparison = match self.running.take() {
            Some((running, _, comparison)) if running == id => comparison,
            _ => RecordComparison::new(clusters.range_of(report)),
        };
        let verdict = match clusters.read(&mut comparison, report, &mut self.paused_until, deadline)
        {
            Ok(Some(verdict)) => verdict,
            Ok(None) => {
                self.running = Some((id, attachment_of(report), comparison));
                return false;
            }
            Err(error) => {
                let failures = match self.verdict(report) {
                    Some(Verdict::Unreadable { failures, .. }) => failures + 1,
                    _ => 1,
                };
                Verdict::Unreadable { error, at: now(), failures }
            }
        };
        if let Verdict::Different(how) = &verdict {
            let partition = format!("{}-{}", report.topic, report.partition);
            tracing::error!(
                mirror = report.mirror,
                partition,
                how,
                "a copy has other records than its source"
            );
        }
        self.verdicts.insert(id, (attachment_of(report), verdict));
        true
    }

    /// The change that stops a topic's partitions whose records differ, if it has any.
    pub fn stop(&self, topic: &TopicStatus) -> Option<MirrorChange> {
        let differs = |report: &&PartitionReport| {
            report.is_attached && matches!(self.verdict(report), Some(Verdict::Different(_)))
        };
        let different = topic.reports().filter(differs);
        let partitions =
            BTreeMap::from_iter(different.map(|it| (it.partition, Divergence::Records)));
        let id = topic.entry.id.clone();
        (!partitions.is_empty()).then_some(MirrorChange::Diverged { id, partitions })
    }

    /// What is known about the records of the topic `name`, unless they are equal.
    pub fn differences(&self, name: &str, topic: &TopicStatus) -> Vec<Difference> {
        let mut found = Vec::new();
        let mut unknown = 0;
        for report in topic.reports() {
            let records = || format!("the records of {name}-{}", report.partition);
            match self.verdict(report) {
                Some(Verdict::Equal(Some(offset))) if !is_compacted(topic) => {
                    let text = format!(
                        "only one side has {} at offset {offset}. Each key has the same latest \
                         record, as if the topic was once compacted. To copy it again, run \
                         `ringlog topic delete` here",
                        records()
                    );
                    found.push(Difference::lasting(text).named(DifferenceKind::OldRecords, name));
                }
                Some(Verdict::Equal(_)) => {}
                Some(Verdict::Different(how)) => {
                    let text = format!("{} are not those of the source: {how}", records());
                    found.push(Difference::lasting(text));
                }
                // Retention may delete records while they are read, so any error can pass.
                Some(Verdict::Unreadable { error, failures, .. }) => found.push(Difference {
                    is_passing: error.is_transient() || *failures < FAILURES_MAX,
                    ..compare::unreadable(&records(), error)
                }),
                // A partition that has stopped is a difference already.
                None => unknown += usize::from(report.problem.is_none()),
            }
        }
        if unknown > 0 {
            let partitions = counted(unknown, "partition", "partitions");
            let text = format!("topic {name} has {partitions} whose records are not compared yet");
            found.push(Difference::passing(text));
        }
        found.into_iter().map(|difference| difference.in_topics([name])).collect()
    }
}

impl Clusters<'_> {
    fn range_of(&self, report: &PartitionReport) -> ComparedRange {
        let bounds = self.bounds.get(&report.topic).and_then(|bounds| bounds.as_ref().ok());
        let source_start = bounds.and_then(|bounds| bounds.starts.get(report.partition as usize));
        ComparedRange {
            topic: report.topic.clone(),
            index: report.partition,
            start: source_start.map_or(report.start, |start| report.start.max(*start)),
            end: report.end,
            silent_until: report.source_end.filter(|_| report.is_source_silent),
        }
    }

    /// Feeds a comparison until it has a verdict, or until the `deadline`.
    fn read(
        &mut self,
        comparison: &mut RecordComparison,
        report: &PartitionReport,
        paused_until: &mut Option<Instant>,
        deadline: Instant,
    ) -> Result<Option<Verdict>> {
        let no_leader = || Error::new(ErrorKind::Unavailable, "the partition has no leader");
        loop {
            match comparison.step()? {
                Step::Equal(first_gap) => return Ok(Some(Verdict::Equal(first_gap))),
                Step::Different(how) => return Ok(Some(Verdict::Different(how))),
                Step::Fetch(..) if now() >= deadline => return Ok(None),
                Step::Fetch(Side::Copy, reader) => {
                    let image = self.own.image()?;
                    let topic = image.topic_named(&report.topic);
                    let partition = topic.and_then(|topic| topic.partitions.get(&report.partition));
                    reader.fetch(self.own, partition.ok_or_else(no_leader)?.leader)?;
                }
                Step::Fetch(Side::Source, reader) => {
                    if let Some(until) = paused_until.filter(|_| self.status.mirror.rate.is_some())
                    {
                        sleep(until.min(deadline).saturating_duration_since(now()));
                        if until > deadline {
                            return Ok(None);
                        }
                    }
                    let leaders = self.found.leaders.get(&report.topic);
                    let leader = leaders.and_then(|it| it.get(report.partition as usize));
                    let leader = *leader.ok_or_else(no_leader)?;
                    let bytes = reader.fetch(self.source, leader).map_err(explain)?;
                    if let Some(rate) = self.status.mirror.rate {
                        let pause = Duration::from_secs_f64(bytes as f64 / rate as f64);
                        *paused_until = Some(now() + pause.min(RATE_PAUSE_MAX));
                    }
                }
            }
        }
    }
}
