//! What a broker makes of its connections to the other brokers.

use ringlog_wire::records::{BrokerEndpoint, RegisterBrokerRecord};

use super::*;
use crate::cluster::reachability::Reachability;

const PEER: i32 = 1;

/// A cluster in which this broker and its peer are registered.
fn cluster(peer_epoch: i64, is_peer_fenced: bool) -> MetadataImage {
    let broker = |broker_id, broker_epoch, fenced| {
        let (name, host) = ("BROKERS".into(), "far".into());
        let end_points = vec![BrokerEndpoint { name, host, port: 9094, ..Default::default() }];
        RegisterBrokerRecord { broker_id, broker_epoch, fenced, end_points, ..Default::default() }
    };
    image_of(&[broker(NODE, 1, false).into(), broker(PEER, peer_epoch, is_peer_fenced).into()])
}

/// The brokers that the controller hears of, each with whether a connection has failed.
fn unreached(reachability: &Reachability, image: &MetadataImage) -> Vec<(i32, bool)> {
    reachability.unreached(image).iter().map(|peer| (peer.broker_id, peer.has_failed)).collect()
}

#[test]
fn the_controller_hears_at_once_and_the_operator_after_a_while() {
    let image = cluster(7, false);
    let mut reachability = Reachability::new(NODE);
    assert_eq!(unreached(&reachability, &image), [(PEER, false)]);
    reachability.failed(1000, PEER, 7, "no route".into());
    reachability.failed(9000, PEER, 7, "it has timed out".into());
    assert_eq!(unreached(&reachability, &image), [(PEER, true)]);
    assert_eq!(reachability.unreachable(10_999, &image, "BROKERS"), []);
    let problem = reachability.unreachable(11_000, &image, "BROKERS")[0].problem();
    assert!(problem.contains("reached at far:9094: it has timed out."), "{problem}");

    assert_eq!(reachability.reached(&image), [NODE]);
    reachability.answered(PEER, 7);
    assert_eq!(reachability.reached(&image), [PEER, NODE]);
    assert_eq!(unreached(&reachability, &image), []);
    assert_eq!(reachability.unreachable(60_000, &image, "BROKERS"), []);
}

#[test]
fn a_broker_that_has_answered_may_be_silent_for_longer() {
    let image = cluster(7, false);
    let mut reachability = Reachability::new(NODE);
    reachability.answered(PEER, 7);
    reachability.failed(1000, PEER, 7, "it does not answer".into());
    assert_eq!(unreached(&reachability, &image), [(PEER, true)]);
    assert_eq!(reachability.unreachable(60_999, &image, "BROKERS"), []);
    assert_eq!(reachability.unreachable(61_000, &image, "BROKERS").len(), 1);
}

#[test]
fn a_finding_ends_with_its_broker_epoch() {
    let mut reachability = Reachability::new(NODE);
    reachability.answered(PEER, 7);
    assert_eq!(unreached(&reachability, &cluster(8, false)), [(PEER, false)]);
    reachability.failed(0, PEER, 8, "no route".into());
    assert_eq!(reachability.unreachable(60_000, &cluster(9, false), "BROKERS"), []);
}

#[test]
fn a_broker_that_was_down_is_not_blamed_for_its_address() {
    let mut reachability = Reachability::new(NODE);
    reachability.failed(0, PEER, 7, "the connection was refused".into());
    assert_eq!(unreached(&reachability, &cluster(7, true)), []);
    reachability.follow(&cluster(7, true));
    assert_eq!(reachability.unreachable(60_000, &cluster(7, false), "BROKERS"), []);
}
