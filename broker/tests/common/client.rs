//! Requests in exact versions. Whatever goes wrong fails the test.
//!
//! This client has none of the client core's habits, because tests break the rules on purpose: they
//! write their own bytes, skip responses and ignore throttle times.

use std::io::{self, ErrorKind, Write};
use std::net::{SocketAddr, TcpStream};
use std::ops::Range;

use ringlog_client::{read_frame, requests};
use ringlog_shard::{MaybeTlsStream, net};
use ringlog_wire::api::create_topics::CreateTopicsResponse;
use ringlog_wire::api::delete_records::{DeleteRecordsPartitionResult, DeleteRecordsResponse};
use ringlog_wire::api::delete_topics::DeleteTopicsResponse;
use ringlog_wire::api::fetch::{FetchRequest, FetchResponse, PartitionData};
use ringlog_wire::api::find_coordinator::FindCoordinatorResponse;
use ringlog_wire::api::list_offsets::{
    ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
};
use ringlog_wire::api::produce::{PartitionProduceResponse, ProduceRequest, ProduceResponse};
use ringlog_wire::api::{self, Api};
use ringlog_wire::client::encode_request;
use ringlog_wire::message::Message;
use ringlog_wire::{ErrorCode, Reader, Uuid, header};

use super::{TIMEOUT, eventually};

const CLIENT_ID: &str = "test";

/// A topic's name and id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    pub name: String,
    pub id: Uuid,
}

/// A connection to a broker.
pub struct Client {
    pub stream: MaybeTlsStream<TcpStream>,
    correlation_id: i32,
}

impl Client {
    pub fn connect(to: SocketAddr) -> Client {
        Client::of(net::connect(to, TIMEOUT).expect("the broker listens"))
    }

    /// Wraps an existing socket.
    pub fn of(socket: TcpStream) -> Client {
        Client::over(MaybeTlsStream::plain(socket))
    }

    /// Wraps an existing stream, which may have TLS.
    pub fn over(stream: MaybeTlsStream<TcpStream>) -> Client {
        Client { stream, correlation_id: 0 }
    }

    /// Sends a request and returns its correlation id.
    pub fn send<Q: Message>(&mut self, api: &Api, version: i16, request: &Q) -> i32 {
        self.send_as(CLIENT_ID, api, version, request)
    }

    /// Sends a request with the given client id, and returns its correlation id.
    pub fn send_as<Q: Message>(
        &mut self,
        client_id: &str,
        api: &Api,
        version: i16,
        request: &Q,
    ) -> i32 {
        let sent = self.try_send(client_id, api, version, |out| request.write(version, out));
        sent.expect("the broker reads")
    }

    /// Sends the request whose body `write` writes, and returns its correlation id.
    pub fn try_send(
        &mut self,
        client_id: &str,
        api: &Api,
        version: i16,
        write: impl FnOnce(&mut Vec<u8>),
    ) -> io::Result<i32> {
        self.correlation_id += 1;
        let frame = encode_request(api, version, self.correlation_id, Some(client_id), write);
        self.stream.write_all(&frame).map(|()| self.correlation_id)
    }

    /// Reads the response to request `id`. Fails if bytes are left over after decoding.
    pub fn receive<R: Message>(&mut self, api: &Api, version: i16, id: i32) -> R {
        let frame = self.frame().expect("an answer");
        let (answered, body) = header::parse_response(api, version, &frame).expect("a header");
        assert_eq!(answered, id, "the answers are in order");
        let mut input = Reader::new(body);
        let response = R::read_from(version, &mut input).expect("an answer in its version");
        assert_eq!(input.remaining(), 0, "{} v{version} says more than it should", api.name);
        response
    }

    /// Sends a request and waits for its response.
    pub fn call<Q: Message, R: Message>(&mut self, api: &Api, version: i16, request: &Q) -> R {
        let id = self.send(api, version, request);
        self.receive(api, version, id)
    }

    /// The next frame without its size; `None` when the broker has closed the connection.
    pub fn frame(&mut self) -> Option<Vec<u8>> {
        match read_frame(&mut self.stream, u32::MAX) {
            Ok(frame) => Some(frame),
            Err(error) if error.kind() == ErrorKind::Other => panic!("not a frame: {error}"),
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                panic!("neither an answer nor an end within {TIMEOUT:?}")
            }
            Err(_) => None,
        }
    }

    /// Whether the broker closes the connection without sending another response.
    pub fn is_closed(&mut self) -> bool {
        self.frame().is_none()
    }

    /// Waits until the key has a coordinator, and connects to it.
    pub fn coordinator(&mut self, key_type: i8, key: &str) -> Client {
        let request = requests::find_coordinator(key_type, key);
        let found = eventually("a coordinator", || {
            let told: FindCoordinatorResponse = self.call(&api::find_coordinator::API, 4, &request);
            told.coordinators.into_iter().find(|found| found.error_code.is_none())
        });
        Client::connect(format!("{}:{}", found.host, found.port).parse().expect("an address"))
    }

    /// Creates a topic, which clients can use as soon as this returns.
    pub fn create(&mut self, name: &str, partitions: i32) -> Topic {
        self.try_create(name, partitions).unwrap()
    }

    pub fn try_create(
        &mut self,
        name: &str,
        partitions: i32,
    ) -> Result<Topic, CreateTopicsResponse> {
        self.try_create_with(name, partitions, &[])
    }

    /// Asks for a topic with these names and values of settings.
    pub fn try_create_with(
        &mut self,
        name: &str,
        partitions: i32,
        settings: &[(&str, &str)],
    ) -> Result<Topic, CreateTopicsResponse> {
        let request = requests::create_topic(name, partitions, -1, settings.iter().copied());
        let response: CreateTopicsResponse = self.call(&api::create_topics::API, 7, &request);
        match response.topics[0].error_code {
            ErrorCode::None => Ok(Topic { name: name.into(), id: response.topics[0].topic_id }),
            _ => Err(response),
        }
    }

    pub fn delete(&mut self, name: &str) {
        let request = requests::delete_topics(&[name], 10_000);
        let response: DeleteTopicsResponse = self.call(&api::delete_topics::API, 6, &request);
        assert_eq!(response.responses[0].error_code, ErrorCode::None, "{response:?}");
    }

    /// Asks to delete a partition's records before an offset.
    pub fn delete_records(
        &mut self,
        topic: &Topic,
        index: i32,
        before: i64,
    ) -> DeleteRecordsPartitionResult {
        let request = requests::delete_records(&topic.name, [(index, before)], 10_000);
        let mut response: DeleteRecordsResponse = self.call(&api::delete_records::API, 2, &request);
        response.topics.remove(0).partitions.remove(0)
    }

    /// Produces one batch with acks=all, using Produce v10, which identifies topics by name.
    pub fn produce(
        &mut self,
        topic: &Topic,
        index: i32,
        records: Vec<u8>,
    ) -> PartitionProduceResponse {
        self.produce_as(10, -1, topic, index, records)
    }

    /// Produces one batch.
    pub fn produce_as(
        &mut self,
        version: i16,
        acks: i16,
        topic: &Topic,
        index: i32,
        records: Vec<u8>,
    ) -> PartitionProduceResponse {
        let request = produce_request(acks, topic, index, records);
        let mut response: ProduceResponse = self.call(&api::produce::API, version, &request);
        response.responses.remove(0).partition_responses.remove(0)
    }

    /// Produces one batch, asserts that it is accepted, and returns its base offset.
    pub fn append(&mut self, topic: &Topic, index: i32, records: Vec<u8>) -> i64 {
        let response = self.produce(topic, index, records);
        assert_eq!(response.error_code, ErrorCode::None, "{response:?}");
        response.base_offset
    }

    /// Produces the same batch to many partitions in one request, and asserts that all accept it.
    pub fn append_to_all(&mut self, topic: &Topic, partitions: Range<i32>, records: &[u8]) {
        let batches = partitions.map(|index| (index, records.to_vec()));
        let request = requests::produce(&topic.name, batches, -1, TIMEOUT.as_millis() as i32);
        let response: ProduceResponse = self.call(&api::produce::API, 10, &request);
        for result in &response.responses[0].partition_responses {
            assert_eq!(result.error_code, ErrorCode::None, "{result:?}");
        }
    }

    /// Sends a Fetch request in the given version, and returns the result for its first partition.
    pub fn fetch_as(&mut self, version: i16, request: &FetchRequest) -> PartitionData {
        let mut response: FetchResponse = self.call(&api::fetch::API, version, request);
        assert_eq!(response.error_code, ErrorCode::None);
        response.responses.remove(0).partitions.remove(0)
    }

    /// Fetches one partition, without waiting.
    pub fn fetch(&mut self, topic: &Topic, index: i32, offset: i64) -> PartitionData {
        self.fetch_as(12, &fetch_request(topic, &[(index, offset)]))
    }

    /// Sends a ListOffsets request for one partition.
    pub fn offset_as(
        &mut self,
        version: i16,
        topic: &Topic,
        index: i32,
        timestamp: i64,
    ) -> ListOffsetsPartitionResponse {
        let request = offsets_request(topic, &[(index, timestamp)]);
        let mut response: ListOffsetsResponse =
            self.call(&api::list_offsets::API, version, &request);
        response.topics.remove(0).partitions.remove(0)
    }
}

/// Builds a Produce request with one batch for one partition.
pub fn produce_request(acks: i16, topic: &Topic, index: i32, records: Vec<u8>) -> ProduceRequest {
    let mut request =
        requests::produce(&topic.name, [(index, records)], acks, TIMEOUT.as_millis() as i32);
    request.topic_data[0].topic_id = topic.id;
    request
}

/// Builds a Fetch request that does not wait. `from` lists (partition, fetch offset) pairs.
pub fn fetch_request(topic: &Topic, from: &[(i32, i64)]) -> FetchRequest {
    let mut request = requests::fetch(&topic.name, from.iter().copied(), 1 << 20);
    request.topics[0].topic_id = topic.id;
    FetchRequest { min_bytes: 1, ..request }
}

/// Builds a ListOffsets request. `asks` lists (partition, timestamp) pairs.
pub fn offsets_request(topic: &Topic, asks: &[(i32, i64)]) -> ListOffsetsRequest {
    requests::list_offsets(&topic.name, asks.iter().copied())
}
