//! Compares the hash of a group's topics with the results of the library that Kafka uses.
//!
//! Numbered rules are those of `wire/PROTOCOL.md`.

use ringlog_wire::Uuid;

use crate::TopicsView;
use crate::group::hash::{Topic, of_group};

/// Every partition's replicas are in these racks.
struct Racks(&'static [&'static str]);

impl TopicsView for Racks {
    fn named(&self, _: &str) -> Option<(Uuid, i32)> {
        unreachable!("the hash asks only for racks")
    }

    fn with_id(&self, _: Uuid) -> Option<(&str, i32)> {
        unreachable!("the hash asks only for racks")
    }

    fn names(&self) -> Box<dyn Iterator<Item = &str> + '_> {
        unreachable!("the hash asks only for racks")
    }

    fn version(&self) -> i64 {
        unreachable!("the hash asks only for racks")
    }

    fn created_version(&self) -> i64 {
        unreachable!("the hash asks only for racks")
    }

    fn racks(&self, _: Uuid, _: i32) -> Vec<&str> {
        self.0.to_vec()
    }
}

/// The expected hashes were computed with hash4j 0.22, which Kafka 4.3 uses.
#[test]
fn rule_76_the_hash_is_kafkas() {
    let id = Uuid([1, 2, 3, 4, 5, 6, 7, 8, 17, 18, 19, 20, 21, 22, 23, 24]);
    let orders = || Topic { id, name: "orders", partitions: 3, view: &Racks(&[]) };
    let payments = || Topic {
        id,
        name: "payments-with-a-long-name",
        partitions: 40,
        view: &Racks(&["rack-a"]),
    };
    assert_eq!(of_group([].into_iter()), 0);
    assert_eq!(of_group([orders()].into_iter()), 8_632_239_608_810_869_865);
    assert_eq!(of_group([orders(), payments()].into_iter()), 1_672_512_965_806_286_714);
}
