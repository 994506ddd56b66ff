//! Compares the hash of a group's topics with the results of the library that Kafka uses.
//!
//! Numbered rules are those of `wire/PROTOCOL.md`.

use ringlog_wire::Uuid;

use super::TestTopics;
use crate::group::hash::{HashedTopic, of_group};

/// The expected hashes were computed with hash4j 0.22, which Kafka 4.3 uses.
#[test]
fn rule_76_the_hash_is_kafkas() {
    let id = Uuid([1, 2, 3, 4, 5, 6, 7, 8, 17, 18, 19, 20, 21, 22, 23, 24]);
    let mut plain = TestTopics::default();
    plain.put("orders", id, 3);
    let mut in_rack = TestTopics::default();
    in_rack.put("payments-with-a-long-name", id, 40);
    in_rack.racks = vec!["rack-a"];
    let orders = || HashedTopic { id, name: "orders", partitions: 3, view: &plain };
    let payments =
        || HashedTopic { id, name: "payments-with-a-long-name", partitions: 40, view: &in_rack };
    assert_eq!(of_group([].into_iter()), 0);
    assert_eq!(of_group([orders()].into_iter()), 8_632_239_608_810_869_865);
    assert_eq!(of_group([orders(), payments()].into_iter()), 1_672_512_965_806_286_714);
}
