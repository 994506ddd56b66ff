//! Connections to brokers. A [`control::Control`] blocks, and prepares a run. A [`link::Link`]
//! never blocks, and carries the load.

mod connection;
pub mod control;
pub(crate) mod dialer;
pub(crate) mod link;

pub(crate) use connection::Readiness;
