//! Logs and counts what happens in the logins of a broker's and of a controller's listeners.

use std::net::IpAddr;

use ringlog_metadata::access::login::Event;

use crate::limiter::LogLimiter;
use crate::status::SharedStatus;

/// Counts `event`, which happened to the client at `peer`, and logs it unless `lines` is used up.
pub fn record_login(
    event: &Event,
    listener: &str,
    peer: IpAddr,
    status: &SharedStatus,
    lines: &mut LogLimiter,
) {
    {
        let counts = &mut status.lock().logins;
        *match event {
            Event::LoggedIn(_) => &mut counts.successful,
            Event::Renewed => &mut counts.renewed,
            Event::Failed(_) => &mut counts.failed,
            Event::RenewalFailed(_) => &mut counts.renewals_failed,
            Event::SessionExpired(_) => &mut counts.lapsed,
        } += 1;
    }
    match event {
        Event::LoggedIn(who) => tracing::debug!(%peer, listener, user = &*who.name, "logged in"),
        Event::Renewed => tracing::debug!(%peer, listener, "re-authenticated"),
        _ if !lines.allow() => {}
        Event::Failed(why) => tracing::warn!(%peer, listener, why, "login failed"),
        Event::RenewalFailed(why) => {
            tracing::warn!(%peer, listener, why, "re-authentication failed");
        }
        Event::SessionExpired(who) => tracing::info!(
            %peer,
            listener,
            user = &*who.name,
            "closed a connection whose session has ended without a re-authentication"
        ),
    }
}
