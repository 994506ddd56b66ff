//! A real broker in this process, seen by clients over TCP. All of these are one program, since
//! each program links the whole broker; tests that measure their process's memory are programs of
//! their own.

mod common;

mod admin;
mod caches;
mod clock;
mod compaction;
mod configs;
mod consumer_groups;
mod deleting;
mod descriptors;
mod directory;
mod disk;
mod fetch_sessions;
mod fetching;
mod full_disk;
mod groups;
mod kafka_configuration;
mod landing;
mod leadership;
mod log_tool;
mod metadata_changes;
mod metadata_snapshots;
mod offsets;
mod operating;
mod producer_state;
mod producing;
mod protocol;
mod records;
mod reference;
mod retention;
mod security;
mod switching;
mod tool;
mod transactional_log;
mod transactions;
mod ways_of_writing;
