//! Carries leaders' proposals for their in-sync replicas to the controller (`broker/KRAFT.md` C10).
//!
//! Invariant: a proposal is sent until the controller has decided it or a newer one replaces it.
//! The leader learns of a change from the metadata log, so only a refusal is reported back.

use std::collections::BTreeMap;

use ringlog_metadata::{TopicPartition, by_topic};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::alter_partition::{
    AlterPartitionRequest, AlterPartitionResponse, BrokerState, PartitionProposal, TopicProposal,
};

use crate::replica::IsrChange;

/// The most partitions in one request, chosen to fit easily into one batch of the controller's log.
const PARTITIONS_MAX: usize = 2000;

/// The proposals of all leaders on one broker.
#[derive(Default)]
pub struct IsrChanges {
    /// The proposals that the controller has not decided yet, each with whether it has been sent.
    undecided: BTreeMap<TopicPartition, (IsrChange, bool)>,
}

impl IsrChanges {
    /// Adds a proposal.
    pub fn propose(&mut self, topic_partition: TopicPartition, change: IsrChange) {
        self.undecided.insert(topic_partition, (change, false));
    }

    /// Whether there is nothing to send.
    pub fn is_empty(&self) -> bool {
        self.undecided.is_empty()
    }

    /// The next request. One is in flight at a time.
    pub fn request(
        &mut self,
        version: i16,
        broker_id: i32,
        broker_epoch: i64,
    ) -> AlterPartitionRequest {
        let proposals = self.undecided.iter_mut().take(PARTITIONS_MAX).map(
            |(topic_partition, (change, sent))| {
                *sent = true;
                let isr = [(broker_id, broker_epoch)].into_iter().chain(change.followers.clone());
                let isr =
                    isr.map(|(broker_id, broker_epoch)| BrokerState { broker_id, broker_epoch });
                // A Ringlog leader needs no recovery after an unclean election, so the default
                // leader recovery state is always correct.
                let mut proposal = PartitionProposal {
                    partition_index: topic_partition.index,
                    leader_epoch: change.leader_epoch,
                    partition_epoch: change.partition_epoch,
                    ..PartitionProposal::default()
                };
                match version {
                    ..3 => proposal.new_isr = isr.map(|member| member.broker_id).collect(),
                    _ => proposal.new_isr_with_epochs = isr.collect(),
                }
                (*topic_partition, proposal)
            },
        );
        let topics =
            by_topic(proposals, |topic_id, partitions| TopicProposal { topic_id, partitions });
        AlterPartitionRequest { broker_id, broker_epoch, topics }
    }

    /// Takes a response. Returns the proposals that were refused although their epochs are current.
    pub fn answered(
        &mut self,
        response: &AlterPartitionResponse,
    ) -> Vec<(TopicPartition, IsrChange)> {
        use ErrorCode::*;
        let mut refused = Vec::new();
        for topic in &response.topics {
            for result in &topic.partitions {
                let topic_partition =
                    TopicPartition { topic: topic.topic_id, index: result.partition_index };
                let Some((change, true)) = self.undecided.get(&topic_partition) else { continue };
                match result.error_code {
                    IneligibleReplica | OperationNotAttempted => {
                        refused.push((topic_partition, change.clone()))
                    }
                    None | NewLeaderElected | FencedLeaderEpoch | InvalidUpdateVersion => {}
                    InvalidRequest | UnknownTopicId | UnknownTopicOrPartition => {}
                    _ => continue,
                }
                self.undecided.remove(&topic_partition);
            }
        }
        refused
    }

    /// Whether the last response has left a proposal of its request undecided.
    pub fn has_unanswered(&self) -> bool {
        self.undecided.values().any(|(_, sent)| *sent)
    }
}
