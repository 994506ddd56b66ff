//! Group, transaction and share coordinators. Each is the state machine of one partition of
//! `__consumer_offsets` ([`crate::group`]), `__transaction_state` ([`crate::txn`]) or
//! `__share_group_state` ([`crate::share::coordinator`]). After a restart, its state is rebuilt
//! from that partition's log alone.
//!
//! A machine turns events into records for its log, and commands. The node appends the records as
//! one batch, and runs the commands (including responses) once that batch and all earlier ones are
//! durable. If an append fails, the machine is discarded and rebuilt from the log.
#![forbid(unsafe_code)]

mod clock;
pub mod group;
mod machine;
pub mod memory;
mod replay;
mod request;
mod settings;
pub mod share;
#[cfg(test)]
mod test_topics;
pub mod txn;

use std::fmt::{self, Display, Write};

pub use clock::ClockReadings;
pub use machine::{
    CoordinatorCommand, CoordinatorEvent, CoordinatorMachine, CoordinatorQueryKind,
    CoordinatorRequest, CoordinatorResponse, CoordinatorResult, StepContext,
};
pub use replay::{ReplayOutcome, ReplaySummary, ReplayTarget, UnreadableRecord, replay};
pub use request::TypedRequest;
use ringlog_metadata::group_config::{ShareSettings, StreamsSettings};
use ringlog_metadata::topic_config::ConfigSources;
use ringlog_wire::Uuid;
pub use settings::{group_config, share_config, transaction_config};
pub use txn::TxnMarkers;

/// The memory limit, in bytes, of the response for one id or for all ids of one request.
pub const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// Identifies a request that waits for a coordinator; each is answered exactly once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestTicket(pub u64);

/// The topics and the groups' settings, as coordinators need to know them.
pub trait TopicsView {
    /// The id and the number of partitions of the topic of that name.
    fn named(&self, name: &str) -> Option<(Uuid, i32)>;
    /// The name and the number of partitions of the topic of that id.
    fn with_id(&self, id: Uuid) -> Option<(&str, i32)>;
    /// The names of all topics, in arbitrary order.
    fn names(&self) -> Box<dyn Iterator<Item = &str> + '_>;
    /// A number that grows whenever a topic is created, is deleted or gains partitions. It is
    /// usually the metadata offset of the last such change.
    fn version(&self) -> i64;
    /// The version of the last topic that was created; at most [`TopicsView::version`].
    fn created_version(&self) -> i64;
    /// Calls `visit` for each partition of a topic in turn, with its index and the sorted racks of
    /// its replicas.
    fn visit_racks(&self, topic: Uuid, visit: &mut dyn FnMut(i32, &[&str])) {
        let count = self.with_id(topic).map_or(0, |(_, count)| count);
        (0..count).for_each(|index| visit(index, &[]));
    }
    /// What a `consumer.*` setting is for a group now, in milliseconds; `None` leaves the value
    /// that the coordinator started with.
    fn group_millis(&self, _group_id: &str, _name: &str) -> Option<i32> {
        None
    }
    /// The settings that apply to a share group now.
    fn share_settings(&self, _group_id: &str) -> ShareSettings {
        ShareSettings::default()
    }
    /// The settings that apply to a streams group now.
    fn streams_settings(&self, _group_id: &str) -> StreamsSettings {
        StreamsSettings::default()
    }
}

/// The metadata image as coordinators see it.
#[derive(Clone, Copy, Debug)]
pub struct ImageView<'a> {
    /// The image, and this broker's settings.
    pub metadata: ConfigSources<'a>,
    /// See [`TopicsView::version`].
    pub version: i64,
    /// See [`TopicsView::created_version`].
    pub created_version: i64,
}

impl TopicsView for ImageView<'_> {
    fn named(&self, name: &str) -> Option<(Uuid, i32)> {
        self.metadata.image.topic_named(name).map(|topic| (topic.id, topic.partitions.len() as i32))
    }

    fn with_id(&self, id: Uuid) -> Option<(&str, i32)> {
        self.metadata.image.topic(id).map(|topic| (&*topic.name, topic.partitions.len() as i32))
    }

    fn names(&self) -> Box<dyn Iterator<Item = &str> + '_> {
        Box::new(self.metadata.image.topics.values().map(|topic| &*topic.name))
    }

    fn version(&self) -> i64 {
        self.version
    }

    fn created_version(&self) -> i64 {
        self.created_version
    }

    fn visit_racks(&self, topic: Uuid, visit: &mut dyn FnMut(i32, &[&str])) {
        let image = self.metadata.image;
        let mut racks = Vec::new();
        for (index, partition) in image.topic(topic).into_iter().flat_map(|it| &it.partitions) {
            racks.clear();
            let brokers = partition.replicas.iter().filter_map(|id| image.brokers.get(id));
            racks.extend(brokers.filter_map(|broker| broker.rack.as_deref()));
            racks.sort_unstable();
            visit(*index, &racks);
        }
    }

    fn group_millis(&self, group_id: &str, name: &str) -> Option<i32> {
        ringlog_metadata::group_config::millis(self.metadata, group_id, name)
    }

    fn share_settings(&self, group_id: &str) -> ShareSettings {
        ringlog_metadata::group_config::share_settings(self.metadata, group_id)
    }

    fn streams_settings(&self, group_id: &str) -> StreamsSettings {
        ringlog_metadata::group_config::streams_settings(self.metadata, group_id)
    }
}

/// Java's hash of the text that is written to it.
struct JavaHash(i32);

impl Write for JavaHash {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let add = |hash: i32, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit));
        self.0 = if text.is_ascii() {
            text.bytes().map(u16::from).fold(self.0, add)
        } else {
            text.encode_utf16().fold(self.0, add)
        };
        Ok(())
    }
}

/// The partition of a coordinator topic that a group id, transactional id or share partition
/// belongs to. As in Kafka, this is the absolute value of Java's hash of it, modulo `partitions`.
pub fn partition_of(id: impl Display, partitions: i32) -> i32 {
    assert!(partitions > 0, "a topic has partitions");
    // `i32::MIN` has no absolute value; Kafka maps it to 0.
    java_hash(id).checked_abs().unwrap_or(0) % partitions
}

/// The hash that Java gives a string.
pub(crate) fn java_hash(text: impl Display) -> i32 {
    let mut hash = JavaHash(0);
    write!(hash, "{text}").expect("hashing cannot fail");
    hash.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_belong_to_the_partitions_that_kafka_gives_them() {
        // "polygenelubricants" hashes to Java's smallest int.
        for (id, partition) in
            [("", 0), ("a", 47), ("group", 47), ("polygenelubricants", 0), ("gruppe-ä", 48)]
        {
            assert_eq!(partition_of(id, 50), partition, "{id}");
        }
    }
}
