//! Looks for a queue in which a request that needs no disk stands behind one that does.
//!
//! The broker's volume is a file on a second file system. While that one is frozen, the volume
//! completes nothing, not even the kernel's own writes. The broker's page cache still works.
//!
//! On ext4 the waits are only reported. If a stall catches a commit of ext4's own journal, the
//! kernel lets every writer sleep who changes the same metadata, such as a modification time.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use fastrand::Rng;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder};

use super::bystanders::{BYSTANDERS, Bystander, BystanderClient};
use super::{Arguments, VOLUME_BYTES, start_load};
use crate::broker::{Kind, Setup};
use crate::cluster::sandbox::{Disk, FileSystem};
use crate::promises::Promises;

/// The length of a stall, and the range of the time between two, in milliseconds.
const STALL: Duration = Duration::from_secs(4);
const PAUSE_MS: std::ops::Range<u64> = 1000..4000;
/// A request that takes this long has waited for the volume, however slow the machine is.
const WAITED_FOR_VOLUME: Duration = Duration::from_secs(3);
/// The time between two requests of a bystander.
const BYSTANDER_PAUSE: Duration = Duration::from_millis(20);
/// The load that keeps the volume busy with writes, allocations, rolls and deletions.
const LOAD: &str = "keyed --rate 15k --duration 1h --timeout 1h";
/// The sizes of segments. A small one rolls every few seconds under that load.
const SEGMENTS: [(&str, &str); 2] =
    [("small", "log.segment.bytes=1048576"), ("large", "log.segment.bytes=1073741824")];
/// Checkpoints and retention run often, so that stalls meet them.
const SETTINGS: [&str; 5] = [
    "log.flush.offset.checkpoint.interval.ms=5000",
    "log.retention.check.interval.ms=3000",
    "log.initial.task.delay.ms=3000",
    "log.retention.bytes=4000000",
    "group.initial.rebalance.delay.ms=0",
];

pub fn run(
    workspace: &Workspace,
    file_system: FileSystem,
    arguments: &Arguments,
    promises: &mut Promises,
) -> Result<(), Failure> {
    promises.part = "stalls";
    for (size, setting) in SEGMENTS {
        let waits = measure(workspace, file_system, setting, arguments)?;
        let case = format!("{file_system}, {size} segments");
        for (bystander, wait) in bystanders(arguments).zip(&waits) {
            if *wait >= WAITED_FOR_VOLUME / 10 {
                promises.note(&format!("{case}: {}", bystander.name), format!("{wait:.2?}"));
            }
        }
        let worst = waits.iter().max().expect("there are bystanders").as_secs_f64();
        let what = format!("{case}: longest wait in {} rounds", arguments.rounds);
        if arguments.kafka || matches!(file_system, FileSystem::Ext4) {
            promises.note(&what, format!("{worst:.2} s"));
        } else {
            promises.at_most(&what, worst, WAITED_FOR_VOLUME.as_secs_f64(), "s");
            promises.of_speed(|it| it.at_most("the same on a fast machine", worst, 1.0, "s"));
        }
    }
    Ok(())
}

/// The bystanders that the broker can serve. Kafka has no HTTP port.
fn bystanders(arguments: &Arguments) -> impl Iterator<Item = &'static Bystander> {
    BYSTANDERS.iter().filter(|bystander| !arguments.kafka || bystander.name != "metrics")
}

/// Returns the longest wait of each of the [`bystanders`].
fn measure(
    workspace: &Workspace,
    file_system: FileSystem,
    segment_setting: &str,
    arguments: &Arguments,
) -> Result<Vec<Duration>, Failure> {
    let folder = TemporaryFolder::new(workspace.work(), "stalls")?;
    let device = Disk::mount(&folder.path().join("device"), 2 * VOLUME_BYTES)?;
    let mount_point = folder.path().join("device/volume");
    let _volume = Disk::mount_as(file_system, &mount_point, VOLUME_BYTES)?;
    let kind = if arguments.kafka { Kind::Kafka } else { Kind::Ringlog { shards: 2 } };
    let log_dirs = format!("log.dirs={}", mount_point.join("data").display());
    let settings = [&SETTINGS[..], &[segment_setting, &log_dirs]].concat();
    let setup = Setup {
        settings: &settings,
        // The cache is so small that a consumer which lags by a few seconds reads the backlog.
        arguments: &["--memory", "256M"],
        ..Setup::new(workspace, kind, folder.path())
    };
    let server = setup.start()?;
    let mut clients = Vec::new();
    for bystander in bystanders(arguments) {
        clients.push(BystanderClient::start(&setup, bystander)?);
    }
    let load = start_load(workspace, setup.address(), LOAD)?;
    let is_over = &AtomicBool::new(false);
    let waits = thread::scope(|scope| {
        let threads =
            Vec::from_iter(bystanders(arguments).zip(clients).map(|(bystander, client)| {
                // A failure cannot leave its thread, but its text can.
                let explain = |failure| format!("{}: {failure}", bystander.name);
                scope.spawn(move || longest_wait(bystander, client, is_over).map_err(explain))
            }));
        let stalled = stall_repeatedly(&device, arguments);
        is_over.store(true, Relaxed);
        let waits = threads.into_iter().map(|thread| thread.join().expect("it does not panic"));
        let waits = waits.collect::<Result<Vec<_>, _>>()?;
        stalled.map(|()| waits)
    })?;
    load.stop()?;
    server.stop()?;
    Ok(waits)
}

fn stall_repeatedly(device: &Disk, arguments: &Arguments) -> Result<(), Failure> {
    let mut random = Rng::with_seed(arguments.seed);
    for _ in 0..arguments.rounds {
        sleep(Duration::from_millis(random.u64(PAUSE_MS)));
        let _frozen = device.freeze()?;
        sleep(STALL);
    }
    Ok(())
}

fn longest_wait(
    bystander: &Bystander,
    mut client: BystanderClient,
    is_over: &AtomicBool,
) -> Result<Duration, Failure> {
    let mut longest = Duration::ZERO;
    while !is_over.load(Relaxed) {
        let began = Instant::now();
        (bystander.ask)(&mut client)?;
        longest = longest.max(began.elapsed());
        sleep(BYSTANDER_PAUSE);
    }
    Ok(longest)
}
