//! New ids for clusters, directories, topics and members.

use ringlog_wire::Uuid;

/// A random id. It may be one of Kafka's reserved ids, in which case the controller draws again.
pub fn random_uuid() -> Uuid {
    let mut bytes = [0; 16];
    ringlog_shard::fs::random(&mut bytes).expect("the kernel's random source works");
    Uuid(bytes)
}
