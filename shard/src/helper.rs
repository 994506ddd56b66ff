//! Helper threads for blocking work: opening files, recovery, small files.
//!
//! The threads are in pools that all shards share. A pool grows while all of its threads are busy
//! and shrinks afterwards, so the number of threads follows the blocking work and not the number of
//! shards. No helper is pinned. Each result reaches its shard through the shard's mailbox.
//!
//! Invariants:
//! - A pool below its limit has an idle thread, which starts its successor when it takes a job. A
//!   shard never starts a thread: that is slow, and the thread would inherit the shard's pinning.
//! - The jobs of an ordered helper run one after another, in the order in which they were given.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::mailbox::Mailbox;

/// A pool shrinks when it has had idle threads all the time for this long. The time is longer than
/// the intervals of recurring jobs, such as checkpoints, which would otherwise start threads anew.
const SHRINK_AFTER: Duration = Duration::from_secs(10);
/// The idle threads that a pool keeps. With 2, a single job starts no thread.
const IDLE_THREADS_KEPT: usize = 2;

type Job = Box<dyn FnOnce() + Send>;

/// How a blocking job waits for its turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobQueue {
    /// The job runs after the shard's earlier jobs of this kind.
    Ordered,
    /// The job may run at the same time as others.
    Unordered,
    /// Like [`JobQueue::Ordered`], but on a thread of low CPU priority. A stop waits only for the
    /// job that is running, so such jobs should be short.
    Background,
    /// Like [`JobQueue::Unordered`], but on other threads. It is for the few jobs that clients wait
    /// for, which must not queue behind jobs that flush.
    Urgent,
    /// Writes into the page cache, which begin in the order in which the shards have given them.
    /// The kernel blocks them while it has too many dirty pages.
    PageCache,
    /// Writes from the page cache to the device, which take as long as the device's queue.
    WriteBack,
    /// Opens or reads one file, and so waits for nothing but that file.
    FileRead,
    /// Reads what the page cache is known to have, and so never waits for the device.
    CachedRead,
    /// Like [`JobQueue::Ordered`], for a journal's writes into the page cache. On the ring they
    /// would wait for one of the kernel's workers, all of which can be waiting for the device.
    Journal,
}

impl JobQueue {
    /// All queues, in the order of their numbers.
    pub(crate) const ALL: [JobQueue; 9] = [
        JobQueue::Ordered,
        JobQueue::Unordered,
        JobQueue::Background,
        JobQueue::Urgent,
        JobQueue::PageCache,
        JobQueue::WriteBack,
        JobQueue::FileRead,
        JobQueue::CachedRead,
        JobQueue::Journal,
    ];

    pub(crate) fn is_ordered(self) -> bool {
        matches!(self, JobQueue::Ordered | JobQueue::Background | JobQueue::Journal)
    }
}

/// The helpers that run the jobs of one shard.
pub(crate) struct JobRunners {
    /// For each disk, a helper for each [`JobQueue`]. So a disk that hangs holds up no other job.
    pub(crate) disks: Vec<[JobRunner; JobQueue::ALL.len()]>,
    /// Runs the jobs of [`Reactor::blocking`](crate::Reactor::blocking).
    pub(crate) ordered: JobRunner,
    /// Runs the jobs of [`Reactor::blocking_unordered`](crate::Reactor::blocking_unordered).
    pub(crate) unordered: JobRunner,
    /// Runs the jobs of [`blocking_in_background`](crate::Reactor::blocking_in_background).
    pub(crate) background: JobRunner,
    /// Computes this shard's TLS handshakes.
    pub(crate) handshakes: JobRunner,
}

/// Runs blocking jobs for one shard.
pub(crate) enum JobRunner {
    /// Runs one job at a time. A pool with a thread for each such helper never makes one of them
    /// wait for another.
    Ordered(Arc<ThreadPool>, Arc<OrderedJobs>),
    /// Runs jobs at the same time, as far as the pool has threads.
    Unordered(Arc<ThreadPool>),
    #[cfg(feature = "sim")]
    Simulated(crate::sim::Helper),
}

impl JobRunner {
    /// A helper that runs its jobs on `threads`, in order.
    pub(crate) fn ordered(threads: &Arc<ThreadPool>) -> JobRunner {
        JobRunner::Ordered(threads.clone(), Arc::default())
    }

    /// Queues `job`. Its result is posted to `mailbox`. The jobs of a stopped shard are skipped.
    pub(crate) fn give<M: Send + 'static>(
        &self,
        mailbox: &Arc<Mailbox<M>>,
        job: Box<dyn FnOnce() -> M + Send>,
    ) {
        let posting = |job: Box<dyn FnOnce() -> M + Send>| -> Job {
            let mailbox = mailbox.clone();
            Box::new(move || {
                if !mailbox.is_stopped() {
                    mailbox.post(job());
                }
            })
        };
        match self {
            JobRunner::Ordered(threads, sequence) => sequence.push(threads, posting(job)),
            JobRunner::Unordered(threads) => threads.push(posting(job)),
            #[cfg(feature = "sim")]
            JobRunner::Simulated(helper) => helper.give(mailbox.clone(), job),
        }
    }

    /// Queues a job that only computes, and delivers its result itself.
    pub(crate) fn compute(&self, job: Job) {
        match self {
            JobRunner::Ordered(threads, sequence) => sequence.push(threads, job),
            JobRunner::Unordered(threads) => threads.push(job),
            #[cfg(feature = "sim")]
            JobRunner::Simulated(_) => job(),
        }
    }
}

/// The waiting jobs of an ordered helper. `None` means that no thread works for the helper.
#[derive(Default)]
pub(crate) struct OrderedJobs(Mutex<Option<VecDeque<Job>>>);

impl OrderedJobs {
    fn push(self: &Arc<Self>, threads: &ThreadPool, job: Job) {
        let mut waiting = lock(&self.0);
        let needs_thread = waiting.is_none();
        waiting.get_or_insert_default().push_back(job);
        drop(waiting);
        if needs_thread {
            let own = self.clone();
            threads.push(Box::new(move || std::iter::from_fn(|| own.next()).for_each(|job| job())));
        }
    }

    fn next(&self) -> Option<Job> {
        let mut waiting = lock(&self.0);
        let job = waiting.as_mut()?.pop_front();
        if job.is_none() {
            *waiting = None;
        }
        job
    }
}

/// A pool of threads that take jobs from one queue. Dropping it waits for the queued jobs.
pub(crate) struct ThreadPool(Arc<SharedPool>);

struct SharedPool {
    name: &'static str,
    threads_max: usize,
    /// Runs first on each new thread.
    prepare: fn(),
    state: Mutex<PoolState>,
    /// Signals a new job, or that the pool was dropped.
    work: Condvar,
    /// Signals that a thread has ended.
    ended: Condvar,
}

struct PoolState {
    jobs: VecDeque<Job>,
    threads: usize,
    /// The threads that run a job.
    busy: usize,
    /// When all threads were last busy.
    exhausted_at: Instant,
    is_dropped: bool,
    has_panicked: bool,
}

impl ThreadPool {
    /// Starts a pool with 1 thread, which may grow to `threads_max`. Call this from a thread that
    /// is not pinned.
    pub(crate) fn start(
        name: &'static str,
        threads_max: usize,
        prepare: fn(),
    ) -> io::Result<Arc<ThreadPool>> {
        let state = Mutex::new(PoolState {
            jobs: VecDeque::new(),
            threads: 1,
            busy: 0,
            exhausted_at: Instant::now(),
            is_dropped: false,
            has_panicked: false,
        });
        let pool = Arc::new(SharedPool {
            name,
            threads_max,
            prepare,
            state,
            work: Condvar::new(),
            ended: Condvar::new(),
        });
        pool.spawn()?;
        Ok(Arc::new(ThreadPool(pool)))
    }

    /// Queues a job.
    pub(crate) fn push(&self, job: Job) {
        let mut state = lock(&self.0.state);
        assert!(!state.has_panicked, "a blocking job panicked");
        state.jobs.push_back(job);
        drop(state);
        self.0.work.notify_one();
    }
}

impl Drop for ThreadPool {
    fn drop(&mut self) {
        let mut state = lock(&self.0.state);
        state.is_dropped = true;
        self.0.work.notify_all();
        drop(self.0.ended.wait_while(state, |state| state.threads > 0));
    }
}

impl SharedPool {
    /// Starts a thread that [`PoolState::threads`] already counts.
    fn spawn(self: &Arc<Self>) -> io::Result<()> {
        let pool = self.clone();
        let run = move || {
            (pool.prepare)();
            while let Some(job) = pool.next() {
                // The panic hook reports a panic. The pool must still count the thread correctly.
                let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(job));
                let mut state = lock(&pool.state);
                state.busy -= 1;
                state.has_panicked |= outcome.is_err();
            }
        };
        std::thread::Builder::new().name(self.name.into()).spawn(run).map(drop)
    }

    /// Waits for a job. `None` tells the calling thread to end.
    fn next(self: &Arc<Self>) -> Option<Job> {
        let mut state = lock(&self.state);
        loop {
            let is_spare = state.threads - state.busy > IDLE_THREADS_KEPT;
            let is_done = state.is_dropped && state.jobs.is_empty();
            if is_done || is_spare && state.exhausted_at.elapsed() >= SHRINK_AFTER {
                state.threads -= 1;
                // This thread may have been woken for a job, which another thread must take now.
                self.work.notify_one();
                self.ended.notify_all();
                return None;
            }
            if let Some(job) = state.jobs.pop_front() {
                state.busy += 1;
                self.grow_if_exhausted(state);
                return Some(job);
            }
            state = if is_spare {
                let woken = self.work.wait_timeout(state, SHRINK_AFTER);
                woken.unwrap_or_else(PoisonError::into_inner).0
            } else {
                self.work.wait(state).unwrap_or_else(PoisonError::into_inner)
            };
        }
    }

    fn grow_if_exhausted(self: &Arc<Self>, mut state: MutexGuard<'_, PoolState>) {
        if state.busy < state.threads {
            return;
        }
        state.exhausted_at = Instant::now();
        if state.threads < self.threads_max {
            state.threads += 1;
            drop(state);
            if let Err(error) = self.spawn() {
                lock(&self.state).threads -= 1;
                tracing::warn!(%error, "cannot start another helper thread; jobs may wait longer");
            }
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // No lock holder can panic halfway through a change, so a poisoned value is consistent.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(all(test, not(miri)))]
mod tests {
    use std::sync::Barrier;
    use std::sync::mpsc::channel;

    use super::*;

    /// Only ends a test that hangs.
    const TIMEOUT: Duration = Duration::from_secs(60);

    fn count(threads: &ThreadPool) -> usize {
        lock(&threads.0.state).threads
    }

    #[test]
    fn a_pool_grows_to_its_limit_while_jobs_block_and_shrinks_afterwards() {
        let threads = ThreadPool::start("test", 8, || {}).unwrap();
        assert_eq!(count(&threads), 1);
        let release = Arc::new(Barrier::new(9));
        let (started, starts) = channel();
        for _ in 0..8 {
            let release = release.clone();
            let started = started.clone();
            let job = move || {
                started.send(()).unwrap();
                release.wait();
            };
            Arc::new(OrderedJobs::default()).push(&threads, Box::new(job));
        }
        for _ in 0..8 {
            starts.recv_timeout(TIMEOUT).unwrap();
        }
        let grown = count(&threads);
        release.wait();
        assert_eq!(grown, 8);
        let began = Instant::now();
        while count(&threads) > IDLE_THREADS_KEPT {
            assert!(began.elapsed() < TIMEOUT, "the pool did not shrink");
            // Lets the pool's idle time pass faster.
            lock(&threads.0.state).exhausted_at -= SHRINK_AFTER / 50;
            // A trickle of jobs must neither keep the threads alive nor get lost.
            let started = started.clone();
            threads.push(Box::new(move || started.send(()).unwrap()));
            starts.recv_timeout(TIMEOUT).unwrap();
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    #[test]
    fn each_sequence_keeps_its_order_and_dropping_the_pool_waits_for_all_jobs() {
        let threads = ThreadPool::start("test", 4, || {}).unwrap();
        let helpers =
            [(); 4].map(|()| (Arc::new(OrderedJobs::default()), Arc::new(Mutex::new(Vec::new()))));
        for number in 0..5_000 {
            for (sequence, done) in &helpers {
                let done = done.clone();
                let job = move || {
                    if number % 100 == 0 {
                        std::thread::sleep(Duration::from_micros(50));
                    }
                    lock(&done).push(number);
                };
                sequence.push(&threads, Box::new(job));
            }
        }
        drop(threads);
        assert!(helpers.iter().all(|(_, done)| lock(done).iter().copied().eq(0..5_000)));
    }
}
