//! Threads for blocking work that belongs to no shard. Code that starts its threads here also runs
//! in the simulation, which has only one.

use std::sync::Mutex;
use std::sync::mpsc::{Sender, channel};

use crate::seam::simulated;

/// Calls `work` for each item on up to `threads` threads and returns the results in any order.
/// A panic of `work` is passed on to the caller.
pub fn map<T: Send, R: Send>(
    threads: usize,
    items: Vec<T>,
    work: impl Fn(T) -> R + Sync,
) -> Vec<R> {
    simulated!(sim::shuffled(items).into_iter().map(work).collect());
    let threads = threads.max(1).min(items.len());
    let left = Mutex::new(items.into_iter());
    let next = || left.lock().ok()?.next();
    let run = || std::iter::from_fn(next).map(&work).collect::<Vec<R>>();
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..threads).map(|_| scope.spawn(run)).collect();
        let ended = threads.into_iter().map(|thread| thread.join());
        ended.flat_map(|it| it.unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
    })
}

/// Starts a thread that calls `work` for each item that is sent to it, in order. Nobody waits for
/// the thread: it ends with the last sender or with the process. `name` is the thread's name.
pub fn background<T: Send + 'static>(
    name: &str,
    mut work: impl FnMut(T) + Send + 'static,
) -> Sender<T> {
    let (sender, items) = channel();
    simulated!({
        sim::background(Box::new(move || items.try_iter().for_each(&mut work)));
        sender
    });
    let thread = std::thread::Builder::new().name(name.into());
    thread.spawn(move || items.iter().for_each(&mut work)).expect("a thread can be started");
    sender
}
