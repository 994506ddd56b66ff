//! The logs of a shard, from opening to closing. `crate::disk` runs their reads and writes.

pub mod activity;
mod checkpoint_choice;
pub mod checkpoints;
pub mod cleaner;
pub mod closing;
pub mod flushes;
pub mod gaps;
pub mod lifecycle;
pub mod outages;
pub mod producers;
pub mod pulse;
pub mod retention;
pub mod usage;
