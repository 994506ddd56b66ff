//! Records beyond `--memory` stay cached in memory that Linux can take back.

use std::ops::Range;

use crate::common::client::{Client, Topic};
use crate::common::process::{Launch, Process};
use crate::common::records::{batch, values};
use crate::common::{eventually, wait_until};

const VALUE_BYTES: usize = 1_000_000;

fn value(offset: i64) -> Vec<u8> {
    vec![1 + (offset % 255) as u8; VALUE_BYTES]
}

fn spare_bytes(broker: &Process) -> f64 {
    broker.metrics().sum("ringlog_memory_used_bytes", &[("use", "spare_cache")])
}

/// Writes until spare memory has `megabytes`, and returns the end offset. With the pool, they must
/// stay below 256 MiB, because only the machine's idle time lets the caches grow further.
pub fn fill(broker: &Process, client: &mut Client, topic: &Topic, megabytes: u32) -> i64 {
    let mut end = 0;
    wait_until("spare memory to fill", || {
        for _ in 0..4 {
            end = 1 + client.append(topic, 0, batch(&[&value(end)]));
        }
        spare_bytes(broker) >= f64::from(megabytes << 20)
    });
    end
}

pub fn check(client: &mut Client, topic: &Topic, offsets: Range<i64>) {
    for offset in offsets {
        let mut found = Vec::new();
        // A slow disk may cut a fetch short.
        wait_until("the record", || {
            found = values(&client.fetch(topic, 0, offset).records.unwrap());
            !found.is_empty()
        });
        assert!(found == [value(offset)], "the record at {offset} has changed");
    }
}

#[test]
#[ignore = "takes seconds"]
fn records_beyond_the_memory_are_served_without_the_disk_until_their_topic_is_deleted() {
    let flags = "--shards 1 --memory 32M --spare-memory 128M";
    let broker = Launch { flags, ..Launch::default() }.start();
    let mut client = broker.client();
    let topic = client.create("t", 1);
    let end = fill(&broker, &mut client, &topic, 64);
    check(&mut client, &topic, end - 60..end);
    // The broker caches its page of metrics, so the first one may be from before the reads.
    let metrics = eventually("the reads from spare memory", || {
        let page = broker.metrics();
        (page.sum("ringlog_spare_memory_served_bytes_total", &[]) > 20e6).then_some(page)
    });
    assert_eq!(metrics.sum("ringlog_disk_bytes_total", &[("op", "read")]), 0.0);

    client.delete("t");
    wait_until("spare memory to be empty", || spare_bytes(&broker) == 0.0);
}
