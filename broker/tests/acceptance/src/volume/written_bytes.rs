//! Checks that the device gets each record once, also if the journal still has a copy of it when
//! the broker ends.

use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder};

use super::{VOLUME_BYTES, start_load};
use crate::broker::{Kind, Setup};
use crate::cluster::sandbox::{Disk, FileSystem};
use crate::connection::Connection;
use crate::promises::Promises;

/// The burst, which has a little more than 100 MiB.
const BURST: &str = "keyed --topic burst --messages 110000 --timeout 10m --duration 10m";
const PARTITIONS: i32 = 100;
/// The most bytes on the device for each byte in the segments.
const BYTES_PER_BYTE_MAX: f64 = 1.2;

#[derive(Clone, Copy, Debug)]
enum Ending {
    Stop,
    Kill,
}

pub fn run(
    workspace: &Workspace,
    file_system: FileSystem,
    promises: &mut Promises,
) -> Result<(), Failure> {
    promises.part = "written-bytes";
    for ending in [Ending::Stop, Ending::Kill] {
        let ratio = measure(workspace, file_system, ending)?;
        let what = format!("{file_system}, {ending:?}");
        // A slow machine spreads the burst over so much time that the logs write partial blocks.
        promises.of_speed(|it| it.at_most(&what, ratio, BYTES_PER_BYTE_MAX, "bytes for each byte"));
    }
    Ok(())
}

/// The device's bytes for each byte of records, from before the burst until a clean stop.
fn measure(workspace: &Workspace, file_system: FileSystem, ending: Ending) -> Result<f64, Failure> {
    let folder = TemporaryFolder::new(workspace.work(), "written-bytes")?;
    let mount_point = folder.path().join("volume");
    let volume = Disk::mount_as(file_system, &mount_point, VOLUME_BYTES)?;
    let data = mount_point.join("data");
    let log_dirs = format!("log.dirs={}", data.display());
    let setup = Setup {
        settings: &[&log_dirs],
        ..Setup::new(workspace, Kind::Ringlog { shards: 1 }, folder.path())
    };
    let mut server = setup.start()?;
    Connection::open(setup.address())?.create("burst", PARTITIONS, "")?;
    let before = volume.written_bytes()?;
    start_load(workspace, setup.address(), &format!("{BURST} --append"))?.finish()?;
    match ending {
        Ending::Stop => {}
        Ending::Kill => {
            server.kill()?;
            server = setup.start()?;
            Connection::open(setup.address())?;
        }
    }
    server.stop()?;
    let mut record_bytes = 0;
    for partition in 0..PARTITIONS {
        let segment = data.join(format!("burst-{partition}/{:020}.log", 0));
        record_bytes += segment.metadata()?.len();
    }
    Ok((volume.written_bytes()? - before) as f64 / record_bytes as f64)
}
