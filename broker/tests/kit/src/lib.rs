//! What the broker's tests, the acceptance suites and the benchmarks share.
#![allow(clippy::string_slice, reason = "a panic fails only the test")]
#![forbid(unsafe_code)]
// This lint keeps clocks and I/O out of the broker's state machines. Tests need real ones.
#![allow(clippy::disallowed_methods)]

pub mod contest;
mod failure;
mod folder;
pub mod http;
pub mod kafka;
pub mod load;
pub mod machine;
pub mod metrics;
mod ports;
pub mod process;
pub mod procfs;
pub mod results_folder;
pub mod schema;
pub mod stacks;
pub mod table;
mod time;
pub mod warm_up;
pub mod workspace;

pub use failure::Failure;
pub use folder::TemporaryFolder;
pub use ports::free_ports;
pub use time::{eventually, now_ms, retry, wait_until};
