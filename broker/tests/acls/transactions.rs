//! A client with the right to one transactional id must not write into another id's transaction.

use ringlog_metadata::access::AclOperation::{Alter, Read, Write};
use ringlog_metadata::access::Resource;
use ringlog_wire::ErrorCode::{self, InvalidProducerIdMapping, InvalidTxnState};
use ringlog_wire::api::produce::{self, ProduceResponse};
use ringlog_wire::api::txn_offset_commit::{
    self, TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
    TxnOffsetCommitResponse,
};
use ringlog_wire::batch::BatchOptions;
use ringlog_wire::message::Message;

use super::{grant, guest, start, with};
use crate::common::client::produce_request;
use crate::common::records::{build, idempotent};
use crate::common::{Broker, Client, eventually, now_ms};
use crate::transactional_log::{End, Producer};
use crate::transactions::{init, settled};

/// Starts a broker on which the guest may use the topic `t`, the group `g` and the id `guest`.
fn start_with_guest() -> Broker {
    let broker = start();
    let topic = Resource::topic("t");
    let id = Resource::transactional_id("guest");
    grant(&broker, &[(Write, topic), (Read, topic), (Read, Resource::group("g")), (Write, id)]);
    init(&broker, "guest");
    broker
}

#[test]
fn a_writer_of_the_topic_cannot_add_a_batch_to_the_transaction_of_another() {
    let broker = start_with_guest();
    let topic = broker.client().create("t", 1);
    let mut owner = init(&broker, "owner");
    let id = owner.producer_id;
    let epoch = owner.epoch;
    let intrude = |version, epoch, sequence| {
        let records =
            build(BatchOptions::transactional(id, epoch, sequence), now_ms(), &[b"v-guest"]);
        let mut request = produce_request(-1, &topic, 0, records);
        request.transactional_id = Some("guest".into());
        let response: ProduceResponse = guest(&broker).call(&produce::API, version, &request);
        assert_eq!(response.errors(), [InvalidProducerIdMapping]);
    };
    assert_eq!(owner.produce(&broker, 12, &topic, 0, "v0"), ErrorCode::None);
    intrude(11, epoch, 1);
    intrude(12, epoch, 1);
    for records in [idempotent(id, epoch, 1, 1), idempotent(id, epoch + 1, 0, 1)] {
        assert_eq!(guest(&broker).produce(&topic, 0, records).error_code, InvalidTxnState);
    }
    assert_eq!(owner.produce(&broker, 12, &topic, 0, "v1"), ErrorCode::None);
    assert_eq!(owner.end(&broker, 4, true), ErrorCode::None);
    assert_eq!(settled(&broker, &topic, 0, 3).0, ["v0", "v1"]);
    // A refused batch must not make the first batch of the next transaction look out of order.
    intrude(12, epoch + 1, 0);
    assert_eq!(owner.produce(&broker, 12, &topic, 0, "v2"), ErrorCode::None);
}

#[test]
fn a_restarted_broker_learns_again_whose_transaction_is_open() {
    let broker = start_with_guest();
    let topic = broker.client().create("t", 1);
    let mut owner = init(&broker, "owner");
    assert_eq!(owner.produce(&broker, 12, &topic, 0, "v0"), ErrorCode::None);
    let broker = broker.restart();
    let is_final = |code: &ErrorCode| {
        !matches!(code, ErrorCode::NotEnoughReplicas | ErrorCode::NotLeaderOrFollower)
    };
    let options = BatchOptions::transactional(owner.producer_id, owner.epoch, 1);
    let mut request = produce_request(-1, &topic, 0, build(options, now_ms(), &[b"v-guest"]));
    request.transactional_id = Some("guest".into());
    let refusal = eventually("the guest's coordinator", || {
        let response: ProduceResponse = guest(&broker).call(&produce::API, 12, &request);
        Some(response.responses[0].partition_responses[0].error_code).filter(is_final)
    });
    let code = eventually("the owner's coordinator", || {
        Some(owner.produce(&broker, 12, &topic, 0, "v1")).filter(is_final)
    });
    assert_eq!((refusal, code), (InvalidProducerIdMapping, ErrorCode::None));
    assert_eq!(owner.end(&broker, 5, true), ErrorCode::None);
    assert_eq!(settled(&broker, &topic, 0, 3).0, ["v0", "v1"]);
}

#[test]
fn a_member_of_the_group_cannot_add_offsets_to_the_transaction_of_another() {
    let broker = start_with_guest();
    let mut admin = crate::groups::coordinator(&broker, "g");
    admin.create("t", 1);
    let owner = init(&broker, "owner");
    let commit = |client: &mut Client, id: &str| {
        let partitions = vec![with!(TxnOffsetCommitRequestPartition { committed_offset: 1 })];
        let request = with!(TxnOffsetCommitRequest {
            transactional_id: id.into(),
            group_id: "g".into(),
            producer_id: owner.producer_id,
            producer_epoch: owner.epoch,
            topics: vec![with!(TxnOffsetCommitRequestTopic { name: "t".into(), partitions })],
        });
        client.call::<_, TxnOffsetCommitResponse>(&txn_offset_commit::API, 5, &request).errors()
    };
    assert_eq!(commit(&mut admin, "owner"), []);
    assert_eq!(commit(&mut guest(&broker), "guest"), [InvalidProducerIdMapping]);
    assert_eq!(commit(&mut admin, "owner"), []);
}

#[test]
fn a_pattern_finds_only_visible_ids_and_may_not_be_costly() {
    use ringlog_wire::api::list_transactions::*;
    let broker = start_with_guest();
    init(&broker, "owner");
    let list = |pattern: &str| {
        let request =
            with!(ListTransactionsRequest { transactional_id_pattern: Some(pattern.into()) });
        let response: ListTransactionsResponse = guest(&broker).call(&API, 2, &request);
        let ids = response.transaction_states.into_iter().map(|it| it.transactional_id);
        (response.error_code, ids.collect::<Vec<_>>())
    };
    assert_eq!(list("(?i)GUEST|OWNER"), (ErrorCode::None, vec!["guest".into()]));
    for costly in ["(?i)[ -\u{10FFFF}]".into(), r"\pL".repeat(17), "a".repeat(5000)] {
        assert_eq!(list(&costly).0, ErrorCode::InvalidRegularExpression);
    }
}

#[test]
fn an_operator_cannot_abort_a_live_transaction_whose_id_is_hidden() {
    use ringlog_wire::api::list_transactions::{self, *};
    let broker = start_with_guest();
    grant(&broker, &[(Alter, Resource::CLUSTER)]);
    let topic = broker.client().create("t", 1);
    let mut owner = init(&broker, "owner");
    assert_eq!(owner.produce(&broker, 12, &topic, 0, "v0"), ErrorCode::None);
    let abort = End::abort(Producer { id: owner.producer_id, epoch: owner.epoch });
    assert_eq!(abort.write(&mut guest(&broker), &topic, &[0]), [ErrorCode::ConcurrentTransactions]);
    // Only brokers may ask the question that can fence a producer.
    let request = with!(ListTransactionsRequest { questions: vec![Default::default()] });
    let response: ListTransactionsResponse =
        guest(&broker).call(&list_transactions::API, 0, &request);
    assert_eq!(response.error_code, ErrorCode::ClusterAuthorizationFailed);
    assert_eq!(owner.end(&broker, 5, true), ErrorCode::None);
    assert_eq!(settled(&broker, &topic, 0, 2).0, ["v0"]);
}
