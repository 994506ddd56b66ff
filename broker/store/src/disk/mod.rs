//! Performs the disk I/O of logs. [`writer`] and [`reader`] submit operations and handle their
//! completions, in the order that [`ringlog_dirs::scheduler`] decides. [`journal`] lets logs write
//! late and in large pieces. [`state`] is what they share.

pub mod corruption;
pub mod journal;
mod next_write;
pub mod reader;
pub mod space_monitor;
pub mod state;
pub mod writer;
