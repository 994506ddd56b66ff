//! One round of a mirror's agent. The [crate] lists its steps.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use ringlog_client::{Admin, Error, Result, now};
use ringlog_metadata::internal_topics::highest_schema_id;
use ringlog_metadata::mirror::{
    AgentReport, Difference, DifferenceKind, Mirror, MirrorChange, PartitionReport, TopicPhase,
};

use crate::compare::SourceBounds;
use crate::drain::{DrainVerdict, DrainWatch, SourcePosition};
use crate::node::OwnCluster;
use crate::offsets::{CopiedTopics, OffsetCopier, OffsetsRound, RoundTasks};
use crate::promoted::{self, PromotedWatch};
use crate::schemas::SchemaReplay;
use crate::source::{self, SourceTopics, explain};
use crate::status::MirrorStatus;
use crate::topics::TopicFollower;
use crate::verifier::{Clusters, RecordVerifier};
use crate::{cluster, compare, group_settings, groups, plan, rights};

/// A failure that may pass is reported once it has lasted this long.
const PATIENCE: Duration = Duration::from_secs(20);
/// How often the schemas are read and the share groups are written, outside of a comparison.
const SLOW_INTERVAL: Duration = Duration::from_secs(10);
/// Unchanged offsets are committed again after this part of `offsets.retention.minutes`.
const RENEWALS_PER_RETENTION: u32 = 10;
/// A round compares records for at least this long. The offsets do not follow meanwhile.
const COMPARING_TIME_MIN: Duration = Duration::from_secs(2);
/// For how long the reports have the differences of the last comparison.
const DIFFERENCES_KEPT: Duration = Duration::from_secs(30);
/// The most warnings and reasons for a wait. They are a summary of the differences.
const LINES_MAX: usize = 50;
/// The most characters of such a line. A stranger may have chosen the names in it.
const LINE_CHARS_MAX: usize = 1000;
/// The most bytes of differences in a report, which a broker holds and sends whole.
const DIFFERENCES_BYTES_MAX: usize = 16 << 20;

pub struct Agent {
    name: String,
    own: OwnCluster,
    /// The connections to the source, with the definition for which they were made.
    source: Option<(Mirror, Admin)>,
    topics: TopicFollower,
    verifier: RecordVerifier,
    source_schemas: SchemaReplay,
    /// This is read only during a comparison.
    own_schemas: SchemaReplay,
    /// When the last round that did the work of [`SLOW_INTERVAL`] began.
    slow_round_at: Option<Instant>,
    /// When the last round that renewed all offsets began.
    renewed_at: Option<Instant>,
    /// The number of the last check for which a round has begun.
    check_begun: u64,
    compared_at: Option<Instant>,
    drain: DrainWatch,
    promoted: PromotedWatch,
    failing_since: Option<Instant>,
    report: AgentReport,
}

/// What a round knows after it has listed the source's topics.
struct Round<'a> {
    began: Instant,
    status: &'a MirrorStatus,
    found: SourceTopics,
    /// The copying topics that the source has with the ids from which they were copied.
    unchanged: BTreeSet<String>,
    /// Whether a check or a promotion waits for all differences.
    is_comparing: bool,
    differences: Vec<Difference>,
}

fn is_check_due(mirror: &Mirror) -> bool {
    mirror.check_asked > mirror.check_done
}

impl Agent {
    pub fn new(name: String, own: OwnCluster) -> Agent {
        Agent {
            name,
            own,
            source: None,
            topics: TopicFollower::default(),
            verifier: RecordVerifier::default(),
            source_schemas: SchemaReplay::default(),
            own_schemas: SchemaReplay::default(),
            slow_round_at: None,
            renewed_at: None,
            check_begun: 0,
            compared_at: None,
            drain: DrainWatch::default(),
            promoted: PromotedWatch::default(),
            failing_since: None,
            report: AgentReport::default(),
        }
    }

    /// Runs one round for the mirror that has this definition now, and says what it has found.
    pub fn round(&mut self, mirror: &Mirror) -> AgentReport {
        let mut report = AgentReport::default();
        match self.try_round(&mut report) {
            Ok(()) => self.failing_since = None,
            Err(error) => report = self.failed(mirror, &error),
        }
        if report.differences.is_some() {
            self.compared_at = Some(now());
        } else if self.compared_at.is_some_and(|at| now() - at < DIFFERENCES_KEPT) {
            report.differences = self.report.differences.take();
            report.check_done = self.report.check_done;
        }
        if report.check_done > mirror.check_done {
            // If this fails, the next round compares again.
            _ = cluster::alter(
                &mut self.own,
                &self.name,
                &MirrorChange::Checked(report.check_done),
            );
        }
        self.log_news(&report);
        self.report = report.clone();
        report
    }

    fn failed(&mut self, mirror: &Mirror, error: &Error) -> AgentReport {
        // The file with the login is read again for the next connection.
        self.source = None;
        self.drain = DrainWatch::default();
        let since = *self.failing_since.get_or_insert(now());
        let mut report = AgentReport {
            warnings: self.report.warnings.clone(),
            groups: self.report.groups,
            waits_for: vec![error.reason.clone()],
            ..AgentReport::default()
        };
        // Whoever has just created the mirror waits for its first result.
        let is_new = mirror.source_cluster_id.is_none();
        if is_new || !error.is_transient() || now() - since >= PATIENCE {
            report.problem = Some(error.reason.clone());
            let text = format!("the clusters cannot be compared: {}", error.reason);
            report.differences = Some(vec![Difference::lasting(text)]);
            report.check_done = mirror.check_asked;
        }
        report
    }

    fn log_news(&self, report: &AgentReport) {
        let mirror = &self.name;
        match (&self.report.problem, &report.problem) {
            (None, Some(why)) => {
                tracing::error!(mirror, why, "a mirror copies no new topics, settings or offsets")
            }
            (Some(_), None) => tracing::info!(mirror, "a mirror follows its source again"),
            (None, None) | (Some(_), Some(_)) => {}
        }
        for warning in report.warnings.iter().filter(|it| !self.report.warnings.contains(it)) {
            tracing::warn!(mirror, warning, "a mirror leaves something out");
        }
    }

    fn try_round(&mut self, report: &mut AgentReport) -> Result<()> {
        let status = &cluster::status(&mut self.own, &self.name)?;
        for change in plan::save_progress(status) {
            self.save(&change)?;
        }
        if status.mirror.is_paused {
            self.source = None;
            return Ok(());
        }
        if status.has_ended() {
            // The source may have been switched off by now, and that is no problem.
            if self.watch_promoted(status, report).is_err() {
                self.source = None;
            }
            return Ok(());
        }

        let round = &mut self.begin_round(status)?;
        let is_slow = round.is_comparing
            || self.slow_round_at.is_none_or(|at| round.began - at >= SLOW_INTERVAL);
        // The ids are reserved before the first record that has one is copied.
        let schemas = if is_slow { self.follow_schemas()? } else { Ok(()) };
        let (_, source) = self.source.as_mut().expect("the round has begun");
        self.topics.read_settings(source, status, &round.found.topics, round.is_comparing)?;
        round.differences = self.topics.follow(&mut self.own, status, &round.found)?;
        if round.is_comparing {
            self.topics.save_defaults(&mut self.own, status, &round.found)?;
        }
        let mut offsets = self.copy_offsets(round, is_slow)?;
        round.differences.append(&mut offsets.differences);
        for (name, topic) in status.topics.iter().filter(|(_, topic)| topic.phase().copies()) {
            round.differences.extend(compare::silent_ends(name, topic));
        }
        if is_slow {
            self.slow_round_at = Some(round.began);
        }
        report.groups = offsets.groups;
        report.warnings = lines(round.differences.iter().filter(|it| !it.is_passing));

        let bounds = self.compare_records(round, report)?;
        if round.is_comparing {
            self.compare_the_rest(round, &bounds, schemas);
            self.drain(round, bounds, offsets.digest, report)?;
            report.differences = Some(within_limit(std::mem::take(&mut round.differences)));
            if report.partitions_to_compare == 0 {
                report.check_done = status.mirror.check_asked;
            }
        } else {
            self.own_schemas = SchemaReplay::default();
            self.drain = DrainWatch::default();
        }
        // A promoted topic may have been deleted in the source, so a failure here means nothing.
        drop(self.watch_promoted(status, report));
        Ok(())
    }

    /// Has the controller save a finding, which a later round would make again. A refusal must not
    /// hold up the offsets: the topic may be deleted, or the controller may not be upgraded yet.
    fn save(&mut self, finding: &MirrorChange) -> Result<()> {
        match cluster::alter(&mut self.own, &self.name, finding) {
            Err(error) if !error.is_transient() => {
                tracing::debug!(mirror = self.name, %error, "a mirror's finding is not saved yet");
                Ok(())
            }
            result => result,
        }
    }

    /// The connections to the source.
    fn source(&mut self, mirror: &Mirror) -> Result<&mut Admin> {
        self.source.take_if(|(old, _)| !old.has_same_source(mirror));
        if self.source.is_none() {
            let bootstrap = source::bootstrap(&self.own.node.config.mirror_logins, mirror)?;
            let admin = Admin::connect(&bootstrap).map_err(explain)?;
            self.source = Some((mirror.clone(), admin));
        }
        Ok(&mut self.source.as_mut().expect("it was just set").1)
    }

    /// Lists the source's topics, and checks that the source is the right cluster.
    fn begin_round<'a>(&mut self, status: &'a MirrorStatus) -> Result<Round<'a>> {
        let began = now();
        let own_cluster_id = self.own.image()?.cluster_id.clone();
        let pattern = source::pattern(&status.mirror.topics)?;
        // A narrower pattern does not end the copy of a topic that the mirror has.
        let is_wanted = |name: &str| {
            status.topics.contains_key(name)
                || (pattern.is_match(name) && !source::is_bookkeeping(name))
        };
        let source = self.source(&status.mirror)?;
        let found = source::topics(source, is_wanted).map_err(explain)?;
        if *found.cluster_id == *own_cluster_id {
            return Err(Error::refused(
                "the source is this very cluster, or has the same cluster id",
            ));
        }
        source::check_identity(source, &status.mirror)?;
        let is_new = status.mirror.source_cluster_id.is_none();
        if is_new && source.with_any(|client| client.version(&groups::FETCH_ONE)).is_err() {
            return Err(Error::refused(
                "the source is too old to tell its groups' offsets. It needs Kafka 2.8",
            ));
        }
        if self.check_begun != status.mirror.check_asked {
            self.check_begun = status.mirror.check_asked;
            // The operator may have removed the cause of a refusal.
            self.topics.forget();
        }
        let mut unchanged = BTreeSet::new();
        for (name, topic) in status.topics.iter().filter(|(_, topic)| topic.phase().copies()) {
            if found.topics.get(name).is_some_and(|source| plan::is_same_topic(topic, source)) {
                unchanged.insert(name.clone());
            }
        }
        let is_comparing = status.is_draining() || is_check_due(&status.mirror);
        Ok(Round { began, status, found, unchanged, is_comparing, differences: Vec::new() })
    }

    /// Keeps this cluster's registry away from the source's ids. The inner error says that the
    /// source's schemas cannot be read, which does not hold up the copy.
    fn follow_schemas(&mut self) -> Result<Result<()>> {
        let (_, source) = self.source.as_mut().expect("the round has begun");
        let read = self.source_schemas.catch_up(source).map_err(explain);
        let reserved = highest_schema_id(&*self.own.image()?);
        if let Some(id) = self.source_schemas.ids_to_reserve(reserved) {
            self.save(&MirrorChange::ReserveSchemaIds(id))?;
        }
        Ok(read)
    }

    fn copy_offsets(&mut self, round: &Round<'_>, writes_shares: bool) -> Result<OffsetsRound> {
        let minutes = self.own.node.config.defaults.number("offsets.retention.minutes");
        let interval = Duration::from_mins(minutes as u64) / RENEWALS_PER_RETENTION;
        let renews = self.renewed_at.is_none_or(|at| round.began - at >= interval);
        let (_, source) = self.source.as_mut().expect("the round has begun");
        let copier = OffsetCopier {
            source,
            target: &mut self.own,
            copied: CopiedTopics { status: round.status, unchanged: &round.unchanged },
            tasks: RoundTasks { compares: round.is_comparing, renews, writes_shares },
            round: OffsetsRound::default(),
        };
        let offsets = copier.run(&source::pattern(&round.status.mirror.groups)?)?;
        // The offsets of a partition that is not attached, as after a start, were left out.
        let mut copying = round.status.topics.values().filter(|topic| topic.phase().copies());
        let is_settled = |report: &PartitionReport| report.is_attached || report.problem.is_some();
        if renews && copying.all(|topic| topic.all_report(is_settled)) {
            self.renewed_at = Some(round.began);
        }
        Ok(offsets)
    }

    /// Compares records for a while, and stops the partitions that differ. Returns the source's
    /// bounds of the topics for which they were read.
    fn compare_records(
        &mut self,
        round: &Round<'_>,
        report: &mut AgentReport,
    ) -> Result<BTreeMap<String, Result<SourceBounds>>> {
        let Round { status, found, .. } = round;
        let checked = match &status.mirror.check_topics {
            _ if !is_check_due(&status.mirror) => None,
            Some(pattern) => Some(source::pattern(pattern)?),
            None => Some(source::pattern(".*")?),
        };
        let is_wanted = |verifier: &RecordVerifier, report: &PartitionReport| {
            status.topics[&report.topic].phase() == TopicPhase::Draining
                || checked.as_ref().is_some_and(|pattern| pattern.is_match(&report.topic))
                || verifier.is_asked_for(report)
        };
        let mut named = round.unchanged.clone();
        named.retain(|name| {
            round.is_comparing
                || status.topics[name].reports().any(|it| is_wanted(&self.verifier, it))
        });
        let (_, source) = self.source.as_mut().expect("the round has begun");
        // A promotion needs ends that were read after the groups' offsets.
        let bounds = source::bounds(source, found, &named)?;
        let clusters = &mut Clusters { source, own: &mut self.own, status, found, bounds: &bounds };
        let deadline = now() + COMPARING_TIME_MIN.max(now() - round.began);
        report.partitions_to_compare = self.verifier.run(clusters, is_wanted, deadline);
        let stops = status.topics.values().filter_map(|topic| self.verifier.stop(topic));
        for change in Vec::from_iter(stops) {
            self.save(&change)?;
        }
        Ok(bounds)
    }

    /// Adds the differences that an ordinary round does not look for.
    fn compare_the_rest(
        &mut self,
        round: &mut Round<'_>,
        bounds: &BTreeMap<String, Result<SourceBounds>>,
        source_schemas: Result<()>,
    ) {
        let found = &mut round.differences;
        for (name, topic) in round.status.topics.iter().filter(|(_, it)| it.phase().copies()) {
            found.extend(compare::copy(name, topic, bounds.get(name)));
            found.extend(self.verifier.differences(name, topic));
        }
        match source_schemas.and_then(|()| self.own_schemas.catch_up(&mut self.own)) {
            Ok(()) => found.extend(self.source_schemas.differences(&self.own_schemas)),
            Err(error) => {
                let difference = compare::unreadable("the schemas in the topic _schemas", &error);
                found.push(difference.of_all(DifferenceKind::Schema));
            }
        }
        let (_, source) = self.source.as_mut().expect("the round has begun");
        found.extend(group_settings::differences(source, &mut self.own, round.status));
        found.extend(rights::differences(source, &mut self.own, round.status));
    }

    /// Seals the draining topics if no difference stands in the way.
    fn drain(
        &mut self,
        round: &Round<'_>,
        bounds: BTreeMap<String, Result<SourceBounds>>,
        offsets_digest: u64,
        report: &mut AgentReport,
    ) -> Result<()> {
        let status = round.status;
        if !status.is_draining() {
            self.drain = DrainWatch::default();
            return Ok(());
        }
        let is_awaited = |topic: &str| plan::is_awaited(status, topic);
        let blocking = round.differences.iter();
        let waits_for = lines(blocking.filter(|it| it.blocks(is_awaited, &status.mirror.left_out)));
        let bounds = bounds.into_iter().filter(|(name, _)| is_awaited(name));
        let ends = bounds.filter_map(|(name, bounds)| Some((name, bounds.ok()?.ends))).collect();
        let read_at = round.began..now();
        match self.drain.judge(read_at, status, SourcePosition { ends, offsets_digest }, waits_for)
        {
            DrainVerdict::Complete(seal) => cluster::alter(&mut self.own, &self.name, &seal)?,
            DrainVerdict::Waiting(reasons) => report.waits_for = reasons,
        }
        report.waits_for.truncate(LINES_MAX);
        Ok(())
    }

    /// Warns of producers that still write to the source of a promoted topic.
    fn watch_promoted(&mut self, status: &MirrorStatus, report: &mut AgentReport) -> Result<()> {
        if !status.topics.keys().any(|name| promoted::promoted_at(status, name).is_some()) {
            return Ok(());
        }
        self.source(&status.mirror)?;
        let (_, source) = self.source.as_mut().expect("it was just set");
        let written = self.promoted.run(source, &mut self.own, status)?;
        report.warnings.extend(written.iter().take(LINES_MAX).map(|name| {
            format!(
                "topic {name} has got records in the source after its promotion, and they are not \
                 copied. Move their producer to this cluster"
            )
        }));
        Ok(())
    }
}

/// The texts of the first differences, and a line that counts the others.
fn lines<'a>(mut differences: impl Iterator<Item = &'a Difference>) -> Vec<String> {
    let first = differences.by_ref().take(LINES_MAX - 1);
    let mut lines = Vec::from_iter(first.map(|it| it.text.chars().take(LINE_CHARS_MAX).collect()));
    let others = differences.count();
    if others > 0 {
        lines.push(format!("there are {others} more, which `ringlog mirror check` lists"));
    }
    lines
}

/// Replaces the differences that a report has no room for with one that nothing can leave out.
fn within_limit(mut differences: Vec<Difference>) -> Vec<Difference> {
    let mut bytes = 0;
    let excess = differences.iter().position(|difference| {
        let Difference { text, name, topics, .. } = difference;
        bytes += name.iter().chain(topics).chain([text]).map(String::len).sum::<usize>();
        bytes > DIFFERENCES_BYTES_MAX
    });
    if let Some(excess) = excess {
        let others = differences.split_off(excess).len();
        let text = format!("there are {others} more differences. Resolve the listed ones first");
        differences.push(Difference::lasting(text));
    }
    differences
}
