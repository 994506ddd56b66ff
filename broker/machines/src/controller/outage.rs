//! Chooses the leader of a partition whose in-sync replicas have all crashed.
//!
//! Kafka elects the last leader as soon as it returns. If that replica has lost records, the other
//! replicas then delete their copies. So Ringlog brokers report where their logs end, and the
//! controller compares them first, as KIP-966 proposes for its "unclean recovery".
//!
//! - The last leader must be running, because only it is known to have had every committed record.
//! - Another replica is elected only if its log continues the last leader's log.
//! - The controller waits [`WAIT_MS`] for absent replicas. If the last leader's log is damaged, it
//!   waits until all replicas have reported, or until an operator forces an election.

use std::collections::BTreeMap;

use ringlog_wire::api::broker_heartbeat::{BrokerHeartbeatRequest, LogEnd};

use super::elections::{PartitionChange, is_usable};
use super::machine::{Batches, Controller};
use super::sessions::Notice;
use crate::metadata::image::NO_LEADER;
use crate::metadata::{Image, PartitionImage, features};
use crate::partition::TopicPartition;

/// For how many milliseconds a last leader with an undamaged log waits for the other replicas.
const WAIT_MS: i64 = 10_000;

/// The log ends in one broker's last heartbeat.
pub(super) struct Report {
    broker_epoch: i64,
    /// When the broker began to report log ends.
    since_ms: i64,
    ends: BTreeMap<TopicPartition, LogEnd>,
}

/// The last leader of a partition, if the next leader is chosen by comparing the replicas' logs.
/// That is not possible if the last leader is an Apache broker.
pub fn leader_to_compare(image: &Image, partition: &PartitionImage) -> Option<i32> {
    let PartitionImage { leader, replicas, isr, elr, last_known_elr, .. } = partition;
    let is_orphaned = *leader == NO_LEADER && isr.is_empty() && elr.is_empty();
    let last = last_known_elr.first().filter(|_| is_orphaned && replicas.len() > 1)?;
    image.brokers.get(last).filter(|it| features::has_log_ends(&it.features)).map(|it| it.id)
}

fn partition_of(end: &LogEnd) -> TopicPartition {
    TopicPartition { topic: end.topic_id, index: end.partition_index }
}

/// A log whose last record has a leader epoch that has not begun yet counts as lost. No checksum
/// covers that epoch, and the other replicas would drop the record as diverged.
fn believed(end: &LogEnd) -> LogEnd {
    match end.last_epoch < end.leader_epoch {
        true => end.clone(),
        false => LogEnd { last_epoch: -1, end_offset: 0, is_damaged: true, ..end.clone() },
    }
}

/// Whether `other` has records that the last leader has lost. A longer log from an older epoch
/// ends with records that were never committed. So may one from a newer epoch, unless the last
/// leader is known to have lost records, or has none that the election could cost.
fn continues(other: &LogEnd, last: &LogEnd) -> bool {
    let is_newer = (last.is_damaged || last.last_epoch < 0) && other.last_epoch > last.last_epoch;
    other.end_offset > last.end_offset && (other.last_epoch == last.last_epoch || is_newer)
}

impl Controller {
    /// Takes the log ends in a heartbeat, and holds the elections that need not wait any longer.
    pub(super) fn compare_logs(
        &mut self,
        now_ms: i64,
        request: &BrokerHeartbeatRequest,
        out: &mut Batches,
    ) {
        let (id, broker_epoch) = (request.broker_id, request.broker_epoch);
        let before =
            self.sessions.log_ends.remove(&id).filter(|it| it.broker_epoch == broker_epoch);
        if request.log_ends.is_empty() {
            return;
        }
        let ends = request.log_ends.iter().map(|end| (partition_of(end), believed(end))).collect();
        let since_ms = before.map_or(now_ms, |it| it.since_ms);
        self.sessions.log_ends.insert(id, Report { broker_epoch, since_ms, ends });

        let (mut records, mut replaced) = (Vec::new(), 0);
        for &of in self.sessions.log_ends[&id].ends.keys() {
            let Some((chosen, is_last_leader)) = self.choose(now_ms, of) else { continue };
            let topic = self.image().topic(of.topic).expect("a choice needs a partition");
            let mut change = PartitionChange::new(self.config_sources(), topic, of.index);
            change.best_log = Some(chosen);
            records.extend(change.finish());
            replaced += usize::from(!is_last_leader);
        }
        let notices = &mut self.sessions.notices;
        notices.extend((!records.is_empty()).then_some(Notice::UncleanElections(records.len())));
        notices.extend((replaced > 0).then_some(Notice::LastLeadersReplaced(replaced)));
        self.append_split(now_ms, records, out);
    }

    /// The replica to elect now, if any, and whether it is the last leader.
    fn choose(&self, now_ms: i64, of: TopicPartition) -> Option<(i32, bool)> {
        let image = self.image();
        let partition = image.partition(of.topic, of.index)?;
        let end_of = |id: i32| {
            let report = self.sessions.log_ends.get(&id)?;
            let end = report.ends.get(&of).filter(|it| it.leader_epoch == partition.leader_epoch);
            end.filter(|_| {
                is_usable(image, partition, id) && image.brokers[&id].epoch == report.broker_epoch
            })
        };
        let last = leader_to_compare(image, partition)?;
        let own = end_of(last)?;
        let has_waited = now_ms - self.sessions.log_ends[&last].since_ms >= WAIT_MS;
        let is_settled = |id: &i32| {
            let never_reports = is_usable(image, partition, *id)
                && !features::has_log_ends(&image.brokers[id].features);
            end_of(*id).is_some() || (!own.is_damaged && (has_waited || never_reports))
        };
        let reported = partition.replicas.iter().filter_map(|id| Some((*id, end_of(*id)?)));
        let longer = reported.filter(|(_, end)| continues(end, own));
        let best = longer.max_by_key(|(_, end)| (end.last_epoch, end.end_offset));
        let chosen = best.map_or(last, |(id, _)| id);
        partition.replicas.iter().all(is_settled).then_some((chosen, chosen == last))
    }
}
