//! The threads of a simulated process: shards, helpers and background threads, as events.
//!
//! Invariant: a shard gets a turn exactly when the real loop would take one (after a busy turn, a
//! completion, a message or its timer). A missing wake-up therefore hangs the simulation too.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::ring::{Completion, FileOp};
use super::{Machine, Micros, NOW, Ring, Socket, World, after, current, with};
use crate::buf::BufferPool;
use crate::bus;
use crate::mailbox::Mailbox;
use crate::reactor::{ListeningSocket, Reactor, ReactorComponents, ShardLimits};
use crate::turn::{Shard, TurnOutcome};
use crate::{JobQueue, ReactorBackend, Service, ShardConfig, ShardId, ShardsHandle, helper, seam};

/// The typical interval, in microseconds, between runs of a background thread.
const BACKGROUND_INTERVAL: Micros = 1_000_000;

/// A shard of any service.
pub(super) trait AnyShard {
    fn turn(&mut self) -> TurnOutcome;
    fn has_work(&mut self) -> bool;
    fn timeout(&self) -> Option<Duration>;
}

impl<S: Service> AnyShard for Shard<S> {
    fn turn(&mut self) -> TurnOutcome {
        let outcome = Shard::turn(self).expect("a simulated ring does not fail");
        self.service.check_invariants();
        outcome
    }

    fn has_work(&mut self) -> bool {
        Shard::has_work(self)
    }

    fn timeout(&self) -> Option<Duration> {
        self.until_next_deadline()
    }
}

pub(super) struct ShardState {
    pub(super) machine: Machine,
    /// `None` while the shard is being started.
    shard: Option<Rc<RefCell<dyn AnyShard>>>,
    pub(super) completions: Vec<Completion>,
    pub(super) file_ops: BTreeMap<u64, FileOp>,
    has_turn_scheduled: bool,
    /// The key of the event that ends the shard's sleep.
    timer: Option<(Micros, u64)>,
    pub(super) stalled_until: Micros,
    /// When the blocking call of the shard's last turn returns.
    pub(super) blocked_until: Micros,
}

/// Implements [`crate::run`] for a simulated process.
pub(crate) fn start_shards<S: Service>(
    config: &ShardConfig,
    make: impl Fn(ShardId) -> S,
) -> io::Result<ShardsHandle<S::Message>> {
    let mut addresses: Vec<SocketAddr> = config.listeners.clone();
    let mut mailboxes = Vec::new();
    let helper = |disk, queue| {
        helper::JobRunner::Simulated(Helper { disk, queue, busy_until: AtomicU64::new(0) })
    };
    // Some processes get short queues between shards, so that even a light load fills them.
    let lane_messages = super::random().pick(&[2, 16, config.lane_messages]);
    let buses = bus::connect(config.shards, lane_messages);
    let peers = buses[0].peers();
    for bus in buses {
        let id = bus.me();
        let mut listening = Vec::new();
        for (index, address) in addresses.iter_mut().enumerate() {
            let (socket, bound) = Socket::listen(address.port());
            *address = bound;
            let socket = seam::Socket::Simulated(socket);
            listening.push(ListeningSocket {
                index,
                socket,
                address: bound,
                congestion: Default::default(),
            });
        }
        let mailbox = Arc::new(Mailbox::new()?);
        let pool = BufferPool::new("chunks", config.memory)?;
        mailboxes.push(mailbox.clone());
        let index = with(|world| world.add_shard(current()));
        let buffer_bytes = [config.receive_small_buffer_bytes, config.receive_buffer_bytes];
        let ring = seam::Ring::Simulated(Ring::new(index, buffer_bytes));
        let of_disk = |disk| JobQueue::ALL.map(|queue| helper(disk, queue));
        let helpers = helper::JobRunners {
            disks: (0..config.disks).map(of_disk).collect(),
            ordered: helper(0, JobQueue::Ordered),
            unordered: helper(0, JobQueue::Unordered),
            background: helper(0, JobQueue::Ordered),
            handshakes: helper(0, JobQueue::Ordered),
        };
        let limits = ShardLimits::of(config);
        let parts = ReactorComponents { ring, bus, mailbox, helpers, pool, listening, limits };
        let mut shard = Shard::new(make(id), Reactor::new(parts));
        shard.start();
        with(|world| {
            world.shard(index).shard = Some(Rc::new(RefCell::new(shard)));
            world.wake_shard(index);
        });
    }
    // The simulated ring behaves like io_uring.
    Ok(ShardsHandle::new(mailboxes.into(), peers, Vec::new(), addresses, ReactorBackend::IoUring))
}

impl World {
    fn add_shard(&mut self, machine: Machine) -> usize {
        let index = self.shards.len();
        self.machine(machine).shards.push(index);
        self.shards.push(Some(ShardState {
            machine,
            shard: None,
            completions: Vec::new(),
            file_ops: BTreeMap::new(),
            has_turn_scheduled: false,
            timer: None,
            stalled_until: 0,
            blocked_until: 0,
        }));
        index
    }

    pub(super) fn shard(&mut self, index: usize) -> &mut ShardState {
        self.shards[index].as_mut().expect("the shard runs")
    }

    /// Schedules a turn of the shard, unless one is scheduled or the shard has ended.
    pub(super) fn wake_shard(&mut self, index: usize) {
        let Some(state) = &mut self.shards[index] else { return };
        if !std::mem::replace(&mut state.has_turn_scheduled, true) {
            let latency = self.random.latency(self.machines[state.machine.0].turn_latency);
            let time = state.stalled_until.max(state.blocked_until).max(NOW.get()) + latency;
            self.at(time, move || take_turn(index));
        }
    }

    /// If a shard is taking its turn, its current call blocks until `time`. A turn cannot be
    /// suspended, so it runs to its end, but its sends and the next turn wait. Its messages to
    /// other threads do not.
    pub(super) fn block_turning_shard(&mut self, time: Micros) {
        if let Some(index) = self.turning {
            let state = self.shard(index);
            state.blocked_until = state.blocked_until.max(time);
        }
    }

    fn set_timer(&mut self, index: usize, time: Option<Micros>) {
        let before = self.shard(index).timer;
        if before.map(|(time, _)| time) != time {
            if let Some(key) = before {
                self.events.remove(&key);
            }
            let wake = move || with(|world| world.wake_shard(index));
            self.shard(index).timer = time.map(|time| self.at(time, wake));
        }
    }

    /// Removes a shard that has stopped. Its file operations in flight still complete.
    fn remove_shard(&mut self, index: usize) -> Option<ShardState> {
        let mut state = self.shards[index].take()?;
        let machine = self.machine(state.machine);
        machine.shards.retain(|other| *other != index);
        for op in std::mem::take(&mut state.file_ops).into_values() {
            op.execute(&mut machine.disks);
        }
        Some(state)
    }
}

fn take_turn(index: usize) {
    let found = with(|world| {
        let state = world.shards[index].as_mut()?;
        state.has_turn_scheduled = false;
        if state.blocked_until > NOW.get() {
            // This turn was scheduled before the shard blocked.
            world.wake_shard(index);
            return None;
        }
        Some((state.machine, state.shard.clone()?))
    });
    let Some((machine, shard)) = found else { return };
    machine.execute(move || {
        with(|world| world.turning = Some(index));
        let turn = shard.borrow_mut().turn();
        with(|world| world.turning = None);
        match turn {
            TurnOutcome::Busy => with(|world| world.wake_shard(index)),
            TurnOutcome::Stop => drop(with(|world| world.remove_shard(index))),
            TurnOutcome::Idle => {
                let time = shard.borrow().timeout().map(after);
                with(|world| world.set_timer(index, time));
            }
        }
    });
}

/// Wakes the machine's sleeping shards that have work, as doorbells and mailboxes do.
pub(super) fn wake_shards_with_work(machine: Machine) {
    for position in 0..with(|world| world.machine(machine).shards.len()) {
        let (index, sleeping) = with(|world| {
            let index = world.machine(machine).shards[position];
            let state = world.shard(index);
            (index, state.shard.clone().filter(|_| !state.has_turn_scheduled))
        });
        if sleeping.is_some_and(|shard| shard.borrow_mut().has_work()) {
            with(|world| world.wake_shard(index));
        }
    }
}

/// Schedules `work` in the executing process at `time`. It is skipped if the process has ended.
pub(super) fn execute_at(time: Micros, work: impl FnOnce() + 'static) {
    let machine = current();
    with(|world| {
        let process = world.machine(machine).process;
        world.at(time, move || {
            if with(|world| world.machine(machine).process) == process {
                machine.execute(work);
            }
        });
    });
}

/// Simulates either one helper thread that runs jobs in order, or a pool that may reorder them.
pub(crate) struct Helper {
    /// The disk whose speed the jobs have.
    disk: usize,
    queue: JobQueue,
    /// When the latest job ends. Atomic only because real helpers are shared between threads.
    busy_until: AtomicU64,
}

impl Helper {
    /// Runs `job` after one disk latency, and delivers its result after a second one.
    pub(crate) fn give<M: 'static>(&self, mailbox: Arc<Mailbox<M>>, job: Box<dyn FnOnce() -> M>) {
        let free =
            if self.queue.is_ordered() { self.busy_until.load(Ordering::Relaxed) } else { 0 };
        let (runs, ends) = with(|world| {
            let machine = world.machine(current());
            machine.jobs += 1;
            let disk = &mut machine.disks[self.disk];
            if self.queue == JobQueue::PageCache {
                return disk.buffered_write_times(true);
            }
            if self.queue == JobQueue::Journal {
                return disk.buffered_write_times(false);
            }
            if self.queue == JobQueue::CachedRead {
                return disk.cached_read_times();
            }
            if self.queue == JobQueue::WriteBack {
                disk.occupy();
            }
            let runs = disk.completion_time(free.max(NOW.get()));
            (runs, disk.completion_time(runs))
        });
        self.busy_until.store(ends, Ordering::Relaxed);
        execute_at(runs, move || {
            let result = (!mailbox.is_stopped()).then(job);
            execute_at(ends, move || {
                with(|world| world.machine(current()).jobs -= 1);
                if let Some(message) = result {
                    mailbox.post(message);
                }
            });
        });
    }
}

/// Calls `work` at random intervals for as long as the executing process lives.
pub(crate) fn background(mut work: Box<dyn FnMut()>) {
    execute_at(NOW.get() + super::random().latency(BACKGROUND_INTERVAL), move || {
        work();
        background(work);
    });
}
