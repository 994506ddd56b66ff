//! A follower's side of an incremental fetch session (KIP-227): a request names only the partitions
//! whose position has changed, so idle partitions cost nothing.

use std::collections::BTreeMap;

use ringlog_metadata::{TopicPartition, by_topic};
use ringlog_wire::api::fetch::{FetchPartition, FetchRequest, FetchTopic, ForgottenTopic};

use crate::fetch_session::next_epoch;
use crate::replica::FetchPosition;

/// The positions that one leader knows of this follower.
#[derive(Debug, Default)]
pub struct FollowerSession {
    id: i32,
    /// The session epoch of the next request. Epoch 0 asks for a new session and closes the session
    /// `id`.
    epoch: i32,
    positions: BTreeMap<TopicPartition, FetchPosition>,
    /// The number of full fetch requests so far. Each starts at a different partition, so that no
    /// partition starves if the leader has no room for a session.
    full_requests: usize,
}

impl FollowerSession {
    /// The position that the last request has stated for a partition.
    pub fn position(&self, topic_partition: TopicPartition) -> Option<FetchPosition> {
        self.positions.get(&topic_partition).copied()
    }

    /// Whether it has no partition.
    pub fn is_empty(&self) -> bool {
        self.positions.is_empty()
    }

    /// Completes `request` with the session and its `changes`: new positions, or `None` for
    /// partitions to leave out from now on.
    pub fn request(
        &mut self,
        request: FetchRequest,
        changes: Vec<(TopicPartition, Option<FetchPosition>)>,
        partition_max_bytes: i32,
    ) -> FetchRequest {
        let mut named = Vec::new();
        let mut forgotten = Vec::new();
        for (topic_partition, position) in changes {
            match position {
                Some(new) if self.positions.insert(topic_partition, new) != position => {
                    named.push((topic_partition, new))
                }
                None if self.positions.remove(&topic_partition).is_some() => {
                    forgotten.push((topic_partition, topic_partition.index))
                }
                _ => {}
            }
        }
        if self.epoch == 0 {
            named = self
                .positions
                .iter()
                .map(|(topic_partition, position)| (*topic_partition, *position))
                .collect();
            named.rotate_left(self.full_requests % self.positions.len().max(1));
            self.full_requests += 1;
            forgotten.clear();
        }
        let named = named.into_iter().map(|(topic_partition, position)| {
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
        FetchRequest {
            session_id: self.id,
            session_epoch: self.epoch,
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

    /// Drops a partition without telling the leader, so the caller has to [reset](Self::reset) the
    /// session before its next request. Returns whether the session had the partition.
    pub fn forget(&mut self, topic_partition: TopicPartition) -> bool {
        self.positions.remove(&topic_partition).is_some()
    }

    /// Records a successful response. `session_id` is 0 if the leader has created no session.
    pub fn answered(&mut self, session_id: i32) {
        self.id = session_id;
        self.epoch = if session_id == 0 { 0 } else { next_epoch(self.epoch) };
    }

    /// Gives the session up after a failed request, and returns its partitions.
    pub fn reset(&mut self) -> impl Iterator<Item = TopicPartition> + use<> {
        self.epoch = 0;
        std::mem::take(&mut self.positions).into_keys()
    }
}

#[cfg(test)]
mod tests {
    use ringlog_wire::Uuid;

    use super::*;

    const FIRST: TopicPartition = TopicPartition { topic: Uuid([7; 16]), index: 0 };
    const SECOND: TopicPartition = TopicPartition { index: 1, ..FIRST };

    fn at(offset: i64) -> Option<FetchPosition> {
        Some(FetchPosition { leader_epoch: 1, offset, last_epoch: 1, log_start: 0 })
    }

    fn named(request: &FetchRequest) -> Vec<i32> {
        request.topics.iter().flat_map(|it| &it.partitions).map(|it| it.partition).collect()
    }

    #[test]
    fn a_session_names_only_changes_and_full_requests_rotate() {
        let mut session = FollowerSession::default();
        let mut fetch = |changes, granted_id| {
            let request = session.request(FetchRequest::default(), changes, 1);
            session.answered(granted_id);
            request
        };
        assert_eq!(named(&fetch(vec![(FIRST, at(0)), (SECOND, at(0))], 0)), [0, 1]);
        assert_eq!(named(&fetch(vec![], 77)), [1, 0]);
        let request = fetch(vec![(FIRST, at(0)), (SECOND, at(5))], 77);
        assert_eq!((request.session_id, request.session_epoch, named(&request)), (77, 1, vec![1]));
        assert_eq!(fetch(vec![(FIRST, None)], 77).forgotten_topics_data[0].partitions, [0]);
        assert_eq!(session.reset().collect::<Vec<_>>(), [SECOND]);
    }
}
