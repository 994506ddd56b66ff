//! Tests of a share partition: written cases, and a simulator that runs it with the real share
//! coordinator.

mod cases;
mod log;
mod model;
mod sim;
mod store;
