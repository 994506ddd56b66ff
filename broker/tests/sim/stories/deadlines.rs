//! Requests that wait for a stalled disk or for the controller are answered by their deadline.

use std::time::Duration;

use ringlog_shard::sim;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::describe_quorum::{self, DescribeQuorumRequest, DescribeQuorumResponse};
use ringlog_wire::api::fetch::{self, FetchRequest, FetchResponse};

use super::{Setup, Story, seconds, tell};
use crate::clients::requests::fetch_request;
use crate::clients::{Connection, Failure};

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
async fn fetch_both(client: &mut Connection) -> (Duration, Vec<bool>) {
    let request = FetchRequest { max_wait_ms: 700, ..fetch_request(&["old", "new"], 0) };
    let began = sim::elapsed();
    let response: FetchResponse =
        client.call(&fetch::API, 12, &request).await.expect("the broker answers");
    let partitions = response.responses.iter().map(|topic| &topic.partitions[0]);
    assert!(partitions.clone().all(|it| it.error_code.is_none()), "{response:?}");
    let has_records = partitions.map(|it| it.records.as_ref().is_some_and(|it| !it.is_empty()));
    (sim::elapsed() - began, has_records.collect())
}

#[test]
fn a_fetch_does_not_wait_for_a_stalled_read_twice_in_a_row() {
    for shards in [1, 2, 3] {
        tell(Setup { shards, ..ONE_SHARD }, async |story| {
            write_old_and_new(&story).await;
            let mut client = story.connect(1);
            story.broker(1).machine.stall_disk(seconds(5));

            let (took, has_records) = fetch_both(&mut client).await;
            assert_eq!(has_records, [false, true]);
            assert!((700..800).contains(&took.as_millis()), "the first fetch took {took:?}");

            // The second fetch waits, or a disk that is always slow would never deliver a record.
            assert_eq!(fetch_both(&mut client).await.1, [true, true]);
        });
    }
}

#[test]
fn a_search_by_time_on_a_stalled_disk_times_out_before_its_client_does() {
    tell(ONE_SHARD, async |story| {
        write_old_and_new(&story).await;
        story.broker(1).machine.stall_disk(seconds(28));
        let found = story.connect(1).list_offset("old", 0, 1).await;
        assert_eq!(found, Err(Failure::Code(ErrorCode::RequestTimedOut)));
    });
}

#[test]
#[ignore = "takes seconds"]
fn thousands_of_questions_that_waited_are_answered() {
    tell(Setup { shards: 2, ..ONE_SHARD }, async |story| {
        // The requests queue up in the broker meanwhile.
        story.cut_off_controllers(seconds(1));
        let mut clients: Vec<_> = (0..62).map(|_| story.connect(1)).collect();
        let question = DescribeQuorumRequest { topics: Vec::new() };
        for client in &mut clients {
            for _ in 0..64 {
                client.send(&describe_quorum::API, 2, &question);
            }
        }
        for client in &mut clients {
            for _ in 0..64 {
                let told = client.receive::<DescribeQuorumResponse>(&describe_quorum::API, 2).await;
                assert_eq!(told.map(|it| it.error_code), Ok(ErrorCode::None));
            }
        }
    });
}
