//! The sizes and times of a journal's policy, and how they depend on each other. A [`Fraction`] is
//! a part of the journal's size, unless its comment names another whole.

use std::time::Duration;

use crate::journal::FILES;
use crate::{BLOCK_BYTES, CHUNK_SIZES};

/// One of this many equal parts.
#[derive(Clone, Copy)]
pub struct Fraction(u64);

impl Fraction {
    pub const fn of(self, whole: u64) -> u64 {
        whole / self.0
    }
}

/// The size of the largest frame. It stays in the CPU's cache between its copy, its checksum and
/// its write.
pub const FRAME_BYTES_MAX: usize = 256 << 10;
/// A flush is slower when the file has grown, so a flushed journal grows by the largest write.
pub const GROWTH_BYTES: u64 = CHUNK_SIZES[CHUNK_SIZES.len() - 1] as u64;

const _: () = assert!(FRAME_BYTES_MAX as u64 + BLOCK_BYTES <= GROWTH_BYTES, "a frame is one write");

/// A log has to store the records that lie this far back. The rest takes the new records meanwhile.
pub const OVERDUE: Fraction = Fraction(2);
/// One log may add this much at a time, and one pin covers its entries within as much.
pub const STRIDE: Fraction = Fraction(16);
/// New records leave this much free. A failed log cannot store its records, so its pin moves only
/// if there is room for a new copy of them.
pub const RESERVE: Fraction = Fraction(16);
/// While the volume is slow, this much more is left to the logs that cannot use the page cache.
pub const BUSY_FILES_ROOM: Fraction = Fraction(4);
/// Of that room, this much of the journal is left to those of them that have few records in it.
pub const QUIET_BUSY_FILES_ROOM: Fraction = Fraction(8);
/// A file is full at this part of the *working size*. That is the journal's size, or less if Linux
/// allows fewer dirty pages. [`OVERDUE`] of the working size is where early writes begin.
pub const FILE: Fraction = Fraction(12);

/// The working size leaves this part of the allowed dirty pages to other files, and to the files of
/// the journal that have grown in a burst.
pub const DIRTY_MARGIN: Fraction = Fraction(4);
/// The smallest working size, in bytes. Each file then still takes a whole frame.
pub const WORKING_BYTES_MIN: u64 = 4 << 20;
/// The most writes in a second with which all shards together keep their journals within the
/// working size, on one volume. More would cost more CPU time than the write-back that they save.
pub const EARLY_WRITES_PER_SECOND: u32 = 8000;
/// The most early writes that a shard asks for in one turn.
pub const EARLY_WRITES_PER_TURN: u32 = 16;
/// A journal has outgrown its working size if it was above it at this many ticks. A stall of the
/// disk rarely lasts as long.
pub const OUTGROWN_TICKS: u8 = 2;

const _: () = assert!(FILE.of(WORKING_BYTES_MIN) >= FRAME_BYTES_MAX as u64);

const _: () = {
    let size = 3 << 20;
    let taken = OVERDUE.of(size) + STRIDE.of(size) + RESERVE.of(size) + BUSY_FILES_ROOM.of(size);
    assert!(taken < size, "a log's records are overdue before the journal is full");
    assert!(FILE.of(size) * (FILES as u64 - 2) >= size, "the closed files hold a journal");
};

/// For this long after the volume has fallen behind, the journal goes on taking all records. The
/// logs then move a lot into the page cache at once, and no producer has to wait for that. A large
/// flush or a neighbour often slows a volume for about a second.
pub const BRIDGED_SPAN: Duration = Duration::from_secs(2);
/// If the volume stays behind, the journal takes only this part of a log's `gather_bytes`. For
/// more, a write to the segment's page cache costs less than a copy in the journal.
pub const SMALL_WRITE: Fraction = Fraction(4);

/// A log may gather if it fills a piece of `gather_bytes` in this time. That is also the longest
/// time for which its records wait for the rest of their piece.
pub const PIECE_TIME_MAX: Duration = Duration::from_millis(100);
/// The least input that has to wait before logs gather, in bytes: what a full shard takes in two
/// turns. Less can be a passing bunch of requests.
pub const GATHERING_INPUT_BYTES_MIN: u64 = 4 << 20;
/// Gathered records wait for the volume for about this long. After that the volume is the limit,
/// and the page cache should take the burst.
pub const GATHERING_WAIT_MAX: Duration = Duration::from_millis(500);
/// No log gathers for this time afterwards. The volume needs some of it to be seen as behind.
pub const GATHERING_PAUSE: Duration = Duration::from_secs(2);
/// How often the busy logs are visited.
pub const GATHERING_REVIEW: Duration = Duration::from_millis(10);

const _: () = assert!(2 * PIECE_TIME_MAX.as_millis() < GATHERING_WAIT_MAX.as_millis());

/// Linux writes a file back this long after it became dirty (`vm.dirty_expire_centisecs`). If it
/// comes earlier, the disk gets the journal's bytes in vain, and nothing else happens.
const LINUX_WRITE_BACK_AGE: Duration = Duration::from_secs(30);
/// A file of the cached journal takes records until this age.
pub const CACHED_FILE_AGE: Duration = Duration::from_secs(12);
/// At this age, the logs store its records, so that it can be emptied.
pub const EMPTYING_AGE: Duration = Duration::from_secs(20);
/// With fewer bytes than this for each log, their writes would cost more than the write-back.
pub const WORTHWHILE_BYTES: u64 = 2 * BLOCK_BYTES;
/// A file of the flushed journal takes records for longer, because a new one is filled with zeros.
pub const FLUSHED_FILE_AGE: Duration = Duration::from_secs(60);
/// The logs store the records of any file of this age, so that deleted records leave the journal.
pub const ERASURE_AGE: Duration = Duration::from_secs(75);
/// Each second, this part of the waiting logs do that.
pub const ERASURE_STEP: Fraction = Fraction(4);

const _: () = assert!(CACHED_FILE_AGE.as_secs() < EMPTYING_AGE.as_secs());
const _: () = assert!(EMPTYING_AGE.as_secs() < LINUX_WRITE_BACK_AGE.as_secs());
const _: () = assert!(FLUSHED_FILE_AGE.as_secs() < ERASURE_AGE.as_secs());

/// Each second, this many logs are written because they have waited longest. So a quiet broker's
/// segments are complete within a second.
pub const LOGS_PER_TICK: usize = 16;
/// With more waiting logs than this, those writes would never catch up. The logs are then left to
/// the round of checkpoints, so that each costs one write in a minute.
pub const QUIET_LOGS_MAX: u64 = 128;

const _: () = assert!(QUIET_LOGS_MAX / (LOGS_PER_TICK as u64) < CACHED_FILE_AGE.as_secs());

/// How long a journal is left out after it had no room or no memory for a group. It is also the
/// shortest time between two searches for failed logs, each of which visits all logs.
pub const SHORTAGE_PAUSE: Duration = Duration::from_millis(10);
/// How long the cached journal is left out after a failed write.
pub const ERROR_PAUSE: Duration = Duration::from_secs(1);
/// A group of the cached journal is late after this time. On a busy disk, each of its frames can
/// wait for the file system, which adds up to minutes.
pub const GROUP_TIME_MAX: Duration = Duration::from_secs(1);
