//! The well-behaved client: one small Produce request at a time, at a fixed rate.
//!
//! This client sleeps between requests. The load generator is unsuitable here, because it polls and
//! yields. On a shared core, that gives the attackers whole scheduler ticks even at idle priority,
//! so the load generator would measure its own wait for the CPU.

use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use super::socket;
use crate::raw;

/// The topic that the probe writes to. The caller must create it.
pub const TOPIC: &str = "probe";

/// One request.
#[derive(Clone, Copy)]
pub struct Sample {
    /// When the request was scheduled to be sent.
    pub due: Instant,
    /// From `due` to the answer. `None`: an error or no answer.
    pub latency: Option<Duration>,
}

/// What to do with requests that become due while the probe waits for a response.
#[derive(Clone, Copy)]
pub enum Overdue {
    /// Send them late and count the delay as latency. This avoids coordinated omission.
    Send,
    /// Skip them, so that a slow period does not affect the measurements after it.
    Skip,
}

/// Sends a request every `interval`, until `is_over` returns true for the next request's due time.
pub fn run(
    address: SocketAddr,
    interval: Duration,
    overdue: Overdue,
    is_over: impl Fn(Instant) -> bool,
) -> Vec<Sample> {
    let frame = raw::produce(TOPIC, 0, 1, 100);
    let mut stream: Option<TcpStream> = None;
    let mut samples = Vec::new();
    let mut due = Instant::now();
    while !is_over(due) {
        if let Some(pause) = due.checked_duration_since(Instant::now()) {
            thread::sleep(pause);
            // Do not count oversleeping as the broker's latency.
            due = Instant::now();
        }
        let answer = stream
            .take()
            .map_or_else(|| socket::connect(address), Ok)
            .and_then(|mut it| Ok((socket::ask(&mut it, &frame)?, it)));
        let mut latency = None;
        if let Ok((content, kept)) = answer {
            stream = Some(kept);
            latency = (raw::produce_error(&content) == Some(0)).then(|| due.elapsed());
        }
        samples.push(Sample { due, latency });
        due = match (overdue, latency) {
            (Overdue::Send, Some(_)) => due + interval,
            _ => Instant::now().max(due + interval),
        };
    }
    samples
}

/// The 99th percentile in microseconds. Failed requests, and an empty sample, count as infinite.
pub fn p99_us(samples: &[Sample]) -> f64 {
    let mut latencies: Vec<f64> = samples
        .iter()
        .map(|sample| sample.latency.map_or(f64::INFINITY, |it| it.as_secs_f64() * 1e6))
        .collect();
    latencies.sort_by(f64::total_cmp);
    let workspace = (latencies.len() * 99).div_ceil(100).saturating_sub(1);
    latencies.get(workspace).copied().unwrap_or(f64::INFINITY)
}
