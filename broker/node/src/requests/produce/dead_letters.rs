//! Writes the dead letters of share partitions.

use ringlog_api::produce::ProduceResponseEntry;
use ringlog_partition::replica::Acks;
use ringlog_partition::topics::PartitionLocation;
use smallvec::SmallVec;

use super::{PendingProduce, PendingProduces, ProduceRequester, TOPIC_ID_VERSION};
use crate::context::Context;
use crate::message::event::{DEAD_LETTERS_TIMEOUT, DeadLetters};
use crate::message::{ForwardedProduce, ProduceOrigin, ProducePart};

impl PendingProduces {
    /// Appends dead letters to a partition that this broker leads, like a client's batch.
    pub fn write_letters(&mut self, cx: &mut Context<'_>, letters: DeadLetters) {
        let DeadLetters { sender, to, batch, .. } = letters;
        let key = self.pending.next_key();
        let acks = Acks::All;
        let pending = PendingProduce {
            to: ProduceRequester::Share(sender),
            acks,
            topics: SmallVec::new(),
            entries: [ProduceResponseEntry::waiting(to.index)].into(),
        };
        self.park(cx, pending, key, DEAD_LETTERS_TIMEOUT);
        let owner = match cx.metadata.location(to) {
            Some(PartitionLocation::OtherShard(shard)) => shard,
            _ => cx.metadata.shard,
        };
        let request = ForwardedProduce {
            on_behalf: ProduceOrigin::Request(key, acks),
            version: TOPIC_ID_VERSION,
            transactional_id: None,
        };
        let part =
            ProducePart { request, entry: 0, to, records: batch.into(), is_overtaking: false };
        self.forward(cx, owner, part);
    }
}
