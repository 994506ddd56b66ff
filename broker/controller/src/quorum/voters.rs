//! The sets of voters that the log has named (`broker/KRAFT.md` E6). A set counts from the moment
//! when its record is appended, and a truncation undoes it.

use std::collections::BTreeSet;

use ringlog_metadata::image::Voter;
use ringlog_wire::batch::Batch;
use ringlog_wire::records::ControlRecord;

use super::ids::ReplicaKey;
use super::log::LogEntry;

pub(super) struct VoterHistory {
    /// Each set with the offset of its record, oldest first. The offset is -1 for the set of the
    /// bootstrap snapshot, which the log does not have yet.
    sets: Vec<(i64, Vec<Voter>)>,
    statics: Vec<Voter>,
    /// Whether the absence of a set proves that the voters are static.
    trusts_statics: bool,
    /// The ids among `statics` whose last request came from an empty log.
    empty: BTreeSet<i32>,
}

impl VoterHistory {
    pub fn new(statics: &[Voter], trusts_statics: bool) -> VoterHistory {
        VoterHistory {
            sets: Vec::new(),
            statics: statics.to_vec(),
            trusts_statics,
            empty: BTreeSet::new(),
        }
    }

    /// A request of node `id` has shown where its log ends.
    pub fn note_log_end(&mut self, id: i32, end_offset: i64) {
        if end_offset == 0 && self.statics.iter().any(|voter| voter.id == id) {
            self.empty.insert(id);
        } else {
            self.empty.remove(&id);
        }
    }

    /// Whether node `me` knows no voters yet, and it and all other configured voters are empty. As
    /// in [`super::founding`], a majority is not enough, because it may only have lost its disks.
    pub fn is_new_quorum(&self, me: i32) -> bool {
        self.current().is_empty()
            && self.statics.iter().any(|voter| voter.id == me)
            && self.statics.iter().all(|voter| voter.id == me || self.empty.contains(&voter.id))
    }

    /// Starts again from the `voters` of a snapshot that ends with the record at `offset`.
    pub fn reset(&mut self, offset: i64, voters: Vec<Voter>) {
        self.trusts_statics |= offset >= 0;
        self.sets = Vec::from_iter((!voters.is_empty()).then_some((offset, voters)));
    }

    pub fn appended(&mut self, entry: &LogEntry) {
        // The first batch of a quorum that is not static names the voters.
        self.trusts_statics = true;
        let Ok((batch, _)) = Batch::parse(&entry.bytes) else { return };
        if !batch.header().is_control() || batch.walk().is_err() {
            return;
        }
        // A record that cannot be read stops the node when it is committed and replayed.
        for record in batch.records().flatten() {
            if let (Some(key), Some(value)) = (record.key, record.value)
                && let Ok(ControlRecord::KRaftVoters(set)) = ControlRecord::decode(key, value)
            {
                self.sets.push((entry.last.offset, set.voters.iter().map(Voter::from).collect()));
            }
        }
    }

    pub fn truncate(&mut self, end_offset: i64) {
        // A quorum that has lost its only set is not static for that reason.
        self.trusts_statics &= end_offset > 0 || self.sets.is_empty();
        self.sets.retain(|(offset, _)| *offset < end_offset);
    }

    pub fn current(&self) -> &[Voter] {
        match self.sets.last() {
            Some((_, voters)) => voters,
            None if self.trusts_statics => &self.statics,
            None => &[],
        }
    }

    /// The set that the log names up to the record at `offset`.
    pub fn at(&self, offset: i64) -> &[Voter] {
        self.sets.iter().rfind(|(since, _)| *since <= offset).map_or(&[], |(_, voters)| voters)
    }

    /// The set before the current one, while the current one is not known to be committed.
    pub fn being_replaced(&self, high_watermark: i64) -> Option<&[Voter]> {
        match &self.sets[..] {
            [.., (_, previous), (offset, _)] if *offset >= high_watermark => Some(previous),
            _ => None,
        }
    }

    /// The offset of the record that has named the current set, or -1 if the log has none.
    pub fn named_at(&self) -> i64 {
        self.sets.last().map_or(-1, |(offset, _)| *offset)
    }

    /// Whether the log names the voters (`kraft.version` 1).
    pub fn is_dynamic(&self) -> bool {
        !self.sets.is_empty()
    }

    /// Whether only the bootstrap snapshot has the voters, so that a leader must write them.
    pub fn is_unwritten(&self) -> bool {
        self.sets.last().is_some_and(|(offset, _)| *offset < 0)
    }

    /// Whether `replica` is the last known voter with its node id.
    pub fn was_last(&self, replica: ReplicaKey) -> bool {
        let mut all = self.sets.iter().flat_map(|(_, voters)| voters);
        all.rfind(|voter| voter.id == replica.id).is_some_and(|voter| voter.is(replica))
    }
}
