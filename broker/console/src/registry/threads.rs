//! A queue with threads of its own, for one kind of blocking work.

use std::collections::HashMap;
use std::hash::Hash;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use ringlog_metadata::access::{AclSubject, Principal};
use ringlog_registry::{Error, RegistryErrorCode};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use crate::guard::source;
use crate::lock::lock;

/// Whose requests share a limit.
#[derive(PartialEq, Eq, Hash)]
pub(super) enum RequestOwner {
    User(Principal),
    Address(IpAddr),
}

impl RequestOwner {
    pub fn of(user: &AclSubject) -> RequestOwner {
        if user.principal == Principal::ANONYMOUS {
            RequestOwner::Address(source(user.host))
        } else {
            RequestOwner::User(user.principal.clone())
        }
    }
}

/// The same number of permits for each owner, who gets them in the order of the requests.
pub(super) struct OwnerPermits<Owner = RequestOwner> {
    count: usize,
    by_owner: Mutex<HashMap<Owner, Arc<Semaphore>>>,
}

impl<Owner: Eq + Hash> OwnerPermits<Owner> {
    pub fn new(count: usize) -> OwnerPermits<Owner> {
        OwnerPermits { count, by_owner: Mutex::default() }
    }

    pub async fn acquire(&self, owner: Owner) -> OwnedSemaphorePermit {
        self.of(owner).acquire_owned().await.expect("the semaphore is never closed")
    }

    fn of(&self, owner: Owner) -> Arc<Semaphore> {
        let mut by_owner = lock(&self.by_owner);
        by_owner.retain(|_, permits| Arc::strong_count(permits) > 1);
        by_owner.entry(owner).or_insert_with(|| Arc::new(Semaphore::new(self.count))).clone()
    }
}

/// Threads that start when there is work, and end when they have been idle for a few seconds.
pub(super) struct ThreadPool {
    /// Only its pool of blocking threads is used. It is present until the drop.
    runtime: Option<Runtime>,
    shares: OwnerPermits,
}

impl ThreadPool {
    pub fn new(name: &str, count: usize) -> io::Result<ThreadPool> {
        let runtime =
            Builder::new_current_thread().max_blocking_threads(count).thread_name(name).build()?;
        Ok(ThreadPool { runtime: Some(runtime), shares: OwnerPermits::new(count.div_ceil(2)) })
    }

    /// Waits for one of the owner's permits. Each owner has permits for half of the threads.
    pub async fn share(&self, owner: RequestOwner) -> OwnedSemaphorePermit {
        self.shares.acquire(owner).await
    }

    /// One of the owner's permits, if that needs no wait.
    pub fn try_share(&self, owner: RequestOwner) -> Option<OwnedSemaphorePermit> {
        self.shares.of(owner).try_acquire_owned().ok()
    }

    /// Runs `work` on one of the threads, unless its request has ended by then.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let (to, result) = oneshot::channel();
        self.runtime.as_ref().expect("it is not dropped").spawn_blocking(move || {
            if !to.is_closed() {
                let _ = to.send(work());
            }
        });
        result.await.map_err(|_| stopping())?
    }
}

impl Drop for ThreadPool {
    fn drop(&mut self) {
        // Work that waits for a silent broker must not delay the node's stop.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

pub(super) fn stopping() -> Error {
    Error::new(RegistryErrorCode::Unavailable, "The node is stopping.")
}
