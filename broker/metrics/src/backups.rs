//! The metrics of the backups in the bucket.

use crate::status::ProcessStatus;
use crate::text::{MetricKind, PrometheusText};

pub(crate) fn families(text: &mut PrometheusText, status: &ProcessStatus) {
    let shards = || status.backups.values();
    let help = "Time since this broker last knew that a backup in the bucket was up to date. For \
                offsets, this is the oldest among the broker's group coordinators.";
    text.family("ringlog_backup_age_seconds", MetricKind::Gauge, help);
    let metadata = shards().filter_map(|it| it.metadata_age_ms).max();
    let offsets = shards().filter_map(|it| it.offsets_age_ms).max();
    let schemas = shards().filter_map(|it| it.schemas_age_ms).max();
    for (backup, age_ms) in [("metadata", metadata), ("offsets", offsets), ("schemas", schemas)] {
        if let Some(age_ms) = age_ms {
            text.sample(&[("backup", backup)], age_ms as f64 / 1000.0);
        }
    }
    let help = "Attempts to update a backup in the bucket that have failed.";
    let failures: u64 = shards().map(|it| it.failures).sum();
    text.counter("ringlog_backup_failures_total", help, failures);
}
