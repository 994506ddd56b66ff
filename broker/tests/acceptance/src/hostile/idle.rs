//! Measures the cost of thousands of idle connections.

use ringlog_testkit::Failure;

use super::harness::{Harness, MIB, settled_resident};
use super::socket;

/// The limit on the broker's resident memory per idle connection.
const CONNECTION_BYTES_MAX: f64 = 10.0 * 1024.0;

pub fn run(harness: &mut Harness<'_>) -> Result<(), Failure> {
    let folder = harness.folder()?;
    let setup = harness.setup(&folder, &["--memory", "128M"], &[]);
    let server = setup.start()?;
    let prober = setup.probe(None)?;
    let alone = harness.good_client(&setup)?;
    let before = settled_resident(&server)?;
    let started = std::time::Instant::now();
    let count = harness.pace.idle_connections;
    let mut connections = Vec::with_capacity(count);
    for _ in 0..count {
        connections.push(socket::connect_and_greet(setup.address())?);
    }
    let per_second = count as f64 / started.elapsed().as_secs_f64();
    let after = settled_resident(&server)?;
    let beside = harness.good_client(&setup)?;
    // Check on a sample that the broker has not closed the idle connections.
    for stream in connections.iter_mut().step_by(97) {
        socket::ask(stream, &crate::raw::api_versions(2))?;
    }
    let used = server.task().running_time()?;
    std::thread::sleep(std::time::Duration::from_secs(2));
    let used = (server.task().running_time()? - used).as_secs_f64() / 2.0;
    drop(connections);
    let gone = settled_resident(&server)?;
    prober.finish(&mut harness.promises)?;
    server.stop()?;
    harness.promises.note("idle connections", count.to_string());
    harness.promises.note("accepted and answered", format!("{per_second:.0} a second"));
    let each = (after - before) / count as f64;
    harness.promises.at_most("memory of each", each, CONNECTION_BYTES_MAX, "bytes");
    harness.promises.note("memory with them", format!("{:.1} MiB", after / MIB));
    harness.promises.note("memory after them", format!("{:.1} MiB", gone / MIB));
    harness.promises.note("cpu of the idle broker", format!("{:.2} %", used * 100.0));
    harness.compare_p99("good client's p99", &alone, &beside);
    Ok(())
}
