//! The lookups of one host name, for a client that must not block.
//!
//! Invariants:
//! - A connection uses the result of a recent lookup. Only while the name service fails or is slow
//!   does it use the last known addresses, so that a cluster outlives that service.
//! - No answer is thrown away, however late it comes.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// For how long after its start a lookup serves new connections, and so how long they wait for it
/// if they know older addresses. It is a small part of a broker's session of 2 seconds.
pub const LOOKUP_SPAN: Duration = Duration::from_millis(200);

/// Where a connection should go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resolution {
    /// To this address.
    Found(SocketAddr),
    /// A lookup is running, and is worth waiting for.
    Pending,
    /// The name has no address, or its lookup takes too long.
    Unknown,
}

/// What is known about one name.
#[derive(Debug, Default)]
pub struct NameLookup {
    /// The result of the last lookup that has succeeded.
    found: Vec<SocketAddr>,
    /// When the last lookup began.
    began: Option<Instant>,
    is_running: bool,
}

impl NameLookup {
    /// Whether a connection that has been wanted `since` this time needs a new lookup. If so, the
    /// caller has to begin one, and to call [`NameLookup::finished`] at its end.
    #[must_use]
    pub fn begin_if_due(&mut self, since: Instant, now: Instant) -> bool {
        let is_due = !self.is_running && !self.began_within(LOOKUP_SPAN, since);
        if is_due {
            self.began = Some(now);
            self.is_running = true;
        }
        is_due
    }

    /// Takes the result of a lookup, which is empty after a failure.
    pub fn finished(&mut self, mut found: Vec<SocketAddr>) {
        self.is_running = false;
        if !found.is_empty() {
            // A name service may shuffle its answers, and each attempt should get another address.
            found.sort_by_key(|address| (address.is_ipv6(), *address));
            self.found = found;
        }
    }

    /// The address for a connection after `failures` failed ones, so that each gets its turn. If no
    /// address is known yet, a lookup may take as long as `patience`.
    pub fn resolve(&self, now: Instant, failures: usize, patience: Duration) -> Resolution {
        let wait = if self.found.is_empty() { patience } else { LOOKUP_SPAN };
        if self.is_running && self.began_within(wait, now) {
            Resolution::Pending
        } else if self.found.is_empty() {
            Resolution::Unknown
        } else {
            Resolution::Found(self.found[failures % self.found.len()])
        }
    }

    /// Whether the last lookup that has succeeded had this address.
    pub fn leads_to(&self, address: SocketAddr) -> bool {
        self.found.contains(&address)
    }

    fn began_within(&self, span: Duration, of: Instant) -> bool {
        self.began.is_some_and(|began| began + span > of)
    }
}
