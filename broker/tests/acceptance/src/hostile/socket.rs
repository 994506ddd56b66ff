//! Socket and resource limit helpers for the attackers.

use std::fs;
use std::io::{self, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use ringlog_testkit::{Failure, process};
use socket2::SockRef;

use crate::raw;

const ANSWER_BYTES_MAX: u32 = 128 << 20;
const WAIT_MAX: Duration = Duration::from_secs(30);

/// Connects with `SO_LINGER` 0. Otherwise a million sockets in TIME_WAIT would use up all ports.
pub fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(WAIT_MAX))?;
    stream.set_write_timeout(Some(WAIT_MAX))?;
    SockRef::from(&stream).set_linger(Some(Duration::ZERO))?;
    Ok(stream)
}

/// Connects and completes one request, so that the broker allocates all its connection state.
pub fn connect_and_greet(address: SocketAddr) -> io::Result<TcpStream> {
    let mut stream = connect(address)?;
    ask(&mut stream, &raw::api_versions(1))?;
    Ok(stream)
}

/// Sends a frame and reads the next answer's content.
pub fn ask(stream: &mut TcpStream, frame: &[u8]) -> io::Result<Vec<u8>> {
    stream.write_all(frame)?;
    read_frame(stream)
}

/// The next frame's content.
pub fn read_frame(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    ringlog_client::read_frame(stream, ANSWER_BYTES_MAX)
}

/// Raises the open file limit to the hard limit, for this process and its children.
pub fn allow_many() -> Result<(), Failure> {
    let text = fs::read_to_string("/proc/self/limits")?;
    let line = text.lines().find(|line| line.starts_with("Max open files"));
    let hard = line.and_then(|line| line.split_whitespace().nth(4)).unwrap_or("1024");
    let limit = format!("--nofile={hard}:{hard}");
    process::run("prlimit", [&limit, "--pid", &std::process::id().to_string()]).map(|_| ())
}
