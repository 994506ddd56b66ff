//! Decides whether a connection may receive more of its request. [`super`] carries that out.
//!
//! A request needs less room the smaller and the more complete it is. So large requests stop first,
//! and begun ones end before new ones fill the memory. A request that [arrives slowly](super::pace)
//! holds its memory for long, so it also has to leave a part of the memory to the others.

use super::pace::Pace;

/// A connection that holds at most this many bytes of input is never paused for lack of memory.
pub const INPUT_SMALL: usize = 16 << 10;
/// A request is *oversized* if it is larger than one in this many parts of the limit.
const OVERSIZED_DIVISOR: usize = 4;
/// When the memory is full, this many equal requests still go on, unless that would make them
/// oversized together.
const PARALLEL_REQUESTS: usize = 8;
/// Slow requests leave one in this many parts of the limit free.
const FAST_RESERVE_DIVISOR: usize = 4;
/// Fast requests up to one in this many parts of the limit have lines of their own. Each line has
/// an overdraft, so lines for larger ones would take much memory.
const FAST_LINES_DIVISOR: usize = 16;
/// The sizes of each line are this many times those of the one before. So the overdrafts of all
/// lines but [`InputLine::Oversized`] together take less than the limit.
const SIZE_CLASS_FACTOR: usize = 4;

/// What the decision depends on. All amounts are in bytes.
#[derive(Clone, Copy, Debug)]
pub struct InputFacts {
    /// The input that the connection holds.
    pub arrived: usize,
    /// What its first request still lacks.
    pub missing: usize,
    /// How that request arrives.
    pub pace: Pace,
    /// Whether the request could begin if it were complete.
    pub can_begin: bool,
    /// The line whose overdraft the connection has.
    pub overdraft: Option<InputLine>,
    /// What is charged to the connection's client, for all its connections.
    pub held_by_client: usize,
    /// The part of the limit that nobody is charged for.
    pub free: usize,
    /// The limit for all charges.
    pub limit: usize,
}

/// What a connection does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextInput {
    /// It goes on receiving.
    Receive,
    /// The rest of its request stays in the socket until its earlier requests have ended.
    AwaitEarlierRequests,
    /// It is paused until there is room, or until it gets the overdraft of this line. It gives up
    /// any overdraft that it has.
    AwaitMemory(InputLine),
}

/// The connections that wait together. They take turns at the line's *overdraft*, with which one
/// request is completed outside the limit. That prevents deadlock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum InputLine {
    /// Fast requests of one size class. They wait for no slow request.
    Fast(u32),
    /// The other requests of one size class. They wait for no request that is much larger.
    Usual(u32),
    /// The requests that may never be completed. Each takes seconds to prove that, so a client's
    /// new requests must not wait behind them.
    Doubtful,
    /// The requests that would never find room.
    Oversized,
}

impl InputFacts {
    /// The decision for a connection with these facts.
    pub fn next_input(&self) -> NextInput {
        // In memory, the request could be held for as long as its client makes the others last.
        if !self.can_begin && self.size() > INPUT_SMALL {
            return NextInput::AwaitEarlierRequests;
        }
        let may_receive = match self.overdraft {
            // A request that has turned out to be slow makes way, unless its bytes fit nowhere.
            Some(InputLine::Fast(_)) if self.pace != Pace::Fast => self.arrived > self.free,
            Some(_) => true,
            None => self.arrived <= INPUT_SMALL || self.has_room(),
        };
        if may_receive { NextInput::Receive } else { NextInput::AwaitMemory(self.line()) }
    }

    fn size(&self) -> usize {
        self.arrived + self.missing
    }

    /// How many requests of this size may go on when the memory is full. It is 0 if oversized.
    fn parallel_requests(&self) -> usize {
        (self.limit / OVERSIZED_DIVISOR / self.size().max(1)).min(PARALLEL_REQUESTS)
    }

    /// The memory that has to be free for the request to go on. It is a margin for several requests
    /// of its size, so large requests stop while small ones still fit. What is missing counts
    /// twice, so the margin halves as the request arrives. Begun requests therefore end before new
    /// ones start, and the memory never fills with halves. At most it is half of the limit, so each
    /// request can begin in an empty memory.
    fn margin(&self) -> usize {
        self.parallel_requests() * (self.size() + self.missing)
    }

    fn has_room(&self) -> bool {
        let reserve = match self.pace {
            Pace::Fast => 0,
            Pace::Slow | Pace::Doubtful => self.limit / FAST_RESERVE_DIVISOR,
        };
        // As in `FairShare`, a client has to leave as much free as it holds.
        let spare = self.free.saturating_sub(self.held_by_client + reserve);
        let mut needed = self.margin();
        // The only request of a client needs less, so that clients with many stop first.
        if self.held_by_client <= self.arrived {
            needed = needed.div_ceil(2);
        }
        self.parallel_requests() > 0 && needed <= spare
    }

    /// The line in which the request waits.
    pub fn line(&self) -> InputLine {
        let class = self.size().max(1).ilog(SIZE_CLASS_FACTOR);
        if self.parallel_requests() == 0 {
            InputLine::Oversized
        } else if self.pace == Pace::Doubtful {
            InputLine::Doubtful
        } else if self.pace == Pace::Fast && self.size() <= self.limit / FAST_LINES_DIVISOR {
            InputLine::Fast(class)
        } else {
            InputLine::Usual(class)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::InputLine::{Fast, Oversized, Usual};
    use super::NextInput::{AwaitEarlierRequests, AwaitMemory, Receive};
    use super::*;

    const KB: usize = 1000;
    const MB: usize = 1000 * KB;

    /// The first 100 KB of a client's only request, which has 1 MB. Of 64 MB, 20 are free.
    const FAST: InputFacts = InputFacts {
        arrived: 100 * KB,
        missing: 900 * KB,
        pace: Pace::Fast,
        can_begin: true,
        overdraft: None,
        held_by_client: 84 * KB,
        free: 20 * MB,
        limit: 64 * MB,
    };
    const SLOW: InputFacts = InputFacts { pace: Pace::Slow, ..FAST };
    const FULL: InputFacts = InputFacts { free: 0, ..FAST };

    #[test]
    fn each_situation_has_its_decision() {
        let parked = InputFacts { can_begin: false, ..FAST };
        let has_turned_slow = InputFacts { overdraft: Some(Fast(9)), ..SLOW };
        for (situation, facts, expected) in [
            ("fast", FAST, Receive),
            ("slow, in the reserve", SLOW, AwaitMemory(Usual(9))),
            ("slow, beside the reserve", InputFacts { free: 24 * MB, ..SLOW }, Receive),
            ("one of many", InputFacts { held_by_client: 5 * MB, ..FAST }, AwaitMemory(Fast(9))),
            ("no room", FULL, AwaitMemory(Fast(9))),
            ("no room yet needed", InputFacts { arrived: 16 * KB, ..FULL }, Receive),
            ("just begun", InputFacts { free: 5 * MB, ..FAST }, AwaitMemory(Fast(9))),
            ("almost done", InputFacts { arrived: MB, missing: 1, free: 5 * MB, ..FAST }, Receive),
            ("small", InputFacts { missing: KB, free: MB, ..FAST }, Receive),
            ("fast and large", InputFacts { missing: 10 * MB, ..FULL }, AwaitMemory(Usual(11))),
            ("oversized", InputFacts { missing: 16 * MB, ..FAST }, AwaitMemory(Oversized)),
            ("its turn", InputFacts { overdraft: Some(Fast(9)), ..FULL }, Receive),
            ("its slow turn", InputFacts { overdraft: Some(Usual(9)), free: 0, ..SLOW }, Receive),
            ("has turned slow", has_turned_slow, AwaitMemory(Usual(9))),
            ("the same, and fits nowhere", InputFacts { free: 0, ..has_turned_slow }, Receive),
            ("cannot begin", parked, AwaitEarlierRequests),
            ("the same, just begun", InputFacts { arrived: 10, ..parked }, AwaitEarlierRequests),
            ("the same, and small", InputFacts { arrived: 10, missing: KB, ..parked }, Receive),
        ] {
            assert_eq!(facts.next_input(), expected, "{situation}");
        }
    }
}
