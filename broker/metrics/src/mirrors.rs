//! What a broker's shards and agents report about mirrors, for DescribeMirrors, `/metrics` and
//! `/health`.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringlog_ids::ShardId;
use ringlog_metadata::cluster::availability::PartitionList;
use ringlog_metadata::mirror::{AgentReport, PartitionReport};

use crate::text::{MetricKind, PrometheusText};

/// The newest reports of this broker. A clone shares them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MirrorReports {
    /// The partitions that each shard leads.
    pub partitions: BTreeMap<ShardId, Arc<[PartitionReport]>>,
    /// The agents that run on this broker, by the names of their mirrors.
    pub agents: BTreeMap<String, Arc<AgentReport>>,
    /// The bytes that were fetched since the start, by the names of the mirrors.
    pub fetched_bytes: BTreeMap<String, u64>,
}

/// The partitions of one topic that this broker leads.
#[derive(Default)]
struct TopicTotals {
    lag: i64,
    lag_ms: i64,
    stopped: usize,
}

impl MirrorReports {
    /// The partitions of all shards.
    pub fn all_partitions(&self) -> impl Iterator<Item = &PartitionReport> {
        self.partitions.values().flat_map(|reports| reports.iter())
    }

    /// One line for each reason why something is not copied.
    pub fn problems(&self) -> Vec<String> {
        let agents = self.agents.iter().map(|(mirror, agent)| (mirror.as_str(), &**agent));
        problems(self.all_partitions(), agents)
    }

    /// One line for each mirror that leaves something out.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for (mirror, agent) in &self.agents {
            if let Some(first) = agent.warnings.first() {
                warnings.push(format!(
                    "The mirror {mirror} has warnings, which `ringlog mirror status {mirror}` \
                     lists. The first is: {first}"
                ));
            }
        }
        warnings
    }
}

/// One line for each reason why these partitions, or the agents of these mirrors, copy nothing.
pub fn problems<'a>(
    partitions: impl Iterator<Item = &'a PartitionReport>,
    agents: impl Iterator<Item = (&'a str, &'a AgentReport)>,
) -> Vec<String> {
    let mut stopped = BTreeMap::<(&str, &str), PartitionList>::new();
    for report in partitions {
        if let Some(problem) = &report.problem {
            let partition = format!("{}-{}", report.topic, report.partition);
            stopped.entry((&report.mirror, problem)).or_default().push(&partition);
        }
    }
    let mut problems = Vec::new();
    for ((mirror, problem), partitions) in stopped {
        let which = format!("{} in all: {partitions}", partitions.count());
        problems
            .push(format!("Partitions of the mirror {mirror} have stopped ({which}). {problem}."));
    }
    for (mirror, agent) in agents {
        if let Some(problem) = &agent.problem {
            problems.push(format!(
                "The mirror {mirror} copies no new topics, settings or offsets: {problem}."
            ));
        }
    }
    problems
}

/// Writes the metrics of mirrors.
pub(crate) fn families(text: &mut PrometheusText, reports: &MirrorReports) {
    let mut topics = BTreeMap::<(&str, &str), TopicTotals>::new();
    for report in reports.all_partitions() {
        let totals = topics.entry((&report.mirror, &report.topic)).or_default();
        totals.lag = totals.lag.saturating_add(report.lag().unwrap_or(0));
        totals.lag_ms = totals.lag_ms.max(report.lag_ms);
        totals.stopped += usize::from(report.problem.is_some());
    }
    let mut by_topic = |name, help, value: fn(&TopicTotals) -> f64| {
        text.family(name, MetricKind::Gauge, help);
        for ((mirror, topic), totals) in &topics {
            text.sample(&[("mirror", mirror), ("topic", topic)], value(totals));
        }
    };
    by_topic(
        "ringlog_mirror_lag_records",
        "The offsets that a mirror topic lacks, in the partitions that this broker leads.",
        |totals| totals.lag as f64,
    );
    by_topic(
        "ringlog_mirror_lag_seconds",
        "These partitions have all that their source had so many seconds ago.",
        |totals| totals.lag_ms as f64 / 1e3,
    );
    by_topic(
        "ringlog_mirror_stopped_partitions",
        "How many of these partitions copy nothing because of a problem.",
        |totals| totals.stopped as f64,
    );

    let help = "The bytes that this broker has fetched from a mirror's source.";
    text.family("ringlog_mirror_fetched_bytes_total", MetricKind::Counter, help);
    for (mirror, bytes) in &reports.fetched_bytes {
        text.sample(&[("mirror", mirror)], bytes);
    }
    let help =
        "1 while a mirror cannot copy new topics, settings and offsets. One broker reports it.";
    text.family("ringlog_mirror_agent_failing", MetricKind::Gauge, help);
    for (mirror, agent) in &reports.agents {
        text.sample(&[("mirror", mirror)], u8::from(agent.problem.is_some()));
    }
}
