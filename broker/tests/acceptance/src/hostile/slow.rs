//! Slow clients, and clients that only connect and disconnect.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::anyhow;
use ringlog_testkit::{Failure, process};

use super::harness::{Harness, MIB, P99s, settled_resident};
use super::socket;
use crate::cluster::harness::words;
use crate::raw;

const MEMORY: &str = "128M";
const MEMORY_MIB: f64 = 128.0;
/// The memory allowed on top of `--memory`, for receive buffers, connections and the program.
const BESIDES_MIB: f64 = 96.0;
const TOPIC: &str = "read";
/// The number of messages in the topic. They do not all fit into the broker's memory.
const TOPIC_MESSAGES: &str = "3000000";
const FETCHES: usize = 20;
const FETCH_BYTES: i32 = 4 << 20;
const DRIBBLE_EVERY: Duration = Duration::from_millis(100);
const CHURN_THREADS: usize = 4;

pub fn run(harness: &mut Harness<'_>) -> Result<(), Failure> {
    let folder = harness.folder()?;
    let setup = harness.setup(&folder, &["--memory", MEMORY], &[]);
    let server = setup.start()?;
    let prober = setup.probe(None)?;
    let sizes = "--partitions 4 --message-bytes 100 --batch-messages 500";
    let fill = format!("--topic {TOPIC} --messages {TOPIC_MESSAGES} {sizes}");
    harness.loadgen.run("produce", setup.address(), &words(&fill))?;
    let alone = harness.good_client(&setup)?;

    let readers = slow_readers(harness, setup.address())?;
    let beside = harness.good_client(&setup)?;
    let resident = settled_resident(&server)? / MIB;
    harness.promises.note("slow readers", readers.len().to_string());
    harness.promises.at_most("memory with slow readers", resident, MEMORY_MIB + BESIDES_MIB, "MiB");
    harness.compare_p99("good client's p99 beside slow readers", &alone, &beside);
    drop(readers);

    let beside = beside_dribblers(harness, setup.address(), |harness| harness.good_client(&setup))?;
    let resident = settled_resident(&server)? / MIB;
    harness.promises.note("slow writers", harness.pace.slow_connections.to_string());
    harness.promises.at_most(
        "memory after slow writers",
        resident,
        MEMORY_MIB + BESIDES_MIB,
        "MiB",
    );
    harness.compare_p99("good client's p99 beside slow writers", &alone, &beside);

    let (beside, connects) =
        with_connection_churn(setup.address(), || harness.good_client(&setup))?;
    let resident = settled_resident(&server)? / MIB;
    harness.promises.note("connections that came and went", connects.to_string());
    harness.promises.at_most("memory after them", resident, MEMORY_MIB + BESIDES_MIB, "MiB");
    harness.compare_p99("good client's p99 beside comers and goers", &alone, &beside);
    prober.finish(&mut harness.promises)?;
    server.stop()
}

/// Opens connections that send large fetches and never read the responses.
fn slow_readers(harness: &Harness<'_>, address: SocketAddr) -> Result<Vec<TcpStream>, Failure> {
    let questions = raw::fetch(TOPIC, 4, FETCH_BYTES).repeat(FETCHES);
    let connect = |_| {
        let mut stream = socket::connect(address)?;
        stream.write_all(&questions)?;
        Ok(stream)
    };
    (0..harness.pace.slow_connections).map(connect).collect()
}

/// Calls `meanwhile` while connections send large requests one byte at a time.
fn beside_dribblers(
    harness: &Harness<'_>,
    address: SocketAddr,
    meanwhile: impl FnOnce(&Harness<'_>) -> Result<P99s, Failure>,
) -> Result<P99s, Failure> {
    let frame = raw::produce(TOPIC, 0, 1, 1 << 20);
    let connect = |_| {
        let mut stream = socket::connect(address)?;
        // Send the first 32 KiB at once, so that the broker has to buffer them.
        stream.write_all(&frame[..32 << 10])?;
        Ok(stream)
    };
    let mut streams: Vec<TcpStream> =
        (0..harness.pace.slow_connections).map(connect).collect::<Result<_, Failure>>()?;
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            let mut at = 32 << 10;
            while !is_over.load(Ordering::Relaxed) {
                for stream in &mut streams {
                    // The broker may close connections that hold too much memory.
                    let _ = stream.write_all(&frame[at..=at]);
                }
                at = (at + 1).min(frame.len() - 2);
                thread::sleep(DRIBBLE_EVERY);
            }
        });
        let report = meanwhile(harness);
        is_over.store(true, Ordering::Relaxed);
        report
    })
}

/// Calls `meanwhile` while other threads open and close connections as fast as possible.
fn with_connection_churn(
    address: SocketAddr,
    meanwhile: impl FnOnce() -> Result<P99s, Failure>,
) -> Result<(P99s, u64), Failure> {
    let is_over = AtomicBool::new(false);
    let connects = AtomicU64::new(0);
    let report = thread::scope(|scope| {
        for index in 0..CHURN_THREADS {
            let is_over = &is_over;
            let connects = &connects;
            scope.spawn(move || {
                process::yield_to_others().map_err(|failure| anyhow!("{failure}"))?;
                while !is_over.load(Ordering::Relaxed) {
                    // One thread sends a request on each connection. The others only connect.
                    let met = match index {
                        0 => socket::connect_and_greet(address),
                        _ => socket::connect(address),
                    };
                    connects.fetch_add(u64::from(met.is_ok()), Ordering::Relaxed);
                }
                anyhow::Ok(())
            });
        }
        let report = meanwhile();
        is_over.store(true, Ordering::Relaxed);
        report
    })?;
    Ok((report, connects.into_inner()))
}
