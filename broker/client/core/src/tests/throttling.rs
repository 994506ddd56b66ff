//! Brokers that ask for pauses (KIP-219).

use std::time::Duration;

use ringlog_wire::api::{Api, api_versions, describe_quorum, fetch, metadata, produce};

use super::client::Client;
use super::ms;

/// A connected client whose broker has only this version of `api`.
fn client_with(api: &Api, version: i16) -> Client {
    let mut client = Client::of_one_broker();
    client.cluster.broker(1).set_versions(api, version, version);
    client.connect_quietly();
    client
}

/// The client's pause after a response with this throttle time.
fn pause_after(client: &mut Client, api: &Api, throttle_time_ms: i32) -> Duration {
    client.cluster.broker(1).throttle_times_ms = vec![throttle_time_ms];
    client.call(api);
    client.pause()
}

#[test]
fn the_next_request_waits_for_the_throttle_time_from_the_arrival_of_the_response() {
    let mut client = client_with(&produce::API, 9);
    client.cluster.broker(1).response_time = ms(10);
    client.cluster.broker(1).throttle_times_ms = vec![250];
    for _ in 0..3 {
        client.call(&produce::API);
    }
    assert_eq!(
        client.cluster.take_timeline(),
        ["0: Produce v9", "260: Produce v9", "270: Produce v9"]
    );
}

#[test]
fn produce_is_throttled_in_every_version_with_and_without_tagged_fields() {
    for version in produce::API.versions() {
        for names_new_leader in [false, version >= 10] {
            let mut client = client_with(&produce::API, version);
            client.cluster.broker(1).names_new_leader = names_new_leader;
            // 256 ends in a zero byte, as a response without a throttle time does.
            for time in [0, 1, 256, 0] {
                let pause = pause_after(&mut client, &produce::API, time);
                assert_eq!(pause, ms(time as u64), "v{version}, tags: {names_new_leader}");
            }
        }
    }
}

#[test]
fn fetch_and_metadata_are_throttled_in_every_version_that_has_the_field() {
    for (api, versions) in [(fetch::API, fetch::API.versions()), (metadata::API, 3..=13)] {
        for version in versions {
            let mut client = client_with(&api, version);
            assert_eq!(pause_after(&mut client, &api, 0), ms(0), "{} v{version}", api.name);
            assert_eq!(pause_after(&mut client, &api, 700), ms(700), "{} v{version}", api.name);
        }
    }
}

#[test]
fn the_start_of_a_fetch_response_is_enough_to_throttle() {
    for (version, header_bytes) in [(11, 4), (12, 5)] {
        let mut client = client_with(&fetch::API, version);
        client.cluster.broker(1).throttle_times_ms = vec![700];
        client.send(&fetch::API);
        let frame = client.intercept();
        let now = client.cluster.now;
        client.protocol().receive(now, &frame[4..][..header_bytes + 4], &mut Vec::new()).unwrap();
        assert_eq!(client.pause(), ms(700));
    }
}

#[test]
fn a_response_without_a_throttle_time_causes_no_pause() {
    // These versions of Metadata begin with the number of brokers, which is 1.
    let old_metadata = (0..3).map(|version| (metadata::API, version));
    let quorum = describe_quorum::API.versions().map(|version| (describe_quorum::API, version));
    for (api, version) in old_metadata.chain(quorum) {
        let mut client = client_with(&api, version);
        assert_eq!(pause_after(&mut client, &api, 700), ms(0), "{} v{version}", api.name);
    }
}

#[test]
fn a_pause_is_between_nothing_and_30_seconds() {
    for api in [produce::API, fetch::API, metadata::API] {
        let mut client = client_with(&api, api.max);
        for (time, pause) in
            [(i32::MIN, 0), (-1, 0), (29_999, 29_999), (30_001, 30_000), (i32::MAX, 30_000)]
        {
            assert_eq!(pause_after(&mut client, &api, time), ms(pause), "{}: {time}", api.name);
        }
    }
}

#[test]
fn among_pipelined_responses_the_pause_that_ends_last_counts() {
    let mut client = client_with(&produce::API, 9);
    client.cluster.broker(1).throttle_times_ms = vec![500, 100, 0, 800];
    for _ in 0..4 {
        client.send(&produce::API);
    }
    for pause in [500, 490, 480, 800] {
        client.receive().unwrap();
        assert_eq!(client.pause(), ms(pause));
        client.cluster.advance(ms(10));
    }
}

#[test]
fn a_broker_that_has_delayed_its_response_causes_no_second_pause() {
    // The broker's newest version of ApiVersions counts, and not the version of the greeting.
    for (newest, answered_at, pause) in [(0, 400, 0), (1, 400, 0), (2, 0, 400)] {
        let mut client = Client::of_one_broker();
        client.greeting.version = 0;
        client.cluster.broker(1).set_versions(&api_versions::API, 0, newest);
        client.connect();
        assert_eq!(pause_after(&mut client, &produce::API, 400), ms(pause), "{newest}");
        assert_eq!(client.cluster.elapsed(), ms(answered_at));
    }
}
