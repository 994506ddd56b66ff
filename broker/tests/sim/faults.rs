//! Fault injection for a single node. Each node gets only some kinds of faults, because with all
//! kinds at once it would rarely make enough progress for any fault to matter.

use std::time::Duration;

use ringlog_shard::sim::{self, CLIENT_IP, Crash, DiskFault, Random};
use ringlog_storage::Durability;

use crate::FAULTY_SPAN;
use crate::clients::pause;
use crate::cluster::faults::draw_from;
use crate::history::Loss;
use crate::node::Node;

/// The longest duration of a stall, a network partition or a disk fault, in milliseconds.
const SPAN_MS_MAX: u64 = 4000;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Crash(Crash),
    CleanRestart,
    Disk(DiskFault),
    DiskFills,
    DiskStall,
    /// The node runs for a while without one of its further disks.
    AbsentDisk,
    ShardStall,
    Reset,
    Partition,
    ClockJump,
}

/// Each fault, and the percentage of nodes that suffer from it.
const FAULTS: [(Fault, u64); 15] = [
    (Fault::Crash(Crash::Kill), 60),
    (Fault::Crash(Crash::PowerLoss), 70),
    (Fault::CleanRestart, 50),
    (Fault::Disk(DiskFault::Read), 20),
    (Fault::Disk(DiskFault::Write), 20),
    (Fault::Disk(DiskFault::Flush), 20),
    (Fault::Disk(DiskFault::Directory), 20),
    (Fault::Disk(DiskFault::NoSpace), 20),
    (Fault::Disk(DiskFault::NoDescriptors), 20),
    (Fault::DiskFills, 40),
    (Fault::DiskStall, 60),
    (Fault::ShardStall, 60),
    (Fault::Reset, 60),
    (Fault::Partition, 40),
    (Fault::ClockJump, 30),
];

/// Starts the node and injects faults for [`FAULTY_SPAN`]. When this returns, all faults are over
/// and the node is up.
pub async fn inject(node: &Node) {
    let mut random = sim::random();
    let mut faults = draw_from(&FAULTS);
    // Usually omit the faults that may lose data at this durability, so that any loss is a failure.
    if node.history.borrow().durability != Durability::Synced && random.percent(75) {
        faults.retain(|it| {
            ![Fault::Crash(Crash::PowerLoss), Fault::Disk(DiskFault::Flush)].contains(it)
        });
    }
    if node.disks > 1 && random.percent(30) {
        faults.push(Fault::AbsentDisk);
    }
    while sim::elapsed() < FAULTY_SPAN {
        let fault = (!faults.is_empty() && random.percent(30)).then(|| random.pick(&faults));
        if !node.is_up() {
            match fault {
                Some(Fault::Crash(how)) => node.crash_after(random.range(0..150), how),
                Some(fault @ (Fault::Disk(_) | Fault::DiskFills)) => {
                    strike(node, fault, &mut random).await
                }
                _ => {}
            }
            node.start().await;
        } else if let Some(fault) = fault {
            strike(node, fault, &mut random).await;
        }
        pause(&mut random, 1).await;
    }
    sim::sleep(Duration::from_millis(SPAN_MS_MAX)).await;
    node.broker.machine.cancel_crash();
    if !node.is_up() {
        node.start().await;
    }
}

async fn strike(node: &Node, fault: Fault, random: &mut Random) {
    let machine = node.broker.machine;
    let span = Duration::from_millis(random.range(1..SPAN_MS_MAX));
    let disk = machine.disk(if node.disks > 1 { random.index(node.disks) } else { 0 });
    tracing::info!(machine = %machine.ip(), ?fault, ?span, ?disk, "fault");
    match fault {
        Fault::Crash(how) if random.percent(30) => node.crash(how),
        Fault::Crash(how) => node.crash_after(random.range(0..60), how),
        Fault::CleanRestart => {
            if random.percent(20) {
                let is_synced = node.history.borrow().durability == Durability::Synced;
                let how = if is_synced { Crash::PowerLoss } else { Crash::Kill };
                node.crash_after(random.range(0..200), how);
            }
            node.stop().await;
        }
        Fault::Disk(fault) => {
            node.had_disk_faults.set(true);
            node.had_flush_faults.update(|had| had || fault == DiskFault::Flush);
            disk.fail(fault, random.pick(&[3, 20, 100]), span);
        }
        Fault::DiskFills => {
            // Leave no space, a little, or just over the 1 GiB that producers must leave free.
            let some = random.range(0..200_000);
            disk.fill(random.pick(&[0, some, (1 << 30) + some]), span);
        }
        Fault::DiskStall if random.percent(30) => disk.slow_down(span / 20, span),
        Fault::DiskStall if random.percent(50) => disk.stall_device(span),
        Fault::DiskStall => disk.stall(span),
        Fault::AbsentDisk => run_without(node, 1 + random.index(node.disks - 1), span).await,
        Fault::ShardStall => machine.stall_a_shard(span),
        Fault::Reset => machine.reset_connections(random.pick(&[30, 100])),
        Fault::Partition => sim::partition(machine.ip(), CLIENT_IP, span),
        // The jumps are shorter than the 1 day after which idempotent producers expire.
        Fault::ClockJump => {
            let skew_ms: i64 = random.pick(&[-7_200_000, -9000, 0, 9000, 7_200_000]);
            let lead = Duration::from_millis(skew_ms.max(0) as u64);
            node.history.borrow_mut().clock_leads.push((sim::elapsed(), lead));
            machine.set_clock_skew(skew_ms)
        }
    }
}

/// Restarts the node without a disk, and ends its process again after `span`.
async fn run_without(node: &Node, disk: usize, span: Duration) {
    // After a start with errors, the node may never have seen this disk.
    if node.had_errors_at_start.get() {
        return;
    }
    let began = sim::elapsed();
    node.crash(Crash::Kill);
    node.broker.unmount(disk);
    node.broker.lacks_disk.set(true);
    node.start().await;
    node.broker.lacks_disk.set(false);
    sim::sleep(span).await;
    if node.is_up() && sim::random().percent(50) {
        node.stop().await;
    } else {
        node.crash(Crash::Kill);
    }
    node.broker.machine.disk(disk).set_mounted(true);
    // This entry allows reads to fail, but does not allow any data loss.
    let errors = Loss { span: began..sim::elapsed(), survives: Durability::Written };
    node.history.borrow_mut().losses.push(errors);
}
