//! The broker as one client may see it.
//!
//! A handler whose request names topics, groups or transactional ids gets an [`AuthorizedView`] in
//! place of the [`MetadataCache`]. Whatever a view returns about these needs an operation or checks
//! Describe itself, so a handler that asks for no right has nothing to work on.

use std::ops::Bound;
use std::sync::Arc;

use ringlog_config::{Config, ListenerId};
use ringlog_metadata::access::{
    AclOperation, AclSubject, Principal, Resource, ResourceKind, tokens,
};
use ringlog_metadata::features::GROUP_VERSION;
use ringlog_metadata::internal_topics::CoordinatorKind;
use ringlog_metadata::{TopicImage, TopicPartition};
use ringlog_metrics::activity::BrokerActivity;
use ringlog_metrics::audit::{Auditor, ConnectionKey};
use ringlog_partition::replica::ReplicaRole;
use ringlog_wire::api::leader::NodeEndpoint;
use ringlog_wire::records::DelegationTokenRecord;
use ringlog_wire::{ErrorCode, Uuid};

use crate::guard::AccessGuard;
use crate::metadata_cache::MetadataCache;
use crate::request::Request;

/// The [`MetadataCache`], behind the rights of one client.
#[derive(Clone, Copy)]
pub struct AuthorizedView<'a> {
    metadata: &'a MetadataCache,
    /// The client's rights.
    pub guard: AccessGuard<'a>,
}

/// A topic that the client may describe, with the metadata cache in which to look up its replicas.
pub type Visible<'a> = (&'a MetadataCache, &'a Arc<TopicImage>);

impl<'a> AuthorizedView<'a> {
    /// The view of the client of `request`.
    pub fn new(metadata: &'a MetadataCache, request: &Request<'a>) -> AuthorizedView<'a> {
        AuthorizedView { metadata, guard: metadata.policy().guard(request) }
    }

    /// The configuration.
    pub fn config(&self) -> &'a Config {
        &self.metadata.config
    }

    /// Whether a topic is a mirror's copy that still follows its source, and the client may see it.
    pub fn is_copying(&self, topic: &str) -> bool {
        let state = self.metadata.image.mirror_topic(topic);
        state.is_some_and(|state| state.phase.copies())
            && self.guard.check(AclOperation::Describe, Resource::topic(topic)).is_ok()
    }

    /// Writes audit lines in the name of the request's client.
    pub fn auditor(&self, request: &Request<'_>) -> Auditor {
        self.metadata.auditor(request)
    }

    /// What tells the request's connection from the node's others.
    pub fn connection_key(&self, request: &Request<'_>) -> ConnectionKey {
        ConnectionKey(self.metadata.shard, request.conn)
    }

    /// Whether the broker is stopping.
    pub fn is_stopping(&self) -> bool {
        self.metadata.stopping
    }

    /// Whether the broker reaches no active controller, so that its metadata may be out of date.
    pub fn lacks_controller(&self) -> bool {
        self.metadata.status.lock().controller_outage.is_some()
    }

    /// The shards' last measurements. They name all users, and the caller has to choose among them.
    pub(crate) fn activity(&self) -> BrokerActivity {
        self.metadata.status.lock().activity.clone()
    }

    /// The name of the topic with this id, if a list for this client may have it.
    pub(crate) fn describable_name(&self, id: Uuid) -> Option<&'a str> {
        let topic = self.metadata.image.topic(id)?;
        self.may_describe(&topic.name).then_some(&topic.name)
    }

    /// The cluster's id.
    pub fn cluster_id(&self) -> &'a str {
        &self.metadata.image.cluster_id
    }

    /// A feature's finalized level, which is 0 if it is off.
    pub fn feature_level(&self, name: &str) -> i16 {
        self.metadata.image.feature_level(name)
    }

    /// Whether this broker serves the consumer group protocol (KIP-848).
    pub fn has_consumer_groups(&self) -> bool {
        self.feature_level(GROUP_VERSION) > 0
            && self.config().defaults.allows_group_protocol("consumer")
    }

    /// Whether this broker serves share groups (KIP-932).
    pub fn has_share_groups(&self) -> bool {
        self.metadata.image.has_share_groups()
    }

    /// Whether this broker serves streams groups (KIP-1071).
    pub fn has_streams_groups(&self) -> bool {
        self.metadata.image.has_streams_groups()
            && self.config().defaults.allows_group_protocol("streams")
    }

    /// As [`MetadataCache::brokers`].
    pub fn brokers(&self, listener: ListenerId) -> Vec<NodeEndpoint> {
        self.metadata.brokers(listener)
    }

    /// As [`MetadataCache::controller_id`].
    pub fn controller_id(&self, listener: ListenerId) -> i32 {
        self.metadata.controller_id(listener)
    }

    /// Demands a right. Use the result only to act on that resource.
    ///
    /// # Errors
    /// As [`AccessGuard::check`].
    pub fn open(
        &self,
        operation: AclOperation,
        resource: Resource<'_>,
    ) -> Result<&'a MetadataCache, ErrorCode> {
        self.guard.check(operation, resource).map(|()| self.metadata)
    }

    /// The delegation tokens that the client, whose principal is `who`, may see with their secrets.
    pub fn tokens(&self, who: &Principal) -> impl Iterator<Item = &'a DelegationTokenRecord> {
        let guard = self.guard;
        let who = who.to_string();
        self.metadata.image.security.tokens().filter(move |token| {
            let id = Resource { kind: ResourceKind::DelegationToken, name: &token.token_id };
            let owner = Resource { kind: ResourceKind::User, name: &token.owner };
            tokens::holders(token).any(|holder| *holder == who)
                || guard.allows(AclOperation::Describe, id)
                || guard.allows(AclOperation::DescribeTokens, owner)
        })
    }

    /// The view without limits, if the client has this right on the cluster.
    pub fn lifted_by(&self, operation: AclOperation) -> Option<AuthorizedView<'a>> {
        let lifted = AuthorizedView { guard: self.guard.lifted(), ..*self };
        self.guard.allows(operation, Resource::CLUSTER).then_some(lifted)
    }

    /// The topic with this name, if it exists.
    ///
    /// # Errors
    /// The client may not describe the name. That comes first, so it learns nothing of the topic.
    pub fn topic(&self, name: &str) -> Result<Option<Visible<'a>>, ErrorCode> {
        let metadata = self.open(AclOperation::Describe, Resource::topic(name))?;
        Ok(metadata.image.topic_named(name).map(|topic| (metadata, topic)))
    }

    /// The topic with this id.
    ///
    /// # Errors
    /// UNKNOWN_TOPIC_ID for every client, or the client lacks the right on the topic's name.
    pub fn topic_with_id(
        &self,
        operation: AclOperation,
        id: Uuid,
    ) -> Result<Visible<'a>, ErrorCode> {
        let topic = self.metadata.image.topic(id).ok_or(ErrorCode::UnknownTopicId)?;
        Ok((self.open(operation, Resource::topic(&topic.name))?, topic))
    }

    /// Whether the client may describe a name that no topic has.
    pub fn is_missing(&self, name: &str) -> bool {
        self.metadata.image.topic_named(name).is_none() && self.may_describe(name)
    }

    /// Whether a list for this client may name the topic.
    pub fn may_describe(&self, name: &str) -> bool {
        self.guard.allows(AclOperation::Describe, Resource::topic(name))
    }

    /// Like [`AuthorizedView::may_describe`], for a topic of which only the id is at hand.
    pub fn may_describe_id(&self, id: Uuid) -> bool {
        !self.guard.is_on()
            || self.metadata.image.topic(id).is_some_and(|it| self.may_describe(&it.name))
    }

    /// The topics that the client may describe, ascending by name from `first`.
    pub fn topics_from(self, first: &'a str) -> impl Iterator<Item = Visible<'a>> {
        let metadata = self.metadata;
        let from = (Bound::Included(first), Bound::Unbounded);
        let ids = metadata.image.topic_ids.range::<str, _>(from);
        let visible = ids.filter(move |(name, _)| self.may_describe(name));
        visible.filter_map(move |(_, id)| Some((metadata, metadata.image.topic(*id)?)))
    }

    /// Takes the topics on which the client lacks a right out of a request for a coordinator, and
    /// returns them with their errors. `named` gives a topic's name, or else its id.
    pub fn take_refused<T>(
        &self,
        operation: AclOperation,
        topics: &mut Vec<T>,
        named: impl Fn(&T) -> Result<&str, Uuid>,
    ) -> Vec<(T, ErrorCode)> {
        let mut refused = Vec::new();
        if self.guard.is_on() {
            for topic in std::mem::take(topics) {
                // An unknown id must not pass: the coordinator's shard may already know it.
                let verdict = match named(&topic) {
                    Ok(name) => self.guard.check(operation, Resource::topic(name)),
                    Err(id) => self.topic_with_id(operation, id).map(drop),
                };
                match verdict {
                    Ok(()) => topics.push(topic),
                    Err(code) => refused.push((topic, code)),
                }
            }
        }
        refused
    }

    /// The partition of the coordinators' topic that a group id or transactional id belongs to.
    ///
    /// # Errors
    /// The client lacks the right on that id, or as [`MetadataCache::coordinator_of`].
    pub fn coordinator_of(
        &self,
        operation: AclOperation,
        kind: CoordinatorKind,
        id: &str,
    ) -> Result<TopicPartition, ErrorCode> {
        self.open(operation, resource_of(kind, id))?.coordinator_of(kind, id)
    }

    /// Whether the topic of this kind of coordinator exists.
    pub fn has_coordinators(&self, kind: CoordinatorKind) -> bool {
        self.metadata.topics.named(kind.topic()).is_some()
    }

    /// The partitions of the coordinators' topic that this broker leads.
    pub(crate) fn own_coordinators(&self, kind: CoordinatorKind) -> Vec<TopicPartition> {
        let partitions = self.metadata.topics.named(kind.topic()).into_iter().flat_map(|topic| {
            let indexes = 0..topic.locations.len() as i32;
            indexes.map(|index| TopicPartition { topic: topic.name.id, index })
        });
        partitions
            .filter(|topic_partition| self.metadata.role(*topic_partition) == ReplicaRole::Leader)
            .collect()
    }

    /// Makes a function of the metadata cache from a function of this client's view, for a response
    /// that is built later. That view has the ACLs of the later time.
    pub fn later<A, R, F: FnOnce(&AuthorizedView<'_>, A) -> R>(
        &self,
        request: &Request<'_>,
        respond: F,
    ) -> impl FnOnce(&MetadataCache, A) -> R + use<A, R, F> {
        let api = request.api;
        let subject = self.guard.subject();
        move |metadata, responses| {
            let nobody = ringlog_metadata::access::Principal::ANONYMOUS;
            let guard = match &subject {
                Some(AclSubject { principal, host }) => {
                    metadata.policy().guard_of(api, principal, *host)
                }
                None => metadata.policy().guard_of(api, &nobody, [0; 4].into()).lifted(),
            };
            respond(&AuthorizedView { metadata, guard }, responses)
        }
    }
}

/// The resource that a coordinator's id stands for.
pub fn resource_of(kind: CoordinatorKind, id: &str) -> Resource<'_> {
    match kind {
        CoordinatorKind::Groups => Resource::group(id),
        CoordinatorKind::Transactions => Resource::transactional_id(id),
        CoordinatorKind::Shares => Resource::CLUSTER,
    }
}
