//! What the store borrows from its shard, and what its own parts share during one call.

use std::collections::VecDeque;
use std::sync::Arc;

use ringlog_budgets::account::MemoryAccount;
use ringlog_budgets::turn::TurnBudget;
use ringlog_config::IoMode;
use ringlog_dirs::log_dirs::{LogDir, LogDirs};
use ringlog_dirs::scheduler::IoTicket;
use ringlog_ids::DirIndex;
use ringlog_metrics::ShardCounters;
use ringlog_metrics::limiter::LogLimiter;
use ringlog_net::connections::ConnectionQuotas;
use ringlog_partition::slab::LogKey;
use ringlog_partition::tier::read_cache::RemoteReadCache;
use ringlog_shard::buf::Slice;
use ringlog_shard::{JobQueue, Reactor};

use crate::caches;
use crate::disk::state::DiskState;
use crate::message::{CompletedJob, StoreEvent, StoreJob, StoreMessage};
use crate::table::OpenLogs;

/// The part of the node's configuration that the store obeys.
#[derive(Clone, Copy, Debug)]
pub struct StoreSettings {
    /// How segments are opened.
    pub io: IoMode,
    /// Whether the operator has left the journals on.
    pub has_journal: bool,
    /// The number of shards, which share the disks and the file descriptors.
    pub shards: usize,
}

/// What a shard lends to its store for one call.
pub struct StoreHost<'a, M: StoreMessage> {
    /// The ring, the clocks and the memory pool.
    pub reactor: &'a mut Reactor<M>,
    /// The account of the shard's memory.
    pub account: &'a MemoryAccount,
    /// The time that long tasks may still take in this turn.
    pub turn: &'a mut TurnBudget,
    /// The node's file descriptors, for which files and connections compete.
    pub descriptors: &'a ConnectionQuotas,
    /// What the shard has read from the bucket. That cache gives way when the pool is short.
    pub downloads: &'a mut RemoteReadCache<Slice>,
    /// The shard's queue of events.
    pub events: &'a mut VecDeque<M::Event>,
    /// Metrics.
    pub counters: &'a mut ShardCounters,
    /// Limits the log lines that clients can cause.
    pub log_limiter: &'a mut LogLimiter,
    /// Whether the broker is stopping.
    pub is_stopping: bool,
}

/// The state that the journals, the writer and the reader share, with that of the [`StoreHost`].
pub(crate) struct Context<'a, M: StoreMessage> {
    pub logs: &'a mut OpenLogs,
    pub disk: &'a mut DiskState<M>,
    pub dirs: &'a Arc<LogDirs>,
    pub settings: &'a StoreSettings,
    pub reactor: &'a mut Reactor<M>,
    pub account: &'a MemoryAccount,
    pub turn: &'a mut TurnBudget,
    pub descriptors: &'a ConnectionQuotas,
    pub downloads: &'a mut RemoteReadCache<Slice>,
    pub events: &'a mut VecDeque<M::Event>,
    pub counters: &'a mut ShardCounters,
    pub log_limiter: &'a mut LogLimiter,
    pub is_stopping: bool,
}

impl<'a, M: StoreMessage> Context<'a, M> {
    /// The log directory of the log `log_key`.
    pub fn log_dir(&self, log_key: LogKey) -> &'a LogDir {
        &self.dirs.open[self.logs.dir_of(log_key)]
    }

    pub fn emit(&mut self, event: StoreEvent) {
        self.events.push_back(event.into());
    }

    /// Reserves the file descriptors that the open logs need.
    pub fn reserve_descriptors(&mut self) {
        self.disk.handles.reserve(self.descriptors, self.settings.shards, self.logs.len());
    }

    /// Runs `job` on a helper thread of the log directory `dir`.
    pub fn spawn(
        &mut self,
        dir: DirIndex,
        queue: JobQueue,
        job: impl FnOnce() -> StoreJob + Send + 'static,
    ) {
        let job = Box::new(|| CompletedJob(job()).into());
        self.reactor.blocking_on_disk(self.dirs.open[dir].disk, queue, job);
    }

    /// Runs a `job` that needs no log directory on a helper thread. No disk can hold it up.
    pub fn spawn_unordered(&mut self, job: impl FnOnce() -> StoreJob + Send + 'static) {
        self.reactor.blocking_unordered(Box::new(|| CompletedJob(job()).into()));
    }

    /// Tells a directory's scheduler that a request has ended after it has moved `bytes`.
    pub fn end_ticket(&mut self, ticket: IoTicket, bytes: u64) {
        self.disk.dirs[ticket.dir].scheduler.end(self.reactor.now(), ticket, bytes);
    }

    /// See [`StoreIo::reclaim_memory`](crate::StoreIo::reclaim_memory).
    #[inline]
    pub fn reclaim_memory(&mut self, bytes: usize) -> bool {
        while !self.reactor.pool().has_capacity(bytes) {
            if !caches::evict(self) {
                self.disk.is_short_of_memory = true;
                return self.reactor.pool().free_bytes() >= bytes;
            }
        }
        true
    }

    /// The part of the pool that the unwritten records of one log directory may take, in bytes.
    pub fn memory_per_dir(&mut self) -> u64 {
        (self.reactor.pool().budget_bytes() / self.dirs.open.len()) as u64
    }
}
