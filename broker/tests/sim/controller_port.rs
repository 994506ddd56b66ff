//! Written scenarios in which a client abuses the controllers' listeners.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use ringlog_shard::sim::{self, Crash, Stream};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::api_versions::{self, ApiVersionsRequest};
use ringlog_wire::api::delete_topics::{self, DeleteTopicsRequest, DeleteTopicsResponse};
use ringlog_wire::client::encode_request;
use ringlog_wire::message::Message;

use crate::cluster::broker::Broker;
use crate::failover::{Story, tell_with};
use crate::quorum::CONTROLLER_PORT;
use crate::stories::seconds;

fn connect(story: &Story, id: i32) -> Stream {
    Stream::connect(SocketAddr::new(story.node(id).machine.ip(), CONTROLLER_PORT))
}

async fn count_open(streams: &[Stream]) -> usize {
    let mut count = 0;
    for stream in streams {
        let result = stream.receive(Duration::ZERO).await;
        count += usize::from(result.is_err_and(|it| it.kind() == ErrorKind::TimedOut));
    }
    count
}

#[test]
fn half_requests_at_the_controller_do_not_hold_up_the_large_requests_of_brokers() {
    let story = async |story: Story| {
        let (active, via) = story.victim(true).await;
        let mut half = vec![0; 1 << 20];
        half[..4].copy_from_slice(&(2u32 << 20).to_be_bytes());
        let streams: Vec<_> = (0..128).map(|_| connect(&story, active)).collect();
        for it in &streams {
            it.send(half.clone());
        }
        sim::sleep(seconds(1)).await;

        let topic_names = (0..500).map(|number| format!("{number:0200}")).collect();
        let request = DeleteTopicsRequest { topic_names, timeout_ms: 1000, ..Default::default() };
        let port = story.node(via).address.port();
        let response: DeleteTopicsResponse =
            story.client().call(port, &delete_topics::API, 4, &request).await.unwrap();
        assert_eq!(response.responses[0].error_code, ErrorCode::UnknownTopicOrPartition);

        sim::sleep(seconds(8)).await;
        assert!(
            count_open(&streams).await < streams.len(),
            "slow senders are closed while others wait"
        );
    };
    tell_with(Duration::ZERO, |_| (), story);
}

#[test]
fn whole_requests_beyond_the_controllers_budget_are_all_answered() {
    let story = async |story: Story| {
        let request = ApiVersionsRequest {
            client_software_name: "a".repeat(30_000),
            client_software_version: "1".into(),
            ..Default::default()
        };
        let frame = encode_request(&api_versions::API, 3, 1, None, |out| request.write(3, out));
        let streams: Vec<_> = (0..400).map(|_| connect(&story, 1)).collect();
        for it in &streams {
            it.send(frame[..29_000].to_vec());
        }
        sim::sleep(seconds(1)).await;
        for it in &streams {
            it.send([&frame[29_000..], &frame, &frame].concat());
        }
        sim::sleep(seconds(3)).await;
        for stream in streams {
            let bytes = stream.receive(Duration::ZERO).await.unwrap();
            let size = u32::from_be_bytes(*bytes.first_chunk().unwrap()) as usize;
            assert_eq!(bytes.len(), 3 * (4 + size));
        }
    };
    tell_with(Duration::ZERO, |node| node.flags.borrow_mut().memory = Some("128M".into()), story);
}

#[test]
fn the_controller_limits_the_connections_of_clients_but_lets_nodes_in() {
    let prepare = |node: &Broker| {
        let settings = ["max.connections=40", "connections.max.idle.ms=20000"];
        node.flags.borrow_mut().set.extend(settings.map(String::from));
    };
    tell_with(Duration::ZERO, prepare, async |story| {
        let (active, other) = story.victim(true).await;
        let streams: Vec<_> = (0..400).map(|_| connect(&story, active)).collect();
        story.node(other).crash(Crash::Kill);
        let began = sim::elapsed();
        story.start(other);
        story.cluster.heal().await;
        assert!(sim::elapsed() < began + seconds(2), "{:?}", sim::elapsed() - began);
        sim::sleep(seconds(8)).await;
        assert!((30..=40).contains(&count_open(&streams).await));
        sim::sleep(seconds(15)).await;
        assert_eq!(count_open(&streams).await, 0, "idle connections are closed");
    });
}
