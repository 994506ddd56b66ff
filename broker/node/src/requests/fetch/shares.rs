//! Reads for share partitions. They take the same path as a fetch, from memory, the disk or the
//! bucket.

use ringlog_api::fetch::{FetchRequester, FetchedPartition, PartitionFetch};
use ringlog_metadata::{IsolationLevel, TopicPartition};
use ringlog_partition::slab::{FetchKey, LogKey, SharePartitionKey};
use ringlog_partition::topics::PartitionLocation;

use super::{FetchOrigin, PendingFetch, PendingFetches};
use crate::context::Context;
use crate::message::event::ShareEvent;

/// The least that a read from the disk asks for. What one fetch leaves over serves the next ones.
const DISK_BYTES_MIN: usize = 256 << 10;

impl PendingFetches {
    /// Reads at least one batch and about `bytes_max` from `offset` on, from the leader's log in
    /// `log_key`. If that needs the disk, it returns `None`. If `waiter` names a share partition,
    /// the read begins, and that share partition gets [`DISK_BYTES_MIN`] or more by an event.
    pub fn read_for_share(
        &mut self,
        cx: &mut Context<'_>,
        waiter: Option<SharePartitionKey>,
        from: TopicPartition,
        log_key: LogKey,
        offset: i64,
        bytes_max: usize,
        isolation: IsolationLevel,
    ) -> Option<FetchedPartition> {
        let fetch = PartitionFetch {
            entry: 0,
            from,
            leader_epoch: -1,
            offset,
            last_fetched_epoch: -1,
            log_start: -1,
            bytes_max: bytes_max.max(DISK_BYTES_MIN),
            session_index: 0,
        };
        let location = Ok(PartitionLocation::Leader(log_key));
        let requester = FetchRequester::OldConsumer;
        if let (fetched, None) =
            self.fetch_partition(cx, &fetch, location, requester, isolation, bytes_max, true)
        {
            return Some(fetched);
        }
        let origin = FetchOrigin::Share(waiter?);
        let fetches = vec![(fetch, location)];
        let key = self.pending.insert(PendingFetch::part(
            cx,
            origin,
            requester,
            isolation,
            fetches,
            fetch.bytes_max,
        ));
        self.fetch_pass(cx, key);
        None
    }

    /// Hands the result of fetch `key` to its share partition.
    pub(super) fn respond_to_share(
        &mut self,
        cx: &mut Context<'_>,
        key: FetchKey,
        share: SharePartitionKey,
    ) {
        if let Some(PendingFetch { fetches, mut results, .. }) = self.remove(key) {
            cx.emit(ShareEvent::Read(share, fetches[0].0.offset, Box::new(results.remove(0))));
        }
    }
}
