//! Ports for the servers that a test starts.

use std::net::{SocketAddr, TcpListener};
use std::sync::atomic::{AtomicU32, Ordering};

/// Finds `count` consecutive free ports below the ephemeral range, and returns the first address.
/// Each call continues after the ports of the last one, even if those are not in use yet.
pub fn free_ports(count: usize) -> SocketAddr {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    for _ in 0..1000 {
        let step = NEXT.fetch_add(count as u32, Ordering::Relaxed);
        let base = 12_000 + ((std::process::id() * 97 + step) % 20_000) as u16;
        let address = |port: usize| SocketAddr::from(([127, 0, 0, 1], base + port as u16));
        let held: Result<Vec<_>, _> =
            (0..count).map(|port| TcpListener::bind(address(port))).collect();
        if held.is_ok() {
            return address(0);
        }
    }
    panic!("no free ports");
}
