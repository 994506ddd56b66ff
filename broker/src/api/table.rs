//! The table of the APIs that Ringlog serves. One row holds all that the broker has to know about
//! an API before its handler runs.
//!
//! The connections, the answer to ApiVersions and `docs/reference/apis.md` all read this table.

use ringlog_wire::api::{self as wire, Api};

use self::Forwarding::{AfterChecks, Always, Never};
use self::Handler::{Fetch, Plain, Produce, Stateless};
use super::{
    Outcome, Request, World, acls, add_offsets_to_txn, add_partitions_to_txn, alter_configs,
    alter_partition_reassignments, alter_replica_log_dirs, api_versions, client_quotas,
    consumer_group_describe, consumer_group_heartbeat, create_partitions, create_topics,
    delegation_tokens, delete_groups, delete_records, delete_topics, describe_cluster,
    describe_configs, describe_groups, describe_log_dirs, describe_producers, describe_quorum,
    describe_topic_partitions, describe_transactions, elect_leaders, end_txn, find_coordinator,
    forward, heartbeat, init_producer_id, join_group, leave_group, list_config_resources,
    list_groups, list_offsets, list_partition_reassignments, list_transactions, metadata,
    offset_commit, offset_delete, offset_fetch, offset_for_leader_epoch, sasl, scram_credentials,
    sync_group, txn_offset_commit, update_features, write_txn_markers,
};

/// The code that handles the requests of an API.
#[derive(Clone, Copy, Debug)]
pub enum Handler {
    /// `node/data` runs the request, because its records borrow from the receive buffer.
    Produce,
    /// `node/data` runs the request, because it borrows from the receive buffer.
    Fetch,
    /// A function of the request and of the shard's view of the cluster.
    Plain(fn(&World, &Request<'_>) -> Outcome),
    /// A function of the request alone.
    Stateless(fn(&Request<'_>) -> Outcome),
}

/// Kafka's two kinds of listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListenerKind {
    /// A listener for clients and other brokers.
    Broker,
    /// A listener named in `controller.listener.names`. Ringlog does not open these yet.
    Controller,
}

/// Whether a broker in a cluster forwards a request to the controller. A single node never does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Forwarding {
    /// The broker answers the request itself.
    Never,
    /// The broker forwards the request without running the handler.
    Always,
    /// The handler checks the request, and forwards it if it is valid and meant for the controller.
    AfterChecks,
}

/// One API that Ringlog serves.
#[derive(Clone, Copy, Debug)]
pub struct Row {
    /// Its key, name and versions.
    pub api: &'static Api,
    /// The kinds of listener that serve it.
    pub listeners: &'static [ListenerKind],
    /// The code that handles it, unless it is forwarded. See [`Row::handler_in`].
    handler: Handler,
    /// Whether it goes to the controller.
    pub forwarding: Forwarding,
    /// Whether a reply can have megabytes. A connection's next request waits for such a reply, as
    /// it waits for every reply in Kafka.
    pub has_large_reply: bool,
    /// Makes the reply to a version that is not served, from the request's correlation id. Without
    /// it, such a request closes the connection.
    pub unsupported_version: Option<fn(i32) -> Vec<u8>>,
}

const fn row(api: &'static Api, listeners: &'static [ListenerKind], handler: Handler) -> Row {
    Row {
        api,
        listeners,
        handler,
        forwarding: Never,
        has_large_reply: false,
        unsupported_version: None,
    }
}

impl Row {
    const fn forwarded(self, forwarding: Forwarding) -> Row {
        Row { forwarding, ..self }
    }

    const fn large_reply(self) -> Row {
        Row { has_large_reply: true, ..self }
    }

    const fn any_version(self, reply: fn(i32) -> Vec<u8>) -> Row {
        Row { unsupported_version: Some(reply), ..self }
    }

    /// The code that handles a request on this node: the API's own handler, or forwarding.
    #[inline]
    pub fn handler_in(&self, world: &World) -> Handler {
        match self.forwarding {
            Always if world.config.cluster.is_some() => Stateless(forward::handle),
            Always | AfterChecks | Never => self.handler,
        }
    }

    /// Whether a request has to wait until the shard has memory for its records. All other requests
    /// are served even when memory is short.
    #[inline]
    pub fn waits_for_memory(&self) -> bool {
        matches!(self.handler, Produce)
    }
}

const BROKER: &[ListenerKind] = &[ListenerKind::Broker];
const BOTH: &[ListenerKind] = &[ListenerKind::Broker, ListenerKind::Controller];

/// Every API that is served, ascending by key.
pub static TABLE: &[Row] = &[
    row(&wire::produce::API, BROKER, Produce),
    row(&wire::fetch::API, BOTH, Fetch).large_reply(),
    row(&wire::list_offsets::API, BROKER, Plain(list_offsets::handle)),
    row(&wire::metadata::API, BROKER, Plain(metadata::handle)).large_reply(),
    row(&wire::offset_commit::API, BROKER, Plain(offset_commit::handle)),
    row(&wire::offset_fetch::API, BROKER, Plain(offset_fetch::handle)).large_reply(),
    row(&wire::find_coordinator::API, BROKER, Plain(find_coordinator::handle)),
    row(&wire::join_group::API, BROKER, Plain(join_group::handle)).large_reply(),
    row(&wire::heartbeat::API, BROKER, Plain(heartbeat::handle)),
    row(&wire::leave_group::API, BROKER, Plain(leave_group::handle)),
    row(&wire::sync_group::API, BROKER, Plain(sync_group::handle)),
    row(&wire::describe_groups::API, BROKER, Plain(describe_groups::handle)).large_reply(),
    row(&wire::list_groups::API, BROKER, Plain(list_groups::handle)).large_reply(),
    row(&wire::sasl_handshake::API, BOTH, Stateless(sasl::handshake)),
    row(&wire::api_versions::API, BOTH, Plain(answer_api_versions))
        .any_version(api_versions::unsupported_version),
    row(&wire::create_topics::API, BOTH, Plain(create_topics::handle))
        .forwarded(Always)
        .large_reply(),
    row(&wire::delete_topics::API, BOTH, Stateless(delete_topics::handle)).forwarded(Always),
    row(&wire::delete_records::API, BROKER, Plain(delete_records::handle)),
    row(&wire::init_producer_id::API, BROKER, Plain(init_producer_id::handle)),
    row(&wire::offset_for_leader_epoch::API, BROKER, Plain(offset_for_leader_epoch::handle)),
    row(&wire::add_partitions_to_txn::API, BROKER, Plain(add_partitions_to_txn::handle)),
    row(&wire::add_offsets_to_txn::API, BROKER, Plain(add_offsets_to_txn::handle)),
    row(&wire::end_txn::API, BROKER, Plain(end_txn::handle)),
    row(&wire::write_txn_markers::API, BROKER, Plain(write_txn_markers::handle)),
    row(&wire::txn_offset_commit::API, BROKER, Plain(txn_offset_commit::handle)),
    row(&wire::describe_acls::API, BOTH, Stateless(acls::describe)),
    row(&wire::create_acls::API, BOTH, Stateless(acls::create)),
    row(&wire::delete_acls::API, BOTH, Stateless(acls::delete)),
    row(&wire::describe_configs::API, BOTH, Plain(describe_configs::handle)),
    row(&wire::alter_configs::API, BOTH, Plain(alter_configs::replace)).forwarded(AfterChecks),
    row(&wire::alter_replica_log_dirs::API, BROKER, Plain(alter_replica_log_dirs::handle)),
    row(&wire::describe_log_dirs::API, BROKER, Plain(describe_log_dirs::handle)).large_reply(),
    row(&wire::sasl_authenticate::API, BOTH, Stateless(sasl::authenticate)),
    row(&wire::create_partitions::API, BOTH, Plain(create_partitions::handle)).forwarded(Always),
    row(&wire::create_delegation_token::API, BOTH, Stateless(delegation_tokens::create)),
    row(&wire::renew_delegation_token::API, BOTH, Stateless(delegation_tokens::renew)),
    row(&wire::expire_delegation_token::API, BOTH, Stateless(delegation_tokens::expire)),
    row(&wire::describe_delegation_token::API, BOTH, Stateless(delegation_tokens::describe)),
    row(&wire::delete_groups::API, BROKER, Plain(delete_groups::handle)),
    row(&wire::elect_leaders::API, BOTH, Plain(elect_leaders::handle)).forwarded(Always),
    row(&wire::incremental_alter_configs::API, BOTH, Plain(alter_configs::change))
        .forwarded(AfterChecks),
    row(
        &wire::alter_partition_reassignments::API,
        BOTH,
        Plain(alter_partition_reassignments::handle),
    )
    .forwarded(Always),
    row(
        &wire::list_partition_reassignments::API,
        BOTH,
        Stateless(list_partition_reassignments::handle),
    )
    .forwarded(Always),
    row(&wire::offset_delete::API, BROKER, Plain(offset_delete::handle)),
    row(&wire::describe_client_quotas::API, BROKER, Stateless(client_quotas::describe)),
    row(&wire::alter_client_quotas::API, BOTH, Plain(client_quotas::alter)),
    row(&wire::describe_user_scram_credentials::API, BOTH, Stateless(scram_credentials::describe)),
    row(&wire::alter_user_scram_credentials::API, BOTH, Stateless(scram_credentials::alter)),
    row(&wire::describe_quorum::API, BOTH, Stateless(describe_quorum::handle)).forwarded(Always),
    row(&wire::update_features::API, BOTH, Stateless(update_features::handle)).forwarded(Always),
    row(&wire::describe_cluster::API, BOTH, Plain(describe_cluster::handle)),
    row(&wire::describe_producers::API, BROKER, Plain(describe_producers::handle)).large_reply(),
    row(&wire::describe_transactions::API, BROKER, Plain(describe_transactions::handle))
        .large_reply(),
    row(&wire::list_transactions::API, BROKER, Plain(list_transactions::handle)).large_reply(),
    row(&wire::consumer_group_heartbeat::API, BROKER, Plain(consumer_group_heartbeat::handle)),
    row(&wire::consumer_group_describe::API, BROKER, Plain(consumer_group_describe::handle))
        .large_reply(),
    row(&wire::list_config_resources::API, BROKER, Plain(list_config_resources::handle)),
    row(&wire::describe_topic_partitions::API, BROKER, Plain(describe_topic_partitions::handle)),
];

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
    let row = (*BY_KEY.get(usize::try_from(key).ok()?)?)?;
    row.listeners.contains(&listener).then_some(row)
}

fn answer_api_versions(world: &World, request: &Request<'_>) -> Outcome {
    let served = TABLE.iter().filter(|row| row.listeners.contains(&ListenerKind::Broker));
    api_versions::handle(world, request, served.map(|row| row.api))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_api_that_wire_lists_has_a_row_and_no_other_key_has_one() {
        assert!(TABLE.iter().map(|row| row.api).eq(wire::API_LIST));
        for key in i16::MIN..=i16::MAX {
            assert_eq!(find(ListenerKind::Broker, key).map(|row| row.api), wire::find(key));
        }
        assert!(find(ListenerKind::Controller, wire::produce::API.key).is_none());
    }

    #[test]
    fn a_forwarded_api_is_served_by_controllers_and_can_fail_without_one() {
        for row in TABLE.iter().filter(|row| row.forwarding != Never) {
            assert!(row.listeners.contains(&ListenerKind::Controller), "{}", row.api.name);
            // This panics for an API that has no error response.
            let _ = forward::refusals::Forwardable::decode(row.api, row.api.max, &[]);
        }
    }
}
