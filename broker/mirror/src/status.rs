//! The status of a mirror, put together from the reports of all brokers.

use std::collections::BTreeMap;

use ringlog_metadata::mirror::{
    AgentReport, BrokerReport, Mirror, PartitionReport, TopicEntry, TopicPhase,
};
use serde::Serialize;

/// A mirror and how far it has come.
#[derive(Clone, Debug)]
pub struct MirrorStatus {
    /// The mirror's name.
    pub name: String,
    /// Its definition.
    pub mirror: Mirror,
    /// Its topics, by name.
    pub topics: BTreeMap<String, TopicStatus>,
    /// The report of its agent, if one has ended a round.
    pub agent: Option<AgentReport>,
    /// This cluster's defaults for the settings that are copied.
    pub defaults: BTreeMap<String, String>,
}

/// A mirror topic and how far it has come.
#[derive(Clone, Debug)]
pub struct TopicStatus {
    /// What the metadata has.
    pub entry: TopicEntry,
    /// The report of each partition's leader, if it has one.
    pub partitions: Vec<Option<PartitionReport>>,
}

/// What a topic or a mirror is doing. A mirror has the last of its topics' states in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum CopyState {
    /// It takes writes.
    Promoted,
    /// It has caught up, and copies what arrives.
    Mirroring,
    /// It is more than a few seconds behind, as during the first copy.
    CatchingUp,
    /// A partition's leader has not reached the source, or does not report.
    Connecting,
    /// The operator has paused the mirror.
    Paused,
    /// It waits for its promotion.
    Promoting,
    /// A partition has a problem.
    Stopped,
}

impl CopyState {
    /// The state as the commands print it.
    pub fn word(self) -> &'static str {
        match self {
            CopyState::Promoted => "promoted",
            CopyState::Mirroring => "mirroring",
            CopyState::CatchingUp => "catching up",
            CopyState::Connecting => "connecting",
            CopyState::Paused => "paused",
            CopyState::Promoting => "promoting",
            CopyState::Stopped => "stopped",
        }
    }
}

/// The figures of a topic, or of a whole mirror.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Summary {
    /// What it is doing.
    pub state: CopyState,
    /// The number of partitions.
    pub partitions: usize,
    /// The offsets that the copy has. A promoted topic does not count.
    pub copied: i64,
    /// The offsets that it lacks, if all leaders have heard from the source.
    pub lag: Option<i64>,
    /// It has all that the source had so many milliseconds ago, if all leaders report.
    pub lag_ms: Option<i64>,
}

/// A mirror as `--json` and the console show it.
#[derive(Clone, Debug, Serialize)]
pub struct MirrorOverview {
    /// The mirror's name.
    pub name: String,
    /// Its options.
    pub definition: Mirror,
    /// The figures of all its topics together.
    #[serde(flatten)]
    pub summary: Summary,
    /// Its topics, sorted by name.
    pub topics: Vec<TopicOverview>,
    /// How many groups have offsets that follow the source.
    pub groups: usize,
    /// Why something has stopped.
    pub problems: Vec<String>,
    /// What is not copied, and why.
    pub warnings: Vec<String>,
    /// What a planned promotion still waits for.
    pub waits_for: Vec<String>,
}

/// A topic in a [`MirrorOverview`].
#[derive(Clone, Debug, Serialize)]
pub struct TopicOverview {
    /// The topic's name.
    pub name: String,
    /// Its figures.
    #[serde(flatten)]
    pub summary: Summary,
}

impl Summary {
    fn plus(self, other: Summary) -> Summary {
        Summary {
            state: self.state.max(other.state),
            partitions: self.partitions + other.partitions,
            copied: self.copied.saturating_add(other.copied),
            lag: self.lag.zip(other.lag).map(|(one, other)| one.saturating_add(other)),
            lag_ms: self.lag_ms.zip(other.lag_ms).map(|(one, other)| one.max(other)),
        }
    }

    fn empty(state: CopyState) -> Summary {
        Summary { state, partitions: 0, copied: 0, lag: Some(0), lag_ms: Some(0) }
    }

    /// How much of the source is copied, from 0 to 100. It is 100 only if nothing is missing.
    pub fn percent(&self) -> Option<u8> {
        let lag = i128::from(self.lag?);
        let copied = i128::from(self.copied);
        Some(if lag == 0 { 100 } else { (100 * copied / (copied + lag)) as u8 })
    }
}

impl TopicStatus {
    /// The topic's phase.
    pub fn phase(&self) -> TopicPhase {
        self.entry.state.phase
    }

    /// The reports that the leaders have sent.
    pub fn reports(&self) -> impl Iterator<Item = &PartitionReport> {
        self.partitions.iter().flatten()
    }

    /// Whether every partition has a report that passes the `test`.
    pub fn all_report(&self, test: impl Fn(&PartitionReport) -> bool) -> bool {
        self.partitions.iter().all(|report| report.as_ref().is_some_and(&test))
    }

    /// The topic's figures. `is_paused` is that of its mirror.
    pub fn summary(&self, is_paused: bool) -> Summary {
        let partitions = self.partitions.len();
        let state = match self.phase() {
            TopicPhase::Promoted => {
                return Summary { partitions, ..Summary::empty(CopyState::Promoted) };
            }
            TopicPhase::Draining | TopicPhase::Sealing => CopyState::Promoting,
            TopicPhase::Copying if is_paused => CopyState::Paused,
            TopicPhase::Copying => CopyState::Mirroring,
        };
        let of_partitions = self.partitions.iter().map(|report| summarize(report.as_ref()));
        of_partitions.fold(Summary::empty(state), Summary::plus)
    }
}

fn summarize(report: Option<&PartitionReport>) -> Summary {
    let Some(report) = report else {
        return Summary {
            state: CopyState::Connecting,
            partitions: 1,
            copied: 0,
            lag: None,
            lag_ms: None,
        };
    };
    let state = if report.problem.is_some() {
        CopyState::Stopped
    } else if !report.is_attached {
        CopyState::Connecting
    } else if !report.has_caught_up() {
        CopyState::CatchingUp
    } else {
        CopyState::Mirroring
    };
    let copied = (report.end - report.start).max(0);
    Summary { state, partitions: 1, copied, lag: report.lag(), lag_ms: Some(report.lag_ms) }
}

impl MirrorStatus {
    /// The status according to one broker.
    pub fn new(name: String, report: BrokerReport) -> MirrorStatus {
        let BrokerReport { mirror, topics, partitions, agent, defaults } = report;
        let topics = topics.into_iter().map(|(name, entry)| {
            (name, TopicStatus { partitions: vec![None; entry.epochs.len()], entry })
        });
        let mut status =
            MirrorStatus { name, mirror, topics: topics.collect(), agent: None, defaults };
        status.add(partitions, agent);
        status
    }

    /// Adds what another broker reports.
    pub fn add(&mut self, partitions: Vec<PartitionReport>, agent: Option<AgentReport>) {
        self.agent = self.agent.take().or(agent);
        for report in partitions {
            let topic = self.topics.get_mut(&report.topic);
            let Some(topic) = topic.filter(|topic| topic.entry.id == report.topic_id) else {
                continue;
            };
            let index = report.partition as usize;
            // A deposed leader may not know of its successor yet.
            if topic.entry.epochs.get(index).is_some_and(|epoch| *epoch <= report.leader_epoch) {
                topic.entry.epochs[index] = report.leader_epoch;
                topic.partitions[index] = Some(report);
            }
        }
    }

    /// The topics in this phase.
    pub fn topics_in(&self, phase: TopicPhase) -> impl Iterator<Item = (&String, &TopicStatus)> {
        self.topics.iter().filter(move |(_, topic)| topic.phase() == phase)
    }

    /// The figures of all topics together.
    pub fn summary(&self) -> Summary {
        let has_problem = self.agent.as_ref().is_some_and(|agent| agent.problem.is_some());
        let state = match &self.mirror {
            Mirror { is_draining: true, .. } => CopyState::Promoting,
            Mirror { is_ending: true, .. } => CopyState::Promoted,
            Mirror { is_paused: true, .. } => CopyState::Paused,
            _ if has_problem => CopyState::Stopped,
            _ if self.agent.is_none() && self.topics.is_empty() => CopyState::Connecting,
            _ => CopyState::Mirroring,
        };
        let of_topics = self.topics.values().map(|topic| topic.summary(self.mirror.is_paused));
        of_topics.fold(Summary::empty(state), Summary::plus)
    }

    /// Whether a planned promotion waits for the source.
    pub fn is_draining(&self) -> bool {
        self.mirror.is_draining || self.topics_in(TopicPhase::Draining).next().is_some()
    }

    /// Whether the whole mirror was promoted or failed over, and needs its source no more.
    pub fn has_ended(&self) -> bool {
        let is_copying = self.topics.values().any(|topic| topic.phase().copies());
        self.mirror.is_ending && !self.mirror.is_draining && !is_copying
    }

    /// The status without its single partitions.
    pub fn overview(&self) -> MirrorOverview {
        let topics = self.topics.iter().map(|(name, topic)| TopicOverview {
            name: name.clone(),
            summary: topic.summary(self.mirror.is_paused),
        });
        let agent = self.agent.clone().unwrap_or_default();
        MirrorOverview {
            name: self.name.clone(),
            definition: self.mirror.clone(),
            summary: self.summary(),
            topics: topics.collect(),
            groups: agent.groups,
            problems: self.problems(),
            warnings: agent.warnings,
            waits_for: if self.is_draining() { agent.waits_for } else { Vec::new() },
        }
    }

    /// Each problem once, with the partitions that have it.
    pub fn problems(&self) -> Vec<String> {
        self.problems_of(|_| true)
    }

    /// Like [`MirrorStatus::problems`], without the topics that `is_chosen` refuses.
    pub fn problems_of(&self, is_chosen: impl Fn(&String) -> bool) -> Vec<String> {
        let topics = self.topics.iter().filter(|(name, _)| is_chosen(name));
        let reports = topics.flat_map(|(_, topic)| topic.reports());
        let agent = self.agent.as_ref().map(|agent| (self.name.as_str(), agent));
        ringlog_metrics::mirrors::problems(reports, agent.into_iter())
    }
}
