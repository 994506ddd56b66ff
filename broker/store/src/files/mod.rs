//! What a shard remembers about its files: open handles, reads in progress, cached reads, and files
//! that wait for their removal. `crate::disk` submits the reads and writes.

pub mod deleted_files;
pub mod handles;
pub mod misses;
pub mod read;
pub mod read_cache;
pub mod scan;
pub mod segment_file;
