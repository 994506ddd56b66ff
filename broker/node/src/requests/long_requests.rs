//! Runs the [long requests](ringlog_api::pieces) of a shard, one piece in each turn.
//!
//! The requests take turns while their responses are small and the account has room. Beyond that,
//! only one of them goes on, and the others wait in the order of their arrival.
//!
//! Invariant: a connection has at most one long request, and that has at most one piece running.

use std::net::IpAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use ringlog_api::pieces::{ListLayout, PIECE, RequestSplitter, ResponseJoiner};
use ringlog_api::{EncodedResponse, Request, ResponseTarget};
use ringlog_budgets::account::{MemoryCategory, MemoryCharge};
use ringlog_metadata::access::Principal;
use ringlog_metrics::refusals::ResponsibleParty;
use ringlog_metrics::resources::ExhaustedResource;
use ringlog_shard::ConnId;
use ringlog_shard::buf::Slice;
use ringlog_wire::DecodeError;

use crate::context::Context;

/// A response of up to this many bytes need not wait for those of other requests.
const SMALL_BYTES_MAX: usize = 1 << 20;
/// How long the next large response waits for memory while a client reads the previous one. The
/// wait is limited, so that a client which reads nothing cannot stop the others.
const READING_WAIT: Duration = Duration::from_secs(5);

/// The size limit of a response in bytes. A small request can ask for a lot: the settings of one
/// topic take 1.4 KB, and 4.8 KB with their synonyms and documentation.
fn response_bytes_max(cx: &Context<'_>) -> usize {
    (cx.account.total() / 2).clamp(64 << 20, 1 << 30)
}

/// Whether long requests may take more memory. They leave half to short ones, such as commits.
pub fn has_capacity(cx: &Context<'_>) -> bool {
    cx.account.used(MemoryCategory::Calls) <= cx.account.limit(MemoryCategory::Calls) / 2
}

/// Who has sent a long request.
struct RequestSender {
    to: ResponseTarget,
    principal: Principal,
    peer: IpAddr,
    client_id: Option<String>,
}

/// A piece that has to run now.
pub struct RequestPiece {
    sender: Rc<RequestSender>,
    body: Vec<u8>,
}

impl RequestPiece {
    /// The piece as a request. Its reply goes to [`LongRequests::answered`].
    pub fn request(&self) -> Request<'_> {
        let RequestSender { to, principal, peer, client_id } = &*self.sender;
        Request {
            conn: to.conn,
            listener: to.listener,
            sequence: PIECE,
            api: to.api,
            version: to.version,
            correlation_id: to.correlation_id,
            principal,
            peer: *peer,
            client_id: client_id.as_deref(),
            body: &self.body,
        }
    }
}

struct LongRequest {
    sender: Rc<RequestSender>,
    request: RequestSplitter,
    response: ResponseJoiner,
    charge: MemoryCharge,
    /// What the response has beyond [`SMALL_BYTES_MAX`]. As a call, it would make commits wait.
    large_part: MemoryCharge,
    has_piece_running: bool,
    /// Whether this is the one request that goes on whatever memory it takes.
    has_priority: bool,
    /// The value of [`LongRequests::steps`] at its latest step.
    last_step: u64,
}

impl LongRequest {
    fn weigh(&mut self) {
        let small_part = self.response.bytes().min(SMALL_BYTES_MAX);
        self.charge.set(self.request.bytes() + small_part);
        self.large_part.set(self.response.bytes() - small_part);
    }
}

/// The long requests of one shard.
#[derive(Default)]
pub struct LongRequests {
    /// In the order of their arrival.
    all: Vec<LongRequest>,
    steps: u64,
    /// The end of the [`READING_WAIT`] for the latest large response.
    reading_until: Option<Instant>,
}

impl LongRequests {
    /// Takes a request for which [`ListLayout::is_long`] holds.
    pub fn begin(&mut self, cx: &Context<'_>, list: &'static ListLayout, request: &Request<'_>) {
        let cutter = RequestSplitter::new(list, request);
        self.all.push(LongRequest {
            sender: Rc::new(RequestSender {
                to: request.response_target(),
                principal: request.principal.clone(),
                peer: request.peer,
                client_id: request.client_id.map(String::from),
            }),
            charge: cx.account.charge(MemoryCategory::Calls, cutter.bytes()),
            large_part: cx.account.charge(MemoryCategory::Responses, 0),
            request: cutter,
            response: ResponseJoiner::default(),
            has_piece_running: false,
            has_priority: false,
            last_step: self.steps,
        });
    }

    /// Whether [`LongRequests::step`] has something to do.
    pub fn has_work(&self, cx: &Context<'_>) -> bool {
        self.next(cx).is_some()
    }

    /// The position of the request whose turn it is, and whether that request has the priority.
    fn next(&self, cx: &Context<'_>) -> Option<(usize, bool)> {
        self.all.first()?;
        let has_capacity = has_capacity(cx);
        let is_modest = |it: &LongRequest| has_capacity && it.response.bytes() <= SMALL_BYTES_MAX;
        let awaits_reader = self.reading_until.is_some_and(|until| cx.reactor.now() < until)
            && !cx.account.has_capacity(MemoryCategory::Responses, 0);
        let oldest_waiting = || self.all.iter().position(|it| !awaits_reader && !is_modest(it));
        let first = self.all.iter().position(|it| it.has_priority).or_else(oldest_waiting);
        let idle = self.all.iter().enumerate().filter(|(_, it)| !it.has_piece_running);
        let ready = idle.filter(|(at, it)| is_modest(it) || first == Some(*at));
        ready.min_by_key(|(_, it)| it.last_step).map(|(at, _)| (at, first == Some(at)))
    }

    /// Advances one request. The caller runs the piece that this returns.
    pub fn step(&mut self, cx: &mut Context<'_>) -> Option<RequestPiece> {
        let (at, has_priority) = self.next(cx)?;
        let long = &mut self.all[at];
        self.steps += 1;
        long.last_step = self.steps;
        long.has_priority = has_priority;
        match long.request.step() {
            Ok(body) => {
                long.weigh();
                long.has_piece_running = body.is_some();
                body.map(|body| RequestPiece { sender: Rc::clone(&long.sender), body })
            }
            Err(error) => {
                let to = self.all.remove(at).sender.to;
                let why = format!("cannot read a long {} request: {error}", to.api.name);
                if error == DecodeError::TooHeavy {
                    cx.report_too_large(&why);
                }
                cx.close(to.conn, why);
                None
            }
        }
    }

    /// Takes the reply to the running piece of `conn`.
    pub fn answered(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnId,
        response: EncodedResponse<Slice>,
    ) {
        let Some(long) = self.all.iter_mut().find(|it| it.sender.to.conn == conn) else { return };
        let RequestSender { to, principal, peer, .. } = &*long.sender;
        if long.response.bytes() + response.bytes.len() > response_bytes_max(cx) {
            let why = format!(
                "the {} response is larger than {} MiB. Ask for less at a time, or raise --memory",
                to.api.name,
                response_bytes_max(cx) >> 20
            );
            cx.refused(
                ExhaustedResource::CallMemory,
                ResponsibleParty::Client,
                &format_args!("{principal} at {peer}"),
            );
            cx.close(conn, why);
        } else if let Some(whole) = long.response.add(*to, &long.request, response) {
            if whole.bytes.len() > SMALL_BYTES_MAX {
                self.reading_until = Some(cx.reactor.now() + READING_WAIT);
            }
            cx.respond(*to, whole);
        } else {
            long.has_piece_running = false;
            return long.weigh();
        }
        self.forget(conn);
    }

    /// Drops the long request of a connection, if it has one.
    pub fn forget(&mut self, conn: ConnId) {
        self.all.retain(|it| it.sender.to.conn != conn);
    }
}
