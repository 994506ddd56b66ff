//! Switches a shard's ring, sockets and clocks between the kernel and the simulation, and its ring
//! between io_uring and epoll.
//!
//! Invariant: without the `sim` feature, which only tests turn on, no enum here has a simulated
//! variant and `simulated!` expands to nothing, so production code pays nothing for the simulation.

use std::io;
use std::net::{Shutdown, SocketAddr};
use std::ops::Deref;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::sync::Arc;
use std::time::{Instant, SystemTime};

use socket2::{Domain, Protocol, Type};

use crate::buf::{ReadBuf, ReceiveChunk, WriteRange};
use crate::epoll;
use crate::fs::File;
#[cfg(feature = "sim")]
use crate::sim;
use crate::uring::{self, BufferGroupId, ReceivedBuffer, SendBatch, SubmitWait};

/// Returns the expression from the enclosing function if this thread runs a simulated process.
macro_rules! simulated {
    ($($result:expr)?) => {
        #[cfg(feature = "sim")]
        if $crate::sim::is_active() {
            #[allow(unused_imports)]
            use $crate::sim;
            return $($result)?;
        }
    };
}
pub(crate) use simulated;

/// The monotonic clock.
#[inline]
pub(crate) fn now() -> Instant {
    simulated!(sim::now());
    Instant::now()
}

/// The wall clock, in milliseconds since 1970.
#[inline]
pub(crate) fn wall_ms() -> i64 {
    simulated!(sim::wall_ms());
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    since.map_or(0, |since| since.as_millis() as i64)
}

/// A stream socket, closed when dropped.
#[derive(Debug)]
pub(crate) enum Socket {
    /// Shared only with [`ClientSockets`](crate::clients::ClientSockets), for a moment.
    Kernel(Arc<socket2::Socket>),
    #[cfg(feature = "sim")]
    Simulated(sim::Socket),
}

impl Socket {
    /// A socket that is yet to be connected to `to`.
    pub(crate) fn outgoing(to: SocketAddr) -> io::Result<Socket> {
        simulated!(sim::Socket::outgoing().map(Socket::Simulated));
        let domain = Domain::for_address(to);
        let socket = socket2::Socket::new(domain, Type::STREAM, Some(Protocol::TCP))?;
        crate::net::set_common_options((&socket).into())?;
        Ok(Socket::Kernel(socket.into()))
    }

    /// Two sockets that are connected to each other.
    pub(crate) fn pair() -> io::Result<[Socket; 2]> {
        simulated!(sim::Socket::pair().map(|pair| pair.map(Socket::Simulated)));
        let (one, other) = socket2::Socket::pair(Domain::UNIX, Type::STREAM, None)?;
        Ok([one, other].map(|socket| Socket::Kernel(socket.into())))
    }

    /// The kernel's socket, unless this one is simulated.
    pub(crate) fn in_kernel(&self) -> Option<&Arc<socket2::Socket>> {
        match self {
            Socket::Kernel(socket) => Some(socket),
            #[cfg(feature = "sim")]
            Socket::Simulated(_) => None,
        }
    }

    /// The descriptor that ring operations use.
    #[inline]
    pub(crate) fn descriptor(&self) -> RawFd {
        match self {
            Socket::Kernel(socket) => socket.as_raw_fd(),
            #[cfg(feature = "sim")]
            Socket::Simulated(socket) => socket.descriptor(),
        }
    }

    /// The peer's address; `None` if the peer has gone already.
    pub(crate) fn peer(&self) -> Option<SocketAddr> {
        match self {
            Socket::Kernel(socket) => socket.peer_addr().ok()?.as_socket(),
            #[cfg(feature = "sim")]
            Socket::Simulated(socket) => socket.peer(),
        }
    }

    /// Whether the connection runs over the loopback device, whichever address the peer has used.
    /// Only there are TCP segments larger than Ethernet's jumbo frames.
    pub(crate) fn is_loopback(&self) -> bool {
        const JUMBO_FRAME_BYTES: u32 = 9216;
        match self {
            Socket::Kernel(socket) => socket.tcp_mss().is_ok_and(|it| it > JUMBO_FRAME_BYTES),
            #[cfg(feature = "sim")]
            Socket::Simulated(_) => false,
        }
    }

    /// The bytes in the send buffer that the peer has not acknowledged.
    pub(crate) fn unacknowledged_bytes(&self) -> usize {
        match self {
            Socket::Kernel(socket) => crate::uring::unacknowledged_bytes(&**socket),
            #[cfg(feature = "sim")]
            Socket::Simulated(_) => 0,
        }
    }

    /// The bytes that have arrived, and that nobody has received yet.
    pub(crate) fn unread_bytes(&self) -> u64 {
        match self {
            Socket::Kernel(socket) => rustix::io::ioctl_fionread(&**socket).unwrap_or(0),
            #[cfg(feature = "sim")]
            Socket::Simulated(socket) => socket.unread_bytes(),
        }
    }

    /// Lets the whole send buffer fill. A socket that refuses this has no such limit.
    pub(crate) fn lift_unsent_limit(&self) {
        match self {
            Socket::Kernel(socket) => drop(socket.set_tcp_notsent_lowat(0)),
            #[cfg(feature = "sim")]
            Socket::Simulated(_) => {}
        }
    }

    /// Ends both directions, unless they have ended already.
    pub(crate) fn shut_down(&self) {
        match self {
            Socket::Kernel(socket) => drop(socket.shutdown(Shutdown::Both)),
            #[cfg(feature = "sim")]
            Socket::Simulated(socket) => socket.shut_down(),
        }
    }

    /// Resets the connection, so that the kernel drops the output that it has not delivered yet.
    pub(crate) fn reset(&self) {
        match self {
            Socket::Kernel(socket) => uring::disconnect(socket.as_raw_fd()),
            // The simulated network releases lent memory without the peer's help.
            #[cfg(feature = "sim")]
            Socket::Simulated(_) => {}
        }
    }
}

impl From<OwnedFd> for Socket {
    fn from(fd: OwnedFd) -> Socket {
        Socket::Kernel(Arc::new(fd.into()))
    }
}

/// Received bytes in a buffer of the ring.
pub(crate) trait RingBuffer: Deref<Target = [u8]> {
    /// The group that the buffer is from.
    fn group(&self) -> BufferGroupId;
    /// Gives the buffer back.
    fn recycle(self, ring: &mut Ring);
}

impl RingBuffer for ReceivedBuffer {
    #[inline]
    fn group(&self) -> BufferGroupId {
        ReceivedBuffer::group(self)
    }

    #[inline]
    fn recycle(self, ring: &mut Ring) {
        ring.uring().recycle(self);
    }
}

impl RingBuffer for epoll::ReceivedBuffer {
    fn group(&self) -> BufferGroupId {
        epoll::ReceivedBuffer::group(self)
    }

    fn recycle(self, ring: &mut Ring) {
        let Ring::Epoll(ring) = ring else { unreachable!("a buffer returns to its ring") };
        ring.recycle(self);
    }
}

/// A shard's ring. [`uring::Ring`] documents the operations.
#[allow(clippy::large_enum_variant, reason = "there is one per shard")]
pub(crate) enum Ring {
    Uring(uring::Ring),
    Epoll(epoll::Ring),
    #[cfg(feature = "sim")]
    Simulated(sim::Ring),
}

/// Defines methods that call the method of the same name on whichever ring this is.
macro_rules! forward {
    ($($name:ident($($argument:ident: $kind:ty),*) $(-> $result:ty)?;)*) => {$(
        #[inline]
        pub(crate) fn $name(&mut self, $($argument: $kind),*) $(-> $result)? {
            match self {
                Ring::Uring(ring) => ring.$name($($argument),*),
                Ring::Epoll(ring) => ring.$name($($argument),*),
                #[cfg(feature = "sim")]
                Ring::Simulated(ring) => ring.$name($($argument),*),
            }
        }
    )*};
}

impl Ring {
    forward! {
        has_completions() -> bool;
        accept(listener: usize, fd: RawFd);
        connect(conn: u64, fd: RawFd, to: SocketAddr);
        receive(conn: u64, fd: RawFd, group: BufferGroupId);
        receive_once(conn: u64, fd: RawFd, group: BufferGroupId, bytes: usize);
        receive_into(conn: u64, fd: RawFd, receive_chunk: ReceiveChunk);
        send(conn: u64, fd: RawFd, batch: Box<SendBatch>, zero_copy: bool);
        cancel_all_of(fd: RawFd);
        write(file: File, at: u64, range: WriteRange, token: u64);
        read(file: File, at: u64, buf: ReadBuf, bytes: usize, token: u64);
        sync(file: File, token: u64);
        allocate(file: File, from: u64, to: u64, token: u64);
    }

    /// Splices a batch. The other rings send a copy.
    pub(crate) fn splice(&mut self, conn: u64, fd: RawFd, batch: Box<SendBatch>) {
        if let Ring::Uring(ring) = self {
            ring.splice(conn, fd, batch);
        } else {
            self.send(conn, fd, batch, false);
        }
    }

    /// Cancels the receive of the connection that has this key and this descriptor.
    #[inline]
    pub(crate) fn cancel_receive(&mut self, conn: u64, fd: RawFd) {
        match self {
            Ring::Uring(ring) => ring.cancel_receive(conn),
            Ring::Epoll(ring) => ring.cancel_receive(fd),
            #[cfg(feature = "sim")]
            Ring::Simulated(ring) => ring.cancel_receive(conn),
        }
    }

    /// Closes a socket that has no operation in flight.
    pub(crate) fn close(&mut self, socket: Socket) {
        if let Ring::Epoll(ring) = self {
            ring.forget(socket.descriptor());
        }
    }

    /// Submits what is queued, if anything is. A simulated ring queues nothing.
    #[inline]
    pub(crate) fn submit(&mut self) -> io::Result<()> {
        simulated!(Ok(()));
        let is_needed = if let Ring::Uring(ring) = self { ring.needs_submit() } else { true };
        if is_needed { self.wait(SubmitWait::No) } else { Ok(()) }
    }

    /// Brings [`Ring::has_completions`] up to date. Only epoll needs a system call for that.
    #[inline]
    pub(crate) fn refresh(&mut self) -> io::Result<()> {
        if let Ring::Epoll(ring) = self { ring.submit(SubmitWait::No) } else { Ok(()) }
    }

    /// Submits what is queued, and waits for a completion or a wake-up as `wait` specifies.
    #[inline]
    pub(crate) fn wait(&mut self, wait: SubmitWait) -> io::Result<()> {
        match self {
            Ring::Uring(ring) => ring.submit(wait),
            Ring::Epoll(ring) => ring.submit(wait),
            #[cfg(feature = "sim")]
            Ring::Simulated(_) => unreachable!("a simulated shard has no thread of its own"),
        }
    }

    /// Wakes the shard that has published `doorbell`.
    #[inline]
    pub(crate) fn ring_doorbell(&mut self, doorbell: RawFd) {
        match self {
            Ring::Uring(ring) => ring.ring_doorbell(doorbell),
            Ring::Epoll(ring) => ring.ring_doorbell(doorbell),
            #[cfg(feature = "sim")]
            Ring::Simulated(_) => unreachable!("a simulated shard has no thread of its own"),
        }
    }

    /// System calls that submitted or waited.
    pub(crate) fn submissions(&self) -> u64 {
        match self {
            Ring::Uring(ring) => ring.submissions(),
            Ring::Epoll(ring) => ring.submissions(),
            #[cfg(feature = "sim")]
            Ring::Simulated(_) => 0,
        }
    }

    /// The io_uring of a shard that is known to have one.
    #[inline]
    pub(crate) fn uring(&mut self) -> &mut uring::Ring {
        let Ring::Uring(ring) = self else { unreachable!("the shard has an io_uring") };
        ring
    }
}
