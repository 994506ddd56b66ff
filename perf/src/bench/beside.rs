//! Background load during a workload: a second client load, or disk I/O outside the broker.

use std::io;
use std::path::Path;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use super::clients::{Clients, Pace, Target};
use super::disk::DiskLoad;
use super::fleet::settle;
use super::spec::{DiskWork, Workload};
use crate::Failure;
use crate::load::Running;

/// The disk is kept busy for so much longer than a workload should take: its client has to start.
const LONGER: Duration = Duration::from_millis(500);

/// Both kinds, each if the workload has it.
pub struct Beside {
    load: Option<Running>,
    disk: Option<JoinHandle<io::Result<f64>>>,
}

impl Beside {
    /// Starts them, for a little longer than the workload takes. To be called from the main thread
    /// only, see [`crate::process`].
    ///
    /// # Errors
    /// When the load generator does not start, or the disk's work makes no sense.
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

    /// Waits for their ends and says how many megabytes a second they moved, if any.
    ///
    /// # Errors
    /// When one of them failed.
    pub fn finish(self) -> Result<Option<f64>, Failure> {
        let mut rate = None;
        if let Some(load) = self.load {
            let report = load.finish()?.ok_or("the load beside the workload did not begin")?;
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
