//! Replication throttles (KIP-73): a broker's byte rate for the listed replicas that are not in
//! sync, which is how reassignments are kept from crowding out clients.

use std::sync::atomic::{AtomicI64, Ordering};

use super::balance;
use crate::MetadataImage;

/// The token bucket's size: unused rate accumulates for at most this many microseconds. This must
/// cover the wait of one fetch.
const BURST_MICROS: i64 = 1_000_000;

/// The longest time that one transfer may block the next, in microseconds. This is the window over
/// which Kafka measures the rate.
const DEBT_MICROS_MAX: i64 = 11_000_000;

/// Which side of replication a throttle applies to.
#[derive(Clone, Copy, Debug)]
pub enum ThrottleSide {
    /// `leader.replication.throttled.*`
    Leader,
    /// `follower.replication.throttled.*`
    Follower,
}

/// The bytes per second at which broker `node_id` may copy a partition for `follower`, which is not
/// in sync. The limit applies if the operator has listed the replica, or if the controller
/// [balances](balance) the cluster and adds the follower.
pub fn rate(
    image: &MetadataImage,
    side: ThrottleSide,
    node_id: i32,
    topic: &str,
    index: i32,
    follower: i32,
) -> Option<i64> {
    let (replicas, rate) = match side {
        ThrottleSide::Leader => {
            ("leader.replication.throttled.replicas", "leader.replication.throttled.rate")
        }
        ThrottleSide::Follower => {
            ("follower.replication.throttled.replicas", "follower.replication.throttled.rate")
        }
    };
    let is_listed = image.topic_config(topic, replicas).is_some_and(|listed| {
        let replica = format!("{index}:{node_id}");
        listed.split(',').map(str::trim).any(|it| it == "*" || it == replica)
    });
    let partition = image.topic_named(topic).and_then(|it| it.partitions.get(&index));
    let is_added = partition.is_some_and(|it| it.adding.contains(&follower));
    let of_controller = if is_added { balance::throttle(image) } else { None };
    if !is_listed && of_controller.is_none() {
        return None;
    }
    // Each side has one token bucket, so it must have one rate. The operator's comes first.
    let of_operator = image.broker_config(node_id, rate).or_else(|| image.cluster_config(rate));
    of_operator.and_then(|it| it.trim().parse().ok()).or(of_controller)
}

/// A token bucket that all shards share.
#[derive(Debug, Default)]
pub struct ReplicationThrottle {
    /// The time at which the bytes transferred so far no longer exceed the rate, in microseconds.
    free_at_micros: AtomicI64,
    /// The rate with which `free_at_micros` was computed, in bytes per second.
    rate: AtomicI64,
}

impl ReplicationThrottle {
    /// Whether throttled replicas have to wait. A higher `rate` than before ends the wait.
    pub fn is_exceeded(&self, now_ms: i64, rate: i64) -> bool {
        rate <= self.rate.load(Ordering::Relaxed)
            && self.free_at_micros.load(Ordering::Relaxed) > now_ms * 1000
    }

    /// Counts a transfer against `rate`, in bytes per second.
    pub fn record(&self, now_ms: i64, bytes: usize, rate: i64) {
        if self.rate.swap(rate, Ordering::Relaxed) < rate {
            self.free_at_micros.fetch_min(now_ms * 1000, Ordering::Relaxed);
        }
        let cost = (bytes as i64 * 1_000_000 / rate.max(1)).min(DEBT_MICROS_MAX);
        self.free_at_micros.fetch_max(now_ms * 1000 - BURST_MICROS, Ordering::Relaxed);
        self.free_at_micros.fetch_add(cost, Ordering::Relaxed);
    }
}
