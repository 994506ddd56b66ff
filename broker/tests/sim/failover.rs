//! Written scenarios on a simulated cluster of Ringlog's own controllers, with default settings.
//! Their times are simulated, so they do not depend on the speed of this machine.

mod disks;
mod large;
mod restored;

use std::rc::Rc;
use std::time::Duration;

use ringlog_client::requests;
use ringlog_shard::sim::{self, Crash, DiskFault};
use ringlog_wire::api::add_raft_voter::{self, AddRaftVoterRequest};
use ringlog_wire::api::create_topics::{self, CreatableTopicResult, CreateTopicsResponse};
use ringlog_wire::api::produce::{self, ProduceResponse};
use ringlog_wire::api::quorum::{Listener, StatusResponse};
use ringlog_wire::api::unregister_broker::{self, UnregisterBrokerRequest};
use ringlog_wire::{ErrorCode, Uuid};

use crate::clients::requests::produce_request;
use crate::clients::{Client, Connection};
use crate::cluster::broker::Broker;
use crate::quorum::{Nodes, flip_metadata};
use crate::stories::records::{ALL, record};
use crate::stories::{Setup, seconds};

const POLL: Duration = Duration::from_millis(10);

pub struct Story {
    pub cluster: Rc<Nodes>,
}

/// Starts 3 nodes that are `round_trip` apart, creates a topic of which each leads one partition,
/// and runs `story`.
fn tell(round_trip: Duration, story: impl AsyncFnOnce(Story) + 'static) {
    tell_with(round_trip, |_| (), story);
}

/// Like [`tell`], but calls `prepare` for each node before its first start.
pub fn tell_with(
    round_trip: Duration,
    prepare: fn(&Broker),
    story: impl AsyncFnOnce(Story) + 'static,
) {
    Setup { round_trip, ..Setup::DEFAULT }.simulate(async move |nodes| {
        for node in &nodes {
            node.machine.set_speed(Duration::from_micros(500), Duration::from_micros(20));
        }
        let it = Story { cluster: Nodes::of(nodes) };
        it.cluster.nodes.iter().for_each(prepare);
        for id in 1..=3 {
            it.start(id);
        }
        it.cluster.heal().await;
        assert_eq!(it.create("t", 3, -1).await.replication_factor, 3);
        it.write_everywhere(1).await;
        sim::sleep(seconds(3)).await;
        story(it).await;
    });
}

impl Story {
    pub fn node(&self, id: i32) -> &Broker {
        &self.cluster.nodes[id as usize - 1]
    }

    pub fn client(&self) -> Client {
        Client::new(self.cluster.clone())
    }

    fn connect(&self, id: i32) -> Connection {
        Connection::open(self.node(id).address, seconds(3))
    }

    /// Creates a topic through node 1.
    pub async fn create(&self, name: &str, partitions: i32, replicas: i16) -> CreatableTopicResult {
        let mut connection = Connection::open(self.node(1).address, seconds(30));
        let request = requests::create_topic(name, partitions, replicas, []);
        let mut created: CreateTopicsResponse =
            connection.call(&create_topics::API, 7, &request).await.unwrap();
        assert_eq!(created.topics[0].error_code, ErrorCode::None);
        created.topics.remove(0)
    }

    pub fn start(&self, id: i32) {
        let cluster = self.cluster.clone();
        sim::spawn(async move { cluster.nodes[id as usize - 1].run().await });
    }

    /// The active controller and its epoch, according to node `via`.
    pub async fn controller(&self, via: i32) -> (i32, i32) {
        let quorum =
            Nodes::quorum(&mut self.client(), self.node(via)).await.expect("there is a quorum");
        (quorum.leader_id, quorum.leader_epoch)
    }

    /// The ids of the voters, according to node `via`.
    async fn voters(&self, via: i32) -> Vec<i32> {
        let quorum = Nodes::quorum(&mut self.client(), self.node(via)).await;
        quorum.expect("there is a quorum").current_voters.iter().map(|it| it.replica_id).collect()
    }

    /// Writes to each partition with acks=all, at the leader that node `via` names. Returns how
    /// long it took until all writes had succeeded.
    pub async fn write_everywhere(&self, via: i32) -> Duration {
        let began = sim::elapsed();
        for index in 0..3 {
            while self.try_write(via, index).await.is_none() {
                assert!(sim::elapsed() < began + seconds(30), "partition {index} takes no writes");
                sim::sleep(POLL).await;
            }
        }
        sim::elapsed() - began
    }

    async fn try_write(&self, via: i32, index: i32) -> Option<()> {
        let client = &mut self.client();
        client.timeout = Duration::from_millis(250);
        let metadata = Nodes::metadata(client, self.node(via)).await?;
        let leader = metadata.topics.first()?.partitions[index as usize].leader_id;
        let port = self.cluster.nodes.iter().find(|it| it.id == leader)?.address.port();
        let request = produce_request("t", &[index], ALL, &record(None, Some("v")));
        let response: ProduceResponse =
            client.call(port, &produce::API, 11, &request).await.ok()?;
        response.responses[0].partition_responses[0].error_code.is_none().then_some(())
    }

    /// The active controller if `is_active`, and otherwise another node. Also returns a third node.
    pub async fn victim(&self, is_active: bool) -> (i32, i32) {
        let victim = (self.controller(1).await.0 - i32::from(is_active)) % 3 + 1;
        (victim, victim % 3 + 1)
    }
}

#[test]
fn writes_go_on_within_half_a_second_of_a_kill_and_the_node_returns_at_once() {
    for is_active in [false, true] {
        tell(Duration::ZERO, async move |story| {
            let (victim, via) = story.victim(is_active).await;
            story.node(victim).crash(Crash::Kill);
            let took = story.write_everywhere(via).await;
            assert!(took < Duration::from_millis(500), "{took:?}");

            let began = sim::elapsed();
            story.start(victim);
            story.cluster.heal().await;
            assert!(sim::elapsed() < began + seconds(2), "{:?}", sim::elapsed() - began);
        });
    }
}

#[test]
#[ignore = "takes seconds"]
fn writes_go_on_within_three_seconds_of_a_pause() {
    for is_active in [false, true] {
        tell(Duration::ZERO, async move |story| {
            let (victim, via) = story.victim(is_active).await;
            story.node(victim).machine.pause(seconds(10));
            let took = story.write_everywhere(via).await;
            assert!(took < seconds(3), "{took:?}");
            let controller = story.controller(via).await;
            story.cluster.heal().await;
            assert_eq!(story.controller(via).await, controller, "its return disturbs nobody");
        });
    }
}

#[test]
fn a_cluster_with_80_ms_between_its_nodes_fails_over_too() {
    tell(Duration::from_millis(80), async |story| {
        let (victim, via) = story.victim(true).await;
        story.node(victim).crash(Crash::Kill);
        let took = story.write_everywhere(via).await;
        assert!(took < seconds(3), "{took:?}");
    });
}

#[test]
fn stalled_disks_fence_nobody_and_cause_no_election() {
    tell(Duration::ZERO, async |story| {
        let controller = story.controller(1).await;
        for node in &story.cluster.nodes {
            node.machine.stall_disk(seconds(15));
        }
        // This request makes all controllers wait for their disks.
        let mut client = story.client();
        client.send(0, &create_topics::API, 7, &requests::create_topic("u", 1, 3, []));
        sim::sleep(seconds(20)).await;
        assert_eq!(story.controller(1).await, controller);
        let metadata = Nodes::metadata(&mut story.client(), story.node(1)).await.unwrap();
        assert_eq!(metadata.topics.len(), 2);
        assert!(metadata.topics[0].partitions.iter().all(|it| it.leader_epoch == 0));
    });
}

#[test]
#[ignore = "slow"]
fn two_wiped_nodes_found_no_new_cluster() {
    tell(Duration::ZERO, async |story| {
        story.node(3).crash(Crash::Kill);
        for id in [1, 2] {
            story.node(id).wipe();
            story.start(id);
        }
        sim::sleep(seconds(20)).await;
        story.start(3);
        sim::sleep(seconds(20)).await;
        assert!(story.cluster.nodes.iter().all(|node| !node.is_up()), "the majority is lost");
    });
}

#[test]
fn a_wiped_or_damaged_voter_is_repaired_without_an_election() {
    tell(Duration::ZERO, async |story| {
        let (victim, via) = story.victim(false).await;
        let controller = story.controller(via).await;
        for is_wiped in [false, true] {
            story.node(victim).crash(Crash::Kill);
            if is_wiped {
                story.node(victim).wipe()
            } else {
                flip_metadata(story.node(victim), ".log")
            }
            story.start(victim);
            sim::sleep(seconds(1)).await;
            story.cluster.heal().await;
            story.write_everywhere(victim).await;
        }
        assert_eq!(story.controller(via).await, controller);
    });
}

/// KAFKA-14392.
#[test]
fn a_broker_whose_connections_fall_silent_reconnects_before_it_is_fenced() {
    tell(Duration::ZERO, async |story| {
        let (victim, via) = story.victim(false).await;
        story.node(victim).machine.stall_connections(seconds(8));
        sim::sleep(seconds(10)).await;
        let metadata = Nodes::metadata(&mut story.client(), story.node(via)).await.unwrap();
        assert!(metadata.topics[0].partitions.iter().all(|it| it.leader_epoch == 0));
    });
}

#[test]
#[ignore = "takes seconds"]
fn a_firewall_that_resets_and_refuses_connections_fences_nobody() {
    // The firewall guards the node's ports for long, or it cuts the node off for a moment.
    for (inward, outward) in [(seconds(8), Duration::ZERO), (seconds(1), seconds(1))] {
        for is_active in [false, true] {
            tell(Duration::ZERO, async move |story| {
                let (victim, via) = story.victim(is_active).await;
                let machine = story.node(victim).machine;
                for other in story.cluster.nodes.iter().filter(|it| it.id != victim) {
                    sim::refuse(other.machine.ip(), machine.ip(), inward);
                    sim::refuse(machine.ip(), other.machine.ip(), outward);
                }
                machine.reset_connections(100);
                sim::sleep(seconds(10)).await;
                let metadata = Nodes::metadata(&mut story.client(), story.node(via)).await.unwrap();
                let has_moved = metadata.topics[0].partitions.iter().any(|it| it.leader_epoch > 0);
                assert!(!has_moved, "{inward:?}, {outward:?}, active: {is_active}");
            });
        }
    }
}

#[test]
fn a_broker_behind_a_firewall_may_give_up_a_connection_to_a_slow_controller() {
    tell(Duration::ZERO, async |story| {
        let (active, other) = story.victim(true).await;
        let [controller, broker] = [active, other].map(|id| story.node(id).machine.ip());
        sim::refuse(controller, broker, seconds(10));
        sim::cut(controller, broker, Duration::from_millis(1400));
        sim::sleep(seconds(5)).await;
        let metadata = Nodes::metadata(&mut story.client(), story.node(active)).await.unwrap();
        assert!(metadata.topics[0].partitions.iter().all(|it| it.leader_epoch == 0));
    });
}

/// KAFKA-19850.
#[test]
fn a_removed_voter_does_not_add_itself_again() {
    tell(Duration::ZERO, async |story| {
        let (victim, via) = story.victim(false).await;
        story.cluster.remove_voter(story.node(victim)).await;
        sim::sleep(seconds(10)).await;
        story.node(victim).crash(Crash::Kill);
        story.start(victim);
        sim::sleep(seconds(10)).await;
        assert!(!story.voters(via).await.contains(&victim));
    });
}

/// KAFKA-20661.
#[test]
fn a_voter_without_an_address_for_the_controllers_listener_is_refused() {
    tell(Duration::ZERO, async |story| {
        let listeners = vec![Listener { name: "OTHER".into(), host: "h".into(), port: 1 }];
        let request = AddRaftVoterRequest {
            cluster_id: None,
            voter_id: 4,
            voter_directory_id: Uuid([4; 16]),
            listeners,
            ..Default::default()
        };
        let response: StatusResponse =
            story.client().call(0, &add_raft_voter::API, 1, &request).await.unwrap();
        assert_eq!(response.error_code, ErrorCode::InvalidRequest);
        assert_eq!(story.voters(1).await, [1, 2, 3]);
    });
}

/// KAFKA-20865. UnregisterBroker concerns only the node's broker.
#[test]
fn a_voter_keeps_its_vote_when_its_broker_is_unregistered() {
    tell(Duration::ZERO, async |story| {
        let (victim, via) = story.victim(false).await;
        story.node(victim).crash(Crash::Kill);
        let request = UnregisterBrokerRequest { broker_id: victim };
        let port = story.node(via).address.port();
        let response: StatusResponse =
            story.client().call(port, &unregister_broker::API, 0, &request).await.unwrap();
        assert_eq!(response.error_code, ErrorCode::None);
        assert_eq!(story.voters(via).await, [1, 2, 3]);
        story.start(victim);
        story.cluster.heal().await;
    });
}

#[test]
fn a_controller_without_file_descriptors_goes_on_when_it_has_some_again() {
    tell(Duration::ZERO, async |story| {
        for node in &story.cluster.nodes {
            node.machine.fail_disk(DiskFault::NoDescriptors, 100, seconds(3));
        }
        let began = sim::elapsed();
        story.create("u", 1, 3).await;
        assert!(sim::elapsed() >= began + seconds(3), "the fault has delayed the change");
    });
}
