//! `ringlog-loadgen self-test`: finds out how Ringlog scales on this machine.
//!
//! It measures the bare [hardware] first. Then it makes a comparison of 1, 2, 4
//! and more shards, and names for each run the resource that was nearest to its limit.

use std::path::PathBuf;
use std::time::Duration;

use super::results::{BenchmarkCase, BenchmarkRound, ComparisonResults, ResultRow};
use super::{Comparison, create_folder, hardware, plan};
use crate::error::Error;
use crate::interrupt;
use crate::options::{CpuList, parse_cpus, parse_pair, parse_seconds};
use crate::report::{RunSummary, grouped, table};

/// A resource counts as the limit from this share of its capacity on.
const LIMIT_SHARE: f64 = 0.8;
/// The characters of the longest bar.
const BAR_WIDTH: f64 = 30.0;

/// The options of a self-test.
#[derive(Debug, clap::Args)]
pub struct SelfTestArguments {
    /// The workloads, as for `run`
    #[arg(default_values = ["sticky", "keyed", "single", "skewed"])]
    workloads: Vec<String>,
    /// A directory on each disk, with commas between them. Only new files below them are touched
    #[arg(long, default_value = ".", value_delimiter = ',', value_name = "DIR")]
    data_dir: Vec<PathBuf>,
    /// How long each run measures. The bare disks get a quarter of that
    #[arg(long, default_value_t = 40.0, value_name = "TIME", value_parser = parse_seconds)]
    duration: f64,
    /// Set an option of `run` or of `ringlog`, or a broker setting. You can repeat this option
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_pair)]
    with: Vec<(String, String)>,
    /// The CPUs of the load. The broker gets the others [default: a quarter of all]
    #[arg(long, value_name = "LIST", value_parser = parse_cpus)]
    load_cpus: Option<CpuList>,
    /// A new folder for the results [default: ringlog-compare-1, -2 and so on]
    #[arg(long, value_name = "DIR")]
    output: Option<PathBuf>,
}

/// 1, 2, 4 and so on, and at last `max`.
fn doublings(max: usize) -> Vec<usize> {
    let powers = std::iter::successors(Some(1), |it| Some(it * 2));
    powers.take_while(|it| *it < max).chain([max]).collect()
}

/// Makes the self-test.
///
/// # Errors
/// The options are wrong, or a disk cannot be written. Failed runs are in the summary.
pub fn run(own: SelfTestArguments) -> Result<RunSummary, Error> {
    interrupt::watch()?;
    let SelfTestArguments { workloads, data_dir, duration, with, load_cpus, output } = own;
    let span = Duration::from_secs_f64(duration) / 4;
    let duration = Some(duration.to_string());
    let mut arguments = super::CompareArguments {
        workloads,
        with,
        duration,
        rounds: Some(1),
        load_cpus,
        data_dir,
        ..Default::default()
    };
    let (_, broker_cpus) = plan::divide_cpus(&arguments);
    let shards = doublings(broker_cpus.len());
    let counts: Vec<_> = shards.iter().map(usize::to_string).collect();
    arguments.vary.push(("shards".into(), counts.join(",")));
    let configurations = &plan::configurations(&arguments)?;
    let folder = create_folder(output.as_deref())?;

    say!("measuring the disks and the cores without a broker");
    let (mut text, disks) = measure_hardware(&arguments.data_dir, &broker_cpus, span)?;
    let results = ComparisonResults::default();
    let mut session = Comparison::new(&arguments, configurations, folder, results);
    let summary = session.finish()?;
    text.extend(session.results.cases.iter().map(|case| curve(case, &shards, disks)));
    let path = session.folder.join("scaling.md");
    let written = std::fs::write(&path, format!("# Self-test\n\n{text}"));
    written.map_err(|error| Error::io(format!("write {}", path.display()), error))?;
    let text = format!("{}\n\n{text}\nThis is also in {}", summary.text, path.display());
    Ok(RunSummary { text, ..summary })
}

fn megabytes(bytes: f64) -> String {
    grouped((bytes / 1e6).round() as u64)
}

/// Returns a table, and the bytes per second that all disks store together.
fn measure_hardware(
    dirs: &[PathBuf],
    cpus: &[usize],
    span: Duration,
) -> Result<(String, f64), Error> {
    let mut table = table(["without a broker", "MB/s"]);
    for dir in dirs.iter().filter(|_| dirs.len() > 1) {
        let rate = hardware::write_rate(std::slice::from_ref(dir), span)?;
        table.add_row([format!("writing to {}", dir.display()), megabytes(rate)]);
    }
    let disks = hardware::write_rate(dirs, span)?;
    table.add_row(["writing to all disks".into(), megabytes(disks)]);
    for count in doublings(cpus.len()) {
        let rate = hardware::copy_rate(&cpus[..count], span / 10)?;
        table.add_row([format!("copies and checksums, cores: {count}"), megabytes(rate)]);
    }
    Ok((format!("{table}\n"), disks))
}

/// Which shares of the shards' cores, of the disks and of its busiest worker a run has used. The
/// `disks` can write so many bytes per second.
fn shares(round: &BenchmarkRound, shards: usize, disks: f64) -> [Option<f64>; 3] {
    let written = round.per_second(|report| report.usage.disk_bytes);
    // Some file systems have no device whose writes could be counted.
    let written = written.unwrap_or_else(|| 1e6 * round.sum(|it| it.work.megabytes_per_second));
    [
        round.per_second(|report| report.usage.broker_cpu_seconds).map(|it| it / shards as f64),
        Some(written / disks),
        round.per_second(|report| Some(report.counts.busiest_worker_seconds)),
    ]
}

/// Names the resources that were at their limits.
fn limit(shares: [Option<f64>; 3]) -> String {
    let names = ["the shards' cores", "the disks", "the load generator"];
    let full = names.into_iter().zip(shares).filter(|(_, share)| *share >= Some(LIMIT_SHARE));
    match full.map(|(name, _)| name).collect::<Vec<_>>().join(" and ") {
        none if none.is_empty() => "too few connections or partitions, or latency".into(),
        some => some,
    }
}

/// One workload's rate for each number of shards, as a table with bars.
fn curve(case: &BenchmarkCase, shards: &[usize], disks: f64) -> String {
    let title = format!("{}: shards", case.workload);
    let mut table = table([&title, "msg/s", "", "cores", "disks", "load", "limited by"]);
    let best =
        case.rows.iter().flat_map(|row| &row.rounds).map(BenchmarkRound::rate).fold(1.0, f64::max);
    for (ResultRow { rounds, failure, .. }, count) in case.rows.iter().zip(shards) {
        let Some(round) = rounds.first().filter(|_| failure.is_none()) else {
            table.add_row([count.to_string(), "failed".into()]);
            continue;
        };
        let bar = "#".repeat((BAR_WIDTH * round.rate() / best).round() as usize);
        let used = shares(round, *count, disks);
        let percents = used.map(|it| it.map_or("?".into(), |it| format!("{:.0} %", it * 100.0)));
        let start = [count.to_string(), grouped(round.rate() as u64), bar];
        table.add_row(start.into_iter().chain(percents).chain([limit(used)]));
    }
    format!("\n{table}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shards_double_up_to_the_cores_and_each_full_resource_is_named() {
        assert_eq!([1, 4, 6].map(doublings), [vec![1], vec![1, 2, 4], vec![1, 2, 4, 6]]);
        assert_eq!(limit([Some(0.4), Some(0.9), None]), "the disks");
        assert_eq!(
            limit([Some(1.0), Some(0.1), Some(0.8)]),
            "the shards' cores and the load generator"
        );
        assert!(limit([Some(0.5); 3]).starts_with("too few"));
    }
}
