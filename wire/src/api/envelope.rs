//! Envelope · key 58 · v0
//!
//! Broker to controller (KIP-590).

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api =
    Api { key: 58, name: "Envelope", min: 0, max: 0, advertised_min: 0, flexible_from: 0 };

messages! {
    /// Forwards a client's request.
    EnvelopeRequest, flexible 0 {
        /// The request with its header, without the size.
        request_data: Vec<u8> => 0+;
        /// The client's principal, serialized.
        request_principal: Option<Vec<u8>> => 0+, null 0+, default Some(Vec::new());
        /// The client's IP address: 4 or 16 bytes.
        client_host_address: Vec<u8> => 0+;
        /// Ringlog's own field, which Kafka ignores: the broker writes the request's audit lines,
        /// so the controller does not.
        is_audited: bool => 0+ ignorable, tag 10060;
    }

    /// The controller's response to the client.
    EnvelopeResponse, flexible 0 {
        /// The response with its header, without the size.
        response_data: Option<Vec<u8>> => 0+, null 0+;
        /// Why `response_data` is null, if it is.
        error_code: ErrorCode => 0+;
        /// Ringlog's own field, which Kafka ignores: the offset of the last metadata record that
        /// the response depends on, or -1. The broker applies that record before it answers.
        metadata_offset: i64 => 0+ ignorable, tag 10000, default -1;
    }
}
