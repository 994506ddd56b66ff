//! The rights that a streams group's member needs for its internal topics.

use ringlog_metadata::access::AclOperation::{Create, Describe, Read};
use ringlog_metadata::access::Resource;

use super::{grant, guest, start};
use crate::common::eventually;
use crate::consumer_groups::coordinator;
use crate::streams_groups::{APP, Member, joining};

#[test]
fn internal_topics_are_created_only_for_a_member_that_may_create_them_all() {
    let broker = start();
    let mut admin = coordinator(&broker, APP);
    admin.create("text", 1);
    crate::configs::set(
        &mut admin,
        crate::configs::GROUP,
        APP,
        &["streams.initial.rebalance.delay.ms=0"],
    );
    let [words, counts, all] = ["app-words", "app-counts", "*"].map(Resource::topic);
    grant(&broker, &[(Read, Resource::group(APP)), (Describe, all), (Create, words)]);
    let mut member = Member { client: guest(&broker), next: joining("x", "compact") };
    let status = member.await_status("; Unauthorized to CREATE on topics app-counts.");
    assert!(status.status_detail.contains("app-words"), "{status:?}");
    grant(&broker, &[(Create, counts)]);
    eventually("tasks", || {
        member.beat();
        (member.counts() == [2, 0]).then_some(())
    });
}
