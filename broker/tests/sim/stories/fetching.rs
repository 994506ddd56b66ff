//! The fetch path: a log that changes under the read cache, and sends without a copy.

use ringlog_shard::sim::{self, DiskFault};

use super::records::record;
use super::{Setup, Story, seconds, tell};

#[test]
fn the_read_cache_does_not_bring_truncated_records_back() {
    tell(Setup { shards: 1, ..Setup::DEFAULT }, async |story| {
        story.create_topic("orders", 1, &[1, 2, 3], &[]).await;
        story.produce("orders", "first").await;
        // Only broker 1 gets the second record. It then reopens its log, which empties the caches.
        for follower in [2, 3] {
            let one = story.broker(1).machine;
            let other = story.broker(follower).machine;
            sim::partition(one.ip(), other.ip(), seconds(8));
        }
        story.try_produce(1, "orders", &[0], 1, &record(None, Some("lost"))).await;
        reopen_log(&story).await;
        // This disk read also caches the record behind the high watermark.
        assert_eq!(story.consume("orders", 0).await, ["first"]);
        assert_eq!(story.stored(1, "orders-0")[..2], ["first", "lost"]);
        let cached = r#"ringlog_memory_used_bytes{shard="0",use="read_cache"}"#;
        assert!(story.metric(1, cached).await > 0);

        story.elect("orders", 2).await;
        story.produce("orders", "second").await;
        story.wait_for_isr("orders", &[1, 2, 3]).await;
        story.elect("orders", 1).await;
        story.produce("orders", "third").await;
        assert_eq!(story.consume("orders", 0).await, ["first", "second", "third"]);
    });
}

/// Makes a write to `orders` fail on broker 1, and waits until the broker has reopened the log.
async fn reopen_log(story: &Story) {
    let machine = story.broker(1).machine;
    machine.fail_disk(DiskFault::Write, 100, seconds(1) / 10);
    let codes = story.try_produce(1, "orders", &[0], 1, &record(None, Some("refused"))).await;
    assert!(!codes[0].is_none(), "the write fails");
    sim::sleep(seconds(3)).await;
}

#[test]
fn large_replies_are_sent_without_a_copy_by_default() {
    tell(Setup::DEFAULT, async |story| {
        story.create_topic("orders", 1, &[1, 2, 3], &[]).await;
        let value = "x".repeat(100_000);
        for _ in 0..5 {
            story.produce("orders", &value).await;
        }
        assert_eq!(story.consume("orders", 0).await.len(), 5);
        // The broker counts a send when it has completed.
        sim::sleep(seconds(1)).await;
        let sent = async |path: &str| {
            story.metric(1, &format!("ringlog_sent_bytes_total{{path=\"{path}\"}}")).await
        };
        // Two followers and one consumer have fetched the records.
        assert!(sent("zerocopy").await > 3 * 500_000);
        assert!((1..100_000).contains(&sent("copy").await), "small replies are copied");
    });
}
