//! Encoding and decoding of Kafka's wire format.
//!
//! * [`frame`] and [`header`]: where a message begins and ends, and which API it belongs to.
//! * [`api`]: one module per Kafka API, each message declared once; [`records`]: the records of the
//!   metadata log and of the coordinators' topics; [`consumer_protocol`]: the subscriptions and
//!   assignments of classic consumer groups.
//! * [`batch`]: the record batch (format v2), the same bytes on the wire and on disk.
//! * [`link`]: Ringlog's own protocol, over which a leader pushes records to a follower.
//! * [`security`] and [`sasl`]: how a listener is protected, and how a client logs in.
//! * [`throttle`]: where a response says for how long its client is throttled.
//! * [`names`]: which topic names are valid, and the names of the internal topics.
//! * [`properties`]: the syntax of Kafka's configuration files.
//! * [`codec`]: the primitives; [`message`]: the macro that declares messages; [`error`]: Kafka's
//!   error codes; [`value`]: messages as trees, for printing.
//!
//! Invariants: no I/O, no clock, no random source. Whatever the input, decoding ends in a value or
//! an `Err`: it does not panic, and what it allocates is bounded by the input's length
//! ([`codec::Reader`]). Encoding cannot fail: what cannot be encoded is a bug of the caller.
#![forbid(unsafe_code)]

pub mod message;

pub mod activity;
mod address;
pub mod api;
pub mod batch;
pub mod client;
pub mod codec;
pub mod consumer_protocol;
pub mod edit;
pub mod error;
pub mod frame;
pub mod header;
pub mod link;
pub mod mirror;
pub mod names;
pub mod properties;
pub mod records;
pub mod sasl;
pub mod security;
#[cfg(test)]
mod tests;
pub mod text;
pub mod throttle;
mod topic_partition;
mod uuid;
pub mod value;

pub use address::Address;
pub use codec::{DecodeError, Reader, Writer};
pub use compact_str::CompactString;
pub use error::ErrorCode;
pub use topic_partition::{TopicPartition, by_topic};
pub use uuid::{ParseUuidError, Uuid};
