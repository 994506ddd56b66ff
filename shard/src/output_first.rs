//! Lets a full shard serve its consumers before it takes in more records.
//!
//! A turn receives about 2 MiB, and gives each connection one send of at most that size. So a
//! consumer that reads all that a full shard receives would fall behind, however fast it is. Its
//! records would leave the cache, and reading them from the disk would slow the shard further.
//!
//! So while input queues up, a turn that continues a long response receives nothing. The next turn
//! then comes at once, and fills the sockets again. The socket of a slow consumer stays full,
//! so such a consumer hardly delays the input.
//!
//! Invariant: queued input waits for at most [`TURNS_MAX`] turns in a row.

/// The most turns in a row that receive nothing. A consumer needs several for each turn of input,
/// because a socket often takes only a part of a send, and gets nothing between two fetches.
const TURNS_MAX: u32 = 7;
/// After this many sent bytes, the shard receives again. So many consumers with a backlog cannot
/// crowd out the producers. Splicing this much takes about as long as one turn of input.
const BYTES_MAX: usize = 32 << 20;

/// Decides in which turns queued input has to wait.
#[derive(Debug, Default)]
pub(crate) struct OutputFirst {
    /// Whether a send has ended in this turn, and its connection has more to send.
    is_continued: bool,
    /// How many turns in a row have received nothing for that reason.
    turns: u32,
    /// The bytes of such sends since input was last let in.
    bytes: usize,
}

impl OutputFirst {
    /// Notes that a socket has taken `bytes`, and that its connection has more for it.
    pub(crate) fn note_continued(&mut self, bytes: usize) {
        self.is_continued = true;
        self.bytes += bytes;
    }

    /// Ends a turn, and returns whether queued input has to wait for the next one.
    pub(crate) fn defers_input(&mut self) -> bool {
        let is_continued = std::mem::take(&mut self.is_continued);
        let defers = is_continued && self.turns < TURNS_MAX && self.bytes < BYTES_MAX;
        if defers {
            self.turns += 1;
        } else {
            *self = OutputFirst::default();
        }
        defers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether each turn defers its input, if it has continued so many sends of 2 MiB.
    fn deferred<const N: usize>(sends: [usize; N]) -> [bool; N] {
        let mut rule = OutputFirst::default();
        sends.map(|count| {
            (0..count).for_each(|_| rule.note_continued(2 << 20));
            rule.defers_input()
        })
    }

    #[test]
    fn input_waits_only_while_sockets_take_more() {
        assert_eq!(deferred([0, 1, 1, 0, 0, 1]), [false, true, true, false, false, true]);
    }

    #[test]
    fn an_endless_reader_leaves_the_producers_every_eighth_turn() {
        let expected: [bool; 24] = std::array::from_fn(|turn| turn % 8 != 7);
        assert_eq!(deferred([1; 24]), expected);
    }

    #[test]
    fn many_readers_get_fewer_turns() {
        assert_eq!(deferred([8; 4]), [true, false, true, false]);
        assert_eq!(deferred([100; 2]), [false, false]);
    }
}
