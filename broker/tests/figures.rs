//! The exported latencies and rates agree with what a client measures.

use std::time::Instant;

use crate::common::eventually;
use crate::common::exposition::Page;
use crate::common::process::{Launch, Process};
use crate::common::records::batch;

const FLAGS: &str = "--shards 1 --memory 64M";
const TIME: &str = "kafka_network_requestmetrics_totaltime_seconds";
const PRODUCE: (&str, &str) = ("request", "Produce");
const JOURNAL: &[(&str, &str)] = &[("op", "journal")];
const WRITES: u32 = 10;

/// Writes one batch at a time. The client's time must cover the requests' latency, and that must
/// cover the journal's, which is at least `delay` seconds for each write.
fn check_writes(broker: &Process, delay: f64) -> Page {
    let mut client = broker.client();
    let topic = client.create("timed", 1);
    client.fetch(&topic, 0, 0);
    let began = Instant::now();
    (0..WRITES).for_each(|_| _ = client.append(&topic, 0, batch(&[b"value"])));
    let measured = began.elapsed().as_secs_f64();
    let has_all = |page: &Page| page.sum(&format!("{TIME}_count"), &[PRODUCE]) >= WRITES.into();
    let page = eventually("fresh metrics", || Some(broker.metrics()).filter(has_all));
    let requests = page.sum(&format!("{TIME}_sum"), &[PRODUCE]);
    let journal = page.sum("ringlog_disk_latency_seconds_sum", JOURNAL);
    println!("the client: {measured} s, the requests: {requests} s, the journal: {journal} s");
    assert!([delay * f64::from(WRITES), journal, requests, measured].is_sorted());
    page
}

#[test]
fn latencies_and_rates_lie_within_what_the_client_has_seen() {
    let began = Instant::now();
    let broker = Launch { flags: FLAGS, ..Launch::default() }.start();
    let page = check_writes(&broker, 0.0);
    // The fetch was answered in the turn that read it.
    assert!(page.sum(&format!("{TIME}_sum"), &[("request", "Fetch")]) > 0.0);
    // The client has made one connection, and the wait for the start another.
    let rate = page.sum("kafka_server_socketservermetrics_connection_creation_rate", &[]);
    assert!((2.0 / began.elapsed().as_secs_f64().max(1.0)..=2.0).contains(&rate), "{rate}");
}

#[test]
#[ignore = "needs strace"]
fn a_delay_of_each_write_shows_in_each_latency() {
    let wrapper = "strace -D -f -qq -o /dev/null -e trace=pwrite64 \
        -e inject=pwrite64:delay_exit=100000";
    let page = check_writes(&Launch { flags: FLAGS, wrapper, ..Launch::default() }.start(), 0.1);
    // The bucket of 100 ms begins at 98 ms.
    let median =
        page.sum("kafka_network_requestmetrics_totaltimems", &[PRODUCE, ("quantile", "0.50")]);
    assert!(median >= 98.0, "{median}");
    let commit = page.sum("kafka_server_raftmetrics_commit_latency_avg", &[]);
    assert!(commit >= 50.0, "{commit}");
}
