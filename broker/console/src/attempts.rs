//! Limits how fast an address can guess a user's password.
//!
//! Failures count for each user, because all clients behind a load balancer have one address.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, Ipv6Addr};
use std::time::{Duration, Instant};

/// The most logins of one user from one address that may fail within [`ATTEMPTS_KEPT`].
const ATTEMPTS_MAX: u32 = 10;
const ATTEMPTS_KEPT: Duration = Duration::from_secs(60);
/// The number of counts, which bounds their memory. Pairs of a user and an address share them by
/// chance.
const COUNTS: u64 = 1 << 16;

/// What a client is told that has no attempt left.
pub(crate) const TOO_MANY_LOGINS: &str =
    "Too many logins of this user have failed. Try again in a minute.";

/// The address under which a client is counted. One machine can use a whole IPv6 network.
pub(crate) fn source(peer: IpAddr) -> IpAddr {
    match peer.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

struct LoginFailures {
    since: Instant,
    count: u32,
}

/// The recent logins that have not succeeded. A `user` is a name, or a whole token.
#[derive(Default)]
pub(crate) struct LoginAttempts {
    /// Only the hash of a name is kept, because it may be long, or a password in the wrong field.
    hasher: RandomState,
    failures: HashMap<u64, LoginFailures>,
}

impl LoginAttempts {
    fn key(&self, peer: IpAddr, user: &str) -> u64 {
        self.hasher.hash_one((source(peer), user)) % COUNTS
    }

    pub fn are_used_up(&self, peer: IpAddr, user: &str) -> bool {
        self.failures.get(&self.key(peer, user)).is_some_and(|it| it.count >= ATTEMPTS_MAX)
    }

    /// Whether `peer` may try a login. If so, it counts as failed until
    /// [`LoginAttempts::succeeded`].
    pub fn try_begin(&mut self, peer: IpAddr, user: &str, now: Instant) -> bool {
        if self.are_used_up(peer, user) {
            return false;
        }
        let key = self.key(peer, user);
        self.failures.entry(key).or_insert(LoginFailures { since: now, count: 0 }).count += 1;
        true
    }

    pub fn succeeded(&mut self, peer: IpAddr, user: &str) {
        let key = self.key(peer, user);
        if let Some(LoginFailures { count, .. }) = self.failures.get_mut(&key) {
            *count = count.saturating_sub(1);
        }
    }

    /// Forgets old failures.
    pub fn expire(&mut self, now: Instant) {
        self.failures.retain(|_, it| it.count > 0 && now < it.since + ATTEMPTS_KEPT);
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test needs one instant to count from")]
mod tests {
    use super::*;

    #[test]
    fn a_network_is_stopped_for_one_user_and_one_minute() {
        let mut attempts = LoginAttempts::default();
        let now = Instant::now();
        let from = |host| Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, host).into();
        let allowed = (0..99).filter(|host| attempts.try_begin(from(*host), "a", now));
        assert_eq!(allowed.count(), ATTEMPTS_MAX as usize);
        // A few of these may share the count by chance.
        let others = (0..5000).filter(|user| attempts.try_begin(from(1), &user.to_string(), now));
        assert!(others.count() > 4990);
        assert!((1..3).any(|host| attempts.try_begin([10, 0, 0, host].into(), "a", now)));
        assert!(attempts.are_used_up(from(1), "a"));
        attempts.expire(now + ATTEMPTS_KEPT);
        assert!(attempts.try_begin(from(1), "a", now));
    }
}
