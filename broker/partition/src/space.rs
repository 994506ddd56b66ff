//! Divides up the last free bytes of a volume. Three measures keep the broker working on a disk
//! that fills up:
//!
//! 1. Producers are refused while the *margin* is still free. The margin is left for committed
//!    offsets, transaction markers, indexes, metadata and compaction.
//! 2. When the margin is used up too, usually by another process, the *reserve* file shrinks in
//!    steps of 25 %.
//! 3. The last 25 % of the reserve is released only for a metadata change, DeleteRecords, a start
//!    or a stop.

/// The margin and the reserve are each 1/16 of the volume, up to their maximum sizes.
const VOLUME_SHARE: u64 = 16;
/// The largest margin, in bytes: about the room to compact one segment of the default size.
const MARGIN_BYTES_MAX: u64 = 1 << 30;
/// The largest reserve, in bytes: enough for recovery to write 4 small files for each of 4,000
/// partitions.
const RESERVE_BYTES_MAX: u64 = 64 << 20;

/// One measurement of a volume, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VolumeUsage {
    /// The size of the volume.
    pub total: u64,
    /// The free bytes that the broker can still use.
    pub free: u64,
    /// The size of the reserve file.
    pub reserved: u64,
}

impl VolumeUsage {
    /// The bytes that producers must leave free.
    pub fn margin(&self) -> u64 {
        (self.total / VOLUME_SHARE).min(MARGIN_BYTES_MAX)
    }

    /// The size of a complete reserve.
    pub fn reserve_max(&self) -> u64 {
        (self.total / VOLUME_SHARE).min(RESERVE_BYTES_MAX)
    }

    /// The bytes that producers may add. Refilling the reserve comes first.
    pub fn for_producers(&self) -> u64 {
        let missing = self.reserve_max().saturating_sub(self.reserved);
        self.free.saturating_sub(self.margin() + missing)
    }

    /// The bytes that must be available before refused producers resume, so that they are not
    /// refused again at once.
    pub fn resume_bytes(&self) -> u64 {
        self.reserve_max() / 4
    }

    /// Whether a cleaned segment may grow. The cleaner leaves the last part of the margin to
    /// offsets and metadata.
    pub fn has_space_for_cleaner(&self) -> bool {
        self.free >= self.reserve_max() / 4
    }

    /// The size that the reserve file should have now.
    pub fn reserve_wanted(&self) -> u64 {
        let quarter = self.reserve_max() / 4;
        if self.free < quarter / 2 {
            return self.reserved.saturating_sub(quarter).max(quarter).min(self.reserved);
        }
        // Keep more space free than one release frees, or the file would grow back at once.
        let spare = self.free.saturating_sub(2 * quarter);
        (self.reserved + spare).min(self.reserve_max())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const SMALL: VolumeUsage =
        VolumeUsage { total: 256 * MIB, free: 100 * MIB, reserved: 16 * MIB };

    #[test]
    fn producers_leave_the_margin_and_what_the_reserve_lacks() {
        assert_eq!(SMALL.for_producers(), 84 * MIB);
        assert_eq!(VolumeUsage { reserved: 4 * MIB, ..SMALL }.for_producers(), 72 * MIB);
        assert_eq!(VolumeUsage { free: 10 * MIB, ..SMALL }.for_producers(), 0);
        assert_eq!(VolumeUsage { total: 1 << 44, ..SMALL }.margin(), 1024 * MIB);
    }

    #[test]
    fn a_process_that_takes_every_free_byte_does_not_get_the_last_quarter() {
        let mut usage = VolumeUsage { free: 0, ..SMALL };
        for left in [12, 8, 4, 4] {
            usage.reserved = usage.reserve_wanted();
            assert_eq!(usage.reserved, left * MIB);
        }
    }

    #[test]
    fn the_reserve_grows_back_only_from_space_that_has_returned() {
        let released = VolumeUsage { free: 5 * MIB, reserved: 12 * MIB, ..SMALL };
        assert_eq!(released.reserve_wanted(), 12 * MIB);
        assert_eq!(VolumeUsage { free: 50 * MIB, ..released }.reserve_wanted(), 16 * MIB);
    }
}
