//! Written scenarios in which nodes have host names whose addresses change, or in which the whole
//! network fails.

use std::net::{IpAddr, Ipv4Addr};
use std::rc::Rc;
use std::time::Duration;

use ringlog_shard::fs::DataDir;
use ringlog_shard::sim::{self, Crash, Listener};
use ringlog_wire::api::api_versions::{self, ApiVersionsRequest, ApiVersionsResponse};
use ringlog_wire::message::Message;
use ringlog_wire::{ErrorCode, frame, header};

use crate::cluster::broker::{Broker, log_dir};
use crate::failover::{Story, tell_with};
use crate::quorum::{CONTROLLER_PORT, Nodes};
use crate::stories::seconds;

/// An address that answers nothing, like that of a deleted pod.
const VANISHED: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 9, 1));
/// An address that refuses all connections, like that of an unrelated pod.
const REFUSING: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 9, 2));

fn set_name(id: i32, ip: IpAddr) {
    sim::set_name(&format!("node-{id}"), Some(ip));
}

/// Makes a node known by its name. All nodes have the same ports for each other.
fn name(node: &Broker) {
    let ip = node.machine.ip();
    let port = node.address.port();
    let listeners = |host: String| {
        format!(
            "PLAINTEXT://{host}:{port},PEERS://{host}:9092,CONTROLLER://{host}:{CONTROLLER_PORT}"
        )
    };
    let mut flags = node.flags.borrow_mut();
    flags.voters = Some([1, 2, 3].map(|id| format!("{id}@node-{id}:{CONTROLLER_PORT}")).join(","));
    flags.listen = None;
    flags.set.extend([
        format!("listeners={}", listeners(ip.to_string())),
        format!("advertised.listeners={}", listeners(format!("node-{}", node.id))),
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,PEERS:PLAINTEXT,CONTROLLER:PLAINTEXT"
            .into(),
        "controller.listener.names=CONTROLLER".into(),
        "inter.broker.listener.name=PEERS".into(),
    ]);
    set_name(node.id, ip);
    sim::partition(ip, VANISHED, seconds(3600));
}

fn tell(story: impl AsyncFnOnce(Story) + 'static) {
    tell_with(Duration::ZERO, name, story);
}

async fn assert_no_leader_has_moved(story: &Story) {
    let metadata = Nodes::metadata(&mut story.client(), story.node(1)).await.unwrap();
    let partitions = &metadata.topics[0].partitions;
    assert!(partitions.iter().all(|it| it.leader_epoch == 0), "{partitions:?}");
}

/// Fails if a broker other than `victim` is fenced before the result is dropped.
fn forbid_fencing_except(story: &Story, victim: i32) -> Rc<()> {
    let guard = Rc::new(());
    let cluster = story.cluster.clone();
    let mut client = story.client();
    let watched = Rc::downgrade(&guard);
    sim::spawn(async move {
        while watched.strong_count() > 0 {
            for node in cluster.nodes.iter().filter(|it| it.id != victim) {
                let Some(metadata) = Nodes::metadata(&mut client, node).await else { continue };
                let others = metadata.brokers.iter().filter(|it| it.node_id != victim);
                assert!(others.count() == 2 || watched.strong_count() == 0, "a broker is fenced");
            }
            sim::sleep(Duration::from_millis(50)).await;
        }
    });
    guard
}

#[test]
#[ignore = "slow"]
fn a_node_recovers_after_the_names_of_two_others_have_led_to_each_other() {
    for (third, one, other) in [(1, 2, 3), (2, 3, 1), (3, 1, 2)] {
        tell(async move |story| {
            set_name(one, story.node(other).machine.ip());
            set_name(other, story.node(one).machine.ip());
            story.node(third).crash(Crash::Kill);
            story.start(third);
            sim::sleep(seconds(3)).await;
            for id in [one, other] {
                set_name(id, story.node(id).machine.ip());
            }
            let began = sim::elapsed();
            story.cluster.heal().await;
            story.write_everywhere(third).await;
            assert!(sim::elapsed() < began + seconds(3), "{:?}", sim::elapsed() - began);
        });
    }
}

#[test]
fn a_follower_leaves_a_broker_that_tells_no_id_when_the_name_moves_on() {
    tell(async |story| {
        let listener = Listener::bind((REFUSING, 9092).into());
        set_name(2, REFUSING);
        story.node(1).machine.reset_connections(100);
        // The controller's probes connect too, but send nothing.
        let (stream, request) = loop {
            let stream = listener.accept(seconds(5)).await.expect("the follower connects");
            sim::sleep(Duration::from_millis(20)).await;
            if let Ok(request) = stream.receive(seconds(1)).await {
                break (stream, request);
            }
        };
        let to = header::parse_prefix(&request[4..]).unwrap();
        let mut out = Vec::new();
        let start =
            header::begin_response(&api_versions::API, to.version, to.correlation_id, &mut out);
        let api_keys = api_versions::advertised();
        ApiVersionsResponse { api_keys, ..Default::default() }.write(to.version, &mut out);
        frame::end(&mut out, start, 0);
        stream.send(out);
        set_name(2, story.node(2).machine.ip());
        assert!(story.write_everywhere(1).await < seconds(3));
    });
}

#[test]
fn a_node_turns_a_node_of_another_cluster_away() {
    tell(async |story| {
        let request = ApiVersionsRequest {
            client_software_name: "ringlog".into(),
            client_software_version: "1".into(),
            expected_cluster_id: "other".into(),
        };
        let response: ApiVersionsResponse =
            story.client().call(0, &api_versions::API, 3, &request).await.unwrap();
        assert_eq!((response.error_code, response.node_id), (ErrorCode::InconsistentClusterId, -1));
    });
}

#[test]
fn a_cluster_is_founded_although_a_name_has_first_led_to_the_wrong_node() {
    let prepare = |node: &Broker| {
        name(node);
        if node.id == 3 {
            set_name(2, node.machine.ip());
        }
        let id = node.id;
        let ip = node.machine.ip();
        sim::spawn(async move {
            sim::sleep(seconds(1)).await;
            set_name(id, ip);
        });
    };
    tell_with(Duration::ZERO, prepare, async |_| ());
}

#[test]
#[ignore = "takes seconds"]
fn restarts_of_the_active_controller_with_new_addresses_fence_no_other_broker() {
    tell(async |story| {
        for _ in 0..5 {
            let (victim, _) = story.victim(true).await;
            let _guard = forbid_fencing_except(&story, victim);
            set_name(victim, VANISHED);
            story.node(victim).stop().await;
            sim::sleep(seconds(4)).await;
            set_name(victim, story.node(victim).machine.ip());
            story.start(victim);
            story.cluster.heal().await;
        }
    });
}

/// Restarts a node as if it had been at [`VANISHED`]. Its name leads there for `cached` longer.
async fn replace_pod(story: &Story, id: i32, cached: Duration) {
    let node = story.node(id);
    node.stop().await;
    let residence = format!("{VANISHED} 0");
    let write = || DataDir::create(log_dir(0))?.replace("ringlog.address", residence.as_bytes());
    node.machine.inspect(write).unwrap();
    set_name(id, VANISHED);
    let ip = node.machine.ip();
    sim::spawn(async move {
        sim::sleep(cached).await;
        set_name(id, ip);
    });
    story.start(id);
}

#[test]
#[ignore = "slow"]
fn a_rolling_update_behind_a_dns_cache_delays_no_write() {
    tell(async |story| {
        for id in [3, 2, 1] {
            replace_pod(&story, id, seconds(30)).await;
            let took = story.write_everywhere(id % 3 + 1).await;
            assert!(took < seconds(1), "{took:?}");
            story.cluster.heal().await;
        }
    });
}

#[test]
fn a_broker_with_a_new_address_names_the_others_and_joins_as_soon_as_it_is_needed() {
    tell(async |story| {
        replace_pod(&story, 1, Duration::ZERO).await;
        sim::sleep(seconds(5)).await;
        let metadata = Nodes::metadata(&mut story.client(), story.node(1)).await.unwrap();
        assert_eq!(Vec::from_iter(metadata.brokers.iter().map(|it| it.node_id)), [2, 3]);
        story.node(2).crash(Crash::Kill);
        let took = story.write_everywhere(3).await;
        assert!(took < seconds(3), "{took:?}");
    });
}

#[test]
fn a_broker_with_a_new_address_leaves_no_partition_with_one_replica_in_sync() {
    tell(async |story| {
        story.create("pairs", 3, 2).await;
        replace_pod(&story, 1, Duration::ZERO).await;
        let began = sim::elapsed();
        story.cluster.heal().await;
        assert!(sim::elapsed() < began + seconds(5), "{:?}", sim::elapsed() - began);
    });
}

#[test]
#[ignore = "takes seconds"]
fn some_seconds_without_any_network_move_no_leader() {
    tell(async |story| {
        for span_ms in [4000, 1000, 1800, 2200, 2600, 3000, 6000, 4000] {
            let span = Duration::from_millis(span_ms);
            for (one, other) in [(1, 2), (1, 3), (2, 3)] {
                sim::partition(story.node(one).machine.ip(), story.node(other).machine.ip(), span);
            }
            sim::sleep(span + seconds(4)).await;
            assert_no_leader_has_moved(&story).await;
        }
    });
}

#[test]
fn a_refusal_at_an_outdated_address_fences_nobody() {
    tell(async |story| {
        let (victim, _) = story.victim(false).await;
        set_name(victim, REFUSING);
        for _ in 0..3 {
            story.node(victim).machine.reset_connections(100);
            sim::sleep(seconds(2)).await;
        }
        assert_no_leader_has_moved(&story).await;
    });
}

#[test]
fn writes_go_on_within_half_a_second_of_the_kill_of_a_node_with_a_name() {
    for is_active in [false, true] {
        tell(async move |story| {
            let (victim, via) = story.victim(is_active).await;
            story.node(victim).crash(Crash::Kill);
            let took = story.write_everywhere(via).await;
            assert!(took < Duration::from_millis(500), "{took:?}");
        });
    }
}

#[test]
fn nodes_use_the_last_known_addresses_while_lookups_fail() {
    tell(async |story| {
        for id in 1..=3 {
            sim::set_name(&format!("node-{id}"), None);
        }
        for node in &story.cluster.nodes {
            node.machine.reset_connections(100);
        }
        sim::sleep(seconds(10)).await;
        assert!(story.write_everywhere(1).await < seconds(1));
        assert_no_leader_has_moved(&story).await;
    });
}
