//! What the replay makes of intact, outdated and damaged frames.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;

use ringlog_wire::Uuid;
use ringlog_wire::batch::{BatchBuilder, BatchOptions};

use super::*;
use crate::Disk;
use crate::sim::SimDisk;

const NAME: JournalName =
    JournalName { shard: 0, salt: 0x1234_5678_9abc_def0, kind: JournalKind::Cached };
const LOG: (Uuid, i32) = (Uuid([7; 16]), 3);
/// The size of each frame in these tests.
const SPAN: u64 = 88;

fn entry(base_offset: i64, end_offset: i64, position: u32, bytes: &[u8]) -> JournalEntry<'_> {
    JournalEntry { topic: LOG.0, partition: LOG.1, base_offset, end_offset, position, bytes }
}

/// A journal with the frames of these numbers. Each needs the two frames before it, and has its
/// number as its era and as the position of its entry.
fn journal(numbers: &[u64]) -> Vec<u8> {
    let frame = |&era: &u64| {
        let mut frame = FrameBuilder::default();
        frame.push(&entry(0, 1, era as u32, b"four"));
        let header =
            FrameHeader { sequence: era * SPAN, needed_from: era.saturating_sub(2) * SPAN, era };
        frame.finish(NAME.salt, header, 0).to_vec()
    };
    numbers.iter().flat_map(frame).collect()
}

fn read_files(
    files: &[Vec<u8>],
    fence: u64,
    mut visit: impl FnMut(JournalPortion<'_>),
) -> JournalDamage {
    let paths: Vec<_> = (0..files.len()).map(|number| number.to_string()).collect();
    let read_at = |path: &str, at: u64, into: &mut [u8]| {
        files[path.parse::<usize>().unwrap()].get(at as usize..).unwrap_or_default().read(into)
    };
    let fences = BTreeMap::from([(LOG, fence)]);
    let visit = |portion: JournalPortion<'_>| {
        visit(portion);
        Ok(())
    };
    read(NAME, &paths, &fences, read_at, visit).unwrap()
}

fn parse(bytes: &[u8], fence: u64) -> (Vec<u32>, u64, bool) {
    let files: Vec<_> = bytes.chunks(2 * SPAN as usize).rev().map(Vec::from).collect();
    let mut positions = Vec::new();
    let JournalDamage { lost_bytes, is_torn } = read_files(&files, fence, |portion| {
        positions.extend(portion.values().flatten().map(|it| it.position));
    });
    (positions, lost_bytes, is_torn)
}

#[test]
fn frames_of_an_earlier_lap_and_frames_before_a_fence_are_left_out() {
    assert_eq!(parse(&journal(&[5, 6, 2, 3, 4]), 0), (vec![4, 5, 6], 0, false));
    assert_eq!(parse(&journal(&[5, 6, 2, 3, 4]), 6), (vec![6], 0, false));
    // A power loss has left an old page in place of frame 5.
    assert_eq!(parse(&journal(&[0, 6, 2, 3, 4]), 0), (vec![4, 6], SPAN, false));
}

#[test]
fn any_damaged_byte_is_reported_and_costs_only_its_frame() {
    for at in SPAN..3 * SPAN {
        let mut bytes = journal(&[0, 1, 2]);
        bytes[at as usize] ^= 0x40;
        let expected =
            if at < 2 * SPAN { (vec![0, 2], SPAN, false) } else { (vec![0, 1], 0, true) };
        assert_eq!(parse(&bytes, 0), expected, "byte {at}");
    }
}

#[test]
fn a_large_journal_comes_in_small_portions_and_in_order() {
    let mut files = vec![Vec::new(); 3];
    let mut sequence = 0;
    for number in 0..240 {
        let mut frame = FrameBuilder::default();
        let bytes = vec![7; FRAME_BYTES_MAX - 1000 * (1 + number % 100)];
        frame.push(&entry(0, 1, number as u32, &bytes));
        let size = frame.size();
        let span = NAME.kind.span(size);
        let header = FrameHeader { sequence, needed_from: 0, era: 0 };
        files[2 - number / 80].extend(frame.finish(NAME.salt, header, span as usize - size));
        sequence += span;
    }
    let mut positions = Vec::new();
    let damage = read_files(&files, 0, |portion| {
        assert!(portion[&LOG].iter().map(|it| it.bytes.len()).sum::<usize>() < 18 << 20);
        positions.extend(portion[&LOG].iter().map(|it| it.position));
    });
    assert_eq!((positions, damage), ((0..240).collect(), JournalDamage::default()));
}

#[test]
fn the_files_of_this_version_and_of_the_last_are_found_and_a_loss_is_noticed() {
    let names = ["0.123456789abcdef0.cached", "0.123456789abcdef0.3.cached"];
    let listed = [3, 4].map(|number| NAME.path(number)).join("\n");
    let files = JournalFiles::of(names.map(String::from).into(), listed.as_bytes());
    assert_eq!((files.journals[&NAME].len(), files.missing), (2, vec![NAME.path(4)]));
}

#[test]
fn a_journal_may_end_anywhere() {
    let bytes = journal(&[0, 1, 2]);
    for end in 0..bytes.len() {
        assert_eq!(parse(&bytes[..end], 0).0.len(), end / SPAN as usize);
    }
}

#[test]
fn the_replay_touches_no_flushed_segment_and_creates_none() {
    for (snapshot, recovery_point) in [("snapshot", 0), ("removed", 10)] {
        let mut disk = SimDisk::new(1);
        let dir = Path::new("t-3");
        let path = |base, suffix| dir.join(crate::segment::file_name(base, suffix));
        disk.create_dir(dir).unwrap();
        for (base, suffix) in [(0, "log"), (10, "log"), (10, snapshot)] {
            disk.replace(&path(base, suffix), b"....").unwrap();
        }
        let entries = [(0, 10, 0), (10, 13, 6), (10, 11, 1), (10, 12, 3), (20, 21, 0)];
        let entries = entries.map(|(base, end, position)| entry(base, end, position, b"ab"));
        let mut restored = RestoredEntries::default();
        restored.write(&mut disk, dir, recovery_point, entries.into()).unwrap();
        let (written, missing) = ([10].into(), [20].into());
        assert_eq!(restored, RestoredEntries { bytes: 6, written, missing, skips_stored: false });
        let found = [0, 10, 20].map(|base| disk.content(&path(base, "log")));
        assert_eq!(found, [Some(&b"...."[..]), Some(b".abab\0ab"), None]);
    }
}

#[test]
fn a_snapshot_does_not_hide_entries_that_the_active_segment_lacks() {
    for (before, after) in [("", "abab"), ("aba\0\0", "abab\0"), ("other", "other")] {
        let mut disk = SimDisk::new(1);
        let dir = Path::new("t-3");
        let path = |base, suffix| dir.join(crate::segment::file_name(base, suffix));
        disk.create_dir(dir).unwrap();
        disk.replace(&path(0, "log"), before.as_bytes()).unwrap();
        disk.replace(&path(999, "snapshot"), b"").unwrap();
        let entries = vec![entry(0, 1, 0, b"ab"), entry(0, 2, 2, b"ab")];
        RestoredEntries::default().write(&mut disk, dir, 0, entries).unwrap();
        assert_eq!(disk.content(&path(0, "log")), Some(after.as_bytes()));
    }
}

#[test]
fn a_renamed_segment_gets_its_entries_and_an_empty_one_gets_no_others() {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.push(0, None, None, &[]);
    for (before, missing) in [(builder.finish(), &[][..]), (vec![0; 100], &[0])] {
        let mut disk = SimDisk::new(1);
        let dir = Path::new("t-3");
        let path = dir.join(crate::segment::file_name(9000, "log"));
        disk.create_dir(dir).unwrap();
        disk.replace(&path, &before).unwrap();
        let mut restored = RestoredEntries::default();
        restored.write(&mut disk, dir, 0, vec![entry(0, 2, before.len() as u32, b"ab")]).unwrap();
        assert_eq!(Vec::from_iter(restored.missing), missing);
        assert_eq!(disk.content(&path).unwrap().ends_with(b"ab"), missing.is_empty());
    }
}
