//! The program `ringlog`: its command line, and the start and the stop of a node. The crates in the
//! folders beside `src` do the rest. ARCHITECTURE.md says which of them does what.
#![forbid(unsafe_code)]

pub mod check;
pub mod cli;
pub mod serve;
