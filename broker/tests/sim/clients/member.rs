//! The members of a consumer group (KIP-848). Each commits offsets for the partitions that it owns,
//! and an acknowledged commit proves that the coordinator still saw it as their owner.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use ringlog_shard::sim;
use ringlog_wire::api::consumer_group_heartbeat::{
    self, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, EPOCH_JOIN, EPOCH_LEAVE,
    TopicPartitions,
};
use ringlog_wire::api::find_coordinator::KEY_GROUP;
use ringlog_wire::api::offset_commit::{
    self, OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
    OffsetCommitResponse,
};
use ringlog_wire::{ErrorCode, Uuid};

use super::{Client, Failure, Outcome, STABLE_TOPIC, Target, pause};
use crate::history::Ownership;

const GROUP: &str = "members";
const MEMBERS: usize = 3;
/// The settings that let a session expire several times within one run.
pub const SETTINGS: [&str; 4] = [
    "group.consumer.min.heartbeat.interval.ms=500",
    "group.consumer.heartbeat.interval.ms=1000",
    "group.consumer.min.session.timeout.ms=4000",
    "group.consumer.session.timeout.ms=4000",
];
/// How long the group may take to settle after the faults.
const SETTLING_SPAN_MAX: Duration = Duration::from_secs(30);

pub struct Member {
    client: Client,
    id: String,
    epoch: i32,
    /// The partitions that it owns, each with the time at which it got it.
    owned: BTreeMap<(Uuid, i32), Duration>,
}

impl Member {
    fn new(target: Rc<dyn Target>) -> Member {
        let id = format!("member-{}", sim::random().range(0..u64::MAX));
        Member { client: Client::new(target), id, epoch: EPOCH_JOIN, owned: BTreeMap::new() }
    }

    /// Gives up all partitions, and becomes a new member.
    fn start_over(&mut self) {
        *self = Member::new(self.client.target.clone());
    }

    async fn heartbeat(&mut self, member_epoch: i32) -> Outcome {
        let port = self.client.coordinator(KEY_GROUP, GROUP).await?;
        let owned = self
            .owned
            .keys()
            .map(|&(topic_id, index)| TopicPartitions { topic_id, partitions: vec![index] });
        let request = ConsumerGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: self.id.clone(),
            member_epoch,
            rebalance_timeout_ms: 5000,
            subscribed_topic_names: Some(vec![STABLE_TOPIC.into()]),
            topic_partitions: Some(owned.collect()),
            ..Default::default()
        };
        let api = &consumer_group_heartbeat::API;
        let response: ConsumerGroupHeartbeatResponse =
            self.client.call(port, api, 1, &request).await?;
        let code = response.error_code;
        if [ErrorCode::UnknownMemberId, ErrorCode::FencedMemberEpoch, ErrorCode::GroupIdNotFound]
            .contains(&code)
        {
            self.start_over();
        }
        Failure::of(code)?;
        self.epoch = response.member_epoch;
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.iter();
            let all = topics.flat_map(|it| it.partitions.iter().map(|index| (it.topic_id, *index)));
            let since = |of| (of, self.owned.get(&of).copied().unwrap_or(sim::elapsed()));
            self.owned = all.map(since).collect();
        }
        Ok(())
    }

    async fn commit(&mut self) -> Outcome {
        let Some(&(topic_id, partition_index)) = self.owned.keys().next() else { return Ok(()) };
        let port = self.client.coordinator(KEY_GROUP, GROUP).await?;
        let partitions =
            vec![OffsetCommitRequestPartition { partition_index, ..Default::default() }];
        let request = OffsetCommitRequest {
            group_id: GROUP.into(),
            member_id: self.id.clone(),
            generation_id_or_member_epoch: self.epoch,
            topics: vec![OffsetCommitRequestTopic { topic_id, partitions, ..Default::default() }],
            ..Default::default()
        };
        let sent = sim::elapsed();
        let response: OffsetCommitResponse =
            self.client.call(port, &offset_commit::API, 10, &request).await?;
        Failure::of(response.topics[0].partitions[0].error_code)?;
        for (&partition, &since) in &self.owned {
            let ownership = Ownership { partition, member: self.id.clone(), span: since..sent };
            self.client.history().ownerships.push(ownership);
        }
        Ok(())
    }

    /// Commits first, so that a member which was expelled meanwhile tries to commit.
    async fn act(&mut self) -> Outcome {
        let outcome = self.commit().await.and(self.heartbeat(self.epoch).await);
        outcome.inspect_err(|_| self.client.forget_routes())
    }
}

/// Starts the members that run while faults are injected. Some of them leave, and some fall silent
/// until their sessions have expired.
pub fn spawn_all(target: &Rc<impl Target + 'static>) {
    for _ in 0..MEMBERS {
        let mut member = Member::new(target.clone());
        let target = target.clone();
        let mut random = sim::random();
        target.history().borrow_mut().running_clients += 1;
        sim::spawn(async move {
            while sim::elapsed() < target.workload().0 {
                let _ = member.act().await;
                if random.percent(5) {
                    member.owned.clear();
                    let _ = member.heartbeat(EPOCH_LEAVE).await;
                    member.start_over();
                }
                let beats_max = random.pick(&[1, 1, 1, 1, 1, 1, 6]);
                pause(&mut random, beats_max).await;
            }
            target.history().borrow_mut().running_clients -= 1;
        });
    }
}

/// Checks that two new members get all partitions between them, and that both can commit.
pub async fn check_service(target: &Rc<impl Target + 'static>) {
    let mut members = [(); 2].map(|()| Member::new(target.clone()));
    let deadline = sim::elapsed() + SETTLING_SPAN_MAX;
    loop {
        let outcome = members[0].act().await.and(members[1].act().await);
        members[0].client.forget_routes();
        let leaders = members[0].client.leaders().await;
        let count = leaders.map(|all| all.keys().filter(|it| it.topic == STABLE_TOPIC).count());
        let owned = members.each_ref().map(|it| it.owned.len());
        if outcome.is_ok() && count == Ok(owned[0] + owned[1]) && owned[0].abs_diff(owned[1]) <= 1 {
            return;
        }
        assert!(
            sim::elapsed() < deadline,
            "liveness: members own {owned:?} of {count:?}: {outcome:?}"
        );
        sim::sleep(Duration::from_millis(500)).await;
    }
}
