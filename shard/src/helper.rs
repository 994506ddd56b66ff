//! Helper threads for blocking work: opening files, recovery, small files.
//!
//! Each shard has one for jobs that run one after the other, in order; all shards share several
//! for jobs that may run in any order, because a disk takes many small flushes at once in the time
//! of one. Each shard also has one of low CPU priority, for work that nobody waits for.
//! None is pinned. Each result reaches its shard through its mailbox.

use std::io;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use crate::bus::Mailbox;

type Job = Box<dyn FnOnce() + Send>;

/// Runs blocking jobs for shards.
pub(crate) enum Helper {
    Threads(Threads),
    #[cfg(feature = "sim")]
    Simulated(crate::sim::Helper),
}

/// Some threads that take jobs from one queue. When the last handle is dropped, what is in the
/// queue is done first; a stopped shard's jobs are forgotten.
pub(crate) struct Threads {
    jobs: Option<Sender<Job>>,
    threads: Vec<JoinHandle<()>>,
}

impl Helper {
    /// One thread runs its jobs in the order in which they were given.
    pub(crate) fn start(name: &str, threads: usize) -> io::Result<Helper> {
        Helper::start_with(name, threads, || {})
    }

    /// One thread of low CPU priority.
    pub(crate) fn start_background(name: &str) -> io::Result<Helper> {
        Helper::start_with(name, 1, crate::uring::run_in_background)
    }

    fn start_with(name: &str, threads: usize, prepare: fn()) -> io::Result<Helper> {
        let (jobs, queue) = channel::<Job>();
        let queue = Arc::new(Mutex::new(queue));
        let mut helper = Threads { jobs: Some(jobs), threads: Vec::new() };
        for _ in 0..threads {
            let queue = queue.clone();
            let thread = std::thread::Builder::new().name(name.to_owned());
            helper.threads.push(thread.spawn(move || {
                prepare();
                while let Some(job) = next(&queue) {
                    job();
                }
            })?);
        }
        Ok(Helper::Threads(helper))
    }

    /// Has `job` run; what it returns is sent to the shard of `mailbox`.
    pub(crate) fn give<M: Send + 'static>(
        &self,
        mailbox: &Arc<Mailbox<M>>,
        job: Box<dyn FnOnce() -> M + Send>,
    ) {
        match self {
            Helper::Threads(threads) => threads.give(mailbox.clone(), job),
            #[cfg(feature = "sim")]
            Helper::Simulated(helper) => helper.give(mailbox.clone(), job),
        }
    }
}

impl Threads {
    fn give<M: Send + 'static>(
        &self,
        mailbox: Arc<Mailbox<M>>,
        job: Box<dyn FnOnce() -> M + Send>,
    ) {
        let job = move || {
            if !mailbox.is_stopped() {
                mailbox.post(job());
            }
        };
        let jobs = self.jobs.as_ref().expect("a helper takes jobs until it is dropped");
        assert!(jobs.send(Box::new(job)).is_ok(), "a blocking job panicked");
    }
}

/// Waits for a job; `None` when there will be none.
fn next(queue: &Mutex<Receiver<Job>>) -> Option<Job> {
    // The lock is held only to wait for a job, so a poisoned queue is still consistent.
    queue.lock().unwrap_or_else(|poisoned| poisoned.into_inner()).recv().ok()
}

impl Drop for Threads {
    fn drop(&mut self) {
        self.jobs = None;
        for thread in self.threads.drain(..) {
            // A panic of a job was reported by the panic hook already.
            let _ = thread.join();
        }
    }
}
