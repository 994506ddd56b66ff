//! The transactional ids that have no transaction in progress. Some applications leave millions of
//! them behind, so each is one small allocation, and a sweep takes the place of their timers.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::ops::Bound;

use super::config::{TIMER_BYTES_MAX, TIMER_IDS_MAX};
use super::state::{TopicPartitions, Transaction, TxnState};
use crate::memory::{heap_bytes, tree_entry_bytes};

/// The bytes of a [`PackedTransaction`] before the id.
const FIELDS_BYTES: usize = 51;
/// The most ids that one step of a sweep visits.
const VISITS_PER_STEP: usize = 8 * TIMER_IDS_MAX;

/// The fields of a [`Transaction`] without partitions, followed by its id. It compares as its id.
#[derive(Debug, Eq)]
struct PackedTransaction(Box<[u8]>);

impl PackedTransaction {
    fn new(id: &str, transaction: &Transaction) -> PackedTransaction {
        let fields: [&[u8]; _] = [
            &(transaction.state as i8).to_ne_bytes(),
            &transaction.producer_id.to_ne_bytes(),
            &transaction.previous_producer_id.to_ne_bytes(),
            &transaction.next_producer_id.to_ne_bytes(),
            &transaction.producer_epoch.to_ne_bytes(),
            &transaction.last_producer_epoch.to_ne_bytes(),
            &transaction.timeout_ms.to_ne_bytes(),
            &transaction.start_ms.to_ne_bytes(),
            &transaction.update_ms.to_ne_bytes(),
            &transaction.client_version.to_ne_bytes(),
            id.as_bytes(),
        ];
        PackedTransaction(fields.concat().into())
    }

    fn transaction(&self) -> Transaction {
        fn next<const N: usize>(rest: &mut &[u8]) -> [u8; N] {
            let (field, after) = rest.split_first_chunk().expect("every field was packed");
            *rest = after;
            *field
        }
        let rest = &mut &self.0[..FIELDS_BYTES];
        Transaction {
            state: TxnState::from_id(i8::from_ne_bytes(next(rest))).expect("a state was packed"),
            producer_id: i64::from_ne_bytes(next(rest)),
            previous_producer_id: i64::from_ne_bytes(next(rest)),
            next_producer_id: i64::from_ne_bytes(next(rest)),
            producer_epoch: i16::from_ne_bytes(next(rest)),
            last_producer_epoch: i16::from_ne_bytes(next(rest)),
            timeout_ms: i32::from_ne_bytes(next(rest)),
            start_ms: i64::from_ne_bytes(next(rest)),
            update_ms: i64::from_ne_bytes(next(rest)),
            client_version: i16::from_ne_bytes(next(rest)),
            partitions: TopicPartitions::new(),
        }
    }

    fn key(&self) -> &[u8] {
        &self.0[FIELDS_BYTES..]
    }

    fn id(&self) -> &str {
        str::from_utf8(self.key()).expect("a string was packed")
    }
}

impl Borrow<[u8]> for PackedTransaction {
    fn borrow(&self) -> &[u8] {
        self.key()
    }
}

impl Ord for PackedTransaction {
    fn cmp(&self, other: &PackedTransaction) -> Ordering {
        self.key().cmp(other.key())
    }
}

impl PartialOrd for PackedTransaction {
    fn partial_cmp(&self, other: &PackedTransaction) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for PackedTransaction {
    fn eq(&self, other: &PackedTransaction) -> bool {
        self.key() == other.key()
    }
}

/// The idle ids of one coordinator.
#[derive(Debug, Default)]
pub(super) struct IdleTransactionalIds {
    ids: BTreeSet<PackedTransaction>,
    /// No id was last updated before this time, apart from those that a sweep has yet to visit.
    oldest_ms: Option<i64>,
    /// The id at which the sweep in progress goes on.
    resume_at: Option<Vec<u8>>,
}

/// The memory of an idle id in bytes. Its tombstone is smaller than this.
pub(super) fn idle_bytes(id: &str) -> usize {
    tree_entry_bytes::<PackedTransaction>() + heap_bytes(FIELDS_BYTES + id.len())
}

fn lower(oldest_ms: &mut Option<i64>, update_ms: i64) {
    *oldest_ms = Some(oldest_ms.map_or(update_ms, |it| it.min(update_ms)));
}

impl IdleTransactionalIds {
    pub fn len(&self) -> usize {
        self.ids.len()
    }

    pub fn get(&self, id: &str) -> Option<Transaction> {
        self.ids.get(id.as_bytes()).map(PackedTransaction::transaction)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, Transaction)> {
        self.ids.iter().map(|packed| (packed.id(), packed.transaction()))
    }

    pub fn insert(&mut self, id: &str, transaction: &Transaction) {
        lower(&mut self.oldest_ms, transaction.update_ms);
        self.ids.replace(PackedTransaction::new(id, transaction));
    }

    /// Removes an id. Returns whether it was there.
    pub fn remove(&mut self, id: &str) -> bool {
        let was_there = self.ids.remove(id.as_bytes());
        self.oldest_ms.take_if(|_| self.ids.is_empty());
        was_there
    }

    /// A time before which no id was last updated. It is `None` if there is nothing to sweep.
    pub fn oldest_ms(&self) -> Option<i64> {
        if self.resume_at.is_some() { Some(i64::MIN) } else { self.oldest_ms }
    }

    /// Runs one step of a sweep. Returns ids that were not updated after `until_ms`, which the
    /// caller must remove. Their tombstones fit into one batch.
    pub fn sweep(&mut self, until_ms: i64) -> Vec<String> {
        self.oldest_ms.take_if(|_| self.resume_at.is_none());
        let first = self.resume_at.take().unwrap_or_default();
        let rest = self.ids.range::<[u8], _>((Bound::Included(&*first), Bound::Unbounded));
        let mut expired = Vec::new();
        let mut bytes = 0;
        for (visits, packed) in rest.enumerate() {
            let is_full = expired.len() == TIMER_IDS_MAX || bytes >= TIMER_BYTES_MAX;
            if is_full || visits == VISITS_PER_STEP {
                self.resume_at = Some(packed.key().to_vec());
                break;
            }
            let update_ms = packed.transaction().update_ms;
            if update_ms > until_ms {
                lower(&mut self.oldest_ms, update_ms);
            } else {
                bytes += idle_bytes(packed.id());
                expired.push(packed.id().to_owned());
            }
        }
        expired
    }
}
