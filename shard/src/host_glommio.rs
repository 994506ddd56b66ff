//! The loop as one task inside a glommio executor.
//!
//! The task uses the shard's own ring directly and sleeps in that ring. It does not wait in
//! glommio's rings, which cost 25 % of all CPU at low rates (`perf/DECISIONS.md`).
//!
//! Invariant: the executor never parks, because nothing would wake it. glommio parks with a
//! runnable task if its preemption timer expires before it has polled that task, which happens when
//! the thread loses its core. So the task never yields, and the timer cannot expire before the
//! first poll. The executor can therefore have no other task.

use std::ffi::CStr;
use std::io;
use std::time::Duration;

use glommio::{LocalExecutor, LocalExecutorBuilder, Placement};

/// The entries of each of glommio's rings, which stay idle.
const RING_ENTRIES: usize = 16;
/// glommio's preemption timer cannot be turned off, so it is set to a year.
const PREEMPT_AFTER: Duration = Duration::from_secs(365 * 24 * 3600);

/// Creates this thread's executor.
pub(crate) fn make() -> io::Result<LocalExecutor> {
    let builder = LocalExecutorBuilder::new(Placement::Unbound).name("shard");
    let builder = builder.io_memory(64 << 10).ring_depth(RING_ENTRIES).preempt_timer(PREEMPT_AFTER);
    naming_new_threads(c"glommio-idle", || builder.make())
        .map_err(|error| io::Error::other(format!("glommio cannot start ({error})")))
}

/// Calls `start`, whose unnamed threads get `name`. They would otherwise inherit the name of the
/// shard, and tools such as `top` would show that shard twice. Names do not affect how threads
/// work, so errors are ignored.
fn naming_new_threads<T>(name: &CStr, start: impl FnOnce() -> T) -> T {
    let Ok(own_name) = rustix::thread::name() else { return start() };
    let _ = rustix::thread::set_name(name);
    let started = start();
    let _ = rustix::thread::set_name(&own_name);
    started
}

/// Runs `task`, which is the shard's loop, until it ends.
pub(crate) fn run(
    executor: &LocalExecutor,
    task: &mut dyn FnMut() -> io::Result<()>,
) -> io::Result<()> {
    executor.run(async { task() })
}
