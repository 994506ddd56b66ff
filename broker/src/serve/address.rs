//! Notices that this node starts at another IP address than before, as a replaced pod does.
//!
//! Other nodes and clients then find the old address in their DNS caches for a while. A lookup
//! cannot tell for how long, because each of them may use another cache, and a pod finds its own
//! name in `/etc/hosts`. So the node waits for `--new-address-wait-seconds`. In that time it does
//! not count as caught up, and its broker stays fenced unless a partition needs it.

use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use ringlog_config::Config;
use ringlog_metrics::status::NewAddress;

use super::StartingBroker;
use super::root_files::read;

/// The file in the data directory that holds a [`HostIdentity`].
const ADDRESS_FILE: &str = "ringlog.address";

/// Where a node runs, and since when.
#[derive(Clone, Copy, Debug, PartialEq)]
struct HostIdentity {
    ip: IpAddr,
    /// Milliseconds since 1970, or 0 if the node has never been elsewhere.
    since_ms: i64,
}

impl HostIdentity {
    fn parse(bytes: &[u8]) -> Option<HostIdentity> {
        let (ip, since_ms) = str::from_utf8(bytes).ok()?.trim().split_once(' ')?;
        Some(HostIdentity { ip: ip.parse().ok()?, since_ms: since_ms.parse().ok()? })
    }

    /// What is left of `wait`. A clock that was set back does not prolong it.
    fn remaining(self, wait: Duration, wall_ms: i64) -> Duration {
        let passed_ms = wall_ms.saturating_sub(self.since_ms).max(0);
        wait.saturating_sub(Duration::from_millis(passed_ms as u64))
    }
}

impl fmt::Display for HostIdentity {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(out, "{} {}", self.ip, self.since_ms)
    }
}

/// Records the node's address in its formatted data directory. If the address is new, or the last
/// one is unknown, the wait begins.
pub(super) fn record(starting: &StartingBroker) {
    let StartingBroker { config, clocks, data, status, .. } = starting;
    if config.is_own_quorum() || !is_known_by_name(config) {
        return;
    }
    let Some(ip) = ringlog_shard::net::own_ip() else { return };
    let wall_ms = (clocks.wall_ms)();
    let saved = read(data, ADDRESS_FILE).ok().flatten().and_then(|it| HostIdentity::parse(&it));
    let residence = match saved {
        Some(saved) if saved.ip == ip => saved,
        _ if starting.was_blank => HostIdentity { ip, since_ms: 0 },
        _ => {
            let elapsed = (clocks.now)() - starting.begun;
            HostIdentity { ip, since_ms: wall_ms - elapsed.as_millis() as i64 }
        }
    };
    if saved != Some(residence)
        && let Err(error) = data.replace(ADDRESS_FILE, residence.to_string().as_bytes())
    {
        tracing::warn!(%error, "{ADDRESS_FILE} cannot be written, so the next start waits too");
    }
    let wait = residence.remaining(config.cluster.new_address_wait, wall_ms);
    if !wait.is_zero() {
        tracing::info!(
            %ip,
            seconds = wait.as_secs(),
            "DNS caches may still have an older address of this node: it takes partitions only \
             after --new-address-wait-seconds, or when they need it"
        );
        status.lock().new_address = Some(NewAddress { ip, known_at: (clocks.now)() + wait });
    }
}

/// Whether anybody asks a name service for this node's address.
fn is_known_by_name(config: &Config) -> bool {
    let of_broker = config.listeners.iter().filter(|_| config.is_broker).map(|it| &it.advertised);
    let mut all = of_broker.chain(config.controller.iter().map(|it| &it.advertised));
    all.any(|it| it.host != "localhost" && it.host.parse::<IpAddr>().is_err())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_continues_the_wait_and_no_clock_prolongs_it() {
        let written = HostIdentity { ip: "fd00::7".parse().unwrap(), since_ms: 100_000 };
        let read = HostIdentity::parse(written.to_string().as_bytes()).unwrap();
        let seconds_left = |wall_ms| read.remaining(Duration::from_secs(35), wall_ms).as_secs();
        assert_eq!([0, 100_000, 110_000, 200_000].map(seconds_left), [35, 35, 25, 0]);
    }
}
