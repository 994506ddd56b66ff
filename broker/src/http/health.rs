//! Derives liveness and readiness from the shards' snapshots.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::metrics::Snapshot;
use crate::offline::Cause;

/// Offline partitions that are named for each cause; the others are counted.
const NAMED_MAX: usize = 20;

/// A status, and a line of JSON that says why.
#[derive(Clone, Debug, PartialEq)]
pub struct Verdict {
    /// 200, not 503.
    pub is_good: bool,
    /// What is said of it.
    pub body: Value,
}

impl Verdict {
    fn of(word: &str, reasons: Vec<String>, rest: Value) -> Verdict {
        let is_good = reasons.is_empty();
        let mut body = json!({ "status": if is_good { word } else { "unavailable" } });
        if let (Some(body), Value::Object(rest)) = (body.as_object_mut(), rest) {
            if !is_good {
                body.insert("reasons".into(), reasons.into());
            }
            body.extend(rest);
        }
        Verdict { is_good, body }
    }

    /// The body as one line.
    pub fn line(&self) -> String {
        format!("{}\n", self.body)
    }
}

/// The shards do not run yet: recovery may take its time, and is no reason to kill the process.
pub fn starting_is_healthy() -> Verdict {
    Verdict::of("starting", Vec::new(), json!({}))
}

/// The shards do not run yet.
pub fn starting_is_not_ready() -> Verdict {
    Verdict::of(
        "",
        vec!["the metadata is being read or the logs are being opened".into()],
        json!({}),
    )
}

fn silent(shards: usize, snapshots: &[Snapshot]) -> Vec<String> {
    let answered = |shard: &usize| snapshots.iter().any(|found| found.shard == *shard);
    let silent = (0..shards).filter(|shard| !answered(shard));
    silent.map(|shard| format!("shard {shard} does not answer")).collect()
}

fn metadata_failure(snapshots: &[Snapshot]) -> Option<String> {
    let failed = snapshots.iter().filter_map(|found| found.controller).any(|c| c.is_failed);
    let why = "the metadata log failed: topics stay as they are until the broker is restarted";
    failed.then(|| why.to_string())
}

/// Where a flush has failed, only another process looks again.
fn nothing_left(snapshots: &[Snapshot]) -> Option<String> {
    let sum = |count: fn(&Snapshot) -> usize| snapshots.iter().map(count).sum::<usize>();
    let (open, lost) = (sum(|it| it.logs_open + it.logs_opening), sum(|it| it.logs_lost));
    let why = || format!("no partition can be used until the broker is restarted: {lost} are lost");
    (open == 0 && lost > 0).then(why)
}

/// One reason for each cause, with the partitions that it has taken offline.
fn offline(snapshots: &[Snapshot]) -> Vec<String> {
    let mut by_cause = BTreeMap::<Cause, Vec<&str>>::new();
    for (cause, partition) in snapshots.iter().flat_map(|found| &found.offline) {
        by_cause.entry(*cause).or_default().push(partition);
    }
    let reason = |(cause, mut partitions): (Cause, Vec<&str>)| {
        partitions.sort_unstable();
        let count = partitions.len();
        partitions.truncate(NAMED_MAX);
        let (named, more) = (partitions.join(", "), if count > NAMED_MAX { ", ..." } else { "" });
        format!("{} ({count} offline: {named}{more})", cause.advice())
    };
    by_cause.into_iter().map(reason).collect()
}

fn counts(shards: usize, snapshots: &[Snapshot]) -> Value {
    let opening: usize = snapshots.iter().map(|found| found.logs_opening).sum();
    let failed: usize = snapshots.iter().map(|found| found.logs_failed).sum();
    json!({ "shards": shards, "logs_opening": opening, "logs_failed": failed })
}

/// The process does its work: every shard answers, the metadata log has not failed, and every
/// partition takes writes.
pub fn health(shards: usize, snapshots: &[Snapshot]) -> Verdict {
    let mut reasons = silent(shards, snapshots);
    reasons.extend(metadata_failure(snapshots));
    reasons.extend(offline(snapshots));
    if snapshots.iter().any(|found| found.space.is_full) {
        reasons.push(format!("producers are refused: {}", Cause::DiskFull.advice()));
    }
    Verdict::of("healthy", reasons, counts(shards, snapshots))
}

/// Clients can be sent here: the broker is registered, not about to stop, and serves at least
/// reads. Every log was opened, or is known not to open, before the shards ran.
pub fn ready(shards: usize, snapshots: &[Snapshot]) -> Verdict {
    let mut reasons = silent(shards, snapshots);
    reasons.extend(metadata_failure(snapshots));
    reasons.extend(nothing_left(snapshots));
    if snapshots.iter().any(|found| found.is_fenced) {
        reasons.push("the broker is fenced or hands its partitions over".into());
    }
    if snapshots.iter().any(|found| found.stopping) {
        reasons.push("the broker is stopping".into());
    }
    if snapshots.iter().filter_map(|found| found.controller).any(|c| !c.is_serving) {
        reasons.push("the broker is not registered".into());
    }
    Verdict::of("ready", reasons, counts(shards, snapshots))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::snapshot::ControllerFigures;

    fn shard(shard: usize) -> Snapshot {
        let controller = (shard == 0).then_some(ControllerFigures {
            snapshot_bytes: 0,
            is_serving: true,
            is_failed: false,
            topics: 1,
            partitions: 1,
        });
        Snapshot {
            shard,
            stopping: false,
            is_fenced: false,
            logs_opening: 0,
            logs_failed: 0,
            logs_lost: 0,
            logs_open: 3,
            offline: Vec::new(),
            space: Default::default(),
            controller,
            figures: None,
        }
    }

    fn with_controller(change: impl FnOnce(&mut ControllerFigures)) -> Snapshot {
        let mut snapshot = shard(0);
        change(snapshot.controller.as_mut().expect("shard 0 has it"));
        snapshot
    }

    #[test]
    fn each_reason_is_told() {
        let stopping = Snapshot { stopping: true, ..shard(1) };
        let failed = with_controller(|controller| controller.is_failed = true);
        let alone = with_controller(|controller| controller.is_serving = false);
        let offline = |cause, number| Snapshot {
            offline: vec![(cause, format!("orders-{number}"))],
            ..shard(number)
        };
        let full = |number| offline(Cause::DiskFull, number);
        let dead =
            |number| Snapshot { logs_lost: 2, logs_open: 0, ..offline(Cause::FlushFailed, number) };
        // Healthy, ready, and a word of why not.
        let cases = [
            (vec![shard(0), shard(1)], true, true, ""),
            (vec![shard(0), offline(Cause::Io, 1)], false, true, "disk error"),
            (vec![full(0), full(1)], false, true, "by itself (2 offline: orders-0, orders-1)"),
            (vec![dead(0), dead(1)], false, false, "no partition can be used"),
            (vec![shard(0)], false, false, "shard 1 does not answer"),
            (vec![], false, false, "shard 0 does not answer"),
            (vec![shard(0), stopping], true, false, "stopping"),
            (vec![failed, shard(1)], false, false, "metadata log failed"),
            (vec![alone, shard(1)], true, false, "not registered"),
        ];
        for (snapshots, healthy, is_ready, why) in cases {
            let (health, ready) = (health(2, &snapshots), ready(2, &snapshots));
            assert_eq!((health.is_good, ready.is_good), (healthy, is_ready), "{snapshots:?}");
            let text = health.line() + &ready.line();
            assert!(text.contains(why), "{text}");
            assert_eq!(ready.line().lines().count(), 1);
        }
    }

    #[test]
    fn recovery_is_alive_but_not_ready() {
        assert!(starting_is_healthy().is_good);
        assert!(!starting_is_not_ready().is_good);
    }
}
