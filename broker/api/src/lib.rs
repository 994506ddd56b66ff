//! Kafka's APIs, one file each: `(metadata, request) → outcome`.
//!
//! A handler takes a [`Request`], usually with its decoded body, reads the [`MetadataCache`], and
//! returns a [`HandlerOutcome`]: the reply, or whom the node has to ask and how their answers
//! become the reply. It changes nothing and never waits. Produce and Fetch borrow from the receive
//! buffer, so their files only parse and encode; `node::requests` runs them.
//!
//! A handler gets the whole [`MetadataCache`] only after its row's [`right`] has been checked. If
//! the right depends on what the request names, the handler gets an [`AuthorizedView`] instead.
//!
//! To add an API: describe its messages in `wire/src/api` and list it in `wire/src/api.rs`, write a
//! file here (`heartbeat.rs` and `describe_cluster.rs` are small), and add a row to [`table`] and a
//! line to [`cost`].
#![forbid(unsafe_code)]

pub mod acls;
mod activity;
pub mod add_offsets_to_txn;
pub mod add_partitions_to_txn;
pub mod alter_configs;
pub mod alter_replica_log_dirs;
pub mod api_versions;
pub mod audit;
mod broker_loggers;
mod certificates;
pub mod client_quotas;
mod config_results;
pub mod consumer_group_describe;
pub mod consumer_group_heartbeat;
pub mod controller;
pub mod coordinators;
pub mod cost;
pub mod create_topics;
pub mod delegation_tokens;
pub mod delete_groups;
pub mod delete_records;
mod denied;
pub mod describe_cluster;
pub mod describe_configs;
pub mod describe_groups;
pub mod describe_log_dirs;
pub mod describe_producers;
pub mod describe_share_group_offsets;
pub mod describe_topic_partitions;
pub mod describe_transactions;
pub mod dispatch;
pub mod end_txn;
pub mod fetch;
pub mod find_coordinator;
pub mod forward;
pub mod guard;
pub mod heartbeat;
pub mod init_producer_id;
pub mod join_group;
pub mod leave_group;
pub mod list_config_resources;
pub mod list_groups;
pub mod list_offsets;
pub mod list_transactions;
pub mod metadata;
pub mod metadata_cache;
pub mod mirrors;
pub mod off_shard;
mod offset_commit;
pub mod offset_delete;
pub mod offset_fetch;
pub mod offset_for_leader_epoch;
pub mod outcome;
pub mod partitions;
pub mod pieces;
pub mod produce;
pub mod request;
pub mod right;
pub mod sasl;
pub mod scram_credentials;
mod screens;
pub mod share_fetch;
pub mod share_group_describe;
pub mod share_group_heartbeat;
pub mod share_group_offsets;
pub mod share_state;
pub mod streams_group_describe;
pub mod streams_group_heartbeat;
pub mod sync_group;
pub mod table;
pub mod topology;
pub mod txn_offset_commit;
pub mod view;
pub mod write_txn_markers;

pub use metadata_cache::MetadataCache;
pub use outcome::{BadRequest, HandlerOutcome};
pub use request::{
    ELEMENTS_MAX, EncodedResponse, PARTITIONS_MAX, Request, ResponseTarget, frame_response,
};
pub use view::AuthorizedView;
