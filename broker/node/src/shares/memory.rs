//! Charges share sessions and share partitions to the shard's account, and to the [`FairShare`] of
//! the client that has caused them. A client is a principal at an address.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ringlog_budgets::account::{MemoryAccount, MemoryCategory, MemoryCharge};
use ringlog_coordinators::share::session::SessionMemory;
use ringlog_metadata::fair_share::FairShare;
use ringlog_metrics::refusals::ResponsibleParty;
use ringlog_metrics::resources::ExhaustedResource;

use crate::context::Context;

/// The bytes that each client holds on one shard. A clone refers to the same amounts.
#[derive(Clone, Debug, Default)]
pub struct ShareMemoryByClient(Arc<Mutex<FairShare<Arc<str>>>>);

impl ShareMemoryByClient {
    /// An empty holding for `client`.
    pub fn holding(&self, cx: &Context<'_>, client: &Arc<str>) -> ShareMemoryCharge {
        ShareMemoryCharge {
            account: cx.account.clone(),
            charge: cx.account.charge(MemoryCategory::Sessions, 0),
            holders: self.clone(),
            client: Arc::clone(client),
        }
    }

    /// Reports that a holding of `client` could not grow.
    pub fn refused(&self, cx: &mut Context<'_>, client: &Arc<str>) {
        let holds_most =
            2 * self.lock().held_by(client) >= cx.account.used(MemoryCategory::Sessions);
        let fault = if holds_most { ResponsibleParty::Client } else { ResponsibleParty::Broker };
        cx.refused(ExhaustedResource::SessionMemory, fault, &client);
    }

    fn lock(&self) -> MutexGuard<'_, FairShare<Arc<str>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Memory that counts for a client until this value is dropped, on any shard.
#[derive(Debug)]
pub struct ShareMemoryCharge {
    account: MemoryAccount,
    charge: MemoryCharge,
    holders: ShareMemoryByClient,
    client: Arc<str>,
}

impl ShareMemoryCharge {
    /// Changes the amount, whether or not there is room.
    pub fn set(&mut self, bytes: usize) {
        let mut share = self.holders.lock();
        share.add(&self.client, bytes.saturating_sub(self.charge.bytes()));
        share.remove(&self.client, self.charge.bytes().saturating_sub(bytes));
        self.charge.set(bytes);
    }

    fn available_bytes(&self) -> usize {
        let share = self.holders.lock();
        // Fetch sessions have the rest of the account's limit.
        share.available_to(
            &self.client,
            share.total() + self.account.available(MemoryCategory::Sessions),
        )
    }
}

impl SessionMemory for ShareMemoryCharge {
    fn try_set(&mut self, bytes: usize) -> bool {
        let fits = bytes <= self.charge.bytes() + self.available_bytes();
        if fits {
            self.set(bytes);
        }
        fits
    }
}

impl Drop for ShareMemoryCharge {
    fn drop(&mut self) {
        self.set(0);
    }
}
