//! Tells the operator that the coordinators' memory is filling up, and who has been refused.

use ringlog_budgets::account::MemoryCategory;
use ringlog_coordinators::memory::{MemoryRefusal, RefusalReason};
use ringlog_metadata::internal_topics::CoordinatorKind;
use ringlog_metrics::refusals::ResponsibleParty;
use ringlog_metrics::resources::ExhaustedResource;

use super::Coordinators;
use crate::context::Context;

/// The percentage of the limit from which `/health` and the log warn.
const WARNING_PERCENT: usize = 80;
/// The log warns again only after the state has been below this percentage of the limit.
const RELIEVED_PERCENT: usize = 75;

fn used_percent(cx: &Context<'_>) -> usize {
    (100 * cx.account.used(MemoryCategory::Coordinators))
        .div_ceil(cx.account.limit(MemoryCategory::Coordinators))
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
            CoordinatorKind::Groups => "Delete unused groups, lower offsets.retention.minutes",
            CoordinatorKind::Transactions => "Lower transactional.id.expiration.ms",
            CoordinatorKind::Shares => "Delete unused share groups",
        };
        let owner = self.memory.largest_owner().map_or(String::new(), |(owner, bytes)| {
            format!(" {} holds {} MiB.", owner.escape_debug(), bytes.div_ceil(1 << 20))
        });
        Some(format!(
            "The coordinators of shard {} use {percent} % of their {} MiB of memory. The largest \
             part, {} MiB, belongs to {} {largest}.{owner} At 100 %, only principals that hold \
             little get new groups and ids. {remedy}, or raise --memory.",
            cx.metadata.shard,
            cx.account.limit(MemoryCategory::Coordinators) >> 20,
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
        let Some(MemoryRefusal { kind, name, reason }) = self.memory.take_refusal() else { return };
        let (resource, fault) = match reason {
            RefusalReason::GroupTooLarge => {
                (ExhaustedResource::CoordinatorMemory, ResponsibleParty::Client)
            }
            RefusalReason::TooManyPartitions | RefusalReason::BatchTooLarge => {
                (ExhaustedResource::FixedLimit, ResponsibleParty::Client)
            }
            RefusalReason::Full | RefusalReason::ReserveUsedUp => {
                (ExhaustedResource::CoordinatorMemory, ResponsibleParty::Broker)
            }
        };
        let what = match kind {
            CoordinatorKind::Groups => "the group",
            CoordinatorKind::Transactions => "the transactional id",
            CoordinatorKind::Shares => "a share partition of the group",
        };
        cx.refused(resource, fault, &format_args!("{what} {name} ({reason})"));
    }
}
