//! The `uniform` assignor for members that all subscribe to the same topics. The partition counts
//! of any two members differ by at most 1. A partition moves only if its member has too many
//! partitions or has left.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_wire::Uuid;

use super::{GroupSpec, Partitions, still_subscribed};

pub(super) fn assign(group: &GroupSpec) -> BTreeMap<String, Partitions> {
    let first = group.members.values().next().expect("a group with members");
    let mut free = unassigned(group, &first.subscribed);
    let total: usize = first.subscribed.iter().map(|topic| group.topics[topic] as usize).sum();
    let members = group.members.len();
    let quota = total / members;
    // How many members have one partition more than the quota.
    let mut extras = total % members;

    let mut assignment = BTreeMap::new();
    let mut owned = BTreeSet::new();
    let mut unfilled: Vec<(&String, usize)> = Vec::new();
    for (index, (id, member)) in group.members.iter().enumerate() {
        let mut kept = still_subscribed(group, member);
        // A replayed target may assign a partition twice; the first member keeps it.
        for (topic, partitions) in &mut kept {
            partitions.retain(|partition| owned.insert((*topic, *partition)));
        }
        let mut extra = extras > 0;
        let surplus = cut_to(&mut kept, quota + usize::from(extra));
        free.extend(surplus);
        let mut available = quota + usize::from(extra) - count(&kept);
        // To avoid a move, leave the extra partition to a later member that already has one, unless
        // every remaining member must take an extra.
        if available > 0 && extra && members - index > extras {
            available -= 1;
            extra = false;
        }
        if available > 0 {
            unfilled.push((id, available));
        }
        extras -= usize::from(extra);
        assignment.insert(id.clone(), kept);
    }

    let mut free = free.into_iter();
    for (id, available) in unfilled {
        let partitions = assignment.get_mut(id).expect("every member is in it");
        for (topic, partition) in free.by_ref().take(available) {
            partitions.entry(topic).or_default().insert(partition);
        }
    }
    assert!(free.next().is_none(), "the members' room is the number of partitions");
    assignment
}

fn count(partitions: &Partitions) -> usize {
    partitions.values().map(BTreeSet::len).sum()
}

/// The subscribed partitions that no member has.
fn unassigned(group: &GroupSpec, subscribed: &BTreeSet<Uuid>) -> Vec<(Uuid, i32)> {
    let mut free = Vec::new();
    for topic in subscribed {
        let mut taken = BTreeSet::new();
        for member in group.members.values() {
            taken.extend(member.assigned.get(topic).into_iter().flatten().copied());
        }
        let all = 0..group.topics[topic];
        free.extend(all.filter(|partition| !taken.contains(partition)).map(|p| (*topic, p)));
    }
    free
}

/// Keeps at most `most` partitions, and returns the partitions that were removed.
fn cut_to(partitions: &mut Partitions, most: usize) -> Vec<(Uuid, i32)> {
    let mut left = most;
    let mut surplus = Vec::new();
    for (topic, of_topic) in partitions.iter_mut() {
        while of_topic.len() > left {
            let last = of_topic.pop_last().expect("more than none");
            surplus.push((*topic, last));
        }
        left -= of_topic.len();
    }
    partitions.retain(|_, of_topic| !of_topic.is_empty());
    surplus
}
