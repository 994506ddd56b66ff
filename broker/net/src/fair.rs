//! Fair scheduling: limits the work for one connection before the shard serves the others.
//!
//! In each turn of the shard's loop, a connection may handle a limited number of frames and bytes:
//! its [`ConnectionShare`]. A connection with more input waits in a *rotation*. At the end of the
//! turn, the waiting connections get further shares, round-robin, while the shard has time. The
//! remaining input is handled in the next turn, after newly arrived requests.
//!
//! Invariants: a connection within its share is delayed by at most one share per busy connection
//! plus one rotation. No connection waits while the shard is idle. A frame larger than any budget
//! is still handled, alone.

/// Frames of one connection that are handled before others get their turn.
pub const SHARE_FRAMES: u32 = 16;
/// The byte limit of one share; its last frame may exceed it.
pub const SHARE_BYTES: usize = 1 << 20;
/// Even the smallest frame takes as much time as this many bytes.
pub const FRAME_COST_BYTES: usize = 8 << 10;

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

    /// Starts a new share in the same turn. Returns the cost of the previous one in bytes. An empty
    /// share counts as one frame, so that every rotation ends.
    pub fn renew(&mut self) -> usize {
        let frames = std::mem::take(&mut self.frames).max(1);
        std::mem::take(&mut self.bytes).max(frames as usize * FRAME_COST_BYTES)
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
            assert_eq!(share.renew(), frames as usize * bytes.max(FRAME_COST_BYTES), "{bytes}");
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
}
