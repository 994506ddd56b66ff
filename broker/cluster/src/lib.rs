//! The control threads of a node. Neither of them handles a client's records.
//!
//! Every broker has a [`membership`] thread, which talks to the controllers and passes the
//! metadata on to the shards. Every controller has a [`controller`] thread, which runs the quorum
//! and the decisions of [`ringlog_controller`].
#![forbid(unsafe_code)]

pub mod controller;
pub mod membership;
