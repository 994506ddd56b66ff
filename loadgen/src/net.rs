//! Connections to brokers. A [`control::ControlConnection`] blocks, and prepares a run. A
//! [`link::BrokerLink`] never blocks, and carries the load.

mod connection;
pub mod control;
pub(crate) mod dialer;
pub(crate) mod link;

pub(crate) use connection::SocketReadiness;
