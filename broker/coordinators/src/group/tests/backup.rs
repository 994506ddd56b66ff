//! The way of committed offsets into a restored log, and from there into the next backup.

use ringlog_ids::WallTime;
use ringlog_metadata::defaults::BrokerDefaults;
use ringlog_metadata::internal_topics::{CommittedOffsets, CoordinatorKind};
use ringlog_partition::tier::restore::offsets_segment;
use ringlog_wire::batch::Codecs;

use super::*;
use crate::{ClockReadings, CoordinatorMachine};

#[test]
fn the_pages_of_a_backup_have_each_restored_offset_once() {
    let entry = |group: i64, topic: &str, id, partitions| CommittedOffsets {
        group: format!("group-{group:04}"),
        topic: topic.into(),
        topic_id: uuid(id).to_string(),
        partitions: (0..partitions).map(|index| (index, group, format!("note {index}"))).collect(),
    };
    let of_group = |at| [entry(at, "a", 1, 4), entry(at, "ab", 3, 1), entry(at, "b", 2, 1)];
    let mut entries: Vec<_> = (0..300).flat_map(of_group).collect();
    let segment = offsets_segment(&entries, 7, WallTime::from_millis(1));
    assert!(segment.len() > 64 << 10, "it has several batches");
    let mut machine = CoordinatorMachine::new(
        CoordinatorKind::Groups,
        &BrokerDefaults::default(),
        ClockReadings::default(),
        &Default::default(),
    );
    crate::replay(&mut machine, &mut Codecs::new(), &segment, 0).unwrap();

    // The topic "ab" does not exist.
    entries.retain(|entry| entry.topic != "ab");
    for offsets_max in [1, 5, 6, usize::MAX] {
        let groups = machine.groups().unwrap();
        let mut found = Vec::new();
        let mut after = None;
        loop {
            let (page, next) =
                groups.page_of_offsets(after.as_ref(), offsets_max, &TestTopics::new());
            assert!(page.len() <= offsets_max);
            found.extend(page);
            after = next;
            if after.is_none() {
                break;
            }
        }
        assert_eq!(found, entries);
    }
}

#[test]
fn long_strings_make_a_page_shorter() {
    for (id_bytes, note_bytes) in [(30_000, 0), (1, 30_000)] {
        let entry = |group: i32| CommittedOffsets {
            group: group.to_string().repeat(id_bytes),
            topic: "a".into(),
            topic_id: uuid(1).to_string(),
            partitions: vec![(0, 0, "x".repeat(note_bytes))],
        };
        let segment = offsets_segment(&[entry(1), entry(2)], 7, WallTime::from_millis(1));
        let mut machine = CoordinatorMachine::new(
            CoordinatorKind::Groups,
            &BrokerDefaults::default(),
            ClockReadings::default(),
            &Default::default(),
        );
        crate::replay(&mut machine, &mut Codecs::new(), &segment, 0).unwrap();
        let (page, next) = machine.groups().unwrap().page_of_offsets(None, 100, &TestTopics::new());
        assert_eq!((page.len(), next.is_some()), (1, true));
    }
}
