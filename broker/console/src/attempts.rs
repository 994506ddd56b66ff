//! Limits how fast an address can guess passwords.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::{Duration, Instant};

/// The most logins from one address that may fail within [`ATTEMPTS_KEPT`].
const ATTEMPTS_MAX: u32 = 10;
const ATTEMPTS_KEPT: Duration = Duration::from_secs(60);
/// The most addresses whose failures are counted. Further addresses have to wait.
const ADDRESSES_MAX: usize = 4096;

/// What a client is told that has no attempt left.
pub(crate) const TOO_MANY_LOGINS: &str = "Too many logins have failed. Try again in a minute.";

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

/// The recent logins of each address that have not succeeded.
#[derive(Default)]
pub(crate) struct LoginAttempts(HashMap<IpAddr, LoginFailures>);

impl LoginAttempts {
    pub fn are_used_up(&self, peer: IpAddr) -> bool {
        self.0.get(&source(peer)).is_some_and(|it| it.count >= ATTEMPTS_MAX)
    }

    /// Whether `peer` may try a login. If so, it counts as failed until
    /// [`LoginAttempts::succeeded`].
    pub fn try_begin(&mut self, peer: IpAddr, now: Instant) -> bool {
        let is_full = self.0.len() >= ADDRESSES_MAX && !self.0.contains_key(&source(peer));
        if is_full || self.are_used_up(peer) {
            return false;
        }
        self.0.entry(source(peer)).or_insert(LoginFailures { since: now, count: 0 }).count += 1;
        true
    }

    pub fn succeeded(&mut self, peer: IpAddr) {
        if let Some(LoginFailures { count, .. }) = self.0.get_mut(&source(peer)) {
            *count = count.saturating_sub(1);
        }
    }

    /// Forgets old failures.
    pub fn expire(&mut self, now: Instant) {
        self.0.retain(|_, it| it.count > 0 && now < it.since + ATTEMPTS_KEPT);
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test needs one instant to count from")]
mod tests {
    use super::*;

    #[test]
    fn a_network_may_fail_again_after_a_minute() {
        let mut attempts = LoginAttempts::default();
        let now = Instant::now();
        let from = |host| Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, host).into();
        let allowed = (0..99).filter(|host| attempts.try_begin(from(*host), now));
        assert_eq!(allowed.count(), ATTEMPTS_MAX as usize);
        assert!(attempts.try_begin([10, 0, 0, 1].into(), now));
        attempts.expire(now + ATTEMPTS_KEPT);
        assert!(attempts.try_begin(from(1), now));
    }
}
