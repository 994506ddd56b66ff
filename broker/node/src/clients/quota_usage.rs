//! Remembers how much of its quotas a connection has used, and for how long they have paused it.
//! [`super::throttles`] enforces the quotas.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ringlog_metadata::quota::{CLIENT_ID, ClientQuotas, QuotaType, ThrottleTime, USER};
use ringlog_metrics::quotas::{METERED, QuotaUsage, QuotaUse};
use ringlog_wire::activity::kept_client_id;

/// For how long after its last pause a connection counts as throttled. A client at its quota
/// alternates between pauses and requests.
const RECENT: Duration = Duration::from_secs(15);

/// What a connection has used of each of [`METERED`] since [`ConnectionUse::report`].
#[derive(Debug, Default)]
pub struct ConnectionUse([QuotaUse; METERED.len()]);

impl ConnectionUse {
    /// Counts bytes, or nanoseconds of request time.
    #[inline]
    pub fn add(&mut self, quota: QuotaType, amount: u64) {
        self.0[quota as usize].amount += amount;
    }

    /// Counts a request that was throttled.
    pub fn add_throttle(&mut self, throttle: ThrottleTime) {
        // The controller enforces the other quotas.
        if let Some(used) = self.0.get_mut(throttle.quota as usize) {
            used.throttles += 1;
            used.throttle_ms += u64::from(throttle.ms.unsigned_abs());
        }
    }

    /// Moves the use into `usage`, under the names on which each of the client's quotas depends.
    pub fn report(
        &mut self,
        usage: &mut QuotaUsage,
        quotas: &ClientQuotas,
        user: &str,
        client_id: &str,
    ) {
        for (quota, used) in METERED.into_iter().zip(std::mem::take(&mut self.0)) {
            let Some(limit) = quotas.of_client(quota, user, client_id) else { continue };
            let label = |kind, name| {
                Some(Arc::from(if limit.entity().name_of(kind).is_some() { name } else { "" }))
            };
            let key = (label(USER, user), label(CLIENT_ID, kept_client_id(client_id)));
            usage.by_quota[quota as usize].add(key, &used);
        }
    }
}

/// The pauses of a connection that has been throttled.
#[derive(Debug)]
pub struct ConnectionPauses {
    /// The quota of the last pause.
    quota: QuotaType,
    /// The part of the last pause that `counted` lacks.
    from: Instant,
    until: Instant,
    counted: Duration,
}

impl ConnectionPauses {
    /// A connection that has not been paused until `now`.
    pub fn new(now: Instant, quota: QuotaType) -> ConnectionPauses {
        ConnectionPauses { quota, from: now, until: now, counted: Duration::ZERO }
    }

    fn count_until(&mut self, now: Instant) {
        self.counted += now.min(self.until).saturating_duration_since(self.from);
        self.from = now;
    }

    /// From `now` on, the connection is paused `until` then for this quota.
    pub fn pause(&mut self, now: Instant, until: Instant, quota: QuotaType) {
        self.count_until(now);
        self.until = until;
        self.quota = quota;
    }

    /// The pause ends early, because the quota has changed.
    pub fn release(&mut self, now: Instant) {
        self.until = self.until.min(now);
    }

    /// For how many milliseconds the connection was paused since the last call.
    pub fn take_ms(&mut self, now: Instant) -> u64 {
        self.count_until(now);
        std::mem::take(&mut self.counted).as_millis() as u64
    }

    /// The quota that pauses the connection, or has done so lately.
    pub fn recent_quota(&self, now: Instant) -> Option<QuotaType> {
        (now < self.until + RECENT).then_some(self.quota)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[allow(clippy::disallowed_methods, reason = "any time will do")]
    fn a_pause_counts_in_the_measurements_that_it_covers() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut pauses = ConnectionPauses::new(at(0), QuotaType::Fetch);
        pauses.pause(at(0), at(3000), QuotaType::Fetch);
        assert_eq!(pauses.take_ms(at(2500)), 2500);
        pauses.pause(at(4000), at(9000), QuotaType::Request);
        assert_eq!(pauses.take_ms(at(5000)), 1500);
        pauses.release(at(6000));
        assert_eq!(pauses.take_ms(at(7500)), 1000);
        assert_eq!(pauses.take_ms(at(10_000)), 0);
        assert_eq!(pauses.recent_quota(at(20_000)), Some(QuotaType::Request));
        assert_eq!(pauses.recent_quota(at(21_000)), None);
    }
}
