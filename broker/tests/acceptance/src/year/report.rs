//! What the clients met in one episode, and the verdict on it.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::cluster::harness::Kind;
use crate::promises::Promises;

/// A stall is a defect only if it is also this many times as long as in Apache Kafka.
const STALL_FACTOR: f64 = 2.0;

/// The result of an episode, as `Report.java` prints it.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// For each symptom, how often each kind of client met it.
    pub symptoms: BTreeMap<String, BTreeMap<String, u64>>,
    /// The symptoms that the episode causes in any broker, such as those of a restart.
    expected: Vec<String>,
    /// The longest time without progress of each kind of client, in seconds.
    waits: BTreeMap<String, f64>,
    /// A longer wait is a stall.
    stall_seconds: f64,
    /// Figures that are not judged.
    pub notes: Vec<String>,
    /// Why the episode did not reach its end.
    pub failure: Option<String>,
}

impl Report {
    /// An episode of which nothing is known but why it failed.
    pub fn failed(why: String) -> Self {
        Self { failure: Some(why), ..Self::default() }
    }

    /// Adds the rows of this report. Apache Kafka's are only noted. Ringlog may show what Kafka has
    /// shown in a run of the same episode that reached its end.
    pub fn judge(&self, kind: Kind, of_kafka: &[Report], promises: &mut Promises) {
        let references = || of_kafka.iter().filter(|it| it.failure.is_none());
        let add = |promises: &mut Promises, what: &str, found, promise: &str, is_kept| match kind {
            Kind::Kafka => promises.note(&format!("Kafka: {what}"), found),
            Kind::Ringlog => promises.row(what, found, promise.into(), is_kept),
        };
        let outcome = if self.failure.is_none() { "played" } else { "failed" };
        add(promises, outcome, self.notes.join("; "), "(must end)", self.failure.is_none());
        if let Some(failure) = &self.failure {
            println!("  failure: {failure}");
        }
        if !self.expected.is_empty() {
            println!("  expected: {}", self.expected.join(", "));
        }
        for (symptom, clients) in &self.symptoms {
            let counts =
                Vec::from_iter(clients.iter().map(|(it, count)| format!("{count} × {it}")));
            // Nothing that Kafka does excuses a lost, duplicated or reordered record.
            let is_shared = !symptom.starts_with("records of")
                && references().any(|it| it.symptoms.contains_key(symptom));
            add(promises, symptom, counts.join(", "), "(only if Kafka shows it)", is_shared);
        }
        let longest = self.waits.values().copied().fold(0.0, f64::max);
        let is_shown = |seconds: f64| seconds >= longest.min(self.stall_seconds);
        for (client, seconds) in self.waits.iter().filter(|(_, seconds)| is_shown(**seconds)) {
            let in_kafka = references().filter_map(|it| it.waits.get(client));
            let limit = in_kafka.map(|it| it * STALL_FACTOR).fold(self.stall_seconds, f64::max);
            let what = format!("longest wait of {client}");
            let promise = format!("≤ {limit:.1} s");
            let found = format!("{seconds:.1} s");
            promises.of_speed(|it| add(it, &what, found, &promise, *seconds <= limit));
        }
    }
}
