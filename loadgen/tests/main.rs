//! The integration tests of the load generator. They are one program, to save link time.
#![allow(clippy::disallowed_methods, reason = "tests use real clocks, files and sockets")]

mod bare;
mod broker;
mod cli;
mod sink;
mod workloads;
