//! `ringlog topic …` manages topics over the Kafka protocol, for users who do not have Kafka's
//! tools. Its flags have the same names as those of `kafka-topics` and `kafka-configs`, and it
//! works against any Kafka broker. `ringlog log …` ([`log`]) reads a data directory instead.
//! [`cluster`] reports on a cluster and moves its partitions, and [`local`] runs one.
//!
//! Invariant: a command prints only its result on standard output. A failure gives a nonzero exit
//! code and one sentence that says what to do.

pub mod acl;
pub mod cluster;
pub mod connect;
pub mod local;
pub mod log;
pub mod output;
pub mod quota;
pub mod settings;
pub mod table;
pub mod topic;
pub mod user;

#[allow(clippy::disallowed_methods, reason = "the commands run no shard and are not simulated")]
fn now() -> std::time::Instant {
    std::time::Instant::now()
}
