//! Estimates the CPU time that partitions, coordinators and connections cost, in nanoseconds.
//!
//! A shard's clock says how busy it is, but not with what. These counts divide that time, for the
//! [balancer](ringlog_metadata::placement::balance) and for `/health`. So only their proportions
//! matter. On a rented core, the real time is about twice the estimate.

use ringlog_net::session::ConnectionTraffic;

/// Appending `bytes` with this many `records`, and writing them to a journal and a segment. A
/// follower does not look at the records.
pub fn of_append(bytes: usize, records: u64) -> u64 {
    2000 + 10 * records + bytes as u64 / 2
}

/// Finding the records for one fetch or push. The connection pays for sending them.
pub const OF_READ: u64 = 1000;

/// One step of a coordinator that writes this many `records`. Each record is encoded, stored in the
/// coordinator's tables and appended.
pub fn of_decision(records: usize) -> u64 {
    3000 + 700 * records as u64
}

/// Receiving or sending `bytes`, without looking into them.
pub fn of_transfer(bytes: u64, has_tls: bool) -> u64 {
    if has_tls { bytes * 3 / 4 } else { bytes / 4 }
}

/// Receiving and answering a connection's requests.
pub fn of_connection(traffic: ConnectionTraffic, has_tls: bool) -> u64 {
    const PER_REQUEST: u64 = 5000;
    /// Fields are decoded and encoded one by one, which takes far longer than copying records.
    const PER_FIELD_BYTE: u64 = 4;
    PER_REQUEST * traffic.requests
        + PER_FIELD_BYTE * traffic.field_bytes
        + of_transfer(traffic.bytes, has_tls)
}
