//! Connects a broker's namespace to the [sandbox](super::sandbox)'s bridge over a distance.
//!
//! Our kernels have no `netem`, so threads carry the frames between two TAP devices. Only what
//! other nodes send to the broker is delayed, so its clients stay near.

use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, mpsc};
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

use ringlog_testkit::Failure;
use tun_rs::{DeviceBuilder, Layer, SyncDevice};

use super::sandbox::{CLIENTS, host, ip};

/// The largest packet, in bytes, as in a cloud's network.
const MTU: u16 = 9000;
const ETHERNET_HEADER_BYTES: usize = 14;

/// The network between the nodes.
#[derive(Clone, Copy)]
pub struct PeerNetwork {
    /// How long a packet takes, one way.
    pub delay: Duration,
    /// What limits the rate at which each broker receives. It needs a sandbox.
    pub bottleneck: Option<&'static Bottleneck>,
}

/// A router in front of a broker.
pub struct Bottleneck {
    pub bytes_per_second: u32,
    /// The router drops a packet that would wait longer than this.
    pub queue: Duration,
    /// A further delay, one way, which may change at any time.
    pub detour_ms: AtomicU32,
}

/// Makes the interfaces `outer` and `inner`. Frames pass between them until they are deleted.
pub fn connect(outer: &str, inner: &str, network: PeerNetwork) -> Result<(), Failure> {
    let device = |name: &str| -> Result<_, Failure> {
        let device = DeviceBuilder::new().name(name).layer(Layer::L2).mtu(MTU).build_sync()?;
        ip(&format!("link set {name} txqueuelen 16384 down"))?;
        Ok(Arc::new(device))
    };
    let [outer, inner] = [device(outer)?, device(inner)?];
    let (sender, delayed) = mpsc::channel::<(Instant, Vec<u8>)>();

    // A frame that an interface refuses is lost, as on a real cable.
    let [from, to] = [&inner, &outer].map(Arc::clone);
    spawn(move || each_frame(&from, |frame| _ = to.send(frame)));
    let to = Arc::clone(&inner);
    spawn(move || {
        for (due, frame) in delayed {
            sleep(due.saturating_duration_since(Instant::now()));
            _ = to.send(&frame);
        }
    });
    spawn(move || {
        let mut free_at = Instant::now();
        each_frame(&outer, |frame| {
            if !is_from_node(frame) {
                _ = inner.send(frame);
                return;
            }
            let mut due = Instant::now();
            if let Some(Bottleneck { bytes_per_second, queue, detour_ms }) = network.bottleneck {
                if free_at > due + *queue {
                    return;
                }
                free_at =
                    free_at.max(due) + Duration::from_secs(frame.len() as u64) / *bytes_per_second;
                due = free_at + Duration::from_millis(detour_ms.load(Relaxed).into());
            }
            _ = sender.send((due + network.delay, frame.to_vec()));
        });
    });
    Ok(())
}

fn each_frame(device: &SyncDevice, mut take: impl FnMut(&[u8])) {
    let mut buffer = vec![0; ETHERNET_HEADER_BYTES + usize::from(MTU)];
    loop {
        match device.recv(&mut buffer) {
            Ok(bytes) => take(&buffer[..bytes]),
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
            Err(_) => return,
        }
    }
}

/// Whether a frame has an IPv4 packet whose source is not the clients' address.
fn is_from_node(frame: &[u8]) -> bool {
    frame.get(12..14) == Some(&[8, 0]) && frame.get(26..30) != Some(&host(CLIENTS).octets())
}
