//! A broker on a machine whose cores are taken by other programs.

use crate::common::process::{Launch, Signal};
use crate::common::records::batch;

/// Each thread loses 120 ms after each of its first 40 calls of io_uring. Unlike SIGSTOP, this
/// does not interrupt a system call, so it cannot wake a shard that sleeps in the wrong ring.
const STARVED: &str = "strace -D -f -qq -o /dev/null -e trace=io_uring_enter \
    -e inject=io_uring_enter:delay_exit=120000:when=1..40";

#[test]
#[ignore = "needs strace"]
fn a_shard_that_loses_its_core_starts_serves_and_stops() {
    let launch = Launch { flags: "--shards 1 --memory 64M", wrapper: STARVED, ..Launch::default() };
    let mut process = launch.start();
    let mut client = process.client();
    let topic = client.create("orders", 1);
    for offset in 0..100 {
        assert_eq!(client.append(&topic, 0, batch(&[b"order"])), offset);
    }
    process.stop(Signal::TERM);
}

/// A killed process keeps its ports and its lock until each of its threads has run once more.
#[test]
fn no_thread_waits_for_an_idle_core() {
    /// The value of `SCHED_IDLE`, and its position in `stat` after the thread's name.
    const IDLE_POLICY: &str = "5";
    const POLICY_AT: usize = 38;
    let process = Launch { flags: "--shards 2 --memory 64M", ..Launch::default() }.start();
    for thread in process.task().threads().unwrap() {
        let stat = thread.read("stat");
        // A helper thread may have ended meanwhile.
        let Some((name, fields)) = stat.rsplit_once(") ") else { continue };
        assert_ne!(fields.split(' ').nth(POLICY_AT).unwrap(), IDLE_POLICY, "{name}");
    }
}
