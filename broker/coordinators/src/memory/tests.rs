//! The families of names, and who is refused when.

use super::*;

const LIMIT: usize = 1_000_000;
const KNOWN: AllocationPurpose = AllocationPurpose::Existing(0);

/// A coordinator that has loaded `bytes` of the family `flood-*`.
fn loaded(bytes: usize) -> MemoryMeter {
    let mut meter = MemoryMeter::new(CoordinatorKind::Groups, &CoordinatorMemory::default());
    meter.memory.set_limit(LIMIT);
    meter.insert("flood-0", bytes);
    meter.loaded();
    meter
}

/// Adds state until it is refused. Returns the bytes that were added, and the reason.
fn fill(meter: &mut MemoryMeter, name: &str, claim: AllocationPurpose) -> (usize, RefusalReason) {
    let before = meter.bytes();
    while meter.admit(name, claim, 100) {
        meter.insert(name, 100);
    }
    (meter.bytes() - before, meter.memory.take_refusal().expect("a refusal").reason)
}

#[test]
fn a_family_ends_where_names_begin_to_vary() {
    for (name, family) in [
        ("flink-job-3-1077", "flink-job-"),
        ("spark-kafka-source-fe81c2aa-driver-0", "spark-kafka-source-"),
        ("anonymous.dc0e7a52-11aa", "anonymous."),
        ("dc0e7a52-11aa", ""),
        ("cache-xkqzj", "cache-"),
        ("a.b.c.d.e", "a.b.c."),
        ("worker17", "worker"),
        ("feed", "feed"),
        (&"€".repeat(100), &"€".repeat(21)),
    ] {
        assert_eq!(holder::family(name, PrefixGranularity::Fine), family);
    }
}

#[test]
fn every_name_gets_the_limit_and_existing_state_also_gets_the_reserve() {
    for bytes in [0, LIMIT / 100 * 95, LIMIT + LIMIT / 2] {
        for name in ["flood-1", "flood-eu1-search", "orders"] {
            let mut meter = loaded(bytes);
            let free = LIMIT.saturating_sub(bytes);
            assert_eq!(fill(&mut meter, name, AllocationPurpose::New), (free, RefusalReason::Full));
            assert_eq!(fill(&mut meter, name, KNOWN), (300_000, RefusalReason::ReserveUsedUp));
            meter.resize(name, 30_000, 0);
            assert!(meter.admit(name, KNOWN, 30_000), "what is freed can be drawn again");
        }
    }
}

#[test]
fn a_flood_that_varies_the_middle_of_its_names_is_one_holder() {
    let mut meter = loaded(0);
    let letters = || 'a'..='z';
    for name in letters().flat_map(|a| letters().map(move |b| format!("test-{a}{b}-group"))) {
        meter.insert(&name, 2000);
    }
    assert_eq!(meter.memory.largest().expect("a holder").0.family, "test-");
}

#[test]
fn restarts_do_not_let_state_grow_for_ever() {
    let mut bytes = 0;
    for _ in 0..10 {
        bytes += fill(&mut loaded(bytes), "flood-1", KNOWN).0;
    }
    assert_eq!(bytes, 2 * LIMIT - LIMIT / 5);
    assert!(loaded(3 * LIMIT).admit("flood-1", KNOWN, 0), "a commit that adds nothing goes on");
}

#[test]
fn a_principal_that_looks_small_after_each_restart_does_not_shut_another_one_out() {
    let mut bytes = 0;
    for restart in 0..30 {
        let mut meter = loaded(bytes);
        meter.memory.set_requester(Some("User:greedy".into()));
        fill(&mut meter, "a", AllocationPurpose::New);
        fill(&mut meter, "a", KNOWN);
        meter.memory.set_requester(Some("User:other".into()));
        assert!(meter.admit("b", KNOWN, LIMIT / 1000), "after {restart} restarts");
        bytes = meter.bytes();
    }
    assert!(bytes <= 2 * LIMIT);
}

#[test]
fn one_group_is_bounded_while_memory_is_free() {
    let meter = loaded(0);
    meter.memory.set_limit(400 << 20);
    assert!(meter.admit("g", AllocationPurpose::Existing(99 << 20), 1 << 20));
    assert!(meter.admit("g", AllocationPurpose::Existing(200 << 20), 0));
    assert!(!meter.admit("g", AllocationPurpose::Existing(100 << 20), 1));
    assert_eq!(meter.memory.take_refusal().map(|it| it.reason), Some(RefusalReason::GroupTooLarge));
}

#[test]
fn a_dropped_coordinator_gives_its_memory_back() {
    let flood = loaded(LIMIT);
    let mut other = MemoryMeter::new(CoordinatorKind::Transactions, &flood.memory);
    other.insert("flood-1", 10);
    drop(flood);
    let (holder, held) = other.memory.largest().expect("a holder");
    assert_eq!(holder.to_string(), "transactional ids named flood-*");
    assert_eq!(held, MemoryHolderUsage { bytes: 10, count: 1 });
    assert!(other.admit("flood-2", AllocationPurpose::New, LIMIT / 2));
}

#[test]
fn one_principal_gets_all_and_others_still_get_their_floors() {
    let mut meter = loaded(0);
    meter.memory.set_requester(Some("User:greedy".into()));
    assert!(fill(&mut meter, "a", AllocationPurpose::New).0 > LIMIT - 100);
    fill(&mut meter, "a", KNOWN);
    for (requester, name, floor) in [(Some("User:b"), "b", 250_000), (None, "c", 125_000)] {
        meter.memory.set_requester(requester.map(Owner::from));
        assert!(!meter.admit("a", KNOWN, 100), "a group is charged to its owner");
        assert!(fill(&mut meter, name, AllocationPurpose::New).0.abs_diff(floor) < 200);
    }
    meter.resize("a", LIMIT + 250_000, 0);
    assert_eq!(&*meter.memory.largest_owner().expect("an owner").0, "User:b");
    meter.clear();
    assert_eq!((meter.bytes(), meter.memory.largest_owner()), (0, None));
}

#[test]
fn a_principal_that_takes_its_floor_and_the_reserve_leaves_a_floor_to_the_next() {
    let mut meter = loaded(LIMIT);
    meter.memory.set_requester(Some("User:greedy".into()));
    assert!(fill(&mut meter, "a", KNOWN).0 > LIMIT / 2);
    meter.memory.set_requester(Some("User:next".into()));
    assert!(fill(&mut meter, "b", AllocationPurpose::New).0 > LIMIT / 10);
}
