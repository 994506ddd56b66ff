//! Rebalancing: how a classic group moves to its next generation.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use ringlog_wire::ErrorCode;

use super::subscription::{self, CONSUMER};
use super::{ClassicContext, ClassicGroup, ClassicGroupState, InitialRebalanceDelay};
use crate::group::records;
use crate::group::timers::GroupTimer;

/// The most memory in bytes for the names of a group's topics, which is enough for 20,000 of them.
/// A group with more counts as subscribed to all topics, so it keeps all its offsets.
const SUBSCRIBED_BYTES_MAX: usize = 3 << 20;

impl ClassicGroup {
    /// Starts a rebalance, or completes the join phase of the current rebalance if all have joined.
    pub(super) fn rebalance_or_complete(&mut self, context: &mut ClassicContext) {
        if self.state == ClassicGroupState::PreparingRebalance {
            self.complete_if_all_joined(context);
        } else {
            self.prepare_rebalance(context);
        }
    }

    /// Completes the join phase if all members have joined. A group that was empty always waits for
    /// the whole initial delay instead.
    pub(super) fn complete_if_all_joined(&mut self, context: &mut ClassicContext) {
        let may = self.state == ClassicGroupState::PreparingRebalance && !self.from_empty;
        if may && self.all_joined() {
            self.complete_join(context);
        }
    }

    /// Starts a rebalance, in which all members must rejoin.
    pub(super) fn prepare_rebalance(&mut self, context: &mut ClassicContext) {
        assert!(
            self.state != ClassicGroupState::PreparingRebalance,
            "a rebalance is prepared once"
        );
        if self.state == ClassicGroupState::CompletingRebalance {
            self.set_assignments(HashMap::new());
            self.respond_to_syncs(context, ErrorCode::RebalanceInProgress);
        }
        self.pending_syncs.clear();
        context.timers.cancel(GroupTimer::Sync(self.id.clone()));
        self.from_empty = self.state == ClassicGroupState::Empty;
        self.enter(ClassicGroupState::PreparingRebalance, context.now_ms);
        if self.from_empty {
            let delay_ms = i64::from(context.config.initial_rebalance_delay_ms.max(0));
            let remaining_ms = (self.rebalance_timeout_ms() - delay_ms).max(0);
            self.initial_wait = Some(InitialRebalanceDelay { delay_ms, remaining_ms });
            context.timers.set(GroupTimer::Join(self.id.clone()), context.now_ms + delay_ms);
        } else if self.all_joined() {
            self.complete_join(context);
        } else {
            self.wait_for_joins(context);
        }
    }

    fn wait_for_joins(&mut self, context: &mut ClassicContext) {
        self.initial_wait = None;
        let due_ms = context.now_ms + self.rebalance_timeout_ms().max(1);
        context.timers.set(GroupTimer::Join(self.id.clone()), due_ms);
    }

    /// Handles [`GroupTimer::Join`]: extends the initial delay, or ends the join phase.
    pub fn join_due(&mut self, context: &mut ClassicContext) {
        if self.state != ClassicGroupState::PreparingRebalance {
            return;
        }
        match self.initial_wait {
            Some(wait) if self.newcomers && wait.remaining_ms != 0 => {
                // A member joined during the delay, so wait for more.
                self.newcomers = false;
                let initial_ms = i64::from(context.config.initial_rebalance_delay_ms.max(0));
                let delay_ms = initial_ms.min(wait.remaining_ms);
                let remaining_ms = (wait.remaining_ms - wait.delay_ms).max(0);
                self.initial_wait = Some(InitialRebalanceDelay { delay_ms, remaining_ms });
                context.timers.set(GroupTimer::Join(self.id.clone()), context.now_ms + delay_ms);
            }
            _ => self.complete_join(context),
        }
    }

    /// Starts the next generation, removing dynamic members that did not rejoin.
    pub(super) fn complete_join(&mut self, context: &mut ClassicContext) {
        assert!(
            self.state == ClassicGroupState::PreparingRebalance,
            "members join while a rebalance prepares"
        );
        context.timers.cancel(GroupTimer::Join(self.id.clone()));
        self.initial_wait = None;
        let late = self.members().filter(|m| m.join.is_none() && m.instance_id.is_none());
        let late: Vec<_> = late.map(|member| member.id.clone()).collect();
        for id in late {
            self.remove(context, &id, ErrorCode::UnknownMemberId);
        }
        if !self.elect_leader_among_joined() && !self.members.is_empty() {
            // Only absent static members remain; wait until they rejoin or their sessions expire.
            return self.wait_for_joins(context);
        }
        self.next_generation(context.now_ms);
        if self.state == ClassicGroupState::Empty {
            context.out.records.push(records::group(&self.id, Some(self.written())));
            return;
        }
        let ids: Vec<_> = self.members.keys().cloned().collect();
        for id in ids {
            let response = self.generation_for(&id);
            let Some(member) = self.members.get_mut(&id) else { continue };
            member.is_new = false;
            if let Some(ticket) = member.join.take() {
                self.joining -= 1;
                context.join_response(ticket, response);
            }
            self.restart_session(context, &id);
            self.pending_syncs.insert(id);
        }
        let due_ms = context.now_ms + self.rebalance_timeout_ms().max(1);
        context.timers.set(GroupTimer::Sync(self.id.clone()), due_ms);
    }

    /// Replaces a leader that has not rejoined with a member that has. Returns false if no member
    /// has rejoined.
    fn elect_leader_among_joined(&mut self) -> bool {
        let Some(leader) = &self.leader else { return false };
        if self.members[leader].join.is_some() {
            return true;
        }
        let joined = self.members().find(|member| member.join.is_some());
        let Some(joined) = joined.map(|member| member.id.clone()) else { return false };
        self.leader = Some(joined);
        true
    }

    fn next_generation(&mut self, now_ms: i64) {
        self.generation = self.generation.checked_add(1).unwrap_or(1);
        self.pending_syncs.clear();
        if self.members.is_empty() {
            self.protocol_name = None;
            self.enter(ClassicGroupState::Empty, now_ms);
        } else {
            self.protocol_name = Some(self.select_protocol());
            self.enter(ClassicGroupState::CompletingRebalance, now_ms);
        }
        self.update_subscriptions();
    }

    /// Gives each member its part, or no assignment.
    pub(super) fn set_assignments(&mut self, mut parts: HashMap<String, Vec<u8>>) {
        for member in self.members.values_mut() {
            member.assignment = parts.remove(&*member.id).unwrap_or_default();
        }
        self.collections_bytes = self.weigh_collections();
    }

    pub(super) fn update_subscriptions(&mut self) {
        self.subscribed = self.read_subscriptions();
        self.collections_bytes = self.weigh_collections();
    }

    /// The protocol that most members prefer, among the protocols that all members support. Kafka
    /// does not define how a tie is broken. Here the first name in sort order wins.
    pub(super) fn select_protocol(&self) -> String {
        let everybody = self.members.len();
        let common = self.supported.iter().filter(|(_, count)| **count == everybody);
        let candidates: BTreeSet<&str> = common.map(|(name, _)| name.as_str()).collect();
        let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
        for vote in self.members().filter_map(|member| member.vote(&candidates)) {
            *votes.entry(vote).or_default() += 1;
        }
        let best = votes.iter().rev().max_by_key(|(_, count)| **count);
        let (name, _) = best.expect("members have a protocol in common");
        (*name).to_owned()
    }

    /// The union of the members' subscribed topics. Returns `None` if the protocol type is not
    /// "consumer", a subscription cannot be parsed, or the names exceed [`SUBSCRIBED_BYTES_MAX`].
    fn read_subscriptions(&self) -> Option<BTreeSet<String>> {
        if self.protocol_type.as_deref() != Some(CONSUMER) {
            return None;
        }
        if self.members.is_empty() {
            return Some(BTreeSet::new());
        }
        let protocol = self.protocol_name.as_deref()?;
        let mut all = BTreeSet::new();
        let mut available = SUBSCRIBED_BYTES_MAX;
        for member in self.members() {
            for topic in subscription::topics(member.metadata(protocol))? {
                if all.insert(topic) {
                    available = available.checked_sub(super::NAME_OVERHEAD + topic.len())?;
                }
            }
        }
        Some(all.into_iter().map(str::to_owned).collect())
    }

    pub(super) fn enter(&mut self, state: ClassicGroupState, now_ms: i64) {
        self.state = state;
        self.state_since_ms = Some(now_ms);
    }

    /// Handles [`GroupTimer::Sync`]: removes members that did not send SyncGroup.
    pub fn sync_due(&mut self, context: &mut ClassicContext) {
        let waits = matches!(
            self.state,
            ClassicGroupState::CompletingRebalance | ClassicGroupState::Stable
        );
        if !waits || self.pending_syncs.is_empty() {
            return;
        }
        for id in std::mem::take(&mut self.pending_syncs) {
            self.remove(context, &id, ErrorCode::UnknownMemberId);
        }
        self.prepare_rebalance(context);
    }

    /// Handles a session timeout ([`GroupTimer::Member`]). A member with a pending request counts
    /// as alive, unless it has never been part of a generation.
    pub fn member_due(&mut self, context: &mut ClassicContext, id: &str) {
        if self.pending_joins.contains(id) {
            self.remove(context, id, ErrorCode::UnknownMemberId);
            if self.state == ClassicGroupState::PreparingRebalance && self.all_joined() {
                self.complete_join(context);
            }
            return;
        }
        let Some(member) = self.members.get(id) else { return };
        if !member.is_new && (member.join.is_some() || member.sync.is_some()) {
            return;
        }
        self.remove(context, id, ErrorCode::UnknownMemberId);
        match self.state {
            ClassicGroupState::Stable | ClassicGroupState::CompletingRebalance => {
                self.prepare_rebalance(context)
            }
            ClassicGroupState::PreparingRebalance if self.all_joined() => {
                self.complete_join(context)
            }
            ClassicGroupState::PreparingRebalance | ClassicGroupState::Empty => {}
        }
    }

    /// Restarts sessions after the replay, and rebalances if the group is too large.
    pub fn loaded(&mut self, context: &mut ClassicContext) {
        let ids: Vec<_> = self.members.keys().cloned().collect();
        for id in &ids {
            self.restart_session(context, id);
        }
        if ids.len() > context.config.members_max {
            self.prepare_rebalance(context);
        }
    }
}
