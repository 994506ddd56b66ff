//! The table of the APIs that Ringlog serves. One row holds all that the broker has to know about
//! an API before its handler runs.
//!
//! The connections, the answer to ApiVersions and `docs/reference/apis.md` all read this table.

use ringlog_wire::api::{self as wire, Api};
use ringlog_wire::link;

use self::Forwarding::{AfterChecks, Always, Never};
use self::Handler::{Fetch, Plain, Produce, Stateless};
use super::controller::{self, Call, Handled};
use super::{
    Outcome, Request, World, acls, add_offsets_to_txn, add_partitions_to_txn, alter_configs,
    alter_replica_log_dirs, api_versions, client_quotas, consumer_group_describe,
    consumer_group_heartbeat, delegation_tokens, delete_groups, delete_records, describe_cluster,
    describe_configs, describe_groups, describe_log_dirs, describe_producers,
    describe_topic_partitions, describe_transactions, end_txn, find_coordinator, forward,
    heartbeat, init_producer_id, join_group, leave_group, list_config_resources, list_groups,
    list_offsets, list_transactions, metadata, offset_commit, offset_delete, offset_fetch,
    offset_for_leader_epoch, sasl, scram_credentials, sync_group, txn_offset_commit,
    write_txn_markers,
};

/// The code that handles the requests of an API.
#[derive(Clone, Copy, Debug)]
pub enum Handler {
    /// `node/data` runs the request, because its records borrow from the receive buffer.
    Produce,
    /// `node/data` runs the request, because it borrows from the receive buffer.
    Fetch,
    /// `node/replication` runs the request, which is a report on a peer link and gets no response.
    Link,
    /// A function of the request and of the shard's view of the cluster.
    Plain(fn(&World, &Request<'_>) -> Outcome),
    /// A function of the request alone.
    Stateless(fn(&Request<'_>) -> Outcome),
}

/// The code that handles the requests of an API on the controller listener.
#[derive(Clone, Copy, Debug)]
pub enum ControllerHandler {
    /// A function of the request and of the controller.
    Plain(fn(&mut Call<'_>, &Request<'_>) -> Handled),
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
pub enum Forwarding {
    /// The broker answers the request itself.
    Never,
    /// The broker forwards the request as it is.
    Always,
    /// The handler checks the request, and forwards the parts that are meant for the controller.
    AfterChecks,
}

/// One API that Ringlog serves.
#[derive(Clone, Copy, Debug)]
pub struct Row {
    /// Its key, name and versions.
    pub api: &'static Api,
    /// The code that handles it on a broker.
    handler: Option<Handler>,
    /// The code that handles it on the controller listener.
    pub controller: Option<ControllerHandler>,
    /// Whether it goes to the controller.
    pub forwarding: Forwarding,
    /// Whether a reply can have megabytes. A connection's next request waits for such a reply, as
    /// it waits for every reply in Kafka.
    pub has_large_reply: bool,
    /// Makes the reply to a version that is not served, from the request's correlation id. Without
    /// it, such a request closes the connection.
    pub unsupported_version: Option<fn(i32) -> Vec<u8>>,
}

const fn row(api: &'static Api, handler: Handler) -> Row {
    Row { handler: Some(handler), ..unserved(api) }
}

/// A row of an API that brokers always forward to the controller.
const fn forwarded(api: &'static Api, handle: fn(&mut Call<'_>, &Request<'_>) -> Handled) -> Row {
    Row { forwarding: Always, ..row(api, Stateless(forward::handle)).and_controllers(handle) }
}

/// A row of an API that only controllers serve.
const fn only_controllers(
    api: &'static Api,
    handle: fn(&mut Call<'_>, &Request<'_>) -> Handled,
) -> Row {
    unserved(api).and_controllers(handle)
}

const fn unserved(api: &'static Api) -> Row {
    Row {
        api,
        handler: None,
        controller: None,
        forwarding: Never,
        has_large_reply: false,
        unsupported_version: None,
    }
}

impl Row {
    const fn and_controllers(self, handle: fn(&mut Call<'_>, &Request<'_>) -> Handled) -> Row {
        Row { controller: Some(ControllerHandler::Plain(handle)), ..self }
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

    const fn forwarded_after_checks(self) -> Row {
        Row { forwarding: AfterChecks, ..self }
    }

    const fn large_reply(self) -> Row {
        Row { has_large_reply: true, ..self }
    }

    const fn any_version(self, reply: fn(i32) -> Vec<u8>) -> Row {
        Row { unsupported_version: Some(reply), ..self }
    }

    /// The code that handles a request on a broker's listener, which must serve this API.
    #[inline]
    pub fn handler(&self) -> Handler {
        self.handler.expect("a broker serves this row")
    }

    /// Whether a request is a report on a peer link.
    #[inline]
    pub fn is_link(&self) -> bool {
        matches!(self.handler, Some(Handler::Link))
    }

    /// Whether a request has to wait until the shard has memory for its records. All other requests
    /// are served even when memory is short.
    #[inline]
    pub fn waits_for_memory(&self) -> bool {
        matches!(self.handler, Some(Produce))
    }
}

/// Every API that is served, ascending by key.
pub static TABLE: &[Row] = &[
    row(&wire::produce::API, Produce),
    row(&wire::fetch::API, Fetch).and_controllers(controller::fetch).large_reply(),
    row(&wire::list_offsets::API, Plain(list_offsets::handle)),
    row(&wire::metadata::API, Plain(metadata::handle)).large_reply(),
    row(&wire::offset_commit::API, Plain(offset_commit::handle)),
    row(&wire::offset_fetch::API, Plain(offset_fetch::handle)).large_reply(),
    row(&wire::find_coordinator::API, Plain(find_coordinator::handle)),
    row(&wire::join_group::API, Plain(join_group::handle)).large_reply(),
    row(&wire::heartbeat::API, Plain(heartbeat::handle)),
    row(&wire::leave_group::API, Plain(leave_group::handle)),
    row(&wire::sync_group::API, Plain(sync_group::handle)),
    row(&wire::describe_groups::API, Plain(describe_groups::handle)).large_reply(),
    row(&wire::list_groups::API, Plain(list_groups::handle)).large_reply(),
    row(&wire::sasl_handshake::API, Stateless(sasl::handshake))
        .and_controllers(sasl::handshake_on_controller),
    row(&wire::api_versions::API, Plain(answer_api_versions))
        .and_controllers(answer_controller_versions)
        .any_version(api_versions::unsupported_version),
    forwarded(&wire::create_topics::API, controller::create_topics).large_reply(),
    forwarded(&wire::delete_topics::API, controller::delete_topics),
    row(&wire::delete_records::API, Plain(delete_records::handle)),
    row(&wire::init_producer_id::API, Plain(init_producer_id::handle)),
    row(&wire::offset_for_leader_epoch::API, Plain(offset_for_leader_epoch::handle)),
    row(&wire::add_partitions_to_txn::API, Plain(add_partitions_to_txn::handle)),
    row(&wire::add_offsets_to_txn::API, Plain(add_offsets_to_txn::handle)),
    row(&wire::end_txn::API, Plain(end_txn::handle)),
    row(&wire::write_txn_markers::API, Plain(write_txn_markers::handle)),
    row(&wire::txn_offset_commit::API, Plain(txn_offset_commit::handle)),
    row(&wire::describe_acls::API, Stateless(acls::describe)),
    row(&wire::create_acls::API, Stateless(acls::create)),
    row(&wire::delete_acls::API, Stateless(acls::delete)),
    row(&wire::describe_configs::API, Plain(describe_configs::handle)),
    row(&wire::alter_configs::API, Plain(alter_configs::replace))
        .and_controllers(controller::replace_configs)
        .forwarded_after_checks(),
    row(&wire::alter_replica_log_dirs::API, Plain(alter_replica_log_dirs::handle)),
    row(&wire::describe_log_dirs::API, Plain(describe_log_dirs::handle)).large_reply(),
    row(&wire::sasl_authenticate::API, Stateless(sasl::authenticate))
        .and_controllers(sasl::authenticate_on_controller),
    forwarded(&wire::create_partitions::API, controller::create_partitions),
    row(&wire::create_delegation_token::API, Stateless(delegation_tokens::create)),
    row(&wire::renew_delegation_token::API, Stateless(delegation_tokens::renew)),
    row(&wire::expire_delegation_token::API, Stateless(delegation_tokens::expire)),
    row(&wire::describe_delegation_token::API, Stateless(delegation_tokens::describe)),
    row(&wire::delete_groups::API, Plain(delete_groups::handle)),
    forwarded(&wire::elect_leaders::API, controller::elect_leaders),
    row(&wire::incremental_alter_configs::API, Plain(alter_configs::change))
        .and_controllers(controller::change_configs)
        .forwarded_after_checks(),
    forwarded(&wire::alter_partition_reassignments::API, controller::reassign),
    forwarded(&wire::list_partition_reassignments::API, controller::list_moves),
    row(&wire::offset_delete::API, Plain(offset_delete::handle)),
    row(&wire::describe_client_quotas::API, Stateless(client_quotas::describe)),
    row(&wire::alter_client_quotas::API, Plain(client_quotas::alter)),
    row(&wire::describe_user_scram_credentials::API, Stateless(scram_credentials::describe)),
    row(&wire::alter_user_scram_credentials::API, Stateless(scram_credentials::alter)),
    only_controllers(&wire::vote::API, controller::vote),
    only_controllers(&wire::begin_quorum_epoch::API, controller::begin_epoch),
    only_controllers(&wire::end_quorum_epoch::API, controller::end_epoch),
    forwarded(&wire::describe_quorum::API, controller::describe_quorum),
    only_controllers(&wire::alter_partition::API, controller::alter_partition),
    forwarded(&wire::update_features::API, controller::update_features),
    Row { controller: Some(ControllerHandler::Envelope), ..unserved(&wire::envelope::API) },
    only_controllers(&wire::fetch_snapshot::API, controller::fetch_snapshot),
    row(&wire::describe_cluster::API, Plain(describe_cluster::handle))
        .and_controllers(controller::describe_cluster),
    row(&wire::describe_producers::API, Plain(describe_producers::handle)).large_reply(),
    only_controllers(&wire::broker_registration::API, controller::register_broker),
    only_controllers(&wire::broker_heartbeat::API, controller::heartbeat),
    forwarded(&wire::unregister_broker::API, controller::unregister_broker),
    row(&wire::describe_transactions::API, Plain(describe_transactions::handle)).large_reply(),
    row(&wire::list_transactions::API, Plain(list_transactions::handle)).large_reply(),
    only_controllers(&wire::allocate_producer_ids::API, controller::producer_ids),
    row(&wire::consumer_group_heartbeat::API, Plain(consumer_group_heartbeat::handle)),
    row(&wire::consumer_group_describe::API, Plain(consumer_group_describe::handle)).large_reply(),
    only_controllers(&wire::controller_registration::API, controller::register_controller),
    only_controllers(&wire::assign_replicas_to_dirs::API, controller::assign_directories),
    row(&wire::list_config_resources::API, Plain(list_config_resources::handle)),
    row(&wire::describe_topic_partitions::API, Plain(describe_topic_partitions::handle)),
    forwarded(&wire::add_raft_voter::API, controller::add_voter),
    forwarded(&wire::remove_raft_voter::API, controller::remove_voter),
    only_controllers(&wire::update_raft_voter::API, controller::update_voter),
];

/// Ringlog's own API for peer links. It is not in [`TABLE`], because clients are not told of it.
static LINK: Row = row(&link::API, Handler::Link);

/// One more than the largest key that the table has room for.
const KEYS: usize = 128;

/// The rows by their key. A key that is too large or appears twice fails the build.
static BY_KEY: [Option<&Row>; KEYS] = {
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
pub fn find(listener: ListenerKind, key: i16) -> Option<&'static Row> {
    let row = match BY_KEY.get(usize::try_from(key).ok()?) {
        Some(row) => (*row)?,
        None => Some(&LINK).filter(|row| row.api.key == key)?,
    };
    row.is_served_by(listener).then_some(row)
}

fn served_by(listener: ListenerKind) -> impl Iterator<Item = &'static Api> {
    TABLE.iter().filter(move |row| row.is_served_by(listener)).map(|row| row.api)
}

fn answer_api_versions(world: &World, request: &Request<'_>) -> Outcome {
    // A broker's client id is `ringlog-NODE-PURPOSE`.
    let node_id = request.client_id.and_then(|id| id.strip_prefix("ringlog-")?.split_once('-'));
    let is_ringlog = node_id.is_some_and(|(node_id, _)| node_id.parse::<i32>().is_ok());
    let link = (is_ringlog && world.config.cluster.pushes).then_some(LINK.api);
    api_versions::handle(world, request, served_by(ListenerKind::Broker).chain(link))
}

fn answer_controller_versions(call: &mut Call<'_>, request: &Request<'_>) -> Handled {
    api_versions::handle_on_controller(call, request, served_by(ListenerKind::Controller))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_api_that_wire_lists_has_a_row_and_no_other_key_has_one() {
        assert!(served_by(ListenerKind::Broker).eq(wire::API_LIST));
        for key in (i16::MIN..=i16::MAX).filter(|key| *key != link::API.key) {
            assert_eq!(find(ListenerKind::Broker, key).map(|row| row.api), wire::find(key));
        }
        assert!(find(ListenerKind::Controller, wire::produce::API.key).is_none());
    }

    #[test]
    fn a_forwarded_api_is_served_by_controllers_and_can_fail_without_one() {
        for row in TABLE.iter().filter(|row| row.forwarding != Never) {
            assert!(row.is_served_by(ListenerKind::Controller), "{}", row.api.name);
            // This panics for an API that has no error response.
            let _ = forward::refusals::Forwardable::decode(row.api, row.api.max, &[]);
        }
    }
}
