//! `cargo acceptance volume`: checks one broker on ext4 and XFS while its volume stalls, while it
//! stops, and while the volume loses writes.

mod bystanders;
mod lost_writes;
mod stalls;
mod written_bytes;

use std::net::SocketAddr;

use ringlog_testkit::Failure;
use ringlog_testkit::kafka::Kafka;
use ringlog_testkit::load::Running;
use ringlog_testkit::machine::Machine;
use ringlog_testkit::process::tethered;
use ringlog_testkit::workspace::Workspace;

use crate::cluster::harness::words;
use crate::cluster::sandbox::{self, FileSystem};
use crate::promises::Promises;

/// The size of a volume, which is a sparse file.
const VOLUME_BYTES: u64 = 16 << 30;

/// The options of `cargo acceptance volume`.
#[derive(clap::Args)]
pub struct Arguments {
    /// Parts to run
    #[arg(long, value_delimiter = ',', default_value = "stalls,written-bytes,lost-writes")]
    parts: Vec<Part>,
    /// The file systems on which each part runs
    #[arg(long, value_delimiter = ',', default_value = "ext4,xfs")]
    file_systems: Vec<FileSystem>,
    /// How often the volume stalls for each file system and size of segments
    #[arg(long, default_value_t = 10)]
    rounds: u32,
    /// Seed for the moments of the stalls
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Run Apache Kafka in place of Ringlog in the part stalls, to compare the figures
    #[arg(long)]
    kafka: bool,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Part {
    /// Stall the volume under load, while bystanders send the requests that need no disk
    Stalls,
    /// Count the device's bytes when the broker is stopped or killed after a burst
    WrittenBytes,
    /// Let the device refuse writes, and check what the broker says about that
    LostWrites,
}

/// Runs the parts. Needs root and xfsprogs.
pub fn run(workspace: &Workspace, arguments: &Arguments) -> Result<(), Failure> {
    if arguments.kafka {
        Kafka::fetch(workspace)?;
    }
    sandbox::enter(Vec::new())?;
    let promises = &mut Promises::default();
    for part in &arguments.parts {
        for &file_system in &arguments.file_systems {
            let outcome = match part {
                Part::Stalls => stalls::run(workspace, file_system, arguments, promises),
                Part::WrittenBytes => written_bytes::run(workspace, file_system, promises),
                Part::LostWrites => lost_writes::run(workspace, file_system, promises),
            };
            outcome.map_err(|failure| format!("{} on {file_system}: {failure}", promises.part))?;
        }
    }
    std::mem::take(promises).report(workspace, &Machine::read(workspace)?, "volume")
}

/// Starts `ringlog-loadgen run` with these `arguments`.
fn start_load(
    workspace: &Workspace,
    broker: SocketAddr,
    arguments: &str,
) -> Result<Running, Failure> {
    let mut command = tethered("");
    command.arg(workspace.binaries().join("ringlog-loadgen")).arg("run").args(words(arguments));
    Running::start(command.args([
        "--json",
        "--keep-free",
        "0",
        "--bootstrap-server",
        &broker.to_string(),
    ]))
}
