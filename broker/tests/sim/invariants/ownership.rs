//! No two members of a consumer group can commit as the owners of one partition at the same time.

use crate::history::History;

pub fn check(history: &History) {
    for (at, one) in history.ownerships.iter().enumerate() {
        for other in &history.ownerships[..at] {
            let is_rival = one.partition == other.partition && one.member != other.member;
            let overlaps = one.span.start < other.span.end && other.span.start < one.span.end;
            assert!(!(is_rival && overlaps), "ownership: {one:?} overlaps {other:?}");
        }
    }
}
