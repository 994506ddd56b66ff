//! The `range` assignor: each member in turn gets a contiguous range of each topic's partitions.
//! Static members come first, sorted by instance id, so that a restart does not move their ranges.
//! The other members follow, sorted by member id.

use std::collections::BTreeMap;

use ringlog_wire::Uuid;

use super::{GroupSpec, MemberSpec, Partitions};

/// The progress of assigning one topic's partitions.
struct RangeCursor {
    /// The minimum number of partitions for each subscriber.
    quota: i32,
    /// How many of the remaining subscribers get 1 partition more than `quota`.
    extra: i32,
    /// The first partition that is not assigned yet.
    next: i32,
}

pub(super) fn assign(group: &GroupSpec) -> BTreeMap<String, Partitions> {
    let mut subscribers: BTreeMap<Uuid, i32> = BTreeMap::new();
    for topic in group.members.values().flat_map(|member| &member.subscribed) {
        *subscribers.entry(*topic).or_default() += 1;
    }
    let mut cursors: BTreeMap<Uuid, RangeCursor> = BTreeMap::new();
    for (topic, members) in subscribers {
        let count = group.topics[&topic];
        cursors
            .insert(topic, RangeCursor { quota: count / members, extra: count % members, next: 0 });
    }
    let mut assignment = BTreeMap::new();
    for (id, member) in in_order(group) {
        let mut partitions = Partitions::new();
        for topic in &member.subscribed {
            let cursor = cursors.get_mut(topic).expect("a subscribed topic has its cut");
            let mut size = cursor.quota;
            if cursor.extra > 0 {
                size += 1;
                cursor.extra -= 1;
            }
            if size > 0 {
                partitions.insert(*topic, (cursor.next..cursor.next + size).collect());
            }
            cursor.next += size;
        }
        assignment.insert(id.clone(), partitions);
    }
    assignment
}

fn in_order(group: &GroupSpec) -> Vec<(&String, &MemberSpec)> {
    let mut members: Vec<_> = group.members.iter().collect();
    members.sort_by_key(|(id, member)| match &member.instance_id {
        Some(instance) => (0, instance.clone(), String::new()),
        None => (1, String::new(), (*id).clone()),
    });
    members
}
