//! Tells a scan that passes through a log once from readers that come back for the same records.

/// The range of a log that was lately read from the disk.
#[derive(Clone, Copy, Debug, Default)]
pub struct ScannedRange {
    /// The first and the highest offset at which a read has begun.
    offsets: Option<(i64, i64)>,
    /// How many bytes the shard had read from its disks before the first of these reads.
    read_before: u64,
}

impl ScannedRange {
    /// Notes a disk read from `offset`, by a shard that has read `read_bytes` so far. If the read
    /// goes back into the range, returns about how large a cache would have saved it.
    pub fn note(&mut self, offset: i64, read_bytes: u64) -> Option<u64> {
        let restarted = ScannedRange { offsets: Some((offset, offset)), read_before: read_bytes };
        match &mut self.offsets {
            // A read can take several steps, so the same offset is no repetition.
            Some((_, last)) if offset >= *last => {
                *last = offset;
                None
            }
            Some((first, _)) if offset >= *first => {
                Some(read_bytes.saturating_sub(std::mem::replace(self, restarted).read_before))
            }
            Some(_) | None => {
                *self = restarted;
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_read_of_what_was_read_before_asks_for_a_cache() {
        let mut range = ScannedRange::default();
        for (offset, read_bytes, saved_by) in [
            (50, 1000, None),
            (50, 1000, None),
            (90, 1400, None),
            (50, 1900, Some(900)),
            (70, 2000, None),
            (10, 2100, None),
            (30, 2200, None),
            (20, 2300, Some(200)),
        ] {
            assert_eq!(range.note(offset, read_bytes), saved_by, "{offset} after {read_bytes}");
        }
    }
}
