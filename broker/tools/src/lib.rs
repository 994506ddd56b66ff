//! The commands of `ringlog`. [`topic`], [`group`], [`produce`] and [`consume`] do the daily work
//! for users who do not have Kafka's tools. They only read flags and print, and leave the protocol
//! to [`ringlog_client`]. [`cluster`] reports on a cluster and moves its partitions, and [`local`]
//! runs one. [`log`] reads a data directory, and [`restore`] rebuilds one from the bucket. [`acl`],
//! [`user`] and [`quota`] manage what clients may do, and the console shares their functions.
//! [`settings`] shows and changes settings and log levels, and [`transaction`] ends hanging
//! transactions. [`kafka_script`] stands in for Kafka's scripts in the container image. [`schema`]
//! manages a schema registry through the client in [`registry`]. [`mirror`] copies another cluster.
//! [`traffic`] shows who uses the cluster.
//!
//! Invariant: a command prints only its result on standard output. A failure gives the exit code of
//! its kind ([`output::report`]) and one sentence that says what to do.
#![forbid(unsafe_code)]

pub mod acl;
pub mod cluster;
pub mod connect;
pub mod consume;
pub mod encoding;
pub mod filter;
pub mod group;
pub mod kafka_script;
pub mod line;
pub mod local;
pub mod log;
pub mod mirror;
pub mod names;
pub mod output;
pub mod probe;
pub mod produce;
pub mod quota;
pub mod registry;
pub mod restore;
pub mod schema;
pub mod settings;
pub mod table;
pub mod time;
pub mod topic;
pub mod traffic;
pub mod transaction;
pub mod user;
