//! The table of the APIs that Ringlog serves. One row holds all that the broker has to know about
//! an API before its handler runs.
//!
//! The connections, the answer to ApiVersions and `docs/reference/apis.md` all read this table.

use ringlog_metadata::access::AclOperation;
use ringlog_metadata::access::AclOperation::{
    Alter, AlterConfigs, ClusterAction, Describe, DescribeConfigs,
};
use ringlog_wire::activity;
use ringlog_wire::api::{self as wire, Api};
use ringlog_wire::link;
use ringlog_wire::message::Message;
use ringlog_wire::mirror;

use self::ApiHandler::{Fetch, Produce, Share};
use self::ForwardingMode::{AfterChecks, Always, Never};
use self::HandlerFunction::{Plain, Stateless, Viewing};
use super::{
    AuthorizedView, HandlerOutcome, MetadataCache, Request, acls, add_offsets_to_txn,
    add_partitions_to_txn, alter_configs, alter_replica_log_dirs, api_versions, client_quotas,
    consumer_group_describe, consumer_group_heartbeat, delegation_tokens, delete_groups,
    delete_records, denied, describe_cluster, describe_configs, describe_groups, describe_log_dirs,
    describe_producers, describe_share_group_offsets, describe_topic_partitions,
    describe_transactions, end_txn, find_coordinator, forward, heartbeat, init_producer_id,
    join_group, leave_group, list_config_resources, list_groups, list_offsets, list_transactions,
    metadata, offset_commit, offset_delete, offset_fetch, offset_for_leader_epoch, sasl,
    scram_credentials, screens, share_group_describe, share_group_heartbeat, share_group_offsets,
    sync_group, txn_offset_commit, write_txn_markers,
};
use crate::controller::{ControllerCall, Handled};
use crate::cost::RequestCostLimit;
use crate::mirrors;
use crate::pieces::{ListLayout, PIECE_BYTES};
use crate::right::RequiredRight::{Nothing, Screened, Viewed};
use crate::right::{Refuse, RequiredRight};
use crate::share_state::ShareStateApi;
use crate::{controller, share_state};

/// The code that handles the requests of an API.
#[derive(Clone, Copy, Debug)]
pub enum ApiHandler {
    /// `node::requests` runs the request, because its records borrow from the receive buffer.
    Produce,
    /// `node::requests` runs the request, because it borrows from the receive buffer.
    Fetch,
    /// `node::shares` runs the request, which is a ShareFetch or a ShareAcknowledge.
    Share,
    /// `node::replication` runs the request, which is a report on a peer link and gets no
    /// response.
    Link,
    /// A function decides what the shard has to do.
    Function(HandlerFunction),
}

/// A handler that turns a request into a [`HandlerOutcome`].
#[derive(Clone, Copy, Debug)]
pub enum HandlerFunction {
    /// A function of the request and of the shard's view of the cluster.
    Plain(fn(&MetadataCache, &Request<'_>) -> HandlerOutcome),
    /// A function of the request alone.
    Stateless(fn(&Request<'_>) -> HandlerOutcome),
    /// A function of the request and of what its client may see.
    Viewing(fn(&AuthorizedView<'_>, &Request<'_>) -> HandlerOutcome),
}

impl HandlerFunction {
    /// Runs the handler.
    pub fn run(self, metadata: &MetadataCache, request: &Request<'_>) -> HandlerOutcome {
        match self {
            Plain(handle) => handle(metadata, request),
            Stateless(handle) => handle(request),
            Viewing(handle) => handle(&AuthorizedView::new(metadata, request), request),
        }
    }
}

/// The code that handles the requests of an API on the controller listener.
#[derive(Clone, Copy, Debug)]
pub enum ControllerHandler {
    /// A function of the request and of the controller.
    Plain(fn(&mut ControllerCall<'_>, &Request<'_>) -> Handled),
    /// The controller thread runs the request inside the envelope.
    Envelope,
}

/// Kafka's two kinds of listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListenerKind {
    /// A listener for clients and other brokers.
    Broker,
    /// The listener of a cluster's controller.
    Controller,
}

/// Whether a broker forwards a request to the active controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForwardingMode {
    /// The broker answers the request itself.
    Never,
    /// The broker forwards the request as it is.
    Always,
    /// The handler checks the request, and forwards the parts that are meant for the controller.
    AfterChecks,
}

const DESCRIBES_SETTINGS: &str = "DescribeConfigs on the topic, the group or the cluster";

/// One API that Ringlog serves.
#[derive(Clone, Copy, Debug)]
pub struct ApiSpec {
    /// Its key, name and versions.
    pub api: &'static Api,
    /// What a client needs on a broker.
    pub right: RequiredRight,
    /// What a client needs on the controller listener.
    pub controller_right: RequiredRight,
    /// What a request may cost.
    pub limit: RequestCostLimit,
    /// The list at which a broker cuts a long request into pieces.
    list: Option<&'static ListLayout>,
    /// The code that handles it on a broker.
    handler: Option<ApiHandler>,
    /// The code that handles it on the controller listener.
    pub controller: Option<ControllerHandler>,
    /// Whether it goes to the controller.
    pub forwarding: ForwardingMode,
    /// Whether a reply can have megabytes. A connection's next request waits for such a reply, as
    /// it waits for every reply in Kafka.
    pub has_large_response: bool,
    /// Makes the reply to a version that is not served, from the request's correlation id. Without
    /// it, such a request closes the connection.
    pub unsupported_version: Option<fn(i32) -> Vec<u8>>,
}

/// Makes a handler from a function that takes the decoded body as its third argument. A malformed
/// body closes the connection.
macro_rules! decoded {
    ($handle:path) => {
        |metadata, request| match Message::read(request.version, request.body) {
            Ok(body) => $handle(metadata, request, body),
            Err(error) => HandlerOutcome::malformed(request.api, error),
        }
    };
}

/// The right to do one of `operations` on the cluster.
const fn cluster(operations: &'static [AclOperation], refuse: Refuse) -> RequiredRight {
    RequiredRight::Cluster(operations, refuse)
}

/// A row of an API that brokers serve. The build fails if the right is left to a handler that could
/// reach the metadata cache without a check.
const fn served(api: &'static Api, right: RequiredRight, handler: ApiHandler) -> ApiSpec {
    let is_function = matches!(handler, ApiHandler::Function(_));
    assert!(is_function || !matches!(right, Screened(..)), "only a function gets a screened body");
    let checks_itself =
        matches!(handler, ApiHandler::Function(Viewing(_)) | Produce | Fetch | Share);
    assert!(checks_itself == matches!(right, Viewed(_)), "the handler must fit the right");
    assert!(!matches!(right, RequiredRight::Checked(_)), "on a broker, the handler takes a view");
    ApiSpec { handler: Some(handler), ..unserved(api, right) }
}

/// Like [`served`], for an API whose handler is a function.
const fn row(api: &'static Api, right: RequiredRight, function: HandlerFunction) -> ApiSpec {
    served(api, right, ApiHandler::Function(function))
}

/// A row of an API that brokers always forward to the controller.
const fn forwarded(
    api: &'static Api,
    right: RequiredRight,
    handle: fn(&mut ControllerCall<'_>, &Request<'_>) -> Handled,
) -> ApiSpec {
    ApiSpec {
        forwarding: Always,
        ..row(api, right, Stateless(forward::handle)).and_controllers(handle)
    }
}

/// A row of an API that only controllers serve.
const fn only_controllers(
    api: &'static Api,
    right: RequiredRight,
    handle: fn(&mut ControllerCall<'_>, &Request<'_>) -> Handled,
) -> ApiSpec {
    unserved(api, right).and_controllers(handle)
}

const fn unserved(api: &'static Api, right: RequiredRight) -> ApiSpec {
    ApiSpec {
        api,
        right,
        controller_right: right,
        limit: RequestCostLimit::of(api),
        list: ListLayout::of(api),
        handler: None,
        controller: None,
        forwarding: Never,
        has_large_response: false,
        unsupported_version: None,
    }
}

impl ApiSpec {
    const fn and_controllers(
        self,
        handle: fn(&mut ControllerCall<'_>, &Request<'_>) -> Handled,
    ) -> ApiSpec {
        self.and_controllers_with(self.right, handle)
    }

    /// Like [`ApiSpec::and_controllers`], for an API that needs another right on a controller.
    const fn and_controllers_with(
        self,
        controller_right: RequiredRight,
        handle: fn(&mut ControllerCall<'_>, &Request<'_>) -> Handled,
    ) -> ApiSpec {
        assert!(!matches!(controller_right, Viewed(_)), "a controller has no views");
        ApiSpec { controller: Some(ControllerHandler::Plain(handle)), controller_right, ..self }
    }

    /// Whether this kind of listener serves the API.
    #[inline]
    pub fn is_served_by(&self, listener: ListenerKind) -> bool {
        match listener {
            ListenerKind::Broker => self.handler.is_some(),
            ListenerKind::Controller => self.controller.is_some(),
        }
    }

    /// Whether a controller accepts the request inside an envelope. Apache brokers also forward
    /// AllocateProducerIds, which Ringlog's brokers do not serve.
    pub fn may_be_forwarded(&self) -> bool {
        self.forwarding != Never || *self.api == wire::allocate_producer_ids::API
    }

    const fn forwarded_after_checks(self) -> ApiSpec {
        ApiSpec { forwarding: AfterChecks, ..self }
    }

    const fn large_request(self) -> ApiSpec {
        ApiSpec { limit: self.limit.twice_the_bytes(), ..self }
    }

    const fn for_all_replicas(self) -> ApiSpec {
        ApiSpec { limit: RequestCostLimit::for_all_replicas(self.api), ..self }
    }

    const fn large_response(self) -> ApiSpec {
        ApiSpec { has_large_response: true, ..self }
    }

    const fn any_version(self, response: fn(i32) -> Vec<u8>) -> ApiSpec {
        ApiSpec { unsupported_version: Some(response), ..self }
    }

    /// The code that handles a request on a broker's listener, which must serve this API.
    #[inline]
    pub fn handler(&self) -> ApiHandler {
        self.handler.expect("a broker serves this row")
    }

    /// The list of a request that a broker has to cut into pieces. [`ApiSpec::limit`] then applies
    /// to each piece.
    #[inline]
    pub fn long_list(&self, request: &Request<'_>) -> Option<&'static ListLayout> {
        self.list.filter(|list| list.is_long(request))
    }

    /// Whether a request of this many bytes may be cut into pieces for its size.
    pub fn is_long_at(&self, bytes: usize) -> bool {
        self.list.is_some() && bytes > PIECE_BYTES
    }

    /// Whether a request is a report on a peer link.
    #[inline]
    pub fn is_link(&self) -> bool {
        matches!(self.handler, Some(ApiHandler::Link))
    }

    /// Whether a request reads records, and so may wait for them.
    #[inline]
    pub fn reads_records(&self) -> bool {
        matches!(self.handler, Some(Fetch | Share))
    }

    /// Whether a request has to wait until the shard has memory for its records. All other requests
    /// are served even when memory is short.
    #[inline]
    pub fn waits_for_memory(&self) -> bool {
        matches!(self.handler, Some(Produce))
    }
}

/// Every API that is served, ascending by key.
#[rustfmt::skip]
pub static TABLE: &[ApiSpec] = &[
    served(&wire::produce::API,
        Viewed("Write on the topic, and on the transactional id of transactional records"),
        Produce),
    served(&wire::fetch::API,
        Viewed("Read on the topic; for a follower, ClusterAction on the cluster"), Fetch)
        .and_controllers_with(cluster(&[ClusterAction], denied::fetch), controller::fetch)
        .large_response(),
    row(&wire::list_offsets::API, Viewed("Describe on the topic"),
        Viewing(decoded!(list_offsets::handle))),
    row(&wire::metadata::API,
        Viewed("Describe on the topic; to create it, also Create on it or on the cluster"),
        Viewing(decoded!(metadata::handle))).large_request().large_response(),
    row(&wire::offset_commit::API, Viewed("Read on the group and on the topic"),
        Viewing(decoded!(offset_commit::handle))),
    row(&wire::offset_fetch::API, Viewed("Describe on the group and on the topic"),
        Viewing(decoded!(offset_fetch::handle))).large_response(),
    row(&wire::find_coordinator::API, Viewed("Describe on the group or the transactional id"),
        Viewing(decoded!(find_coordinator::handle))),
    row(&wire::join_group::API, Viewed("Read on the group"), Viewing(decoded!(join_group::handle)))
        .large_response(),
    row(&wire::heartbeat::API, Viewed("Read on the group"), Viewing(decoded!(heartbeat::handle))),
    row(&wire::leave_group::API, Viewed("Read on the group"),
        Viewing(decoded!(leave_group::handle))),
    row(&wire::sync_group::API, Viewed("Read on the group"), Viewing(decoded!(sync_group::handle)))
        .large_request(),
    row(&wire::describe_groups::API, Viewed("Describe on the group"),
        Viewing(decoded!(describe_groups::handle))).large_response(),
    row(&wire::list_groups::API, Viewed("Describe on the group or on the cluster"),
        Viewing(decoded!(list_groups::handle))).large_response(),
    row(&wire::sasl_handshake::API, Nothing, Stateless(sasl::handshake))
        .and_controllers(sasl::handshake_on_controller),
    row(&wire::api_versions::API, Nothing, Plain(respond_to_api_versions))
        .and_controllers(respond_with_controller_versions)
        .any_version(api_versions::unsupported_version),
    ApiSpec { handler: Some(ApiHandler::Function(Plain(decoded!(crate::create_topics::handle)))),
        ..forwarded(&wire::create_topics::API, Screened("Create on the topic or on the cluster",
        screens::create_topics), controller::create_topics) }.large_response(),
    forwarded(&wire::delete_topics::API, Screened("Delete on the topic or on the cluster",
        screens::delete_topics), controller::delete_topics),
    row(&wire::delete_records::API, Viewed("Delete on the topic"),
        Viewing(decoded!(delete_records::handle))),
    row(&wire::init_producer_id::API,
        Viewed("Write on the transactional id; without one, IdempotentWrite or Write on any topic"),
        Viewing(decoded!(init_producer_id::handle))),
    row(&wire::offset_for_leader_epoch::API,
        Viewed("Describe on the topic, or ClusterAction on the cluster"),
        Viewing(decoded!(offset_for_leader_epoch::handle))),
    row(&wire::add_partitions_to_txn::API,
        Viewed("Write on the transactional id and on the topic; from version 4, ClusterAction"),
        Viewing(decoded!(add_partitions_to_txn::handle))),
    row(&wire::add_offsets_to_txn::API,
        Viewed("Write on the transactional id, and Read on the group"),
        Viewing(decoded!(add_offsets_to_txn::handle))),
    row(&wire::end_txn::API, Viewed("Write on the transactional id"),
        Viewing(decoded!(end_txn::handle))),
    row(&wire::write_txn_markers::API, cluster(&[ClusterAction, Alter], write_txn_markers::refuse),
        Plain(decoded!(write_txn_markers::handle))),
    row(&wire::txn_offset_commit::API,
        Viewed("Write on the transactional id, and Read on the group and on the topic"),
        Viewing(decoded!(txn_offset_commit::handle))),
    row(&wire::describe_acls::API, cluster(&[Describe], denied::describe_acls),
        Plain(decoded!(acls::describe)))
        .and_controllers(acls::describe_on_controller).large_response(),
    row(&wire::create_acls::API, cluster(&[Alter], denied::forwarded), Plain(acls::change))
        .and_controllers(acls::create).forwarded_after_checks(),
    row(&wire::delete_acls::API, cluster(&[Alter], denied::forwarded), Plain(acls::change))
        .and_controllers(acls::delete).forwarded_after_checks().large_response(),
    row(&wire::describe_configs::API, Viewed(DESCRIBES_SETTINGS),
        Viewing(decoded!(describe_configs::handle))).large_response()
        .and_controllers_with(RequiredRight::Checked(DESCRIBES_SETTINGS),
            describe_configs::handle_on_controller),
    row(&wire::alter_configs::API, Screened("AlterConfigs on the topic, the group or the cluster",
        screens::replace_configs), Plain(alter_configs::replace))
        .and_controllers(controller::replace_configs).forwarded_after_checks(),
    row(&wire::alter_replica_log_dirs::API, cluster(&[Alter], alter_replica_log_dirs::refuse),
        Plain(alter_replica_log_dirs::handle)),
    row(&wire::describe_log_dirs::API, cluster(&[Describe], denied::describe_log_dirs),
        Plain(decoded!(describe_log_dirs::handle))).large_response(),
    row(&wire::sasl_authenticate::API, Nothing, Stateless(sasl::authenticate))
        .and_controllers(sasl::authenticate_on_controller),
    forwarded(&wire::create_partitions::API, Screened("Alter on the topic",
        screens::create_partitions), controller::create_partitions),
    row(&wire::create_delegation_token::API, Viewed(delegation_tokens::CREATION_RIGHT),
        Viewing(delegation_tokens::create))
        .and_controllers_with(RequiredRight::Checked(delegation_tokens::CREATION_RIGHT),
            delegation_tokens::create_on_controller)
        .forwarded_after_checks(),
    row(&wire::renew_delegation_token::API, Nothing, Stateless(delegation_tokens::renew))
        .and_controllers(delegation_tokens::renew_on_controller).forwarded_after_checks(),
    row(&wire::expire_delegation_token::API, Nothing, Stateless(delegation_tokens::expire))
        .and_controllers(delegation_tokens::expire_on_controller).forwarded_after_checks(),
    row(&wire::describe_delegation_token::API,
        Viewed("for tokens of others, Describe on the token or DescribeTokens on its owner"),
        Viewing(delegation_tokens::describe)).large_response(),
    row(&wire::delete_groups::API, Viewed("Delete on the group"),
        Viewing(decoded!(delete_groups::handle))),
    forwarded(&wire::elect_leaders::API, cluster(&[Alter], denied::forwarded),
        controller::elect_leaders),
    row(&wire::incremental_alter_configs::API,
        Screened("AlterConfigs on the topic, the group or the cluster", screens::change_configs),
        Plain(alter_configs::change)).and_controllers(controller::change_configs)
        .forwarded_after_checks(),
    forwarded(&wire::alter_partition_reassignments::API, cluster(&[Alter], denied::forwarded),
        controller::reassign),
    forwarded(&wire::list_partition_reassignments::API, cluster(&[Describe], denied::forwarded),
        controller::list_moves),
    row(&wire::offset_delete::API, Viewed("Delete on the group, and Read on the topic"),
        Viewing(decoded!(offset_delete::handle))),
    row(&wire::describe_client_quotas::API, cluster(&[DescribeConfigs], denied::describe_quotas),
        Plain(client_quotas::describe)).large_response(),
    forwarded(&wire::alter_client_quotas::API, cluster(&[AlterConfigs], denied::forwarded),
        controller::alter_client_quotas),
    row(&wire::describe_user_scram_credentials::API, cluster(&[Describe], denied::describe_users),
        Plain(scram_credentials::describe)).large_response(),
    ApiSpec { handler: Some(ApiHandler::Function(Plain(decoded!(scram_credentials::forward)))),
        ..forwarded(&wire::alter_user_scram_credentials::API, cluster(&[Alter], denied::forwarded),
        scram_credentials::alter) },
    only_controllers(&wire::vote::API, cluster(&[ClusterAction], denied::vote), controller::vote),
    only_controllers(&wire::begin_quorum_epoch::API, cluster(&[ClusterAction], denied::epoch),
        controller::begin_epoch),
    only_controllers(&wire::end_quorum_epoch::API, cluster(&[ClusterAction], denied::epoch),
        controller::end_epoch),
    forwarded(&wire::describe_quorum::API, cluster(&[Describe], denied::forwarded),
        controller::describe_quorum),
    only_controllers(&wire::alter_partition::API,
        cluster(&[ClusterAction], denied::alter_partition), controller::alter_partition)
        .for_all_replicas(),
    forwarded(&wire::update_features::API, cluster(&[Alter], denied::forwarded),
        controller::update_features),
    ApiSpec { controller: Some(ControllerHandler::Envelope),
        ..unserved(&wire::envelope::API, cluster(&[ClusterAction], denied::envelope)) }
        .large_request(),
    only_controllers(&wire::fetch_snapshot::API, cluster(&[ClusterAction], denied::fetch_snapshot),
        controller::fetch_snapshot),
    row(&wire::describe_cluster::API, Nothing, Plain(decoded!(describe_cluster::handle)))
        .and_controllers_with(cluster(&[Alter], denied::describe_cluster),
        controller::describe_cluster),
    row(&wire::describe_producers::API, Viewed("Read on the topic"),
        Viewing(decoded!(describe_producers::handle))).large_response(),
    only_controllers(&wire::broker_registration::API,
        cluster(&[ClusterAction], denied::register_broker), controller::register_broker),
    only_controllers(&wire::broker_heartbeat::API, cluster(&[ClusterAction], denied::heartbeat),
        controller::heartbeat)
        .for_all_replicas(),
    forwarded(&wire::unregister_broker::API, cluster(&[Alter], denied::forwarded),
        controller::unregister_broker),
    row(&wire::describe_transactions::API, Viewed("Describe on the transactional id"),
        Viewing(decoded!(describe_transactions::handle))).large_response(),
    row(&wire::list_transactions::API, Viewed("Describe on the transactional id"),
        Viewing(decoded!(list_transactions::handle))).large_response(),
    only_controllers(&wire::allocate_producer_ids::API,
        cluster(&[ClusterAction], denied::producer_ids), controller::producer_ids),
    row(&wire::consumer_group_heartbeat::API,
        Viewed("Read on the group, and Describe on the subscribed topics"),
        Viewing(decoded!(consumer_group_heartbeat::handle))),
    row(&wire::consumer_group_describe::API,
        Viewed("Describe on the group and on its assigned topics"),
        Viewing(decoded!(consumer_group_describe::handle))).large_response(),
    only_controllers(&wire::controller_registration::API, cluster(&[ClusterAction], denied::status),
        controller::register_controller),
    only_controllers(&wire::assign_replicas_to_dirs::API,
        cluster(&[ClusterAction], denied::assign_directories), controller::assign_directories)
        .for_all_replicas(),
    row(&wire::list_config_resources::API,
        cluster(&[DescribeConfigs], denied::list_config_resources),
        Plain(decoded!(list_config_resources::handle))),
    row(&wire::describe_topic_partitions::API, Viewed("Describe on the topic"),
        Viewing(decoded!(describe_topic_partitions::handle))).large_request(),
    row(&wire::share_group_heartbeat::API,
        Viewed("Read on the group, and Describe on the subscribed topics"),
        Viewing(decoded!(share_group_heartbeat::handle))),
    row(&wire::share_group_describe::API,
        Viewed("Describe on the group and on its assigned topics"),
        Viewing(decoded!(share_group_describe::handle))).large_response(),
    served(&wire::share_fetch::API, Viewed("Read on the group and on the topic"), Share)
        .large_response(),
    served(&wire::share_acknowledge::API, Viewed("Read on the group and on the topic"), Share)
        .large_response(),
    forwarded(&wire::add_raft_voter::API, cluster(&[Alter], denied::forwarded),
        controller::add_voter),
    forwarded(&wire::remove_raft_voter::API, cluster(&[Alter], denied::forwarded),
        controller::remove_voter),
    only_controllers(&wire::update_raft_voter::API, cluster(&[ClusterAction], denied::update_voter),
        controller::update_voter),
    share_state::<share_state::Initialize>(),
    share_state::<share_state::Read>().large_response(),
    share_state::<share_state::Write>(),
    share_state::<share_state::Delete>(),
    share_state::<share_state::Summary>(),
    row(&wire::streams_group_heartbeat::API,
        Viewed("Read on the group, Describe on its topology's topics, and Create on missing ones"),
        Viewing(crate::streams_group_heartbeat::handle)),
    row(&wire::streams_group_describe::API,
        Viewed("Describe on the group and on its topology's topics"),
        Viewing(decoded!(crate::streams_group_describe::handle))).large_response(),
    row(&wire::describe_share_group_offsets::API, Viewed("Describe on the group and on the topic"),
        Viewing(decoded!(describe_share_group_offsets::handle))).large_response(),
    row(&wire::alter_share_group_offsets::API, Viewed("Read on the group and on the topic"),
        Viewing(decoded!(share_group_offsets::alter))).large_response(),
    row(&wire::delete_share_group_offsets::API,
        Viewed("Delete on the group, and Read on the topic"),
        Viewing(decoded!(share_group_offsets::delete))).large_response(),
    forwarded(&wire::unregister_controller::API, cluster(&[Alter], denied::forwarded),
        controller::unregister_controller),
];

/// The row of an API of the share coordinator.
const fn share_state<A: ShareStateApi>() -> ApiSpec {
    let right = cluster(&[ClusterAction], share_state::refuse::<A>);
    row(A::API, right, Plain(share_state::handle::<A>))
}

/// Ringlog's own API for peer links. It is not in [`TABLE`], because clients are not told of it.
static LINK: ApiSpec =
    served(&link::API, cluster(&[ClusterAction], denied::close), ApiHandler::Link);

/// Ringlog's own APIs for mirrors. Only the client [`mirror::CLIENT_ID`] and Ringlog's brokers are
/// told of them. A broker that runs a mirror's agent has ClusterAction.
#[rustfmt::skip]
static MIRRORS: [ApiSpec; 2] = [
    row(&mirror::ALTER, cluster(&[Alter, ClusterAction], denied::forwarded),
        Plain(decoded!(mirrors::alter)))
        .and_controllers(mirrors::alter_on_controller).forwarded_after_checks(),
    row(&mirror::DESCRIBE, cluster(&[Describe, ClusterAction], denied::describe_mirrors),
        Plain(decoded!(mirrors::describe))).large_response(),
];

/// Ringlog's own API for the traffic of clients. Only its commands and its console are told of it.
static ACTIVITY: ApiSpec = row(
    &activity::API,
    Viewed("Describe on the topic; for other users' clients, Describe on the cluster"),
    Viewing(decoded!(crate::activity::handle)),
)
.large_response();

/// One more than the largest key that the table has room for.
const KEYS: usize = 128;

/// The rows by their key. A key that is too large or appears twice fails the build.
static BY_KEY: [Option<&ApiSpec>; KEYS] = {
    let mut by_key = [None; KEYS];
    let mut at = 0;
    while at < TABLE.len() {
        let key = TABLE[at].api.key as usize;
        assert!(by_key[key].is_none(), "two rows have the same key");
        by_key[key] = Some(&TABLE[at]);
        at += 1;
    }
    by_key
};

/// The row of an API key, if this kind of listener serves it.
#[inline]
pub fn find(listener: ListenerKind, key: i16) -> Option<&'static ApiSpec> {
    let row = match BY_KEY.get(usize::try_from(key).ok()?) {
        Some(row) => (*row)?,
        None => MIRRORS.iter().chain([&LINK, &ACTIVITY]).find(|row| row.api.key == key)?,
    };
    row.is_served_by(listener).then_some(row)
}

fn served_by(listener: ListenerKind) -> impl Iterator<Item = &'static Api> {
    TABLE.iter().filter(move |row| row.is_served_by(listener)).map(|row| row.api)
}

/// Whether a request comes from a Ringlog node, whose client id is `ringlog-NODE-PURPOSE`.
fn is_from_ringlog(request: &Request<'_>) -> bool {
    let node_id = request.client_id.and_then(|id| id.strip_prefix("ringlog-")?.split_once('-'));
    node_id.is_some_and(|(node_id, _)| node_id.parse::<i32>().is_ok())
}

fn respond_to_api_versions(metadata: &MetadataCache, request: &Request<'_>) -> HandlerOutcome {
    let link = (is_from_ringlog(request) && metadata.config.cluster.pushes).then_some(LINK.api);
    let knows_mirrors =
        matches!(request.client_id, Some(mirror::CLIENT_ID | mirror::CONSOLE_CLIENT_ID));
    let mirrors = MIRRORS.iter().filter(|_| knows_mirrors).map(|row| row.api);
    let activity = activity::is_from_tool(request.client_id).then_some(ACTIVITY.api);
    let served = served_by(ListenerKind::Broker).chain(link).chain(mirrors).chain(activity);
    api_versions::handle(metadata, request, served)
}

fn respond_with_controller_versions(
    call: &mut ControllerCall<'_>,
    request: &Request<'_>,
) -> Handled {
    let mirrors = is_from_ringlog(request).then_some(&mirror::ALTER);
    let served = served_by(ListenerKind::Controller).chain(mirrors);
    api_versions::handle_on_controller(call, request, served)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_api_that_wire_lists_has_a_row_and_no_other_key_has_one() {
        assert!(served_by(ListenerKind::Broker).eq(wire::API_LIST));
        let own = [link::API.key, mirror::ALTER.key, mirror::DESCRIBE.key, activity::API.key];
        for key in (i16::MIN..=i16::MAX).filter(|key| !own.contains(key)) {
            assert_eq!(find(ListenerKind::Broker, key).map(|row| row.api), wire::find(key));
        }
        assert!(find(ListenerKind::Controller, wire::produce::API.key).is_none());
    }

    #[test]
    fn a_forwarded_api_is_served_by_controllers_and_can_fail_without_one() {
        for row in TABLE.iter().chain(&MIRRORS).filter(|row| row.forwarding != Never) {
            assert!(row.is_served_by(ListenerKind::Controller), "{}", row.api.name);
            // This panics for an API that has no error response.
            let _ = forward::refusals::ForwardableRequest::decode(row.api, row.api.max, &[]);
        }
    }
}
