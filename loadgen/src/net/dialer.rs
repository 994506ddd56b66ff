//! Opens connections for a worker, on other threads. Connecting, TLS and logging in can block for
//! seconds, and the worker must go on measuring the other brokers meanwhile.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use mio::{Token, Waker};
use ringlog_wire::ErrorCode;

use super::control::ControlConnection;
use crate::cluster::Cluster;
use crate::error::Error;

/// The other end of a link.
#[derive(Clone, Debug)]
pub enum DialTarget {
    /// The broker with this id.
    Broker(i32),
    /// The broker that FindCoordinator names for this key.
    Coordinator { key_type: i8, key: String },
}

impl fmt::Display for DialTarget {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DialTarget::Broker(id) => write!(out, "broker {id}"),
            DialTarget::Coordinator { key, .. } => write!(out, "the coordinator of {key}"),
        }
    }
}

impl DialTarget {
    /// Connects, and blocks meanwhile.
    pub fn connect(&self, cluster: &Cluster) -> Result<ControlConnection, Error> {
        match self {
            DialTarget::Broker(id) => cluster.connect(*id),
            DialTarget::Coordinator { key_type, key } => {
                cluster.connect_to(&cluster.connect_to_any()?.find_coordinator(*key_type, key)?)
            }
        }
    }
}

/// The end of an attempt to connect the link with this token.
pub type Dialed = (Token, Result<ControlConnection, Error>);

/// A thread for each broker, and one for coordinators. Each starts when it is first needed.
pub struct Dialer {
    cluster: Arc<Cluster>,
    waker: Arc<Waker>,
    queues: BTreeMap<Option<i32>, Sender<(Token, DialTarget)>>,
    sender: Sender<Dialed>,
    /// The attempts that have ended.
    pub results: Receiver<Dialed>,
}

impl Dialer {
    /// Creates a dialer that calls `waker` when it has results.
    pub fn new(cluster: Arc<Cluster>, waker: Waker) -> Dialer {
        let (sender, results) = channel();
        Dialer { cluster, waker: Arc::new(waker), queues: BTreeMap::new(), sender, results }
    }

    /// Begins an attempt. Exactly one result will follow.
    pub fn dial(&mut self, token: Token, target: &DialTarget) {
        let broker = if let DialTarget::Broker(id) = target { Some(*id) } else { None };
        let queue = self.queues.entry(broker).or_insert_with(|| {
            let (queue, orders) = channel();
            let cluster = Arc::clone(&self.cluster);
            let waker = Arc::clone(&self.waker);
            let results = self.sender.clone();
            std::thread::spawn(move || serve(&cluster, &orders, &results, &waker));
            queue
        });
        queue.send((token, target.clone())).expect("the thread outlives the dialer");
    }
}

fn serve(
    cluster: &Cluster,
    orders: &Receiver<(Token, DialTarget)>,
    results: &Sender<Dialed>,
    waker: &Waker,
) {
    for (token, target) in orders {
        let result = target.connect(cluster);
        if let (DialTarget::Broker(id), Err(_)) = (target, &result) {
            // Each of the waiting attempts would take another timeout.
            for (token, _) in orders.try_iter() {
                let error = Error::Refused(format!("broker {id}"), ErrorCode::BrokerNotAvailable);
                let _ = results.send((token, Err(error)));
            }
        }
        if results.send((token, result)).is_err() {
            return;
        }
        let _ = waker.wake();
    }
}
