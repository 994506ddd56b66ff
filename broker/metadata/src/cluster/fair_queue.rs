//! The queue of the requests that a broker forwards to the controller. Any client that has logged
//! in can add to it, so the principals share it fairly.
//!
//! Invariants:
//! - The queue is served in rounds, and a round has at most one request of each principal. The
//!   requests of one principal keep their order, and nothing overtakes the first request.
//! - A principal gets more room only while it uses less than is free. So one principal can take
//!   half of the room, a second one half of the rest, and so on.

use std::collections::{BTreeMap, VecDeque};

use crate::access::Principal;

/// The most requests that may be in progress.
const REQUESTS_MAX: usize = 8192;
/// The bytes of requests and responses at which all new requests are refused.
const BYTES_MAX: usize = 64 << 20;

/// What one principal uses, or all together.
#[derive(Clone, Copy, Debug, Default)]
struct Share {
    requests: usize,
    bytes: usize,
    /// The latest round that has been given to a request.
    round: u64,
}

/// A queue of requests. A request counts against its principal from [`FairQueue::push`] until
/// [`FairQueue::release`], which may be later than its removal from the queue.
#[derive(Debug)]
pub struct FairQueue<T> {
    /// The requests with their rounds, in ascending order of rounds.
    queue: VecDeque<(u64, T)>,
    shares: BTreeMap<Principal, Share>,
    total: Share,
}

impl<T> Default for FairQueue<T> {
    fn default() -> Self {
        FairQueue { queue: VecDeque::new(), shares: BTreeMap::new(), total: Share::default() }
    }
}

impl<T> FairQueue<T> {
    /// Whether `principal` may add a request.
    pub fn has_room(&self, principal: &Principal) -> bool {
        let own = self.shares.get(principal).copied().unwrap_or_default();
        own.requests + self.total.requests < REQUESTS_MAX
            && own.bytes + self.total.bytes < BYTES_MAX
    }

    /// Adds a request that holds `bytes` of memory, in its principal's next round. The caller has
    /// asked [`FairQueue::has_room`].
    pub fn push(&mut self, principal: Principal, bytes: usize, request: T) {
        let current = self.queue.front().map_or(self.total.round, |(round, _)| *round);
        let own = self.shares.entry(principal).or_default();
        let round = own.round.max(current) + 1;
        for share in [own, &mut self.total] {
            share.requests += 1;
            share.bytes += bytes;
            share.round = share.round.max(round);
        }
        let at = self.queue.partition_point(|(other, _)| *other <= round);
        self.queue.insert(at, (round, request));
    }

    /// Notes that a request of `principal`, which is not released yet, holds `bytes` more.
    pub fn grow(&mut self, principal: &Principal, bytes: usize) {
        self.shares.get_mut(principal).expect("it has a request").bytes += bytes;
        self.total.bytes += bytes;
    }

    /// Frees the room of an answered request, which has held `bytes` in all.
    pub fn release(&mut self, principal: &Principal, bytes: usize) {
        let own = self.shares.get_mut(principal).expect("it has a request");
        for share in [&mut *own, &mut self.total] {
            share.requests -= 1;
            share.bytes -= bytes;
        }
        if own.requests == 0 {
            self.shares.remove(principal);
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
        for it in requests {
            queue.push(Principal::user(&it[..1]), 1, it);
        }
    }

    fn serve(queue: &mut FairQueue<&'static str>) -> &'static str {
        let request = queue.remove(0).expect("a request");
        queue.release(&Principal::user(&request[..1]), 1);
        request
    }

    #[test]
    fn principals_take_turns_and_keep_their_own_order() {
        let mut queue = FairQueue::default();
        push(&mut queue, &["e1", "e2", "e3", "e4", "a1", "a2", "b1"]);
        let order = [(); 7].map(|()| serve(&mut queue));
        assert_eq!(order, ["e1", "e2", "a1", "b1", "e3", "a2", "e4"]);
        assert!(queue.shares.is_empty());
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
        for (bytes, admitted) in [(1, 4096), (15 << 20, 3)] {
            let mut queue = FairQueue::default();
            while queue.has_room(&eve) {
                queue.push(eve.clone(), bytes, ());
            }
            assert_eq!((queue.iter().len(), queue.has_room(&admin)), (admitted, true));
            queue.release(&eve, bytes);
            assert!(queue.has_room(&eve));
            queue.grow(&eve, BYTES_MAX / 2);
            assert!(!queue.has_room(&eve));
        }
    }
}
