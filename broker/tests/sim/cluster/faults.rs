//! Faults and operator actions in a cluster. Each seed enables only some kinds of faults. Faults
//! overlap freely, with one exception: `min.insync.replicas=2` protects against data loss on only 1
//! broker (KIP-966), so no further data is destroyed until the previous loss is repaired.

use std::rc::Rc;
use std::time::Duration;

use ringlog_shard::sim::{self, CLIENT_IP, Crash, DiskFault, Random};
use ringlog_storage::Durability;

use super::broker::Broker;
use super::controller::{Controller, server};
use super::{Cluster, FAULTY_SPAN, replicas};
use crate::clients::pause;
use crate::history::Loss;

/// The longest fault, in milliseconds. It exceeds the session timeout and the allowed replica lag.
const SPAN_MS_MAX: u64 = 5000;
/// How long a log may stay offline after disk errors, allowing for other faults on its broker.
const REOPEN_SPAN: Duration = Duration::from_secs(15);
/// The minimum time that a broker gets to notice a failed flush before it is restarted.
const NOTICE_SPAN: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Fault {
    Crash(Crash),
    /// All brokers crash at the same time.
    Outage,
    Wipe,
    /// Corrupts acknowledged bytes on disk, then fails writes so that the broker reopens its logs.
    BitRot,
    Restart,
    RollingRestart,
    Disk(DiskFault),
    DiskStall,
    ShardStall,
    Pause,
    Reset,
    Cut,
    SlowController,
    FailOver,
    MoveLeaders,
    Reassign,
    Upgrade,
    UncleanElection,
    /// A broker cannot reach the others, and is elected uncleanly when it has left the ISRs.
    Stranding,
    /// A broker reaches neither the others nor the controllers, so it is deposed without knowing.
    Isolation,
}

/// Each fault, and the percentage of clusters that suffer from it.
const FAULTS: [(Fault, u64); 25] = [
    (Fault::Crash(Crash::Kill), 50),
    (Fault::Crash(Crash::PowerLoss), 50),
    (Fault::Outage, 15),
    (Fault::Wipe, 20),
    (Fault::Restart, 30),
    (Fault::RollingRestart, 10),
    (Fault::Disk(DiskFault::Read), 10),
    (Fault::Disk(DiskFault::Write), 15),
    (Fault::Disk(DiskFault::Flush), 15),
    (Fault::Disk(DiskFault::Directory), 10),
    (Fault::Disk(DiskFault::NoSpace), 10),
    (Fault::Disk(DiskFault::NoDescriptors), 10),
    (Fault::DiskStall, 40),
    (Fault::ShardStall, 40),
    (Fault::Pause, 30),
    (Fault::Reset, 50),
    (Fault::Cut, 70),
    (Fault::Cut, 40),
    (Fault::SlowController, 40),
    (Fault::FailOver, 40),
    (Fault::MoveLeaders, 80),
    (Fault::MoveLeaders, 50),
    (Fault::Reassign, 60),
    (Fault::Upgrade, 15),
    (Fault::UncleanElection, 10),
];

/// The faults used in [`BIT_ROT_PERCENT`] of the clusters. Bit rot is listed twice so that it is
/// picked more often: it matters only if a write fails on the damaged log while it is the leader.
const FAULTS_WITH_BIT_ROT: [Fault; 6] = [
    Fault::BitRot,
    Fault::BitRot,
    Fault::Crash(Crash::Kill),
    Fault::Cut,
    Fault::Reset,
    Fault::MoveLeaders,
];
const BIT_ROT_PERCENT: u64 = 15;

/// Chooses the kinds of faults for one cluster.
pub fn draw() -> Vec<Fault> {
    if sim::random().percent(BIT_ROT_PERCENT) {
        FAULTS_WITH_BIT_ROT.into()
    } else {
        draw_from(&FAULTS)
    }
}

/// Chooses each fault of `table` with the percentage that stands next to it.
pub fn draw_from<F: Copy>(table: &[(F, u64)]) -> Vec<F> {
    let mut random = sim::random();
    table.iter().filter(|(_, percent)| random.percent(*percent)).map(|(fault, _)| *fault).collect()
}

/// Injects these kinds of faults until the time `until`. When this returns, all of them are over.
pub async fn inject(cluster: &Rc<Cluster>, faults: &[Fault], until: Duration) {
    let mut random = sim::random();
    let percent = random.pick(&[20, 35, 60]);
    let running = Rc::new(());
    while sim::elapsed() < until && !faults.is_empty() {
        for _ in 0..2 {
            let cluster = cluster.clone();
            let running = running.clone();
            let fault = random.pick(faults);
            if random.percent(percent) {
                sim::spawn(async move {
                    strike(&cluster, fault, &mut sim::random()).await;
                    drop(running);
                });
            }
        }
        pause(&mut random, 1).await;
    }
    while Rc::strong_count(&running) > 1 {
        sim::sleep(Duration::from_millis(200)).await;
    }
    for broker in &cluster.brokers {
        broker.machine.cancel_crash();
    }
}

/// Injects a fault shortly after the next beat, and returns when the fault is over.
async fn strike(cluster: &Cluster, fault: Fault, random: &mut Random) {
    pause(random, 1).await;
    let broker = &cluster.brokers[random.index(cluster.brokers.len())];
    let machine = broker.machine;
    let span = Duration::from_millis(random.range(1..SPAN_MS_MAX));
    let loses_cache =
        matches!(fault, Fault::Crash(Crash::PowerLoss) | Fault::Disk(DiskFault::Flush));
    let loses_data =
        matches!(fault, Fault::Wipe | Fault::BitRot) || loses_cache && !broker.is_synced;
    if loses_data && !cluster.allow_damage(broker) {
        return;
    }
    tracing::info!(broker = broker.id, ?fault, ?span, "fault");
    if let Fault::Disk(_) | Fault::BitRot = fault {
        // This entry allows reads to fail, but does not allow any data loss.
        let errors = Loss {
            span: sim::elapsed()..sim::elapsed() + span + REOPEN_SPAN,
            survives: Durability::Written,
        };
        cluster.history.borrow_mut().losses.push(errors);
    }
    match fault {
        Fault::Crash(how) if random.percent(50) => return broker.crash(how),
        Fault::Crash(how) => return machine.crash_after(random.range(0..40), how),
        Fault::Outage => {
            for broker in &cluster.brokers {
                let loses_power = broker.is_synced || cluster.allow_damage(broker);
                broker.crash(if loses_power { Crash::PowerLoss } else { Crash::Kill });
            }
            return;
        }
        Fault::Wipe => return broker.wipe(),
        Fault::BitRot => {
            cluster.awaits_new_disk.set(true);
            replicas::rot(cluster, broker);
            machine.fail_disk(DiskFault::Write, random.pick(&[0, 100, 100]), span / 4);
            sim::sleep(span + span / 2).await;
            // The operator replaces the disk.
            cluster.awaits_new_disk.set(false);
            cluster.damaged_process.set(machine.crashes());
            return broker.wipe();
        }
        Fault::Restart => return broker.stop().await,
        Fault::RollingRestart => return roll(cluster).await,
        Fault::Disk(DiskFault::Flush) => return fail_flushes(cluster, broker, span, random).await,
        Fault::Disk(fault) => machine.fail_disk(fault, random.pick(&[3, 20, 100]), span),
        Fault::DiskStall if random.percent(30) => machine.disk(0).slow_down(span / 20, span),
        Fault::DiskStall if random.percent(50) => machine.disk(0).stall_device(span),
        Fault::DiskStall => machine.stall_disk(span),
        Fault::ShardStall => machine.stall_a_shard(span),
        Fault::Pause => machine.pause(span),
        Fault::Reset => return machine.reset_connections(random.pick(&[30, 100])),
        Fault::Cut => cut(cluster, broker, span, random),
        Fault::SlowController => cluster.slow_until.set(sim::elapsed() + span),
        Fault::FailOver => cluster.decide(|it| it.fail_over(span / random.pick(&[2, 100]))),
        Fault::MoveLeaders => return cluster.decide(Controller::move_leaders),
        Fault::Reassign => return cluster.decide(Controller::reassign),
        Fault::Upgrade => return cluster.decide(Controller::upgrade),
        Fault::UncleanElection => return elect_uncleanly(cluster, None),
        Fault::Stranding => return strand(cluster, broker).await,
        Fault::Isolation => return isolate(cluster, broker).await,
    }
    sim::sleep(span).await;
}

fn elect_uncleanly(cluster: &Cluster, leader: Option<i32>) {
    // The old leader may keep running for a while, and what it acknowledges is also lost.
    let loss = Loss { span: sim::elapsed()..Duration::MAX, survives: Durability::Synced };
    cluster.history.borrow_mut().losses.push(loss);
    cluster.decide(|controller| controller.elect_uncleanly(leader));
}

/// Cuts a broker off from the other brokers for the span of the longest fault, and returns it.
fn cut_off(cluster: &Cluster, broker: &Broker) -> Duration {
    let span = Duration::from_millis(SPAN_MS_MAX);
    for other in cluster.brokers.iter().filter(|it| it.id != broker.id) {
        sim::partition(broker.machine.ip(), other.machine.ip(), span);
    }
    span
}

async fn strand(cluster: &Cluster, broker: &Broker) {
    let span = cut_off(cluster, broker);
    // What the broker takes as a leader from now on, no other replica gets.
    sim::sleep(span / 4).await;
    cluster.decide(|controller| controller.expel(broker.id));
    sim::sleep(span - span / 4 - NOTICE_SPAN).await;
    elect_uncleanly(cluster, Some(broker.id));
    // No unfencing will end the outage of the partitions that had only this broker in their ISR.
    cluster.decide(|controller| controller.elect_where_leaderless());
}

async fn isolate(cluster: &Cluster, broker: &Broker) {
    let span = cut_off(cluster, broker);
    for controller in server::addresses() {
        sim::partition(broker.machine.ip(), controller.ip(), span);
    }
    sim::sleep(span).await;
}

async fn roll(cluster: &Cluster) {
    for broker in &cluster.brokers {
        broker.stop().await;
        while !cluster.serves(broker) {
            if sim::elapsed() > FAULTY_SPAN {
                return;
            }
            sim::sleep(Duration::from_millis(100)).await;
        }
    }
}

/// Makes flushes fail and then restarts the broker, because a log whose flush has failed stays
/// offline until a restart.
async fn fail_flushes(cluster: &Cluster, broker: &Broker, span: Duration, random: &mut Random) {
    let set_damaged = |process| {
        if !broker.is_synced {
            cluster.damaged_process.set(process);
        }
    };
    set_damaged(u64::MAX);
    broker.machine.fail_disk(DiskFault::Flush, random.pick(&[20, 100]), span);
    let until = sim::elapsed() + span;
    let is_hasty = random.percent(50);
    while is_hasty && sim::elapsed() < until && !broker.had_disk_errors() {
        sim::sleep(NOTICE_SPAN).await;
    }
    sim::sleep(if is_hasty { NOTICE_SPAN } else { span }).await;
    broker.machine.fail_disk(DiskFault::Flush, 0, Duration::ZERO);
    set_damaged(broker.machine.crashes());
    if broker.is_up() && random.percent(50) {
        broker.stop().await
    } else {
        broker.crash(Crash::Kill)
    }
}

/// Cuts the network between a broker and some other machines, in one direction or both.
fn cut(cluster: &Cluster, broker: &Broker, span: Duration, random: &mut Random) {
    let peers = cluster.brokers.iter().filter(|it| it.id != broker.id && random.percent(60));
    let mut others: Vec<_> = peers.map(|it| it.machine.ip()).collect();
    let percent = random.pick(&[0, 50, 100]);
    others.extend(server::addresses().iter().filter(|_| random.percent(percent)).map(|it| it.ip()));
    others.extend(random.percent(20).then_some(CLIENT_IP));
    let (outward, inward) = random.pick(&[(true, true), (true, false), (false, true)]);
    tracing::info!(?others, outward, inward, "cut");
    for other in others {
        if outward {
            sim::cut(broker.machine.ip(), other, span);
        }
        if inward {
            sim::cut(other, broker.machine.ip(), span);
        }
    }
}
