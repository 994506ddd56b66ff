//! Finds the group that commits most of a shard's offsets, so that `/health` can name it.
//!
//! This is the majority vote of Boyer and Moore, which needs no table of all groups. One group is
//! the candidate. Its offsets add to its lead, and those of other groups take from it.

use ringlog_coordinators::CoordinatorEvent;
use ringlog_coordinators::group::GroupEvent;

/// The vote of one measurement.
#[derive(Default)]
pub struct BusiestGroup {
    candidate: String,
    /// The candidate has committed at least this many offsets.
    lead: u64,
    /// The offsets of all groups.
    total: u64,
}

impl BusiestGroup {
    /// Counts the offsets of `event`, if it is a commit.
    pub fn count(&mut self, event: &CoordinatorEvent) {
        match event {
            CoordinatorEvent::Group(GroupEvent::CommitOffsets(_, commit)) => {
                let offsets = commit.request.topics.iter().map(|topic| topic.partitions.len());
                self.vote(&commit.request.group_id, offsets.sum::<usize>() as u64);
            }
            CoordinatorEvent::Group(GroupEvent::TxnCommit(_, commit)) => {
                let offsets = commit.request.topics.iter().map(|topic| topic.partitions.len());
                self.vote(&commit.request.group_id, offsets.sum::<usize>() as u64);
            }
            _ => {}
        }
    }

    fn vote(&mut self, group_id: &str, offsets: u64) {
        self.total += offsets;
        if self.candidate == group_id {
            self.lead += offsets;
        } else if self.lead >= offsets {
            self.lead -= offsets;
        } else {
            self.lead = offsets - self.lead;
            group_id.clone_into(&mut self.candidate);
        }
    }

    /// Ends the vote. Returns a group if it has certainly committed more than half of the offsets.
    /// A group with more than three quarters of them is always found.
    pub fn take(&mut self) -> Option<String> {
        let BusiestGroup { candidate, lead, total } = std::mem::take(self);
        (lead > total / 2).then_some(candidate)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_group_with_most_of_the_offsets_is_named() {
        let cases: [(&[(&str, u64)], _); 4] = [
            (&[], None),
            (&[("a", 10), ("b", 100), ("c", 10)], Some("b")),
            (&[("a", 100), ("b", 10), ("a", 100), ("c", 10)], Some("a")),
            (&[("a", 10), ("b", 10), ("c", 10)], None),
        ];
        let mut busiest = BusiestGroup::default();
        for (commits, expected) in cases {
            for (group_id, offsets) in commits {
                busiest.vote(group_id, *offsets);
            }
            assert_eq!(busiest.take().as_deref(), expected, "{commits:?}");
        }
    }
}
