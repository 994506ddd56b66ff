//! Measures the partitions that a shard leads or copies for a move, while the controller has a
//! [plan](balance). Keeps those copies from filling one of the broker's disks.

use ringlog_cluster::membership::handle::MembershipMessage;
use ringlog_ids::DirIndex;
use ringlog_metadata::TopicPartition;
use ringlog_metadata::cluster::balance::{self, FREE_SHARE_WANTED};
use ringlog_metadata::cluster::directories::is_cordoned;
use ringlog_partition::slab::LogKey;
use ringlog_partition::topics::PartitionLocation;
use ringlog_wire::api::broker_heartbeat::PartitionUsage;
use rustc_hash::FxHashMap;

use crate::context::Context;

/// Over how many milliseconds the traffic is measured.
const SPAN_MS: i64 = 5000;

/// The measurement that is running.
#[derive(Default)]
pub struct UsageMeter {
    /// When it began, in steady-clock milliseconds.
    began_ms: Option<i64>,
    /// What producers had written to each log by then.
    bytes_in: FxHashMap<LogKey, u64>,
}

impl UsageMeter {
    /// Once a second.
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        if !balance::is_active(&cx.metadata.image) {
            *self = UsageMeter::default();
            return;
        }
        redirect_copy(cx);
        let now_ms = cx.reactor.steady_ms();
        match self.began_ms.map(|at| now_ms - at) {
            Some(..SPAN_MS) => return,
            Some(span_ms) => self.report(cx, span_ms as u64),
            None => {}
        }
        let counted = |log_key| Some((log_key, cx.logs.get(log_key)?.counts().bytes_in));
        self.bytes_in = cx.logs.keys().filter_map(counted).collect();
        self.began_ms = Some(now_ms);
    }

    fn report(&self, cx: &Context<'_>, span_ms: u64) {
        let usage = |log_key: LogKey| {
            let replica = cx.logs.get(log_key)?;
            let before = self.bytes_in.get(&log_key).copied().unwrap_or(0);
            let written = replica.counts().bytes_in.saturating_sub(before);
            let is_wanted = cx.metadata.location(replica.topic_partition())
                == Some(PartitionLocation::Leader(log_key))
                || is_being_added(cx, replica.topic_partition());
            is_wanted.then(|| PartitionUsage {
                topic_id: replica.topic_partition().topic,
                partition_index: replica.topic_partition().index,
                bytes: replica.partition().log.size_bytes() as i64,
                bytes_per_second: (written * 1000 / span_ms) as i64,
            })
        };
        let partitions = cx.logs.keys().filter_map(usage).collect();
        cx.shared.cluster.post(MembershipMessage::Usage { shard: cx.metadata.shard, partitions });
    }
}

fn is_being_added(cx: &Context<'_>, of: TopicPartition) -> bool {
    let assigned = cx.metadata.image.partition(of.topic, of.index);
    assigned.is_some_and(|it| it.adding.contains(&cx.shared.config.node_id))
}

/// Moves a replica that is being added from a disk that lacks room to the roomiest one. Its size
/// was unknown when it got its disk.
fn redirect_copy(cx: &Context<'_>) {
    let dirs = &cx.shared.dirs;
    let rooms = Vec::from_iter(dirs.open.iter().map(|it| it.available(FREE_SHARE_WANTED)));
    let usable = DirIndex::enumerate(&dirs.open)
        .filter(|(_, it)| it.takes_logs() && !is_cordoned(cx.metadata.config_sources(), &it.path));
    let Some((available, target)) = usable.map(|(dir, _)| (rooms[dir], dir)).max() else { return };
    if available == 0 || !rooms.contains(&0) {
        return;
    }
    let logs = cx.logs.keys().filter_map(|log_key| cx.logs.get(log_key));
    let largest = logs
        .filter(|it| rooms[it.dir()] == 0 && is_being_added(cx, it.topic_partition()))
        .filter(|it| it.partition().log.size_bytes() < available)
        .max_by_key(|it| it.partition().log.size_bytes());
    let Some(replica) = largest else { return };
    let mut assignments = dirs.assignments();
    // The room does not count the bytes that another move has yet to copy.
    if assignments.all().all(|(_, it)| it.wanted == it.dir) {
        assignments.request(replica.topic_partition(), target);
    }
}
