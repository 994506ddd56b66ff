//! Why a connection cannot be used any more.

use ringlog_wire::frame::FrameError;
use ringlog_wire::sasl::login::LoginError;
use ringlog_wire::{DecodeError, ErrorCode};

/// What a peer has done wrong. The texts call the peer "it".
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The size of a frame is negative or too large.
    #[error("it does not speak Kafka's protocol, expects TLS, or has sent too large a response")]
    Size(#[from] FrameError),
    /// A response has come although no request is in flight.
    #[error("it sent bytes that were not asked for")]
    Unasked,
    /// A response has another correlation id than the oldest request in flight.
    #[error("it sent something other than the response to {0}")]
    Mismatch(&'static str),
    /// The response of this API cannot be decoded.
    #[error("its response to {0} is malformed: {1}")]
    Malformed(&'static str, DecodeError),
    /// ApiVersions has failed.
    #[error("it answered ApiVersions with {0}")]
    Refused(ErrorCode),
    /// The peer belongs to another cluster than the expected one.
    #[error("a node of another cluster answers at its address")]
    OtherCluster,
    /// The peer has this node id, and not the expected one.
    #[error("node {0} answers at its address")]
    OtherNode(i32),
    /// The login has failed.
    #[error(transparent)]
    Login(#[from] LoginError),
}
