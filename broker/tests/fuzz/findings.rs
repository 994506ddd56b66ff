//! Sequences of requests that once made a node panic.

use ringlog_wire::ErrorCode;

use crate::common::process::Launch;
use crate::script::{call, insist};

#[test]
fn a_member_with_a_new_expression_joins_while_an_assignment_is_due() {
    let flags =
        "--set group.consumer.assignment.interval.ms=0 --set offsets.topic.num.partitions=1";
    let node = Launch { flags, ..Launch::default() }.start();
    let client = &mut node.client();
    client.create("t", 4);
    insist(client, "FindCoordinator coordinator_keys=g");
    let join = "ConsumerGroupHeartbeat group_id=g rebalance_timeout_ms=60000 topic_partitions=[]";
    insist(client, &format!("{join} member_id=b subscribed_topic_names=t"));
    insist(client, &format!("{join} member_id=c subscribed_topic_names=t"));
    insist(client, "ConsumerGroupHeartbeat group_id=g member_id=c member_epoch=-1");
    let response = call(client, &format!("{join} member_id=a subscribed_topic_regex=t.*"));
    assert_eq!(response, ErrorCode::None);
}
