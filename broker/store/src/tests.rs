//! Tests of the store without a broker, on simulated shards and a simulated disk.

mod harness;
mod stories;
