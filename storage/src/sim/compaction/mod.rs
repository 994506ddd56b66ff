//! The simulator of compaction: keyed records, tombstones and transactions, while the cleaner,
//! retention and DeleteRecords run, the policy changes, and the disk fails or loses power.
//!
//! After every segment swap and reopen, a [consumer] reads the whole log and the [model] checks it.
//! At the end the cleaner runs without faults and must leave exactly the latest values.

pub mod consumer;
mod model;
mod tests;
mod world;
