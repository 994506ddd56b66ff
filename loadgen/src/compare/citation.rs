//! Gives a document the figures of a stored comparison of two configurations.

use std::path::Path;

use super::metrics::{BROKER_CPU, P99, P999, VOLUME, WRITE_AMPLIFICATION};
use super::results::{BenchmarkRound, ComparisonResults};
use crate::error::Error;

/// What a document can cite.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Figure {
    /// The producers' MB a second.
    Written,
    /// The MB a second of all groups together.
    Read,
    /// The p99 of the acknowledgements, in milliseconds.
    P99,
    /// Their p99.9.
    P999,
    /// The brokers' microseconds of CPU time for each message.
    Cpu,
    /// The disks' bytes for each byte of records.
    DiskBytes,
}

impl Figure {
    fn of(self, round: &BenchmarkRound) -> Option<f64> {
        match self {
            Figure::Written => (VOLUME.of)(round),
            Figure::Read => {
                let consumers =
                    round.reports.iter().map(|it| it.fetch.as_ref().unwrap_or(&it.work));
                Some(consumers.map(|work| work.megabytes_per_second).sum())
            }
            Figure::P99 => (P99.of)(round),
            Figure::P999 => (P999.of)(round),
            Figure::Cpu => (BROKER_CPU.of)(round),
            Figure::DiskBytes => (WRITE_AMPLIFICATION.of)(round),
        }
    }
}

/// The value of a figure in each round of both configurations, in the order of the rounds.
///
/// # Errors
/// The results in `folder` cannot be read, or they lack two complete sides of this workload.
pub fn rounds(folder: &Path, workload: &str, figure: Figure) -> Result<[Vec<f64>; 2], Error> {
    let results = ComparisonResults::read(folder)?;
    let rows = results.rows().filter(|(case, _)| case.workload == workload).map(|(_, row)| row);
    let sides = rows.map(|row| {
        let values = row.rounds.iter().map(|round| figure.of(round)).collect::<Option<Vec<_>>>();
        values.filter(|values| row.failure.is_none() && !values.is_empty())
    });
    let both = sides.collect::<Option<Vec<_>>>().and_then(|sides| sides.try_into().ok());
    both.ok_or_else(|| {
        Error::Usage(format!("{} lacks two sides with {figure:?} of {workload}", folder.display()))
    })
}
