//! The context recorded with every measurement: machine, commit and date.

use std::fs;
use std::time::{SystemTime, UNIX_EPOCH};

use chrono::DateTime;
use serde::{Deserialize, Serialize};

use crate::procfs::number_after;
use crate::workspace::Workspace;
use crate::{Failure, process};

/// The machine on which an experiment ran, with the commit and the date.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Machine {
    /// The CPU model from `/proc/cpuinfo`.
    pub cpu: String,
    /// How many cores this process may use.
    pub cores: usize,
    /// Release of the running kernel.
    pub kernel: String,
    /// Main memory.
    pub memory_gib: u64,
    /// The abbreviated commit id, with `+` if the work tree has changes. For prebuilt programs, it
    /// comes from their `--version`.
    pub commit: String,
    /// YYYY-MM-DD, UTC.
    pub date: String,
}

impl Machine {
    /// Collects the information about this machine.
    pub fn read(workspace: &Workspace) -> Result<Self, Failure> {
        let cpu_text = fs::read_to_string("/proc/cpuinfo")?;
        let cpu_line = cpu_text.lines().find(|line| line.starts_with("model name"));
        let cpu = cpu_line.and_then(|line| line.split_once(": ")).map_or("unknown", |pair| pair.1);
        Ok(Self {
            cpu: cpu.to_string(),
            cores: std::thread::available_parallelism()?.get(),
            kernel: fs::read_to_string("/proc/sys/kernel/osrelease")?.trim().to_string(),
            memory_gib: memory_bytes()?.div_ceil(1 << 30),
            commit: commit(workspace),
            date: (DateTime::UNIX_EPOCH + SystemTime::now().duration_since(UNIX_EPOCH)?)
                .date_naive()
                .to_string(),
        })
    }

    /// One line for a report.
    pub fn line(&self) -> String {
        format!(
            "{}, {} cores, {} GiB, Linux {}; commit {}; {}",
            self.cpu, self.cores, self.memory_gib, self.kernel, self.commit, self.date
        )
    }
}

/// Main memory of the machine.
pub fn memory_bytes() -> Result<u64, Failure> {
    let kib = number_after(&fs::read_to_string("/proc/meminfo")?, "MemTotal:");
    kib.map(|kib| kib * 1024).ok_or_else(|| "/proc/meminfo has no MemTotal".into())
}

fn commit(workspace: &Workspace) -> String {
    if workspace.is_built() {
        let reported = process::output_of(
            std::process::Command::new(workspace.binaries().join("ringlog-loadgen"))
                .arg("--version"),
        );
        let commit = reported.ok().and_then(|text| {
            let (_, commit) = text.trim().rsplit_once(' ')?;
            Some(commit.trim_end_matches(')').to_string())
        });
        return commit.unwrap_or_else(|| "unknown".to_string());
    }
    let root = workspace.root().display().to_string();
    let git = |arguments: &[&str]| process::run("git", [&["-C", &root], arguments].concat());
    let Ok(id) = git(&["rev-parse", "--short=10", "HEAD"]) else {
        return "none".to_string();
    };
    let is_changed = git(&["status", "--porcelain"]).is_ok_and(|text| !text.is_empty());
    format!("{}{}", id.trim(), if is_changed { "+" } else { "" })
}
