//! Connects a shard's components to its loop, from the start to the shutdown.

mod activity;
mod diagnosis;
mod notices;
mod periodic;
mod pool_size;
mod shutdown;
mod snapshot;
mod waits;

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use ringlog_budgets::account::MemoryAccount;
use ringlog_config::ListenerId;
use ringlog_ids::DirIndex;
use ringlog_metadata::{MetadataImage, TopicPartition};
use ringlog_metrics::ShardQuery;
use ringlog_partition::datadir::PartitionEnd;
use ringlog_shard::buf::{ReadBuf, ReceiveChunk};
use ringlog_shard::fs::File;
use ringlog_shard::{CloseReason, ConnId, Service, ShardConfig, ShardId, ShardsHandle, StartError};
use ringlog_storage::journal;

use self::activity::ActivityMeter;
use self::periodic::{POLL_INTERVAL, ShardState, WorkTrigger};
use self::shutdown::Shutdown;
use crate::clients::ClientConnections;
use crate::components::Components;
use crate::components::publish::MetadataPublisher;
use crate::context::shared::ProcessState;
use crate::context::{Context, ContextState, TICK};
use crate::coordinators::Coordinators;
use crate::logs::lifecycle::{LogManager, OpenedLog};
use crate::message::{ShardMessage, ShardReactor};
use crate::service::diagnosis::HealthDiagnosis;
use crate::service::pool_size::PoolSize;

/// The logs and state that were loaded for a shard before it starts.
#[derive(Default)]
pub struct ShardStartup {
    /// The logs that the shard owns.
    pub logs: Vec<OpenedLog>,
    /// The shard's empty journals, each with its log directory.
    pub journals: Vec<(DirIndex, journal::JournalName, File)>,
    /// The offsets in the checkpoint files. Only shard 0 gets them.
    pub ends: Vec<(TopicPartition, PartitionEnd)>,
}

/// Starts the broker's shards, each with the entry of `startups` at its index.
///
/// # Errors
/// If a listener cannot be bound, or a shard cannot make its ring or its memory.
pub fn run_shards(
    config: ShardConfig,
    shared: Arc<ProcessState>,
    image: Arc<MetadataImage>,
    startups: Vec<ShardStartup>,
) -> Result<ShardsHandle<ShardMessage>, StartError> {
    let startups: Vec<_> = startups.into_iter().map(Mutex::new).collect();
    ringlog_shard::run(config, move |shard: ShardId| {
        let startup = std::mem::take(&mut *startups[shard].lock().expect("taken once"));
        NodeShard::new(Arc::clone(&shared), shard, Arc::clone(&image), startup)
    })
}

/// One shard of the broker.
struct NodeShard {
    common: ContextState,
    state: ShardState,
    startup: ShardStartup,
    next_tick: Option<Instant>,
    /// Whether the last turn has left nothing undone, and nothing has happened since. At a light
    /// load, two turns in three only see sends complete, or find that the shard may sleep.
    is_at_rest: bool,
}

impl NodeShard {
    /// Builds the shard with the number `shard`.
    fn new(
        shared: Arc<ProcessState>,
        shard: ShardId,
        image: Arc<MetadataImage>,
        startup: ShardStartup,
    ) -> NodeShard {
        let coordinators = Coordinators::new(image.applied.offset);
        let dirs = shared.dirs.open.len();
        let lifecycle = LogManager::new(dirs);
        let account = MemoryAccount::new(shared.config.memory_per_shard as usize);
        let state = ShardState {
            clients: ClientConnections::default(),
            components: Components { coordinators, lifecycle, ..Components::default() },
            pool_size: PoolSize::new(&shared.config, &account),
            diagnosis: HealthDiagnosis::default(),
            activity: ActivityMeter::default(),
            shutdown: Shutdown::default(),
            wait_log: waits::WaitLog::default(),
            notices: Default::default(),
        };
        let common = ContextState::new(shared, account, shard, image);
        NodeShard { common, state, startup, next_tick: None, is_at_rest: false }
    }

    /// Runs `step`, then delivers the events and replies that it has caused.
    fn run(
        &mut self,
        reactor: &mut ShardReactor,
        step: impl FnOnce(&mut Context<'_>, &mut ClientConnections, &mut Components),
    ) {
        self.is_at_rest = false;
        let cx = &mut self.common.context(reactor);
        step(cx, &mut self.state.clients, &mut self.state.components);
        self.state.deliver(cx);
    }
}

impl Service for NodeShard {
    type Message = ShardMessage;

    fn start(&mut self, reactor: &mut ShardReactor) {
        let ShardStartup { logs, journals, ends } = std::mem::take(&mut self.startup);
        let mut activity = ActivityMeter::default();
        self.run(reactor, |cx, clients, components| {
            activity = ActivityMeter::start(cx);
            clients.throttles.follow_metadata(cx);
            pool_size::claim_granted_memory(cx);
            cx.store().start(logs.len(), journals);
            components.producers.round_ms = cx.reactor.steady_ms();
            components.retention.start(cx);
            components.balancer.start(cx);
            components.tier.upkeep.poll(cx);
            MetadataPublisher::start(cx);
            for log in logs {
                components.lifecycle.adopt(cx, log);
            }
            if cx.metadata.shard == ShardId::FIRST {
                components.checkpoints.begin(cx, ends);
            }
            components.deliver_events(cx);
            components.coordinators.continue_loads(cx);
        });
        self.state.activity = activity;
    }

    fn accepted(
        &mut self,
        reactor: &mut ShardReactor,
        conn: ConnId,
        listener: usize,
        peer: SocketAddr,
    ) -> bool {
        let listener = ListenerId(u8::try_from(listener).expect("listeners are few"));
        self.is_at_rest = false;
        self.state.clients.accepted(&mut self.common.context(reactor), conn, listener, peer)
    }

    fn secured(&mut self, reactor: &mut ShardReactor, conn: ConnId, subject: Option<&str>) {
        self.run(reactor, |cx, clients, _| clients.secured(cx, conn, subject));
    }

    fn received(&mut self, reactor: &mut ShardReactor, conn: ConnId, bytes: &[u8]) {
        self.run(reactor, |cx, clients, components| {
            if components.peers.owns(conn) {
                components.peers.received(cx, conn, bytes);
            } else if components.mirroring.owns(conn) {
                components.mirroring.received(cx, conn, bytes);
            } else if components.replication.repairs.owns(conn) {
                components.replication.repairs.received(cx, bytes);
            } else {
                clients.received(cx, components, conn, bytes);
            }
        });
    }

    fn chunk_received(
        &mut self,
        reactor: &mut ShardReactor,
        conn: ConnId,
        receive_chunk: ReceiveChunk,
    ) {
        self.run(reactor, |cx, clients, components| {
            if components.peers.owns(conn) {
                components.peers.chunk_received(cx, conn, receive_chunk)
            } else {
                clients.chunk_received(cx, components, conn, receive_chunk)
            }
        });
    }

    fn drained(&mut self, reactor: &mut ShardReactor, conn: ConnId) {
        if self.state.clients.drained(&mut self.common.context(reactor), conn) {
            self.run(reactor, |cx, clients, components| clients.unstall(cx, components, conn));
        }
    }

    fn closed(&mut self, reactor: &mut ShardReactor, conn: ConnId, why: CloseReason) {
        self.run(reactor, |cx, clients, components| {
            if components.peers.owns(conn) {
                return components.peers.closed(cx, conn, why);
            }
            if components.mirroring.owns(conn) {
                return components.mirroring.closed(cx, conn, why);
            }
            if components.replication.repairs.owns(conn) {
                return components.replication.repairs.closed(cx.reactor.now(), why);
            }
            clients.closed(cx, conn, why);
            components.replication.links.disconnected(cx, conn);
            components.fetches.disconnected(cx, conn);
            components.shares.requests.disconnected(cx, conn);
            components.offsets.disconnected(conn);
            components.long_requests.forget(conn);
            components.response_jobs.disconnected(conn);
        });
    }

    fn disk_done(
        &mut self,
        reactor: &mut ShardReactor,
        token: u64,
        result: io::Result<u32>,
        buffer: Option<ReadBuf>,
    ) {
        self.run(reactor, |cx, _, _| cx.store().disk_done(token, result, buffer));
    }

    fn message(&mut self, reactor: &mut ShardReactor, from: ShardId, message: ShardMessage) {
        self.is_at_rest = false;
        let cx = &mut self.common.context(reactor);
        let ShardState { clients, components, notices, .. } = &mut self.state;
        match message {
            ShardMessage::Part(message) => components.message(cx, from, message),
            ShardMessage::Completed(completion) => components.completed(cx, *completion),
            ShardMessage::Cluster(notice) => notices.push_back(notice),
            ShardMessage::Query(query) => respond_to_query(cx, clients, components, query),
        }
        self.state.deliver(cx);
        self.state.apply_notices(cx);
    }

    fn timer(&mut self, reactor: &mut ShardReactor) {
        self.is_at_rest = false;
        let cx = &mut self.common.context(reactor);
        self.state.run(cx, WorkTrigger::Timer);
        self.state.deliver(cx);
        if self.next_tick.take_if(|at| *at <= cx.reactor.now()).is_some() {
            self.state.run(cx, WorkTrigger::Tick);
            self.state.deliver(cx);
        }
    }

    fn turn_end(&mut self, reactor: &mut ShardReactor) {
        // The budget for input counts stashed bytes, which come and go without a callback.
        let has_stash = reactor.stashed_bytes() > 0;
        if self.is_at_rest && !has_stash {
            return;
        }
        let cx = &mut self.common.context(reactor);
        self.state.run(cx, WorkTrigger::TurnEnd);
        let next_tick = *self.next_tick.get_or_insert(cx.reactor.now() + TICK);
        let wake_at = self.state.next_due(cx).map_or(next_tick, |due| due.min(next_tick));
        cx.reactor.wake_at(Some(wake_at));
        // A completed send may free what a row polls for, and a shutdown waits for such sends.
        self.is_at_rest =
            wake_at > cx.reactor.now() + POLL_INTERVAL && !cx.metadata.stopping && !has_stash;
    }

    fn check_invariants(&self) {
        let ContextState { logs, metadata, .. } = &self.common;
        let components = &self.state.components;
        if logs.check_invariants() {
            components.coordinators.check_invariants();
        }
        components.handover.check_invariants(metadata, logs);
        self.state.clients.check_invariants();
    }
}

fn respond_to_query(
    cx: &mut Context<'_>,
    clients: &mut ClientConnections,
    components: &mut Components,
    query: ShardQuery,
) {
    // Sending fails if the thread that asked has given up waiting.
    match query {
        ShardQuery::Snapshot { detail, to } => {
            let _ = to.send(snapshot::snapshot(cx, clients, components, detail));
        }
        ShardQuery::Totals(to) => {
            let _ = to.send(snapshot::totals(cx, components));
        }
        ShardQuery::Groups(query) => snapshot::respond_about_groups(cx, components, *query),
        ShardQuery::Connect(pipe) => clients.adopt(cx, pipe),
    }
}
