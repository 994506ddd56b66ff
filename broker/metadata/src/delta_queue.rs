//! Hands metadata deltas to a node's shards, in order, so that the source of the deltas never waits
//! for a shard.
//!
//! Invariants:
//! - One delta is in flight at a time; the next is sent when every shard has applied it. Deltas
//!   that arrive meanwhile are merged into one, so the backlog is bounded by the size of the
//!   images.
//! - No delta that is sent both deletes a topic and creates one of the same name. The two would
//!   share directory names and checkpoint lines, possibly on different shards, so the deletion is
//!   sent first, by itself.
//! - The queue is the last owner of each replaced image. To free all that a change has replaced can
//!   take tens of milliseconds, so a shard must not do it.

use std::sync::Arc;

use crate::MetadataImage;
use crate::delta::MetadataDelta;

/// The deltas on their way to the shards of one node.
#[derive(Debug)]
pub struct DeltaQueue {
    shards: usize,
    /// The number of shards that have not applied the delta in flight yet. 0 if none is in flight.
    shards_behind: usize,
    /// The delta that the shards are applying. Its old image then goes to `replaced`.
    in_flight: Option<Arc<MetadataDelta>>,
    /// The replaced images that are still in use, for example by a request that waits.
    replaced: Vec<Arc<MetadataImage>>,
    /// All deltas that were published but not sent yet, merged into one.
    backlog: Option<MetadataDelta>,
    sent_offset: i64,
    applied_offset: i64,
}

impl DeltaQueue {
    /// A queue for `shards` shards that all start with the image at `offset`.
    pub fn new(shards: usize, offset: i64) -> DeltaQueue {
        DeltaQueue {
            shards,
            shards_behind: 0,
            in_flight: None,
            replaced: Vec::new(),
            backlog: None,
            sent_offset: offset,
            applied_offset: offset,
        }
    }

    /// Takes the next delta. Returns the delta to send to every shard now, if any.
    #[must_use]
    pub fn publish(&mut self, delta: MetadataDelta) -> Option<Arc<MetadataDelta>> {
        match &mut self.backlog {
            Some(backlog) => backlog.merge(delta),
            None => self.backlog = Some(delta),
        }
        self.send_next()
    }

    /// Notes that one more shard has applied the delta in flight. Returns the delta to send to
    /// every shard now, if any.
    #[must_use]
    pub fn shard_applied(&mut self) -> Option<Arc<MetadataDelta>> {
        assert!(self.shards_behind > 0, "a shard acknowledges each delta once");
        self.shards_behind -= 1;
        self.send_next()
    }

    /// The offset of the last metadata record that every shard has applied.
    pub fn applied_offset(&self) -> i64 {
        self.applied_offset
    }

    /// Frees the replaced images that nobody uses any more. Call it from time to time.
    pub fn free_unused_images(&mut self) {
        self.replaced.retain(|image| Arc::strong_count(image) > 1);
    }

    fn send_next(&mut self) -> Option<Arc<MetadataDelta>> {
        if self.shards_behind > 0 {
            return None;
        }
        if let Some(applied) = self.in_flight.take() {
            self.replaced.push(Arc::clone(&applied.old));
        }
        self.free_unused_images();
        self.applied_offset = self.sent_offset;
        let deletion = self.backlog.as_mut()?.split_off_replaced_topics();
        let delta = deletion.or_else(|| self.backlog.take())?;
        self.shards_behind = self.shards;
        self.sent_offset = delta.new.applied.offset;
        self.in_flight = Some(Arc::new(delta));
        self.in_flight.clone()
    }
}
