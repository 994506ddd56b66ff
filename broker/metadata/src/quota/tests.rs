//! The rules of quotas, with a given clock.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::buckets::{MEMBERS_MAX, MEMBERS_PER_GROUP_MAX};
use super::*;

const NOW: i64 = 1_800_000_000_000;
const WINDOW: QuotaWindow = QuotaWindow { sample_ms: 1000, burst_ms: 10_000 };

/// Reads an entity such as `user=alice,client-id`. A type without a name is its default.
fn entity(text: &str) -> QuotaEntity {
    let parts = text.split(',').filter(|part| !part.is_empty());
    QuotaEntity::new(parts.map(|it| it.split_once('=').map_or((it, None), |(a, b)| (a, Some(b)))))
}

fn quotas(quota: QuotaType, values: &[(&str, f64)]) -> ClientQuotas {
    let mut quotas = ClientQuotas::default();
    for (text, value) in values {
        quotas.apply(&ClientQuotas::record(&entity(text), quota.name(), Some(*value)));
    }
    quotas
}

fn meter(
    quotas: &ClientQuotas,
    buckets: &mut QuotaBuckets,
    user: &str,
    client_id: &str,
) -> QuotaMeter {
    QuotaMeter::new(quotas, user, client_id, |limit| buckets.get(limit))
}

#[test]
fn the_most_specific_quota_wins_in_kafkas_order() {
    let order = [
        "user=u,client-id=c",
        "user=u,client-id",
        "user=u",
        "user,client-id=c",
        "user,client-id",
        "user",
        "client-id=c",
        "client-id",
    ];
    let values: Vec<_> = order.into_iter().zip((1..).map(f64::from)).collect();
    let mut quotas = quotas(QuotaType::Produce, &values);
    for (text, value) in values {
        let found = quotas.of_client(QuotaType::Produce, "u", "c");
        assert_eq!(found.map(|limit| limit.value()), Some(value), "{text}");
        assert_eq!(quotas.of_client(QuotaType::Fetch, "u", "c"), None);
        quotas.apply(&ClientQuotas::record(&entity(text), QuotaType::Produce.name(), None));
    }
    assert_eq!(quotas, ClientQuotas::default());
}

#[test]
fn a_default_holds_for_each_name_and_a_missing_type_is_shared() {
    for (text, users_share, ids_share) in [
        ("user=u", false, true),
        ("user", false, true),
        ("user,client-id", false, false),
        ("user=u,client-id", false, false),
        ("client-id=c", true, false),
        ("client-id", true, false),
    ] {
        let quotas = quotas(QuotaType::Fetch, &[(text, 1.0)]);
        let limit = |user, id| quotas.of_client(QuotaType::Fetch, user, id);
        assert_eq!(limit("u", "c") == limit("v", "c"), users_share, "{text}");
        assert_eq!(limit("u", "c") == limit("u", "d"), ids_share, "{text}");
    }
    let by_default = quotas(QuotaType::Fetch, &[("client-id", 1.0)]);
    assert!(by_default.of_client(QuotaType::Fetch, "u", "").is_some(), "no id is no way out");
}

#[test]
fn an_address_is_found_however_it_is_written() {
    let values = [("ip=0:0:0:0:0:0:0:1", 1.0), ("ip=10.0.0.1", 2.0), ("ip", 3.0)];
    let quotas = quotas(QuotaType::Connections, &values);
    let limit = |text: &str| quotas.of_address(text.parse().unwrap()).unwrap();
    let found = ["::1", "::ffff:10.0.0.1", "10.0.0.0"].map(|text| limit(text).value());
    assert_eq!(found, [1.0, 2.0, 3.0]);
    assert_ne!(limit("10.0.0.2"), limit("10.0.0.3"));
}

#[test]
fn windows_follow_kafkas_settings() {
    assert_eq!(QuotaWindow::of_broker(&BTreeMap::new()), WINDOW);
    assert_eq!(QuotaWindow::of_controller(&BTreeMap::new()).burst_ms, 11_000);
    let set = [("quota.window.num", "4"), ("quota.window.size.seconds", " 2")];
    let set = set.map(|(name, value)| (name.to_string(), value.to_string())).into();
    assert_eq!(QuotaWindow::of_broker(&set), QuotaWindow { sample_ms: 2000, burst_ms: 6000 });
}

#[test]
fn ten_seconds_pass_at_once_and_the_rest_is_throttled() {
    let bucket = TokenBucket::new(QuotaType::Produce, 10_000.0, WINDOW);
    assert_eq!(bucket.record(NOW, 100_000), 0);
    assert_eq!(bucket.record(NOW, 300_000), 30_000);
    assert_eq!(bucket.wait_ms(NOW + 29_999), 1);
    assert_eq!(bucket.wait_ms(NOW + 30_000), 0);
    assert_eq!(bucket.record(NOW + 3_600_000, 110_000), 1000, "an idle hour saves only 10 s");
}

#[test]
fn a_client_that_never_waits_runs_up_at_most_five_minutes_for_the_others() {
    let bucket = TokenBucket::new(QuotaType::Produce, 1000.0, WINDOW);
    (0..10_000).for_each(|_| _ = bucket.record(NOW, 1000));
    assert_eq!(bucket.wait_ms(NOW), 301_000);
}

#[test]
fn extreme_values_do_not_overflow() {
    let window = QuotaWindow { sample_ms: i64::from(i32::MAX) * 1000, burst_ms: i64::MAX };
    for (quota, window) in [(QuotaType::Request, window), (QuotaType::Mutations, WINDOW)] {
        for value in [f64::MIN_POSITIVE, f64::MAX, f64::INFINITY] {
            let bucket = TokenBucket::new(quota, value, window);
            assert!(bucket.record(NOW, u64::MAX) <= bucket.record(NOW, u64::MAX));
            assert_eq!(bucket.grant(NOW) == 0, value < 1.0);
        }
    }
    assert_eq!(ThrottleTime::of(QuotaType::Produce, i64::MAX).map(|it| it.ms), Some(i32::MAX));
}

#[test]
fn a_refused_connection_is_not_counted() {
    let bucket = TokenBucket::new(QuotaType::Connections, 2.0, WINDOW);
    let admitted = |now| (0..100).filter(|_| bucket.record_within(now, 1, 0).is_some()).count();
    assert_eq!([admitted(NOW), admitted(NOW + 1000)], [20, 2]);
}

#[test]
fn threads_lose_none_of_each_others_use() {
    let bucket = TokenBucket::new(QuotaType::Produce, 1000.0, WINDOW);
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| (0..25_000).for_each(|_| _ = bucket.record(NOW, 1)));
        }
    });
    assert_eq!(bucket.wait_ms(NOW), 90_000);
}

#[test]
fn request_time_throttles_briefly_and_is_forgotten() {
    let quotas = quotas(QuotaType::Request, &[("user", 1.0)]);
    let meter = meter(&quotas, &mut QuotaBuckets::new(WINDOW), "u", "c");
    let worked = |now, ms: u64| meter.worked(now, ms * 1_000_000).map(|it| it.ms);
    assert_eq!(worked(NOW, 100), None, "1 % of 10 s");
    assert_eq!(worked(NOW, 2), Some(200));
    assert_eq!(worked(NOW, 60_000), Some(1000));
    assert_eq!(worked(NOW + 11_000, 0), None);
}

#[test]
fn consumers_that_share_a_quota_get_its_rate_and_none_starves() {
    let quotas = quotas(QuotaType::Fetch, &[("user", 1e6)]);
    let mut buckets = QuotaBuckets::new(WINDOW);
    let mut consumers = ["a", "b", "c"].map(|id| (meter(&quotas, &mut buckets, "u", id), NOW, 0));
    for now in NOW..NOW + 315_000 {
        for (meter, next, got) in consumers.iter_mut().filter(|it| it.1 <= now) {
            match meter.admit_fetch(now) {
                Ok(bytes) => {
                    meter.fetched(now, bytes);
                    *got += if now >= NOW + 15_000 { bytes } else { 0 };
                }
                Err(throttle) => *next = now + i64::from(throttle.ms),
            }
        }
    }
    let got = consumers.map(|it| it.2 / 1_000_000);
    assert!(got.iter().all(|megabytes| (95..=105).contains(megabytes)), "{got:?}");
}

#[test]
fn a_million_client_ids_neither_fill_memory_nor_reset_a_users_quota() {
    let quotas = quotas(QuotaType::Produce, &[("user=u", 1000.0), ("client-id", 1000.0)]);
    let mut buckets = QuotaBuckets::new(WINDOW);
    let user = |buckets: &mut QuotaBuckets, id| {
        buckets.get(quotas.of_client(QuotaType::Produce, "u", id).unwrap()).record(NOW, 20_000)
    };
    assert_eq!(user(&mut buckets, "first"), 10_000);
    let default = quotas.of_client(QuotaType::Produce, "v", "").unwrap();
    let mut record = |id: u32| {
        buckets.get(default.clone().for_each(None, Some(&id.to_string()))).record(NOW, 1000)
    };
    let unthrottled = (0..1_000_000).filter(|id| record(*id) == 0).count();
    assert_eq!(unthrottled, MEMBERS_PER_GROUP_MAX + 10, "the others share one bucket");
    assert_eq!(buckets.count(), MEMBERS_PER_GROUP_MAX + 2);
    buckets.sweep(NOW + 1000);
    assert_eq!(buckets.count(), 2, "the two that are not full again");
    assert_eq!(user(&mut buckets, "second"), 30_000);
}

#[test]
fn many_users_with_many_client_ids_are_bounded_too() {
    let default = QuotaLimit::new(QuotaType::Produce, entity("user,client-id"), 1.0);
    let mut buckets = QuotaBuckets::new(WINDOW);
    for number in 0..2 * MEMBERS_MAX {
        let user = (number % 50).to_string();
        let id = number.to_string();
        buckets.get(default.clone().for_each(Some(&user), Some(&id)));
    }
    assert_eq!(buckets.count(), MEMBERS_MAX + 50);
    let held = buckets.get(default.clone());
    buckets.sweep(NOW);
    assert_eq!(buckets.count(), 1);
    assert!(Arc::ptr_eq(&held, &buckets.get(default)));
}

#[test]
fn entities_and_values_are_checked() {
    for good in ["user=a", "client-id", "user,client-id=c", "ip=::1", "ip"] {
        assert_eq!(entity(good).check(), Ok(()), "{good}");
    }
    for bad in ["", "rack=a", "user=", "user=a,user=b", "ip,user"] {
        assert!(entity(bad).check().is_err(), "{bad}");
    }
    for (text, name, value, is_good) in [
        ("user", "producer_byte_rate", 1024.0, true),
        ("user", "request_percentage", 0.5, true),
        ("ip", "connection_creation_rate", 5.0, true),
        ("user", "connection_creation_rate", 5.0, false),
        ("ip", "producer_byte_rate", 5.0, false),
        ("user", "no_such_rate", 5.0, false),
        ("user", "consumer_byte_rate", 1.5, false),
        ("user", "consumer_byte_rate", 1e19, false),
        ("ip", "connection_creation_rate", 3e9, false),
        ("user", "controller_mutation_rate", 0.0, false),
        ("user", "request_percentage", f64::NAN, false),
    ] {
        assert_eq!(QuotaType::check(&entity(text), name, value).is_ok(), is_good, "{name}={value}");
    }
}
