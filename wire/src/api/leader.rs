//! The tagged fields that Produce (from v10) and Fetch (from v16) add to a "not leader" error: the
//! current leader and its address (KIP-951). Both APIs use the same layout.

use crate::codec::Writer;
use crate::message::{FieldEncoding, Wire, messages};

messages! {
    /// A partition's leader.
    LeaderIdAndEpoch, flexible 0 {
        /// The leader's broker id, or -1.
        leader_id: i32 => 0+, default -1;
        /// The leader epoch, or -1.
        leader_epoch: i32 => 0+, default -1;
    }

    /// The address of a broker.
    NodeEndpoint, flexible 0 {
        /// The broker id.
        node_id: i32 => 0+;
        /// The broker's host name or address.
        host: String => 0+;
        /// The broker's port.
        port: i32 => 0+;
        /// The broker's rack, or null.
        rack: Option<String> => 0+, null 0+;
    }
}

/// The encoded size in bytes of a struct with an `i32`, an integer of type `T` and no tagged
/// fields.
pub(super) const fn pair_bytes<T>() -> u32 {
    (size_of::<i32>() + size_of::<T>() + 1) as u32
}

/// Writes a leader's id and epoch as a tagged field.
pub(super) fn put_leader(out: &mut Vec<u8>, tag: u32, leader_id: i32, leader_epoch: i32) {
    out.put_uvarint(tag);
    out.put_uvarint(pair_bytes::<i32>());
    out.put_i32(leader_id);
    out.put_i32(leader_epoch);
    out.put_uvarint(0);
}

/// Writes the tagged fields at the end of a body: the endpoints as tag 0, if there are any.
pub(super) fn put_endpoints(out: &mut Vec<u8>, version: i16, endpoints: &[NodeEndpoint]) {
    out.put_uvarint(u32::from(!endpoints.is_empty()));
    if !endpoints.is_empty() {
        let form = FieldEncoding { version, flexible: true, nullable: false };
        let mut content = Vec::new();
        content.put_count(true, Some(endpoints.len()));
        for endpoint in endpoints {
            Wire::encode(endpoint, form, &mut content);
        }
        out.put_uvarint(0);
        out.put_bytes_sized(&content);
    }
}
