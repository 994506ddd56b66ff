//! Moves a fetch session to the shard that has accepted its client's new connection.
//!
//! Nothing records where a session is, so a shard that lacks one asks all others. If that fails,
//! the client gets FETCH_SESSION_ID_NOT_FOUND and begins a new session, as after an eviction.

use ringlog_api::ResponseTarget;
use ringlog_api::fetch::{FetchPrincipal, FetchQuotaGrant};
use ringlog_ids::ShardId;
use ringlog_partition::fetch_session::{EPOCH_FIRST, EPOCH_LAST, FetchSession};
use ringlog_partition::slab::HandoverKey;
use ringlog_shard::ConnId;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::fetch::RequestView;

use super::{FetchOrigin, PASS_WAIT_MIN, PendingFetches, respond_empty};
use crate::context::Context;
use crate::message::{BusMessage, FetchSessionHandover};

/// The largest request that is copied to wait for its session, in bytes. It has room for about
/// 2,000 changed partitions. A larger request ends its session.
const PARKED_BYTES_MAX: usize = 64 << 10;

/// The sender of a fetch, with its rights and its quota.
pub(super) struct FetchClient {
    pub to: ResponseTarget,
    pub principal: Option<Box<FetchPrincipal>>,
    pub grant: FetchQuotaGrant,
}

/// A fetch that waits for its session.
pub(super) struct ParkedFetch {
    client: FetchClient,
    body: Vec<u8>,
}

impl PendingFetches {
    /// Begins a fetch that names a session which this shard does not have.
    pub(super) fn ask_for_session(
        &mut self,
        cx: &mut Context<'_>,
        client: FetchClient,
        view: &RequestView<'_>,
        body: &[u8],
    ) {
        let here = cx.metadata.shard;
        let shards = cx.shared.config.shards;
        let waits = shards > 1
            && !matches!(view.session_epoch(), EPOCH_FIRST | EPOCH_LAST)
            && body.len() <= PARKED_BYTES_MAX;
        let request = waits.then(|| self.parked.next_key());
        let id = view.session_id();
        for shard in ShardId::all(shards).filter(|shard| *shard != here) {
            let subject = client.principal.as_ref().map(|it| it.subject.clone());
            cx.post(
                shard,
                BusMessage::Handover(Box::new(FetchSessionHandover::Ask { request, id, subject })),
            );
        }
        if !waits {
            return self.begin_here(cx, client, view);
        }
        let key = self.parked.insert(ParkedFetch { client, body: body.to_vec() });
        self.parked.add_parts(key, shards - 1);
        self.parked.set_deadline(key, cx.reactor.now() + PASS_WAIT_MIN);
    }

    /// Handles a message from shard `from` about a session that moves.
    pub fn hand_over(
        &mut self,
        cx: &mut Context<'_>,
        from: ShardId,
        message: FetchSessionHandover,
    ) {
        match message {
            FetchSessionHandover::Ask { request, id, subject } => {
                let is_allowed = self.sessions.is_of(id, subject.as_ref());
                let session = if is_allowed { self.give_up_session(cx, id) } else { None };
                if let Some(request) = request {
                    let response = FetchSessionHandover::Response { request, session };
                    cx.post(from, BusMessage::Handover(Box::new(response)));
                }
            }
            FetchSessionHandover::Response { request, session: Some(session) } => {
                self.count_sessions(cx);
                self.sessions.adopt(cx.reactor.steady_ms(), *session);
                self.unpark(cx, request);
            }
            FetchSessionHandover::Response { request, session: None } => {
                if self.parked.part_done(request) {
                    self.unpark(cx, request);
                }
            }
        }
    }

    /// Removes a session from this shard, and answers its waiting fetch without records.
    fn give_up_session(&mut self, cx: &mut Context<'_>, id: i32) -> Option<Box<FetchSession>> {
        let mut session = self.sessions.close(id)?;
        let waiting = session.waiting.take().and_then(|key| self.pending.get(key));
        if let Some(FetchOrigin::Client(to)) = waiting.map(|it| it.origin) {
            self.disconnected(cx, to.conn);
            respond_empty(cx, to, ErrorCode::None, id);
        }
        Some(Box::new(session))
    }

    /// Begins a parked fetch, whether or not its session has arrived.
    pub(super) fn unpark(&mut self, cx: &mut Context<'_>, key: HandoverKey) {
        let Some(ParkedFetch { client, body }) = self.parked.remove(key) else { return };
        let view = RequestView::parse(client.to.version, &body).expect("it was parsed before");
        self.begin_here(cx, client, &view);
    }

    /// Drops the parked fetch of a connection, if it has one.
    pub(super) fn drop_parked(&mut self, conn: ConnId) {
        for key in self.parked.keys_where(|it| it.client.to.conn == conn) {
            self.parked.remove(key);
        }
    }
}
