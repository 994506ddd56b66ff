//! The wall clock, and bounded waits for a condition.

use std::time::{Duration, Instant, SystemTime};

use crate::Failure;

/// How long the suites wait for a condition. A JVM on a busy core needs seconds to start, and after
/// a kill, Kafka waits for its previous session to expire.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(120);

/// Milliseconds since 1970.
pub fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).expect("after 1970");
    since.as_millis() as i64
}

/// Repeats `attempt` with pauses of `interval` until it succeeds. After `timeout`, returns its last
/// error.
pub fn retry<T, E>(
    timeout: Duration,
    interval: Duration,
    mut attempt: impl FnMut() -> Result<T, E>,
) -> Result<T, E> {
    let started = Instant::now();
    loop {
        match attempt() {
            Err(_) if started.elapsed() < timeout => std::thread::sleep(interval),
            outcome => return outcome,
        }
    }
}

/// Repeats `attempt` until it succeeds. After two minutes, returns its last error.
pub fn eventually<T>(attempt: impl FnMut() -> Result<T, Failure>) -> Result<T, Failure> {
    retry(WAIT_MAX, Duration::from_millis(20), attempt)
}

/// Waits until `condition` holds, as long as [`eventually`] does.
pub fn wait_until(
    what: &str,
    mut condition: impl FnMut() -> Result<bool, Failure>,
) -> Result<(), Failure> {
    eventually(|| {
        if condition()? { Ok(()) } else { Err(format!("timed out waiting until {what}").into()) }
    })
}
