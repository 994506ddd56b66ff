//! TCP between machines and tasks: delays, segmentation, flow control, partitions and resets.
//!
//! Invariant: a socket receives a prefix of what its peer sent, in order. There is no ordering
//! between different connections.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::RawFd;
use std::time::Duration;

use super::disk::DiskFault;
use super::ring::{Owner, Receive};
use super::{Micros, NOW, Random, WORLD, World, after, current, error, with};
use crate::uring::SendBatch;

/// The address that tasks connect from.
pub const CLIENT_IP: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 255, 1));
/// The lowest port that is assigned to a socket without an explicit port.
const EPHEMERAL_PORTS: u16 = 32_768;

/// An index into [`Network::sockets`] that is never reused. Shards use it as the file descriptor.
pub(super) type SocketId = usize;

pub(super) struct Network {
    pub(super) sockets: Vec<SocketState>,
    pub(super) listeners: BTreeMap<SocketId, Listener>,
    /// The time until which traffic from the first address to the second is blocked.
    partitions: BTreeMap<(IpAddr, IpAddr), Micros>,
    /// The time until which new connections from the first address to the second are refused.
    firewalls: BTreeMap<(IpAddr, IpAddr), Micros>,
    /// The typical one-way latency of a packet.
    latency: Micros,
    /// Extra latency from the first address to the second.
    distances: BTreeMap<(IpAddr, IpAddr), Micros>,
    /// The narrow links from the first address to the second.
    bottlenecks: BTreeMap<(IpAddr, IpAddr), Bottleneck>,
    /// The address of each host name.
    names: BTreeMap<String, IpAddr>,
    /// What each lookup takes in addition to its round trip.
    lookup_delay: Micros,
    /// The send window: how many bytes a shard may send on a connection that its peer has not read.
    pub(super) window_bytes: usize,
}

/// A link whose packets wait in one queue, which has no limit.
struct Bottleneck {
    bytes_per_second: u64,
    free_at: Micros,
}

#[derive(Default)]
pub(super) struct Listener {
    pub(super) backlog: VecDeque<SocketId>,
    /// Accepts in flight; the key of each is the listener's index in the configuration.
    pub(super) accepts: Vec<Owner>,
}

pub(super) struct SocketState {
    pub(super) address: SocketAddr,
    peer: Option<SocketId>,
    inbox: Vec<u8>,
    /// The peer has closed the connection, and all of its data has reached the inbox.
    has_ended: bool,
    /// The error code of a connection that was reset or refused.
    pub(super) failure: Option<i32>,
    is_closed: bool,
    /// Bytes that were sent and that the peer has not read.
    pub(super) unread_bytes: usize,
    /// When the last packet that was sent will arrive.
    last_arrival: Micros,
    pub(super) reader: Option<Reader>,
    /// The send in flight, and whether it is a zero-copy send.
    pub(super) sender: Option<(Owner, Box<SendBatch>, bool)>,
    pub(super) connector: Option<Owner>,
}

/// The task or shard that is waiting to read from a socket.
pub(super) enum Reader {
    Task(usize),
    Shard(Owner, Receive),
}

enum Packet {
    Connect,
    Established,
    Data(Vec<u8>),
    End,
    Reset(i32),
}

impl Network {
    pub(super) fn new(random: &mut Random) -> Network {
        Network {
            sockets: Vec::new(),
            listeners: BTreeMap::new(),
            partitions: BTreeMap::new(),
            firewalls: BTreeMap::new(),
            distances: BTreeMap::new(),
            bottlenecks: BTreeMap::new(),
            names: BTreeMap::new(),
            lookup_delay: 0,
            latency: random.pick(&[20, 200, 2000]),
            window_bytes: random.pick(&[8 << 10, 64 << 10, 4 << 20]),
        }
    }
}

/// Overrides the randomly chosen network: the typical latency of a packet, and the number of bytes
/// that a shard may send on a connection before its peer has read them.
pub fn set_network(latency: Duration, window_bytes: usize) {
    with(|world| {
        world.net.latency = latency.as_micros() as Micros;
        world.net.window_bytes = window_bytes;
    });
}

/// Adds `round_trip` to the round trip between two addresses, half of it in each direction.
pub fn set_distance(one: IpAddr, other: IpAddr, round_trip: Duration) {
    let one_way = round_trip.as_micros() as Micros / 2;
    with(|world| world.net.distances.extend([((one, other), one_way), ((other, one), one_way)]));
}

/// Limits the rate of all connections from one address to another together.
pub fn set_bandwidth(from: IpAddr, to: IpAddr, bytes_per_second: u64) {
    let link = Bottleneck { bytes_per_second, free_at: 0 };
    with(|world| world.net.bottlenecks.insert((from, to), link));
}

/// Gives a host name this address on all machines. Without an address, its lookups fail.
pub fn set_name(host: &str, ip: Option<IpAddr>) {
    with(|world| match ip {
        Some(ip) => world.net.names.insert(host.into(), ip),
        None => world.net.names.remove(host),
    });
}

/// Makes each lookup of a host name take `delay` longer.
pub fn set_lookup_delay(delay: Duration) {
    with(|world| world.net.lookup_delay = delay.as_micros() as Micros);
}

/// Simulates [`crate::net::look_up`].
pub(crate) fn look_up(host: String, port: u16, done: impl FnOnce(Vec<SocketAddr>) + 'static) {
    let (found, latency) = with(|world| answer_lookup(world, &host, port));
    super::process::execute_at(NOW.get() + latency, move || done(Vec::from_iter(found)));
}

/// The address of a host name, and how long its lookup takes.
pub(super) fn answer_lookup(
    world: &mut World,
    host: &str,
    port: u16,
) -> (Option<SocketAddr>, Micros) {
    let found = world.net.names.get(host).map(|ip| SocketAddr::new(*ip, port));
    (found, world.random.latency(2 * world.net.latency) + world.net.lookup_delay)
}

/// The address of the executing machine.
pub(crate) fn own_ip() -> Option<IpAddr> {
    super::CURRENT.get().map(super::Machine::ip)
}

/// Delays all traffic between two addresses until `span` has passed.
pub fn partition(one: IpAddr, other: IpAddr, span: Duration) {
    cut(one, other, span);
    cut(other, one, span);
}

/// A [`partition`] in one direction only.
pub fn cut(from: IpAddr, to: IpAddr, span: Duration) {
    with(|world| world.net.partitions.insert((from, to), after(span)));
}

/// Refuses new connections from one address to another for `span`, as a firewall does.
pub fn refuse(from: IpAddr, to: IpAddr, span: Duration) {
    with(|world| world.net.firewalls.insert((from, to), after(span)));
}

impl World {
    pub(super) fn open_socket(&mut self, ip: IpAddr) -> SocketId {
        let id = self.net.sockets.len();
        self.net.sockets.push(SocketState {
            address: SocketAddr::new(ip, EPHEMERAL_PORTS | id as u16),
            peer: None,
            inbox: Vec::new(),
            has_ended: false,
            failure: None,
            is_closed: false,
            unread_bytes: 0,
            last_arrival: 0,
            reader: None,
            sender: None,
            connector: None,
        });
        id
    }

    pub(super) fn connect(&mut self, socket: SocketId, to: SocketAddr) {
        let peer = self.open_socket(to.ip());
        // The server's socket counts as closed until a listener takes it.
        let far = &mut self.net.sockets[peer];
        far.address = to;
        far.peer = Some(socket);
        far.is_closed = true;
        self.net.sockets[socket].peer = Some(peer);
        self.transmit(socket, Packet::Connect);
    }

    pub(super) fn send(&mut self, socket: SocketId, mut bytes: Vec<u8>) {
        self.trace.add_bytes(&bytes);
        self.net.sockets[socket].unread_bytes += bytes.len();
        while bytes.len() > 1 && self.random.percent(if bytes.len() > 4096 { 60 } else { 5 }) {
            let rest = bytes.split_off(1 + self.random.index(bytes.len() - 1));
            self.transmit(socket, Packet::Data(std::mem::replace(&mut bytes, rest)));
        }
        self.transmit(socket, Packet::Data(bytes));
    }

    /// Reads up to `bytes_max` bytes. Returns no bytes at the end of the stream, and `None` if the
    /// read would block.
    pub(super) fn read(&mut self, id: SocketId, bytes_max: usize) -> Option<io::Result<Vec<u8>>> {
        let socket = &mut self.net.sockets[id];
        if socket.inbox.is_empty() {
            return socket.failure.map(error).or(socket.has_ended.then(|| Ok(Vec::new())));
        }
        let rest = socket.inbox.split_off(bytes_max.min(socket.inbox.len()));
        let bytes = std::mem::replace(&mut socket.inbox, rest);
        let peer = socket.peer.expect("bytes come from a peer");
        self.net.sockets[peer].unread_bytes -= bytes.len();
        self.continue_send(peer);
        Some(Ok(bytes))
    }

    /// Closes a socket. If it is `silent`, the peer finds out only when it sends something.
    pub(super) fn close(&mut self, id: SocketId, silent: bool) {
        let socket = &mut self.net.sockets[id];
        if std::mem::replace(&mut socket.is_closed, true) {
            return;
        }
        socket.reader = None;
        socket.sender = None;
        socket.connector = None;
        let has_read_all = std::mem::take(&mut socket.inbox).is_empty();
        if !silent {
            let last = if has_read_all { Packet::End } else { Packet::Reset(libc::ECONNRESET) };
            self.transmit(id, last);
        }
        for waiting in self.net.listeners.remove(&id).unwrap_or_default().backlog {
            self.close(waiting, silent);
        }
    }

    /// Resets both ends of a TCP connection. Data in flight is lost.
    pub(super) fn reset(&mut self, socket: SocketId) {
        let SocketState { peer, address, .. } = self.net.sockets[socket];
        let Some(peer) = peer.filter(|_| address.port() != 0) else { return };
        self.arrive(socket, Packet::Reset(libc::ECONNRESET));
        self.arrive(peer, Packet::Reset(libc::ECONNRESET));
    }

    /// Holds back all later packets of a TCP connection until `time`.
    pub(super) fn stall(&mut self, socket: SocketId, time: Micros) {
        let SocketState { peer, address, .. } = self.net.sockets[socket];
        for end in peer.filter(|_| address.port() != 0).into_iter().flat_map(|peer| [socket, peer])
        {
            let last_arrival = &mut self.net.sockets[end].last_arrival;
            *last_arrival = time.max(*last_arrival);
        }
    }

    pub(super) fn open_sockets_of(&self, ip: IpAddr) -> Vec<SocketId> {
        let sockets = self.net.sockets.iter().enumerate();
        sockets.filter(|(_, it)| !it.is_closed && it.address.ip() == ip).map(|it| it.0).collect()
    }

    fn transmit(&mut self, from: SocketId, packet: Packet) {
        let net = &mut self.net;
        let Some(to) = net.sockets[from].peer else { return };
        let [one, other] = [from, to].map(|id| net.sockets[id].address.ip());
        let healed = net.partitions.get(&(one, other)).copied().unwrap_or(0);
        let distance = net.distances.get(&(one, other)).copied().unwrap_or(0);
        let mut departure = healed.max(NOW.get());
        if let (Some(link), Packet::Data(bytes)) = (net.bottlenecks.get_mut(&(one, other)), &packet)
        {
            let took = bytes.len() as u64 * 1_000_000 / link.bytes_per_second;
            departure = departure.max(link.free_at) + took as Micros;
            link.free_at = departure;
        }
        let arrival = departure + distance + self.random.latency(net.latency);
        let arrival = arrival.max(net.sockets[from].last_arrival);
        net.sockets[from].last_arrival = arrival;
        self.at(arrival, move || with(|world| world.arrive(to, packet)));
    }

    fn arrive(&mut self, id: SocketId, packet: Packet) {
        let socket = &mut self.net.sockets[id];
        match packet {
            _ if socket.failure.is_some() => return,
            Packet::Connect => return self.offer_to_listener(id),
            Packet::Data(_) if socket.is_closed => {
                return self.transmit(id, Packet::Reset(libc::ECONNRESET));
            }
            Packet::Established => {}
            Packet::Data(bytes) => socket.inbox.extend(bytes),
            Packet::End => socket.has_ended = true,
            Packet::Reset(code) => socket.failure = Some(code),
        }
        self.finish_connect(id);
        self.continue_send(id);
        self.continue_receive(id);
    }

    /// Gives a new connection to one of the sockets that listen on its address, or refuses it.
    fn offer_to_listener(&mut self, id: SocketId) {
        let Network { sockets, listeners, firewalls, .. } = &mut self.net;
        let route = |peer: SocketId| (sockets[peer].address.ip(), sockets[id].address.ip());
        let firewall = sockets[id].peer.and_then(|peer| firewalls.get(&route(peer)));
        let serves = |listener: &SocketId| sockets[*listener].address == sockets[id].address;
        let candidates: Vec<_> = listeners.keys().copied().filter(serves).collect();
        if candidates.is_empty() || firewall.is_some_and(|until| NOW.get() < *until) {
            return self.transmit(id, Packet::Reset(libc::ECONNREFUSED));
        }
        let chosen = self.random.pick(&candidates);
        sockets[id].is_closed = false;
        listeners.entry(chosen).or_default().backlog.push_back(id);
        self.transmit(id, Packet::Established);
        self.continue_accept(chosen);
        // A listening task waits as the reader of its socket.
        self.continue_receive(chosen);
    }
}

/// Owns a socket and closes it when dropped, which must not happen while the world is borrowed.
#[derive(Debug)]
pub(crate) struct Socket(pub(super) SocketId);

impl Socket {
    pub(crate) fn outgoing() -> io::Result<Socket> {
        let id = with(|world| {
            world.machine(current()).disks[0].inject(&[DiskFault::NoDescriptors])?;
            Ok(world.open_socket(current().ip()))
        });
        id.map(Socket)
    }

    /// Two connected sockets. They have port 0, because they are not on the network.
    pub(crate) fn pair() -> io::Result<[Socket; 2]> {
        let pair = [Socket::outgoing()?, Socket::outgoing()?];
        with(|world| {
            for (own, other) in [(pair[0].0, pair[1].0), (pair[1].0, pair[0].0)] {
                world.net.sockets[own].peer = Some(other);
                world.net.sockets[own].address.set_port(0);
            }
        });
        Ok(pair)
    }

    /// Listens on `port` of the executing machine, or on a free port if it is 0.
    pub(super) fn listen(port: u16) -> (Socket, SocketAddr) {
        with(|world| {
            let id = world.open_socket(current().ip());
            let address = &mut world.net.sockets[id].address;
            if port != 0 {
                address.set_port(port);
            }
            world.net.listeners.insert(id, Listener::default());
            (Socket(id), *address)
        })
    }

    pub(crate) fn descriptor(&self) -> RawFd {
        self.0 as RawFd
    }

    pub(crate) fn peer(&self) -> Option<SocketAddr> {
        with(|world| {
            let socket = &world.net.sockets[self.0];
            let peer = socket.peer.filter(|_| socket.failure.is_none())?;
            Some(world.net.sockets[peer].address)
        })
    }

    pub(crate) fn unread_bytes(&self) -> u64 {
        with(|world| world.net.sockets[self.0].inbox.len() as u64)
    }

    pub(crate) fn shut_down(&self) {
        // The world no longer exists while a simulation is being torn down.
        WORLD.with_borrow_mut(|world| world.as_mut().map(|world| world.close(self.0, false)));
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.shut_down();
    }
}
