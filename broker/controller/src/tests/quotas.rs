//! The controller's side of quotas: their records, and the quota on mutations.

use ringlog_wire::ErrorCode::{self, InvalidRequest, ThrottlingQuotaExceeded};
use ringlog_wire::api::alter_client_quotas::{
    AlterClientQuotasRequest, EntityData, EntryData, OpData,
};
use ringlog_wire::api::create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic};
use ringlog_wire::api::create_topics::{CreatableTopic, CreateTopicsRequest};
use ringlog_wire::api::delete_topics::DeleteTopicsRequest;
use ringlog_wire::message::Message;

use super::{NOW_MS, decide, ids, serving};
use crate::decisions::{Batches, Controller};

const RATE: &str = "controller_mutation_rate";

fn entry(kind: &str, name: &str, ops: &[(&str, Option<f64>)]) -> EntryData {
    let op = |(key, value): &(&str, Option<f64>)| OpData {
        key: key.to_string(),
        value: value.unwrap_or_default(),
        remove: value.is_none(),
    };
    let entity = vec![EntityData { entity_type: kind.into(), entity_name: Some(name.into()) }];
    EntryData { entity, ops: ops.iter().map(op).collect() }
}

/// Returns the errors of the response, and how many records were written.
fn alter(controller: &mut Controller, entries: &[EntryData]) -> (Vec<ErrorCode>, usize) {
    let request = AlterClientQuotasRequest { entries: entries.to_vec(), validate_only: false };
    let (response, log) = decide(|out| controller.alter_client_quotas(NOW_MS, &request, out));
    (response.errors(), log.iter().filter(|line| line.contains("ClientQuota")).count())
}

#[test]
fn only_valid_changes_of_quotas_are_written() {
    let controller = &mut serving().0;
    let set = entry("user", "a", &[(RATE, Some(5.0))]);
    let dry = AlterClientQuotasRequest { entries: vec![set.clone()], validate_only: true };
    assert!(decide(|out| controller.alter_client_quotas(NOW_MS, &dry, out)).1.is_empty());
    assert_eq!(alter(controller, &[set.clone(), set.clone()]), (vec![InvalidRequest], 0));
    let refused = [
        entry("user", "b", &[(RATE, Some(5.0)), ("producer_byte_rate", Some(-1.0))]),
        entry("user", "c", &[(RATE, Some(5.0)), (RATE, None)]),
        entry("ip", "localhost", &[("connection_creation_rate", Some(5.0))]),
        set.clone(),
    ];
    assert_eq!(alter(controller, &refused), (vec![InvalidRequest; 3], 1));
    assert_eq!(alter(controller, &[set]), (vec![], 0), "the value is already set");
    let removal = entry("user", "a", &[(RATE, None), ("no_such_rate", None)]);
    assert_eq!(alter(controller, &[removal]), (vec![], 1));
    assert!(controller.image().quotas.is_empty());
}

#[test]
fn mutations_over_the_quota_are_refused_or_throttled() {
    let controller = &mut serving().0;
    alter(controller, &[entry("user", "a", &[(RATE, Some(1.0))])]);
    let ids = &mut ids(1);
    let out = &mut Batches::new();
    let mut create = |controller: &mut Controller, user, is_strict, names: &[&str]| {
        let topic = |name: &&str| CreatableTopic {
            name: name.to_string(),
            num_partitions: 20,
            replication_factor: 1,
            ..Default::default()
        };
        let topics = names.iter().map(topic).collect();
        let request = CreateTopicsRequest { topics, ..Default::default() };
        controller.with_mutation_quota(NOW_MS, user, "c", is_strict, |it| {
            it.create_topics(NOW_MS, &request, ids, &mut Batches::new()).errors()
        })
    };
    let refused = vec![ThrottlingQuotaExceeded];
    assert_eq!(create(controller, "a", true, &["t", "u"]), (refused.clone(), 9000));
    assert_eq!(create(controller, "a", false, &["u"]), (vec![], 29_000));
    assert_eq!(create(controller, "b", true, &["v"]), (vec![], 0));
    assert_eq!(create(controller, "a", true, &["__consumer_offsets"]), (vec![], 0));

    let topics = vec![CreatePartitionsTopic { name: "t".into(), count: 21, assignments: None }];
    let grow = CreatePartitionsRequest { topics, ..Default::default() };
    let grown = controller.with_mutation_quota(NOW_MS, "a", "c", true, |it| {
        it.create_partitions(NOW_MS, &grow, out).errors()
    });
    assert_eq!(grown, (refused.clone(), 29_000));
    let topic_names = vec!["t".into(), "u".into()];
    let delete = DeleteTopicsRequest { topic_names, ..Default::default() };
    let later = NOW_MS + 29_000;
    let deleted = controller.with_mutation_quota(later, "a", "c", true, |it| {
        it.delete_topics(later, &delete, out).errors()
    });
    assert_eq!(deleted, (refused, 20_000));
    let exists = |name| controller.image().topic_named(name).is_some();
    assert_eq!([exists("t"), exists("u")], [false, true]);
}
