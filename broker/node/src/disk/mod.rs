//! Performs the disk I/O of logs. [`writer`] and [`reader`] submit operations and handle their
//! completions, and [`scheduler`] decides their order. [`journal`] lets logs write late and in
//! large pieces. The other files manage handles, caches and free space.

pub mod blocking;
pub mod caches;
pub mod corruption;
pub mod deleted_dirs;
pub mod handles;
pub mod journal;
pub mod log_dirs;
pub mod pool_size;
pub mod read;
pub mod read_cache;
pub mod reader;
pub mod scheduler;
pub mod segment_file;
pub mod space;
pub mod space_monitor;
pub mod state;
pub mod writer;
