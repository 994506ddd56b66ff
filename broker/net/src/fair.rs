//! Fair scheduling: limits the work for one connection before the shard serves the others.
//!
//! In each turn of the shard's loop, a connection may handle a limited number of frames and bytes:
//! its [`ConnectionShare`]. A connection with more input waits in the [`RoundRobin`]. At the end of
//! the turn, the waiting connections get further shares, round-robin, until the [`RoundRobin`]'s
//! budget for the turn is spent. The remaining input is handled in the next turn, after newly
//! arrived requests.
//!
//! Invariants: a connection within its share is delayed by at most one share per busy connection
//! plus one budget of the rotation. No connection waits while the shard is idle. A frame larger
//! than any budget is still handled, alone.

use std::collections::VecDeque;

/// Frames of one connection that are handled before others get their turn.
pub const SHARE_FRAMES: u32 = 16;
/// The byte limit of one share; its last frame may exceed it.
pub const SHARE_BYTES: usize = 1 << 20;
/// The most frames that the rotation handles at the end of a turn, for connections that have used
/// up their share.
pub const ROTATION_FRAMES: u32 = 128;
/// The byte limit of the rotation in one turn.
pub const ROTATION_BYTES: usize = 1 << 20;

const _: () = assert!(ROTATION_FRAMES >= SHARE_FRAMES, "a rotation gives a whole share");

/// The frames and bytes that one connection has used in a turn.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConnectionShare {
    turn: u64,
    frames: u32,
    bytes: usize,
}

impl ConnectionShare {
    /// Charges a frame of `bytes` to the share of `turn`. Returns false, and charges nothing, if
    /// the share is used up. The first frame of a turn is always allowed.
    pub fn take(&mut self, turn: u64, bytes: usize) -> bool {
        if self.turn != turn {
            *self = ConnectionShare { turn, frames: 0, bytes: 0 };
        }
        if self.frames >= SHARE_FRAMES || self.bytes >= SHARE_BYTES {
            return false;
        }
        self.frames += 1;
        self.bytes += bytes;
        true
    }

    /// Charges extra bytes to the share, for records that were decompressed.
    pub fn charge(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_add(bytes);
    }

    /// Starts a new share in the same turn. Returns the frames and bytes that the previous share
    /// used.
    pub fn renew(&mut self) -> (u32, usize) {
        let had = (self.frames, self.bytes);
        self.frames = 0;
        self.bytes = 0;
        had
    }
}

/// Connections that have more to be handled than their share, in the order of their turns.
#[derive(Debug)]
pub struct RoundRobin<C> {
    waiting: VecDeque<C>,
    frames: u32,
    bytes: usize,
}

impl<C> Default for RoundRobin<C> {
    fn default() -> RoundRobin<C> {
        RoundRobin { waiting: VecDeque::new(), frames: 0, bytes: 0 }
    }
}

impl<C: Copy> RoundRobin<C> {
    /// Queues a connection that has more frames. It must not be queued already.
    pub fn push(&mut self, conn: C) {
        self.waiting.push_back(conn);
    }

    /// Resets the budget for a new turn.
    pub fn begin(&mut self) {
        self.frames = 0;
        self.bytes = 0;
    }

    /// The connection that gets the next share, if the turn's budget allows one.
    pub fn next_turn(&mut self) -> Option<C> {
        let has_capacity = self.frames < ROTATION_FRAMES && self.bytes < ROTATION_BYTES;
        if has_capacity { self.waiting.pop_front() } else { None }
    }

    /// Charges the last share to the turn's budget.
    pub fn spend(&mut self, frames: u32, bytes: usize) {
        // Charge at least one frame, so that empty shares also exhaust the budget.
        self.frames += frames.max(1);
        self.bytes += bytes;
    }

    /// Whether nobody waits.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_ends_by_frames_or_by_bytes_and_begins_with_the_turn() {
        let check = |bytes: usize, frames: u32| {
            let mut share = ConnectionShare::default();
            for turn in 1..4 {
                assert_eq!((0..1000).filter(|_| share.take(turn, bytes)).count(), frames as usize);
            }
            assert_eq!(share.renew(), (frames, frames as usize * bytes), "{bytes}");
            assert!(share.take(3, bytes), "a share of the same turn");
            share.charge(SHARE_BYTES);
            assert!(!share.take(3, 0), "what was opened counts");
        };
        check(0, SHARE_FRAMES);
        check(SHARE_BYTES / 4, 4);
        check(SHARE_BYTES / 4 + 1, 4);
        check(SHARE_BYTES - 1, 2);
        check(100 << 20, 1);
    }

    /// Handles what `conns` have waiting (frames of `bytes`), for some turns: who was served when.
    fn turns(mut frames: Vec<u32>, bytes: usize) -> Vec<Vec<u32>> {
        let mut shares = vec![ConnectionShare::default(); frames.len()];
        let mut rotation = RoundRobin::default();
        let mut served = Vec::new();
        for turn in 1..100 {
            let before = frames.clone();
            let mut give = |conn: usize, frames: &mut Vec<u32>| {
                while frames[conn] > 0 && shares[conn].take(turn, bytes) {
                    frames[conn] -= 1;
                }
                (frames[conn] > 0, shares[conn].renew())
            };
            if turn == 1 {
                for conn in (0..before.len()).filter(|&conn| give(conn, &mut frames).0) {
                    rotation.push(conn);
                }
            }
            rotation.begin();
            while let Some(conn) = rotation.next_turn() {
                let (more, had) = give(conn, &mut frames);
                rotation.spend(had.0, had.1);
                if more {
                    rotation.push(conn);
                }
            }
            served.push(before.iter().zip(&frames).map(|(before, now)| before - now).collect());
            if rotation.is_empty() {
                break;
            }
        }
        assert!(frames.iter().all(|left| *left == 0), "nobody is forgotten");
        served
    }

    #[test]
    fn turns_go_round_and_end() {
        // One that pipelines beside one that does not: 16 at once and 128 in rotation.
        assert_eq!(turns(vec![300, 1], 40), [[144, 1], [128, 0], [28, 0]]);
        // Two that pipeline get the same.
        assert_eq!(turns(vec![80, 80], 40), [[80, 80]]);
        assert_eq!(turns(vec![100, 100], 40), [[80, 80], [20, 20]]);
        // Large frames: a share is 1 MiB, and so is the rotation.
        assert_eq!(turns(vec![4, 1], 1 << 20), [[2, 1], [1, 0], [1, 0]]);
        assert_eq!(turns(vec![2, 2], 60 << 20), [[2, 1], [0, 1]]);
    }
}
