//! Compares what both clusters have got since a promotion. On the way back, MirrorMaker appends
//! this cluster's new records to the source's topics. They get other offsets there, and may be
//! repeated, so only their content and their order count.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};

use ringlog_client::{Error, Result, check, counted};
use ringlog_metadata::mirror::EPOCH_GAP_MIN;
use ringlog_wire::api::list_offsets::LATEST;
use ringlog_wire::api::metadata::MetadataResponsePartition;
use ringlog_wire::api::offset_for_leader_epoch::{
    self, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderPartition,
    OffsetForLeaderTopic,
};
use ringlog_wire::batch::{Codecs, Record};

use crate::cluster::Cluster;
use crate::log_reader::{self, Isolation, LogReader};
use crate::source::{self, explain};

/// The most keys of a compacted partition. They take up to 300 MB.
const KEYS_MAX: usize = 7_000_000;

/// A partition of a promoted topic.
pub struct PartitionPair<'a> {
    topic: &'a str,
    /// The partition's index.
    pub index: i32,
    own_leader: i32,
    /// It is `None` if the source lacks the partition.
    source_leader: Option<i32>,
    /// Where the copy ends, and this cluster's own records begin. The leader epochs tell that. So
    /// once this cluster has deleted the records there, it is only the start of the log.
    pub cut: i64,
    /// Where this cluster's log ends.
    pub own_end: i64,
}

/// How a topic in the source differs from the one here.
#[derive(Default)]
pub struct TopicComparison {
    /// A sentence for each difference.
    pub differences: Vec<String>,
    /// The partitions in which the source may have new records that this cluster has deleted.
    pub partly_compared: Vec<String>,
}

/// What the new records of both sides show.
enum SequenceFinding {
    /// The source lacks the record that has this offset here.
    Lacks(i64),
    /// The source has all records in order, apart from `expired` ones before its first.
    Contains { expired: usize, surplus: usize },
}

/// What stands for a record. Its timestamp is left out, because a broker may replace that.
#[derive(Clone, Copy)]
struct Fingerprint {
    offset: i64,
    key: Option<u64>,
    content: u64,
    is_tombstone: bool,
}

/// The committed records of one side of a partition.
struct Records {
    reader: LogReader,
    leader: i32,
    codecs: Codecs,
    fetched: VecDeque<Fingerprint>,
    has_ended: bool,
    /// Whether the log starts after the offset that was asked for.
    is_trimmed: bool,
    /// The reading must reach this offset. An open transaction would hide all later records.
    known_end: i64,
}

/// Compares a topic. `source_id` is the id of the source's topic that was copied, if it is known.
///
/// # Errors
/// A side cannot be read.
pub fn compare(
    source: &mut impl Cluster,
    here: &mut impl Cluster,
    topic: &str,
    source_id: Option<&str>,
    is_compacted: bool,
) -> Result<TopicComparison> {
    let mut found = TopicComparison::default();
    let pairs = partitions(source, here, topic)?;
    if let Some(theirs) = source::named_topic(source, topic).map_err(explain)? {
        if source_id.is_some_and(|id| id != theirs.topic_id.to_string()) {
            let text = format!("topic {topic} was deleted and created again in the source");
            found.differences.push(text);
            return Ok(found);
        }
        if theirs.partitions.len() > pairs.len() {
            let [there, here] = [theirs.partitions.len(), pairs.len()];
            let text =
                format!("topic {topic} has {there} partitions in the source, and {here} here");
            found.differences.push(text);
        }
    }
    for pair in pairs {
        let name = format!("{topic}-{}", pair.index);
        let difference = match pair.source_leader {
            None => Some("is missing in the source".into()),
            Some(leader) if is_compacted => pair.compare_keys(source, here, leader)?,
            Some(leader) => {
                let (finding, is_partial) = pair.compare_new_records(source, here, leader)?;
                found.partly_compared.extend(is_partial.then(|| name.clone()));
                finding.difference()
            }
        };
        found.differences.extend(difference.map(|what| format!("{name} {what}")));
    }
    Ok(found)
}

/// The partitions of a topic that this cluster has.
///
/// # Errors
/// A side cannot be read.
pub fn partitions<'a>(
    source: &mut impl Cluster,
    here: &mut impl Cluster,
    topic: &'a str,
) -> Result<Vec<PartitionPair<'a>>> {
    let theirs = source::named_topic(source, topic).map_err(explain)?.unwrap_or_default();
    let source_leaders =
        BTreeMap::from_iter(theirs.partitions.iter().map(|it| (it.partition_index, it.leader_id)));
    let own = source::named_topic(here, topic)?.unwrap_or_default().partitions;
    let cuts = epoch_ends(here, topic, &own, EPOCH_GAP_MIN)?;
    let ends = epoch_ends(here, topic, &own, 0)?;
    let mut pairs = Vec::new();
    for partition in own {
        let index = partition.partition_index;
        let (Some(cut), Some(end)) = (cuts.get(&index), ends.get(&index)) else {
            return Err("the response lacks a partition".into());
        };
        pairs.push(PartitionPair {
            topic,
            index,
            own_leader: partition.leader_id,
            source_leader: source_leaders.get(&index).copied(),
            // A partition that was added after the promotion has no such epoch.
            cut: (*cut).max(0),
            own_end: *end,
        });
    }
    pairs.sort_by_key(|pair| pair.index);
    Ok(pairs)
}

/// Where each partition's log has ended `back` leader epochs ago.
fn epoch_ends(
    here: &mut impl Cluster,
    topic: &str,
    partitions: &[MetadataResponsePartition],
    back: i32,
) -> Result<BTreeMap<i32, i64>> {
    let mut by_leader = BTreeMap::<i32, Vec<OffsetForLeaderPartition>>::new();
    for partition in partitions {
        by_leader.entry(partition.leader_id).or_default().push(OffsetForLeaderPartition {
            partition: partition.partition_index,
            current_leader_epoch: partition.leader_epoch,
            leader_epoch: (partition.leader_epoch - back).max(-1),
        });
    }
    let mut ends = BTreeMap::new();
    for (leader, partitions) in by_leader {
        let topics = vec![OffsetForLeaderTopic { topic: topic.into(), partitions }];
        let request = OffsetForLeaderEpochRequest { replica_id: -1, topics };
        let response: OffsetForLeaderEpochResponse =
            here.ask(Some(leader), &offset_for_leader_epoch::API, &request)?;
        for partition in response.topics.into_iter().flat_map(|topic| topic.partitions) {
            check(partition.error_code, &None)?;
            ends.insert(partition.partition, partition.end_offset);
        }
    }
    Ok(ends)
}

impl PartitionPair<'_> {
    fn open(&self, cluster: &mut impl Cluster, leader: i32, from: i64) -> Result<Records> {
        let start = log_reader::log_start(cluster, leader, self.topic, self.index)?;
        Ok(Records {
            reader: LogReader::new(self.topic, self.index, from.max(start), Isolation::Committed),
            leader,
            codecs: Codecs::default(),
            fetched: VecDeque::new(),
            has_ended: false,
            is_trimmed: start > from,
            known_end: 0,
        })
    }

    fn open_here(&self, here: &mut impl Cluster, from: i64) -> Result<Records> {
        Ok(Records { known_end: self.own_end, ..self.open(here, self.own_leader, from)? })
    }

    /// Whether the source's first new record is this cluster's, as after the start of MirrorMaker.
    /// It is `None` if the source has none, or if a side may have deleted its own.
    ///
    /// # Errors
    /// A side cannot be read.
    pub fn begins_alike(
        &self,
        source: &mut impl Cluster,
        here: &mut impl Cluster,
    ) -> Result<Option<bool>> {
        let Some(source_leader) = self.source_leader else { return Ok(None) };
        let mut theirs = self.open(source, source_leader, self.cut)?;
        let Some(their_first) = theirs.next(source)? else { return Ok(None) };
        let mut own = self.open_here(here, self.cut)?;
        let is_alike = own.next(here)?.is_some_and(|first| first.content == their_first.content);
        Ok((is_alike || !(own.is_trimmed || theirs.is_trimmed)).then_some(is_alike))
    }

    /// Each new record of this cluster has to be in the source, in the same order. The flag says
    /// whether the source has earlier records that may be new, and could not be compared.
    fn compare_new_records(
        &self,
        source: &mut impl Cluster,
        here: &mut impl Cluster,
        leader: i32,
    ) -> Result<(SequenceFinding, bool)> {
        let PartitionPair { topic, index, cut, .. } = *self;
        let their_start = log_reader::log_start(source, leader, topic, index).map_err(explain)?;
        let own_start = log_reader::log_start(here, self.own_leader, topic, index)?;
        let may_begin_earlier = own_start >= cut && their_start < cut;
        let their_end = log_reader::offset_at(source, leader, topic, index, LATEST);
        let their_end = their_end.map_err(explain)?;
        if their_end < cut && own_start < cut {
            return Ok((SequenceFinding::Lacks(their_end.max(own_start)), false));
        }
        let mut finding = self.compare_sequences(source, here, leader, cut.min(their_end), true)?;
        // MirrorMaker copies no markers of transactions, so a record can have a lower offset there.
        if may_begin_earlier && matches!(finding, SequenceFinding::Lacks(_)) {
            finding = self.compare_sequences(source, here, leader, their_start, false)?;
        }
        Ok((finding, may_begin_earlier))
    }

    /// Compares with the source's records `from` an offset on. Unless that `is_aligned` with the
    /// first record here, the source's records before the first common one do not count.
    fn compare_sequences(
        &self,
        source: &mut impl Cluster,
        here: &mut impl Cluster,
        source_leader: i32,
        from: i64,
        mut is_aligned: bool,
    ) -> Result<SequenceFinding> {
        let mut own = self.open_here(here, self.cut)?;
        let mut theirs = self.open(source, source_leader, from).map_err(explain)?;
        // Retention moves the two starts at different times.
        let mut expired = 0;
        if theirs.is_trimmed
            && let Some(first) = theirs.peek(source).map_err(explain)?
        {
            match own.skip_to(here, first.content)? {
                Some(skipped) => expired = skipped,
                None => own = self.open_here(here, self.cut)?,
            }
        }
        is_aligned &= !own.is_trimmed;
        let mut surplus = 0;
        while let Some(record) = own.next(here)? {
            let Some(skipped) = theirs.skip_to(source, record.content).map_err(explain)? else {
                return Ok(SequenceFinding::Lacks(record.offset));
            };
            theirs.fetched.pop_front();
            surplus += if is_aligned { skipped } else { 0 };
            is_aligned = true;
        }
        while theirs.next(source).map_err(explain)?.is_some() {
            surplus += 1;
        }
        if !is_aligned {
            // This cluster has deleted all its new records, so only their number is left.
            surplus = surplus.saturating_sub((self.own_end - self.cut).max(0) as usize);
        }
        Ok(SequenceFinding::Contains { expired, surplus })
    }

    /// Each key has to have the same latest record.
    fn compare_keys(
        &self,
        source: &mut impl Cluster,
        here: &mut impl Cluster,
        source_leader: i32,
    ) -> Result<Option<String>> {
        let own = self.open_here(here, 0)?.latest(here)?;
        let theirs = self.open(source, source_leader, 0).and_then(|it| it.latest(source));
        let theirs = theirs.map_err(explain)?;
        let count = own.iter().filter(|(key, content)| theirs.get(key) != Some(content)).count()
            + theirs.keys().filter(|key| !own.contains_key(key)).count();
        let keys = counted(count, "key", "keys");
        Ok((count > 0).then(|| format!("has {keys} with another latest record in the source")))
    }
}

impl SequenceFinding {
    fn difference(self) -> Option<String> {
        let (expired, surplus) = match self {
            SequenceFinding::Contains { expired, surplus } => (expired, surplus),
            SequenceFinding::Lacks(offset) => {
                return Some(format!("lacks in the source the record at offset {offset} here"));
            }
        };
        let mut found = Vec::new();
        if expired > 0 {
            let records = counted(expired, "new record", "new records");
            found.push(format!("has {records} here that the source has already deleted"));
        }
        if surplus > 0 {
            let records = counted(surplus, "further record", "further records");
            found.push(format!(
                "has {records} in the source, from a producer or repeated by MirrorMaker"
            ));
        }
        (!found.is_empty()).then(|| found.join(", and "))
    }
}

impl Records {
    fn peek(&mut self, cluster: &mut impl Cluster) -> Result<Option<Fingerprint>> {
        while self.fetched.is_empty() && !self.has_ended {
            self.reader.fetch(cluster, self.leader)?;
            let add = |offset, record: &Record<'_>| {
                self.fetched.push_back(Fingerprint::of(offset, record));
            };
            self.has_ended = self.reader.read_committed(&mut self.codecs, add)?;
        }
        if self.fetched.is_empty() && self.reader.position < self.known_end {
            let offset = self.reader.position;
            return Err(Error::refused(format!("a transaction is open here at offset {offset}")));
        }
        Ok(self.fetched.front().copied())
    }

    fn next(&mut self, cluster: &mut impl Cluster) -> Result<Option<Fingerprint>> {
        self.peek(cluster)?;
        Ok(self.fetched.pop_front())
    }

    /// Passes the records before the next one with this `content`, and returns their number. It is
    /// `None` if there is no such record.
    fn skip_to(&mut self, cluster: &mut impl Cluster, content: u64) -> Result<Option<usize>> {
        let mut skipped = 0;
        while let Some(record) = self.peek(cluster)? {
            if record.content == content {
                return Ok(Some(skipped));
            }
            self.fetched.pop_front();
            skipped += 1;
        }
        Ok(None)
    }

    /// The content of each key's latest record. A tombstone equals no record.
    fn latest(mut self, cluster: &mut impl Cluster) -> Result<HashMap<u64, u64>> {
        let mut latest = HashMap::new();
        while let Some(record) = self.next(cluster)? {
            match record.key {
                None => {}
                Some(key) if record.is_tombstone => _ = latest.remove(&key),
                Some(key) => _ = latest.insert(key, record.content),
            }
            if latest.len() > KEYS_MAX {
                return Err(Error::refused(format!("it has more than {KEYS_MAX} keys")));
            }
        }
        Ok(latest)
    }
}

impl Fingerprint {
    fn of(offset: i64, record: &Record<'_>) -> Fingerprint {
        let mut hasher = DefaultHasher::new();
        record.key.hash(&mut hasher);
        let key = record.key.map(|_| hasher.finish());
        record.value.hash(&mut hasher);
        for header in record.headers() {
            header.hash(&mut hasher);
        }
        Fingerprint { offset, key, content: hasher.finish(), is_tombstone: record.value.is_none() }
    }
}
