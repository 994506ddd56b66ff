//! Verification of transactions (KIP-890). Before a transaction's first batch is appended, its
//! coordinator confirms that the partition is part of the transaction. Otherwise no marker would
//! ever end the transaction here (rules 33 and 34 of `wire/PROTOCOL.md`).
//!
//! Invariants:
//! - An answer is valid only with the guard of its request. The guard is dropped when the
//!   transaction gets its first batch or ends, so a late answer cannot open a transaction.
//! - ACLs protect transactional ids, and not producer ids. So an open transaction needs no further
//!   verification only under the transactional id that its coordinator has confirmed.
//! - A request under one transactional id never changes a verification under another.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::ops::RangeInclusive;

use ringlog_storage::transaction::TxnMarker;
use ringlog_wire::batch::BatchHeader;
use ringlog_wire::error::ErrorCode;

use crate::slab::VerificationKey;

/// The most pending or rejected verifications that one partition remembers.
pub const VERIFICATIONS_MAX: usize = 10_000;

/// The sequence number of offset commits, which are not numbered.
const NO_SEQUENCE: i32 = -1;

/// The transactional id that a request names, and to which its client has the right. It is `None`
/// on a broker without an authorizer, where every client may use every id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ClaimedTransactionalId<'a>(pub Option<&'a str>);

/// A keyed hash of a [`ClaimedTransactionalId`]. It stands in for the id, which may have 32 KiB. No
/// client knows the key, so none can search for an id with the same hash as another.
type ClaimHash = u64;

/// A token that ties a coordinator's answer to the transaction that was being verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VerificationGuard {
    serial: u64,
    claim: ClaimHash,
}

#[derive(Clone, Copy, Debug)]
struct VerificationState {
    guard: VerificationGuard,
    epoch: i16,
    /// The lowest sequence number seen. If that batch is retried, no later batch may overtake it.
    sequence_min: i32,
    /// The request in flight to the coordinator.
    in_flight: Option<VerificationKey>,
}

/// The verifications of one partition.
#[derive(Debug, Default)]
pub struct TxnVerifications {
    /// The pending and the rejected verifications, by producer id and claim.
    by_producer: BTreeMap<(i64, ClaimHash), VerificationState>,
    /// The confirmed claim of each producer, until the marker of its transaction arrives.
    confirmed: HashMap<i64, ClaimHash>,
    hash_key: RandomState,
    /// The serial number of the newest guard.
    last_serial: u64,
}

/// The keys of all verifications of a producer.
fn of_producer(producer_id: i64) -> RangeInclusive<(i64, ClaimHash)> {
    (producer_id, ClaimHash::MIN)..=(producer_id, ClaimHash::MAX)
}

impl TxnVerifications {
    /// Starts or joins the verification of a batch's transaction. `None` if the table is full.
    pub fn begin(
        &mut self,
        header: &BatchHeader,
        claim: ClaimedTransactionalId<'_>,
    ) -> Option<VerificationGuard> {
        self.begin_at(header.producer_id, header.producer_epoch, header.base_sequence, claim)
    }

    /// Starts or joins the verification of a transactional offset commit.
    pub fn begin_offsets_verification(
        &mut self,
        id: i64,
        epoch: i16,
        claim: ClaimedTransactionalId<'_>,
    ) -> Option<VerificationGuard> {
        self.begin_at(id, epoch, NO_SEQUENCE, claim)
    }

    fn begin_at(
        &mut self,
        id: i64,
        epoch: i16,
        sequence: i32,
        claim: ClaimedTransactionalId<'_>,
    ) -> Option<VerificationGuard> {
        let claim = self.hash_key.hash_one(claim);
        if let Some(known) = self.by_producer.get_mut(&(id, claim)) {
            if epoch > known.epoch {
                known.epoch = epoch;
                known.sequence_min = sequence;
                known.in_flight = None;
            } else if epoch == known.epoch {
                known.sequence_min = known.sequence_min.min(sequence);
            }
            return Some(known.guard);
        }
        if self.by_producer.len() >= VERIFICATIONS_MAX {
            // Evict rejected verifications: their clients may never retry.
            self.by_producer.retain(|_, known| known.in_flight.is_some());
        }
        if self.by_producer.len() >= VERIFICATIONS_MAX {
            return None;
        }
        self.last_serial += 1;
        let guard = VerificationGuard { serial: self.last_serial, claim };
        let known = VerificationState { guard, epoch, sequence_min: sequence, in_flight: None };
        self.by_producer.insert((id, claim), known);
        Some(guard)
    }

    /// Notes that the coordinator has confirmed the claim for which `guard` was given out.
    pub fn confirm(&mut self, producer_id: i64, guard: VerificationGuard) {
        self.confirmed.insert(producer_id, guard.claim);
    }

    /// Whether a request with this claim may continue the producer's open transaction.
    pub fn is_confirmed(&self, producer_id: i64, claim: ClaimedTransactionalId<'_>) -> bool {
        claim.0.is_none()
            || self.confirmed.get(&producer_id) == Some(&self.hash_key.hash_one(claim))
    }

    /// The request in flight for this producer and epoch, under the claim of `guard`.
    pub fn in_flight(
        &self,
        id: i64,
        epoch: i16,
        guard: VerificationGuard,
    ) -> Option<VerificationKey> {
        self.by_producer.get(&(id, guard.claim)).filter(|known| known.epoch == epoch)?.in_flight
    }

    /// Whether any request is in flight.
    pub fn has_in_flight(&self) -> bool {
        self.by_producer.values().any(|known| known.in_flight.is_some())
    }

    /// Records the request in flight; `None` once it is answered. A fenced epoch shares the guard,
    /// but its request must not replace that of the current epoch.
    pub fn set_in_flight(
        &mut self,
        id: i64,
        epoch: i16,
        guard: VerificationGuard,
        in_flight: Option<VerificationKey>,
    ) {
        if let Some(known) = self.by_producer.get_mut(&(id, guard.claim))
            && (known.guard, known.epoch) == (guard, epoch)
        {
            known.in_flight = in_flight;
        }
    }

    /// Whether a batch whose transaction was verified under `guard` may be appended.
    ///
    /// # Errors
    /// INVALID_TXN_STATE if the guard is gone. OUT_OF_ORDER_SEQUENCE_NUMBER if an earlier batch of
    /// the producer has not been appended yet.
    pub fn check(&self, header: &BatchHeader, guard: VerificationGuard) -> Result<(), ErrorCode> {
        self.check_at(header.producer_id, header.base_sequence, guard)
    }

    /// Whether a transactional offset commit, verified under `guard`, may be appended.
    ///
    /// # Errors
    /// INVALID_TXN_STATE when the guard is gone.
    pub fn check_offsets_verification(
        &self,
        producer_id: i64,
        guard: VerificationGuard,
    ) -> Result<(), ErrorCode> {
        self.check_at(producer_id, NO_SEQUENCE, guard)
    }

    fn check_at(
        &self,
        producer_id: i64,
        sequence: i32,
        guard: VerificationGuard,
    ) -> Result<(), ErrorCode> {
        match self.by_producer.get(&(producer_id, guard.claim)) {
            Some(known) if known.guard != guard => Err(ErrorCode::InvalidTxnState),
            None => Err(ErrorCode::InvalidTxnState),
            Some(known) if sequence > known.sequence_min => {
                Err(ErrorCode::OutOfOrderSequenceNumber)
            }
            Some(_) => Ok(()),
        }
    }

    /// Drops the guard of a transaction that a marker has ended. A marker of version 2 carries the
    /// next transaction's epoch, whose verification may have begun and is kept.
    pub fn end_by_marker(&mut self, marker: &TxnMarker, version: i8) {
        self.confirmed.remove(&marker.producer_id);
        let is_next =
            |known: &VerificationState| version >= 2 && known.epoch == marker.producer_epoch;
        let ended =
            self.by_producer.extract_if(of_producer(marker.producer_id), |_, it| !is_next(it));
        ended.for_each(drop);
    }

    /// Drops every guard: under another leader, transactions may end unnoticed by this table.
    pub fn clear(&mut self) {
        self.by_producer.clear();
        self.confirmed.clear();
    }

    /// Drops the guards of a transaction that has a batch in the log.
    pub fn end(&mut self, producer_id: i64) {
        if !self.by_producer.is_empty() {
            self.by_producer.extract_if(of_producer(producer_id), |_, _| true).for_each(drop);
        }
    }
}

#[cfg(test)]
mod tests {
    use ringlog_wire::batch::{BatchBuilder, BatchOptions};

    use super::*;

    const OWN: ClaimedTransactionalId<'_> = ClaimedTransactionalId(Some("own"));

    fn header(producer_id: i64, producer_epoch: i16, base_sequence: i32) -> BatchHeader {
        let options = BatchOptions {
            producer_id,
            producer_epoch,
            base_sequence,
            transactional: true,
            ..BatchOptions::default()
        };
        let mut builder = BatchBuilder::new(options);
        builder.push(1, None, None, &[]);
        BatchHeader::parse(&builder.finish()).expect("a header")
    }

    #[test]
    fn rule_33_an_answer_counts_under_its_guard_alone() {
        let mut table = TxnVerifications::default();
        let first = table.begin(&header(1, 0, 0), OWN).expect("room");
        assert_eq!(table.begin(&header(1, 0, 1), OWN), Some(first), "the same transaction");
        assert_eq!(table.check(&header(1, 0, 0), first), Ok(()));
        let late = Err(ErrorCode::OutOfOrderSequenceNumber);
        assert_eq!(table.check(&header(1, 0, 1), first), late, "the first has to come first");
        table.end(1);
        let gone = Err(ErrorCode::InvalidTxnState);
        assert_eq!(table.check(&header(1, 0, 0), first), gone);
        let second = table.begin(&header(1, 0, 0), OWN).expect("room");
        assert_ne!(first, second);
        assert_eq!(table.check(&header(1, 0, 0), first), gone, "of a transaction before");
        assert_eq!(table.check(&header(1, 0, 0), second), Ok(()));
    }

    #[test]
    fn a_new_epoch_begins_its_sequences_anew_and_asks_anew() {
        let mut table = TxnVerifications::default();
        let guard = table.begin(&header(1, 0, 7), OWN).expect("room");
        let key = VerificationKey::from_u64(3);
        table.set_in_flight(1, 0, guard, Some(key));
        assert_eq!((table.in_flight(1, 0, guard), table.in_flight(1, 1, guard)), (Some(key), None));
        table.begin(&header(1, 0, 5), OWN);
        assert_eq!(table.check(&header(1, 0, 5), guard), Ok(()));
        table.begin(&header(1, 1, 9), OWN);
        assert_eq!((table.in_flight(1, 0, guard), table.in_flight(1, 1, guard)), (None, None));
        assert_eq!(table.check(&header(1, 1, 9), guard), Ok(()));
        // Who is fenced asks too, and hears something else.
        table.set_in_flight(1, 1, guard, Some(key));
        table.begin(&header(1, 0, 6), OWN);
        table.set_in_flight(1, 0, guard, Some(VerificationKey::from_u64(4)));
        assert_eq!(table.in_flight(1, 1, guard), Some(key));
    }

    #[test]
    fn a_request_under_another_id_does_not_disturb_a_verification() {
        let mut table = TxnVerifications::default();
        let key = Some(VerificationKey::from_u64(3));
        let guard = table.begin(&header(1, 0, 7), OWN).expect("room");
        table.set_in_flight(1, 0, guard, key);
        for epoch in [0, 9] {
            let other = table
                .begin(&header(1, epoch, 0), ClaimedTransactionalId(Some("other")))
                .expect("room");
            table.set_in_flight(1, epoch, other, None);
            assert_eq!(table.in_flight(1, 0, guard), key);
            assert_eq!(table.check(&header(1, 0, 7), guard), Ok(()));
        }
        table.end(1);
        assert!(table.by_producer.is_empty());
    }

    #[test]
    fn there_are_at_most_so_many() {
        let mut table = TxnVerifications::default();
        let key = Some(VerificationKey::from_u64(1));
        for id in 0..VERIFICATIONS_MAX as i64 {
            let guard = table.begin(&header(id, 0, 0), OWN).expect("room");
            table.set_in_flight(id, 0, guard, key.filter(|_| id != 9));
        }
        let guard = table.begin(&header(1 << 40, 0, 0), OWN).expect("9 had no request in flight");
        table.set_in_flight(1 << 40, 0, guard, key);
        assert_eq!(table.begin(&header(1 << 41, 0, 0), OWN), None);
        assert!(table.begin(&header(8, 0, 0), OWN).is_some(), "it is there already");
    }
}
