//! Counts what a disk has to do for many partitions that each get one small record every 10
//! seconds.

use std::fs;
use std::thread::sleep;
use std::time::{Duration, Instant};

use ringlog_testkit::process::Server;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder, eventually};

use crate::broker::{Kind, Setup};
use crate::cluster::harness::require;
use crate::cluster::sandbox::Disk;
use crate::connection::Connection;
use crate::promises::Promises;

const TOPIC: &str = "slow";
const PARTITIONS: i32 = 1000;
const PAUSE_SECONDS: i32 = 10;
const MEASURED_MINUTES: i32 = 2;

/// The counters of `/sys/dev/block/*/stat` that are compared: a name, the field, and its scale.
const COUNTERS: [(&str, usize, f64); 3] =
    [("writes", 4, 1.0), ("flushes", 15, 1.0), ("MiB written", 6, 2048.0)];

/// A broker on a disk of its own.
struct Broker {
    connection: Connection,
    _server: Server,
    disk: Disk,
    _folder: TemporaryFolder,
}

impl Broker {
    fn start(workspace: &Workspace, kind: Kind, name: &str) -> Result<Broker, Failure> {
        let folder = TemporaryFolder::new(workspace.work(), name)?;
        let mount_point = folder.path().join("disk");
        let disk = Disk::mount(&mount_point, 64 << 30)?;
        let server =
            Setup { is_measured: false, ..Setup::new(workspace, kind, &mount_point) }.start()?;
        let mut connection = Connection::open(server.address)?;
        connection.create(TOPIC, PARTITIONS, "")?;
        let mut broker = Broker { connection, _server: server, disk, _folder: folder };
        eventually(|| broker.write(0..PARTITIONS))?;
        Ok(broker)
    }

    fn write(&mut self, partitions: impl Iterator<Item = i32>) -> Result<(), Failure> {
        let failed = self.connection.write_to_each(TOPIC, &Vec::from_iter(partitions), 1)?;
        require(failed.is_empty(), "a write has failed")
    }

    fn disk_counters(&self) -> Result<Vec<f64>, Failure> {
        let text = fs::read_to_string(format!("/sys/dev/block/{}/stat", self.disk.device()?))?;
        Ok(text.split_whitespace().map(str::parse).collect::<Result<_, _>>()?)
    }
}

/// Ringlog may cost its disk at most twice as much as Apache Kafka does.
pub fn count(workspace: &Workspace, promises: &mut Promises) -> Result<(), Failure> {
    promises.part = "slow-partitions";
    let mut brokers = [
        Broker::start(workspace, Kind::Ringlog { shards: 2 }, "slow-ringlog")?,
        Broker::start(workspace, Kind::Kafka, "slow-kafka")?,
    ];
    // During the first minute, the kernel still writes the new files.
    write_slowly(&mut brokers, 1)?;
    let before = [brokers[0].disk_counters()?, brokers[1].disk_counters()?];
    write_slowly(&mut brokers, MEASURED_MINUTES)?;
    let after = [brokers[0].disk_counters()?, brokers[1].disk_counters()?];
    for (name, field, scale) in COUNTERS {
        let [ringlog, kafka] = [0, 1].map(|broker| {
            (after[broker][field] - before[broker][field]) / scale / f64::from(MEASURED_MINUTES)
        });
        let what = format!("{name} in a minute (Kafka: {kafka:.0})");
        promises.at_most(&what, ringlog, 2.0 * kafka, "");
    }
    Ok(())
}

fn write_slowly(brokers: &mut [Broker], minutes: i32) -> Result<(), Failure> {
    let mut next = Instant::now();
    for second in 0..60 * minutes {
        for broker in &mut *brokers {
            broker.write((second % PAUSE_SECONDS..PARTITIONS).step_by(PAUSE_SECONDS as usize))?;
        }
        next += Duration::from_secs(1);
        sleep(next.saturating_duration_since(Instant::now()));
    }
    Ok(())
}
