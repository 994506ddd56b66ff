//! Limits the damage of a panic in a coordinator's state machine.
//!
//! A step that panics has appended nothing, but it may have left the state half changed. So the
//! coordinator is dropped, and loaded again from its log after a pause.

use ringlog_coordinators::RequestTicket;
use ringlog_partition::slab::LogKey;
use ringlog_shard::panics::CaughtPanic;
use ringlog_wire::error::ErrorCode;

use super::Coordinators;
use super::loading::RELOAD_MS;
use crate::context::Context;

/// The pause in milliseconds after a request has caused a panic. It is short, because the other
/// clients of the coordinator wait meanwhile.
const AFTER_REQUEST_MS: i64 = 1000;

/// Logs and counts a panic in the coordinator of a log.
pub(super) fn report(cx: &mut Context<'_>, log_key: LogKey, panic: &CaughtPanic) {
    cx.shared.status.lock().internal_errors.add(cx.reactor.now());
    let dir = cx.logs.get(log_key).map(|it| it.partition().log.dir().display().to_string());
    let why = &panic.message;
    tracing::error!(partition = dir, why, "internal error in a coordinator. Please report this");
}

impl Coordinators {
    /// Drops a coordinator that has panicked, and answers all requests that wait for it. `cause` is
    /// the request that it was handling, whose error tells the client not to repeat it.
    pub(super) fn panicked(
        &mut self,
        cx: &mut Context<'_>,
        log_key: LogKey,
        cause: Option<RequestTicket>,
        panic: &CaughtPanic,
    ) {
        report(cx, log_key, panic);
        if let Some(ticket) = cause {
            self.respond_to_caller(cx, ticket, Err(ErrorCode::UnknownServerError));
        }
        self.unload(cx, log_key);
        // A load or a timer will probably panic again.
        let pause_ms = if cause.is_some() { AFTER_REQUEST_MS } else { RELOAD_MS };
        self.unread.push((cx.reactor.steady_ms() + pause_ms, log_key));
    }
}
