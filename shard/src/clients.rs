//! Lets another thread send the clients of a stuck shard away.
//!
//! A shard can block in the kernel, for example on a frozen file system. It then cannot close its
//! connections, and the kernel goes on completing new ones for its listeners. Clients would wait
//! for their timeouts, although other brokers could serve them.
//!
//! Invariant: only the shard closes a socket. The other thread shuts sockets down, which the shard
//! later sees as the end of a connection, or as a listener that has to listen again.

use std::collections::BTreeMap;
use std::net::Shutdown;
use std::os::fd::{AsRawFd, RawFd};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use crate::seam::Socket;

/// The sockets through which clients reach one shard.
#[derive(Debug, Default)]
pub(crate) struct ClientSockets {
    pub(crate) listeners: SocketSet,
    /// The connections that these listeners have accepted, whichever shard serves them.
    pub(crate) connections: SocketSet,
    /// Whether the listeners were shut down, and the shard has not run since.
    is_refusing: AtomicBool,
}

impl ClientSockets {
    /// Makes the kernel give new connections to the other shards, or refuse them if none listens.
    pub(crate) fn refuse_connections(&self) {
        // The flag comes first, because the shard clears it when it notices the shutdown.
        for listener in self.listeners.open_sockets() {
            self.is_refusing.store(true, SeqCst);
            let _ = listener.shutdown(Shutdown::Read);
        }
    }

    /// Ends the connections, and returns their number.
    pub(crate) fn disconnect(&self) -> usize {
        let connections = self.connections.open_sockets();
        // A connection that has ended already answers with an error.
        connections.iter().filter(|socket| socket.shutdown(Shutdown::Both).is_ok()).count()
    }

    /// Whether the shard must not be given new connections.
    pub(crate) fn is_refusing(&self) -> bool {
        self.is_refusing.load(SeqCst)
    }

    /// The shard runs again.
    pub(crate) fn note_running(&self) {
        self.is_refusing.store(false, SeqCst);
    }
}

/// Sockets by their descriptors. The entry of a closed socket stays until its descriptor is used
/// again, so the limit of open files bounds the set.
#[derive(Debug, Default)]
pub(crate) struct SocketSet(Mutex<BTreeMap<RawFd, Weak<socket2::Socket>>>);

impl SocketSet {
    /// Adds a socket, without keeping it open. A simulated socket is left out.
    pub(crate) fn insert(&self, socket: &Socket) {
        if let Some(socket) = socket.in_kernel() {
            self.lock().insert(socket.as_raw_fd(), Arc::downgrade(socket));
        }
    }

    fn open_sockets(&self) -> Vec<Arc<socket2::Socket>> {
        self.lock().values().filter_map(Weak::upgrade).collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<RawFd, Weak<socket2::Socket>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
