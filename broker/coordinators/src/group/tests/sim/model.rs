//! The model against which the simulation checks its invariants.

use std::collections::BTreeMap;

use anyhow::{Result, anyhow, bail};

use crate::group::records::GroupRecord;
use crate::group::tests::Entry;

/// A group id and the number of times that the group was deleted. A deletion resets generations.
type Life = (String, usize);
/// A group's partition.
type Place = (String, i32);

/// The guarantees that the coordinator has given to clients in its responses.
#[derive(Debug, Default)]
pub struct Model {
    /// The owner of each partition in each generation.
    owners: BTreeMap<(Life, i32, i32), String>,
    /// The latest generation in which a member received its assignment.
    generations: BTreeMap<Life, i32>,
    /// The highest acknowledged offset commit of each partition.
    acked: BTreeMap<Place, i64>,
    /// The log position of the latest tombstone for each committed offset.
    deleted: BTreeMap<Place, usize>,
}

impl Model {
    /// Notes the offset tombstones among `entries`, which start at `at`. Returns their number.
    pub fn appended(&mut self, at: usize, entries: &[Entry]) -> usize {
        let mut count = 0;
        for (place, entry) in entries.iter().enumerate() {
            let Entry::Record(record, _) = entry else { continue };
            if let GroupRecord::OffsetCommit { key, value: None } = &**record {
                let key = (key.group.clone(), key.partition);
                self.acked.remove(&key);
                self.deleted.insert(key, at + place);
                count += 1;
            }
        }
        count
    }

    /// Notes that the log was truncated to `end`.
    pub fn cut(&mut self, end: usize) {
        self.deleted.retain(|_, at| *at < end);
    }

    fn life(log: &[Entry], group: &str) -> Life {
        let ends = log.iter().filter(|entry| match entry {
            Entry::Record(record, _) => match &**record {
                GroupRecord::GroupMetadata { key, value: None } => key.group == group,
                _ => false,
            },
            Entry::Marker(..) => false,
        });
        (group.to_owned(), ends.count())
    }

    /// Checks an assignment that a member received. `log` is the durable log at that time.
    pub fn part(
        &mut self,
        log: &[Entry],
        group: &str,
        generation: i32,
        owner: &str,
        partitions: &[i32],
    ) -> Result<()> {
        let life = Model::life(log, group);
        let last = self.generations.entry(life.clone()).or_insert(generation);
        if generation < *last {
            bail!("generations grow: {group} told of {generation} after {last}");
        }
        *last = generation;
        for partition in partitions {
            let key = (life.clone(), generation, *partition);
            let known = self.owners.entry(key).or_insert_with(|| owner.to_owned());
            if known != owner {
                bail!(
                    "one owner: {group}-{partition} in generation {generation}: {known}, {owner}"
                );
            }
        }
        Ok(())
    }

    /// Checks that an accepted heartbeat is not from an old generation.
    pub fn alive(&mut self, log: &[Entry], group: &str, generation: i32) -> Result<()> {
        match self.generations.get(&Model::life(log, group)) {
            Some(last) if generation < *last => {
                Err(anyhow!("generations grow: a heartbeat of {generation} passes after {last}"))
            }
            _ => Ok(()),
        }
    }

    /// Notes that the commit at log position `at`, or its transaction, was acknowledged.
    pub fn acked(&mut self, at: usize, place: &Place, offset: i64) {
        if self.deleted.get(place).is_none_or(|deleted| *deleted < at) {
            let acked = self.acked.entry(place.clone()).or_insert(offset);
            *acked = offset.max(*acked);
        }
    }

    /// Checks an offset that a client fetched.
    pub fn read(&self, place: &Place, offset: i64) -> Result<()> {
        match self.acked.get(place) {
            Some(acked) if offset < *acked => {
                Err(anyhow!("offsets stay: {place:?} is {offset} after {acked}"))
            }
            _ => Ok(()),
        }
    }
}
