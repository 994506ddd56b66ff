//! Asks the leaders of many partitions for offsets, with one request to each leader.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_wire::api::list_offsets::{
    self, EARLIEST, LATEST, ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopic,
};

use crate::batching::ByName;
use crate::error::{Error, Result, check_topic};
use crate::gaps::GapKind;
use crate::handle::{Admin, BACKOFF, PartitionKey, by_topic, name_of, now};
use crate::member::Assignment;

/// How often the leaders are asked at most. A report should rather have a gap than wait for a
/// broker that is down.
const ROUNDS_MAX: u32 = 5;

/// The offset of each partition that was asked for, or why it is not known.
pub(crate) type Offsets = BTreeMap<PartitionKey, Result<i64>>;

/// The offsets that a partition holds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OffsetBounds {
    pub start: i64,
    /// The offset behind the last message that can be read.
    pub end: i64,
}

impl OffsetBounds {
    /// The offset within the bounds that is nearest to `offset`.
    pub fn nearest(self, offset: i64) -> i64 {
        offset.min(self.end).max(self.start)
    }

    /// The offset that was `found` for a time, or the end if no message is that new.
    pub fn found_or_end(self, found: i64) -> i64 {
        if found < 0 { self.end } else { found }
    }
}

impl Admin {
    /// The offset in each of a topic's `partitions` for a timestamp of ListOffsets, such as
    /// [`LATEST`]. The offset is -1 if no message is that new.
    ///
    /// # Errors
    /// A partition does not exist or has no leader.
    pub fn list_offsets(
        &mut self,
        topic: &str,
        partitions: &[i32],
        timestamp: i64,
        read_committed: bool,
    ) -> Result<BTreeMap<i32, i64>> {
        let keys = self.partitions(topic, partitions)?;
        let mut offsets = BTreeMap::new();
        for ((_, index), offset) in self.offsets(&keys, timestamp, read_committed) {
            offsets.insert(index, offset?);
        }
        Ok(offsets)
    }

    /// Like [`Admin::list_offsets`], for partitions of many topics that [`Admin::layout`] names.
    pub fn list_offsets_of(
        &mut self,
        partitions: &Assignment,
        timestamp: i64,
    ) -> ByName<BTreeMap<i32, i64>> {
        let mut keys = Vec::new();
        for (topic, indexes) in partitions {
            keys.extend(indexes.iter().map(|index| (topic.clone(), *index)));
        }
        let mut topics = ByName::new();
        for ((topic, index), offset) in self.offsets(&keys, timestamp, false) {
            match (topics.entry(topic).or_insert(Ok(BTreeMap::new())), offset) {
                (Ok(offsets), Ok(offset)) => _ = offsets.insert(index, offset),
                (result @ Ok(_), Err(error)) => *result = Err(error),
                (Err(_), _) => {}
            }
        }
        topics
    }

    /// The high watermarks of all partitions of the named topics, by topic and in the order of the
    /// partitions.
    ///
    /// # Errors
    /// A topic does not exist, a partition has no leader, or there are over 200,000 partitions.
    pub fn end_offsets(&mut self, topics: &[String]) -> Result<BTreeMap<String, Vec<i64>>> {
        /// Each partition has a copy of its topic's name, and the broker may not be trusted.
        const PARTITIONS_MAX: usize = 200_000;
        let mut keys = Vec::new();
        for topic in self.metadata(Some(topics))? {
            let name = name_of(&topic);
            check_topic(name, topic.error_code, &None)?;
            if keys.len() + topic.partitions.len() > PARTITIONS_MAX {
                return Err(Error::refused(format!("there are over {PARTITIONS_MAX} partitions")));
            }
            keys.extend(topic.partitions.iter().map(|it| (name.to_string(), it.partition_index)));
        }
        let mut ends = BTreeMap::<String, Vec<i64>>::new();
        for ((topic, _), end) in self.offsets(&keys, LATEST, false) {
            ends.entry(topic).or_default().push(end?);
        }
        Ok(ends)
    }

    /// The bounds of each partition. With `read_committed`, the end is the last stable offset.
    pub(crate) fn bounds(
        &mut self,
        keys: &[PartitionKey],
        read_committed: bool,
    ) -> BTreeMap<PartitionKey, Result<OffsetBounds>> {
        let starts = self.offsets(keys, EARLIEST, read_committed);
        let known = starts.iter().filter(|(_, start)| start.is_ok()).map(|(key, _)| key.clone());
        let ends = self.offsets(&known.collect::<Vec<_>>(), LATEST, read_committed);
        let bounds = starts.into_iter().map(|(key, start)| {
            let bounds =
                start.and_then(|start| Ok(OffsetBounds { start, end: ends[&key].clone()? }));
            (key, bounds)
        });
        bounds.collect()
    }

    /// The offset of each partition for a timestamp of ListOffsets. The offset is -1 if no message
    /// is that new. The caller must have read the metadata of the topics.
    pub(crate) fn offsets(
        &mut self,
        keys: &[PartitionKey],
        timestamp: i64,
        read_committed: bool,
    ) -> Offsets {
        let deadline = now() + self.timeout();
        let mut found = Offsets::new();
        let mut pending: BTreeSet<&PartitionKey> = keys.iter().collect();
        for round in 1..=ROUNDS_MAX {
            let mut by_leader = BTreeMap::<i32, Vec<&PartitionKey>>::new();
            pending.retain(|key| match self.leader(&key.0, key.1) {
                Ok(leader) => {
                    by_leader.entry(leader).or_default().push(*key);
                    true
                }
                Err(error) => {
                    found.insert((*key).clone(), Err(error));
                    false
                }
            });
            for (leader, keys) in by_leader {
                let mut response = self.ask_offsets(leader, &keys, timestamp, read_committed);
                found.extend(keys.into_iter().map(|key| {
                    let offset = response.as_mut().map_err(|error| error.clone());
                    let offset =
                        offset.and_then(|it| it.remove(key).ok_or_else(Error::incomplete)?);
                    (key.clone(), offset)
                }));
            }
            pending.retain(|key| found[*key].as_ref().is_err_and(Error::is_transient));
            if pending.is_empty() || round == ROUNDS_MAX || now() >= deadline {
                break;
            }
            crate::sleep(BACKOFF.after(round - 1));
            let topics = by_topic(pending.iter().map(|key| (&key.0, ()))).map(|(name, _)| name);
            if self.metadata(Some(&topics.collect::<Vec<_>>())).is_err() {
                break;
            }
        }
        let is_unknown = |key: &&PartitionKey| found[*key].as_ref().is_err_and(Error::is_transient);
        let unknown = Vec::from_iter(found.keys().filter(is_unknown));
        let effect = "offsets, sizes, lags and messages from there are missing";
        self.gaps.note_partitions(GapKind::Offsets, &unknown, effect);
        found
    }

    fn ask_offsets(
        &mut self,
        leader: i32,
        keys: &[&PartitionKey],
        timestamp: i64,
        read_committed: bool,
    ) -> Result<Offsets> {
        let partition = |partition_index| ListOffsetsPartition {
            partition_index,
            timestamp,
            ..Default::default()
        };
        let topics = by_topic(keys.iter().map(|(topic, index)| (topic, partition(*index))));
        let request = ListOffsetsRequest {
            replica_id: -1,
            isolation_level: read_committed.into(),
            topics: topics
                .map(|(name, partitions)| ListOffsetsTopic { name, partitions })
                .collect(),
            timeout_ms: self.broker_timeout_ms(),
        };
        let response: ListOffsetsResponse = self.call_at(leader, &list_offsets::API, &request)?;
        let mut offsets = Offsets::new();
        for topic in response.topics {
            for it in topic.partitions {
                let name = &topic.name;
                let index = it.partition_index;
                let offset = if it.error_code.is_none() {
                    Ok(it.offset)
                } else {
                    Err(Error::of_leader(it.error_code, None).about(format_args!("{name}-{index}")))
                };
                offsets.insert((name.clone(), index), offset);
            }
        }
        Ok(offsets)
    }
}
