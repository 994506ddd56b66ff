//! Measures what a plan has to weigh: the size and the traffic of each partition, and the disks of
//! each broker. It uses DescribeLogDirs, which Apache brokers answer too.

use std::collections::BTreeMap;
use std::time::Duration;

use ringlog_client::view::{View, address_of};
use ringlog_client::{Bootstrap, Client, Result, check, now};
use ringlog_controller::plan::{BYTES_MIN, Disks, Usage};
use ringlog_shard::threads;
use ringlog_wire::api::describe_log_dirs::{
    self, DescribeLogDirsRequest, DescribeLogDirsResponse, DescribeLogDirsResult,
};

use crate::output::say;

/// How long the growth of the partitions is watched.
const WATCH: Duration = Duration::from_secs(5);

/// The directories of each running broker.
type Answers = BTreeMap<i32, Vec<DescribeLogDirsResult>>;

/// Measures the cluster. If a broker does not answer, it says so and returns no figures.
pub fn measure(bootstrap: &Bootstrap, view: &View) -> Usage {
    try_measure(bootstrap, view).unwrap_or_else(|why| {
        say(&format!("The sizes are not known, so the plan only counts replicas: {why}"));
        Usage::default()
    })
}

fn try_measure(bootstrap: &Bootstrap, view: &View) -> Result<Usage> {
    let (began, first) = (now(), ask_all(bootstrap, view)?);
    let (bytes, mut traffic) = (sizes(view, &first), Vec::new());
    if bytes.iter().sum::<f64>() >= BYTES_MIN {
        say(&format!("Measuring the traffic for {} seconds.", WATCH.as_secs()));
        std::thread::sleep(WATCH);
        let (later, seconds) =
            (sizes(view, &ask_all(bootstrap, view)?), (now() - began).as_secs_f64());
        // Retention can hide the growth of a partition, which then counts as idle.
        traffic.extend(
            later.iter().zip(&bytes).map(|(later, first)| (later - first).max(0.0) / seconds),
        );
    }
    let disks = first.iter().filter_map(|(id, dirs)| Some((*id, disks(dirs)?))).collect();
    Ok(Usage { bytes, traffic, disks })
}

fn ask_all(bootstrap: &Bootstrap, view: &View) -> Result<Answers> {
    let ask = |(id, address)| {
        let everything = DescribeLogDirsRequest { topics: None };
        let answer: DescribeLogDirsResponse =
            Client::connect(&bootstrap.at(address))?.call(&describe_log_dirs::API, &everything)?;
        check(answer.error_code, &None).map(|()| (id, answer.results))
    };
    let brokers: Vec<_> = view.running().map(|it| (it.broker_id, address_of(it))).collect();
    threads::map(brokers.len(), brokers, ask).into_iter().collect()
}

/// The bytes of the largest replica of each partition.
fn sizes(view: &View, answers: &Answers) -> Vec<f64> {
    let mut largest = BTreeMap::<_, i64>::new();
    for topic in answers.values().flatten().flat_map(|dir| &dir.topics) {
        for replica in &topic.partitions {
            let bytes = largest.entry((topic.name.as_str(), replica.partition_index)).or_default();
            *bytes = replica.partition_size.max(*bytes);
        }
    }
    let size = |topic, index| largest.get(&(topic, index)).map_or(0.0, |bytes| *bytes as f64);
    view.partitions.iter().map(|it| size(it.topic.as_str(), it.index)).collect()
}

/// The directories that take new replicas, or `None` if the broker does not tell their sizes.
fn disks(dirs: &[DescribeLogDirsResult]) -> Option<Disks> {
    let mut usable = dirs.iter().filter(|dir| dir.error_code.is_none() && !dir.is_cordoned);
    usable.try_fold(Disks::default(), |sum, dir| {
        (dir.total_bytes > 0).then_some(Disks {
            total_bytes: sum.total_bytes + dir.total_bytes as f64,
            free_bytes: sum.free_bytes + dir.usable_bytes as f64,
        })
    })
}
