//! A producer that shows for how long a case keeps the shard from serving records.
//!
//! A latency counts from the time at which the record was due. So a stall counts for every record
//! that it delays, and not only for the one in flight. As in a real producer, the next request
//! stands for all records that have become due in the meantime.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use ringlog_client::SecurityConfig;
use ringlog_testkit::{Failure, schema};
use ringlog_wire::api::produce::{self, ProduceResponse};
use ringlog_wire::message::Message;
use serde::Serialize;

use super::connection::Connection;
use super::request;
use super::template::Variables;
use super::tree::Pattern;

/// The step that creates the probe's topic, and waits for its leader.
pub const SET_UP: &str = r#"sequence = [
    { api = "CreateTopics", request.topics = [
        { name = "probe", num_partitions = 1, replication_factor = 1 },
    ] },
    { api = "ListOffsets", request.replica_id = -1, request.topics = [
        { name = "probe", partitions = [{ timestamp = -1 }] },
    ] },
]"#;
const REQUEST: &str = r#"acks = -1
timeout_ms = 30000
topic_data = [{ name = "probe", partition_data = [{ records = { count = 1 } }] }]"#;
/// The last version of Produce that names its topics.
const VERSION: i16 = 12;
const INTERVAL: Duration = Duration::from_millis(2);
/// The probe shares its core with the runner and the commands, whose work must not count.
const NICENESS: i32 = -20;

/// The latencies of the probe's records.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Latency {
    pub p99_ms: f64,
    pub max_ms: f64,
}

impl Latency {
    fn of(mut latencies: Vec<Duration>) -> Self {
        latencies.sort();
        let p99 = latencies[(latencies.len() * 99).div_ceil(100) - 1];
        let max = latencies[latencies.len() - 1];
        Self { p99_ms: p99.as_secs_f64() * 1e3, max_ms: max.as_secs_f64() * 1e3 }
    }
}

/// A running producer. If it is dropped, it ends with its broker.
pub struct Probe {
    is_over: Arc<AtomicBool>,
    thread: JoinHandle<Result<Vec<Duration>, String>>,
}

impl Probe {
    pub fn start(broker: SocketAddr) -> Result<Self, Failure> {
        let pattern: Pattern = toml::from_str(REQUEST)?;
        let tree = pattern.expand(&mut Variables::default())?;
        let body = request::encode(schema::of(&produce::API), VERSION, &tree)?;
        let connection = Connection::open(broker, &SecurityConfig::default())?;
        let is_over = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&is_over);
        let first_due = Instant::now();
        let thread = thread::spawn(move || {
            // Only root may raise a priority. For others, the latencies include the runner's turns.
            let _ = rustix::process::setpriority_process(Some(rustix::thread::gettid()), NICENESS);
            produce(connection, &body, first_due, &flag).map_err(|failure| failure.to_string())
        });
        Ok(Self { is_over, thread })
    }

    pub fn finish(self) -> Result<Latency, Failure> {
        self.is_over.store(true, Ordering::Relaxed);
        let latencies = self.thread.join().map_err(|_| "the probe has panicked")?;
        Ok(Latency::of(latencies.map_err(|failure| format!("the probe has failed: {failure}"))?))
    }
}

/// Returns at least one latency.
fn produce(
    mut connection: Connection,
    body: &[u8],
    mut due: Instant,
    is_over: &AtomicBool,
) -> Result<Vec<Duration>, Failure> {
    let mut latencies = Vec::new();
    loop {
        let sent = Instant::now();
        let response = connection.call(&produce::API, VERSION, body)?;
        let acknowledged = Instant::now();
        while due <= sent {
            latencies.push(acknowledged - due);
            due += INTERVAL;
        }
        if let Some(code) = ProduceResponse::read(VERSION, &response)?.errors().first() {
            return Err(code.name().into());
        }
        if is_over.load(Ordering::Relaxed) {
            return Ok(latencies);
        }
        thread::sleep(due.saturating_duration_since(Instant::now()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_p99_leaves_out_the_slowest_hundredth() {
        let latencies = (1..=200).rev().map(Duration::from_secs).collect();
        assert_eq!(Latency::of(latencies), Latency { p99_ms: 198e3, max_ms: 200e3 });
        assert_eq!(Latency::of(vec![Duration::from_secs(1)]), Latency { p99_ms: 1e3, max_ms: 1e3 });
    }
}
