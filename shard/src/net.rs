//! Blocking sockets for threads other than shards: the HTTP thread's listener, and the
//! connections of command line tools. Nothing of the data path is here.

use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

/// A socket that listens on `to`; port 0 lets the system choose.
///
/// # Errors
/// The OS error, such as [`io::ErrorKind::AddrInUse`] if the address is taken.
pub fn listen(to: SocketAddr) -> io::Result<TcpListener> {
    TcpListener::bind(to)
}

/// A connection to `to`, with every later read and write bounded by `timeout`.
///
/// # Errors
/// The OS error, or [`io::ErrorKind::TimedOut`] after `timeout`.
pub fn connect(to: SocketAddr, timeout: Duration) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&to, timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    stream.set_nodelay(true)?;
    Ok(stream)
}
