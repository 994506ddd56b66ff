//! One shard of the broker. Its components (*parts*) connect the state machines to io_uring, and
//! this file connects the parts to the shard's loop.
//!
//! | part | owns |
//! |--|--|
//! | `clients` | connections, frames, backpressure, quotas |
//! | `data` | produces, fetches and other requests for partitions, across shards |
//! | `long_requests` | requests that name so many topics or groups that they run in pieces |
//! | `coordinators` | the group and transaction coordinators of this shard's partitions |
//! | `shares` | share sessions, share fetches, and the share partitions of this shard's logs |
//! | `cluster` | the membership thread, which talks to the controllers |
//! | `peers` | connections to other brokers: transaction markers, and one follower for each |
//! | `replication` | both ends of replication, by Fetch or over peer links; repair |
//! | `publish` | changes of metadata, applied to this shard |
//! | `change_log` | the log lines about changes of brokers, leaders and in-sync replicas |
//! | `logs` | opening, checkpointing, moving and closing logs; retention |
//! | `tier` | uploads to the bucket, and reads from it |
//! | `disk` | their reads and writes |
//!
//! `context.rs` has the state that all parts share, and `parts.rs` routes between them.
//!
//! Beside the parts, [`api`] has the handlers of requests, and [`controller`] has the controller
//! thread. Operators see the node through [`metrics`], [`status`] and [`loggers`].
//!
//! A produce request: `clients/frames.rs` → `Parts::request` → `data/produce.rs` (check, append) →
//! `Parts::commit` at the end of the turn → `disk/journal` → the acknowledgement. Later,
//! `disk/writer.rs` writes the segment.
#![forbid(unsafe_code)]

pub mod account;
pub mod api;
mod change_log;
mod clients;
pub mod clocks;
mod cluster;
mod congestion;
pub mod connections;
mod context;
pub mod controller;
mod coordinators;
mod data;
mod diagnosis;
mod disk;
mod event;
mod limiter;
pub mod loggers;
mod login_events;
mod logs;
mod long_requests;
mod memory;
mod message;
pub mod metrics;
pub mod offline;
mod outbox;
pub mod outcomes;
mod own_controller;
mod parts;
mod peers;
mod publish;
mod readers;
pub mod refusals;
mod replication;
mod saturation;
mod share_message;
mod shared;
mod shares;
mod shutdown;
mod snapshot;
pub mod status;
mod tier;
pub mod waits;

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ringlog_config::ListenerId;
use ringlog_metadata::{Image, TopicPartition};
use ringlog_partition::datadir::PartitionEnd;
use ringlog_shard::buf::{Landing, ReadBuf};
use ringlog_shard::fs::File;
use ringlog_shard::{CloseReason, ConnId, Handle, Service, ShardConfig, ShardId, StartError};
use ringlog_storage::journal;

pub use self::clients::fair::Rotation;
pub use self::clients::input::{INPUT_SMALL, Input};
pub use self::clients::session::{Need, Session, Stall};
pub use self::cluster::handle::{Cluster, MembershipMessage};
pub use self::cluster::{MembershipStart, MembershipThread};
use self::context::TICK;
pub use self::context::random_uuid;
pub use self::disk::blocking::{BlockingDisk, carry_out, partition_dir};
pub use self::disk::deleted_dirs::DeletedDirs;
pub use self::disk::log_dirs::{AbsentDir, Growth, LogDir, LogDirs};
pub use self::disk::space::DiskSpace;
pub use self::limiter::LogLimiter;
pub use self::login_events::record_login;
pub use self::logs::lifecycle::{OpenedLog, open_at_start};
pub use self::message::Message;
pub use self::own_controller::{BrokerMessage, OwnController};
pub use self::peers::link::{Destination, Link};
pub use self::peers::resolver::{Dialed, LOOKUP_POLL, Resolver};
pub use self::shared::{ClosedLog, Shared};
use self::shutdown::Shutdown;
use crate::account::Account;
use crate::clients::Clients;
use crate::context::{Common, Context};
use crate::coordinators::Coordinators;
use crate::diagnosis::Diagnosis;
use crate::disk::pool_size::{Levels, PoolSize};
use crate::logs::lifecycle::Lifecycle;
use crate::message::ShardCore;
use crate::parts::{DiskParts, Parts};
use crate::publish::Publisher;

/// How often the shard polls for resources that send no signal when they become free: room on the
/// bus, memory and file descriptors.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The logs and state that were loaded for a shard before it starts.
#[derive(Default)]
pub struct Startup {
    /// The logs that the shard owns.
    pub logs: Vec<OpenedLog>,
    /// The shard's empty journals, each with its log directory.
    pub journals: Vec<(usize, journal::Name, File)>,
    /// The offsets in the checkpoint files. Only shard 0 gets them.
    pub ends: Vec<(TopicPartition, PartitionEnd)>,
}

/// Starts the broker's shards, each with the entry of `startups` at its index.
///
/// The shard's loop is generic, so it is compiled in the crate that names [`NodeShard`]. That must
/// be this crate, because the program's crate is not optimised.
///
/// # Errors
/// If a listener cannot be bound, or a shard cannot make its ring or its memory.
#[inline(never)]
pub fn run_shards(
    config: ShardConfig,
    shared: Arc<Shared>,
    image: Arc<Image>,
    startups: Vec<Startup>,
) -> Result<Handle<Message>, StartError> {
    let startups: Vec<_> = startups.into_iter().map(Mutex::new).collect();
    ringlog_shard::run(config, move |shard: ShardId| {
        let startup = std::mem::take(&mut *startups[shard.index()].lock().expect("taken once"));
        NodeShard::new(Arc::clone(&shared), shard.index(), Arc::clone(&image), startup)
    })
}

/// One shard of the broker.
struct NodeShard {
    common: Common,
    clients: Clients,
    parts: Parts,
    pool_size: PoolSize,
    startup: Startup,
    shutdown: Shutdown,
    diagnosis: Diagnosis,
    next_tick: Option<Instant>,
}

impl NodeShard {
    /// Builds the shard with the number `shard`.
    fn new(shared: Arc<Shared>, shard: usize, image: Arc<Image>, startup: Startup) -> NodeShard {
        let coordinators = Coordinators::new(image.applied.offset);
        let dirs = shared.dirs.open.len();
        let disk = DiskParts::new(dirs);
        let lifecycle = Lifecycle::new(dirs);
        let account = Account::new(shared.config.memory_per_shard as usize);
        NodeShard {
            pool_size: PoolSize::new(&account),
            common: Common::new(shared, account, shard, image),
            clients: Clients::default(),
            parts: Parts { coordinators, disk, lifecycle, ..Parts::default() },
            startup,
            shutdown: Shutdown::default(),
            diagnosis: Diagnosis::default(),
            next_tick: None,
        }
    }

    /// Runs `step`, then delivers the events and replies that it has caused.
    fn run(
        &mut self,
        core: &mut ShardCore,
        step: impl FnOnce(&mut Context<'_>, &mut Clients, &mut Parts),
    ) {
        let cx = &mut self.common.context(core);
        step(cx, &mut self.clients, &mut self.parts);
        self.parts.deliver_events(cx);
        self.clients.send_replies(cx);
    }

    /// Tells the loop when this shard has something to do even if nothing arrives.
    fn schedule(&mut self, core: &mut ShardCore) {
        let cx = self.common.context(core);
        let clients = &self.clients;
        let parts = &self.parts;
        let now = cx.core.now();
        let is_serving = !cx.world.stopping;
        let next_tick = *self.next_tick.get_or_insert(now + TICK);
        let polls = cx.outbox.messages_held() > 0
            || !cx.outbox.undiagnosed.is_empty()
            || parts.produces.has_backlog()
            || parts.disk.writer.has_waiting_segments()
            || (is_serving && clients.has_lines());
        let has_work = clients.has_backlog()
            || parts.tier.replicas.has_work()
            || parts.coordinators.has_work();
        let is_busy = is_serving && has_work;
        let soon =
            [is_busy.then_some(now), polls.then(|| now + POLL_INTERVAL), self.pool_size.deadline()];
        let upkeep = parts.producers.deadline(now).filter(|_| is_serving);
        let logs = parts.log_timers_deadline(&cx).filter(|_| is_serving);
        let logins = clients.login_deadline();
        let throttles = clients.throttles.deadline();
        let later = [parts.deadline(&cx), upkeep, logs, logins, throttles, Some(next_tick)];
        cx.core.wake_at(soon.into_iter().chain(later).flatten().min());
    }
}

impl Service for NodeShard {
    type Message = Message;

    fn start(&mut self, core: &mut ShardCore) {
        let Startup { logs, journals, ends } = std::mem::take(&mut self.startup);
        self.run(core, |cx, clients, parts| {
            clients.throttles.follow_metadata(cx);
            disk::caches::claim_granted_memory(cx);
            cx.disk.handles.reserve(cx.shared, logs.len());
            parts.producers.round_ms = cx.core.steady_ms();
            parts.retention.start(cx);
            parts.tier.upkeep.poll(cx);
            for (dir, name, file) in journals {
                parts.disk.journals.open(cx, dir, name, file);
            }
            Publisher::start(cx);
            for log in logs {
                parts.lifecycle.adopt(cx, log);
            }
            if cx.world.shard == 0 {
                parts.checkpoints.begin(cx, ends);
            }
            parts.deliver_events(cx);
            parts.coordinators.continue_loads(cx);
        });
    }

    fn accepted(
        &mut self,
        core: &mut ShardCore,
        conn: ConnId,
        listener: usize,
        peer: SocketAddr,
    ) -> bool {
        let listener = ListenerId(u8::try_from(listener).expect("listeners are few"));
        self.clients.accepted(&mut self.common.context(core), conn, listener, peer)
    }

    fn secured(&mut self, core: &mut ShardCore, conn: ConnId, subject: Option<&str>) {
        self.clients.secured(&mut self.common.context(core), conn, subject);
    }

    fn received(&mut self, core: &mut ShardCore, conn: ConnId, bytes: &[u8]) {
        self.run(core, |cx, clients, parts| match parts.peers.owns(conn) {
            true => parts.peers.received(cx, conn, bytes),
            false if parts.replication.repairs.owns(conn) => {
                parts.replication.repairs.received(cx, bytes)
            }
            false => clients.received(cx, parts, conn, bytes),
        });
    }

    fn landed(&mut self, core: &mut ShardCore, conn: ConnId, landing: Landing) {
        self.run(core, |cx, clients, parts| {
            if parts.peers.owns(conn) {
                parts.peers.landed(cx, conn, landing)
            } else {
                clients.landed(cx, parts, conn, landing)
            }
        });
    }

    fn drained(&mut self, core: &mut ShardCore, conn: ConnId) {
        self.run(core, |cx, clients, parts| clients.on_drained(cx, parts, conn));
    }

    fn closed(&mut self, core: &mut ShardCore, conn: ConnId, why: CloseReason) {
        self.run(core, |cx, clients, parts| {
            if parts.peers.owns(conn) {
                return parts.peers.closed(cx, conn, why);
            }
            if parts.replication.repairs.owns(conn) {
                return parts.replication.repairs.closed(cx.core.now(), why);
            }
            clients.closed(cx, conn, why);
            parts.replication.links.disconnected(cx, conn);
            parts.fetches.disconnected(cx, conn);
            parts.shares.requests.disconnected(cx, conn);
            parts.offsets.disconnected(conn);
            parts.admin.long_requests.forget(conn);
        });
    }

    fn disk_done(
        &mut self,
        core: &mut ShardCore,
        token: u64,
        result: io::Result<u32>,
        buffer: Option<ReadBuf>,
    ) {
        self.run(core, |cx, _, parts| parts.disk_done(cx, token, result, buffer));
    }

    fn message(&mut self, core: &mut ShardCore, from: ShardId, message: Message) {
        self.run(core, |cx, clients, parts| match message {
            Message::Ready => clients.begin_serving(cx, parts),
            Message::Stop => Shutdown::begin(cx, clients, parts),
            Message::Snapshot { detail, to } => {
                // The HTTP thread may have given up waiting.
                let _ = to.send(snapshot::snapshot(cx, clients, parts, detail));
            }
            // As above, nobody may be waiting any more.
            Message::Totals(to) => drop(to.send(snapshot::totals(cx))),
            Message::Groups(query) => snapshot::answer_about_groups(cx, parts, *query),
            Message::Delta(_) => {
                parts.message(cx, from.index(), message);
                clients.throttles.follow_metadata(cx);
            }
            message => parts.message(cx, from.index(), message),
        });
    }

    fn timer(&mut self, core: &mut ShardCore) {
        self.run(core, |cx, clients, parts| {
            parts.timer(cx);
            clients.end_throttles(cx, parts);
        });
        if self.next_tick.take_if(|at| *at <= core.now()).is_some() {
            self.run(core, |cx, clients, parts| {
                clients.observe(cx, parts);
                clients.tick(cx);
                parts.tick(cx);
            });
        }
    }

    fn turn_end(&mut self, core: &mut ShardCore) {
        self.run(core, |cx, clients, parts| {
            clients.end_failed_logins(cx);
            parts.continue_requests(cx);
            clients.rotate(cx, parts);
            parts.coordinators.continue_loads(cx);
            parts.coordinators.continue_lists(cx);
            parts.producers.step(cx);
            if !cx.world.stopping {
                parts.retention.step(cx);
                parts.flushes.step(cx);
                parts.tier.replicas.step(cx);
            }
            parts.replication.repairs.poll(cx);
            parts.commit(cx);
            clients.send_replies(cx);
            // The commit may have freed memory and descriptors that others wait for.
            parts.disk.writer.open_waiting_segments(cx);
            parts.produces.renew_turn(cx);
            parts.produces.resume_backlog(cx);
            clients.resume_lines(cx, parts);
            clients.resume_inputs(cx, parts);
            clients.throttle_inputs(cx);
            parts.commit(cx);
            tier::downloads::start(cx);
            parts.peers.poll(cx);
            parts.producers.evict_producers(cx);
            for space in &mut parts.disk.spaces {
                space.poll(cx);
            }
        });
        let cx = &mut self.common.context(core);
        self.diagnosis.poll(cx, &mut self.clients, &mut self.parts);
        self.clients.observer.end_turn(cx);
        cx.outbox.flush(cx.core);
        let levels = Levels {
            requests: self.clients.input_held(cx),
            responses: self.clients.output_held(),
            uploads: self.parts.tier.replicas.upload_bytes(cx),
        };
        self.pool_size.adjust(cx, levels);
        if cx.world.stopping {
            self.shutdown.try_to_finish(cx, &self.clients, &mut self.parts);
        }
        self.schedule(core);
    }
}
