//! The rules that keep slow consumers and waiting producers from holding too much of a shard's
//! memory, and the loans between shards.

pub mod congestion;
pub mod loans;
pub mod readers;
