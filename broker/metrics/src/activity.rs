//! What a broker's clients have done in the last seconds, by connection, client and partition. Each
//! shard measures its own part, and DescribeActivity adds the parts up.
//!
//! Invariant: clients choose their ids. So an id is cut to its kept part, and every table
//! by client is a [`ByClient`], which has a limit.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::ops::AddAssign;
use std::sync::Arc;

use ringlog_ids::ShardId;
use ringlog_metadata::TopicPartition;
use ringlog_metadata::quota::QuotaType;
use ringlog_wire::activity::TrafficRates;

use crate::quotas::QuotaUsage;

/// The length of one measurement, in milliseconds. A flood is measured in full after two of them.
pub const MEASUREMENT_MS: i64 = 2500;

/// The amounts of one measurement. [`TrafficRates`] describes the fields.
#[allow(missing_docs, reason = "they are those of `TrafficRates`")]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    pub bytes_in: u64,
    pub bytes_out: u64,
    pub requests: u64,
    pub errors: u64,
    pub throttled_ms: u64,
}

impl Traffic {
    /// The amounts per second, if they took `length_ms`.
    pub fn rates(self, length_ms: i64) -> TrafficRates {
        let per_second = |amount: u64| 1000.0 * amount as f64 / length_ms.max(1) as f64;
        TrafficRates {
            bytes_in: per_second(self.bytes_in),
            bytes_out: per_second(self.bytes_out),
            requests: per_second(self.requests),
            errors: per_second(self.errors),
            throttled_seconds: per_second(self.throttled_ms) / 1000.0,
        }
    }
}

impl AddAssign<&Traffic> for Traffic {
    fn add_assign(&mut self, other: &Traffic) {
        self.bytes_in += other.bytes_in;
        self.bytes_out += other.bytes_out;
        self.requests += other.requests;
        self.errors += other.errors;
        self.throttled_ms += other.throttled_ms;
    }
}

/// A user and a client id. `None` stands for all for which a [`ByClient`] had no room.
pub type ClientKey = (Option<Arc<str>>, Option<Arc<str>>);

/// Sums by user and client id. Beyond `ENTRIES_MAX` entries, further client ids share one entry of
/// their user. So the sum of a user stays right, unless there are that many users too.
#[derive(Clone, Debug, PartialEq)]
pub struct ByClient<T, const ENTRIES_MAX: usize>(HashMap<ClientKey, T>);

impl<T, const ENTRIES_MAX: usize> Default for ByClient<T, ENTRIES_MAX> {
    fn default() -> Self {
        ByClient(HashMap::new())
    }
}

impl<T: Default + for<'a> AddAssign<&'a T>, const ENTRIES_MAX: usize> ByClient<T, ENTRIES_MAX> {
    /// Adds `amount` to the entry of `key`, or to one that it has to share.
    pub fn add(&mut self, mut key: ClientKey, amount: &T) {
        if self.0.len() >= ENTRIES_MAX && !self.0.contains_key(&key) {
            key.1 = None;
        }
        if self.0.len() >= 2 * ENTRIES_MAX && !self.0.contains_key(&key) {
            key.0 = None;
        }
        *self.0.entry(key).or_default() += amount;
    }

    /// The entries, in any order.
    pub fn iter(&self) -> impl Iterator<Item = (&ClientKey, &T)> {
        self.0.iter()
    }
}

/// What is known of a connection's client. All measurements share it until a part of it changes.
#[derive(Debug, PartialEq, Eq)]
pub struct ConnectionIdentity {
    /// The client's address.
    pub peer: SocketAddr,
    /// The name of the listener.
    pub listener: String,
    /// The name of the principal.
    pub user: Arc<str>,
    /// The client id of the last request.
    pub client_id: Arc<str>,
    /// The name and the version of the client's software, if it has told them.
    pub software: Option<String>,
    /// When the connection was accepted, in milliseconds of the steady clock.
    pub opened_ms: i64,
}

/// An open connection in one measurement.
#[derive(Clone, Debug, PartialEq)]
pub struct MeasuredConnection {
    /// Whose it is.
    pub identity: Arc<ConnectionIdentity>,
    /// What it has carried under this identity.
    pub traffic: Traffic,
    /// The quota that has throttled it lately.
    pub throttled_by: Option<QuotaType>,
}

/// What connections have carried before they closed or changed their identity. A shard keeps this
/// many clients apart in one measurement.
pub type EndedTraffic = ByClient<Traffic, 2000>;

/// One measurement of one shard.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ShardActivity {
    /// When it has ended, in milliseconds of the steady clock.
    pub ended_ms: i64,
    /// How many milliseconds it took.
    pub length_ms: i64,
    /// The open connections.
    pub connections: Vec<MeasuredConnection>,
    /// The rest of the clients' traffic.
    pub ended: EndedTraffic,
    /// The active partitions. One may appear several times, and on several shards.
    pub partitions: Vec<(TopicPartition, Traffic)>,
}

/// The newest measurements of all shards. A clone shares them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct BrokerActivity {
    /// The traffic.
    pub shards: BTreeMap<ShardId, Arc<ShardActivity>>,
    /// The use of quotas, which is measured over a longer time.
    pub quotas: BTreeMap<ShardId, Arc<QuotaUsage>>,
}

impl BrokerActivity {
    /// The measurements, without those of shards that have stood still since.
    pub fn recent(&self) -> impl Iterator<Item = &ShardActivity> {
        let shards = self.shards.values().map(|shard| &**shard);
        let newest_ms = shards.clone().map(|shard| shard.ended_ms).max().unwrap_or(0);
        // The shards end their measurements at about the same time, but not together.
        shards.filter(move |shard| newest_ms - shard.ended_ms < 2 * MEASUREMENT_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_table_keeps_the_sum_of_each_user_and_then_the_total() {
        let one = Traffic { requests: 1, ..Traffic::default() };
        let key = |user: &str, id: usize| (Some(user.into()), Some(id.to_string().into()));
        let mut table = ByClient::<Traffic, 10>::default();
        for id in 0..100_000 {
            table.add(key("flood", id), &one);
        }
        table.add(key("flood", 0), &one);
        table.add(key("quiet", 0), &one);
        assert_eq!(table.0.len(), 12);
        assert_eq!(table.0[&key("flood", 0)].requests, 2);
        assert_eq!(table.0[&(Some("flood".into()), None)].requests, 99_990);
        assert_eq!(table.0[&(Some("quiet".into()), None)].requests, 1);
        for user in 0..1000 {
            table.add(key(&user.to_string(), 0), &one);
        }
        assert_eq!(table.0.len(), 21);
        assert_eq!(table.iter().map(|(_, traffic)| traffic.requests).sum::<u64>(), 101_002);
    }

    #[test]
    fn a_shard_that_stands_still_is_left_out() {
        let mut activity = BrokerActivity::default();
        for (shard, ended_ms) in ShardId::all(3).zip([10_000, 7500, 5000]) {
            activity
                .shards
                .insert(shard, Arc::new(ShardActivity { ended_ms, ..Default::default() }));
        }
        assert_eq!(Vec::from_iter(activity.recent().map(|shard| shard.ended_ms)), [10_000, 7500]);
    }
}
