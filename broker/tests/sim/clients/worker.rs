//! The members of a share group (KIP-932), which work through all topics as a queue. They accept,
//! release, reject, renew and forget records, and close or abandon their sessions.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use ringlog_client::requests;
use ringlog_metadata::image::RESOURCE_GROUP;
use ringlog_shard::sim;
use ringlog_wire::api::find_coordinator::KEY_GROUP;
use ringlog_wire::api::incremental_alter_configs::{self, IncrementalAlterConfigsResponse};
use ringlog_wire::api::share_acknowledge::{
    self, ACK_ACCEPT, ACK_REJECT, ACK_RELEASE, ACK_RENEW, AcknowledgePartition, AcknowledgeTopic,
    AcknowledgementBatch, SESSION_CLOSE, SESSION_OPEN, ShareAcknowledgeRequest,
    ShareAcknowledgeResponse,
};
use ringlog_wire::api::share_fetch::{self, PartitionData, ShareFetchRequest, ShareFetchResponse};
use ringlog_wire::api::share_group_heartbeat::{
    self, EPOCH_JOIN, EPOCH_LEAVE, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};
use ringlog_wire::batch::Batch;
use ringlog_wire::records::ConfigRecord;
use ringlog_wire::{ErrorCode, Uuid};

use super::{Client, Failure, Outcome, TOPICS, Target, pause};
use crate::history::{Delivery, Partition, Queue};
use crate::node::PORT;

const GROUP: &str = "workers";
const VERSION: i16 = 2;
/// The group's `share.delivery.count.limit`.
pub const DELIVERIES_MAX: i16 = 10;

/// Draws the brokers' settings for a seed with a queue. Sessions and locks run out several times
/// within one run, and the share coordinator prunes its log.
pub fn draw_settings() -> Vec<String> {
    let mut random = sim::random();
    let settings = [
        ("group.share.min.heartbeat.interval.ms", 500),
        ("group.share.heartbeat.interval.ms", 1000),
        ("group.share.min.session.timeout.ms", 4000),
        ("group.share.session.timeout.ms", 4000),
        ("group.share.initialize.retry.interval.ms", 2000),
        ("group.share.min.record.lock.duration.ms", 1000),
        ("group.share.record.lock.duration.ms", random.pick(&[1000, 4000])),
        ("group.share.partition.max.record.locks", 100),
        ("group.share.delivery.count.limit", DELIVERIES_MAX.into()),
        ("share.coordinator.state.topic.num.partitions", random.pick(&[1, 2])),
        ("share.coordinator.write.timeout.ms", random.pick(&[500, 5000])),
        ("share.coordinator.snapshot.update.records.per.snapshot", random.pick(&[2, 500])),
        ("share.coordinator.cold.partition.snapshot.interval.ms", random.pick(&[5000, 300_000])),
        ("share.coordinator.state.topic.prune.interval.ms", random.pick(&[3000, 300_000])),
    ];
    settings.iter().map(|(name, value)| format!("{name}={value}")).collect()
}

/// The group's own settings.
pub fn group_settings(queue: &Queue) -> [ConfigRecord; 2] {
    let isolation = if queue.read_committed { "read_committed" } else { "read_uncommitted" };
    let settings = [("share.auto.offset.reset", "earliest"), ("share.isolation.level", isolation)];
    settings.map(|(name, value)| ConfigRecord {
        resource_type: RESOURCE_GROUP,
        resource_name: GROUP.into(),
        name: name.into(),
        value: Some(value.into()),
    })
}

/// A share session at one broker.
#[derive(Default)]
struct Session {
    /// The epoch of the next request.
    epoch: i32,
    partitions: BTreeSet<Partition>,
}

/// Acknowledgements by partition and offset. Each has its type, and its index into
/// [`Queue::deliveries`].
type Verdicts = BTreeMap<(Uuid, i32), BTreeMap<i64, (i8, usize)>>;

#[derive(Default)]
pub struct Worker {
    id: String,
    epoch: i32,
    assigned: BTreeSet<(Uuid, i32)>,
    /// The sessions, by broker port.
    sessions: BTreeMap<u16, Session>,
    /// The deliveries that it has not acknowledged, by broker port.
    held: BTreeMap<u16, Vec<usize>>,
}

impl Worker {
    pub fn new() -> Worker {
        let id = format!("worker-{}", sim::random().bits());
        Worker { id, epoch: EPOCH_JOIN, ..Worker::default() }
    }

    pub async fn heartbeat(&mut self, client: &mut Client) -> Outcome {
        let port = client.coordinator(KEY_GROUP, GROUP).await?;
        let request = ShareGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            rack_id: None,
            subscribed_topic_names: Some(TOPICS.map(String::from).into()),
        };
        let response: ShareGroupHeartbeatResponse =
            client.call(port, &share_group_heartbeat::API, 1, &request).await?;
        let code = response.error_code;
        if [ErrorCode::UnknownMemberId, ErrorCode::FencedMemberEpoch, ErrorCode::GroupIdNotFound]
            .contains(&code)
        {
            self.epoch = EPOCH_JOIN;
        }
        Failure::of(code)?;
        self.epoch = response.member_epoch;
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.iter();
            let all = topics.flat_map(|it| it.partitions.iter().map(|index| (it.topic_id, *index)));
            self.assigned = all.collect();
        }
        Ok(())
    }

    /// The assigned partitions that have a leader, by its port.
    pub async fn assignment(&self, client: &mut Client) -> Outcome<BTreeMap<u16, Vec<Partition>>> {
        let mut all = BTreeMap::<_, Vec<_>>::new();
        let is_replicated = client.history().is_replicated;
        for (of, port) in client.leaders().await? {
            if self.assigned.contains(&(of.topic_id, of.index)) && !(is_replicated && *port == PORT)
            {
                all.entry(*port).or_default().push(*of);
            }
        }
        Ok(all)
    }

    /// Gives each record from this broker one of these acknowledge types. `None` forgets it.
    fn judge(&mut self, client: &mut Client, port: u16, types: &[Option<i8>]) -> Verdicts {
        let mut verdicts = Verdicts::new();
        for index in self.held.remove(&port).unwrap_or_default() {
            let Some(verdict) = client.random.pick(types) else { continue };
            let Delivery { partition, offset, .. } = client.history().queue().deliveries[index];
            let of_partition = verdicts.entry((partition.topic_id, partition.index)).or_default();
            of_partition.insert(offset, (verdict, index));
        }
        for &(verdict, index) in verdicts.values().flat_map(BTreeMap::values) {
            client.history().queue().deliveries[index].verdict = Some(verdict);
            if verdict == ACK_RENEW {
                self.held.entry(port).or_default().push(index);
            }
        }
        verdicts
    }

    /// Sends a ShareAcknowledge for the records from this broker, which may close the session.
    pub async fn acknowledge(
        &mut self,
        client: &mut Client,
        port: u16,
        types: &[Option<i8>],
        closes: bool,
    ) -> Outcome {
        let Some(mut session) = self.sessions.remove(&port) else { return Ok(()) };
        let verdicts = self.judge(client, port, types);
        let request = ShareAcknowledgeRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(self.id.clone()),
            share_session_epoch: if closes { SESSION_CLOSE } else { session.epoch },
            is_renew_ack: self.held.contains_key(&port),
            topics: topics(&verdicts),
        };
        let response: ShareAcknowledgeResponse =
            client.call(port, &share_acknowledge::API, VERSION, &request).await?;
        check_session(response.error_code)?;
        if !closes {
            session.epoch += 1;
            self.sessions.insert(port, session);
        }
        let mut outcome = Ok(());
        for topic in &response.responses {
            for data in &topic.partitions {
                let sent = &verdicts[&(topic.topic_id, data.partition_index)];
                outcome = outcome.and(confirm(client, sent, data.error_code));
            }
        }
        outcome
    }

    /// Fetches from the partitions that this broker leads, and acknowledges its earlier records in
    /// the same request. Returns the first failure.
    pub async fn fetch(
        &mut self,
        client: &mut Client,
        port: u16,
        partitions: &[Partition],
        types: &[Option<i8>],
        mut request: ShareFetchRequest,
    ) -> Outcome {
        configure(client, port).await?;
        let mut session = self.sessions.remove(&port).unwrap_or_default();
        let mut verdicts = match session.epoch {
            SESSION_OPEN => Verdicts::new(),
            _ => self.judge(client, port, types),
        };
        for of in partitions {
            if session.partitions.insert(*of) {
                verdicts.entry((of.topic_id, of.index)).or_default();
            }
            client.history().queue().first_fetches.entry((*of, port)).or_insert(sim::elapsed());
        }
        // A request adds each partition that it names, so it must forget those that it has lost.
        let named = verdicts.keys().copied();
        let known = session.partitions.iter().map(|it| (it.topic_id, it.index)).chain(named);
        let is_lost = |of: &_| partitions.iter().all(|it| (it.topic_id, it.index) != *of);
        let forget =
            |(topic_id, index)| share_fetch::ForgottenTopic { topic_id, partitions: vec![index] };
        request.forgotten_topics_data = known.filter(is_lost).map(forget).collect();
        session.partitions.retain(|of| partitions.contains(of));
        request.group_id = Some(GROUP.into());
        request.member_id = Some(self.id.clone());
        request.share_session_epoch = session.epoch;
        request.topics = topics(&verdicts);
        tracing::debug!(port, ?request);
        client.send(port, &share_fetch::API, VERSION, &request);
        let sent = sim::elapsed();
        let mut outcome = Ok(());
        let mut count = 0;
        let response: ShareFetchResponse = client.receive(port, &share_fetch::API, VERSION).await?;
        check_session(response.error_code)?;
        session.epoch += 1;
        self.sessions.insert(port, session);
        for topic in &response.responses {
            for data in &topic.partitions {
                let key = (topic.topic_id, data.partition_index);
                let codes = [data.error_code, data.acknowledge_error_code];
                tracing::debug!(port, ?sent, ?key, ?codes, ?data.acquired_records, "share fetch");
                if let Some(sent) = verdicts.get(&key) {
                    outcome = outcome.and(confirm(client, sent, data.acknowledge_error_code));
                }
                outcome = outcome.and(Failure::of(data.error_code));
                if !data.acquired_records.is_empty() {
                    let asked = partitions.iter().find(|it| (it.topic_id, it.index) == key);
                    let of = *asked.expect("only the session's partitions deliver");
                    let indexes = record(client, of, port, sent, data);
                    count += indexes.len();
                    self.held.entry(port).or_default().extend(indexes);
                }
            }
        }
        let is_exact = request.share_acquire_mode == share_fetch::ACQUIRE_RECORD_LIMIT;
        assert!(!is_exact || count <= request.max_records as usize, "queue: {count} records");
        outcome
    }

    async fn act(&mut self, client: &mut Client) -> Outcome {
        let mut outcome = self.heartbeat(client).await;
        let mut types = vec![Some(ACK_ACCEPT); client.random.pick(&[4, 30])];
        types.extend([Some(ACK_RELEASE), Some(ACK_RELEASE), Some(ACK_REJECT), None]);
        for (port, partitions) in self.assignment(client).await? {
            let random = &mut client.random;
            let request = ShareFetchRequest {
                max_wait_ms: random.pick(&[0, 100, 1400]),
                min_bytes: random.pick(&[1, 1, 1, 3000]),
                max_bytes: random.pick(&[500, 1 << 20, 1 << 20]),
                max_records: random.pick(&[1, 4, 500, 500]),
                share_acquire_mode: random.pick(&[0, 1]),
                ..Default::default()
            };
            outcome = outcome.and(self.fetch(client, port, &partitions, &types, request).await);
            if client.random.percent(50) {
                let types = [&types[..], &[Some(ACK_RENEW)]].concat();
                let closes = client.random.percent(10);
                outcome = outcome.and(self.acknowledge(client, port, &types, closes).await);
            }
        }
        outcome
    }

    /// Leaves the group, or just falls silent. Either way, the connections stay open.
    async fn retire(&mut self, client: &mut Client) {
        if client.random.percent(50) {
            self.epoch = EPOCH_LEAVE;
            let _ = self.heartbeat(client).await;
        }
    }
}

/// Makes sure that the broker at `port` knows the group's settings before its first share fetch. A
/// broker answers a change only when it has applied it.
async fn configure(client: &mut Client, port: u16) -> Outcome {
    if client.history().queue().configured.contains(&port) {
        return Ok(());
    }
    let settings = group_settings(client.history().queue());
    let changes = settings.iter().map(|it| (it.name.as_str(), it.value.as_deref()));
    let request = requests::alter_configs(RESOURCE_GROUP, &[GROUP], changes);
    let response: IncrementalAlterConfigsResponse =
        client.call(port, &incremental_alter_configs::API, 1, &request).await?;
    Failure::of(response.responses[0].error_code)?;
    client.history().queue().configured.insert(port);
    Ok(())
}

/// The result of a whole request, which may fail only because of its session.
fn check_session(code: ErrorCode) -> Outcome {
    assert_ne!(code, ErrorCode::InvalidRequest, "queue: a valid request is refused");
    Failure::of(code)
}

/// The acknowledgements for a request. Consecutive offsets share a batch.
fn topics(verdicts: &Verdicts) -> Vec<AcknowledgeTopic> {
    let topic = |(&(topic_id, partition_index), of_offsets): (_, &BTreeMap<i64, (i8, usize)>)| {
        let all: Vec<_> = of_offsets.iter().map(|(offset, it)| (*offset, it.0)).collect();
        let batches = all.chunk_by(|a, b| a.0 + 1 == b.0).map(|run| AcknowledgementBatch {
            first_offset: run[0].0,
            last_offset: run[run.len() - 1].0,
            acknowledge_types: run.iter().map(|(_, verdict)| *verdict).collect(),
        });
        let acknowledgement_batches = batches.collect();
        let partitions = vec![AcknowledgePartition { partition_index, acknowledgement_batches }];
        AcknowledgeTopic { topic_id, partitions }
    };
    verdicts.iter().map(topic).collect()
}

/// Records the result of one partition's acknowledgements.
fn confirm(client: &Client, sent: &BTreeMap<i64, (i8, usize)>, code: ErrorCode) -> Outcome {
    Failure::of(code)?;
    for (_, index) in sent.values().filter(|(verdict, _)| *verdict != ACK_RENEW) {
        client.history().queue().deliveries[*index].confirmed = Some(sim::elapsed());
    }
    Ok(())
}

/// Records the deliveries in a response, and returns their indexes into [`Queue::deliveries`].
fn record(
    client: &Client,
    partition: Partition,
    port: u16,
    sent: Duration,
    data: &PartitionData,
) -> Range<usize> {
    let mut bytes = &data.records[..];
    let mut batches = Vec::new();
    while !bytes.is_empty() {
        let (batch, rest) = Batch::parse(bytes).expect("a share fetch returns whole batches");
        batch.verify_crc().expect("a fetched batch has the right checksum");
        let key = batch.records().next().and_then(|record| record.ok()?.key?.try_into().ok());
        let id = usize::from_be_bytes(key.expect("a record's key is its batch's number"));
        batches.push((*batch.header(), id));
        bytes = rest;
    }
    let ranges = &data.acquired_records;
    assert!(
        batches.is_sorted_by(|a, b| a.0.next_offset() <= b.0.base_offset)
            && ranges.is_sorted_by(|a, b| a.last_offset < b.first_offset),
        "queue: a response for {partition:?} is not in order: {ranges:?}"
    );
    let may_be_stale = client.target.may_be_deposed(port, sent);
    let mut history = client.history();
    let deliveries = &mut history.queue().deliveries;
    let first = deliveries.len();
    for range in ranges {
        deliveries.extend((range.first_offset..=range.last_offset).map(|offset| {
            let found =
                batches.iter().find(|it| (it.0.base_offset..it.0.next_offset()).contains(&offset));
            let (header, batch) = found.expect("each acquired offset comes with its batch");
            Delivery {
                partition,
                offset,
                count: range.delivery_count,
                batch: *batch,
                crc: header.crc,
                port,
                span: sent..sim::elapsed(),
                may_be_stale,
                verdict: None,
                confirmed: None,
            }
        }));
    }
    first..deliveries.len()
}

/// Starts the workers that run while faults are injected, if the seed has a queue. They may begin
/// late or never, and then find old records on the disk or in the bucket.
pub fn spawn_all(target: &Rc<impl Target + 'static>) {
    if target.history().borrow().queue.is_none() {
        return;
    }
    let mut random = sim::random();
    let idle_beats = random.pick(&[0, 0, 0, 6]);
    for _ in 0..random.pick(&[0, 1, 2, 2, 3, 3]) {
        let mut worker = Worker::new();
        let mut is_new = true;
        super::spawn(target, 1, async move |client| {
            if std::mem::take(&mut is_new) && idle_beats > 0 {
                pause(&mut client.random, idle_beats).await;
            }
            if client.random.percent(4) {
                std::mem::replace(&mut worker, Worker::new()).retire(client).await;
            }
            worker.act(client).await
        });
    }
}
