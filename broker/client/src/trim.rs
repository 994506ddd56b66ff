//! Deletes the oldest messages of a topic (DeleteRecords, KIP-107). A plan comes first, so that the
//! user sees what will be lost.

use std::collections::BTreeMap;

use ringlog_wire::ErrorCode;
use ringlog_wire::api::delete_records::{self, DeleteRecordsResponse};
use serde::{Deserialize, Serialize};

use crate::consumer::{Consumer, ReadOptions, StartPosition};
use crate::error::{Error, ErrorKind, Result, check_topic};
use crate::handle::Admin;
use crate::requests;
use crate::words::counted;

/// The messages that one partition is to lose.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordsToDelete {
    /// The partition's index.
    pub partition: i32,
    /// Its first offset now.
    pub start: i64,
    /// Its first offset afterwards.
    pub before: i64,
    /// The offset behind its newest message. Nothing remains if that is `before`.
    #[serde(default)]
    pub end: i64,
}

/// What the user should know of a plan for `first_kept` besides its offsets, in sentences.
pub fn trim_remarks(plan: &[RecordsToDelete], first_kept: &StartPosition) -> Vec<String> {
    let mut remarks = Vec::new();
    let emptied = plan.iter().filter(|it| it.before >= it.end).count();
    if emptied > 0 {
        let partitions = counted(emptied, "partition", "partitions");
        remarks.push(format!("No message will remain in {partitions}."));
    }
    // Producers choose the times, so a partition need not be in their order.
    if matches!(first_kept, StartPosition::Time(_)) && emptied < plan.len() {
        remarks.push(
            "A partition keeps its first message from that time on, and all that follow it, even \
             those with older times."
                .into(),
        );
    }
    remarks
}

impl Admin {
    /// Plans to delete all messages that a reader would skip if it began at `first_kept`. It covers
    /// the chosen partitions, or all if none is chosen. Partitions that lose nothing are left out.
    ///
    /// # Errors
    /// The topic or a partition does not exist, or a partition has no leader.
    pub fn plan_trim(
        &mut self,
        topic: &str,
        partitions: &[i32],
        first_kept: StartPosition,
    ) -> Result<Vec<RecordsToDelete>> {
        let keys = self.partitions(topic, partitions)?;
        let mut offsets_at = |start| {
            let partitions = partitions.to_vec();
            let options = ReadOptions { partitions, start, ..ReadOptions::new(topic) };
            Consumer::open(self, &options).map(|consumer| consumer.positions())
        };
        let starts = offsets_at(StartPosition::Beginning)?;
        let kept = offsets_at(first_kept)?;
        let ends = offsets_at(StartPosition::End)?;
        let mut plan = Vec::new();
        for (_, partition) in keys {
            let [Some(&start), Some(&before), Some(&end)] =
                [&starts, &kept, &ends].map(|it| it.get(&partition))
            else {
                let why = format!("the leader of {topic}-{partition} does not answer");
                return Err(Error::new(ErrorKind::Unavailable, why));
            };
            if start < before {
                plan.push(RecordsToDelete { partition, start, before, end });
            }
        }
        Ok(plan)
    }

    /// Deletes the messages of a plan on all replicas.
    ///
    /// # Errors
    /// The user lacks Delete on the topic, or the topic is only compacted. Some partitions may have
    /// lost their messages already.
    pub fn trim(&mut self, topic: &str, plan: &[RecordsToDelete]) -> Result<()> {
        // In the protocol, the offset -1 stands for all messages.
        if plan.iter().any(|it| it.before < 0) {
            return Err(Error::invalid("an offset must not be negative"));
        }
        self.retrying(|admin| {
            admin.topic_metadata(topic, false)?;
            let mut by_leader = BTreeMap::<i32, Vec<_>>::new();
            for it in plan {
                let leader = admin.leader(topic, it.partition)?;
                by_leader.entry(leader).or_default().push((it.partition, it.before));
            }
            for (leader, before) in by_leader {
                let request = requests::delete_records(topic, before, admin.broker_timeout_ms());
                let response: DeleteRecordsResponse =
                    admin.call_at(leader, &delete_records::API, &request)?;
                let mut results = response.topics.iter().flat_map(|it| &it.partitions);
                results.try_for_each(|it| match it.error_code {
                    ErrorCode::PolicyViolation => Err(Error::refused(format!(
                        "the cleanup.policy of topic {topic} does not allow deletions"
                    ))),
                    code => check_topic(topic, code, &None),
                })?;
            }
            Ok(())
        })
    }
}
