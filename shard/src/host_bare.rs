//! The loop on a plain thread.

use std::io;

use crate::idle::{PollHistory, wait_for_work};
use crate::service::Service;
use crate::turn::{Shard, Turn};

/// Runs until the shard stops.
pub(crate) fn run<S: Service>(shard: &mut Shard<S>) -> io::Result<()> {
    let mut polls = PollHistory::default();
    shard.watch_mailbox();
    loop {
        match shard.turn()? {
            Turn::Busy => {}
            Turn::Stop => return Ok(()),
            Turn::Idle => wait_for_work(shard, &mut polls)?,
        }
    }
}
