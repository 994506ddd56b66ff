//! Control records, which a log's leader writes into batches that have the control flag.
//!
//! Invariants: the key and the value both start with their version. The bodies of quorum records
//! are flexible, but the body of a transaction marker is not. A newer version is read as the last
//! known version.

use crate::codec::{DecodeError, Reader, Result};
use crate::message::{Message, messages};
use crate::uuid::Uuid;
use crate::value::Fields;

/// The size of a control record's key in bytes.
pub const KEY_BYTES: usize = size_of::<i16>() * 2;
const KEY_VERSION: i16 = 0;

/// A control record's type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i16)]
pub enum ControlKey {
    /// A transaction is aborted.
    Abort = 0,
    /// A transaction is committed.
    Commit = 1,
    /// A leader begins its epoch.
    LeaderChange = 2,
    /// A snapshot begins.
    SnapshotHeader = 3,
    /// A snapshot ends.
    SnapshotFooter = 4,
    /// The quorum's protocol level.
    KRaftVersion = 5,
    /// The set of voters.
    KRaftVoters = 6,
}

impl ControlKey {
    /// The key's bytes.
    pub fn encode(self) -> [u8; KEY_BYTES] {
        let [a, b] = KEY_VERSION.to_be_bytes();
        let [c, d] = (self as i16).to_be_bytes();
        [a, b, c, d]
    }

    /// Reads a key. An unknown type gives an error that contains the type's number.
    pub fn decode(key: &[u8]) -> Result<ControlKey> {
        let mut input = Reader::new(key);
        let version = input.i16()?;
        let kind = input.i16()?;
        if version < KEY_VERSION {
            return Err(DecodeError::Unknown { key: kind as u32, version });
        }
        Ok(match kind {
            0 => ControlKey::Abort,
            1 => ControlKey::Commit,
            2 => ControlKey::LeaderChange,
            3 => ControlKey::SnapshotHeader,
            4 => ControlKey::SnapshotFooter,
            5 => ControlKey::KRaftVersion,
            6 => ControlKey::KRaftVoters,
            _ => return Err(DecodeError::Unknown { key: kind as u32, version }),
        })
    }
}

messages! {
    /// The value of a commit or abort marker.
    EndTxnMarker, flexible 32767 {
        /// The marker's format, 0.
        version: i16 => 0+;
        /// The coordinator's epoch.
        coordinator_epoch: i32 => 0+;
    }

    /// The first record of a leader's epoch. v1: directory ids.
    LeaderChangeMessage, flexible 0 {
        /// The message's format.
        version: i16 => 0+;
        /// The leader's node id.
        leader_id: i32 => 0+;
        /// The voters at the time of the election.
        voters: Vec<LeaderChangeVoter> => 0+;
        /// The voters that voted for the leader.
        granting_voters: Vec<LeaderChangeVoter> => 0+;
    }

    /// A voter in a leader's first record.
    LeaderChangeVoter, flexible 0 {
        /// The voter's node id.
        voter_id: i32 => 0+;
        /// The id of the voter's log directory.
        voter_directory_id: Uuid => 1+;
    }

    /// A snapshot begins.
    SnapshotHeaderRecord, flexible 0 {
        /// The record's format, 0.
        version: i16 => 0+;
        /// The time of the last record that the snapshot holds.
        last_contained_log_timestamp: i64 => 0+;
    }

    /// A snapshot ends.
    SnapshotFooterRecord, flexible 0 {
        /// The record's format, 0.
        version: i16 => 0+;
    }

    /// The quorum's protocol level.
    KRaftVersionRecord, flexible 0 {
        /// The record's format, 0.
        version: i16 => 0+;
        /// 0 means that the voters are configured statically, and 1 that the log lists them.
        kraft_version: i16 => 0+;
    }

    /// The set of voters; it takes effect as soon as it is appended.
    VotersRecord, flexible 0 {
        /// The record's format, 0.
        version: i16 => 0+;
        /// The voters.
        voters: Vec<Voter> => 0+;
    }

    /// A voter.
    Voter, flexible 0 {
        /// The voter's node id.
        voter_id: i32 => 0+;
        /// The id of the voter's log directory. With another disk, a node is a different voter.
        voter_directory_id: Uuid => 0+;
        /// The addresses of the voter's listeners.
        endpoints: Vec<VoterEndpoint> => 0+;
        /// The levels of `kraft.version` that the voter supports.
        kraft_version_feature: KRaftVersionFeature => 0+, default KRaftVersionFeature::default();
    }

    /// The address of one of a voter's listeners.
    VoterEndpoint, flexible 0 {
        /// The listener's name.
        name: String => 0+;
        /// The host.
        host: String => 0+;
        /// The port.
        port: u16 => 0+;
    }

    /// The levels of `kraft.version` that a voter supports.
    KRaftVersionFeature, flexible 0 {
        /// The lowest supported level.
        min_supported_version: i16 => 0+;
        /// The highest supported level.
        max_supported_version: i16 => 0+;
    }
}

/// A control record.
#[derive(Clone, Debug, PartialEq)]
pub enum ControlRecord {
    /// A transaction is aborted.
    Abort(EndTxnMarker),
    /// A transaction is committed.
    Commit(EndTxnMarker),
    /// A leader begins its epoch.
    LeaderChange(LeaderChangeMessage),
    /// A snapshot begins.
    SnapshotHeader(SnapshotHeaderRecord),
    /// A snapshot ends.
    SnapshotFooter(SnapshotFooterRecord),
    /// The quorum's protocol level.
    KRaftVersion(KRaftVersionRecord),
    /// The set of voters.
    KRaftVoters(VotersRecord),
}

impl ControlRecord {
    /// The record's type.
    pub fn key(&self) -> ControlKey {
        match self {
            ControlRecord::Abort(_) => ControlKey::Abort,
            ControlRecord::Commit(_) => ControlKey::Commit,
            ControlRecord::LeaderChange(_) => ControlKey::LeaderChange,
            ControlRecord::SnapshotHeader(_) => ControlKey::SnapshotHeader,
            ControlRecord::SnapshotFooter(_) => ControlKey::SnapshotFooter,
            ControlRecord::KRaftVersion(_) => ControlKey::KRaftVersion,
            ControlRecord::KRaftVoters(_) => ControlKey::KRaftVoters,
        }
    }

    /// Appends the record's value; the record's `version` field says in which format.
    pub fn encode_value(&self, out: &mut Vec<u8>) {
        match self {
            ControlRecord::Abort(marker) | ControlRecord::Commit(marker) => {
                marker.encode(marker.version, out);
            }
            ControlRecord::LeaderChange(record) => record.encode(record.version, out),
            ControlRecord::SnapshotHeader(record) => record.encode(record.version, out),
            ControlRecord::SnapshotFooter(record) => record.encode(record.version, out),
            ControlRecord::KRaftVersion(record) => record.encode(record.version, out),
            ControlRecord::KRaftVoters(record) => record.encode(record.version, out),
        }
    }

    /// The record's `type` and `value`.
    pub fn describe(&self) -> Fields<'_> {
        use crate::message::Wire as _;
        let value = match self {
            ControlRecord::Abort(marker) | ControlRecord::Commit(marker) => marker.describe(),
            ControlRecord::LeaderChange(record) => record.describe(),
            ControlRecord::SnapshotHeader(record) => record.describe(),
            ControlRecord::SnapshotFooter(record) => record.describe(),
            ControlRecord::KRaftVersion(record) => record.describe(),
            ControlRecord::KRaftVoters(record) => record.describe(),
        };
        vec![("type", format!("{:?}", self.key()).into()), ("value", value)]
    }

    /// Reads a record. A newer version is read as the last known version, because versions only add
    /// fields.
    ///
    /// # Errors
    /// The type is unknown, the version is negative, or the key or value is malformed.
    pub fn decode(key: &[u8], value: &[u8]) -> Result<ControlRecord> {
        let version = Reader::new(value).i16()?;
        let key = ControlKey::decode(key)?;
        if version < 0 {
            return Err(DecodeError::Unknown { key: key as u32, version });
        }
        Ok(match key {
            ControlKey::Abort => ControlRecord::Abort(Message::read(0, value)?),
            ControlKey::Commit => ControlRecord::Commit(Message::read(0, value)?),
            ControlKey::LeaderChange => {
                ControlRecord::LeaderChange(Message::read(version.min(1), value)?)
            }
            ControlKey::SnapshotHeader => ControlRecord::SnapshotHeader(Message::read(0, value)?),
            ControlKey::SnapshotFooter => ControlRecord::SnapshotFooter(Message::read(0, value)?),
            ControlKey::KRaftVersion => ControlRecord::KRaftVersion(Message::read(0, value)?),
            ControlKey::KRaftVoters => ControlRecord::KRaftVoters(Message::read(0, value)?),
        })
    }
}
