//! Chooses the leader of a partition whose in-sync replicas have all crashed.
//!
//! Kafka elects the last leader as soon as it returns. If that replica has lost records, the other
//! replicas then delete their copies. So Ringlog brokers report where their logs end, and the
//! controller compares them first, as KIP-966 proposes for its "unclean recovery".
//!
//! - The last leader must be running, because only it is known to have had every committed record.
//! - No log proves that it is complete, because an old copy of its files looks the same. So the
//!   controller waits for all replicas, or until an operator forces an election. It gives up on
//!   absent replicas only if it has the logs of the last two replicas that had every committed
//!   record.
//! - The newest log wins, unless it lacks records that the last leader may have committed.

use std::collections::BTreeMap;

use ringlog_metadata::cluster::outage::leader_to_compare;
use ringlog_metadata::{TopicPartition, features};
use ringlog_wire::api::broker_heartbeat::{BrokerHeartbeatRequest, LogEnd};

use super::elections::{PartitionChange, is_usable};
use super::machine::{Batches, Controller};
use super::sessions::OperatorNotice;

/// For how many milliseconds an election waits for replicas that it can do without.
const WAIT_MS: i64 = 10_000;

/// The log ends in one broker's last heartbeat.
pub(super) struct LogEndReport {
    broker_epoch: i64,
    /// When the broker began to report log ends.
    since_ms: i64,
    /// Whether the operator was told that elections are waiting.
    has_warned: bool,
    ends: BTreeMap<TopicPartition, LogEnd>,
}

fn partition_of(end: &LogEnd) -> TopicPartition {
    TopicPartition { topic: end.topic_id, index: end.partition_index }
}

/// A log whose last record has a leader epoch that has not begun yet counts as lost. No checksum
/// covers that epoch, and the other replicas would drop the record as diverged.
fn believed(end: &LogEnd) -> LogEnd {
    if end.last_epoch < end.leader_epoch {
        end.clone()
    } else {
        LogEnd {
            leader_epoch: end.leader_epoch,
            last_epoch: -1,
            is_damaged: true,
            ..LogEnd::default()
        }
    }
}

/// Whether `log` has all records of `other` that can have been committed.
fn covers(log: &LogEnd, other: &LogEnd) -> bool {
    if other.last_epoch < 0 || other.last_epoch == log.last_epoch {
        return log.end_offset >= other.end_offset;
    }
    let mut ends = log.epoch_ends.iter();
    log.committed_epoch > other.last_epoch
        || ends.any(|it| it.epoch == other.last_epoch && it.end_offset >= other.end_offset)
}

/// What the controller knows about the replicas of one partition.
struct ReplicaComparison<'a> {
    /// The reported logs, by broker. The last leader's is among them.
    logs: BTreeMap<i32, &'a LogEnd>,
    last_leader: i32,
    /// The replica that was the last to have every committed record together with the last leader.
    partner: Option<i32>,
    replicas: usize,
    min_isr: usize,
}

impl ReplicaComparison<'_> {
    /// The replica with the newest last record among the logs that `qualify`.
    fn newest(&self, qualify: impl Fn(&LogEnd) -> bool) -> i32 {
        let logs = self.logs.iter().filter(|(_, log)| qualify(log));
        let newest =
            logs.max_by_key(|(id, it)| (it.last_epoch, it.end_offset, **id == self.last_leader));
        newest.map_or(self.last_leader, |(id, _)| *id)
    }

    /// The replica to elect, or `None` if each choice may lose committed records.
    fn best(&self) -> Option<i32> {
        let own = self.logs[&self.last_leader];
        let id = self.newest(|it| own.last_epoch >= 0 || it.end_offset > own.end_offset);
        let newest = self.logs[&id];
        let has_lost = newest.last_epoch == own.leader_epoch - 1
            || own.is_damaged && newest.end_offset > own.end_offset;
        if has_lost || covers(newest, own) {
            return Some(id);
        }
        // The logs have forked. Either the last leader is an old copy with an uncommitted end, or
        // it has committed that end without writing a record of its own. That takes `min_isr`
        // replicas.
        let covered = self.logs.values().filter(|it| covers(newest, it)).count();
        if self.replicas - covered < self.min_isr || self.min_isr > 1 && self.partner == Some(id) {
            return Some(id);
        }
        // The newer records were never committed if the partner lacks them too.
        let partner = self.logs.get(&self.partner?)?;
        (partner.last_epoch <= own.last_epoch)
            .then(|| self.newest(|it| it.last_epoch == own.last_epoch))
    }
}

impl Controller {
    /// Notes the partitions in which the broker `id`, which has crashed, is one of the last two
    /// replicas with every committed record. Kafka's metadata keeps only the last leader.
    pub(super) fn note_last_pairs(&mut self, id: i32) {
        let mut pairs = std::mem::take(&mut self.sessions.last_pairs);
        pairs.retain(|topic_partition, _| self.image().topic(topic_partition.topic).is_some());
        for topic in self.image().topics.values() {
            for (&index, it) in &topic.partitions {
                let pair = <[i32; 2]>::try_from([&it.isr[..], &it.elr[..]].concat()).ok();
                let topic_partition = TopicPartition { topic: topic.id, index };
                pairs.extend(
                    pair.filter(|pair| pair.contains(&id)).map(|pair| (topic_partition, pair)),
                );
            }
        }
        self.sessions.last_pairs = pairs;
    }

    /// Takes the log ends in a heartbeat, and holds the elections that need not wait any longer.
    pub(super) fn compare_logs(
        &mut self,
        now_ms: i64,
        request: &BrokerHeartbeatRequest,
        out: &mut Batches,
    ) {
        let id = request.broker_id;
        let broker_epoch = request.broker_epoch;
        let before =
            self.sessions.log_ends.remove(&id).filter(|it| it.broker_epoch == broker_epoch);
        if request.log_ends.is_empty() {
            return;
        }
        let ends = request.log_ends.iter().map(|end| (partition_of(end), believed(end))).collect();
        let (since_ms, had_warned) =
            before.map_or((now_ms, false), |it| (it.since_ms, it.has_warned));
        let has_warned = now_ms - since_ms >= 2 * WAIT_MS;
        self.sessions
            .log_ends
            .insert(id, LogEndReport { broker_epoch, since_ms, has_warned, ends });

        let mut records = Vec::new();
        let mut replaced = 0;
        for &topic_partition in self.sessions.log_ends[&id].ends.keys() {
            let Some((chosen, is_last_leader)) = self.choose(now_ms, topic_partition) else {
                continue;
            };
            let topic =
                self.image().topic(topic_partition.topic).expect("a choice needs a partition");
            let mut change =
                PartitionChange::new(self.config_sources(), topic, topic_partition.index);
            change.best_log = Some(chosen);
            records.extend(change.finish());
            replaced += usize::from(!is_last_leader);
        }
        let notices = &mut self.sessions.notices;
        if !records.is_empty() {
            notices.push(OperatorNotice::UncleanElections(records.len()));
        }
        if replaced > 0 {
            notices.push(OperatorNotice::LastLeadersReplaced(replaced));
        }
        let waiting = request.log_ends.len() - records.len();
        notices.extend(
            (has_warned && !had_warned && waiting > 0)
                .then_some(OperatorNotice::ElectionsWait(waiting)),
        );
        self.append_split(now_ms, records, out);
    }

    /// The replica to elect now, if any, and whether it is the last leader.
    fn choose(&self, now_ms: i64, topic_partition: TopicPartition) -> Option<(i32, bool)> {
        let image = self.image();
        let partition = image.partition(topic_partition.topic, topic_partition.index)?;
        let end_of = |id: i32| {
            let report = self.sessions.log_ends.get(&id)?;
            let end = report
                .ends
                .get(&topic_partition)
                .filter(|it| it.leader_epoch == partition.leader_epoch);
            end.filter(|_| {
                is_usable(image, partition, id) && image.brokers[&id].epoch == report.broker_epoch
            })
        };
        let last = leader_to_compare(image, partition)?;
        let own = end_of(last)?;
        let has_waited = now_ms - self.sessions.log_ends[&last].since_ms >= WAIT_MS;
        let pair =
            self.sessions.last_pairs.get(&topic_partition).filter(|pair| pair.contains(&last));
        let partner = pair.into_iter().flatten().copied().find(|id| *id != last);
        let is_settled = |id: &i32| {
            let can_report =
                image.brokers.get(id).is_some_and(|it| features::has_log_ends(&it.features));
            // A broker that was away before the outage is not about to return with the others.
            let was_away = image
                .brokers
                .get(id)
                .is_some_and(|it| it.fenced && self.sessions.long_absent.contains(&it.epoch));
            let is_dispensable = if can_report {
                (has_waited || was_away) && partner.and_then(end_of).is_some()
            } else {
                has_waited || is_usable(image, partition, *id)
            };
            end_of(*id).is_some() || !own.is_damaged && is_dispensable
        };
        if !partition.replicas.iter().all(is_settled) {
            return None;
        }
        let logs = partition.replicas.iter().filter_map(|id| Some((*id, end_of(*id)?))).collect();
        let topic = image.topic(topic_partition.topic)?;
        let replicas = partition.replicas.len();
        let min_isr = PartitionChange::new(self.config_sources(), topic, topic_partition.index)
            .min_isr(replicas);
        let chosen =
            ReplicaComparison { logs, last_leader: last, partner, replicas, min_isr }.best()?;
        Some((chosen, chosen == last))
    }
}
