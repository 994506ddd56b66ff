//! The peer link: Ringlog's own protocol, over which a leader pushes records to a follower.
//!
//! The follower connects to the leader's inter-broker listener and sends ApiVersions. If the
//! response lists [`API`] in a version that the follower speaks, the connection becomes a link:
//!
//! - The follower sends [`FollowerReport`]s. Each is the body of a Kafka request that gets no
//!   response.
//! - The leader sends [`LeaderPush`]es. Each has [`PUSH_BYTES`] bytes: the header, and its CRC-32C
//!   in little-endian order. The record batches that a header announces follow it unchanged.
//!
//! Reports and headers are `rkyv` archives, unaligned and little-endian. They are validated before
//! they are read. Any change to these types needs a new version of [`API`].
#![allow(missing_docs, reason = "rkyv generates public fields without documentation")]

use rkyv::rancor::Failure;
use rkyv::{Archive, Deserialize, Serialize};

use crate::api::Api;
use crate::frame::FRAME_BYTES_MAX;

/// The key and the versions of a link. The key is "RL" in ASCII, far from those of Kafka's vendors.
/// Brokers without a common version replicate by Fetch.
pub const API: Api =
    Api { key: 0x524c, name: "PeerLink", min: 2, max: 2, advertised_min: 2, flexible_from: 0 };

/// The most entries in one [`FollowerReport`].
pub const ENTRIES_MAX: usize = 1024;

/// The most bytes of records after one header. A batch is always sent whole, so this leaves room
/// for brokers that accept larger requests than by default.
pub const RECORDS_BYTES_MAX: u32 = 2 * FRAME_BYTES_MAX;

/// The size in bytes of a [`LeaderPush`] on the wire, without its records.
pub const PUSH_BYTES: usize = HEADER_BYTES + size_of::<u32>();
const HEADER_BYTES: usize = size_of::<ArchivedLeaderPush>();

/// One run of pushes for one partition. A follower starts a new stream after every interruption,
/// so it can tell which pushes are out of date.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamId {
    /// The topic's id.
    pub topic: [u8; 16],
    /// The partition's index.
    pub index: i32,
    /// A number that the follower raises for each stream.
    pub serial: u32,
}

/// Who a follower is, and how much it wants to receive.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkTerms {
    /// The follower's node id.
    pub node_id: i32,
    /// The follower's broker epoch (KIP-903).
    pub broker_epoch: i64,
    /// How many bytes of records the leader may send before the follower confirms them.
    pub window_bytes: u32,
    /// The most bytes of records in one push. A larger batch is sent alone.
    pub push_bytes_max: u32,
}

/// A message from a follower to its leader.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct FollowerReport {
    /// The sender's identity and limits.
    pub terms: LinkTerms,
    /// Whether the leader must answer with [`LeaderPush::Alive`].
    pub is_keepalive: bool,
    /// At most [`ENTRIES_MAX`] actions, which the leader applies in this order.
    pub entries: Vec<ReportEntry>,
}

/// What a follower says about one stream.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReportEntry {
    /// The stream.
    pub stream: StreamId,
    /// What the follower says.
    pub action: StreamAction,
}

/// The things that a follower can say about a stream.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamAction {
    /// Begins the stream, and ends the partition's earlier stream. The leader checks the fields
    /// like those of a Fetch request.
    Start {
        /// The leader epoch in the follower's metadata.
        leader_epoch: i32,
        /// The follower's log end offset. Everything below it is durable.
        offset: i64,
        /// The newest leader epoch in the follower's log, or -1 if there is none.
        last_epoch: i32,
        /// The follower's log start offset.
        log_start: i64,
        /// Whether the leader may push records only once. A throttled follower asks for this.
        is_single: bool,
    },
    /// Confirms records.
    Confirm {
        /// The follower holds everything below this offset durably.
        offset: i64,
        /// The follower's log start offset.
        log_start: i64,
    },
    /// Ends the stream. The follower ignores the pushes that are still on their way.
    Stop,
    /// Another replica has found damage in this partition, so the receiver should verify its own
    /// copy. Any replica may send this to any other, without a stream.
    Verify,
    /// Records that wanted a confirmation have arrived. This says nothing about their durability.
    Received {
        /// The offset after these records.
        offset: i64,
    },
}

/// A message from a leader to a follower.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaderPush {
    /// The answer to a keepalive.
    Alive,
    /// The leader's offsets, and perhaps records.
    Records {
        /// The stream.
        stream: StreamId,
        /// The offset at which the follower's log must end before these records.
        from: i64,
        /// How many bytes of whole batches follow this header. It may be 0.
        bytes: u32,
        /// The [checksum of their headers](crate::batch::BatchRun::headers_crc).
        headers_crc: u32,
        /// The leader's high watermark.
        high_watermark: i64,
        /// The leader's log start offset.
        log_start: i64,
        /// Whether the follower must confirm its offset even if that has not changed. A follower
        /// rejoins the ISR only through a fresh confirmation. Records with this flag get a
        /// [`StreamAction::Received`] too.
        wants_confirmation: bool,
    },
    /// The stream did not start, because the follower's log diverges from the leader's (KIP-595).
    Diverged {
        /// The stream.
        stream: StreamId,
        /// The leader's newest epoch at or below the follower's last epoch.
        epoch: i32,
        /// The offset at which that epoch ends in the leader's log.
        end_offset: i64,
    },
    /// The stream has ended, or did not start.
    Refused {
        /// The stream.
        stream: StreamId,
        /// The error code that a Fetch request would have got.
        error_code: i16,
        /// The leader's log start offset, or -1 if it has no open log.
        log_start: i64,
        /// The leader's log end offset, or -1 if it has no open log.
        log_end: i64,
    },
}

/// Why the bytes on a link are invalid. The receiver closes the link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LinkError {
    /// The checksum of a header does not match.
    #[error("a peer link message has a wrong checksum")]
    Checksum,
    /// The bytes are not a valid archive.
    #[error("a peer link message is malformed")]
    Malformed,
    /// A report has too many entries, or a push announces too many bytes.
    #[error("a peer link message is too large")]
    TooLarge,
}

impl FollowerReport {
    /// Appends the report to `out`, as the body of a request.
    pub fn encode(&self, out: &mut Vec<u8>) {
        rkyv::api::high::to_bytes_in::<_, Failure>(self, out).expect("a vector takes any bytes");
    }

    /// Reads the body of a request.
    ///
    /// # Errors
    /// The body is malformed, or it has more than [`ENTRIES_MAX`] entries.
    pub fn decode(body: &[u8]) -> Result<FollowerReport, LinkError> {
        if body.len()
            > size_of::<ArchivedFollowerReport>() + ENTRIES_MAX * size_of::<ArchivedReportEntry>()
        {
            return Err(LinkError::TooLarge);
        }
        rkyv::from_bytes::<FollowerReport, Failure>(body).map_err(|_| LinkError::Malformed)
    }
}

impl LeaderPush {
    /// Appends the [`PUSH_BYTES`] bytes of the header and its checksum to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let start = out.len();
        rkyv::api::high::to_bytes_in::<_, Failure>(self, &mut *out)
            .expect("a vector takes any bytes");
        let crc = crc32c::crc32c(&out[start..]);
        out.extend(crc.to_le_bytes());
    }

    /// Reads a header without its checksum.
    ///
    /// # Errors
    /// The header is malformed, or it announces more than [`RECORDS_BYTES_MAX`] bytes.
    pub fn decode(header: &[u8]) -> Result<LeaderPush, LinkError> {
        match rkyv::from_bytes::<LeaderPush, Failure>(header).map_err(|_| LinkError::Malformed)? {
            LeaderPush::Records { bytes, .. } if bytes > RECORDS_BYTES_MAX => {
                Err(LinkError::TooLarge)
            }
            push => Ok(push),
        }
    }
}

/// Collects the headers of pushes from bytes that arrive in pieces of any size.
#[derive(Debug, Default)]
pub struct PushDecoder {
    /// The start of a header whose end has not arrived.
    partial: Vec<u8>,
}

impl PushDecoder {
    /// Looks ahead in `input`: the streams of the next pushes, each with its records as far as they
    /// have arrived. No checksum is verified yet, so this is only good for prefetching.
    pub fn peek<'a>(
        &self,
        input: &'a [u8],
    ) -> impl Iterator<Item = (StreamId, &'a [u8])> + use<'a> {
        let mut rest = if self.partial.is_empty() { input } else { &[] };
        std::iter::from_fn(move || {
            let header = &rest.split_off(..PUSH_BYTES)?[..HEADER_BYTES];
            let Ok(LeaderPush::Records { stream, bytes, .. }) = LeaderPush::decode(header) else {
                return None;
            };
            Some((stream, rest.split_off(..rest.len().min(bytes as usize))?))
        })
    }

    /// Takes the next header from the front of `input`. Returns `None` if all of `input` was used
    /// and the header is still incomplete. The caller must take the header's records from `input`
    /// before it calls this again.
    ///
    /// # Errors
    /// The header is invalid. The rest of the connection's bytes have no meaning then.
    pub fn next(&mut self, input: &mut &[u8]) -> Result<Option<LeaderPush>, LinkError> {
        let (taken, rest) = input.split_at(input.len().min(PUSH_BYTES - self.partial.len()));
        *input = rest;
        self.partial.extend_from_slice(taken);
        if self.partial.len() < PUSH_BYTES {
            return Ok(None);
        }
        let (header, crc) = self.partial.split_at(HEADER_BYTES);
        let push = if crc32c::crc32c(header).to_le_bytes() == crc {
            LeaderPush::decode(header)
        } else {
            Err(LinkError::Checksum)
        };
        self.partial.clear();
        push.map(Some)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STREAM: StreamId = StreamId { topic: [7; 16], index: 1, serial: 2 };

    fn records(bytes: u32) -> LeaderPush {
        let from = 5;
        let high_watermark = 4;
        let log_start = 3;
        let wants_confirmation = true;
        LeaderPush::Records {
            stream: STREAM,
            from,
            bytes,
            headers_crc: 6,
            high_watermark,
            log_start,
            wants_confirmation,
        }
    }

    fn encoded(push: LeaderPush) -> Vec<u8> {
        let mut out = Vec::new();
        push.encode(&mut out);
        out
    }

    /// Brokers of different releases share these bytes, so a new `rkyv` must not change them.
    #[test]
    fn the_bytes_of_version_1_stay_as_they_are() {
        let stream = [&[7; 16][..], &[1, 0, 0, 0], &[2, 0, 0, 0]].concat();
        let long = |value: i64| value.to_le_bytes();
        let header =
            [&[1][..], &stream, &long(5), &[9, 0, 0, 0, 6, 0, 0, 0], &long(4), &long(3), &[1]];
        assert_eq!(encoded(records(9))[..HEADER_BYTES], header.concat());

        let action = StreamAction::Confirm { offset: 5, log_start: 3 };
        let terms = LinkTerms { node_id: 1, broker_epoch: 2, window_bytes: 3, push_bytes_max: 4 };
        let entries = vec![ReportEntry { stream: STREAM, action }];
        let report = FollowerReport { terms, is_keepalive: true, entries };
        let mut body = Vec::new();
        report.encode(&mut body);
        let entry = [&stream[..], &[1], &long(5), &long(3), &[0; 9]].concat();
        let terms = [&[1, 0, 0, 0][..], &long(2), &[3, 0, 0, 0], &[4, 0, 0, 0]].concat();
        let list = [(-71_i32).to_le_bytes(), [1, 0, 0, 0]].concat();
        assert_eq!(body, [&entry[..], &terms, &[1], &list].concat());
        assert_eq!(FollowerReport::decode(&body), Ok(report));
    }

    #[test]
    fn headers_are_collected_from_any_pieces() {
        let bytes = [encoded(LeaderPush::Alive), encoded(records(0))].concat();
        for piece_bytes in 1..=bytes.len() {
            let mut decoder = PushDecoder::default();
            let mut found = Vec::new();
            for mut piece in bytes.chunks(piece_bytes) {
                while let Some(push) = decoder.next(&mut piece).unwrap() {
                    found.push(push);
                }
            }
            assert_eq!(found, [LeaderPush::Alive, records(0)]);
        }
    }

    #[test]
    fn every_flipped_bit_of_a_header_is_noticed() {
        for bit in 0..PUSH_BYTES * 8 {
            let mut bytes = encoded(records(100));
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(PushDecoder::default().next(&mut &bytes[..]), Err(LinkError::Checksum));
        }
    }

    #[test]
    fn sizes_above_the_limits_are_refused() {
        let bytes = encoded(records(RECORDS_BYTES_MAX + 1));
        assert_eq!(PushDecoder::default().next(&mut &bytes[..]), Err(LinkError::TooLarge));
        for (count, is_accepted) in [(ENTRIES_MAX, true), (ENTRIES_MAX + 1, false)] {
            let entries = vec![ReportEntry { stream: STREAM, action: StreamAction::Stop }; count];
            let mut body = Vec::new();
            FollowerReport { entries, ..FollowerReport::default() }.encode(&mut body);
            assert_eq!(FollowerReport::decode(&body).is_ok(), is_accepted);
        }
    }
}
