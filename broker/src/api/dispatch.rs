//! From an API key to its handler.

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

/// Whether the reply may have megabytes. A connection has one such request in progress at a time,
/// as it has of every kind in Kafka.
pub fn may_answer_much(key: i16) -> bool {
    use ringlog_wire::api::*;
    let all = [
        consumer_group_describe::API.key,
        create_topics::API.key,
        describe_log_dirs::API.key,
        describe_groups::API.key,
        describe_producers::API.key,
        describe_transactions::API.key,
        fetch::API.key,
        join_group::API.key,
        list_groups::API.key,
        list_transactions::API.key,
        metadata::API.key,
        offset_fetch::API.key,
    ];
    all.contains(&key)
}

/// Hands a request other than Produce and Fetch to its handler.
pub fn dispatch(world: &World, request: &Request<'_>) -> Outcome {
    match request.api.key {
        key if world.config.cluster.is_some() && forward::is_forwarded(key) => {
            forward::handle(request)
        }
        2 => list_offsets::handle(world, request),
        3 => metadata::handle(world, request),
        8 => offset_commit::handle(world, request),
        9 => offset_fetch::handle(world, request),
        10 => find_coordinator::handle(world, request),
        11 => join_group::handle(world, request),
        12 => heartbeat::handle(world, request),
        13 => leave_group::handle(world, request),
        14 => sync_group::handle(world, request),
        15 => describe_groups::handle(world, request),
        16 => list_groups::handle(world, request),
        17 => sasl::handshake(request),
        18 => api_versions::handle(world, request),
        19 => create_topics::handle(world, request),
        20 => delete_topics::handle(request),
        21 => delete_records::handle(world, request),
        22 => init_producer_id::handle(world, request),
        23 => offset_for_leader_epoch::handle(world, request),
        24 => add_partitions_to_txn::handle(world, request),
        25 => add_offsets_to_txn::handle(world, request),
        26 => end_txn::handle(world, request),
        27 => write_txn_markers::handle(world, request),
        28 => txn_offset_commit::handle(world, request),
        29 => acls::describe(request),
        30 => acls::create(request),
        31 => acls::delete(request),
        32 => describe_configs::handle(world, request),
        33 => alter_configs::replace(world, request),
        34 => alter_replica_log_dirs::handle(world, request),
        35 => describe_log_dirs::handle(world, request),
        36 => sasl::authenticate(request),
        37 => create_partitions::handle(world, request),
        38 => delegation_tokens::create(request),
        39 => delegation_tokens::renew(request),
        40 => delegation_tokens::expire(request),
        41 => delegation_tokens::describe(request),
        42 => delete_groups::handle(world, request),
        43 => elect_leaders::handle(world, request),
        44 => alter_configs::change(world, request),
        45 => alter_partition_reassignments::handle(world, request),
        46 => list_partition_reassignments::handle(request),
        47 => offset_delete::handle(world, request),
        48 => client_quotas::describe(request),
        49 => client_quotas::alter(world, request),
        50 => scram_credentials::describe(request),
        51 => scram_credentials::alter(request),
        55 => describe_quorum::handle(request),
        57 => update_features::handle(request),
        60 => describe_cluster::handle(world, request),
        61 => describe_producers::handle(world, request),
        65 => describe_transactions::handle(world, request),
        66 => list_transactions::handle(world, request),
        68 => consumer_group_heartbeat::handle(world, request),
        69 => consumer_group_describe::handle(world, request),
        74 => list_config_resources::handle(world, request),
        75 => describe_topic_partitions::handle(world, request),
        key => Outcome::Close(format!("API key {key} has no handler")),
    }
}
