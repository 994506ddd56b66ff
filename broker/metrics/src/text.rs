//! Prometheus' text format, version 0.0.4: `# HELP`, `# TYPE`, then a line for each sample.
//!
//! Invariants: each metric family is written once, with its samples together. Label values are
//! escaped, so a sample always stays on one line.

use std::fmt::{Display, Write};

use crate::Histogram;

/// The label for the sum of all topics or clients beyond a limit. It is not a valid topic name.
pub const OTHER: &str = "(other)";

/// The type of a metric family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricKind {
    /// Only grows.
    Counter,
    /// Goes up and down.
    Gauge,
    /// Durations in buckets.
    Histogram,
    /// A counter or a gauge whose name comes from the JMX exporter, and breaks Prometheus' rules
    /// for the names of that type. The exporter has no type for it either.
    Untyped,
}

/// The labels whose values are numbers, or words of Ringlog and of the node's configuration. Any
/// other label may have a name that a user has chosen.
#[rustfmt::skip]
const NAMELESS_LABELS: [&str; 28] = [
    "backend", "backup", "clientid", "current_state", "dir", "error", "event", "fault", "id",
    "kind", "listener", "networkProcessor", "networkprocessor", "node_id", "op", "outcome", "path",
    "quantile", "quota", "reason", "request", "resource", "shard", "state", "to", "type", "use",
    "version",
];

/// Whether a page has the series that name topics, groups, mirrors or clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SeriesNames {
    /// It has all series.
    #[default]
    Shown,
    /// It has only those whose labels are known to name nothing.
    Hidden,
}

/// A metrics page that is being written.
#[derive(Debug, Default)]
pub struct PrometheusText {
    out: String,
    family: &'static str,
    names: SeriesNames,
}

/// A metric family: its name, type, help text, and the function that reads its value.
pub type Row<T> = (&'static str, MetricKind, &'static str, fn(&T) -> u64);

/// A label's name and value.
pub type Label<'a> = (&'a str, &'a str);

impl PrometheusText {
    /// An empty page.
    pub fn new(names: SeriesNames) -> PrometheusText {
        PrometheusText { names, ..PrometheusText::default() }
    }

    fn hides(&self, labels: &[Label<'_>]) -> bool {
        self.names == SeriesNames::Hidden
            && labels.iter().any(|(name, _)| !NAMELESS_LABELS.contains(name))
    }

    /// Begins a family; its samples follow.
    pub fn family(&mut self, name: &'static str, kind: MetricKind, help: &'static str) {
        let kind = match kind {
            MetricKind::Counter => "counter",
            MetricKind::Gauge => "gauge",
            MetricKind::Histogram => "histogram",
            MetricKind::Untyped => "untyped",
        };
        self.family = name;
        self.line(format_args!("# HELP {name} {help}\n# TYPE {name} {kind}\n"));
    }

    /// One sample of the family.
    pub fn sample(&mut self, labels: &[Label<'_>], value: impl Display) {
        if self.hides(labels) {
            return;
        }
        self.out.push_str(self.family);
        self.labels(labels, None);
        self.line(format_args!(" {value}\n"));
    }

    /// A counter without labels.
    pub fn counter(&mut self, name: &'static str, help: &'static str, value: impl Display) {
        self.family(name, MetricKind::Counter, help);
        self.sample(&[], value);
    }

    /// A gauge without labels.
    pub fn gauge(&mut self, name: &'static str, help: &'static str, value: impl Display) {
        self.family(name, MetricKind::Gauge, help);
        self.sample(&[], value);
    }

    /// A sample of [`MetricKind::Untyped`] without labels.
    pub fn untyped(&mut self, name: &'static str, help: &'static str, value: impl Display) {
        self.family(name, MetricKind::Untyped, help);
        self.sample(&[], value);
    }

    /// A family for each row, whose one sample is the sum over `shards`.
    pub fn sums<T>(&mut self, rows: &[Row<T>], shards: &[T]) {
        for &(name, kind, help, value) in rows {
            self.family(name, kind, help);
            self.sample(&[], shards.iter().map(value).sum::<u64>());
        }
    }

    /// One histogram of the family.
    pub fn histogram(&mut self, labels: &[Label<'_>], histogram: &Histogram) {
        if self.hides(labels) {
            return;
        }
        let name = self.family;
        for (bound, count) in histogram.cumulative() {
            self.line(format_args!("{name}_bucket"));
            self.labels(labels, Some(&bound.to_string()));
            self.line(format_args!(" {count}\n"));
        }
        let count = histogram.count();
        self.line(format_args!("{name}_bucket"));
        self.labels(labels, Some("+Inf"));
        self.line(format_args!(" {count}\n{name}_sum"));
        self.labels(labels, None);
        self.line(format_args!(" {}\n{name}_count", histogram.sum_seconds()));
        self.labels(labels, None);
        self.line(format_args!(" {count}\n"));
    }

    /// All that was written.
    pub fn finish(self) -> String {
        self.out
    }

    /// Writes the gauges or counters of the family `original` once more, under `name`. It does
    /// nothing if that family was not written.
    pub fn repeat(&mut self, original: &str, name: &'static str) {
        let Some(start) = self.out.find(&format!("# TYPE {original} ")) else { return };
        let family =
            ringlog_wire::text::after(&self.out, start).split("# HELP ").next().unwrap_or_default();
        let samples = family.lines().skip(1).map(|line| line.replacen(original, name, 1) + "\n");
        let copy = String::from_iter(samples);
        let help = format!("The same as `{original}`.");
        self.line(format_args!("# HELP {name} {help}\n# TYPE {name} untyped\n{copy}"));
    }

    fn line(&mut self, text: std::fmt::Arguments<'_>) {
        self.out.write_fmt(text).expect("a string takes everything");
    }

    fn labels(&mut self, labels: &[Label<'_>], bound: Option<&str>) {
        let bound = bound.map(|bound| ("le", bound));
        let mut open = '{';
        for (name, value) in labels.iter().copied().chain(bound) {
            self.out.push(open);
            self.out.push_str(name);
            self.out.push_str("=\"");
            for c in value.chars() {
                match c {
                    '\\' => self.out.push_str("\\\\"),
                    '"' => self.out.push_str("\\\""),
                    '\n' => self.out.push_str("\\n"),
                    c => self.out.push(c),
                }
            }
            self.out.push('"');
            open = ',';
        }
        if open == ',' {
            self.out.push('}');
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_look_as_prometheus_reads_them() {
        let mut text = PrometheusText::default();
        text.family("a_total", MetricKind::Counter, "What it is.");
        text.sample(&[], 7);
        text.sample(&[("topic", "x\"y\\z\nw"), ("shard", "0")], 1.5);
        let expected = "# HELP a_total What it is.\n# TYPE a_total counter\na_total 7\n\
                        a_total{topic=\"x\\\"y\\\\z\\nw\",shard=\"0\"} 1.5\n";
        assert_eq!(text.finish(), expected);
    }

    #[test]
    fn a_histogram_ends_with_its_sum_and_count() {
        let mut histogram = Histogram::default();
        histogram.record(std::time::Duration::from_millis(500));
        let mut text = PrometheusText::default();
        text.family("t_seconds", MetricKind::Histogram, "Time.");
        text.histogram(&[("request", "Fetch")], &histogram);
        let text = text.finish();
        for line in [
            "t_seconds_bucket{request=\"Fetch\",le=\"0.000064\"} 0",
            "t_seconds_bucket{request=\"Fetch\",le=\"0.524288\"} 1",
            "t_seconds_bucket{request=\"Fetch\",le=\"+Inf\"} 1",
            "t_seconds_sum{request=\"Fetch\"} 0.5",
            "t_seconds_count{request=\"Fetch\"} 1",
        ] {
            assert!(text.lines().any(|other| other == line), "{line}\n{text}");
        }
    }
}
