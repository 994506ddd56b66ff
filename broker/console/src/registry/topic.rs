//! Keeps the state in step with `_schemas`, and appends to that topic. All of this blocks.
//!
//! Invariant: the state is what a replay of the leader's committed records gives. Where that is in
//! doubt, a new state is read from the start, and the old one answers lookups meanwhile.

use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::{Duration, Instant};

use ringlog_metadata::config_value::is_true;
use ringlog_metadata::image::RESOURCE_TOPIC;
use ringlog_metadata::internal_topics::{SCHEMAS_TOPIC as TOPIC, highest_schema_id};
use ringlog_metadata::{MetadataImage, topic_config};
use ringlog_metrics::limiter::LogLimiter;
use ringlog_registry::{Error, FULL, RegistryErrorCode, RegistryRecord, SchemaId};
use ringlog_wire::api::list_offsets::{EARLIEST, LATEST};

use super::brokers::{AppendOutcome, BrokerConnections, SchemasTopicLeader, unavailable, unusable};
use super::node::NodeContext;
use super::replay::{ReplayPosition, ReplayedRegistry, batches};

const UNCLEAN_ELECTIONS: &str = "unclean.leader.election.enable";
/// How long reading may fail before `/health` warns. A failover takes less.
const OUTAGE_REPORTED: Duration = Duration::from_secs(15);

/// The state, which requests read and only [`SchemasTopic`] changes.
pub(super) struct SharedRegistryState(RwLock<ReplayedRegistry>);

impl SharedRegistryState {
    pub fn new(node: &NodeContext) -> SharedRegistryState {
        SharedRegistryState(RwLock::new(ReplayedRegistry::new(&node.config)))
    }

    pub fn read(&self) -> RwLockReadGuard<'_, ReplayedRegistry> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, ReplayedRegistry> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Reading has failed ever since this time, and last with this error.
struct ReadOutage {
    since: Instant,
    error: Error,
}

pub(super) struct SchemasTopic {
    node: Arc<NodeContext>,
    brokers: BrokerConnections,
    state: Arc<SharedRegistryState>,
    /// When the last attempt to catch up began.
    read_at: Option<Instant>,
    outage: Option<ReadOutage>,
    /// Why the last check has found the registry to be read-only.
    read_only: Option<String>,
    /// The problem and the warnings that the log has named.
    logged: Vec<String>,
    lines: LogLimiter,
}

impl SchemasTopic {
    pub fn new(node: Arc<NodeContext>, state: Arc<SharedRegistryState>) -> SchemasTopic {
        let brokers = BrokerConnections::new(node.clone());
        let lines = LogLimiter::default();
        SchemasTopic {
            node,
            brokers,
            state,
            read_at: None,
            outage: None,
            read_only: None,
            logged: Vec::new(),
            lines,
        }
    }

    /// Reads all that was acknowledged before `asked`. One attempt serves all who asked before it.
    pub fn catch_up(&mut self, asked: Instant) -> Result<(), Error> {
        if self.read_at.is_none_or(|at| at <= asked) {
            let now = (self.node.clocks.now)();
            self.read_at = Some(now);
            let since = self.outage.as_ref().map_or(now, |it| it.since);
            self.outage = self.read().err().map(|error| ReadOutage { since, error });
            // Older versions and other registries do not reserve their ids. If this fails, the next
            // read tries again.
            let highest = self.state.read().registry.highest_id;
            let _ = self.reserve(highest);
            if let Ok(image) = self.node.image() {
                self.state.write().registry.reserved_id = SchemaId(highest_schema_id(&image));
            }
            self.report();
        }
        self.outage.as_ref().map_or(Ok(()), |it| Err(it.error.clone()))
    }

    /// Appends the records of a decision that has seen the topic up to `seen`.
    pub fn append(
        &mut self,
        seen: ReplayPosition,
        records: &[RegistryRecord],
        author: Option<&str>,
    ) -> Result<AppendOutcome, Error> {
        self.check_writable()?;
        let Some(leader) = seen.leader else {
            return self.brokers.create_topic().map(|()| AppendOutcome::Outdated);
        };
        // The metadata comes first. So no id can be seen that would not survive the topic.
        if let Some(id) = records.iter().filter_map(RegistryRecord::schema_id).max() {
            self.reserve(id)?;
        }
        self.brokers.append(leader, seen.end, records, author)
    }

    /// Notes in the cluster's metadata that all ids up to `id` are taken.
    fn reserve(&mut self, id: SchemaId) -> Result<(), Error> {
        if id.0 > highest_schema_id(&*self.node.image()?) {
            self.brokers.store_highest_id(id)?;
        }
        Ok(())
    }

    /// Keeps the state and `/health` up to date while no request does so.
    pub fn refresh(&mut self) -> Result<(), Error> {
        self.lines.report();
        let is_unused = self.node.image()?.topic_named(TOPIC).is_none()
            && self.state.read().position.leader.is_none();
        if is_unused && self.outage.is_none() && self.read_only.is_none() {
            return Ok(());
        }
        self.catch_up((self.node.clocks.now)())?;
        self.check_writable()
    }

    fn read(&mut self) -> Result<(), Error> {
        let image = self.node.image()?;
        let topic = image.topic_named(TOPIC);
        let known = self.state.read().position.leader;
        if known.is_some_and(|it| image.topic(it.topic).is_none()) {
            tracing::warn!("the topic {TOPIC} was deleted, so all schemas are gone");
            *self.state.write() = ReplayedRegistry::new(&self.node.config);
        }
        let Some((topic, partition)) = topic.and_then(|it| Some((it, it.partitions.get(&0)?)))
        else {
            let is_new = self.brokers.has_topic()?;
            return if is_new {
                Err(unavailable("this node does not know it yet"))
            } else {
                Ok(())
            };
        };
        if topic.partitions.len() > 1 {
            return Err(unusable("it has more than 1 partition, so its records have no order"));
        }
        self.check_retention(&image)?;
        let leader = SchemasTopicLeader {
            topic: topic.id,
            broker: partition.leader,
            epoch: partition.leader_epoch,
        };
        let end = self.brokers.offset(leader, LATEST)?;
        if !self.try_continue(leader, end)? {
            self.load(leader, end)?;
        }
        self.brokers.confirm(&image, partition, leader)
    }

    /// Reads on up to `end`. Returns false if the state has to be loaded instead.
    fn try_continue(&mut self, leader: SchemasTopicLeader, end: i64) -> Result<bool, Error> {
        let position = self.state.read().position;
        if position.leader != Some(leader) {
            let Some(epoch) = position.last_epoch else { return Ok(false) };
            if !self.brokers.has_records(leader, epoch, position.end)? {
                tracing::warn!(
                    offset = position.end - 1,
                    "the new leader of {TOPIC} lacks a record that this node has read. After \
                     an unclean election, schemas are lost"
                );
                return Ok(false);
            }
            self.state.write().position.leader = Some(leader);
        }
        let mut offset = position.end;
        while offset < end {
            let Some(bytes) = self.fetch(leader, offset)? else { return Ok(false) };
            let mut state = self.state.write();
            for batch in batches(&bytes) {
                // A removed record may have been the tombstone of something that the state has.
                if !state.is_continued_by(&batch) {
                    return Ok(false);
                }
                state.apply(&batch, &mut self.lines).map_err(unusable)?;
            }
            offset = state.position.end;
        }
        Ok(true)
    }

    /// Replaces the state with one that is read from the start up to `end`.
    fn load(&mut self, leader: SchemasTopicLeader, end: i64) -> Result<(), Error> {
        let begun = (self.node.clocks.now)();
        let start = self.brokers.offset(leader, EARLIEST)?;
        let position = ReplayPosition { leader: Some(leader), end: start, last_epoch: None };
        let mut state = ReplayedRegistry { position, ..ReplayedRegistry::new(&self.node.config) };
        while state.position.end < end {
            let bytes = self.fetch(leader, state.position.end)?;
            for batch in batches(&bytes.ok_or_else(|| unavailable("it is being truncated"))?) {
                state.apply(&batch, &mut self.lines).map_err(unusable)?;
            }
        }
        let versions = state.registry.statistics().versions;
        let took = (self.node.clocks.now)() - begun;
        tracing::info!(versions, offset = end, ?took, "the schema registry has read {TOPIC}");
        std::mem::swap(&mut *self.state.write(), &mut state);
        Ok(())
    }

    /// Like [`BrokerConnections::fetch`], but fails if the reader would not get beyond `offset`.
    fn fetch(&mut self, leader: SchemasTopicLeader, offset: i64) -> Result<Option<Vec<u8>>, Error> {
        let is_stuck = |bytes: &[u8]| batches(bytes).all(|it| it.header().next_offset() <= offset);
        match self.brokers.fetch(leader, offset)? {
            Some(bytes) if is_stuck(&bytes) => {
                Err(unavailable(format_args!("its leader sends no valid batch at offset {offset}")))
            }
            fetched => Ok(fetched),
        }
    }

    fn check_retention(&self, image: &MetadataImage) -> Result<(), Error> {
        let log = self.node.config.log_config(self.node.settings(image), TOPIC);
        if log.cleanup.delete && (log.retention.ms.is_some() || log.retention.bytes.is_some()) {
            let advice = advice("cleanup.policy=compact");
            return Err(unusable(format_args!("its records expire. {advice}")));
        }
        Ok(())
    }

    /// Fails if an id that this node gives out now could also be given to another schema.
    fn check_writable(&mut self) -> Result<(), Error> {
        let image = self.node.image()?;
        let setting = topic_config::find(UNCLEAN_ELECTIONS).expect("Kafka has this topic setting");
        let own = image.configs_of(RESOURCE_TOPIC, TOPIC).map(|it| &**it);
        let is_unclean = image.topic_named(TOPIC).is_some()
            && is_true(&self.node.settings(&image).effective(own, setting).value);
        let why = if is_unclean {
            let advice = advice(&format!("{UNCLEAN_ELECTIONS}=false"));
            Some(format!("an unclean election could lose records of {TOPIC}. {advice}"))
        } else {
            self.brokers.outside_registry(&image)?.map(|group| {
                format!(
                    "another registry is running, in the group '{group:.100}'. Make changes \
                     there, or stop that registry"
                )
            })
        };
        self.read_only = why.map(|why| format!("The schema registry is read-only, because {why}."));
        self.report();
        self.read_only
            .as_ref()
            .map_or(Ok(()), |why| Err(Error::new(RegistryErrorCode::NotPermitted, why)))
    }

    /// Updates the metrics, `/health` and the log.
    fn report(&mut self) {
        let state = self.state.read();
        let statistics = state.registry.statistics();
        let now = (self.node.clocks.now)();
        // The topic may be another program's. Its faults fail `/health` only once a client has
        // come.
        let is_refused = |it: &&ReadOutage| it.error.code == RegistryErrorCode::Store;
        let problem = self.outage.as_ref().filter(|it| is_refused(it) && self.node.is_used());
        let restriction = match &self.outage {
            _ if problem.is_some() => None,
            Some(it) if is_refused(&it) || now > it.since + OUTAGE_REPORTED => {
                Some(it.error.message.clone())
            }
            _ if self.read_only.is_some() => self.read_only.clone(),
            _ => statistics.is_full.then(|| FULL.into()),
        };
        let warnings = Vec::from_iter(restriction.into_iter().chain(state.registry.limitations()));
        let problem = problem.map(|it| it.error.message.clone());
        let findings = Vec::from_iter(problem.iter().chain(&warnings).cloned());
        for finding in findings.iter().filter(|it| !self.logged.contains(it)) {
            tracing::warn!(finding, "the schema registry is restricted");
        }
        if findings.is_empty() && !self.logged.is_empty() {
            tracing::info!("the schema registry is no longer restricted");
        }
        self.logged = findings;
        let status = &mut self.node.status.lock().registry;
        status.subjects = statistics.subjects;
        status.versions = statistics.versions;
        status.schemas = statistics.schemas;
        status.bytes = statistics.bytes;
        status.offset = state.position.end;
        status.is_read_only = self.read_only.is_some();
        status.problem = problem;
        status.warnings = warnings;
    }
}

fn advice(setting: &str) -> String {
    format!("Run `ringlog topic alter --topic {TOPIC} --config {setting}`")
}
