//! The fetches of one connection: how partitions are grouped, and which requests are in flight.

use std::collections::VecDeque;
use std::time::Instant;

use ringlog_wire::Uuid;
use ringlog_wire::api::fetch::{FetchPartition, FetchRequest, FetchTopic};

use super::reader::Reader;
use crate::client::Connection;
use crate::lane::Backoff;
use crate::options::Consuming;

/// A group of partitions that are fetched together, with one fetch in flight at a time.
#[derive(Debug)]
pub(super) struct Slot {
    pub(super) readers: Vec<Reader>,
    pub(super) correlation_id: i32,
    pub(super) busy: bool,
    /// When the unanswered fetch was first sent. Reconnecting does not reset this time.
    pub(super) asked: Option<Instant>,
}

impl Slot {
    /// The time since which the slot has been waiting for a response, if it is waiting.
    pub(super) fn waits_since(&self) -> Option<Instant> {
        self.asked.filter(|_| !self.readers.iter().all(Reader::is_done))
    }
}

/// One connection and its fetches.
#[derive(Debug)]
pub(super) struct Lane {
    pub(super) leader: i32,
    pub(super) partitions: Vec<i32>,
    pub(super) connection: Option<Connection>,
    pub(super) slots: Vec<Slot>,
    pub(super) output: Vec<u8>,
    pub(super) written: usize,
    pub(super) answers: VecDeque<usize>,
    pub(super) backoff: Backoff,
    pub(super) down_since: Option<Instant>,
    pub(super) correlation_id: i32,
}

impl Lane {
    /// Drops the connection and its requests. The fetches are later resent from the current
    /// offsets.
    pub(super) fn disconnect(&mut self) {
        self.connection = None;
        self.answers.clear();
        self.output.clear();
        self.written = 0;
        self.slots.iter_mut().for_each(|slot| slot.busy = false);
    }

    /// An empty placeholder, used while the real lane is temporarily moved out.
    pub(super) fn empty() -> Lane {
        Lane {
            leader: -1,
            partitions: Vec::new(),
            connection: None,
            slots: Vec::new(),
            output: Vec::new(),
            written: 0,
            answers: VecDeque::new(),
            backoff: Backoff::default(),
            down_since: None,
            correlation_id: 0,
        }
    }
}

/// Builds the lane for connection `index` of the `count` connections that share a leader's
/// partitions.
pub(super) fn assign_partitions(
    leader: i32,
    readers: &[Reader],
    index: usize,
    count: usize,
    inflight: usize,
) -> Lane {
    let own: Vec<Reader> = if count <= readers.len() {
        readers.iter().skip(index).step_by(count).cloned().collect()
    } else {
        vec![readers[index % readers.len()].clone()]
    };
    let slots = inflight.min(own.len());
    let slot = |place: usize| Slot {
        readers: own.iter().skip(place).step_by(slots).cloned().collect(),
        correlation_id: 0,
        busy: false,
        asked: None,
    };
    Lane {
        leader,
        partitions: own.iter().map(|reader| reader.partition).collect(),
        slots: (0..slots).map(slot).collect(),
        ..Lane::empty()
    }
}

/// The request for the next batches of these partitions.
pub(super) fn request(
    options: &Consuming,
    topic: &str,
    topic_id: Uuid,
    readers: &[Reader],
) -> FetchRequest {
    let open = readers.iter().filter(|reader| !reader.is_done());
    let partition = |reader: &Reader| FetchPartition {
        partition: reader.partition,
        fetch_offset: reader.position,
        partition_max_bytes: options.partition_max_bytes,
        ..FetchPartition::default()
    };
    FetchRequest {
        max_wait_ms: options.max_wait_ms,
        min_bytes: options.min_bytes,
        max_bytes: options.fetch_max_bytes,
        isolation_level: options.isolation.code(),
        topics: vec![FetchTopic {
            topic: topic.to_owned(),
            topic_id,
            partitions: open.map(partition).collect(),
        }],
        ..FetchRequest::default()
    }
}
