//! When a disk will be full, if its replicas go on growing as they do and retention goes on
//! deleting. Other programs' files are taken to stay as they are.

use ringlog_wire::api::describe_log_dirs::ReplicaGrowth;
use serde::Serialize;

pub(crate) const DAY_MS: f64 = 86_400_000.0;
/// A disk that lasts this many milliseconds counts as never full.
const HORIZON_MS: f64 = 1000.0 * DAY_MS;
/// The first time that is tried, in milliseconds from now.
const FIRST_MS: f64 = 1000.0;
/// Each further time is this much later. The sum of the replicas rises and falls, so the times have
/// to be tried in order. A peak between two of them is at most this much too low.
const STEP_FACTOR: f64 = 1.1;
/// How often the step in which the disk fills is halved.
const REFINEMENTS: usize = 8;

/// What will become of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(tag = "outlook", content = "days_until_full", rename_all = "snake_case")]
pub enum Outlook {
    /// The broker does not tell how its replicas grow.
    Unknown,
    /// The disk does not fill within 1,000 days.
    Lasts,
    /// Producers will be refused in this many days. It is 0 if they are refused now.
    Fills(f64),
}

/// A replica's size, and how it will change.
#[derive(Clone, Debug)]
pub(crate) struct GrowingReplica {
    pub bytes: f64,
    pub growth: ReplicaGrowth,
}

impl GrowingReplica {
    /// The replica's size after `ms` milliseconds.
    fn size_after(&self, ms: f64) -> f64 {
        let ReplicaGrowth { bytes_per_second, bytes_max, kept_ms, .. } = self.growth;
        let ReplicaGrowth { first_expiry_ms, last_expiry_ms, .. } = self.growth;
        let (old_share, new_ms) = if kept_ms < 0 {
            (1.0, ms)
        } else {
            // The present records expire evenly, from the oldest segment to the newest.
            let span_ms = last_expiry_ms as f64 - first_expiry_ms as f64;
            let expired = (ms - first_expiry_ms as f64) / span_ms.max(1.0);
            (1.0 - expired.clamp(0.0, 1.0), ms.min(kept_ms as f64))
        };
        let size = self.bytes * old_share + bytes_per_second * new_ms / 1000.0;
        if bytes_max < 0 { size } else { size.min(bytes_max as f64) }
    }
}

/// The bytes that these replicas will have gained after `ms` milliseconds. It may be negative.
pub(crate) fn gain_after(replicas: &[GrowingReplica], ms: f64) -> f64 {
    replicas.iter().map(|replica| replica.size_after(ms) - replica.bytes).sum()
}

/// The outlook of a disk with these replicas, to which producers may add `room` bytes.
pub(crate) fn outlook(replicas: &[GrowingReplica], room: f64) -> Outlook {
    if room <= 0.0 {
        return Outlook::Fills(0.0);
    }
    let is_full_after = |ms| gain_after(replicas, ms) >= room;
    let (mut free_ms, mut full_ms) = (0.0, FIRST_MS);
    while !is_full_after(full_ms) {
        if full_ms >= HORIZON_MS {
            return Outlook::Lasts;
        }
        free_ms = full_ms;
        full_ms = (full_ms * STEP_FACTOR).min(HORIZON_MS);
    }
    for _ in 0..REFINEMENTS {
        let middle_ms = f64::midpoint(free_ms, full_ms);
        if is_full_after(middle_ms) {
            full_ms = middle_ms;
        } else {
            free_ms = middle_ms;
        }
    }
    Outlook::Fills(full_ms / DAY_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GB: f64 = 1e9;

    /// A replica of `gigabytes` that gains 1 GB a day.
    fn replica(gigabytes: f64) -> GrowingReplica {
        let bytes_per_second = GB / (DAY_MS / 1000.0);
        let growth = ReplicaGrowth { bytes_per_second, ..ReplicaGrowth::default() };
        GrowingReplica { bytes: gigabytes * GB, growth }
    }

    /// The same under 7 days of retention, with records from `oldest` to `newest` days old.
    fn retained(gigabytes: f64, oldest: i64, newest: i64) -> GrowingReplica {
        let mut replica = replica(gigabytes);
        let day_ms = DAY_MS as i64;
        replica.growth.kept_ms = 7 * day_ms;
        replica.growth.first_expiry_ms = (7 - oldest) * day_ms;
        replica.growth.last_expiry_ms = (7 - newest) * day_ms;
        replica
    }

    fn limited(gigabytes: f64, limit: f64) -> GrowingReplica {
        let mut replica = replica(gigabytes);
        replica.growth.bytes_max = (limit * GB) as i64;
        replica
    }

    #[test]
    fn a_disk_fills_when_its_replicas_have_gained_its_room() {
        for (case, replicas, room_gb, days) in [
            ("no retention", vec![replica(50.0)], 30.0, Some(30.0)),
            ("two replicas", vec![replica(0.0), replica(9.0)], 30.0, Some(15.0)),
            ("full now", vec![], 0.0, Some(0.0)),
            ("no replicas", vec![], 1.0, None),
            ("beyond the horizon", vec![replica(0.0)], 1001.0, None),
            ("as much expires as comes", vec![retained(7.0, 7, 0)], 0.5, None),
            ("retention comes in time", vec![retained(2.0, 2, 0)], 5.5, None),
            ("retention comes too late", vec![retained(2.0, 2, 0)], 4.0, Some(4.0)),
            ("an import expires too late", vec![retained(100.0, 1, 1)], 5.0, Some(5.0)),
            ("an import expires in time", vec![retained(100.0, 4, 4)], 5.0, None),
            ("a limit in bytes", vec![limited(1.0, 3.0)], 2.5, None),
            ("one of two has a limit", vec![limited(1.0, 3.0), replica(0.0)], 10.0, Some(8.0)),
        ] {
            match (outlook(&replicas, room_gb * GB), days) {
                (Outlook::Lasts, None) => {}
                (Outlook::Fills(found), Some(days)) if (found - days).abs() <= 0.001 * days => {}
                (found, _) => panic!("{case}: {found:?}"),
            }
        }
    }
}
