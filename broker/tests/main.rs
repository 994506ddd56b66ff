//! Integration tests that talk to a real broker over TCP. They are built as one binary, because
//! each test binary links the whole broker. A few tests, such as those that measure their process's
//! memory, are separate binaries.
#![allow(clippy::string_slice, reason = "a panic fails only the test")]
#![allow(clippy::disallowed_methods, reason = "tests use real clocks, files and sockets")]

mod common;

mod acls;
mod admin;
mod admin_commands;
mod backends;
mod bucket;
mod busy_machine;
mod caches;
mod clock;
mod cloud;
mod cluster;
mod commands;
mod compaction;
mod configs;
mod console;
mod consumer_groups;
mod container_limits;
mod costs;
mod dead_letters;
mod deleting;
mod descriptors;
mod direct_receive;
mod directory;
mod disk;
mod fetch_sessions;
mod fetching;
mod figures;
mod full_disk;
mod group_types;
mod groups;
mod identity;
mod journal;
mod kafka_configuration;
mod kafka_scripts;
mod lag_causes;
mod leadership;
mod log_dirs;
mod log_tool;
mod logins;
mod metadata_changes;
mod metadata_snapshots;
mod monitoring;
mod offsets;
mod operating;
mod probe;
mod producer_state;
mod producing;
mod protocol;
mod quotas;
mod records;
mod reference;
mod registry;
mod restore;
mod retention;
mod schema_commands;
mod schema_decoding;
mod security;
mod shards;
mod share_fetching;
mod share_groups;
mod share_state;
mod sockets;
mod streams_groups;
mod switching;
mod tiered_reads;
mod tls;
mod tool;
mod transactional_log;
mod transactions;
mod waiting;
mod ways_of_writing;
