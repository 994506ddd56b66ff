//! How soon a new replica of the large partition is in sync, with and without tiering.
//!
//! The time runs from the request that adds the replica until the leader's metadata shows it in the
//! ISR. Both runs have the same batches and segment size, and no throttle.

use std::time::Instant;

use ringlog_loadgen::options::IsolationLevel;
use ringlog_testkit::{Failure, process, wait_until};

use super::large::{Large, TOPIC};
use crate::data_dir::used_bytes;
use crate::promises::Promises;

/// How many times sooner the replica must be in sync with tiering.
const RATIO_MIN: f64 = 10.0;

/// Measures both. The tiered partition is deleted before the other one is written.
pub fn run(mut tiered: Large<'_>, promises: &mut Promises) -> Result<(), Failure> {
    let workspace = tiered.cluster.workspace;
    let sizes = tiered.sizes;
    let with = add_replica(&tiered, "with tiering", promises)?;
    tiered.connect(1)?.reassign(TOPIC, &[2])?;
    let mut connection = tiered.connect_to_leader(2)?;
    let count = tiered.stream.check(&mut connection, IsolationLevel::ReadCommitted)?;
    let what = "batches verified with read_committed when the new replica leads";
    promises.row(what, count.to_string(), "all".into(), count > 0);
    drop(tiered);

    let without = add_replica(&Large::write(workspace, sizes, None)?, "without tiering", promises)?;
    promises.of_speed(|it| it.at_least("sooner with tiering", without / with, RATIO_MIN, "times"));
    Ok(())
}

/// Adds a replica on broker 2, and returns the seconds until it is in sync.
fn add_replica(large: &Large<'_>, what: &str, promises: &mut Promises) -> Result<f64, Failure> {
    let data = large.cluster.data(2);
    // The disk must not be busy with earlier writes.
    process::run("sync", ["-f".as_ref(), data.as_os_str()])?;
    let mut connection = large.connect(1)?;
    let began = Instant::now();
    connection.reassign(TOPIC, &[1, 2])?;
    wait_until("the new replica is in sync", || Ok(connection.isr(TOPIC)?.contains(&2)))?;
    let seconds = began.elapsed().as_secs_f64();
    let megabytes = used_bytes(&data.join(format!("{TOPIC}-0"))) / 1_000_000;
    let found = format!("{seconds:.2} s, with {megabytes} MB on its disk");
    promises.note(&format!("in sync {what}"), found);
    Ok(seconds)
}
