//! Requests that wait for a stalled disk are answered at their deadline.

use std::time::Duration;

use ringlog_client::requests;
use ringlog_shard::sim;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::fetch::{self, FetchRequest, FetchResponse};
use ringlog_wire::api::list_offsets::{self, ListOffsetsResponse};

use super::{Setup, Story, WAIT_MAX, seconds, tell};
use crate::clients::Client;

const ONE_SHARD: Setup = Setup { brokers: 1, shards: 1, ..Setup::DEFAULT };

/// Leaves one record of topic `old` only on the disk, and one of topic `new` in memory.
async fn write_old_and_new(story: &Story) {
    story.create_topic("old", 1, &[1], &[]).await;
    story.create_topic("new", 1, &[1], &[]).await;
    story.produce("old", "on the disk").await;
    story.stop(1).await;
    story.start(1).await;
    story.produce("new", "in memory").await;
}

/// Fetches both topics from their start. Returns how long that took, and which had records.
async fn fetch_both(story: &Story, client: &mut Client) -> (Duration, Vec<bool>) {
    let topic = |name| requests::fetch(name, [(0, 0)], 1 << 20).topics.remove(0);
    let topics = vec![topic("old"), topic("new")];
    let request =
        FetchRequest { topics, max_wait_ms: 700, session_epoch: -1, ..Default::default() };
    let (began, port) = (sim::elapsed(), story.broker(1).address.port());
    let response: FetchResponse =
        client.call(port, &fetch::API, 12, &request).await.expect("the broker answers");
    let partitions = response.responses.iter().map(|topic| &topic.partitions[0]);
    let has_records = partitions.map(|it| it.records.as_ref().is_some_and(|it| !it.is_empty()));
    (sim::elapsed() - began, has_records.collect())
}

#[test]
fn a_fetch_does_not_wait_for_a_stalled_read_twice_in_a_row() {
    tell(ONE_SHARD, async |story| {
        write_old_and_new(&story).await;
        let mut client = Client::new(story.cluster.clone());
        client.timeout = WAIT_MAX;
        story.broker(1).machine.stall_disk(seconds(5));

        let (took, has_records) = fetch_both(&story, &mut client).await;
        assert_eq!(has_records, [false, true]);
        assert!((700..800).contains(&took.as_millis()), "the first fetch took {took:?}");

        // The second fetch waits, or a disk that is always slow would never deliver a record.
        assert_eq!(fetch_both(&story, &mut client).await.1, [true, true]);
    });
}

#[test]
fn a_search_by_time_on_a_stalled_disk_times_out_before_its_client_does() {
    tell(ONE_SHARD, async |story| {
        write_old_and_new(&story).await;
        story.broker(1).machine.stall_disk(seconds(28));
        let request = requests::list_offsets("old", [(0, 1)]);
        let response: ListOffsetsResponse =
            story.call(1, &list_offsets::API, 7, &request).await.expect("the broker answers");
        assert_eq!(response.topics[0].partitions[0].error_code, ErrorCode::RequestTimedOut);
    });
}
