//! The metrics of groups: their states, and how far they lag behind the ends of their partitions.
//!
//! Invariant: clients choose the names and the number of groups, so both are limited here. The
//! size of the text depends only on `--group-series`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::mpsc::Sender;

use ringlog_coordinators::group::{GroupSummary, TopicOffsets};
use ringlog_coordinators::share::state::ShareKey;
use ringlog_metadata::placement::ShardPlacement;
use ringlog_metadata::{MetadataImage, TopicPartition};
use ringlog_partition::slab::LogKey;

use crate::text::{MetricKind, PrometheusText};

/// The longest group id that becomes a label, in bytes. Kafka's protocol allows 32,767.
const NAME_BYTES_MAX: usize = 255;
/// The series of a group itself: its state, its rebalances, and its members under two names.
const SERIES_PER_GROUP: usize = 4;
/// The states of all types of group. Each is counted, even if no group is in it.
const STATES: [&str; 7] = [
    "Empty",
    "Stable",
    "PreparingRebalance",
    "CompletingRebalance",
    "Assigning",
    "Reconciling",
    "NotReady",
];

/// The last group of a page: the slot of its coordinator's log, and its id.
pub type GroupCursor = (LogKey, Arc<str>);

/// The high watermarks of partitions.
pub type EndOffsets = HashMap<TopicPartition, i64>;

/// A share partition, and its start offset plus the number of later records that are done. This
/// sum takes the place of a committed offset. It is `None` before the group's first fetch.
pub type ShareProgress = (ShareKey, Option<i64>);

/// A share partition about which the metrics have asked, and the channel for the answer.
pub type ProgressCall = (ShareKey, Sender<ShareProgress>);

/// Some of the groups of one shard.
#[derive(Debug)]
pub struct GroupPage {
    /// The groups.
    pub groups: Vec<GroupSummary>,
    /// Where the next page begins. `None` on the last page.
    pub next: Option<GroupCursor>,
    /// The shard's metadata, which names the partitions' leaders.
    pub image: Arc<MetadataImage>,
    /// Says which shard to ask about a partition that this broker leads.
    pub placement: Arc<ShardPlacement>,
}

/// A question to a shard, and the channel for its answer.
#[derive(Debug)]
pub enum GroupQuery {
    /// Asks for the page of groups that follows the cursor, or for the first page.
    Groups(Option<GroupCursor>, Sender<GroupPage>),
    /// Asks for the high watermarks of those of these partitions that the shard leads.
    Ends(Vec<TopicPartition>, Sender<Vec<(TopicPartition, i64)>>),
    /// Has the shard ask the share coordinators about these share partitions. Each result is sent
    /// by itself, and a failure sends nothing. The channel closes after the last one.
    Shares(Vec<ShareKey>, Sender<ShareProgress>),
}

/// A partition's index, the committed offset, and the lag if the end is known.
type PartitionProgress = (i32, i64, Option<i64>);

/// A group's progress in one topic.
struct TopicProgress<'a> {
    topic: &'a str,
    partitions: Vec<PartitionProgress>,
    /// The sum of the committed offsets.
    committed: i64,
    /// The lag in the partitions whose ends are known. `None` if no end is known.
    lag: Option<i64>,
}

impl<'a> TopicProgress<'a> {
    fn of(topic: &'a TopicOffsets, ends: &EndOffsets) -> TopicProgress<'a> {
        // A client can commit any offset, also one beyond the end.
        let with_lag = |&(index, offset): &(i32, i64)| {
            let end = ends.get(&TopicPartition { topic: topic.id, index });
            (index, offset, end.map(|end| end.saturating_sub(offset).max(0)))
        };
        let partitions: Vec<_> = topic.offsets.iter().map(with_lag).collect();
        TopicProgress {
            topic: &topic.name,
            committed: partitions.iter().map(|it| it.1).fold(0, i64::saturating_add),
            lag: partitions.iter().filter_map(|it| it.2).reduce(i64::saturating_add),
            partitions,
        }
    }

    /// Each figure has Ringlog's name and that of kafka_exporter.
    fn series(&self) -> usize {
        2 * (1 + usize::from(self.lag.is_some()))
    }
}

/// The groups that get series, by id, each with the topics that get series.
type Listed<'a> = BTreeMap<&'a str, (&'a GroupSummary, Vec<TopicProgress<'a>>)>;

/// Whether a group id may become a label. Control characters could attack the terminal of an
/// operator who reads the page.
fn is_printable(id: &str) -> bool {
    id.len() <= NAME_BYTES_MAX && !id.chars().any(char::is_control)
}

/// Chooses at most `series_max` series: active groups before abandoned ones, and then by lag. Also
/// returns the numbers of series that are chosen and that are left out.
fn choose<'a>(
    groups: &'a [GroupSummary],
    ends: &EndOffsets,
    series_max: usize,
) -> (Listed<'a>, usize, usize) {
    let mut candidates = Vec::new();
    let mut series_all = 0;
    for group in groups {
        let topics: Vec<_> =
            group.topics.iter().map(|topic| TopicProgress::of(topic, ends)).collect();
        series_all += SERIES_PER_GROUP + topics.iter().map(TopicProgress::series).sum::<usize>();
        if is_printable(&group.id) {
            candidates.extend(topics.is_empty().then_some((group, None)));
            candidates.extend(topics.into_iter().map(|progress| (group, Some(progress))));
        }
    }
    candidates.sort_by_key(|(group, progress)| {
        Reverse((group.is_active, progress.as_ref().and_then(|it| it.lag), group.members))
    });
    let mut listed = Listed::new();
    let mut series_listed = 0;
    for (group, progress) in candidates {
        let of_group = if listed.contains_key(&*group.id) { 0 } else { SERIES_PER_GROUP };
        let series = of_group + progress.as_ref().map_or(0, TopicProgress::series);
        if series_listed + series > series_max {
            break;
        }
        series_listed += series;
        listed.entry(&*group.id).or_insert((group, Vec::new())).1.extend(progress);
    }
    (listed, series_listed, series_all - series_listed)
}

/// Renders the metrics of `groups`, whose ids must differ. At most `series_max` series name a
/// group. `unanswered` is the number of partitions whose end or share state is unknown this time.
pub fn page(
    groups: &[GroupSummary],
    ends: &EndOffsets,
    unanswered: usize,
    series_max: usize,
) -> String {
    let (listed, chosen, left_out) = choose(groups, ends, series_max);
    let mut text = PrometheusText::default();
    let help = "Groups that this broker coordinates, by state.";
    text.family("ringlog_groups", MetricKind::Gauge, help);
    for state in STATES {
        text.sample(&[("state", state)], groups.iter().filter(|it| it.state == state).count());
    }
    let help = "Series of groups that are left out, because of --group-series or the group's name.";
    text.gauge("ringlog_group_series_not_listed", help, left_out);
    let help = "Partitions whose leader has not told their end, or whose share coordinator has not \
                told a group's progress. The lag there may be larger than reported.";
    text.gauge("ringlog_group_lag_unknown_partitions", help, unanswered);
    states(&mut text, &listed);
    lags(&mut text, &listed);
    partitions(&mut text, &listed, series_max - chosen);
    classic_groups(&mut text, groups);
    text.finish()
}

fn states(text: &mut PrometheusText, listed: &Listed<'_>) {
    let help = "Always 1. The labels tell the group's state and its type.";
    text.family("ringlog_group_state", MetricKind::Gauge, help);
    for (id, (group, _)) in listed {
        text.sample(&[("group", id), ("state", group.state), ("type", group.kind)], 1);
    }
    text.family("ringlog_group_members", MetricKind::Gauge, "The members of the group.");
    for (id, (group, _)) in listed {
        text.sample(&[("group", id)], group.members);
    }
    text.family("kafka_consumergroup_members", MetricKind::Gauge, "The members of the group.");
    for (id, (group, _)) in listed {
        text.sample(&[("consumergroup", id)], group.members);
    }
    let help = "The generation of a classic group, or the epoch of any other group.";
    text.family("ringlog_group_rebalances_total", MetricKind::Counter, help);
    for (id, (group, _)) in listed {
        text.sample(&[("group", id)], group.epoch.max(0));
    }
}

/// Reads one figure of a group's progress in a topic, if it is known.
type TopicFigure = fn(&TopicProgress<'_>) -> Option<i64>;

fn lags(text: &mut PrometheusText, listed: &Listed<'_>) {
    let families: [(&'static str, &'static str, &'static str, TopicFigure); 2] = [
        (
            "ringlog_group_lag",
            "kafka_consumergroup_lag_sum",
            "Offsets between the group's commits and the high watermarks, summed over the topic's \
             partitions. For a share group, the records that are not done.",
            |progress| progress.lag,
        ),
        (
            "ringlog_group_committed_offsets",
            "kafka_consumergroup_current_offset_sum",
            "The sum of the group's committed offsets in the topic. It rises as the group reads. \
             A share group has its start offsets here, plus the later records that are done.",
            |progress| Some(progress.committed),
        ),
    ];
    for (name, exporter_name, help, figure) in families {
        text.family(name, MetricKind::Gauge, help);
        topic_samples(text, listed, "group", figure);
        // Prometheus reserves the ending `_sum` for histograms.
        text.family(exporter_name, MetricKind::Untyped, help);
        topic_samples(text, listed, "consumergroup", figure);
    }
}

fn topic_samples(
    text: &mut PrometheusText,
    listed: &Listed<'_>,
    group_label: &str,
    figure: TopicFigure,
) {
    for (id, (_, topics)) in listed {
        for progress in topics {
            let Some(value) = figure(progress) else { continue };
            text.sample(&[(group_label, id), ("topic", progress.topic)], value);
        }
    }
}

/// Writes the offset and the lag of each partition under the names of kafka_exporter, in at most
/// `available` series. The partitions with the largest lag come first.
fn partitions(text: &mut PrometheusText, listed: &Listed<'_>, available: usize) {
    let mut all = Vec::new();
    for (id, (_, topics)) in listed {
        for TopicProgress { topic, partitions, .. } in topics {
            all.extend(partitions.iter().map(|partition| (*id, *topic, partition)));
        }
    }
    let help = "Partitions of listed groups that have no series, because of --group-series.";
    text.gauge(
        "ringlog_group_partitions_not_listed",
        help,
        all.len().saturating_sub(available / 2),
    );
    all.sort_by_key(|(.., (_, _, lag))| Reverse(*lag));
    all.truncate(available / 2);
    let mut family = |name, help, figure: fn(&PartitionProgress) -> Option<i64>| {
        text.family(name, MetricKind::Gauge, help);
        for (id, topic, partition) in &all {
            let index = partition.0.to_string();
            let labels = [("consumergroup", *id), ("topic", topic), ("partition", &index)];
            if let Some(value) = figure(partition) {
                text.sample(&labels, value);
            }
        }
    };
    let help = "The group's committed offset in the partition.";
    family("kafka_consumergroup_current_offset", help, |(_, offset, _)| Some(*offset));
    family("kafka_consumergroup_lag", "The group's lag in the partition.", |(.., lag)| *lag);
}

/// Kafka counts only the groups of the classic protocol under these names.
fn classic_groups(text: &mut PrometheusText, groups: &[GroupSummary]) {
    let classic = || groups.iter().filter(|group| group.kind == "classic");
    let help = "Groups of the classic protocol that this broker coordinates.";
    text.gauge("kafka_coordinator_group_groupmetadatamanager_numgroups", help, classic().count());
    for (name, state) in [
        ("kafka_coordinator_group_groupmetadatamanager_numgroupsstable", "Stable"),
        ("kafka_coordinator_group_groupmetadatamanager_numgroupsempty", "Empty"),
        ("kafka_coordinator_group_groupmetadatamanager_numgroupsdead", "Dead"),
        (
            "kafka_coordinator_group_groupmetadatamanager_numgroupspreparingrebalance",
            "PreparingRebalance",
        ),
        (
            "kafka_coordinator_group_groupmetadatamanager_numgroupscompletingrebalance",
            "CompletingRebalance",
        ),
    ] {
        let count = classic().filter(|group| group.state == state).count();
        text.gauge(name, "Groups of the classic protocol in this state.", count);
    }
}
