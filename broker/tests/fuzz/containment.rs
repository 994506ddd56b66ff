//! A panic in a handler, a controller's decision, a coordinator or a share partition fails only
//! that part. Any other panic aborts.
//!
//! The panics come from settings that bypass the checks of the configuration.

use std::os::unix::process::ExitStatusExt;
use std::process::Command;

use ringlog_shard::panics::{abort_on_panic, contain};
use ringlog_wire::ErrorCode::{self, NotCoordinator, UnknownServerError};
use rustix::process::Signal;

use crate::common::exposition::{get, scrape_fresh};
use crate::common::records::batch;
use crate::common::{Broker, Dir, LONG_MS, Options, eventually};
use crate::script::{call, insist, send};

/// Set in the copy of this program that installs the panic hook.
const CHILD: &str = "RINGLOG_TEST_CHILD";

fn broker_with(name: &str, impossible: &str) -> Broker {
    let set = vec![
        "offsets.topic.num.partitions=1",
        "transaction.state.log.num.partitions=1",
        "share.coordinator.state.topic.num.partitions=1",
        "group.initial.rebalance.delay.ms=600000",
    ];
    let options = Options { http: "127.0.0.1:0", set, ..Options::two_shards() };
    Broker::start_changed(Dir::fresh(), options, |config| {
        config.defaults.set.insert(name.into(), impossible.into());
        config.statics.insert(name.into(), impossible.into());
    })
}

fn errors(broker: &Broker) -> f64 {
    scrape_fresh(broker).sum("ringlog_internal_errors_total", &[])
}

/// The broker reports the error, has not repeated it in a loop, and still takes records.
fn check_survival(broker: &Broker) {
    eventually("the metric", || (errors(broker) > 0.0).then_some(()));
    eventually("/health", || get(broker, "/health").1.contains("internal error").then_some(()));
    eventually("/ready", || (get(broker, "/ready").0 == 200).then_some(()));
    let topic = broker.client().create("afterwards", 1);
    broker.client().append(&topic, 0, batch(&[b"record"]));
    assert!(errors(broker) < 5.0);
}

fn a_handler_panics() {
    let broker = broker_with("default.replication.factor", "none");
    let bystander = &mut broker.client();
    let client = &mut broker.client();
    drop(send(client, "Metadata topics name=new allow_auto_topic_creation"));
    assert!(client.frame().is_none());
    insist(bystander, "ListGroups");
    check_survival(&broker);
}

/// The controller resigns, because the decision may have left its state half changed.
fn a_decision_panics() {
    let options = Options { http: "127.0.0.1:0", ..Options::two_shards() };
    let broker =
        Broker::start_changed(Dir::fresh(), options, |config| config.defaults.num_partitions = 0);
    let client = &mut broker.client();
    client.create("before", 1);
    let create =
        "CreateTopics topics name=t num_partitions=-1 replication_factor=-1 timeout_ms=60000";
    assert_eq!(call(client, create), UnknownServerError);
    check_survival(&broker);
    insist(client, "DeleteTopics version=5 topic_names=before timeout_ms=60000");
}

fn a_coordinators_request_panics() {
    let broker = broker_with("group.consumer.assignors", "none");
    let client = &mut broker.client();
    let waiter = &mut broker.client();
    client.create("t", 1);
    insist(client, "FindCoordinator coordinator_keys=g");
    insist(client, "OffsetCommit version=8 group_id=kept topics name=t partitions");
    let join = "JoinGroup version=3 group_id=waits session_timeout_ms=600000 \
                rebalance_timeout_ms=600000 protocol_type=p protocols name=p";
    let joined = send(waiter, join);
    insist(client, "DescribeGroups groups=waits");

    let poison = "ConsumerGroupHeartbeat group_id=g member_id=m rebalance_timeout_ms=1000 \
                  subscribed_topic_names=t topic_partitions=[]";
    assert_eq!(call(client, poison), UnknownServerError);
    assert_eq!(joined(waiter), NotCoordinator);
    insist(client, "DescribeGroups groups=kept");
    check_survival(&broker);
}

fn a_load_panics() {
    let broker = broker_with("transaction.max.timeout.ms", "never");
    let client = &mut broker.client();
    insist(client, "FindCoordinator key_type=1 coordinator_keys=x");
    check_survival(&broker);
    let init = "InitProducerId transactional_id=x transaction_timeout_ms=1000";
    assert_eq!(call(client, init), NotCoordinator);
}

/// With this limit, the third delivery of a record fails an overflow check.
fn a_share_partition_panics() {
    let broker = broker_with("group.share.delivery.count.limit", "-32768");
    let client = &mut broker.client();
    let topic = client.create("t", 1);
    client.append(&topic, 0, batch(&[b"job"]));
    insist(client, &format!("FindCoordinator key_type=2 coordinator_keys=g:{}:0", topic.id));
    for (group, count, response) in [("bad", 2, UnknownServerError), ("good", 1, ErrorCode::None)] {
        let of = format!("group_id={group} topics topic_id={} partitions", topic.id);
        insist(client, &format!("InitializeShareGroupState {of}"));
        insist(client, &format!("WriteShareGroupState {of} state_batches delivery_count={count}"));
        let fetch = format!(
            "ShareFetch {of} member_id=m max_wait_ms={LONG_MS} min_bytes=1 max_records=1 \
             batch_size=1"
        );
        for _ in 0..if response.is_none() { 1 } else { 10 } {
            assert_eq!(call(&mut broker.client(), &fetch), response);
        }
    }
    check_survival(&broker);
}

#[test]
fn only_contained_panics_are_survived() {
    if std::env::var_os(CHILD).is_some() {
        assert!(std::panic::catch_unwind(|| contain(|| panic!("this fails a test"))).is_err());
        abort_on_panic();
        a_handler_panics();
        a_decision_panics();
        a_coordinators_request_panics();
        a_load_panics();
        a_share_partition_panics();
        assert!(contain::<()>(|| panic!("inside")).unwrap_err().message.ends_with(": inside"));
        panic!("the last panic");
    }
    let output = Command::new("sh")
        .args(["-c", "ulimit -c 0 && exec \"$@\"", "sh"])
        .arg(std::env::current_exe().unwrap())
        .args(["only_contained_panics_are_survived", "--nocapture"])
        .env(CHILD, "1")
        .output()
        .expect("a shell");
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(log.contains("the last panic"), "{log}");
    assert_eq!(output.status.signal(), Some(Signal::ABORT.as_raw()), "{log}");
}
