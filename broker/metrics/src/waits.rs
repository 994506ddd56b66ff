//! The lines in which requests wait for a resource, and what `/health` and `/metrics` say of them.
//!
//! Waiting is safe, and a retriable error is not: a producer without idempotence would send the
//! refused batch again after later ones, and one with `acks=0` would lose it. So a passing shortage
//! holds requests in order, on their connection (`clients/waiting.rs`) or at their partition
//! (`node/requests/produce/waiting.rs`).

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use ringlog_metadata::access::Principal;

use crate::resources::{ExhaustedResource, ShortageDescription};

/// A principal at an address. Scarce resources are shared fairly among these.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientIdentity {
    /// Who has logged in.
    pub principal: Rc<Principal>,
    /// Where the connection comes from.
    pub address: IpAddr,
}

impl fmt::Display for ClientIdentity {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} at {}", self.principal, self.address)
    }
}

/// The connections that wait for one resource. The clients take turns, so many connections give a
/// client no advantage. Each client's connections go in the order of their arrival.
#[derive(Debug)]
pub struct WaitQueue<C> {
    by_client: BTreeMap<ClientIdentity, Vec<C>>,
    /// Each client, with the time of its arrival or of its last turn.
    turns: VecDeque<(ClientIdentity, Instant)>,
}

impl<C> Default for WaitQueue<C> {
    fn default() -> WaitQueue<C> {
        WaitQueue { by_client: BTreeMap::new(), turns: VecDeque::new() }
    }
}

impl<C: Copy + PartialEq> WaitQueue<C> {
    /// Whether no connection waits.
    pub fn is_empty(&self) -> bool {
        self.turns.is_empty()
    }

    /// Whether a connection of `client` waits.
    pub fn contains(&self, client: &ClientIdentity) -> bool {
        self.by_client.contains_key(client)
    }

    /// The number of connections that wait.
    pub fn len(&self) -> usize {
        self.by_client.values().map(Vec::len).sum()
    }

    /// Queues a connection behind the others of its client.
    pub fn push(&mut self, now: Instant, client: ClientIdentity, conn: C) {
        self.line_of(now, client).push(conn);
    }

    /// Queues a connection behind the lower ones of its client.
    pub fn insert(&mut self, now: Instant, client: ClientIdentity, conn: C)
    where
        C: Ord,
    {
        let own = self.line_of(now, client);
        own.insert(own.partition_point(|it| *it < conn), conn);
    }

    fn line_of(&mut self, now: Instant, client: ClientIdentity) -> &mut Vec<C> {
        let own = self.by_client.entry(client.clone()).or_default();
        if own.is_empty() {
            self.turns.push_back((client, now));
        }
        own
    }

    /// Takes all connections that `may_go`, which is asked client by client in the order of their
    /// turns. A client of which one goes has had its turn.
    pub fn take_if(&mut self, now: Instant, mut may_go: impl FnMut(C) -> bool) -> Vec<C> {
        let mut taken = Vec::new();
        let mut served = Vec::new();
        self.turns.retain(|(client, _)| {
            let own = self.by_client.get_mut(client).expect("a client with a turn waits");
            let before = taken.len();
            taken.extend(own.extract_if(.., |conn| may_go(*conn)));
            if own.is_empty() {
                self.by_client.remove(client);
            } else if taken.len() > before {
                served.push((client.clone(), now));
            }
            taken.len() == before
        });
        self.turns.extend(served);
        taken
    }

    /// Takes the connection whose turn it is.
    pub fn pop(&mut self, now: Instant) -> Option<C> {
        self.pop_if(now, |_| true)
    }

    /// Takes the next connection of the first client that `may_go`.
    pub fn pop_if(&mut self, now: Instant, may_go: impl Fn(&ClientIdentity) -> bool) -> Option<C> {
        let turn = self.turns.iter().position(|(client, _)| may_go(client))?;
        self.take_turn(now, turn, |own| own.remove(0))
    }

    /// Takes the last connection of the client whose turn it is.
    pub fn pop_newest(&mut self, now: Instant) -> Option<C> {
        self.take_turn(now, 0, |own| own.remove(own.len() - 1))
    }

    fn take_turn(&mut self, now: Instant, turn: usize, take: fn(&mut Vec<C>) -> C) -> Option<C> {
        let (client, _) = self.turns.remove(turn)?;
        let own = self.by_client.get_mut(&client).expect("a client with a turn waits");
        let conn = take(own);
        if own.is_empty() {
            drop(self.by_client.remove(&client));
        } else {
            self.turns.push_back((client, now));
        }
        Some(conn)
    }

    /// Takes a connection out, if it waits here.
    pub fn remove(&mut self, client: &ClientIdentity, conn: C) {
        let Some(own) = self.by_client.get_mut(client) else { return };
        own.retain(|it| *it != conn);
        if own.is_empty() {
            self.by_client.remove(client);
            self.turns.retain(|(other, _)| other != client);
        }
    }

    /// For how long the next client has had no turn.
    pub fn longest(&self, now: Instant) -> Duration {
        self.turns.front().map_or(Duration::ZERO, |(_, since)| now - *since)
    }

    /// The line's entry in a list of waits, unless it is empty.
    pub fn describe(&self, now: Instant, reason: ExhaustedResource) -> Option<WaitingRequests> {
        let who = self.turns.front()?.0.to_string();
        Some(WaitingRequests {
            reason,
            count: self.len(),
            longest: self.longest(now),
            who,
            holder: None,
        })
    }
}

/// The requests of one shard that wait for the same reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WaitingRequests {
    /// The reason.
    pub reason: ExhaustedResource,
    /// How many connections or partitions wait.
    pub count: usize,
    /// For how long the first of them has waited.
    pub longest: Duration,
    /// That connection's client, or that partition.
    pub who: String,
    /// The client, topic or partition that holds most of the resource, if it has holders.
    pub holder: Option<String>,
}

/// From this time on, the log and `/health` warn of a wait.
pub const LONG_WAIT: Duration = Duration::from_secs(5);

impl WaitingRequests {
    /// The same wait with this [`WaitingRequests::holder`].
    pub fn held_by(self, holder: Option<impl ToString>) -> WaitingRequests {
        WaitingRequests { holder: holder.map(|it| it.to_string()), ..self }
    }
}

impl fmt::Display for WaitingRequests {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ShortageDescription { name, remedy, .. } = self.reason.description();
        write!(
            out,
            "Requests of {} have waited {} s for {name}. ",
            self.who,
            self.longest.as_secs()
        )?;
        if let Some(holder) = &self.holder {
            write!(out, "The largest holder is {holder}. ")?;
        }
        out.write_str(remedy)
    }
}

/// Adds one connection or partition to the `list`, which has one entry for each reason.
pub fn tally(
    list: &mut Vec<WaitingRequests>,
    reason: ExhaustedResource,
    waited: Duration,
    who: impl FnOnce() -> String,
) {
    let Some(known) = list.iter_mut().find(|it| it.reason == reason) else {
        list.push(WaitingRequests { reason, count: 1, longest: waited, who: who(), holder: None });
        return;
    };
    known.count += 1;
    if waited > known.longest {
        known.longest = waited;
        known.who = who();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[allow(clippy::disallowed_methods, reason = "any time will do")]
    fn clients_take_turns_however_many_connections_they_have() {
        let now = Instant::now();
        let client = |name| ClientIdentity {
            principal: Rc::new(Principal::user(name)),
            address: [0; 4].into(),
        };
        let mut line = WaitQueue::default();
        for conn in 1..=3 {
            line.push(now, client("greedy"), conn);
        }
        line.push(now, client("modest"), 4);
        line.push(now, client("gone"), 5);
        line.remove(&client("gone"), 5);
        assert_eq!(Vec::from_iter(std::iter::from_fn(|| line.pop(now))), [1, 4, 2, 3]);
    }
}
