//! Writes ShareFetch responses without copying records. As in [`crate::api::fetch`], everything
//! else goes into a vector, with a hole at each position where records belong.
//!
//! Invariants: the caller writes exactly as many topics and partitions as it announced, and sends
//! exactly the announced number of bytes at each hole.

use super::{API, AcquiredRecords, NodeEndpoint};
use crate::codec::Writer;
use crate::error::ErrorCode;
use crate::message::Message;
use crate::uuid::Uuid;

/// A partition's result, except for its records. The default is a success without records.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct PartitionResult<'a> {
    /// The partition index.
    pub index: i32,
    /// The error code of the fetch.
    pub error_code: ErrorCode,
    /// The error message of the fetch, if any.
    pub error_message: Option<&'a str>,
    /// The error code of the partition's acknowledgements.
    pub acknowledge_error_code: ErrorCode,
    /// The error message of the acknowledgements, if any.
    pub acknowledge_error_message: Option<&'a str>,
    /// The current leader's id and epoch, if it is another broker. `None` is written as -1 and -1.
    pub current_leader: Option<(i32, i32)>,
    /// The ranges of offsets that are now locked for the member.
    pub acquired_records: &'a [AcquiredRecords],
}

/// Writes the body of a response whose top-level error code is `NONE`. Other responses have no
/// records, so [`super::ShareFetchResponse`] serves for them.
#[derive(Debug)]
pub struct ResponseWriter<'o> {
    out: &'o mut Vec<u8>,
    version: i16,
    topics_left: usize,
    partitions_left: usize,
    records_bytes: usize,
}

impl<'o> ResponseWriter<'o> {
    /// Begins the body at the end of `out`, which already holds the header.
    pub fn new(
        version: i16,
        throttle_time_ms: i32,
        acquisition_lock_timeout_ms: i32,
        topics: usize,
        out: &'o mut Vec<u8>,
    ) -> ResponseWriter<'o> {
        assert!(API.serves(version), "the session refuses other versions");
        out.put_i32(throttle_time_ms);
        out.put_i16(ErrorCode::None.code());
        out.put_string(true, None);
        out.put_i32(acquisition_lock_timeout_ms);
        out.put_count(true, Some(topics));
        ResponseWriter { out, version, topics_left: topics, partitions_left: 0, records_bytes: 0 }
    }

    /// Begins a topic.
    pub fn topic(&mut self, topic_id: Uuid, partitions: usize) {
        assert!(self.partitions_left == 0, "the topic before has partitions missing");
        assert!(self.topics_left > 0, "more topics than announced");
        self.topics_left -= 1;
        self.out.put_uuid(topic_id);
        self.out.put_count(true, Some(partitions));
        self.partitions_left = partitions;
        self.end_topic_if_complete();
    }

    /// Writes the topic's next partition, announcing `records_bytes` of records without writing
    /// them. Returns the position in `out` at which the caller must send the records.
    pub fn partition(&mut self, result: &PartitionResult<'_>, records_bytes: usize) -> usize {
        assert!(self.partitions_left > 0, "more partitions than announced");
        self.partitions_left -= 1;
        self.records_bytes += records_bytes;
        let out = &mut *self.out;
        out.put_i32(result.index);
        out.put_i16(result.error_code.code());
        out.put_string(true, result.error_message);
        out.put_i16(result.acknowledge_error_code.code());
        out.put_string(true, result.acknowledge_error_message);
        let (leader_id, leader_epoch) = result.current_leader.unwrap_or((-1, -1));
        super::LeaderIdAndEpoch { leader_id, leader_epoch }.write(self.version, out);
        out.put_length(true, true, Some(records_bytes));
        let hole = out.len();
        put_array(out, self.version, result.acquired_records);
        out.put_uvarint(0);
        self.end_topic_if_complete();
        hole
    }

    /// Writes the topic's empty list of tagged fields after its last partition.
    fn end_topic_if_complete(&mut self) {
        if self.partitions_left == 0 {
            self.out.put_uvarint(0);
        }
    }

    /// Ends the body. Returns the total bytes of all holes, which the caller must pass to
    /// [`crate::frame::end`]. `endpoints` are the addresses of the leaders that the response names.
    pub fn finish(self, endpoints: &[NodeEndpoint]) -> usize {
        assert!(self.partitions_left == 0, "the last topic has partitions missing");
        assert!(self.topics_left == 0, "fewer topics than announced");
        put_array(self.out, self.version, endpoints);
        self.out.put_uvarint(0);
        self.records_bytes
    }
}

fn put_array(out: &mut Vec<u8>, version: i16, elements: &[impl Message]) {
    out.put_count(true, Some(elements.len()));
    for element in elements {
        element.write(version, out);
    }
}
