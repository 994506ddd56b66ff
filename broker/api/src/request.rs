//! A request with its header read, and the framing of its reply.

use std::net::IpAddr;
use std::ops::Deref;

use ringlog_config::ListenerId;
use ringlog_metadata::access::Principal;
use ringlog_shard::ConnId;
use ringlog_shard::buf::Slice;
use ringlog_wire::api::Api;
use ringlog_wire::message::Message;
use ringlog_wire::{ErrorCode, frame, header};

/// The most partitions in one request. A limit is needed because each partition takes more memory
/// than it takes bytes in the request.
pub const PARTITIONS_MAX: usize = 100_000;

/// The most elements (topics, settings, partitions and replicas together) in one administrative
/// request.
pub const ELEMENTS_MAX: usize = 100_000;

/// A request whose header has been parsed.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// The connection it came on.
    pub conn: ConnId,
    /// The listener that accepted the connection. Replies name the brokers' addresses for it.
    pub listener: ListenerId,
    /// The request's sequence number on its connection.
    pub sequence: u64,
    /// Its API.
    pub api: &'static Api,
    /// A version that the API serves.
    pub version: i16,
    /// The correlation id, which the reply repeats.
    pub correlation_id: i32,
    /// Who sent it. For a request in an envelope, this is the client and not the broker.
    pub principal: &'a Principal,
    /// The client's address.
    pub peer: IpAddr,
    /// The name that the client gives itself.
    pub client_id: Option<&'a str>,
    /// What follows the header.
    pub body: &'a [u8],
}

/// Where a reply that is made later goes, and how it is framed.
#[derive(Clone, Copy, Debug)]
pub struct ResponseTarget {
    /// The connection.
    pub conn: ConnId,
    /// The listener that accepted the connection. Replies name the brokers' addresses for it.
    pub listener: ListenerId,
    /// The request's sequence number on its connection.
    pub sequence: u64,
    /// The API.
    pub api: &'static Api,
    /// Its version.
    pub version: i16,
    /// The correlation id, which the reply repeats.
    pub correlation_id: i32,
}

/// Encodes a complete response frame; `body` writes the body. Returns no bytes if the response is
/// too large for a frame, and the connection is then closed.
pub fn frame_response(
    api: &Api,
    version: i16,
    correlation_id: i32,
    body: impl FnOnce(&mut Vec<u8>),
) -> Vec<u8> {
    let mut out = Vec::with_capacity(128);
    let start = header::begin_response(api, version, correlation_id, &mut out);
    body(&mut out);
    finished(out, start, frame::SIZE_MAX)
}

fn finished(mut out: Vec<u8>, start: usize, size_max: usize) -> Vec<u8> {
    if out.len() - start - frame::SIZE_BYTES > size_max {
        return Vec::new();
    }
    frame::end(&mut out, start, 0);
    out
}

impl Request<'_> {
    /// Where the reply goes.
    pub fn response_target(&self) -> ResponseTarget {
        ResponseTarget {
            conn: self.conn,
            listener: self.listener,
            sequence: self.sequence,
            api: self.api,
            version: self.version,
            correlation_id: self.correlation_id,
        }
    }
}

impl ResponseTarget {
    /// A whole reply whose body `body` writes.
    pub fn frame(&self, body: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
        frame_response(self.api, self.version, self.correlation_id, body)
    }

    /// Encodes `response` as the reply.
    pub fn respond(&self, response: &impl Message) -> EncodedResponse<Slice> {
        let bytes = self.frame(|out| response.write(self.version, out));
        EncodedResponse { errors: response.errors(), ..EncodedResponse::from(bytes) }
    }
}

/// A reply: header bytes with slices of a log between them.
#[derive(Debug)]
pub struct EncodedResponse<S> {
    /// The bytes that are not records, size prefix included.
    pub bytes: Vec<u8>,
    /// The records to splice in, as (position, slice) in ascending order. Each slice is sent before
    /// the byte at its position in `bytes`.
    pub splices: Vec<(usize, S)>,
    /// The error codes in the reply, for the metrics. Produce and Fetch count their errors
    /// themselves.
    pub errors: Vec<ErrorCode>,
    /// Whether a reply to Produce or Fetch has an error for a partition.
    pub has_failed_partition: bool,
}

impl<S> From<Vec<u8>> for EncodedResponse<S> {
    fn from(bytes: Vec<u8>) -> EncodedResponse<S> {
        EncodedResponse {
            bytes,
            splices: Vec::new(),
            errors: Vec::new(),
            has_failed_partition: false,
        }
    }
}

impl<S: Deref<Target = [u8]>> EncodedResponse<S> {
    /// The total size in bytes, including records.
    pub fn size(&self) -> usize {
        self.bytes.len() + self.splices.iter().map(|(_, slice)| slice.len()).sum::<usize>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_larger_than_a_frame_is_none() {
        let framed = |bytes: usize| {
            let mut out = Vec::new();
            let start = frame::begin(&mut out);
            out.resize(frame::SIZE_BYTES + bytes, 7);
            finished(out, start, 3)
        };
        assert_eq!(framed(3), [0, 0, 0, 3, 7, 7, 7]);
        assert_eq!(framed(4), Vec::<u8>::new());
    }
}
