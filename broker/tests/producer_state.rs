//! The state of idempotent producers stays within its memory budget and survives restarts.

use ringlog_wire::batch::BatchOptions;

use crate::common::eventually;
use crate::common::process::{Launch, Signal};
use crate::common::records::{batch_of_size, build, idempotent};

#[test]
fn a_clean_restart_knows_five_batches_without_reading_the_log() {
    let mut broker = Launch { flags: "--shards 1 --memory 64M", ..Launch::default() }.start();
    let mut client = broker.client();
    let topic = client.create("busy", 1);
    let mut offsets = Vec::new();
    for sequence in 0..5 {
        for _ in 0..4 {
            client.append(&topic, 0, batch_of_size(1_000_000));
        }
        offsets.push(client.append(&topic, 0, idempotent(7, 0, sequence, 1)));
    }
    broker.restart(Signal::TERM);
    let read = broker.task().bytes_read().unwrap();
    assert!(read < 4_000_000, "{read} bytes of 20 MB were read");
    let mut client = broker.client();
    let retried = (0..5).map(|sequence| client.append(&topic, 0, idempotent(7, 0, sequence, 1)));
    assert_eq!(retried.collect::<Vec<_>>(), offsets);
}

#[test]
#[ignore = "takes seconds"]
fn beyond_the_budget_the_longest_silent_are_forgotten_and_counted() {
    const PARTITIONS: i32 = 50;
    const PRODUCERS: i64 = 1000;
    let flags = "--shards 1 --memory 32M --set log.flush.offset.checkpoint.interval.ms=2000";
    let broker = Launch { flags, ..Launch::default() }.start();
    let mut client = broker.client();
    let topic = client.create("crowded", PARTITIONS);
    // With old timestamps, the producers would expire on a slow machine before they are too many.
    let now_ms = ringlog_client::wall_ms();
    let first_batch = |producer_id| {
        let options = BatchOptions { producer_epoch: 0, base_sequence: 0, ..Default::default() };
        build(BatchOptions { producer_id, ..options }, now_ms, &[b"once"])
    };
    for producer in 0..PRODUCERS {
        client.append_to_all(&topic, 0..PARTITIONS, &first_batch(producer));
    }
    let page = broker.metrics();
    let of = [("use", "producers")];
    let used = page.sum("ringlog_memory_used_bytes", &of);
    assert!(used > 0.0 && used <= page.sum("ringlog_memory_budget_bytes", &of));
    assert!(page.sum("ringlog_producers_evicted_total", &[]) > 0.0);
    for recent in PRODUCERS - 300..PRODUCERS {
        assert_eq!(client.append(&topic, 0, first_batch(recent)), recent, "a retry");
    }
    eventually("a warning", || broker.lines_with("raise --memory").pop());
}
