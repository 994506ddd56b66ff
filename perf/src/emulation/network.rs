//! A network with delay, for kernels without netem.
//!
//! In a private network namespace, the route to 127.0.0.0/8 leads into a TUN device. A relay reads
//! each packet, holds it, and writes it back unchanged. Only then does the kernel deliver it.

use std::net::UdpSocket;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use nix::sched::{CloneFlags, unshare};
use ringlog_testkit::Failure;
use ringlog_testkit::process::run;
use tun_rs::{DeviceBuilder, SyncDevice};

use super::log::EmulationLog;
use super::{CALIBRATION_TIME, lowest_decile, milliseconds, sleep_until, spawn_real_time};

const DEVICE: &str = "delay";
/// The largest packet, in bytes. The relay's cost depends on the number of packets.
const MTU: u16 = u16::MAX;
/// The relay drops packets while it holds this many bytes.
const HELD_BYTES_MAX: usize = 256 << 20;
/// A dropped packet counts as this late. It is TCP's shortest timeout for a retransmission.
const DROP_LATENESS: Duration = Duration::from_millis(200);

/// Moves the calling thread to a network in which each packet takes `delay`.
///
/// # Errors
/// Fails without network namespaces, TUN devices, policy routing or `ip`.
pub fn enter(delay: Duration, log: &Arc<EmulationLog>) -> Result<(), Failure> {
    unshare(CloneFlags::CLONE_NEWNET)
        .map_err(|error| format!("the emulated network needs a network namespace: {error}"))?;
    let device = DeviceBuilder::new()
        .name(DEVICE)
        .mtu(MTU)
        .build_sync()
        .map_err(|error| format!("the emulated network needs a TUN device: {error}"))?;
    route_through_device()?;

    let relay = Arc::new(Relay {
        device,
        delay,
        overhead: OnceLock::new(),
        held_bytes: AtomicUsize::new(0),
        log: Arc::clone(log),
    });
    let (sender, receiver) = mpsc::channel();
    let shared = Arc::clone(&relay);
    spawn_real_time("network-receive", move || shared.receive(sender))?;
    let shared = Arc::clone(&relay);
    spawn_real_time("network-deliver", move || shared.deliver(receiver))?;
    let shared = Arc::clone(log);
    spawn_real_time("network-drops", move || watch_kernel_drops(&shared))?;

    let overhead = measure_delay()?.saturating_sub(delay);
    relay.overhead.set(overhead).expect("there is one calibration");
    log.append(&format!("setting emulated network delay={} ms", milliseconds(delay)));
    Ok(())
}

fn route_through_device() -> Result<(), Failure> {
    for (name, value) in [("route_localnet", "1"), ("accept_local", "1"), ("rp_filter", "0")] {
        for device in ["all", DEVICE] {
            fs::write(format!("/proc/sys/net/ipv4/conf/{device}/{name}"), value)?;
        }
    }
    let ip = |arguments: &str| run("ip", arguments.split(' ')).map(drop);
    ip("link set lo up")?;
    ip(&format!("link set {DEVICE} txqueuelen 16384 up"))?;
    // Otherwise `localhost` could bypass the relay as ::1.
    ip("-6 address flush dev lo")?;
    ip(&format!("route add 127.0.0.0/8 dev {DEVICE} src 127.0.0.1 table 1"))?;
    // `iif lo` matches the packets of local sockets. Those of the relay reach the second rule.
    ip("rule add priority 1 iif lo table 1")?;
    ip("rule add priority 2 table local")?;
    ip("rule delete priority 0")
}

/// The time that an undisturbed packet takes from socket to socket.
fn measure_delay() -> Result<Duration, Failure> {
    let socket = UdpSocket::bind("127.0.0.1:0")?;
    socket.connect(socket.local_addr()?)?;
    socket.set_read_timeout(Some(Duration::from_secs(10)))?;
    let start = Instant::now();
    let mut samples = Vec::new();
    while samples.len() < 5 || start.elapsed() < CALIBRATION_TIME {
        let sent = Instant::now();
        socket.send(&[0])?;
        while let Err(error) = socket.recv(&mut [0]) {
            if error.kind() != io::ErrorKind::Interrupted {
                return Err(format!("cannot calibrate the network: {error}").into());
            }
        }
        samples.push(sent.elapsed());
    }
    Ok(lowest_decile(samples))
}

struct Packet {
    due: Instant,
    data: Vec<u8>,
}

struct Relay {
    device: SyncDevice,
    delay: Duration,
    /// The part of the delay that a packet spends in the kernel and in wake-ups.
    overhead: OnceLock<Duration>,
    held_bytes: AtomicUsize,
    log: Arc<EmulationLog>,
}

impl Relay {
    fn receive(&self, packets: Sender<Packet>) -> Result<(), Failure> {
        let mut buffer = vec![0; MTU.into()];
        loop {
            let length = self.device.recv(&mut buffer)?;
            if self.held_bytes.load(Ordering::Relaxed) >= HELD_BYTES_MAX {
                self.log.report_lateness(DROP_LATENESS);
                continue;
            }
            self.held_bytes.fetch_add(length, Ordering::Relaxed);
            let overhead = self.overhead.get().copied().unwrap_or_default();
            let due = Instant::now() + self.delay.saturating_sub(overhead);
            packets.send(Packet { due, data: buffer[..length].to_vec() })?;
        }
    }

    fn deliver(&self, packets: Receiver<Packet>) -> Result<(), Failure> {
        for packet in packets {
            sleep_until(packet.due);
            self.device.send(&packet.data)?;
            self.held_bytes.fetch_sub(packet.data.len(), Ordering::Relaxed);
            self.log.report_lateness(packet.due.elapsed());
        }
        Ok(())
    }
}

/// Logs when the kernel drops packets because the relay does not read them fast enough.
fn watch_kernel_drops(log: &EmulationLog) -> Result<(), Failure> {
    const TRANSMIT_DROPS_COLUMN: usize = 11;
    let mut known = 0;
    loop {
        thread::sleep(DROP_LATENESS);
        let table = fs::read_to_string("/proc/thread-self/net/dev")?;
        let (_, row) = table.split_once(&format!("{DEVICE}:")).ok_or("the device is gone")?;
        let column = row.split_whitespace().nth(TRANSMIT_DROPS_COLUMN);
        let dropped: u64 = column.unwrap_or_default().parse()?;
        if dropped > known {
            log.report_lateness(DROP_LATENESS);
        }
        known = dropped;
    }
}
