//! Requests for partitions. Each is served from this shard's logs, sent over the bus to the shards
//! that own the other partitions, and answered when all results are in or its deadline has passed
//! (see [`ringlog_partition::gather`]).

pub mod fetch;
pub mod long_requests;
pub mod off_shard;
pub mod offsets;
mod opening;
pub mod partition_calls;
pub mod produce;
mod settlements;

use std::time::Duration;

/// How long a request without a timeout of its own waits for disks, replicas and other shards.
/// Clients give up after 30 s by default, and a response that comes earlier saves their connection.
const PARTS_WAIT_MAX: Duration = Duration::from_secs(20);
