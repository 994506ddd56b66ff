//! Runs what logs ask of the disk: [`writer`] and [`reader`] submit operations and take their
//! completions. [`scheduler`] decides who goes next; the other files keep handles and caches.

pub mod blocking;
pub mod caches;
pub mod corruption;
pub mod deleted_dirs;
pub mod handles;
pub mod read;
pub mod read_ahead;
pub mod reader;
pub mod scheduler;
pub mod segment_file;
pub mod space;
pub mod space_monitor;
pub mod state;
pub mod writer;
