//! Writes the dead letters of a shard's share partitions (KIP-1191). The steps are to read the
//! records if the group wants copies, to build a batch on a helper thread, and to produce it.
//!
//! Invariants: a share partition has at most one batch under way. A record is archived only when
//! its letter is acknowledged, or when its group no longer has a dead-letter topic. After a
//! failure the letters wait for the next tick.
//!
//! Only the topic's leader knows whether a batch fits, because that depends on its own settings and
//! on compression. A batch that is too large is halved at once, and a single letter loses its copy.

use std::collections::BTreeMap;

use ringlog_api::forward;
use ringlog_api::forward::ForwardFailure;
use ringlog_coordinators::share::letters::{DeadLetter, DeadLetterBatch};
use ringlog_metadata::dead_letters::{self, DeadLetterPartition, DeadLetterRoute};
use ringlog_partition::slab::SharePartitionKey;
use ringlog_shard::buf::Slice;
use ringlog_store::READ_BYTES_MAX;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::create_topics::CreatableTopic;
use ringlog_wire::batch::end_offset;
use rustc_hash::FxHashMap;

use super::partitions::SharePartitions;
use super::share_partition::{DeadLetterError, DeadLetterState, LocalSharePartition};
use crate::context::Context;
use crate::message::JobCompletion;
use crate::message::event::{DeadLetters, ShareEvent};
use crate::requests::fetch::PendingFetches;

/// The most batches that a shard has under way.
const BATCHES_MAX: usize = 8;
/// The most letters in one batch.
const LETTERS_MAX: usize = 1000;

/// A batch under way.
struct PendingDeadLetterBatch {
    destination: DeadLetterPartition,
    /// The offsets of the records whose letters it has. They are known once it is built.
    offsets: Vec<i64>,
}

/// The dead letters that one shard is writing.
#[derive(Default)]
pub struct DeadLetterWriter {
    /// The batches under way, by the key of their share partition.
    parcels: FxHashMap<SharePartitionKey, PendingDeadLetterBatch>,
    /// The topics that the controller was asked for, each with the reason if it has refused.
    creations: BTreeMap<String, TopicCreation>,
}

enum TopicCreation {
    Asked,
    /// The controller has answered. `refusal` says why it has not created the topic.
    Ended {
        refusal: Option<String>,
        is_told: bool,
    },
}

impl DeadLetterWriter {
    /// Begins the batches of the share partitions that have letters, as far as there is room.
    pub fn begin(
        &mut self,
        cx: &mut Context<'_>,
        partitions: &mut SharePartitions,
        fetches: &mut PendingFetches,
    ) {
        while self.parcels.len() < BATCHES_MAX
            && let Some(share_partition) = partitions.next_with_letters()
        {
            let key = share_partition.key;
            share_partition.dead_letter_state = self
                .begin_batch(cx, share_partition, fetches)
                .unwrap_or_else(DeadLetterState::Paused);
            if matches!(share_partition.dead_letter_state, DeadLetterState::Idle) {
                share_partition.dead_letter_error = None;
                partitions.settle(cx, key);
            }
        }
    }

    /// Returns the new state of the share partition's mail, or what keeps the letters waiting.
    fn begin_batch(
        &mut self,
        cx: &mut Context<'_>,
        share_partition: &mut LocalSharePartition,
        fetches: &mut PendingFetches,
    ) -> Result<DeadLetterState, DeadLetterError> {
        let letters_max = match share_partition.oversized_letters.len() {
            0 => LETTERS_MAX,
            count => count.div_ceil(2),
        };
        let due = share_partition.letters(cx, letters_max);
        let Some(mut all) = due.filter(|all| !all.is_empty()) else {
            return Ok(DeadLetterState::Idle);
        };
        let group = share_partition.name.group.to_string();
        let partition = share_partition.name.partition;
        let mut destination =
            match dead_letters::route(cx.metadata.config_sources(), &group, partition) {
                DeadLetterRoute::To(destination) => destination,
                DeadLetterRoute::Blocked(why) => return Err(DeadLetterError::Blocked(why)),
                DeadLetterRoute::Create(topic) => return Err(self.create(cx, topic)),
                DeadLetterRoute::None => {
                    share_partition.call(cx, |machine, _| machine.give_up_letters());
                    return Ok(DeadLetterState::Idle);
                }
            };
        if share_partition.oversized_letters == [all[0].offset] {
            destination.wants_copies = false;
        }
        let originals = if destination.wants_copies {
            originals(cx, share_partition, fetches, &mut all)?
        } else {
            Some(Vec::new())
        };
        let Some(originals) = originals else { return Ok(DeadLetterState::Reading) };
        let topic = cx
            .metadata
            .topics
            .with_id(share_partition.name.topic)
            .ok_or(DeadLetterError::TopicGone)?;
        let letters = DeadLetterBatch {
            group,
            topic: topic.name.name.to_string(),
            partition,
            all,
            wall_time: cx.reactor.wall_time(),
            batch_bytes_max: destination.batch_bytes_max,
        };
        let key = share_partition.key;
        self.parcels.insert(key, PendingDeadLetterBatch { destination, offsets: Vec::new() });
        cx.spawn_unordered(move || {
            let pieces: Vec<&[u8]> = originals.iter().map(|slice| &slice[..]).collect();
            let (batch, offsets) = letters.batch(&pieces.concat());
            JobCompletion::DeadLetters(key, batch, offsets)
        });
        Ok(DeadLetterState::Busy)
    }

    /// Asks the controller for a topic, unless that is under way. Returns why the letters wait.
    fn create(&mut self, cx: &mut Context<'_>, topic: CreatableTopic) -> DeadLetterError {
        let name = topic.name.clone();
        match self.creations.get(&name) {
            Some(TopicCreation::Ended { refusal: Some(why), .. }) => {
                return DeadLetterError::NotCreated { topic: name, why: why.clone() };
            }
            Some(TopicCreation::Asked | TopicCreation::Ended { refusal: None, .. }) => {}
            None => {
                self.creations.insert(name.clone(), TopicCreation::Asked);
                cx.emit(ShareEvent::CreateDeadLetterTopic(topic));
            }
        }
        DeadLetterError::Creating { topic: name }
    }

    /// The controller has answered the request for this topic.
    pub fn created(&mut self, topic: String, result: Result<Vec<u8>, ForwardFailure>) {
        let refusal = forward::not_created(vec![topic.clone()], result).pop().map(|(_, why)| why);
        self.creations.insert(topic, TopicCreation::Ended { refusal, is_told: false });
    }

    /// Forgets the controller's answers after a whole tick, so that a creation is tried again.
    pub fn tick(&mut self) {
        self.creations.retain(|_, creation| match creation {
            TopicCreation::Asked => true,
            TopicCreation::Ended { is_told, .. } => !std::mem::replace(is_told, true),
        });
    }

    /// A helper has built the batch of the share partition `sender`.
    pub fn built(
        &mut self,
        cx: &mut Context<'_>,
        sender: SharePartitionKey,
        batch: Vec<u8>,
        offsets: Vec<i64>,
    ) {
        let Some(parcel) = self.parcels.get_mut(&sender) else { return };
        parcel.offsets = offsets;
        let topic = parcel.destination.name.clone();
        let to = parcel.destination.topic_partition;
        cx.emit(ShareEvent::WriteDeadLetters(DeadLetters { sender, topic, to, batch }));
    }

    /// The write of a batch has ended.
    pub fn written(
        &mut self,
        cx: &mut Context<'_>,
        partitions: &mut SharePartitions,
        key: SharePartitionKey,
        error: ErrorCode,
    ) {
        let Some(PendingDeadLetterBatch { destination, offsets }) = self.parcels.remove(&key)
        else {
            return;
        };
        let result = match error {
            ErrorCode::None => Ok(offsets),
            ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge
                if offsets.len() > 1 || destination.wants_copies =>
            {
                partitions.shrink_letters(cx, key, offsets);
                return cx.emit(ShareEvent::DeadLettersDue);
            }
            _ => Err(DeadLetterError::Write {
                topic: destination.name.to_string(),
                index: destination.topic_partition.index,
                error,
            }),
        };
        partitions.letters_written(cx, key, result);
        cx.emit(ShareEvent::DeadLettersDue);
    }
}

/// The batches that have the records of the first letters. The letters beyond them are removed from
/// `all`. Returns `None` while the batches are being read from the disk.
fn originals(
    cx: &mut Context<'_>,
    share_partition: &mut LocalSharePartition,
    fetches: &mut PendingFetches,
    all: &mut Vec<DeadLetter>,
) -> Result<Option<Vec<Slice>>, DeadLetterError> {
    if share_partition.may_come_back(cx, all[0].offset) {
        return Err(DeadLetterError::NotReadableYet);
    }
    let log_start =
        cx.logs.get(share_partition.log_key).map_or(0, |it| it.partition().earliest_offset());
    if all[0].offset < log_start {
        all.retain(|letter| letter.offset < log_start);
        return Ok(Some(Vec::new()));
    }
    let from = all[0].offset;
    let Some(fetched) = share_partition.read_log(cx, fetches, true, from, READ_BYTES_MAX) else {
        return Ok(None);
    };
    match end_offset(fetched.slices.iter().map(|slice| &slice[..])).filter(|end| *end > from) {
        Some(end) => all.retain(|letter| letter.offset < end),
        None if fetched.error.is_none() => return Err(DeadLetterError::NotReadableYet),
        None => return Err(DeadLetterError::Read(fetched.error)),
    }
    Ok(Some(fetched.slices.into_iter().collect()))
}
