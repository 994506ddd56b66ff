//! Splits a connection's input into frames and dispatches each frame to its API. A frame that
//! cannot be handled now is held back and retried later.
//!
//! A *frame* is one request with its size in front. It goes through `on_bytes`, `handle_frames`,
//! `guard_frame`, `handle_frame` and `begin_request`, and its response comes back through
//! `respond`. A connection whose next frame has to wait is *stalled*.
//!
//! Invariants: a frame that is complete in the receive buffer is handled there, without a copy. A
//! stalled connection stops receiving, so it keeps at most the bytes that had already arrived.
//! Stalled connections resume in order. A connection that has used up its share of a turn
//! ([`ringlog_net::fair`]) waits until the others have had their shares.

use ringlog_api::fetch::FetchQuotaGrant;
use ringlog_api::table::{ApiSpec, ListenerKind};
use ringlog_api::{EncodedResponse, Request, table};
use ringlog_budgets::turn::TurnTask;
use ringlog_metrics::DisconnectReason;
use ringlog_metrics::refusals::ResponsibleParty;
use ringlog_metrics::resources::ExhaustedResource;
use ringlog_net::session::{ClientSession, INFLIGHT_PER_CONNECTION_MAX, StallReason};
use ringlog_shard::ConnId;
use ringlog_shard::buf::Slice;
use ringlog_wire::frame::{SIZE_BYTES, frame_size};
use ringlog_wire::header::{self, RequestHeader, RequestPrefix};

use crate::clients::output::OUTPUT_SMALL;
use crate::clients::{ClientConnections, activity, output, pacing, waiting};
use crate::components::Components;
use crate::context::Context;
use crate::context::outbox::{ConnectionAction, OUTPUT_PER_CONNECTION_MAX};
use crate::replication::links::windows_bytes_max;
use crate::requests::produce::PooledProduceData;

/// What became of a frame.
pub(super) enum FrameOutcome {
    Handled,
    /// The frame was not handled and must be retried later.
    Held(StallReason),
    /// The connection is finished.
    Closed,
}

impl ClientConnections {
    /// Bytes arrived on `conn`.
    pub fn on_bytes(
        &mut self,
        cx: &mut Context<'_>,
        components: &mut Components,
        conn: ConnId,
        bytes: &[u8],
    ) {
        let frame_max = self.frame_bytes_max(cx, conn);
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        session.active_ms = cx.reactor.steady_ms();
        if session.closing || cx.metadata.stopping {
            return;
        }
        // A receive that was in flight when the connection stalled can still bring bytes.
        if session.stalled.is_some() {
            return session.keep(bytes);
        }
        let mut rest = bytes;
        // An earlier receive has left the start of a frame. Only the rest of that frame is copied
        // to it, and the frames that follow are handled where they are.
        if session.input_bytes() > 0 {
            match session.complete(rest, frame_max) {
                Err(error) => {
                    return self.abort_connection(cx, conn, &self.logins.explain(conn, error));
                }
                Ok((_, false)) => return,
                Ok((moved, true)) => rest = &rest[moved..],
            }
            if !self.handle_input(cx, components, conn) {
                if let Some(session) = self.sessions.get_mut(&conn) {
                    session.keep(rest);
                }
                return;
            }
        }
        let used = self.handle_frames(cx, components, conn, rest);
        let rest = &rest[used..];
        if rest.is_empty() {
            return;
        }
        let Some(session) = self.sessions.get(&conn) else { return };
        // What is left is the start of a frame, or frames that have to wait. The rest of a large
        // Produce request can be received straight into the memory in which its log will keep it.
        let may_continue = session.stalled.is_none() && !session.closing;
        if may_continue && self.receive_into(cx, conn, rest) {
            return;
        }
        if let Some(session) = self.sessions.get_mut(&conn) {
            session.keep(rest);
        }
    }

    /// Handles the frames that are whole in the held input. Says whether the connection may go on
    /// reading.
    fn handle_input(
        &mut self,
        cx: &mut Context<'_>,
        components: &mut Components,
        conn: ConnId,
    ) -> bool {
        let Some(session) = self.sessions.get_mut(&conn) else { return false };
        // The input leaves the session meanwhile, because the handlers need the session too.
        let (input, from) = session.take_input();
        let used = self.handle_frames(cx, components, conn, &input[from..]);
        match self.sessions.get_mut(&conn) {
            Some(session) => {
                session.restore(input, from + used);
                session.stalled.is_none() && !session.closing
            }
            None => false,
        }
    }

    /// Handles whole frames from the front of `bytes`; says how many bytes they were.
    fn handle_frames(
        &mut self,
        cx: &mut Context<'_>,
        components: &mut Components,
        conn: ConnId,
        bytes: &[u8],
    ) -> usize {
        let mut used = 0;
        loop {
            let rest = &bytes[used..];
            // The limit is read for each frame, because a login raises it.
            let size = match frame_size(rest, self.frame_bytes_max(cx, conn)) {
                Ok(Some(size)) if size <= rest.len() => size,
                Ok(_) => return used,
                Err(error) => {
                    self.abort_connection(cx, conn, &self.logins.explain(conn, error));
                    return bytes.len();
                }
            };
            match self.guard_frame(cx, components, conn, &rest[SIZE_BYTES..size]) {
                FrameOutcome::Handled => {
                    used += size;
                    self.input.end_overdraft(conn);
                }
                FrameOutcome::Closed => return bytes.len(),
                FrameOutcome::Held(why) => {
                    self.stall(cx, conn, why);
                    return used;
                }
            }
        }
    }

    /// Handles one request: parses the header, checks the version, and calls the API's handler.
    pub(super) fn handle_frame(
        &mut self,
        cx: &mut Context<'_>,
        components: &mut Components,
        conn: ConnId,
        frame: &[u8],
    ) -> FrameOutcome {
        let prefix = match header::parse_prefix(frame) {
            Ok(prefix) => prefix,
            Err(_) => return self.reject_frame(cx, conn, "the request is too short for a header"),
        };
        if self.sessions.get(&conn).is_none_or(|session| session.closing) {
            return FrameOutcome::Closed;
        }
        let spec = table::find(ListenerKind::Broker, prefix.key);
        if let Err(why) = self.try_admit(cx, components, conn, spec, frame) {
            return FrameOutcome::Held(why);
        }
        let Some(spec @ &ApiSpec { api, .. }) = spec else {
            let why = format!("unknown API key {}", prefix.key);
            return self.reject_frame(cx, conn, &why);
        };
        if !api.serves(prefix.version) {
            return self.unserved_version(cx, conn, prefix, spec);
        }
        let (header, body) = match RequestHeader::parse(api, frame) {
            Ok(parsed) => parsed,
            Err(error) => {
                let why = format!("malformed {} header: {error}", api.name);
                return self.reject_frame(cx, conn, &why);
            }
        };
        let Some(session) = self.sessions.get_mut(&conn) else { return FrameOutcome::Closed };
        // Requests can end in any order. This number gives the response its place in the output.
        let sequence = session.begin(session.started(
            api.key,
            frame,
            cx.reactor.now(),
            cx.reactor.steady_ms(),
        ));
        if api.key == ringlog_wire::api::api_versions::API.key {
            session.software = super::census::software_in(header.version, body);
        }
        let client_id = header.client_id.unwrap_or_default();
        activity::note_client_id(&cx.shared.config, &mut self.ended_traffic, session, client_id);
        let principal = session.principal.clone();
        let request = Request {
            conn,
            listener: session.listener,
            sequence,
            api,
            version: header.version,
            correlation_id: header.correlation_id,
            principal: &principal,
            peer: session.peer.ip(),
            client_id: header.client_id,
            body,
        };
        // The later requests wait for this response, so a client cannot have many large ones built.
        if spec.has_large_response || spec.long_list(&request).is_some() {
            session.hold_behind(sequence);
        }
        let outcome = self.begin_request(cx, components, spec, &request, frame.len());
        // A frame that is held comes here again, and is counted then.
        if !matches!(outcome, FrameOutcome::Held(_)) {
            cx.counters.request(api.key, header.version);
        }
        outcome
    }

    /// Runs a request, unless it costs more than its API allows.
    #[inline]
    fn begin_request(
        &mut self,
        cx: &mut Context<'_>,
        components: &mut Components,
        spec: &ApiSpec,
        request: &Request<'_>,
        frame_bytes: usize,
    ) -> FrameOutcome {
        let conn = request.conn;
        if pacing::applies(spec, frame_bytes) {
            match pacing::charge(cx.turn, spec, request) {
                Ok(false) => {}
                Ok(true) => self.heavy.begin(self.sessions[&conn].client(), request),
                Err(why) => {
                    if why.is_too_large() {
                        cx.report_too_large(&why);
                    }
                    return self.reject_frame(cx, conn, &why.to_string());
                }
            }
        }
        let (pooled, pooled_bytes) = self.take_pooled(cx, conn).unzip();
        // A body in pool memory is not in the frame, so it replaces the frame's body.
        let body = if let Some(PooledProduceData::Body(body)) = &pooled {
            Some(body.clone())
        } else {
            None
        };
        let request = &Request { body: body.as_deref().unwrap_or(request.body), ..*request };
        let bytes = SIZE_BYTES + frame_bytes + pooled_bytes.unwrap_or(0);
        let measured = self.throttles.begin(cx, request, bytes);
        let grant = measured.map_or(FetchQuotaGrant::ALL, |measured| measured.grant);
        if spec.reads_records() {
            self.begin_reading(cx, conn);
        }
        let response_max = self.response_max(cx, conn, spec);
        let Ok(decompressed) = components.request(cx, spec, request, pooled, grant, response_max)
        else {
            // The response would not fit. The handler has changed nothing, so the request is taken
            // back, and runs again when there is memory.
            let session = self.sessions.get_mut(&conn).expect("nothing has happened to it");
            self.rotation.extend(self.heavy.end(conn, session, request.sequence));
            session.withdraw();
            return FrameOutcome::Held(StallReason::Output);
        };
        if let Some(measured) = measured {
            let is_throttled = self.throttles.end(cx, request, measured);
            if is_throttled {
                self.stall(cx, conn, StallReason::Throttle);
            }
        }
        // A small compressed request can cost as much as a large one.
        if decompressed > 0
            && let Some(session) = self.sessions.get_mut(&conn)
        {
            session.share.charge(decompressed);
        }
        self.send_responses(cx);
        FrameOutcome::Handled
    }

    /// Rules 1 and 8 of `wire/PROTOCOL.md`: ApiVersions of any version is answered, anything else
    /// closes the connection.
    fn unserved_version(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnId,
        prefix: RequestPrefix,
        spec: &ApiSpec,
    ) -> FrameOutcome {
        let Some(make_response) = spec.unsupported_version else {
            let why = format!("{} v{} is not served", spec.api.name, prefix.version);
            return self.reject_frame(cx, conn, &why);
        };
        let Some(session) = self.sessions.get_mut(&conn) else { return FrameOutcome::Closed };
        let sequence = session.begin(session.started(
            prefix.key,
            &[],
            cx.reactor.now(),
            cx.reactor.steady_ms(),
        ));
        cx.counters.request(prefix.key, prefix.version);
        let response = make_response(prefix.correlation_id);
        self.respond(cx, conn, sequence, Some(response.into()));
        FrameOutcome::Handled
    }

    /// Admits the next request of `conn`, which is in `frame`, or says what it has to wait for.
    /// This spends the connection's share of the turn.
    pub(super) fn try_admit(
        &mut self,
        cx: &mut Context<'_>,
        components: &mut Components,
        conn: ConnId,
        spec: Option<&ApiSpec>,
        frame: &[u8],
    ) -> Result<(), StallReason> {
        if self.throttles.is_throttled(conn) {
            return Err(StallReason::Throttle);
        }
        let Some(session) = self.sessions.get_mut(&conn) else { return Ok(()) };
        let bytes = frame.len() + session.pooled_bytes();
        if waits_for_responses(cx, conn, session, spec) {
            return Err(StallReason::Responses);
        }
        if !session.share.take(self.turn, bytes) {
            return Err(StallReason::Turn);
        }
        // A request of an unknown API needs nothing, because it only closes its connection.
        let Some(spec) = spec else { return Ok(()) };
        if let Some(need) = waiting::need_of(cx, session, spec, frame)
            && self.lines.must_wait(cx, components, conn, need)
        {
            return Err(need);
        }
        if pacing::applies(spec, bytes) {
            if self.heavy.hold(conn, session, bytes) {
                return Err(StallReason::HeavyRequest);
            }
            if self.lines.must_wait(cx, components, conn, StallReason::TurnBudget) {
                return Err(StallReason::TurnBudget);
            }
        }
        Ok(())
    }

    /// Holds `conn` back: nothing more is received until its turn comes.
    pub fn stall(&mut self, cx: &mut Context<'_>, conn: ConnId, why: StallReason) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        if session.stalled.replace(why).is_none() {
            cx.reactor.pause(conn);
            session.pace.pause();
            match why {
                // Whoever ends these waits knows the connection, so it joins no queue.
                StallReason::Responses
                | StallReason::HeavyRequest
                | StallReason::Throttle
                | StallReason::Admission
                | StallReason::Start => {}
                StallReason::Resource(_) | StallReason::Topic(_) | StallReason::TurnBudget => {
                    let line = self.lines.by_cause.entry(why).or_default();
                    line.push(cx.reactor.now(), session.client(), conn);
                }
                StallReason::Turn => self.rotation.push_back(conn),
                StallReason::Output => self.output.queue(cx.reactor.now(), session.client(), conn),
                // The decision for this wait has queued the connection.
                StallReason::Input => {}
            }
        }
    }

    /// Tries the next frame of a stalled connection again, unless it waits for admission.
    pub fn unstall(&mut self, cx: &mut Context<'_>, components: &mut Components, conn: ConnId) {
        if cx.metadata.stopping {
            return;
        }
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        if session.stalled.take_if(|why| *why != StallReason::Admission).is_none() {
            return;
        }
        let before = self.input_of(conn);
        if self.handle_input(cx, components, conn) {
            cx.reactor.resume(conn);
        }
        self.input_changed(cx, conn, before);
        // Otherwise each end of a wait would let one more receive pass the rule.
        self.review_input(cx, conn);
    }

    /// Gives further shares, round-robin, to the connections that have used up their share. Then
    /// ends the turn.
    pub fn rotate(&mut self, cx: &mut Context<'_>, components: &mut Components) {
        while !cx.metadata.stopping
            && cx.turn.has_time(TurnTask::Rotation)
            && let Some(conn) = self.rotation.pop_front()
        {
            if let Some(session) = self.sessions.get_mut(&conn) {
                session.share.renew();
            }
            self.unstall(cx, components, conn);
            let cost = self.sessions.get_mut(&conn).map_or(0, |session| session.share.renew());
            cx.turn.spend(TurnTask::Rotation, cost);
        }
        self.turn += 1;
    }

    /// Gives each waiting connection a turn, as long as what it needs is there.
    pub fn resume_lines(&mut self, cx: &mut Context<'_>, components: &mut Components) {
        if self.lines.by_cause.is_empty() || cx.metadata.stopping {
            return;
        }
        for need in Vec::from_iter(self.lines.by_cause.keys().copied()) {
            for _ in 0..self.lines.by_cause[&need].len() {
                if !waiting::is_available(cx, components, need) {
                    break;
                }
                let line = self.lines.by_cause.get_mut(&need).expect("the need is listed");
                let conn = line.pop(cx.reactor.now()).expect("the line is not empty");
                self.lines.resumed = Some((conn, need));
                self.unstall(cx, components, conn);
                // Otherwise the whole line would pass before the topic is congested again.
                components.produces.publish_congestion(cx);
            }
        }
        self.lines.resumed = None;
        self.lines.by_cause.retain(|_, line| !line.is_empty());
    }

    /// Called when all queued output of `conn` has been sent. Returns whether a request of the
    /// connection has waited for that.
    pub fn drained(&mut self, cx: &mut Context<'_>, conn: ConnId) -> bool {
        let Some(session) = self.sessions.get(&conn) else { return false };
        if cx.readers.holds_memory(conn) {
            cx.readers.settle(conn, output::unsent(cx, conn, session));
        }
        session.stalled == Some(StallReason::Responses)
    }

    /// Hands what the other parts have for clients to their connections.
    pub fn send_responses(&mut self, cx: &mut Context<'_>) {
        while let Some((conn, what)) = cx.outbox.to_clients.pop_front() {
            match what {
                ConnectionAction::Respond(sequence, response) => {
                    self.respond(cx, conn, sequence, response)
                }
                ConnectionAction::Close(reason, why) => self.abort_for(cx, conn, reason, &why),
            }
        }
    }

    /// Stores the reply to request `sequence` of `conn`, and sends all replies that are next in
    /// request order.
    pub(super) fn respond(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnId,
        sequence: u64,
        mut response: Option<EncodedResponse<Slice>>,
    ) {
        // The encoder leaves a response empty if its size does not fit the protocol's 31 bits.
        if response.as_ref().is_some_and(|response| response.bytes.is_empty()) {
            let why = "the response exceeds the maximum frame size";
            cx.report_too_large(&why);
            return self.abort_connection(cx, conn, why);
        }
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        self.throttles.before_response(cx, conn, sequence, response.as_mut());
        let errors = response
            .as_mut()
            .map_or_else(Vec::new, |response| std::mem::take(&mut response.errors));
        if !errors.is_empty() || response.as_ref().is_some_and(|sent| sent.has_failed_partition) {
            session.activity.errors += 1;
        }
        let encoded = response.as_ref().map_or(0, |response| response.bytes.len());
        let unsent = output::unsent(cx, conn, session);
        session.encoded.add(encoded, unsent);
        // Responses alone never use a turn up, or those to producers could stop all paced requests.
        if cx.turn.has_spent(TurnTask::Requests) {
            cx.turn.spend(TurnTask::Requests, encoded);
        }
        self.rotation.extend(self.heavy.end(conn, session, sequence));
        let started = session.respond(sequence, response);
        for code in errors {
            cx.counters.error(started.key, code);
        }
        self.observer.leaving.extend(session.leaving());
        while let Some(response) = session.next_response() {
            send(cx, conn, response);
        }
        // Resuming at half the limit lets the connection take many requests for one wake-up.
        let has_few_in_flight = session.inflight() < INFLIGHT_PER_CONNECTION_MAX / 2;
        let is_all_answered = session.inflight() == 0;
        if session.closing && is_all_answered {
            cx.reactor.close(conn);
        } else if session.stalled == Some(StallReason::Responses)
            && has_few_in_flight
            && !session.is_held()
            && cx.reactor.queued_bytes(conn) + session.ready_bytes() < OUTPUT_PER_CONNECTION_MAX
        {
            // Resume later, because this may be called while another frame is being handled.
            session.stalled = Some(StallReason::Turn);
            self.rotation.push_back(conn);
        }
        self.output_grew(cx, conn, encoded);
    }

    fn reject_frame(&mut self, cx: &mut Context<'_>, conn: ConnId, why: &str) -> FrameOutcome {
        self.abort_connection(cx, conn, why);
        FrameOutcome::Closed
    }

    /// Closes a connection whose client broke the protocol, with one line that says how.
    pub fn abort_connection(&mut self, cx: &mut Context<'_>, conn: ConnId, why: &str) {
        self.abort_for(cx, conn, DisconnectReason::Protocol, why);
    }

    fn abort_for(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnId,
        reason: DisconnectReason,
        why: &str,
    ) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        if session.closing {
            return;
        }
        session.closing = true;
        session.activity.errors += 1;
        cx.counters.refused(reason);
        if cx.log_limiter.allow() {
            tracing::warn!(peer = %session.peer, why, "connection refused");
        }
        cx.reactor.abort(conn);
    }

    /// Closes a connection whose client holds memory that others need. `why` says what it does.
    pub fn evict(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnId,
        resource: ExhaustedResource,
        why: &str,
    ) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        if !session.closing {
            session.closing = true;
            cx.refused(
                resource,
                ResponsibleParty::Client,
                &format_args!("{}, which {why}", session.client()),
            );
            cx.reactor.abort(conn);
        }
    }

    /// The size limit for the next frame of `conn`, in bytes.
    pub fn frame_bytes_max(&self, cx: &Context<'_>, conn: ConnId) -> u32 {
        let of_requests = cx.shared.config.defaults.socket_request_max_bytes as u32;
        self.logins.frame_bytes_max(conn).unwrap_or(of_requests)
    }

    /// Closes connections that have been silent in both directions for `connections.max.idle.ms`.
    pub fn close_idle_connections(&mut self, cx: &mut Context<'_>) {
        let idle_ms = cx.shared.config.defaults.connections_max_idle_ms;
        if idle_ms < 0 {
            return;
        }
        let now_ms = cx.reactor.steady_ms();
        let mut idle = Vec::new();
        for (conn, session) in &self.sessions {
            if session.silent_ms(now_ms) > idle_ms && session.inflight() == 0 {
                idle.push(*conn);
            }
        }
        cx.counters.connections_closed.idle += idle.len() as u64;
        for conn in idle {
            cx.reactor.abort(conn);
        }
    }
}

/// Whether a connection's next request has to wait until earlier responses are built or sent.
#[inline]
fn waits_for_responses(
    cx: &Context<'_>,
    conn: ConnId,
    session: &ClientSession<Slice>,
    spec: Option<&ApiSpec>,
) -> bool {
    if session.waits_for_earlier_requests() {
        return true;
    }
    let queued_bytes = cx.reactor.queued_bytes(conn);
    // A consumer gets more records only when the kernel has taken its earlier ones.
    if spec.is_some_and(ApiSpec::reads_records) && queued_bytes > OUTPUT_SMALL {
        return true;
    }
    // A follower's confirmations must not wait for the pushes that are queued for it.
    let pushes_max = if spec.is_some_and(ApiSpec::is_link) { windows_bytes_max(cx) } else { 0 };
    queued_bytes + session.ready_bytes() >= OUTPUT_PER_CONNECTION_MAX + pushes_max
}

/// Queues a response. Its *splices* are the records of a fetch, each with its position in the
/// encoded bytes. They are sent from the memory of their logs, unless unsent responses already pin
/// too much of that memory.
fn send(cx: &mut Context<'_>, conn: ConnId, response: EncodedResponse<Slice>) {
    if response.splices.is_empty() {
        return cx.reactor.send_owned(conn, response.bytes);
    }
    let is_copied = cx.readers.is_copied(conn);
    let mut sent = 0;
    for (at, slice) in response.splices {
        cx.reactor.send(conn, &response.bytes[sent..at]);
        if is_copied {
            cx.reactor.send(conn, &slice);
        } else {
            cx.reactor.send_slice(conn, slice);
        }
        sent = at;
    }
    cx.reactor.send(conn, &response.bytes[sent..]);
}
