//! A cluster in memory, with its clock and its name service. The network takes no time.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use ringlog_wire::frame;

use super::broker::{Broker, Session};

pub const PORT: u16 = 9092;

/// The address at which the broker `id` listens, if it exists.
pub fn socket(id: i32) -> SocketAddr {
    ([10, 0, 0, id as u8], PORT).into()
}

/// A lookup that is running. Its answer is what the name service knew at its start.
struct Lookup {
    host: String,
    ends_at: Instant,
    found: Vec<SocketAddr>,
}

/// A broker's side of a connection.
pub struct Socket {
    broker: i32,
    session: Session,
    /// The responses in order, each with the time at which it arrives.
    responses: Vec<(Instant, Vec<u8>)>,
}

pub struct Cluster {
    began: Instant,
    pub now: Instant,
    /// The running brokers. Each advertises the name `broker-ID`.
    pub brokers: BTreeMap<i32, Broker>,
    names: BTreeMap<String, Vec<SocketAddr>>,
    pub lookup_time: Duration,
    lookups: Vec<Lookup>,
    /// What the client has done to the name service and to the brokers, and when.
    events: Vec<(Duration, String)>,
}

impl Cluster {
    /// Starts the brokers from 1 to `count`.
    #[allow(clippy::disallowed_methods, reason = "only differences to this time matter")]
    pub fn of(count: i32) -> Cluster {
        let now = Instant::now();
        let mut cluster = Cluster {
            began: now,
            now,
            brokers: BTreeMap::new(),
            names: BTreeMap::new(),
            lookup_time: Duration::ZERO,
            lookups: Vec::new(),
            events: Vec::new(),
        };
        for id in 1..=count {
            cluster.start(id);
        }
        cluster
    }

    pub fn start(&mut self, id: i32) {
        self.brokers.insert(id, Broker::new(id));
        self.set_name(&format!("broker-{id}"), &[id]);
    }

    pub fn stop(&mut self, id: i32) {
        self.brokers.remove(&id);
    }

    pub fn broker(&mut self, id: i32) -> &mut Broker {
        self.brokers.get_mut(&id).expect("the broker runs")
    }

    /// Gives a name the addresses of these brokers. Without any, its lookups fail.
    pub fn set_name(&mut self, host: &str, brokers: &[i32]) {
        self.names.insert(host.into(), brokers.iter().copied().map(socket).collect());
    }

    pub fn elapsed(&self) -> Duration {
        self.now - self.began
    }

    pub fn advance(&mut self, span: Duration) {
        self.now += span;
    }

    pub fn begin_lookup(&mut self, host: &str) {
        self.note(format!("look up {host}"));
        let addresses = self.names.entry(host.into()).or_default();
        let found = addresses.clone();
        // Like many name services, this one answers in another order each time.
        addresses.rotate_left(found.len().min(1));
        self.lookups.push(Lookup {
            host: host.into(),
            ends_at: self.now + self.lookup_time,
            found,
        });
    }

    /// The name and the answer of a lookup that has ended.
    pub fn take_answer(&mut self) -> Option<(String, Vec<SocketAddr>)> {
        let position = self.lookups.iter().position(|lookup| lookup.ends_at <= self.now)?;
        let lookup = self.lookups.remove(position);
        Some((lookup.host, lookup.found))
    }

    /// Opens a connection, unless no broker listens there.
    pub fn connect(&mut self, to: SocketAddr) -> Option<Socket> {
        self.note(format!("connect to {}", to.ip()));
        let broker = *self.brokers.keys().find(|id| socket(**id) == to)?;
        Some(Socket { broker, session: Session::default(), responses: Vec::new() })
    }

    /// Gives whole requests to the broker at the other end.
    pub fn write(&mut self, socket: &mut Socket, mut bytes: &[u8]) {
        let running = Vec::from_iter(self.brokers.keys().copied());
        while let Some(size) = frame::frame_size(bytes, frame::FRAME_BYTES_MAX).unwrap() {
            let now = self.now;
            let request = &bytes[frame::SIZE_BYTES..size];
            let served =
                self.broker(socket.broker).serve(now, &mut socket.session, &running, request);
            self.note(served.request);
            socket.responses.extend(served.response.map(|frame| (now + served.delay, frame)));
            bytes = &bytes[size..];
        }
    }

    /// Waits for the next response.
    pub fn read(&mut self, socket: &mut Socket) -> Vec<u8> {
        assert!(!socket.responses.is_empty(), "the client waits for ever");
        let (arrival, bytes) = socket.responses.remove(0);
        self.now = self.now.max(arrival);
        bytes
    }

    fn note(&mut self, event: String) {
        self.events.push((self.elapsed(), event));
    }

    /// The events since the last call, each as `MILLISECONDS: EVENT`.
    pub fn take_timeline(&mut self) -> Vec<String> {
        self.events.drain(..).map(|(at, event)| format!("{}: {event}", at.as_millis())).collect()
    }

    /// What follows `prefix` in the events since the last call that begin with it.
    pub fn take_events(&mut self, prefix: &str) -> Vec<String> {
        let events = self.events.drain(..);
        events.filter_map(|(_, event)| Some(event.strip_prefix(prefix)?.into())).collect()
    }
}
