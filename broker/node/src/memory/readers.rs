//! Keeps slow consumers from holding the memory that others need.
//!
//! Records are sent without a copy, so a response *pins* its chunks until its client has read it.
//! Responses may pin only a small part of the pool. As that part fills up, they become smaller, and
//! then their records are copied out of the pool. Once a client has its [`FairShare`] of copies,
//! its fetches wait in order, and read their records again later.

use std::time::{Duration, Instant};

use ringlog_budgets::account::{MemoryAccount, MemoryCategory, MemoryCharge};
use ringlog_metadata::fair_share::FairShare;
use ringlog_metrics::resources::ExhaustedResource;
use ringlog_metrics::waits;
use ringlog_metrics::waits::{ClientIdentity, WaitingRequests};
use ringlog_shard::ConnId;
use ringlog_shard::buf::Slice;
use rustc_hash::FxHashMap;

/// A connection may always get this many bytes of records.
const RESPONSE_BYTES_MIN: usize = 64 << 10;
/// A slice counts as pinning at most this many times its size. A read buffer is no larger than
/// that, and the small slices of recent records share their chunks with many others.
const PIN_FACTOR_MAX: usize = 4;
/// A copied response takes at most 1/32 of the room, so that there is room for many slow consumers.
const COPY_SHARE: usize = 32;
/// A consumer that has not asked again for this long no longer counts as waiting.
const WAIT_FORGOTTEN: Duration = Duration::from_secs(5);
/// A waiting fetch keeps its place while it tries again within this time.
const PLACE_KEPT: Duration = Duration::from_millis(100);

/// The records of one response.
#[derive(Clone, Copy, Debug, Default)]
pub struct RecordsSize {
    /// Their size.
    pub bytes: usize,
    /// About how many bytes of the pool they pin.
    pinned: usize,
}

impl RecordsSize {
    /// Measures the records in `slices`.
    pub fn of<'a>(slices: impl Iterator<Item = &'a Slice>) -> RecordsSize {
        slices.fold(RecordsSize::default(), |sum, slice| RecordsSize {
            bytes: sum.bytes + slice.len(),
            pinned: sum.pinned + slice.chunk_bytes().min(PIN_FACTOR_MAX * slice.len()),
        })
    }
}

/// A connection that has asked for records.
struct FetchingConnection {
    client: ClientIdentity,
    pinned: usize,
    copied: usize,
    /// Whether the records of its latest response are to be copied.
    is_copied: bool,
    /// From when to when its fetches have found no room.
    withheld: Option<std::ops::Range<Instant>>,
}

/// The unread records of one shard's connections. Every `pinnable` is the number of bytes that they
/// may pin together.
pub struct UnreadRecords {
    account: MemoryAccount,
    by_connection: FxHashMap<ConnId, FetchingConnection>,
    pinned: usize,
    copied: MemoryCharge,
    copied_by_client: FairShare<ClientIdentity>,
    has_withheld: bool,
    /// When a fetch has last found no room.
    withheld_at: Option<Instant>,
}

impl UnreadRecords {
    /// The state of a shard without connections.
    pub fn new(account: &MemoryAccount) -> UnreadRecords {
        UnreadRecords {
            account: account.clone(),
            by_connection: FxHashMap::default(),
            pinned: 0,
            copied: account.charge(MemoryCategory::SlowReaders, 0),
            copied_by_client: FairShare::default(),
            has_withheld: false,
            withheld_at: None,
        }
    }

    /// Notes whom a connection belongs to, before its first fetch.
    pub fn register(&mut self, conn: ConnId, client: impl FnOnce() -> ClientIdentity) {
        self.by_connection.entry(conn).or_insert_with(|| FetchingConnection {
            client: client(),
            pinned: 0,
            copied: 0,
            is_copied: false,
            withheld: None,
        });
    }

    /// How many bytes of records the next response of `conn` should have at most. Its request wants
    /// at least `bytes_min`.
    pub fn bytes_max(&self, conn: ConnId, pinnable: usize, bytes_min: usize) -> usize {
        let to_pin = pinnable.saturating_sub(self.pinned);
        let to_copy = self.available_for_copies(conn) / COPY_SHARE;
        // A usual response leaves half of the room to others. A consumer that has asked for a
        // minimum may take all of it, and needs more than its minimum because batches stay whole.
        let for_minimum = to_pin.min(2 * bytes_min);
        (to_pin / 2).max(for_minimum).max(to_copy).max(RESPONSE_BYTES_MIN)
    }

    fn available_for_copies(&self, conn: ConnId) -> usize {
        let reader = self.by_connection.get(&conn);
        let limit = self.account.limit(MemoryCategory::SlowReaders);
        reader.map_or(limit, |it| self.copied_by_client.available_to(&it.client, limit))
    }

    /// Whether `conn` may get these records now. A large batch needs no more room than a small
    /// one, so that it cannot be starved. It overdraws the account with the rest.
    pub fn admit(
        &mut self,
        now: Instant,
        conn: ConnId,
        records: RecordsSize,
        pinnable: usize,
    ) -> bool {
        if records.bytes <= RESPONSE_BYTES_MIN {
            return true;
        }
        let places = pinnable.saturating_sub(self.pinned) / records.pinned.max(1)
            + self.available_for_copies(conn).div_ceil(records.bytes);
        let has_capacity = self.count_ahead(now, conn, places) < places;
        if !has_capacity && let Some(reader) = self.by_connection.get_mut(&conn) {
            self.has_withheld = true;
            self.withheld_at = Some(now);
            reader.withheld.get_or_insert(now..now).end = now;
        }
        has_capacity
    }

    /// How many fetches of the same client have waited longer than that of `conn`, up to `most`.
    fn count_ahead(&self, now: Instant, conn: ConnId, most: usize) -> usize {
        if self.withheld_at.is_none_or(|at| at + PLACE_KEPT < now) {
            return 0;
        }
        let Some(own) = self.by_connection.get(&conn) else { return 0 };
        let since = own.withheld.as_ref().map_or(now, |wait| wait.start);
        let of_client = self.by_connection.values().filter(|it| it.client == own.client);
        let waits = of_client.filter_map(|it| it.withheld.as_ref());
        waits.filter(|wait| wait.start < since && now <= wait.end + PLACE_KEPT).take(most).count()
    }

    /// Counts the records of a response, and decides whether they are copied.
    pub fn add(&mut self, conn: ConnId, records: RecordsSize, pinnable: usize) {
        let Some(reader) = self.by_connection.get_mut(&conn) else { return };
        reader.withheld = None;
        reader.is_copied = self.pinned + records.pinned > pinnable;
        if !reader.is_copied {
            reader.pinned += records.pinned;
            self.pinned += records.pinned;
        } else {
            reader.copied += records.bytes;
            self.copied_by_client.add(&reader.client, records.bytes);
            self.copied.set(self.copied_by_client.total());
        }
    }

    /// Whether the records of the connection's latest response are to be copied.
    pub fn is_copied(&self, conn: ConnId) -> bool {
        self.by_connection.get(&conn).is_some_and(|reader| reader.is_copied)
    }

    /// Whether any records are counted for `conn`.
    pub fn holds_memory(&self, conn: ConnId) -> bool {
        self.by_connection.get(&conn).is_some_and(|reader| reader.pinned + reader.copied > 0)
    }

    /// Stops counting what `conn` has sent. It still has `unsent` bytes of responses.
    pub fn settle(&mut self, conn: ConnId, unsent: usize) {
        let Some(reader) = self.by_connection.get_mut(&conn) else { return };
        let unpinned = reader.pinned.saturating_sub(PIN_FACTOR_MAX * unsent);
        reader.pinned -= unpinned;
        self.pinned -= unpinned;
        let freed = reader.copied.saturating_sub(unsent);
        reader.copied -= freed;
        self.copied_by_client.remove(&reader.client, freed);
        self.copied.set(self.copied_by_client.total());
    }

    /// Forgets a connection that has ended.
    pub fn closed(&mut self, conn: ConnId) {
        self.settle(conn, 0);
        self.by_connection.remove(&conn);
    }

    /// Whether a fetch has found no room since the last call.
    pub fn take_shortage(&mut self) -> bool {
        std::mem::take(&mut self.has_withheld)
    }

    /// The client that has most unread copies of records.
    pub fn largest_holder(&self) -> Option<String> {
        self.copied_by_client.largest().map(|(client, _)| client.to_string())
    }

    /// The consumers that wait for room.
    pub fn waits(&self, now: Instant) -> Vec<WaitingRequests> {
        let mut list = Vec::new();
        for FetchingConnection { client, withheld, .. } in self.by_connection.values() {
            if let Some(time) = withheld.as_ref().filter(|it| now < it.end + WAIT_FORGOTTEN) {
                waits::tally(&mut list, ExhaustedResource::FetchMemory, now - time.start, || {
                    client.to_string()
                });
            }
        }
        list
    }
}
