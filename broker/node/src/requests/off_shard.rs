//! Has a helper thread build the [responses that would take long](ringlog_api::off_shard).
//!
//! A response counts as the memory of a call until it is built, so further requests for large
//! responses wait while the account is full.

use ringlog_api::ResponseTarget;
use ringlog_api::off_shard::{BuiltResponse, ResponseJob};
use ringlog_budgets::account::{MemoryCategory, MemoryCharge};
use ringlog_partition::slab::{ResponseJobKey, Slab};
use ringlog_shard::panics::{CaughtPanic, contain};

use crate::context::Context;
use crate::message::JobCompletion;

/// The responses that helper threads are building for a shard.
#[derive(Default)]
pub struct ResponseJobs {
    running: Slab<ResponseJobKey, (ResponseTarget, MemoryCharge)>,
}

impl ResponseJobs {
    /// Gives `job` to a helper thread.
    pub fn begin(&mut self, cx: &mut Context<'_>, to: ResponseTarget, job: ResponseJob) {
        let charge = cx.account.charge(MemoryCategory::Calls, job.peak_bytes());
        let key = self.running.insert((to, charge));
        cx.spawn_unordered(move || JobCompletion::ResponseBuilt(key, contain(|| job.run())));
    }

    /// Sends the response of the job `key`.
    pub fn built(
        &mut self,
        cx: &mut Context<'_>,
        key: ResponseJobKey,
        response: Result<BuiltResponse, CaughtPanic>,
    ) {
        let (to, _charge) = self.running.remove(key).expect("a job ends once");
        match response {
            Ok(response) => cx.respond(to, response.into()),
            Err(panic) => cx.handler_panicked(to, &panic),
        }
    }
}
