//! The state and the metrics of the schema registry.

use crate::text::{MetricKind, PrometheusText};

/// The schema registry of this node. All figures are 0 until it has read its topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RegistryStatus {
    /// Requests that have succeeded.
    pub answered: u64,
    /// Requests that have got an HTTP status from 400 to 499.
    pub refused: u64,
    /// Requests that have got an HTTP status of 500 or more.
    pub failed: u64,
    /// The number of subjects.
    pub subjects: usize,
    /// The number of versions in all subjects.
    pub versions: usize,
    /// The number of ids.
    pub schemas: usize,
    /// The estimated memory of all that, in bytes.
    pub bytes: usize,
    /// The offset up to which `_schemas` has been read.
    pub offset: i64,
    /// Whether this node refuses all changes.
    pub is_read_only: bool,
    /// Why `_schemas` is refused, and what to do about it.
    pub problem: Option<String>,
    /// Why some requests fail, and what the registry skips in its topic.
    pub warnings: Vec<String>,
}

pub(crate) fn families(text: &mut PrometheusText, it: &RegistryStatus) {
    let help = "HTTP requests to the schema registry. Refused ones have got a status from 400 to \
                499, and failed ones a higher status.";
    text.family("ringlog_registry_requests_total", MetricKind::Counter, help);
    text.sample(&[("outcome", "answered")], it.answered);
    text.sample(&[("outcome", "refused")], it.refused);
    text.sample(&[("outcome", "failed")], it.failed);
    text.gauge("ringlog_registry_subjects", "Subjects in the schema registry.", it.subjects);
    text.gauge("ringlog_registry_versions", "Versions in all subjects.", it.versions);
    text.gauge("ringlog_registry_schemas", "Schemas that have an id.", it.schemas);
    text.gauge("ringlog_registry_bytes", "Estimated memory of the registered schemas.", it.bytes);
    let help = "The offset up to which this node's schema registry has read its topic.";
    text.gauge("ringlog_registry_offset", help, it.offset);
    let help = "1 if an outside registry or a setting of the topic keeps schemas from changing.";
    text.gauge("ringlog_registry_read_only", help, u8::from(it.is_read_only));
}
