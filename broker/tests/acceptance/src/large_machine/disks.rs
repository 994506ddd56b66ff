//! Checks that a broker's disks add up, and that none of them waits for another.

use std::path::PathBuf;
use std::thread::sleep;
use std::time::Duration;

use ringlog_testkit::load::Running;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder, eventually, http};

use super::Broker;
use crate::cluster::harness::{require, words};
use crate::cluster::sandbox::{self, Disk};
use crate::connection::Connection;
use crate::prober::Prober;
use crate::promises::Promises;

const DISK_BYTES: u64 = 8 << 30;
/// The limit of each throttled disk, in bytes per second.
const DISK_RATE: u64 = 20_000_000;
/// Two disks must take at least this multiple of what one can take.
const TWO_DISKS_MIN: f64 = 1.8;
/// A broker that seems to write more than this multiple of its disks' limits was not throttled.
const THROTTLED_MAX: f64 = 1.1;
/// Which of three disks is frozen. It is not the first, which also has the metadata.
const FROZEN_DISK: usize = 2;
const FROZEN_FOR: Duration = Duration::from_secs(18);
/// A write to the frozen disk must take this long. Otherwise the fault has had no effect.
const FROZEN_WRITE_MIN_MS: f64 = 10_000.0;
/// The slowest write to a healthy disk may take this long. It is far less than [`FROZEN_FOR`].
const HEALTHY_WRITE_MAX_MS: f64 = 2000.0;

/// A broker with one log directory on each of its own new disks.
struct WithDisks {
    broker: Broker,
    disks: Vec<Disk>,
    log_dirs: Vec<PathBuf>,
    _folder: TemporaryFolder,
}

impl WithDisks {
    fn start(workspace: &Workspace, disks: u8) -> Result<WithDisks, Failure> {
        let folder = TemporaryFolder::new(workspace.work(), "disks")?;
        let paths = Vec::from_iter((0..disks).map(|it| folder.path().join(format!("disk-{it}"))));
        let disks = paths.iter().map(|it| Disk::mount(it, DISK_BYTES)).collect::<Result<_, _>>()?;
        let log_dirs = Vec::from_iter(paths.iter().map(|it| it.join("data")));
        let broker = Broker::start(workspace, folder.path(), 2, &log_dirs)?;
        Ok(WithDisks { broker, disks, log_dirs, _folder: folder })
    }
}

/// Measures the highest rate with one throttled disk and with two.
pub fn throttle(workspace: &Workspace, promises: &mut Promises) -> Result<(), Failure> {
    promises.part = "throttled-disks";
    let limit = DISK_RATE as f64 / 1e6;
    let one = megabytes_per_second(workspace, 1)?;
    let two = megabytes_per_second(workspace, 2)?;
    promises.note("the limit of each disk", format!("{limit} MB/s"));
    promises.at_most("acknowledged with one disk", one, limit * THROTTLED_MAX, "MB/s");
    promises.at_most("acknowledged with two disks", two, 2.0 * limit * THROTTLED_MAX, "MB/s");
    promises.at_least("two disks over one", two / one, TWO_DISKS_MIN, "");
    promises.at_least("two disks over the limit of one", two / limit, TWO_DISKS_MIN, "");
    Ok(())
}

fn megabytes_per_second(workspace: &Workspace, disks: u8) -> Result<f64, Failure> {
    let WithDisks { broker, disks, _folder, .. } = WithDisks::start(workspace, disks)?;
    let throttled = sandbox::throttle_writes(broker.server.id(), &disks, DISK_RATE)?;
    // The warm-up fills the broker's memory, which takes writes faster than the disks do.
    let line = "--partitions 12 --message-bytes 1000 --warmup 20 --duration 40";
    let report = broker.loadgen.run("produce", broker.server.address, &words(line))?;
    drop(throttled);
    broker.server.stop()?;
    Ok(report.megabytes_per_second)
}

/// Writes to one partition on each of three disks, and freezes one of the disks for a while.
pub fn freeze(workspace: &Workspace, promises: &mut Promises) -> Result<(), Failure> {
    promises.part = "frozen-disk";
    let WithDisks { broker, disks, log_dirs, _folder } = WithDisks::start(workspace, 3)?;
    let address = broker.server.address;
    let mut producers = Vec::new();
    let topics = ["a", "b", "c"];
    topics.iter().try_for_each(|topic| Connection::open(address)?.create(topic, 1, ""))?;
    let prober = Prober::start(&[address], vec![broker.http], None)?;
    for topic in topics {
        let disk = log_dirs.iter().position(|it| it.join(format!("{topic}-0")).exists());
        let line = format!(
            "--topic {topic} --producers 1 --rate 2000 --message-bytes 1000 --batch-messages 10 \
             --idempotent=true --verify --groups 1 --commit-ms 0 --duration {}",
            FROZEN_FOR.as_secs() + 12
        );
        let running = Running::start(&mut broker.loadgen.command("run", address, &words(&line)))?;
        producers.push((disk.ok_or("a partition has no folder")?, running));
    }
    producers.sort_by_key(|(disk, _)| *disk);
    require(producers.iter().map(|it| it.0).eq(0..3), "two partitions share a disk")?;

    sleep(Duration::from_secs(4));
    let frozen = disks[FROZEN_DISK].freeze()?;
    sleep(FROZEN_FOR);
    let (status, health) = http::get(broker.http, "/health")?;
    drop(frozen);
    let names_it = health.contains(&log_dirs[FROZEN_DISK].display().to_string());
    promises.exactly("the status of /health", status.into(), 503);
    promises.row("/health names the disk", names_it.to_string(), "true".into(), names_it);

    for (disk, running) in producers {
        let report = running.finish()?.ok_or("a producer did not start")?;
        let number = |pointer| {
            let found = report.raw.pointer(pointer).and_then(|it| it.as_f64());
            found.ok_or(format!("the load generator's report lacks {pointer}"))
        };
        let what = format!("disk {disk}: messages read back once and in order");
        promises.exactly(&what, number("/verification/verified")? as u64, report.messages_total);
        let what = format!("disk {disk}: the slowest write");
        let slowest_ms = number("/latency/max_us")? / 1e3;
        match disk {
            FROZEN_DISK => promises.at_least(&what, slowest_ms, FROZEN_WRITE_MIN_MS, "ms"),
            _ => promises.at_most(&what, slowest_ms, HEALTHY_WRITE_MAX_MS, "ms"),
        }
    }
    eventually(|| require(http::get(broker.http, "/health")?.0 == 200, "the disk is offline"))?;
    prober.finish(promises)?;
    broker.server.stop()
}
