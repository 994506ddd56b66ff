//! Starts the shards and returns handles to them.
//!
//! Invariant: either all shards start or none serves. All sockets are bound and all rings are
//! created before the first service is created.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Once};
use std::thread::JoinHandle;

use socket2::{Domain, Protocol, Socket, Type};

use crate::buf::BufferPool;
use crate::bus::{self, Bus, PeerShard};
use crate::config::{EventLoopHost, ReactorBackend, SHARDS_MAX, ShardConfig, ZeroCopy};
use crate::congestion::HostCongestionControl;
use crate::epoll::{self, FileThreads};
use crate::helper::{JobQueue, JobRunner, JobRunners, ThreadPool};
use crate::mailbox::Mailbox;
use crate::net::LISTEN_BACKLOG;
use crate::probe::{self, EPOLL_COST, HostFinding};
use crate::reactor::{ListeningSocket, Reactor, ReactorComponents, ShardLimits};
use crate::seam::{self, simulated};
use crate::service::{Service, ShardId};
use crate::turn::Shard;
use crate::uring::{BufferConfig, Ring, RingConfig, run_in_background};
use crate::{host_bare, host_glommio, placement};

/// Whether this process has fallen back to epoll, and has logged the warning about it.
static HAS_FALLEN_BACK: AtomicBool = AtomicBool::new(false);

/// Why the shards did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The configuration contradicts itself.
    #[error("configuration: {0}")]
    Config(String),
    /// An address cannot be listened on.
    #[error("cannot listen on {0}: {1}; choose another address or stop the process that uses it")]
    Listen(SocketAddr, io::Error),
    /// The configuration demands io_uring, which does not work. The finding includes a remedy.
    #[error(
        "the I/O backend is set to io_uring, which is not available: {found}; {remedy}; or set the \
         I/O backend to auto",
        found = .0.found,
        remedy = .0.remedy
    )]
    NoIoUring(HostFinding),
    /// A shard's ring, memory or thread could not be made.
    #[error("shard {0} cannot start: {1}")]
    Shard(ShardId, io::Error),
}

/// Sends messages to shards from any thread.
pub struct ShardSender<M> {
    peers: Arc<[PeerShard]>,
    post: Arc<dyn Fn(ShardId, M) + Send + Sync>,
    stop: Arc<dyn Fn() + Send + Sync>,
}

impl<M> Clone for ShardSender<M> {
    fn clone(&self) -> Self {
        ShardSender {
            peers: Arc::clone(&self.peers),
            post: Arc::clone(&self.post),
            stop: Arc::clone(&self.stop),
        }
    }
}

impl<M: Send + 'static> ShardSender<M> {
    fn new(mailboxes: Arc<[Arc<Mailbox<M>>]>, peers: Arc<[PeerShard]>) -> ShardSender<M> {
        let receivers = Arc::clone(&mailboxes);
        ShardSender {
            peers,
            post: Arc::new(move |to, message| receivers[to.index()].post(message)),
            stop: Arc::new(move || mailboxes.iter().for_each(|mailbox| mailbox.stop())),
        }
    }

    /// A handle for a sender that knows only one kind of message, which `wrap` turns into an `M`.
    pub fn wrapping<N: 'static>(self, wrap: fn(N) -> M) -> ShardSender<N> {
        let ShardSender { peers, post, stop } = self;
        ShardSender { peers, post: Arc::new(move |to, message| post(to, wrap(message))), stop }
    }

    /// How many shards there are.
    pub fn shards(&self) -> usize {
        self.peers.len()
    }

    /// Ends all accepted connections without the help of the shards, and returns their number. The
    /// `stuck` shards get no new connections until they run again. If all shards are stuck, the
    /// kernel refuses new connections meanwhile.
    pub fn disconnect_clients(&self, stuck: &[ShardId]) -> usize {
        // This comes first, because the clients reconnect at once.
        for shard in stuck {
            self.peers[shard.index()].clients.refuse_connections();
        }
        self.peers.iter().map(|peer| peer.clients.disconnect()).sum()
    }

    /// Sends a message; it arrives as one from the shard to itself.
    pub fn post(&self, to: ShardId, message: M) {
        (self.post)(to, message);
    }

    /// Ends all loops after their current turn.
    pub fn stop(&self) {
        (self.stop)();
    }
}

/// The running shards.
pub struct ShardsHandle<M> {
    remote: ShardSender<M>,
    threads: Vec<JoinHandle<io::Result<()>>>,
    local_addrs: Vec<SocketAddr>,
    backend: ReactorBackend,
}

impl<M: Send + 'static> ShardsHandle<M> {
    pub(crate) fn new(
        mailboxes: Arc<[Arc<Mailbox<M>>]>,
        peers: Arc<[PeerShard]>,
        threads: Vec<JoinHandle<io::Result<()>>>,
        local_addrs: Vec<SocketAddr>,
        backend: ReactorBackend,
    ) -> ShardsHandle<M> {
        ShardsHandle { remote: ShardSender::new(mailboxes, peers), threads, local_addrs, backend }
    }

    /// The backend that the shards use.
    pub fn backend(&self) -> ReactorBackend {
        self.backend
    }

    /// A sender for other threads.
    pub fn remote(&self) -> ShardSender<M> {
        self.remote.clone()
    }

    /// Sends a message to a shard; it arrives as one from the shard to itself.
    pub fn post(&self, to: ShardId, message: M) {
        self.remote.post(to, message);
    }

    /// Ends all loops after their current turn.
    pub fn stop(&self) {
        self.remote.stop();
    }

    /// Where each listener of the configuration listens.
    pub fn local_addrs(&self) -> &[SocketAddr] {
        &self.local_addrs
    }

    /// Waits until all shards have stopped, by [`ShardsHandle::stop`] or [`Reactor::stop`]. A ring
    /// that failed is an error; a shard that panicked is one too.
    pub fn join(self) -> io::Result<()> {
        let mut outcome = Ok(());
        for thread in self.threads {
            let ended = thread.join().unwrap_or_else(|_| Err(io::Error::other("a shard panicked")));
            outcome = outcome.and(ended);
        }
        outcome
    }
}

/// What one shard's thread is given.
struct ShardSetup<M> {
    id: ShardId,
    config: ShardConfig,
    bus: Bus<M>,
    mailbox: Arc<Mailbox<M>>,
    helpers: JobRunners,
    /// Present if the backend is epoll.
    file_threads: Option<FileThreads>,
    listening: Vec<ListeningSocket>,
}

/// Starts the shards. `make` makes the service of each, on its own thread.
///
/// # Errors
/// The configuration is invalid, a required io_uring is missing, or a shard cannot start.
pub fn run<S, F>(config: ShardConfig, make: F) -> Result<ShardsHandle<S::Message>, StartError>
where
    S: Service,
    F: Fn(ShardId) -> S + Send + Sync + 'static,
{
    check(&config)?;
    simulated!(sim::start_shards(&config, make).map_err(first_shard));
    let make = Arc::new(make);
    let has_fallen_back = || HAS_FALLEN_BACK.load(Ordering::Relaxed);
    if config.backend.map_or_else(|| !has_fallen_back(), |it| it == ReactorBackend::IoUring) {
        // The probe's small ring can succeed where the shards' rings exceed the locked memory.
        let probed = probe::io_uring().map_err(StartError::NoIoUring);
        match probed.and_then(|_| launch(&config, ReactorBackend::IoUring, &make)) {
            Err(StartError::NoIoUring(why)) if config.backend.is_none() => note_fallback(&why),
            outcome => return outcome,
        }
    }
    // glommio cannot start without io_uring.
    let config = ShardConfig { host: EventLoopHost::Bare, zero_copy: ZeroCopy::Never, ..config };
    launch(&config, ReactorBackend::Epoll, &make)
}

fn note_fallback(HostFinding { found, remedy, .. }: &HostFinding) {
    if !HAS_FALLEN_BACK.swap(true, Ordering::Relaxed) {
        tracing::warn!(
            "io_uring is not available, so Ringlog uses epoll: {EPOLL_COST}. The cause is: \
             {found}; {remedy}"
        );
    }
}

fn note_plain_thread(why: &io::Error) {
    static WARNING: Once = Once::new();
    WARNING.call_once(|| tracing::warn!("shards are running on plain threads: {why}"));
}

/// Starts the shards on `backend`. If that fails, no service was made and no port stays in use.
fn launch<S, F>(
    config: &ShardConfig,
    backend: ReactorBackend,
    make: &Arc<F>,
) -> Result<ShardsHandle<S::Message>, StartError>
where
    S: Service,
    F: Fn(ShardId) -> S + Send + Sync + 'static,
{
    let (mut listening, local_addrs) = listen(config)?;
    let mailboxes = (0..config.shards).map(|_| Mailbox::new().map(Arc::new));
    let mailboxes: Arc<[_]> = mailboxes.collect::<Result<Vec<_>, _>>().map_err(first_shard)?.into();
    let helpers = start_helpers(config).map_err(first_shard)?;
    let file_threads = (backend == ReactorBackend::Epoll).then(|| FileThreads::start(config));
    let file_threads = file_threads.transpose().map_err(first_shard)?;
    let (told, reports) = channel();
    let mut threads = Vec::new();
    let mut gates = Vec::new();
    let buses = bus::connect::<S::Message>(config.shards, config.lane_capacity());
    let peers = buses[0].peers();
    for (bus, helpers) in buses.into_iter().zip(helpers) {
        let id = bus.me();
        let mailbox = mailboxes[id.index()].clone();
        let listening = std::mem::take(&mut listening[id.index()]);
        let name = format!("{}-{id}", config.thread_name);
        let config = config.clone();
        let file_threads = file_threads.clone();
        let setup = ShardSetup { id, config, bus, mailbox, helpers, file_threads, listening };
        let (gate, opened) = channel();
        let make = make.clone();
        let told = told.clone();
        let thread = std::thread::Builder::new()
            .name(name)
            .spawn(move || shard_thread(setup, &*make, &told, &opened))
            .map_err(|error| StartError::Shard(id, error))?;
        threads.push(thread);
        gates.push(gate);
    }
    drop(told);
    if let Err(error) = await_reports(&reports, config.shards) {
        drop(gates);
        for thread in threads {
            let _ = thread.join();
        }
        return Err(error);
    }
    for gate in gates {
        // If a thread has died since it reported, `join` notices that.
        let _ = gate.send(());
    }
    Ok(ShardsHandle::new(mailboxes, peers, threads, local_addrs, backend))
}

/// Starts the helper threads, and returns each shard's access to them.
fn start_helpers(config: &ShardConfig) -> io::Result<Vec<JobRunners>> {
    let mut disks = Vec::new();
    for _ in 0..config.disks {
        disks.push([
            ThreadPool::start("ringlog-ordered", config.shards, || {})?,
            ThreadPool::start("ringlog-help", config.unordered_helpers.max(1), || {})?,
            ThreadPool::start("ringlog-back", config.shards, run_in_background)?,
            ThreadPool::start("ringlog-urgent", config.unordered_helpers.max(1), || {})?,
            ThreadPool::start("ringlog-cache", config.shards.max(4), || {})?,
            ThreadPool::start("ringlog-store", config.unordered_helpers.max(1), || {})?,
            ThreadPool::start("ringlog-read", config.shards, || {})?,
            ThreadPool::start("ringlog-cached", config.shards, || {})?,
            ThreadPool::start("ringlog-journal", config.shards, || {})?,
        ]);
    }
    let ordered = ThreadPool::start("ringlog-serial", config.shards, || {})?;
    // Each shard may keep one thread busy for long, and short jobs must still find theirs.
    let unordered_max = config.shards + config.unordered_helpers;
    let unordered = ThreadPool::start("ringlog-compute", unordered_max, || {})?;
    let background = ThreadPool::start("ringlog-low", config.shards, run_in_background)?;
    let for_tls = ThreadPool::start("ringlog-tls", config.shards, run_in_background)?;
    let of_disk = |pools: &[Arc<ThreadPool>; JobQueue::ALL.len()]| {
        JobQueue::ALL.map(|queue| match &pools[queue as usize] {
            pool if queue.is_ordered() => JobRunner::ordered(pool),
            pool => JobRunner::Unordered(pool.clone()),
        })
    };
    let of_shard = |_| JobRunners {
        disks: disks.iter().map(of_disk).collect(),
        ordered: JobRunner::ordered(&ordered),
        unordered: JobRunner::Unordered(unordered.clone()),
        background: JobRunner::ordered(&background),
        handshakes: JobRunner::ordered(&for_tls),
    };
    Ok((0..config.shards).map(of_shard).collect())
}

type Report = Result<(), StartError>;

fn first_shard(error: io::Error) -> StartError {
    StartError::Shard(ShardId(0), error)
}

fn await_reports(reports: &Receiver<Report>, shards: usize) -> Result<(), StartError> {
    for _ in 0..shards {
        reports.recv().map_err(|_| first_shard(io::Error::other("a shard's thread died")))??;
    }
    Ok(())
}

fn check(config: &ShardConfig) -> Result<(), StartError> {
    let wrong = |what: &str| Err(StartError::Config(what.to_string()));
    if config.shards == 0 || config.shards > SHARDS_MAX {
        return wrong(&format!("shards must be 1 to {SHARDS_MAX}, not {}", config.shards));
    }
    if config.cpus.as_ref().is_some_and(Vec::is_empty) {
        return wrong("the list of cpus is empty; leave it out to pin nothing");
    }
    if !config.lane_messages.is_power_of_two() || !config.ring_entries.is_power_of_two() {
        return wrong("lane_messages and ring_entries must be powers of two");
    }
    let large = config.receive_buffers;
    let small = config.receive_small_buffers;
    if !large.is_power_of_two() || !small.is_power_of_two() || large > 16384 || small > 16384 {
        return wrong("receive buffers must be a power of two, at most 16384");
    }
    if config.receive_small_buffer_bytes == 0 || config.receive_buffer_bytes == 0 {
        return wrong("the size of receive buffers must be above 0");
    }
    Ok(())
}

/// Binds one socket per shard and listener. Returns the sockets by shard, and each listener's
/// address.
fn listen(
    config: &ShardConfig,
) -> Result<(Vec<Vec<ListeningSocket>>, Vec<SocketAddr>), StartError> {
    let mut sockets: Vec<Vec<ListeningSocket>> = (0..config.shards).map(|_| Vec::new()).collect();
    let mut addrs = Vec::new();
    for (index, listener) in config.listeners.iter().enumerate() {
        let mut addr = *listener;
        // Bind without SO_REUSEPORT first, or another broker could share the port unnoticed.
        bound(addr, false).map_err(|error| StartError::Listen(addr, error))?;
        for own in &mut sockets {
            let socket = bound(addr, true).map_err(|error| StartError::Listen(addr, error))?;
            size_buffers(&socket, config).map_err(|error| StartError::Listen(addr, error))?;
            let congestion = HostCongestionControl::take_from(&socket);
            socket.listen(LISTEN_BACKLOG).map_err(|error| StartError::Listen(addr, error))?;
            let bound = socket.local_addr().ok().and_then(|bound| bound.as_socket());
            addr = bound.unwrap_or(addr);
            let socket = seam::Socket::Kernel(socket.into());
            own.push(ListeningSocket { index, socket, address: addr, congestion });
        }
        addrs.push(addr);
    }
    Ok((sockets, addrs))
}

/// Accepted connections inherit these options.
fn size_buffers(listener: &Socket, config: &ShardConfig) -> io::Result<()> {
    config.socket_unsent_bytes.map_or(Ok(()), |bytes| listener.set_tcp_notsent_lowat(bytes))?;
    config.socket_receive_bytes.map_or(Ok(()), |bytes| listener.set_recv_buffer_size(bytes))
}

fn bound(addr: SocketAddr, shared: bool) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(addr), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    if addr.is_ipv6() {
        // `[::]` accepts IPv4 connections too, whatever `net.ipv6.bindv6only` says.
        socket.set_only_v6(false)?;
    }
    if shared {
        socket.set_reuse_port(true)?;
    }
    crate::net::set_common_options((&socket).into())?;
    crate::net::after_predecessor(io::ErrorKind::AddrInUse, || socket.bind(&addr.into()))?;
    Ok(socket)
}

fn shard_thread<S: Service>(
    setup: ShardSetup<S::Message>,
    make: &(impl Fn(ShardId) -> S + Send + Sync),
    told: &Sender<Report>,
    opened: &Receiver<()>,
) -> io::Result<()> {
    let id = setup.id;
    let host = setup.config.host;
    pin(&setup.config, id);
    let reactor = match furnish(setup) {
        Ok(reactor) => reactor,
        Err(error) => {
            let _ = told.send(Err(error));
            return Ok(());
        }
    };
    let _ = told.send(Ok(()));
    if opened.recv().is_err() {
        // Another shard failed to start.
        return Ok(());
    }
    let executor = match host {
        EventLoopHost::Bare => None,
        EventLoopHost::Glommio => host_glommio::make().inspect_err(note_plain_thread).ok(),
    };
    let mut shard = Shard::new(make(id), reactor);
    shard.start();
    let ended = match &executor {
        Some(executor) => host_glommio::run(executor, &mut || host_bare::run(&mut shard)),
        None => host_bare::run(&mut shard),
    };
    if let Err(error) = &ended {
        tracing::error!(shard = %id, %error, "the shard's loop failed");
    }
    shard.finish();
    ended
}

fn pin(config: &ShardConfig, id: ShardId) {
    let Some(cpus) = &config.cpus else { return };
    let cpu = cpus[id.index() % cpus.len()];
    if !placement::pin(cpu) {
        tracing::warn!(shard = %id, cpu, "the shard cannot be pinned to its cpu; it runs unpinned");
    }
}

fn furnish<M: Send + 'static>(setup: ShardSetup<M>) -> Result<Reactor<M>, StartError> {
    let ShardSetup { id, config, bus, mailbox, helpers, file_threads, listening } = setup;
    let failed = |error| StartError::Shard(id, error);
    let sizes = RingConfig {
        entries: config.ring_entries,
        large: BufferConfig { count: config.receive_buffers, bytes: config.receive_buffer_bytes },
        small: BufferConfig {
            count: config.receive_small_buffers,
            bytes: config.receive_small_buffer_bytes,
        },
    };
    let mut pool = BufferPool::new("chunks", config.memory).map_err(failed)?;
    let (doorbell, ring) = if let Some(threads) = file_threads {
        let ring = epoll::Ring::new(sizes, threads, &mailbox.bell).map_err(failed)?;
        (ring.doorbell().try_clone_to_owned(), seam::Ring::Epoll(ring))
    } else {
        let refused = |error| StartError::NoIoUring(probe::ring(Err(error)));
        let ring = Ring::new(sizes).map_err(refused)?;
        if let Some(count) = config.file_threads_max() {
            ring.allow_workers(count);
        }
        if config.zero_copy == ZeroCopy::Auto {
            pool.allow_splicing();
        }
        (ring.duplicate_descriptor(), seam::Ring::Uring(ring))
    };
    bus.publish_ring(doorbell.map_err(failed)?);
    pool.touch_ahead(run_in_background).map_err(failed)?;
    let limits = ShardLimits::of(&config);
    Ok(Reactor::new(ReactorComponents { ring, bus, mailbox, helpers, pool, listening, limits }))
}
