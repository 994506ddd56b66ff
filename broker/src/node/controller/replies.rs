//! Holds the controller's replies until every shard has applied the metadata that they depend on,
//! so that a client sees its change on any connection.

use std::collections::VecDeque;

use ringlog_machines::controller::Reply;

use super::queue::{BYTES_MAX, REQUESTS_MAX};
use crate::node::message::ControllerCaller;

/// Approximate bytes of one topic in a CreateTopics response, which lists about 35 configs.
const CREATED_TOPIC_BYTES: usize = 4096;

/// Where a request came from.
pub struct Origin {
    /// The shard that sent it.
    pub shard: usize,
    /// Who gets the reply on that shard.
    pub caller: ControllerCaller,
    /// Approximate size of the request, in bytes.
    pub bytes: usize,
}

/// Replies in the order of the metadata offsets that they wait for.
#[derive(Default)]
pub struct PendingReplies {
    replies: VecDeque<(i64, Origin, Reply)>,
    bytes: usize,
}

impl PendingReplies {
    /// Whether the limits are reached; they are the same as those of the request queue.
    pub fn is_full(&self) -> bool {
        self.replies.len() >= REQUESTS_MAX || self.bytes >= BYTES_MAX
    }

    /// Holds a reply until the metadata record at `offset` is applied.
    pub fn push(&mut self, offset: i64, origin: Origin, reply: Reply) {
        self.bytes += estimated_bytes(&origin, &reply);
        self.replies.push_back((offset, origin, reply));
    }

    /// Takes the oldest reply, if it waits for nothing beyond `applied_offset`.
    pub fn pop_ready(&mut self, applied_offset: i64) -> Option<(Origin, Reply)> {
        self.replies.front().filter(|(offset, ..)| *offset <= applied_offset)?;
        let (_, origin, reply) = self.replies.pop_front()?;
        self.bytes -= estimated_bytes(&origin, &reply);
        Some((origin, reply))
    }
}

fn estimated_bytes(origin: &Origin, reply: &Reply) -> usize {
    match reply {
        Reply::CreateTopics(response) => origin.bytes + response.topics.len() * CREATED_TOPIC_BYTES,
        _ => origin.bytes,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_full_after(count: usize, bytes: usize) {
        let mut pending = PendingReplies::default();
        for offset in 1..=count as i64 {
            assert!(!pending.is_full());
            let origin = Origin { shard: 0, caller: ControllerCaller::ProducerIds, bytes };
            pending.push(offset, origin, Reply::AlterConfigs(Vec::new()));
        }
        assert!(pending.pop_ready(0).is_none() && pending.is_full());
        assert!(pending.pop_ready(1).is_some() && !pending.is_full());
        assert!(pending.pop_ready(1).is_none());
    }

    #[test]
    fn pending_replies_are_bounded_in_number_and_bytes() {
        assert_full_after(REQUESTS_MAX, 0);
        assert_full_after(2, BYTES_MAX / 2);
    }
}
