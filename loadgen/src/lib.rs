//! A fast Kafka client that generates load, measures latency and verifies what it reads.
//!
//! | module | subject |
//! |--|--|
//! | [`options`], [`workload`] | What a run does, from the command line and from files. |
//! | [`run`], `worker` | The course of a run, and the event loop of each of its threads. |
//! | `produce`, `consume` | The producers and the consumers. |
//! | `cluster`, [`net`] | Topics, leaders and connections. |
//! | [`measure`], [`report`] | Latencies, the use of CPU and disk, and the result. |
//! | [`search`] | The highest rate under a latency goal. |
//! | [`verify`] | The checks for lost, repeated and reordered messages. |
//! | [`compare`] | Runs of several configurations, the page about them, and the self-test. |
//!
//! `broker/docs/starting/load-generator.md` explains what the figures mean.
#![forbid(unsafe_code)]
// This program is a client, so it uses clocks, sockets and files directly.
#![allow(clippy::disallowed_methods)]

/// Like `eprintln!`, but a closed terminal or pipe does not end a run before it has cleaned up.
macro_rules! say {
    ($($line:tt)*) => {{
        let line = format!($($line)*) + "\n";
        let _ = std::io::Write::write_all(&mut std::io::stderr(), line.as_bytes());
    }};
}

mod cluster;
pub mod compare;
mod consume;
mod error;
pub mod interrupt;
pub mod machine;
pub mod measure;
pub mod net;
pub mod options;
mod produce;
pub mod report;
pub mod run;
pub mod search;
pub mod verify;
mod worker;
pub mod workload;

pub use error::{Error, is_retriable};
pub use ringlog_shard::panics::abort_on_panic;
