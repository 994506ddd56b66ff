//! Who uses a cluster right now: its busiest users, clients, topics and partitions, and its
//! connections. Only Ringlog's brokers tell that.

use std::collections::BTreeMap;

use ringlog_wire::ErrorCode;
use ringlog_wire::activity::{
    self, DescribeActivityRequest, DescribeActivityResponse, TrafficRates,
};
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::gaps::GapKind;
use crate::handle::Admin;

/// Amounts per second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Rates {
    /// The bytes that the brokers have received.
    pub bytes_in: f64,
    /// The bytes that they have sent.
    pub bytes_out: f64,
    /// The requests that they have answered.
    pub requests: f64,
    /// Those whose responses had an error.
    pub errors: f64,
    /// The seconds for which quotas have paused connections. Several connections can exceed 1.
    pub throttled_seconds: f64,
}

impl From<&TrafficRates> for Rates {
    fn from(rates: &TrafficRates) -> Rates {
        let TrafficRates { bytes_in, bytes_out, requests, errors, throttled_seconds } = *rates;
        Rates { bytes_in, bytes_out, requests, errors, throttled_seconds }
    }
}

/// What makes a row busier than another.
#[allow(missing_docs, reason = "each is a field of `Rates`, or the sum of both kinds of bytes")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TrafficOrder {
    Bytes,
    In,
    Out,
    Requests,
    Errors,
    Throttled,
}

impl TrafficOrder {
    fn of(self, rates: &TrafficRates) -> f64 {
        match self {
            TrafficOrder::Bytes => rates.bytes_in + rates.bytes_out,
            TrafficOrder::In => rates.bytes_in,
            TrafficOrder::Out => rates.bytes_out,
            TrafficOrder::Requests => rates.requests,
            TrafficOrder::Errors => rates.errors,
            TrafficOrder::Throttled => rates.throttled_seconds,
        }
    }
}

/// Whose traffic a row has. A name of `None` stands for all that a broker had no room for.
#[allow(missing_docs, reason = "the fields are the names")]
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(untagged)]
pub enum TrafficSource {
    User { user: Option<String> },
    Client { user: Option<String>, client_id: Option<String> },
    Topic { topic: String },
    Partition { topic: String, partition: i32 },
}

/// The traffic of one source on all brokers.
#[derive(Clone, Debug, Serialize)]
pub struct TrafficRow {
    /// Whose traffic it is.
    #[serde(flatten)]
    pub source: TrafficSource,
    /// The traffic.
    #[serde(flatten)]
    pub rates: Rates,
}

/// The busiest sources of one kind.
#[derive(Clone, Debug, Serialize)]
pub struct Ranking {
    /// How many sources were active.
    pub active: usize,
    /// The busiest of them, in descending order.
    pub busiest: Vec<TrafficRow>,
}

/// The traffic of the last seconds.
#[allow(missing_docs, reason = "the fields are the kinds of source")]
#[derive(Clone, Debug, Serialize)]
pub struct ClusterTraffic {
    pub users: Ranking,
    pub clients: Ranking,
    pub topics: Ranking,
    pub partitions: Ranking,
}

/// An open connection to a broker.
#[derive(Clone, Debug, Serialize)]
pub struct ClientConnection {
    /// The broker's id.
    pub broker: i32,
    /// The name of the listener.
    pub listener: String,
    /// The client's `IP:PORT`.
    pub address: String,
    /// The user.
    pub user: String,
    /// The client id of the last request.
    pub client_id: String,
    /// The name and the version of the client's software, if it has told them.
    pub software: Option<String>,
    /// For how many milliseconds the connection has been open.
    pub age_ms: i64,
    /// The name of the quota that has throttled the connection lately, if one has.
    pub throttled_by: Option<String>,
    /// What it has carried in the last seconds.
    #[serde(flatten)]
    pub rates: Rates,
}

#[derive(Default)]
struct TrafficSums(BTreeMap<TrafficSource, TrafficRates>);

impl TrafficSums {
    fn add(&mut self, source: TrafficSource, rates: &TrafficRates) {
        *self.0.entry(source).or_default() += rates;
    }

    fn rank(self, order: TrafficOrder, limit: usize) -> Ranking {
        let mut rows = Vec::from_iter(self.0);
        // The bytes decide among rows that are equal, such as those without errors.
        for order in [TrafficOrder::Bytes, order] {
            rows.sort_by(|(_, one), (_, other)| order.of(other).total_cmp(&order.of(one)));
        }
        let active = rows.len();
        let row = |(source, rates)| TrafficRow { source, rates: Rates::from(&rates) };
        Ranking { active, busiest: rows.into_iter().take(limit).map(row).collect() }
    }
}

impl Admin {
    /// The `limit` busiest sources of each kind, by `order`.
    ///
    /// # Errors
    /// No broker answers, or none tells its traffic.
    pub fn traffic(&mut self, order: TrafficOrder, limit: usize) -> Result<ClusterTraffic> {
        let request = DescribeActivityRequest { include_traffic: true, ..Default::default() };
        let [mut users, mut clients, mut topics, mut partitions] =
            std::array::from_fn(|_| TrafficSums::default());
        for response in self.activity(&request)?.into_values() {
            for client in response.clients {
                let activity::ClientActivity { user, client_id, rates } = client;
                users.add(TrafficSource::User { user: user.clone() }, &rates);
                clients.add(TrafficSource::Client { user, client_id }, &rates);
            }
            for topic in response.topics {
                for activity::PartitionActivity { index: partition, rates } in topic.partitions {
                    let topic = topic.name.clone();
                    topics.add(TrafficSource::Topic { topic: topic.clone() }, &rates);
                    partitions.add(TrafficSource::Partition { topic, partition }, &rates);
                }
            }
        }
        Ok(ClusterTraffic {
            users: users.rank(order, limit),
            clients: clients.rank(order, limit),
            topics: topics.rank(order, limit),
            partitions: partitions.rank(order, limit),
        })
    }

    /// The open connections of all brokers, sorted by user, client id and broker.
    ///
    /// # Errors
    /// As for [`Admin::traffic`].
    pub fn connections(&mut self) -> Result<Vec<ClientConnection>> {
        let request = DescribeActivityRequest {
            include_throttled: true,
            include_unthrottled: true,
            ..Default::default()
        };
        let mut connections = connections_in(self.activity(&request)?);
        connections.sort_by(|one, other| {
            let names = (&one.user, &one.client_id).cmp(&(&other.user, &other.client_id));
            names.then(one.broker.cmp(&other.broker)).then(one.address.cmp(&other.address))
        });
        Ok(connections)
    }

    /// The connections that a quota has throttled lately, as far as the brokers tell them.
    pub(crate) fn throttled_connections(&mut self) -> Vec<ClientConnection> {
        let request = DescribeActivityRequest { include_throttled: true, ..Default::default() };
        let results = self.ask_each(&activity::API, &request).unwrap_or_default();
        connections_in(results.into_iter().filter_map(|(id, result)| Some((id, result.ok()?))))
    }

    /// The responses by broker. All that they lack is noted.
    fn activity(
        &mut self,
        request: &DescribeActivityRequest,
    ) -> Result<BTreeMap<i32, DescribeActivityResponse>> {
        let results = self.ask_each::<_, DescribeActivityResponse>(&activity::API, request)?;
        let is_unsupported = |error: &Error| error.code == Some(ErrorCode::UnsupportedVersion);
        if results.values().all(|result| result.as_ref().is_err_and(is_unsupported)) {
            return Err(Error::refused(
                "no broker tells the traffic of its clients. Apache Kafka does not, nor does \
                 Ringlog up to 0.6.0",
            ));
        }
        let mut responses = BTreeMap::new();
        for (id, result) in results {
            let why = match &result {
                Ok(response) if response.missing_shards == 0 => None,
                Ok(_) => Some("has just started, or has a shard that is stuck"),
                Err(error) if is_unsupported(error) => Some("is Apache Kafka or an older Ringlog"),
                Err(_) => Some("has not answered"),
            };
            if let Some(why) = why {
                let text = format!("Broker {id} {why}, so clients and traffic are missing.");
                self.gaps.note(GapKind::Activity(id), text);
            }
            let Ok(response) = result else { continue };
            if response.hides_other_users {
                let text = "Other users' clients are left out. They need Describe on the cluster.";
                self.gaps.note(GapKind::Rights, text);
            }
            responses.insert(id, response);
        }
        Ok(responses)
    }
}

fn connections_in(
    responses: impl IntoIterator<Item = (i32, DescribeActivityResponse)>,
) -> Vec<ClientConnection> {
    let mut connections = Vec::new();
    for (broker, response) in responses {
        connections.extend(response.connections.into_iter().map(|open| ClientConnection {
            broker,
            listener: open.listener,
            address: open.address,
            user: open.user,
            client_id: open.client_id,
            software: open.software,
            age_ms: open.age_ms,
            throttled_by: open.throttled_by,
            rates: Rates::from(&open.rates),
        }));
    }
    connections
}
