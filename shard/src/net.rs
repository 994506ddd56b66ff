//! Blocking sockets for threads other than shards: the HTTP thread's listener, and the
//! connections of command line tools. Host names are looked up here too, and all TCP sockets get
//! their common options here.

use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, ToSocketAddrs, UdpSocket};
use std::time::{Duration, Instant};

use socket2::SockRef;

/// The listen backlog: how many connections may wait to be accepted on each socket of a shard.
pub(crate) const LISTEN_BACKLOG: i32 = 1024;
/// How long to wait for what an earlier process holds, and how often to try.
const PREDECESSOR_WAIT_MAX: Duration = Duration::from_millis(500);
const PREDECESSOR_LOOK: Duration = Duration::from_millis(5);

/// Repeats an `attempt` that fails with `shortage`. A killed process keeps its ports and its locked
/// memory until the kernel has torn it down.
pub(crate) fn after_predecessor<T>(
    shortage: io::ErrorKind,
    attempt: impl Fn() -> io::Result<T>,
) -> io::Result<T> {
    let until = Instant::now() + PREDECESSOR_WAIT_MAX;
    loop {
        match attempt() {
            Err(error) if error.kind() == shortage && Instant::now() < until => {
                std::thread::sleep(PREDECESSOR_LOOK);
            }
            done => return done,
        }
    }
}

/// Sets the options that every socket of Apache Kafka has. Accepted connections inherit them from
/// their listener.
///
/// The probes of `SO_KEEPALIVE` keep a firewall from forgetting an idle connection, and find a peer
/// that has vanished. As in Kafka, `net.ipv4.tcp_keepalive_time` decides when they begin.
pub(crate) fn set_common_options(socket: SockRef<'_>) -> io::Result<()> {
    socket.set_tcp_nodelay(true)?;
    socket.set_keepalive(true)
}

/// A socket that listens on `to`; port 0 lets the system choose.
///
/// # Errors
/// The OS error, such as [`io::ErrorKind::AddrInUse`] if the address is taken.
pub fn listen(to: SocketAddr) -> io::Result<TcpListener> {
    let listener = after_predecessor(io::ErrorKind::AddrInUse, || TcpListener::bind(to))?;
    set_common_options((&listener).into())?;
    Ok(listener)
}

/// A connection to `to`, with every later read and write bounded by `timeout`.
///
/// # Errors
/// The OS error, or [`io::ErrorKind::TimedOut`] after `timeout`.
pub fn connect(to: SocketAddr, timeout: Duration) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&to, timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    set_common_options((&stream).into())?;
    Ok(stream)
}

/// The address from which this machine sends along its default route, if it has such a route.
pub fn own_ip() -> Option<IpAddr> {
    crate::seam::simulated!(sim::own_ip());
    // The destinations are reserved for documentation (RFC 5737 and RFC 3849).
    let far = ["203.0.113.1", "2001:db8::1"];
    far.into_iter().find_map(|far| source_address(far.parse().ok()?))
}

/// The address from which this machine sends to `destination`, if it has a route there.
pub fn source_address(destination: IpAddr) -> Option<IpAddr> {
    // Connecting a UDP socket chooses a route, and sends nothing.
    let socket =
        UdpSocket::bind(if destination.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).ok()?;
    socket.connect((destination, 9)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// Looks `host` up on a new thread, so that a slow name delays no other name. That thread calls
/// `done` with the addresses, which are none if the lookup has failed.
///
/// # Errors
/// The thread cannot be started.
pub fn look_up(
    host: String,
    port: u16,
    done: impl FnOnce(Vec<SocketAddr>) + Send + 'static,
) -> io::Result<()> {
    crate::seam::simulated!({
        sim::look_up(host, port, done);
        Ok(())
    });
    let work = move || done((host, port).to_socket_addrs().into_iter().flatten().collect());
    std::thread::Builder::new().name("lookup".into()).spawn(work).map(drop)
}
