//! Logs and counts what happens in the logins of a broker's and of a controller's listeners.

use std::net::IpAddr;

use ringlog_metadata::access::login::LoginEvent;

use crate::limiter::LogLimiter;
use crate::status::SharedStatus;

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
