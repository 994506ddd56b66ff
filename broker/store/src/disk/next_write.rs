//! Decides how a log's records get into its segments: by a direct write to the device, or through
//! the page cache, and at once or when it is the log's turn. [`super::writer`] carries that out.
//!
//! The [journal](super::journal) has decided before this. If it has taken the records, they are
//! acknowledged already, and the log's segments are in no hurry.
//!
//! Records are *due* when the log wants them written: at once if no journal has them, and otherwise
//! when enough have come together, or the journal needs its room. A log's *turn* is the moment at
//! which the scheduler takes it from its queue.

use ringlog_dirs::scheduler::IoClass;

/// What the choice depends on.
#[derive(Clone, Copy, Debug, Default)]
pub struct WriteFacts {
    /// Whether the log wants records written that are neither on their way nor in the page cache.
    pub has_due_records: bool,
    /// Whether the log has anything for the device: due records, or a backlog to write back.
    pub has_writes: bool,
    /// Whether the page cache has records of the log that the device lacks.
    pub has_backlog: bool,
    /// Whether operations of the log are in flight, or its new segment has no file yet.
    pub is_busy: bool,
    /// Whether a journal has all the log's records, so that no acknowledgement waits for a write.
    pub is_journaled: bool,
    /// Whether `flush.ms` or `flush.messages` has asked for a flush that waits for these writes.
    pub has_promised_flush: bool,
    /// Whether acknowledged records are only in a journal, whose room they take.
    pub needs_journal: bool,
    /// Whether the log copies records that its leader has long acknowledged, and is not about to
    /// leave the shard's table.
    pub is_catching_up: bool,
    /// Whether the log is being removed.
    pub is_removing: bool,
    /// Whether a record in the page cache may be acknowledged. With `--durability synced` or
    /// without a journal, the operator has asked for acknowledgements that wait for the disk.
    pub is_page_cache_allowed: bool,
    /// Whether the volume stands still, or has not kept up with this shard's writes for a while.
    pub is_volume_behind: bool,
}

/// What the writer does with a log's records now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextWrite {
    /// Nobody waits for the records, so they wait for the log's turn in the scheduler's queue. The
    /// log's other operations start now, because that wait can take seconds.
    Queue,
    /// Producers wait, and the log is idle. All its operations wait for its turn, which limits the
    /// commits in flight. Records that arrive meanwhile join the same write.
    GroupCommit,
    /// Producers wait, and the log is busy. It writes everything now, without a turn.
    Direct,
    /// Somebody waits. The records go to the device if that is free, or else into the page cache.
    DirectIfFree,
    /// The records go into the page cache. The log then uses its turns for the write-back.
    PageCache(PageCacheReason),
}

/// Why records go into the page cache, without a look at the device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PageCacheReason {
    /// Records that waited for the volume would fill the journal and the shard's memory.
    VolumeIsBehind,
    /// Somebody waits, and a direct write could only follow the write-back of the log's backlog.
    BacklogComesFirst,
}

impl WriteFacts {
    /// The choice for a log with these facts.
    pub fn next_write(&self) -> NextWrite {
        if self.may_use_page_cache() && self.has_due_records {
            let is_awaited = !self.is_journaled || self.has_promised_flush;
            return if self.is_volume_behind {
                NextWrite::PageCache(PageCacheReason::VolumeIsBehind)
            } else if !is_awaited {
                NextWrite::Queue
            } else if self.has_backlog {
                NextWrite::PageCache(PageCacheReason::BacklogComesFirst)
            } else {
                NextWrite::DirectIfFree
            };
        }
        if self.class() != IoClass::Commit || !self.has_writes {
            NextWrite::Queue
        } else if self.is_busy {
            NextWrite::Direct
        } else {
            NextWrite::GroupCommit
        }
    }

    /// The scheduler's class in which the log waits for its turn. [`IoClass::Behind`] is for
    /// write-behind, for which no acknowledgement waits.
    pub fn class(&self) -> IoClass {
        if self.may_use_page_cache() || self.is_journaled || self.is_removing {
            IoClass::Behind
        } else if self.is_catching_up {
            IoClass::CatchUp
        } else {
            IoClass::Commit
        }
    }

    /// Whether the log should do without the volume wherever it can.
    pub fn avoids_volume(&self) -> bool {
        self.is_volume_behind && self.may_use_page_cache()
    }

    fn may_use_page_cache(&self) -> bool {
        // A catch-up could fill the page cache as fast as the network allows, and so hold up the
        // producers' records. It waits for the device, unless it takes room in a journal.
        let waits_for_device = self.is_catching_up && !self.needs_journal;
        self.is_page_cache_allowed && !self.is_removing && !waits_for_device
    }
}

#[cfg(test)]
mod tests {
    use super::NextWrite::{Direct, DirectIfFree, GroupCommit, PageCache, Queue};
    use super::PageCacheReason::{BacklogComesFirst, VolumeIsBehind};
    use super::*;

    /// A log with due records that producers wait for, changed as the words say.
    fn facts(words: &str) -> WriteFacts {
        let has = |word| words.contains(word);
        WriteFacts {
            has_due_records: !has("nothing due"),
            has_writes: !has("nothing due") || has("backlog"),
            has_backlog: has("backlog"),
            is_busy: has("busy"),
            is_journaled: has("journaled"),
            has_promised_flush: has("flush.ms"),
            needs_journal: has("journaled") || has("older records in a journal"),
            is_catching_up: has("catching up"),
            is_removing: has("removing"),
            is_page_cache_allowed: !has("synced"),
            is_volume_behind: has("slow volume"),
        }
    }

    #[test]
    fn each_situation_has_its_way_to_the_disk() {
        use IoClass::{Behind, CatchUp, Commit};
        for (words, write, class) in [
            ("journaled", Queue, Behind),
            ("journaled, backlog", Queue, Behind),
            ("journaled, slow volume", PageCache(VolumeIsBehind), Behind),
            ("journaled, flush.ms", DirectIfFree, Behind),
            ("", DirectIfFree, Behind),
            ("backlog", PageCache(BacklogComesFirst), Behind),
            ("slow volume", PageCache(VolumeIsBehind), Behind),
            ("nothing due, backlog, slow volume", Queue, Behind),
            ("synced", GroupCommit, Commit),
            ("synced, slow volume", GroupCommit, Commit),
            ("synced, busy", Direct, Commit),
            ("synced, nothing due", Queue, Commit),
            ("synced, journaled, slow volume", Queue, Behind),
            ("catching up, slow volume", Queue, CatchUp),
            ("catching up, synced, busy", Queue, CatchUp),
            ("catching up, older records in a journal", DirectIfFree, Behind),
            ("removing, slow volume", Queue, Behind),
            ("removing, synced", Queue, Behind),
        ] {
            assert_eq!(
                (facts(words).next_write(), facts(words).class()),
                (write, class),
                "{words}"
            );
        }
    }
}
