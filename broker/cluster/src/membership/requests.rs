//! The broker's own requests to the active controller: changes of in-sync replicas, producer ids,
//! and replicas' directories.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use ringlog_ids::ShardId;
use ringlog_metadata::placement::ShardPlacement;
use ringlog_net::link::{OutgoingLink, ResponseFrame};
use ringlog_net::resolver::AddressResolver;
use ringlog_partition::replica::isr_changes::IsrChanges;
use ringlog_shard::ShardSender;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::allocate_producer_ids::{
    self, AllocateProducerIdsRequest, AllocateProducerIdsResponse,
};
use ringlog_wire::api::alter_partition;
use ringlog_wire::api::assign_replicas_to_dirs::{self, AssignReplicasToDirsRequest, Directory};
use ringlog_wire::message::Message;

use crate::membership::handle::{ClusterNotice, MembershipReactor};

/// How long a response may take. Every request here may be repeated.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The pause before a request that the controller refused is retried, as in Kafka's brokers.
pub const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The errors that an election or a change of the metadata explains.
const ROUTINE_ERRORS: [ErrorCode; 11] = [
    ErrorCode::NotController,
    ErrorCode::StaleBrokerEpoch,
    ErrorCode::BrokerIdNotRegistered,
    ErrorCode::NotLeaderOrFollower,
    ErrorCode::NewLeaderElected,
    ErrorCode::FencedLeaderEpoch,
    ErrorCode::InvalidUpdateVersion,
    ErrorCode::IneligibleReplica,
    ErrorCode::OperationNotAttempted,
    ErrorCode::UnknownTopicId,
    ErrorCode::UnknownTopicOrPartition,
];

/// Logs why the controller refuses the broker's requests. It remembers each API's last error.
#[derive(Default)]
pub struct RefusalLog(BTreeMap<i16, Option<ErrorCode>>);

impl RefusalLog {
    /// Decodes a response, and logs its error unless the previous response had the same.
    pub fn decode<R: Message>(
        &mut self,
        link: &mut OutgoingLink,
        reactor: &mut MembershipReactor,
        frame: &ResponseFrame,
    ) -> Option<R> {
        let response: R = link.decode(reactor, frame)?;
        let error = response.errors().into_iter().find(|code| !ROUTINE_ERRORS.contains(code));
        let before = self.0.insert(frame.api.key, error).flatten();
        if let Some(code) = error.filter(|code| before != Some(*code)) {
            let api = frame.api.name;
            tracing::warn!(api, %code, "the controller refuses a request of this broker");
        }
        Some(response)
    }
}

/// The pending requests to the controller, and the connection that carries them.
pub struct ControllerChannel {
    pub link: OutgoingLink,
    pub isr_changes: IsrChanges,
    /// The shards that wait for a block of producer ids.
    pub wanting_ids: VecDeque<ShardId>,
    pub directories: Vec<Directory>,
    /// The API key of the last request, so that the APIs are served round-robin.
    last_api: i16,
    pub refusals: RefusalLog,
}

impl ControllerChannel {
    pub fn new(node_id: i32) -> ControllerChannel {
        ControllerChannel {
            link: OutgoingLink::to_controller("controller", node_id),
            isr_changes: IsrChanges::default(),
            wanting_ids: VecDeque::new(),
            directories: Vec::new(),
            last_api: 0,
            refusals: RefusalLog::default(),
        }
    }

    /// Sends the next request, if there is one.
    pub fn poll(
        &mut self,
        reactor: &mut MembershipReactor,
        resolver: &AddressResolver,
        broker_id: i32,
        broker_epoch: i64,
    ) {
        let kinds = [
            (&alter_partition::API, self.isr_changes.is_empty()),
            (&allocate_producer_ids::API, self.wanting_ids.is_empty()),
            (&assign_replicas_to_dirs::API, self.directories.is_empty()),
        ];
        let waiting = kinds.into_iter().filter(|(_, is_empty)| !is_empty).map(|(api, _)| api);
        let next = waiting.min_by_key(|api| (api.key <= self.last_api, api.key));
        // The link stays connected when idle, because the process may run out of descriptors.
        let is_ready = self.link.poll(reactor, resolver, true);
        if !is_ready {
            return;
        }
        let Some(api) = next else { return };
        self.last_api = api.key;
        match *api {
            alter_partition::API => self.link.send(reactor, api, TIMEOUT, |version| {
                self.isr_changes.request(version, broker_id, broker_epoch)
            }),
            allocate_producer_ids::API => {
                self.link.send(reactor, api, TIMEOUT, |_| AllocateProducerIdsRequest {
                    broker_id,
                    broker_epoch,
                });
            }
            _ => self.link.send(reactor, api, TIMEOUT, |_| {
                let directories = std::mem::take(&mut self.directories);
                AssignReplicasToDirsRequest { broker_id, broker_epoch, directories }
            }),
        }
    }

    /// Takes bytes from the controller.
    pub fn received(
        &mut self,
        reactor: &mut MembershipReactor,
        shards: &ShardSender<ClusterNotice>,
        placement: &ShardPlacement,
        bytes: &[u8],
    ) {
        if let Some(response) = self.link.received(reactor, bytes)
            && self.apply(reactor, shards, placement, &response).is_none()
        {
            self.link.pause(reactor.now() + RETRY_PAUSE);
        }
    }

    /// Applies the controller's response. Returns `None` if all or part of the request will be
    /// retried.
    fn apply(
        &mut self,
        reactor: &mut MembershipReactor,
        shards: &ShardSender<ClusterNotice>,
        placement: &ShardPlacement,
        response: &ResponseFrame,
    ) -> Option<()> {
        match response.api {
            alter_partition::API => {
                let response = self.refusals.decode(&mut self.link, reactor, response)?;
                let refused = self.isr_changes.answered(&response);
                let is_done = refused.is_empty() && !self.isr_changes.has_unanswered();
                for (of, change) in refused {
                    let Some(shard) = placement.shard_of(of.topic, of.index) else { continue };
                    shards.post(shard, ClusterNotice::IsrChangeRefused(of, change));
                }
                return is_done.then_some(());
            }
            allocate_producer_ids::API => {
                let block: AllocateProducerIdsResponse =
                    self.refusals.decode(&mut self.link, reactor, response)?;
                let first = block.producer_id_start;
                let count = i64::from(block.producer_id_len);
                let end = first
                    .checked_add(count)
                    .filter(|_| block.error_code.is_none() && first >= 0)?;
                let shard = self.wanting_ids.pop_front()?;
                shards.post(shard, ClusterNotice::ProducerIds(first..end));
            }
            // Directories are reported until the metadata shows them.
            _ => {
                let _: assign_replicas_to_dirs::AssignReplicasToDirsResponse =
                    self.refusals.decode(&mut self.link, reactor, response)?;
            }
        }
        Some(())
    }
}
