//! A fetch returns consecutive batches between the fetch offset and the high watermark. Each is
//! exactly as a producer sent it to this partition, and none is from an older topic of that name.

use crate::history::History;

pub fn check(history: &History) {
    for (partition, read) in history.all_reads() {
        let (at, Some(first)) = (&read.span, read.batches.first()) else { continue };
        let mut next = first.header.base_offset;
        assert!(
            (next..first.header.next_offset()).contains(&read.fetch_offset),
            "integrity: a fetch from {} of {partition:?} begins with {next} at {at:?}",
            read.fetch_offset
        );
        for batch in &read.batches {
            assert!(
                batch.header.base_offset == next,
                "integrity: offset {next} of {partition:?} is skipped at {at:?}"
            );
            let was_sent = |id| {
                history.batches.get::<usize>(id).is_some_and(|sent| {
                    (sent.partition, sent.header.crc) == (*partition, batch.header.crc)
                })
            };
            assert!(
                batch.id.is_none_or(was_sent),
                "integrity: nobody sent what offset {next} of {partition:?} holds at {at:?}"
            );
            next = batch.header.next_offset();
        }
        assert!(
            next <= read.high_watermark,
            "integrity: {partition:?} is read beyond its high watermark at {at:?}"
        );
    }
}
