//! The loop as one task inside a glommio executor.
//!
//! The task uses the shard's own ring directly and sleeps in that ring. While it is busy, it yields
//! to the executor now and then. It does not wait in glommio's rings, which cost 25 % of all CPU at
//! low rates (`perf/DECISIONS.md`). This works because the executor has no other task. If one is
//! added, the shard must check it for work before sleeping.

use std::io;

use glommio::{LocalExecutor, LocalExecutorBuilder, Placement};

use crate::idle::{PollHistory, wait_for_work};
use crate::probe::MEMLOCK_BYTES_MIN;
use crate::service::Service;
use crate::turn::{Shard, Turn};

/// A busy shard offers to yield to the executor once per this many turns.
const TURNS_PER_YIELD: u32 = 16;

/// Creates this thread's executor. The error message gives the cause and the remedy.
pub(crate) fn make() -> Result<LocalExecutor, String> {
    LocalExecutorBuilder::new(Placement::Unbound).name("shard").io_memory(64 << 10).make().map_err(
        |error| {
            format!(
                "glommio cannot start ({error}); it needs {} KiB of locked memory per shard: \
                 raise `ulimit -l` (LimitMEMLOCK= under systemd)",
                MEMLOCK_BYTES_MIN >> 10
            )
        },
    )
}

/// Runs until the shard stops.
pub(crate) fn run<S: Service>(executor: &LocalExecutor, shard: &mut Shard<S>) -> io::Result<()> {
    executor.run(drive(shard))
}

async fn drive<S: Service>(shard: &mut Shard<S>) -> io::Result<()> {
    let mut polls = PollHistory::default();
    shard.watch_mailbox();
    let mut turns = 0_u32;
    loop {
        match shard.turn()? {
            Turn::Busy => {
                turns = turns.wrapping_add(1);
                if turns.is_multiple_of(TURNS_PER_YIELD) {
                    glommio::yield_if_needed().await;
                }
            }
            Turn::Stop => return Ok(()),
            Turn::Idle => wait_for_work(shard, &mut polls)?,
        }
    }
}
