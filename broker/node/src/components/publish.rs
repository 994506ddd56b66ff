//! Applies the metadata that the controller publishes to one shard: logs are opened, reconfigured
//! and removed, and coordinators are told.
//!
//! Invariant: a delta counts as applied when every open log has its new settings, every log that it
//! adds is open (or known to be unusable), and the name of every log that it drops is free. A log
//! directory that is down is not waited for. It then gets no new log until it has caught up.

use std::collections::BTreeSet;
use std::sync::Arc;

use ringlog_api::MetadataCache;
use ringlog_budgets::turn::TurnTask;
use ringlog_cluster::membership::handle::MembershipMessage;
use ringlog_ids::{DirIndex, ShardId};
use ringlog_metadata::cluster::holds::RetentionHolds;
use ringlog_metadata::internal_topics::CoordinatorKind;
use ringlog_metadata::placement::balance::SATURATED_PERCENT;
use ringlog_metadata::topic_config::ConfigSources;
use ringlog_metadata::{MetadataDelta, TopicImage, TopicPartition, rules, tiering};
use ringlog_metrics::change_log::{ChangeLog, record_elections};
use ringlog_partition::replica::TopicName;
use ringlog_partition::slab::LogKey;
use ringlog_partition::topics::PartitionLocation;
use ringlog_wire::Uuid;

use crate::context::Context;
use crate::coordinators::Coordinators;
use crate::logs::checkpoints::OffsetCheckpoints;
use crate::logs::lifecycle::LogManager;

/// The shard's progress in applying the latest metadata delta.
#[derive(Default)]
pub struct MetadataPublisher {
    /// Whether a delta has arrived that is not yet reported as applied.
    is_applying: bool,
    /// The topics whose open logs still have the settings from before that delta.
    outdated: Vec<Uuid>,
    /// The log directories that were not waited for, and have not caught up.
    lagging: BTreeSet<DirIndex>,
    /// Logs partition changes. Only shard 0 uses it.
    pub change_log: ChangeLog,
}

impl MetadataPublisher {
    /// At startup, records which shard owns each partition of every topic.
    pub fn start(cx: &mut Context<'_>) {
        if cx.metadata.shard == ShardId::FIRST {
            cx.shared.status.lock().image = Some(Arc::clone(&cx.metadata.image));
        }
        for topic in Arc::clone(&cx.metadata.image).topics.values() {
            add_topic(cx, topic, &BTreeSet::new());
        }
    }

    /// Applies the next delta. It arrives only after every shard has applied the previous one.
    pub fn apply(
        &mut self,
        cx: &mut Context<'_>,
        delta: &MetadataDelta,
        lifecycle: &mut LogManager,
        checkpoints: &mut OffsetCheckpoints,
        coordinators: &mut Coordinators,
    ) {
        assert!(!self.is_applying, "one delta is in flight at a time");
        assert!(Arc::ptr_eq(&cx.metadata.image, &delta.old), "deltas arrive in order");
        let problems = problems_to_log(cx.metadata);
        cx.metadata.image = Arc::clone(&delta.new);
        log_new_problems(cx.metadata, &problems);
        let gone: Vec<_> = delta.deleted_topics().map(|topic| topic.id).collect();
        let named =
            |id: &Uuid| cx.metadata.topics.with_id(*id).map(|topic| Arc::clone(&topic.name));
        let names: Vec<_> = gone.iter().filter_map(named).collect();
        for id in gone {
            lifecycle.drop_topic(cx, id);
            cx.shared.cluster.placement.forget(id);
        }
        coordinators.note_topics_version(delta);
        if !names.is_empty() {
            coordinators.topics_deleted(cx, &names);
        }
        // The settings come before the roles, or a smaller ISR would acknowledge writes by the old
        // `min.insync.replicas`.
        self.refresh_partitions(cx, delta);
        for (topic, indexes) in delta.changed_topics() {
            add_topic(cx, topic, indexes);
            for &index in indexes {
                lifecycle.apply_role(cx, TopicPartition { topic: topic.id, index });
            }
        }
        lifecycle.apply_tiering(cx, delta);
        // These concern the whole process, so one shard does them.
        if cx.metadata.shard == ShardId::FIRST {
            if !names.is_empty() || delta.removes_replica_from(cx.shared.config.node_id) {
                checkpoints.forget_deleted(cx);
            }
            cx.shared.connections.reconfigure(cx.metadata.config_sources());
            cx.shared.config.tls.reconfigure(&delta.new, cx.shared.config.node_id);
            self.change_log.write(delta, cx.metadata.config_sources());
            record_elections(delta, cx.reactor.wall_time().millis(), &cx.shared.status);
            cx.shared.status.lock().image = Some(Arc::clone(&delta.new));
            if let Some(agents) = cx.shared.mirrors.agents.get()
                && !delta.changed_configs().is_empty()
            {
                agents.unpark();
            }
        }
        self.is_applying = true;
    }

    /// Updates the open partitions whose settings the delta changes. A changed default concerns
    /// all topics, so those that can wait are spread over several turns.
    fn refresh_partitions(&mut self, cx: &mut Context<'_>, delta: &MetadataDelta) {
        let reconfigured = reconfigured_topics(cx, delta);
        // These topics get their new roles in this turn, so their settings cannot wait.
        let changed = BTreeSet::from_iter(delta.changed_topics().map(|(topic, _)| topic.id));
        let has_tiering = tiering::is_configured(&delta.old) || tiering::is_configured(&delta.new);
        for topic in reconfigured.iter().filter_map(|id| delta.new.topic(*id)) {
            if changed.contains(&topic.id)
                || needs_settings_at_once(delta, &topic.name, has_tiering)
            {
                refresh_topic(cx, topic.id);
            } else {
                self.outdated.push(topic.id);
            }
        }
        self.refresh_outdated(cx);
    }

    /// Gives as many topics their new settings as this turn has time for.
    pub fn refresh_outdated(&mut self, cx: &mut Context<'_>) {
        while let Some(id) = self.outdated.pop_if(|_| cx.turn.try_spend(TurnTask::Reconfigurations))
        {
            refresh_topic(cx, id);
        }
    }

    /// Whether [`MetadataPublisher::refresh_outdated`] has work.
    pub fn has_outdated(&self) -> bool {
        !self.outdated.is_empty()
    }

    /// Reconfigures all logs for new holds.
    pub fn apply_holds(cx: &mut Context<'_>, holds: Arc<RetentionHolds>) {
        let problems = problems_to_log(cx.metadata);
        cx.metadata.holds = holds;
        log_new_problems(cx.metadata, &problems);
        for id in Arc::clone(&cx.metadata.image).topics.keys() {
            refresh_topic(cx, *id);
        }
    }

    /// Tells the membership thread once the latest delta is applied.
    pub fn report(
        &mut self,
        cx: &mut Context<'_>,
        lifecycle: &LogManager,
        checkpoints: &OffsetCheckpoints,
    ) {
        if self.has_outdated() || (!self.is_applying && self.lagging.is_empty()) {
            return;
        }
        let dirs = &cx.shared.dirs.open;
        let is_settled =
            |dir: &DirIndex| lifecycle.is_settled(*dir) && !checkpoints.names_deleted(*dir);
        for dir in self.lagging.extract_if(.., is_settled) {
            dirs[dir].set_lagging(false);
        }
        let unsettled = DirIndex::all(dirs.len()).filter(|dir| !is_settled(dir));
        if self.is_applying && unsettled.clone().all(|dir| dirs[dir].is_down()) {
            for dir in unsettled {
                if self.lagging.insert(dir) {
                    dirs[dir].set_lagging(true);
                }
            }
            self.is_applying = false;
            cx.shared.cluster.post(MembershipMessage::DeltaApplied);
        }
    }

    /// Whether the latest delta is not applied yet.
    pub fn is_applying(&self) -> bool {
        self.is_applying
    }
}

/// The problems concern the whole process, so only shard 0 logs them.
fn problems_to_log(metadata: &MetadataCache) -> Vec<String> {
    if metadata.shard == ShardId::FIRST { metadata.configuration_problems() } else { Vec::new() }
}

fn log_new_problems(metadata: &MetadataCache, before: &[String]) {
    for problem in problems_to_log(metadata).iter().filter(|it| !before.contains(it)) {
        tracing::error!("{problem}");
    }
}

/// Adds a topic or its new partitions, without logs so far. Of the `changed` partitions, those that
/// get their first replica here may get another shard.
fn add_topic(cx: &mut Context<'_>, topic: &TopicImage, changed: &BTreeSet<i32>) {
    let is_saturated = |shard| cx.reactor.busy_percent(shard) >= SATURATED_PERCENT;
    let owners = cx.shared.cluster.placement.place(topic, changed, is_saturated);
    let name = TopicName { name: (&*topic.name).into(), id: topic.id };
    let shard = cx.metadata.shard;
    let locations = &mut cx.metadata.topics.add(Arc::new(name)).locations;
    let location = |index: usize| match owners[index] {
        owner if owner == shard => PartitionLocation::NoReplica,
        owner => PartitionLocation::OtherShard(owner),
    };
    locations.extend((locations.len()..topic.partitions.len()).map(location));
    for index in changed.iter().map(|index| *index as usize) {
        if matches!(
            locations.get(index),
            Some(PartitionLocation::NoReplica | PartitionLocation::OtherShard(_))
        ) {
            locations[index] = location(index);
        }
    }
}

/// The topics whose effective settings the delta may change.
fn reconfigured_topics(cx: &Context<'_>, delta: &MetadataDelta) -> BTreeSet<Uuid> {
    let mut reconfigured = delta.reconfigured_topics(cx.shared.config.node_id);
    if !delta.changed_configs().is_empty() {
        // The coordinators' logs are as durable as the most durable topic.
        let new = cx.metadata.config_sources();
        let old = ConfigSources { image: &delta.old, ..new };
        for name in CoordinatorKind::ALL.map(CoordinatorKind::topic) {
            if let Some(id) = delta.new.topic_ids.get(name)
                && rules::durability(old, name) != rules::durability(new, name)
            {
                reconfigured.insert(*id);
            }
        }
    }
    reconfigured
}

/// Whether something else that the delta changes relies on the new settings of `topic`.
fn needs_settings_at_once(delta: &MetadataDelta, topic: &str, has_tiering: bool) -> bool {
    // No other topic may become more durable than the coordinators' logs.
    CoordinatorKind::of_topic(topic).is_some()
        // A tiered replica acts on its settings and the image together.
        || (has_tiering && tiering::is_enabled(&delta.old, topic))
        || (has_tiering && tiering::is_enabled(&delta.new, topic))
        // The mirror lets go of a promoted topic when it sees that the topic takes writes.
        || (!delta.new.is_read_only(topic) && delta.old.is_read_only(topic))
}

fn refresh_topic(cx: &mut Context<'_>, id: Uuid) {
    let Some(topic) = cx.metadata.topics.with_id(id).map(Arc::clone) else { return };
    let log_keys = topic.locations.iter().filter_map(|location| match *location {
        PartitionLocation::Leader(log_key) | PartitionLocation::Follower(log_key) => Some(log_key),
        _ => None,
    });
    let log_keys: Vec<LogKey> = log_keys.collect();
    if log_keys.is_empty() {
        return;
    }
    let (rules, config) = cx.metadata.settings_of(&topic.name.name);
    for log_key in log_keys {
        if let Some(replica) = cx.logs.get_mut(log_key) {
            replica.partition_mut().reconfigure(rules, config.clone());
        }
        // A weaker durability may release waiting acknowledgements, and a stronger one needs a
        // flush.
        cx.logs.touch(log_key);
    }
}
