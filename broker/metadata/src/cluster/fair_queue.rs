//! The queue of the requests that a broker forwards to the controller. Any client that has logged
//! in can add to it, so the principals share it fairly.
//!
//! Invariants:
//! - The queue is served in rounds, and a round has at most one request of each principal. The
//!   requests of one principal keep their order, and nothing overtakes the first request.
//! - A principal gets no more memory than its [`FairShare`].

use std::collections::{BTreeMap, VecDeque};

use crate::access::Principal;
use crate::fair_share::FairShare;

/// The bytes of requests and responses at which all new requests are refused.
const BYTES_MAX: usize = 64 << 20;
/// Each request counts with this many bytes more, so that one principal can have about 4,000.
const REQUEST_BYTES: usize = 12 << 10;

/// A queue of requests. A request counts against its principal from [`FairQueue::push`] until
/// [`FairQueue::release`], which may be later than its removal from the queue.
#[derive(Debug)]
pub struct FairQueue<T> {
    /// The requests with their rounds, in ascending order of rounds.
    queue: VecDeque<(u64, T)>,
    memory: FairShare<Principal>,
    /// The latest round of each principal that holds memory.
    rounds: BTreeMap<Principal, u64>,
    latest_round: u64,
}

impl<T> Default for FairQueue<T> {
    fn default() -> Self {
        let memory = FairShare::default();
        FairQueue { queue: VecDeque::new(), memory, rounds: BTreeMap::new(), latest_round: 0 }
    }
}

impl<T> FairQueue<T> {
    /// Whether `principal` may add a request that holds `bytes` of memory.
    pub fn has_capacity(&self, principal: &Principal, bytes: usize) -> bool {
        REQUEST_BYTES + bytes <= self.memory.available_to(principal, BYTES_MAX)
    }

    /// Adds a request that holds `bytes` of memory, in its principal's next round. The caller has
    /// asked [`FairQueue::has_capacity`].
    pub fn push(&mut self, principal: Principal, bytes: usize, request: T) {
        self.memory.add(&principal, REQUEST_BYTES + bytes);
        let current = self.queue.front().map_or(self.latest_round, |(round, _)| *round);
        let round = self.rounds.entry(principal).or_default();
        *round = current.max(*round) + 1;
        self.latest_round = self.latest_round.max(*round);
        let at = self.queue.partition_point(|(other, _)| other <= round);
        self.queue.insert(at, (*round, request));
    }

    /// Notes that a request of `principal`, which is not released yet, holds `bytes` more.
    pub fn grow(&mut self, principal: &Principal, bytes: usize) {
        self.memory.add(principal, bytes);
    }

    /// Frees the room of an answered request, which has held `bytes` in all.
    pub fn release(&mut self, principal: &Principal, bytes: usize) {
        self.memory.remove(principal, REQUEST_BYTES + bytes);
        if self.memory.held_by(principal) == 0 {
            self.rounds.remove(principal);
        }
    }

    /// The queued requests, in the order in which they are served.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &T> {
        self.queue.iter().map(|(_, request)| request)
    }

    /// The request at this position.
    pub fn get_mut(&mut self, index: usize) -> Option<&mut T> {
        self.queue.get_mut(index).map(|(_, request)| request)
    }

    /// Takes the request at this position out of the queue.
    pub fn remove(&mut self, index: usize) -> Option<T> {
        self.queue.remove(index).map(|(_, request)| request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds requests, whose first letters are their principals.
    fn push(queue: &mut FairQueue<&'static str>, requests: &[&'static str]) {
        for request in requests {
            queue.push(Principal::user(ringlog_wire::text::prefix(request, 1)), 1, request);
        }
    }

    fn serve(queue: &mut FairQueue<&'static str>) -> &'static str {
        let request = queue.remove(0).expect("a request");
        queue.release(&Principal::user(ringlog_wire::text::prefix(request, 1)), 1);
        request
    }

    #[test]
    fn principals_take_turns_and_keep_their_own_order() {
        let mut queue = FairQueue::default();
        push(&mut queue, &["e1", "e2", "e3", "e4", "a1", "a2", "b1"]);
        let order = [(); 7].map(|()| serve(&mut queue));
        assert_eq!(order, ["e1", "e2", "a1", "b1", "e3", "a2", "e4"]);
        assert!(queue.rounds.is_empty());
    }

    #[test]
    fn principals_that_keep_coming_back_do_not_starve_a_long_queue() {
        let mut queue = FairQueue::default();
        push(&mut queue, &["a", "b", "e1", "e2", "e3"]);
        for _ in 0..12 {
            let request = serve(&mut queue);
            if !request.starts_with('e') {
                push(&mut queue, &[request]);
            }
        }
        assert_eq!(queue.iter().len(), 2);
    }

    #[test]
    fn one_principal_leaves_room_for_others() {
        let eve = Principal::user("eve");
        let admin = Principal::user("admin");
        for (bytes, admitted) in [(1, 4368), (15 << 20, 3)] {
            let mut queue = FairQueue::default();
            while queue.has_capacity(&eve, bytes) {
                queue.push(eve.clone(), bytes, ());
            }
            assert_eq!((queue.iter().len(), queue.has_capacity(&admin, 1 << 20)), (admitted, true));
            queue.release(&eve, bytes);
            assert!(queue.has_capacity(&eve, bytes));
            queue.grow(&eve, BYTES_MAX / 2);
            assert!(!queue.has_capacity(&eve, bytes));
        }
    }
}
