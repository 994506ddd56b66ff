//! One round of a mirror's agent. The [crate] lists its steps.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use ringlog_client::{Admin, Error, Result, now};
use ringlog_metadata::mirror::{AgentReport, Mirror, MirrorChange, TopicOfSource, TopicPhase};

use crate::drain::{self, DrainVerdict, DrainWatch, SourcePosition};
use crate::node::OwnCluster;
use crate::offsets::{OffsetCopier, OffsetsRound};
use crate::source::{self, SourceSettings, explain};
use crate::status::MirrorStatus;
use crate::{cluster, plan};

/// How often the settings of all topics are read.
const SETTINGS_INTERVAL: Duration = Duration::from_secs(10);
/// How long a topic that the controller has refused is left alone. Each attempt is an audit line.
const REFUSAL_PAUSE: Duration = Duration::from_secs(60);
/// A failure that may pass is reported once it has lasted this long.
const PATIENCE: Duration = Duration::from_secs(20);
/// The most lines of each kind in a report.
const LINES_MAX: usize = 50;

pub struct Agent {
    name: String,
    own: OwnCluster,
    /// The connections to the source, with the definition for which they were made.
    source: Option<(Mirror, Admin)>,
    /// The source's settings by topic, and when all of them were last read.
    settings: BTreeMap<String, SourceSettings>,
    settings_read_at: Option<Instant>,
    /// The topics that the controller has refused, each with the reason and the time.
    refusals: BTreeMap<String, (String, Instant)>,
    /// The source's groups in the last round that has ended well.
    groups: BTreeSet<String>,
    drain: DrainWatch,
    started: Instant,
    failing_since: Option<Instant>,
    report: AgentReport,
}

impl Agent {
    pub fn new(name: String, own: OwnCluster) -> Agent {
        Agent {
            name,
            own,
            source: None,
            settings: BTreeMap::new(),
            settings_read_at: None,
            refusals: BTreeMap::new(),
            groups: BTreeSet::new(),
            drain: DrainWatch::default(),
            started: now(),
            failing_since: None,
            report: AgentReport::default(),
        }
    }

    /// Runs one round for the mirror that has this definition now, and says what it has found.
    pub fn round(&mut self, mirror: &Mirror) -> AgentReport {
        let mut report = AgentReport::default();
        match self.try_round(&mut report) {
            Ok(()) => self.failing_since = None,
            Err(error) => {
                // The file with the login is read again for the next connection.
                self.source = None;
                self.drain = DrainWatch::default();
                let since = *self.failing_since.get_or_insert(now());
                // Whoever has just created the mirror waits for its first result.
                let is_new = mirror.source_cluster_id.is_none();
                let is_reported = is_new || !error.is_transient() || now() - since >= PATIENCE;
                report = self.report.clone();
                report.problem = is_reported.then(|| error.reason.clone());
                report.waits_for = vec![error.reason.clone()];
            }
        }
        report.warnings.truncate(LINES_MAX);
        report.waits_for.truncate(LINES_MAX);
        self.log_news(&report);
        self.report = report.clone();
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
        let status = cluster::status(&mut self.own, &self.name)?;
        for change in plan::save_progress(&status) {
            cluster::alter(&mut self.own, &self.name, &change)?;
        }
        if status.mirror.is_paused {
            self.source = None;
            return Ok(());
        }
        let is_copying = status.topics.values().any(|topic| topic.phase().copies());
        if status.mirror.is_ending && !is_copying {
            // The source may have been switched off by now, and that is no problem.
            if self.watch_promoted(&status, report).is_err() {
                self.source = None;
            }
            return Ok(());
        }

        let waits_for = self.follow_topics(&status, report)?;
        let mut offsets = self.copy_offsets(&status)?;
        report.groups = offsets.groups;
        report.warnings.append(&mut offsets.warnings);
        offsets.waits_for.extend(waits_for);
        self.drain(&status, offsets, report)?;
        // A promoted topic may have been deleted in the source, so a failure here means nothing.
        drop(self.watch_promoted(&status, report));
        Ok(())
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

    /// Has the controller create and update the mirror's topics. Returns what a promotion has to
    /// wait for.
    fn follow_topics(
        &mut self,
        status: &MirrorStatus,
        report: &mut AgentReport,
    ) -> Result<Vec<String>> {
        let image = self.own.image()?;
        let pattern = source::pattern(&status.mirror.topics)?;
        // A narrower pattern does not end the copy of a topic that the mirror has.
        let is_wanted = |name: &str| pattern.is_match(name) || status.topics.contains_key(name);
        let mut found = source::topics(self.source(&status.mirror)?, is_wanted).map_err(explain)?;
        if *found.cluster_id == *image.cluster_id {
            return Err(Error::refused(
                "the source is this very cluster, or has the same cluster id",
            ));
        }
        if status.mirror.source_cluster_id.as_ref().is_some_and(|id| *id != found.cluster_id) {
            return Err(Error::refused("another cluster answers at the source's address"));
        }
        if found.has_schemas {
            report
                .warnings
                .push("topic _schemas is not copied: use `ringlog schema import`".into());
        }
        if found.topics.is_empty() {
            report
                .warnings
                .push("no topic matches --topics, among those that the login may describe".into());
        }

        self.read_settings(status, &found.topics)?;
        self.refusals.retain(|_, (_, at)| now() - *at < REFUSAL_PAUSE);
        // The topics that differ from their source, each with the reason.
        let mut outdated = Vec::new();
        for name in found.unavailable {
            outdated.push((name, "is not available in the source".to_string()));
        }
        for (name, topic) in &mut found.topics {
            // The image may be newer than the status, and have the mirror's own new topic.
            let is_own = image.mirror_topic(name).is_some_and(|state| state.mirror == self.name);
            if image.topic_named(name).is_some() && !is_own {
                report.warnings.push(format!(
                    "topic {name} is not copied, because this cluster has a topic of that name"
                ));
                continue;
            }
            if status.topics.get(name).is_some_and(|topic| !topic.phase().copies()) {
                continue;
            }
            let Some(settings) = self.settings.get(name) else {
                // Usually the topic is so new that a broker of the source does not know it yet.
                outdated.push((name.clone(), "has settings that cannot be read yet".into()));
                continue;
            };
            report.warnings.extend(take_settings(topic, settings));
            if plan::must_follow(status, topic) {
                let mut reason = "has changed in the source".to_string();
                if let Some(why) = self.follow(&found.cluster_id, topic)? {
                    reason = format!("does not follow the source: {why}");
                    report.warnings.push(format!("topic {name} {reason}"));
                }
                outdated.push((name.clone(), reason));
            }
        }
        outdated.retain(|(name, _)| plan::is_awaited(status, name));
        Ok(outdated.iter().map(|(name, reason)| format!("topic {name} {reason}")).collect())
    }

    /// Reads the settings of the new topics, and from time to time those of all.
    fn read_settings(
        &mut self,
        status: &MirrorStatus,
        topics: &BTreeMap<String, TopicOfSource>,
    ) -> Result<()> {
        if status.is_draining()
            || self.settings_read_at.is_none_or(|at| now() - at >= SETTINGS_INTERVAL)
        {
            self.settings.clear();
            self.settings_read_at = Some(now());
        }
        // A topic that is copied anew may have had a predecessor with other settings.
        self.settings.retain(|name, _| status.topics.contains_key(name));
        let unknown = topics.keys().filter(|name| !self.settings.contains_key(*name));
        let unknown = Vec::from_iter(unknown.map(String::as_str));
        if unknown.is_empty() {
            return Ok(());
        }
        let source = self.source(&status.mirror)?;
        let mut read = source::settings(source, &unknown).map_err(explain)?;
        // The settings were asked for by name. Those of a topic that was created again meanwhile
        // must not reach the old topic's copy.
        let after = source::topics(source, |name| read.contains_key(name)).map_err(explain)?;
        read.retain(|name, _| after.topics.get(name).is_some_and(|it| it.id == topics[name].id));
        self.settings.extend(read);
        Ok(())
    }

    /// Tells the controller of a topic. Returns its reason if it refuses.
    fn follow(&mut self, cluster_id: &str, topic: &TopicOfSource) -> Result<Option<String>> {
        if let Some((why, _)) = self.refusals.get(&topic.name) {
            return Ok(Some(why.clone()));
        }
        let change = MirrorChange::Follow { cluster_id: cluster_id.into(), topic: topic.clone() };
        match cluster::alter(&mut self.own, &self.name, &change) {
            Ok(()) => Ok(None),
            Err(error) if error.is_transient() => Err(error),
            Err(error) => {
                self.refusals.insert(topic.name.clone(), (error.to_string(), now()));
                Ok(Some(error.to_string()))
            }
        }
    }

    fn copy_offsets(&mut self, status: &MirrorStatus) -> Result<OffsetsRound> {
        let pattern = source::pattern(&status.mirror.groups)?;
        let (_, source) = self.source.as_mut().expect("the topics were just read");
        let target = &mut self.own;
        let copier = OffsetCopier { source, target, status, round: OffsetsRound::default() };
        let mut round = copier.run(&pattern, &self.groups)?;
        self.groups = std::mem::take(&mut round.known);
        Ok(round)
    }

    /// Seals the draining topics if nothing is missing.
    fn drain(
        &mut self,
        status: &MirrorStatus,
        offsets: OffsetsRound,
        report: &mut AgentReport,
    ) -> Result<()> {
        let draining =
            Vec::from_iter(status.topics_in(TopicPhase::Draining).map(|(name, _)| name.clone()));
        if draining.is_empty() {
            self.drain = DrainWatch::default();
            return Ok(());
        }
        let ends = self.source(&status.mirror)?.end_offsets(&draining).map_err(explain)?;
        let position = SourcePosition { ends, offsets_digest: offsets.digest };
        let now_ms = (now() - self.started).as_millis() as i64;
        match self.drain.judge(now_ms, status, position, offsets.waits_for) {
            DrainVerdict::Complete(seal) => cluster::alter(&mut self.own, &self.name, &seal)?,
            DrainVerdict::Waiting(reasons) => report.waits_for = reasons,
        }
        Ok(())
    }

    /// Warns of producers that still write to the source of a promoted topic.
    fn watch_promoted(&mut self, status: &MirrorStatus, report: &mut AgentReport) -> Result<()> {
        let planned = |name: &str| status.topics.get(name)?.entry.state.promoted_at;
        if !status.topics.keys().any(|name| planned(name).is_some()) {
            return Ok(());
        }
        let source = self.source(&status.mirror)?;
        let mut found = source::topics(source, |name| planned(name).is_some())?;
        // The way back may use the same address and the same names, but other topics.
        let is_same_cluster = status.mirror.source_cluster_id.as_ref() == Some(&found.cluster_id);
        found.topics.retain(|name, topic| {
            is_same_cluster && plan::is_same_topic(&status.topics[name], topic)
        });
        for (name, ends) in source.end_offsets(&Vec::from_iter(found.topics.into_keys()))? {
            if planned(&name).is_some_and(|promoted_at| drain::sum(&ends) > promoted_at) {
                report.warnings.push(format!(
                    "topic {name} has got records in the source after its promotion, and they are \
                     not copied. Move their producer to this cluster"
                ));
            }
        }
        Ok(())
    }
}

/// Gives a topic its `settings`. Returns a warning if some of them are left out.
fn take_settings(topic: &mut TopicOfSource, settings: &SourceSettings) -> Option<String> {
    let name = &topic.name;
    match settings {
        SourceSettings::Forbidden => Some(format!(
            "the settings of topic {name} do not follow, because the login lacks DescribeConfigs \
             on it. A new copy then deletes and compacts nothing, and assumes that the source \
             has the default delete.retention.ms"
        )),
        SourceSettings::Known { values, invalid } => {
            topic.settings = Some(values.clone());
            let names = invalid.join(", ");
            (!invalid.is_empty())
                .then(|| format!("topic {name} has values that are invalid here: {names}"))
        }
    }
}
