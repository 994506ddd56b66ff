//! Background load during a workload: a second client load, or disk I/O outside the broker.

use std::io;
use std::path::Path;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use ringlog_testkit::Failure;
use ringlog_testkit::load::Running;

use super::clients::{Clients, Pace, Target};
use super::disk::DiskLoad;
use super::fleet::settle;
use super::spec::{DiskWork, Workload};

/// How much longer than the workload the disk load runs, to cover the client's start-up time.
const LONGER: Duration = Duration::from_millis(500);

/// The running background loads. A workload may have either kind, both or none.
pub struct Beside {
    load: Option<Running>,
    disk: Option<JoinHandle<io::Result<f64>>>,
}

impl Beside {
    /// Starts the workload's background loads, which run about as long as the workload. Call this
    /// from the main thread only; see [`ringlog_testkit::process`].
    ///
    /// # Errors
    /// Fails if the load generator does not start, or if the disk load cannot be set up.
    pub fn start(
        workload: &Workload,
        clients: &Clients<'_>,
        target: &Target<'_>,
        pace: Pace,
        folder: &Path,
    ) -> Result<Self, Failure> {
        let disk = workload.beside_disk.map(|work| disk_beside(folder, work, pace)).transpose()?;
        let load = match workload.beside.as_str() {
            "" => None,
            line => Some(clients.start_beside(line, target, pace)?),
        };
        Ok(Self { load, disk })
    }

    /// Waits for the background loads to end. Returns their total MB/s, or `None` without any.
    ///
    /// # Errors
    /// Fails if a background load failed.
    pub fn finish(self) -> Result<Option<f64>, Failure> {
        let mut rate = None;
        if let Some(load) = self.load {
            let report = load.finish()?.ok_or("the background load failed to start")?;
            rate = Some(report.megabytes_per_second);
        }
        if let Some(disk) = self.disk {
            let of_disk = disk.join().map_err(|_| "the thread that keeps the disk busy died")??;
            rate = Some(rate.unwrap_or(0.0) + of_disk);
        }
        Ok(rate)
    }
}

fn disk_beside(
    folder: &Path,
    work: DiskWork,
    pace: Pace,
) -> Result<JoinHandle<io::Result<f64>>, Failure> {
    let load = DiskLoad::prepare(folder, work)?;
    settle()?;
    let duration = Duration::from_secs_f64(pace.warmup + pace.seconds) + LONGER;
    Ok(thread::spawn(move || load.run(duration)))
}
