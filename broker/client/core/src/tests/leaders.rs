//! Leaders that move, and brokers that have not heard of it yet (KIP-320).

use super::broker::TOPIC;
use super::client::Client;
use super::cluster::Cluster;
use crate::TopicNews::{self, Moved, Replaced, Unchanged};

/// The topic id of a broker that has none.
const NO_ID: u8 = 0;

fn client() -> Client {
    Client::new(Cluster::of(2), &["broker-1"])
}

/// Asks a broker that believes in this topic id, and in these leaders and leader epochs.
fn ask(client: &mut Client, broker: i32, topic_id: u8, leaders: &[(i32, i32)]) -> TopicNews {
    client.cluster.broker(broker).set_topic(topic_id, leaders);
    client.connect_to(&format!("broker-{broker}")).unwrap();
    client.refresh()
}

/// The leader and the leader epoch of each partition, as the client believes them.
fn believed(client: &Client) -> Vec<(i32, i32)> {
    let leaders = (0..).map_while(|partition| client.leaders.get(TOPIC, partition));
    leaders.map(|leader| (leader.id, leader.epoch)).collect()
}

#[test]
fn only_a_new_partition_or_another_leader_is_a_move() {
    let mut client = client();
    for (leaders, news) in [
        (&[(1, 0)][..], Moved),
        (&[(1, 0)], Unchanged),
        (&[(1, 1)], Unchanged),
        (&[(-1, 2)], Moved),
        (&[(2, 3)], Moved),
        (&[(2, 3), (1, 0)], Moved),
    ] {
        assert_eq!(ask(&mut client, 1, 7, leaders), news, "{leaders:?}");
        assert_eq!(believed(&client), leaders);
    }
}

#[test]
fn a_stale_broker_is_not_believed() {
    let mut client = client();
    ask(&mut client, 2, 7, &[(2, 5)]);
    assert_eq!(ask(&mut client, 1, 7, &[(1, 4)]), Unchanged);
    assert_eq!(believed(&client), [(2, 5)]);
    assert_eq!(ask(&mut client, 1, 7, &[(1, 6)]), Moved);
    assert_eq!(believed(&client), [(1, 6)]);
}

#[test]
fn a_stale_broker_takes_no_partition_away() {
    let mut client = client();
    ask(&mut client, 2, 7, &[(2, 5), (2, 5)]);
    assert_eq!(ask(&mut client, 1, 7, &[(1, 4)]), Unchanged);
    assert_eq!(ask(&mut client, 1, 7, &[(1, 4), (1, 0)]), Unchanged);
    assert_eq!(believed(&client), [(2, 5), (2, 5)]);
}

#[test]
fn each_partition_of_a_response_is_judged_by_itself() {
    let mut client = client();
    ask(&mut client, 2, 7, &[(2, 5), (2, 5)]);
    assert_eq!(ask(&mut client, 1, 7, &[(1, 4), (1, 6)]), Moved);
    assert_eq!(believed(&client), [(2, 5), (1, 6)]);
}

#[test]
fn a_recreated_topic_is_believed_although_its_epochs_are_lower() {
    let mut client = client();
    ask(&mut client, 2, 7, &[(2, 5), (2, 5)]);
    assert_eq!(ask(&mut client, 1, 8, &[(1, 0)]), Replaced);
    assert_eq!(believed(&client), [(1, 0)]);
    assert_eq!(ask(&mut client, 2, 8, &[(1, 0)]), Unchanged);
}

#[test]
fn without_topic_ids_the_last_response_is_believed() {
    let mut client = client();
    ask(&mut client, 2, NO_ID, &[(2, 5), (2, 5)]);
    assert_eq!(ask(&mut client, 1, NO_ID, &[(1, 0)]), Moved);
    assert_eq!(believed(&client), [(1, 0)]);
}

#[test]
fn a_forgotten_topic_leaves_no_epochs_behind() {
    let mut client = client();
    ask(&mut client, 2, 7, &[(2, 5)]);
    client.leaders.retain(|topic| topic == TOPIC);
    assert!(client.leaders.knows(TOPIC));
    client.leaders.forget(TOPIC);
    assert!(!client.leaders.knows(TOPIC));
    assert_eq!(ask(&mut client, 1, 7, &[(1, 4)]), Moved);
    assert_eq!(believed(&client), [(1, 4)]);
    client.leaders.retain(|topic| topic != TOPIC);
    assert_eq!(believed(&client), []);
}
