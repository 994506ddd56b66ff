//! Measures what each connection has carried, and for which client.
//!
//! A request costs one comparison of its client id, and three additions. All else happens when a
//! connection's identity changes, when it closes, and at the end of a measurement.

use std::sync::Arc;

use ringlog_config::Config;
use ringlog_metrics::activity::{ConnectionIdentity, EndedTraffic, MeasuredConnection, Traffic};
use ringlog_net::session::ClientSession;
use ringlog_shard::buf::Slice;
use ringlog_wire::activity::kept_client_id;

use super::ClientConnections;
use crate::context::Context;

/// Gives a connection the client id of the request that begins.
#[inline]
pub(super) fn note_client_id(
    config: &Config,
    ended: &mut EndedTraffic,
    session: &mut ClientSession<Slice>,
    client_id: &str,
) {
    if session.identity.as_ref().is_none_or(|known| *known.client_id != *client_id) {
        change_client_id(config, ended, session, kept_client_id(client_id));
    }
}

#[cold]
fn change_client_id(
    config: &Config,
    ended: &mut EndedTraffic,
    session: &mut ClientSession<Slice>,
    client_id: &str,
) {
    // A long id differs from its kept part at each request.
    if session.identity.as_ref().is_none_or(|known| *known.client_id != *client_id) {
        end_identity(ended, session);
        session.identity = Some(identity_of(config, session, client_id.into()));
    }
}

/// Takes over what a connection has carried, because it closes or gets another client id.
pub(super) fn end_identity(ended: &mut EndedTraffic, session: &mut ClientSession<Slice>) {
    let traffic = std::mem::take(&mut session.activity);
    if traffic != Traffic::default() {
        let client_id = session.identity.as_ref().map(|known| known.client_id.clone());
        let user = Arc::from(&*session.principal.name);
        ended.add((Some(user), Some(client_id.unwrap_or_default())), &traffic);
    }
}

fn identity_of(
    config: &Config,
    session: &ClientSession<Slice>,
    client_id: Arc<str>,
) -> Arc<ConnectionIdentity> {
    Arc::new(ConnectionIdentity {
        peer: session.peer,
        listener: config.listener(session.listener).name.clone(),
        user: Arc::from(&*session.principal.name),
        client_id,
        software: session.software.as_deref().map(|(name, version)| format!("{name} {version}")),
        opened_ms: session.opened_ms,
    })
}

/// The identity of a connection, which a login or an ApiVersions request may have outdated.
fn current_identity(
    config: &Config,
    session: &mut ClientSession<Slice>,
) -> Arc<ConnectionIdentity> {
    let identity = match session.identity.take() {
        Some(known)
            if *known.user == *session.principal.name
                && known.software.is_some() == session.software.is_some() =>
        {
            known
        }
        Some(known) => identity_of(config, session, known.client_id.clone()),
        None => identity_of(config, session, Arc::default()),
    };
    Arc::clone(session.identity.insert(identity))
}

impl ClientConnections {
    /// What the connections have carried since the last call: those that are open, and the rest.
    pub fn take_activity(&mut self, cx: &Context<'_>) -> (Vec<MeasuredConnection>, EndedTraffic) {
        let now = cx.reactor.now();
        let mut connections = Vec::with_capacity(self.sessions.len());
        for (&conn, session) in &mut self.sessions {
            let throttled_ms = self.throttles.take_paused_ms(conn, now);
            connections.push(MeasuredConnection {
                identity: current_identity(&cx.shared.config, session),
                traffic: Traffic { throttled_ms, ..std::mem::take(&mut session.activity) },
                throttled_by: self.throttles.recent_quota(conn, now),
            });
        }
        (connections, std::mem::take(&mut self.ended_traffic))
    }
}
