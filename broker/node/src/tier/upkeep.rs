//! Runs the broker's [`BucketOwnership`] of the bucket and its [`BucketJanitor`] on shard 0, and
//! reports their problems to the log and to `/health`.

use std::iter;

use ringlog_config::random_uuid;
use ringlog_ids::ShardId;
use ringlog_metadata::MetadataDelta;
use ringlog_metrics::status::BucketStatus;
use ringlog_partition::tier::janitor::BucketJanitor;
use ringlog_partition::tier::owner::{BrokerView, BucketOwnership};
use ringlog_partition::tier::settings::TierSettings;

use crate::context::Context;
use crate::message::{BucketJob, JobCompletion};

/// The work on the bucket that belongs to no partition. Only shard 0 of a broker with a bucket has
/// any.
#[derive(Default)]
pub struct BucketMaintenance(Option<Box<(BucketOwnership, BucketJanitor)>>);

fn view<'a>(cx: &'a Context<'_>) -> BrokerView<'a> {
    BrokerView {
        now_ms: cx.reactor.steady_ms(),
        interval_ms: TierSettings::of(cx.metadata.config_sources()).interval_ms,
        node_id: cx.shared.config.node_id,
        image: &cx.metadata.image,
    }
}

impl BucketMaintenance {
    /// Sends the requests that are due: at the start, once a second, and after each answer.
    pub fn poll(&mut self, cx: &mut Context<'_>) {
        if cx.metadata.shard != ShardId::FIRST
            || !cx.shared.config.has_bucket()
            || cx.metadata.stopping
        {
            return;
        }
        let view = view(cx);
        let (ownership, janitor) = &mut **self.0.get_or_insert_with(|| {
            let random = u128::from_be_bytes(random_uuid().0) as u64;
            Box::new((BucketOwnership::new(view.node_id, random), BucketJanitor::new(view.now_ms)))
        });
        // Without a controller, the metadata may be of any age.
        let may_clean = ownership.generation().is_some()
            && ownership.problem().is_none()
            && cx.shared.status.lock().controller_outage.is_none();
        let for_janitor =
            Vec::from_iter(iter::from_fn(|| may_clean.then(|| janitor.poll(&view))?));
        if let Some(request) = ownership.poll(&view) {
            cx.ask_bucket(request, |response| JobCompletion::Bucket(BucketJob::Owner(response)));
        }
        for request in for_janitor {
            cx.ask_bucket(request, |response| JobCompletion::Bucket(BucketJob::Janitor(response)));
        }
        report(cx, ownership, janitor);
    }

    /// Tells the janitor of a change of the metadata.
    pub fn follow(&mut self, cx: &mut Context<'_>, delta: &MetadataDelta) {
        if let Some((_, janitor)) = self.0.as_deref_mut() {
            janitor.follow(cx.reactor.steady_ms(), delta);
        }
    }

    /// The bucket has answered.
    pub fn job_done(&mut self, cx: &mut Context<'_>, job: BucketJob) {
        let Some((ownership, janitor)) = self.0.as_deref_mut() else { return };
        match (job, ownership.generation()) {
            (BucketJob::Owner(response), _) => {
                ownership.answered(&view(cx), response);
                cx.shared.tier.set_generation(ownership.generation());
            }
            (BucketJob::Janitor(response), Some(generation)) => {
                janitor.answered(&cx.metadata.image, generation, response)
            }
            (BucketJob::Janitor(_), None) => {}
        }
        self.poll(cx);
    }
}

/// Publishes the state, and logs what has changed.
fn report(cx: &Context<'_>, ownership: &BucketOwnership, janitor: &BucketJanitor) {
    let problem = match (ownership.problem(), ownership.generation()) {
        (Some(problem), None) => {
            Some(format!("Tiered storage is not running, so the disk may fill up. {problem}."))
        }
        (Some(problem), Some(_)) => Some(format!("{problem}.")),
        (None, _) => janitor.problem().map(|problem| format!("{problem}.")),
    };
    let is_usable = ownership.generation().is_some() && ownership.problem().is_none();
    let traffic = cx.shared.tier.traffic.metrics();
    let status = BucketStatus { is_usable, problem: problem.clone(), traffic };
    let before = cx.shared.status.lock().bucket.replace(status).unwrap_or_default();
    let url = &cx.shared.config.tier.url;
    if let Some(problem) = problem.filter(|it| before.problem.as_ref() != Some(it)) {
        tracing::error!(url, "{problem}");
    }
    if is_usable && !before.is_usable {
        tracing::info!(url, generation = ownership.generation(), "using the bucket");
    }
}
