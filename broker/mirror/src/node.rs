//! The node on which an agent runs, and the agent's connections to its own cluster. The agent has
//! the node's own rights. It reaches its broker over a pair of sockets, and the others as
//! replication does.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ringlog_client::{BootstrapServers, BrokerClient, Error, ErrorKind, Result};
use ringlog_config::Config;
use ringlog_metadata::MetadataImage;
use ringlog_metrics::ShardQuery;
use ringlog_metrics::status::SharedStatus;
use ringlog_shard::{ShardId, ShardSender};
use ringlog_wire::api::Api;
use ringlog_wire::message::Message;
use ringlog_wire::{Address, mirror};

use crate::cluster::Cluster;

/// How long another broker may stay silent. A failover waits this long for one that has died.
const PEER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the own broker may stay silent. It gives up on the controller after 25 seconds.
const OWN_TIMEOUT: Duration = Duration::from_secs(30);

pub struct Node {
    pub config: Config,
    pub status: Arc<SharedStatus>,
    pub shards: ShardSender<ShardQuery>,
}

impl Node {
    /// The cluster's metadata, once the broker serves.
    pub fn image(&self) -> Option<Arc<MetadataImage>> {
        let status = self.status.lock();
        status.image.clone().filter(|_| status.has_served)
    }
}

pub struct OwnCluster {
    pub node: Arc<Node>,
    /// The connections whose last request was answered, by node id.
    clients: BTreeMap<i32, BrokerClient>,
}

impl OwnCluster {
    pub fn new(node: Arc<Node>) -> OwnCluster {
        OwnCluster { node, clients: BTreeMap::new() }
    }

    pub fn image(&self) -> Result<Arc<MetadataImage>> {
        self.node.image().ok_or_else(|| unavailable("the broker is starting"))
    }

    fn connect(&self, broker: i32) -> Result<BrokerClient> {
        let bootstrap = BootstrapServers::new("").with_client_id(mirror::CLIENT_ID);
        if broker == self.node.config.node_id {
            let hand_over = |pipe| self.node.shards.post(ShardId::FIRST, ShardQuery::Connect(pipe));
            return BrokerClient::within_process(&bootstrap.with_timeout(OWN_TIMEOUT), hand_over);
        }
        let image = self.image()?;
        let cluster = &self.node.config.cluster;
        let endpoint = image.brokers.get(&broker).and_then(|it| it.endpoint(&cluster.listener));
        let endpoint =
            endpoint.ok_or_else(|| unavailable(format!("broker {broker} has no address")))?;
        let address = Address { host: endpoint.host.clone(), port: endpoint.port };
        let bootstrap = bootstrap.at(address.to_string()).with_timeout(PEER_TIMEOUT);
        let bootstrap = bootstrap.with_tls(cluster.broker_tls.clone());
        BrokerClient::connect(&bootstrap.with_credentials(cluster.broker_login.clone()))
    }
}

impl Cluster for OwnCluster {
    fn broker_ids(&mut self) -> Result<Vec<i32>> {
        Ok(self.image()?.brokers.values().filter(|it| !it.fenced).map(|it| it.id).collect())
    }

    fn ask<R: Message>(
        &mut self,
        broker: Option<i32>,
        api: &Api,
        request: &impl Message,
    ) -> Result<R> {
        let broker = broker.unwrap_or(self.node.config.node_id);
        let mut client = self.clients.remove(&broker).map_or_else(|| self.connect(broker), Ok)?;
        let response = client.call(api, request)?;
        self.clients.insert(broker, client);
        Ok(response)
    }
}

fn unavailable(why: impl ToString) -> Error {
    Error::new(ErrorKind::Unavailable, why.to_string())
}
