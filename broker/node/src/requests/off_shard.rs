//! Has a helper thread build the [responses that would take long](ringlog_api::off_shard).
//!
//! A shard has one such job at a time. Its thread has a low priority, because it often shares the
//! shard's core. A response counts as the memory of a call until it is built, so further requests
//! for large responses wait while the account is full.

use std::collections::VecDeque;

use ringlog_api::ResponseTarget;
use ringlog_api::off_shard::{BuiltResponse, ResponseJob};
use ringlog_budgets::account::{MemoryCategory, MemoryCharge};
use ringlog_shard::ConnId;
use ringlog_shard::panics::{CaughtPanic, contain};

use crate::context::Context;
use crate::message::JobCompletion;

/// The responses that a helper thread has to build for a shard.
#[derive(Default)]
pub struct ResponseJobs {
    running: Option<(ResponseTarget, MemoryCharge)>,
    waiting: VecDeque<(ResponseTarget, MemoryCharge, ResponseJob)>,
}

impl ResponseJobs {
    /// Queues the job that builds the response to the request `to`.
    pub fn begin(&mut self, cx: &mut Context<'_>, to: ResponseTarget, job: ResponseJob) {
        let charge = cx.account.charge(MemoryCategory::Calls, job.peak_bytes());
        self.waiting.push_back((to, charge, job));
        self.start_next(cx);
    }

    /// Sends the response of the running job.
    pub fn built(&mut self, cx: &mut Context<'_>, response: Result<BuiltResponse, CaughtPanic>) {
        let (to, _charge) = self.running.take().expect("a job ends once");
        match response {
            Ok(response) => cx.respond(to, response.into()),
            Err(panic) => cx.handler_panicked(to, &panic),
        }
        self.start_next(cx);
    }

    /// Whether a response has yet to be built.
    pub fn is_busy(&self) -> bool {
        self.running.is_some()
    }

    /// Drops the waiting job of a connection that has ended, unless the audit needs it.
    pub fn disconnected(&mut self, conn: ConnId) {
        self.waiting.retain(|(to, _, job)| to.conn != conn || job.is_audited);
    }

    fn start_next(&mut self, cx: &mut Context<'_>) {
        if self.running.is_none()
            && let Some((to, charge, job)) = self.waiting.pop_front()
        {
            self.running = Some((to, charge));
            cx.spawn_in_background(move || JobCompletion::ResponseBuilt(contain(|| job.run())));
        }
    }
}
