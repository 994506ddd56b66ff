//! A classic group: members join, the leader computes the assignment, members receive it through
//! SyncGroup and then send heartbeats.
//!
//! ```text
//!            a member joins             all joined, or their time is up
//!    Empty ─────────────────► PreparingRebalance ─────────────────► CompletingRebalance
//!      ▲                        │    ▲        ▲                             │
//!      └────────────────────────┘    │        └──── a member comes, goes ───┤
//!            nobody is left          │              or wants something else │ the leader's
//!                                    └──────────────── Stable ◄─────────────┘ SyncGroup
//! ```
//!
//! Invariants:
//! - `joining` is the number of members with a pending JoinGroup. `instances` maps the instance id
//!   of each static member to its member id.
//! - The members have at least one protocol in common; `supported` counts them by protocol.
//! - `collections_bytes` is the memory of the members, the pending ids and the subscribed topics.
//! - The leader is a member. A group without members has no leader.
//! - A group is written to the log when it becomes Stable or Empty, and when a static member of a
//!   Stable group is replaced. A Stable or Empty group therefore survives a restart unchanged.
//!
//! Kafka's state Dead is absent on purpose: a deleted group is removed immediately.

mod join;
mod kind;
mod leave;
mod member;
mod rebalance;
mod replay;
mod statics;
mod subscription;
mod sync;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(crate) use join::JoiningMember;
pub(crate) use member::{ClassicGroupMember, protocols_bytes};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::join_group::JoinGroupResponse;
use ringlog_wire::api::sync_group::SyncGroupResponse;
use subscription::CONSUMER;

use super::config::GroupConfig;
use super::event::{GroupOutput, GroupResponse};
use super::kind::empty_bytes;
use super::timers::{GroupTimer, GroupTimers};
use crate::RequestTicket;
use crate::memory::{heap_bytes, release_if_empty};

/// The bytes of the first nodes of the trees that a group with members has.
const NODES_BYTES: usize = 3_072;
/// The memory overhead in bytes of a name in one of the group's sets, excluding the name itself.
const NAME_OVERHEAD: usize = 128;
/// The memory overhead in bytes of a pending member id with its timer, excluding the id itself.
const PENDING_OVERHEAD: usize = 384;

fn pending_bytes(id: &str) -> usize {
    PENDING_OVERHEAD + id.len()
}

/// The state of a classic group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClassicGroupState {
    /// The group has no members.
    Empty,
    /// The group waits for its members to join.
    PreparingRebalance,
    /// The group waits for the leader's assignment.
    CompletingRebalance,
    /// The assignment is complete.
    Stable,
}

impl ClassicGroupState {
    /// Kafka's name for the state.
    pub fn name(self) -> &'static str {
        match self {
            ClassicGroupState::Empty => "Empty",
            ClassicGroupState::PreparingRebalance => "PreparingRebalance",
            ClassicGroupState::CompletingRebalance => "CompletingRebalance",
            ClassicGroupState::Stable => "Stable",
        }
    }
}

/// The context of one step of a classic group.
pub(crate) struct ClassicContext<'a> {
    /// The current time in milliseconds.
    pub now_ms: i64,
    /// The broker's group settings.
    pub config: &'a GroupConfig,
    /// All groups' timers.
    pub timers: &'a mut GroupTimers,
    /// Collects the records and replies that the step produces.
    pub out: &'a mut GroupOutput,
}

impl ClassicContext<'_> {
    fn join_response(&mut self, to: RequestTicket, response: JoinGroupResponse) {
        self.out.respond(to, GroupResponse::JoinGroup(response));
    }

    fn sync_response(&mut self, to: RequestTicket, response: SyncGroupResponse) {
        self.out.respond(to, GroupResponse::Sync(response));
    }

    fn join_error(&mut self, to: RequestTicket, member_id: &str, error_code: ErrorCode) {
        let member_id = member_id.to_owned();
        self.join_response(to, JoinGroupResponse { member_id, error_code, ..Default::default() });
    }

    fn sync_error(&mut self, to: RequestTicket, error_code: ErrorCode) {
        self.sync_response(to, SyncGroupResponse { error_code, ..Default::default() });
    }
}

/// The initial rebalance delay of an empty group, extended while new members arrive.
#[derive(Clone, Copy, Debug, PartialEq)]
struct InitialRebalanceDelay {
    delay_ms: i64,
    remaining_ms: i64,
}

/// The state machine of one group that uses the classic protocol.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ClassicGroup {
    pub(crate) id: Arc<str>,
    state: ClassicGroupState,
    /// The time of the last state change, if known.
    state_since_ms: Option<i64>,
    protocol_type: Option<String>,
    protocol_name: Option<String>,
    generation: i32,
    leader: Option<Arc<str>>,
    members: BTreeMap<Arc<str>, ClassicGroupMember>,
    instances: BTreeMap<String, Arc<str>>,
    /// Member ids that were issued but not yet used to join.
    pending_joins: BTreeSet<Arc<str>>,
    /// Members of this generation that have not sent SyncGroup yet.
    pending_syncs: BTreeSet<Arc<str>>,
    joining: usize,
    supported: BTreeMap<String, usize>,
    /// The topics that the members subscribe to, or `None` if their metadata does not tell.
    subscribed: Option<BTreeSet<String>>,
    /// Every request asks for the group's size, so it is kept up to date and not summed.
    collections_bytes: usize,
    /// Whether the group was empty when the current rebalance began.
    from_empty: bool,
    newcomers: bool,
    initial_wait: Option<InitialRebalanceDelay>,
}

impl ClassicGroup {
    /// Creates an empty group. `since_ms` is `None` for a group that only stores offsets.
    pub fn new(id: Arc<str>, since_ms: Option<i64>) -> ClassicGroup {
        ClassicGroup {
            id,
            state: ClassicGroupState::Empty,
            state_since_ms: since_ms,
            protocol_type: None,
            protocol_name: None,
            generation: 0,
            leader: None,
            members: BTreeMap::new(),
            instances: BTreeMap::new(),
            pending_joins: BTreeSet::new(),
            pending_syncs: BTreeSet::new(),
            joining: 0,
            supported: BTreeMap::new(),
            subscribed: None,
            collections_bytes: 0,
            from_empty: false,
            newcomers: false,
            initial_wait: None,
        }
    }

    pub fn state(&self) -> ClassicGroupState {
        self.state
    }

    pub fn generation(&self) -> i32 {
        self.generation
    }

    pub fn state_since_ms(&self) -> Option<i64> {
        self.state_since_ms
    }

    pub fn protocol_type(&self) -> Option<&str> {
        self.protocol_type.as_deref()
    }

    pub fn protocol_name(&self) -> Option<&str> {
        self.protocol_name.as_deref()
    }

    pub fn members(&self) -> impl Iterator<Item = &ClassicGroupMember> {
        self.members.values()
    }

    pub fn member(&self, id: &str) -> Option<&ClassicGroupMember> {
        self.members.get(id)
    }

    pub fn is_pending(&self, id: &str) -> bool {
        self.pending_joins.contains(id)
    }

    pub fn is_consumers(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER)
    }

    fn is_leader(&self, id: &str) -> bool {
        self.leader.as_deref() == Some(id)
    }

    fn all_joined(&self) -> bool {
        self.members.len() == self.joining && self.pending_joins.is_empty()
    }

    /// Whether a member subscribes to `topic`. If the subscriptions are unknown, the answer is true
    /// for the protocol type "consumer" and false for other types.
    pub fn reads(&self, topic: &str) -> bool {
        match &self.subscribed {
            Some(topics) => topics.contains(topic),
            None => self.is_consumers(),
        }
    }

    /// True when the topics that the members read are known.
    pub fn knows_topics(&self) -> bool {
        self.subscribed.is_some()
    }

    /// The group's rebalance timeout, which is the longest timeout of any member.
    fn rebalance_timeout_ms(&self) -> i64 {
        let longest = self.members().map(|member| member.rebalance_timeout_ms).max();
        i64::from(longest.unwrap_or(0).max(0))
    }

    /// Checks that the member exists and has not been fenced by its instance id.
    ///
    /// # Errors
    /// UNKNOWN_MEMBER_ID, or FENCED_INSTANCE_ID if another member has the instance id.
    pub fn check_member(&self, id: &str, instance_id: Option<&str>) -> Result<(), ErrorCode> {
        if let Some(instance_id) = instance_id {
            match self.instances.get(instance_id) {
                None => return Err(ErrorCode::UnknownMemberId),
                Some(owner) if &**owner != id => return Err(ErrorCode::FencedInstanceId),
                Some(_) => {}
            }
        }
        if self.members.contains_key(id) { Ok(()) } else { Err(ErrorCode::UnknownMemberId) }
    }

    /// Whether offsets may be committed (rule 70 of `wire/PROTOCOL.md`).
    ///
    /// # Errors
    /// The member is unknown, fenced or of another generation, or a rebalance is completing.
    pub fn check_commit(
        &self,
        id: &str,
        instance_id: Option<&str>,
        generation: i32,
        transactional: bool,
    ) -> Result<(), ErrorCode> {
        if generation < 0 && self.state == ClassicGroupState::Empty {
            return Ok(());
        }
        if generation >= 0 || !id.is_empty() || instance_id.is_some() {
            self.check_member(id, instance_id)?;
            if generation != self.generation {
                return Err(ErrorCode::IllegalGeneration);
            }
        } else if !transactional && self.state != ClassicGroupState::Empty {
            return Err(ErrorCode::UnknownMemberId);
        }
        if !transactional && self.state == ClassicGroupState::CompletingRebalance {
            return Err(ErrorCode::RebalanceInProgress);
        }
        Ok(())
    }

    /// Counts a commit as a heartbeat, except while members wait for their assignment.
    pub fn committed(&self, context: &mut ClassicContext, id: &str) {
        if matches!(self.state, ClassicGroupState::Stable | ClassicGroupState::PreparingRebalance) {
            self.restart_session(context, id);
        }
    }

    /// Restarts a member's session timer.
    fn restart_session(&self, context: &mut ClassicContext, id: &str) {
        let Some(member) = self.members.get(id) else { return };
        let due_ms = context.now_ms.saturating_add(i64::from(member.session_timeout_ms.max(1)));
        context.timers.set(GroupTimer::Member(self.id.clone(), member.id.clone()), due_ms);
    }

    /// The approximate memory use of the group, in bytes.
    pub fn bytes(&self) -> usize {
        let protocol = self.protocol_type.iter().chain(&self.protocol_name);
        let nodes = if self.members.is_empty() { 0 } else { NODES_BYTES };
        empty_bytes::<ClassicGroup>(&self.id)
            + nodes
            + protocol.map(|name| heap_bytes(name.len())).sum::<usize>()
            + self.collections_bytes
    }

    /// Sums what `collections_bytes` counts. It is for the steps that visit all members anyway.
    fn weigh_collections(&self) -> usize {
        let members = self.members().map(ClassicGroupMember::bytes);
        let pending = self.pending_joins.iter().map(|id| pending_bytes(id));
        let subscribed = self.subscribed.iter().flatten().map(|name| NAME_OVERHEAD + name.len());
        members.chain(pending).chain(subscribed).sum()
    }

    /// Asserts that the group's size is counted correctly.
    #[cfg(test)]
    pub fn check_size(&self) {
        assert_eq!(self.collections_bytes, self.weigh_collections(), "bytes are counted");
    }

    /// Frees what former members have left behind.
    pub fn shrink(&mut self) {
        release_if_empty(&mut self.members);
        release_if_empty(&mut self.instances);
        release_if_empty(&mut self.pending_joins);
        release_if_empty(&mut self.pending_syncs);
        release_if_empty(&mut self.supported);
    }

    /// Cancels the group's timers before its removal, and returns its unanswered requests.
    pub fn end(&self, timers: &mut GroupTimers) -> Vec<RequestTicket> {
        timers.cancel(GroupTimer::Join(self.id.clone()));
        timers.cancel(GroupTimer::Sync(self.id.clone()));
        for id in self.members.keys().chain(&self.pending_joins) {
            timers.cancel(GroupTimer::Member(self.id.clone(), id.clone()));
        }
        self.members().flat_map(|member| [member.join, member.sync]).flatten().collect()
    }
}
