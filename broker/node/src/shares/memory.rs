//! Charges share sessions and share partitions to the shard's account, and to the client that has
//! caused them. A client is a principal at an address.
//!
//! A client may take more only while it leaves free a quarter as much as it holds. So the largest
//! holder is refused first, and smaller ones still find room.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use ringlog_coordinators::share::session::Memory;
use ringlog_metrics::refusals::{ExhaustedResource, Fault};

use crate::context::Context;
use crate::memory::account::{Account, Charge, Use};

/// The bytes that each client holds on one shard.
#[derive(Default)]
pub struct Holders(BTreeMap<Arc<str>, Arc<AtomicUsize>>);

impl Holders {
    /// An empty holding for `client`.
    pub fn holding(&mut self, cx: &Context<'_>, client: &Arc<str>) -> Holding {
        Holding {
            account: cx.account.clone(),
            charge: cx.account.charge(Use::Sessions, 0),
            of_client: Arc::clone(self.0.entry(Arc::clone(client)).or_default()),
        }
    }

    /// Reports that a holding of `client` could not grow.
    pub fn refused(&self, cx: &mut Context<'_>, client: &str) {
        let own = self.0.get(client).map_or(0, |bytes| bytes.load(Relaxed));
        let holds_most = 2 * own >= cx.account.used(Use::Sessions);
        let fault = if holds_most { Fault::Client } else { Fault::Broker };
        cx.refused(ExhaustedResource::SessionMemory, fault, &client);
    }

    /// Forgets the clients that hold nothing.
    pub fn tick(&mut self) {
        self.0.retain(|_, bytes| Arc::strong_count(bytes) > 1);
    }
}

/// Memory that counts for a client until this value is dropped, on any shard.
#[derive(Debug)]
pub struct Holding {
    account: Account,
    charge: Charge,
    of_client: Arc<AtomicUsize>,
}

impl Holding {
    /// Changes the amount, whether or not there is room.
    pub fn set(&mut self, bytes: usize) {
        // If the amount shrinks, both operations wrap around, which subtracts the difference.
        self.of_client.fetch_add(bytes.wrapping_sub(self.charge.bytes()), Relaxed);
        self.charge.set(bytes);
    }
}

impl Memory for Holding {
    fn try_set(&mut self, bytes: usize) -> bool {
        let more = bytes.saturating_sub(self.charge.bytes());
        let left_free = (self.of_client.load(Relaxed) + more) / 4;
        let has_room = more == 0 || self.account.has_room(Use::Sessions, more + left_free);
        if has_room {
            self.set(bytes);
        }
        has_room
    }
}

impl Drop for Holding {
    fn drop(&mut self) {
        self.set(0);
    }
}
