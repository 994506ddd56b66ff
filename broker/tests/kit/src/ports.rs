//! Ports for the servers that a test starts.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU32, Ordering};

use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with, sockopt};

/// Finds `count` consecutive free ports below the ephemeral range, and returns the first address.
/// Each call continues after the ports of the last one, even if those are not in use yet.
pub fn free_ports(count: usize) -> SocketAddr {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    for _ in 0..1000 {
        let step = NEXT.fetch_add(count as u32, Ordering::Relaxed);
        let base = 12_000 + ((std::process::id() * 97 + step) % 20_000) as u16;
        let address = |port: usize| SocketAddr::from(([127, 0, 0, 1], base + port as u16));
        if (0..count).all(|port| try_bind(address(port)).is_ok()) {
            return address(0);
        }
    }
    panic!("no free ports");
}

/// The socket must not listen. A child that another thread is starting keeps a copy of it for a
/// moment, and a test would take that copy for its server.
fn try_bind(address: SocketAddr) -> rustix::io::Result<()> {
    let socket = socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    sockopt::set_socket_reuseaddr(&socket, true)?;
    bind(&socket, &address)
}
