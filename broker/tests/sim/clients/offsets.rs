//! Commits a group's offsets, and fetches those of all groups.

use ringlog_client::requests;
use ringlog_shard::sim;
use ringlog_wire::api::find_coordinator::KEY_GROUP;
use ringlog_wire::api::offset_commit::{self, OffsetCommitResponse};
use ringlog_wire::api::offset_fetch::{
    self, OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics,
    OffsetFetchResponse,
};

use super::{Client, Failure, Outcome, PLAIN_GROUP, TOPICS, TRANSACTIONAL_IDS};
use crate::history::{FetchedOffset, OffsetCommit, Partition};

/// The first version of OffsetCommit and OffsetFetch that identifies topics by id (KIP-848).
const VERSION_BY_ID: i16 = 10;
/// The last version that uses topic names. Its responses can be checked only if no topic changes.
pub const VERSION_BY_NAME: i16 = 9;

pub async fn act(client: &mut Client) -> Outcome {
    let is_plain = client.random.percent(50);
    let group = if is_plain { PLAIN_GROUP } else { client.random.pick(&TRANSACTIONAL_IDS) };
    fetch(client, group, VERSION_BY_ID).await.and(commit(client).await)
}

/// Records a commit that is about to be sent, and returns the offset to commit.
pub fn record_commit(
    client: &Client,
    group: &'static str,
    partition: Partition,
    transaction: Option<usize>,
) -> usize {
    let commits = &mut client.history().commits;
    let sent = sim::elapsed();
    commits.push(OffsetCommit { group, partition, transaction, sent, acknowledged: None });
    commits.len() - 1
}

pub async fn commit(client: &mut Client) -> Outcome {
    let of = client.pick_partition(&TOPICS).await?;
    let port = client.coordinator(KEY_GROUP, PLAIN_GROUP).await?;
    let offset = record_commit(client, PLAIN_GROUP, of, None);
    let mut request = requests::offset_commit(PLAIN_GROUP, of.topic, [of.index], offset as i64, "");
    request.topics[0].topic_id = of.topic_id;
    let response: OffsetCommitResponse =
        client.call(port, &offset_commit::API, VERSION_BY_ID, &request).await?;
    Failure::of(response.topics[0].partitions[0].error_code)?;
    client.history().commits[offset].acknowledged = Some(sim::elapsed());
    Ok(())
}

/// Fetches the group's stable offsets of all partitions. Returns the first failure.
pub async fn fetch(client: &mut Client, group: &'static str, version: i16) -> Outcome {
    let all: Vec<Partition> = client.leaders().await?.keys().copied().collect();
    let port = client.coordinator(KEY_GROUP, group).await?;
    let topics = all.chunk_by(|a, b| a.topic_id == b.topic_id).map(|of| OffsetFetchRequestTopics {
        name: of[0].topic.into(),
        topic_id: of[0].topic_id,
        partition_indexes: of.iter().map(|partition| partition.index).collect(),
    });
    let topics = Some(topics.collect());
    let groups =
        vec![OffsetFetchRequestGroup { group_id: group.into(), topics, ..Default::default() }];
    let request = OffsetFetchRequest { groups, require_stable: true, ..Default::default() };
    let sent = sim::elapsed();
    let response: OffsetFetchResponse =
        client.call(port, &offset_fetch::API, version, &request).await?;
    Failure::of(response.groups[0].error_code)?;
    let mut outcome = Ok(());
    for partition in all {
        let topic = response.groups[0]
            .topics
            .iter()
            .filter(|it| it.topic_id == partition.topic_id || it.name == partition.topic);
        let found =
            topic.flat_map(|it| &it.partitions).find(|it| it.partition_index == partition.index);
        let found = found.expect("every partition is answered");
        if found.error_code.is_none() {
            let span = sent..sim::elapsed();
            let commit = found.committed_offset.try_into().ok();
            let may_be_stale = client.target.may_be_deposed(port, sent);
            let fetched = FetchedOffset { group, partition, span, commit, may_be_stale };
            client.history().fetched_offsets.push(fetched);
        }
        outcome = outcome.and(Failure::of(found.error_code));
    }
    outcome
}
