//! Asks other brokers, Ringlog's or Apache's, for the high watermarks of partitions that they lead.
//! The connections go to the inter-broker listener and use this node's own login.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ringlog_client::{BootstrapServers, BrokerClient};
use ringlog_config::cluster::ClusterConfig;
use ringlog_metadata::{MetadataImage, TopicPartition};
use ringlog_metrics::clocks::Clocks;
use ringlog_wire::api::list_offsets::{
    self, ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use ringlog_wire::{Address, ErrorCode};

/// How long a broker may take to accept a connection, and to answer one request.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The least time between two warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The connections to the other brokers.
pub(super) struct LeaderConnections {
    listener: String,
    /// What the inter-broker listener demands, without an address.
    access: BootstrapServers,
    /// By node id.
    clients: BTreeMap<i32, BrokerClient>,
    clocks: Clocks,
    warned_at: Option<Instant>,
}

impl LeaderConnections {
    pub(super) fn new(config: &ClusterConfig, clocks: Clocks) -> LeaderConnections {
        let tls = config.broker_tls.clone();
        let login = config.broker_login.clone();
        let access = BootstrapServers::new("").with_tls(tls).with_credentials(login);
        LeaderConnections {
            listener: config.listener.clone(),
            access: access.with_timeout(TIMEOUT).with_client_id("ringlog-lag"),
            clients: BTreeMap::new(),
            clocks,
            warned_at: None,
        }
    }

    /// The high watermarks that `broker` knows of `partitions`, which are sorted. Returns `None` if
    /// the broker is fenced or does not answer.
    pub(super) fn ends(
        &mut self,
        image: &MetadataImage,
        broker: i32,
        partitions: &[TopicPartition],
    ) -> Option<Vec<(TopicPartition, i64)>> {
        self.clients.retain(|id, _| image.brokers.get(id).is_some_and(|it| !it.fenced));
        let serving = image.brokers.get(&broker).filter(|it| !it.fenced)?;
        let endpoint = serving.endpoint(&self.listener)?;
        let address = Address { host: endpoint.host.clone(), port: endpoint.port };
        let outcome = self.call(broker, &address, &request(image, partitions));
        let response = outcome.map_err(|error| self.warn(broker, &error.to_string())).ok()?;
        let mut ends = Vec::with_capacity(partitions.len());
        for topic in response.topics {
            let Some(id) = image.topic_named(&topic.name).map(|it| it.id) else { continue };
            for partition in topic.partitions {
                let topic_partition =
                    TopicPartition { topic: id, index: partition.partition_index };
                match partition.error_code {
                    ErrorCode::None if partition.offset >= 0 => {
                        ends.push((topic_partition, partition.offset))
                    }
                    ErrorCode::TopicAuthorizationFailed => {
                        self.warn(broker, "this node's principal needs Describe on all topics");
                    }
                    // The partition is between two leaders, or its own broker reports the problem.
                    _ => {}
                }
            }
        }
        Some(ends)
    }

    fn call(
        &mut self,
        broker: i32,
        address: &Address,
        request: &ListOffsetsRequest,
    ) -> ringlog_client::Result<ListOffsetsResponse> {
        // A broker closes a connection that is idle or whose session has ended, so a failure of
        // the kept connection means nothing.
        let call = |client: &mut BrokerClient| client.call(&list_offsets::API, request);
        if let Some(Ok(response)) = self.clients.get_mut(&broker).map(call) {
            return Ok(response);
        }
        self.clients.remove(&broker);
        let mut client = BrokerClient::connect(&self.access.at(address.to_string()))?;
        let response = call(&mut client)?;
        self.clients.insert(broker, client);
        Ok(response)
    }

    fn warn(&mut self, broker: i32, why: &str) {
        let now = (self.clocks.now)();
        if self.warned_at.is_none_or(|at| at + WARNING_INTERVAL <= now) {
            self.warned_at = Some(now);
            tracing::warn!(
                broker,
                why,
                "the lag of groups is unknown in another broker's partitions"
            );
        }
    }
}

/// The request that a consumer would send for the ends of these sorted partitions.
fn request(image: &MetadataImage, partitions: &[TopicPartition]) -> ListOffsetsRequest {
    let partition = |topic_partition: &TopicPartition| ListOffsetsPartition {
        partition_index: topic_partition.index,
        timestamp: list_offsets::LATEST,
        ..Default::default()
    };
    let topics = partitions.chunk_by(|a, b| a.topic == b.topic).filter_map(|same| {
        let name = image.topic(same[0].topic)?.name.to_string();
        Some(ListOffsetsTopic { name, partitions: same.iter().map(partition).collect() })
    });
    ListOffsetsRequest { replica_id: -1, topics: topics.collect(), ..Default::default() }
}
