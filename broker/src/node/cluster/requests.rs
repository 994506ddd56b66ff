//! The broker's own requests to the active controller: changes of in-sync replicas, producer ids,
//! replicas' directories, and topics that are created on first use.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use ringlog_machines::cluster::isr_changes::IsrChanges;
use ringlog_machines::controller::{ProducerIds, Reply};
use ringlog_machines::metadata::placement;
use ringlog_shard::{Remote, ShardId};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::allocate_producer_ids::{
    self, AllocateProducerIdsRequest, AllocateProducerIdsResponse,
};
use ringlog_wire::api::alter_partition;
use ringlog_wire::api::assign_replicas_to_dirs::{self, AssignReplicasToDirsRequest, Directory};
use ringlog_wire::api::create_topics::{
    self, CreatableTopic, CreateTopicsRequest, CreateTopicsResponse,
};

use crate::node::cluster::handle::ControlCore;
use crate::node::limiter::LogLimiter;
use crate::node::message::{ControllerCaller, Message};
use crate::node::peers::link::{Link, Response};
use crate::node::peers::resolver::Resolver;

/// How long a response may take. Every request here may be repeated.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The pause before a request that the controller refused is retried, as in Kafka's brokers.
pub const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The most topics that may wait for auto-creation. Further topics are dropped, and their clients
/// retry.
const NEW_TOPICS_MAX: usize = 1000;

/// The pending requests to the controller, and the connection that carries them.
pub struct Requests {
    pub link: Link,
    pub isr_changes: IsrChanges,
    /// The shards that wait for a block of producer ids.
    pub wanting_ids: VecDeque<usize>,
    pub directories: Vec<Directory>,
    new_topics: BTreeMap<String, CreatableTopic>,
    /// The API key of the last request, so that the APIs are served round-robin.
    last_api: i16,
    pub lines: LogLimiter,
}

impl Requests {
    pub fn new(node_id: i32) -> Requests {
        Requests {
            link: Link::new("controller", node_id),
            isr_changes: IsrChanges::default(),
            wanting_ids: VecDeque::new(),
            directories: Vec::new(),
            new_topics: BTreeMap::new(),
            last_api: 0,
            lines: LogLimiter::default(),
        }
    }

    /// Queues topics for auto-creation. The result is not reported: clients retry until the topics
    /// exist.
    pub fn create(&mut self, topics: Vec<CreatableTopic>) {
        let room = NEW_TOPICS_MAX - self.new_topics.len();
        self.new_topics.extend(topics.into_iter().take(room).map(|it| (it.name.clone(), it)));
    }

    /// Sends the next request, if there is one.
    pub fn poll(
        &mut self,
        core: &mut ControlCore,
        resolver: &Resolver,
        broker_id: i32,
        broker_epoch: i64,
    ) {
        let kinds = [
            (&create_topics::API, self.new_topics.is_empty()),
            (&alter_partition::API, self.isr_changes.is_empty()),
            (&allocate_producer_ids::API, self.wanting_ids.is_empty()),
            (&assign_replicas_to_dirs::API, self.directories.is_empty()),
        ];
        let waiting = kinds.into_iter().filter(|(_, is_empty)| !is_empty).map(|(api, _)| api);
        let next = waiting.min_by_key(|api| (api.key <= self.last_api, api.key));
        let (true, Some(api)) = (self.link.poll(core, resolver, next.is_some()), next) else {
            return;
        };
        self.last_api = api.key;
        match *api {
            create_topics::API => self.link.send(core, api, TIMEOUT, |_| CreateTopicsRequest {
                topics: std::mem::take(&mut self.new_topics).into_values().collect(),
                ..CreateTopicsRequest::default()
            }),
            alter_partition::API => self.link.send(core, api, TIMEOUT, |version| {
                self.isr_changes.request(version, broker_id, broker_epoch)
            }),
            allocate_producer_ids::API => {
                self.link.send(core, api, TIMEOUT, |_| AllocateProducerIdsRequest {
                    broker_id,
                    broker_epoch,
                });
            }
            _ => self.link.send(core, api, TIMEOUT, |_| {
                let directories = std::mem::take(&mut self.directories);
                AssignReplicasToDirsRequest { broker_id, broker_epoch, directories }
            }),
        }
    }

    /// Takes bytes from the controller.
    pub fn received(&mut self, core: &mut ControlCore, shards: &Remote<Message>, bytes: &[u8]) {
        if let Some(response) = self.link.received(core, bytes)
            && self.apply(core, shards, &response).is_none()
        {
            self.link.pause(core.now() + RETRY_PAUSE);
        }
    }

    /// Applies the controller's response. Returns `None` if all or part of the request will be
    /// retried.
    fn apply(
        &mut self,
        core: &mut ControlCore,
        shards: &Remote<Message>,
        response: &Response,
    ) -> Option<()> {
        match *response.api {
            alter_partition::API => {
                let refused = self.isr_changes.answered(&self.link.decode(core, response)?);
                let is_done = refused.is_empty() && !self.isr_changes.has_unanswered();
                for (of, change) in refused {
                    let shard = placement::shard_of(of.topic, of.index, shards.shards());
                    shards.post(ShardId(shard as u16), Message::IsrChangeRefused(of, change));
                }
                return is_done.then_some(());
            }
            allocate_producer_ids::API => {
                let block: AllocateProducerIdsResponse = self.link.decode(core, response)?;
                let (first, count) = (block.producer_id_start, i64::from(block.producer_id_len));
                first.checked_add(count).filter(|_| block.error_code.is_none() && first >= 0)?;
                let answer = Ok(Reply::ProducerIds(Ok(ProducerIds { first, count })));
                let (shard, caller) =
                    (self.wanting_ids.pop_front()?, ControllerCaller::ProducerIds);
                shards.post(ShardId(shard as u16), Message::Controlled { caller, answer });
            }
            create_topics::API => {
                let created: CreateTopicsResponse = self.link.decode(core, response)?;
                let fine = [ErrorCode::None, ErrorCode::TopicAlreadyExists];
                let refused = created.topics.iter().find(|it| !fine.contains(&it.error_code));
                if let Some(topic) = refused.filter(|_| self.lines.allow()) {
                    let (code, why) = (topic.error_code, topic.error_message.as_deref());
                    tracing::warn!(topic = topic.name, %code, why, "a topic cannot be created");
                }
            }
            // Directories are reported until the metadata shows them.
            _ => {
                drop(self.link.decode::<_, assign_replicas_to_dirs::AssignReplicasToDirsResponse>(
                    core, response,
                )?)
            }
        }
        Some(())
    }
}
