//! Message passing. Each ordered pair of shards has a queue (a *lane*). A sender wakes a sleeping
//! shard through that shard's ring (the *doorbell*). Threads that are not shards post to a
//! shard's mailbox.
//!
//! Invariants:
//! - A lane has one sending and one receiving thread; a full lane gives the message back.
//! - A shard sets its sleep flag and then checks its lanes again; a sender sends and then checks
//!   the flag. Both put a sequentially consistent fence in between, so no wake-up is lost.

use std::collections::VecDeque;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::sync::atomic::{AtomicBool, Ordering, fence};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use crate::clients::ClientSockets;
use crate::lane::{LaneReceiver, LaneSender, lane};
use crate::load::ShardLoad;
use crate::seam::{self, Socket};
use crate::service::ShardId;

/// The maximum number of messages taken from one lane per turn, so that no sender starves the
/// sockets.
const LANE_MESSAGES_PER_TURN: usize = 256;

/// A new connection, with the index of the listener that has accepted it.
pub(crate) type Arrival = (usize, Socket);

/// The state of a shard that other shards can see: whether it sleeps, and how to wake it.
#[repr(align(128))]
#[derive(Debug, Default)]
pub(crate) struct PeerShard {
    sleeping: AtomicBool,
    /// A duplicate of the descriptor that wakes the shard, valid while another shard may use it.
    ring: OnceLock<OwnedFd>,
    load: ShardLoad,
    /// The connections that other shards have passed on to this one.
    arrivals: Mutex<Vec<Arrival>>,
    has_arrivals: AtomicBool,
    pub(crate) clients: ClientSockets,
}

impl PeerShard {
    fn arrivals(&self) -> MutexGuard<'_, Vec<Arrival>> {
        self.arrivals.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One shard's ends of all lanes.
pub(crate) struct Bus<M> {
    me: ShardId,
    out: Vec<Option<LaneSender<M>>>,
    into: Vec<Option<LaneReceiver<M>>>,
    /// Messages of the shard to itself.
    own: VecDeque<M>,
    own_max: usize,
    peers: Arc<[PeerShard]>,
    /// Shards that were sent something in this turn.
    posted: Vec<ShardId>,
}

/// Makes the ends of the lanes between `shards` shards.
pub(crate) fn connect<M: Send>(shards: usize, lane_messages: usize) -> Vec<Bus<M>> {
    let peers: Arc<[PeerShard]> = (0..shards).map(|_| PeerShard::default()).collect();
    let mut buses: Vec<Bus<M>> = (0..shards)
        .map(|me| Bus {
            me: ShardId(me as u16),
            out: Vec::new(),
            into: Vec::new(),
            own: VecDeque::new(),
            own_max: lane_messages,
            peers: peers.clone(),
            posted: Vec::new(),
        })
        .collect();
    for from in 0..shards {
        for to in 0..shards {
            let ends = (from != to).then(|| lane(lane_messages));
            let (sender, receiver) = ends.unzip();
            buses[from].out.push(sender);
            buses[to].into.push(receiver);
        }
    }
    buses
}

impl<M: Send> Bus<M> {
    pub(crate) fn me(&self) -> ShardId {
        self.me
    }

    pub(crate) fn shards(&self) -> usize {
        self.peers.len()
    }

    /// Publishes the descriptor through which other shards wake this one.
    pub(crate) fn publish_ring(&self, ring: OwnedFd) {
        assert!(self.peers[self.me.index()].ring.set(ring).is_ok(), "a shard starts once");
    }

    pub(crate) fn post(&mut self, to: ShardId, message: M) -> Result<(), M> {
        match &mut self.out[to.index()] {
            Some(sender) => {
                sender.push(message)?;
                self.note_posted(to);
            }
            None if self.own.len() == self.own_max => return Err(message),
            None => self.own.push_back(message),
        }
        Ok(())
    }

    fn note_posted(&mut self, to: ShardId) {
        if !self.posted.contains(&to) {
            self.posted.push(to);
        }
    }

    /// What other threads can see of each shard.
    pub(crate) fn peers(&self) -> Arc<[PeerShard]> {
        Arc::clone(&self.peers)
    }

    /// The sockets of this shard's clients.
    pub(crate) fn clients(&self) -> &ClientSockets {
        &self.peers[self.me.index()].clients
    }

    pub(crate) fn load_of(&self, shard: ShardId) -> &ShardLoad {
        &self.peers[shard.index()].load
    }

    /// Passes a new connection on to the least busy shard. Returns it if that is this shard.
    pub(crate) fn pass_on(&mut self, arrival: Arrival) -> Option<Arrival> {
        let shards = (0..self.shards()).map(|index| ShardId(index as u16));
        let running = shards.filter(|shard| !self.peers[shard.index()].clients.is_refusing());
        let to = running.min_by_key(|shard| (self.load_of(*shard).rank(), *shard != self.me));
        let to = to.unwrap_or(self.me);
        self.load_of(to).add_connection();
        if to == self.me {
            return Some(arrival);
        }
        let peer = &self.peers[to.index()];
        peer.arrivals().push(arrival);
        peer.has_arrivals.store(true, Ordering::Release);
        self.note_posted(to);
        None
    }

    fn has_arrivals(&self) -> bool {
        self.peers[self.me.index()].has_arrivals.load(Ordering::Acquire)
    }

    /// Takes the connections that other shards have passed on.
    pub(crate) fn take_arrivals(&self) -> Vec<Arrival> {
        let peer = &self.peers[self.me.index()];
        // The flag is cleared first, so that any later connection sets it again.
        if self.has_arrivals() && peer.has_arrivals.swap(false, Ordering::AcqRel) {
            std::mem::take(&mut *peer.arrivals())
        } else {
            Vec::new()
        }
    }

    /// Calls `wake` for each sleeping shard that was sent a message since the last call, at most
    /// once per sleep.
    pub(crate) fn wake_receivers(&mut self, mut wake: impl FnMut(RawFd)) {
        if self.posted.is_empty() {
            return;
        }
        fence(Ordering::SeqCst);
        for to in self.posted.drain(..) {
            let peer = &self.peers[to.index()];
            let asleep = peer.sleeping.load(Ordering::Relaxed)
                && peer.sleeping.swap(false, Ordering::AcqRel);
            if asleep && let Some(descriptor) = peer.ring.get() {
                peer.load.note_wake_up(seam::now());
                wake(descriptor.as_raw_fd());
            }
        }
    }

    /// Sets the sleep flag. After setting it, the shard must check [`Bus::is_empty`] again.
    pub(crate) fn set_sleeping(&self, sleeping: bool) {
        self.peers[self.me.index()].sleeping.store(sleeping, Ordering::Relaxed);
        fence(Ordering::SeqCst);
    }

    pub(crate) fn is_empty(&mut self) -> bool {
        self.own.is_empty()
            && !self.has_arrivals()
            && self.into.iter_mut().flatten().all(LaneReceiver::is_empty)
    }

    /// Messages that wait to be taken.
    pub(crate) fn waiting(&self) -> usize {
        self.own.len() + self.into.iter().flatten().map(LaneReceiver::waiting).sum::<usize>()
    }

    /// Moves messages out, a bounded number from each lane.
    pub(crate) fn take(&mut self, out: &mut Vec<(ShardId, M)>) {
        let me = self.me;
        out.extend(self.own.drain(..).map(|message| (me, message)));
        for (from, lane) in self.into.iter_mut().enumerate() {
            let Some(lane) = lane else { continue };
            let messages = std::iter::from_fn(|| lane.pop()).take(LANE_MESSAGES_PER_TURN);
            out.extend(messages.map(|message| (ShardId(from as u16), message)));
        }
    }
}
