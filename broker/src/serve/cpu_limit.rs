//! The thread that watches the container's limits, whether its CPU limit throttles the node, and
//! how much memory the host can spare.
//!
//! `docker update` and the resizing of a pod change the limits of a running process, and nothing
//! tells the process. So the thread reads them again and again, also if there were none at first.

use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::Context;
use ringlog_config::Config;
use ringlog_metrics::clocks::Clocks;
use ringlog_metrics::cpu_limit::{CpuLimitStatus, ThrottleMeter};
use ringlog_metrics::status::SharedStatus;
use ringlog_node::spare_bytes_of_host;
use ringlog_shard::cgroup::CgroupLimits;
use ringlog_shard::placement::allowed_cpus;
use ringlog_shard::process::available_memory_bytes;

const INTERVAL: Duration = Duration::from_secs(1);

/// What the node has taken at its start, and cannot give back while it runs.
struct Footprint {
    memory_bytes: u64,
    /// The shards, or the CPUs at the start if the operator has chosen more shards than that.
    cpus: usize,
}

impl Footprint {
    /// What `/health` says about limits that the node no longer fits into.
    fn warnings(&self, limits: &CgroupLimits, cpus: usize) -> Vec<String> {
        let mut warnings = Vec::new();
        if let Some(limit) = limits.memory_bytes
            && let Err(why) = ringlog_config::check_machine(self.memory_bytes, limit)
        {
            warnings.push(format!(
                "The container's memory limit was lowered, so the kernel may kill this node. The \
                 node takes its --memory at its start: {why}."
            ));
        }
        // No CPU at all means that the mask cannot be read.
        if (1..self.cpus).contains(&cpus) {
            warnings.push(format!(
                "The container's cpuset was cut to {cpus} of the {} CPUs that this node's shards \
                 need, so requests wait and the disks may seem slow. Give the CPUs back, or \
                 restart the node with fewer shards.",
                self.cpus
            ));
        }
        warnings
    }
}

/// Starts the thread. It ends when `status` is dropped.
pub(super) fn watch(
    config: &Config,
    clocks: Clocks,
    status: &Arc<SharedStatus>,
) -> anyhow::Result<()> {
    // A node that was given other limits than those of its process would take them for a change.
    if !config.limits.is_from_kernel {
        return Ok(());
    }
    let watcher = LimitWatcher {
        footprint: Footprint {
            memory_bytes: config.memory_per_shard * config.shards as u64,
            cpus: config.shards.min(allowed_cpus().len()),
        },
        limits: config.limits.clone(),
        is_unreadable: false,
        cpus: allowed_cpus().len(),
        meter: ThrottleMeter::default(),
        state: CpuLimitStatus::default(),
        warnings: Vec::new(),
    };
    check_readable(&config.limits);
    let status = Arc::downgrade(status);
    let thread = std::thread::Builder::new().name("cpu-limit".into());
    thread.spawn(move || watcher.run(clocks, &status)).context("a thread cannot be started")?;
    Ok(())
}

fn check_readable(limits: &CgroupLimits) {
    if let Some(limit) = &limits.cpu
        && limit.throttled_periods().is_none()
    {
        let group = limit.group.display();
        tracing::warn!(%group, "cpu.stat cannot be read, so throttling will not be reported");
    }
}

/// The state of the thread, which is never pinned and so has all CPUs of the cpuset.
struct LimitWatcher {
    footprint: Footprint,
    limits: CgroupLimits,
    /// Whether the last reading has failed, so that `limits` may be out of date.
    is_unreadable: bool,
    cpus: usize,
    meter: ThrottleMeter,
    state: CpuLimitStatus,
    /// Those of [`Footprint::warnings`].
    warnings: Vec<String>,
}

impl LimitWatcher {
    fn run(mut self, clocks: Clocks, status: &Weak<SharedStatus>) {
        while let Some(status) = status.upgrade() {
            self.read_limits();
            self.measure_throttling(clocks);
            status.lock().cpu_limit = self.state;
            let spare = self.spare_memory_bytes();
            status.lock().spare_memory_bytes = spare;
            status.lock().limit_warnings.clone_from(&self.warnings);
            std::thread::sleep(INTERVAL);
        }
    }

    fn spare_memory_bytes(&self) -> Option<u64> {
        let available = available_memory_bytes()?;
        Some(spare_bytes_of_host(self.footprint.memory_bytes, available, self.limits.memory_bytes))
    }

    fn read_limits(&mut self) {
        let limits = CgroupLimits::of_process();
        // A file that could be read before has failed, for example for lack of file descriptors.
        // That does not show that its limit is gone.
        let problem = limits.problems.iter().find(|new| !self.limits.problems.contains(new));
        let was_unreadable = std::mem::replace(&mut self.is_unreadable, problem.is_some());
        if let Some(problem) = problem {
            if !was_unreadable {
                tracing::warn!(problem, "changes of the container's limits cannot be seen for now");
            }
            return;
        }
        let cpus = allowed_cpus().len();
        if limits == self.limits && cpus == self.cpus {
            return;
        }
        tracing::info!(
            cpus,
            "the container now has {limits}. The shards and --memory stay as they are until the \
             next start"
        );
        check_readable(&limits);
        let warnings = self.footprint.warnings(&limits, cpus);
        for warning in warnings.iter().filter(|warning| !self.warnings.contains(warning)) {
            tracing::warn!("{warning}");
        }
        self.limits = limits;
        self.cpus = cpus;
        self.warnings = warnings;
    }

    fn measure_throttling(&mut self, clocks: Clocks) {
        let was_throttled = self.state.is_throttled;
        let limit = self.limits.cpu.as_ref();
        let reading = limit.and_then(|limit| Some((limit, limit.throttled_periods()?)));
        self.state.cpus = limit.map_or(0.0, |limit| limit.cpus());
        self.meter.observe((clocks.now)(), reading, &mut self.state);
        match (was_throttled, self.state.warning()) {
            (false, Some(warning)) => tracing::warn!("{warning}"),
            (true, None) => tracing::info!("the CPU limit no longer throttles this node"),
            _ => {}
        }
    }
}
