//! The loop on a plain thread.

use std::io;

use crate::idle::{PollHistory, wait_for_work};
use crate::service::Service;
use crate::turn::{Shard, TurnOutcome};

/// Runs until the shard stops.
pub(crate) fn run<S: Service>(shard: &mut Shard<S>) -> io::Result<()> {
    let mut polls = PollHistory::default();
    shard.watch_mailbox();
    loop {
        match shard.turn()? {
            TurnOutcome::Busy => {}
            TurnOutcome::Stop => return Ok(()),
            TurnOutcome::Idle => wait_for_work(shard, &mut polls)?,
        }
    }
}
