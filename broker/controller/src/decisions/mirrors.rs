//! Decides on the changes of [mirrors](ringlog_metadata::mirror), and builds their records.
//!
//! Invariants:
//! - A topic only moves forward through the [`TopicPhase`]s once it is sealing. So a late or
//!   repeated request never lets a promoted topic copy again.
//! - A mirror changes only topics that it has created, and only while their source has the same
//!   cluster id and topic id.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use ringlog_metadata::broker_config::HIGHEST_SCHEMA_ID;
use ringlog_metadata::config_value::is_true;
use ringlog_metadata::image::{NO_LEADER, RESOURCE_BROKER, RESOURCE_TOPIC};
use ringlog_metadata::internal_topics::highest_schema_id;
use ringlog_metadata::mirror::{
    self, CompleteAt, EPOCH_GAP, FLUSH_SETTINGS, FOLLOWED_SETTINGS, Mirror, MirrorChange,
    MirrorOptions, MirrorTopic, PRODUCER_ID_RANGE, TOPIC_SETTING, TopicOfSource, TopicPhase,
    TopicProgress,
};
use ringlog_metadata::{MetadataError, TopicImage, names, topic_config};
use ringlog_wire::api::create_partitions::CreatePartitionsTopic;
use ringlog_wire::api::create_topics::{CreatableTopic, CreatableTopicConfig};
use ringlog_wire::records::{
    ConfigRecord, MetadataRecord, PartitionChangeRecord, ProducerIdsRecord, RemoveTopicRecord,
};
use ringlog_wire::{ErrorCode, Uuid};

use super::create::too_large;
use super::machine::{Batches, Controller};

/// The most mirrors of a cluster. Each has a thread, and connections on every shard.
const MIRRORS_MAX: usize = 64;
/// The most partitions of one mirror, for each broker of this cluster.
const PARTITIONS_PER_BROKER_MAX: usize = 10_000;
/// The most bytes of a mirror's encoded definition, which has to fit into a Config record. The
/// names of its fields take a part.
const DEFINITION_BYTES_MAX: usize = (16 << 10) + 256;
/// The most bytes of a mirror's name, or of an id in its source.
const WORD_BYTES_MAX: usize = 64;
/// A new mirror skips up to this many ranges of producer ids. The number is random, so that two
/// Ringlog clusters that mirror each other use different ranges.
const RANGES_SKIPPED_MAX: i64 = 1024;

type Settings = BTreeMap<String, String>;
type Decision = Result<Vec<MetadataRecord>, MetadataError>;

fn refuse<T>(code: ErrorCode, text: impl Display) -> Result<T, MetadataError> {
    Err(MetadataError::new(code, text))
}

/// A mirror, as a decision finds it.
struct ExistingMirror<'a> {
    name: &'a str,
    mirror: Mirror,
    /// Only the [topics that the change can affect](Controller::affected_topics).
    topics: BTreeMap<String, MirrorTopic>,
}

impl Controller {
    /// Changes the mirror `name`. `wall_ms` is the time in milliseconds since 1970, and `ids`
    /// supplies random ids.
    ///
    /// # Errors
    /// Nothing was changed. The message says why, in words for the operator.
    pub fn alter_mirror(
        &mut self,
        now_ms: i64,
        wall_ms: i64,
        name: &str,
        change: &MirrorChange,
        ids: &mut dyn FnMut() -> Uuid,
        out: &mut Batches,
    ) -> Result<(), MetadataError> {
        if let Some(obstacle) = self.image().mirror_obstacle() {
            return refuse(ErrorCode::InvalidRequest, obstacle);
        }
        let mut records = match change {
            MirrorChange::Create(options) => self.create_mirror(name, options, ids())?,
            _ => self.change_mirror(wall_ms, self.existing_mirror(name, change)?, change, ids)?,
        };
        records.retain(|record| self.has_effect(record));
        if records.is_empty() {
            return Ok(());
        }
        // These may be too large for one batch. They can be repeated if a crash cuts them off.
        if matches!(
            change,
            MirrorChange::Finish(_) | MirrorChange::Delete { .. } | MirrorChange::ImportUsers(_)
        ) {
            self.append_split(now_ms, records, out);
            return Ok(());
        }
        self.append_atomic(now_ms, records, out).map_err(|_| too_large())
    }

    fn has_effect(&self, record: &MetadataRecord) -> bool {
        let MetadataRecord::Config(config) = record else { return true };
        let present = self.image().configs_of(config.resource_type, &config.resource_name);
        present.and_then(|settings| settings.get(&config.name)) != config.value.as_ref()
    }

    fn existing_mirror<'a>(
        &self,
        name: &'a str,
        change: &MirrorChange,
    ) -> Result<ExistingMirror<'a>, MetadataError> {
        let Some(mirror) = self.image().mirrors().remove(name) else {
            let text = "The mirror does not exist. `ringlog mirror list` shows all mirrors.";
            return refuse(ErrorCode::ResourceNotFound, text);
        };
        Ok(ExistingMirror { name, mirror, topics: self.affected_topics(name, change) })
    }

    /// The topics of the mirror `name` whose state `change` can affect. An agent sends changes for
    /// each topic, so decoding the state of all topics for those would take quadratic time.
    fn affected_topics(&self, name: &str, change: &MirrorChange) -> BTreeMap<String, MirrorTopic> {
        let image = self.image();
        let topic = match change {
            MirrorChange::Follow { topic, .. } => Some(topic.name.as_str()),
            MirrorChange::Progress(TopicProgress { id, .. })
            | MirrorChange::Diverged { id, .. }
            | MirrorChange::Finish(id) => self.find_topic(id).map(|topic| &*topic.name),
            MirrorChange::Create(_)
            | MirrorChange::Alter(_)
            | MirrorChange::Pause
            | MirrorChange::Check { .. }
            | MirrorChange::Checked(_)
            | MirrorChange::ImportUsers(_)
            | MirrorChange::ReserveSchemaIds(_) => None,
            MirrorChange::Resume
            | MirrorChange::SkipLost(_)
            | MirrorChange::Retry(_)
            | MirrorChange::Promote { .. }
            | MirrorChange::Failover(_)
            | MirrorChange::Seal(_)
            | MirrorChange::Delete { .. } => {
                let topics = image.topics_of_mirror(name);
                return topics.map(|(topic, state)| (topic.into(), state.clone())).collect();
            }
        };
        let mut topics = BTreeMap::new();
        if let Some(topic) = topic
            && let Some(state) = image.mirror_topic(topic)
            && state.mirror == name
        {
            topics.insert(topic.to_string(), state.clone());
        }
        topics
    }

    /// The topic whose id has this text.
    fn find_topic(&self, id: &str) -> Option<&TopicImage> {
        Some(self.image().topic(id.parse().ok()?)?)
    }

    fn create_mirror(&self, name: &str, options: &MirrorOptions, random: Uuid) -> Decision {
        if names::check_topic_name(name).is_err() || name.len() > WORD_BYTES_MAX {
            let text =
                "A mirror's name has up to 64 letters, digits, dots, hyphens or underscores.";
            return refuse(ErrorCode::InvalidRequest, text);
        }
        let blank = Mirror { groups: ".*".into(), ..Mirror::default() };
        let mirror = with_options(blank, options)?;
        let mirrors = self.image().mirrors();
        match mirrors.get(name) {
            // The request was repeated, because its first response was lost.
            Some(present) if with_options(present.clone(), options)? == *present => Ok(Vec::new()),
            Some(_) => {
                let text = "The mirror exists. `ringlog mirror alter` changes its options.";
                refuse(ErrorCode::DuplicateResource, text)
            }
            None if mirrors.len() >= MIRRORS_MAX => refuse(
                ErrorCode::PolicyViolation,
                format!("The cluster has {MIRRORS_MAX} mirrors."),
            ),
            None => Ok(vec![self.skip_producer_ids(random)?, mirror_record(name, Some(&mirror))]),
        }
    }

    /// Moves the cluster's producer ids away from those of any source.
    fn skip_producer_ids(&self, random: Uuid) -> Result<MetadataRecord, MetadataError> {
        let bits = random.as_bytes().last_chunk().expect("an id has 16 bytes");
        let random = i64::from_be_bytes(*bits) & i64::MAX;
        let ranges = 1 + random / PRODUCER_ID_RANGE % RANGES_SKIPPED_MAX;
        // The upper half of the range is left, so the ids never grow into the next range.
        let distance = ranges * PRODUCER_ID_RANGE + random % (PRODUCER_ID_RANGE / 2);
        let next = self.image().producer_id_floor().checked_add(distance);
        let Some(next_producer_id) = next else {
            return refuse(ErrorCode::PolicyViolation, "The cluster has used up its producer ids.");
        };
        Ok(ProducerIdsRecord { broker_id: -1, broker_epoch: -1, next_producer_id }.into())
    }

    fn change_mirror(
        &self,
        wall_ms: i64,
        mut existing: ExistingMirror<'_>,
        change: &MirrorChange,
        ids: &mut dyn FnMut() -> Uuid,
    ) -> Decision {
        match change {
            MirrorChange::Create(_) => unreachable!("a creation needs no existing mirror"),
            MirrorChange::Alter(options) => {
                existing.mirror = with_options(existing.mirror, options)?;
            }
            MirrorChange::Pause => existing.mirror.is_paused = true,
            MirrorChange::Resume => existing.resume(),
            MirrorChange::SkipLost(topics) => {
                for topic in existing.chosen(topics)?.filter(|topic| topic.phase.copies()) {
                    topic.skips_lost = true;
                }
            }
            MirrorChange::Retry(topics) => {
                existing.chosen(topics)?.for_each(|topic| topic.diverged.clear());
            }
            MirrorChange::Promote { .. } | MirrorChange::Check { .. }
                if existing.mirror.is_paused =>
            {
                let text = "The mirror is paused. Resume it, or fail over without the source.";
                return refuse(ErrorCode::InvalidRequest, text);
            }
            MirrorChange::Check { number, topics } => {
                existing.mirror.check_asked = existing.mirror.check_asked.max(*number);
                existing.mirror.check_topics.clone_from(topics);
            }
            MirrorChange::Checked(number) => {
                existing.mirror.check_done = existing.mirror.check_done.max(*number);
            }
            MirrorChange::ImportUsers(credentials) => return self.import_users(credentials),
            MirrorChange::Promote { topics, left_out } => existing.promote(topics, left_out)?,
            MirrorChange::Failover(topics) => {
                existing.advance(topics, TopicPhase::Sealing)?;
                existing.mirror.is_draining &= !topics.is_empty();
            }
            MirrorChange::Diverged { id, partitions } => {
                let (_, state) = self.topic_with_id(&mut existing, id)?;
                for (index, why) in partitions.iter().filter(|(index, _)| **index >= 0) {
                    state.diverge(*index, *why);
                }
            }
            MirrorChange::ReserveSchemaIds(id) => {
                let highest = highest_schema_id(self.image()).max(*id);
                return Ok(vec![cluster_record(HIGHEST_SCHEMA_ID, Some(highest.to_string()))]);
            }
            MirrorChange::Delete { with_topics } => {
                return self.delete_mirror(&existing, *with_topics);
            }
            MirrorChange::Follow { cluster_id, topic } => {
                return self.follow(wall_ms, existing, cluster_id, topic, ids);
            }
            MirrorChange::Progress(progress) => self.save_progress(&mut existing, progress)?,
            MirrorChange::Seal(topics) => {
                for (id, source_end) in topics {
                    let (_, state) = self.topic_in(&mut existing, id, TopicPhase::Draining)?;
                    state.phase = TopicPhase::Sealing;
                    state.promoted_at = Some(*source_end);
                }
                // A topic that was added meanwhile needs a comparison of its own.
                if existing.topics.values().all(|topic| topic.phase != TopicPhase::Draining) {
                    existing.mirror.is_draining = false;
                    existing.mirror.left_out.clear();
                }
            }
            MirrorChange::Finish(id) => {
                let (topic, state) = self.topic_in(&mut existing, id, TopicPhase::Sealing)?;
                state.phase = TopicPhase::Promoted;
                return Ok(promotion_records(topic, state));
            }
        }
        check_definition(&existing.mirror)?;
        Ok(existing.records())
    }

    /// The mirror's topic with this id.
    fn topic_with_id<'a>(
        &self,
        existing: &'a mut ExistingMirror<'_>,
        id: &str,
    ) -> Result<(&TopicImage, &'a mut MirrorTopic), MetadataError> {
        let topic = self.find_topic(id);
        let found = topic.and_then(|topic| Some((topic, existing.topics.get_mut(&*topic.name)?)));
        found.ok_or(MetadataError::new(ErrorCode::UnknownTopicId, "The topic was deleted."))
    }

    /// Like [`Controller::topic_with_id`], for a step that is only right in this `phase`.
    fn topic_in<'a>(
        &self,
        existing: &'a mut ExistingMirror<'_>,
        id: &str,
        phase: TopicPhase,
    ) -> Result<(&TopicImage, &'a mut MirrorTopic), MetadataError> {
        let (topic, state) = self.topic_with_id(existing, id)?;
        if state.phase != phase {
            let text = format!("The state of topic {} has changed meanwhile.", topic.name);
            return refuse(ErrorCode::InvalidUpdateVersion, text);
        }
        Ok((topic, state))
    }

    fn save_progress(
        &self,
        existing: &mut ExistingMirror<'_>,
        progress: &TopicProgress,
    ) -> Result<(), MetadataError> {
        let (topic, state) = self.topic_with_id(existing, &progress.id)?;
        state.begun = state.begun.max(progress.begun);
        state.skips_lost &= !progress.has_skipped;
        if let Some(time_ms) = progress.complete_at_ms.filter(|at| *at > state.complete_at.time_ms)
        {
            let own = self.image().configs_of(RESOURCE_TOPIC, &topic.name);
            state.complete_at = self.complete_at(time_ms, own.map(|own| &**own));
        }
        Ok(())
    }

    fn complete_at(&self, time_ms: i64, settings: Option<&Settings>) -> CompleteAt {
        let setting = topic_config::find("delete.retention.ms").expect("Kafka has this setting");
        let value = self.config_sources().effective(settings, setting).value;
        CompleteAt { time_ms, delete_retention_ms: value.trim().parse().unwrap_or(0) }
    }

    fn delete_mirror(&self, existing: &ExistingMirror<'_>, with_topics: bool) -> Decision {
        let mut records = Vec::new();
        for (name, state) in &existing.topics {
            if state.phase == TopicPhase::Promoted {
                records.push(setting_record(name, TOPIC_SETTING, None));
            } else if !with_topics {
                let text = format!(
                    "Topic {name} is not promoted. Keep it with `ringlog mirror failover`, or \
                     delete it too with --delete-topics."
                );
                return refuse(ErrorCode::InvalidRequest, text);
            } else if !self.settings.delete_topic_enable {
                return refuse(ErrorCode::TopicDeletionDisabled, "Topic deletion is disabled.");
            } else if let Some(topic) = self.image().topic_named(name) {
                records.push(RemoveTopicRecord { topic_id: topic.id }.into());
            }
        }
        records.push(mirror_record(existing.name, None));
        Ok(records)
    }

    /// Creates a mirror topic, or gives it the source's new partitions and settings.
    fn follow(
        &self,
        wall_ms: i64,
        mut existing: ExistingMirror<'_>,
        cluster_id: &str,
        source: &TopicOfSource,
        ids: &mut dyn FnMut() -> Uuid,
    ) -> Decision {
        let known = existing.mirror.source_cluster_id.get_or_insert_with(|| cluster_id.into());
        if known != cluster_id || *cluster_id == *self.image().cluster_id {
            return refuse(ErrorCode::InconsistentClusterId, "It belongs to another cluster.");
        }
        let id_bytes = source.id.as_ref().map_or(0, String::len);
        if cluster_id.len().max(id_bytes) > WORD_BYTES_MAX || names::is_internal(&source.name) {
            return refuse(ErrorCode::InvalidRequest, "It has an invalid id, or is internal.");
        }
        self.check_size(existing.name, source)?;
        let mut records = vec![mirror_record(existing.name, Some(&existing.mirror))];
        match existing.topics.get(&source.name) {
            None => self.add_mirror_topic(wall_ms, &existing, source, ids, &mut records)?,
            Some(state) => self.update_mirror_topic(state, source, &mut records)?,
        }
        for record in &mut records {
            if let MetadataRecord::Partition(partition) = record {
                let epoch = source.epochs[partition.partition_id as usize].max(0);
                // Half of all epochs are left for the elections here.
                partition.leader_epoch = epoch.min(i32::MAX / 2) + EPOCH_GAP;
            }
        }
        Ok(records)
    }

    /// Keeps a source from filling this cluster with more partitions than its brokers can open.
    fn check_size(&self, name: &str, source: &TopicOfSource) -> Result<(), MetadataError> {
        self.check_partition_count(source.epochs.len() as i64)?;
        let total_max = PARTITIONS_PER_BROKER_MAX * self.image().brokers.len();
        let image = self.image();
        // If the mirror has this topic already, its present partitions must not count twice.
        let is_own = image.mirror_topic(&source.name).is_some_and(|state| state.mirror == name);
        let copy = image.topic_named(&source.name).filter(|_| is_own);
        let counted = copy.map_or(0, |topic| topic.partitions.len());
        let total = image.mirror_partition_count(name) - counted + source.epochs.len();
        if total > total_max {
            let text = format!(
                "A mirror has up to {PARTITIONS_PER_BROKER_MAX} partitions for each broker."
            );
            return refuse(ErrorCode::PolicyViolation, text);
        }
        Ok(())
    }

    /// The phase in which a new topic of the mirror begins.
    fn first_phase(&self, existing: &ExistingMirror<'_>) -> Result<TopicPhase, MetadataError> {
        if !existing.mirror.is_ending {
            return Ok(TopicPhase::Copying);
        }
        // A topic that appears while the whole mirror drains is promoted with the others.
        let draining = self.image().mirror_topic_count(existing.name, TopicPhase::Draining);
        if existing.mirror.is_draining || draining > 0 {
            return Ok(TopicPhase::Draining);
        }
        refuse(ErrorCode::InvalidRequest, "The mirror has ended.")
    }

    fn add_mirror_topic(
        &self,
        wall_ms: i64,
        existing: &ExistingMirror<'_>,
        source: &TopicOfSource,
        ids: &mut dyn FnMut() -> Uuid,
        records: &mut Vec<MetadataRecord>,
    ) -> Result<(), MetadataError> {
        let phase = self.first_phase(existing)?;
        let settings = mirror::followed_settings(source.settings.as_ref());
        let configs = settings.iter().map(|(name, value)| CreatableTopicConfig {
            name: name.clone(),
            value: Some(value.clone()),
        });
        let request = CreatableTopic {
            name: source.name.clone(),
            num_partitions: source.epochs.len() as i32,
            replication_factor: existing.mirror.replication_factor.unwrap_or(-1),
            assignments: Vec::new(),
            configs: configs.collect(),
        };
        let mut topic = self.plan(&request, 0, ids)?;
        let state = MirrorTopic {
            mirror: existing.name.into(),
            source_id: source.id.clone(),
            phase,
            begun: 0,
            skips_lost: false,
            complete_at: self.complete_at(wall_ms, Some(&settings)),
            promoted_at: None,
            diverged: BTreeMap::new(),
            defaults: defaults_of(source),
        };
        topic.configs.insert(TOPIC_SETTING.into(), mirror::encode(&state));
        self.records_of(&source.name, topic, records);
        Ok(())
    }

    fn update_mirror_topic(
        &self,
        state: &MirrorTopic,
        source: &TopicOfSource,
        records: &mut Vec<MetadataRecord>,
    ) -> Result<(), MetadataError> {
        let is_other_topic = state.source_id.is_some() && state.source_id != source.id;
        if is_other_topic || !state.phase.copies() {
            return refuse(ErrorCode::InconsistentTopicId, "It no longer follows this source.");
        }
        if let Some(settings) = &source.settings {
            let settings = mirror::followed_settings(Some(settings));
            let borrowed = settings.iter().map(|(name, value)| (&**name, &**value)).collect();
            topic_config::check(self.config_sources(), &borrowed)
                .map_err(|error| MetadataError::new(ErrorCode::InvalidConfig, error))?;
            let flushes = FLUSH_SETTINGS.into_iter().filter(|name| settings.contains_key(*name));
            for name in FOLLOWED_SETTINGS.into_iter().chain(flushes) {
                records.push(setting_record(&source.name, name, settings.get(name).cloned()));
            }
            let state = MirrorTopic { defaults: defaults_of(source), ..state.clone() };
            records.push(topic_record(&source.name, &state));
        }
        let present = self.image().topic_named(&source.name).map_or(0, |it| it.partitions.len());
        if source.epochs.len() > present {
            let count = source.epochs.len() as i32;
            let request =
                CreatePartitionsTopic { name: source.name.clone(), count, assignments: None };
            self.grow(&request, self.image().partition_count(), records)?;
        }
        Ok(())
    }

    /// Keeps a client's change of settings away from what mirrors own. `next` gets the state of the
    /// mirrors back, which AlterConfigs would drop because no client knows it.
    ///
    /// # Errors
    /// INVALID_CONFIG if the client has `named` such a state, or has changed a mirror topic in a
    /// way that the mirror would undo or cannot serve.
    pub(super) fn protect_mirrors<'a>(
        &self,
        topic: Option<&str>,
        mut named: impl Iterator<Item = &'a String>,
        existing: &Settings,
        next: &mut Settings,
    ) -> Result<(), MetadataError> {
        if let Some(name) = named.find(|name| mirror::is_state(name)) {
            let text = format!("{name} can only be changed with `ringlog mirror`.");
            return refuse(ErrorCode::InvalidConfig, text);
        }
        let state = existing.iter().filter(|(name, _)| mirror::is_state(name));
        next.extend(state.map(|(name, value)| (name.clone(), value.clone())));
        if !topic.is_some_and(|topic| self.image().is_read_only(topic)) {
            return Ok(());
        }
        let is_changed = |name: &&str| existing.get(*name) != next.get(*name);
        if let Some(name) = FOLLOWED_SETTINGS.into_iter().find(is_changed) {
            let text = format!("{name} of a mirror topic follows the source. Change it there.");
            return refuse(ErrorCode::InvalidConfig, text);
        }
        if next.get("remote.storage.enable").is_some_and(|value| is_true(value)) {
            return refuse(ErrorCode::InvalidConfig, "Promote a mirror topic before you tier it.");
        }
        Ok(())
    }

    /// A setting of a promoted topic that a client changes is no default of the source any more.
    pub(super) fn forget_changed_defaults(
        &self,
        topic: &str,
        existing: &Settings,
        next: &mut Settings,
    ) {
        let Some(mut state) = self.image().mirror_topic(topic).cloned() else { return };
        if state.defaults.extract_if(.., |name| existing.get(name) != next.get(name)).count() > 0 {
            next.insert(TOPIC_SETTING.into(), mirror::encode(&state));
        }
    }
}

impl ExistingMirror<'_> {
    /// The named topics, or all if there are no names.
    fn chosen<'a>(
        &'a mut self,
        names: &'a [String],
    ) -> Result<impl Iterator<Item = &'a mut MirrorTopic>, MetadataError> {
        if let Some(unknown) = names.iter().find(|name| !self.topics.contains_key(*name)) {
            let text = format!("The mirror has no topic {unknown:.249}.");
            return refuse(ErrorCode::UnknownTopicOrPartition, text);
        }
        let names = BTreeSet::from_iter(names);
        let topics = self.topics.iter_mut();
        let chosen = topics.filter(move |(name, _)| names.is_empty() || names.contains(name));
        Ok(chosen.map(|(_, topic)| topic))
    }

    /// Brings the named topics, or all, at least to this `phase`.
    fn advance(&mut self, names: &[String], phase: TopicPhase) -> Result<(), MetadataError> {
        for topic in self.chosen(names)? {
            topic.phase = topic.phase.max(phase);
        }
        self.mirror.is_ending |= names.is_empty();
        Ok(())
    }

    fn promote(&mut self, names: &[String], left_out: &[String]) -> Result<(), MetadataError> {
        // All draining topics are sealed together, so they would all get the new exceptions.
        let mut draining = self.topics.iter().filter(|(_, it)| it.phase == TopicPhase::Draining);
        let has_others = self.mirror.is_draining || draining.any(|(name, _)| !names.contains(name));
        if has_others && !names.is_empty() && self.mirror.left_out != left_out {
            let text = "Another promotion waits, and leaves out other differences. Wait for it, or \
                        call it off with `ringlog mirror resume`.";
            return refuse(ErrorCode::InvalidRequest, text);
        }
        // A late repetition must not open a mirror again that has ended.
        self.mirror.is_draining |= names.is_empty() && !self.mirror.is_ending;
        self.mirror.left_out = left_out.to_vec();
        self.advance(names, TopicPhase::Draining)
    }

    fn resume(&mut self) {
        self.mirror.is_paused = false;
        self.mirror.left_out.clear();
        self.mirror.is_ending &= !std::mem::take(&mut self.mirror.is_draining);
        for topic in self.topics.values_mut().filter(|topic| topic.phase == TopicPhase::Draining) {
            topic.phase = TopicPhase::Copying;
            self.mirror.is_ending = false;
        }
    }

    /// The records that store the mirror and its topics.
    fn records(&self) -> Vec<MetadataRecord> {
        let topics = self.topics.iter().map(|(name, state)| topic_record(name, state));
        topics.chain([mirror_record(self.name, Some(&self.mirror))]).collect()
    }
}

/// The names of the followed settings that are only defaults in the source.
fn defaults_of(source: &TopicOfSource) -> BTreeSet<String> {
    let settings = source.settings.iter().flatten();
    let followed = settings.filter(|(name, value)| mirror::is_followed(name, value));
    followed.filter_map(|(name, _)| source.defaults.get(name)).cloned().collect()
}

fn with_options(mut mirror: Mirror, options: &MirrorOptions) -> Result<Mirror, MetadataError> {
    let MirrorOptions { source, source_config, topics, groups, replication_factor, rate } =
        options.clone();
    mirror.source = source.unwrap_or(mirror.source);
    mirror.source_config = source_config.or(mirror.source_config).filter(|path| !path.is_empty());
    mirror.topics = topics.unwrap_or(mirror.topics);
    mirror.groups = groups.unwrap_or(mirror.groups);
    mirror.replication_factor = replication_factor.or(mirror.replication_factor);
    mirror.rate = rate.or(mirror.rate).filter(|rate| *rate > 0);
    if mirror.source_addresses().is_none() {
        return refuse(ErrorCode::InvalidRequest, "Give the source as HOST:PORT,HOST:PORT.");
    }
    check_definition(&mirror).map(|()| mirror)
}

fn check_definition(mirror: &Mirror) -> Result<(), MetadataError> {
    // The state grows a little by itself, which must not block the next change.
    let options =
        Mirror { source_cluster_id: None, check_asked: 0, check_done: 0, ..mirror.clone() };
    if mirror::encode(&options).len() > DEFINITION_BYTES_MAX {
        let text = "The mirror's options and the names that are left out have more than 16 KiB.";
        return refuse(ErrorCode::InvalidRequest, text);
    }
    Ok(())
}

/// Makes a sealed topic writable. Each leader gets a new epoch first, so that no epoch has both the
/// source's batches and those of this cluster's clients.
fn promotion_records(topic: &TopicImage, state: &MirrorTopic) -> Vec<MetadataRecord> {
    let mut records = Vec::new();
    for (index, partition) in topic.partitions.iter().filter(|(_, it)| it.leader != NO_LEADER) {
        records.push(MetadataRecord::PartitionChange(PartitionChangeRecord {
            topic_id: topic.id,
            partition_id: *index,
            leader: partition.leader,
            ..Default::default()
        }));
    }
    records.push(topic_record(&topic.name, state));
    records
}

fn mirror_record(name: &str, mirror: Option<&Mirror>) -> MetadataRecord {
    cluster_record(&mirror::setting_of(name), mirror.map(mirror::encode))
}

fn cluster_record(name: &str, value: Option<String>) -> MetadataRecord {
    MetadataRecord::Config(ConfigRecord {
        resource_type: RESOURCE_BROKER,
        resource_name: String::new(),
        name: name.into(),
        value,
    })
}

fn topic_record(topic: &str, state: &MirrorTopic) -> MetadataRecord {
    setting_record(topic, TOPIC_SETTING, Some(mirror::encode(state)))
}

fn setting_record(topic: &str, name: &str, value: Option<String>) -> MetadataRecord {
    MetadataRecord::Config(ConfigRecord {
        resource_type: RESOURCE_TOPIC,
        resource_name: topic.into(),
        name: name.into(),
        value,
    })
}
