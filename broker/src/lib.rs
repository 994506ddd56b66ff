//! The broker: Kafka's APIs and the node that runs them. The rules themselves are state machines in
//! the nested crate `machines`.
//!
//! ```text
//! main → serve ─┬─ node/   one per shard: connections, logs, disk, coordinators, controller
//!               │    └─ api/   one file per Kafka API: (world, request) → outcome
//!               └─ http/   the console, /metrics, /health, /ready
//! ```
#![forbid(unsafe_code)]

pub mod admin;
pub mod api;
pub mod bucket;
pub mod check;
pub mod cli;
mod clocks;
pub mod config;
pub mod connections;
mod control;
pub mod http;
mod lag;
pub mod loggers;
pub mod metrics;
pub mod node;
pub mod offline;
pub mod planted;
pub mod restore;
pub mod serve;
pub mod status;
pub mod tool;
