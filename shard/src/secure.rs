//! The part of a turn that concerns TLS connections: handshakes and decryption. Output is encrypted
//! in [`Reactor::flush_output`].
//!
//! Invariant: a service gets no byte of a TLS connection before [`Service::secured`].

use crate::conn::ConnPhase;
use crate::reactor::Reactor;
use crate::service::{CloseReason, ConnId, Service};
use crate::tls::channel::{self, TlsChannel, TlsStage};
use crate::tls::handshakes::{CLOSED_EARLY, CompletedHandshake, HandshakeJob, HandshakeStepResult};
use crate::tls::{ClientTls, ServerTls};

impl<M: Send + 'static> Reactor<M> {
    /// Makes a connection use TLS, as the client of `host`. Call it right after
    /// [`Reactor::connect`]. Output waits for the end of the handshake. A failure closes the
    /// connection with [`CloseReason::Tls`].
    pub fn start_tls(&mut self, conn: ConnId, tls: &ClientTls, host: &str) {
        let Some(found) = self.conns.get_mut(conn) else { return };
        assert!(found.phase == ConnPhase::Connecting, "TLS starts before the connection is made");
        match tls.connection(host) {
            Ok(session) => found.tls = Some(TlsChannel::new(session.into(), None)),
            Err(_) => self.end(conn, CloseReason::Tls("the peer's host name is malformed")),
        }
    }

    /// Makes a connection use TLS, as the server. Call it from [`Service::accepted`]. The
    /// handshake goes on even while the connection is paused.
    pub fn accept_tls(&mut self, conn: ConnId, tls: &ServerTls) {
        let Some(found) = self.conns.get_mut(conn) else { return };
        match tls.connection() {
            Ok(session) => {
                found.tls = Some(TlsChannel::new(session.into(), Some(tls.clone())));
                self.handshakes.begin(self.clock.now, conn);
            }
            Err(error) => self.end(conn, CloseReason::Tls(crate::tls::explain(&error))),
        }
    }

    /// The TLS state of a connection that is open.
    fn channel(&mut self, conn: ConnId) -> Option<&mut TlsChannel> {
        self.conns.get_mut(conn).filter(|found| found.phase == ConnPhase::Open)?.tls.as_deref_mut()
    }

    /// Changes a connection's TLS state, and accounts for the input that it holds afterwards.
    fn change_channel(&mut self, conn: ConnId, change: impl FnOnce(&mut TlsChannel)) {
        let Some(channel) = self.channel(conn) else { return };
        let before = channel.held_bytes();
        change(channel);
        let after = channel.held_bytes();
        self.handshakes.held_bytes = self.handshakes.held_bytes + after - before;
    }

    /// Sends the alert of a failed handshake, if there is one, and then closes the connection.
    fn fail_handshake(&mut self, conn: ConnId, why: &'static str) {
        let Some(channel) = self.channel(conn) else { return };
        channel.end_handshake(TlsStage::Failed(why));
        let found = self.conns.get_mut(conn).expect("it has a channel");
        found.output.clear(&mut self.spares);
        self.close(conn);
    }

    /// Closes the connections whose handshakes have taken too long. Returns whether there were any.
    pub(crate) fn expire_handshakes(&mut self) -> bool {
        let mut has_closed = false;
        while let Some(conn) = self.handshakes.take_due(self.clock.now) {
            let Some(channel) = self.conns.get_mut(conn).and_then(|it| it.tls.as_mut()) else {
                continue;
            };
            if channel.is_handshaking() {
                channel.end_handshake(TlsStage::Failed("the handshake has not ended within 10 s"));
            }
            if matches!(channel.stage, TlsStage::Failed(_)) {
                self.abort(conn);
                has_closed = true;
            }
        }
        has_closed
    }

    /// Ends a handshake whose peer has hung up. A client that has sent nothing, such as a load
    /// balancer's probe, has not begun one.
    pub(crate) fn hung_up(&mut self, conn: ConnId) {
        let is_accepted = self.conns.get(conn).is_some_and(|found| found.is_accepted);
        let Some(channel) = self.channel(conn).filter(|it| it.is_handshaking()) else { return };
        if channel.handshake_bytes > 0 || !is_accepted {
            channel.end_handshake(TlsStage::Failed(CLOSED_EARLY));
        }
        self.end(conn, CloseReason::Peer);
    }

    /// Hands the waiting steps of handshakes to the helper.
    pub(crate) fn run_handshakes(&mut self) {
        let is_open = |conn| self.conns.get(conn).is_some_and(|it| it.phase == ConnPhase::Open);
        while let Some(job) = self.handshakes.take_job(is_open) {
            let mailbox = self.mailbox.clone();
            self.helpers.handshakes.compute(Box::new(move || {
                job();
                mailbox.ring();
            }));
        }
    }
}

/// Where the plaintext of TLS connections goes. It is the same way as that of other connections.
pub(crate) trait PlaintextSink<S: Service> {
    fn parts(&mut self) -> (&mut S, &mut Reactor<S::Message>);
    fn bytes(&mut self, conn: ConnId, bytes: &[u8]);
    fn input_ended(&mut self, conn: ConnId);
}

/// Handles bytes that have arrived on a TLS connection.
pub(crate) fn received<S: Service>(shard: &mut impl PlaintextSink<S>, conn: ConnId, bytes: &[u8]) {
    let reactor = shard.parts().1;
    reactor.change_channel(conn, |channel| channel.note_received(bytes));
    let Some(channel) = reactor.channel(conn) else { return };
    let mut session = channel.session.take().expect("nothing is received during a step");
    if channel.is_handshaking() {
        channel.stage = TlsStage::Computing;
        return reactor.handshakes.push(HandshakeJob { conn, session, bytes: bytes.to_vec() });
    }
    let opened = channel::open(&mut session, bytes, |plaintext| shard.bytes(conn, plaintext));
    let reactor = shard.parts().1;
    if session.wants_write() {
        reactor.mark_dirty(conn);
    }
    // The service may have closed the connection, whose last output still needs the session.
    if let Some(channel) = reactor.conns.get_mut(conn).and_then(|found| found.tls.as_mut()) {
        channel.session = Some(session);
    }
    match opened {
        Ok(false) => {}
        Ok(true) => shard.input_ended(conn),
        Err(why) => reactor.end(conn, CloseReason::Tls(why)),
    }
}

/// Takes the steps that the helper has finished. Returns whether there were any.
pub(crate) fn finish_steps<S: Service>(shard: &mut impl PlaintextSink<S>) -> bool {
    let mut busy = false;
    while let Some(HandshakeStepResult { conn, session, outcome }) =
        shard.parts().1.handshakes.take_done()
    {
        busy = true;
        let reactor = shard.parts().1;
        let bytes_max = reactor.handshakes.bytes_max();
        let Some(channel) = reactor.channel(conn) else { continue };
        channel.session = Some(session);
        channel.stage = TlsStage::Handshaking;
        match outcome {
            Ok(None) if channel.handshake_bytes > bytes_max => {
                reactor.fail_handshake(conn, "the peer's handshake is too large");
            }
            Ok(None) => {}
            Ok(Some(completed)) => establish(shard, conn, completed),
            Err(why) => reactor.fail_handshake(conn, why),
        }
        let reactor = shard.parts().1;
        reactor.mark_dirty(conn);
        reactor.arm(conn);
    }
    busy
}

fn establish<S: Service>(
    shard: &mut impl PlaintextSink<S>,
    conn: ConnId,
    completed: CompletedHandshake,
) {
    let (service, reactor) = shard.parts();
    reactor.change_channel(conn, |channel| {
        channel.handshake_bytes = 0;
        channel.end_handshake(TlsStage::Established);
    });
    service.secured(reactor, conn, completed.subject.as_deref());
    shard.bytes(conn, &completed.plaintext);
    if completed.has_peer_closed {
        shard.input_ended(conn);
    }
}
