//! Says why a group lags, as far as the brokers know.
//!
//! [`Admin::explain_lag`] collects the facts, and [`causes`] judges them.
//!
//! Invariants: a cause is something that a broker has said, and never a guess about the consumers.
//! A question that fails only leaves its facts out.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use ringlog_wire::activity::kept_client_id;
use ringlog_wire::api::list_offsets::{EARLIEST, LATEST};
use serde::Serialize;

use crate::group::{GroupDescription, GroupPartition};
use crate::groups::OFFSETS_TOPIC;
use crate::handle::{Admin, PartitionKey, wall_ms};
use crate::health::PartitionHealth;
use crate::topics::PartitionDescription;
use crate::transactions::TransactionOwner;

/// The states of all types of group in which partitions change their members.
const REBALANCING: [&str; 4] =
    ["PreparingRebalance", "CompletingRebalance", "Assigning", "Reconciling"];
/// The state of a streams group that lacks one of its topics.
const NOT_READY: &str = "NotReady";
/// The quotas that slow a consumer down. An application's producer may have the same client id.
const CONSUMER_QUOTAS: [&str; 2] = ["consumer_byte_rate", "request_percentage"];
/// The most partitions or clients that one cause names. The others are counted.
const NAMED_PARTITIONS_MAX: usize = 5;
/// The most characters of an id that are shown. The protocol allows 32,767.
const ID_CHARS_MAX: usize = 200;
/// A group that has read past the start of a transaction is told of it only from this age on.
const LONG_TRANSACTION_MS: i64 = 10_000;

/// Something that keeps a group from reading.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LagCause {
    /// A fixed name for scripts, such as `open_transaction`.
    pub kind: &'static str,
    /// The cause and what to do, in sentences.
    pub text: String,
}

/// What the brokers have said about the partitions of some groups.
#[derive(Default)]
struct LagFacts {
    now_ms: i64,
    /// The number of partitions of `__consumer_offsets`, or 0 if it is not known.
    offsets_partitions: usize,
    /// Why a partition's high watermark cannot advance.
    stalled: BTreeMap<PartitionKey, (PartitionHealth, String)>,
    start_offsets: BTreeMap<PartitionKey, i64>,
    last_stable_offsets: BTreeMap<PartitionKey, i64>,
    /// Whose transaction begins at the last stable offset.
    owners: BTreeMap<PartitionKey, TransactionOwner>,
    /// The consumers that were throttled lately, by address and the kept part of the client id.
    throttled: BTreeMap<(IpAddr, String), ThrottledUser>,
}

/// A user, and the name of the quota that throttles it.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ThrottledUser {
    user: String,
    quota: String,
}

/// Why a group does not advance. Partitions with an equal reason are named together.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Reason<'a> {
    NoMembers,
    Rebalance,
    NotReady,
    CommitsFail(&'a str),
    NoLeader(&'a str),
    BelowMinIsr(&'a str),
    OpenTransaction(Option<&'a TransactionOwner>),
    Throttled(&'a ThrottledUser),
    Unassigned,
    BelowStart,
    BeyondEnd,
}

impl Admin {
    /// Fills in the `lag_causes` of groups that were just described. This never fails: what the
    /// user may not ask, or a broker does not answer, is left out.
    pub fn explain_lag(&mut self, groups: &mut [GroupDescription]) {
        let partitions = Vec::from_iter(groups.iter().flat_map(|group| &group.partitions));
        let mut facts = LagFacts::default();
        self.find_stalled(&partitions, &mut facts);
        self.find_offsets(&partitions, &mut facts);
        if groups.iter().any(has_lagging_members) {
            self.find_throttled(&mut facts);
        }
        facts.now_ms = wall_ms();
        for group in groups {
            group.lag_causes = causes(group, &facts);
        }
    }

    fn find_stalled(&mut self, partitions: &[&GroupPartition], facts: &mut LagFacts) {
        let mut names = BTreeSet::from_iter(partitions.iter().map(|row| row.topic.as_str()));
        names.insert(OFFSETS_TOPIC);
        // One topic that is deleted, or hidden from the user, would fail the request for all.
        names.retain(|name| self.knows_topic(name));
        if names.is_empty() {
            return;
        }
        let names = Vec::from_iter(names.into_iter().map(String::from));
        for topic in self.layout(&names).unwrap_or_default() {
            if topic.name == OFFSETS_TOPIC {
                facts.offsets_partitions = topic.partitions.len();
            }
            for PartitionDescription { partition, health, problem, .. } in topic.partitions {
                if matches!(health, PartitionHealth::Offline | PartitionHealth::BelowMinIsr) {
                    let why = (health, problem.unwrap_or_default());
                    facts.stalled.insert((topic.name.clone(), partition), why);
                }
            }
        }
    }

    fn find_throttled(&mut self, facts: &mut LagFacts) {
        for connection in self.throttled_connections() {
            if let Ok(address) = connection.address.parse::<SocketAddr>()
                && let Some(quota) = connection.throttled_by
                && CONSUMER_QUOTAS.contains(&quota.as_str())
            {
                let throttled = ThrottledUser { user: connection.user, quota };
                facts.throttled.insert((address.ip(), connection.client_id), throttled);
            }
        }
    }

    /// Asks only about partitions with unread records, so a group that keeps up costs nothing.
    fn find_offsets(&mut self, partitions: &[&GroupPartition], facts: &mut LagFacts) {
        let mut ends = BTreeMap::new();
        for row in partitions {
            if let Some(end) = row.end_offset
                && is_behind(row)
            {
                ends.insert(key_of(row), end);
            }
        }
        let keys = Vec::from_iter(ends.keys().cloned());
        for (key, start) in self.offsets(&keys, EARLIEST, false) {
            if let Ok(start) = start {
                facts.start_offsets.insert(key, start);
            }
        }
        // The ends were read earlier. So a stable offset below one of them proves an open
        // transaction, also to a user who may not ask for the producers.
        for (key, stable) in self.offsets(&keys, LATEST, true) {
            if let Ok(stable) = stable
                && stable < ends[&key]
            {
                facts.last_stable_offsets.insert(key, stable);
            }
        }
        facts.owners = self.transaction_owners(&facts.last_stable_offsets).unwrap_or_default();
    }
}

fn key_of(row: &GroupPartition) -> PartitionKey {
    (row.topic.clone(), row.partition)
}

/// Whether the group lags in a partition, or has committed nothing in one that has had records.
fn is_behind(row: &GroupPartition) -> bool {
    row.lag.or(row.end_offset).is_some_and(|unread| unread > 0)
}

fn has_lagging_members(group: &GroupDescription) -> bool {
    !group.members.is_empty() && group.partitions.iter().any(is_behind)
}

/// A name that a stranger has chosen. With backticks, it could pass for a command that we advise.
fn quoted(name: &str) -> String {
    format!("{:?}", String::from_iter(name.chars().take(ID_CHARS_MAX)).replace('`', "'"))
}

/// The causes of a group's lag. Those that concern the whole group come first.
fn causes(group: &GroupDescription, facts: &LagFacts) -> Vec<LagCause> {
    let mut found = BTreeMap::<Reason<'_>, Vec<String>>::new();
    if group.partitions.iter().any(is_behind)
        && let Some(reason) = reason_of_state(group)
    {
        found.insert(reason, Vec::new());
    }
    if let Some(key) = offsets_partition(&group.name, facts.offsets_partitions)
        && let Some((_, problem)) = facts.stalled.get(&key)
        && !group.is_share()
    {
        found.insert(Reason::CommitsFail(problem), vec![format!("{}-{}", key.0, key.1)]);
    }
    if has_lagging_members(group) {
        for member in &group.members {
            // A group does not know the users of its members.
            if let Ok(address) = member.host.parse()
                && let Some(throttled) =
                    facts.throttled.get(&(address, kept_client_id(&member.client_id).into()))
            {
                let client = format!("{} at {address}", quoted(&member.client_id));
                found.entry(Reason::Throttled(throttled)).or_default().push(client);
            }
        }
    }
    let assigned = settled_assignment(group);
    for row in &group.partitions {
        let key = key_of(row);
        let name = format!("{}-{}", row.topic, row.partition);
        if let Some((health, problem)) = facts.stalled.get(&key) {
            let reason = if *health == PartitionHealth::BelowMinIsr {
                Reason::BelowMinIsr(problem)
            } else {
                Reason::NoLeader(problem)
            };
            found.entry(reason).or_default().push(name.clone());
        }
        if let Some(stable) = facts.last_stable_offsets.get(&key)
            && is_held(row, *stable, facts)
        {
            let reason = Reason::OpenTransaction(facts.owners.get(&key));
            found.entry(reason).or_default().push(format!("{name} at offset {stable}"));
        }
        if let Some(assigned) = &assigned
            && !assigned.contains(&(row.topic.as_str(), row.partition))
            && is_behind(row)
        {
            found.entry(Reason::Unassigned).or_default().push(name.clone());
        }
        // The brokers move a share group's start offset into the log by themselves.
        let Some(committed) = row.committed.filter(|_| !group.is_share()) else { continue };
        if let Some(start) = facts.start_offsets.get(&key)
            && committed < *start
        {
            found.entry(Reason::BelowStart).or_default().push(format!("{name} (offset {start})"));
        }
        if row.end_offset.is_some_and(|end| committed > end) {
            found.entry(Reason::BeyondEnd).or_default().push(name);
        }
    }
    found.iter().map(|(reason, places)| in_words(reason, places, facts.now_ms)).collect()
}

fn reason_of_state(group: &GroupDescription) -> Option<Reason<'static>> {
    if REBALANCING.contains(&group.state.as_str()) {
        Some(Reason::Rebalance)
    } else if group.state == NOT_READY {
        Some(Reason::NotReady)
    } else if group.members.is_empty() {
        Some(Reason::NoMembers)
    } else {
        None
    }
}

/// The partitions that the members have, unless they are changing or are not known.
fn settled_assignment(group: &GroupDescription) -> Option<BTreeSet<(&str, i32)>> {
    if reason_of_state(group).is_some() || group.lacks_assignments {
        return None;
    }
    let mut assigned = BTreeSet::new();
    for (topic, indexes) in group.members.iter().flat_map(|member| &member.assignment) {
        assigned.extend(indexes.iter().map(|index| (topic.as_str(), *index)));
    }
    Some(assigned)
}

/// Whether the transaction that begins at `stable` is worth naming. A group that has committed
/// beyond it usually reads uncommitted records, and short transactions are no news to it. But a
/// reset may have put the group there, in a vain attempt to get past a long one.
fn is_held(row: &GroupPartition, stable: i64, facts: &LagFacts) -> bool {
    let has_passed = row.committed.is_some_and(|committed| committed > stable);
    let began_ms = facts.owners.get(&key_of(row)).and_then(|owner| owner.began_ms);
    let is_short =
        began_ms.is_some_and(|began| facts.now_ms.saturating_sub(began) < LONG_TRANSACTION_MS);
    is_behind(row) && !(has_passed && is_short)
}

/// The partition that stores a group's commits. Kafka chooses it by Java's hash of the group id.
fn offsets_partition(group: &str, partitions: usize) -> Option<PartitionKey> {
    let mut hash = 0_i32;
    for unit in group.encode_utf16() {
        hash = hash.wrapping_mul(31).wrapping_add(unit.into());
    }
    let index = hash.checked_abs().unwrap_or(0).checked_rem(partitions as i32)?;
    Some((OFFSETS_TOPIC.into(), index))
}

fn in_words(reason: &Reason<'_>, places: &[String], now_ms: i64) -> LagCause {
    let places = listed(places);
    let (kind, text) = match reason {
        Reason::NoMembers => (
            "no_members",
            "The group has no members. Start its consumers, unless they assign partitions to \
             themselves."
                .into(),
        ),
        Reason::Rebalance => (
            "rebalance",
            "The group is rebalancing, and a partition is not read while it changes its member. If \
             that lasts, look in the consumers' logs for one that restarts or exceeds \
             max.poll.interval.ms."
                .into(),
        ),
        Reason::NotReady => (
            "not_ready",
            "The group gets no tasks, because a topic of its topology is missing or has the wrong \
             number of partitions. The application's log names the topic."
                .into(),
        ),
        Reason::CommitsFail(problem) => (
            "commits_fail",
            format!("The group cannot commit offsets, which are stored in {places}. {problem}"),
        ),
        Reason::NoLeader(problem) => {
            ("offline", format!("Consumers get no new records from {places}. {problem}"))
        }
        Reason::BelowMinIsr(problem) => {
            ("below_min_isr", format!("Consumers get no new records from {places}. {problem}"))
        }
        Reason::OpenTransaction(owner) => (
            "open_transaction",
            format!(
                "An open transaction holds {places}. Consumers with read_committed cannot read \
                 further until it ends. {}",
                owner_in_words(*owner, now_ms)
            ),
        ),
        Reason::Throttled(ThrottledUser { user, quota }) => (
            "throttled",
            format!(
                "The quota {quota} throttles the user {} with the client id {places}. More or \
                 faster consumers under that quota do not help. `ringlog quota list` shows it.",
                quoted(user)
            ),
        ),
        Reason::Unassigned => (
            "unassigned",
            format!(
                "No member is assigned {places}. Check which topics the consumers subscribe to."
            ),
        ),
        Reason::BelowStart => (
            "below_start",
            format!(
                "The committed offset is below the start of {places}. The records in between are \
                 deleted, but count as lag. A consumer that starts there follows its \
                 auto.offset.reset."
            ),
        ),
        Reason::BeyondEnd => (
            "beyond_end",
            format!(
                "The committed offset is beyond the end of {places}, so the group may skip \
                 records. Stop its consumers, and choose an offset with `ringlog group reset`."
            ),
        ),
    };
    LagCause { kind, text }
}

/// Whose transaction it is, and how it will end.
fn owner_in_words(owner: Option<&TransactionOwner>, now_ms: i64) -> String {
    let Some(owner) = owner else {
        return "`ringlog transaction list` shows its producer to a user who may read the topic."
            .into();
    };
    let mut text = format!("It belongs to producer {}", owner.producer_id);
    if let Some(id) = &owner.transactional_id {
        text += &format!(" with the transactional id {}", quoted(id));
    }
    if let Some(began_ms) = owner.began_ms {
        text += &format!(", and began {} ago", duration(now_ms.saturating_sub(began_ms)));
    }
    if owner.is_hanging {
        text += ". It hangs, and `ringlog cluster status` says what keeps it from being settled";
    } else if let Some(timeout_ms) = owner.timeout_ms {
        text += &format!(
            ". It is aborted when it is {} old, or when its producer starts again",
            duration(timeout_ms.into())
        );
    }
    text + ". `ringlog transaction list` shows all open transactions."
}

/// A duration in the largest unit of which it has at least two.
fn duration(ms: i64) -> String {
    match ms.max(0) / 1000 {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7200 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3600),
    }
}

fn listed(places: &[String]) -> String {
    match places.split_at_checked(NAMED_PARTITIONS_MAX) {
        Some((named, rest @ [_, ..])) => format!("{} and {} more", named.join(", "), rest.len()),
        _ => places.join(", "),
    }
}

#[cfg(test)]
mod tests;
