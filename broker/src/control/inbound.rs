//! The connections of the controller listener. It cuts their bytes into requests.
//!
//! Invariants: a connection has one request in progress, as in Kafka. Its next request is read only
//! when the last response has left, so a peer that does not read cannot fill the memory.

use std::fmt::Display;
use std::net::IpAddr;
use std::sync::Arc;

use ringlog_machines::access::Principal;
use ringlog_shard::{CloseReason, ConnId, Core};
use ringlog_wire::api::{Api, api_versions};
use ringlog_wire::frame;
use ringlog_wire::header::{self, RequestHeader};
use rustc_hash::FxHashMap;

use super::logins::{Guarded, Logins};
use crate::api::{self, Request};
use crate::config::ListenerId;
use crate::config::tls::ListenerTls;
use crate::node::LogLimiter;

/// The most connections. A broker needs 4 or 5, and a controller 3.
const CONNECTIONS_MAX: usize = 8192;
/// The most bytes that one connection may have buffered, and so the largest request.
const INPUT_BYTES_MAX: usize = api::forward::REQUEST_BYTES_MAX + (1 << 20);
/// When all connections together have buffered this many bytes, large requests are refused.
const ALL_INPUT_BYTES_MAX: usize = 128 << 20;
/// A connection may always buffer this many bytes, which is enough for heartbeats and elections.
const INPUT_BYTES_GRANTED: usize = 4096;

/// When all connections together have this many unsent bytes, large responses are not sent.
pub const ALL_OUTPUT_BYTES_MAX: usize = 256 << 20;
/// A response of up to this many bytes is always sent.
pub const OUTPUT_BYTES_GRANTED: usize = 16 << 10;

struct Connection {
    principal: Principal,
    peer: IpAddr,
    input: Vec<u8>,
    is_busy: bool,
}

/// One whole request, without its size.
pub struct Frame {
    pub conn: ConnId,
    pub principal: Principal,
    pub peer: IpAddr,
    pub bytes: Vec<u8>,
}

/// A request whose header has been read.
pub enum Parsed<'a> {
    Request(Request<'a>),
    /// An ApiVersions request of an unknown version, with the response to it.
    Answered(Vec<u8>),
}

impl Frame {
    /// Reads the header. `find` returns the API of a key, if that API is served.
    pub fn parse(&self, find: impl Fn(i16) -> Option<&'static Api>) -> Result<Parsed<'_>, String> {
        let prefix = header::parse_prefix(&self.bytes).map_err(|error| error.to_string())?;
        let api = find(prefix.key);
        let api =
            api.ok_or_else(|| format!("a controller does not serve API key {}", prefix.key))?;
        if !api.serves(prefix.version) && *api == api_versions::API {
            return Ok(Parsed::Answered(api::api_versions::unsupported_version(
                prefix.correlation_id,
            )));
        } else if !api.serves(prefix.version) {
            return Err(format!("a controller does not serve {} v{}", api.name, prefix.version));
        }
        let (header, body) = RequestHeader::parse(api, &self.bytes).map_err(|it| it.to_string())?;
        Ok(Parsed::Request(Request {
            conn: self.conn,
            listener: ListenerId::default(),
            sequence: 0,
            api,
            version: header.version,
            correlation_id: header.correlation_id,
            principal: &self.principal,
            peer: self.peer,
            client_id: header.client_id,
            body,
        }))
    }
}

pub struct Inbound {
    connections: FxHashMap<ConnId, Connection>,
    input_bytes: usize,
    pub lines: LogLimiter,
    /// Present if the listener has TLS.
    pub tls: Option<Arc<ListenerTls>>,
    pub logins: Logins,
}

impl Inbound {
    pub fn new(logins: Logins) -> Inbound {
        let (connections, lines) = Default::default();
        Inbound { connections, input_bytes: 0, lines, logins, tls: None }
    }

    /// Returns false if there are too many connections.
    pub fn accept(&mut self, conn: ConnId, peer: IpAddr) -> bool {
        let has_room = self.connections.len() < CONNECTIONS_MAX;
        if has_room {
            let (principal, input) = (Principal::ANONYMOUS, Vec::new());
            self.connections.insert(conn, Connection { principal, peer, input, is_busy: false });
            self.logins.accepted(conn, peer);
        }
        has_room
    }

    /// Begins TLS on a connection of the listener, if that has TLS.
    pub fn secure<M: Send + 'static>(&self, core: &mut Core<M>, conn: ConnId) {
        self.tls.iter().for_each(|tls| tls.accept(core, conn));
    }

    /// A TLS handshake has ended. The peer's certificate, if it has one, gives its principal.
    pub fn secured<M: Send + 'static>(
        &mut self,
        core: &mut Core<M>,
        conn: ConnId,
        subject: Option<&str>,
    ) {
        let Some((connection, tls)) = self.connections.get_mut(&conn).zip(self.tls.as_ref()) else {
            return;
        };
        match tls.principal(subject) {
            Ok(Some(principal)) => connection.principal = principal,
            Ok(None) => {}
            Err(why) => self.refuse(core, conn, &why),
        }
    }

    /// Logs the end of a connection if TLS has failed on it.
    pub fn log_tls_failure(&mut self, conn: ConnId, why: CloseReason) {
        if matches!(why, CloseReason::Tls(_)) {
            self.log_close(conn, &why);
        }
    }

    fn log_close(&mut self, conn: ConnId, why: &dyn Display) {
        if let Some(connection) = self.connections.get(&conn).filter(|_| self.lines.allow()) {
            tracing::warn!(peer = %connection.peer, %why, "closed a connection to the controller");
        }
    }

    /// Buffers bytes. Returns false if `conn` is not one of these connections.
    pub fn received<M: Send + 'static>(
        &mut self,
        core: &mut Core<M>,
        conn: ConnId,
        bytes: &[u8],
    ) -> bool {
        let Some(connection) = self.connections.get_mut(&conn) else { return false };
        connection.input.extend_from_slice(bytes);
        self.input_bytes += bytes.len();
        // Strangers may take only a part of the memory, so that they cannot shut peers out.
        let is_stranger = self.logins.frame_bytes_max(conn).is_some();
        let is_short = self.input_bytes > ALL_INPUT_BYTES_MAX / if is_stranger { 4 } else { 1 };
        // A request may follow the last frame of a login at once.
        let bytes_max = self.logins.frame_bytes_max(conn).map_or(INPUT_BYTES_MAX, |max| 2 * max);
        if connection.input.len() > if is_short { INPUT_BYTES_GRANTED } else { bytes_max } {
            self.refuse(core, conn, &"it has sent more than a controller buffers");
        }
        true
    }

    /// The next request of each connection that may have one. Call [`Inbound::respond`] or
    /// [`Inbound::refuse`] for each.
    pub fn take_frames<M: Send + 'static>(&mut self, core: &mut Core<M>) -> Vec<Frame> {
        let (mut frames, mut broken) = (Vec::new(), Vec::new());
        self.logins.poll(core, &mut self.lines);
        for (&conn, it) in self.connections.iter_mut().filter(|(_, it)| !it.is_busy) {
            let bytes_max = self.logins.frame_bytes_max(conn).unwrap_or(INPUT_BYTES_MAX);
            match frame::frame_size(&it.input, bytes_max as u32) {
                Ok(Some(size)) if size <= it.input.len() && core.queued_bytes(conn) == 0 => {
                    let rest = it.input.split_off(size);
                    let bytes = std::mem::replace(&mut it.input, rest).split_off(frame::SIZE_BYTES);
                    (it.is_busy, self.input_bytes) = (true, self.input_bytes - size);
                    match self.logins.guard(core, conn, &bytes, &mut self.lines) {
                        Guarded::Admitted => {}
                        Guarded::Refused => continue,
                        Guarded::Answered(reply, principal) => {
                            it.principal = principal.unwrap_or_else(|| it.principal.clone());
                            it.is_busy = false;
                            core.send(conn, &reply);
                            continue;
                        }
                    }
                    frames.push(Frame {
                        conn,
                        principal: it.principal.clone(),
                        peer: it.peer,
                        bytes,
                    });
                }
                Ok(_) => {}
                Err(error) => broken.push((conn, error)),
            }
        }
        broken.into_iter().for_each(|(conn, error)| self.refuse(core, conn, &error));
        frames
    }

    /// Sends the response to the connection's request in progress.
    pub fn respond<M: Send + 'static>(&mut self, core: &mut Core<M>, conn: ConnId, frame: &[u8]) {
        let unsent = self.connections.keys().map(|conn| core.queued_bytes(*conn));
        if frame.len() > OUTPUT_BYTES_GRANTED && unsent.sum::<usize>() > ALL_OUTPUT_BYTES_MAX {
            self.refuse(core, conn, &"too many responses of the controller are unread");
        } else if let Some(connection) = self.connections.get_mut(&conn) {
            connection.is_busy = false;
            core.send(conn, frame);
        }
    }

    /// Closes a connection because of what its peer has sent.
    pub fn refuse<M: Send + 'static>(
        &mut self,
        core: &mut Core<M>,
        conn: ConnId,
        why: &dyn Display,
    ) {
        self.log_close(conn, why);
        self.forget(conn);
        core.abort(conn);
    }

    /// Drops the state of a connection that has ended.
    pub fn forget(&mut self, conn: ConnId) {
        self.logins.forget(conn);
        self.input_bytes -= self.connections.remove(&conn).map_or(0, |it| it.input.len());
    }

    pub fn close_all<M: Send + 'static>(&mut self, core: &mut Core<M>) {
        self.connections.drain().for_each(|(conn, _)| core.abort(conn));
        self.input_bytes = 0;
    }
}
