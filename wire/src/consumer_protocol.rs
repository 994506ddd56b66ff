//! The messages that members of classic groups of type "consumer" exchange through the broker:
//! subscriptions (the metadata in JoinGroup) and assignments (in SyncGroup).
//!
//! ```text
//! | i16 version | message, never flexible |
//! ```
//!
//! The broker parses them for two purposes: to learn which topics a group subscribes to, and to
//! convert members between the classic and the consumer protocol.
//!
//! Invariant: as in Kafka, a newer version is read as the last known version, because versions only
//! add fields.

use crate::codec::{DecodeError, REQUEST_ELEMENTS_MAX, Reader, Result, Writer};
use crate::message::{Message, messages};

/// The protocol type of classic groups whose members are consumers.
pub const PROTOCOL_TYPE: &str = "consumer";
/// The last known version of both messages.
pub const VERSION_MAX: i16 = 3;

messages! {
    /// A member's subscription. v1: owned partitions.  v2: generation.  v3: rack.
    ConsumerProtocolSubscription, flexible 32767 {
        /// The topics that the member subscribes to.
        topics: Vec<String> => 0+;
        /// Opaque data of the client-side assignor, or null.
        user_data: Option<Vec<u8>> => 0+, null 0+;
        /// The partitions that the member owns.
        owned_partitions: Vec<TopicPartition> => 1+ ignorable;
        /// The generation in which the member got its partitions, or -1.
        generation_id: i32 => 2+ ignorable, default -1;
        /// The member's rack, or null.
        rack_id: Option<String> => 3+ ignorable, null 3+;
    }

    /// The partitions that a member should own.
    ConsumerProtocolAssignment, flexible 32767 {
        /// The assigned partitions, by topic.
        assigned_partitions: Vec<TopicPartition> => 0+;
        /// Opaque data of the client-side assignor, or null.
        user_data: Option<Vec<u8>> => 0+, null 0+;
    }

    /// Partitions of a topic.
    TopicPartition, flexible 32767 {
        /// The topic's name.
        topic: String => 0+;
        /// The partition indexes.
        partitions: Vec<i32> => 0+;
    }
}

/// Reads the version at the start of `bytes`, capped at [`VERSION_MAX`]. Fails if it is negative.
pub fn read_version(bytes: &[u8]) -> Result<i16> {
    version(&mut Reader::new(bytes))
}

fn version(input: &mut Reader<'_>) -> Result<i16> {
    match input.i16()? {
        version @ 0.. => Ok(version.min(VERSION_MAX)),
        version => Err(DecodeError::Unknown { key: 0, version }),
    }
}

fn read<M: Message>(bytes: &[u8]) -> Result<M> {
    let mut input = Reader::limited(bytes, REQUEST_ELEMENTS_MAX);
    let version = version(&mut input)?;
    M::read_from(version, &mut input)
}

fn write(message: &impl Message, version: i16) -> Vec<u8> {
    assert!(version >= 0, "versions count from 0");
    let version = version.min(VERSION_MAX);
    let mut out = Vec::new();
    out.put_i16(version);
    message.write(version, &mut out);
    out
}

impl ConsumerProtocolSubscription {
    /// Reads a version and the message.
    pub fn from_bytes(bytes: &[u8]) -> Result<ConsumerProtocolSubscription> {
        read(bytes)
    }

    /// Encodes the version, capped at [`VERSION_MAX`], followed by the message.
    pub fn to_bytes(&self, version: i16) -> Vec<u8> {
        write(self, version)
    }
}

impl ConsumerProtocolAssignment {
    /// Reads a version and the message.
    pub fn from_bytes(bytes: &[u8]) -> Result<ConsumerProtocolAssignment> {
        read(bytes)
    }

    /// Encodes the version, capped at [`VERSION_MAX`], followed by the message.
    pub fn to_bytes(&self, version: i16) -> Vec<u8> {
        write(self, version)
    }
}
