//! Runs the [`BackupWriter`]s of a shard's backups: one for each of its group coordinators, one
//! for `_schemas` if it leads that topic, and on shard 0 one for the metadata.
//!
//! Invariants: a shard works on one backup at a time. It only copies bounded pages, and
//! helper threads do the encoding. A coordinator is backed up only after it has read its whole log.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringlog_api::MetadataCache;
use ringlog_coordinators::group::OffsetsCursor;
use ringlog_ids::ShardId;
use ringlog_metadata::internal_topics::{CommittedOffsets, SCHEMAS_TOPIC};
use ringlog_metadata::topic_config::ConfigSources;
use ringlog_metadata::{MetadataImage, TopicPartition};
use ringlog_metrics::status::BackupStatus;
use ringlog_partition::slab::LogKey;
use ringlog_partition::tier::backup;
use ringlog_partition::tier::backup::{
    Backup, BackupAction, BackupDraft, BackupHeader, BackupVersion, BackupWriter,
};
use ringlog_partition::tier::settings::TierSettings;
use ringlog_partition::topics::PartitionLocation;
use ringlog_shard::buf::Slice;
use ringlog_store::CoordinatorIncarnation;
use ringlog_wire::{ErrorCode, Uuid};

use super::log_copy::{CopyProgress, LogCopy};
use crate::context::Context;
use crate::coordinators::Coordinators;
use crate::message::{BackupJob, JobCompletion};

/// What a backup holds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum BackupSubject {
    Metadata,
    /// The offsets of the coordinator with this key and incarnation.
    Offsets(CoordinatorIncarnation),
    /// The topic `_schemas`, with its log and its id.
    Schemas(LogKey, Uuid),
}

/// The backups of one shard.
#[derive(Default)]
pub struct StateBackups {
    writers: BTreeMap<BackupSubject, BackupWriter>,
    /// The backup whose round is under way, and the metadata at the start of that round.
    round: Option<(BackupSubject, Arc<MetadataImage>)>,
    /// The copy of `_schemas`, while the round waits for it.
    copy: Option<(Box<BackupDraft>, LogCopy)>,
    failures: u64,
    /// Whether the log says that the backups are failing.
    has_warned: bool,
}

impl StateBackups {
    /// Once a second, follows the shard's coordinators, reports, and begins a round that is due.
    pub fn tick(&mut self, cx: &mut Context<'_>, coordinators: &Coordinators) {
        if !cx.shared.config.has_bucket() {
            return;
        }
        let now_ms = cx.reactor.steady_ms();
        let mut before = std::mem::take(&mut self.writers);
        let metadata = (cx.metadata.shard == ShardId::FIRST)
            .then(|| (BackupSubject::Metadata, backup::METADATA_KEY.into()));
        let offsets = coordinators.serving_groups().map(|(incarnation, topic_partition)| {
            (BackupSubject::Offsets(incarnation), backup::offsets_key(topic_partition.index))
        });
        for (subject, key) in metadata.into_iter().chain(offsets).chain(led_schemas(cx.metadata)) {
            let writer = before.remove(&subject).unwrap_or_else(|| BackupWriter::new(key, now_ms));
            self.writers.insert(subject, writer);
        }
        // The log has left this shard, so its read may never be answered.
        let is_gone = self.round.as_ref().is_some_and(|(it, _)| !self.writers.contains_key(it));
        if is_gone && self.copy.take().is_some() {
            self.round = None;
        }
        self.report(cx);
        self.begin_round(cx, coordinators);
    }

    fn report(&mut self, cx: &Context<'_>) {
        let now_ms = cx.reactor.steady_ms();
        let problem = self.writers.values().find_map(|writer| writer.report(now_ms));
        match (&problem, std::mem::replace(&mut self.has_warned, problem.is_some())) {
            (Some(problem), false) => tracing::warn!("{problem}"),
            (None, true) => tracing::info!("the backups no longer fail"),
            _ => {}
        }
        let mut status = BackupStatus { failures: self.failures, problem, ..Default::default() };
        for (subject, writer) in &self.writers {
            let oldest = match subject {
                BackupSubject::Metadata => &mut status.metadata_age_ms,
                BackupSubject::Offsets(_) => &mut status.offsets_age_ms,
                BackupSubject::Schemas(..) => &mut status.schemas_age_ms,
            };
            *oldest = Some(writer.age_ms(now_ms)).max(*oldest);
        }
        cx.shared.status.lock().backups.insert(cx.metadata.shard.index(), status);
    }

    /// Begins the round that has been due for the longest time, unless one is under way.
    fn begin_round(&mut self, cx: &mut Context<'_>, coordinators: &Coordinators) {
        if self.round.is_some() || cx.metadata.stopping {
            return;
        }
        let Some(generation) = cx.shared.tier.generation() else { return };
        let now_ms = cx.reactor.steady_ms();
        // The backup of the metadata notes the other brokers' retention, unless they stay silent.
        let is_surveyed = !cx.metadata.holds.is_incomplete || !cx.metadata.holds.overdue.is_empty();
        let due = self.writers.iter_mut().filter(|(subject, writer)| {
            writer.due_ms() <= now_ms && (is_surveyed || **subject != BackupSubject::Metadata)
        });
        let Some((&subject, writer)) = due.min_by_key(|(_, writer)| writer.due_ms()) else {
            return;
        };
        // If the coordinator is gone, the next tick drops its writer.
        let Some(head) = head_of(cx, coordinators, subject, generation) else { return };
        let interval_ms = TierSettings::of(cx.metadata.config_sources()).interval_ms;
        let next = writer.begin(now_ms, interval_ms, head);
        self.round = Some((subject, Arc::clone(&cx.metadata.image)));
        self.carry_out(cx, coordinators, next);
    }

    /// A request or a helper's job of the present round has ended.
    pub fn job_done(&mut self, cx: &mut Context<'_>, coordinators: &Coordinators, job: BackupJob) {
        let writer = self.round.as_ref().and_then(|(subject, _)| self.writers.get_mut(subject));
        let Some(writer) = writer.filter(|_| !cx.metadata.stopping) else {
            self.round = None;
            return;
        };
        let next = match job {
            BackupJob::Answered(response) => writer.answered(cx.reactor.steady_ms(), response),
            BackupJob::Sealed(sealed) => writer.sealed(*sealed),
            BackupJob::TooLarge => writer.too_large(cx.reactor.steady_ms()),
            BackupJob::Paged { draft, body, after } => {
                return self.encode(cx, coordinators, draft, body, Some(after));
            }
        };
        self.failures += u64::from(matches!(next, BackupAction::Done) && writer.has_failed());
        self.carry_out(cx, coordinators, next);
    }

    fn carry_out(&mut self, cx: &mut Context<'_>, coordinators: &Coordinators, next: BackupAction) {
        match next {
            BackupAction::Ask(request) => cx.ask_bucket(request, |response| {
                JobCompletion::Backup(BackupJob::Answered(response))
            }),
            BackupAction::Encode(draft) => self.encode(cx, coordinators, draft, Vec::new(), None),
            BackupAction::Done => {
                self.round = None;
                self.begin_round(cx, coordinators);
            }
        }
    }

    /// A read for the copy of `_schemas` has ended.
    pub fn read_done(
        &mut self,
        cx: &mut Context<'_>,
        coordinators: &Coordinators,
        log_key: LogKey,
        from: i64,
        slices: &Result<Vec<Slice>, ErrorCode>,
    ) {
        if let Some((draft, copy)) = self.copy.take_if(|(_, copy)| copy.log_key == log_key) {
            let progress = copy.read_done(cx, from, slices);
            self.copied(cx, coordinators, draft, progress);
        }
    }

    fn copied(
        &mut self,
        cx: &mut Context<'_>,
        coordinators: &Coordinators,
        draft: Box<BackupDraft>,
        progress: CopyProgress,
    ) {
        match progress {
            CopyProgress::Reading(copy) => self.copy = Some((draft, copy)),
            CopyProgress::Complete(body) => cx.spawn_unordered(move || {
                JobCompletion::Backup(BackupJob::Sealed(Box::new(draft.seal(body))))
            }),
            CopyProgress::TooLarge => self.job_done(cx, coordinators, BackupJob::TooLarge),
            // The backup ages, and the next round tries again.
            CopyProgress::Failed => {
                self.failures += 1;
                self.round = None;
            }
        }
    }

    /// Has a helper thread encode the metadata, add the offsets that follow `after` to `body`, or
    /// begins the copy of the schemas.
    fn encode(
        &mut self,
        cx: &mut Context<'_>,
        coordinators: &Coordinators,
        draft: Box<BackupDraft>,
        mut body: Vec<u8>,
        after: Option<OffsetsCursor>,
    ) {
        let (subject, image) = self.round.clone().expect("a round is under way");
        let seal = |draft: BackupDraft, body| BackupJob::Sealed(Box::new(draft.seal(body)));
        if let BackupSubject::Schemas(log_key, _) = subject {
            let progress = LogCopy::begin(cx, log_key);
            return self.copied(cx, coordinators, draft, progress);
        }
        let BackupSubject::Offsets(incarnation) = subject else {
            let ConfigSources { statics, node_id, .. } = cx.metadata.config_sources();
            let statics = statics.clone();
            let holds = Arc::clone(&cx.metadata.holds);
            return cx.spawn_unordered(move || {
                let own = ConfigSources { image: &image, statics: &statics, node_id };
                let image = backup::settings::image_to_back_up(own, &holds);
                JobCompletion::Backup(seal(*draft, Backup::body_of_metadata(&image)))
            });
        };
        let Some((page, next)) = coordinators.page_of_offsets(cx, incarnation, after.as_ref())
        else {
            self.round = None;
            return;
        };
        cx.spawn_unordered(move || {
            CommittedOffsets::append(&page, &mut body);
            JobCompletion::Backup(match next {
                _ if body.len() > backup::OFFSETS_BYTES_MAX => BackupJob::TooLarge,
                Some(after) => BackupJob::Paged { draft, body, after },
                None => seal(*draft, body),
            })
        });
    }
}

/// The backup of `_schemas` with its key, if this shard leads that topic.
fn led_schemas(metadata: &MetadataCache) -> Option<(BackupSubject, String)> {
    let topic = metadata.image.topic_named(SCHEMAS_TOPIC)?.id;
    match metadata.location(TopicPartition { topic, index: 0 })? {
        PartitionLocation::Leader(log_key) => {
            Some((BackupSubject::Schemas(log_key, topic), backup::schemas_key(topic)))
        }
        _ => None,
    }
}

/// Describes the present state of `subject`. Returns `None` if its coordinator is gone.
fn head_of(
    cx: &Context<'_>,
    coordinators: &Coordinators,
    subject: BackupSubject,
    generation: u32,
) -> Option<BackupHeader> {
    let image = &cx.metadata.image;
    let wall_time = cx.reactor.wall_time();
    let (topic, stamp) = match subject {
        BackupSubject::Metadata => {
            return Some(BackupHeader::of_metadata(image, generation, wall_time));
        }
        BackupSubject::Offsets(incarnation) if !coordinators.is_running(incarnation) => {
            return None;
        }
        BackupSubject::Offsets(incarnation) => {
            let partition = cx.logs.get(incarnation.log_key)?.partition();
            let (epoch, offset) = (partition.leader_epoch, partition.log.end_offset());
            (partition.topic.id, BackupVersion { generation, epoch, offset })
        }
        // The epoch plays no part. A new leader that has lost the log must not replace the backup.
        BackupSubject::Schemas(log_key, topic) => {
            let offset = cx.logs.get(log_key)?.partition().high_watermark();
            (topic, BackupVersion { generation, epoch: 0, offset })
        }
    };
    Some(BackupHeader::of_log(&image.cluster_id, topic, stamp, wall_time))
}
