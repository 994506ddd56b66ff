//! `ringlog group describe` says why a group lags. The unit tests of `client` have all the cases.

use crate::common::cli::Cli;
use crate::common::cluster::Cluster;
use crate::common::process::Signal;
use crate::common::records::batch;
use crate::common::{Broker, Options, eventually};
use crate::monitoring::commit_all;
use crate::transactions::init;
use ringlog_wire::ErrorCode;

const AUTHORIZER: &str =
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";

fn start(settings: &[&'static str]) -> (Broker, Cli) {
    let small = ["offsets.topic.num.partitions=2", "transaction.state.log.num.partitions=2"];
    let set = [settings, &small].concat();
    let broker = Broker::start_with(Options { set, ..Options::two_shards() });
    let cli = Cli::of(&broker);
    (broker, cli)
}

/// The kinds of the causes of the group `g`.
fn kinds(cli: &Cli) -> Vec<String> {
    let (_, out, _) = cli.run("group describe g --json", b"");
    let groups: serde_json::Value = serde_json::from_str(&out).unwrap_or_default();
    let causes = groups[0]["lag_causes"].as_array().into_iter().flatten();
    causes.map(|cause| cause["kind"].as_str().unwrap().into()).collect()
}

#[test]
fn an_open_transaction_is_named_as_far_as_the_user_may_see_it() {
    let (broker, cli) = start(&[AUTHORIZER, "allow.everyone.if.no.acl.found=true"]);
    let topic = broker.client().create("t", 2);
    broker.client().append(&topic, 1, batch(&[b"a", b"b"]));
    cli.out("group reset g --topic t --to-latest --yes");
    assert_eq!(kinds(&cli), [""; 0]);

    let mut producer = init(&broker, "pay");
    assert_eq!(producer.produce(&broker, 12, &topic, 1, "open"), ErrorCode::None);
    let text = cli.out("group describe g");
    for words in ["holds t-1 at offset 2", "id \"pay\", and began", "aborted when it is 60 s old"] {
        assert!(text.contains(words), "{text}");
    }
    assert!(cli.out("transaction list").contains("pay"));

    // An ACL on a resource closes it to everything that the ACL does not allow.
    cli.out("acl add --allow-principal User:other --transactional-id pay --operation Write");
    let text = cli.out("group describe g");
    assert!(text.contains("It belongs to producer") && !text.contains("pay"), "{text}");
    cli.out("acl add --allow-principal User:ANONYMOUS --topic t --operation Describe");
    let text = cli.out("group describe g");
    assert!(text.contains("holds t-1 at offset 2") && text.contains("may read"), "{text}");
}

#[test]
fn a_producer_that_starts_again_ends_its_transaction() {
    let (broker, cli) = start(&[]);
    let topic = broker.client().create("t", 1);
    cli.out("group reset g --topic t --to-latest --yes");
    assert_eq!(init(&broker, "pay").produce(&broker, 12, &topic, 0, "open"), ErrorCode::None);
    assert_eq!(kinds(&cli), ["no_members", "open_transaction"]);
    init(&broker, "pay");
    eventually("the abort", || (kinds(&cli) == ["no_members"]).then_some(()));
}

#[test]
fn offsets_outside_of_the_log_are_named_until_a_reset() {
    let (broker, cli) = start(&[]);
    let topic = broker.client().create("t", 1);
    broker.client().append(&topic, 0, batch(&[b"a", b"b", b"c"]));
    cli.out("group reset g --topic t --to-earliest --yes");
    cli.out("topic delete-records t --partition 0 --before-offset 2 --yes");
    assert_eq!(kinds(&cli), ["no_members", "below_start"]);
    assert!(commit_all(&mut broker.client(), "g", "t", 1, 4));
    assert_eq!(kinds(&cli), ["beyond_end"]);
    cli.out("group reset g --to-latest --yes");
    assert_eq!(kinds(&cli), [""; 0]);
}

#[test]
#[ignore = "takes seconds"]
fn partitions_that_lack_their_brokers_are_named() {
    let mut cluster = Cluster::new();
    cluster.settings = vec!["offsets.topic.num.partitions=1".into()];
    for id in 1..=3 {
        cluster.start(id, &[1, 2, 3]);
    }
    cluster.await_healthy(3);
    let cli = cluster.cli(1);
    cli.out("topic create single --partitions 3 --replication-factor 1");
    cli.out("topic create strict --replication-factor 3 --config min.insync.replicas=3");
    cli.out("group reset g --topic single --topic strict --to-latest --yes");
    cli.out("settings set --topic __consumer_offsets min.insync.replicas=3");
    cluster.running.remove(&3).unwrap().stop(Signal::TERM);
    let expected = ["commits_fail", "offline", "below_min_isr"];
    eventually("the causes", || (kinds(&cli) == expected).then_some(()));
    cluster.start(3, &[1, 2, 3]);
    cluster.await_healthy(3);
    eventually("no cause", || kinds(&cli).is_empty().then_some(()));
}
