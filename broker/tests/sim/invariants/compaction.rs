//! A scan of the compacted topic finds every acknowledged update at its offset, or a later update
//! of the same key. Only a fault makes the topic unreadable.

use crate::history::History;

pub fn check(history: &History) {
    for (index, scan) in history.table.scans.iter().enumerate() {
        // Before the faults are over, a replica may show an old high watermark.
        let may_end_early = history.is_replicated && index + 1 < history.table.scans.len();
        for (id, update) in history.table.updates.iter().enumerate() {
            let Some(offset) = update.offset else { continue };
            if update.sent >= scan.span.start || history.may_lose(update.sent..scan.span.end) {
                continue;
            }
            let mut later = scan.records.range(offset + 1..);
            let is_kept = match scan.records.get(&offset) {
                Some(found) => *found == id,
                None if may_end_early && later.clone().next().is_none() => true,
                None => later.any(|(_, found)| history.table.updates[*found].key == update.key),
            };
            assert!(
                is_kept,
                "compaction: the update at offset {offset} is lost at {:?}",
                scan.span
            );
        }
    }
    for span in &history.table.unreadable {
        let mut faults = history.losses.iter().map(|loss| &loss.span);
        let is_excused = faults.any(|fault| fault.start <= span.end && span.start <= fault.end);
        assert!(is_excused, "compaction: a read fails on a sound disk at {span:?}");
    }
}
