//! The faults of the bucket, and the choice of the cluster's own faults.

use std::rc::Rc;
use std::time::Duration;

use ringlog_shard::sim::{self, Crash, DiskFault, Random};
use ringlog_storage::Durability;

use super::bucket::Mishap;
use super::{Control, FAULTY_SPAN, POLL, Tiered};
use crate::clients::{Target, pause};
use crate::cluster::faults::{self, Fault};
use crate::history::Loss;
use crate::quorum;

/// The faults of a cluster under the model, and the percentage of clusters that suffer from each.
/// Those that change leaders and replicas matter most here.
const FAULTS: [(Fault, u64); 18] = [
    (Fault::Crash(Crash::Kill), 30),
    (Fault::Crash(Crash::PowerLoss), 40),
    (Fault::Outage, 10),
    (Fault::Wipe, 30),
    (Fault::Restart, 20),
    (Fault::Disk(DiskFault::Read), 10),
    (Fault::Disk(DiskFault::Write), 10),
    (Fault::Disk(DiskFault::Directory), 10),
    (Fault::DiskStall, 15),
    (Fault::ShardStall, 15),
    (Fault::Pause, 25),
    (Fault::Reset, 15),
    (Fault::Cut, 30),
    (Fault::MoveLeaders, 70),
    (Fault::Reassign, 50),
    (Fault::UncleanElection, 10),
    (Fault::Stranding, 30),
    (Fault::Isolation, 30),
];

/// Injects faults for [`FAULTY_SPAN`]. When this returns, no new mishap strikes a request, the
/// other faults are over, and the clients have ended.
pub async fn inject(cluster: &Rc<Tiered>) {
    let disturbed = cluster.clone();
    sim::spawn(async move { disturb(&disturbed).await });
    match &cluster.control {
        Control::Model(it) => faults::inject(it, &faults::draw_from(&FAULTS), FAULTY_SPAN).await,
        Control::Own(nodes) => quorum::inject(nodes, &quorum::draw_faults(), FAULTY_SPAN).await,
    }
    while cluster.history().borrow().running_clients > 0 {
        sim::sleep(POLL).await;
    }
    cluster.bucket.heal();
}

/// A few requests fail at any time, and many or all of them now and then.
async fn disturb(cluster: &Tiered) {
    let mut random = sim::random();
    let percent = random.pick(&[0, 3, 8, 20]);
    let mut dice = sim::random();
    cluster
        .bucket
        .disturb(FAULTY_SPAN, move |_, _| dice.percent(percent).then(|| dice.pick(Mishap::ALL)));
    let burst_percent = random.pick(&[0, 20, 50]);
    let loses_power = cluster.brokers().len() == 1 && random.percent(30);
    while sim::elapsed() < FAULTY_SPAN {
        if random.percent(burst_percent) {
            burst(cluster, &mut random);
        }
        if loses_power && random.percent(25) {
            cut_power(cluster);
        }
        pause(&mut random, 1).await;
        // The uploads follow the clients' writes by up to a second.
        sim::sleep(Duration::from_millis(random.range(0..1000))).await;
    }
}

/// One kind of mishap strikes the requests of one broker or of all. This includes outages.
fn burst(cluster: &Tiered, random: &mut Random) {
    let brokers = cluster.brokers();
    let only = random.percent(50).then(|| brokers[random.index(brokers.len())].machine);
    let mishap = if random.percent(30) { Mishap::Refused } else { random.pick(Mishap::ALL) };
    let percent = random.pick(&[40, 100]);
    let mut dice = sim::random();
    let span = Duration::from_millis(random.pick(&[500, 2000, 4000, 10_000]));
    tracing::info!(?only, ?mishap, percent, ?span, "fault of the bucket");
    cluster.bucket.disturb(span, move |machine, _| {
        (only.is_none_or(|only| only == machine) && dice.percent(percent)).then_some(mishap)
    });
}

/// A single node loses what it has not flushed, which may include markers.
fn cut_power(cluster: &Tiered) {
    let node = &cluster.brokers()[0];
    if !node.is_synced {
        let loss = Loss { span: sim::elapsed()..sim::elapsed(), survives: Durability::Synced };
        cluster.history().borrow_mut().losses.push(loss);
        cluster.bucket.audit.borrow_mut().may_lose_outcomes = true;
    }
    tracing::info!("the power fails");
    node.crash(Crash::PowerLoss);
}
