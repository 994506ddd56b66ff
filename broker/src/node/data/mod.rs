//! Requests for partitions. Each is served from this shard's logs, sent over the bus to the shards
//! that own the other partitions, and answered when all results are in.

pub mod fetch;
pub mod offsets;
pub mod partition_calls;
pub mod produce;
