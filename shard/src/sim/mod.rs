//! Machines, their disks and the network between them, simulated in one thread from one seed.
//!
//! Code inside [`Machine::execute`] runs as a process of that machine. Its calls into this crate
//! ([`crate::run`], [`crate::fs`], [`crate::threads`], [`crate::blocking`], and everything a
//! [`crate::Reactor`] does) go to the simulation instead of the kernel. A shard's loop,
//! connections, buffers and bus are the production code. Clients and fault injectors are `async`
//! tasks ([`spawn`], [`sleep`], [`Stream`]), which may also run commands
//! ([`Machine::run_blocking`]).
//!
//! Invariants:
//! - Everything happens in an event of one queue, ordered by simulated time. Every delay and fault
//!   is drawn from the seed, so a seed gives the same [`Trace`] each time.
//! - The code under test is never called while the world is borrowed.
//!
//! Not simulated: thread interleaving within a shard's turn or a helper's job (`loom` checks the
//! lock-free parts), and corruption of flushed data. A crash can still interrupt a turn or job at
//! any file operation.

pub(crate) mod disk;
mod machine;
mod net;
mod process;
mod ring;
mod task;
#[cfg(test)]
mod tests;
mod thread;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

pub use disk::DiskFault;
pub use machine::{Crash, Machine, MachineDisk};
pub use net::{
    CLIENT_IP, cut, partition, refuse, set_bandwidth, set_distance, set_lookup_delay, set_name,
    set_network,
};
pub(crate) use net::{Socket, look_up, own_ip};
pub(crate) use process::{Helper, background, start_shards};
pub(crate) use ring::Ring;
pub use ringlog_simulation::Random;
pub use task::{Listener, Signal, Stream, sleep, spawn};
pub(crate) use thread::{Unparker, block_on, park, resolve, spawn_thread};

/// The true wall clock when a simulation begins: 2026-01-01, in milliseconds since 1970.
const EPOCH_MS: i64 = 1_767_225_600_000;
/// The maximum number of events in one simulation. Reaching it counts as a livelock.
const EVENTS_MAX: u64 = 5_000_000;
/// In a large cluster, each pair of machines may have this many events instead.
const EVENTS_PER_PAIR_MAX: u64 = 20_000;

/// Simulated time since the beginning, or a span of it, in microseconds.
type Micros = u64;

thread_local! {
    static WORLD: RefCell<Option<World>> = const { RefCell::new(None) };
    /// The machine whose process is executing.
    static CURRENT: Cell<Option<Machine>> = const { Cell::new(None) };
    /// The simulated time. It is outside the world, so logging works while the world is borrowed.
    static NOW: Cell<Micros> = const { Cell::new(0) };
}

/// A summary of all that happened in a simulation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Trace {
    /// How many events there were.
    pub events: u64,
    /// A hash of the time of each event and of all bytes that were sent or written.
    pub hash: u64,
}

impl Trace {
    fn add(&mut self, value: u64) {
        self.hash = (self.hash.rotate_left(23) ^ value).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }

    fn add_bytes(&mut self, bytes: &[u8]) {
        self.add(crc32c::crc32c(bytes).into());
    }
}

struct World {
    /// The value of the monotonic clock at time 0. Only differences from it can be observed.
    origin: Instant,
    random: Random,
    /// The pending events, ordered by time and then by order of scheduling.
    events: BTreeMap<(Micros, u64), Box<dyn FnOnce()>>,
    scheduled: u64,
    trace: Trace,
    machines: Vec<machine::State>,
    /// All shards that were ever started; `None` for those that have ended.
    shards: Vec<Option<process::ShardState>>,
    /// The shard that is taking its turn.
    turning: Option<usize>,
    net: net::Network,
    tasks: task::Tasks,
}

impl World {
    /// Schedules an event and returns its key in the queue.
    fn at(&mut self, time: Micros, event: impl FnOnce() + 'static) -> (Micros, u64) {
        self.scheduled += 1;
        let key = (time.max(NOW.get()), self.scheduled);
        self.events.insert(key, Box::new(event));
        key
    }

    /// Advances the time to the next event; `None` when the main task has ended.
    fn next_event(&mut self) -> Option<Box<dyn FnOnce()>> {
        if self.tasks.has_main_ended() {
            return None;
        }
        let ((time, _), event) = self.events.pop_first().expect("the main task waits for nothing");
        NOW.set(time);
        self.trace.add(time);
        self.trace.events += 1;
        let limit = EVENTS_MAX.max(EVENTS_PER_PAIR_MAX * self.machines.len().pow(2) as u64);
        assert!(self.trace.events < limit, "livelock: more than {limit} events");
        Some(event)
    }
}

fn with<R>(act: impl FnOnce(&mut World) -> R) -> R {
    WORLD.with_borrow_mut(|world| act(world.as_mut().expect("called within `sim::run`")))
}

/// The time at which `span` will have passed.
fn after(span: Duration) -> Micros {
    NOW.get() + span.as_nanos().div_ceil(1000) as Micros
}

/// Runs a simulation on this thread until `main` has ended. A panic of a task or of a simulated
/// process is passed on to the caller.
pub fn run(seed: u64, main: impl Future<Output = ()> + 'static) -> Trace {
    struct TearDown;
    impl Drop for TearDown {
        fn drop(&mut self) {
            CURRENT.set(None);
            drop(WORLD.take());
        }
    }
    let mut random = Random::new(seed);
    let world = World {
        origin: Instant::now(),
        net: net::Network::new(&mut random),
        random,
        events: BTreeMap::new(),
        scheduled: 0,
        trace: Trace::default(),
        machines: Vec::new(),
        shards: Vec::new(),
        turning: None,
        tasks: task::Tasks::default(),
    };
    assert!(WORLD.replace(Some(world)).is_none(), "a thread runs one simulation at a time");
    let _tear_down = TearDown;
    NOW.set(0);
    spawn(main);
    while let Some(event) = with(World::next_event) {
        event();
    }
    with(|world| world.trace)
}

/// Simulated time since this thread's latest simulation began.
pub fn elapsed() -> Duration {
    Duration::from_micros(NOW.get())
}

/// The monotonic clock.
pub fn now() -> Instant {
    with(|world| world.origin) + elapsed()
}

/// The wall clock in milliseconds since 1970. It includes the executing machine's clock skew.
pub fn wall_ms() -> i64 {
    let skew_ms = CURRENT.get().map_or(0, |it| with(|world| world.machine(it).clock_skew_ms));
    EPOCH_MS + (NOW.get() / 1000) as i64 + skew_ms
}

/// A new stream of random numbers, seeded from the running simulation.
pub fn random() -> Random {
    Random::new(with(|world| world.random.bits()))
}

/// The items in a random order.
pub fn shuffled<T>(mut items: Vec<T>) -> Vec<T> {
    random().shuffle(&mut items);
    items
}

/// Whether this thread is executing a simulated process.
pub(crate) fn is_active() -> bool {
    CURRENT.get().is_some()
}

fn current() -> Machine {
    CURRENT.get().expect("called by a simulated process")
}

fn error<T>(code: i32) -> std::io::Result<T> {
    Err(std::io::Error::from_raw_os_error(code))
}
