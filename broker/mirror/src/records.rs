//! Compares the records of one partition with those of its source, one fetch at a time.
//!
//! First both logs are read side by side. Where both have an offset, they must have the same
//! record. If only one side has a record, compaction may be the cause. Then both logs are read
//! again, and each key must have the same latest record.
//!
//! Invariant: logs are different only if no compaction can explain what was found, also one that
//! ran during the reading, or under a policy that the topic no longer has.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use ringlog_client::{Error, ErrorKind, Result, counted};
use ringlog_wire::batch::{Batch, BatchHeader, Codecs, Record};

use crate::log_reader::{self, Isolation, LogReader, Next};

/// The most keys that are in memory, where they take up to 130 MB. A partition with more is read
/// several times, each time for a share of its keys.
const KEYS_MAX: usize = 1_800_000;
/// By this factor the number of shares grows when one has too many keys.
const SHARES_GROWTH: u64 = 4;

/// One of the two clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Copy,
    Source,
}

/// What a comparison needs next, or its result.
pub enum Step<'a> {
    /// Call [`LogReader::fetch`] with the leader on this side.
    Fetch(Side, &'a mut LogReader),
    /// Compaction explains all differences. If there are any, this has the offset of the first.
    Equal(Option<i64>),
    /// How the logs differ.
    Different(String),
}

/// The offsets that are compared.
#[derive(Clone)]
pub struct ComparedRange {
    pub topic: String,
    pub index: i32,
    /// The later one of the two logs' starts.
    pub start: i64,
    /// The copy's end.
    pub end: i64,
    /// The source's end, if the source sends no batch between the two.
    pub silent_until: Option<i64>,
}

pub struct RecordComparison {
    range: ComparedRange,
    /// By [`Side`].
    readers: [LogReader; 2],
    codecs: [Codecs; 2],
    /// The first offset that only one side has.
    first_gap: Option<i64>,
    /// Present during the second reading.
    keys: Option<LatestRecords>,
}

/// The latest record of each key in one share of the keys.
struct LatestRecords {
    share: u64,
    shares: u64,
    /// Two hashes stand for a key, so that even billions of keys do not collide.
    hashers: [RandomState; 2],
    /// By [`Side`]: the offset of a value, the complement of a tombstone's, or [`NO_RECORD`].
    latest: HashMap<[u64; 2], [i64; 2]>,
    /// The keys that have differed in the last reading of this share. A key that is deleted while
    /// the logs are read can look different once, so only a repetition counts.
    suspects: Vec<KeyState>,
}

/// An entry of [`LatestRecords::latest`].
type KeyState = ([u64; 2], [i64; 2]);

const NO_RECORD: i64 = i64::MIN;

/// What two batches have in common.
enum Overlap {
    Same,
    /// One has the record at this offset, and the other lacks it.
    OneSided(i64),
    /// They have different records at this offset.
    Conflict(i64),
}

impl ComparedRange {
    fn readers(&self, start: i64, isolation: Isolation) -> [LogReader; 2] {
        let mut readers =
            [(); 2].map(|()| LogReader::new(&self.topic, self.index, start, isolation));
        readers[Side::Source as usize].silent_end = self.silent_until.map(|until| self.end..until);
        readers
    }
}

impl RecordComparison {
    pub fn new(range: ComparedRange) -> RecordComparison {
        let readers = range.readers(range.start, Isolation::Everything);
        RecordComparison { range, readers, codecs: Default::default(), first_gap: None, keys: None }
    }

    /// Goes on with what the readers have.
    pub fn step(&mut self) -> Result<Step<'_>> {
        let wanted = if self.keys.is_none() { self.walk()? } else { self.read_keys()? };
        Ok(match wanted {
            Progress::Needs(side) => Step::Fetch(side, &mut self.readers[side as usize]),
            Progress::Ended(None) => Step::Equal(self.first_gap),
            Progress::Ended(Some(difference)) => Step::Different(difference),
        })
    }

    /// The first reading.
    fn walk(&mut self) -> Result<Progress> {
        let ComparedRange { start, end, .. } = self.range;
        loop {
            let mut batches = [None, None];
            for side in [Side::Copy, Side::Source] {
                let reader = &self.readers[side as usize];
                batches[side as usize] = match reader.next() {
                    _ if reader.position >= end => None,
                    Next::Batch(batch) => Some(batch).filter(|it| it.header().base_offset < end),
                    Next::Unknown => return Ok(Progress::Needs(side)),
                    // A new leader's high watermark is behind for a moment.
                    Next::End => {
                        let why = format!("a leader does not have offset {} yet", reader.position);
                        return Err(Error::new(ErrorKind::Unavailable, why));
                    }
                };
            }
            // A batch that ends before the other side's next one begins has no counterpart.
            if let [Some(own), Some(theirs)] = &batches {
                if own.header().last_offset() < theirs.header().base_offset {
                    batches[Side::Source as usize] = None;
                } else if theirs.header().last_offset() < own.header().base_offset {
                    batches[Side::Copy as usize] = None;
                }
            }
            let overlap = match &batches {
                [None, None] => break,
                [Some(own), Some(theirs)] => overlap(own, theirs, start, &mut self.codecs)?,
                [Some(only), None] | [None, Some(only)] => match only.header() {
                    header if header.records_count == 0 => Overlap::Same,
                    header => Overlap::OneSided(header.base_offset.max(start)),
                },
            };
            let headers = batches.map(|batch| batch.map(|batch| *batch.header()));
            match overlap {
                Overlap::Same => {}
                Overlap::OneSided(offset) => _ = self.first_gap.get_or_insert(offset),
                Overlap::Conflict(offset) => {
                    return Ok(Progress::different(format!("they differ at offset {offset}")));
                }
            }
            for (reader, header) in self.readers.iter_mut().zip(headers) {
                header.inspect(|header| reader.pass(header));
            }
        }
        if self.first_gap.is_none() {
            return Ok(Progress::Ended(None));
        }
        Ok(self.begin_share(0, 1, Vec::new()))
    }

    fn begin_share(&mut self, share: u64, shares: u64, suspects: Vec<KeyState>) -> Progress {
        let hashers = self.keys.take().map_or_else(Default::default, |keys| keys.hashers);
        self.keys =
            Some(LatestRecords { share, shares, hashers, latest: HashMap::new(), suspects });
        self.readers = self.range.readers(self.start(), Isolation::Committed);
        Progress::Needs(Side::Copy)
    }

    /// The latest start that either log has had.
    fn start(&self) -> i64 {
        self.readers.iter().fold(self.range.start, |start, reader| start.max(reader.start))
    }

    /// The second reading. Each log is read to the end that it then has, because a record that has
    /// made compaction remove an earlier one may be newer than the comparison.
    fn read_keys(&mut self) -> Result<Progress> {
        let start = self.start();
        let keys = self.keys.as_mut().expect("this is the second reading");
        let (share, shares) = (keys.share, keys.shares);
        for side in [Side::Copy, Side::Source] {
            let codecs = &mut self.codecs[side as usize];
            let add = |offset, record: &Record<'_>| keys.add(side, offset, record);
            let has_ended = self.readers[side as usize].read_committed(codecs, add)?;
            if keys.latest.len() >= KEYS_MAX {
                return Ok(self.begin_share(0, shares * SHARES_GROWTH, Vec::new()));
            }
            if !has_ended {
                return Ok(Progress::Needs(side));
            }
        }
        let end = self.readers.iter().map(|reader| reader.position).min().unwrap_or_default();
        if end < self.range.end {
            let why = format!("a transaction is open at offset {end}");
            return Err(Error::new(ErrorKind::Unavailable, why));
        }
        let is_repeated = |(key, both): &&KeyState| keys.latest.get(key) == Some(both);
        let confirmed = keys.suspects.iter().filter(is_repeated);
        let confirmed = confirmed.filter(|(_, both)| differs(both, start, end)).count();
        if keys.suspects.is_empty() {
            let different = keys.latest.iter().filter(|(_, both)| differs(both, start, end));
            let suspects = Vec::from_iter(different.map(|(key, both)| (*key, *both)));
            if !suspects.is_empty() {
                return Ok(self.begin_share(share, shares, suspects));
            }
        }
        Ok(match confirmed {
            0 if share + 1 < shares => self.begin_share(share + 1, shares, Vec::new()),
            0 => Progress::Ended(None),
            count => Progress::different(format!(
                "{}{} another latest record",
                if shares > 1 { "at least " } else { "" },
                counted(count, "key has", "keys have")
            )),
        })
    }
}

enum Progress {
    Needs(Side),
    /// It has the difference, if there is one.
    Ended(Option<String>),
}

impl Progress {
    fn different(text: String) -> Progress {
        Progress::Ended(Some(text))
    }
}

impl LatestRecords {
    fn add(&mut self, side: Side, offset: i64, record: &Record<'_>) {
        // Compaction removes a record without a key.
        let Some(key) = record.key else { return };
        let hashes = self.hashers.each_ref().map(|hasher| hasher.hash_one(key));
        if hashes[0] % self.shares == self.share && self.latest.len() < KEYS_MAX {
            let latest = self.latest.entry(hashes).or_insert([NO_RECORD; 2]);
            latest[side as usize] = if record.value.is_some() { offset } else { !offset };
        }
    }
}

/// Whether a key with these latest records has different values. A key with a record from `end` on
/// does not, because only one side can have that yet.
fn differs(both: &[i64; 2], start: i64, end: i64) -> bool {
    let is_new = |latest: &i64| *latest != NO_RECORD && (*latest).max(!*latest) >= end;
    let [own, theirs] = both.map(|latest| Some(latest).filter(|offset| *offset >= start.max(0)));
    own != theirs && !both.iter().any(is_new)
}

/// Compares two batches whose offsets overlap. Records before `start` do not count.
fn overlap(
    own: &Batch<'_>,
    theirs: &Batch<'_>,
    start: i64,
    [own_codecs, their_codecs]: &mut [Codecs; 2],
) -> Result<Overlap> {
    // The copy may have replaced an epoch that was missing.
    let without_epoch = |it: &Batch<'_>| BatchHeader { partition_leader_epoch: 0, ..*it.header() };
    if without_epoch(own) == without_epoch(theirs) && own.body() == theirs.body() {
        return Ok(Overlap::Same);
    }
    // Compaction keeps these.
    let identity = |batch: &Batch<'_>| {
        let header = batch.header();
        (header.base_offset, header.last_offset_delta, header.producer_id, header.is_control())
    };
    if identity(own) != identity(theirs) {
        return Ok(Overlap::Conflict(own.header().base_offset.max(theirs.header().base_offset)));
    }
    let mut own_records = log_reader::records(own, own_codecs)?;
    let mut their_records = log_reader::records(theirs, their_codecs)?;
    own_records.retain(|(offset, _)| *offset >= start);
    their_records.retain(|(offset, _)| *offset >= start);
    for (offset, record) in &own_records {
        if let Ok(at) = their_records.binary_search_by_key(offset, |(offset, _)| *offset) {
            let other = &their_records[at].1;
            let has_same_time =
                own.header().timestamp_of(record) == theirs.header().timestamp_of(other);
            if !has_same_time
                || (record.key, record.value) != (other.key, other.value)
                || !record.headers().eq(other.headers())
            {
                return Ok(Overlap::Conflict(*offset));
            }
        }
    }
    let have_same_offsets =
        own_records.iter().map(|it| it.0).eq(their_records.iter().map(|it| it.0));
    let first = own.header().base_offset.max(start);
    // Redpanda's compaction takes a committed batch out of its transaction. The second reading
    // shows whether the other side has committed it too.
    let are_alike = own.header().is_transactional() == theirs.header().is_transactional();
    Ok(if have_same_offsets && are_alike { Overlap::Same } else { Overlap::OneSided(first) })
}

#[cfg(test)]
mod tests;
