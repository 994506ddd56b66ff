//! A client with one connection, made of this crate's parts. Where a real client would wait, this
//! one advances the cluster's clock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ringlog_wire::api::describe_quorum::DescribeQuorumRequest;
use ringlog_wire::api::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, ForgottenTopic,
};
use ringlog_wire::api::metadata::{MetadataRequest, MetadataResponse};
use ringlog_wire::api::produce::ProduceRequest;
use ringlog_wire::api::{Api, describe_quorum, fetch, metadata, produce};
use ringlog_wire::message::Message;
use ringlog_wire::sasl::SaslMechanism;
use ringlog_wire::sasl::login::SaslCredentials;
use ringlog_wire::{Address, frame};

use super::cluster::{Cluster, PORT, Socket};
use super::ms;
use crate::{
    Backoff, BrokerAddresses, ClientConnection, Failure, FetchSession, FrameBuffer, Greeting,
    Leaders, Login, NameLookup, Readiness, Received, Resolution, Retries, SentRequest,
    SessionRequest, TopicNews, advertised_address,
};

pub const BACKOFF: Backoff = Backoff { first: ms(100), longest: ms(1000) };
/// How often [`Client::connect`] tries.
const ATTEMPTS_MAX: usize = 20;

/// Why an attempt to connect has failed.
#[derive(Debug, thiserror::Error)]
pub enum Problem {
    #[error("the name has no address")]
    NoAddress,
    #[error("the connection was refused")]
    Refused,
    #[error(transparent)]
    Peer(#[from] Failure),
}

#[derive(Default)]
struct Name {
    lookup: NameLookup,
    failures: usize,
}

struct Link {
    socket: Socket,
    protocol: ClientConnection,
    input: FrameBuffer,
}

pub struct Client {
    pub cluster: Cluster,
    pub greeting: Greeting,
    /// How long a connection waits for a name that has never had an address.
    pub patience: Duration,
    pub addresses: BrokerAddresses<Address>,
    names: BTreeMap<String, Name>,
    pub retries: Retries,
    link: Option<Link>,
    pub leaders: Leaders,
    pub session: FetchSession<i32, i64>,
}

impl Client {
    /// A client that has not connected yet.
    pub fn new(cluster: Cluster, bootstrap: &[&str]) -> Client {
        let bootstrap = bootstrap.iter().map(|host| advertised_address(host, PORT.into()));
        Client {
            cluster,
            greeting: Greeting { software: "test", version: 3, ..Greeting::default() },
            patience: ms(10_000),
            addresses: BrokerAddresses::new(bootstrap.collect()),
            names: BTreeMap::new(),
            retries: Retries::new(BACKOFF, "test"),
            link: None,
            leaders: Leaders::default(),
            session: FetchSession::default(),
        }
    }

    /// A client of a cluster that has only the broker 1. It has not connected yet.
    pub fn of_one_broker() -> Client {
        Client::new(Cluster::of(1), &["broker-1"])
    }

    /// Logs in as `alice` from now on.
    pub fn set_password(&mut self, password: &str) {
        let credentials =
            SaslCredentials::of_password(SaslMechanism::Plain, "alice", password.into());
        self.greeting.login =
            Some(Login { credentials: Arc::new(credentials), random: |_| Ok(()) });
    }

    /// Connects to any broker, and pauses after each failure.
    pub fn connect(&mut self) {
        for _ in 0..ATTEMPTS_MAX {
            if self.try_connect().is_ok() {
                return self.retries.succeeded();
            }
            self.cluster.advance(self.retries.failed());
        }
        panic!("no broker answers: {:#?}", self.cluster.take_timeline());
    }

    /// Connects, and leaves that out of the story's timeline.
    pub fn connect_quietly(&mut self) {
        self.try_connect().unwrap();
        self.cluster.take_timeline();
    }

    /// Makes one attempt to connect, to the first candidate.
    pub fn try_connect(&mut self) -> Result<(), Problem> {
        let address = self.addresses.candidates().remove(0);
        let result = self.connect_to(&address.host);
        match result {
            Ok(()) => self.addresses.answered(address),
            Err(_) => self.addresses.failed(),
        }
        result
    }

    /// Closes the present connection, and opens one to `host`.
    pub fn connect_to(&mut self, host: &str) -> Result<(), Problem> {
        self.link = None;
        let Resolution::Found(to) = self.resolve(host) else { return Err(Problem::NoAddress) };
        let Some(mut socket) = self.cluster.connect(to) else {
            self.name(host).failures += 1;
            return Err(Problem::Refused);
        };
        let mut out = Vec::new();
        let protocol = ClientConnection::open(self.greeting.clone(), self.cluster.now, &mut out);
        self.cluster.write(&mut socket, &out);
        let input = FrameBuffer::new(frame::FRAME_BYTES_MAX);
        self.link = Some(Link { socket, protocol, input });
        Ok(self.await_readiness()?)
    }

    /// Waits for as long as the name's lookup is worth it.
    pub fn resolve(&mut self, host: &str) -> Resolution {
        let since = self.cluster.now;
        loop {
            let now = self.cluster.now;
            self.take_answers();
            if self.name(host).lookup.begin_if_due(since, now) {
                self.cluster.begin_lookup(host);
                self.take_answers();
            }
            let Name { lookup, failures } = &self.names[host];
            match lookup.resolve(now, *failures, self.patience) {
                Resolution::Pending => self.cluster.advance(ms(1)),
                resolution => return resolution,
            }
        }
    }

    fn take_answers(&mut self) {
        while let Some((host, found)) = self.cluster.take_answer() {
            self.name(&host).lookup.finished(found);
        }
    }

    fn name(&mut self, host: &str) -> &mut Name {
        self.names.entry(host.into()).or_default()
    }

    pub fn lookup(&self, host: &str) -> &NameLookup {
        &self.names[host].lookup
    }

    pub fn protocol(&mut self) -> &mut ClientConnection {
        &mut self.link.as_mut().expect("the client is connected").protocol
    }

    fn write(&mut self, bytes: &[u8]) {
        let link = self.link.as_mut().expect("the client is connected");
        self.cluster.write(&mut link.socket, bytes);
    }

    /// Asks whether the connection takes a request, and sends what that has queued.
    pub fn poll(&mut self) -> Readiness {
        let now = self.cluster.now;
        let mut out = Vec::new();
        let readiness = self.protocol().poll(now, &mut out);
        self.write(&out);
        readiness
    }

    /// For how long the connection is throttled from now on.
    pub fn pause(&mut self) -> Duration {
        match self.poll() {
            Readiness::Throttled(until) => until - self.cluster.now,
            Readiness::Ready => Duration::ZERO,
            Readiness::Busy => panic!("the connection is busy"),
        }
    }

    /// Waits until the connection takes a request. Responses that arrive meanwhile are dropped.
    pub fn await_readiness(&mut self) -> Result<(), Failure> {
        loop {
            match self.poll() {
                Readiness::Ready => return Ok(()),
                Readiness::Busy => drop(self.receive()?),
                Readiness::Throttled(until) => {
                    assert!(until > self.cluster.now, "the pause is over");
                    self.cluster.now = until;
                }
            }
        }
    }

    /// Waits for the next bytes from the broker, and keeps them from the connection.
    pub fn intercept(&mut self) -> Vec<u8> {
        let link = self.link.as_mut().expect("the client is connected");
        self.cluster.read(&mut link.socket)
    }

    /// Waits for the next frame. Returns its request and its body, except in a handshake.
    pub fn receive(&mut self) -> Result<Option<(SentRequest, Vec<u8>)>, Failure> {
        let bytes = self.intercept();
        self.deliver(&bytes)
    }

    /// Like [`Client::receive`], with a frame that the story supplies.
    pub fn deliver(&mut self, bytes: &[u8]) -> Result<Option<(SentRequest, Vec<u8>)>, Failure> {
        let link = self.link.as_mut().expect("the client is connected");
        link.input.extend(bytes);
        let content = link.input.next_frame()?.expect("the frame is whole");
        let mut out = Vec::new();
        let response = match link.protocol.receive(self.cluster.now, content, &mut out)? {
            Received::Response(sent, body) => Some((sent, body.to_vec())),
            Received::Handshake => None,
        };
        self.write(&out);
        Ok(response)
    }

    /// Sends a request as soon as the connection takes it, in the newest common version.
    pub fn send_request(&mut self, api: &Api, request: &impl Message) {
        self.await_readiness().unwrap();
        let now = self.cluster.now;
        let version = self.protocol().version(api).expect("there is a common version");
        let mut out = Vec::new();
        self.protocol().send(now, api, version, &mut out, |out| request.write(version, out));
        self.write(&out);
    }

    /// Sends a request whose content does not matter.
    pub fn send(&mut self, api: &Api) {
        match *api {
            produce::API => {
                self.send_request(api, &ProduceRequest { acks: -1, ..Default::default() })
            }
            fetch::API => self.send_request(api, &FetchRequest::default()),
            metadata::API => self.send_request(api, &MetadataRequest::default()),
            describe_quorum::API => self.send_request(api, &DescribeQuorumRequest::default()),
            _ => panic!("the client has no {} request", api.name),
        }
    }

    /// Sends a Produce request with `acks=0`, which the connection does not count as in flight.
    pub fn post(&mut self) {
        self.await_readiness().unwrap();
        let mut out = Vec::new();
        self.protocol().post(&produce::API, 9, &mut out, |out| {
            ProduceRequest::default().write(9, out);
        });
        self.write(&out);
    }

    /// Like [`Client::send`], and waits for the response.
    pub fn call(&mut self, api: &Api) {
        self.send(api);
        let (sent, _) = self.receive().unwrap().expect("a response");
        assert_eq!(sent.api, *api);
    }

    fn decode<R: Message>(&mut self) -> R {
        let (sent, body) = self.receive().unwrap().expect("a response");
        R::read(sent.version, &body).unwrap()
    }

    /// Learns the brokers and the topic's leaders from the connected broker.
    pub fn refresh(&mut self) -> TopicNews {
        self.send(&metadata::API);
        let MetadataResponse { brokers, topics, .. } = self.decode();
        let mut advertised = Vec::new();
        for broker in brokers {
            advertised.push((broker.node_id, advertised_address(&broker.host, broker.port)));
        }
        self.addresses.replace(advertised);
        self.leaders.update(&topics[0])
    }

    /// Fetches after these `changes` of offsets, and returns what the request has said. After an
    /// error, the session is reset.
    pub fn fetch(&mut self, changes: &[(i32, Option<i64>)]) -> SessionRequest<i32, i64> {
        let said = self.session.request(changes.iter().copied());
        let partitions = said.named.iter().map(|&(partition, fetch_offset)| FetchPartition {
            partition,
            fetch_offset,
            ..Default::default()
        });
        let forgotten = ForgottenTopic { partitions: said.forgotten.clone(), ..Default::default() };
        let request = FetchRequest {
            session_id: said.id,
            session_epoch: said.epoch,
            topics: vec![FetchTopic { partitions: partitions.collect(), ..Default::default() }],
            forgotten_topics_data: vec![forgotten],
            ..Default::default()
        };
        self.send_request(&fetch::API, &request);
        let response: FetchResponse = self.decode();
        if response.error_code.is_none() {
            self.session.answered(response.session_id);
        } else {
            drop(self.session.reset());
        }
        said
    }
}
