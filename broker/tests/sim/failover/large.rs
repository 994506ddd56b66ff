//! Clusters in three racks, in which only the first three nodes are controllers.
//!
//! `RINGLOG_BROKERS=100` gives the story of the lost rack 100 brokers with 200,000 replicas. It
//! then needs an optimised build, and prints its figures with `--nocapture`.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use ringlog_shard::sim::{self, Crash};
use ringlog_wire::api::metadata::{MetadataResponse, MetadataResponsePartition};
use ringlog_wire::api::produce::{self, ProduceResponse};

use super::Story;
use crate::clients::Connection;
use crate::clients::requests::produce_request;
use crate::cluster::broker::Broker;
use crate::quorum::{CONTROLLER_PORT, Nodes};
use crate::stories::records::{ALL, record};
use crate::stories::{Setup, seconds};

const RACKS: i32 = 3;
const POLL: Duration = Duration::from_millis(500);
const WAIT_MAX: Duration = seconds(120);
/// The most partitions that one request creates.
const PARTITIONS_PER_TOPIC: i32 = 5000;

/// The offset of the last acknowledged record, by topic and partition.
type Offsets = BTreeMap<(String, i32), i64>;

/// Runs `story` with brokers that have one shard each. The first `running` of them are started.
fn tell(setup: Setup, running: i32, story: impl AsyncFnOnce(Story) + 'static) {
    Setup { shards: 1, ..setup }.simulate(async move |nodes| {
        let address = |it: &Broker| format!("{}:{CONTROLLER_PORT}", it.machine.ip());
        let voters: Vec<_> =
            nodes[..3].iter().map(|it| format!("{}@{}", it.id, address(it))).collect();
        let addresses: Vec<_> = nodes[..3].iter().map(address).collect();
        for node in &nodes {
            let mut flags = node.flags.borrow_mut();
            flags.set.push(format!("broker.rack={}", node.id % RACKS));
            match node.id {
                ..=3 => {
                    flags.join = None;
                    flags.voters = Some(voters.join(","));
                }
                _ => flags.join = Some(addresses.join(",")),
            }
        }
        let it = Story { cluster: Nodes::new(nodes) };
        for id in 1..=running {
            it.start(id);
        }
        it.await_metadata(1, "all brokers run", |it| it.brokers.len() == running as usize).await;
        story(it).await;
    });
}

fn partitions(metadata: &MetadataResponse) -> impl Iterator<Item = &MetadataResponsePartition> {
    metadata.topics.iter().flat_map(|topic| &topic.partitions)
}

fn is_in_sync(metadata: &MetadataResponse) -> bool {
    partitions(metadata).all(|it| it.isr_nodes.len() == 3 && it.replica_nodes.len() == 3)
}

impl Story {
    /// Waits until the metadata of node `via` meets `condition`, and returns it.
    async fn await_metadata(
        &self,
        via: i32,
        what: &str,
        condition: impl Fn(&MetadataResponse) -> bool,
    ) -> MetadataResponse {
        let deadline = sim::elapsed() + WAIT_MAX;
        loop {
            let metadata = Nodes::metadata(&mut self.client(), self.node(via)).await;
            match metadata.filter(&condition) {
                Some(metadata) => return metadata,
                None => assert!(sim::elapsed() < deadline, "waited in vain until {what}"),
            }
            sim::sleep(POLL).await;
        }
    }

    /// Creates this many partitions with three replicas.
    async fn create_partitions(&self, count: i32) -> Offsets {
        let mut offsets = Offsets::new();
        for first in (0..count).step_by(PARTITIONS_PER_TOPIC as usize) {
            let name = format!("from-{first}");
            let size = PARTITIONS_PER_TOPIC.min(count - first);
            self.create(&name, size, 3).await;
            offsets.extend((0..size).map(|index| ((name.clone(), index), -1)));
        }
        offsets
    }

    /// Writes a record to every partition with acks=all, at the leaders that node `via` names. Each
    /// must get a higher offset than the last one, or that record was lost.
    async fn write_to_all(&self, via: i32, offsets: &mut Offsets) {
        let deadline = sim::elapsed() + WAIT_MAX;
        let mut left = offsets.clone();
        while !left.is_empty() {
            assert!(sim::elapsed() < deadline, "{} partitions take no writes", left.len());
            let mut requests = BTreeMap::<_, Vec<i32>>::new();
            for topic in self.await_metadata(via, "a node answers", |_| true).await.topics {
                let name = topic.name.expect("it was asked for by name");
                for it in topic.partitions.iter().filter(|it| it.leader_id > 0) {
                    if left.contains_key(&(name.clone(), it.partition_index)) {
                        let indexes = requests.entry((it.leader_id, name.clone())).or_default();
                        indexes.push(it.partition_index);
                    }
                }
            }
            for (of, offset) in self.write_at_once(requests).await {
                assert!(
                    offset > left.remove(&of).expect("it was sent once"),
                    "{of:?} has lost one"
                );
                offsets.insert(of, offset);
            }
        }
    }

    /// Sends a request for each leader and topic. Returns what is acknowledged within one poll.
    async fn write_at_once(&self, requests: BTreeMap<(i32, String), Vec<i32>>) -> Offsets {
        let acknowledged = Rc::new(RefCell::new(Offsets::new()));
        for ((leader, topic), indexes) in requests {
            let mut connection = Connection::open(self.node(leader).address, WAIT_MAX);
            let acknowledged = acknowledged.clone();
            sim::spawn(async move {
                let request = produce_request(&topic, &indexes, ALL, &record(None, Some("v")));
                let response =
                    connection.call::<ProduceResponse>(&produce::API, 11, &request).await;
                let results = response.iter().flat_map(|it| &it.responses[0].partition_responses);
                for it in results.filter(|it| it.error_code.is_none()) {
                    acknowledged.borrow_mut().insert((topic.clone(), it.index), it.base_offset);
                }
            });
        }
        sim::sleep(POLL).await;
        acknowledged.take()
    }
}

#[test]
#[ignore = "slow"]
fn a_cluster_survives_the_loss_of_the_rack_with_its_active_controller() {
    let brokers = std::env::var("RINGLOG_BROKERS").map_or(6, |it| it.parse().expect("a number"));
    tell(Setup { brokers, ..Setup::DEFAULT }, brokers, async move |story| {
        let mut last = sim::elapsed();
        let mut took = |what: &str| {
            let span = sim::elapsed() - std::mem::replace(&mut last, sim::elapsed());
            println!("{what}: {span:.1?} of simulated time");
            span
        };
        let mut offsets = story.create_partitions((20 * brokers * brokers + 2) / 3).await;
        story.write_to_all(1, &mut offsets).await;
        story.await_metadata(1, "all replicas are in sync", is_in_sync).await;
        took(&format!("{brokers} brokers create {} replicas", 3 * offsets.len()));

        let (active, via) = story.victim(true).await;
        let (lost, others): (Vec<_>, Vec<_>) =
            story.cluster.nodes.iter().partition(|it| it.id % RACKS == active % RACKS);
        // No connection is reset, so the others have to notice the silence.
        let outage = seconds(15);
        let began = sim::elapsed();
        for node in &lost {
            for it in &others {
                sim::partition(node.machine.ip(), it.machine.ip(), outage);
            }
            node.crash(Crash::PowerLoss);
        }
        story.write_to_all(via, &mut offsets).await;
        assert!(took("all partitions take writes without the rack") < outage);
        let metadata = story.await_metadata(via, "a node answers", |_| true).await;
        assert_eq!(metadata.brokers.len(), others.len(), "only that rack is fenced");

        sim::sleep((began + outage).saturating_sub(sim::elapsed())).await;
        took("the rest of the outage");
        for node in &lost {
            story.start(node.id);
        }
        story.await_metadata(via, "the rack is in sync again", is_in_sync).await;
        took("the rack returns and is in sync");
        story.write_to_all(active, &mut offsets).await;
    });
}

#[test]
#[ignore = "slow"]
fn three_new_brokers_get_their_share_although_the_controller_dies() {
    let settings = &["ringlog.auto.balance.bytes.per.second=1000000"];
    for has_moves_begun in [false, true] {
        tell(Setup { brokers: 6, settings, ..Setup::DEFAULT }, 3, async move |story| {
            let mut offsets = story.create_partitions(24).await;
            story.write_to_all(1, &mut offsets).await;
            for id in 4..=6 {
                story.start(id);
            }
            story.await_metadata(1, "they have joined", |it| it.brokers.len() == 6).await;
            if has_moves_begun {
                // Their disks hold the moves up.
                sim::sleep(seconds(8)).await;
                for id in 4..=6 {
                    story.node(id).machine.stall_disk(seconds(5));
                }
                story.await_metadata(1, "the moves begin", |it| !is_in_sync(it)).await;
            }
            let (active, via) = story.victim(true).await;
            story.node(active).crash(Crash::Kill);
            sim::sleep(seconds(2)).await;
            story.start(active);
            let is_even = |metadata: &MetadataResponse| {
                let has_share = |id| {
                    let own = partitions(metadata).filter(|it| it.replica_nodes.contains(&id));
                    let led = partitions(metadata).filter(|it| it.leader_id == id);
                    own.count() == 12 && led.count().abs_diff(4) <= 1
                };
                is_in_sync(metadata) && (1..=6).all(has_share)
            };
            let metadata = story.await_metadata(via, "the cluster is even", is_even).await;
            let racks = |it: &MetadataResponsePartition| -> i32 {
                it.replica_nodes.iter().map(|id| 1 << (id % RACKS)).sum()
            };
            assert!(partitions(&metadata).all(|it| racks(it) == 0b111));
            story.write_to_all(via, &mut offsets).await;
        });
    }
}

#[test]
#[ignore = "takes seconds"]
fn a_full_disk_is_relieved_by_a_new_broker_or_by_one_that_has_room() {
    let settings = &["ringlog.auto.balance.bytes.per.second=1000000"];
    for running in [3, 4] {
        tell(Setup { brokers: 4, settings, ..Setup::DEFAULT }, running, async move |story| {
            let mut offsets = story.create_partitions(6).await;
            story.write_to_all(2, &mut offsets).await;
            // Brokers 1 and 4 share a rack.
            story.node(1).machine.fill_disk(10 << 20, seconds(600));
            if running == 3 {
                story.await_metadata(2, "broker 1 is out of sync", |it| !is_in_sync(it)).await;
                story.start(4);
            }
            let is_relieved = |all: &MetadataResponse| {
                is_in_sync(all) && partitions(all).all(|it| !it.replica_nodes.contains(&1))
            };
            story.await_metadata(2, "broker 4 has taken over", is_relieved).await;
            story.write_to_all(2, &mut offsets).await;
        });
    }
}
