//! The memory that thousands of partitions and their producers take. The longest writes and the
//! time of the restart are only printed.

use std::time::{Duration, Instant};

use crate::common::process::{Launch, Signal};
use crate::common::records::{batch, idempotent};

#[test]
#[ignore = "takes minutes, and needs an optimised build"]
fn five_thousand_partitions_checkpoint_within_the_memory_and_keep_their_producers() {
    let flags = "--shards 2 --memory 256M";
    let mut broker = Launch { flags, descriptors: Some(4096), ..Launch::default() }.start();
    let mut client = broker.client();
    client.stream.socket.set_read_timeout(None).expect("no timeout");
    let topic = client.create("wide", 5000);
    for from in (0..5000).step_by(500) {
        client.append_to_all(&topic, from..from + 500, &batch(&[b"in each partition"]));
    }
    for producer in 0..1000 {
        client.append_to_all(&topic, 0..100, &idempotent(producer, 0, 0, 1));
    }
    // Checkpoints start 60 s after startup and are spread over 30 s.
    let begun = Instant::now();
    let mut waits = Vec::new();
    while begun.elapsed() < Duration::from_secs(90) {
        let sent = Instant::now();
        client.append(&topic, 98 + waits.len() as i32 % 4, batch(&[b"beside checkpoints"]));
        waits.push(sent.elapsed());
        std::thread::sleep(Duration::from_millis(2));
    }
    waits.sort_unstable_by(|a, b| b.cmp(a));
    let resident_mib = broker.task().peak_bytes().unwrap() >> 20;
    assert_eq!(broker.lines_with("ERROR"), [""; 0]);
    let restart = broker.restart(Signal::TERM);
    println!("longest writes {:?}, {resident_mib} MiB, restart {restart:?}", &waits[..5]);
    assert_eq!(broker.client().append(&topic, 0, idempotent(0, 0, 0, 1)), 1, "a retry");
    assert!(resident_mib < 256);
}
