//! The Kafka requests of the registry, which it sends with the node's own rights. It reaches its
//! own broker over a pair of sockets, and the others as replication does.
//!
//! Invariant: nothing is sent twice here. An error has [`RegistryErrorCode::Unavailable`] if a
//! retry may help.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use ringlog_client::{BootstrapServers, BrokerClient, requests};
use ringlog_metadata::broker_config::HIGHEST_SCHEMA_ID;
use ringlog_metadata::image::RESOURCE_BROKER;
use ringlog_metadata::internal_topics::{OFFSETS_TOPIC, SCHEMAS_TOPIC as TOPIC, schemas_topic};
use ringlog_metadata::{MetadataImage, PartitionImage};
use ringlog_metrics::ShardQuery;
use ringlog_partition::condition::AppendCondition;
use ringlog_registry::{AUTHOR_HEADER, Error, RegistryErrorCode, RegistryRecord, SchemaId};
use ringlog_shard::ShardId;
use ringlog_wire::api::Api;
use ringlog_wire::api::create_topics::{self, CreateTopicsResponse};
use ringlog_wire::api::fetch::{self, FetchResponse};
use ringlog_wire::api::incremental_alter_configs::{self, IncrementalAlterConfigsResponse};
use ringlog_wire::api::list_groups::{self, ListGroupsRequest, ListGroupsResponse};
use ringlog_wire::api::list_offsets::{self, ListOffsetsResponse};
use ringlog_wire::api::metadata::{self, MetadataResponse};
use ringlog_wire::api::offset_for_leader_epoch::{
    self, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderPartition,
    OffsetForLeaderTopic,
};
use ringlog_wire::api::produce::{self, ProduceResponse};
use ringlog_wire::batch::BatchBuilder;
use ringlog_wire::message::Message;
use ringlog_wire::{Address, ErrorCode, Uuid};

use super::node::NodeContext;

/// How long a broker may work on a request, in milliseconds.
const WORK_MS: i32 = 4000;
/// How long a broker may stay silent.
const TIMEOUT: Duration = Duration::from_millis(WORK_MS as u64 + 1000);
/// The bytes of one fetch. Lookups wait while its records are applied.
const FETCH_BYTES: i32 = 1 << 20;
/// The protocol type of the group in which other registries elect their writer.
const REGISTRY_PROTOCOL: &str = "sr";

/// The leader of `_schemas`. It refuses the requests below in any other epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SchemasTopicLeader {
    pub topic: Uuid,
    pub broker: i32,
    pub epoch: i32,
}

/// The outcome of a conditional append.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum AppendOutcome {
    Committed,
    /// Nothing was appended, because the log is no longer as the decision has seen it.
    Outdated,
}

pub(super) struct BrokerConnections {
    node: Arc<NodeContext>,
    /// The connections whose last request was answered, by node id.
    clients: BTreeMap<i32, BrokerClient>,
}

impl BrokerConnections {
    pub fn new(node: Arc<NodeContext>) -> BrokerConnections {
        BrokerConnections { node, clients: BTreeMap::new() }
    }

    fn call<R: Message>(
        &mut self,
        broker: i32,
        api: &Api,
        request: &impl Message,
    ) -> Result<R, Error> {
        let mut client = self.clients.remove(&broker).map_or_else(|| self.connect(broker), Ok)?;
        let response = client.call(api, request).map_err(explain)?;
        self.clients.insert(broker, client);
        Ok(response)
    }

    fn connect(&self, broker: i32) -> Result<BrokerClient, Error> {
        let image = self.node.image()?;
        let bootstrap =
            BootstrapServers::new("").with_timeout(TIMEOUT).with_client_id("ringlog-registry");
        if broker == self.node.config.node_id {
            let shards = self.node.shards.get().expect("the broker serves");
            let hand_over = |pipe| shards.post(ShardId::FIRST, ShardQuery::Connect(pipe));
            return BrokerClient::within_process(&bootstrap, hand_over).map_err(explain);
        }
        let cluster = &self.node.config.cluster;
        let endpoint = image.brokers.get(&broker).and_then(|it| it.endpoint(&cluster.listener));
        let endpoint = endpoint.ok_or_else(|| unavailable("it has no leader"))?;
        let address = Address { host: endpoint.host.clone(), port: endpoint.port };
        let bootstrap = bootstrap.at(address.to_string()).with_tls(cluster.broker_tls.clone());
        BrokerClient::connect(&bootstrap.with_credentials(cluster.broker_login.clone()))
            .map_err(explain)
    }

    /// Asks the controller whether the topic exists. This node's metadata may not have it yet.
    pub fn has_topic(&mut self) -> Result<bool, Error> {
        let mut request = requests::create_topic(TOPIC, 1, 1, []);
        request.validate_only = true;
        Ok(self.ask_controller(request)?.error_code == ErrorCode::TopicAlreadyExists)
    }

    /// Creates the topic.
    ///
    /// # Errors
    /// The controller cannot be asked, or refuses. An existing topic is no error.
    pub fn create_topic(&mut self) -> Result<(), Error> {
        let topic = schemas_topic(&self.node.config.defaults);
        let replicas = topic.replication_factor;
        let request =
            create_topics::CreateTopicsRequest { topics: vec![topic], ..Default::default() };
        let result = self.ask_controller(request)?;
        match result.error_code {
            ErrorCode::None | ErrorCode::TopicAlreadyExists => Ok(()),
            code => Err(unavailable(format_args!(
                "it cannot be created with offsets.topic.replication.factor={replicas}: {}",
                result.error_message.as_deref().unwrap_or(code.name()).trim_end_matches('.')
            ))),
        }
    }

    /// Has the controller store the highest id that may have been given out.
    pub fn store_highest_id(&mut self, id: SchemaId) -> Result<(), Error> {
        let id = id.to_string();
        let change = [(HIGHEST_SCHEMA_ID, Some(id.as_str()))];
        let request = requests::alter_configs(RESOURCE_BROKER, &[String::new()], change);
        let response: IncrementalAlterConfigsResponse =
            self.call(self.node.config.node_id, &incremental_alter_configs::API, &request)?;
        let result = only(response.responses)?;
        ringlog_client::check(result.error_code, &result.error_message)
            .map_err(|error| explain(error.about("the controller does not reserve a new id")))
    }

    fn ask_controller(
        &mut self,
        mut request: create_topics::CreateTopicsRequest,
    ) -> Result<create_topics::CreatableTopicResult, Error> {
        request.timeout_ms = WORK_MS;
        let mut response: CreateTopicsResponse =
            self.call(self.node.config.node_id, &create_topics::API, &request)?;
        let result = response.topics.pop().filter(|it| it.error_code != ErrorCode::RequestTimedOut);
        result.ok_or_else(|| unavailable("no controller answers"))
    }

    /// The offset for [`list_offsets::EARLIEST`] or [`list_offsets::LATEST`]. Unlike a fetch, this
    /// fails while a new leader's high watermark is below that of its predecessor (KIP-207).
    pub fn offset(&mut self, leader: SchemasTopicLeader, which: i64) -> Result<i64, Error> {
        let mut request = requests::list_offsets(TOPIC, [(0, which)]);
        request.topics[0].partitions[0].current_leader_epoch = leader.epoch;
        let response: ListOffsetsResponse =
            self.call(leader.broker, &list_offsets::API, &request)?;
        let result = only(only(response.topics)?.partitions)?;
        check(result.error_code).map(|()| result.offset)
    }

    /// Checks that no later leader has acknowledged a write, which a leader that the network has
    /// cut off would not notice. Such a write is on `min.insync.replicas` replicas, so it is ruled
    /// out once fewer replicas remain that have not confirmed the epoch.
    ///
    /// # Errors
    /// Too few replicas confirm the leader's epoch.
    pub fn confirm(
        &mut self,
        image: &MetadataImage,
        partition: &PartitionImage,
        leader: SchemasTopicLeader,
    ) -> Result<(), Error> {
        let min_isr = self.node.settings(image).min_isr(TOPIC, partition.replicas.len());
        let has_controller = self.node.status.lock().controller_outage.is_none();
        let is_down = |id: &i32| has_controller && image.brokers.get(id).is_none_or(|it| it.fenced);
        let mut followers = partition.replicas.clone();
        followers.retain(|id| *id != leader.broker && !is_down(id));
        followers.sort_by_key(|id| !self.clients.contains_key(id));
        let needed = (followers.len() + 1).saturating_sub(min_isr);
        let confirming = followers.into_iter().filter(|id| self.epoch_at(*id) == Ok(leader.epoch));
        if confirming.take(needed).count() < needed {
            return Err(unavailable("too few of its replicas confirm its leader"));
        }
        Ok(())
    }

    fn epoch_at(&mut self, broker: i32) -> Result<i32, Error> {
        let request = requests::metadata(&[TOPIC], false);
        let response: MetadataResponse = self.call(broker, &metadata::API, &request)?;
        Ok(only(only(response.topics)?.partitions)?.leader_epoch)
    }

    /// Whether the leader has the records that were written up to `end` in `epoch` (KIP-320).
    ///
    /// # Errors
    /// The leader cannot be asked, or answers with an error code.
    pub fn has_records(
        &mut self,
        leader: SchemasTopicLeader,
        epoch: i32,
        end: i64,
    ) -> Result<bool, Error> {
        let partitions = vec![OffsetForLeaderPartition {
            partition: 0,
            current_leader_epoch: leader.epoch,
            leader_epoch: epoch,
        }];
        let topics = vec![OffsetForLeaderTopic { topic: TOPIC.into(), partitions }];
        let request = OffsetForLeaderEpochRequest { replica_id: -1, topics };
        let response: OffsetForLeaderEpochResponse =
            self.call(leader.broker, &offset_for_leader_epoch::API, &request)?;
        let result = only(only(response.topics)?.partitions)?;
        check(result.error_code).map(|()| result.leader_epoch == epoch && result.end_offset >= end)
    }

    /// The batches from `offset` on, or `None` if the log does not have that offset.
    ///
    /// # Errors
    /// The leader cannot be asked, or answers with an error other than OFFSET_OUT_OF_RANGE.
    pub fn fetch(
        &mut self,
        leader: SchemasTopicLeader,
        offset: i64,
    ) -> Result<Option<Vec<u8>>, Error> {
        let mut request = requests::fetch(TOPIC, [(0, offset)], FETCH_BYTES);
        request.min_bytes = 1;
        request.max_wait_ms = WORK_MS;
        request.topics[0].topic_id = leader.topic;
        request.topics[0].partitions[0].current_leader_epoch = leader.epoch;
        let mut response: FetchResponse = self.call(leader.broker, &fetch::API, &request)?;
        // Default quotas apply to the node too, and a throttled fetch returns no records.
        while let Ok(throttle_ms @ 1..) = u64::try_from(response.throttle_time_ms) {
            std::thread::sleep(Duration::from_millis(throttle_ms));
            response = self.call(leader.broker, &fetch::API, &request)?;
        }
        let result = only(only(response.responses)?.partitions)?;
        match result.error_code {
            ErrorCode::OffsetOutOfRange => Ok(None),
            code => check(code).map(|()| Some(result.records.unwrap_or_default())),
        }
    }

    /// Appends the records if the log ends at `end_offset`, and waits until they are committed. The
    /// error has [`RegistryErrorCode::Timeout`] if they may be committed nevertheless.
    pub fn append(
        &mut self,
        leader: SchemasTopicLeader,
        end_offset: i64,
        records: &[RegistryRecord],
        author: Option<&str>,
    ) -> Result<AppendOutcome, Error> {
        let condition = AppendCondition { end_offset, leader_epoch: leader.epoch };
        let mut batch = BatchBuilder::new(condition.batch_options());
        let wall_ms = (self.node.clocks.wall_ms)();
        let header = author.map(|it| (AUTHOR_HEADER, Some(it.as_bytes())));
        for RegistryRecord { key, value } in records {
            batch.push(wall_ms, Some(key.as_slice()), value.as_deref(), header.as_slice());
        }
        let mut request = requests::produce(TOPIC, [(0, batch.finish())], -1, WORK_MS);
        request.topic_data[0].topic_id = leader.topic;
        let in_doubt = |error: Error| match error.code {
            RegistryErrorCode::Unavailable => Error::new(
                RegistryErrorCode::Timeout,
                format!("{error} The change may have been stored."),
            ),
            _ => error,
        };
        let result = self
            .call(leader.broker, &produce::API, &request)
            .and_then(|it: ProduceResponse| only(only(it.responses)?.partition_responses));
        match result.map_err(in_doubt)?.error_code {
            AppendCondition::UNMET | ErrorCode::FencedLeaderEpoch => Ok(AppendOutcome::Outdated),
            ErrorCode::NotEnoughReplicas => Err(unavailable("too few of its replicas are in sync")),
            ErrorCode::MessageTooLarge => {
                let why = format!("The change exceeds max.message.bytes of the topic {TOPIC}.");
                Err(Error::new(RegistryErrorCode::TooLarge, why))
            }
            ErrorCode::InvalidRecord => {
                let why = format!(
                    "The schema registry is read-only while broker {} leads the topic {TOPIC}, \
                     because that broker runs Apache Kafka or an older Ringlog.",
                    leader.broker
                );
                Err(Error::new(RegistryErrorCode::NotPermitted, why))
            }
            code => check(code).map(|()| AppendOutcome::Committed).map_err(in_doubt),
        }
    }

    /// The id of a group in which another schema registry has members.
    ///
    /// # Errors
    /// A group coordinator cannot be asked, or answers with an error code.
    pub fn outside_registry(&mut self, image: &MetadataImage) -> Result<Option<String>, Error> {
        let Some(offsets) = image.topic_named(OFFSETS_TOPIC) else { return Ok(None) };
        let coordinators: BTreeSet<i32> = offsets.partitions.values().map(|it| it.leader).collect();
        let states = ["PreparingRebalance", "CompletingRebalance", "Stable"];
        let states_filter = states.map(String::from).into();
        let request = ListGroupsRequest { states_filter, ..Default::default() };
        for broker in coordinators.range(0..) {
            let ListGroupsResponse { error_code, groups, .. } =
                self.call(*broker, &list_groups::API, &request)?;
            check(error_code)?;
            if let Some(it) = groups.into_iter().find(|it| it.protocol_type == REGISTRY_PROTOCOL) {
                return Ok(Some(it.group_id.into()));
            }
        }
        Ok(None)
    }
}

/// The topic cannot be used, for a reason that may pass.
pub(super) fn unavailable(why: impl Display) -> Error {
    let message = format!("The schema registry cannot use the topic {TOPIC}: {why}.");
    Error::new(RegistryErrorCode::Unavailable, message)
}

/// The topic cannot be used until an operator acts.
pub(super) fn unusable(why: impl Display) -> Error {
    Error { code: RegistryErrorCode::Store, ..unavailable(why) }
}

fn explain(error: ringlog_client::Error) -> Error {
    let why = &error.reason;
    if error.is_transient() { unavailable(why) } else { unusable(why) }
}

fn check(code: ErrorCode) -> Result<(), Error> {
    use ErrorCode::{InconsistentTopicId, UnknownTopicId, UnknownTopicOrPartition};
    match code {
        UnknownTopicOrPartition | UnknownTopicId | InconsistentTopicId => {
            Err(unavailable("its leader does not know it"))
        }
        ErrorCode::TopicAuthorizationFailed => Err(unusable("this node is not in super.users")),
        _ => ringlog_client::check(code, &None).map_err(explain),
    }
}

/// The result in the response to a request that has named one thing.
fn only<T>(mut results: Vec<T>) -> Result<T, Error> {
    results.pop().ok_or_else(|| unavailable("a broker's response is incomplete"))
}
