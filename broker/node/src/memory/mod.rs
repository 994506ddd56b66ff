//! A shard's memory: its one [`account`], the buffers of its logs, and the rules that keep slow
//! consumers and waiting producers from holding too much.

pub mod account;
pub mod congestion;
pub mod loans;
pub mod pool;
pub mod readers;
