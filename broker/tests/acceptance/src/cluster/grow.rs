//! A fourth node joins three under load, and the controller balances the cluster without a command
//! (`broker/docs/operating/balancing.md`).
//!
//! The topics differ a hundredfold in the size of their partitions. At the end, the bytes and the
//! leaders of each broker must be near the mean, and no client may have seen an error.

use std::time::Instant;

use ringlog_client::{BootstrapServers, BrokerClient};
use ringlog_testkit::metrics::Page;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, process};
use ringlog_wire::api::describe_log_dirs::{self, DescribeLogDirsRequest, DescribeLogDirsResponse};

use super::harness::{Cluster, Kind, Options, Quorum, Topology, require, words};
use super::replicas;
use super::workload::{ClientErrors, PROTOCOLS, Workload};
use crate::promises::Promises;

const THROTTLE: &str = "ringlog.auto.balance.bytes.per.second=10000000";
/// That throttle, in MB/s.
const THROTTLE_MB_PER_SECOND: f64 = 10.0;
/// The topics that are filled beforehand, each with its partitions and its messages of 1 KB.
const FILLED: [(&str, u32, u32); 3] =
    [("large", 8, 240_000), ("medium", 20, 60_000), ("small", 40, 12_000)];
/// How far a broker may be from the mean at the end, in percent.
const UNEVEN_PERCENT_MAX: f64 = 15.0;
const NEW: u8 = 4;

/// Runs the experiment.
pub fn run(workspace: &Workspace, promises: &mut Promises) -> Result<(), Failure> {
    promises.part = "start";
    let topology = Topology { quorum: Quorum::Combined, ..Topology::of(&[Kind::Ringlog; 3]) };
    let options = Options { settings: vec![THROTTLE], ..Options::default() };
    let mut cluster = Cluster::start(workspace, &topology, options)?;
    for (topic, partitions, messages) in FILLED {
        cluster.create_topic(topic, &format!("--partitions {partitions}"))?;
        let flags = format!("--topic {topic} --message-bytes 1000 --messages {messages}");
        let bootstrap = cluster.bootstrap();
        process::output_of(&mut cluster.loadgen.command("produce", &bootstrap, &words(&flags)))?;
    }
    let mut workload = Workload::start(&mut cluster, PROTOCOLS)?;

    promises.part = "balance";
    let (active, _) = cluster.await_quorum()?;
    let await_moves = |cluster: &mut Cluster<'_>, are_running: bool| {
        cluster.wait_until("the moves begin or end", |it| {
            let page = Page::scrape(it.http_address(active))?;
            let moving = page.sum("ringlog_balance_moving_partitions", &[]);
            require((moving > 0.0) == are_running, format!("{moving} partitions are being moved"))
        })
    };
    cluster.start_broker(NEW, Kind::Ringlog)?;
    let waited = await_moves(&mut cluster, true)?;
    promises.note("the moves begin after", format!("{waited:.1?}"));
    let began = Instant::now();
    await_moves(&mut cluster, false)?;
    let copied_mb = stored_bytes(&cluster, NEW)? / 1e6;
    promises.note("copied", format!("{copied_mb:.0} MB in {:.1?}", began.elapsed()));
    let rate = copied_mb / began.elapsed().as_secs_f64();
    promises.at_most("the rate of the copying", rate, 1.3 * THROTTLE_MB_PER_SECOND, "MB/s");

    let partitions = cluster.await_partitions("the preferred replicas lead", |all| {
        all.iter().all(|it| it.leader == it.replicas.first().copied())
    })?;
    let ids = cluster.ids();
    let led = |id: &u8| partitions.iter().filter(|it| it.leader == Some(*id)).count() as f64;
    let bytes = ids.iter().map(|id| stored_bytes(&cluster, *id)).collect::<Result<Vec<_>, _>>()?;
    for (what, amounts) in [("bytes", bytes), ("leaders", ids.iter().map(led).collect())] {
        let mean = amounts.iter().sum::<f64>() / amounts.len() as f64;
        let percent = amounts.iter().map(|it| 100.0 * (it / mean - 1.0).abs()).fold(0.0, f64::max);
        promises.note(&format!("the brokers' {what}"), format!("{amounts:?}"));
        promises.at_most(&format!("uneven {what}"), percent, UNEVEN_PERCENT_MAX, "%");
    }

    promises.part = "end";
    workload.await_progress(&mut cluster)?;
    let stall_ms = workload.history.longest_stall_ms(0..u64::MAX);
    promises.note("longest stall of writes", format!("{stall_ms} ms"));
    workload.finish(&mut cluster, ClientErrors::Forbidden, promises)?;
    replicas::finish(cluster, promises)
}

/// The size of all replicas of a broker.
fn stored_bytes(cluster: &Cluster<'_>, id: u8) -> Result<f64, Failure> {
    let mut client =
        BrokerClient::connect(&BootstrapServers::new(&cluster.address(id).to_string()))?;
    let response: DescribeLogDirsResponse = client.call(
        &describe_log_dirs::API,
        &DescribeLogDirsRequest { topics: None, include_growth: false },
    )?;
    let topics = response.results.iter().flat_map(|dir| &dir.topics);
    Ok(topics.flat_map(|topic| &topic.partitions).map(|it| it.partition_size as f64).sum())
}
