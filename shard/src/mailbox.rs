//! The queue through which threads that are not shards reach a shard.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::uring::EventFd;

/// A locked queue for messages from threads that are not shards: signals, blocking jobs and tests.
#[derive(Debug)]
pub(crate) struct Mailbox<M> {
    messages: Mutex<VecDeque<M>>,
    waiting: AtomicBool,
    stop: AtomicBool,
    pub(crate) bell: EventFd,
}

impl<M> Mailbox<M> {
    pub(crate) fn new() -> std::io::Result<Mailbox<M>> {
        Ok(Mailbox {
            messages: Mutex::new(VecDeque::new()),
            waiting: AtomicBool::new(false),
            stop: AtomicBool::new(false),
            bell: EventFd::new()?,
        })
    }

    pub(crate) fn post(&self, message: M) {
        self.lock().push_back(message);
        self.ring();
    }

    pub(crate) fn stop(&self) {
        self.stop.store(true, Ordering::Release);
        self.ring();
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Acquire)
    }

    /// Wakes the shard, which then takes its messages.
    pub(crate) fn ring(&self) {
        if !self.waiting.swap(true, Ordering::AcqRel) {
            self.bell.signal();
        }
    }

    /// Whether something came since the last [`Mailbox::take`].
    pub(crate) fn is_waiting(&self) -> bool {
        self.waiting.load(Ordering::Acquire)
    }

    /// Takes all messages.
    pub(crate) fn take(&self) -> VecDeque<M> {
        self.bell.clear();
        // Clear the flag before taking the queue, so that any later message signals again.
        self.waiting.swap(false, Ordering::AcqRel);
        std::mem::take(&mut *self.lock())
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, VecDeque<M>> {
        // No lock holder can panic halfway through a change, so a poisoned queue is consistent.
        self.messages.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }
}
