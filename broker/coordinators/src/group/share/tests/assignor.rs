//! The assignor's properties, for many sizes of group.

use std::collections::BTreeSet;

use ringlog_simulation::Random;

use super::*;
use crate::group::assignor::Partitions;
use crate::group::share::assignor::{Assignable, Subscriber, assign};

fn topics(counts: &[i32]) -> Assignable<'static> {
    let topic = |(number, count): (u128, &i32)| {
        (0..*count).map(|index| TopicPartition { topic: uuid(number), index }).collect()
    };
    ["a", "b", "c"].into_iter().zip((1..).zip(counts).map(topic)).collect()
}

fn names(names: &[&str]) -> BTreeSet<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

/// Assigns to `count` members that subscribe to everything. The first of them had `previous`.
fn of_all(topics: &Assignable<'_>, count: usize, previous: &[Partitions]) -> Vec<Partitions> {
    let all = names(&["a", "b", "c"]);
    let member = |at| Subscriber { topics: &all, previous: previous.get(at) };
    assign(topics, &(0..count).map(member).collect::<Vec<_>>())
}

fn pairs(target: &Partitions) -> BTreeSet<TopicPartition> {
    target
        .iter()
        .flat_map(|(id, indexes)| indexes.iter().map(|&index| TopicPartition { topic: *id, index }))
        .collect()
}

fn check_balance(topics: &Assignable<'_>, targets: &[Partitions]) {
    let mut holders: BTreeMap<_, usize> = topics.values().flatten().map(|it| (*it, 0)).collect();
    for partition in targets.iter().flat_map(pairs) {
        *holders.get_mut(&partition).expect("an assignable partition") += 1;
    }
    let sharing = targets.len().div_ceil(holders.len());
    assert!(holders.values().all(|count| *count == sharing), "{targets:?}");
    let sizes: BTreeSet<usize> = targets.iter().map(|it| pairs(it).len()).collect();
    let least = *sizes.first().expect("one");
    let most = *sizes.last().expect("one");
    assert!(least >= 1 && most - least <= 1, "{sizes:?}");
}

#[test]
fn every_size_is_balanced_whatever_came_before_and_then_stays() {
    let mut random = Random::new(1);
    let mut previous = Vec::new();
    for _ in 0..1_000 {
        let counts = [1 + random.index(7) as i32, 1 + random.index(7) as i32];
        let topics = topics(&counts[..1 + random.index(2)]);
        let members = 1 + random.index(30);
        previous = of_all(&topics, members, &previous);
        check_balance(&topics, &previous);
        assert_eq!(of_all(&topics, members, &previous), previous);
    }
}

#[test]
fn in_a_large_group_only_the_partitions_of_a_new_or_lost_member_move() {
    let topics = topics(&[3_000, 2_000, 7]);
    let before = of_all(&topics, 300, &[]);
    let moved = |old: &[Partitions], new: &[Partitions]| {
        old.iter().zip(new).map(|(old, new)| (&pairs(old) - &pairs(new)).len()).sum::<usize>()
    };
    let grown = of_all(&topics, 301, &before);
    check_balance(&topics, &grown);
    assert_eq!(moved(&before, &grown), 5_007 / 301);
    let shrunk = of_all(&topics, 300, &grown[1..]);
    check_balance(&topics, &shrunk);
    assert_eq!(moved(&grown[1..], &shrunk), 0);
}

#[test]
fn with_different_subscriptions_each_topic_is_divided_among_its_subscribers() {
    let subscriptions = [names(&["a", "b"]), names(&["a", "b"]), names(&["c"]), names(&["x"])];
    let members = subscriptions.each_ref().map(|topics| Subscriber { topics, previous: None });
    let targets = assign(&topics(&[3, 3, 2]), &members);
    let sizes = |target: &Partitions| target.values().map(BTreeSet::len).collect::<Vec<_>>();
    let sizes: Vec<_> = targets.iter().map(sizes).collect();
    assert_eq!(sizes, [vec![2, 1], vec![1, 2], vec![2], vec![]]);
}
