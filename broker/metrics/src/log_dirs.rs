//! The metrics of the log directories and their volumes.

use crate::snapshot::LogDirMetrics;
use crate::text::{MetricKind, PrometheusText};

/// A gauge's name, its help text, and its value for a directory.
type Gauge = (&'static str, &'static str, fn(&LogDirMetrics) -> u64);

/// What the log and `/health` say about a directory whose volume is saturated.
pub fn saturation_warning(path: &str) -> String {
    format!(
        "The volume of {path} is at its limit, so records wait for it. If that lasts, producers \
         are slowed down. Give the volume more bandwidth or operations, or add disks or brokers."
    )
}

const OF_EACH: [Gauge; 8] = [
    ("ringlog_log_dir_offline", "1 while a log directory is absent, hangs or fails.", |dir| {
        dir.problem.is_some().into()
    }),
    (
        "ringlog_log_dir_full",
        "1 while a log directory refuses producers for lack of space.",
        |dir| dir.space.is_full.into(),
    ),
    (
        "ringlog_log_dir_saturated",
        "1 while records arrive faster than a log directory's volume stores them.",
        |dir| dir.is_saturated.into(),
    ),
    (
        "ringlog_log_dir_backlog_bytes",
        "Bytes in the page cache that wait for a log directory's volume.",
        |dir| dir.backlog_bytes,
    ),
    (
        "ringlog_log_dir_window_bytes",
        "Bytes that a log directory's volume may have in flight, as its latency allows.",
        |dir| dir.window_bytes,
    ),
    ("ringlog_log_dir_replicas", "Replicas in a log directory.", |dir| dir.replicas as u64),
    ("ringlog_log_dir_size_bytes", "The size of a log directory's volume.", |dir| {
        dir.space.total_bytes
    }),
    ("ringlog_log_dir_free_bytes", "Free bytes of a log directory's volume.", |dir| {
        dir.space.free_bytes
    }),
];

/// Writes the figures of each directory, and those of the one that is closest to being full.
pub(crate) fn write(text: &mut PrometheusText, dirs: &[LogDirMetrics]) {
    for (name, help, value) in OF_EACH {
        text.family(name, MetricKind::Gauge, help);
        for dir in dirs {
            text.sample(&[("dir", &dir.path)], value(dir));
        }
    }
    let help = "Log directories that are absent, hang or fail.";
    let offline = dirs.iter().filter(|dir| dir.problem.is_some()).count();
    text.gauge("kafka_log_logmanager_offlinelogdirectorycount", help, offline);
    let online = dirs.iter().filter(|dir| dir.problem.is_none()).map(|dir| dir.space);
    let space = online.min_by_key(|it| (!it.is_full, it.available_bytes)).unwrap_or_default();
    let help = "1 while any log directory refuses producers.";
    text.gauge("ringlog_disk_full", help, u64::from(space.is_full));
    let help = "Free bytes of the fullest log directory's volume.";
    text.gauge("ringlog_disk_free_bytes", help, space.free_bytes);
    let help = "Free bytes that producers may still fill in the fullest log directory.";
    text.gauge("ringlog_disk_available_bytes", help, space.available_bytes);
    let help = "The size of the reserve file in the fullest log directory.";
    text.gauge("ringlog_disk_reserve_bytes", help, space.reserve_bytes);
}
