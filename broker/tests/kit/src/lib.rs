//! What the broker's tests, the acceptance suites and the benchmarks share.
#![forbid(unsafe_code)]
// This lint keeps clocks and I/O out of the broker's state machines. Tests need real ones.
#![allow(clippy::disallowed_methods)]

mod failure;
pub mod kafka;
pub mod load;
pub mod machine;
pub mod place;
pub mod process;
pub mod results_folder;
pub mod table;
pub mod warm_up;

pub use failure::Failure;
