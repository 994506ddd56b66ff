//! The Fetch requests of a replica, or of a mirror, within their session.

use ringlog_client_core::{FetchSession, SessionRequest};
use ringlog_metadata::{TopicPartition, by_topic};
use ringlog_wire::api::fetch::{FetchPartition, FetchRequest, FetchTopic, ForgottenTopic};

use crate::replica::FetchPosition;

/// The positions that one leader knows of this broker's replicas.
pub type ReplicaFetchSession = FetchSession<TopicPartition, FetchPosition>;

/// Completes `request` with what the session has to say.
pub fn with_session(
    request: FetchRequest,
    session: SessionRequest<TopicPartition, FetchPosition>,
    partition_max_bytes: i32,
) -> FetchRequest {
    let named = session.named.into_iter().map(|(topic_partition, position)| {
        let partition = FetchPartition {
            partition: topic_partition.index,
            current_leader_epoch: position.leader_epoch,
            fetch_offset: position.offset,
            last_fetched_epoch: position.last_epoch,
            log_start_offset: position.log_start,
            partition_max_bytes,
            ..FetchPartition::default()
        };
        (topic_partition, partition)
    });
    let forgotten = session.forgotten.into_iter().map(|partition| (partition, partition.index));
    FetchRequest {
        session_id: session.id,
        session_epoch: session.epoch,
        topics: by_topic(named, |topic_id, partitions| FetchTopic {
            topic: String::new(),
            topic_id,
            partitions,
        }),
        forgotten_topics_data: by_topic(forgotten, |topic_id, partitions| ForgottenTopic {
            topic: String::new(),
            topic_id,
            partitions,
        }),
        ..request
    }
}
