//! Writes into a compacted topic at a high rate, on one core with the default settings, and checks
//! that the data directory stays level.
//!
//! The directory grows at first, because replaced segments stay for a minute. Later its size goes
//! up and down with the cleaner's rounds. So the peaks of the run's last two quarters are compared.

use std::thread::sleep;
use std::time::Duration;

use ringlog_testkit::load::{Loadgen, Running};
use ringlog_testkit::process::{LOAD_CPU, SERVER_CPU};
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder};

use crate::broker::{Kind, Setup};
use crate::data_dir::used_bytes;
use crate::promises::Promises;

/// How much the peak may rise, as a share of what is written in a quarter of the run.
const GROWTH_PERCENT_MAX: f64 = 15.0;

/// The options of this part.
#[derive(clap::Args)]
#[group(id = "sustained")]
pub struct Arguments {
    /// How long the sustained writes last, in seconds; 0 skips them
    #[arg(long, default_value_t = 180)]
    seconds: u64,
    /// The options of `ringlog-loadgen produce` for the sustained writes
    #[arg(
        long,
        allow_hyphen_values = true,
        default_value = "--rate 103k --message-bytes 1000 --batch-messages 16 --keys uniform:100000"
    )]
    load: String,
}

/// Runs this part. `broker` has further arguments of `ringlog`.
pub fn measure(
    workspace: &Workspace,
    arguments: &Arguments,
    broker: &[String],
    promises: &mut Promises,
) -> Result<(), Failure> {
    let Arguments { seconds, load } = arguments;
    if *seconds == 0 {
        return Ok(());
    }
    let folder = TemporaryFolder::new(workspace.work(), "compaction")?;
    let setup = Setup {
        cpus: SERVER_CPU,
        arguments: &broker.iter().map(String::as_str).collect::<Vec<_>>(),
        ..Setup::new(workspace, Kind::Ringlog { shards: 1 }, folder.path())
    };
    let server = setup.start()?;
    let words = format!(
        "{load} --duration {seconds} --topic table --topic-config cleanup.policy=compact \
         --topic-config segment.bytes={}",
        16 << 20
    );
    let words: Vec<&str> = words.split_whitespace().collect();
    let loadgen = Loadgen::new(workspace.binaries(), Some(LOAD_CPU));
    let running = Running::start(&mut loadgen.command("produce", server.address, &words))?;
    let quarter_seconds = seconds.div_ceil(4);
    let mut peaks_mb = [0.0; 4];
    for peak in &mut peaks_mb {
        for _ in 0..quarter_seconds {
            sleep(Duration::from_secs(1));
            *peak = f64::max(*peak, used_bytes(&setup.data()) as f64 / 1e6);
        }
    }
    let report = running.finish()?.ok_or("the producer has failed")?;
    server.stop()?;

    let quarter_mb = report.megabytes_per_second * quarter_seconds as f64;
    let growth_percent = (peaks_mb[3] - peaks_mb[2]).max(0.0) / quarter_mb * 100.0;
    let latency = report.latency.ok_or("the producer measured nothing")?;
    promises.part = "sustained";
    promises.note("written, MB/s", format!("{:.0}", report.megabytes_per_second));
    promises.note("p99, µs", format!("{:.0}", latency.p99_us));
    promises.note("peak size in each quarter, MB", format!("{peaks_mb:.0?}"));
    promises.at_most("growth as a share of the writes", growth_percent, GROWTH_PERCENT_MAX, "%");
    Ok(())
}
