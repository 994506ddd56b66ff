//! Whatever compaction leaves of a log must load to the same state as the whole log.

use std::ops::Range;

use ringlog_simulation::Random;

use super::*;

/// How many ways of compacting are tried on one log.
const SAMPLES: usize = 4;

/// The compaction that a load observes. All offsets are below the first open transaction.
#[derive(Debug)]
struct Cleaning {
    /// Below this, the log is clean, and tombstones and unneeded markers have expired.
    expired: usize,
    /// A later compacted range, where the cleaner was temporarily ahead of the load.
    overtaken: Range<usize>,
    /// The offset up to which the cleaner has built its offset map.
    mapped: usize,
}

/// The parts of a record that matter to the cleaner.
struct Keyed {
    key: Vec<u8>,
    has_value: bool,
    /// The offset of its transaction's marker.
    marker: Option<usize>,
    is_aborted: bool,
}

/// The log up to its first open transaction; `None` stands for a marker.
fn cleanable(log: &[Entry]) -> Vec<Option<Keyed>> {
    let keyed = |(offset, entry): (usize, &Entry)| {
        let Entry::Record(record, producer) = entry else { return Some(None) };
        let marker = match producer {
            Some((id, _)) => {
                let ends_it = |at: &usize| matches!(log[*at], Entry::Marker(of, _) if of == *id);
                Some((offset..log.len()).find(ends_it)?)
            }
            None => None,
        };
        let is_aborted = marker.is_some_and(|at| matches!(log[at], Entry::Marker(_, false)));
        let mut key = Vec::new();
        let has_value = record.encode(&mut key, &mut Vec::new());
        Some(Some(Keyed { key, has_value, marker, is_aborted }))
    };
    log.iter().enumerate().map_while(keyed).collect()
}

impl Cleaning {
    /// Draws a compaction of the log below `end`.
    fn random(random: &mut Random, end: usize) -> Cleaning {
        // The ends of the log are drawn more often than other offsets.
        let mut cuts = [(); 4].map(|()| random.index(2 * end + 1).saturating_sub(end / 2).min(end));
        cuts.sort_unstable();
        let [expired, from, to, mapped] = cuts;
        Cleaning { expired, overtaken: from..to, mapped }
    }

    /// Returns the offsets that survive compaction of a log that ends at `end`.
    fn left(&self, cleanable: &[Option<Keyed>], end: usize) -> Vec<usize> {
        let records = cleanable[..self.mapped].iter().enumerate();
        let latest: BTreeMap<&[u8], usize> = records
            .filter_map(|(at, it)| Some((&it.as_ref().filter(|it| !it.is_aborted)?.key[..], at)))
            .collect();
        let mut needed_markers = Vec::new();
        let is_left = |&offset: &usize| {
            let is_expired = offset < self.expired;
            if !is_expired && !self.overtaken.contains(&offset) {
                return true;
            }
            let Some(record) = &cleanable[offset] else {
                return !is_expired || needed_markers.contains(&offset);
            };
            let is_latest = latest.get(&record.key[..]) == Some(&offset);
            needed_markers.extend(record.marker.filter(|_| is_latest));
            is_latest && (record.has_value || !is_expired)
        };
        (0..end).filter(is_left).collect()
    }
}

/// The state that a coordinator serves after loading the entries at these offsets.
fn load(log: &[Entry], offsets: Vec<usize>) -> impl PartialEq + std::fmt::Debug {
    let mut groups = read_at(&GroupConfig::default(), log, offsets);
    groups.loaded(0, &TestTopics::new());
    groups.offsets.check();
    // A group without a group metadata record disappears with its last offset.
    let implied = Some(ClassicGroup::new("".into(), None).written());
    let mut classic = written(&groups);
    classic.retain(|id, group| *group != implied || groups.offsets.of_group(id).is_some());
    (classic, durable_states(&groups), groups.offsets.all())
}

/// Compacts `log` in one random way, and returns the offsets that are left.
pub fn sample(log: &[Entry], random: &mut Random) -> Vec<usize> {
    let cleanable = cleanable(log);
    Cleaning::random(random, cleanable.len()).left(&cleanable, log.len())
}

/// Compacts `log` in several random ways, and asserts that each loads as the whole log does.
pub fn check(log: &[Entry]) {
    let mut random = Random::new(log.len() as u64);
    let expected = load(log, (0..log.len()).collect());
    let cleanable = cleanable(log);
    for _ in 0..SAMPLES {
        let cleaning = Cleaning::random(&mut random, cleanable.len());
        assert_eq!(load(log, cleaning.left(&cleanable, log.len())), expected, "{cleaning:?}");
    }
}
