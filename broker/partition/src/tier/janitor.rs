//! Removes the objects of topics that were deleted, or whose tiering was switched off. No replica
//! is left to do that.
//!
//! Every broker runs a janitor, so that the work does not depend on one of them. They begin one
//! task interval apart, and the later ones find little to do. Two janitors may work at once.
//!
//! A janitor's metadata may be stale, and its requests may take effect late. These rules make that
//! harmless:
//!
//! - It lists a partition before it reads the manifest, and deletes only the folders in that list.
//!   Their names are never used again.
//! - It acts only if it has applied the metadata log as far as the manifest's last writer had. The
//!   topic was tiered for that writer, so the deletion or the switch came later.
//! - Tiering may be switched on again at any time. So while the topic exists, the janitor first
//!   replaces the manifest with an empty one. If a leader has claimed it meanwhile, that put fails.
//! - The manifest of a deleted topic goes last, so that the next round can decide in the same way.

use std::fmt;

use ringlog_metadata::image::RESOURCE_TOPIC;
use ringlog_metadata::{MetadataDelta, MetadataImage, TopicPartition, tiering};
use ringlog_wire::Uuid;

use super::bucket::{
    BucketError, BucketRequest, BucketResponse, BucketResult, ObjectVersion, PutCondition,
    object_in,
};
use super::layout::{self, ObjectKeys};
use super::manifest::{self, Manifest};
use super::owner::BrokerView;
use super::settings::{SECOND_SWEEP_INTERVALS, SWEEP_INTERVALS};

/// The most segments that are deleted at the same time.
const DELETIONS_MAX: usize = 16;

/// Why a round has left objects behind. Another round follows after a task interval.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JanitorProblem {
    /// A request has failed.
    Bucket(BucketError),
    /// The manifest under this prefix cannot be read, and the metadata does not have its topic.
    Unreadable(String),
}

impl fmt::Display for JanitorProblem {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Objects of deleted or untiered topics may remain in the bucket, because ")?;
        match self {
            JanitorProblem::Bucket(error) => write!(
                out,
                "a request has failed ({error}). Check that the credentials allow listing and \
                 deleting"
            ),
            JanitorProblem::Unreadable(prefix) => write!(
                out,
                "{prefix}manifest is damaged or from a later version of Ringlog. If you do not \
                 need that topic, delete all objects under {prefix}"
            ),
        }
    }
}

/// The request in flight.
#[derive(Clone, Copy, Debug)]
enum JanitorRequest {
    ListRoot,
    ListTopic(Uuid),
    /// The last of [`CleanupRound::partitions`].
    ListPartition,
    ReadManifest(TopicPartition),
    /// The put or the deletion of the manifest, from [`CleanupRound::changes`].
    ChangeManifest,
    /// This many deletions of segments, from [`CleanupRound::changes`].
    DeleteSegments(usize),
}

/// One pass over the bucket. Each list is worked off from its end.
#[derive(Debug, Default)]
struct CleanupRound {
    topics: Vec<Uuid>,
    partitions: Vec<TopicPartition>,
    /// The listing of the present partition.
    entries: Vec<String>,
    /// The puts and deletions for that partition. Each is sent only if those before have succeeded,
    /// except that deletions of segments do not wait for each other.
    changes: Vec<BucketRequest>,
    problem: Option<JanitorProblem>,
}

/// Deletes obsolete objects. It has one request in flight, or several deletions of segments.
#[derive(Debug)]
pub struct BucketJanitor {
    round: Option<CleanupRound>,
    in_flight: Option<JanitorRequest>,
    /// When the next round begins, apart from this broker's delay.
    due_ms: i64,
    /// How many rounds have begun and succeeded since the start or the last trigger.
    rounds: u32,
    /// The problem of the last round.
    problem: Option<JanitorProblem>,
    /// Whether the round before the last one has failed.
    failed_before: bool,
}

/// Whether the topic's objects are no longer needed, as far as `image` knows.
fn is_obsolete(image: &MetadataImage, id: Uuid) -> bool {
    image.topic(id).is_none_or(|topic| tiering::is_given_up(image, &topic.name))
}

impl BucketJanitor {
    /// A janitor whose first round is due at `now_ms`.
    pub fn new(now_ms: i64) -> BucketJanitor {
        BucketJanitor {
            round: None,
            in_flight: None,
            due_ms: now_ms,
            rounds: 0,
            problem: None,
            failed_before: false,
        }
    }

    /// What has made the last two rounds fail.
    pub fn problem(&self) -> Option<&JanitorProblem> {
        self.problem.as_ref().filter(|_| self.failed_before)
    }

    /// Schedules a round if `delta` deletes a topic or switches tiering off.
    pub fn follow(&mut self, now_ms: i64, delta: &MetadataDelta) {
        let gives_up = |(kind, name): &(i8, String)| {
            *kind == RESOURCE_TOPIC && tiering::is_given_up(&delta.new, name)
        };
        if delta.deleted_topics().next().is_some() || delta.changed_configs().iter().any(gives_up) {
            self.due_ms = self.due_ms.min(now_ms);
            self.rounds = 0;
        }
    }

    /// Returns the next request that is due. Call this until it returns `None`: about once a
    /// second, and after each answer, but only while the cluster owns the bucket.
    pub fn poll(&mut self, view: &BrokerView<'_>) -> Option<BucketRequest> {
        match &mut self.in_flight {
            None => {}
            Some(JanitorRequest::DeleteSegments(count @ ..DELETIONS_MAX)) => {
                let deletion = self.round.as_mut()?.next_deletion()?;
                *count += 1;
                return Some(deletion);
            }
            Some(_) => return None,
        }
        let (step, request) = match &mut self.round {
            None => self.begin_round(view)?,
            Some(round) => match round.next(view.image) {
                Some(next) => next,
                None => {
                    self.end_round(view);
                    return None;
                }
            },
        };
        self.in_flight = Some(step);
        Some(request)
    }

    fn begin_round(&mut self, view: &BrokerView<'_>) -> Option<(JanitorRequest, BucketRequest)> {
        let mut unfenced = view.image.brokers.values().filter(|broker| !broker.fenced);
        let rank = unfenced.position(|broker| broker.id == view.node_id)?;
        if view.now_ms - self.due_ms < rank as i64 * view.interval_ms {
            return None;
        }
        self.round = Some(CleanupRound::default());
        self.due_ms = i64::MAX;
        self.rounds = self.rounds.saturating_add(1);
        Some((JanitorRequest::ListRoot, BucketRequest::List { prefix: String::new() }))
    }

    fn end_round(&mut self, view: &BrokerView<'_>) {
        self.failed_before = self.problem.is_some();
        self.problem = self.round.take().and_then(|round| round.problem);
        let intervals = if self.problem.is_some() {
            self.rounds = self.rounds.saturating_sub(1);
            1
        } else if self.rounds <= 1 {
            SECOND_SWEEP_INTERVALS
        } else {
            SWEEP_INTERVALS
        };
        self.due_ms = self.due_ms.min(view.now_ms + intervals * view.interval_ms);
    }

    /// Takes the answer to a request from [`BucketJanitor::poll`]. The cluster owns the bucket with
    /// `generation`.
    pub fn answered(&mut self, image: &MetadataImage, generation: u32, response: BucketResult) {
        let (Some(step), Some(round)) = (self.in_flight.take(), &mut self.round) else { return };
        if let JanitorRequest::DeleteSegments(count @ 2..) = step {
            self.in_flight = Some(JanitorRequest::DeleteSegments(count - 1));
        }
        if let Err(problem) = round.answered(image, generation, step, response) {
            round.entries.clear();
            round.changes.clear();
            round.problem = Some(problem);
        }
    }
}

impl CleanupRound {
    fn next_deletion(&mut self) -> Option<BucketRequest> {
        self.changes.pop_if(|change| matches!(change, BucketRequest::DeleteAll { .. }))
    }

    fn next(&mut self, image: &MetadataImage) -> Option<(JanitorRequest, BucketRequest)> {
        if let Some(request) = self.next_deletion() {
            return Some((JanitorRequest::DeleteSegments(1), request));
        }
        if let Some(request) = self.changes.pop() {
            return Some((JanitorRequest::ChangeManifest, request));
        }
        if !self.entries.is_empty() {
            let topic_partition = self.partitions.pop()?;
            let request = BucketRequest::get(
                ObjectKeys::new(topic_partition.topic, topic_partition.index).manifest(),
            );
            return Some((JanitorRequest::ReadManifest(topic_partition), request));
        }
        if let Some(&TopicPartition { topic, index }) = self.partitions.last() {
            let prefix = ObjectKeys::new(topic, index).prefix();
            return Some((JanitorRequest::ListPartition, BucketRequest::List { prefix }));
        }
        let topic = std::iter::from_fn(|| self.topics.pop()).find(|id| is_obsolete(image, *id))?;
        Some((
            JanitorRequest::ListTopic(topic),
            BucketRequest::List { prefix: layout::topic_prefix(topic) },
        ))
    }

    fn answered(
        &mut self,
        image: &MetadataImage,
        generation: u32,
        step: JanitorRequest,
        response: BucketResult,
    ) -> Result<(), JanitorProblem> {
        let names = |response: BucketResult| response.map(BucketResponse::into_names);
        match step {
            JanitorRequest::ListRoot => {
                let names = names(response).map_err(JanitorProblem::Bucket)?;
                self.topics = names.iter().filter_map(|it| layout::parse_topic(it)).collect();
            }
            JanitorRequest::ListTopic(topic) => {
                let names = names(response).map_err(JanitorProblem::Bucket)?;
                let indexes = names.iter().filter_map(|it| layout::parse_partition(it));
                self.partitions = indexes.map(|index| TopicPartition { topic, index }).collect();
            }
            JanitorRequest::ListPartition => {
                let names = names(response);
                if !names.as_ref().is_ok_and(|names| !names.is_empty()) {
                    self.partitions.pop();
                }
                self.entries = names.map_err(JanitorProblem::Bucket)?;
            }
            JanitorRequest::ReadManifest(topic_partition) => {
                let found = object_in(response).map_err(JanitorProblem::Bucket)?;
                let entries = std::mem::take(&mut self.entries);
                self.changes = plan(image, generation, topic_partition, &entries, found)?;
                self.changes.reverse();
            }
            // A put can fail by its own earlier attempt, so even that needs another round.
            JanitorRequest::ChangeManifest | JanitorRequest::DeleteSegments(_) => {
                _ = response.map_err(JanitorProblem::Bucket)?
            }
        }
        Ok(())
    }
}

/// The changes for a partition with the listing `entries`, in their order. `found` is the manifest
/// object, if there is one.
fn plan(
    image: &MetadataImage,
    generation: u32,
    TopicPartition { topic, index }: TopicPartition,
    entries: &[String],
    found: Option<(Vec<u8>, ObjectVersion)>,
) -> Result<Vec<BucketRequest>, JanitorProblem> {
    let (bytes, version) = found.unzip();
    let old = bytes.and_then(|bytes| manifest::decode::<Manifest>(&bytes));
    let is_beyond_us =
        |old: &Manifest| old.generation != generation || old.metadata_offset > image.applied.offset;
    if !is_obsolete(image, topic) || old.as_ref().is_some_and(is_beyond_us) {
        return Ok(Vec::new());
    }
    let keys = ObjectKeys::new(topic, index);
    let folders = entries.iter().filter_map(|entry| layout::parse_folder(entry));
    let mut changes: Vec<_> =
        folders.map(|(name, _)| BucketRequest::DeleteAll { prefix: keys.folder(name) }).collect();
    if image.topic(topic).is_none() {
        match (old, version) {
            (Some(_), _) => changes.push(BucketRequest::Delete { key: keys.manifest() }),
            (None, Some(_)) => return Err(JanitorProblem::Unreadable(keys.prefix())),
            (None, None) => {}
        }
        return Ok(changes);
    }
    let is_empty = |old: &Manifest| old.was_given_up && old.end_offset == old.log_start;
    let is_done = changes.is_empty() && (version.is_none() || old.as_ref().is_some_and(is_empty));
    let Some(partition) = image.partition(topic, index).filter(|_| !is_done) else {
        return Ok(Vec::new());
    };
    // Giving up is the operator's last resort for a manifest that is missing or damaged.
    let old = old.unwrap_or_else(|| Manifest {
        leader_epoch: partition.leader_epoch,
        metadata_offset: image.applied.offset,
        ..Manifest::default()
    });
    let empty = Manifest {
        generation,
        leader_epoch: old.leader_epoch,
        counter: old.counter.wrapping_add(1),
        metadata_offset: old.metadata_offset,
        was_given_up: true,
        ..Manifest::starting_at(old.log_start)
    };
    let condition = version.map_or(PutCondition::Absent, PutCondition::Unchanged);
    let bytes = manifest::encode(&empty);
    changes.insert(0, BucketRequest::Put { key: keys.manifest(), bytes, condition });
    Ok(changes)
}
