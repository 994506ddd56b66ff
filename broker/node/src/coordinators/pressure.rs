//! Tells the operator that the coordinators' memory is filling up, and who has been refused.

use ringlog_metrics::resources::ExhaustedResource;
use ringlog_coordinators::memory::{Reason, Refusal};
use ringlog_metadata::internal_topics::Kind;
use ringlog_metrics::refusals::{Fault};

use super::Coordinators;
use crate::context::Context;
use crate::memory::account::Use;

/// The percentage of the limit from which `/health` and the log warn.
const WARNING_PERCENT: usize = 80;
/// The log warns again only after the state has been below this percentage of the limit.
const RELIEVED_PERCENT: usize = 75;

fn used_percent(cx: &Context<'_>) -> usize {
    (100 * cx.account.used(Use::Coordinators)).div_ceil(cx.account.limit(Use::Coordinators))
}

impl Coordinators {
    /// The warning about this shard, if one is due.
    pub fn memory_warning(&self, cx: &Context<'_>) -> Option<String> {
        let percent = used_percent(cx);
        if percent < WARNING_PERCENT {
            return None;
        }
        let (largest, held) = self.memory.largest()?;
        let remedy = match largest.kind {
            Kind::Groups => "Delete unused groups, lower offsets.retention.minutes",
            Kind::Transactions => "Lower transactional.id.expiration.ms",
            Kind::Shares => "Delete unused share groups",
        };
        Some(format!(
            "The coordinators of shard {} use {percent} % of their {} MiB of memory. The largest \
             part, {} MiB, belongs to {} {largest}. At 100 %, all new groups and ids are \
             refused. {remedy}, or raise --memory.",
            cx.metadata.shard,
            cx.account.limit(Use::Coordinators) >> 20,
            held.bytes.div_ceil(1 << 20),
            held.count,
        ))
    }

    /// Logs the warning when it begins.
    pub(super) fn log_pressure(&mut self, cx: &Context<'_>) {
        if self.has_warned {
            self.has_warned = used_percent(cx) >= RELIEVED_PERCENT;
        } else if let Some(warning) = self.memory_warning(cx) {
            self.has_warned = true;
            tracing::warn!("{warning}");
        }
    }

    /// Reports the refusal of the last step, if it had one.
    pub(super) fn report_refusal(&self, cx: &mut Context<'_>) {
        let Some(Refusal { kind, name, reason }) = self.memory.take_refusal() else { return };
        let (resource, fault) = match reason {
            Reason::GroupTooLarge => (ExhaustedResource::CoordinatorMemory, Fault::Client),
            Reason::TooManyPartitions => (ExhaustedResource::FixedLimit, Fault::Client),
            Reason::Full | Reason::ReserveUsedUp => {
                (ExhaustedResource::CoordinatorMemory, Fault::Broker)
            }
        };
        let what = match kind {
            Kind::Groups => "the group",
            Kind::Transactions => "the transactional id",
            Kind::Shares => "a share partition of the group",
        };
        cx.refused(resource, fault, &format_args!("{what} {name} ({reason})"));
    }
}
