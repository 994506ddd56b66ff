//! What the components of one shard share: its [memory](account), and the time of each [turn].
#![forbid(unsafe_code)]

pub mod account;
pub mod turn;
