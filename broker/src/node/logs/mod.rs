//! The logs of a shard, from opening to closing. `node/disk` runs their reads and writes.

pub mod checkpoints;
pub mod closing;
pub mod lifecycle;
pub mod outages;
pub mod producers;
pub mod table;
