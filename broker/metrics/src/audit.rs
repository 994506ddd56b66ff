//! The audit lines of the log: who has changed what, from where, and with which outcome.
//! `broker/docs/operating/audit.md` describes them for operators.
//!
//! Invariants:
//! - Every text that a client has chosen is quoted and cut, so a client cannot forge a field.
//! - The lines are rate-limited, but no principal can use up the lines of another.
//! - Attempts that change nothing have a budget of their own, and so has each action. So a flood of
//!   cheap requests cannot hide a real change.
//! - Clients commit offsets as a part of their work. So each group has lines of its own for that,
//!   and a flood in one group cannot hide a reset of another.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Write};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ringlog_metadata::access::Principal;
use ringlog_shard::{ConnId, ShardId};
use ringlog_wire::ErrorCode;

use crate::text::PrometheusText;

/// The name of the logger, and the `tracing` target of its lines.
pub const LOGGER: &str = "ringlog_broker::audit";

/// The most bytes of a name in a line. A topic's name has at most 249.
const NAME_BYTES_MAX: usize = 300;
/// The most bytes of an old or a new value.
const VALUE_BYTES_MAX: usize = 1000;
/// The seconds between two warnings about suppressed lines.
const SUMMARY_TICKS: u64 = 10;

/// How many lines one principal may cause with one action.
#[derive(Clone, Copy)]
struct LineRate {
    burst: u32,
    per_second: u32,
}

/// The rate for real changes. The burst covers a script that sets up a large cluster.
const CHANGES: LineRate = LineRate { burst: 10_000, per_second: 20 };
/// The rate for attempts that have changed nothing. They cost their sender nearly nothing.
const ATTEMPTS: LineRate = LineRate { burst: 100, per_second: 1 };

/// The lines of each group, which come before those of its principal.
const GROUP_FLOOR: LineRate = LineRate { burst: 1000, per_second: 1 };
/// The most groups' budgets that are in use at a time. Otherwise new groups would have no limit.
const GROUP_FLOORS_MAX: usize = 10_000;
/// How many commits of a connection to a group may be resets. A tool needs one.
const COMMITS_OF_A_TOOL: u32 = 2;
/// A connection that has not committed for this many seconds counts as new. Jobs commit at each
/// checkpoint, and Kafka closes a connection that is idle for so long.
const ROUTINE_TICKS: u64 = 600;
/// The most connections and groups whose commits are counted. Each takes about 100 bytes.
const COMMITTERS_MAX: usize = 100_000;

/// Tells the connections of a node apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ConnectionKey(pub ShardId, pub ConnId);

/// The kinds of lines for which each group has a budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GroupLines {
    /// A committed offset goes back.
    Rewinds,
    /// Any other change of the group.
    Others,
}

/// The way by which a request has reached this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entrance {
    /// A listener of the broker.
    Broker,
    /// The controller listener.
    Controller,
    /// The broker at this address has forwarded it, and vouches for its principal.
    OtherBroker(IpAddr),
    /// The web console.
    Console,
    /// The schema registry.
    Registry,
}

impl Display for Entrance {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Entrance::Broker => out.write_str("broker"),
            Entrance::Controller => out.write_str("controller"),
            Entrance::OtherBroker(address) => write!(out, "broker@{}", address.to_canonical()),
            Entrance::Console => out.write_str("console"),
            Entrance::Registry => out.write_str("registry"),
        }
    }
}

/// Who asks for a change.
#[derive(Clone, Debug)]
pub struct Actor {
    principal: Arc<str>,
    address: IpAddr,
    client_id: Option<String>,
    via: Entrance,
}

impl Actor {
    /// `client_id` is the name that a Kafka client gives itself.
    pub fn new(
        principal: &Principal,
        address: IpAddr,
        client_id: Option<&str>,
        via: Entrance,
    ) -> Actor {
        Actor {
            principal: cut(principal, NAME_BYTES_MAX).into(),
            address: address.to_canonical(),
            client_id: client_id.map(|id| cut(&id, NAME_BYTES_MAX)),
            via,
        }
    }
}

/// What has become of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The request has succeeded.
    Done,
    /// The request has succeeded, and whoever has decided it says that nothing has changed. An
    /// old value from before the decision proves nothing, because other requests run meanwhile.
    Unchanged,
    /// Nothing was changed, because of this error.
    Refused(ErrorCode),
    /// The same for the HTTP port, with the status or the registry's `error_code`.
    RefusedByHttp(u32),
    /// This node has not learned whether the change was made, for example after a timeout.
    Unknown,
}

impl Outcome {
    /// The outcome that an error code in a response stands for.
    pub fn of(code: ErrorCode) -> Outcome {
        match code {
            ErrorCode::None => Outcome::Done,
            // These can also come after a change was appended, and then another node may commit it.
            ErrorCode::RequestTimedOut
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::NotCoordinator
            | ErrorCode::NotLeaderOrFollower
            | ErrorCode::UnknownServerError => Outcome::Unknown,
            code => Outcome::Refused(code),
        }
    }

    /// Turns a success into [`Outcome::Unchanged`] if the old value `is_same` as the new one.
    pub fn unchanged_if(self, is_same: bool) -> Outcome {
        if self == Outcome::Done && is_same { Outcome::Unchanged } else { self }
    }

    fn may_be_change(self) -> bool {
        matches!(self, Outcome::Done | Outcome::Unknown)
    }
}

impl Display for Outcome {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Outcome::Done => out.write_str("done"),
            Outcome::Unchanged => out.write_str("unchanged"),
            Outcome::Refused(code) => out.write_str(code.name()),
            Outcome::RefusedByHttp(code) => write!(out, "HTTP_{code}"),
            Outcome::Unknown => out.write_str("unknown"),
        }
    }
}

/// One change that somebody has asked for. None of its texts may hold a secret.
#[derive(Clone, Copy)]
pub struct Change<'a> {
    /// What was to be done, such as `create-topic`.
    pub action: &'static str,
    /// What it was to be done to, such as `Topic:orders`.
    pub resource: &'a dyn Display,
    /// The value before. It is empty if there was none.
    pub old: &'a dyn Display,
    /// The value that was asked for. It is empty for a deletion.
    pub new: &'a dyn Display,
    /// What has become of it.
    pub outcome: Outcome,
}

/// Writes the audit lines of one [`Actor`].
#[derive(Clone, Debug)]
pub struct Auditor {
    log: Arc<AuditLog>,
    actor: Actor,
}

impl Auditor {
    /// Writes one line, unless the actor's principal has used up its lines.
    pub fn record(&self, change: Change<'_>) {
        self.write(change, None);
    }

    /// Like [`Auditor::record`], but the line comes from the group's own budget while that lasts.
    pub fn record_for_group(&self, group: &str, kind: GroupLines, change: Change<'_>) {
        self.write(change, Some((digest(group), kind)));
    }

    /// Counts a commit from outside the group. Returns whether the connection keeps making them.
    pub fn note_commit(&self, connection: ConnectionKey, group: &str) -> bool {
        let key = digest((connection, group));
        self.log.lock().note_commit(key)
    }

    fn write(&self, change: Change<'_>, group: Option<(u64, GroupLines)>) {
        let Actor { principal, address, client_id, via } = &self.actor;
        let Change { action, resource, old, new, outcome } = change;
        let owner = BudgetOwner {
            principal: Arc::clone(principal),
            action,
            is_for_changes: outcome.may_be_change(),
        };
        let mut budgets = self.log.lock();
        let has_floor = group.is_some_and(|group| budgets.take_group_line(&owner, group));
        if !has_floor && !budgets.take_line(owner) {
            return;
        }
        drop(budgets);
        // The log quotes and escapes a field that is a string, but not one that has `%`.
        tracing::info!(
            target: LOGGER,
            %action,
            resource = cut(resource, NAME_BYTES_MAX),
            old = cut(old, VALUE_BYTES_MAX),
            new = cut(new, VALUE_BYTES_MAX),
            %outcome,
            principal = &**principal,
            %address,
            %via,
            client_id = client_id.as_deref(),
            "audit"
        );
    }
}

/// The audit lines since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AuditCounts {
    /// The lines that were written.
    pub written: u64,
    /// The changes that have no line because of their rate.
    pub suppressed_changes: u64,
    /// The same for attempts that have changed nothing.
    pub suppressed_attempts: u64,
}

/// Limits the audit lines of all threads of a node.
#[derive(Debug, Default)]
pub struct AuditLog(Mutex<LineBudgets>);

impl AuditLog {
    /// An auditor that writes in the name of `actor`.
    pub fn auditor(self: &Arc<Self>, actor: Actor) -> Auditor {
        Auditor { log: Arc::clone(self), actor }
    }

    /// Refills the budgets for one second, and from time to time says whose lines are missing.
    pub(crate) fn tick(&self) -> AuditCounts {
        let mut budgets = self.lock();
        let summaries = budgets.tick();
        let counts = budgets.counts;
        // A write to the log can block, and must not hold up other threads.
        drop(budgets);
        for (owner, suppressed) in summaries {
            tracing::warn!(
                target: LOGGER,
                action = %owner.action,
                principal = &*owner.principal,
                suppressed,
                kind = %owner.kind(),
                "audit lines were suppressed because of their rate"
            );
        }
        counts
    }

    fn lock(&self) -> MutexGuard<'_, LineBudgets> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The lines that share a budget.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct BudgetOwner {
    principal: Arc<str>,
    action: &'static str,
    is_for_changes: bool,
}

impl BudgetOwner {
    fn rate(&self) -> LineRate {
        if self.is_for_changes { CHANGES } else { ATTEMPTS }
    }

    fn kind(&self) -> &'static str {
        if self.is_for_changes { "change" } else { "attempt" }
    }
}

#[derive(Debug, Default)]
struct LineBudget {
    /// The part of the burst that is used up.
    spent: u32,
    /// The lines that were suppressed since the last warning.
    suppressed: u64,
}

/// A token bucket for each owner. A bucket that is full again is forgotten.
#[derive(Debug, Default)]
struct LineBudgets {
    by_owner: BTreeMap<BudgetOwner, LineBudget>,
    /// The part of each group's burst that is used up, by the digest of the group's id.
    by_group: BTreeMap<(BudgetOwner, (u64, GroupLines)), u32>,
    /// The number of commits and the tick of the last one, by the digest of a connection and a
    /// group.
    committers: BTreeMap<u64, (u32, u64)>,
    ticks: u64,
    counts: AuditCounts,
}

impl LineBudgets {
    /// Whether one more line of `owner` may be written now.
    fn take_line(&mut self, owner: BudgetOwner) -> bool {
        let (rate, is_for_changes) = (owner.rate(), owner.is_for_changes);
        let budget = self.by_owner.entry(owner).or_default();
        if budget.spent < rate.burst {
            budget.spent += 1;
            self.counts.written += 1;
            return true;
        }
        budget.suppressed += 1;
        if is_for_changes {
            self.counts.suppressed_changes += 1;
        } else {
            self.counts.suppressed_attempts += 1;
        }
        false
    }

    /// Whether a group's own budget has one more line for a change.
    fn take_group_line(&mut self, owner: &BudgetOwner, group: (u64, GroupLines)) -> bool {
        let key = (owner.clone(), group);
        let has_room = self.by_group.len() < GROUP_FLOORS_MAX || self.by_group.contains_key(&key);
        if !owner.is_for_changes || !has_room {
            return false;
        }
        let spent = self.by_group.entry(key).or_default();
        let has_line = *spent < GROUP_FLOOR.burst;
        *spent += u32::from(has_line);
        self.counts.written += u64::from(has_line);
        has_line
    }

    /// See [`Auditor::note_commit`]. A commit that cannot be counted gets its lines.
    fn note_commit(&mut self, key: u64) -> bool {
        if self.committers.len() >= COMMITTERS_MAX && !self.committers.contains_key(&key) {
            return false;
        }
        let (commits, last_tick) = self.committers.entry(key).or_default();
        *commits = commits.saturating_add(1);
        *last_tick = self.ticks;
        *commits > COMMITS_OF_A_TOOL
    }

    /// Lets a second pass. Returns the owners about whom a warning is due, with their counts.
    fn tick(&mut self) -> Vec<(BudgetOwner, u64)> {
        self.ticks += 1;
        self.by_group.retain(|_, spent| {
            *spent = spent.saturating_sub(GROUP_FLOOR.per_second);
            *spent > 0
        });
        if self.ticks.is_multiple_of(SUMMARY_TICKS) {
            self.committers.retain(|_, (_, last_tick)| self.ticks - *last_tick < ROUTINE_TICKS);
        }
        let mut summaries = Vec::new();
        for (owner, budget) in &mut self.by_owner {
            budget.spent = budget.spent.saturating_sub(owner.rate().per_second);
            if budget.suppressed > 0 && self.ticks.is_multiple_of(SUMMARY_TICKS) {
                summaries.push((owner.clone(), std::mem::take(&mut budget.suppressed)));
            }
        }
        self.by_owner.retain(|_, budget| budget.spent > 0 || budget.suppressed > 0);
        summaries
    }
}

/// A group's id may have 32 KB, so the tables keep only a digest.
fn digest(key: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(key)
}

/// Formats `value`, and stops after `bytes_max` bytes. An ellipsis marks a text that was cut.
fn cut(value: &dyn Display, bytes_max: usize) -> String {
    struct Limited {
        text: String,
        bytes_max: usize,
    }
    impl Write for Limited {
        fn write_str(&mut self, piece: &str) -> fmt::Result {
            let fitting = ringlog_wire::text::prefix(piece, self.bytes_max - self.text.len());
            self.text.push_str(fitting);
            if fitting.len() == piece.len() { Ok(()) } else { Err(fmt::Error) }
        }
    }
    let mut limited = Limited { text: String::new(), bytes_max };
    if write!(limited, "{value}").is_err() {
        limited.text.push('…');
    }
    limited.text
}

/// Writes the metrics.
pub(crate) fn families(text: &mut PrometheusText, counts: AuditCounts) {
    let help = "Audit lines about administrative changes, and about attempts to make one.";
    text.counter("ringlog_audit_lines_total", help, counts.written);
    let help = "Administrative changes that have no audit line, because of their principal's rate.";
    text.counter("ringlog_audit_suppressed_changes_total", help, counts.suppressed_changes);
    let help = "The same for attempts that were refused or have changed nothing.";
    text.counter("ringlog_audit_suppressed_attempts_total", help, counts.suppressed_attempts);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owner(principal: &str, action: &'static str, is_for_changes: bool) -> BudgetOwner {
        BudgetOwner { principal: principal.into(), action, is_for_changes }
    }

    fn granted(budgets: &mut LineBudgets, owner: &BudgetOwner, asked: u32) -> u32 {
        (0..asked).map(|_| u32::from(budgets.take_line(owner.clone()))).sum()
    }

    #[test]
    fn a_flood_uses_up_only_its_own_lines() {
        let mut budgets = LineBudgets::default();
        let attempts = owner("User:eve", "create-topic", false);
        let changes = owner("User:eve", "change-setting", true);
        assert_eq!(granted(&mut budgets, &attempts, 20_000), ATTEMPTS.burst);
        assert_eq!(granted(&mut budgets, &changes, 20_000), CHANGES.burst);
        for other in [
            owner("User:eve", "create-topic", true),
            owner("User:eve", "delete-topic", false),
            owner("User:bob", "create-topic", false),
            owner("User:bob", "change-setting", true),
        ] {
            assert_eq!(granted(&mut budgets, &other, 1), 1, "{other:?}");
        }
    }

    #[test]
    fn a_budget_refills_is_summed_up_and_is_then_forgotten() {
        let mut budgets = LineBudgets::default();
        let flooder = owner("User:eve", "create-topic", false);
        granted(&mut budgets, &flooder, ATTEMPTS.burst + 7);
        budgets.tick();
        assert_eq!(granted(&mut budgets, &flooder, 3), ATTEMPTS.per_second);
        let summaries = Vec::from_iter((0..ATTEMPTS.burst).flat_map(|_| budgets.tick()));
        assert_eq!(summaries, [(flooder, 7 + 2)]);
        assert!(budgets.by_owner.is_empty());
    }

    #[test]
    fn a_connection_that_keeps_committing_is_routine_until_it_pauses() {
        let mut budgets = LineBudgets::default();
        assert_eq!(
            [1, 1, 1, 2, 1].map(|key| budgets.note_commit(key)),
            [false, false, true, false, true]
        );
        (0..ROUTINE_TICKS).for_each(|_| drop(budgets.tick()));
        assert!(!budgets.note_commit(1));
    }

    #[test]
    fn a_text_is_cut_between_characters() {
        assert_eq!([5, 6].map(|bytes_max| cut(&"ééé", bytes_max)), ["éé…", "ééé"]);
    }
}
