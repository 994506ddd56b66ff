//! The threads of [`crate::blocking`]. Each is a task with a stack of its own, which it leaves
//! whenever it would block. So it runs only in events, like everything else.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::task::Poll;
use std::time::Duration;

pub(crate) use stackful::wait as block_on;

use super::{Machine, NOW, WORLD, current, net, task, with};

/// Wakes a simulated thread.
#[derive(Clone, Debug)]
pub(crate) struct Unparker {
    task: usize,
}

impl Unparker {
    pub(crate) fn unpark(&self) {
        WORLD.with_borrow_mut(|world| {
            // The world no longer exists while a simulation is being torn down.
            let Some(world) = world else { return };
            world.tasks.unparked.insert(self.task);
            world.wake_task(self.task, NOW.get());
        });
    }
}

/// Starts a thread of the executing process.
pub(crate) fn spawn_thread(work: impl FnOnce() + 'static) -> Unparker {
    let thread = current().run_blocking(work);
    Unparker { task: task::add(async { _ = thread.await }) }
}

impl Machine {
    /// Runs blocking code, such as a command, as a thread of the machine's present process. Returns
    /// `None` if that process crashes first.
    pub fn run_blocking<R>(self, work: impl FnOnce() -> R) -> impl Future<Output = Option<R>> {
        let process = self.crashes();
        let mut thread = Box::pin(stackful::stackful(work));
        poll_fn(move |context| {
            if self.crashes() != process {
                return Poll::Ready(None);
            }
            match self.execute(|| thread.as_mut().poll(context)) {
                Some(poll) => poll.map(Some),
                None => Poll::Ready(None),
            }
        })
    }
}

/// Simulates [`crate::blocking::park`].
pub(crate) fn park(timeout: Duration) {
    block_on(task::wait(timeout, |world| world.tasks.unparked.take(&world.tasks.polled)));
}

/// Simulates [`crate::blocking::resolve`].
pub(crate) fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = address.parse() {
        return Ok(vec![address]);
    }
    let (host, port) = address.rsplit_once(':').ok_or(io::ErrorKind::InvalidInput)?;
    let port = port.parse().map_err(io::Error::other)?;
    let (found, latency) = with(|world| net::answer_lookup(world, host, port));
    block_on(task::sleep(Duration::from_micros(latency)));
    Ok(Vec::from_iter(found))
}
