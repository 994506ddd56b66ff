//! The rules that keep slow consumers and waiting producers from holding too much of a shard's
//! memory, the loans between shards, and their use of the host's spare memory.

pub mod congestion;
pub mod loans;
pub mod readers;
pub mod spare;
