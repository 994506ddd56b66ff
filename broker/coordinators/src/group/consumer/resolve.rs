//! Regex subscriptions: tracks a group's regular expressions and the topics that they match.
//!
//! As in Kafka, resolution is asynchronous: a heartbeat requests it and the next
//! [`ConsumerGroup::timer`] performs it. All expressions of a group are resolved together, at most
//! every [`REFRESH_MS_MIN`], and [`STEPS_PER_CALL`] at a time so that they cannot stall the shard.
//! They match only the topics that the member who requested the resolution may describe.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_wire::ErrorCode;
use ringlog_wire::records::group::GroupRecord;

use super::resolving::{CurrentRegex, RegexResolution, RegexResolutionStart};
use super::step::ConsumerGroupContext;
use super::target::MemberChange;
use super::{ConsumerGroup, GroupError, ResolvedRegex, records, regex};
use crate::group::any::ClientInfo;
use crate::group::membership::GroupMember;
use crate::group::rules;

/// The minimum time between two resolutions of a group's regular expressions, in milliseconds.
const REFRESH_MS_MIN: i64 = 10_000;
/// The matching budget of one timer call, in steps ([`regex::CompiledRegex::steps`]). It takes
/// about 10 ms in the worst case, and usually much less.
const STEPS_PER_CALL: usize = 4_000_000;

/// The effect of a step on the group's regular expressions.
#[derive(Default)]
pub(super) struct RegexChange {
    /// Whether the member's expression changed.
    pub changed: bool,
    /// Whether the new expression is already resolved, or absent.
    pub resolved: bool,
    /// The resolution to start, if the expressions must be resolved.
    pub resolve: Option<RegexResolution>,
}

impl ConsumerGroup {
    /// Handles a change of a member's expression; INVALID_REGULAR_EXPRESSION if it does not
    /// compile.
    pub(super) fn change_regex(
        &self,
        at: &ConsumerGroupContext<'_>,
        client: &ClientInfo,
        change: MemberChange<'_>,
        records: &mut Vec<GroupRecord>,
    ) -> Result<RegexChange, GroupError> {
        let old = change.before.regex();
        let new = change.after.regex();
        let mut result = RegexChange::default();
        let mut refresh = false;
        // As in Kafka, a change between null and the empty string counts as a change.
        if change.before.regex != change.after.regex {
            result.changed = true;
            if let Some(old) = old
                && self.own.regexes.of(old) == 1
            {
                records.push(records::regex(&self.id, old, None));
            }
            match new {
                Some(new) if self.own.regexes.of(new) == 0 => {
                    validate(new)?;
                    refresh = true;
                }
                Some(new) => result.resolved = self.own.resolved.contains_key(new),
                None => result.resolved = old.is_some(),
            }
        }
        result.resolve = self.refresh(at, client, old, new, refresh);
        Ok(result)
    }

    fn refresh(
        &self,
        at: &ConsumerGroupContext<'_>,
        client: &ClientInfo,
        old: Option<&str>,
        new: Option<&str>,
        must: bool,
    ) -> Option<RegexResolution> {
        if (!must && self.own.regexes.names().next().is_none()) || self.own.resolving.is_some() {
            return None;
        }
        let last = self.own.resolved.values().next();
        let last_ms = last.map_or(i64::MIN, |resolved| resolved.timestamp);
        // A timestamp in the future came from a process with a wrong clock.
        if (last_ms..=last_ms.saturating_add(REFRESH_MS_MIN)).contains(&at.now_ms) {
            return None;
        }
        let mut todo: BTreeSet<String> = self.own.regexes.names().map(str::to_owned).collect();
        if let Some(old) = old
            && self.own.regexes.of(old) <= 1
        {
            todo.remove(old);
        }
        todo.extend(new.map(str::to_string));
        let last_version = last.map_or(0, |resolved| resolved.version);
        let due = last_ms.saturating_add(at.config.regex_refresh_interval_ms);
        let refresh = must
            || todo.len() != self.own.resolved.len()
            || last_version < at.topics.created_version()
            || !(last_ms..=due).contains(&at.now_ms);
        let since_ms = at.now_ms;
        let rights = client.rights.clone();
        let resolving = RegexResolution {
            since_ms,
            rights,
            todo,
            current: None,
            done: BTreeMap::new(),
            begun: None,
        };
        (refresh && !resolving.todo.is_empty()).then_some(resolving)
    }

    /// Does one turn's share of the resolution. When the last expression is resolved, applies and
    /// returns the resulting records.
    pub(super) fn resolve_turn(&mut self, at: &ConsumerGroupContext<'_>) -> Vec<GroupRecord> {
        let Some(mut resolving) = self.own.resolving.take() else { return Vec::new() };
        let now = at.topics.version();
        let begun =
            resolving.begun.get_or_insert(RegexResolutionStart { version: now, at_ms: at.now_ms });
        if begun.version != now {
            // Topics that changed meanwhile may be missed. Version 0 forces a new resolution.
            begun.version = 0;
        }
        let RegexResolutionStart { version, at_ms: begun_ms } = *begun;
        let mut steps = STEPS_PER_CALL;
        loop {
            let current = resolving.current.take();
            let next = || Some(CurrentRegex::new(resolving.todo.pop_first()?, &mut steps));
            let Some(mut current) = current.or_else(next) else { break };
            if current.advance(at, resolving.rights.as_deref(), &mut steps) {
                resolving.done.insert(current.pattern, current.topics);
            } else {
                resolving.current = Some(current);
            }
            if steps == 0 && (resolving.current.is_some() || !resolving.todo.is_empty()) {
                self.own.resolving = Some(resolving);
                return Vec::new();
            }
        }
        // The hash may still cover the topics of an expression that a member has given up.
        self.compared_version = None;
        let records = self.resolved_records(at, resolving.done, version, begun_ms);
        // As in Kafka, if the records do not fit into a batch, a later heartbeat tries again.
        if rules::check_batch(&records, at.config.batch_bytes_max).is_err() {
            return Vec::new();
        }
        self.apply(&records);
        self.compared_version = Some(at.topics.version());
        records
    }

    fn resolved_records(
        &self,
        at: &ConsumerGroupContext<'_>,
        done: BTreeMap<String, BTreeSet<String>>,
        version: i64,
        timestamp: i64,
    ) -> Vec<GroupRecord> {
        let mut records = Vec::new();
        let mut after = self.own.topics.clone();
        let mut bump = false;
        let nothing = BTreeSet::new();
        for (pattern, topics) in done {
            if self.own.regexes.of(&pattern) == 0 {
                continue;
            }
            let old = self.own.resolved.get(&pattern).map_or(&nothing, |resolved| &resolved.topics);
            if *old != topics {
                bump = true;
                after.remove(old);
                after.add(&topics);
            }
            let resolved = ResolvedRegex { topics, version, timestamp };
            records.push(records::regex(&self.id, &pattern, Some(&resolved)));
        }
        self.write_epoch(at, &after, bump, &mut records);
        records
    }
}

fn validate(pattern: &str) -> Result<(), GroupError> {
    match regex::compile_for_topics(pattern) {
        Ok(_) => Ok(()),
        Err(description) => {
            let mut shown = pattern.to_string();
            shown = ringlog_wire::text::prefix(&shown, SHOWN_BYTES_MAX).into();
            let message = format!(
                "SubscribedTopicRegex `{shown}` is not a valid regular expression: {description}."
            );
            Err(GroupError::new(ErrorCode::InvalidRegularExpression, message))
        }
    }
}

/// The most bytes of a regular expression that an error message quotes.
const SHOWN_BYTES_MAX: usize = 1024;
