//! Parses the events that the clients in `Sequences.java` print, and finds violations in them.
//!
//! One idempotent producer writes 0, 1, 2, ... to each partition of a new topic, so every record's
//! value must equal its offset. A lost, duplicated or reordered record violates this, and so do two
//! different values at one offset.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ringlog_testkit::Failure;

/// The events so far.
#[derive(Default)]
pub struct History {
    /// For each partition, when its records were acknowledged, in milliseconds since 1970.
    pub acks: BTreeMap<u32, Vec<u64>>,
    /// The groups by their protocol.
    pub groups: BTreeMap<String, Group>,
    /// The number of records sent, once the producer has ended.
    pub sent: Option<u64>,
    /// Errors that a client reported to its user.
    pub errors: Vec<String>,
    /// Events that show a record at a wrong offset, or a committed offset that went back.
    pub violations: Vec<String>,
}

/// What one consumer group did.
#[derive(Default)]
pub struct Group {
    /// The records read, as pairs of partition and offset.
    pub read: BTreeSet<(u32, u64)>,
    /// The number of records read more than once, for example after a rebalance.
    pub repeated: u64,
    /// Successful offset commits.
    pub commits: u64,
}

impl History {
    /// Parses and records one line of the program's output.
    pub fn push(&mut self, line: &str) -> Result<(), Failure> {
        match line.split('\t').collect::<Vec<_>>()[..] {
            [event @ ("ack" | "read"), time_or_group, partition, offset, value] => {
                if offset != value {
                    self.violations.push(line.into());
                }
                if event == "ack" {
                    self.acks.entry(partition.parse()?).or_default().push(time_or_group.parse()?);
                } else {
                    let group = self.groups.entry(time_or_group.into()).or_default();
                    group.repeated +=
                        u64::from(!group.read.insert((partition.parse()?, offset.parse()?)));
                }
            }
            ["commit", group] => self.groups.entry(group.into()).or_default().commits += 1,
            ["lost-commit", _] => self.violations.push(line.into()),
            ["error", text] => self.errors.push(text.into()),
            ["sent", count] => self.sent = Some(count.parse()?),
            _ => return Err(format!("an unknown event: {line:?}").into()),
        }
        Ok(())
    }

    /// The longest gap that overlaps `window` between two acknowledgements of one partition.
    pub fn longest_stall_ms(&self, window: Range<u64>) -> u64 {
        let pairs = self.acks.values().flat_map(|times| times.windows(2));
        let inside = pairs.filter(|pair| pair[1] > window.start && pair[0] < window.end);
        inside.map(|pair| pair[1].saturating_sub(pair[0])).max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(lines: &[&str]) -> History {
        let mut history = History::default();
        for line in lines {
            history.push(&line.replace(' ', "\t")).unwrap();
        }
        history
    }

    #[test]
    fn a_value_at_another_offset_is_a_violation() {
        assert!(history(&["ack 100 0 7 7", "read classic 0 7 7"]).violations.is_empty());
        assert_eq!(history(&["ack 100 0 8 7", "read classic 0 7 8"]).violations.len(), 2);
    }

    #[test]
    fn a_busy_partition_does_not_hide_a_stalled_one() {
        let history =
            history(&["ack 100 0 0 0", "ack 500 1 0 0", "ack 900 0 1 1", "ack 950 1 1 1"]);
        assert_eq!(history.longest_stall_ms(200..300), 800);
        assert_eq!(history.longest_stall_ms(900..1000), 450);
    }
}
