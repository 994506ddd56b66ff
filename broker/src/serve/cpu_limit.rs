//! The thread that watches whether the container's CPU limit throttles the node.

use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::Context;
use ringlog_config::Config;
use ringlog_metrics::clocks::Clocks;
use ringlog_metrics::cpu_limit::{CpuLimitStatus, ThrottleMeter};
use ringlog_metrics::status::SharedStatus;
use ringlog_shard::cgroup::CpuLimit;

const INTERVAL: Duration = Duration::from_secs(1);

/// Starts the thread if there is a limit. It ends when `status` is dropped.
pub(super) fn watch(
    config: &Config,
    clocks: Clocks,
    status: &Arc<SharedStatus>,
) -> anyhow::Result<()> {
    let Some(limit) = config.limits.cpu.clone() else { return Ok(()) };
    if limit.throttled_periods().is_none() {
        let group = limit.group.display();
        tracing::warn!(%group, "cpu.stat cannot be read, so throttling will not be reported");
    }
    let status = Arc::downgrade(status);
    let thread = std::thread::Builder::new().name("cpu-limit".into());
    thread.spawn(move || run(&limit, clocks, &status)).context("a thread cannot be started")?;
    Ok(())
}

fn run(limit: &CpuLimit, clocks: Clocks, status: &Weak<SharedStatus>) {
    let mut meter = ThrottleMeter::default();
    let mut state = CpuLimitStatus { cpus: limit.cpus(), ..CpuLimitStatus::default() };
    while let Some(status) = status.upgrade() {
        let was_throttled = state.is_throttled;
        if let Some(throttled) = limit.throttled_periods() {
            meter.observe((clocks.now)(), throttled, &mut state);
        }
        status.lock().cpu_limit = state;
        match (was_throttled, state.warning()) {
            (false, Some(warning)) => tracing::warn!("{warning}"),
            (true, None) => tracing::info!("the CPU limit no longer throttles this node"),
            _ => {}
        }
        std::thread::sleep(INTERVAL);
    }
}
