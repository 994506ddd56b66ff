//! The one place that counts and logs what the node refuses for lack of a resource.
//!
//! Each shard and the controller keep their own [`RefusalCounters`]. `/metrics` adds their counts
//! up, and `/health` shows the recent ones.

use std::collections::BTreeMap;
use std::fmt::Display;

use crate::resources::{ExhaustedResource, ShortageDescription};

/// For how many milliseconds `/health` shows a refusal. Clients retry within 10 s by default, so a
/// lasting shortage is shown without a gap.
const RECENT_MS: i64 = 15_000;
/// The milliseconds between two log lines about the same kind of refusal.
const LOG_INTERVAL_MS: i64 = 30_000;
/// The refused client is noted once in this many milliseconds, so that a flood is only counted.
const NAME_INTERVAL_MS: i64 = 1000;
/// The most characters that describe a refused client. Clients choose their own ids.
const WHOM_CHARS_MAX: usize = 400;

/// Who has to act on a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ResponsibleParty {
    /// An ordinary client was refused, so the node is unhealthy.
    Broker,
    /// The refused client has used the resource up by itself, and others are served.
    Client,
}

impl ResponsibleParty {
    /// The label in the metrics.
    pub fn label(self) -> &'static str {
        match self {
            ResponsibleParty::Broker => "broker",
            ResponsibleParty::Client => "client",
        }
    }
}

/// One thread's refusals of one kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusalMetrics {
    /// What was lacking.
    pub resource: ExhaustedResource,
    /// Who has to act.
    pub fault: ResponsibleParty,
    /// The refusals since the start.
    pub count: u64,
    /// If there was a refusal recently: who was refused, and what to do.
    pub recent: Option<String>,
}

#[derive(Debug, Default)]
struct RefusalEntry {
    count: u64,
    message: String,
    /// When `message` was written.
    named_ms: Option<i64>,
    logged_ms: Option<i64>,
}

/// The refusals of one thread. Times are milliseconds of its steady clock.
#[derive(Debug, Default)]
pub struct RefusalCounters(BTreeMap<(ExhaustedResource, ResponsibleParty), RefusalEntry>);

impl RefusalCounters {
    /// Counts that `whom` was refused, and logs it unless a similar line is recent.
    pub fn note(
        &mut self,
        now_ms: i64,
        resource: ExhaustedResource,
        fault: ResponsibleParty,
        whom: &dyn Display,
    ) {
        let entry = self.0.entry((resource, fault)).or_default();
        entry.count += 1;
        if entry.named_ms.is_some_and(|at| now_ms < at + NAME_INTERVAL_MS) {
            return;
        }
        entry.named_ms = Some(now_ms);
        entry.message = message(resource, fault, &whom.to_string());
        if entry.logged_ms.is_none_or(|at| now_ms >= at + LOG_INTERVAL_MS) {
            entry.logged_ms = Some(now_ms);
            tracing::warn!(
                resource = resource.description().label,
                total = entry.count,
                "{}",
                entry.message
            );
        }
    }

    /// One entry for each kind of refusal that has happened.
    pub fn metrics(&self, now_ms: i64) -> Vec<RefusalMetrics> {
        let metrics = self.0.iter().map(|(&(resource, fault), entry)| {
            let is_recent = entry.named_ms.is_some_and(|at| now_ms < at + RECENT_MS);
            let recent = is_recent.then(|| entry.message.clone());
            RefusalMetrics { resource, fault, count: entry.count, recent }
        });
        metrics.collect()
    }
}

fn message(resource: ExhaustedResource, fault: ResponsibleParty, whom: &str) -> String {
    let ShortageDescription { name, remedy, .. } = resource.description();
    let whom: String = whom.chars().filter(|it| !it.is_control()).take(WHOM_CHARS_MAX).collect();
    match fault {
        _ if resource == ExhaustedResource::FixedLimit => {
            format!("The node has refused {whom} at a fixed limit. {remedy}")
        }
        ResponsibleParty::Broker => format!("The node lacks {name} for {whom}. {remedy}"),
        ResponsibleParty::Client => {
            format!("The node lacks {name} for {whom}, but serves others. {remedy}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_shown_for_a_while_and_counted_for_good() {
        let mut refusals = RefusalCounters::default();
        for now_ms in 0..=5000 {
            refusals.note(
                now_ms,
                ExhaustedResource::Connections,
                ResponsibleParty::Broker,
                &now_ms,
            );
        }
        assert!(refusals.metrics(6000)[0].recent.as_ref().unwrap().contains("for 5000. Raise"));
        let later = refusals.metrics(5000 + RECENT_MS).remove(0);
        assert_eq!(later.count, 5001);
        assert_eq!(later.recent, None);
    }

    #[test]
    fn a_clients_id_cannot_forge_or_flood_the_log() {
        let text = message(
            ExhaustedResource::CoordinatorMemory,
            ResponsibleParty::Client,
            &"a\nERROR".repeat(5000),
        );
        assert!(text.len() < 1000 && !text.contains('\n'), "{text}");
    }
}
