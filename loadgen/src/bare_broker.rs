//! The least a Kafka broker can do: one partition in memory, and a thread that never sleeps.
//!
//! No check, no disk, no other core: what a client and the loopback take between a message's send
//! and its arrival here, they take with any broker. It answers in order, one connection after the
//! other, and keeps the last [`BATCHES_KEPT`] batches.

use std::collections::VecDeque;
use std::io::{ErrorKind, Read, Result, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use ringlog_wire::api::{
    self, Api, api_versions, create_topics, fetch, find_coordinator, list_offsets, metadata,
    offset_commit, produce,
};
use ringlog_wire::batch::{BatchHeader, encode_offset_and_epoch};
use ringlog_wire::header::{self, RequestHeader};
use ringlog_wire::message::Message;
use ringlog_wire::{Uuid, frame};

const SERVED: [&Api; 8] = [
    &api_versions::API,
    &metadata::API,
    &create_topics::API,
    &produce::API,
    &list_offsets::API,
    &fetch::API,
    &find_coordinator::API,
    &offset_commit::API,
];
const NODE: i32 = 1;
const TOPIC_ID: Uuid = Uuid([9; 16]);
const BATCHES_KEPT: usize = 1 << 16;
const READ_BYTES: usize = 1 << 20;
/// New connections are looked for once in so many rounds.
const ROUNDS_PER_ACCEPT: u32 = 1024;

/// Serves until the process ends.
///
/// # Errors
/// When it cannot listen there.
pub fn serve(listen: SocketAddr, told: impl FnOnce(SocketAddr)) -> Result<()> {
    let listener = TcpListener::bind(listen)?;
    listener.set_nonblocking(true)?;
    let address = listener.local_addr()?;
    told(address);
    let mut partition = Partition { address, topic: None, batches: VecDeque::new(), next: 0 };
    let mut peers: Vec<Peer> = Vec::new();
    let mut buffer = vec![0; READ_BYTES];
    for round in 0_u32.. {
        if round % ROUNDS_PER_ACCEPT == 0 {
            while let Ok((stream, _)) = listener.accept() {
                stream.set_nonblocking(true)?;
                stream.set_nodelay(true)?;
                peers.push(Peer { stream, input: Vec::new(), waits_until: None });
            }
        }
        peers.retain_mut(|peer| peer.step(&mut partition, &mut buffer).is_some());
    }
    Ok(())
}

struct Peer {
    stream: TcpStream,
    /// Requests that are not answered yet, the last perhaps in part.
    input: Vec<u8>,
    /// The first of them is a fetch that found nothing: when it is answered all the same.
    waits_until: Option<Instant>,
}

impl Peer {
    /// `None`: it is gone, or does not speak the protocol.
    fn step(&mut self, partition: &mut Partition, buffer: &mut [u8]) -> Option<()> {
        match self.stream.read(buffer) {
            Ok(0) => return None,
            Ok(read) => self.input.extend_from_slice(&buffer[..read]),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(_) => return None,
        }
        while let Some(size) = frame::frame_size(&self.input, frame::FRAME_BYTES_MAX).ok()?
            && size <= self.input.len()
        {
            let mut answer = Vec::new();
            let request = &self.input[frame::SIZE_BYTES..size];
            if !partition.answer(request, &mut self.waits_until, &mut answer)? {
                break;
            }
            self.waits_until = None;
            self.input.drain(..size);
            self.send(&answer)?;
        }
        Some(())
    }

    fn send(&mut self, mut answer: &[u8]) -> Option<()> {
        while !answer.is_empty() {
            match self.stream.write(answer) {
                Ok(written) => answer = &answer[written..],
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(_) => return None,
            }
        }
        Some(())
    }
}

struct Partition {
    address: SocketAddr,
    /// The name it was last asked for by.
    topic: Option<String>,
    batches: VecDeque<(i64, Vec<u8>)>,
    next: i64,
}

impl Partition {
    /// `false`: a fetch that waits for records.
    fn answer(
        &mut self,
        content: &[u8],
        waits_until: &mut Option<Instant>,
        out: &mut Vec<u8>,
    ) -> Option<bool> {
        let prefix = header::parse_prefix(content).ok()?;
        let (key, version) = (prefix.key, prefix.version);
        let api = api::find(key)?;
        let (_, body) = RequestHeader::parse(api, content).ok()?;
        let start = header::begin_response(api, version, prefix.correlation_id, out);
        if key == api_versions::API.key {
            versions().write(version, out);
        } else if key == metadata::API.key {
            self.metadata(Message::read(version, body).ok()?).write(version, out);
        } else if key == create_topics::API.key {
            self.create(Message::read(version, body).ok()?).write(version, out);
        } else if key == list_offsets::API.key {
            self.offsets(&Message::read(version, body).ok()?).write(version, out);
        } else if key == find_coordinator::API.key {
            self.coordinator(Message::read(version, body).ok()?).write(version, out);
        } else if key == offset_commit::API.key {
            committed(Message::read(version, body).ok()?).write(version, out);
        } else if key == produce::API.key {
            self.append(Message::read(version, body).ok()?)?.write(version, out);
        } else if key == fetch::API.key {
            let request = fetch::FetchRequest::read(version, body).ok()?;
            let max_wait = Duration::from_millis(request.max_wait_ms.max(0) as u64);
            let until = *waits_until.get_or_insert_with(|| Instant::now() + max_wait);
            let records = self.read(&request);
            if records.is_empty() && Instant::now() < until {
                return Some(false);
            }
            self.fetched(request, records).write(version, out);
        } else {
            return None;
        }
        frame::end(out, start, 0);
        Some(true)
    }

    fn metadata(&mut self, request: metadata::MetadataRequest) -> metadata::MetadataResponse {
        let named = request.topics.and_then(|topics| topics.into_iter().find_map(|one| one.name));
        self.topic = named.or(self.topic.take());
        let partition = metadata::MetadataResponsePartition {
            leader_id: NODE,
            leader_epoch: 0,
            replica_nodes: vec![NODE],
            isr_nodes: vec![NODE],
            ..Default::default()
        };
        let topic = |name| metadata::MetadataResponseTopic {
            name: Some(name),
            topic_id: TOPIC_ID,
            partitions: vec![partition],
            ..Default::default()
        };
        metadata::MetadataResponse {
            brokers: vec![metadata::MetadataResponseBroker {
                node_id: NODE,
                host: self.address.ip().to_string(),
                port: self.address.port().into(),
                ..Default::default()
            }],
            controller_id: NODE,
            topics: self.topic.clone().map(topic).into_iter().collect(),
            ..Default::default()
        }
    }

    fn create(
        &mut self,
        request: create_topics::CreateTopicsRequest,
    ) -> create_topics::CreateTopicsResponse {
        let created = |topic: create_topics::CreatableTopic| create_topics::CreatableTopicResult {
            name: topic.name,
            topic_id: TOPIC_ID,
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        };
        self.topic = request.topics.first().map(|topic| topic.name.clone());
        let topics = request.topics.into_iter().map(created).collect();
        create_topics::CreateTopicsResponse { topics, ..Default::default() }
    }

    fn offsets(
        &self,
        request: &list_offsets::ListOffsetsRequest,
    ) -> list_offsets::ListOffsetsResponse {
        let partition = |asked: &list_offsets::ListOffsetsPartition| {
            let is_latest = asked.timestamp == list_offsets::LATEST;
            list_offsets::ListOffsetsPartitionResponse {
                offset: if is_latest { self.next } else { 0 },
                leader_epoch: 0,
                ..Default::default()
            }
        };
        let topic =
            |asked: &list_offsets::ListOffsetsTopic| list_offsets::ListOffsetsTopicResponse {
                name: asked.name.clone(),
                partitions: asked.partitions.iter().map(partition).collect(),
            };
        let topics = request.topics.iter().map(topic).collect();
        list_offsets::ListOffsetsResponse { topics, ..Default::default() }
    }

    fn coordinator(
        &self,
        request: find_coordinator::FindCoordinatorRequest,
    ) -> find_coordinator::FindCoordinatorResponse {
        let (host, port) = (self.address.ip().to_string(), i32::from(self.address.port()));
        let one = |key| find_coordinator::Coordinator {
            key,
            node_id: NODE,
            host: host.clone(),
            port,
            ..Default::default()
        };
        let coordinators = request.coordinator_keys.into_iter().map(one).collect();
        find_coordinator::FindCoordinatorResponse { coordinators, ..Default::default() }
    }

    fn append(&mut self, request: produce::ProduceRequest) -> Option<produce::ProduceResponse> {
        let mut responses = Vec::new();
        for topic in request.topic_data {
            let mut partition_responses = Vec::new();
            for data in topic.partition_data {
                let mut batch = data.records?;
                let records = BatchHeader::parse(&batch).ok()?.last_offset_delta + 1;
                encode_offset_and_epoch(batch.first_chunk_mut()?, self.next, 0);
                partition_responses.push(produce::PartitionProduceResponse {
                    base_offset: self.next,
                    ..Default::default()
                });
                self.batches.push_back((self.next, batch));
                self.next += i64::from(records);
            }
            let (name, topic_id) = (topic.name, topic.topic_id);
            responses.push(produce::TopicProduceResponse { name, topic_id, partition_responses });
        }
        let surplus = self.batches.len().saturating_sub(BATCHES_KEPT);
        self.batches.drain(..surplus);
        Some(produce::ProduceResponse { responses, ..Default::default() })
    }

    /// From the offset asked for on; nothing when there is nothing new.
    fn read(&self, request: &fetch::FetchRequest) -> Vec<u8> {
        let asked = request.topics.first().and_then(|topic| topic.partitions.first());
        let from = asked.map_or(self.next, |partition| partition.fetch_offset);
        let start = self.batches.partition_point(|(base, _)| *base < from);
        let mut records = Vec::new();
        for (_, batch) in self.batches.range(start..) {
            if !records.is_empty() && records.len() + batch.len() > request.max_bytes as usize {
                break;
            }
            records.extend_from_slice(batch);
        }
        records
    }

    fn fetched(&self, request: fetch::FetchRequest, records: Vec<u8>) -> fetch::FetchResponse {
        let partition = fetch::PartitionData {
            high_watermark: self.next,
            last_stable_offset: self.next,
            log_start_offset: 0,
            records: Some(records),
            ..Default::default()
        };
        let topic = |asked: fetch::FetchTopic| fetch::FetchableTopicResponse {
            topic: asked.topic,
            topic_id: asked.topic_id,
            partitions: vec![partition],
        };
        let responses = request.topics.into_iter().next().map(topic).into_iter().collect();
        fetch::FetchResponse { responses, ..Default::default() }
    }
}

/// Nothing is kept: whoever reads here says from where.
fn committed(request: offset_commit::OffsetCommitRequest) -> offset_commit::OffsetCommitResponse {
    let partition = |asked: offset_commit::OffsetCommitRequestPartition| {
        let partition_index = asked.partition_index;
        offset_commit::OffsetCommitResponsePartition { partition_index, ..Default::default() }
    };
    let topic = |asked: offset_commit::OffsetCommitRequestTopic| {
        let partitions = asked.partitions.into_iter().map(partition).collect();
        let (name, topic_id) = (asked.name, asked.topic_id);
        offset_commit::OffsetCommitResponseTopic { name, topic_id, partitions }
    };
    let topics = request.topics.into_iter().map(topic).collect();
    offset_commit::OffsetCommitResponse { topics, ..Default::default() }
}

fn versions() -> api_versions::ApiVersionsResponse {
    let one = |api: &&Api| api_versions::ApiVersion {
        api_key: api.key,
        min_version: api.advertised_min,
        max_version: api.max,
    };
    let api_keys = SERVED.iter().map(one).collect();
    api_versions::ApiVersionsResponse { api_keys, ..Default::default() }
}
