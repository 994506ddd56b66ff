//! Decides when a planned promotion has everything. Nothing here does I/O.
//!
//! A client cannot fence the source. So the promotion waits until the source has stood still for a
//! while, and a [comparison](crate::compare) finds no difference.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use ringlog_metadata::mirror::{MirrorChange, TopicPhase};

use crate::status::MirrorStatus;

/// For how long the source has to stand still. A consumer that still runs commits in
/// this time, because `auto.commit.interval.ms` is 5,000 by default.
pub const STILL: Duration = Duration::from_secs(6);

/// What a round has seen of the source's draining topics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourcePosition {
    /// The high watermarks of each topic, which were read after the groups' offsets.
    pub ends: BTreeMap<String, Vec<i64>>,
    /// A hash of the groups' offsets in these topics.
    pub offsets_digest: u64,
}

/// The verdict of one round.
#[derive(Debug, PartialEq, Eq)]
pub enum DrainVerdict {
    /// Nothing is missing. This change seals all draining topics together, as an application that
    /// reads one and writes another needs it.
    Complete(MirrorChange),
    /// The promotion waits for these reasons.
    Waiting(Vec<String>),
}

/// Watches the source while topics are draining.
#[derive(Debug, Default)]
pub struct DrainWatch {
    /// The source's last position, and since when it is known to have had it.
    last: Option<(SourcePosition, Instant)>,
}

impl DrainWatch {
    /// Judges a round, which has read the source at some time within `read_at`. `waits_for` has the
    /// differences that stand in the way.
    pub fn judge(
        &mut self,
        read_at: Range<Instant>,
        status: &MirrorStatus,
        source: SourcePosition,
        mut waits_for: Vec<String>,
    ) -> DrainVerdict {
        let mut sealed = Vec::new();
        for (name, topic) in status.topics_in(TopicPhase::Draining) {
            let ends = source.ends.get(name).map_or(&[][..], Vec::as_slice);
            sealed.push((topic.entry.id.clone(), sum(ends)));
        }
        let since = match self.last.take() {
            Some((last, since)) if last == source => since,
            Some((last, _)) => {
                waits_for.extend(movement(&last, &source));
                read_at.end
            }
            None => read_at.end,
        };
        self.last = Some((source, since));
        if waits_for.is_empty() && read_at.start < since + STILL {
            waits_for.push(format!("the source has to stand still for {} s", STILL.as_secs()));
        }
        if waits_for.is_empty() {
            DrainVerdict::Complete(MirrorChange::Seal(sealed))
        } else {
            DrainVerdict::Waiting(waits_for)
        }
    }
}

/// The sum of a topic's end offsets, which grows with every record.
pub fn sum(ends: &[i64]) -> i64 {
    ends.iter().fold(0, |sum, end| sum.saturating_add(*end))
}

fn movement(last: &SourcePosition, now: &SourcePosition) -> Vec<String> {
    let mut reasons = Vec::new();
    for (name, ends) in &now.ends {
        if last.ends.get(name).is_some_and(|last| last != ends) {
            reasons.push(format!("producers still write to topic {name} in the source"));
        }
    }
    if last.offsets_digest != now.offsets_digest {
        reasons.push("consumers still commit offsets in the source".into());
    }
    reasons
}
