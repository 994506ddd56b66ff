//! Compares the records of one partition with those of its source, one fetch at a time.
//!
//! First both logs are read side by side. Where both have an offset, they must have the same
//! record. A record that only one side has is a difference, unless the topic is compacted. Then
//! both logs are read again, and each key must have the same latest record.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use ringlog_client::{Error, ErrorKind, Result, counted};
use ringlog_wire::batch::{Batch, BatchHeader, Codecs, Record};

use crate::log_reader::{self, Isolation, LogReader, Next};

/// The most keys that are in memory, where they take about 70 MB. A partition with more is read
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
    Equal,
    /// How the logs differ.
    Different(String),
}

/// The offsets that are compared, and the rule for those that only one side has.
#[derive(Clone)]
pub struct ComparedRange {
    pub topic: String,
    pub index: i32,
    /// The later one of the two logs' starts.
    pub start: i64,
    /// The copy's end.
    pub end: i64,
    pub is_compacted: bool,
}

pub struct RecordComparison {
    range: ComparedRange,
    /// By [`Side`].
    readers: [LogReader; 2],
    codecs: [Codecs; 2],
    /// Whether compaction has left a record on only one side.
    has_gaps: bool,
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
}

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
        [(); 2].map(|()| LogReader::new(&self.topic, self.index, start, isolation))
    }
}

impl RecordComparison {
    pub fn new(range: ComparedRange) -> RecordComparison {
        let readers = range.readers(range.start, Isolation::Everything);
        RecordComparison { range, readers, codecs: Default::default(), has_gaps: false, keys: None }
    }

    /// Goes on with what the readers have.
    pub fn step(&mut self) -> Result<Step<'_>> {
        let wanted = if self.keys.is_none() { self.walk()? } else { self.read_keys()? };
        Ok(match wanted {
            Progress::Needs(side) => Step::Fetch(side, &mut self.readers[side as usize]),
            Progress::Ended(None) => Step::Equal,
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
                Overlap::OneSided(_) if self.range.is_compacted => self.has_gaps = true,
                Overlap::OneSided(offset) => {
                    return Ok(Progress::different(format!("only one side has offset {offset}")));
                }
                Overlap::Conflict(offset) => {
                    return Ok(Progress::different(format!("they differ at offset {offset}")));
                }
            }
            for (reader, header) in self.readers.iter_mut().zip(headers) {
                header.inspect(|header| reader.pass(header));
            }
        }
        if !self.has_gaps {
            return Ok(Progress::Ended(None));
        }
        Ok(self.begin_share(0, 1))
    }

    fn begin_share(&mut self, share: u64, shares: u64) -> Progress {
        let hashers = self.keys.take().map_or_else(Default::default, |keys| keys.hashers);
        self.keys = Some(LatestRecords { share, shares, hashers, latest: HashMap::new() });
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
                return Ok(self.begin_share(0, shares * SHARES_GROWTH));
            }
            if !has_ended {
                return Ok(Progress::Needs(side));
            }
        }
        let end = self.readers.iter().map(|reader| reader.position).min().unwrap_or_default();
        Ok(match keys.count_different(start, end) {
            0 if share + 1 < shares => self.begin_share(share + 1, shares),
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

    /// How many keys have different values. A key with a record from `end` on is left out, because
    /// only one side can have that yet.
    fn count_different(&self, start: i64, end: i64) -> usize {
        let is_new = |latest: &i64| *latest != NO_RECORD && (*latest).max(!*latest) >= end;
        let value = |latest: i64| Some(latest).filter(|offset| *offset >= start.max(0));
        let settled = self.latest.values().filter(|both| !both.iter().any(is_new));
        settled.filter(|[own, theirs]| value(*own) != value(*theirs)).count()
    }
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
        let kind = (header.is_control(), header.is_transactional());
        (header.base_offset, header.last_offset_delta, header.producer_id, kind)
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
    Ok(if have_same_offsets { Overlap::Same } else { Overlap::OneSided(first) })
}

#[cfg(test)]
mod tests;
