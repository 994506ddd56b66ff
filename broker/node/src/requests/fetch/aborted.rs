//! Finds the aborted transactions that overlap the records of a read_committed fetch (rule 39 of
//! `wire/PROTOCOL.md`). They come from memory, or from the transaction index of the segment that
//! holds their markers, which the helper thread reads.
//!
//! Invariant: records are returned only with the complete list of their aborted transactions.

use std::io;

use ringlog_api::fetch::{FetchedPartition, PartitionFetch, RecordTier};
use ringlog_metadata::IsolationLevel;
use ringlog_partition::replica::read_error;
use ringlog_partition::slab::LogKey;
use ringlog_partition::topics::PartitionLocation;
use ringlog_shard::JobQueue;
use ringlog_storage::{AbortedTxnSearch, TxnIndexReadPlan};
use ringlog_store::{FetchEntry, ReadQueue};
use ringlog_wire::error::ErrorCode;

use super::PendingFetches;
use super::enough::end_of;
use crate::context::{Context, LogStore};
use crate::message::JobCompletion;

/// The next step of a search.
pub type Next = (AbortedTxnSearch, TxnIndexReadPlan);

impl PendingFetches {
    /// Adds the aborted transactions that overlap the records just read. Returns the next step of
    /// the search if an index must be read from the disk.
    pub fn add_aborted(
        &self,
        logs: &LogStore,
        fetch: &PartitionFetch,
        location: Result<PartitionLocation, ErrorCode>,
        isolation: IsolationLevel,
        fetched: &mut FetchedPartition,
    ) -> Option<Next> {
        let RecordTier::Local(from) = fetched.tiered else { return None };
        if isolation != IsolationLevel::Committed || fetched.bytes() == 0 {
            return None;
        }
        let upto = end_of(fetched).expect("records have an end");
        let mut search = AbortedTxnSearch::new(from, upto);
        let found = match location {
            Ok(PartitionLocation::Leader(log_key) | PartitionLocation::Follower(log_key)) => {
                if logs.get(log_key).is_some_and(|it| it.partition().log.is_outdated(&search)) {
                    // The records were left to the bucket during the read. The next fetch gets them
                    // from there, with their aborted transactions.
                    fetched.clear();
                    return None;
                }
                self.find_aborted(logs, log_key, &mut search)
            }
            _ => Err(ErrorCode::NotLeaderOrFollower),
        };
        match found {
            Ok(Some(plan)) => return Some((search, plan)),
            Ok(None) => fetched.aborted = search.found(),
            Err(code) => *fetched = FetchedPartition::error(fetch, code),
        }
        None
    }

    fn find_aborted(
        &self,
        logs: &LogStore,
        log_key: LogKey,
        search: &mut AbortedTxnSearch,
    ) -> Result<Option<TxnIndexReadPlan>, ErrorCode> {
        let replica = logs.get(log_key).ok_or(ErrorCode::NotLeaderOrFollower)?;
        replica.partition().log.find_aborted(search).map_err(read_error)
    }

    /// Finds the aborted transactions for records that were read from files.
    pub fn search_aborted(&mut self, cx: &mut Context<'_>, entry_ref: FetchEntry) {
        let FetchEntry { request, pass, at } = entry_ref;
        let Some(pending) = self.pending.get_mut(request).filter(|p| p.pass == pass) else {
            return;
        };
        let (fetch, location) = pending.fetches[at];
        let isolation = pending.isolation;
        let mut fetched = pending.results[at].clone();
        let next = self.add_aborted(cx.logs, &fetch, location, isolation, &mut fetched);
        if let Some(pending) = self.pending.get_mut(request) {
            pending.results[at] = fetched;
        }
        match (next, location) {
            (
                Some(next),
                Ok(PartitionLocation::Leader(log_key) | PartitionLocation::Follower(log_key)),
            ) => {
                read_index(cx, entry_ref, log_key, next);
            }
            _ => self.entry_read(cx, request, at),
        }
    }

    /// An index that a search wants has been read.
    pub fn on_index_read(
        &mut self,
        cx: &mut Context<'_>,
        entry_ref: FetchEntry,
        log_key: LogKey,
        (mut search, plan): Next,
        queue: ReadQueue,
        bytes: io::Result<Vec<u8>>,
    ) {
        let FetchEntry { request, pass, at } = entry_ref;
        if let Some(log) = cx.logs.get(log_key).map(|replica| &replica.partition().log)
            && (log.is_outdated(&search) || log.is_retired(plan.file) || queue.has_raced(log))
        {
            // The segment may have been compacted, repaired or deleted since the search was
            // planned. So drop the records, and let the fetch read them again.
            return self.fetch_read_done(cx, entry_ref, Ok(Vec::new()));
        }
        let taken = match (cx.logs.get_mut(log_key), bytes) {
            (None, _) => Err(ErrorCode::NotLeaderOrFollower),
            (Some(replica), _) if replica.is_failed() => Err(ErrorCode::KafkaStorageError),
            (Some(replica), Ok(bytes)) => {
                let log = &mut replica.partition_mut().log;
                log.load_aborted(&mut search, &plan, &bytes).map_err(read_error)
            }
            (Some(_), Err(_)) => Err(ErrorCode::KafkaStorageError),
        };
        let found = match taken {
            Ok(false) => match self.find_aborted(cx.logs, log_key, &mut search) {
                Ok(Some(plan)) => {
                    let next = (search, plan);
                    return read_index(cx, entry_ref, log_key, next);
                }
                ended => ended.map(|_| search.found()),
            },
            Ok(true) => Ok(search.found()),
            Err(code) => {
                if code == ErrorCode::KafkaStorageError && cx.log_limiter.allow() {
                    let path = plan.path.display();
                    tracing::error!(
                        index = %path,
                        %code,
                        "the index of aborted transactions cannot be read"
                    );
                }
                Err(code)
            }
        };
        let Some(pending) = self.pending.get_mut(request).filter(|p| p.pass == pass) else {
            return;
        };
        match found {
            Ok(aborted) => pending.results[at].aborted = aborted,
            Err(code) => {
                pending.results[at] = FetchedPartition::error(&pending.fetches[at].0, code)
            }
        }
        self.entry_read(cx, request, at);
    }
}

/// Reads the index that a search wants next, on the helper thread.
pub(super) fn read_index(cx: &mut Context<'_>, entry_ref: FetchEntry, log_key: LogKey, step: Next) {
    let (search, plan) = step;
    let log = &cx.logs.get(log_key).expect("the log has just made the plan").partition().log;
    let path = log.dir().join(&plan.path);
    let queue = ReadQueue::choose(log, JobQueue::FileRead);
    let data = cx.log_dir(log_key).data.clone();
    cx.spawn(cx.logs.dir_of(log_key), queue.0, move || {
        let bytes = data.read_file(path);
        JobCompletion::AbortedIndex { entry_ref, log_key, search, plan, queue, bytes }
    });
}
