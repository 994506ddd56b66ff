//! The runtime of one CPU core (a *shard*): its thread, io_uring ring, sockets, files, clock and
//! buffers, and the bus between shards. It knows nothing of Kafka. A [`Service`] receives bytes,
//! completions and messages, and responds through its [`Reactor`]. Where io_uring is not available,
//! `epoll` provides the ring's operations.
//!
//! Invariants:
//! - A shard is one thread; everything a [`Reactor`] owns is touched by that thread alone.
//! - One turn of the loop is *take messages → reap completions → call the service → `turn_end` →
//!   submit once*.
//! - Memory that the kernel may touch is owned by the ring until the kernel has said it is done.
//! - `unsafe` lives in `uring`, `lane` and `buf` only.
//! - Time, randomness, sockets, files and threads can be simulated (`seam`, and `sim` in tests).

// This crate is where the clock, files and sockets come from; see clippy.toml.
#![allow(clippy::disallowed_methods)]
#![deny(unsafe_code)]

pub mod blocking;
#[allow(unsafe_code)]
pub mod buf;
pub mod bus;
pub mod cgroup;
mod clients;
mod clock;
mod config;
mod congestion;
mod conn;
mod epoll;
pub mod fs;
mod helper;
#[cfg(not(feature = "glommio"))]
mod host_absent;
mod host_bare;
#[cfg(feature = "glommio")]
mod host_glommio;
mod idle;
#[allow(unsafe_code)]
pub mod lane;
mod load;
pub mod locked_memory;
mod mailbox;
pub mod net;
mod output;
mod output_first;
pub mod panics;
pub mod placement;
pub mod probe;
pub mod process;
mod reactor;
mod seam;
mod secure;
mod service;
#[cfg(feature = "sim")]
pub mod sim;
mod start;
mod stats;
mod stream;
pub mod threads;
pub mod tls;
mod turn;
#[allow(unsafe_code)]
pub mod uring;

#[cfg(not(feature = "glommio"))]
use host_absent as host_glommio;

pub use config::{EventLoopHost, ReactorBackend, ShardConfig, ZeroCopy};
pub use helper::JobQueue;
pub use reactor::{Pipe, Reactor};
pub use service::{CloseReason, ConnId, Service, ShardId};
pub use start::{ShardSender, ShardsHandle, StartError, run};
pub use stats::{ReactorStats, SentBytes};
pub use stream::{HandshakeError, MaybeTlsStream};
pub use uring::LentBuffer;
