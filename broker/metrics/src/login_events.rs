//! Logs and counts what happens in the logins of a broker's and of a controller's listeners.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use ringlog_metadata::access::login::LoginEvent;

use crate::limiter::LogLimiter;
use crate::status::SharedStatus;

/// `/health` warns if this many logins at the HTTP port fail within [`FAILURES_SPAN`]. People who
/// mistype their passwords stay far below that.
const MANY_FAILURES: u32 = 50;
/// The warning also lasts for this long.
const FAILURES_SPAN: Duration = Duration::from_secs(10);

/// The recent logins at the HTTP port that have failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HttpLoginFailures {
    /// When the counting began, and the failures since then.
    counted: Option<(Instant, u32)>,
    /// The time and the address of the last failure that was one of many.
    last_of_many: Option<(Instant, IpAddr)>,
}

impl HttpLoginFailures {
    /// Counts a failure of the client at `peer`.
    pub fn add(&mut self, now: Instant, peer: IpAddr) {
        self.counted.take_if(|(since, _)| now >= *since + FAILURES_SPAN);
        let (_, count) = self.counted.get_or_insert((now, 0));
        *count += 1;
        if *count >= MANY_FAILURES {
            self.last_of_many = Some((now, peer));
        }
    }

    /// Ends the warning if it has lasted long enough.
    pub fn expire(&mut self, now: Instant) {
        self.last_of_many.take_if(|(at, _)| now >= *at + FAILURES_SPAN);
    }

    /// The warning for `/health`, if one is due.
    pub fn warning(&self) -> Option<String> {
        let (_, peer) = self.last_of_many?;
        Some(format!(
            "Many logins at the HTTP port fail, the last one from {peer}. A user whose password is \
             being guessed from that address may have to wait there. Find the client, and correct \
             its password or block it."
        ))
    }
}

/// Counts `event`, which happened to the client at `peer`, and logs it unless `lines` is used up.
pub fn record_login(
    event: &LoginEvent,
    listener: &str,
    peer: IpAddr,
    status: &SharedStatus,
    lines: &mut LogLimiter,
) {
    {
        let counts = &mut status.lock().logins;
        *match event {
            LoginEvent::LoggedIn(_) => &mut counts.successful,
            LoginEvent::Renewed => &mut counts.renewed,
            LoginEvent::Failed(_) => &mut counts.failed,
            LoginEvent::RenewalFailed(_) => &mut counts.renewals_failed,
            LoginEvent::SessionExpired(_) => &mut counts.lapsed,
        } += 1;
    }
    match event {
        LoginEvent::LoggedIn(who) => {
            tracing::debug!(%peer, listener, user = &*who.name, "logged in")
        }
        LoginEvent::Renewed => tracing::debug!(%peer, listener, "re-authenticated"),
        _ if !lines.allow() => {}
        LoginEvent::Failed(why) => tracing::warn!(%peer, listener, why, "login failed"),
        LoginEvent::RenewalFailed(why) => {
            tracing::warn!(%peer, listener, why, "re-authentication failed");
        }
        LoginEvent::SessionExpired(who) => tracing::info!(
            %peer,
            listener,
            user = &*who.name,
            "closed a connection whose session has ended without a re-authentication"
        ),
    }
}
