//! A name service that is slow or fails.

use super::client::Client;
use super::cluster::{Cluster, socket};
use super::ms;
use crate::LOOKUP_SPAN;
use crate::Resolution::{Found, Unknown};

/// A client of the brokers 1 and 2. The name `kafka` leads to broker 1.
fn client(lookup_ms: u64) -> Client {
    let mut cluster = Cluster::of(2);
    cluster.set_name("kafka", &[1]);
    cluster.lookup_time = ms(lookup_ms);
    Client::new(cluster, &["kafka"])
}

#[test]
fn the_first_connection_waits_for_a_slow_lookup() {
    for lookup_ms in [300, 5000] {
        let mut client = client(lookup_ms);
        client.connect();
        assert_eq!(
            client.cluster.take_timeline(),
            [
                "0: look up kafka".into(),
                format!("{lookup_ms}: connect to 10.0.0.1"),
                format!("{lookup_ms}: ApiVersions v3"),
            ]
        );
    }
}

#[test]
fn an_answer_that_comes_after_the_client_has_given_up_serves_its_next_attempt() {
    for lookup_ms in [300, 5000] {
        let mut client = client(lookup_ms);
        client.patience = LOOKUP_SPAN;
        assert_eq!(client.resolve("kafka"), Unknown);
        assert_eq!(client.cluster.elapsed(), ms(200));
        client.cluster.advance(ms(60_000));
        // The next lookup is just as slow, so only the first one can have given the address.
        assert_eq!(client.resolve("kafka"), Found(socket(1)));
        assert_eq!(client.cluster.elapsed(), ms(60_400));
        assert_eq!(client.cluster.take_timeline(), ["0: look up kafka", "60200: look up kafka"]);
    }
}

#[test]
fn attempts_share_the_lookup_that_is_running() {
    let mut client = client(5000);
    client.patience = ms(1000);
    assert_eq!(client.resolve("kafka"), Unknown);
    assert_eq!(client.cluster.elapsed(), ms(1000));
    client.cluster.advance(ms(3999));
    assert_eq!(client.resolve("kafka"), Unknown);
    assert_eq!(client.cluster.take_timeline(), ["0: look up kafka"]);
    client.cluster.advance(ms(1));
    assert_eq!(client.resolve("kafka"), Found(socket(1)));
}

#[test]
fn a_lookup_serves_new_connections_for_200_milliseconds() {
    let mut client = client(50);
    assert_eq!(client.resolve("kafka"), Found(socket(1)));
    client.cluster.set_name("kafka", &[2]);
    client.cluster.advance(ms(149));
    assert_eq!(client.resolve("kafka"), Found(socket(1)));
    client.cluster.advance(ms(1));
    assert_eq!(client.resolve("kafka"), Found(socket(2)));
    assert_eq!(client.cluster.elapsed(), ms(250));
    assert_eq!(client.cluster.take_timeline(), ["0: look up kafka", "200: look up kafka"]);
}

#[test]
fn the_old_address_serves_until_a_slow_lookup_has_found_the_new_one() {
    let mut client = client(5000);
    client.connect_quietly();
    client.cluster.set_name("kafka", &[2]);
    client.connect();
    assert_eq!(
        client.cluster.take_timeline(),
        ["5000: look up kafka", "5200: connect to 10.0.0.1", "5200: ApiVersions v3"]
    );
    assert!(client.lookup("kafka").leads_to(socket(1)));
    client.cluster.advance(ms(4800));
    client.connect();
    assert_eq!(
        client.cluster.take_timeline(),
        ["10000: look up kafka", "10200: connect to 10.0.0.2", "10200: ApiVersions v3"]
    );
    assert!(!client.lookup("kafka").leads_to(socket(1)));
}

#[test]
fn the_old_address_serves_while_the_name_service_fails() {
    let mut client = client(10);
    client.connect_quietly();
    client.cluster.set_name("kafka", &[]);
    for _ in 0..3 {
        client.cluster.advance(ms(3_600_000));
        client.try_connect().unwrap();
        assert_eq!(
            client.cluster.take_events(""),
            ["look up kafka", "connect to 10.0.0.1", "ApiVersions v3"]
        );
    }
    client.cluster.set_name("kafka", &[2]);
    client.cluster.advance(LOOKUP_SPAN);
    assert_eq!(client.resolve("kafka"), Found(socket(2)));
}

#[test]
fn an_unknown_name_fails_as_soon_as_its_lookup_does() {
    let mut client = client(300);
    assert_eq!(client.resolve("typo"), Unknown);
    assert_eq!(client.cluster.elapsed(), ms(300));
    assert_eq!(client.cluster.take_timeline(), ["0: look up typo"]);
}
