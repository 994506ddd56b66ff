//! Tests that span the crate. They check every message against `kafka-protocol`, another Rust codec
//! ([`oracle`]), every decoder against malformed input ([`hostile`]), the borrowed forms against
//! the owned forms ([`views`]), and record batches ([`batches`]). Messages that `kafka-protocol`
//! lacks are checked against bytes derived by hand ([`golden`]) or written by Kafka's own classes
//! ([`kafka`]), as are all those of share groups and streams groups ([`groups`]).

pub mod arbitrary;
mod batches;
mod codecs;
mod golden;
mod groups;
mod hostile;
mod kafka;
mod oracle;
mod throttle;
mod tree;
mod views;
