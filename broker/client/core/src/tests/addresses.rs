//! Addresses at which no broker answers, and the pauses between the attempts.

use std::net::{Ipv6Addr, SocketAddr};
use std::time::Duration;

use super::client::{BACKOFF, Client};
use super::cluster::{Cluster, PORT, socket};
use super::ms;
use crate::{LOOKUP_SPAN, NameLookup, Resolution, Retries, advertised_address};

/// Makes attempts that must fail, each with a new lookup. Returns the addresses that were tried.
fn fail(client: &mut Client, attempts: usize) -> Vec<String> {
    for _ in 0..attempts {
        client.try_connect().unwrap_err();
        client.cluster.advance(LOOKUP_SPAN);
    }
    client.cluster.take_events("connect to 10.0.0.")
}

fn candidates(client: &Client) -> Vec<String> {
    client.addresses.candidates().into_iter().map(|address| address.host).collect()
}

#[test]
fn each_address_of_a_name_gets_its_turn_although_the_answers_are_shuffled() {
    let mut client = Client::new(Cluster::of(0), &["kafka"]);
    client.cluster.set_name("kafka", &[3, 2, 1]);
    assert_eq!(fail(&mut client, 6), ["1", "2", "3", "1", "2", "3"]);
    client.cluster.start(3);
    client.connect();
    assert_eq!(client.cluster.take_events("connect to 10.0.0."), ["1", "2", "3"]);
}

#[test]
fn ipv4_addresses_come_before_ipv6_addresses() {
    let now = Cluster::of(0).now;
    let ipv6 = SocketAddr::from((Ipv6Addr::LOCALHOST, PORT));
    let mut lookup = NameLookup::default();
    assert!(lookup.begin_if_due(now, now));
    lookup.finished(vec![ipv6, socket(1)]);
    let chosen = [0, 1, 2].map(|failures| lookup.resolve(now, failures, LOOKUP_SPAN));
    assert_eq!(chosen, [socket(1), ipv6, socket(1)].map(Resolution::Found));
}

#[test]
fn each_bootstrap_address_gets_its_turn_and_the_one_that_answers_stays_first() {
    let mut client = Client::new(Cluster::of(3), &["broker-2", "broker-1", "broker-3"]);
    client.cluster.brokers.clear();
    assert_eq!(fail(&mut client, 6), ["2", "1", "3", "2", "1", "3"]);
    assert_eq!(client.addresses.rounds(), 2);
    client.cluster.start(3);
    client.connect();
    assert_eq!(client.cluster.take_events("connect to 10.0.0."), ["2", "1", "3"]);
    client.cluster.start(2);
    client.connect();
    assert_eq!(client.cluster.take_events("connect to 10.0.0."), ["3"]);
}

#[test]
fn an_advertised_broker_serves_when_the_bootstrap_broker_is_gone() {
    let mut client = Client::new(Cluster::of(3), &["broker-2"]);
    client.connect_quietly();
    client.refresh();
    assert_eq!(candidates(&client), ["broker-2", "broker-1", "broker-3"]);
    client.cluster.stop(1);
    client.cluster.stop(2);
    client.connect();
    assert_eq!(client.cluster.take_events("connect to 10.0.0."), ["2", "1", "3"]);
    client.refresh();
    assert_eq!(candidates(&client), ["broker-3", "broker-2"]);
}

#[test]
fn the_bootstrap_address_comes_back_after_all_advertised_brokers_are_gone() {
    let mut client = Client::new(Cluster::of(2), &["kafka"]);
    client.cluster.set_name("kafka", &[1]);
    client.connect();
    client.refresh();
    client.cluster.set_name("kafka", &[]);
    client.cluster.stop(1);
    client.connect();
    assert_eq!(candidates(&client), ["broker-2", "kafka", "broker-1"]);

    client.cluster.stop(2);
    client.cluster.start(7);
    client.cluster.set_name("kafka", &[7]);
    client.cluster.advance(LOOKUP_SPAN);
    client.cluster.take_timeline();
    client.connect();
    assert_eq!(client.cluster.take_events("connect to 10.0.0."), ["2", "7"]);
    client.refresh();
    assert_eq!(candidates(&client), ["kafka", "broker-7"]);
}

#[test]
fn news_of_some_brokers_keeps_the_others() {
    let mut client = Client::new(Cluster::of(2), &["broker-1"]);
    client.connect();
    client.refresh();
    client.addresses.extend([(2, advertised_address("moved", 9093))]);
    let advertised = client.addresses.advertised().values().map(ToString::to_string);
    assert_eq!(Vec::from_iter(advertised), ["broker-1:9092", "moved:9093"]);
}

#[test]
fn pauses_double_up_to_the_longest() {
    let pauses = [0, 1, 2, 3, 4, 5, 32, u32::MAX].map(|failures| BACKOFF.after(failures));
    assert_eq!(pauses, [100, 200, 400, 800, 1000, 1000, 1000, 1000].map(ms));
}

#[test]
fn jitter_shortens_a_pause_by_at_most_a_fifth() {
    for (earlier_failures, full) in [100, 200, 400, 800, 1000, 1000].map(ms).into_iter().enumerate()
    {
        let mut pauses = Vec::from_iter((0..1000).map(|client| pauses(client)[earlier_failures]));
        pauses.sort();
        // A thousand clients come within a hundredth of both ends.
        assert!((full * 80 / 100..full * 81 / 100).contains(&pauses[0]), "{:?}", pauses[0]);
        assert!((full * 99 / 100..=full).contains(&pauses[999]), "{:?}", pauses[999]);
    }
}

/// The first pauses of a client.
fn pauses(client: u32) -> [Duration; 6] {
    let mut retries = Retries::new(BACKOFF, client);
    std::array::from_fn(|_| retries.failed())
}

#[test]
fn the_jitter_follows_from_the_client() {
    assert_eq!(pauses(1), pauses(1));
    assert_ne!(pauses(1), pauses(2));
}

#[test]
fn after_a_connection_the_pauses_are_short_again() {
    let mut client = Client::new(Cluster::of(0), &["kafka"]);
    client.cluster.start(9);
    client.cluster.set_name("kafka", &[1, 2, 3, 4, 5, 9]);
    client.connect();
    // The five full pauses add up to 2,500 ms.
    assert!((ms(2000)..=ms(2500)).contains(&client.cluster.elapsed()));
    assert_eq!(client.retries.failures(), 0);
    assert!((ms(80)..=ms(100)).contains(&client.retries.failed()));
    assert_eq!(client.retries.failures(), 1);
}
