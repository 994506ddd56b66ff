//! The broker's settings for tiered storage.

use ringlog_metadata::config_value::trim;
use ringlog_metadata::topic_config::ConfigSources;

/// The default of `remote.log.manager.task.interval.ms`, as in Kafka.
const INTERVAL_MS_DEFAULT: i64 = 30_000;
/// The task intervals between a first sweep and the second, which finds the puts that arrived after
/// their sender had given up or died. That is 10 minutes by default.
pub(super) const SECOND_SWEEP_INTERVALS: i64 = 20;
/// The task intervals between later sweeps. That is a day by default.
pub(super) const SWEEP_INTERVALS: i64 = 2880;

/// The broker's `remote.log.manager.*` settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TierSettings {
    /// `remote.log.manager.task.interval.ms`: how often a leader looks for expired segments, and
    /// the longest pause before a failed request is repeated.
    pub interval_ms: i64,
    /// `remote.log.manager.copy.max.bytes.per.second`, for the whole broker.
    pub upload_rate: Option<i64>,
    /// `remote.log.manager.fetch.max.bytes.per.second`, for the whole broker.
    pub download_rate: Option<i64>,
}

impl TierSettings {
    /// The settings that apply to this broker now.
    pub fn of(sources: ConfigSources<'_>) -> TierSettings {
        let number = |name| {
            let value = trim(sources.broker_value(name)?).parse().ok();
            value.filter(|value| (1..i64::MAX).contains(value))
        };
        let interval_ms = number("remote.log.manager.task.interval.ms");
        TierSettings {
            interval_ms: interval_ms.unwrap_or(INTERVAL_MS_DEFAULT).min(i32::MAX.into()),
            upload_rate: number("remote.log.manager.copy.max.bytes.per.second"),
            download_rate: number("remote.log.manager.fetch.max.bytes.per.second"),
        }
    }
}
