//! The controller of a story, which is either the model of Kafka's controllers or Ringlog's own.
//!
//! A story calls the model directly, and sends Ringlog's controller the requests of an admin
//! client. In both cases it learns the outcome by replaying the controller's metadata log. No
//! change waits until the brokers have heard of it.

use std::cell::Ref;
use std::fmt::Debug;
use std::net::SocketAddr;
use std::rc::Rc;

use ringlog_broker::serve::ControllerServer;
use ringlog_client::requests;
use ringlog_metadata::image::RESOURCE_TOPIC;
use ringlog_metadata::{MetadataImage, bootstrap};
use ringlog_partition::datadir::{self, DataDirIdentity, METADATA_DIR};
use ringlog_shard::sim;
use ringlog_wire::api::elect_leaders::{ELECTION_PREFERRED, ELECTION_UNCLEAN};
use ringlog_wire::api::{self, Api};
use ringlog_wire::message::Message;
use ringlog_wire::records::AccessControlEntryRecord;
use ringlog_wire::{ErrorCode, Uuid};

use super::{Setup, Story, WAIT_MAX};
use crate::clients::Connection;
use crate::cluster::Cluster;
use crate::cluster::broker::Broker;
use crate::cluster::controller::{CLUSTER_ID, MIN_ISR, server};
use crate::quorum::CONTROLLER_PORT;

#[derive(Clone)]
pub enum Controller {
    Model(Rc<Cluster>),
    Own(Rc<OwnController>),
}

/// The production controller, as the only voter and on a machine without a broker. A story can
/// therefore stop any broker and keep its quorum. [`crate::failover`] tests larger quorums.
pub struct OwnController {
    pub node: Broker,
    _server: ControllerServer,
}

impl OwnController {
    pub fn start(setup: &Setup) -> OwnController {
        let mut node = setup.broker(server::VOTERS[0]);
        node.address.set_port(CONTROLLER_PORT);
        let flags = node.flags.get_mut();
        flags.join = None;
        flags.listen = None;
        flags.roles = Some("controller".into());
        flags.voters = Some(format!("{}@{}", node.id, node.address));
        flags.set.push(format!("min.insync.replicas={MIN_ISR}"));
        flags.set.extend(setup.controller_settings.iter().map(|it| it.to_string()));
        // With an empty directory, the start would block the simulation's only thread.
        let identity =
            DataDirIdentity { cluster_id: CLUSTER_ID.into(), directory: Uuid([0xc0; 16]) };
        let host = node.address.ip().to_string();
        let voters =
            [bootstrap::voter(node.id, identity.directory, "CONTROLLER", &host, CONTROLLER_PORT)];
        for step in datadir::controller_format_steps(sim::wall_ms(), node.id, identity, &voters) {
            node.in_data_dir(|data| ringlog_dirs::blocking::carry_out(data, &step))
                .expect("a sound disk");
        }
        let (config, clocks) = node.configure();
        let started = node.machine.execute(|| ControllerServer::start(config, clocks));
        OwnController { node, _server: started.expect("no crash").expect("the controller starts") }
    }

    /// The bytes of the metadata log. No story fills its first segment.
    fn log(&self) -> Vec<u8> {
        let path = format!("{METADATA_DIR}/00000000000000000000.log");
        self.node.in_data_dir(|data| data.read_file(path)).unwrap_or_default()
    }
}

impl Story {
    /// The id and the address of each voter.
    pub fn voters(&self) -> Vec<(i32, SocketAddr)> {
        match &self.controller {
            Controller::Model(_) => server::VOTERS.into_iter().zip(server::addresses()).collect(),
            Controller::Own(own) => vec![(own.node.id, own.node.address)],
        }
    }

    /// The controller's current metadata.
    pub fn image(&self) -> Ref<'_, MetadataImage> {
        let log = match &self.controller {
            Controller::Model(model) => model.controller.borrow().quorum.bytes(),
            Controller::Own(own) => own.log(),
        };
        if let new @ [_, ..] = &log[self.replayed_bytes.replace(log.len())..] {
            self.replayed.borrow_mut().apply_batches(new).expect("the metadata log is valid");
        }
        Ref::map(self.replayed.borrow(), |it| it.published())
    }

    /// Sends Ringlog's controller a request, which must succeed.
    pub async fn order<R: Message + Debug>(&self, api: &Api, request: impl Message + Debug) {
        let mut connection = Connection::open(self.voters()[0].1, WAIT_MAX);
        let response: R = connection.call(api, api.max, &request).await.expect("an answer");
        let is_done = response.errors().iter().all(|it| *it == ErrorCode::ElectionNotNeeded);
        assert!(is_done, "{response:?}");
    }

    /// Creates a topic whose partitions all have these `replicas`. The first replica leads.
    pub async fn create_topic(
        &self,
        name: &str,
        partitions: i32,
        replicas: &[i32],
        settings: &[(&str, &str)],
    ) {
        self.create_assigned(name, &vec![replicas; partitions as usize], settings).await;
    }

    /// Creates a topic with one partition for each list of replicas.
    pub async fn create_assigned(&self, name: &str, lists: &[&[i32]], settings: &[(&str, &str)]) {
        use api::create_topics::*;
        if let Controller::Model(model) = &self.controller {
            return model.decide(|controller| {
                let id = controller.add_topic(name);
                controller.configure(name, settings);
                for replicas in lists {
                    controller.add_partition(id, replicas.to_vec());
                }
            });
        }
        let mut request = requests::create_topic(name, -1, -1, settings.iter().copied());
        let assignments = &mut request.topics[0].assignments;
        for (partition_index, broker_ids) in (0..).zip(lists.iter().map(|it| it.to_vec())) {
            assignments.push(CreatableReplicaAssignment { partition_index, broker_ids });
        }
        self.order::<CreateTopicsResponse>(&API, request).await;
    }

    /// Adds a partition with replicas on these brokers.
    pub async fn add_partition(&self, topic: &str, broker_ids: Vec<i32>) {
        use api::create_partitions::*;
        let id = self.topic_id(topic);
        let count = self.partitions(topic).len() as i32 + 1;
        if let Controller::Model(model) = &self.controller {
            return model.decide(|controller| controller.add_partition(id, broker_ids));
        }
        let mut request = requests::create_partitions(topic, count, 5000);
        request.topics[0].assignments = Some(vec![CreatePartitionsAssignment { broker_ids }]);
        self.order::<CreatePartitionsResponse>(&API, request).await;
    }

    /// Changes several settings of a topic in one metadata batch.
    pub async fn configure_topic(&self, topic: &str, settings: &[(&str, &str)]) {
        use api::incremental_alter_configs::*;
        if let Controller::Model(model) = &self.controller {
            return model.decide(|controller| controller.configure(topic, settings));
        }
        let changes = settings.iter().map(|&(name, value)| (name, Some(value)));
        let request = requests::alter_configs(RESOURCE_TOPIC, &[topic], changes);
        self.order::<IncrementalAlterConfigsResponse>(&API, request).await;
    }

    /// Makes an in-sync broker the leader of all partitions of a topic.
    pub async fn elect(&self, topic: &str, leader: i32) {
        if let Controller::Model(model) = &self.controller {
            let id = self.topic_id(topic);
            return model.decide(|controller| controller.move_leaders_to(id, leader));
        }
        // The protocol can elect only the first replica, so the replicas are reordered.
        self.reassign(topic, |replicas| replicas.sort_by_key(|id| *id != leader)).await;
        self.order_election(topic, ELECTION_PREFERRED).await;
    }

    /// Asks Ringlog's controller to `change` the replicas of each partition of a topic.
    pub async fn reassign(&self, topic: &str, change: impl Fn(&mut Vec<i32>)) {
        use api::alter_partition_reassignments::*;
        let partitions = (0..).zip(self.partitions(topic)).map(|(partition_index, mut it)| {
            change(&mut it.replicas);
            ReassignablePartition { partition_index, replicas: Some(it.replicas) }
        });
        let topics =
            vec![ReassignableTopic { name: topic.into(), partitions: partitions.collect() }];
        let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
        self.order::<AlterPartitionReassignmentsResponse>(&API, request).await;
    }

    /// Elects the only running replica of a topic, although it is out of sync.
    pub async fn elect_uncleanly(&self, topic: &str, leader: i32) {
        match &self.controller {
            Controller::Model(model) => model.decide(|it| it.elect_uncleanly(Some(leader))),
            Controller::Own(_) => self.order_election(topic, ELECTION_UNCLEAN).await,
        }
        assert_eq!(self.leader(topic), leader);
    }

    async fn order_election(&self, topic: &str, election_type: i8) {
        use api::elect_leaders::*;
        let partitions = (0..self.partitions(topic).len() as i32).collect();
        let topic_partitions = Some(vec![TopicPartitions { topic: topic.into(), partitions }]);
        let request = ElectLeadersRequest { election_type, topic_partitions, ..Default::default() };
        self.order::<ElectLeadersResponse>(&API, request).await;
    }

    /// Creates some ACL. Ringlog's controller needs an authorizer for that.
    pub async fn create_acl(&self) {
        use api::create_acls::*;
        if let Controller::Model(model) = &self.controller {
            let acl = AccessControlEntryRecord { id: Uuid([0xac; 16]), ..Default::default() };
            return model.decide(|controller| controller.write_lasting(acl));
        }
        // Alice may read the topic `orders`.
        let creations = vec![AclCreation {
            resource_type: 2,
            resource_name: "orders".into(),
            principal: "User:alice".into(),
            host: "*".into(),
            operation: 3,
            permission_type: 3,
            ..Default::default()
        }];
        self.order::<CreateAclsResponse>(&API, CreateAclsRequest { creations }).await;
    }
}
