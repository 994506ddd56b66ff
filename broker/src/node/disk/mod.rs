//! Runs what logs ask of the disk: [`writer`] and [`reader`] submit operations and take their
//! completions. The other files decide who goes next, and through which handle.

pub mod blocking;
pub mod caches;
pub mod flush_gate;
pub mod handles;
pub mod read;
pub mod read_ahead;
pub mod read_throttle;
pub mod reader;
pub mod segment_file;
pub mod state;
pub mod write_throttle;
pub mod writer;
