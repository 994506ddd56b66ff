//! The assignor of share groups, which has the properties of Kafka's `simple` assignor.
//!
//! The assignor divides *pools* of partitions. If all members subscribe to all topics, there is one
//! pool. Otherwise each topic is a pool for its subscribers. In a pool of P partitions and M
//! members:
//!
//! * every partition has exactly ⌈M / P⌉ members, and so every member has a partition;
//! * the partition counts of two members differ by at most 1;
//! * a member keeps its partitions as far as these two rules allow.
//!
//! The work grows with the size of the result, times a logarithm.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ringlog_metadata::TopicPartition;
use ringlog_wire::Uuid;

use crate::group::assignor::Partitions;

/// Kafka's name for this assignor.
pub(super) const NAME: &str = "simple";

/// The partitions that may be assigned, by topic name. Each topic has at least one, in order.
pub(super) type Assignable<'a> = BTreeMap<&'a str, Vec<TopicPartition>>;

/// What the assignor knows of a member.
#[derive(Clone, Copy)]
pub(super) struct Subscriber<'a> {
    pub topics: &'a BTreeSet<String>,
    /// The member's previous target assignment.
    pub previous: Option<&'a Partitions>,
}

/// Computes the target assignment of each member, in the order of `members`.
pub(super) fn assign(topics: &Assignable<'_>, members: &[Subscriber<'_>]) -> Vec<Partitions> {
    let mut subscribers: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (at, member) in members.iter().enumerate() {
        for name in member.topics.iter().filter(|name| topics.contains_key(name.as_str())) {
            subscribers.entry(name).or_default().push(at);
        }
    }
    let mut pools: Vec<(Vec<TopicPartition>, Vec<usize>)> = subscribers
        .into_iter()
        .map(|(name, subscribed)| (topics[name].clone(), subscribed))
        .collect();
    if !pools.is_empty() && pools.iter().all(|(_, subscribed)| subscribed.len() == members.len()) {
        let mut all: Vec<TopicPartition> = pools.into_iter().flat_map(|(it, _)| it).collect();
        all.sort_unstable();
        pools = vec![(all, (0..members.len()).collect())];
    }
    let mut targets = vec![Partitions::new(); members.len()];
    let mut loads = vec![0; members.len()];
    for (pool, mut subscribed) in pools {
        // Leftover partitions go to the members that have got the fewest from other pools.
        subscribed.sort_by_key(|at| loads[*at]);
        let previous: Vec<_> = subscribed.iter().map(|at| positions(&pool, members[*at])).collect();
        for (at, share) in subscribed.into_iter().zip(divide(pool.len(), previous)) {
            loads[at] += share.len();
            for TopicPartition { topic, index } in share.into_iter().map(|position| pool[position])
            {
                targets[at].entry(topic).or_default().insert(index);
            }
        }
    }
    targets
}

/// The positions in a sorted `pool` of the partitions that a member had.
fn positions(pool: &[TopicPartition], member: Subscriber<'_>) -> VecDeque<usize> {
    let topics = pool[0].topic..=pool[pool.len() - 1].topic;
    let had = member.previous.into_iter().flat_map(|it| it.range::<Uuid, _>(topics.clone()));
    let had = had.flat_map(|(&topic, indexes)| {
        indexes.iter().map(move |&index| TopicPartition { topic, index })
    });
    had.filter_map(|partition| pool.binary_search(&partition).ok()).collect()
}

/// Divides the partitions `0..count` among members that had the partitions `previous`.
fn divide(count: usize, mut previous: Vec<VecDeque<usize>>) -> Vec<Vec<usize>> {
    let members = previous.len();
    let sharing = members.div_ceil(count);
    // If partitions are shared, the quota is 1.
    let quota = sharing * count / members;
    let mut extras = sharing * count % members;
    let mut shares = vec![Vec::new(); members];
    let mut vacancies = vec![sharing; count];
    let mut keep = |had: &mut VecDeque<usize>| {
        let kept = std::iter::from_fn(|| had.pop_front()).find(|it| vacancies[*it] > 0)?;
        vacancies[kept] -= 1;
        Some(kept)
    };
    for (share, had) in shares.iter_mut().zip(&mut previous) {
        share.extend(std::iter::from_fn(|| keep(had)).take(quota));
    }
    for (share, had) in shares.iter_mut().zip(&mut previous) {
        if extras > 0
            && let Some(kept) = keep(had)
        {
            share.push(kept);
            extras -= 1;
        }
    }

    let mut vacant = (0..count).flat_map(|it| std::iter::repeat_n(it, vacancies[it]));
    for share in &mut shares {
        let missing = quota.saturating_sub(share.len());
        share.extend(vacant.by_ref().take(missing));
    }
    let mut takers: VecDeque<usize> =
        (0..members).filter(|at| shares[*at].len() == quota).collect();
    for partition in vacant {
        // More than `sharing` members are left without an extra partition, or nothing is shared.
        let first = takers.iter().position(|at| !shares[*at].contains(&partition));
        let taker = first.and_then(|it| takers.remove(it)).expect("some member lacks it");
        shares[taker].push(partition);
    }
    shares
}
