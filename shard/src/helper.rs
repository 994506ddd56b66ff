//! Helper threads for blocking work: opening files, recovery, small files.
//!
//! Each shard has one helper thread that runs jobs in order, and one of low CPU priority for
//! background work. All shards also share a pool of threads for jobs that may run in any order,
//! because a disk completes many concurrent small flushes in the time of one. No helper is pinned.
//! Each result reaches its shard through the shard's mailbox.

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

/// Threads that take jobs from one queue. Dropping this value waits for the queued jobs. The jobs
/// of a stopped shard are skipped.
pub(crate) struct Threads {
    jobs: Option<Sender<Job>>,
    threads: Vec<JoinHandle<()>>,
}

impl Helper {
    /// Starts `threads` threads. With a single thread, jobs run in the order of their submission.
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

    /// Queues `job`. Its result is posted to `mailbox`.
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
