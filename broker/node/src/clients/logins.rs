//! Runs the [`ServerLogin`] of each connection whose listener has SASL.
//!
//! Invariants: such a connection's frames reach an API only through
//! [`ClientConnections::guard_frame`]. The replies of a login keep their place among the
//! connection's other replies.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringlog_config::{ListenerId, random_uuid};
use ringlog_metadata::access::login::{LoginContext, LoginEvent, LoginOutcome, ServerLogin};
use ringlog_metadata::access::tokens::TokenKeys;
use ringlog_metrics::login_events::record_login;
use ringlog_shard::ConnId;
use ringlog_wire::api::{sasl_authenticate, sasl_handshake};
use ringlog_wire::frame::FrameError;
use ringlog_wire::header;
use rustc_hash::FxHashMap;

use super::frames::FrameOutcome;
use crate::clients::ClientConnections;
use crate::components::Components;
use crate::context::Context;

/// The last reply of a connection whose login has failed.
struct DelayedLoginFailure {
    due: Instant,
    delay: Duration,
    conn: ConnId,
    sequence: u64,
    response: Vec<u8>,
}

/// The logins of a shard's connections.
#[derive(Default)]
pub struct ClientLogins {
    /// This map is empty without SASL, and a lookup then ends before it computes a hash.
    by_connection: FxHashMap<ConnId, (ServerLogin, SocketAddr)>,
    /// Ascending by time, because the delay is always the same.
    delayed: VecDeque<DelayedLoginFailure>,
    token_keys: TokenKeys,
}

impl ClientLogins {
    /// Demands a login of a new connection if its listener has SASL.
    pub fn accepted(&mut self, cx: &Context<'_>, conn: ConnId, on: ListenerId, peer: SocketAddr) {
        if let Some(settings) = cx.shared.config.logins.of(on) {
            self.by_connection.insert(conn, (ServerLogin::new(Arc::clone(settings)), peer));
        }
    }

    /// A connection has ended.
    pub fn closed(&mut self, conn: ConnId) {
        self.by_connection.remove(&conn);
    }

    /// The size limit of the connection's next frame in bytes, while it has yet to log in.
    #[inline]
    pub fn frame_bytes_max(&self, conn: ConnId) -> Option<u32> {
        self.by_connection.get(&conn)?.0.frame_bytes_max()
    }

    /// The connections that have yet to log in.
    pub fn unauthenticated(&self) -> impl Iterator<Item = ConnId> {
        self.by_connection.keys().copied().filter(|conn| self.frame_bytes_max(*conn).is_some())
    }

    /// Says why a frame's size is refused.
    pub fn explain(&self, conn: ConnId, error: FrameError) -> String {
        match (error, self.frame_bytes_max(conn)) {
            (FrameError::TooLarge { size, .. }, Some(max)) => format!(
                "a frame of {size} bytes before the login exceeds sasl.server.max.receive.size = \
                 {max}"
            ),
            _ => error.to_string(),
        }
    }

    /// When the next delayed reply is due.
    pub fn deadline(&self) -> Option<Instant> {
        self.delayed.front().map(|it| it.due)
    }
}

fn record(cx: &mut Context<'_>, login: &ServerLogin, peer: SocketAddr, event: &LoginEvent) {
    record_login(event, &login.settings().listener, peer.ip(), &cx.shared.status, cx.log_limiter);
}

impl ClientConnections {
    /// Gives a frame to its API if the connection's login admits it, and otherwise to the login.
    #[inline]
    pub(super) fn guard_frame(
        &mut self,
        cx: &mut Context<'_>,
        components: &mut Components,
        conn: ConnId,
        frame: &[u8],
    ) -> FrameOutcome {
        let login = self.logins.by_connection.get(&conn).map(|(login, _)| login);
        if login.is_some_and(|login| !login.admits(cx.reactor.steady_ms(), frame)) {
            return match self.try_admit(cx, components, conn, None, frame) {
                Err(why) => FrameOutcome::Held(why),
                Ok(()) => self.advance_login(cx, conn, frame),
            };
        }
        let is_unauthenticated = login.is_some_and(|login| !login.is_complete());
        let result = self.handle_frame(cx, components, conn, frame);
        if is_unauthenticated
            && matches!(result, FrameOutcome::Handled)
            && let Some((login, _)) = self.logins.by_connection.get_mut(&conn)
        {
            login.served(frame);
        }
        result
    }

    fn advance_login(&mut self, cx: &mut Context<'_>, conn: ConnId, frame: &[u8]) -> FrameOutcome {
        let session = self.sessions.get_mut(&conn).filter(|session| !session.closing);
        let Some((session, (login, peer))) = session.zip(self.logins.by_connection.get_mut(&conn))
        else {
            return FrameOutcome::Closed;
        };
        let mut context = LoginContext {
            now_ms: cx.reactor.steady_ms(),
            wall_time: cx.reactor.wall_time(),
            security: &cx.metadata.image.security,
            cluster_id: &cx.metadata.image.cluster_id,
            token_keys: &mut self.logins.token_keys,
            random: random_uuid,
        };
        let LoginOutcome { response, closes, event } = login.advance(&mut context, frame);
        // The metrics count a bare message, and any unexpected frame, as SaslAuthenticate v0.
        let is_of_login =
            |key| [sasl_handshake::API.key, sasl_authenticate::API.key].contains(&key);
        let prefix = header::parse_prefix(frame).ok().filter(|it| is_of_login(it.key));
        let (key, version) =
            prefix.map_or((sasl_authenticate::API.key, 0), |it| (it.key, it.version));
        cx.counters.request(key, version);
        let sequence =
            session.begin(session.started(key, frame, cx.reactor.now(), cx.reactor.steady_ms()));
        if let Some(event) = &event {
            record(cx, login, *peer, event);
        }
        if let Some(LoginEvent::LoggedIn(principal)) = event {
            session.principal = Rc::new(principal);
        }
        if !closes {
            self.respond(cx, conn, sequence, Some(response.into()));
            return FrameOutcome::Handled;
        }
        session.closing = true;
        let delay = Duration::from_millis(login.settings().failure_delay_ms as u64);
        let due = cx.reactor.now() + delay;
        self.logins.delayed.push_back(DelayedLoginFailure { due, delay, conn, sequence, response });
        FrameOutcome::Closed
    }

    /// Sends the delayed replies that are due, and closes their connections after the same delay
    /// again. kafka-python drops a reply that it reads together with the end of the connection.
    pub fn end_failed_logins(&mut self, cx: &mut Context<'_>) {
        while self.logins.deadline().is_some_and(|due| due <= cx.reactor.now())
            && let Some(mut delayed) = self.logins.delayed.pop_front()
        {
            let conn = delayed.conn;
            let response = std::mem::take(&mut delayed.response);
            let is_next = self.sessions.get(&conn).is_some_and(|it| it.inflight() == 1);
            if is_next && !response.is_empty() {
                cx.reactor.send(conn, &response);
                delayed.due = cx.reactor.now() + delayed.delay;
                self.logins.delayed.push_back(delayed);
            } else {
                self.respond(
                    cx,
                    conn,
                    delayed.sequence,
                    (!response.is_empty()).then(|| response.into()),
                );
            }
        }
    }

    /// Closes the connections whose login takes too long.
    pub(super) fn close_overdue_logins(&mut self, cx: &mut Context<'_>) {
        // A broker that is not ready reads no requests, so its clients cannot log in.
        for (conn, (login, peer)) in self.logins.by_connection.iter_mut().filter(|_| self.is_ready)
        {
            if let Some(event) = login.check_time(cx.reactor.steady_ms()) {
                record(cx, login, *peer, &event);
                cx.reactor.abort(*conn);
            }
        }
    }

    /// When [`ClientConnections::end_failed_logins`] has something to do.
    pub fn login_deadline(&self) -> Option<Instant> {
        self.logins.deadline()
    }
}
