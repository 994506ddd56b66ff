//! Lets the device refuse the write-back of a backlog, and checks that the broker tells the truth:
//! what is lost, and what the operator has to do.

use std::thread::sleep;
use std::time::Duration;

use ringlog_loadgen::options::IsolationLevel::ReadUncommitted;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder, eventually, http, now_ms};
use ringlog_wire::batch::{BatchBuilder, BatchOptions};

use super::VOLUME_BYTES;
use crate::broker::{Kind, Setup};
use crate::cluster::harness::require;
use crate::cluster::sandbox::{Disk, FileSystem};
use crate::connection::Connection;
use crate::promises::Promises;

const TOPIC: &str = "backlog";
/// The records that are written while the device works, and those that are offered afterwards.
const SAFE_RECORDS: i64 = 80;
const ENDANGERED_RECORDS: i64 = 180;
const RECORD_BYTES: usize = 100_000;
/// The broker flushes its logs this often. Such a flush meets the error.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(3);

pub fn run(
    workspace: &Workspace,
    file_system: FileSystem,
    promises: &mut Promises,
) -> Result<(), Failure> {
    promises.part = "lost-writes";
    let folder = TemporaryFolder::new(workspace.work(), "lost-writes")?;
    let mount_point = folder.path().join("volume");
    let volume = Disk::mount_as(file_system, &mount_point, VOLUME_BYTES)?;
    let log_dirs = format!("log.dirs={}", mount_point.join("data").display());
    let interval =
        format!("log.flush.offset.checkpoint.interval.ms={}", CHECKPOINT_INTERVAL.as_millis());
    let setup = Setup {
        settings: &[&log_dirs, &interval],
        // All records then go through the page cache, as those of a backlog do.
        arguments: &["--io", "buffered"],
        ..Setup::new(workspace, Kind::Ringlog { shards: 1 }, folder.path())
    };
    let mut server = setup.start()?;
    let mut connection = Connection::open(setup.address())?;
    connection.create(TOPIC, 1, "")?;
    let mut acknowledged = write(&mut connection, SAFE_RECORDS);
    sleep(CHECKPOINT_INTERVAL + CHECKPOINT_INTERVAL / 2);

    let refusing = volume.refuse_writes()?;
    acknowledged += write(&mut connection, ENDANGERED_RECORDS);
    let health = eventually(|| {
        let (_, health) = http::get(setup.http_address(), "/health")?;
        require(health.contains("offline"), &*health).map(|()| health)
    })?;
    let is_true = health.contains("unmount") && !health.contains("resumes by itself");
    let what = format!("{file_system}: /health asks for a new mount");
    promises.row(&what, is_true.to_string(), "= true".into(), is_true);
    drop(refusing);

    // The stop fails, because the file system still does.
    server.terminate()?;
    let mut log = server.log_text();
    drop(server);
    volume.mount_again()?;
    let server = setup.start()?;
    let mut connection = Connection::open(setup.address())?;
    let kept = eventually(|| connection.end_offset(TOPIC, ReadUncommitted))?;
    promises.note(&format!("{file_system}: records"), format!("{kept} of {acknowledged} are left"));
    promises.at_least(
        &format!("{file_system}: flushed records"),
        kept as f64,
        SAFE_RECORDS as f64,
        "",
    );
    log += &server.log_text();
    // The broker names the end of the records at risk when the flush fails, or at its next start.
    let lines = log.lines().filter(|line| line.contains(TOPIC));
    let told = lines.filter(|line| line.contains(&format!("..{acknowledged}"))).count();
    let needed = f64::from(u8::from(kept < acknowledged));
    promises.at_least(&format!("{file_system}: lines about the loss"), told as f64, needed, "");
    server.stop()
}

/// Writes up to `count` records, and returns how many were acknowledged before the first error.
fn write(connection: &mut Connection, count: i64) -> i64 {
    let mut batch = BatchBuilder::new(BatchOptions::default());
    batch.push(now_ms(), None, Some(&vec![b'x'; RECORD_BYTES]), &[]);
    let batch = batch.finish();
    (0..count).take_while(|_| connection.append(TOPIC, batch.clone()).is_ok()).count() as i64
}
