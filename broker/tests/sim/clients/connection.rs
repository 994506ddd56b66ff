//! Code shared by all clients: connections, requests and responses, and routing to brokers.

use std::cell::RefMut;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use ringlog_shard::sim::{self, Random, Stream};
use ringlog_wire::api::Api;
use ringlog_wire::api::find_coordinator::{self, FindCoordinatorRequest, FindCoordinatorResponse};
use ringlog_wire::api::metadata::{self, MetadataRequest, MetadataResponse};
use ringlog_wire::client::encode_request;
use ringlog_wire::message::Message;
use ringlog_wire::{ErrorCode, Reader, header};

use super::{TOPICS, Target};
use crate::history::{History, Partition};
use crate::node::PORT;

/// Why a request failed.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Failure {
    /// No response arrived. The request may have taken effect, or may take effect later.
    Connection(std::io::ErrorKind),
    Code(ErrorCode),
}

pub type Outcome<T = ()> = Result<T, Failure>;

impl Failure {
    pub fn of(code: ErrorCode) -> Outcome {
        if code.is_none() { Ok(()) } else { Err(Failure::Code(code)) }
    }
}

/// A connection to one listener.
pub struct Connection {
    /// A request fails after waiting this long for a byte of its response.
    pub timeout: Duration,
    stream: Stream,
    input: Vec<u8>,
    /// The correlation ids of the last request and of the last response.
    sent: i32,
    received: i32,
}

impl Connection {
    pub fn open(address: SocketAddr, timeout: Duration) -> Connection {
        let stream = Stream::connect(address);
        Connection { timeout, stream, input: Vec::new(), sent: 0, received: 0 }
    }

    pub fn send(&mut self, api: &Api, version: i16, request: &impl Message) {
        self.sent += 1;
        let body = |out: &mut Vec<u8>| request.write(version, out);
        self.stream.send(encode_request(api, version, self.sent, Some("sim"), body));
    }

    /// The response to the oldest request in flight.
    pub async fn receive<R: Message>(&mut self, api: &Api, version: i16) -> Outcome<R> {
        let end = loop {
            let size = self.input.first_chunk().map(|it| u32::from_be_bytes(*it) as usize);
            if let Some(size) = size.filter(|size| self.input.len() >= 4 + size) {
                break 4 + size;
            }
            match self.stream.receive(self.timeout).await {
                Ok(bytes) => self.input.extend(bytes),
                Err(error) => return Err(Failure::Connection(error.kind())),
            }
        };
        let frame = &self.input[4..end];
        let (id, body) = header::parse_response(api, version, frame).expect("a response header");
        self.received += 1;
        assert_eq!(id, self.received, "responses come in the order of their requests");
        let response = R::read_from(version, &mut Reader::new(body)).expect("a valid response");
        self.input.drain(..end);
        Ok(response)
    }

    pub async fn call<R: Message + Debug>(
        &mut self,
        api: &Api,
        version: i16,
        request: &(impl Message + Debug),
    ) -> Outcome<R> {
        self.send(api, version, request);
        let sent = sim::elapsed();
        let response = self.receive(api, version).await;
        tracing::debug!(?sent, version, ?request, ?response);
        response
    }
}

pub struct Client {
    pub target: Rc<dyn Target>,
    pub random: Random,
    /// The client gives up on a connection after waiting this long for a byte of a response.
    pub timeout: Duration,
    /// The open connections, by broker port.
    connections: BTreeMap<u16, Connection>,
    /// The port of each partition's leader. Empty when the metadata must be fetched again.
    leaders: BTreeMap<Partition, u16>,
    /// The port of each known coordinator, by key type and key.
    coordinators: BTreeMap<(i8, &'static str), u16>,
}

impl Client {
    pub fn new(target: Rc<dyn Target>) -> Client {
        Client {
            target,
            random: sim::random(),
            timeout: Duration::from_millis(sim::random().pick(&[1500, 3000])),
            connections: BTreeMap::new(),
            leaders: BTreeMap::new(),
            coordinators: BTreeMap::new(),
        }
    }

    pub fn history(&self) -> RefMut<'_, History> {
        self.target.history().borrow_mut()
    }

    /// The connection to `port`, which is opened if there is none.
    fn connection(&mut self, port: u16) -> &mut Connection {
        let open = || Connection::open(self.target.address(port), self.timeout);
        let connection = self.connections.entry(port).or_insert_with(open);
        connection.timeout = self.timeout;
        connection
    }

    pub fn send(&mut self, port: u16, api: &Api, version: i16, request: &impl Message) {
        self.connection(port).send(api, version, request);
    }

    /// The response to the oldest request in flight to `port`.
    pub async fn receive<R: Message>(&mut self, port: u16, api: &Api, version: i16) -> Outcome<R> {
        self.connection(port).receive(api, version).await.inspect_err(|_| self.connections.clear())
    }

    pub async fn call<R: Message + Debug>(
        &mut self,
        port: u16,
        api: &Api,
        version: i16,
        request: &(impl Message + Debug),
    ) -> Outcome<R> {
        let response = self.connection(port).call(api, version, request).await;
        response.inspect_err(|_| self.connections.clear())
    }

    /// Clears the cached leaders and coordinators, so that they are looked up again.
    pub fn forget_routes(&mut self) {
        self.leaders.clear();
        self.coordinators.clear();
    }

    /// All partitions of [`TOPICS`], each with the port of its leader.
    pub async fn leaders(&mut self) -> Outcome<&BTreeMap<Partition, u16>> {
        if !self.leaders.is_empty() {
            return Ok(&self.leaders);
        }
        self.send(
            PORT,
            &metadata::API,
            12,
            &MetadataRequest { topics: None, ..Default::default() },
        );
        let response: MetadataResponse = self.receive(PORT, &metadata::API, 12).await?;
        for found in &response.topics {
            let known = TOPICS.into_iter().find(|name| found.name.as_deref() == Some(name));
            let (Some(topic), topic_id) = (known, found.topic_id) else { continue };
            self.history().saw_topic(topic_id, found.partitions.len() as i32);
            for partition in &found.partitions {
                let leader = response.brokers.iter().find(|it| it.node_id == partition.leader_id);
                let partition = Partition { topic, topic_id, index: partition.partition_index };
                self.leaders.insert(partition, leader.map_or(PORT, |it| it.port as u16));
            }
        }
        Ok(&self.leaders)
    }

    pub async fn leader(&mut self, partition: Partition) -> Outcome<u16> {
        Ok(self.leaders().await?.get(&partition).copied().unwrap_or(PORT))
    }

    /// Picks a random partition of one of `topics`.
    pub async fn pick_partition(&mut self, topics: &[&str]) -> Outcome<Partition> {
        let all = self.leaders().await?.keys().copied();
        let wanted: Vec<_> = all.filter(|it| topics.contains(&it.topic)).collect();
        if wanted.is_empty() {
            return Err(Failure::Code(ErrorCode::UnknownTopicOrPartition));
        }
        Ok(self.random.pick(&wanted))
    }

    pub async fn coordinator(&mut self, key_type: i8, key: &'static str) -> Outcome<u16> {
        if let Some(port) = self.coordinators.get(&(key_type, key)) {
            return Ok(*port);
        }
        let request = FindCoordinatorRequest { key: key.into(), key_type, ..Default::default() };
        let found: FindCoordinatorResponse =
            self.call(PORT, &find_coordinator::API, 3, &request).await?;
        Failure::of(found.error_code)?;
        self.coordinators.insert((key_type, key), found.port as u16);
        Ok(found.port as u16)
    }
}
