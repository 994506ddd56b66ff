//! The log directories of a broker, which all its threads share: their state, their free space,
//! how busy their disks are, and the blocking file operations in them.
#![forbid(unsafe_code)]

pub mod blocking;
pub mod deleted_dirs;
pub mod journal_files;
pub mod log_dirs;
pub mod scheduler;
pub mod space;
