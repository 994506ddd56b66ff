//! Tests of the store without a broker, on simulated shards and a simulated disk.

mod caching;
mod harness;
mod stories;
